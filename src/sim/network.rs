//! The state of the links between nodes, and the connections of clients.
//!
//! Connections behave as TCP does: in order and without loss. A cut link holds what was sent and delivers it when it
//! heals, even if the client closed the connection long ago. That is how late requests arrive.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use katomic::leader::request::{Request, Response};
use katomic::log::peers::message::{Class, Hello, decode};
use katomic::log::simulation;
use katomic::simulated::net;
use katomic::types::ConnectionId;

use super::node::NodeId;
use super::rng::Rng;

/// A connection, unique in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnId(pub u64);

/// A request, unique in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// One connection.
#[derive(Debug)]
pub struct Conn {
    pub client: usize,
    /// The `client.id` of its requests.
    pub client_id: Arc<str>,
    /// The software name in its ApiVersions.
    pub software: &'static str,
    pub node: NodeId,
    /// Which life of the node it belongs to, once accepted, and its number there.
    pub accepted: Option<(u64, ConnectionId)>,
    /// The server has not closed it.
    pub open_at_server: bool,
    /// The client has not closed it.
    pub open_at_client: bool,
    /// A scenario lets nothing through.
    pub held: bool,
    /// It has carried a request of a share group, so its end is reported to the leader.
    pub has_queues: bool,
    /// Sent and not answered.
    pub unanswered: BTreeSet<RequestId>,
    /// On the way to the server; None accepts it.
    pub to_server: VecDeque<Option<(RequestId, Request)>>,
    /// On the way back.
    pub to_client: VecDeque<(RequestId, Response)>,
    pub arrives_us: u64,
    pub returns_us: u64,
}

impl Conn {
    /// A connection that `client` opens.
    pub fn new(client: usize, (client_id, software): (Arc<str>, &'static str), node: NodeId) -> Self {
        Self {
            client,
            client_id,
            software,
            node,
            accepted: None,
            open_at_server: true,
            open_at_client: true,
            held: false,
            has_queues: false,
            unanswered: BTreeSet::new(),
            to_server: VecDeque::from([None]),
            to_client: VecDeque::new(),
            arrives_us: 0,
            returns_us: 0,
        }
    }
}

/// The most nodes of a run.
const NODES_MAX: usize = 6;

/// What a connection between nodes carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Entries,
    Heartbeats,
    Votes,
    /// The stream of a standby.
    Standby,
    /// A new leader's request for a standby.
    Collection,
}

impl Lane {
    /// Tells the lane by the class in the hello, or else by the kind of the frame after it.
    fn of(opening: &[u8]) -> Option<Self> {
        let hello_len = u32::from_le_bytes(*opening.first_chunk()?) as usize;
        let (hello, _) = decode::<Hello>(Bytes::copy_from_slice(opening.get(17..8 + hello_len)?)).ok()?;
        match (hello.class, opening.get(16 + hello_len)) {
            (Class::Append, _) => Some(Self::Entries),
            (Class::Heartbeat, _) => Some(Self::Heartbeats),
            (Class::Control, _) => Some(Self::Votes),
            (_, Some(&simulation::STANDBY_COPY)) => Some(Self::Standby),
            (_, Some(&simulation::STANDBY_COLLECT)) => Some(Self::Collection),
            _ => None,
        }
    }
}

/// Holds one lane from one node to another, on the connections below a number.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    pub lane: Lane,
    pub hosts: (NodeId, NodeId),
    pub below: usize,
}

/// The link by which one node sends to all others.
#[derive(Debug)]
pub struct Uplink {
    node: NodeId,
    bytes_per_ms: usize,
    /// The nodes for which data waits share the link in this proportion.
    weights: [usize; NODES_MAX],
    /// The bytes that each node may still get in the millisecond from `now_us`.
    credit: [usize; NODES_MAX],
    is_waiting: [bool; NODES_MAX],
    now_us: u64,
}

impl Uplink {
    pub fn new(node: NodeId, megabytes_per_second: usize, weights: &[usize]) -> Self {
        let weights = std::array::from_fn(|to| weights.get(to).copied().unwrap_or(1));
        let bytes_per_ms = 1_000 * megabytes_per_second;
        Self { node, bytes_per_ms, weights, credit: [0; NODES_MAX], is_waiting: [false; NODES_MAX], now_us: 0 }
    }

