//! Random interleavings of well-behaved producers: requests, retries on new connections, late copies of requests that were
//! retried, proposals applied in order, discarded or of unknown fate, leader changes that lose a suffix of the proposals.
//!
//! The promise: a transaction whose commit was answered with success is in the log, whole and once; one that was aborted or
//! reported lost left nothing; one whose end is not known is whole or absent. Offsets go with it. And a well-behaved
//! producer never meets a fatal code. Two producers write transactions (TV1, TV2), a third one plain batches.
//!
//! All of it holds wherever open transactions are kept. Where that is the log, a change of leader alone costs no transaction,
//! and a planned stop costs none in any mode. Entries are small, so that promotions take several steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::super::Action;
use super::super::request::*;
use super::player::Player;
use crate::state::command::OffsetWrite;
use crate::types::record_batch::sample;
use crate::types::{ConnectionId, Offset, ProducerIdAndEpoch, Refusal, TopicId, TopicPartition};

const PARTITIONS: usize = 2;

/// Where leaders keep open transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Staging {
    Memory,
    Log,
    Auto,
    /// Each term as chance has it.
    Either,
}

/// How a transaction ended, as its producer was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Open,
    Committed,
    Nothing,
}

/// One transaction: what was acknowledged of it, by body, and how it ended.
#[derive(Clone, Debug)]
struct Txn {
    acknowledged: Vec<String>,
    sent: Vec<String>,
    offset: bool,
    end: End,
}

/// What a client waits for.
#[derive(Clone, Debug)]
struct Outstanding {
    token: Token,
    connection: ConnectionId,
    request: Request,
}

/// A producer that does what Kafka's clients do.
struct Client {
    name: &'static str,
    version: Version,
    pair: Option<ProducerIdAndEpoch>,
    sequences: [i32; PARTITIONS],
    /// Partitions and group added to the open TV1 transaction.
    added: bool,
    group_added: bool,
    txns: Vec<Txn>,
    in_txn: bool,
    /// The transaction must be aborted.
    must_abort: bool,
    outstanding: Option<Outstanding>,
    connection: ConnectionId,
    bodies: usize,
    /// Transactions that it wanted to commit and was told to run again.
    lost: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Tv1,
    Tv2,
    Plain,
}

struct World {
    player: Player,
    topic: TopicId,
    clients: Vec<Client>,
    late: Vec<(ConnectionId, Request)>,
    last_connection: u64,
    staging: Staging,
    /// No transaction runs out of time.
    hurries: bool,
    /// Every term ends with a planned stop, and no proposal is discarded.
    plans: bool,
}

fn caller(connection: ConnectionId) -> Caller {
    Caller {
        connection,
        software: "apache-kafka-java".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    }
}

impl Client {
    fn new(name: &'static str, version: Version, connection: u64) -> Self {
        Self {
            name,
            version,
            pair: None,
            sequences: [0; PARTITIONS],
            added: false,
            group_added: false,
            txns: Vec::new(),
            in_txn: false,
            must_abort: false,
            outstanding: None,
            connection: ConnectionId(connection),
            bodies: 0,
            lost: 0,
        }
    }

    fn id(&self) -> Option<Arc<str>> {
        (self.version != Version::Plain).then(|| self.name.into())
    }

    fn group(&self) -> String {
        format!("{}-{}", self.name, self.txns.len())
    }

    fn txn(&mut self) -> &mut Txn {
        self.txns.last_mut().expect("a transaction is open")
    }

    /// The next request this client would send; `choice` decides where it is free to.
    fn next_request(&mut self, topic: TopicId, choice: u8) -> Request {
        let Some(pair) = self.pair else {
            return Request::InitProducerId(InitProducerId {
                version: 5,
                transactional_id: self.id(),
                timeout_ms: 60_000,
                given: None,
            });
        };
        if self.version == Version::Plain {
            return self.produce(topic, pair, choice);
        }
        if !self.in_txn {
            self.in_txn = true;
            self.must_abort = false;
            (self.added, self.group_added) = (false, false);
            self.txns.push(Txn { acknowledged: Vec::new(), sent: Vec::new(), offset: false, end: End::Open });
        }
        let id: Arc<str> = self.name.into();
        if self.must_abort {
            return self.end(id, pair, false);
        }
        if self.version == Version::Tv1 && !self.added {
            let partitions = (0..PARTITIONS as i32).map(|partition| TopicPartition { topic, partition }).collect();
            let version = 3;
            return Request::AddPartitionsToTxn(AddPartitionsToTxn {
                version,
                transactional_id: id,
                producer: pair,
                partitions,
            });
        }
        match choice % 8 {
            0 | 1 if !self.txns.last().is_some_and(|txn| txn.sent.is_empty()) => self.end(id, pair, true),
            2 if !self.txns.last().is_some_and(|txn| txn.sent.is_empty()) => self.end(id, pair, false),
            3 if self.version == Version::Tv1 && !self.group_added => Request::AddOffsetsToTxn(AddOffsetsToTxn {
                version: 3,
                transactional_id: id,
                producer: pair,
                group: self.group().into(),
            }),
            3 => Request::TxnOffsetCommit(TxnOffsetCommit {
                version: if self.version == Version::Tv1 { 3 } else { 5 },
                transactional_id: id,
                producer: pair,
                member: MemberRef {
                    group: self.group().into(),
                    generation: -1,
                    member_id: "".into(),
                    instance_id: None,
                },
                offsets: vec![OffsetWrite {
                    of: TopicPartition { topic, partition: 0 },
                    offset: Offset(1),
                    leader_epoch: -1,
                    metadata: String::new(),
                }],
            }),
            _ => self.produce(topic, pair, choice),
        }
    }

