//! Tests of the bounds, and of a link from the level before. The wire tests cover what clients see.

use super::retries::{GENERATION_MAX, KEPT_MS};
use super::*;
use crate::state::command::{Batch, Command, Entry, NewTopic, Outcome};
use crate::state::link::{CopiedRecords, LinkAction, LinkChange, Patterns};
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Offset, RecordBatch, TopicPartition};

const TO: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const ON_SOURCE: TopicId = TopicId([2; 16]);

fn apply(machine: &mut Machine, now_ms: i64, command: Command) -> Outcome {
    let index = machine.applied().map_or(1, |(index, _)| index.0 + 1);
    let (_, outcome) = machine.apply(LogIndex(index), Term(5), &Entry { now_ms, command });
    assert!(Machine::from_bytes(&machine.to_bytes().into()).unwrap() == *machine, "a checkpoint keeps everything");
    outcome
}

fn act(machine: &mut Machine, action: LinkAction) {
    apply(machine, 0, Command::Link(LinkChange::Of(machine.link().unwrap().id, action)));
}

fn sent(producer_id: i64) -> RecordBatch {
    sample::batch((producer_id, 0), 0, 1, false, b"x")
}

/// Returns a state whose mirror has one record of each of these many producers.
fn copied(level: FeatureLevel, producers: i64) -> Machine {
    let mut machine = Machine::default();
    apply(&mut machine, 0, Command::RaiseFeatureLevel(level));
    let patterns = Patterns { topics: "t".into(), groups: "g".into(), has_schemas: true };
    apply(&mut machine, 0, Command::Link(LinkChange::Create(patterns)));
    let mirror = NewTopic { id: TO.topic, name: "t".into(), partitions: 1, configs: Vec::new() };
    act(&mut machine, LinkAction::Topics { source_id: "s".into(), mirrors: vec![(mirror, Some(ON_SOURCE))] });
    let batches = (0..producers).map(|id| Batch::new(TO, &sent(id).with_base_offset(id))).collect();
    act(&mut machine, LinkAction::Copy(CopiedRecords { ends: vec![(TO, Offset(0))], batches, starts: Vec::new() }));
    machine
}

#[test]
fn copied_batches_are_recognised_for_the_most_recent_producers_and_for_a_day() {
    let (generation, end) = (GENERATION_MAX as i64, 2 * GENERATION_MAX as i64 + 1);
    let mut machine = copied(FeatureLevel::MOVES, end);
    let mut offset_of = |id, now_ms| {
        let at = At { index: LogIndex(9), term: Term(5), now_ms };
        machine.acknowledge_copy(at, TO, &sent(id)).map(|outcome| outcome.base_offset.0)
    };
    assert_eq!(
        [generation - 1, generation, end - 1].map(|id| offset_of(id, KEPT_MS)),
        [None, Some(generation), Some(end - 1)]
    );
    assert_eq!(offset_of(end - 1, KEPT_MS + 1), None);
}

#[test]
fn a_link_of_the_level_before_stores_nothing_new_and_gets_its_protection_after_the_upgrade() {
    let mut machine = copied(FeatureLevel::LINK, 3);
    let end_of_first_epoch = |machine: &Machine| machine.topics.partition(TO).unwrap().end_offset_for(0, 5).unwrap().1;
    assert_eq!((machine.to_bytes()[0], end_of_first_epoch(&machine)), (12, Offset(0)));
    apply(&mut machine, 0, Command::RaiseFeatureLevel(FeatureLevel::MOVES));
    assert_eq!((end_of_first_epoch(&machine), machine.topics.public_id(TO.topic)), (Offset(3), TO.topic));
    act(&mut machine, LinkAction::Promote { force: true });
    assert_eq!((machine.topics.public_id(TO.topic), machine.awaits_term(TO.topic)), (ON_SOURCE, true));
    machine.apply_blank(LogIndex(99), machine.awaited_term().unwrap());
    assert!(!machine.awaits_term(TO.topic));
}

#[test]
fn a_public_id_names_one_topic_and_is_free_after_its_deletion() {
    let mut machine = copied(FeatureLevel::MOVES, 0);
    let other = NewTopic { id: TopicId([3; 16]), name: "u".into(), partitions: 1, configs: Vec::new() };
    apply(&mut machine, 0, Command::CreateTopics(vec![other.clone()]));
    for taken in [ON_SOURCE, TO.topic] {
        machine.topics.show_as(other.id, Some(taken));
        assert_eq!(machine.topics.by_public_id(taken).unwrap().name, "t");
    }
    apply(&mut machine, 0, Command::DeleteTopics(vec![TO.topic]));
    assert_eq!(machine.topics.public_ids, Default::default());
}

#[test]
fn schema_ids_are_skipped_by_the_promotion_of_a_link_that_is_behind_and_by_a_recovery() {
    let mut machine = copied(FeatureLevel::MOVES, 0);
    let schemas = NewTopic { id: TopicId([3; 16]), name: SCHEMAS.into(), partitions: 1, configs: Vec::new() };
    act(&mut machine, LinkAction::Topics { source_id: "s".into(), mirrors: vec![(schemas, None)] });
    let floor = |machine: &Machine| machine.configs.schema_id_floor(machine.topics.named(SCHEMAS).unwrap());
    act(&mut machine, LinkAction::Promote { force: true });
    let raised = machine.awaited_term().unwrap();
    machine.apply_blank(LogIndex(98), raised);
    assert_eq!(floor(&machine), 100_000);
    machine.apply_blank(LogIndex(99), Term(raised.0 + RECOVERY_TERM_STEP));
    assert_eq!(floor(&machine), 200_000);
}