    fn carry(&mut self, now_us: u64, to: NodeId, bytes: usize) -> usize {
        if std::mem::replace(&mut self.now_us, now_us) != now_us {
            let is_waiting = std::mem::take(&mut self.is_waiting);
            let weights: [usize; NODES_MAX] = std::array::from_fn(|to| self.weights[to] * usize::from(is_waiting[to]));
            let sum = weights.iter().sum::<usize>().max(1);
            self.credit = weights.map(|weight| self.bytes_per_ms * weight / sum);
        }
        let carried = bytes.min(self.credit[to]);
        self.credit[to] -= carried;
        self.is_waiting[to] |= carried < bytes;
        carried
    }
}

/// The state of all links.
#[derive(Debug)]
pub struct Links {
    /// From node to node.
    pub cut: [[bool; NODES_MAX]; NODES_MAX],
    pub holds: Vec<Hold>,
    /// From clients to a node.
    pub cut_up: [bool; NODES_MAX],
    /// From a node to clients.
    pub cut_down: [bool; NODES_MAX],
    /// The machine has no power, so it does not even refuse connections.
    pub is_off: [bool; NODES_MAX],
    /// Segments of a thousand between nodes that need a retransmission.
    pub loss_per_mille: u64,
    /// Added to every segment between nodes.
    pub latency_us: u64,
    /// The MB/s of the links to each node, if they are limited.
    pub bandwidth: [Option<u64>; NODES_MAX],
    pub uplink: Option<Uplink>,
    /// When each link has sent all that it was given.
    free_us: [[u64; NODES_MAX]; NODES_MAX],
    /// Whether delays vary, with spikes.
    rough: bool,
    rng: Rng,
}

impl Links {
    /// Creates links that all work.
    pub fn new(rough: bool, rng: Rng) -> Self {
        let none = [false; NODES_MAX];
        let (cut, cut_up, cut_down, is_off) = ([none; NODES_MAX], none, none, none);
        let (bandwidth, uplink, free_us, holds) = Default::default();
        Self {
            cut,
            holds,
            cut_up,
            cut_down,
            is_off,
            loss_per_mille: 0,
            latency_us: 0,
            bandwidth,
            uplink,
            free_us,
            rough,
            rng,
        }
    }

    /// Returns how long a message between a client and a node takes.
    pub fn client_delay_us(&mut self) -> u64 {
        if !self.rough {
            1_000
        } else if self.rng.chance(15) {
            self.rng.between(20_000, 900_000)
        } else {
            self.rng.between(100, 4_000)
        }
    }

    /// Makes all links work again.
    pub fn heal(&mut self) {
        *self = Self { is_off: self.is_off, ..Self::new(self.rough, self.rng.clone()) };
    }
}

impl net::Links for Links {
    fn delay_us(&mut self, _: NodeId, _: NodeId) -> u64 {
        let delay_us = if !self.rough {
            0
        } else if self.rng.chance(self.loss_per_mille.max(1)) {
            self.rng.between(20_000, 400_000)
        } else {
            self.rng.between(0, 3_000)
        };
        self.latency_us + delay_us
    }

    /// A single packet waits only for its own connection, as on a link that TCP shares fairly.
    fn sent_us(&mut self, now_us: u64, (from, to): (NodeId, NodeId), bytes: usize) -> u64 {
        let Some(bandwidth) = self.bandwidth[to].filter(|_| bytes > 1_500) else { return now_us };
        self.free_us[from][to] = self.free_us[from][to].max(now_us) + bytes as u64 / bandwidth;
        self.free_us[from][to]
    }

    fn carry(&mut self, now_us: u64, (from, to): (NodeId, NodeId), bytes: usize) -> usize {
        let uplink = self.uplink.as_mut().filter(|uplink| uplink.node == from && bytes > 1_500);
        uplink.map_or(bytes, |uplink| uplink.carry(now_us, to, bytes))
    }

    fn is_held(&self, from: NodeId, to: NodeId) -> bool {
        self.cut[from][to] || self.is_off[from] || self.is_off[to]
    }

    fn is_connection_held(&self, hosts: (NodeId, NodeId), number: usize, opening: &[u8]) -> bool {
        self.holds.iter().any(|hold| hold.hosts == hosts && number < hold.below && Lane::of(opening) == Some(hold.lane))
    }
}