    fn end(&self, transactional_id: Arc<str>, producer: ProducerIdAndEpoch, commit: bool) -> Request {
        let version = if self.version == Version::Tv1 { 3 } else { 5 };
        Request::EndTxn(EndTxn { version, transactional_id, producer, commit })
    }

    fn produce(&mut self, topic: TopicId, pair: ProducerIdAndEpoch, choice: u8) -> Request {
        let partition = usize::from(choice >> 4) % PARTITIONS;
        let count = 1 + i32::from(choice >> 6);
        self.bodies += 1;
        let body = format!("{}/{}/{}", self.name, self.txns.len(), self.bodies);
        let transactional = self.version != Version::Plain;
        if transactional {
            self.txn().sent.push(body.clone());
        }
        let pair = (pair.producer_id, pair.epoch);
        let batch = sample::batch(pair, self.sequences[partition], count, transactional, body.as_bytes());
        Request::Produce(Produce {
            version: if self.version == Version::Tv1 { 9 } else { 12 },
            transactional_id: self.id(),
            batches: vec![(TopicPartition { topic, partition: partition as i32 }, batch)],
            keys: BTreeMap::new(),
            refused: None,
        })
    }

    /// Takes the answer to what is outstanding; true if the same request must be sent again.
    fn answered(&mut self, request: &Request, response: &Response) -> bool {
        let again = matches!(
            response,
            Response::Close
                | Response::Refused(Refusal::FateUnknown | Refusal::NotLeader | Refusal::Loading | Refusal::Overloaded)
        );
        if again {
            return true;
        }
        match (request, response) {
            (Request::InitProducerId(_), Response::ProducerId(pair)) => {
                self.pair = Some(*pair);
                self.sequences = [0; PARTITIONS];
            }
            (Request::AddPartitionsToTxn(_), Response::Parts(parts)) if parts.iter().all(Result::is_ok) => {
                self.added = true;
            }
            (Request::AddOffsetsToTxn(_), Response::Done) => self.group_added = true,
            (Request::TxnOffsetCommit(_), Response::Parts(parts)) if parts.iter().all(Result::is_ok) => {
                self.txn().offset = true;
            }
            // Every transaction has a group of its own, so a long run fills the table of offsets.
            (Request::TxnOffsetCommit(_), Response::Parts(parts)) if parts[..] == [Err(Refusal::Overloaded)] => {}
            (Request::Produce(produce), Response::Produced(parts)) => {
                let (at, batch) = &produce.batches[0];
                match parts[0] {
                    Ok(_) => {}
                    Err(Refusal::NotLeader | Refusal::FateUnknown | Refusal::Overloaded) => return true,
                    Err(refusal) => panic!("{}: a fatal answer to Produce: {refusal:?}", self.name),
                }
                let body = String::from_utf8_lossy(&batch.bytes()[61..]).into_owned();
                self.sequences[at.partition as usize] += batch.record_count();
                if self.version == Version::Plain {
                    let end = End::Committed;
                    self.txns.push(Txn { acknowledged: vec![body.clone()], sent: vec![body], offset: false, end });
                } else {
                    self.txn().acknowledged.push(body);
                }
            }
            (Request::EndTxn(end), Response::Ended(pair)) => {
                self.txn().end = if end.commit { End::Committed } else { End::Nothing };
                self.in_txn = false;
                if self.pair != Some(*pair) {
                    self.sequences = [0; PARTITIONS];
                }
                self.pair = Some(*pair);
            }
            (Request::EndTxn(end), Response::Refused(Refusal::TransactionLost)) if end.commit => {
                self.txn().end = End::Nothing;
                self.must_abort = true;
                self.lost += 1;
            }
            (request, response) => panic!("{}: {request:?} was answered with {response:?}", self.name),
        }
        false
    }
}

