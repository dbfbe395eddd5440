//! Random interleavings of well-behaved producers: requests, retries on new connections, and late copies of retried
//! requests. Proposals are applied in order, discarded or time out, and leader changes lose a suffix of them. Two
//! producers write transactions (TV1 and TV2), and a third writes plain batches.
//!
//! Checked: a transaction whose commit succeeded is in the log completely and once. One that was aborted or reported
//! lost left nothing. One with an unknown result is complete or absent. The same holds for its offsets, and no producer
//! gets a fatal error.
//!
//! This holds in every staging mode. A leader change alone aborts no logged transaction, and a planned stop aborts none
//! in any mode. Entries are small, so that moves to the log take several steps.

mod client;

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::Action;
use super::super::request::*;
use super::player::Player;
use crate::types::{ConnectionId, TopicId};
use client::{Client, End, Outstanding, Version};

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
    fn committed_transactions_are_stored_whole_and_once_and_others_not_at_all(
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
fn random_transaction_histories_cover_commits_and_aborts_in_every_staging_mode() {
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
fn a_leader_change_loses_no_logged_transaction() {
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
fn random_transaction_histories_cover_memory_staging_and_moves_to_the_log() {
    let mut world = World::new(Staging::Auto);
    play_long(&mut world);
    let (committed, stats) = (world.player.leader.stats().committed, world.player.leader.staging_stats());
    assert!(stats.moves > 20 && stats.logged_commits > 50, "{stats:?}");
    assert!(committed - stats.logged_commits > 50, "of {committed} commits too few are in memory: {stats:?}");
}

#[test]
fn a_planned_stop_costs_no_transaction() {
    for staging in [Staging::Memory, Staging::Log, Staging::Auto, Staging::Either] {
        let mut world = World::new(staging);
        (world.hurries, world.plans) = (true, true);
        play_long(&mut world);
        assert_eq!(world.clients.iter().map(|client| client.lost).sum::<usize>(), 0, "{staging:?}");
        assert_eq!(world.player.leader.take_events().0, [], "{staging:?}");
    }
}
