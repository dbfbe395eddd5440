//! Tests of the catalogue: what apply accepts, retires and keeps.

use super::*;
use crate::state::command::{Batch, Command, Compact, ConfigChange, ConfigResource, Entry, NewTopic, Trim};
use crate::types::Term;
use crate::types::record_batch::sample;

const TOPIC: TopicId = TopicId([1; 16]);
const PARTITION: TopicPartition = TopicPartition { topic: TOPIC, partition: 0 };

/// A state with one topic of 100 records, in its first tenure.
fn machine() -> Machine {
    let mut machine = Machine::default();
    let topic = NewTopic { id: TOPIC, name: "t".into(), partitions: 1, configs: Vec::new() };
    apply(&mut machine, Command::CreateTopics(vec![topic]));
    apply(&mut machine, Command::Produce(vec![Batch::new(PARTITION, &sample::batch((-1, -1), -1, 100, false, b"r"))]));
    assert!(machine.archive.is_unused());
    apply(&mut machine, Command::Archive(ArchiveChange::Begin { nonce: 1 }));
    machine
}

/// Applies a command, and checks that a checkpoint keeps the result.
fn apply(machine: &mut Machine, command: Command) -> Effects {
    let index = LogIndex(machine.applied().map_or(1, |(index, _)| index.0 + 1));
    let (effects, _) = machine.apply(index, Term(1), &Entry { now_ms: 1_000, command });
    assert_eq!(Machine::from_bytes(&machine.to_bytes().into()).unwrap().archive, machine.archive);
    effects
}

fn archived(tenure: Tenure, number: u32, segments: &[(i64, i64)]) -> Command {
    let row = |&(base, next): &(i64, i64)| Row {
        partition: 0,
        base: Offset(base),
        next: Offset(next),
        position: 0,
        digest: 0,
        unstamped_max: None,
    };
    let (bundle, rows) = (BundleId { tenure, number }, segments.iter().map(row).collect());
    Command::Archive(ArchiveChange::Archived { bundle, len: 10, topic: TOPIC, rows })
}

fn set(name: &str, value: &str) -> Command {
    let resource = ConfigResource::Topic(TOPIC);
    Command::AlterConfigs(vec![ConfigChange { resource, name: name.into(), value: Some(value.into()) }])
}

fn retired(machine: &Machine) -> Vec<u32> {
    machine.archive.bundles().filter(|(_, bundle)| bundle.retired.is_some()).map(|(id, _)| id.number).collect()
}

#[test]
fn archive_changes_from_a_former_archiver_tenure_are_ignored() {
    let mut machine = machine();
    let old = machine.archive.tenure().unwrap();
    assert_eq!(Tenure::parse(&old.to_string()), Some(old));
    apply(&mut machine, Command::Archive(ArchiveChange::Begin { nonce: 2 }));
    let before = machine.archive.clone();
    let progress = Some(BackupProgress { from: 0, next: 1, bytes: 0 });
    apply(&mut machine, archived(old, 0, &[(0, 10)]));
    apply(&mut machine, Command::Archive(ArchiveChange::BackedUp { tenure: old, progress }));
    apply(&mut machine, Command::Archive(ArchiveChange::Purged { tenure: old, bundles: vec![], tenures: vec![old] }));
    assert_eq!(machine.archive, before);
}

#[test]
fn an_archived_segment_is_recorded_once_and_a_bundle_without_live_segments_is_retired() {
    let mut machine = machine();
    let tenure = machine.archive.tenure().unwrap();
    assert_eq!(apply(&mut machine, archived(tenure, 0, &[(0, 10), (10, 20)])).archive.len(), 2);
    assert_eq!(apply(&mut machine, archived(tenure, 0, &[(0, 10), (10, 20)])).archive, []);
    assert_eq!(apply(&mut machine, archived(tenure, 1, &[(10, 20), (90, 101)])).archive, []);
    assert_eq!((machine.archive.rows(), machine.archive.bytes(), retired(&machine)), (2, 20, vec![1]));
    for (to, expected) in [(19, vec![1]), (20, vec![0, 1])] {
        apply(&mut machine, Command::TrimPartitions(vec![Trim { of: PARTITION, to: Offset(to) }]));
        assert_eq!(retired(&machine), expected);
    }
    apply(&mut machine, archived(tenure, 2, &[(20, 30)]));
    let bundles = (0..3).map(|number| BundleId { tenure, number }).collect();
    apply(&mut machine, Command::Archive(ArchiveChange::Purged { tenure, bundles, tenures: vec![tenure] }));
    assert_eq!((machine.archive.bytes(), machine.archive.tenure()), (10, Some(tenure)), "what is in use stays");
    apply(&mut machine, Command::DeleteTopics(vec![TOPIC]));
    assert_eq!((machine.archive.rows(), retired(&machine)), (0, vec![2]));
}

