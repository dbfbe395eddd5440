//! Runs the policy in front of a model of the log: one network of a given bandwidth, and then a fixed delay.

use super::*;

const MB: u64 = 1_000_000;

fn caller(connection: u64) -> Caller {
    Caller { connection: ConnectionId(connection), ..Caller::this_node() }
}

/// Connections that each keep `depth` requests of `bytes` pending, and pause after each response.
#[derive(Clone, Copy)]
struct Job {
    connections: u64,
    depth: u64,
    bytes: u64,
    pause_us: u64,
}

const SMALL: Job = Job { connections: 1, depth: 1, bytes: 600, pause_us: 20_000 };
const BULK: Job = Job { connections: 1, depth: 36, bytes: 900_000, pause_us: 100 };

/// A request: its job, its connection, and when it was sent.
type Sent = (usize, u64, u64);

enum Event {
    Send(usize, u64),
    Commit(Ticket, Option<Sent>),
    Timer,
}

struct Model {
    admission: Admission<Sent>,
    jobs: Vec<Job>,
    /// Bytes a microsecond, or MB/s.
    bandwidth: u64,
    round_us: u64,
    now_us: u64,
    network_free_us: u64,
    events: BTreeMap<(u64, u64), Event>,
    numbered: u64,
}

/// A job's share of the bandwidth, and its median latency.
#[derive(Clone, Copy, Debug)]
struct Got {
    share: f64,
    p50_us: u64,
}

impl Model {
    fn new(bandwidth: u64, round_us: u64, jobs: &[Job]) -> Self {
        let (admission, events, jobs) = (Admission::new(), BTreeMap::new(), jobs.to_vec());
        let mut model =
            Self { admission, jobs, bandwidth, round_us, now_us: 0, network_free_us: 0, events, numbered: 0 };
        for (number, job) in model.jobs.clone().into_iter().enumerate() {
            for at in 0..job.connections * job.depth {
                model.at(0, Event::Send(number, 1_000 * (number as u64 + 1) + at % job.connections));
            }
        }
        model
    }

    fn at(&mut self, time_us: u64, event: Event) {
        self.numbered += 1;
        self.events.insert((time_us, self.numbered), event);
    }

    fn propose(&mut self, pass: Option<Pass>, sent: Option<Sent>) {
        let (ticket, bytes) = (Ticket(self.numbered), sent.map_or(20, |(job, ..)| self.jobs[job].bytes));
        self.admission.proposed(self.now_us, ticket, bytes, pass);
        self.network_free_us = self.network_free_us.max(self.now_us) + bytes / self.bandwidth;
        self.at(self.network_free_us + self.round_us, Event::Commit(ticket, sent));
    }

    /// Runs for twice this long, and measures the second half.
    fn run(&mut self, seconds: u64) -> Vec<Got> {
        let (from_us, mut latencies) = (self.now_us + seconds * MB, vec![Vec::new(); self.jobs.len()]);
        while self.now_us < from_us + seconds * MB {
            let ((now_us, _), event) = self.events.pop_first().expect("requests wait although the log is idle");
            self.now_us = now_us;
            match event {
                Event::Timer => {}
                Event::Send(job, connection) => {
                    let (bytes, sent) = (self.jobs[job].bytes, (job, connection, now_us));
                    match self.admission.arrive(now_us, &caller(connection), bytes, false) {
                        Verdict::Decide(pass) => self.propose(pass, Some(sent)),
                        _ => self.admission.enqueue(ConnectionId(connection), bytes, sent),
                    }
                }
                Event::Commit(ticket, sent) => {
                    self.admission.ended(now_us, ticket, true);
                    if let Some((job, connection, sent_us)) = sent {
                        latencies[job].extend((now_us >= from_us).then_some(now_us - sent_us));
                        self.at(now_us + self.jobs[job].pause_us, Event::Send(job, connection));
                    }
                }
            }
            while let Some((pass, sent)) = self.admission.next(now_us, false) {
                self.propose(pass, Some(sent));
            }
            if let Some(due_us) = self.admission.next_due_us(now_us) {
                self.events.insert((due_us + 1_000, 0), Event::Timer);
            }
            if self.admission.needs_probe(now_us) {
                self.propose(None, None);
            }
        }
        let got = |(mut all, job): (Vec<u64>, &Job)| {
            all.sort_unstable();
            let share = (all.len() as u64 * job.bytes) as f64 / (seconds * MB * self.bandwidth) as f64;
            Got { share, p50_us: all.get(all.len() / 2).copied().unwrap_or(u64::MAX) }
        };
        latencies.into_iter().zip(&self.jobs).map(got).collect()
    }
}

#[test]
fn a_small_write_waits_for_a_few_rounds_and_two_entries_on_any_network() {
    for (bandwidth, round_us) in [(170, 1_000), (12, 1_000), (1_000, 300), (170, 21_000), (12, 21_000), (50, 100_000)] {
        for connections in [1, 4] {
            let got = Model::new(bandwidth, round_us, &[SMALL, Job { connections, ..BULK }]).run(30);
            let bound_us = 3 * round_us + 2_000 + 2 * BULK.bytes / bandwidth;
            assert!(got[0].p50_us <= bound_us && got[1].share >= 0.7, "{bandwidth} MB/s, {round_us} µs: {got:?}");
        }
    }
}

#[test]
fn bulk_on_a_single_node_has_no_window_while_no_small_writer_is_active() {
    let mut model = Model::new(170, 21_000, &[Job { pause_us: 100 * MB, ..SMALL }, Job { connections: 4, ..BULK }]);
    model.run(1);
    assert!(model.admission.window_bytes() < BULK_BYTES_MAX);
    assert!(model.run(5)[1].share > 0.99);
    assert_eq!(model.admission.window_bytes(), BULK_BYTES_MAX);
}

