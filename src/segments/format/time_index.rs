//! The time index of a segment, in Kafka's format. An entry has 12 bytes: an i64 timestamp and an i32 relative offset,
//! both big-endian.
//!
//! An entry (t, o) means that t is the greatest timestamp up to and including offset o, and that the batch ending at o
//! has it. Timestamps and offsets both ascend. Entries are added together with those of the offset index, and when the
//! segment is sealed, as in Kafka's `LogSegment.onBecomeInactiveSegment`.

use std::io;
use std::sync::Arc;

use super::offset_index::bisect;
use crate::disk::File;

/// Bytes of one entry.
pub(in crate::segments) const ENTRY_BYTES: u64 = 12;

/// Encodes an entry.
pub(in crate::segments) fn encode(timestamp_ms: i64, relative_offset: i32) -> [u8; ENTRY_BYTES as usize] {
    let mut entry = [0; ENTRY_BYTES as usize];
    entry[..8].copy_from_slice(&timestamp_ms.to_be_bytes());
    entry[8..].copy_from_slice(&relative_offset.to_be_bytes());
    entry
}

fn decode(entry: &[u8; ENTRY_BYTES as usize]) -> (i64, i32) {
    let [timestamp @ .., a, b, c, d] = *entry;
    (i64::from_be_bytes(timestamp), i32::from_be_bytes([a, b, c, d]))
}

/// Returns the last of the first `entries` entries that satisfies `is_before`, which must hold for a prefix of them.
pub(in crate::segments) fn last_where(
    file: &Arc<dyn File>,
    entries: u32,
    is_before: impl Fn(i64, i32) -> bool,
) -> io::Result<Option<(i64, i32)>> {
    let found = bisect(file, entries, |entry| {
        let (timestamp, offset) = decode(entry);
        is_before(timestamp, offset)
    })?;
    Ok(found.as_ref().map(decode))
}
