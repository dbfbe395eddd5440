//! Turns acknowledgements and ended locks into marks for an entry. As in Kafka, a request's acknowledgements for one
//! partition succeed or fail together.

use std::sync::Arc;

use super::group::ShareHandler;
use super::holds::Hold;
use super::retries::Abandoned;
use crate::leader::request::queues::{Ack, Acks};
use crate::state::command::queue::{Mark, Marks};
use crate::state::queues::Queue;
use crate::types::offset_map::{Offsets, count, push_merged};
use crate::types::{Refusal, TopicPartition};

impl ShareHandler<'_, '_> {
    /// Renews locks, and adds all other acknowledgements to `all`, which the caller must write.
    ///
    /// A client that closes releases what it has fetched and never run. Those locks are left to the session's end.
    pub fn acknowledge(
        &mut self,
        (member, is_closing): (&Arc<str>, bool),
        of: TopicPartition,
        acks: &Acks,
        all: &mut Vec<(TopicPartition, Marks)>,
    ) -> Result<(), Refusal> {
        let queue = self.queue(of).ok_or(Refusal::InvalidRecordState)?;
        if !self.settings.may_renew && acks.iter().any(|(_, ack)| *ack == Ack::Renew) {
            return Err(Refusal::InvalidRecordState);
        }
        acks.iter().try_for_each(|(offsets, _)| self.check_locks(member, (of, queue), offsets))?;
        let mut marks = Marks::new();
        for (offsets, ack) in acks {
            for (open, attempt) in queue.open(offsets.clone()).flat_map(|open| queue.attempts(open)) {
                let mark = match ack {
                    Ack::Renew => {
                        self.lock(of, open, member);
                        continue;
                    }
                    Ack::Reject => Mark::Rejected(self.delivery_count(of, attempt)),
                    Ack::Release if is_closing => continue,
                    Ack::Release => self.failure(of, attempt),
                    // Clients accept by polling again, whether or not the job's outputs were stored.
                    Ack::Accept | Ack::Gap if self.settings.is_atomic => self.failure(of, attempt),
                    Ack::Accept => Mark::Accepted,
                    Ack::Gap => Mark::Skipped,
                };
                push_merged(&mut marks, open, mark);
            }
        }
        self.add_marks(of, marks, all);
        Ok(())
    }

    /// Checks that a member may acknowledge a range. It needs no lock below the queue's start, nor for a record that
    /// an atomic group has settled.
    fn check_locks(
        &self,
        member: &str,
        (of, queue): (TopicPartition, &Queue),
        offsets: &Offsets,
    ) -> Result<(), Refusal> {
        let held = self.group.queues.get(&of).map(|holds| &holds.held);
        let is_locked = |piece: Offsets| {
            held.is_some_and(|held| held.pieces(piece).all(|(_, hold)| hold.is_some_and(|it| it.is_lock_of(member))))
        };
        let mut pieces = queue.settled.pieces(offsets.start.max(queue.start)..offsets.end);
        if pieces.all(|(piece, settled)| if settled.is_some() { self.settings.is_atomic } else { is_locked(piece) }) {
            return Ok(());
        }
        let delivered_end = queue.settled.end().max(queue.failures.end()).max(held.and_then(|held| held.end()));
        let is_beyond = delivered_end.is_some_and(|end| offsets.end > end);
        Err(if is_beyond { Refusal::InvalidRequest } else { Refusal::InvalidRecordState })
    }

    /// Counts a failure for a member's records whose locks end without its verdict. They are sorted.
    pub fn abandon(
        &mut self,
        (member, is_closing): (&str, bool),
        locked: &[(TopicPartition, Offsets)],
        all: &mut Vec<(TopicPartition, Marks)>,
    ) -> Abandoned {
        let records: u64 = locked.iter().map(|(_, offsets)| count(offsets)).sum();
        let abandoned = if records > 1 { Abandoned::WithOthers } else { Abandoned::Alone };
        let may_not_have_run =
            is_closing || self.group.sessions.get(member).is_some_and(|it| it.portion.was_fetched_ahead);
        for of_queue in locked.chunk_by(|one, next| one.0 == next.0) {
            let (of, mut marks) = (of_queue[0].0, Marks::new());
            let Some(queue) = self.queue(of) else { continue };
            for (failed, attempt) in of_queue.iter().flat_map(|(_, offsets)| queue.attempts(offsets.clone())) {
                let is_spared = may_not_have_run && self.may_repeat(of, attempt);
                let mark = if is_spared { Mark::Failed(attempt) } else { self.failure(of, attempt) };
                if mark == Mark::Failed(attempt) {
                    self.holds(of).abandoned.set(failed.clone(), abandoned);
                }
                push_merged(&mut marks, failed, mark);
            }
            self.add_marks(of, marks, all);
        }
        abandoned
    }

    fn failure(&self, of: TopicPartition, attempt: u16) -> Mark {
        match self.is_last_attempt(of, attempt) {
            true => Mark::Exhausted(self.delivery_count(of, attempt)),
            false => Mark::Failed(attempt),
        }
    }

    /// Adds marks to those of the next entry. Until its result, their records are neither locked nor available.
    pub fn add_marks(&mut self, of: TopicPartition, marks: Marks, all: &mut Vec<(TopicPartition, Marks)>) {
        if !marks.is_empty() {
            marks.iter().for_each(|(offsets, _)| self.hold(of, offsets.clone(), Hold::Proposed));
            all.push((of, marks));
        }
    }
}
