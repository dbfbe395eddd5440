//! Read-only queries of the leader between two events. They do not confirm that this node is still the leader.

use super::Sequencer;
use super::in_flight::WriteLatency;
use crate::leader::cleanup::expiry::budgets::{Pressure, Usage};
use crate::leader::queues::Queues;
use crate::leader::request::{Client, ListedGroup, MemberRef};
use crate::leader::{GroupCounts, LeaderStats, LoggedReason, OutboxStats, RetentionLimits};
use crate::log::raft::commits::history::CommitHistory;
use crate::state::Machine;

impl Sequencer {
    /// Returns the count and total latency of this node's finished proposals.
    pub(crate) fn write_latency(&self) -> WriteLatency {
        self.in_flight.write_latency()
    }

    /// Returns the commits of the last minutes, under this and other leaders.
    pub(in crate::log) fn commit_history(&self) -> &CommitHistory {
        &self.in_flight.history
    }

    /// Returns the default retention limits for topics that set none.
    pub fn kept(&self) -> RetentionLimits {
        self.state.lock().leader.kept()
    }

    pub(in crate::log) fn logged_reason(&self, transactional_id: &str) -> Option<LoggedReason> {
        self.state.lock().leader.staging_handler().logged_reason(transactional_id)
    }

    pub(in crate::log) fn budgets(&self) -> (Vec<Usage>, Pressure) {
        self.state.lock().leader.budgets(&self.replica.read())
    }

    /// Returns the leader's counters.
    pub fn stats(&self) -> LeaderStats {
        self.state.lock().leader.stats()
    }

    /// Returns the leader's counters for outbox workers.
    pub fn outbox_stats(&self) -> OutboxStats {
        self.state.lock().leader.outbox_stats()
    }

    /// Returns the client behind a group member, if this node is the leader and the member exists.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.state.lock().leader.client_of(member)
    }

    /// Reads what the leader knows of share groups. `look` must be short.
    pub(in crate::log) fn read_queues<T>(&self, look: impl FnOnce(&Queues, &Machine) -> T) -> T {
        look(&self.state.lock().leader.queues, &self.replica.read())
    }

    /// Returns this node's `message.max.bytes`.
    pub(in crate::log) fn message_max_bytes(&self) -> u32 {
        self.state.lock().leader.settings.message_max_bytes
    }

    /// Returns the counts of each group that the leader knows.
    pub fn group_counts(&self) -> Vec<GroupCounts> {
        self.groups().into_iter().flatten().map(|(_, counts)| counts).collect()
    }

    /// Returns the groups of all kinds, ordered by id. Returns `None` if a term ended meanwhile.
    pub(in crate::log) fn list_groups(&self) -> Option<Vec<ListedGroup>> {
        let mut groups = self.read_queues(Queues::list);
        groups.extend(self.groups()?.into_iter().map(|(listed, _)| listed));
        groups.sort_by(|one, other| one.id.cmp(&other.id));
        Some(groups)
    }

    /// Returns for how long the leader's mutex has been held since the start.
    pub(in crate::log) fn lock_held(&self) -> std::time::Duration {
        self.state.held()
    }

    /// Reads the groups of one term page by page, and lets requests pass in between.
    fn groups(&self) -> Option<Vec<(ListedGroup, GroupCounts)>> {
        let (mut groups, mut first_term) = (Vec::<(ListedGroup, GroupCounts)>::new(), None);
        loop {
            let state = self.state.lock();
            let (term, page) = (state.term?, state.leader.groups.page_after(groups.last().map(|it| it.0.id.clone())));
            state.unlock_fair();
            if *first_term.get_or_insert(term) != term {
                return None;
            }
            if page.is_empty() {
                return Some(groups);
            }
            groups.extend(page);
        }
    }
}
