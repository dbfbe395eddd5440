//! Atomic writes (`docs/http.md`): records and group offsets that one entry stores if all its conditions hold.
//!
//! Apply checks in this order: the receipt, the partitions, the conditions, the originals of dropped duplicates, and
//! the room for a new receipt. Only then does it write, so a refused entry changes no partition and no group.

mod receipts;
#[cfg(test)]
mod tests;

use super::command::atomic::{Atomic, AtomicResult, Unmet, Writes, Written};
use super::command::{Batch, Effects};
use super::{At, Machine};
use crate::types::{Offset, Refusal};
pub(crate) use receipts::Receipts;

impl Machine {
    /// Returns the receipts of atomic writes.
    pub(crate) fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    /// Returns the conditions that do not hold in this state.
    pub(crate) fn unmet(&self, writes: &Writes) -> Unmet {
        let conditions = writes.conditions.iter().enumerate().filter_map(|(at, (of, end))| {
            let actual = self.topics.partition(*of)?.next_offset;
            (actual != *end).then_some((at, actual))
        });
        let offsets = writes.offsets.iter().enumerate().filter_map(|(at, change)| {
            let actual = self.group_offsets.get(&change.group, change.write.of).map_or(Offset(-1), |it| it.offset);
            (actual != change.expected?).then_some((at, actual))
        });
        Unmet { conditions: conditions.collect(), offsets: offsets.collect() }
    }

    pub(super) fn apply_atomic(&mut self, at: At, atomic: &Atomic, effects: &mut Effects) -> AtomicResult {
        let Atomic { writes, present_ms, .. } = atomic;
        if let Some(earlier) = atomic.receipt.and_then(|(id, _)| self.receipts.find(&id, *present_ms)) {
            return earlier;
        }
        if writes.partitions().any(|of| self.topics.partition(of).is_none()) {
            return AtomicResult::Refused(Refusal::UnknownTopicOrPartition);
        }
        let unmet = self.unmet(writes);
        if unmet != Unmet::default() {
            return AtomicResult::Unmet(unmet);
        }
        if !self.have_originals(at, writes.batches.iter()) {
            return AtomicResult::Refused(Refusal::OriginalLost);
        }
        if atomic.receipt.is_some() && self.receipts.is_full(*present_ms) {
            return AtomicResult::Refused(Refusal::Overloaded);
        }
        // Nothing below can fail, so the entry is atomic.
        let append = |batch: &Batch| {
            let dropped = batch.keys.as_ref().map(|keys| keys.dropped().to_vec()).unwrap_or_default();
            (self.append(at, batch, effects).base_offset, dropped)
        };
        let batches = writes.batches.iter().map(append).collect();
        for change in &writes.offsets {
            self.group_offsets.put(at.now_ms, atomic.stamp, &change.group, &change.write);
        }
        let written = Written { index: at.index, partition_counts: writes.partition_counts.clone(), batches };
        if let Some((id, expires_ms)) = atomic.receipt {
            self.receipts.add(id, &written, *present_ms, expires_ms);
        }
        AtomicResult::Written(written)
    }
}
