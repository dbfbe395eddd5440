//! This node's standby, and on the leader the queues that feed those of the other voters.
//!
//! A node has at most one standby. It is always *whole*: it reflects every message of its term up to some number,
//! including all that this node has acknowledged. A connection begins with a copy of the leader's standby, but a node
//! keeps its own if that has later messages. A restarted node has none until a leader sends it a copy.
//!
//! Answering a later leader *seals* the standby, under the lock that every change takes. So no message of that term is
//! acknowledged unless the answer had it. The seal does not outlast the process. That is why a node answers only when
//! its durable vote is later than the term, and takes no copy of a term below that vote.

pub(super) mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::raft::lease::Sent;
use crate::config::limits::{PEER_FRAME_BYTES_MAX, STANDBY_BYTES_MAX};
use crate::leader::{Cover, StandbyChange};
use crate::types::Term;
use stages::{Message, Standby, StandbyError, head, take_head};

/// A follower that has been silent for this long no longer counts as a holder.
const SILENT_MS: u64 = 1_000;
/// A follower with a longer queue is disconnected, and then gets a copy.
const QUEUED_BYTES_MAX: usize = STANDBY_BYTES_MAX + STANDBY_BYTES_MAX / 2;
const _: () = assert!(QUEUED_BYTES_MAX < PEER_FRAME_BYTES_MAX, "a queue is sent as one frame");

/// One connection's claim on the leader's messages.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub node: u64,
    pub term: Term,
    /// Notified when a response waits for a queued message.
    pub wake: Notify,
}

/// What the leader has for one follower, and knows of it.
#[derive(Debug)]
struct Feed {
    subscription: Arc<Subscription>,
    /// The number of the message before those in `queue`.
    sent: u64,
    queue: Vec<Bytes>,
    queued_bytes: usize,
    /// The last number that it has acknowledged, and when. None until it has the copy.
    held: Option<(u64, Sent)>,
}

#[derive(Debug, Default)]
struct State {
    own: Option<Standby>,
    /// No standby of this term or an earlier one changes any more.
    sealed: Term,
    /// By node id. They belong to the term of `own`.
    feeds: BTreeMap<u64, Feed>,
    /// The effective voters. There are two sets during joint consensus.
    voters: Vec<BTreeSet<u64>>,
    /// The last number that was reported as held by a majority.
    reported: u64,
    /// This node stops.
    is_leaving: bool,
}

impl State {
    /// Returns the standby, if it is of this term and may still change.
    fn open(&mut self, term: Term) -> Option<&mut Standby> {
        self.own.as_mut().filter(|own| own.term == term && term > self.sealed)
    }

    /// Replaces the standby, unless it is further on.
    fn install(&mut self, standby: Standby) {
        if self.own.as_ref().is_none_or(|own| (own.term, own.number) < (standby.term, standby.number)) {
            (self.own, self.reported) = (Some(standby), 0);
            self.feeds.clear();
        }
    }

    fn feed(&mut self, of: &Arc<Subscription>) -> Option<&mut Feed> {
        self.feeds.get_mut(&of.node).filter(|feed| Arc::ptr_eq(&feed.subscription, of))
    }

    /// Returns the last number that a majority holds, if it has risen since the last call.
    fn newly_held(&mut self, me: u64) -> Option<u64> {
        let own = self.own.as_ref()?.number;
        let of_node = |id: &u64| match self.feeds.get(id).and_then(|feed| feed.held) {
            _ if *id == me => own,
            held => held.map_or(0, |(number, _)| number),
        };
        let of_set = |set: &BTreeSet<u64>| {
            let is_held = |number: &u64| set.iter().filter(|id| of_node(id) >= *number).count() > set.len() / 2;
            set.iter().map(of_node).filter(is_held).max().unwrap_or(0)
        };
        let held = self.voters.iter().map(of_set).min().filter(|held| *held > self.reported)?;
        self.reported = held;
        Some(held)
    }
}

