//! What the sequencer reads for metrics and the server log, and what it tells the leader between requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cleanup::expiry::budgets::{Pressure, Usage};
use super::groups::timers::ExpiredMember;
use super::outbox::OutboxStats;
use super::transactions::aborts::AbortCause;
use super::transactions::placement::StagingStats;
use super::{Leader, LeaderStats, Role};
use crate::state::Machine;
use crate::types::{Refusal, TopicPartition};

impl Leader {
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

    /// Takes the aborts, each with its transactional id, and the members that expired since the last call.
    pub(crate) fn take_events(&mut self) -> (Vec<(Arc<str>, AbortCause)>, Vec<ExpiredMember>) {
        (self.transactions.take_aborts(), self.groups.take_expired_members())
    }

    /// Returns the use of each budget, and what the budgets have evicted and refused.
    pub(crate) fn budgets(&self, machine: &Machine) -> (Vec<Usage>, Pressure) {
        (self.settings.budgets.usage(machine, self.groups.usage()), self.expiry.pressure)
    }

    /// Returns the partitions that have too many aborted transactions, for the sequencer to update.
    pub(crate) fn crowded(&mut self) -> &mut BTreeSet<TopicPartition> {
        &mut self.transactions.crowded
    }

    /// Gives the next commit of this id in this term the abortable error.
    pub(crate) fn abort_next_commit(&mut self, machine: &Machine, id: &str) -> Result<(), Refusal> {
        let Role::Leading(_) = self.role else { return Err(Refusal::NotLeader) };
        self.transactions.abort_next_commit(machine, id)
    }
}
