//! Writes a restored topic's records and offsets to the running cluster.
//!
//! All runs use the producer id in the topic's settings, and a record's sequence is its offset. So the cluster stores
//! each batch once, whatever an interrupted or a concurrent run sends.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, ProduceRequest};

use super::restored::{Content, Restored};
use super::{Fallible, Progress};
use crate::cli::client::{self, Client, Sent, check, is_transient, text, topic_name};
use crate::cli::output::warn;
use crate::state::command::OffsetWrite;

/// Requests without a response. A restored topic may have one record in each batch.
const IN_FLIGHT_MAX: usize = 64;
/// How long failures are retried while no record is stored.
const RETRY_FOR: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT_MS: i32 = 15_000;

/// A failure after which the copy goes on from the partition's end.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Transient(String);

/// The topic that is being filled.
pub(super) struct Target<'a> {
    pub bootstrap: &'a str,
    pub name: &'a str,
    pub producer_id: i64,
}

impl Target<'_> {
    /// Commits the groups' offsets, and writes the records that the topic lacks.
    pub fn fill(&self, from: &Restored, content: &Content) -> Fallible<()> {
        let (total, mut progress) = (content.records.iter().sum::<i64>(), Progress::new());
        let (mut most, mut moved) = (0, Instant::now());
        loop {
            let stored = &mut |done: i64| {
                if done > most {
                    (most, moved) = (done, Instant::now());
                }
                progress.show(|| format!("copied: {done} of {total} records"));
            };
            match self.attempt(from, content, stored) {
                Err(error) if error.is::<Transient>() && moved.elapsed() < RETRY_FOR => {
                    warn(&format!("{error}; trying again"))
                }
                result => return result,
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn attempt(&self, from: &Restored, content: &Content, stored: &mut dyn FnMut(i64)) -> Fallible<()> {
        let mut client = Client::leader(self.bootstrap).map_err(Transient)?;
        // First, because a member fetches its offsets as soon as it is assigned the new partitions.
        for (group, offsets) in &content.groups {
            self.commit(&mut client, group, offsets)?;
        }
        let (partitions, mut before) = (Vec::from_iter(0..content.records.len() as i32), 0);
        let ends = client::offsets(&mut client, self.name, &partitions, client::LATEST).map_err(Transient)?;
        for ((partition, end), records) in partitions.into_iter().zip(ends).zip(&content.records) {
            judge(&format!("partition {partition}"), end.err().unwrap_or(0), None)?;
            match end.unwrap_or_default() {
                end if end < *records => {
                    self.copy(&mut client, from, (partition, end), &mut |done| stored(before + done))?
                }
                end if end > *records => return Err(self.foreign_records(partition)),
                _ => {}
            }
            before += records;
        }
        Ok(())
    }

    fn copy(
        &self,
        client: &mut Client,
        from: &Restored,
        (partition, end): (i32, i64),
        stored: &mut dyn FnMut(i64),
    ) -> Fallible<()> {
        let (mut next, mut in_flight) = (0, VecDeque::new());
        let mut receive = |client: &mut Client, (sent, offset): (Sent, i64)| {
            let response = client.receive::<ProduceRequest>(sent).map_err(Transient)?;
            let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
            let result = result.ok_or("the answer names no partition")?;
            judge(&format!("partition {partition}"), result.error_code, result.error_message.as_deref())?;
            stored(offset);
            if result.base_offset == offset { Ok(()) } else { Err(self.foreign_records(partition)) }
        };
        from.each_batch(partition, |batch, offsets| {
            let offset = next;
            next += offsets.len() as i64;
            if next <= end {
                return Ok(());
            }
            while let Some(oldest) =
                in_flight.front().copied().filter(|_| in_flight.len() >= IN_FLIGHT_MAX || client.is_login_ending())
            {
                in_flight.pop_front();
                receive(client, oldest)?;
            }
            let records = batch.sent_by(self.producer_id, (offset % (1 << 31)) as i32).bytes().clone();
            let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
            let topic = TopicProduceData::default().with_name(topic_name(self.name)).with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(REQUEST_TIMEOUT_MS);
            in_flight.push_back((client.send(&request.with_topic_data(vec![topic]), 9).map_err(Transient)?, offset));
            Ok(())
        })?;
        in_flight.into_iter().try_for_each(|oldest| receive(client, oldest))
    }

    fn commit(&self, client: &mut Client, group: &str, offsets: &[OffsetWrite]) -> Fallible<()> {
        let partition = |write: &OffsetWrite| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(write.of.partition)
                .with_committed_offset(write.offset.0)
                .with_committed_metadata(Some(text(&write.metadata)))
        };
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(self.name))
            .with_partitions(offsets.iter().map(partition).collect());
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        let response = client.request(&request, 8).map_err(Transient)?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| judge(&format!("group {group}"), result.error_code, None))
    }

    fn foreign_records(&self, partition: i32) -> Box<dyn std::error::Error> {
        format!("another client has written to partition {partition}: delete {} first", self.name).into()
    }
}

fn judge(subject: &str, code: i16, message: Option<&str>) -> Fallible<()> {
    // Another run, or an earlier connection, has stored the batch.
    let is_overtaken = [ResponseError::OutOfOrderSequenceNumber, ResponseError::DuplicateSequenceNumber]
        .map(|it| it.code())
        .contains(&code);
    match check(code, message).map_err(|error| format!("{subject}: {error}")) {
        Err(error) if is_overtaken || is_transient(code) => Err(Transient(error).into()),
        result => Ok(result?),
    }
}