/// The standby of node `me`. Its lock is a leaf.
#[derive(Debug)]
pub(crate) struct Standbys {
    me: u64,
    state: Mutex<State>,
    /// Notified when there is a stream to begin or a standby to collect, and when a follower comes or goes.
    pub stirred: Notify,
}

impl Standbys {
    pub fn new(me: u64) -> Self {
        Self { me, state: Mutex::default(), stirred: Notify::new() }
    }

    /// Returns the size of this node's standby.
    pub fn bytes(&self) -> usize {
        self.state.lock().own.as_ref().map_or(0, Standby::bytes)
    }

    /// Frees a standby that no leader will ask for, because the log has the `TxnRecovered` of a later term.
    pub fn free_before(&self, term: Term) {
        let mut state = self.state.lock();
        if let Some(old) = state.own.take_if(|own| own.term < term) {
            state.sealed = state.sealed.max(old.term);
            state.feeds.clear();
        }
    }

    /// Seals the standby of `term` and returns its copy, if this node has it. The durable vote must be later.
    pub fn answer(&self, term: Term) -> Option<Vec<Bytes>> {
        let mut state = self.state.lock();
        state.sealed = state.sealed.max(term);
        state.own.as_ref().filter(|own| own.term == term).map(Standby::copy)
    }

    /// Notes that this node stops, so that it acknowledges no further message. It still answers collections.
    pub fn leave(&self) {
        self.state.lock().is_leaving = true;
    }

    /// Returns whether [`Standbys::leave`] was called.
    pub fn is_leaving(&self) -> bool {
        self.state.lock().is_leaving
    }

    // === On a follower ===

    /// Installs the copy with which a connection begins, and returns its number. `voted` is the term of the durable
    /// vote.
    pub fn receive_copy(&self, body: Bytes, voted: Term) -> Result<u64, StandbyError> {
        let copy = Standby::decode(body)?;
        let (number, mut state) = (copy.number, self.state.lock());
        if copy.term < voted || copy.term <= state.sealed || state.own.as_ref().is_some_and(|own| own.term > copy.term)
        {
            return Err(StandbyError::Stale);
        }
        state.install(copy);
        Ok(number)
    }

    /// Applies a frame of changes, and returns the number of its last message. Another connection may have brought some
    /// of them already.
    pub fn receive_changes(&self, mut body: Bytes) -> Result<u64, StandbyError> {
        let (term, mut number) = take_head(&mut body)?;
        let mut state = self.state.lock();
        let own = state.open(term).ok_or(StandbyError::Stale)?;
        if number > own.number {
            return Err(StandbyError::Gap);
        }
        while !body.is_empty() {
            let message = Message::take(&mut body)?;
            number = number.saturating_add(1);
            if number > own.number {
                own.receive(message)?;
            }
        }
        Ok(number)
    }

    // === On the leader ===

    /// Sets the effective voters.
    pub fn set_voters(&self, voters: Vec<BTreeSet<u64>>) {
        if std::mem::replace(&mut self.state.lock().voters, voters.clone()) != voters {
            self.stirred.notify_one();
        }
    }

