//! Holds the fetch of a client that works in lockstep until its commit is answered.
//!
//! A client works in lockstep if it reads no fetch response until its commit returns. The Java consumer sends its next
//! fetch before `poll` returns the previous records. If that fetch is answered at once, the response sits in the socket
//! while the application processes and commits. Records that arrive meanwhile wait for another such round, and the
//! average record takes two and a half rounds. If the fetch is answered together with the commit, it includes those
//! records, and the average is one and a half rounds. See decision 9 in `docs/internals/decisions/`.
//!
//! This file matches a client's fetch connection with its commit connection, and `rounds` decides which fetches to
//! hold. Both affect only latency.
//!
//! - A fetch never waits for another consumer's commit. If two connections fetch as one [`Client`], neither is held.
//! - Responses leave a connection in order, so any request behind a held fetch ends the hold. A client that commits on
//!   its fetch connection is never held.
//!
//! Which fetches are held:
//!
//! - A fetch is held only if its client works in *lockstep*: for eight rounds, it has read nothing before its commit
//!   returned. Every 64th round is not held, to check that again.
//! - A client is identified by its address, principal and `client.id`. Consumers that share all three are never held.
//! - A fetch is not held after a response of more than 128 KiB, so a worker with a backlog still prefetches.

mod rounds;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::leader::request::{Caller, Client};
use crate::read::Fetch;
use crate::state::command::OffsetWrite;
use crate::types::{Offset, TopicPartition};
use rounds::Rounds;

/// The clients that fetch from this node. Each connection adds at most one.
type Clients = DashMap<Client, Fetching>;

#[derive(Debug, Default)]
struct Fetching {
    connections: usize,
    rounds: Rounds,
    /// Dropping it releases the client's held fetch.
    hold: Option<oneshot::Sender<()>>,
}

/// The lockstep state of one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Lockstep {
    clients: Arc<Clients>,
    /// Locked before `clients`.
    own: Arc<Mutex<Own>>,
}

#[derive(Debug, Default)]
struct Own {
    fetches_as: Option<Registration>,
    /// The client whose offsets this connection is committing, until the OffsetCommit or EndTxn is answered.
    commits_for: Option<Client>,
    /// Its last request was a fetch that got a hold.
    is_held: bool,
}

/// A connection's registration in [`Clients`].
#[derive(Debug)]
struct Registration {
    clients: Arc<Clients>,
    client: Client,
}

impl Registration {
    fn new(clients: &Arc<Clients>, client: Client) -> Self {
        clients.entry(client.clone()).or_default().connections += 1;
        Self { clients: Arc::clone(clients), client }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.remove_if_mut(&self.client, |_, fetching| {
            fetching.connections -= 1;
            fetching.rounds = Rounds::default();
            fetching.connections == 0
        });
    }
}

/// What a fetch waits for before it reads.
#[derive(Debug)]
pub(in crate::api) struct Hold {
    released: oneshot::Receiver<()>,
    until: Instant,
}

impl Hold {
    /// Waits until the client's commit is answered or it sends another request. Returns false on timeout.
    pub(in crate::api) async fn over(self) -> bool {
        tokio::time::timeout_at(self.until, self.released).await.is_ok()
    }
}

impl Lockstep {
    /// Returns the state for a new connection. The table of clients is shared.
    pub(in crate::api) fn for_connection(&self) -> Self {
        Self { clients: Arc::clone(&self.clients), own: Arc::default() }
    }

    /// Registers a fetch, and returns its hold if it is to be held. A hold never exceeds the fetch's maximum wait.
    pub(in crate::api) fn on_fetch(&self, caller: &Caller, fetch: &Fetch, now: Instant) -> Option<Hold> {
        let mut own = self.own.lock();
        own.fetches_as.take_if(|registration| !registration.client.is(caller));
        let registration = own.fetches_as.get_or_insert_with(|| Registration::new(&self.clients, Client::of(caller)));
        let mut alone = self.clients.get_mut(&registration.client).filter(|fetching| fetching.connections == 1)?;
        let hold = alone.rounds.on_fetch(&fetch.partitions, now.into())?.min(fetch.wait_max);
        own.is_held = hold > Duration::ZERO;
        own.is_held.then(|| {
            let (release, released) = oneshot::channel();
            alone.hold = Some(release);
            Hold { released, until: now + hold }
        })
    }

    /// Returns whether this connection's client works in lockstep.
    pub(in crate::api) fn is_shown(&self) -> bool {
        let mut is_shown = false;
        self.with_own(|fetching| is_shown = fetching.rounds.are_lockstep());
        is_shown
    }

    /// Adds partitions that were idle when the fetch began, with their fetch offsets.
    pub(in crate::api) fn also_fetched(&self, from: impl Iterator<Item = (TopicPartition, Offset)>) {
        self.with_own(|fetching| fetching.rounds.also_fetched(from));
    }

    /// Records that the hold ended. `in_time` is false if it timed out.
    pub(in crate::api) fn released(&self, in_time: bool) {
        self.with_own(|fetching| fetching.rounds.released(in_time));
    }

    /// Records that the fetch was answered with `bytes` bytes of records.
    pub(in crate::api) fn answered(&self, bytes: usize, now: Instant) {
        self.with_own(|fetching| fetching.rounds.answered(bytes, now.into()));
    }

    /// Releases a held fetch, because another request arrived on this connection.
    pub(in crate::api) fn another_request(&self) {
        let was_held = std::mem::take(&mut self.own.lock().is_held);
        if was_held {
            self.with_own(|fetching| fetching.hold = None);
        }
    }

    /// Records that this connection is committing offsets for `client`, directly or in a transaction.
    pub(in crate::api) fn committing(&self, client: Client, offsets: &[OffsetWrite]) {
        let mut own = self.own.lock();
        if own.fetches_as.is_none() && own.commits_for.is_none() {
            self.with(&client, |fetching| fetching.rounds.committing(offsets));
        } else {
            self.with(&client, |fetching| fetching.rounds = Rounds::default());
        }
        own.commits_for = Some(client);
    }

    /// Releases the client's fetch, because this connection's OffsetCommit or EndTxn was answered. The result does not
    /// matter: the application continues either way.
    pub(in crate::api) fn committed(&self, now: Instant) {
        let Some(client) = self.own.lock().commits_for.take() else { return };
        self.with(&client, |fetching| {
            fetching.rounds.committed(now.into());
            fetching.hold = None;
        });
    }

    fn with_own(&self, change: impl FnOnce(&mut Fetching)) {
        if let Some(registration) = &self.own.lock().fetches_as {
            self.with(&registration.client, change);
        }
    }

    fn with(&self, client: &Client, change: impl FnOnce(&mut Fetching)) {
        if let Some(mut fetching) = self.clients.get_mut(client) {
            change(&mut fetching);
        }
    }
}
