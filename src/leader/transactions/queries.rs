//! What the other parts of the leader may ask about the transactions of this term.

use super::stage::{Stage, Usage};
use super::{PendingEndKind, Transaction, Transactions};
use crate::leader::request::OffsetFetch;
use crate::leader::{Ticket, earliest};
use crate::types::{TopicId, TopicPartition, relay};

impl Transactions {
    /// Returns the number of live stages.
    pub fn open(&self) -> usize {
        self.by_number.len()
    }

    /// Returns the memory usage of all stages.
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// Returns the size of the entry that would commit the id's transaction, if that is open and in memory.
    pub fn bytes_in_memory(&self, id: &str) -> Option<usize> {
        self.live(id).filter(|stage| stage.place.is_memory()).map(|stage| stage.entry_bytes)
    }

    /// Returns when the oldest live stage was opened (monotonic ms).
    pub fn oldest_opened_ms(&self) -> Option<u64> {
        let oldest = self.by_id.get(self.by_number.values().next()?)?;
        oldest.stage.as_deref().map(|stage| stage.opened_ms)
    }

    /// Returns when the next timeout, move, sweep of grants or drain is due (monotonic ms).
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let timeout_ms = self.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        earliest([timeout_ms, self.next_move_ms(), self.placement.sweep_ms, self.drain.due_ms])
    }

    /// Returns whether the id has a live stage, or an EndTxn or InitProducerId in flight.
    pub fn is_in_use(&self, id: &str) -> bool {
        self.by_id.get(id).is_some_and(|transaction| transaction.live().is_some() || transaction.pending_end.is_some())
    }

    /// Returns whether the id has a stage, live or aborted.
    pub fn has_stage(&self, id: &str) -> bool {
        self.staged.contains(id)
    }

    /// Returns whether a proposal of the id timed out and its result is still unknown.
    pub fn is_blocked(&self, id: &str) -> bool {
        self.by_id.get(id).is_some_and(Transaction::is_blocked)
    }

    /// Returns whether a transaction has staged offsets of the group, and has neither ended nor logged its abort.
    pub fn has_offsets_of(&self, group: &str) -> bool {
        self.by_group.contains_key(group)
    }

    /// Returns whether a live stage holds an offset of the group for this partition.
    pub fn stages_offset(&self, group: &str, partition: TopicPartition) -> bool {
        let holds = |stage: &Stage| stage.offsets.get(group).is_some_and(|offsets| offsets.contains_key(&partition));
        self.stages_of(group).any(|(_, stage)| holds(stage))
    }

    /// Returns whether a live stage holds a kept offset of the group for this partition.
    pub fn stages_kept_offset(&self, group: &str, partition: TopicPartition) -> bool {
        let mut staged = self.stages_of(group).filter_map(|(_, stage)| stage.offsets.get(group)?.get(&partition));
        staged.any(|offset| relay::is_kept(&offset.write.metadata))
    }

    /// Returns the topics in which live stages hold kept offsets.
    pub fn topics_of_kept_offsets(&self) -> impl Iterator<Item = TopicId> {
        let groups = self.by_group.keys();
        let staged =
            groups.flat_map(|group| self.stages_of(group).filter_map(move |(_, stage)| stage.offsets.get(group)));
        staged.flatten().filter(|(_, offset)| relay::is_kept(&offset.write.metadata)).map(|(of, _)| of.topic)
    }

    /// Returns whether an open transaction has any offset of a group.
    pub fn stages_offsets_of(&self, group: &str) -> bool {
        self.stages_of(group).next().is_some()
    }

    /// Returns whether a commit up to the ticket `last` may still change the requested offsets, and whether such a
    /// commit has timed out.
    pub fn commit_in_flight(&self, request: &OffsetFetch, last: Ticket) -> (bool, bool) {
        let is_requested = |stage: &Stage| {
            let Some(staged) = stage.offsets.get(&request.group) else { return false };
            let requested = request.partitions.as_ref();
            requested.is_none_or(|requested| requested.iter().any(|partition| staged.contains_key(partition)))
        };
        let commits = self.stages_of(&request.group).filter_map(|(transaction, stage)| {
            let end = transaction.pending_end.as_ref()?;
            let commits = matches!(end.kind, PendingEndKind::End { commit: true, .. });
            (commits && end.ticket <= last && is_requested(stage)).then_some(end)
        });
        commits.fold((false, false), |(_, unknown), end| (true, unknown || end.unknown))
    }

    /// Returns the live stages with offsets of this group.
    fn stages_of<'a>(&'a self, group: &str) -> impl Iterator<Item = (&'a Transaction, &'a Stage)> {
        let transactions = self.by_group.get(group).into_iter().flatten().filter_map(|id| self.by_id.get(id));
        transactions.filter_map(|transaction| transaction.live().map(|stage| (transaction, stage)))
    }
}
