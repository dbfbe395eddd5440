//! What the queues must hold, offset by offset. It shares no logic with the product's ranges.

use std::collections::{BTreeMap, BTreeSet};

use katomic::state::Machine;
use katomic::types::TopicPartition;

use super::super::super::clients::queue_admin::GROUPS;
use super::Job;

/// What a dead letter says: the delivery count, and whether a worker rejected the record.
pub type Debt = (u16, bool);

/// All queues at one index of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    pub queues: BTreeMap<(&'static str, TopicPartition), Queue>,
    pub settlements: u64,
    /// Open records that were deleted.
    pub lost: u64,
    pub letters: u64,
}

/// One group's records of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    /// The offset after the last record that is settled or deleted.
    next: i64,
    /// The open records below it.
    open: BTreeSet<i64>,
    pub failures: BTreeMap<i64, u16>,
    pub owed: BTreeMap<i64, Debt>,
}

impl Queue {
    pub fn starting_at(next: i64) -> Self {
        Self { next, ..Self::default() }
    }

    pub fn first_open(&self) -> i64 {
        self.open.first().copied().unwrap_or(self.next)
    }

    /// Ends a record, and returns whether it was open.
    pub fn close(&mut self, offset: i64) -> bool {
        self.open.extend(self.next..=offset);
        self.next = self.next.max(offset + 1);
        self.failures.remove(&offset);
        self.open.remove(&offset)
    }
}

impl Model {
    /// Converts what a replica holds.
    pub fn of(machine: &Machine) -> Self {
        let mut model = Self::default();
        for (id, group) in GROUPS.into_iter().filter_map(|id| Some((id, machine.share_group(id)?))) {
            let totals = group.totals;
            model.settlements += totals.accepted + totals.rejected + totals.exhausted + totals.skipped;
            model.lost += totals.lost;
            model.letters += totals.letters;
            for (of, stored) in &group.queues {
                let mut queue = Queue::starting_at(stored.start);
                for (offsets, ()) in stored.settled.iter() {
                    queue.open.extend(queue.next..offsets.start);
                    queue.next = offsets.end;
                }
                for (offsets, failures) in stored.failures.iter() {
                    queue.failures.extend(offsets.map(|offset| (offset, *failures)));
                }
                for (offsets, debt) in stored.owed.iter() {
                    queue.owed.extend(offsets.map(|offset| (offset, (debt.deliveries, debt.is_rejected))));
                }
                model.queues.insert((id, *of), queue);
            }
        }
        model
    }

    pub fn is_open(&self, group: &'static str, (of, offset): Job) -> bool {
        self.queues.get(&(group, of)).is_some_and(|queue| offset >= queue.next || queue.open.contains(&offset))
    }

    /// Settles a record, which must be open.
    pub fn settle(&mut self, group: &'static str, job @ (of, offset): Job, debt: Option<Debt>) {
        let queue = self.queues.get_mut(&(group, of)).expect("only a record of a queue is settled");
        assert!(queue.close(offset), "settled twice: {job:?} of {group}");
        queue.owed.extend(debt.map(|debt| (offset, debt)));
        self.settlements += 1;
    }

    /// Follows the deletion of a partition's first records. Their debts stay.
    pub fn trim(&mut self, of: TopicPartition, start: i64) {
        for (_, queue) in self.queues.iter_mut().filter(|((_, other), _)| *other == of) {
            self.lost += (queue.first_open()..start).filter(|offset| queue.close(*offset)).count() as u64;
        }
    }
}
