//! Each kind of client is a script of one round, played many times. Every answer has one record.

use super::rounds::{ANSWER_BYTES_MAX, PARTITIONS_MAX, ROUNDS_PER_PROBE, ROUNDS_SHOWN};
use super::*;
use crate::read::FetchPartition;
use crate::types::{Offset, TopicId, TopicPartition};

const ROUND: Duration = Duration::from_millis(10);

/// What a client does after it has asked, in order.
#[derive(Clone, Copy)]
enum Step {
    /// It is answered with so many bytes; a held fetch only after a commit.
    Answer(usize),
    /// The same, but it does nothing before the answer is there.
    Await(usize),
    /// It commits so far beyond the offset that it asked for, and is answered.
    Commit(i64),
}
use Step::{Answer, Await, Commit};

/// Java's consumer in a loop with `commitSync` or a transaction.
const IN_LOCKSTEP: &[Step] = &[Answer(100), Commit(0)];

struct Worker {
    caller: Caller,
    fetching: Lockstep,
    committing: Lockstep,
    fetch: Fetch,
    now: Instant,
}

impl Worker {
    fn of(node: &Lockstep, client_id: &str) -> Self {
        let partitions = vec![partition(0)];
        Self {
            caller: Caller { client_id: client_id.into(), ..Caller::this_node() },
            fetching: node.for_connection(),
            committing: node.for_connection(),
            fetch: Fetch { partitions, wait_max: 50 * ROUND, bytes_min: 1, bytes_max: 1 << 20, may_be_ahead: false },
            now: Instant::now(),
        }
    }

    fn new() -> Self {
        Self::of(&Lockstep::default(), "worker")
    }

    fn ask(&self) -> Option<Hold> {
        self.fetching.asked(&self.caller, &self.fetch, self.now)
    }

    fn commit(&self, beyond: i64) {
        let FetchPartition { partition: of, from, .. } = self.fetch.partitions[0];
        let write = OffsetWrite { of, offset: Offset(from.0 + beyond), leader_epoch: -1, metadata: String::new() };
        self.committing.committing(Client::of(&self.caller), &[write]);
        self.committing.committed();
    }

    /// The numbers of the rounds that were held.
    fn play(&mut self, rounds: u64, script: &[Step]) -> Vec<u64> {
        (0..rounds).filter(|_| self.round(script)).collect()
    }

    fn round(&mut self, script: &[Step]) -> bool {
        let held = self.ask().is_some();
        let mut later = None;
        for step in script {
            match *step {
                Answer(bytes) if held => later = Some(bytes),
                Answer(bytes) | Await(bytes) => self.fetching.answered(bytes),
                Commit(beyond) => self.commit(beyond),
            }
        }
        later.inspect(|bytes| self.fetching.answered(*bytes));
        self.fetch.partitions[0].from.0 += 1;
        self.now += ROUND;
        held
    }

    fn known() -> Self {
        let mut worker = Self::new();
        assert_eq!(worker.play(20, IN_LOCKSTEP).last(), Some(&19));
        worker
    }
}

fn partition(partition: i32) -> FetchPartition {
    let partition = TopicPartition { topic: TopicId([7; 16]), partition };
    FetchPartition { partition, from: Offset(1), bytes_max: 1 << 20 }
}

#[test]
fn who_has_shown_lockstep_is_held_but_for_the_probes() {
    let expected: Vec<u64> = (ROUNDS_SHOWN + 1..200).filter(|round| round % ROUNDS_PER_PROBE != 0).collect();
    assert_eq!(Worker::new().play(200, IN_LOCKSTEP), expected);
}

