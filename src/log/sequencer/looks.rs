//! What others read of the leader between two events. Nothing is decided here, and nothing confirms that it still leads.

use super::Sequencer;
use crate::leader::request::{Client, MemberRef};
use crate::leader::{GroupCounts, Kept, LeaderStats, OutboxStats};

impl Sequencer {
    /// What this node keeps of topics of which nobody says.
    pub fn kept(&self) -> Kept {
        self.state.lock().leader.kept()
    }

    /// The leader's counts.
    pub fn stats(&self) -> LeaderStats {
        self.state.lock().leader.stats()
    }

    /// The leader's counts of outbox workers.
    pub fn outbox_stats(&self) -> OutboxStats {
        self.state.lock().leader.outbox_stats()
    }

    /// Whose member that is, if this node leads and it is one.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.state.lock().leader.client_of(member)
    }

    /// The leader's groups.
    pub fn group_counts(&self) -> Vec<GroupCounts> {
        self.state.lock().leader.group_counts().collect()
    }
}