impl World {
    fn new(staging: Staging) -> Self {
        let mut player = Player::new();
        player.play("set entry_bytes_max 600");
        player.stage_as(match staging {
            Staging::Memory | Staging::Either => "memory",
            Staging::Log => "replicated",
            Staging::Auto => "auto",
        });
        let actions = player.restart(0);
        player.keep(&actions);
        while player.apply_next().is_some() {}
        let topic = player.topic("a", PARTITIONS as i32);
        let clients = vec![
            Client::new("tv1", Version::Tv1, 1),
            Client::new("tv2", Version::Tv2, 2),
            Client::new("plain", Version::Plain, 3),
        ];
        Self { player, topic, clients, late: Vec::new(), last_connection: 3, staging, hurries: false, plans: false }
    }

    fn fresh_connection(&mut self) -> ConnectionId {
        self.last_connection += 1;
        ConnectionId(self.last_connection)
    }

    /// Sends a request of a client, answers included.
    fn send(&mut self, client: usize, connection: ConnectionId, request: Request) {
        self.clients[client].connection = connection;
        let (token, actions) = self.player.submit(&caller(connection), request.clone());
        self.clients[client].outstanding = Some(Outstanding { token, connection, request });
        self.carry_out(actions);
    }

    fn carry_out(&mut self, actions: Vec<Action>) {
        self.player.keep(&actions);
        let mut again = Vec::new();
        for action in actions {
            let (Action::Reply(token, response)
            | Action::ReplyApplied(token, response)
            | Action::ReplyConfirmed(token, response, _)) = action
            else {
                continue;
            };
            for (number, client) in self.clients.iter_mut().enumerate() {
                let Some(waiting) = client.outstanding.take_if(|waiting| waiting.token == token) else { continue };
                if client.answered(&waiting.request, &response) {
                    again.push((number, waiting));
                }
            }
        }
        // What must be sent again waits for the client's next turn: nothing is resent within one event.
        for (number, waiting) in again {
            let token = Token(0);
            self.clients[number].outstanding = Some(Outstanding { token, ..waiting });
        }
    }

    /// A client's turn: sends its next request, or sends the outstanding one again on a newer connection. The first
    /// copy may arrive later, or twice.
    fn client_turn(&mut self, client: usize, choice: u8) {
        match self.clients[client].outstanding.clone() {
            None => {
                let topic = self.topic;
                let request = self.clients[client].next_request(topic, choice);
                let connection = self.clients[client].connection;
                self.send(client, connection, request);
            }
            Some(waiting) if waiting.token == Token(0) || choice.is_multiple_of(4) => {
                let late = !matches!(waiting.request, Request::InitProducerId(_));
                if late && choice.is_multiple_of(3) {
                    self.late.push((waiting.connection, waiting.request.clone()));
                }
                let connection = self.fresh_connection();
                self.send(client, connection, waiting.request);
            }
            Some(_) => {}
        }
    }

    fn step(&mut self, step: u16) {
        let (kind, choice) = ((step >> 8) as u8, step as u8);
        let actions = match kind % 16 {
            0..=7 => return self.client_turn(usize::from(kind % 16) % self.clients.len(), choice),
            8..=11 => self.player.apply_next(),
            12 if choice.is_multiple_of(2) && !self.plans => self.player.discard_next(),
            13 => self.player.unknown_next(),
            14 if self.hurries => Some(self.player.pass(1)),
            14 if self.staging == Staging::Memory || self.staging == Staging::Log => {
                Some(self.player.pass(if choice.is_multiple_of(8) { 60_000 } else { 1_000 }))
            }
            // Mostly within the time of a short transaction; sometimes a silence, an idle producer or a timeout.
            14 => Some(self.player.pass(match choice % 32 {
                0 => 60_000,
                1 => 9_500,
                2..=5 => 150,
                _ => 1,
            })),
            12 => None,
            _ if choice.is_multiple_of(4) => {
                let connections: Vec<_> = (0..self.clients.len()).map(|_| self.fresh_connection()).collect();
                if self.staging == Staging::Either {
                    self.player.stage_as(["memory", "replicated", "auto", "auto"][usize::from(choice >> 2) % 4]);
                }
                if self.plans {
                    self.stop_as_planned();
                }
                let actions = self.player.restart(usize::from(choice >> 4));
                for (client, connection) in self.clients.iter_mut().zip(connections) {
                    client.connection = connection;
                }
                Some(actions)
            }
            _ if choice % 16 == 1 => return self.run_undisturbed(),
            _ if !self.late.is_empty() => {
                let (connection, request) = self.late.remove(usize::from(choice) % self.late.len());
                let (_, actions) = self.player.submit(&caller(connection), request);
                Some(actions)
            }
            _ => None,
        };
        self.carry_out(actions.unwrap_or_default());
    }

    /// A quiet spell in which the transactional producers commit a few times, so that they count as busy.
    fn run_undisturbed(&mut self) {
        for choice in [4, 0].repeat(7).into_iter().chain([20]) {
            for client in 0..2 {
                self.client_turn(client, choice);
                self.apply_all();
            }
        }
    }