#[test]
fn no_other_client_is_ever_held() {
    let others: [(&str, &[Step]); 7] = [
        ("never commits", &[Await(100)]),
        ("fetches after its commit", &[Await(100), Commit(1)]),
        ("does not wait for its commits", &[Await(100), Commit(-1)]),
        ("commits twice, and works on the answer between", &[Answer(100), Commit(0), Commit(1)]),
        ("has records only after its commit", &[Commit(0), Await(100)]),
        ("is sent nothing", &[Answer(0), Commit(0)]),
        ("is sent much", &[Answer(ANSWER_BYTES_MAX + 1), Commit(0)]),
    ];
    for (who, script) in others {
        assert_eq!(Worker::new().play(200, script), [0; 0], "{who}");
    }
}

#[test]
fn who_fetches_in_the_background_is_not_held_for_what_a_race_shows() {
    let mut worker = Worker::new();
    for _ in 0..20 {
        assert_eq!(worker.play(ROUNDS_SHOWN - 1, IN_LOCKSTEP), [0; 0]);
        assert!(!worker.round(&[Await(100)]));
    }
}

#[test]
fn who_only_looks_like_it_waits_in_vain_ever_more_seldom() {
    // It waits for each record and commits that record's own offset, not the next.
    assert_eq!(Worker::new().play(10_000, &[Await(100), Commit(0)]), [9, 10, 43, 172, 685, 2734]);
}

#[test]
fn one_slow_round_ends_nothing_and_one_without_a_commit_does() {
    let mut worker = Worker::known();
    for _ in 0..3 {
        assert!(worker.round(&[Await(100), Commit(0)]) && worker.round(IN_LOCKSTEP));
    }
    assert!(worker.round(&[Await(100)]));
    assert_eq!(worker.play(ROUNDS_SHOWN + 1, IN_LOCKSTEP), [ROUNDS_SHOWN]);
}

#[test]
fn a_fetch_after_an_empty_or_large_answer_is_not_held() {
    let mut worker = Worker::known();
    for bytes in [0, ANSWER_BYTES_MAX + 1] {
        assert!(worker.round(&[Answer(bytes), Commit(0)]));
        assert_eq!(worker.play(2, IN_LOCKSTEP), [1]);
    }
}

#[test]
fn a_hold_lasts_two_rounds_and_no_longer_than_the_fetch_allows() {
    for (wait_max, expected) in [(50 * ROUND, Some(2 * ROUND)), (ROUND, Some(ROUND)), (Duration::ZERO, None)] {
        let mut worker = Worker::known();
        worker.fetch.wait_max = wait_max;
        assert_eq!(worker.ask().map(|hold| hold.until - worker.now), expected);
    }
}

#[test]
fn only_its_own_commit_ends_a_hold() {
    let worker = Worker::known();
    let mut other = Worker::of(&worker.fetching, "other");
    let hold = worker.ask().unwrap();
    other.play(3, IN_LOCKSTEP);
    assert!(!hold.commits.has_changed().unwrap());
    worker.commit(0);
    assert!(hold.commits.has_changed().unwrap());
}

#[test]
fn two_that_fetch_as_one_are_not_held_until_one_is_gone() {
    let mut worker = Worker::known();
    let twin = Worker::of(&worker.fetching, "worker");
    assert!(twin.ask().is_none());
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
    drop(twin);
    assert_eq!(worker.play(ROUNDS_SHOWN + 2, IN_LOCKSTEP), [ROUNDS_SHOWN + 1]);
}

#[test]
fn who_commits_behind_its_fetch_is_not_held() {
    let mut worker = Worker::new();
    worker.committing = worker.fetching.clone();
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
}

#[test]
fn what_is_kept_is_bounded_by_the_connections() {
    let mut worker = Worker::known();
    let node = worker.fetching.for_connection();
    worker.fetch.partitions.extend((1..=PARTITIONS_MAX as i32).map(partition));
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
    for name in ["a", "b", "c"] {
        worker.caller.client_id = name.into();
        worker.round(IN_LOCKSTEP);
        assert_eq!(node.clients.lock().len(), 1);
    }
    drop(worker);
    assert!(node.clients.lock().is_empty());
}
