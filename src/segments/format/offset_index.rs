//! The offset index of a segment, in Kafka's format. An entry has 8 bytes: the relative offset and the position, each a
//! big-endian i32.
//!
//! An entry holds the last offset of a batch and the position where that batch starts, as in Kafka's
//! `LogSegment.append`. There is at most one per [`INTERVAL_BYTES`] of log. A scan for an offset starts at the last
//! entry at or below it.
//!
//! An index is searched with pread and never kept in memory. It is derived from the log, and a reader checks the batch
//! that an entry points to, so a wrong index only makes reads slower.

use std::io;
use std::sync::Arc;

use crate::disk::File;

/// Bytes of log between two entries (Kafka's `index.interval.bytes`).
pub(super) const INTERVAL_BYTES: u64 = 4096;
/// Bytes of one entry.
pub(in crate::segments) const ENTRY_BYTES: u64 = 8;
/// The binary search reads a remaining range of this size with one call, which saves its last nine reads.
const AT_ONCE_BYTES: usize = 4096;

/// Encodes an entry.
pub(in crate::segments) fn encode(relative_offset: i32, position: u32) -> [u8; ENTRY_BYTES as usize] {
    let mut entry = [0; ENTRY_BYTES as usize];
    entry[..4].copy_from_slice(&relative_offset.to_be_bytes());
    entry[4..].copy_from_slice(&position.to_be_bytes());
    entry
}

fn decode(entry: &[u8; ENTRY_BYTES as usize]) -> (i32, u64) {
    let [a, b, c, d, position @ ..] = *entry;
    (i32::from_be_bytes([a, b, c, d]), u32::from_be_bytes(position).into())
}

/// Returns the last of the first `entries` entries, as (relative offset, position), that satisfies `is_before`.
pub(in crate::segments) fn last_where(
    file: &Arc<dyn File>,
    entries: u32,
    is_before: impl Fn(i32, u64) -> bool,
) -> io::Result<Option<(i32, u64)>> {
    let found = bisect(file, entries, |entry| {
        let (offset, position) = decode(entry);
        is_before(offset, position)
    })?;
    Ok(found.as_ref().map(decode))
}

/// Returns the last of a file's first `entries` entries of `N` bytes that satisfies `is_before`. The predicate must
/// hold for a prefix of the entries.
pub(super) fn bisect<const N: usize>(
    file: &Arc<dyn File>,
    entries: u32,
    is_before: impl Fn(&[u8; N]) -> bool,
) -> io::Result<Option<[u8; N]>> {
    let (mut low, mut high, mut found) = (0, entries as usize, None);
    while high - low > AT_ONCE_BYTES / N {
        let (middle, mut entry) = (low.midpoint(high), [0; N]);
        read_exact(&**file, &mut entry, middle as u64 * N as u64)?;
        if is_before(&entry) {
            (low, found) = (middle + 1, Some(entry));
        } else {
            high = middle;
        }
    }
    let rest = &mut [0; AT_ONCE_BYTES][..(high - low) * N];
    read_exact(&**file, rest, low as u64 * N as u64)?;
    let (rest, _) = rest.as_chunks();
    Ok(rest[..rest.partition_point(is_before)].last().copied().or(found))
}

/// Fills `buf` or fails with `UnexpectedEof`.
pub(in crate::segments) fn read_exact(file: &dyn File, buf: &mut [u8], position: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buf.len() {
        match file.read_at(&mut buf[done..], position + done as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => done += read,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, FaultyDisk};

    #[test]
    fn an_offset_index_lookup_finds_every_entry_at_any_index_length() {
        let file = FaultyDisk::new(1).open(Path::new("/index"), true).unwrap();
        let all: Vec<u8> = (1..=2_100).flat_map(|n| encode(2 * n, 10 * n as u32)).collect();
        file.write_all_at(&[&all], 0).unwrap();
        for entries in [0, 1, 512, 513, 1_026, 2_100] {
            for offset in 0..2 * entries + 4 {
                let expected = u64::from((offset / 2).min(entries) * 10);
                let by_offset = last_where(&file, entries, |found, _| found <= offset as i32).unwrap();
                let by_position = last_where(&file, entries, |_, found| found <= u64::from(offset) * 5).unwrap();
                assert_eq!(by_offset.map_or(0, |(_, position)| position), expected, "{offset} of {entries}");
                assert_eq!(by_position, by_offset, "{offset} of {entries}");
            }
        }
    }
}
