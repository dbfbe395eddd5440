//! Random interleavings of fused outbox workers that keep the worker's rules (`docs/reference/fused.md`).
//!
//! Each process has a background thread that joins, sends heartbeats and fetches offsets, and an independent
//! application that produces and commits. Responses get lost, entries are discarded or time out, leaders change,
//! sessions expire and processes die. In some cases a process exits on each UNKNOWN_MEMBER_ID, or reconnects with each
//! generation. Two processes may share a `client.id`, in one group or two, and at one address or two.
//!
//! Checked:
//!
//! - No offset is committed without the records derived from all inputs before it.
//! - Each record is stored once if nothing was flushed or served like any other client's, and always if the topic is
//!   deduplicated.
//! - A worker's records first appear in the order in which it produced them, unless a batch continues after the drop
//!   period or two processes share a `client.id`.
//! - Once the faults stop, all input is processed.
//!
//! This test fails if a taint is looked up by group, is not kept by a new term, or is removed from the log while the
//! leader still has it. It also fails if a notification counts on every connection, if records dropped after a
//! notification cause no new one, if an ambiguous worker's stage is dropped, or if records that follow lost ones are
//! not dropped. The scripts in `scripts/outbox` cover these rules, except the ambiguous stage, and the other rules of
//! arming, taint, flushes, gaps and stale connections. A script of `state` covers the entry numbers and the arming's
//! index.
//!
//! No test covers two redundant safeguards: that a new taint resets the rewound members, and that UNKNOWN_MEMBER_ID
//! leaves an ambiguous arming in place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::Action;
use super::super::outbox::{Change, OutboxNote};
use super::super::request::*;
use super::player::Player;
use crate::leader::groups::consumer_protocol;
use crate::state::command::OffsetWrite;
use crate::types::{ConnectionId, Offset, Refusal, TopicId, TopicPartition, keys};

/// Records of each input partition.
const INPUTS: i64 = 12;
const PARTITIONS: i32 = 2;

const SESSION_TIMEOUT_MS: i32 = 10_000;

