//! Tests of the link's entries: late and repeated ones, gaps, the promotion, and the checkpoint.

use super::*;
use crate::state::archive::ArchiveChange;
use crate::state::command::{Batch, Command, Effects, Entry, FeatureLevel, GroupOffsets, NewTopic, OffsetWrite};
use crate::state::command::{Outcome, Trim};
use crate::types::record_batch::sample;
use crate::types::{ProducerIdAndEpoch, RecordBatch, Refusal, Term};

const TO: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

fn patterns(topics: &str, groups: &str) -> Patterns {
    Patterns { topics: topics.into(), groups: groups.into(), has_schemas: true }
}

fn topic(id: u8, name: &str) -> NewTopic {
    NewTopic { id: TopicId([id; 16]), name: name.into(), partitions: 1, configs: Vec::new() }
}

fn plain(base: i64, count: i32) -> RecordBatch {
    sample::batch((3, 0), 0, count, false, b"x").with_base_offset(base)
}

fn copy(end: i64, batches: &[RecordBatch], start: Option<i64>) -> LinkAction {
    LinkAction::Copy(CopiedRecords {
        ends: vec![(TO, Offset(end))],
        batches: batches.iter().map(|batch| Batch::new(TO, batch)).collect(),
        starts: Vec::from_iter(start.map(|start| Trim { of: TO, to: Offset(start) })),
    })
}

impl Machine {
    /// Returns a state with a link and the mirror `in`.
    fn linked() -> Self {
        let mut machine = Self::default();
        machine.run(Command::RaiseFeatureLevel(FeatureLevel::LATEST));
        machine.link_again();
        machine
    }

    fn link_again(&mut self) {
        self.run(Command::Link(LinkChange::Create(patterns("in|out", "g.*"))));
        self.act(LinkAction::Topics { source_id: "s".into(), mirrors: vec![(topic(1, "in"), None)] }).unwrap();
    }

    /// Applies a command at a time that is 1,000 times its index. The result must survive a checkpoint.
    fn run(&mut self, command: Command) -> (Effects, Outcome) {
        let index = self.applied().map_or(1, |(index, _)| index.0 + 1);
        let result = self.apply(LogIndex(index), Term(1), &Entry { now_ms: 1_000 * index as i64, command });
        assert_eq!(Self::from_bytes(&self.to_bytes().into()).unwrap(), *self);
        result
    }

    /// Returns the base offset, the next offset and the number of records of each batch that was appended.
    fn act(&mut self, action: LinkAction) -> Result<Vec<(i64, i64, i32)>, String> {
        let (effects, outcome) = self.run(Command::Link(LinkChange::Of(self.link().unwrap().id, action)));
        let Outcome::Link(result, _) = outcome else { panic!("{outcome:?}") };
        let appended =
            effects.appended.iter().map(|it| (it.base_offset.0, it.next_offset.0, it.records.record_count()));
        result.map(|()| appended.collect())
    }

    fn end_round(&mut self) {
        let round = Some(Round { began_ms: 0, began_after: self.applied().unwrap().0 });
        self.act(LinkAction::Report(Box::new(Report { round, ..Report::default() }))).unwrap();
    }
}

#[test]
fn a_gap_is_stored_as_fillers_before_its_batch_and_no_producer_is_recorded() {
    let (mut machine, most) = (Machine::linked(), i64::from(i32::MAX));
    let appended = machine.act(copy(0, &[plain(2, 3), plain(most + 9, 1)], None)).unwrap();
    assert_eq!(appended, [(0, 2, 0), (2, 5, 3), (5, most + 5, 0), (most + 5, most + 9, 0), (most + 9, most + 10, 1)]);
    assert_eq!(machine.producers().iter().count(), 0);
    let filler = RecordBatch::filler(4);
    assert!(filler.is_whole() && filler.is_header_only() && filler.producer().is_none() && filler.max_timestamp() < 0);
    assert_eq!(machine.act(copy(most + 10, &[plain(most + 11 + GAP_OFFSETS_MAX, 1)], None)), Ok(Vec::new()));
}

#[test]
fn a_repeated_or_late_copy_stores_nothing() {
    let mut machine = Machine::linked();
    let (first_link, late) = (machine.link().unwrap().id, copy(1, &[plain(1, 1)], None));
    assert_eq!(machine.act(copy(0, &[plain(0, 1)], None)).unwrap().len(), 1);
    assert_eq!(machine.act(copy(0, &[plain(0, 1)], None)), Ok(Vec::new()));
    assert_eq!(machine.act(copy(2, &[plain(2, 1)], None)), Ok(Vec::new()), "a filler would cover a record");
    machine.act(LinkAction::Pause(true)).unwrap();
    assert_eq!(machine.act(late.clone()), Err("the link is paused".into()));
    let mut promoted = machine.clone();
    promoted.act(LinkAction::Promote { force: true }).unwrap();
    assert_eq!(promoted.act(late), Err("the link is promoted".into()));
    machine.act(LinkAction::Delete { with_topics: true }).unwrap();
    machine.link_again();
    let (effects, _) = machine.run(Command::Link(LinkChange::Of(first_link, copy(0, &[plain(0, 1)], None))));
    assert_eq!(effects.appended, []);
}

