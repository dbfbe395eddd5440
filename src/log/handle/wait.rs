//! The methods of [`Log`] that wait for a leader, for a leader change, or for an entry to be applied on this node.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::log::Log;
use crate::log::cluster::overview::LEADER_POLL;
use crate::log::fitness::Cause;
use crate::types::{LogIndex, Term};

/// How often the applied index is polled, because Raft's metrics may report it late.
const APPLY_POLL: Duration = Duration::from_millis(5);

/// How long a follower that has waited for a leader waits on for that leader's first commit.
const FIRST_COMMIT_WITHIN: Duration = Duration::from_millis(300);

/// How long a node's state counts as current after it was last in sync. It outlasts an election.
const CURRENT_FOR: Duration = Duration::from_secs(5);

impl Log {
    /// Returns whether this node has applied everything that was committed when it started. Until then, it cannot
    /// conclude that a topic does not exist.
    pub fn is_caught_up(&self) -> bool {
        *self.node.membership.caught_up.borrow() || self.serving().is_some()
    }

    /// Returns whether this node may decide by its users, ACLs and logins, because it has followed a leader lately.
    pub(crate) fn is_current(&self) -> bool {
        let peers = &self.node.peers;
        self.serving().is_some() || (self.is_caught_up() && peers.elections().was_in_sync_within(CURRENT_FOR))
    }

    /// Returns whether this node knows that it was removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.node.peers.is_removed()
    }

    /// Returns a receiver of [`Self::is_removed`].
    pub(crate) fn removed(&self) -> tokio::sync::watch::Receiver<bool> {
        self.node.peers.removed.subscribe()
    }

    /// Returns at once if this node knows a membership, and otherwise waits until it has caught up. A node with an
    /// empty directory would advertise only itself, and clients would forget the other brokers.
    pub async fn introduced(&self) {
        if self.node.raft.metrics().borrow_watched().membership_config.nodes().next().is_none() {
            // An error means that the node has stopped.
            drop(self.node.membership.caught_up.subscribe().wait_for(|is_so| *is_so).await);
        }
    }

    /// Waits at most `within` until [`Log::is_led`] is true.
    pub async fn led(&self, within: Duration) {
        if self.is_led() {
            return;
        }
        let deadline = Instant::now() + within;
        let mut metrics = self.node.raft.server_metrics();
        while !self.is_led() && Instant::now() < deadline {
            if let Ok(Err(_)) = tokio::time::timeout(LEADER_POLL, metrics.changed()).await {
                return;
            }
        }
        self.first_commit(deadline).await;
    }

    /// Waits briefly until the leader serves. A producer that is sent there earlier backs off, and then has its
    /// connection closed as one from before the term. That costs librdkafka a second.
    async fn first_commit(&self, deadline: Instant) {
        let (term, deadline) = (self.status().term, deadline.min(Instant::now() + FIRST_COMMIT_WITHIN));
        while self.read(|machine| machine.applied().is_none_or(|(_, of)| of < term)) && Instant::now() < deadline {
            tokio::time::sleep(LEADER_POLL / 10).await;
        }
    }

    /// Waits at most `within` until this follower has heard a leader again, or leads itself.
    ///
    /// A client can notice the leader's end a few milliseconds before a follower does. If it is sent back there,
    /// franz-go asks again only after 5 s.
    pub(crate) async fn leader_heard(&self, within: Duration) {
        let (deadline, term) = (Instant::now() + within, self.node.sequencer.leader_and_term().1);
        let mut heartbeat = self.node.peers.next_heartbeat();
        // A node whose disk stalls gets few heartbeats.
        let is_awaited = || self.is_led() && self.serving().is_none() && self.unfit() != Some(Cause::DiskStalled);
        while is_awaited() && Instant::now() < deadline {
            if tokio::time::timeout(LEADER_POLL, heartbeat.changed()).await.is_ok() {
                break;
            }
        }
        if self.is_led() && self.node.sequencer.leader_and_term().1 != term {
            return self.first_commit(deadline).await;
        }
        self.led(deadline.saturating_duration_since(Instant::now())).await;
    }

    /// Returns whether this node serves as the leader, or knows another leader that is not gone.
    pub fn is_led(&self) -> bool {
        let leader = self.node.sequencer.leader_known();
        if leader == Some(self.node.me.node_id) {
            return self.serving().is_some();
        }
        leader.is_some() && !self.node.peers.is_leader_gone()
    }

    /// Waits until this node sees a leader or term other than `leader` and `term`, has had no leader for longer
    /// than an election, or stops.
    pub async fn led_otherwise(&self, leader: u64, term: Term) {
        let mut metrics = self.node.raft.server_metrics();
        let mut heard = self.node.sequencer.fitness.leader_changes();
        let mut releases = self.client_releases();
        while self.node.sequencer.leader_and_term() == (Some(leader), term) && !self.lacks_leader() {
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                _ = heard.changed() => {}
                _ = releases.changed() => {}
            }
        }
    }

    /// Returns the last index in this node's log, committed or not. On the leader, no other node has applied a later
    /// entry, because replication reads from this log. Raft's metrics may be older: its core can append, commit and
    /// notify the followers before it updates them.
    pub fn written(&self) -> LogIndex {
        LogIndex(self.node.store.stored().last.map_or(0, |last| last.index()))
    }

    /// Waits at most `within` until the changes of entry `index` are readable here. Returns whether they are.
    pub async fn readable(&self, index: LogIndex, within: Duration) -> bool {
        let deadline = Instant::now() + within;
        let mut metrics = self.node.raft.metrics();
        while !self.is_readable(index) {
            let ended = matches!(tokio::time::timeout(APPLY_POLL, metrics.changed()).await, Ok(Err(_)));
            if ended || Instant::now() >= deadline {
                return self.is_readable(index);
            }
        }
        true
    }

    /// Returns whether the changes of entry `index` are readable here.
    pub fn is_readable(&self, index: LogIndex) -> bool {
        self.node.replica.segments().visible() >= Some(index)
    }
}
