//! librdkafka's transactions over many partitions. It sends one partition in each Produce, and five at a time.

use std::collections::VecDeque;

use super::*;

const IN_FLIGHT_MAX: usize = 5;

/// A worker that writes one batch to each partition of topic `wide`.
struct Wide {
    conn: ConnId,
    pair: Pair,
    partitions: Vec<TopicPartition>,
    /// By partition, the batches of its transactions so far.
    batches: Vec<Vec<BatchNumber>>,
}

impl Wide {
    fn new(partitions: i32, latency_ms: u64) -> (Stage, Self) {
        let settings = LeaderSettings { entry_bytes_max: 16 << 20, ..settings() };
        let mut stage = Stage::build(settings, [Staging::Auto; NODES], None);
        stage.world.software.insert(PROBE, LIBRDKAFKA);
        let conn = stage.open(0);
        stage.create(conn, "wide", partitions);
        stage.world.links.latency_us = 1_000 * latency_ms;
        let (pair, batches) = (stage.init(conn, "x", None), vec![Vec::new(); partitions as usize]);
        let partitions = (0..partitions).map(|partition| stage.world.partition("wide", partition)).collect();
        (stage, Self { conn, pair, partitions, batches })
    }

    /// Begins a transaction, and returns its Produce requests.
    fn begin(&mut self, stage: &mut Stage) -> VecDeque<Request> {
        stage.must(self.conn, add("x", self.pair, &self.partitions));
        let mut requests = VecDeque::new();
        for (at, batches) in self.partitions.iter().zip(&mut self.batches) {
            let (request, number) = stage.batch("x", self.pair, *at, (batches.len() as i32, 1), false);
            batches.push(number);
            requests.push_back(request);
        }
        requests
    }

    /// Sends requests until `count` are acknowledged, and takes those out of `requests`.
    fn send(&self, stage: &mut Stage, requests: &mut VecDeque<Request>, count: usize) {
        let mut in_flight = VecDeque::new();
        for _ in 0..count {
            while let Some(request) = requests.get(in_flight.len()).filter(|_| in_flight.len() < IN_FLIGHT_MAX) {
                in_flight.push_back(stage.send(self.conn, request.clone()));
            }
            let answer = stage.answer(in_flight.pop_front().expect("one is in flight"));
            assert!(matches!(&answer, Some(Response::Produced(parts)) if parts[0].is_ok()), "{answer:?}");
            requests.pop_front();
        }
    }

    fn finish(&self, stage: &mut Stage, mut requests: VecDeque<Request>) {
        let count = requests.len();
        self.send(stage, &mut requests, count);
        stage.must(self.conn, add_group("x", self.pair, "g"));
        stage.must(self.conn, txn_offsets("x", self.pair, nobody("g"), stage.at(0), 7, false));
        stage.end(self.conn, "x", self.pair, true, false);
    }

    /// Runs a transaction. Returns its entries and milliseconds.
    fn run(&mut self, stage: &mut Stage) -> (usize, u64) {
        let (entries, began_us) = (stage.world.oracle.canon.len(), stage.world.now_us);
        let requests = self.begin(stage);
        self.finish(stage, requests);
        (stage.world.oracle.canon.len() - entries, (stage.world.now_us - began_us) / 1_000)
    }
}

#[test]
fn a_transaction_that_only_waits_for_its_steps_makes_its_producer_busy() {
    let (mut stage, mut worker) = Wide::new(256, 3);
    let (entries, ms) = worker.run(&mut stage);
    assert!(entries > 256 && (300..1_000).contains(&ms), "{entries} entries in {ms} ms");
    // The client's own round trips add up to 100 ms, so the threshold must first grow with the latency of the commits.
    (0..5).for_each(|_| _ = worker.run(&mut stage));
    assert_eq!([(); 5].map(|()| worker.run(&mut stage).0), [1; 5]);
}

#[test]
fn a_transaction_that_is_slow_even_in_memory_stays_logged() {
    let (mut stage, mut worker) = Wide::new(256, 20);
    for _ in 0..6 {
        let (entries, ms) = worker.run(&mut stage);
        assert!(entries > 256 && ms >= 2_000, "it began in memory: {entries} entries in {ms} ms");
    }
}

#[test]
fn a_transaction_whose_client_takes_its_time_stays_logged() {
    let (mut stage, mut worker) = Wide::new(16, 3);
    for _ in 0..6 {
        let requests = worker.begin(&mut stage);
        stage.world.run_ms(300);
        worker.finish(&mut stage, requests);
    }
    let mut requests = worker.begin(&mut stage);
    worker.send(&mut stage, &mut requests, 1);
    assert!(stage.is_logged("x"));
}

#[test]
fn a_wide_transaction_commits_whole_after_the_leader_dies_at_any_acknowledgement() {
    for dies_after in 0..=64 {
        let (mut stage, mut worker) = Wide::new(64, 0);
        (0..3).for_each(|_| _ = worker.run(&mut stage));
        let mut requests = worker.begin(&mut stage);
        worker.send(&mut stage, &mut requests, dies_after);
        assert!(!stage.is_logged("x"));
        stage.kill(0);
        stage.elect(1);
        worker.conn = stage.open(1);
        worker.finish(&mut stage, requests);
        stage.settle();
        for (at, batches) in worker.partitions.iter().zip(&worker.batches) {
            let stored: Vec<_> = stage.world.oracle.logs[at].iter().map(|record| record.number).collect();
            assert_eq!(stored, *batches, "{at:?} after {dies_after} acknowledgements");
        }
    }
}
