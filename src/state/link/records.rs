//! Appends copied batches to mirrors and restored topics, at the offsets that they have in the original.
//!
//! Offsets stay dense, because a gap is stored as fillers ([`RecordBatch::filler`]). A filler is only written before a
//! batch or below the log start offset, so no readable log ends with one. A client could not reach the end otherwise.

use std::collections::BTreeMap;

use super::{CopiedRecords, Link};
use crate::state::command::{Appended, Effects, Outcome};
use crate::state::{At, Machine};
use crate::types::trees::CollectTree;
use crate::types::{Offset, RecordBatch, TopicPartition};

/// The largest gap that is stored. Each 2³¹ offsets take a filler and a segment.
pub(crate) const GAP_OFFSETS_MAX: i64 = 1 << 42;

impl Machine {
    /// Copies into the mirrors' partitions that are not stopped.
    pub(super) fn apply_copy(&mut self, at: At, copied: &CopiedRecords, effects: &mut Effects) {
        let is_open = |machine: &Self, of| {
            machine.link().and_then(|link| link.partitions.get(&of)).is_some_and(|it| it.stopped.is_none())
        };
        self.copy(at, copied, is_open, effects);
    }

    /// Copies into the topics that are being restored.
    pub(in crate::state) fn apply_restored_copy(
        &mut self,
        at: At,
        copied: &CopiedRecords,
        effects: &mut Effects,
    ) -> Outcome {
        let is_open = |machine: &Self, of: TopicPartition| {
            machine.topics.get(of.topic).is_some_and(|topic| topic.is_being_restored() && !machine.is_mirror(topic.id))
        };
        self.copy(at, copied, is_open, effects);
        Outcome::Link(Ok(()), Vec::new())
    }

    /// Stamps no time, checks no sequence and records no key: the original has done that.
    fn copy(
        &mut self,
        at: At,
        copied: &CopiedRecords,
        is_open: fn(&Self, TopicPartition) -> bool,
        effects: &mut Effects,
    ) {
        let is_due = |(of, end): &&(TopicPartition, Offset)| {
            is_open(self, *of) && self.topics.partition(*of).is_some_and(|it| it.next_offset == *end)
        };
        let mut ends: BTreeMap<TopicPartition, Offset> = copied.ends.iter().filter(is_due).copied().collect_tree();
        for batch in &copied.batches {
            let (to, records) = (batch.to, batch.view());
            let offsets = records.stored_offsets().filter(|_| ends.contains_key(&to) && !records.is_filler());
            if !offsets.is_some_and(|offsets| self.fill_gap(at, to, offsets.start, effects)) {
                ends.remove(&to);
                continue;
            }
            if let Some(link) = self.copying(at, to).filter(|_| !records.is_control()) {
                link.change(to, |mirrored| {
                    if mirrored.last.replace((records.base_offset(), records.crc())).is_none() {
                        mirrored.caught_up_ms = at.now_ms;
                    }
                });
            }
            // Only a copy that takes the original's place gets its producers' retries.
            if self.protects_moves() && (self.is_mirror(to.topic) || self.topics.public_id(to.topic) != to.topic) {
                self.arrivals.copied.note(at.now_ms, to, &records);
            }
            self.append_copied(at, to, records, effects);
        }
        for start in &copied.starts {
            let Some(end) = ends.get(&start.of).filter(|end| start.to > **end) else { continue };
            if start.to.0 > self.end_of(start.of) && !self.fill_gap(at, start.of, start.to.0, effects) {
                continue;
            }
            self.trim_copy(*start, effects);
            let Some(link) = self.copying(at, start.of) else { continue };
            // A new mirror begins at the source's log start, and has missed nothing.
            let mirrored = &link.partitions[&start.of];
            if end.0 > 0 || link.round.is_some_and(|round| round.began_after >= mirrored.created_at) {
                link.missed_records = link.missed_records.saturating_add(start.to.0.abs_diff(end.0));
            }
        }
    }

    /// Returns the link if it has this partition, and notes that this entry changes its records.
    fn copying(&mut self, at: At, of: TopicPartition) -> Option<&mut Link> {
        let link = self.link.as_mut().filter(|link| link.partitions.contains_key(&of))?;
        link.changed_at = at.index;
        Some(link)
    }

    fn end_of(&self, of: TopicPartition) -> i64 {
        self.topics.partition(of).expect("the partition was checked").next_offset.0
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
        let has_epoch = !self.protects_moves();
        let partition = self.topics.partition_mut(to).expect("the partition was checked");
        let (base_offset, next_offset) = partition.append(at.term, records.offset_count());
        if !has_epoch {
            partition.forget_epochs_below(next_offset);
        }
        if records.is_control() || records.is_filler() {
            self.transactions.stages.open.note_no_records(to, base_offset, next_offset);
        }
        effects.appended.push(Appended { to, base_offset, next_offset, records });
    }
}
