//! Finds the records of `__consumer_offsets`.
//!
//! A read visits the groups that have changed since its first number. A reader at the end thus visits few, and one at
//! the start visits all for each page, but looks up only the offsets that can be in it.
//! So a view is a copy, which is read without a lock.

use std::sync::Arc;

use super::ID;
use crate::state::Machine;
use crate::state::group_offsets::{CommittedOffset, GroupOffsetsState, GroupOffsetsTable};
use crate::state::groups::{GroupsTable, StoredGroup};
use crate::state::numbering::{GroupNumbers, INDEX_STEP, block_of};
use crate::state::topics::Topics;
use crate::types::{PartitionId, TopicPartition};

/// The topic as of one entry.
pub(crate) struct OffsetsView {
    pub topics: Topics,
    offsets: GroupOffsetsTable,
    groups: GroupsTable,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Record<'a> {
    pub number: i64,
    pub timestamp: i64,
    pub group: &'a str,
    pub change: Change<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Change<'a> {
    /// A topic, a partition, and the offset unless it was deleted.
    Offset(&'a str, PartitionId, Option<&'a CommittedOffset>),
    /// None if only offsets are left of the group.
    Members(Option<&'a StoredGroup>),
    GroupDeleted,
}

/// Takes a record, and returns the number from which it wants no further ones. It may still get some.
type Visitor<'v, 'a> = &'v mut dyn FnMut(Record<'a>) -> i64;

impl Machine {
    /// Returns `__consumer_offsets` if it exists, in constant time.
    pub(crate) fn offsets_view(&self) -> Option<OffsetsView> {
        self.topics.readable(ID)?;
        Some(OffsetsView {
            topics: self.topics.clone(),
            offsets: self.group_offsets.clone(),
            groups: self.groups.clone(),
        })
    }
}

impl OffsetsView {
    /// Returns the number after the last record.
    pub fn end(&self) -> i64 {
        self.offsets.numbering.end
    }

    /// Returns the highest position that a reader can have, even one from before a restore.
    pub fn position_max(&self) -> i64 {
        self.offsets.numbering.next
    }

    /// Returns the first `count` records from a number on, in order.
    pub fn page(&self, from: i64, count: usize) -> Vec<Record<'_>> {
        let (mut page, mut until) = (Vec::<Record<'_>>::new(), i64::MAX);
        self.visit(from, &mut |record| {
            page.extend((record.number < until).then_some(record));
            if page.len() / 2 > count {
                until = page.select_nth_unstable_by_key(count, |record| record.number).1.number;
                page.truncate(count);
            }
            until
        });
        page.sort_unstable_by_key(|record| record.number);
        page.truncate(count);
        page
    }

    /// Returns the timestamp and the number of the first record at or after a time.
    pub fn first_since(&self, timestamp: i64) -> Option<(i64, i64)> {
        let mut first = (0, i64::MAX);
        self.visit(0, &mut |record| {
            if record.timestamp >= timestamp && record.number < first.1 {
                first = (record.timestamp, record.number);
            }
            first.1
        });
        Some(first).filter(|(_, number)| *number < i64::MAX)
    }

    /// Returns the timestamp and the number of the first record with the greatest timestamp.
    pub fn newest(&self) -> Option<(i64, i64)> {
        let mut newest: Option<(i64, i64)> = None;
        self.visit(0, &mut |record| {
            newest = newest.max(Some((record.timestamp, -record.number)));
            i64::MAX
        });
        newest.map(|(timestamp, negated)| (timestamp, -negated))
    }

