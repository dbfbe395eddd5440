//! The methods of [`Log`] that say which nodes may serve clients.

use std::sync::Arc;

use crate::egress::Egress;
use crate::log::{Log, Member};
use crate::os::Instant;
use crate::types::{LogIndex, Term};

impl Log {
    /// Returns this node's outgoing link, which Raft and the clients share.
    pub(crate) fn egress(&self) -> &Arc<Egress> {
        &self.node.peers.egress
    }

    /// Returns whether this node follows a leader, and shows what was committed 2 s ago.
    pub(crate) fn is_fresh(&self) -> bool {
        let visible = self.node.replica.segments().visible();
        visible.is_some_and(|visible| self.node.peers.freshness.is_fresh(visible, Instant::now()))
    }

    /// Returns whether this node serves no moved consumers, because it is about to be restarted or is unfit.
    pub(crate) fn declines_moved_readers(&self) -> bool {
        let sequencer = &self.node.sequencer;
        sequencer.maintenance() == Some(self.node.me.node_id) || sequencer.fitness.own().unfit.is_some()
    }

    /// Returns a receiver that wakes when the clients' connections are to be closed.
    pub(crate) fn client_releases(&self) -> tokio::sync::watch::Receiver<()> {
        self.node.sequencer.fitness.releases.subscribe()
    }

    /// Returns whether this node sends its clients away, because it has had no leader for longer than an election.
    pub(crate) fn lacks_leader(&self) -> bool {
        self.node.sequencer.fitness.releases.lacks_leader()
    }

    /// Returns the term in which another node leads, or in which this one [lacks a leader](Self::lacks_leader). Returns
    /// None during an election.
    pub(crate) fn followed_term(&self) -> Option<Term> {
        let (leader, term) = self.node.sequencer.leader_and_term();
        ((leader != Some(self.node.me.node_id) && self.is_led()) || self.lacks_leader()).then_some(term)
    }

    /// Returns the followers to which this leader may send consumers.
    pub(crate) fn fresh_followers(&self) -> Vec<u64> {
        let (freshness, now) = (&self.node.peers.freshness, Instant::now());
        let is_fresh = |it: &Member| it.matched.is_some_and(|index| freshness.takes_readers(it.node_id, index, now));
        let is_fit = |it: &Member| self.node.sequencer.fitness.reported(it.node_id).is_none_or(|it| it.unfit.is_none());
        let members = self.status().members;
        members.iter().filter(|it| it.voter && it.in_sync && is_fresh(it) && is_fit(it)).map(|it| it.node_id).collect()
    }

    /// Returns the last index that a consumer can have read from a follower of this leader.
    pub(crate) fn announced(&self) -> LogIndex {
        self.node.peers.freshness.announced()
    }
}
