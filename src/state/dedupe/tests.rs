//! Tests of deduplication windows, key limits and checkpoints.

use super::*;
use crate::state::Machine;
use crate::state::command::{Command, ConfigChange, ConfigResource, Effects, Entry, NewPartitions, NewTopic};
use crate::types::keys::{Keys, key_of};
use crate::types::{LogIndex, Term};

const WINDOW_MS: i64 = 1_000;

fn at(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition }
}

fn key(number: usize) -> Key {
    key_of(TopicId::default(), "id", &number.to_be_bytes())
}

fn keys(numbers: std::ops::Range<usize>) -> BatchKeys {
    BatchKeys::whole(Keys::new(&numbers.map(key).collect::<Vec<_>>()))
}

/// A deduplicated topic, as the machine makes it.
fn machine(topics: &[(u8, i32)]) -> Machine {
    let mut machine = Machine::default();
    let configs = vec![("katomic.dedupe.header".to_owned(), "id".to_owned())];
    let new = |(topic, partitions): &(u8, i32)| {
        let (id, name) = (TopicId([*topic; 16]), format!("t{topic}"));
        NewTopic { id, name, partitions: *partitions, configs: configs.clone() }
    };
    apply(&mut machine, Command::CreateTopics(topics.iter().map(new).collect()));
    machine
}

fn apply(machine: &mut Machine, command: Command) -> Effects {
    let index = machine.applied().map_or(0, |(index, _)| index.0 + 1);
    machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command }).0
}

/// Remembers these at the partition's next offsets.
fn remember(dedupe: &mut Dedupe, now_ms: i64, to: TopicPartition, base: i64, numbers: std::ops::Range<usize>) {
    dedupe.remember(now_ms, WINDOW_MS, to, Offset(base), &keys(numbers));
}

fn find(dedupe: &Dedupe, now_ms: i64, at: TopicPartition, number: usize) -> Option<i64> {
    dedupe.window(at, now_ms, WINDOW_MS).find(&key(number)).map(|offset| offset.0)
}

#[test]
fn a_dedupe_key_expires_after_its_window_and_stays_expired_if_the_clock_goes_back() {
    let mut dedupe = Dedupe::default();
    remember(&mut dedupe, 100, at(1, 0), 0, 0..2);
    assert_eq!(find(&dedupe, 1_100, at(1, 0), 1), Some(1));
    assert_eq!(find(&dedupe, 1_101, at(1, 0), 1), None);
    assert_eq!(find(&dedupe, -5, at(1, 0), 1), Some(1), "a clock behind counts as the latest time");
    assert_eq!(find(&dedupe, 100, at(1, 1), 1), None, "another partition");
    remember(&mut dedupe, 1_101, at(1, 0), 2, 2..3);
    assert_eq!((find(&dedupe, 0, at(1, 0), 1), dedupe.len()), (None, 1));
    // A leader whose clock is behind stores at the latest time known.
    remember(&mut dedupe, 50, at(1, 0), 3, 3..4);
    assert_eq!(find(&dedupe, 2_101, at(1, 0), 3), Some(3));
    assert_eq!(dedupe.forgotten_early(), 0);
}

#[test]
fn a_dedupe_key_stored_again_after_its_window_maps_to_the_later_offset() {
    let mut dedupe = Dedupe::default();
    let mut of = PartitionKeys::default();
    // The older one is still in the queue when the later one comes.
    of.remember(0, Offset(0), [(0, key(1))].into_iter());
    of.remember(5_000, Offset(9), [(0, key(1))].into_iter());
    assert_eq!(of.forget(WINDOW_MS, 10, 10), 0);
    dedupe.partitions.insert(at(1, 0), Arc::new(of));
    assert_eq!(find(&dedupe, 5_000, at(1, 0), 1), Some(9));
}

#[test]
fn a_partition_at_its_dedupe_key_limit_evicts_and_counts_the_oldest_keys() {
    let machine = machine(&[(1, 1)]);
    let mut dedupe = machine.dedupe.clone();
    for number in 0..DEDUPE_KEYS_PER_PARTITION_MAX + 3 {
        remember(&mut dedupe, 0, at(1, 0), number as i64, number..number + 1);
    }
    assert_eq!((dedupe.len(), dedupe.forgotten_early()), (DEDUPE_KEYS_PER_PARTITION_MAX, 3));
    assert_eq!((find(&dedupe, 0, at(1, 0), 2), find(&dedupe, 0, at(1, 0), 3)), (None, Some(3)));
}