    fn apply_all(&mut self) {
        while let Some(actions) = self.player.apply_next() {
            self.carry_out(actions);
        }
    }

    fn stop_as_planned(&mut self) {
        self.player.leader.begin_drain();
        for _ in 0..3 {
            let actions = self.player.pass(10);
            self.carry_out(actions);
            self.apply_all();
        }
        assert!(self.player.leader.is_drained());
        let actions = self.player.hand_over();
        self.carry_out(actions);
        self.apply_all();
    }

    fn judge(&mut self) {
        self.apply_all();
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for appended in self.player.appended() {
            let body = String::from_utf8_lossy(&appended.records.bytes()[61..]).into_owned();
            *counts.entry(body).or_default() += 1;
        }
        let seen = |body: &String| counts.get(body).copied().unwrap_or(0);
        for client in &self.clients {
            for (number, txn) in client.txns.iter().enumerate() {
                let name = format!("{} transaction {}: {txn:?}", client.name, number + 1);
                let group = format!("{}-{}", client.name, number + 1);
                let offset = self.player.machine.group_offsets().group(&group).is_some();
                assert!(txn.sent.iter().all(|body| seen(body) <= 1), "twice: {name}");
                match txn.end {
                    End::Committed => {
                        assert!(txn.acknowledged.iter().all(|body| seen(body) == 1), "not whole: {name}");
                        assert!(offset || !txn.offset, "without its offset: {name}");
                    }
                    End::Nothing => {
                        assert!(txn.sent.iter().all(|body| seen(body) == 0), "not nothing: {name}");
                        assert!(!offset, "left an offset: {name}");
                    }
                    End::Open => {
                        let visible = txn.acknowledged.iter().filter(|body| seen(body) == 1).count();
                        assert!(visible == 0 || visible == txn.acknowledged.len(), "torn: {name}");
                    }
                }
            }
        }
    }
}

fn staging() -> impl Strategy<Value = Staging> {
    prop_oneof![Just(Staging::Memory), Just(Staging::Log), Just(Staging::Auto), Just(Staging::Either)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_024, ..ProptestConfig::default() })]

    #[test]
    fn committed_is_whole_and_once_and_everything_else_is_nothing(
        staging in staging(),
        steps in prop::collection::vec(any::<u16>(), 1..400),
    ) {
        let mut world = World::new(staging);
        for step in steps {
            world.step(step);
        }
        world.judge();
    }
}

/// The same generator with a fixed seed: the property above would hold of a world in which nothing happens.
fn play_long(world: &mut World) {
    let mut seed = 7_u32;
    for _ in 0..20_000 {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        world.step((seed >> 12) as u16);
    }
    world.judge();
}

#[test]
fn the_interleavings_reach_commits_losses_and_aborts() {
    for staging in [Staging::Memory, Staging::Log, Staging::Auto, Staging::Either] {
        let mut world = World::new(staging);
        play_long(&mut world);
        for client in &world.clients[..2] {
            let ended = |end| client.txns.iter().filter(|txn| txn.end == end).count();
            let (committed, nothing) = (ended(End::Committed), ended(End::Nothing));
            assert!(committed > 50 && nothing > 50, "{staging:?}, {}: {committed}, {nothing}", client.name);
        }
        assert!(world.clients[2].txns.len() > 100, "{} plain batches", world.clients[2].txns.len());
    }
}

#[test]
fn a_change_of_leader_costs_no_transaction_that_the_log_has() {
    let lost = |staging| {
        let mut world = World::new(staging);
        world.hurries = true;
        play_long(&mut world);
        world.clients.iter().map(|client| client.lost).sum::<usize>()
    };
    assert_eq!(lost(Staging::Log), 0);
    assert!(lost(Staging::Memory) > 50, "or it would prove nothing");
}

#[test]
fn the_interleavings_reach_grants_and_promotions() {
    let mut world = World::new(Staging::Auto);
    play_long(&mut world);
    let (committed, stats) = (world.player.leader.stats().committed, world.player.leader.staging_stats());
    assert!(stats.promotions > 20 && stats.logged_commits > 50, "{stats:?}");
    assert!(committed - stats.logged_commits > 50, "of {committed} commits too few are in memory: {stats:?}");
}

#[test]
fn a_planned_stop_costs_no_transaction() {
    for staging in [Staging::Memory, Staging::Log, Staging::Auto, Staging::Either] {
        let mut world = World::new(staging);
        (world.hurries, world.plans) = (true, true);
        play_long(&mut world);
        assert_eq!(world.clients.iter().map(|client| client.lost).sum::<usize>(), 0, "{staging:?}");
        assert_eq!(world.player.leader.take_aborts(), [], "{staging:?}");
    }
}