#[test]
fn enabling_compaction_drops_a_topics_archived_segments_unless_it_was_tiered() {
    for was_tiered in [false, true] {
        let mut machine = machine();
        let tenure = machine.archive.tenure().unwrap();
        apply(&mut machine, archived(tenure, 0, &[(0, 10)]));
        apply(&mut machine, set("remote.storage.enable", &was_tiered.to_string()));
        assert!(!machine.archive.was_tiered(TOPIC), "the cluster may have tiered storage turned off");
        apply(&mut machine, Command::Archive(ArchiveChange::Tiered(vec![TOPIC])));
        apply(&mut machine, set("remote.storage.enable", "false"));
        let lost = apply(&mut machine, set("cleanup.policy", "compact")).archive;
        let compact = Compact { of: PARTITION, upto: Offset(10), delete_retention_ms: 0 };
        let compacted = apply(&mut machine, Command::Compact(vec![compact])).compacted;
        let expected = usize::from(!was_tiered);
        assert_eq!((lost.len(), compacted.len(), retired(&machine).len()), (expected, expected, expected));
    }
}

#[test]
fn changing_the_object_store_forgets_archived_segments_only_of_untiered_topics() {
    for is_tiered in [false, true] {
        let mut machine = machine();
        let tenure = machine.archive.tenure().unwrap();
        apply(&mut machine, set("remote.storage.enable", &is_tiered.to_string()));
        apply(&mut machine, Command::Archive(ArchiveChange::Tiered(vec![TOPIC])));
        apply(&mut machine, archived(tenure, 0, &[(0, 10)]));
        apply(&mut machine, Command::Archive(ArchiveChange::StoreChanged { tenure }));
        assert_eq!(machine.archive.rows(), usize::from(is_tiered));
    }
}

#[test]
fn a_restore_keeps_only_the_copied_bundles_and_pauses_retention() {
    let mut machine = machine();
    let tenure = machine.archive.tenure().unwrap();
    apply(&mut machine, archived(tenure, 0, &[(0, 10)]));
    let (base, _) = machine.applied().unwrap();
    apply(&mut machine, archived(tenure, 1, &[(10, 20)]));
    assert_eq!(machine.archive.kept_by_restore(base, &[TOPIC]), [(BundleId { tenure, number: 0 }, 10)]);
    let effects = apply(&mut machine, Command::Archive(ArchiveChange::Restored { base, topics: vec![TOPIC] }));
    assert_eq!(effects.archive, [ArchiveEffect::Unarchived(PARTITION, Offset(20))]);
    let archive = &machine.archive;
    assert_eq!((archive.bundles().count(), archive.tenure(), archive.was_tiered(TOPIC)), (1, None, true));
    assert!(machine.configs().is_retention_paused());
}

#[test]
fn a_large_deletion_removes_its_rows_in_steps_from_feature_level_4_on() {
    let trim = Command::TrimPartitions(vec![Trim { of: PARTITION, to: Offset(40) }]);
    let delete = Command::DeleteTopics(vec![TOPIC]);
    for (level, commands, rows) in [
        (FeatureLevel::MOVES, vec![delete.clone()], [0, 0, 0, 0]),
        (FeatureLevel::AGEING, vec![delete.clone()], [34, 18, 2, 0]),
        (FeatureLevel::AGEING, vec![trim.clone()], [34, 18, 10, 10]),
        (FeatureLevel::AGEING, vec![trim, delete], [18, 2, 0, 0]),
    ] {
        let mut machine = machine();
        let tenure = machine.archive.tenure().unwrap();
        apply(&mut machine, Command::RaiseFeatureLevel(level));
        apply(&mut machine, archived(tenure, 0, &(0..50).map(|base| (base, base + 1)).collect::<Vec<_>>()));
        commands.into_iter().for_each(|command| drop(apply(&mut machine, command)));
        let needed = machine.archive.rows_in(&[BundleId { tenure, number: 0 }].into());
        assert_eq!(needed.len(), rows[3], "an audit must not miss a deleted segment");
        for left in rows {
            assert_eq!((machine.archive.rows(), machine.archive.has_obsolete_rows()), (left, left > rows[3]));
            assert_eq!(retired(&machine).len(), usize::from(left == 0));
            apply(&mut machine, Command::Expire(Default::default()));
        }
    }
}
