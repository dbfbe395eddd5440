//! Tests of the receipts: their expiry, their limit, and their place in a checkpoint.

use super::receipts::{BYTES_MAX, KEPT_MS_MIN};
use super::*;
use crate::state::command::atomic::*;
use crate::state::command::{Command, Entry, FeatureLevel, NewTopic, Outcome};
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Term, TopicId, TopicPartition};

const TO: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const HOUR_MS: i64 = 3_600_000;

fn apply(machine: &mut Machine, now_ms: i64, command: Command) -> Outcome {
    let index = LogIndex(machine.applied().map_or(0, |(index, _)| index.0 + 1));
    machine.apply(index, Term(1), &Entry { now_ms, command }).1
}

fn machine() -> Machine {
    let mut machine = Machine::default();
    let topic = NewTopic { id: TO.topic, name: "a".into(), partitions: 1, configs: Vec::new() };
    apply(&mut machine, 0, Command::RaiseFeatureLevel(FeatureLevel::LATEST));
    apply(&mut machine, 0, Command::CreateTopics(vec![topic]));
    machine
}

/// Writes one record with a key. The entry's own time is far ahead, as after a jump of the clock.
fn write(machine: &mut Machine, key: u8, present_ms: i64) -> AtomicResult {
    let batches = vec![Batch::new(TO, &sample::batch((-1, -1), -1, 1, false, b"x"))];
    let writes = Writes { batches, partition_counts: vec![1], ..Writes::default() };
    let receipt = Some((RequestId { key: [key; 16], body: [0; 16] }, present_ms + HOUR_MS));
    let command = Command::Atomic(Atomic { writes, stamp: LogIndex(1), present_ms, receipt });
    let Outcome::Atomic(result) = apply(machine, 1_000 * HOUR_MS, command) else { panic!("another outcome") };
    result
}

fn end(machine: &Machine) -> i64 {
    machine.topics().partition(TO).unwrap().next_offset.0
}

#[test]
fn an_atomic_write_receipt_lasts_until_it_expires_even_if_the_clock_goes_back() {
    let machine = &mut machine();
    let AtomicResult::Written(first) = write(machine, 1, HOUR_MS) else { panic!("not written") };
    for present_ms in [0, 2 * HOUR_MS - 1] {
        assert_eq!(write(machine, 1, present_ms), AtomicResult::Replayed(first.clone()));
    }
    assert!(matches!(write(machine, 1, 2 * HOUR_MS), AtomicResult::Written(_)));
    assert_eq!((end(machine), machine.receipts().usage().0), (2, 1));
    apply(machine, 0, Command::ExpireReceipts(3 * HOUR_MS - 1));
    assert!(machine.receipts().next_expiry(3 * HOUR_MS, 1).is_some());
    apply(machine, 0, Command::ExpireReceipts(3 * HOUR_MS));
    assert_eq!(machine.receipts(), &Receipts::default());
}

#[test]
fn a_flood_of_idempotency_keys_is_bounded_and_evicts_no_receipt_younger_than_a_minute() {
    let machine = &mut machine();
    let stored = (0..100).filter(|key| matches!(write(machine, *key, 0), AtomicResult::Written(_))).count();
    assert!(stored < 100 && machine.receipts().usage().1 < BYTES_MAX + 200 && end(machine) == stored as i64);
    assert_eq!(write(machine, 200, KEPT_MS_MIN - 1), AtomicResult::Refused(Refusal::Overloaded));
    assert!(matches!(write(machine, 0, KEPT_MS_MIN - 1), AtomicResult::Replayed(_)));
    assert!(matches!(write(machine, 200, KEPT_MS_MIN), AtomicResult::Written(_)));
    let (count, _, evicted) = machine.receipts().usage();
    assert_eq!((count, evicted), (stored, 1));
    assert!(matches!(write(machine, 1, KEPT_MS_MIN), AtomicResult::Replayed(_)), "only the oldest was evicted");
}

#[test]
fn a_checkpoint_keeps_atomic_write_receipts_and_uses_format_10_only_with_them() {
    let machine = &mut machine();
    assert_eq!(machine.to_bytes()[0], 6);
    (0..5).for_each(|key| drop(write(machine, 9 - key, key.into())));
    let bytes = machine.cut().to_bytes();
    assert_eq!(bytes[0], 10);
    assert_eq!(&Machine::from_bytes(&bytes.into()).unwrap(), machine);
}