    /// Returns the voters that were set last.
    pub fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.state.lock().voters.clone()
    }

    /// Gives this node the empty standby of the term that it leads.
    pub fn begin(&self, term: Term) {
        self.state.lock().install(Standby::new(term));
        self.stirred.notify_one();
    }

    /// Applies the leader's changes, and queues them for the followers. Returns the last number that a majority holds,
    /// if this node alone has raised it. The caller must wake the subscriptions that are added to `to_wake`.
    pub fn send(
        &self,
        term: Term,
        changes: impl Iterator<Item = StandbyChange>,
        to_wake: &mut Vec<Arc<Subscription>>,
    ) -> Option<u64> {
        let state = &mut *self.state.lock();
        state.open(term)?;
        let (own, mut is_awaited) = (state.own.as_mut()?, false);
        for change in changes {
            // No response waits for a drop, so it travels with the next frame.
            is_awaited |= matches!(change, StandbyChange::Add(..));
            let message = Message::encode(change);
            for feed in state.feeds.values_mut() {
                feed.queue.extend(message.pieces.iter().cloned());
                feed.queued_bytes += message.bytes();
            }
            own.apply(message);
        }
        state.feeds.retain(|_, feed| {
            if is_awaited {
                to_wake.push(feed.subscription.clone());
            }
            feed.queued_bytes <= QUEUED_BYTES_MAX
        });
        let is_alone = state.voters.iter().any(|set| set.len() == 1);
        is_alone.then(|| state.newly_held(self.me)).flatten()
    }

    /// Begins to queue the messages for a follower, and returns the copy that they follow. Call it after the handshake,
    /// so that the copy has all that an earlier process of that node has acknowledged.
    pub fn subscribe(&self, term: Term, node: u64) -> Option<(Arc<Subscription>, Vec<Bytes>)> {
        let mut state = self.state.lock();
        let (sent, copy) = state.open(term).map(|own| (own.number, own.copy()))?;
        let subscription = Arc::new(Subscription { node, term, wake: Notify::new() });
        let feed = Feed { subscription: subscription.clone(), sent, queue: Vec::new(), queued_bytes: 0, held: None };
        state.feeds.insert(node, feed);
        Some((subscription, copy))
    }

    /// Ends a subscription, so that its node no longer counts as a holder.
    pub fn unsubscribe(&self, of: &Arc<Subscription>) {
        let mut state = self.state.lock();
        if state.feed(of).is_some() {
            state.feeds.remove(&of.node);
        }
        self.stirred.notify_one();
    }

    /// Ends a node's subscription, whichever connection has it.
    pub fn drop_holder(&self, node: u64) {
        self.state.lock().feeds.remove(&node);
    }

    /// Takes the queued messages as the body of a frame. Returns None if the subscription has ended.
    pub fn take_queued(&self, of: &Arc<Subscription>) -> Option<Vec<Bytes>> {
        let mut state = self.state.lock();
        let number = state.open(of.term)?.number;
        let feed = state.feed(of)?;
        let first = head(of.term, std::mem::replace(&mut feed.sent, number));
        feed.queued_bytes = 0;
        Some(std::iter::once(first).chain(std::mem::take(&mut feed.queue)).collect())
    }

    /// Notes that a follower holds the messages up to `number`. Returns the last number that a majority holds, if it
    /// has risen.
    pub fn acknowledged(&self, of: &Arc<Subscription>, number: u64) -> Option<u64> {
        let mut state = self.state.lock();
        let feed = state.feed(of).filter(|feed| number <= feed.sent)?;
        if feed.held.replace((number, Sent::now())).is_none() {
            self.stirred.notify_one();
        }
        state.newly_held(self.me)
    }

    /// Returns the voters that hold the standby of the term that this node leads, and whether those are enough.
    pub fn holders(&self, term: Term) -> (Vec<u64>, Cover) {
        let mut state = self.state.lock();
        let is_open = state.open(term).is_some();
        let is_heard = |feed: &Feed| feed.held.is_some_and(|(_, heard)| !heard.is_over(SILENT_MS));
        let holds = |id: &u64| is_open && (*id == self.me || state.feeds.get(id).is_some_and(is_heard));
        let [voters] = &state.voters[..] else { return (Vec::new(), Cover::Impossible) };
        let holders: Vec<u64> = voters.iter().copied().filter(holds).collect();
        let majority = voters.len() / 2 + 1;
        let cover = match voters.len() {
            1 => Cover::Alone,
            count if count <= majority => Cover::Impossible,
            _ if holders.len() <= majority => Cover::Incomplete,
            _ => Cover::Complete,
        };
        (holders, cover)
    }
}

#[cfg(test)]
mod tests;
