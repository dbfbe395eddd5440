//! Validates the records inside a produced batch, and sets its MaxTimestamp from them (Kafka's `LogValidator`).
//!
//! Malformed records get INVALID_RECORD. CORRUPT_MESSAGE is reserved for a wrong CRC, because clients retry it, and a
//! batch with a correct CRC would arrive unchanged again.

use kafka_protocol::error::ResponseError as E;

use super::validate::Rejected;
use crate::config::limits::{RECORD_ERRORS_MAX, UNPACKED_BYTES_MAX};
use crate::types::RecordBatch;
use crate::types::records::validate::{RecordFault, validate};
use crate::types::settings::TopicSettings;

/// Kafka's `RecordBatch.NO_TIMESTAMP`.
const NO_TIMESTAMP: i64 = -1;

/// How many times a byte counts if it is compressed again or searched for keys, which costs more than validation.
pub(in crate::api) const REWORK_WEIGHT: usize = 8;

/// What the validation of one request may still spend.
pub(in crate::api) struct Budget {
    /// Decompressed bytes.
    pub bytes: u64,
    /// Records that the response may name as faulty.
    pub record_errors: usize,
    /// Set when a batch was refused because it decompresses to too many bytes.
    pub exceeded: bool,
}

impl Budget {
    /// Returns the budget for a network thread: 1 MiB, a few milliseconds of gzip.
    pub fn inline() -> Self {
        Self { bytes: UNPACKED_BYTES_MAX / 256, ..Self::full() }
    }

    /// Returns the budget of a whole request: 1 GiB. One batch may use a quarter of it.
    pub fn full() -> Self {
        Self { bytes: 4 * UNPACKED_BYTES_MAX, record_errors: RECORD_ERRORS_MAX, exceeded: false }
    }
}

/// Validates every record, and returns the greatest timestamp.
///
/// # Errors
/// INVALID_RECORD, INVALID_TIMESTAMP, or MESSAGE_TOO_LARGE if the records decompress to more than the budget.
pub(super) fn check(
    batch: &RecordBatch,
    settings: &TopicSettings,
    now_ms: i64,
    budget: &mut Budget,
) -> Result<i64, Rejected> {
    if batch.codec() != 0 && budget.bytes == 0 {
        return Err(rejected(RecordFault::TooLarge, 0, budget));
    }
    let allowed = budget.bytes.min(UNPACKED_BYTES_MAX);
    let (mut left, mut read, mut greatest) = (allowed, 0, NO_TIMESTAMP);
    let (mut misdated, mut records) = (None, Vec::new());
    let result = validate(batch, &mut left, |index, timestamp| {
        (read, greatest) = (index + 1, greatest.max(timestamp));
        if let Some(message) = timestamp_fault(settings, now_ms, timestamp) {
            misdated.get_or_insert(message);
            if records.len() < budget.record_errors {
                records.push((index, message.to_owned()));
            }
        }
    });
    budget.bytes -= allowed - left;
    result.map_err(|fault| rejected(fault, read, budget))?;
    budget.record_errors -= records.len();
    misdated.map_or(Ok(greatest), |message| Err(Rejected { records, ..Rejected::new(E::InvalidTimestamp, message) }))
}

fn rejected(fault: RecordFault, records_read: i32, budget: &mut Budget) -> Rejected {
    if fault == RecordFault::TooLarge {
        budget.exceeded = true;
        let (batch_mib, request_mib) = (UNPACKED_BYTES_MAX >> 20, Budget::full().bytes >> 20);
        let limits = format!("{batch_mib} MiB a batch, {request_mib} MiB a request, 128 MiB a snappy block");
        return Rejected::new(E::MessageTooLarge, format!("{fault}: {limits}"));
    }
    Rejected::new(E::InvalidRecord, format!("{fault} (after {records_read} valid records)"))
}

/// Checks the two timestamps in the header of a batch whose records are not read, and returns the greatest.
///
/// # Errors
/// INVALID_TIMESTAMP.
pub(super) fn check_header(batch: &RecordBatch, settings: &TopicSettings, now_ms: i64) -> Result<i64, Rejected> {
    let times = [batch.base_timestamp(), batch.max_timestamp()];
    let fault = times.into_iter().find_map(|time| timestamp_fault(settings, now_ms, time));
    fault.map_or(Ok(batch.max_timestamp()), |message| Err(Rejected::new(E::InvalidTimestamp, message)))
}

/// Returns why the topic refuses a record's timestamp (Kafka's `LogValidator.validateTimestamp`).
#[inline]
fn timestamp_fault(settings: &TopicSettings, now_ms: i64, timestamp: i64) -> Option<&'static str> {
    let age_ms = now_ms.saturating_sub(timestamp);
    if settings.log_append_time || timestamp == NO_TIMESTAMP {
        None
    } else if age_ms > settings.timestamp_before_max_ms {
        Some("the timestamp is too far behind the broker's clock")
    } else if age_ms.saturating_neg() > settings.timestamp_after_max_ms {
        Some("the timestamp is too far ahead of the broker's clock")
    } else {
        None
    }
}
