//! Turns acknowledgements and ended locks into marks for an entry. As in Kafka, a request's acknowledgements for one
//! partition succeed or fail together.

use std::sync::Arc;

use super::group::ShareHandler;
use super::holds::Hold;
use crate::leader::request::queues::{Ack, Acks};
use crate::state::command::queue::{Mark, Marks};
use crate::state::queues::Queue;
use crate::types::offset_map::{Offsets, push_merged};
use crate::types::{Refusal, TopicPartition};

impl ShareHandler<'_, '_> {
    /// Renews locks, and adds all other acknowledgements to `all`, which the caller must write.
    pub fn acknowledge(
        &mut self,
        member: &Arc<str>,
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
                    Ack::Reject => Mark::Rejected(attempt),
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

    /// Counts a failure for records whose locks have ended without an acknowledgement.
    pub fn fail(&mut self, of: TopicPartition, locked: Vec<Offsets>, all: &mut Vec<(TopicPartition, Marks)>) {
        let Some(queue) = self.queue(of) else { return };
        let mut marks = Marks::new();
        for (failed, attempt) in locked.into_iter().flat_map(|offsets| queue.attempts(offsets)) {
            push_merged(&mut marks, failed, self.failure(of, attempt));
        }
        self.add_marks(of, marks, all);
    }

    fn failure(&self, of: TopicPartition, attempt: u16) -> Mark {
        if self.is_last_attempt(of, attempt) { Mark::Exhausted(attempt) } else { Mark::Failed(attempt) }
    }

    /// Adds marks to those of the next entry. Until its result, their records are neither locked nor available.
    pub fn add_marks(&mut self, of: TopicPartition, marks: Marks, all: &mut Vec<(TopicPartition, Marks)>) {
        if !marks.is_empty() {
            marks.iter().for_each(|(offsets, _)| self.hold(of, offsets.clone(), Hold::Proposed));
            all.push((of, marks));
        }
    }
}
