//! Tests lockstep detection. Each kind of client is a script of one round, which is played many times.

use super::rounds::{ANSWER_BYTES_MAX, PARTITIONS_MAX, ROUNDS_SHOWN};
use super::*;
use crate::read::FetchPartition;
use crate::types::{Offset, TopicId, TopicPartition};

const WORK: Duration = Duration::from_millis(10);

/// What happens after a client has asked, in order.
#[derive(Clone, Copy)]
enum Step {
    /// It is answered with so many bytes; where the fetch is held, after its next commit.
    Answer(usize),
    /// It is answered with so many bytes, and does nothing before that: a hold runs out.
    Await(usize),
    /// It works, commits so far beyond the offset that it asked for, and is answered.
    Commit(i64),
    /// Its next fetch comes so many milliseconds after the records were sent, and not before the step before.
    Trip(u64),
    /// So many milliseconds pass.
    Pass(u64),
}
use Step::{Answer, Await, Commit, Pass, Trip};

/// Java's consumer in a loop with `commitSync` or a transaction.
const IN_LOCKSTEP: &[Step] = &[Answer(100), Commit(0), Pass(1)];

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
            fetch: Fetch { partitions, wait_max: 50 * WORK, bytes_min: 1, bytes_max: 1 << 20, may_be_ahead: false },
            now: Instant::now(),
        }
    }

    fn new() -> Self {
        Self::of(&Lockstep::default(), "worker")
    }

    fn known() -> Self {
        let mut worker = Self::new();
        assert_eq!(worker.play(20, IN_LOCKSTEP).last(), Some(&19));
        worker
    }

    fn ask(&self) -> Option<Hold> {
        self.fetching.on_fetch(&self.caller, &self.fetch, self.now)
    }

    fn ask_to_commit(&self, beyond: i64) {
        let FetchPartition { partition: of, from, .. } = self.fetch.partitions[0];
        let write = OffsetWrite { of, offset: Offset(from.0 + beyond), leader_epoch: -1, metadata: String::new() };
        self.committing.committing(Client::of(&self.caller), &[write]);
    }

    /// The numbers of the rounds that were held.
    fn play(&mut self, rounds: u64, script: &[Step]) -> Vec<u64> {
        (0..rounds).filter(|_| self.round(script)).collect()
    }

    fn round(&mut self, script: &[Step]) -> bool {
        let hold = self.ask();
        let (mut later, mut sent) = (None, self.now);
        for step in script {
            match *step {
                Answer(bytes) if hold.is_some() => later = Some(bytes),
                Answer(bytes) | Await(bytes) => {
                    if let Some(hold) = &hold {
                        self.now = hold.until;
                        self.fetching.released(false);
                    }
                    self.fetching.answered(bytes, self.now);
                    sent = self.now;
                }
                Commit(beyond) => {
                    self.now += WORK;
                    self.ask_to_commit(beyond);
                    self.committing.committed(self.now);
                    if let Some(bytes) = later.take() {
                        self.fetching.released(true);
                        self.fetching.answered(bytes, self.now);
                        sent = self.now;
                    }
                }
                Trip(ms) => self.now = self.now.max(sent + Duration::from_millis(ms)),
                Pass(ms) => self.now += Duration::from_millis(ms),
            }
        }
        self.fetch.partitions[0].from.0 += 1;
        hold.is_some()
    }
}

fn partition(partition: i32) -> FetchPartition {
    let partition = TopicPartition { topic: TopicId([7; 16]), partition };
    FetchPartition { partition, from: Offset(1), bytes_max: 1 << 20 }
}

fn is_released(hold: &mut Hold) -> bool {
    hold.released.try_recv() == Err(oneshot::error::TryRecvError::Closed)
}

#[test]
fn a_lockstep_consumers_fetches_wait_for_its_commits_except_for_periodic_probes() {
    let expected: Vec<u64> = (ROUNDS_SHOWN + 1..200).filter(|round| ![17, 81, 145].contains(round)).collect();
    assert_eq!(Worker::new().play(200, IN_LOCKSTEP), expected);
    assert_eq!(Worker::new().play(200, &[Answer(100), Commit(0), Pass(30)]), expected);
}

