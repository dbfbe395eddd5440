//! Appends copied batches to the mirrors, at the offsets that they have on the source.
//!
//! Offsets stay dense, because a gap is stored as fillers ([`RecordBatch::filler`]). A filler is only written before a
//! batch or below the log start offset, so no readable log ends with one. A client could not reach the end otherwise.

use std::collections::BTreeMap;

use super::{CopiedRecords, Link};
use crate::state::command::{Appended, Effects};
use crate::state::{At, Machine};
use crate::types::{Offset, RecordBatch, TopicPartition};

/// The largest gap that is stored. Each 2³¹ offsets take a filler and a segment.
pub(crate) const GAP_OFFSETS_MAX: i64 = 1 << 42;

impl Machine {
    /// Stamps no time, and records no producer or key: the source's producers mean nothing here.
    pub(super) fn apply_copy(&mut self, at: At, copied: &CopiedRecords, effects: &mut Effects) {
        let is_due = |(of, end): &&(TopicPartition, Offset)| {
            let mirrored = self.link().and_then(|link| link.partitions.get(of));
            mirrored.is_some_and(|it| it.stopped.is_none()) && self.end_of(*of) == end.0
        };
        let mut ends: BTreeMap<TopicPartition, Offset> = copied.ends.iter().filter(is_due).copied().collect();
        for batch in &copied.batches {
            let (to, records) = (batch.to, batch.view());
            let offsets = records.stored_offsets().filter(|_| ends.contains_key(&to) && !records.is_filler());
            if !offsets.is_some_and(|offsets| self.fill_gap(at, to, offsets.start, effects)) {
                ends.remove(&to);
                continue;
            }
            let link = self.copying(at);
            if !records.is_control() {
                link.change(to, |mirrored| {
                    if mirrored.last.replace((records.base_offset(), records.crc())).is_none() {
                        mirrored.caught_up_ms = at.now_ms;
                    }
                });
            }
            self.append_copied(at, to, records, effects);
        }
        for start in &copied.starts {
            let Some(end) = ends.get(&start.of).filter(|end| start.to > **end) else { continue };
            if start.to.0 > self.end_of(start.of) && !self.fill_gap(at, start.of, start.to.0, effects) {
                continue;
            }
            self.trim_mirror(*start, effects);
            let link = self.copying(at);
            // A new mirror begins at the source's log start, and has missed nothing.
            let mirrored = &link.partitions[&start.of];
            if end.0 > 0 || link.round.is_some_and(|round| round.began_after >= mirrored.created_at) {
                link.missed_records = link.missed_records.saturating_add(start.to.0.abs_diff(end.0));
            }
        }
    }

    /// Returns the link, and notes that this entry changes its records.
    fn copying(&mut self, at: At) -> &mut Link {
        let link = self.link.as_mut().expect("the change was checked");
        link.changed_at = at.index;
        link
    }

    fn end_of(&self, of: TopicPartition) -> i64 {
        self.topics.partition(of).expect("the link has only partitions that exist").next_offset.0
    }

    /// Appends fillers up to an offset. Returns false if that is below the log end, or too far beyond it.
    fn fill_gap(&mut self, at: At, of: TopicPartition, until: i64, effects: &mut Effects) -> bool {
        let mut gap = until - self.end_of(of);
        if !(0..=GAP_OFFSETS_MAX).contains(&gap) {
            return false;
        }
        while gap > 0 {
            let offsets = i32::try_from(gap).unwrap_or(i32::MAX);
            self.append_copied(at, of, RecordBatch::filler(offsets), effects);
            gap -= i64::from(offsets);
        }
        true
    }

    fn append_copied(&mut self, at: At, to: TopicPartition, records: RecordBatch, effects: &mut Effects) {
        let partition = self.topics.partition_mut(to).expect("the link has only partitions that exist");
        let (base_offset, next_offset) = partition.append(at.term, records.offset_count());
        if records.is_control() || records.is_filler() {
            self.transactions.stages.open.note_no_records(to, base_offset, next_offset);
        }
        effects.appended.push(Appended { to, base_offset, next_offset, records });
    }
}
