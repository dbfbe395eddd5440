//! The log's metrics. Histograms are recorded as events happen, and gauges and counters are set at each scrape.
//!
//! The histogram handles are created once. If the recorder is installed after the log is opened, they record nothing.

use metrics::{Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use super::LogStatus;
use crate::leader::outbox::Fallback;
use crate::leader::{LeaderStats, OutboxStats};
use crate::wal::WalStats;

/// The histograms on the request path.
pub struct LogMetrics {
    /// The time from queueing entries until they are durable, `katomic_raft_append_latency_seconds`.
    pub append_latency: Histogram,
    /// One fdatasync, `katomic_raft_fsync_latency_seconds`.
    fsync_latency: Histogram,
    /// Entries in one append: requests that share an fsync, `katomic_aggregator_batch_requests`.
    pub append_entries: Histogram,
    /// From proposing to appending, `katomic_aggregator_queue_wait_seconds`.
    pub(super) queue_wait: Histogram,
    /// The wait in front of the log, `katomic_admission_wait_seconds`: for small writers, then bulk.
    pub(super) admission_wait: [Histogram; 2],
    /// The time from an EndTxn request to its response, `katomic_txn_commit_latency_seconds`: for commits, then aborts.
    pub end_txn: [Histogram; 2],
}

impl Default for LogMetrics {
    fn default() -> Self {
        Self {
            append_latency: histogram!("katomic_raft_append_latency_seconds"),
            fsync_latency: histogram!("katomic_raft_fsync_latency_seconds"),
            append_entries: histogram!("katomic_aggregator_batch_requests"),
            queue_wait: histogram!("katomic_aggregator_queue_wait_seconds"),
            admission_wait: ["small", "bulk"]
                .map(|class| histogram!("katomic_admission_wait_seconds", "class" => class)),
            end_txn: ["committed", "aborted"]
                .map(|result| histogram!("katomic_txn_commit_latency_seconds", "result" => result)),
        }
    }
}

impl LogMetrics {
    /// Publishes the gauges and counters. Also records the fsyncs between `wal`'s previous and current counters.
    pub fn publish(&self, status: &LogStatus, stats: &LeaderStats, wal: (&WalStats, &WalStats), now_mono_ms: u64) {
        self.publish_fsyncs(wal.0, wal.1);
        let index = |index: Option<crate::types::LogIndex>| index.map_or(0.0, |index| index.0 as f64);
        gauge!("katomic_raft_term").set(status.term.0 as f64);
        gauge!("katomic_raft_is_leader").set(f64::from(u8::from(status.leader == Some(status.node_id))));
        gauge!("katomic_raft_commit_index").set(index(status.committed));
        gauge!("katomic_raft_applied_index").set(index(status.applied));
        gauge!("katomic_raft_log_size_bytes").set(wal.1.files_bytes as f64);
        for (result, count) in [
            ("committed", stats.committed),
            ("aborted", stats.aborted),
            ("timed_out", stats.timed_out),
            ("fenced", stats.fenced),
        ] {
            counter!("katomic_txn_total", "result" => result).absolute(count);
        }
        counter!("katomic_txn_raft_entries_total").absolute(stats.raft_entries);
        counter!("katomic_dedupe_duplicates_total").absolute(stats.duplicates);
        gauge!("katomic_txn_open").set(stats.open as f64);
        gauge!("katomic_txn_buffered_bytes").set(stats.staged_bytes as f64);
        let oldest_ms = stats.oldest_open_mono_ms.map_or(0, |opened| now_mono_ms.saturating_sub(opened));
        gauge!("katomic_txn_oldest_open_seconds").set(oldest_ms as f64 / 1000.0);
    }

    /// Publishes the counters of outbox workers.
    pub fn publish_outbox(stats: &OutboxStats) {
        counter!("katomic_outbox_fused_commits_total").absolute(stats.committed);
        counter!("katomic_outbox_flushes_total").absolute(stats.flushes);
        counter!("katomic_outbox_evictions_total").absolute(stats.evictions);
        counter!("katomic_outbox_dropped_batches_total").absolute(stats.dropped_batches);
        for (reason, count) in Fallback::ALL.iter().zip(stats.fallbacks) {
            counter!("katomic_outbox_fallbacks_total", "reason" => reason.name()).absolute(count);
        }
        gauge!("katomic_outbox_armed_workers").set(stats.armed as f64);
        gauge!("katomic_outbox_staged_bytes").set(stats.staged_bytes as f64);
    }

    /// Records the fsyncs since the last scrape. The WAL keeps only their count, sum and maximum, so all but the
    /// slowest are recorded at their mean. Count, sum and maximum are exact, and the quantiles are estimates.
    fn publish_fsyncs(&self, before: &WalStats, now: &WalStats) {
        let count = now.syncs.saturating_sub(before.syncs);
        if count == 0 {
            return;
        }
        let sum = now.sync_ns.saturating_sub(before.sync_ns);
        let slowest = now.sync_ns_max.min(sum);
        self.fsync_latency.record(slowest as f64 / 1e9);
        if count > 1 {
            let mean = (sum - slowest) as f64 / (count - 1) as f64;
            self.fsync_latency.record_many(mean / 1e9, usize::try_from(count - 1).unwrap_or(usize::MAX));
        }
    }
}

/// Registers the help texts of the metrics of Raft, transactions and outbox workers.
pub(crate) fn describe_metrics() {
    super::fitness::describe_metrics();
    describe_histogram!("katomic_admission_wait_seconds", Unit::Seconds, "Time a write waited for its turn, by class");
    describe_gauge!("katomic_admission_window_bytes", Unit::Bytes, "Bulk in flight at which further bulk waits");
    describe_gauge!("katomic_admission_queued_bytes", Unit::Bytes, "Writes that wait for their turn at the log");
    describe_gauge!("katomic_aggregator_queue_depth", "Raft proposals in flight");
    describe_gauge!(
        "katomic_raft_snapshot_last_success_timestamp_seconds",
        Unit::Seconds,
        "Unix time of this node's last checkpoint, or of its start if it has written none since"
    );
    describe_gauge!("katomic_raft_snapshot_size_bytes", Unit::Bytes, "State machine bytes in the last checkpoint");
    describe_histogram!(
        "katomic_aggregator_batch_requests",
        "Entries per append to the Raft log, which share one fdatasync"
    );
    describe_counter!("katomic_txn_total", "Transactions that ended, by result");
    describe_histogram!(
        "katomic_txn_commit_latency_seconds",
        Unit::Seconds,
        "Time from an EndTxn request to its response, by result"
    );
    describe_gauge!("katomic_txn_open", "Open transactions");
    describe_gauge!("katomic_txn_oldest_open_seconds", Unit::Seconds, "Age of the oldest open transaction");
    describe_gauge!("katomic_txn_buffered_bytes", Unit::Bytes, "Record bytes staged by open transactions");
    describe_counter!("katomic_txn_raft_entries_total", "Transaction begin, step and commit entries applied");
    describe_histogram!("katomic_aggregator_queue_wait_seconds", Unit::Seconds, "Time from Raft proposal to append");
    describe_counter!("katomic_outbox_fused_commits_total", "Atomic commits of a fused worker's records and offsets");
    describe_counter!("katomic_outbox_flushes_total", "Writes of a fused worker's records without an offset commit");
    describe_counter!("katomic_outbox_evictions_total", "Fused workers' offset commits refused with UNKNOWN_MEMBER_ID");
    describe_counter!("katomic_outbox_dropped_batches_total", "Dropped batches that a fused worker must produce again");
    describe_counter!(
        "katomic_outbox_fallbacks_total",
        "Produce requests of outbox workers that fell back from fused mode to ordinary writes, by reason"
    );
    describe_gauge!("katomic_outbox_armed_workers", "Outbox workers whose records and offsets commit atomically");
    describe_gauge!("katomic_outbox_staged_bytes", Unit::Bytes, "Fused workers' record bytes awaiting a commit");
    describe_counter!("katomic_dedupe_duplicates_total", "Duplicate records dropped from deduplicated topics");
    describe_gauge!("katomic_raft_log_size_bytes", Unit::Bytes, "Size of the Raft log's files on this node");
    describe_gauge!(
        "katomic_longest_step_seconds",
        Unit::Seconds,
        "Longest step that held all writes in the last one to two minutes, by step: decide or apply"
    );
    describe_gauge!("katomic_raft_term", "Current Raft term");
    describe_gauge!("katomic_raft_commit_index", "Index of the last committed Raft entry");
    describe_gauge!("katomic_raft_applied_index", "Index of the last Raft entry that this node applied");
    describe_histogram!("katomic_raft_append_latency_seconds", Unit::Seconds, "Time to make a Raft append durable");
    describe_histogram!("katomic_raft_fsync_latency_seconds", Unit::Seconds, "Duration of a Raft log fdatasync");
    describe_gauge!("katomic_feature_level", "Feature level of the cluster, as this node has applied it");
    describe_gauge!("katomic_feature_level_supported", "Highest feature level that this node's build reads");
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;
    use crate::types::{LogIndex, Term};

    #[test]
    fn a_metrics_scrape_adds_recent_fsyncs_to_the_latency_sum_and_count() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let text = metrics::with_local_recorder(&recorder, || {
            let meters = LogMetrics::default();
            let status = LogStatus {
                node_id: 1,
                term: Term(4),
                leader: Some(1),
                applied: Some(LogIndex(9)),
                ..LogStatus::default()
            };
            let before = WalStats { syncs: 10, sync_ns: 1_000_000_000, ..WalStats::default() };
            let now = WalStats { syncs: 13, sync_ns: 2_000_000_000, sync_ns_max: 500_000_000, ..WalStats::default() };
            let stats = LeaderStats { committed: 7, oldest_open_mono_ms: Some(1_000), ..LeaderStats::default() };
            meters.publish(&status, &stats, (&before, &now), 3_500);
            meters.publish(&status, &stats, (&now, &now), 3_500);
            let fallbacks = [0, 3, 0, 0, 0, 0];
            LogMetrics::publish_outbox(&OutboxStats { committed: 5, flushes: 2, fallbacks, ..OutboxStats::default() });
            recorder.handle().render()
        });
        let expect = [
            "katomic_raft_fsync_latency_seconds_count 3",
            "katomic_raft_fsync_latency_seconds_sum 1",
            "katomic_raft_term 4",
            "katomic_raft_is_leader 1",
            "katomic_raft_applied_index 9",
            "katomic_txn_total{result=\"committed\"} 7",
            "katomic_txn_oldest_open_seconds 2.5",
            "katomic_outbox_fused_commits_total 5",
            "katomic_outbox_flushes_total 2",
            "katomic_outbox_fallbacks_total{reason=\"ambiguous\"} 3",
        ];
        for line in expect {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }
}
