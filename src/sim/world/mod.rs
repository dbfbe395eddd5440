//! The world: nodes, clients, one clock and one queue of events.
//!
//! Events happen in the order of their times, then of their insertion. Once a millisecond the network between the nodes
//! delivers, and each node runs for that millisecond.

mod nodes;
mod traffic;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use katomic::leader::request::Response;
use katomic::leader::{LeaderSettings, OutboxSettings};
use katomic::simulated::net::Network;
use katomic::types::{TopicId, TopicPartition};

use super::clients::{Actor, Client};
use super::faults::{self, Fault};
use super::invariants::freshness::{self, Timeline};
use super::mutants::Mutant;
use super::network::{Conn, ConnId, Links, RequestId};
use super::node::NodeId;
use super::oracle::Oracle;
use super::rng::Rng;
use super::store::SharedStore;
use super::trace::Trace;
pub use nodes::{Place, address};

/// The client number of connections that a scenario opens.
pub const PROBE: usize = usize::MAX;
/// What restartable transactional ids begin with.
pub const RESTARTABLE: &str = "restartable-";
/// The software names of two libraries.
pub const JAVA: &str = "apache-kafka-java";
pub const LIBRDKAFKA: &str = "librdkafka";
/// After how long a held or cut connection tries again.
const RETRANSMIT_US: (u64, u64) = (20_000, 250_000);

/// What happens.
#[derive(Debug)]
pub enum Event {
    /// The nodes run for a millisecond.
    Tick,
    /// The head of a connection's queue reaches the node.
    Arrive(ConnId),
    /// The head of a connection's queue reaches the client.
    Return(ConnId),
    /// The client learns that a connection is gone.
    Gone(ConnId),
    Wake(usize),
    Fault(Fault),
}

/// How a run is set up.
#[derive(Clone, Debug)]
pub struct Setup {
    pub seed: u64,
    pub mutant: Mutant,
    /// Delays vary and clocks differ.
    pub rough: bool,
    pub settings: LeaderSettings,
    /// Where each node keeps open transactions. Its length is the number of nodes.
    pub staging: Vec<Staging>,
    /// Nodes that start before this time stay at feature level 0.
    pub upgraded_ms: u64,
    pub proposal_timeout_ms: u64,
    /// The nodes share an object store, for a backup and for tiered topics.
    pub has_store: bool,
    /// If set, the budgets for producers are tiny, and this is how long their state is safe from eviction.
    pub kept_ms: Option<i64>,
}

impl Setup {
    /// Returns the range of times that a healthy disk takes to sync.
    pub fn sync_ms(&self) -> (u64, u64) {
        if self.rough { (0, 3) } else { (1, 1) }
    }
}

/// The values of `katomic.txn.staging`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staging {
    Auto,
    Memory,
    Replicated,
}

/// Settings of the leader: short times, so that a run meets them.
pub fn settings() -> LeaderSettings {
    LeaderSettings {
        entry_bytes_max: 600,
        staged_bytes_max: 64 << 20,
        group_min_session_timeout_ms: 500,
        group_initial_rebalance_delay_ms: 50,
        group_max_size: 100,
        group_consumer_max_size: 100,
        log_retention_ms: -1,
        topic_defaults: [("group.share.min.record.lock.duration.ms", "1000".to_owned())].into(),
        // Clients opt in by a `client.id` that starts with `outbox.`.
        outbox: OutboxSettings { fused: true, flush_ms: 300, ..OutboxSettings::default() },
        ..LeaderSettings::default()
    }
}

/// See the module.
pub struct World {
    pub setup: Setup,
    pub now_us: u64,
    pub rng: Rng,
    pub network: Network,
    pub links: Links,
    pub places: Vec<Place>,
    /// The number of voters. During a change of members it is the smaller one.
    pub voters: usize,
    pub store: Option<SharedStore>,
    pub conns: BTreeMap<ConnId, Conn>,
    pub clients: Vec<Actor>,
    /// The `client.id` of those that have one.
    pub client_ids: BTreeMap<usize, Arc<str>>,
    /// The software name of those that are not Java.
    pub software: BTreeMap<usize, &'static str>,
    pub oracle: Oracle,
    pub timeline: Timeline,
    pub trace: Trace,
    /// Topics by name, as Metadata would list them.
    pub topics: BTreeMap<&'static str, (TopicId, i32)>,
    /// What requests by hand were answered with; `Close` where the connection was closed.
    pub probed: BTreeMap<RequestId, Response>,
    /// No more faults are drawn.
    pub at_peace: bool,
    /// A node whose process exits is started again.
    pub restarts_nodes: bool,
    /// The clients do nothing.
    pub are_clients_paused: bool,
    /// The numbers of the clients of share groups.
    pub queue_clients: Range<usize>,
    /// All other clients do nothing.
    pub only_queues_run: bool,
    queue: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    last_conn: u64,
    last_request: u64,
    last_number: u64,
}

impl World {
    /// Creates a world whose nodes start on empty disks.
    pub fn new(setup: Setup) -> Self {
        let mut world = Self::stopped(setup);
        world.nodes().for_each(|node| world.start(node));
        world
    }

