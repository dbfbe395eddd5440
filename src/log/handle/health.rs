//! The methods of [`Log`] that collect health and metrics from its parts.

use std::time::{Duration, UNIX_EPOCH};

use metrics::gauge;

use crate::log::cluster::commit_samples;
use crate::log::cluster::probe::{self, Reached};
use crate::log::fitness::Cause;
use crate::log::metrics::LogMetrics;
use crate::log::peers::cross_check::status::Findings;
use crate::log::peers::store_report::StoreReport;
use crate::log::raft::commits::history::{KEPT_MS, Sample};
use crate::log::{Log, archive, clock, peers, sequencer};

impl Log {
    /// Returns how full this node's disk is.
    pub(crate) fn disk_status(&self) -> sequencer::DiskStatus {
        self.node.sequencer.disk_status()
    }

    /// Returns why this node is unfit, if it is.
    pub(crate) fn unfit(&self) -> Option<Cause> {
        self.node.peers.fitness().own().unfit
    }

    /// Returns the connections that wrote in the last seconds, if this node is the leader.
    pub(crate) fn writers(&self) -> Option<Vec<sequencer::WriterLoad>> {
        self.serving().map(|_| self.node.sequencer.writers().0)
    }

    /// Returns why the transactions of this id are logged, if its last commit under this leader was.
    pub(crate) fn logged_reason(&self, transactional_id: &str) -> Option<crate::leader::LoggedReason> {
        self.node.sequencer.logged_reason(transactional_id)
    }

    /// Gives the next commit of this id the abortable error.
    pub(crate) fn abort_next_commit(&self, transactional_id: &str) -> Result<(), crate::types::Refusal> {
        self.node.sequencer.abort_next_commit(transactional_id)
    }

    /// Asks the selected members at once, and waits for each at most `within`. The result includes this node.
    pub(crate) async fn probe(&self, selected: impl Fn(u64) -> bool, within: Duration) -> (Reached, StoreReport) {
        probe::ask_members(&self.node.peers, self.disk_status(), selected, within).await
    }

    /// Samples this node's commits and copies the other nodes' samples, until the future is dropped.
    pub(crate) async fn sample_commits(&self) {
        let history = self.node.sequencer.commit_history();
        let status = || self.status();
        tokio::join!(commit_samples::close(history, status), commit_samples::copy(&self.node.peers, history, status));
    }

    /// Returns the samples of the last ten minutes, of all leaders.
    pub(crate) fn commit_samples(&self, now_mono_ms: u64) -> Vec<Sample> {
        self.node.sequencer.commit_history().recent(now_mono_ms, KEPT_MS)
    }

    /// Returns the reasons why the replica checks consider the cluster unhealthy.
    pub(crate) fn replica_problems(&self) -> Vec<&'static str> {
        let Findings { recovering, different, wrong_clocks } = self.node.peers.cross_check().findings();
        let reasons =
            [(recovering, "replica_lost_entries"), (different, "replicas_differ"), (wrong_clocks, "clock_skew")];
        reasons.into_iter().filter(|(count, _)| *count > 0).map(|(_, reason)| reason).collect()
    }

    /// Returns for how long the sequencer's lock has been held since the start.
    pub(crate) fn lock_held(&self) -> Duration {
        self.node.sequencer.lock_held()
    }

    /// Publishes this module's gauges and counters. `admin` calls it at each scrape.
    pub fn publish_metrics(&self) {
        let now = self.node.store.wal().stats();
        let mut scraped = self.node.scraped.lock();
        let stats = self.leader_stats();
        self.node.meters.publish(&self.status(), &stats, (&scraped, &now), clock::now().mono_ms);
        *scraped = now;
        let levels = self.feature_levels();
        gauge!("katomic_feature_level").set(levels.current.0);
        gauge!("katomic_feature_level_supported").set(levels.supported.0);
        gauge!("katomic_txn_stuck_producers").set(self.stuck_producers().len() as f64);
        self.node.sequencer.publish_staging_metrics();
        crate::log::cleanup::budgets::publish_metrics(&self.node.sequencer);
        gauge!("katomic_longest_step_seconds", "step" => "decide").set(self.node.sequencer.longest_event.seconds());
        gauge!("katomic_longest_step_seconds", "step" => "apply").set(self.node.replica.longest_apply.seconds());
        LogMetrics::publish_outbox(&self.node.sequencer.outbox_stats());
        gauge!("katomic_aggregator_queue_depth").set(self.node.sequencer.proposals() as f64);
        let (writers, window_bytes) = self.node.sequencer.writers();
        gauge!("katomic_admission_window_bytes").set(window_bytes as f64);
        gauge!("katomic_admission_queued_bytes").set(writers.iter().map(|it| it.queued_bytes).sum::<u64>() as f64);
        let written = self.node.checkpoints.written();
        let at = written.at.duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
        gauge!("katomic_raft_snapshot_last_success_timestamp_seconds").set(at);
        gauge!("katomic_raft_snapshot_size_bytes").set(written.state_bytes as f64);
        self.node.peers.catch_up().publish_metrics();
        self.egress().report().publish_metrics();
        self.node.peers.cross_check().publish_metrics(self.node.sequencer.clock());
        gauge!("katomic_segments_damaged").set(self.damaged_segments() as f64);
        self.node.replica.segments().publish_damage_metrics();
    }
}

/// Registers the help texts of all metrics of the log.
pub(crate) fn describe_metrics() {
    archive::describe_metrics();
    crate::egress::describe_metrics();
    crate::log::cleanup::budgets::describe_metrics();
    peers::catch_up::describe_metrics();
    peers::cross_check::status::describe_metrics();
    peers::describe_metrics();
    peers::repair::describe_metrics();
    sequencer::aborts::describe_metrics();
    crate::log::metrics::describe_metrics();
}
