//! Derives a commit from an entry, its results, and the state before and after it.

use super::codec::{Encoder, Kind};
use super::sends::Sends;
use crate::state::Machine;
use crate::state::command::atomic::{Atomic, AtomicResult};
use crate::state::command::queue::QueueChange;
use crate::state::command::{Command, Effects, OffsetWrite, Outcome};

#[derive(Default)]
pub(super) struct Recorder {
    pub sends: Sends,
    /// The offset that each of the entry's group offsets replaces.
    previous: Vec<Option<i64>>,
    /// The producer id of the entry's transaction, if that had batches in send order before the entry.
    sender: Option<i64>,
}

impl Recorder {
    /// Notes what the command is about to overwrite.
    pub fn prepare(&mut self, machine: &Machine, command: &Command) {
        self.previous.clear();
        each_offset(command, |group, write| {
            self.previous.push(committed(machine, group, write).filter(|offset| *offset >= 0));
        });
        let open = match command {
            Command::TxnCommit(it) | Command::TxnCommitAndGrant(it) => machine.open().get(&it.transactional_id),
            Command::AppendStep(it) => machine.open().get(&it.step.step.transactional_id),
            _ => None,
        };
        self.sender = open.map(|open| open.producer.producer_id);
    }

    /// Follows the open transactions in send order.
    pub fn follow_sends(&mut self, command: &Command, effects: &Effects, outcome: &Outcome, bytes_max: usize) {
        if let (Command::AppendStep(it), Outcome::Appended(_)) = (command, outcome) {
            self.sends.add(it.step.step.producer.producer_id, self.sender.is_none(), effects, bytes_max);
        }
        self.sends.forget_failed(effects);
    }

    /// Encodes the inputs of a command that took effect.
    pub fn inputs<'a>(&self, machine: &Machine, command: &'a Command, out: &mut Encoder<'a>) {
        let mut previous = self.previous.iter();
        each_offset(command, |group, write| {
            let (previous, offset) = (previous.next().copied().flatten(), write.offset.0);
            // A transaction does not store an offset that a later commit has overtaken.
            if committed(machine, group, write) == Some(offset)
                && let Some(partition) = machine.topics().partition(write.of)
            {
                let first = previous.unwrap_or(partition.log_start_offset.0);
                let end = offset.min(partition.next_offset.0).max(first);
                out.input(group, (write.of, first..end), Some((previous, offset)));
            }
        });
        match command {
            Command::Queue(QueueChange::Jobs(_, acks)) => {
                acks.iter().for_each(|ack| out.input(&ack.group, (ack.of, ack.offset..ack.offset + 1), None));
            }
            Command::Queue(QueueChange::Letters(it)) => {
                it.offsets.iter().for_each(|offset| out.input(&it.group, (it.of, *offset..offset + 1), None));
            }
            _ => {}
        }
    }

    /// Encodes its outputs.
    pub fn outputs(&mut self, effects: &Effects, out: &mut Encoder<'_>) {
        if let Some(producer_id) = self.sender {
            let sent = self.sends.take(producer_id);
            if !sent.as_ref().is_some_and(|sent| sent.is_whole) {
                out.mark_partial();
            }
            sent.into_iter().flat_map(|sent| sent.spans).for_each(|span| out.output(span));
        }
        for run in &effects.stages.committed {
            let first = run.base_offset.0;
            out.output((run.to, first..run.batches.last().map_or(first, |last| last.next_offset)));
        }
        for batch in effects.appended.iter().filter(|batch| !batch.records.is_control()) {
            out.output((batch.to, batch.base_offset.0..batch.next_offset.0));
        }
    }
}

/// Returns the kind and the writer of a command, if it is a commit that took effect.
pub(super) fn classify<'a>(command: &'a Command, outcome: &Outcome) -> Option<(Kind, &'a str)> {
    Some(match (command, outcome) {
        (Command::TxnCommit(it) | Command::TxnCommitAndGrant(it), Outcome::Ended(Ok(_))) => {
            (Kind::Transaction, &it.transactional_id)
        }
        (Command::Fused(it) | Command::StampedFused(_, it), Outcome::Fused(Ok(()))) => {
            (if it.offsets.is_some() { Kind::OutboxCommit } else { Kind::OutboxFlush }, &it.worker.client_id)
        }
        (_, Outcome::Atomic(AtomicResult::Written(_))) => (Kind::AtomicWrite, ""),
        (Command::Queue(QueueChange::Letters(_)), Outcome::Queue(Ok(()))) => (Kind::DeadLetters, ""),
        _ => return None,
    })
}

fn committed(machine: &Machine, group: &str, write: &OffsetWrite) -> Option<i64> {
    machine.group_offsets().get(group, write.of).map(|committed| committed.offset.0)
}

/// Visits the group offsets of a commit.
fn each_offset<'a>(command: &'a Command, mut visit: impl FnMut(&'a str, &'a OffsetWrite)) {
    let mut of_atomic = |atomic: &'a Atomic| atomic.writes.offsets.iter().for_each(|it| visit(&it.group, &it.write));
    match command {
        Command::Atomic(atomic) => of_atomic(atomic),
        Command::Queue(QueueChange::Jobs(atomic, _)) => of_atomic(atomic),
        Command::TxnCommit(commit) | Command::TxnCommitAndGrant(commit) => {
            commit.offsets.iter().for_each(|it| it.offsets.iter().for_each(|write| visit(&it.group, write)));
        }
        Command::Fused(fused) | Command::StampedFused(_, fused) => {
            fused.offsets.iter().for_each(|it| it.offsets.iter().for_each(|write| visit(&it.group, write)));
        }
        _ => {}
    }
}