    /// Visits the records from a number on, in no order.
    fn visit<'a>(&'a self, from: i64, visit: Visitor<'_, 'a>) {
        let (numbering, mut until) = (&self.offsets.numbering, self.visit_inherited(from, visit));
        // Tombstones from before a restore are below the inherited records.
        for (last, run) in numbering.tombstones.range(from..) {
            if last - run.partitions.len() as i64 >= until {
                break;
            }
            let offsets = run.partitions.iter().rev().map(|partition| Change::Offset(&run.topic, *partition, None));
            let changes = offsets.chain(run.partitions.is_empty().then_some(Change::GroupDeleted));
            for (number, change) in (from..=*last).rev().zip(changes) {
                until = visit(Record { number, timestamp: run.at_ms, group: &run.group, change });
            }
        }
        if until <= numbering.first {
            return;
        }
        let from = from.max(numbering.first);
        for (_, group) in numbering.by_step.range((from / INDEX_STEP, Arc::<str>::from(""))..) {
            let Some(numbers) = self.numbers(group) else { continue };
            if let Some((number, timestamp)) = numbers.members.filter(|(number, _)| *number >= from) {
                until = visit(Record { number, ..self.members(group, timestamp) });
            }
            for (block, of_block) in &numbers.offsets {
                for (&number, partition) in of_block.iter().zip(block.partition..) {
                    let of = TopicPartition { partition, ..*block };
                    if (from..until).contains(&number)
                        && let Some(record) = self.offsets.get(group, of).and_then(|it| self.commit(group, of, it))
                    {
                        until = visit(Record { number, ..record });
                    }
                }
            }
        }
    }

    /// Visits the inherited records from a number on. Returns the visitor's last answer.
    fn visit_inherited<'a>(&'a self, from: i64, visit: Visitor<'_, 'a>) -> i64 {
        let (mut runs, mut end, mut until) = (Vec::new(), self.offsets.numbering.first, i64::MAX);
        for (group, state) in self.offsets.iter() {
            if end <= from {
                break;
            }
            let start = end - self.inherited_count(group, state) as i64;
            runs.extend((start < end).then_some((start..end, group, state)));
            end = start;
        }
        for (number, record) in (from..end).rev().zip(self.inherited_members()) {
            until = visit(Record { number, ..record });
        }
        while let Some((run, group, state)) = runs.pop_if(|(run, ..)| run.start < until) {
            for (number, record) in (from..run.end).rev().zip(self.inherited_commits(group, state)) {
                until = visit(Record { number, ..record });
            }
        }
        until
    }

    /// Counts a group's inherited offsets. It visits them only while some may belong to a deleted topic.
    fn inherited_count(&self, group: &str, state: &GroupOffsetsState) -> usize {
        let numbering = &self.offsets.numbering;
        if !numbering.deleted_topics.is_empty() {
            return self.inherited_commits(group, state).count();
        }
        let numbers = self.numbers(group).into_iter().flat_map(|numbers| numbers.offsets.values().flatten());
        state.offsets.len() - numbers.filter(|number| **number >= numbering.first).count()
    }

    /// Returns a group's inherited offsets without their numbers, from the last to the first.
    fn inherited_commits<'a>(
        &'a self,
        group: &'a str,
        state: &'a GroupOffsetsState,
    ) -> impl Iterator<Item = Record<'a>> {
        let (numbers, first) = (self.numbers(group), self.offsets.numbering.first);
        state.offsets.iter().filter_map(move |(of, committed)| {
            let (block, place) = block_of(*of);
            let number = numbers.and_then(|numbers| numbers.offsets.get(&block)).map(|block| block[place]);
            if number < Some(first) { self.commit(group, *of, committed) } else { None }
        })
    }

    /// Returns the inherited records of all groups' members, without their numbers, which are below the offsets'.
    fn inherited_members(&self) -> impl Iterator<Item = Record<'_>> {
        let numbering = &self.offsets.numbering;
        let never_numbered = self.groups.iter().filter_map(move |(group, _)| {
            let has_number = self.numbers(group).is_some_and(|numbers| numbers.members.is_some());
            (!has_number).then(|| self.members(group, numbering.began_ms))
        });
        let numbered_earlier = numbering.groups.iter().filter_map(move |(group, numbers)| {
            let (_, timestamp) = numbers.members.filter(|(number, _)| *number < numbering.first)?;
            Some(self.members(group, timestamp))
        });
        never_numbered.chain(numbered_earlier)
    }

    fn numbers(&self, group: &str) -> Option<&GroupNumbers> {
        self.offsets.numbering.groups.get(group).map(|numbers| &**numbers)
    }

    /// Returns None for an offset of a deleted topic. Its tombstone follows when expiry removes it.
    fn commit<'a>(&'a self, group: &'a str, of: TopicPartition, committed: &'a CommittedOffset) -> Option<Record<'a>> {
        let change = Change::Offset(&self.topics.readable(of.topic)?.name, of.partition, Some(committed));
        Some(Record { number: 0, timestamp: committed.committed_ms, group, change })
    }

    fn members<'a>(&'a self, group: &'a str, timestamp: i64) -> Record<'a> {
        Record { number: 0, timestamp, group, change: Change::Members(self.groups.get(group)) }
    }
}
