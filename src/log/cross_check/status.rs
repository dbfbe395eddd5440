//! Exposes the results of the replica checks in the health endpoint and in metrics.

use metrics::{Unit, describe_counter, describe_gauge};

use crate::log::Log;
use crate::log::cluster_clock::{SKEW_MAX_MS, offset};
use crate::types::Now;

/// The number of members with each problem, as this node sees them.
#[derive(Debug, Default)]
struct Findings {
    recovering: usize,
    different: usize,
    wrong_clocks: usize,
}

impl Log {
    /// Returns the reasons why the replica checks consider the cluster unhealthy.
    pub(crate) fn replica_problems(&self) -> Vec<&'static str> {
        let Findings { recovering, different, wrong_clocks } = self.findings();
        let reasons =
            [(recovering, "replica_lost_entries"), (different, "replicas_differ"), (wrong_clocks, "clock_skew")];
        reasons.into_iter().filter(|(count, _)| *count > 0).map(|(_, reason)| reason).collect()
    }

    /// Returns how many peers had this node's log hash in the last round.
    pub(crate) fn verified_replicas(&self) -> usize {
        self.node.peers.cross_check().state.lock().same_as.len()
    }

    /// Returns the wall time that this node uses for decisions.
    pub(crate) fn now(&self) -> Now {
        self.node.sequencer.clock().now()
    }

    pub(in crate::log) fn publish_cross_check_metrics(&self) {
        let (findings, losses) = (self.findings(), self.node.peers.cross_check().state.lock().losses);
        metrics::counter!("katomic_raft_log_losses_total").absolute(losses);
        metrics::gauge!("katomic_raft_replicas_recovering").set(findings.recovering as f64);
        metrics::gauge!("katomic_raft_replicas_different").set(findings.different as f64);
        metrics::gauge!("katomic_raft_replicas_verified").set(self.verified_replicas() as f64);
        metrics::gauge!("katomic_clock_skew_seconds").set(self.node.sequencer.clock().skew_ms() as f64 / 1000.0);
    }

    fn findings(&self) -> Findings {
        let check = self.node.peers.cross_check();
        let Some(local) = check.local.get() else { return Findings::default() };
        let (last, in_use) = (super::last(local), offset(self.now()));
        let own_clock_is_wrong = self.node.sequencer.clock().skew_ms() != 0;
        let state = check.state.lock();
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
