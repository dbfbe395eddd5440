//! What the sequencer reads for metrics and the server log, and what it tells the leader between requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cleanup::expiry::budgets::{Pressure, Usage};
use super::groups::timers::ExpiredMember;
use super::outbox::OutboxStats;
use super::transactions::aborts::AbortCause;
use super::transactions::logged::LoggedReason;
use super::transactions::placement::StagingStats;
use super::{Action, Cover, EventContext, Exposure, GroupCounts, Leader, LeaderStats, Role, StandbyChange};
use crate::state::Machine;
use crate::types::{Now, Refusal, TopicPartition};

impl Leader {
    /// Returns the metric values of every group that has members or a generation.
    pub fn group_counts(&self) -> impl Iterator<Item = GroupCounts> {
        let of = |id: &Arc<str>, members, generation| GroupCounts { id: Arc::clone(id), members, generation };
        let classic = self.groups.iter().map(move |group| of(group.id(), group.member_count(), group.generation()));
        let consumers = self.groups.consumers();
        classic.chain(consumers.map(move |group| of(&group.id, group.members.len(), group.assignment_epoch)))
    }

    /// Returns counters and gauges for metrics.
    pub fn stats(&self) -> LeaderStats {
        let usage = self.transactions.usage();
        LeaderStats {
            open: self.transactions.open() as u64,
            staged_bytes: (usage.memory_bytes + usage.logged_bytes) as u64,
            oldest_open_mono_ms: self.transactions.oldest_opened_ms(),
            ..self.stats
        }
    }

    /// Returns counters and gauges for metrics.
    pub fn outbox_stats(&self) -> OutboxStats {
        self.outbox.stats()
    }

    /// Returns counts for metrics.
    pub(crate) fn staging_stats(&self) -> StagingStats {
        self.transactions.staging_stats()
    }

    /// Returns why the last commit of this id in this term was logged, if it was.
    pub(crate) fn logged_reason(&self, id: &str) -> Option<LoggedReason> {
        self.transactions.logged_reason(id)
    }

    /// Takes the aborts, each with its transactional id, and the members that expired since the last call.
    pub(crate) fn take_events(&mut self) -> (Vec<(Arc<str>, AbortCause)>, Vec<ExpiredMember>) {
        (self.transactions.take_aborts(), self.groups.take_expired_members())
    }

    /// Returns the use of each budget, and what the budgets have evicted and refused.
    pub(crate) fn budgets(&self, machine: &Machine) -> (Vec<Usage>, Pressure) {
        (self.transactions.staging.budgets.usage(machine, self.groups.usage()), self.expiry.pressure)
    }

    /// Returns the partitions that have too many aborted transactions, for the sequencer to update.
    pub(crate) fn crowded(&mut self) -> &mut BTreeSet<TopicPartition> {
        &mut self.transactions.crowded
    }

    /// Returns the changes for the standby, for the sequencer to take. Returns `None` unless this term has a standby.
    pub(crate) fn standby_changes(&mut self) -> Option<&mut Vec<StandbyChange>> {
        self.transactions.standby_changes()
    }

    /// Sends the responses that waited until a majority held the standby's messages up to `number`.
    pub(crate) fn standby_held(&mut self, machine: &Machine, now: Now, number: u64) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.transaction_handler().standby_held(&mut cx, number);
        cx.out
    }

    /// Tells the leader how many voters hold its standby. Call it when a term has started, and periodically.
    pub(crate) fn follow_cover(&mut self, machine: &Machine, now: Now, cover: Cover) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.stage_handler().follow_cover(&mut cx, cover);
        cx.out
    }

    /// Returns what a crash of this leader would do to its transactions.
    pub(crate) fn exposure(&self) -> Exposure {
        self.transactions.exposure()
    }

    /// Gives the next commit of this id in this term the abortable error.
    pub(crate) fn abort_next_commit(&mut self, machine: &Machine, id: &str) -> Result<(), Refusal> {
        let Role::Leading(_) = self.role else { return Err(Refusal::NotLeader) };
        self.transactions.abort_next_commit(machine, id)
    }
}
