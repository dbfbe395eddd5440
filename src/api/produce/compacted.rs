//! Rejects records without a key in compacted topics, and reports each of them (Kafka's `LogValidator.validateKey`).
//!
//! A batch that exceeds the decompression limit is accepted unchecked. Compaction skips such a batch too.

use kafka_protocol::error::ResponseError as E;

use super::validate::Rejected;
use crate::config::limits::COMPACTION_UNPACKED_BYTES_MAX;
use crate::types::keys::KeysFault;
use crate::types::records::each_key;
use crate::types::{PartitionId, RecordBatch};

/// How many record errors the batch's error message quotes, as in Kafka.
const SHOWN: usize = 3;

/// Checks that every record of a batch for the compacted topic `name` has a key. `left` is the number of record errors
/// that the response may still list.
///
/// # Errors
/// If a record has no key, or the records cannot be read.
pub(super) fn check_keys(
    name: &str,
    partition: PartitionId,
    batch: &RecordBatch,
    left: &mut usize,
) -> Result<(), Rejected> {
    let (mut at, mut without, mut count) = (0, Vec::new(), 0);
    let read = each_key(batch, COMPACTION_UNPACKED_BYTES_MAX, |keyed| {
        if keyed.key.is_none() {
            count += 1;
            if without.len() < SHOWN.max(*left) {
                without.push(at);
            }
        }
        at += 1;
    });
    match read {
        Err(KeysFault::Malformed) => return Err(Rejected::new(E::InvalidRecord, KeysFault::Malformed.to_string())),
        Err(KeysFault::TooLarge) => return Ok(()),
        Ok(()) if count == 0 => return Ok(()),
        Ok(()) => {}
    }
    let of_one = format!("Compacted topic cannot accept message without key in topic partition {name}-{partition}");
    let shown = without.iter().take(SHOWN).map(|at| format!("RecordError(batchIndex={at}, message='{of_one}')"));
    let message = format!(
        "One or more records have been rejected due to {count} record errors in total, and only showing the first three \
         errors at most: [{}]",
        shown.collect::<Vec<_>>().join(", ")
    );
    let records: Vec<_> = without.into_iter().take(*left).map(|at| (at, of_one.clone())).collect();
    *left -= records.len();
    Err(Rejected { records, ..Rejected::new(E::InvalidRecord, message) })
}
