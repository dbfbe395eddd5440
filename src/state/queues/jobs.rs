//! Atomic writes with `acks`. Apply checks the receipt, the epochs, and that each record is open. The entry then
//! stores the outputs and settles the records, or does neither.

use std::collections::BTreeMap;

use crate::state::command::Effects;
use crate::state::command::atomic::{Atomic, AtomicResult};
use crate::state::command::queue::{JobAck, Mark};
use crate::state::{At, Machine};
use crate::types::Refusal;
use crate::types::offset_map::OffsetMap;

/// The most settled ranges of one queue. Locks bound those of workers, but `acks` need no lock.
const SETTLED_RANGES_MAX: usize = 16_384;

impl Machine {
    /// Returns why these records cannot be settled in this state.
    pub(crate) fn refusal_of_acks(&self, acks: &[JobAck]) -> Option<AtomicResult> {
        let mut not_open = Vec::new();
        for (at, ack) in acks.iter().enumerate() {
            let Some(group) = self.share_groups.entry(&ack.group).filter(|group| group.epoch == ack.epoch) else {
                return Some(AtomicResult::AckRefused(at, Refusal::StaleMemberEpoch));
            };
            if !group.is_atomic() {
                return Some(AtomicResult::AckRefused(at, Refusal::InvalidRequest));
            }
            let is_stable = self.last_stable_offset(ack.of).is_some_and(|end| ack.offset < end.0);
            if !is_stable || !group.queue(ack.of).is_some_and(|queue| queue.is_open(ack.offset)) {
                not_open.push(at);
            }
        }
        if !not_open.is_empty() {
            return Some(AtomicResult::NotOpen(not_open));
        }
        self.ack_beyond_ranges(acks).map(|at| AtomicResult::AckRefused(at, Refusal::Overloaded))
    }

    /// Returns the position of an acknowledgement whose queue would get more settled ranges than it may have.
    fn ack_beyond_ranges(&self, acks: &[JobAck]) -> Option<usize> {
        let ranges_max = if self.share_groups.is_full() { 0 } else { SETTLED_RANGES_MAX };
        let mut crowded = BTreeMap::new();
        for (at, ack) in acks.iter().enumerate() {
            let queue = self.share_groups.entry(&ack.group)?.queue(ack.of)?;
            if queue.settled.range_count() + acks.len() > ranges_max {
                let (.., runs) = crowded.entry((&ack.group, ack.of)).or_insert((at, queue, OffsetMap::default()));
                runs.set(ack.offset..ack.offset + 1, ());
            }
        }
        crowded.into_values().find_map(|(at, queue, runs)| {
            let neighbours = runs.iter().flat_map(|(run, ())| [run.start - 1, run.end]);
            let added = runs.range_count().saturating_sub(neighbours.filter(|it| !queue.is_open(*it)).count());
            (added > 0 && queue.settled.range_count() + added > ranges_max).then_some(at)
        })
    }

    pub(super) fn apply_jobs(
        &mut self,
        at: At,
        atomic: &Atomic,
        acks: &[JobAck],
        effects: &mut Effects,
    ) -> AtomicResult {
        let earlier = atomic.receipt.and_then(|(id, _)| self.receipts.find(&id, atomic.present_ms));
        if let Some(unwritten) = earlier.or_else(|| self.refusal_of_acks(acks)) {
            return unwritten;
        }
        let result = self.apply_atomic(at, atomic, effects);
        if matches!(result, AtomicResult::Written(_)) {
            for JobAck { group, of, offset, .. } in acks {
                self.share_groups.change(group, |group| group.mark(*of, *offset..offset + 1, Mark::Accepted, false));
            }
        }
        result
    }
}
