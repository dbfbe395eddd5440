//! Chooses the compacted segments to merge, so that a partition's files follow its data and not its age.

use std::ops::Range;

use crate::state::Machine;
use crate::state::command::Compact;
use crate::types::{Offset, PartitionFacts, SegmentFacts};

/// A partition with up to this many compacted segments is left alone.
const CLEAN_SEGMENTS_MAX: usize = 48;
/// The newest compacted segments are not merged. Their tombstones would keep older ones for longer.
const NEWEST_SEGMENTS: usize = 24;
/// The merges of one partition in one entry. It is far below what a replica can queue.
const RUNS_MAX: usize = 16;

/// Returns the merges that are due in a partition.
pub(super) fn due_merges(machine: &Machine, facts: &PartitionFacts) -> Vec<Compact> {
    let topic = machine.topics().get(facts.of.topic).filter(|topic| !facts.compacting && machine.may_merge(topic));
    let runs = topic.map(|topic| runs(&facts.segments, topic.settings.segment_bytes)).unwrap_or_default();
    runs.into_iter().take(RUNS_MAX).map(|offsets| Compact::merge(facts.of, offsets)).collect()
}

/// Returns the offsets of each run to merge, newest first.
///
/// A segment joins the newer ones only if they have half of its size. A record is therefore copied a logarithmic number
/// of times, and the sizes of the segments that stay apart at least double.
fn runs(segments: &[SegmentFacts], bytes_max: u64) -> Vec<Range<Offset>> {
    let clean = segments.iter().take_while(|segment| segment.compacted).count();
    let candidates = &segments[..if clean > CLEAN_SEGMENTS_MAX { clean - NEWEST_SEGMENTS } else { 0 }];
    let (mut older, mut runs) = (candidates.iter().rev().peekable(), Vec::new());
    while let Some(last) = older.next() {
        let (mut base, mut bytes) = (last.base, last.bytes);
        // An index has positions and relative offsets of 31 bits.
        while let Some(segment) = older.next_if(|it| {
            it.bytes <= 2 * bytes
                && it.bytes + bytes <= bytes_max.min(i32::MAX as u64)
                && last.next.0 - it.base.0 <= i64::from(i32::MAX)
        }) {
            (base, bytes) = (segment.base, bytes + segment.bytes);
        }
        runs.extend((base < last.base).then_some(base..last.next));
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a compacted segment each hour of a year. Returns what is left, and the bytes that were copied.
    fn year(bytes: impl Fn(i64) -> u64, offsets: i64, bytes_max: u64) -> (Vec<SegmentFacts>, u64) {
        let (mut all, mut copied) = (Vec::new(), 0);
        for hour in 0..8_760 {
            let (base, next) = (Offset(hour * offsets), Offset((hour + 1) * offsets));
            all.push(SegmentFacts { base, next, bytes: bytes(hour), compacted: true, ..Default::default() });
            for run in runs(&all, bytes_max) {
                let [from, to] = [run.start, run.end].map(|at| all.partition_point(|it| it.base < at));
                all[from].bytes += all.drain(from + 1..to).map(|it| it.bytes).sum::<u64>();
                all[from].next = run.end;
                copied += all[from].bytes;
            }
        }
        (all, copied)
    }

    #[test]
    fn a_year_of_hourly_segments_leaves_fewer_than_fifty_and_copies_each_byte_a_few_times() {
        for bytes in [|_| 100, |hour| 70 << (hour % 12), |hour| 9_000 - hour as u64] as [fn(i64) -> u64; 3] {
            let (left, copied) = year(bytes, 10, 1 << 30);
            assert!(left.len() < 50 && copied < 16 * (0..8_760).map(bytes).sum::<u64>(), "{} {copied}", left.len());
        }
    }

    #[test]
    fn a_merged_segment_stays_within_segment_bytes_and_the_offsets_of_an_index() {
        assert!(year(|_| 100, 10, 50_000).0.iter().all(|it| it.bytes <= 50_000));
        assert!(year(|_| 100, 1 << 22, 1 << 30).0.iter().all(|it| it.next.0 - it.base.0 < 1 << 31));
    }
}
