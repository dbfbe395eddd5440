//! A worker that looks at no answer before its commit returns gets its next records with that commit (decision 9).
//!
//! Java's consumer asks for the next records before `poll` returns the last ones. Answered at once, they lie in its socket while the application
//! works and commits, and all that arrives meanwhile waits for one more round: a record takes two and a half rounds on average. Answered beside the
//! commit, the same fetch has everything up to then, and a record takes one and a half.
//!
//! This file finds the connections of one client, and `rounds` says which of its fetches are held. Only speed depends on either.
//! - Nobody waits for anybody else's commit: of two connections that fetch as one [`Client`] neither is held.
//! - Answers leave a connection in order, so any request behind a held fetch ends the hold, and who commits there is not held at all.

mod rounds;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::leader::request::{Caller, Client};
use crate::read::Fetch;
use crate::state::command::OffsetWrite;
use rounds::Rounds;

/// The clients that fetch from this node. Bounded by the connections, each of which is one of them at most.
type Clients = Mutex<HashMap<Client, Fetching>>;

#[derive(Debug, Default)]
struct Fetching {
    connections: usize,
    rounds: Rounds,
    /// Dropped to end the hold of their fetch.
    hold: Option<oneshot::Sender<()>>,
}

/// What one connection has to do with workers in lockstep; clones are of the same connection.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Lockstep {
    clients: Arc<Clients>,
    /// Locked before `clients`.
    own: Arc<Mutex<Own>>,
}

#[derive(Debug, Default)]
struct Own {
    fetches_as: Option<Place>,
    /// Whose offsets it commits, from that request until the commit or the end of its transaction is answered.
    commits_for: Option<Client>,
}

/// A connection's place among the [`Clients`].
#[derive(Debug)]
struct Place {
    clients: Arc<Clients>,
    client: Client,
}

impl Place {
    fn new(clients: &Arc<Clients>, client: Client) -> Self {
        clients.lock().entry(client.clone()).or_default().connections += 1;
        Self { clients: Arc::clone(clients), client }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut clients = self.clients.lock();
        let Some(fetching) = clients.get_mut(&self.client) else { return };
        fetching.connections -= 1;
        fetching.rounds = Rounds::default();
        if fetching.connections == 0 {
            clients.remove(&self.client);
        }
    }
}

/// What a fetch waits for before it reads.
#[derive(Debug)]
pub(super) struct Hold {
    released: oneshot::Receiver<()>,
    until: Instant,
}

impl Hold {
    /// Waits until the client's next commit is answered or it asks for something else. False if the time for that ran out.
    pub(super) async fn over(self) -> bool {
        tokio::time::timeout_at(self.until, self.released).await.is_ok()
    }
}

impl Lockstep {
    /// The same for another connection.
    pub(in crate::api) fn for_connection(&self) -> Self {
        Self { clients: Arc::clone(&self.clients), own: Arc::default() }
    }

    /// A fetch comes: what it waits for, if it is held. That is never longer than it allows.
    pub(super) fn asked(&self, caller: &Caller, fetch: &Fetch, now: Instant) -> Option<Hold> {
        let mut own = self.own.lock();
        own.fetches_as.take_if(|place| !place.client.is(caller));
        let place = own.fetches_as.get_or_insert_with(|| Place::new(&self.clients, Client::of(caller)));
        let mut clients = self.clients.lock();
        let alone = clients.get_mut(&place.client).filter(|fetching| fetching.connections == 1)?;
        let hold = alone.rounds.asked(&fetch.partitions, now.into())?.min(fetch.wait_max);
        (hold > Duration::ZERO).then(|| {
            let (release, released) = oneshot::channel();
            alone.hold = Some(release);
            Hold { released, until: now + hold }
        })
    }

    /// That fetch is held no more, in time or not.
    pub(super) fn released(&self, in_time: bool) {
        self.with_own(|fetching| fetching.rounds.released(in_time));
    }

    /// That fetch is answered with so many bytes of records.
    pub(super) fn answered(&self, bytes: usize, now: Instant) {
        self.with_own(|fetching| fetching.rounds.answered(bytes, now.into()));
    }

    /// Any request comes on this connection.
    pub(in crate::api) fn another_request(&self) {
        self.with_own(|fetching| fetching.hold = None);
    }

    /// These offsets of a client are to be committed, by themselves or in this connection's transaction.
    pub(in crate::api) fn committing(&self, client: Client, offsets: &[OffsetWrite]) {
        let mut own = self.own.lock();
        if own.fetches_as.is_none() && own.commits_for.is_none() {
            self.with(&client, |fetching| fetching.rounds.committing(offsets));
        } else {
            self.with(&client, |fetching| fetching.rounds = Rounds::default());
        }
        own.commits_for = Some(client);
    }

    /// This connection's OffsetCommit or EndTxn is answered, whatever that says: the application goes on then.
    pub(in crate::api) fn committed(&self, now: Instant) {
        let Some(client) = self.own.lock().commits_for.take() else { return };
        self.with(&client, |fetching| {
            fetching.rounds.committed(now.into());
            fetching.hold = None;
        });
    }

    fn with_own(&self, change: impl FnOnce(&mut Fetching)) {
        if let Some(place) = &self.own.lock().fetches_as {
            self.with(&place.client, change);
        }
    }

    fn with(&self, client: &Client, change: impl FnOnce(&mut Fetching)) {
        if let Some(fetching) = self.clients.lock().get_mut(client) {
            change(fetching);
        }
    }
}