#[test]
fn fetches_of_clients_that_are_not_in_lockstep_never_wait_for_a_commit() {
    let others: [(&str, &[Step]); 7] = [
        ("never commits", &[Await(100), Pass(1)]),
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
fn fetches_of_a_prefetching_consumer_that_briefly_looks_like_lockstep_are_not_held() {
    let mut worker = Worker::new();
    for _ in 0..20 {
        assert_eq!(worker.play(ROUNDS_SHOWN - 1, IN_LOCKSTEP), [0; 0]);
        assert!(!worker.round(&[Await(100)]));
    }
}

#[test]
fn lockstep_fetch_holds_stop_at_the_first_probe_for_a_high_latency_prefetching_consumer() {
    // Its commit is answered while its next fetch is on the way.
    let held = Worker::new().play(8_000, &[Answer(100), Commit(0), Trip(20)]);
    assert_eq!(held, (9..17).chain(4_104..4_112).collect::<Vec<_>>());
}

#[test]
fn lockstep_fetch_holds_back_off_exponentially_when_they_time_out() {
    // It waits for each record and commits that record's own offset, not the next.
    assert_eq!(Worker::new().play(10_000, &[Await(100), Commit(0)]), [9, 10, 11, 44, 173, 686, 2735]);
}

#[test]
fn lockstep_fetch_holds_stop_for_a_consumer_that_often_skips_commits() {
    let mut worker = Worker::known();
    let waits_in_vain = |_: &u64| {
        worker.play(11, IN_LOCKSTEP);
        worker.round(&[Await(100)])
    };
    assert!((0..100).filter(waits_in_vain).all(|time| time < 5));
}

#[test]
fn an_occasional_slow_commit_neither_disables_nor_lengthens_lockstep_fetch_holds() {
    let mut worker = Worker::known();
    let slow: &[Step] = &[Await(100), Commit(0), Pass(1)];
    let held: usize = (0..50).map(|_| worker.play(19, IN_LOCKSTEP).len() + usize::from(worker.round(slow))).sum();
    assert!(held > 980, "{held}");
    assert_eq!(worker.ask().map(|hold| hold.until - worker.now), Some(2 * WORK));
}

#[test]
fn a_lockstep_fetch_is_not_held_after_an_empty_or_large_response() {
    let mut worker = Worker::known();
    for bytes in [0, ANSWER_BYTES_MAX + 1] {
        assert!(worker.round(&[Answer(bytes), Commit(0)]));
        assert_eq!(worker.play(2, IN_LOCKSTEP), [1]);
    }
}

#[test]
fn a_lockstep_fetch_is_held_for_two_commit_cycles_and_at_most_its_max_wait() {
    for (wait_max, expected) in [(50 * WORK, Some(2 * WORK)), (WORK, Some(WORK)), (Duration::ZERO, None)] {
        let mut worker = Worker::known();
        worker.fetch.wait_max = wait_max;
        assert_eq!(worker.ask().map(|hold| hold.until - worker.now), expected);
    }
}

#[test]
fn only_the_consumers_own_commit_response_releases_its_held_fetch() {
    let worker = Worker::known();
    let mut other = Worker::of(&worker.fetching, "other");
    let mut hold = worker.ask().unwrap();
    other.play(3, IN_LOCKSTEP);
    worker.committing.another_request();
    worker.ask_to_commit(0);
    assert!(!is_released(&mut hold));
    worker.committing.committed(worker.now);
    assert!(is_released(&mut hold));
}

#[test]
fn a_later_request_on_the_same_connection_releases_a_held_fetch() {
    let worker = Worker::known();
    let mut hold = worker.ask().unwrap();
    worker.fetching.another_request();
    assert!(is_released(&mut hold));
}

#[test]
fn lockstep_fetch_holds_pause_while_two_connections_share_a_client_identity() {
    let mut worker = Worker::known();
    let twin = Worker::of(&worker.fetching, "worker");
    assert!(twin.ask().is_none());
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
    drop(twin);
    assert_eq!(worker.play(ROUNDS_SHOWN + 2, IN_LOCKSTEP), [ROUNDS_SHOWN + 1]);
}

#[test]
fn a_fetch_is_not_held_if_the_consumers_commit_queues_behind_another_request() {
    let mut worker = Worker::new();
    worker.committing = worker.fetching.clone();
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
    let mut worker = Worker::new();
    for _ in 0..20 {
        worker.ask_to_commit(-1);
        assert!(!worker.round(IN_LOCKSTEP));
    }
}

#[test]
fn lockstep_state_is_bounded_per_connection_and_freed_on_close() {
    let mut worker = Worker::known();
    let node = worker.fetching.for_connection();
    worker.fetch.partitions.extend((1..=PARTITIONS_MAX as i32).map(partition));
    assert_eq!(worker.play(20, IN_LOCKSTEP), [0; 0]);
    for name in ["a", "b", "c"] {
        worker.caller.client_id = name.into();
        worker.round(IN_LOCKSTEP);
        assert_eq!(node.clients.len(), 1);
    }
    drop(worker);
    assert!(node.clients.is_empty());
}