    /// Creates a world in which no node runs yet.
    pub fn stopped(setup: Setup) -> Self {
        #[cfg(target_os = "linux")]
        super::entropy::seed(setup.seed);
        let mut rng = Rng::new(setup.seed);
        let mut world = Self {
            now_us: 0,
            network: Network::new((0..setup.staging.len()).map(address).collect()),
            links: Links::new(setup.rough, Rng::new(rng.next())),
            places: setup.staging.iter().map(|_| Place::new(&setup, &mut rng)).collect(),
            voters: setup.staging.len(),
            store: setup.has_store.then(|| SharedStore::new(&setup)),
            rng,
            conns: BTreeMap::new(),
            clients: Vec::new(),
            client_ids: BTreeMap::new(),
            software: BTreeMap::new(),
            oracle: Oracle { states: setup.has_store.then(Vec::new), ..Oracle::default() },
            timeline: Timeline::default(),
            trace: Trace::new(),
            topics: BTreeMap::new(),
            probed: BTreeMap::new(),
            at_peace: false,
            restarts_nodes: true,
            are_clients_paused: false,
            queue_clients: 0..0,
            only_queues_run: false,
            queue: BTreeMap::new(),
            sequence: 0,
            last_conn: 0,
            last_request: 0,
            last_number: 0,
            setup,
        };
        world.after(0, Event::Tick);
        world
    }

    /// Returns the numbers of the nodes.
    pub fn nodes(&self) -> Range<NodeId> {
        0..self.places.len()
    }

    /// Describes every node, for the report of a failure.
    pub fn describe(&self) -> String {
        let describe = |node| {
            let state = self.with(node, |log| {
                let (status, problems) = (log.status(), log.problems());
                let (term, leader, applied) = (status.term.0, status.leader.map(|id| id - 1), status.applied);
                format!("term {term}, leader {leader:?}, applied {applied:?}, problems {problems:?}")
            });
            format!("\n  node {node}: {}", state.as_deref().unwrap_or("not open"))
        };
        format!("{} entries are committed{}", self.oracle.canon.len(), self.nodes().map(describe).collect::<String>())
    }

    /// Something will happen, so many microseconds from now.
    pub fn after(&mut self, delay_us: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now_us + delay_us, self.sequence), event);
    }

    /// Runs for so long.
    pub fn run_ms(&mut self, ms: u64) {
        let until = self.now_us + ms * 1_000;
        while self.step(until) {}
        self.now_us = until;
    }

    /// Runs until `holds` is true, for at most `within_ms`. Returns whether it is.
    pub fn run_until(&mut self, within_ms: u64, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        let until = self.now_us + within_ms * 1_000;
        loop {
            if holds(self) {
                return true;
            }
            if !self.step(until) {
                self.now_us = until;
                return holds(self);
            }
        }
    }

    /// Like [`World::run_until`], for a condition that is too costly to check after every event.
    pub fn poll_until(&mut self, within_ms: u64, mut holds: impl FnMut(&mut Self) -> bool) -> bool {
        for _ in 0..within_ms / 50 {
            if holds(self) {
                return true;
            }
            self.run_ms(50);
        }
        holds(self)
    }

    fn step(&mut self, until_us: u64) -> bool {
        let Some(first) = self.queue.first_entry().filter(|first| first.key().0 <= until_us) else { return false };
        let ((at_us, _), event) = first.remove_entry();
        self.now_us = at_us;
        if self.must_wait(&event) {
            self.after(20_000, event);
            return true;
        }
        self.trace.event(self.now_us, &event);
        self.happen(event);
        true
    }

    /// Returns whether an event is for a node or a client that is paused.
    fn must_wait(&self, event: &Event) -> bool {
        let is_paused =
            |client| self.are_clients_paused || self.only_queues_run && !self.queue_clients.contains(client);
        match event {
            Event::Arrive(conn) => self.places[self.conns[conn].node].paused_until_us > 0,
            Event::Return(conn) => is_paused(&self.conns[conn].client) && self.conns[conn].client != PROBE,
            Event::Wake(client) => is_paused(client),
            Event::Tick | Event::Gone(_) | Event::Fault(_) => false,
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick => {
                self.network.deliver(self.now_us, &mut self.links);
                self.nodes().for_each(|node| self.run_node(node));
                freshness::ticked(self);
                self.after(1_000, Event::Tick);
            }
            Event::Arrive(conn) => self.arrive(conn),
            Event::Return(conn) => self.give_back(conn),
            Event::Gone(conn) => {
                if let Some(found) = self.conns.get_mut(&conn)
                    && std::mem::take(&mut found.open_at_client)
                {
                    let client = found.client;
                    if client == PROBE {
                        self.probed.extend(found.unanswered.iter().map(|id| (*id, Response::Close)));
                    }
                    self.as_client(client, |actor, world| actor.lost(world, conn));
                }
            }
            Event::Wake(client) => self.as_client(client, |actor, world| actor.wake(world)),
            Event::Fault(fault) => faults::strike(self, fault),
        }
    }

    /// Adds a client, which wakes soon.
    pub fn add(&mut self, logic: Box<dyn Client>) -> usize {
        let number = self.clients.len();
        self.clients.push(Actor::new(number, logic));
        let delay_us = self.rng.between(0, 20_000);
        self.after(delay_us, Event::Wake(number));
        number
    }

    fn as_client(&mut self, client: usize, act: impl FnOnce(&mut Actor, &mut Self)) {
        let Some(place) = self.clients.get_mut(client) else { return };
        let mut actor = std::mem::replace(place, Actor::away());
        act(&mut actor, self);
        self.clients[client] = actor;
    }

    /// A client's process dies and starts again.
    pub fn restart_client(&mut self, client: usize) {
        self.as_client(client, Actor::restart);
    }

    /// A number for a batch.
    pub fn batch_number(&mut self) -> super::records::BatchNumber {
        self.last_number += 1;
        super::records::BatchNumber(self.last_number)
    }

    /// A partition by the name of its topic.
    pub fn partition(&self, topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: self.topics[topic].0, partition }
    }
}
