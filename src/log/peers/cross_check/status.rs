//! Exposes the results of the replica checks in the health endpoint and in metrics.

use metrics::{Unit, describe_counter, describe_gauge};

use super::CrossCheck;
use crate::log::cluster_clock::{ClusterClock, SKEW_MAX_MS, offset};

/// The number of members with each problem, as this node sees them.
#[derive(Debug, Default)]
pub(in crate::log) struct Findings {
    pub recovering: usize,
    pub different: usize,
    pub wrong_clocks: usize,
}

impl CrossCheck {
    /// Returns how many peers had this node's log hash in the last round.
    pub(crate) fn verified_replicas(&self) -> usize {
        self.state.lock().same_as.len()
    }

    pub(in crate::log) fn publish_metrics(&self, clock: &ClusterClock) {
        let (findings, losses) = (self.findings(), self.state.lock().losses);
        metrics::counter!("katomic_raft_log_losses_total").absolute(losses);
        metrics::gauge!("katomic_raft_replicas_recovering").set(findings.recovering as f64);
        metrics::gauge!("katomic_raft_replicas_different").set(findings.different as f64);
        metrics::gauge!("katomic_raft_replicas_verified").set(self.verified_replicas() as f64);
        metrics::gauge!("katomic_clock_skew_seconds").set(clock.skew_ms() as f64 / 1000.0);
    }

    pub(in crate::log) fn findings(&self) -> Findings {
        let Some(local) = self.local.get() else { return Findings::default() };
        let (last, in_use) = (super::last(local), offset(self.now()));
        let own_clock_is_wrong = local.sequencer.clock().skew_ms() != 0;
        let state = self.state.lock();
        let peers = || state.peers.values();
        let wrong_clocks = peers().filter(|peer| peer.clock_offset_ms.abs_diff(in_use) > SKEW_MAX_MS).count();
        Findings {
            recovering: usize::from(state.lost > last) + peers().filter(|peer| peer.report.is_recovering).count(),
            different: peers().filter(|peer| peer.differs).count(),
            wrong_clocks: usize::from(own_clock_is_wrong) + wrong_clocks,
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_raft_log_losses_total", "Times this node found that it had lost acknowledged entries");
    describe_gauge!("katomic_raft_replicas_recovering", "Nodes that lost Raft entries and have not yet recovered them");
    describe_gauge!("katomic_raft_replicas_different", "Peers whose committed log differs from this node's");
    describe_gauge!("katomic_raft_replicas_verified", "Peers whose log hash matched this node's at the last check");
    describe_gauge!("katomic_clock_skew_seconds", Unit::Seconds, "System clock minus cluster time; 0 if tolerable");
}