#[test]
fn records_that_the_source_deleted_count_as_missed_unless_the_mirror_is_new() {
    let mut machine = Machine::linked();
    assert_eq!(machine.act(copy(0, &[plain(8, 4)], Some(10))).unwrap(), [(0, 8, 0), (8, 12, 4)]);
    assert_eq!(machine.link().unwrap().missed_records, 0);
    assert_eq!(machine.act(copy(12, &[], Some(20))).unwrap(), [(12, 20, 0)]);
    assert_eq!(
        (machine.link().unwrap().missed_records, machine.topics().partition(TO).unwrap().log_start_offset.0),
        (8, 20)
    );
    let mut idle = Machine::linked();
    idle.end_round();
    idle.act(copy(0, &[], Some(5))).unwrap();
    assert_eq!(idle.link().unwrap().missed_records, 5);
}

#[test]
fn a_group_has_no_lag_if_only_gaps_and_markers_follow_its_offset() {
    let mut machine = Machine::linked();
    let marker = RecordBatch::marker(ProducerIdAndEpoch { producer_id: 3, epoch: 0 }, false, 0, 0);
    machine.act(copy(0, &[plain(0, 2), marker.with_base_offset(5)], None)).unwrap();
    assert_eq!([1, 2].map(|committed| machine.position(TO, Offset(committed)).0), [1, 6]);
}

#[test]
fn a_promotion_needs_a_round_without_blockers_that_began_after_the_last_change() {
    let (mut machine, promote) = (Machine::linked(), LinkAction::Promote { force: false });
    let stop = LinkAction::Stop(vec![(TO, "why".into())]);
    let blocked = Report { blockers: vec!["why".into()], ..Report::default() };
    for change in [LinkAction::AwaitRound, copy(0, &[plain(0, 1)], None), stop, LinkAction::Report(Box::new(blocked))] {
        machine.end_round();
        assert!(machine.clone().act(promote.clone()).is_ok());
        machine.act(change).unwrap();
        assert!(machine.act(promote.clone()).is_err());
    }
    assert_eq!(machine.act(copy(1, &[plain(1, 1)], None)), Ok(Vec::new()), "the partition is stopped");
    machine.end_round();
    machine.run(Command::DeleteTopics(vec![TO.topic]));
    assert!(machine.act(promote).is_err() && machine.link().unwrap().partitions.is_empty());
}

