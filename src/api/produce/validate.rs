//! Validates the framing, size, CRC and header of one partition's batch before it goes to the leader.

use bytes::{Buf, Bytes};
use kafka_protocol::error::ResponseError as E;

use crate::types::record_batch::{BatchFault, HEADER_BYTES};
use crate::types::settings::TopicSettings;
use crate::types::{ProducerIdAndEpoch, RecordBatch};

/// Why a partition's batch failed validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rejected {
    pub error: E,
    pub message: Option<String>,
    /// The index and error message of each invalid record, if known.
    pub records: Vec<(i32, String)>,
}

impl Rejected {
    pub fn new(error: E, message: impl Into<String>) -> Self {
        Self { error, message: Some(message.into()), records: Vec::new() }
    }

    pub fn plain(error: E) -> Self {
        Self { error, message: None, records: Vec::new() }
    }
}

/// The request fields that the validation of every partition depends on.
pub(super) struct ProduceParams<'a> {
    pub version: i16,
    pub transactional_id: Option<&'a str>,
}

impl ProduceParams<'_> {
    /// Validates one partition's batch, without reading its records.
    ///
    /// # Errors
    /// Why the batch is refused.
    pub fn validate(&self, settings: &TopicSettings, records: Option<Bytes>) -> Result<RecordBatch, Rejected> {
        let bytes = records.unwrap_or_default();
        self.check_framing(&bytes)?;
        if bytes.len() > settings.max_message_bytes as usize {
            let (size, limit) = (bytes.len(), settings.max_message_bytes);
            let message = format!("the batch has {size} bytes, and the topic takes {limit} (max.message.bytes)");
            return Err(Rejected::new(E::MessageTooLarge, message));
        }
        let batch = RecordBatch::check(bytes).map_err(|fault| match fault {
            BatchFault::Crc => Rejected::new(E::CorruptMessage, fault.to_string()),
            BatchFault::Truncated | BatchFault::Trailing | BatchFault::Magic(_) | BatchFault::Inconsistent => {
                Rejected::new(E::InvalidRecord, fault.to_string())
            }
        })?;
        self.check_header(batch)
    }

    /// Returns the producer id and epoch of a transactional batch whose framing is valid, even if the rest is not.
    pub fn producer_of(&self, records: &Bytes) -> Option<ProducerIdAndEpoch> {
        self.transactional_id?;
        self.check_framing(records).ok()?;
        let header = RecordBatch::stored(records.clone());
        header.producer().filter(|_| header.is_transactional())
    }

    /// Makes the framing checks of Kafka's `ProduceRequest.validateRecords`.
    fn check_framing(&self, bytes: &Bytes) -> Result<(), Rejected> {
        const ZSTD: i16 = 4;
        let mut head = &bytes[..];
        if head.len() < HEADER_BYTES {
            return Err(Rejected::new(E::InvalidRecord, "a produce request has exactly one whole record batch"));
        }
        let (base_offset, length) = (head.get_i64(), head.get_i32());
        let magic = bytes[16] as i8;
        // 14 is Kafka's `LegacyRecord.RECORD_OVERHEAD_V0`. A shorter length or an unknown magic is not a batch at all.
        if length < 14 || !(0..=2).contains(&magic) {
            return Err(Rejected::new(E::CorruptMessage, "the batch's length or magic is impossible"));
        }
        if magic < 2 {
            return Err(Rejected::new(E::InvalidRecord, "only record batches of magic version 2 are allowed"));
        }
        let codec = i16::from_be_bytes([bytes[21], bytes[22]]) & 7;
        if codec == ZSTD && self.version < 7 {
            return Err(Rejected::new(E::UnsupportedCompressionType, "zstd needs Produce version 7"));
        }
        if base_offset != 0 {
            return Err(Rejected::new(E::InvalidRecord, format!("the base offset is {base_offset} and not 0")));
        }
        Ok(())
    }

    /// Makes the checks that Kafka's `UnifiedLog` and `LogValidator` apply to the header of a client's batch.
    fn check_header(&self, batch: RecordBatch) -> Result<RecordBatch, Rejected> {
        let invalid = |message: &str| Err(Rejected::new(E::InvalidRecord, message));
        if batch.is_control() {
            return invalid("clients may not write control records");
        }
        if batch.producer_id() >= 0 && batch.base_sequence() < 0 {
            return invalid("a batch with a producer id needs a sequence");
        }
        if batch.is_transactional() && batch.producer_id() < 0 {
            return invalid("a transactional batch needs a producer id");
        }
        if self.transactional_id.is_some() && !batch.is_transactional() {
            return invalid("a transactional request has transactional batches only");
        }
        if batch.is_log_append_time() {
            return Err(Rejected::new(E::InvalidTimestamp, "producers may not set LogAppendTime"));
        }
        Ok(batch)
    }
}