#[test]
fn new_partitions_get_their_share_of_a_full_dedupe_key_budget() {
    let mut machine = machine(&[(1, 3)]);
    for partition in 0..3 {
        remember(&mut machine.dedupe, 0, at(1, partition), 0, 0..DEDUPE_KEYS_PER_PARTITION_MAX);
    }
    assert_eq!(machine.dedupe.len(), DEDUPE_KEYS_MAX, "all full");
    let more = NewPartitions { topic: TopicId([1; 16]), count: 12 };
    apply(&mut machine, Command::CreatePartitions(vec![more]));
    let dedupe = &mut machine.dedupe;
    let share = DEDUPE_KEYS_MAX / 12;
    for partition in 3..12 {
        remember(dedupe, 0, at(1, partition), 0, 0..share);
        assert!(dedupe.len() <= DEDUPE_KEYS_MAX + share, "never far above: {}", dedupe.len());
    }
    assert!(dedupe.len() <= DEDUPE_KEYS_MAX);
    assert_eq!(find(dedupe, 0, at(1, 11), 0), Some(0), "its own are all there");
    assert_eq!(find(dedupe, 0, at(1, 0), 0), None, "those over their share lost their oldest");
    assert_eq!(dedupe.len(), dedupe.partitions.iter().map(|(_, of)| of.len()).sum::<usize>());
}

#[test]
fn dedupe_keys_are_dropped_when_their_topic_is_deleted_or_disables_deduplication() {
    let mut machine = machine(&[(1, 2), (2, 1), (3, 1)]);
    for of in [at(1, 0), at(1, 1), at(2, 0), at(3, 0)] {
        remember(&mut machine.dedupe, 0, of, 0, 0..5);
    }
    apply(&mut machine, Command::DeleteTopics(vec![TopicId([1; 16])]));
    assert_eq!((machine.dedupe.len(), machine.dedupe.sharing), (10, 2));
    assert_eq!(find(&machine.dedupe, 0, at(1, 1), 0), None);
    let off = |topic: u8, name: &str, value: Option<&str>| {
        let resource = ConfigResource::Topic(TopicId([topic; 16]));
        Command::AlterConfigs(vec![ConfigChange { resource, name: name.into(), value: value.map(str::to_owned) }])
    };
    apply(&mut machine, off(2, "katomic.dedupe.window.ms", None));
    apply(&mut machine, off(3, "katomic.dedupe.header", Some("other")));
    assert_eq!(machine.dedupe.len(), 10, "another header is part of other keys");
    apply(&mut machine, off(2, "katomic.dedupe.header", None));
    assert_eq!((machine.dedupe.len(), machine.dedupe.sharing), (5, 1));
}

#[test]
fn one_write_removes_a_bounded_number_of_expired_dedupe_keys() {
    let mut of = PartitionKeys::default();
    of.remember(0, Offset(0), (0..1_000).map(|number| (number, key(number as usize))));
    of.remember(9_000, Offset(1_000), [(0, key(5_000))].into_iter());
    assert_eq!((of.forget(WINDOW_MS, 10_000, 258), of.len()), (0, 743));
    let window = Window::new(Some(&of), 9_000, WINDOW_MS);
    assert_eq!(
        (window.find(&key(900)), window.find(&key(5_000))),
        (None, Some(Offset(1_000))),
        "what is left of it is dead"
    );
}

#[test]
fn a_dedupe_snapshot_ignores_later_keys_and_restores_the_same_state() {
    let mut machine = machine(&[(1, 1)]);
    remember(&mut machine.dedupe, 0, at(1, 0), 0, 0..30);
    let cut = machine.clone();
    let bytes = cut.to_bytes();
    remember(&mut machine.dedupe, 500, at(1, 0), 30, 30..50);
    assert_eq!(cut.to_bytes(), bytes, "what follows is not in it");
    let mut again = Machine::from_bytes(&bytes.into()).expect("own bytes are read");
    assert_eq!(again, cut);
    // The restored state continues like the original.
    remember(&mut again.dedupe, 500, at(1, 0), 30, 30..50);
    assert_eq!(again, machine);
    for number in 0..50 {
        assert_eq!(find(&again.dedupe, 500, at(1, 0), number), find(&machine.dedupe, 500, at(1, 0), number));
    }
}
