//! A reader of `__consumer_offsets` must end up with the offsets and members that the state has.

use proptest::prelude::*;

use super::follower::OffsetsFollower;
use super::view::Change;
use super::{NAME, PARTITION};
use crate::state::Machine;
use crate::state::archive::ArchiveChange;
use crate::state::arrivals::RECOVERY_TERM_STEP;
use crate::state::command::{
    Command, DeletedOffsets, Entry, Expire, FeatureLevel, GroupOffsets, NewTopic, OffsetWrite,
};
use crate::state::groups::{GroupAction, GroupChange, GroupHeader};
use crate::state::numbering::TOMBSTONE_BYTES_MAX;
use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

const ALL: usize = usize::MAX;
const RAISE: Command = Command::RaiseFeatureLevel(FeatureLevel::OFFSETS_TOPIC);

/// Applies an entry so many terms after the last one. Its time is its index.
fn apply_after(machine: &mut Machine, terms: u64, command: Command) {
    let (index, term) = machine.applied.map_or((1, 1), |(index, term)| (index.0 + 1, term.0 + terms));
    machine.apply(LogIndex(index), Term(term), &Entry { now_ms: index as i64, command });
}

fn apply(machine: &mut Machine, commands: impl IntoIterator<Item = Command>) {
    commands.into_iter().for_each(|command| apply_after(machine, 0, command));
}

fn of(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition }
}

fn create(topic: u8, name: &str) -> Command {
    Command::CreateTopics(vec![NewTopic {
        id: of(topic, 0).topic,
        name: name.into(),
        partitions: 20,
        configs: Vec::new(),
    }])
}

fn commit(group: &str, partitions: impl IntoIterator<Item = TopicPartition>, offset: i64) -> Command {
    let write = |of| OffsetWrite { of, offset: Offset(offset), leader_epoch: -1, metadata: String::new() };
    Command::OffsetCommit(GroupOffsets { group: group.into(), offsets: partitions.into_iter().map(write).collect() })
}

fn delete(group: &str, partitions: Option<Vec<TopicPartition>>) -> Command {
    Command::DeleteOffsets(vec![DeletedOffsets { group: group.into(), partitions }])
}

fn expire(offsets: Vec<(String, TopicPartition)>) -> Command {
    Command::Expire(Expire { offsets, idle_since_ms: i64::MAX, producers: Vec::new(), transactional_ids: Vec::new() })
}

fn change(group: &str, action: GroupAction) -> Command {
    Command::Group(GroupChange { group: group.into(), staged: 0, members: Vec::new(), action })
}

fn restored() -> Command {
    Command::Archive(ArchiveChange::Restored { base: LogIndex(1), topics: Vec::new() })
}

/// Returns a state with the topic `t`, one level before the view.
fn released() -> Machine {
    let mut machine = Machine::default();
    apply(&mut machine, [Command::RaiseFeatureLevel(FeatureLevel::QUEUES), create(1, "t")]);
    machine
}

proptest! {
    #[test]
    fn a_slow_reader_of_the_offsets_topic_misses_no_change(
        steps in prop::collection::vec((0..20u8, 0..4u8, 0..10i32, 0..4usize), 1..120),
        raised_at in 0..30usize,
    ) {
        let (mut machine, mut slow, mut topic) = (released(), OffsetsFollower::default(), 1);
        for (at, (kind, group, partition, count)) in steps.into_iter().enumerate() {
            let (group, machine) = (&format!("g{group}"), &mut machine);
            let header = GroupHeader::Consumer { epoch: at as i32, assignment_epoch: 0 };
            apply(machine, (at == raised_at).then_some(RAISE));
            match kind {
                0 => apply(machine, [delete(group, None)]),
                1 => apply(machine, [delete(group, Some(vec![of(topic, partition)]))]),
                2 => apply(machine, [expire(vec![(group.clone(), of(topic, partition))])]),
                3 => apply(machine, [change(group, GroupAction::Delete)]),
                4 | 5 => apply(machine, [change(group, GroupAction::Update(header))]),
                6 => {
                    apply(machine, [Command::DeleteTopics(vec![of(topic, 0).topic]), create(topic + 1, "t")]);
                    topic += 1;
                }
                7 => apply_after(machine, RECOVERY_TERM_STEP, if count < 2 { restored() } else { expire(Vec::new()) }),
                8 => prop_assert_eq!(&Machine::from_bytes(&machine.to_bytes().into()).unwrap(), &*machine),
                9 => apply(machine, [commit(group, [PARTITION], at as i64)]),
                _ => apply(machine, [commit(group, (partition..partition + 3).map(|it| of(topic, it)), at as i64)]),
            }
            slow.read(machine, count);
            for mut reader in [slow.clone(), OffsetsFollower::default()] {
                reader.read(machine, ALL);
                prop_assert_eq!(reader.position, machine.offsets_view().map_or(0, |view| view.end()));
            }
        }
    }
}