/// How often a worker is told for each taint.
const TOLD_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Background {
    Out,
    Joining,
    Syncing,
    Fetching,
    In,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum App {
    Idle,
    Producing { partition: i32, next: i64, to: i64 },
    Committing { partition: i32, to: i64 },
}

/// What kind of workers there are.
#[derive(Clone, Copy, Debug)]
struct Kind {
    processes: usize,
    one_client_id: bool,
    one_host: bool,
    two_groups: bool,
    /// A process exits on each UNKNOWN_MEMBER_ID.
    dies: bool,
    /// A client opens a new connection to the coordinator with each generation.
    reconnects: bool,
    /// What is produced again is dropped by the topic.
    deduplicated: bool,
    /// Each has a `group.instance.id`, which is its `client.id`: its next life takes its place at once.
    instances: bool,
}

fn kinds() -> impl Strategy<Value = Kind> {
    let flags = any::<(bool, bool, bool, bool, bool)>();
    (1usize..3, flags, any::<(bool, bool)>()).prop_map(|(processes, flags, (deduplicated, instances))| {
        let (one_client_id, one_host, two_groups, dies, reconnects) = flags;
        // With two members under one client id, a notification never counts for another connection.
        let shared = one_client_id && processes > 1;
        let (dies, reconnects) = (dies && !shared, reconnects && !shared);
        // Twice the inputs are more keys than a partition remembers under test.
        let deduplicated = deduplicated && !(two_groups && processes > 1);
        // Two processes with one instance id end each other for ever.
        let instances = instances && !shared;
        Kind { processes, one_client_id, one_host, two_groups, dies, reconnects, deduplicated, instances }
    })
}

/// One process.
struct Process {
    client_id: Arc<str>,
    group: Arc<str>,
    host: Arc<str>,
    coordinator: ConnectionId,
    leader: ConnectionId,
    member: Arc<str>,
    generation: i32,
    background: Background,
    waits: Option<Token>,
    assigned: BTreeSet<i32>,
    positions: BTreeMap<i32, i64>,
    app: App,
    app_waits: Option<Token>,
    producer_id: i64,
    sequence: i32,
}

struct World {
    player: Player,
    source: TopicId,
    target: TopicId,
    processes: Vec<Process>,
    last: u64,
    /// The next answer is lost with its connection.
    loses: bool,
    healed: bool,
    kind: Kind,
    seen: usize,
    taints: u64,
    now_ms: u64,
    /// Workers that are tainted and were not told yet, by `client.id`: since when.
    untold: BTreeMap<Arc<str>, u64>,
    written: BTreeMap<Input, usize>,
    /// What was produced when a worker that did not come back in time is served as any client.
    overdue: BTreeSet<Input>,
}

/// Group, partition and offset.
type Input = (String, i32, i64);

impl World {
    fn new(kind: Kind) -> Self {
        let mut player = Player::new();
        player.play("set fused 1");
        let source = player.topic("in", PARTITIONS);
        let header =
            if kind.deduplicated { "katomic.dedupe.header=id katomic.dedupe.window.ms=1000000000000" } else { "" };
        player.play(&format!("topic out 1 {header}"));
        let target = player.topic_id("out");
        let mut world = Self {
            player,
            source,
            target,
            processes: Vec::new(),
            last: 1_000,
            loses: false,
            healed: false,
            kind,
            seen: 0,
            taints: 0,
            now_ms: 0,
            untold: BTreeMap::new(),
            written: BTreeMap::new(),
            overdue: BTreeSet::new(),
        };
        for number in 0..kind.processes {
            let process = world.process(number);
            world.processes.push(process);
        }
        world
    }

    fn fresh(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn process(&mut self, number: usize) -> Process {
        let Kind { one_client_id, one_host, two_groups, .. } = self.kind;
        let client_id = if one_client_id { "outbox.w".to_owned() } else { format!("outbox.w{number}") };
        let host = if one_host { "/127.0.0.1".to_owned() } else { format!("/127.0.1.{number}") };
        Process {
            client_id: client_id.as_str().into(),
            group: if two_groups && number > 0 { "h".into() } else { "g".into() },
            host: host.as_str().into(),
            coordinator: ConnectionId(self.fresh()),
            leader: ConnectionId(self.fresh()),
            member: "".into(),
            generation: -1,
            background: Background::Out,
            waits: None,
            assigned: BTreeSet::new(),
            positions: BTreeMap::new(),
            app: App::Idle,
            app_waits: None,
            producer_id: self.fresh() as i64,
            sequence: 0,
        }
    }

    fn ask(&mut self, at: usize, connection: ConnectionId, request: Request) -> Token {
        let caller = Caller {
            connection,
            software: "".into(),
            client_id: self.processes[at].client_id.clone(),
            principal: "User:ANONYMOUS".into(),
            host: self.processes[at].host.clone(),
        };
        let of_background = !matches!(request, Request::Produce(_) | Request::OffsetCommit(_));
        let (token, actions) = self.player.submit(&caller, request);
        let process = &mut self.processes[at];
        *(if of_background { &mut process.waits } else { &mut process.app_waits }) = Some(token);
        self.carry_out(actions);
        token
    }

    fn carry_out(&mut self, actions: Vec<Action>) {
        self.player.keep(&actions);
        self.check();
        let taint = |action: &&Action| matches!(action, Action::Note(OutboxNote { change: Change::Tainted(_), .. }));
        self.taints += actions.iter().filter(taint).count() as u64;
        self.note_taints(&actions);
        for action in actions {
            let (Action::Reply(token, response)
            | Action::ReplyApplied(token, response)
            | Action::ReplyConfirmed(token, response, _)) = action
            else {
                continue;
            };
            let to = |process: &Process| process.waits == Some(token) || process.app_waits == Some(token);
            let Some(at) = self.processes.iter().position(to) else { continue };
            let of_app = self.processes[at].app_waits == Some(token);
            let lost = std::mem::take(&mut self.loses);
            let response = if lost { Response::Close } else { response };
            if response == Response::Close {
                let fresh = ConnectionId(self.fresh());
                let process = &mut self.processes[at];
                let produces = matches!(process.app, App::Producing { .. });
                *(if of_app && produces { &mut process.leader } else { &mut process.coordinator }) = fresh;
            }
            if of_app { self.app_answered(at, response) } else { self.background_answered(at, response) }
        }
    }

    fn note_taints(&mut self, actions: &[Action]) {
        for action in actions {
            let Action::Note(OutboxNote { client_id, change }) = action else { continue };
            match change {
                Change::Tainted(_) => drop(self.untold.insert(client_id.clone(), self.now_ms)),
                Change::Evicted => drop(self.untold.remove(client_id)),
                Change::Armed | Change::Ordered(_) => {}
            }
        }
    }

    /// The law, after every step.
    fn check(&mut self) {
        let shared = self.kind.one_client_id && self.kind.processes > 1;
        for appended in &self.player.appended()[self.seen..] {
            assert_eq!(appended.to.topic, self.target);
            for (_, id) in keys::sample::ids(&appended.records) {
                let parts: Vec<&str> = id.split(':').collect();
                let key: Input = (parts[0].to_owned(), parts[1].parse().unwrap(), parts[2].parse().unwrap());
                if !shared && !self.written.contains_key(&key) && !self.overdue.contains(&key) {
                    let before = key.2.checked_sub(1).filter(|before| *before >= 0);
                    let there = |before| self.written.contains_key(&(key.0.clone(), key.1, before));
                    assert!(before.is_none_or(there), "{id} is there before the one before it");
                }
                let times = self.written.entry(key).or_default();
                *times += 1;
                assert!(*times == 1 || !self.kind.deduplicated, "{id} is stored twice");
            }
        }
        self.seen = self.player.appended().len();
        for (group, partition) in self.inputs() {
            let committed = self.committed(group, partition);
            for input in 0..committed {
                let key = (group.to_owned(), partition, input);
                assert!(self.written.contains_key(&key), "{key:?} is not there, and {committed} is committed");
            }
        }
    }

    /// Groups and partitions.
    fn inputs(&self) -> impl Iterator<Item = (&'static str, i32)> + use<> {
        let groups = if self.kind.two_groups && self.kind.processes > 1 { 2 } else { 1 };
        ["g", "h"].into_iter().take(groups).flat_map(|group| (0..PARTITIONS).map(move |partition| (group, partition)))
    }

    fn committed(&self, group: &str, partition: i32) -> i64 {
        let of = TopicPartition { topic: self.source, partition };
        self.player.machine.group_offsets().get(group, of).map_or(0, |committed| committed.offset.0)
    }

    fn member(&self, at: usize) -> MemberRef {
        let process = &self.processes[at];
        MemberRef {
            group: process.group.clone(),
            generation: if process.member.is_empty() { -1 } else { process.generation },
            member_id: process.member.clone(),
            instance_id: self.kind.instances.then(|| process.client_id.clone()),
        }
    }

    // === The background thread ===

    fn background(&mut self, at: usize) {
        if self.processes[at].waits.is_some() {
            return;
        }
        let process = &self.processes[at];
        let busy = matches!(process.app, App::Producing { .. }) && !process.member.is_empty();
        if self.healed && busy && process.background == Background::Out {
            // A member that is asked to join again does so when its application polls.
            return;
        }
        let connection = self.processes[at].coordinator;
        let request = match self.processes[at].background {
            Background::Out | Background::Joining | Background::Syncing => {
                self.processes[at].background = Background::Joining;
                let fresh = self.fresh();
                Request::JoinGroup(JoinGroup {
                    version: 3,
                    fresh_member_id: format!("m{fresh}").as_str().into(),
                    member: MemberRef { generation: -1, ..self.member(at) },
                    session_timeout_ms: SESSION_TIMEOUT_MS,
                    rebalance_timeout_ms: 5_000,
                    protocol_type: "consumer".into(),
                    // This keeps the assignment the same after a worker rejoins, as member ids of the form client-uuid
                    // do.
                    protocols: vec![("range".into(), Bytes::from(self.processes[at].client_id.to_string()))],
                    reason: None,
                })
            }
            Background::Fetching => {
                let partition = |partition: &i32| TopicPartition { topic: self.source, partition: *partition };
                let partitions = self.processes[at].assigned.iter().map(partition).collect();
                let fetch = OffsetFetch {
                    group: self.processes[at].group.clone(),
                    partitions: Some(partitions),
                    require_stable: false,
                    member: None,
                };
                Request::OffsetFetch(fetch)
            }
            Background::In => Request::Heartbeat(self.member(at)),
        };
        self.ask(at, connection, request);
    }

    fn background_answered(&mut self, at: usize, response: Response) {
        if matches!(response, Response::Joined(_)) && self.kind.reconnects {
            self.processes[at].coordinator = ConnectionId(self.fresh());
        }
        let process = &mut self.processes[at];
        process.waits = None;
        match response {
            Response::Joined(joined) => {
                if joined.member_id != process.member {
                    // Everything was lost; an application in the middle of a batch does not know.
                    process.positions.clear();
                }
                process.member = joined.member_id.clone();
                process.generation = joined.generation;
                process.background = Background::Syncing;
                let assignments = assign(&joined);
                let sync = SyncGroup { member: self.member(at), protocol_type: None, protocol_name: None, assignments };
                let connection = self.processes[at].coordinator;
                self.ask(at, connection, Request::SyncGroup(sync));
            }
            Response::Synced(synced) => {
                let assigned = consumer_protocol::partitions(&synced.assignment).unwrap_or_default();
                process.assigned = assigned.into_iter().map(|(_, partition)| partition).collect();
                // What it keeps, it goes on with (cooperative clients do).
                process.positions.retain(|partition, _| process.assigned.contains(partition));
                process.background = Background::Fetching;
            }
            Response::Offsets(offsets) => {
                for (of, result) in offsets {
                    let offset = result.expect("nothing is unstable here").map_or(0, |found| found.offset.0);
                    process.positions.entry(of.partition).or_insert(offset);
                }
                process.background = Background::In;
            }
            Response::Refused(Refusal::UnknownMemberId) => {
                process.member = "".into();
                process.background = Background::Out;
            }
            Response::Refused(Refusal::IllegalGeneration | Refusal::RebalanceInProgress) => {
                process.background = Background::Out;
            }
            // Clients end of it.
            Response::Refused(Refusal::FencedInstanceId) => self.processes[at] = self.process(at),
            Response::Done => {}
            Response::Refused(_) | Response::Close => {}
            other => panic!("{other:?}"),
        }
    }

    // === The application ===

    fn app(&mut self, at: usize, choice: u8) {
        if self.processes[at].app_waits.is_some() {
            return;
        }
        match self.processes[at].app.clone() {
            App::Idle => {
                let process = &mut self.processes[at];
                if process.background != Background::In {
                    return;
                }
                let partition = i32::from(choice) % PARTITIONS;
                let Some(next) = process.positions.get(&partition).copied().filter(|next| *next < INPUTS) else {
                    return;
                };
                let to = (next + 1 + i64::from(choice % 3)).min(INPUTS);
                process.app = App::Producing { partition, next, to };
            }
            App::Producing { partition, next, .. } => {
                let process = &self.processes[at];
                let since_ms = self.untold.get(&process.client_id);
                if since_ms.is_some_and(|since_ms| self.now_ms >= since_ms + SESSION_TIMEOUT_MS as u64) {
                    self.overdue.insert((process.group.to_string(), partition, next));
                }
                let body = format!("{}:{partition}:{next}", process.group);
                let batch = keys::sample::batch((process.producer_id, 0), process.sequence, false, 0, &[&body]);
                let to = TopicPartition { topic: self.target, partition: 0 };
                let batches = vec![(to, batch)];
                let produce = Produce {
                    version: 9,
                    transactional_id: None,
                    keys: self.player.keys_of(&batches),
                    batches,
                    refused: None,
                };
                let connection = process.leader;
                self.ask(at, connection, Request::Produce(produce));
            }
            App::Committing { partition, to } => {
                let of = TopicPartition { topic: self.source, partition };
                let write = OffsetWrite { of, offset: Offset(to), leader_epoch: -1, metadata: String::new() };
                // With whatever membership the background thread has by now.
                let commit = OffsetCommit { member: self.member(at), offsets: vec![write] };
                let connection = self.processes[at].coordinator;
                self.ask(at, connection, Request::OffsetCommit(commit));
            }
        }
    }

    fn app_answered(&mut self, at: usize, response: Response) {
        let group = self.processes[at].group.clone();
        let two_addresses = self.kind.one_client_id && !self.kind.one_host && self.kind.processes > 1;
        let fresh = self.fresh() as i64;
        let committed: BTreeMap<i32, i64> =
            (0..PARTITIONS).map(|partition| (partition, self.committed(&group, partition))).collect();
        let process = &mut self.processes[at];
        process.app_waits = None;
        match (process.app.clone(), response) {
            (App::Producing { partition, next, to }, Response::Produced(parts)) => match parts[0] {
                Ok(_) => {
                    process.sequence += 1;
                    process.app = match next + 1 == to {
                        true => App::Committing { partition, to },
                        false => App::Producing { partition, next: next + 1, to },
                    };
                }
                Err(refusal) if refusal.is_of_the_moment() => {}
                // Dropped sequences are accepted as a gap only from the address where the worker was armed last.
                // Elsewhere the producer resets, as real clients do.
                Err(Refusal::OutOfOrderSequenceNumber) if two_addresses => {
                    (process.producer_id, process.sequence) = (fresh, 0);
                }
                Err(refusal) => panic!("a producer that waits for each answer is told {refusal:?}"),
            },
            (App::Committing { partition, to }, Response::Parts(parts)) => {
                assert_eq!(parts, [Ok(())]);
                if let Some(position) = process.positions.get_mut(&partition) {
                    *position = to;
                }
                process.app = App::Idle;
            }
            (App::Committing { .. }, Response::Refused(Refusal::IllegalGeneration)) => {
                process.app = App::Idle;
                process.positions.clear();
                process.background = Background::Out;
            }
            (App::Committing { .. }, Response::Refused(Refusal::RebalanceInProgress)) if process.sequence % 2 == 0 => {
                // These clients drop their positions. The others keep them and commit again.
                process.app = App::Idle;
                process.positions.clear();
                process.background = Background::Out;
            }
            (App::Committing { .. }, Response::Refused(Refusal::UnknownMemberId)) if self.kind.dies => {
                self.processes[at] = self.process(at);
            }
            (_, Response::Refused(Refusal::FencedInstanceId)) => self.processes[at] = self.process(at),
            (App::Committing { partition, to }, Response::Refused(Refusal::UnknownMemberId)) => {
                // The commit failed, so everything after the committed offset is produced again. Some applications do
                // that from memory, before their client has rejoined.
                let next = committed[&partition];
                let from_memory = process.sequence % 2 == 0 && next < to && !self.healed;
                process.app = if from_memory { App::Producing { partition, next, to } } else { App::Idle };
                process.positions.clear();
                process.member = "".into();
                process.background = Background::Out;
            }
            (_, Response::Refused(_) | Response::Close) => {}
            (app, response) => panic!("{app:?} is answered {response:?}"),
        }
    }

    // === The world ===

    fn step(&mut self, choice: (u8, u8)) {
        let at = usize::from(choice.1 >> 4) % self.processes.len();
        match choice.0 % 32 {
            0..=9 => self.app(at, choice.1),
            10..=17 => self.background(at),
            18..=22 => {
                self.apply_one();
            }
            23 => while self.apply_one() {},
            24 => {
                let actions = self.player.discard_next().unwrap_or_default();
                self.carry_out(actions);
            }
            25 => {
                let actions = self.player.unknown_next().unwrap_or_default();
                self.carry_out(actions);
            }
            26 => {
                let actions = self.player.restart(usize::from(choice.1 % 4));
                let armed = self.player.machine.outbox().iter();
                self.untold = armed.map(|(worker, _)| (worker.client_id.as_str().into(), self.now_ms)).collect();
                self.carry_out(actions);
            }
            27 | 28 => self.pass(u64::from(choice.1) * 10),
            29 => self.pass(u64::from(choice.1) * 60),
            30 => self.loses = true,
            _ => {
                self.processes[at] = self.process(at);
            }
        }
    }

    fn apply_one(&mut self) -> bool {
        let Some(actions) = self.player.apply_next() else { return false };
        self.carry_out(actions);
        true
    }

    fn pass(&mut self, by_ms: u64) {
        self.now_ms += by_ms;
        let actions = self.player.pass(by_ms);
        self.carry_out(actions);
    }

    /// Nothing fails any more: everything is processed.
    fn heal(&mut self) {
        (self.loses, self.healed) = (false, true);
        let (evictions, taints) = (self.player.leader.outbox_stats().evictions, self.taints);
        for round in 0..4_000u32 {
            if self.inputs().all(|(group, partition)| self.committed(group, partition) >= INPUTS) {
                let told = self.player.leader.outbox_stats().evictions - evictions;
                // Each may have one from before, and two processes with one client.id are told of each other's.
                let taints = self.kind.processes as u64 * (1 + self.taints - taints);
                assert!(told <= TOLD_MAX * taints, "{told} commits were answered 25 for {taints} taints");
                return;
            }
            for at in 0..self.processes.len() {
                self.app(at, (round % 251) as u8);
                self.background(at);
                while self.apply_one() {}
            }
            self.pass(50);
        }
        let states: Vec<_> = self.processes.iter().map(|p| (&p.member, p.background, &p.app, &p.positions)).collect();
        let committed: Vec<_> = self.inputs().map(|(group, partition)| self.committed(group, partition)).collect();
        panic!("stuck at {committed:?}: {states:?}");
    }

    fn is_exactly_once(&self) -> bool {
        let stats = self.player.leader.outbox_stats();
        stats.flushes == 0 && stats.fallbacks.iter().sum::<u64>() == 0
    }
}

/// The group's leader gives each partition to a member, in order.
fn assign(joined: &Joined) -> Vec<(Arc<str>, Bytes)> {
    let mut members: Vec<_> = joined.members.iter().map(|(member, _, client)| (client, member)).collect();
    members.sort();
    let members: Vec<&Arc<str>> = members.into_iter().map(|(_, member)| member).collect();
    let give = |(at, member): (usize, &&Arc<str>)| {
        let partitions: Vec<String> = (0..PARTITIONS as usize)
            .filter(|partition| partition % members.len() == at)
            .map(|partition| format!("in-{partition}"))
            .collect();
        super::player::assignment((member, &partitions.join(",")))
    };
    members.iter().enumerate().map(give).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn a_fused_worker_commits_no_offset_without_its_records_in_random_histories(
        choices in proptest::collection::vec(any::<(u8, u8)>(), 0..400),
        kind in kinds(),
    ) {
        let mut world = World::new(kind);
        for choice in choices {
            world.step(choice);
        }
        let alone = kind.processes == 1 || !kind.one_client_id;
        let once = alone && world.is_exactly_once();
        if once {
            let twice: Vec<_> = world.written.iter().filter(|(_, count)| **count > 1).collect();
            prop_assert!(twice.is_empty(), "written twice: {twice:?}");
        }
        world.heal();
    }
}
