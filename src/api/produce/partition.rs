//! Applies a topic's rules to the batch for one of its partitions: validation, codec, keys and MaxTimestamp.

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::produce_request::TopicProduceData;

use super::records::{self, Budget, REWORK_WEIGHT};
use super::registry::Admitted;
use super::validate::Rejected;
use super::{compacted, recompress};
use crate::api::Api;
use crate::api::metrics::{self, TopicMetrics};
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::codec::CodecChoice;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::settings::TopicSettings;
use crate::types::{RecordBatch, TopicId, TopicPartition};

/// What Produce needs of a topic.
pub(super) struct TopicInfo {
    id: TopicId,
    partitions: usize,
    /// How many partitions have a folder name that fits the file system. An earlier build may have created more.
    storable_partitions: usize,
    pub settings: TopicSettings,
    pub metrics: Arc<TopicMetrics>,
    /// Its name, if it is compacted.
    compacted: Option<String>,
    /// The codec that `compression.type` requires, if any.
    compression: Option<CodecChoice>,
    validates_compressed: bool,
    admitted: Admitted,
}

impl TopicInfo {
    pub fn of(api: &Api, machine: &Machine, topic: &Topic, admitted: Admitted) -> Self {
        let max_message_bytes = topic.message_bytes_max(machine.configs(), api.settings.message_max_bytes);
        let max_message_bytes = max_message_bytes.min(machine.batch_bytes_max() as u32);
        Self {
            id: topic.id,
            partitions: topic.partitions.len(),
            storable_partitions: api.folders.partitions_max(&topic.name),
            settings: TopicSettings { max_message_bytes, ..topic.settings.clone() },
            metrics: metrics::of_topic(topic),
            compacted: topic.settings.compact.then(|| topic.name.clone()),
            compression: topic.packing(),
            admitted,
            validates_compressed: api.validates_compressed,
        }
    }

    /// Returns whether the topic needs a codec for this batch even without validation.
    fn reworks(&self, batch: &RecordBatch) -> bool {
        let reads_keys = self.compacted.is_some() || self.settings.dedupe_header.is_some();
        (reads_keys && batch.codec() != 0) || self.compression.is_some_and(|how| how.codec != batch.codec())
    }

    fn validates(&self, batch: &RecordBatch) -> bool {
        let lacks_timestamp = || batch.is_unstamped() || batch.max_timestamp() == -1;
        self.validates_compressed || batch.codec() == 0 || lacks_timestamp() || self.reworks(batch)
    }

    /// Estimates the codec work for these batches, as bytes to decompress.
    pub fn codec_bytes(&self, data: &TopicProduceData) -> usize {
        let sent = data.partition_data.iter().filter_map(|partition| partition.records.clone());
        let weight = |batch: &RecordBatch| match self.reworks(batch) {
            true => REWORK_WEIGHT,
            false => usize::from(batch.codec() != 0 && self.validates(batch)),
        };
        let batches = sent.filter(|bytes| bytes.len() >= HEADER_BYTES).map(RecordBatch::stored);
        batches.map(|batch| weight(&batch) * batch.size_bytes()).sum()
    }

    /// Estimates the work of building uncompressed batches of this size, as bytes to decompress.
    pub fn build_bytes(&self, bytes: usize) -> usize {
        let is_reworked = self.compression.is_some_and(|how| how.codec != 0) || self.settings.dedupe_header.is_some();
        if is_reworked { bytes * REWORK_WEIGHT } else { bytes / REWORK_WEIGHT }
    }

    /// Checks `min.insync.replicas`. As in Kafka, it applies only to `acks=all`.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS, which clients retry.
    pub fn check_replicas(&self, api: &Api, acks: i16) -> Result<(), Rejected> {
        let wanted = self.settings.min_insync_replicas as usize;
        let Some(in_sync) = (acks == -1 && wanted > 1).then(|| api.log.in_sync_below(wanted)).flatten() else {
            return Ok(());
        };
        Err(Rejected::new(
            E::NotEnoughReplicas,
            format!("{in_sync} nodes are in sync; min.insync.replicas is {wanted}"),
        ))
    }

    /// Validates the records of a batch whose header is valid, and returns the batch as it is to be stored.
    ///
    /// # Errors
    /// Why the batch is refused.
    pub fn prepare(
        &self,
        api: &Api,
        to: TopicPartition,
        mut batch: RecordBatch,
        now_ms: i64,
        budget: &mut Budget,
    ) -> Result<RecordBatch, Rejected> {
        // First, because the budget then bounds what the other steps decompress too.
        let max_timestamp = match self.validates(&batch) {
            true => records::check(&batch, &self.settings, now_ms, budget)?,
            false => records::check_header(&batch, &self.settings, now_ms)?,
        };
        self.admitted.check(&batch)?;
        if let Some(how) = self.compression {
            batch = recompress::recompress(batch, how, self.settings.max_message_bytes)?;
        }
        if let Some(name) = &self.compacted {
            compacted::check_keys(name, to.partition, &batch, &mut budget.record_errors)?;
        }
        if max_timestamp != batch.max_timestamp() && !batch.is_log_append_time() && !is_stored_as_sent(api, to, &batch)
        {
            batch = batch.with_max_timestamp(max_timestamp);
        }
        Ok(batch)
    }
}

/// Returns whether this is the retry of a batch that an earlier build stored with a wrong MaxTimestamp. The producer
/// state recognises it by its CRC, so it must not change.
fn is_stored_as_sent(api: &Api, to: TopicPartition, batch: &RecordBatch) -> bool {
    let is_known = |machine: &Machine| {
        let producer = machine.producers().at(batch.producer_id(), to);
        producer.and_then(|producer| producer.find(batch)).is_some_and(|written| written.crc == batch.crc())
    };
    batch.producer().is_some() && api.log.read(is_known)
}

/// Finds a partition of the request.
///
/// # Errors
/// If it does not exist or cannot be stored.
pub(super) fn locate(
    topic: Option<&TopicInfo>,
    index: i32,
    version: i16,
) -> Result<(TopicPartition, &TopicInfo), Rejected> {
    let unknown = if version >= 13 { E::UnknownTopicId } else { E::UnknownTopicOrPartition };
    let topic = topic.ok_or(Rejected::plain(unknown))?;
    let number = usize::try_from(index).ok().filter(|number| *number < topic.partitions);
    if number.ok_or(Rejected::plain(E::UnknownTopicOrPartition))? >= topic.storable_partitions {
        let message = "the folder name <topic>-<partition> is too long for the file system";
        return Err(Rejected::new(E::InvalidTopicException, message));
    }
    Ok((TopicPartition { topic: topic.id, partition: index }, topic))
}