#[test]
fn a_reader_from_before_a_restore_gets_the_restored_offsets_at_higher_record_offsets() {
    for is_backup_upgraded in [false, true] {
        let (mut old, mut reader) = (released(), OffsetsFollower::default());
        apply(&mut old, is_backup_upgraded.then_some(RAISE).into_iter().chain([commit("g", [of(1, 0)], 1)]));
        let mut new = old.clone();
        apply(&mut old, [RAISE].into_iter().chain((2..100).map(|offset| commit("g", [of(1, 0)], offset))));
        reader.read(&old, ALL);
        apply_after(&mut new, RECOVERY_TERM_STEP, restored());
        apply(&mut new, [RAISE]);
        reader.read(&new, ALL);
        assert_eq!(Vec::from_iter(reader.offsets.into_values()), [1]);
    }
}

#[test]
fn the_late_tombstones_of_a_deleted_topic_spare_the_offsets_of_its_successor() {
    let (mut machine, mut reader) = (released(), OffsetsFollower::default());
    let groups = Vec::from_iter((0..100).map(|group| format!("g{group}")));
    apply(&mut machine, groups.iter().map(|group| commit(group, [of(1, 0)], 1)).chain([RAISE]));
    reader.read(&machine, ALL);
    apply(&mut machine, [Command::DeleteTopics(vec![of(1, 0).topic]), create(2, "t"), commit("g99", [of(2, 0)], 2)]);
    assert!(machine.group_offsets.get("g99", of(1, 0)).is_some(), "the deletion leaves work to expiry");
    apply(&mut machine, [expire(groups.into_iter().map(|group| (group, of(1, 0))).collect())]);
    reader.read(&machine, ALL);
    assert_eq!(Vec::from_iter(reader.offsets.into_values()), [2]);
    assert!(machine.group_offsets.numbering.deleted_topics.is_empty());
}

#[test]
fn deleted_groups_leave_only_a_bounded_number_of_tombstones() {
    let mut machine = released();
    apply(&mut machine, [RAISE]);
    for group in (0..1_000).map(|group| format!("{group:01000}")) {
        apply(&mut machine, [commit(&group, [of(1, 0)], 1), delete(&group, None)]);
    }
    let (numbering, view) = (&machine.group_offsets.numbering, machine.offsets_view().unwrap());
    assert!(numbering.groups.is_empty() && numbering.by_step.is_empty());
    assert!((TOMBSTONE_BYTES_MAX / 2_000..TOMBSTONE_BYTES_MAX / 1_000).contains(&view.page(0, ALL).len()));
    let last = Vec::from_iter(view.page(view.end() - 2, ALL).iter().map(|record| record.change));
    assert_eq!(last, [Change::Offset("t", 0, None), Change::GroupDeleted]);
}

#[test]
fn the_rise_of_the_level_numbers_no_offset_and_pages_still_return_each_once() {
    let (mut machine, mut reader) = (released(), OffsetsFollower::default());
    let commit_all = |group: usize| commit(&format!("g{group}"), (0..20).map(|partition| of(1, partition)), 1);
    apply(&mut machine, (0..500).map(commit_all).chain([RAISE]));
    assert!(machine.group_offsets.numbering.groups.is_empty());
    apply(&mut machine, (250..750).map(commit_all));
    for page in 1..=15 {
        reader.read(&machine, 1_000);
        assert_eq!(reader.offsets.len(), page * 1_000);
    }
    reader.read(&machine, 1);
}

#[test]
fn a_stored_topic_of_that_name_hides_the_view_until_it_is_deleted() {
    let mut machine = released();
    apply(&mut machine, [create(2, NAME), RAISE, commit("g", [of(1, 0)], 1)]);
    assert!(machine.offsets_view().is_none() && !machine.topics.is_readable(PARTITION));
    assert_eq!(machine.topics.all_readable().count(), 2);
    apply(&mut machine, [Command::DeleteTopics(vec![of(2, 0).topic])]);
    assert_eq!(machine.offsets_view().unwrap().page(0, ALL).len(), 1);
}
