//! The ring beside a real state machine. The wire tests and the simulator cover the other kinds of commits.

use super::codec::Span;
use super::*;
use crate::state::command::atomic::{Atomic, OffsetChange, Writes};
use crate::state::command::{Appended, Batch, Entry, NewTopic, OffsetWrite, Trim};
use crate::types::record_batch::sample::batch;
use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

const OF: TopicPartition = TopicPartition { topic: TopicId([7; 16]), partition: 0 };

#[derive(Default)]
struct Node {
    machine: Machine,
    ring: CommitRing,
}

impl Node {
    fn new(bytes_max: usize, partitions: i32) -> Self {
        let mut node = Self::default();
        node.apply(Command::CreateTopics(vec![NewTopic {
            id: OF.topic,
            name: "t".into(),
            partitions,
            configs: vec![],
        }]));
        node.ring.resize(&node.machine, bytes_max);
        node
    }

    /// An entry's time is its index.
    fn apply(&mut self, command: Command) {
        let index = self.machine.applied().map_or(0, |(index, _)| index.0 + 1);
        let entry = Entry { now_ms: index as i64, command };
        self.ring.before_apply(&self.machine, &entry.command);
        let (effects, outcome) = self.machine.apply(LogIndex(index), Term(1), &entry);
        self.ring.after_apply(&self.machine, &entry.command, &effects, &outcome);
    }

    /// Writes ten records to each of the first partitions, and commits an offset.
    fn commit(&mut self, partitions: i32, offset: i64) {
        let records = batch((-1, -1), -1, 10, false, b"records");
        let batches =
            (0..partitions).map(|partition| Batch::new(TopicPartition { partition, ..OF }, &records)).collect();
        let write = OffsetWrite { of: OF, offset: Offset(offset), leader_epoch: -1, metadata: String::new() };
        let offsets = vec![OffsetChange { group: "g".into(), write, expected: None }];
        let writes = Writes { batches, offsets, ..Writes::default() };
        self.apply(Command::Atomic(Atomic { writes, stamp: LogIndex(0), present_ms: 0, receipt: None }));
    }

    fn indexes(&self, before: u64) -> Vec<u64> {
        self.ring.below(before).map(|commit| commit.index.0).collect()
    }

    fn first_index(&self) -> u64 {
        self.ring.reach().unwrap().first_index
    }
}

#[test]
fn inputs_lie_between_a_groups_offsets_and_within_the_partition() {
    let mut node = Node::new(1 << 20, 1);
    node.commit(1, -1);
    node.apply(Command::DeleteRecords(vec![Trim { of: OF, to: Offset(2) }]));
    let cases = [
        (None, 5, 2..5),
        (Some(5), 7, 5..7),
        (Some(7), 3, 7..7),
        (Some(3), i64::MAX, 3..10),
        (Some(i64::MAX), i64::MIN, i64::MAX..i64::MAX),
    ];
    for (previous, offset, consumed) in cases {
        node.commit(0, offset);
        let input = node.ring.below(u64::MAX).next().unwrap().inputs.remove(0);
        assert_eq!((&*input.group, input.span, input.moved), ("g", (OF, consumed), Some((previous, offset))));
    }
}

#[test]
fn the_ring_has_exactly_the_commits_that_it_claims_at_every_size() {
    let mut node = Node::new(8_000, 1);
    (0..500).for_each(|offset| node.commit(1, offset));
    for (bytes_max, kept) in [(8_000, 100..220), (3_000, 20..80), (1, 0..1)] {
        node.ring.resize(&node.machine, bytes_max);
        let Reach { first_index, since_ms } = node.ring.reach().unwrap();
        assert!(kept.contains(&(501 - first_index)), "{bytes_max}: {first_index}");
        assert_eq!(since_ms, first_index as i64 - 1);
        for before in 0..=501 {
            assert_eq!(node.indexes(before), Vec::from_iter((first_index..before).rev()));
        }
    }
}

#[test]
fn a_wide_commit_is_kept_whole_or_ends_the_reach() {
    let mut node = Node::new(100_000, 10_000);
    node.commit(10_000, 1);
    node.commit(1, 2);
    let all: Vec<Span> = (0..10_000).map(|partition| (TopicPartition { partition, ..OF }, 0..10)).collect();
    assert_eq!(node.ring.below(2).next().unwrap().outputs, all);
    node.ring.resize(&node.machine, 20_000);
    node.commit(10_000, 3);
    assert_eq!((node.indexes(u64::MAX), node.first_index()), (vec![], 4));
}

#[test]
fn refused_entries_pauses_and_checkpoints_leave_no_commits() {
    let mut node = Node::new(1 << 20, 1);
    node.commit(1, 1);
    node.commit(2, 2);
    assert_eq!((node.indexes(u64::MAX), node.first_index()), (vec![1], 1));
    node.ring.resize(&node.machine, 0);
    node.commit(1, 3);
    assert_eq!(node.ring.reach(), None);
    node.ring.resize(&node.machine, 1 << 20);
    node.commit(1, 4);
    assert_eq!((node.indexes(u64::MAX), node.first_index()), (vec![4], 4));
    node.machine.apply_blank(LogIndex(90), Term(1));
    node.ring.restart(&node.machine);
    assert_eq!((node.indexes(u64::MAX), node.first_index()), (vec![], 91));
}

#[test]
fn open_sends_are_bounded_and_end_with_their_topic() {
    let records = batch((1, 0), 0, 1, true, b"records");
    let appended = vec![Appended { to: OF, base_offset: Offset(0), next_offset: Offset(1), records }];
    let (step, mut sends) = (Effects { appended, ..Effects::default() }, sends::Sends::default());
    [(1, true), (2, false), (3, true)].into_iter().for_each(|(id, is_first)| sends.add(id, is_first, &step, 2_000));
    (0..100).for_each(|number| sends.add(4, number == 0, &step, 2_000));
    assert!(sends.bytes() <= 2_000);
    assert_eq!([1, 2, 4].map(|id| sends.take(id).unwrap().is_whole), [true, false, false]);
    sends.forget_failed(&Effects { deleted: vec![OF.topic], ..Effects::default() });
    assert_eq!(sends.bytes(), 0);
}