#[test]
fn bulk_alone_has_half_a_second_in_flight_in_a_cluster_and_keeps_the_bandwidth() {
    for (bandwidth, round_us) in [(6, 1_000), (50, 21_000), (170, 1_000)] {
        let mut model = Model::new(bandwidth, round_us, &[Job { connections: 4, ..BULK }]);
        model.admission.observe_followers(0, &[(2, None)]);
        let got = model.run(10);
        let window_us = model.admission.window_bytes() / bandwidth;
        assert!(got[0].share >= 0.95 && window_us <= 550_000, "{bandwidth} MB/s: {window_us} µs, {got:?}");
    }
}

#[test]
fn the_window_of_bulk_alone_grows_when_a_round_takes_more_than_half_a_second() {
    let mut model = Model::new(10, 1_000, &[BULK]);
    model.admission.observe_followers(0, &[(2, None)]);
    model.run(2);
    model.round_us = 800_000;
    let got = model.run(60);
    assert!(got[0].share >= 0.75, "{got:?}");
}

#[test]
fn the_window_follows_the_round_when_the_majority_becomes_distant_and_near_again() {
    let mut model = Model::new(170, 1_000, &[SMALL, BULK]);
    for round_us in [1_000, 40_000, 1_000] {
        model.round_us = round_us;
        let got = model.run(10);
        assert!(got[0].p50_us <= 3 * round_us + 11_000 && got[1].share >= 0.9, "{round_us} µs: {got:?}");
    }
}

#[test]
fn two_hundred_small_writers_do_not_starve_bulk() {
    let got = Model::new(100, 1_000, &[Job { connections: 200, pause_us: 0, ..SMALL }, BULK]).run(2);
    assert!(got[0].p50_us < 22_000 && got[1].share > 0.8, "{got:?}");
}

#[test]
fn a_bulk_job_on_fifty_connections_does_not_pass_for_fifty_small_writers() {
    for (depth, bytes, bound_us) in [(5, 16_000, 8_000), (1, 100_000, 8_000), (3, 900_000, 20_000)] {
        let got = Model::new(100, 1_000, &[SMALL, Job { connections: 50, depth, bytes, ..BULK }]).run(3);
        assert!(got[0].p50_us < bound_us && got[1].share > 0.9, "{bytes} bytes: {got:?}");
    }
}

#[test]
fn bulk_writers_get_equal_bytes_whatever_their_request_size_and_depth() {
    let got = Model::new(100, 1_000, &[SMALL, BULK, Job { depth: 20, bytes: 200_000, ..BULK }]).run(5);
    assert!((got[1].share - got[2].share).abs() < 0.1 && got[1].share > 0.4, "{got:?}");
}

#[test]
fn a_worker_with_commits_of_100_kb_is_small_beside_a_backfill() {
    let got = Model::new(170, 1_000, &[Job { bytes: 100_000, ..SMALL }, BULK]).run(5);
    assert!(got[0].p50_us < 13_000 && got[1].share > 0.9, "{got:?}");
}

#[test]
fn a_lagging_segment_writer_holds_bulk_and_its_connection_but_no_small_writer() {
    let (mut admission, bulk) = (Admission::new(), ConnectionId(1));
    assert_eq!(admission.arrive(0, &caller(1), MB, true), Verdict::Queue);
    admission.enqueue(bulk, MB, "large");
    assert_eq!(admission.arrive_free(bulk), Verdict::Queue);
    admission.enqueue(bulk, 0, "heartbeat");
    let Verdict::Decide(pass) = admission.arrive(0, &caller(2), 100, true) else { panic!("a small writer waits") };
    admission.proposed(0, Ticket(1), 100, pass);
    admission.ended(500, Ticket(1), true);
    assert_eq!(admission.next(500, true), None);
    let taken = [false, true].map(|is_held| admission.next(500, is_held).map(|(_, request)| request));
    assert_eq!(taken, [Some("large"), Some("heartbeat")]);
}

#[test]
fn an_entry_is_charged_with_its_own_size_until_it_is_applied_or_discarded() {
    for is_applied in [true, false] {
        let mut admission = Admission::<()>::new();
        admission.arrive(0, &caller(1), 100, false);
        let pass = Some(Pass { connection: ConnectionId(2), class: Class::Bulk });
        admission.arrive(0, &caller(2), 10_000, false);
        admission.proposed(0, Ticket(1), 10 * MB, pass);
        assert_eq!(admission.arrive(0, &caller(3), MB, false), Verdict::Queue);
        admission.ended(9, Ticket(1), is_applied);
        assert!(matches!(admission.arrive(9, &caller(3), MB, false), Verdict::Decide(_)));
        assert!(admission.loads(2 * ACTIVE_US).is_empty(), "idle writers are forgotten");
    }
}

#[test]
fn a_probe_that_raft_refuses_is_repeated_only_after_a_pause() {
    let (mut admission, now_us) = (Admission::new(), 600 * MB);
    admission.proposed(0, Ticket(0), 10, None);
    admission.ended(1_000, Ticket(0), true);
    admission.arrive(now_us, &caller(1), SMALL.bytes, false);
    assert_eq!(admission.arrive(now_us, &caller(2), BULK.bytes, true), Verdict::Queue);
    admission.enqueue(ConnectionId(2), BULK.bytes, ());
    assert!(admission.needs_probe(now_us));
    admission.proposed(now_us, Ticket(1), 10, None);
    admission.ended(now_us, Ticket(1), false);
    let due_us = admission.next_due_us(now_us).unwrap();
    assert_eq!([now_us, due_us - 1, due_us].map(|at_us| admission.needs_probe(at_us)), [false, false, true]);
}
