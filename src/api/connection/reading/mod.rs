//! What a node remembers of a consumer's connection: how fast it reads, and from which node.
//!
//! `fetch` decides with this. Lock order: a connection's state before any table of [`Readers`].

pub(in crate::api) mod redirects;
pub(in crate::api) mod visit;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use crate::api::Caller;
use crate::egress::ResponseSize;
use crate::leader::request::habits::LEAVES_A_DEAD_FOLLOWER;
use crate::types::TopicPartition;
use redirects::{Clients, Redirects};
use visit::Visit;

/// All consumers of this node.
#[derive(Debug, Default)]
pub(in crate::api) struct Readers {
    connections: Mutex<Vec<Weak<Reading>>>,
    pub clients: Clients,
    /// The followers with readers that only a new leader epoch brings back, each with the epoch of the last redirect.
    pub needs_new_epoch: Mutex<BTreeMap<u64, i32>>,
    pub is_stopping: AtomicBool,
}

impl Readers {
    /// Returns the open connections that have fetched.
    pub fn all(&self) -> Vec<Arc<Reading>> {
        self.connections.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// One connection.
#[derive(Debug, Default)]
pub(in crate::api) struct Reading {
    pub node: Arc<Readers>,
    pub size: Arc<ResponseSize>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(in crate::api) struct State {
    is_registered: bool,
    /// Whether its client may be moved to a follower. The first fetch sets it.
    pub leaves_dead_follower: bool,
    /// The first partition for which the last response had no room.
    pub passed_over: Option<TopicPartition>,
    /// The bytes of records that are not in `rate` yet.
    pub new_bytes: usize,
    /// The recent bytes per second.
    pub rate: f64,
    pub redirects: Redirects,
    /// The follower to which the leader moves it.
    pub target: Option<Target>,
    /// How many replicas, the leader included, all its topics list, and since when that is known.
    pub replicas: Option<(usize, Instant)>,
    /// Its stay on this node as a follower.
    pub visit: Visit,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct Target {
    pub node: u64,
    pub epoch: i32,
    pub until: Instant,
}

impl Reading {
    pub fn for_connection(&self) -> Arc<Self> {
        Arc::new(Self { node: self.node.clone(), size: Arc::default(), state: Mutex::default() })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the state for a fetch. The first one adds the connection to the node's readers.
    pub fn of_fetch(self: &Arc<Self>, caller: &Caller, now: Instant) -> MutexGuard<'_, State> {
        let mut state = self.state();
        if !std::mem::replace(&mut state.is_registered, true) {
            state.leaves_dead_follower = caller.has(LEAVES_A_DEAD_FOLLOWER);
            state.redirects = self.node.clients.connect(caller, now);
            let mut connections = self.node.connections.lock();
            if connections.len() == connections.capacity() {
                connections.retain(|connection| connection.strong_count() > 0);
            }
            connections.push(Arc::downgrade(self));
        }
        state
    }
}

impl State {
    /// Notes that only the first `replicas` nodes of a topic's list may serve this connection.
    pub fn limit_to(&mut self, replicas: usize, now: Instant) {
        if self.replicas.is_none_or(|(known, _)| replicas <= known) {
            self.replicas = Some((replicas, now));
        }
    }

    /// Returns whether the node at this place in the lists of replicas may serve it.
    pub fn may_use(&self, rank: usize) -> bool {
        self.replicas.is_none_or(|(replicas, _)| rank < replicas)
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.node.clients.disconnect(std::mem::take(&mut self.state.get_mut().redirects), Instant::now());
    }
}