#[test]
fn a_promotion_restarts_the_offsets_retention_and_frees_the_topics_and_groups() {
    let mut machine = Machine::linked();
    let offsets = vec![OffsetWrite { of: TO, offset: Offset(0), leader_epoch: -1, metadata: String::new() }];
    let commits = ["g", "other"].map(|group| GroupOffsets { group: group.into(), offsets: offsets.clone() });
    machine.act(LinkAction::Offsets(LogIndex(7), commits.into())).unwrap();
    assert!(machine.group_offsets().group("other").is_none());
    let create = Command::CreateTopics(vec![topic(2, "out"), topic(3, "own")]);
    assert_eq!(machine.run(create).1, Outcome::Topics(vec![Err(Refusal::PolicyViolation), Ok(TopicId([3; 16]))]));
    let delete_records = Command::DeleteRecords(vec![Trim { of: TO, to: Trim::ALL }]);
    assert_eq!(machine.run(delete_records.clone()).1, Outcome::Trimmed(vec![Err(Refusal::PolicyViolation)]));
    machine.act(LinkAction::Promote { force: true }).unwrap();
    let promoted_ms = 1_000 * machine.applied().unwrap().0.0 as i64;
    let asked = [("g", promoted_ms), ("g", promoted_ms + 1), ("other", promoted_ms)];
    assert_eq!(
        asked.map(|(group, since_ms)| machine.groups().was_promoted_since(group, since_ms)),
        [true, false, false]
    );
    assert_eq!(machine.run(delete_records).1, Outcome::Trimmed(vec![Ok(Offset(0))]));
    assert!(!machine.is_linked_group("g") && !machine.is_linked_topic("out"));
    assert!(machine.act(LinkAction::Delete { with_topics: true }).is_err());
    machine.act(LinkAction::Delete { with_topics: false }).unwrap();
    for (patterns, named) in [(patterns("i.", ""), "topic in"), (patterns("x", "."), r#"group "g""#)] {
        assert!(machine.check_link_change(&LinkChange::Create(patterns)).unwrap_err().contains(named));
    }
}

#[test]
fn a_change_of_a_mirror_keeps_its_id_unless_the_mirror_was_deleted_meanwhile() {
    let mut machine = Machine::linked();
    let grow = |machine: &mut Machine, id, partitions| {
        let mirrors = vec![(NewTopic { partitions, ..topic(id, "in") }, None)];
        machine.act(LinkAction::Topics { source_id: "s".into(), mirrors }).unwrap();
        let mirror = machine.topics().named("in").unwrap();
        (mirror.id.0[0], mirror.partitions.len(), machine.link().unwrap().partitions.len())
    };
    assert_eq!(grow(&mut machine, 2, 2), (1, 2, 2));
    machine.run(Command::DeleteTopics(vec![TO.topic]));
    assert_eq!(grow(&mut machine, 3, 3), (3, 3, 3));
}

#[test]
fn a_restore_pauses_the_link() {
    let mut machine = Machine::linked();
    machine.run(Command::Archive(ArchiveChange::Restored { base: LogIndex(1), topics: Vec::new() }));
    assert_eq!(machine.link().unwrap().phase, Phase::Paused);
}

#[test]
fn patterns_match_whole_names_and_leave_out_internal_topics() {
    let (all, few) =
        (Scope::from(patterns(".*", "")), Scope::from(Patterns { has_schemas: false, ..patterns("a|_.*", "") }));
    assert!(all.has_topic("__debezium-heartbeat.db") && !all.has_topic("__consumer_offsets"));
    assert!(!all.has_topic("_redpanda.audit_log") && !all.has_group("g"));
    assert!(few.has_topic("a") && !few.has_topic("ab") && !few.has_topic(SCHEMAS));
    assert!(Scope::from(patterns("a", "")).has_topic(SCHEMAS));
    assert!(patterns("*", "").check().unwrap_err().contains(".*") && patterns("a,b", "").check().is_err());
    assert_eq!(patterns("a{1,2}", "x,y").check(), Ok(()));
}

/// Raft moves each entry many times, so the largest command costs every write.
#[test]
fn a_link_change_is_no_larger_than_a_write() {
    use crate::state::command::{AppendStep, Fused, StampedStep, TxnCommit, atomic::Atomic};
    let writes = [
        size_of::<TxnCommit>(),
        size_of::<StampedStep>(),
        size_of::<Fused>(),
        size_of::<Atomic>(),
        size_of::<AppendStep>(),
    ];
    let link = size_of::<LinkChange>();
    assert!(writes.iter().any(|&write| link <= write), "{link} bytes, against {writes:?}");
}

#[test]
fn a_doubt_ends_only_by_a_comparison_that_began_after_it_or_with_its_mirror() {
    let mut machine = Machine::linked();
    let (id, before) = (machine.link().unwrap().id, machine.applied().unwrap().0);
    for (update, is_doubted) in [
        (LinkUpdate::Doubt(vec![TO]), true),
        (LinkUpdate::Compared(TO, before), true),
        (LinkUpdate::Compared(TO, LogIndex(before.0 + 1)), false),
        (LinkUpdate::Epochs(vec![(TO, 7)]), false),
        (LinkUpdate::Doubt(vec![TO]), true),
    ] {
        machine.run(Command::LinkUpdate(id, update));
        assert_eq!(machine.doubted() == [TO], is_doubted);
    }
    machine.run(Command::DeleteTopics(vec![TO.topic]));
    machine.run(Command::LinkUpdate(id, LinkUpdate::Doubt(vec![TO])));
    assert_eq!(machine.moves, Moves::default());
}

#[test]
fn a_link_keeps_state_format_12_below_feature_level_3_and_its_compacted_mirrors_are_then_in_doubt() {
    let mut machine = Machine::default();
    machine.run(Command::RaiseFeatureLevel(FeatureLevel::LINK));
    machine.link_again();
    let configs = [("cleanup.policy", "compact,delete"), ("segment.ms", "5")].map(|it| (it.0.into(), it.1.into()));
    let mirrors = vec![(NewTopic { configs: configs.into(), ..topic(2, "in") }, None)];
    machine.act(LinkAction::Topics { source_id: "s".into(), mirrors }).unwrap();
    machine.act(copy(0, &[plain(0, 1)], None)).unwrap();
    let mut promoted = machine.clone();
    promoted.act(LinkAction::Promote { force: true }).unwrap();
    assert_eq!(promoted.to_bytes()[0], 12);
    machine.run(Command::RaiseFeatureLevel(FeatureLevel::MOVES));
    assert_eq!((machine.doubted(), machine.to_bytes()[0]), (vec![TO], 13));
}
