//! Cluster and partition gauges, from the replicated state. To bound cardinality, only offsets and replica counts have
//! partition labels.
//!
//! Dashboards sum over all nodes. So, as in Redpanda, only the leader reports the cluster's totals and lagging
//! replicas, while every node reports its own offsets. A node that knows no leader reports the totals too, because
//! otherwise no node would report the unavailable partitions.

use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};

use super::family::{self, Family};
use crate::log::LogStatus;
use crate::state::Machine;

pub(super) fn describe() {
    describe_counter!(
        "redpanda_raft_leadership_changes",
        "Leader changes, reported as the current term of the single Raft group"
    );
    describe_gauge!("katomic_retention_paused", "1 while retention, compaction and expiry are paused");
    describe_gauge!("katomic_dedupe_keys", "Keys that deduplicated topics remember");
    describe_counter!(
        "katomic_dedupe_forgotten_early_total",
        "Deduplication keys forgotten before the end of their window because of the key limit"
    );
}

/// Records the metrics of leadership, retention and deduplication. `machine` is a copy, so this does not block apply.
pub(super) fn record(machine: &Machine, status: &LogStatus) {
    counter!("redpanda_raft_leadership_changes", "redpanda_namespace" => "kafka", "redpanda_topic" => "")
        .absolute(status.term.0);
    gauge!("katomic_retention_paused").set(f64::from(machine.configs().is_retention_paused()));
    gauge!("katomic_dedupe_keys").set(machine.dedupe().len() as f64);
    counter!("katomic_dedupe_forgotten_early_total").absolute(machine.dedupe().forgotten_early());
}

/// Renders the metrics of the cluster, its topics and their partitions.
pub(super) fn page(machine: &Machine, status: &LogStatus) -> String {
    let (topics, partitions) = partitions_page(machine, status);
    let leader = status.leader_there();
    if leader.is_some_and(|leader| leader != status.node_id) {
        return partitions;
    }
    let (topics, count) = topics;
    let sizes = [
        ("redpanda_cluster_brokers", "Nodes of the cluster", status.members.len()),
        ("redpanda_cluster_topics", "Topics in the cluster", topics),
        ("redpanda_cluster_partitions", "Partitions in the cluster", count),
        (
            "redpanda_cluster_unavailable_partitions",
            "Partitions without a leader",
            if leader.is_some() { 0 } else { count },
        ),
    ];
    let sizes = sizes.map(|(name, help, value)| {
        let mut family = Family::gauge(name, help);
        family.add("", value as f64);
        family
    });
    family::page(&sizes) + &partitions
}

/// Renders the replication lag of each peer. `lags` holds node ids and entry counts, and only the leader has any.
pub(super) fn lags_page(lags: &[(u64, u64)]) -> String {
    let mut family =
        Family::gauge("katomic_raft_replication_lag_entries", "Raft entries by which a peer lags the leader");
    for (peer, lag) in lags {
        family.add(&format!("peer=\"{peer}\""), *lag as f64);
    }
    family::page(&[family])
}

/// Renders each peer's replication lag in seconds.
pub(super) fn lag_times_page(lags: &[(u64, Duration)]) -> String {
    let help = "Age of the oldest committed entry that a peer lacks";
    let mut family = Family::gauge("katomic_raft_replication_lag_seconds", help);
    for (peer, lag) in lags {
        family.add(&format!("peer=\"{peer}\""), lag.as_secs_f64());
    }
    family::page(&[family])
}

/// Returns the numbers of topics and partitions, and the rendered per-topic and per-partition families.
fn partitions_page(machine: &Machine, status: &LogStatus) -> ((usize, usize), String) {
    let brokers = status.members.len() as f64;
    // Every node holds every partition, so a lagging node makes all of them under-replicated.
    let lacking = if status.leader == Some(status.node_id) {
        status.members.iter().filter(|member| member.voter && !member.in_sync).count() as f64
    } else {
        0.0
    };
    let mut partitions = Family::gauge("redpanda_kafka_partitions", "Partitions of a topic");
    let mut replicas = Family::gauge("redpanda_kafka_replicas", "Replicas of each partition of a topic");
    let mut under_replicated =
        Family::gauge("redpanda_kafka_under_replicated_replicas", "Replicas of a partition that are out of sync");
    let mut high_watermark = Family::gauge("redpanda_kafka_max_offset", "High watermark");
    let mut last_stable =
        Family::gauge("katomic_partition_last_stable_offset", "Offset below which every transaction has ended");
    let mut log_start = Family::gauge("katomic_partition_log_start_offset", "First offset that can be read");
    let (mut topics, mut count) = (0, 0);
    for topic in machine.topics().iter() {
        topics += 1;
        count += topic.partitions.len();
        let name = &topic.name;
        let labels = format!("redpanda_namespace=\"kafka\",redpanda_topic=\"{name}\"");
        partitions.add(&labels, topic.partitions.len() as f64);
        replicas.add(&labels, brokers);
        for (number, partition) in topic.partitions.iter().enumerate() {
            let labels = format!("{labels},redpanda_partition=\"{number}\"");
            under_replicated.add(&labels, lacking);
            high_watermark.add(&labels, partition.next_offset.0 as f64);
            let labels = format!("topic=\"{name}\",partition=\"{number}\"");
            let of = crate::types::TopicPartition { topic: topic.id, partition: number as i32 };
            last_stable.add(&labels, machine.last_stable_offset(of).unwrap_or(partition.next_offset).0 as f64);
            log_start.add(&labels, partition.log_start_offset.0 as f64);
        }
    }
    let families = [partitions, replicas, under_replicated, high_watermark, last_stable, log_start];
    ((topics, count), family::page(&families))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Member;
    use crate::state::command::{Command, Entry, NewTopic};
    use crate::types::{LogIndex, Term, TopicId};

    /// The page of node 1 of three, of which node 3 is behind, with one topic of two partitions.
    fn page_led_by(leader: Option<u64>, leader_gone: bool) -> String {
        let mut machine = Machine::default();
        let new = NewTopic { id: TopicId([1; 16]), name: "t".into(), partitions: 2, configs: Vec::new() };
        machine.apply(LogIndex(1), Term(1), &Entry { now_ms: 0, command: Command::CreateTopics(vec![new]) });
        let member = |node_id| Member { node_id, voter: true, in_sync: node_id != 3, ..Member::default() };
        let members = (1..=3).map(member).collect();
        page(&machine, &LogStatus { node_id: 1, leader, leader_gone, members, ..LogStatus::default() })
    }

    #[test]
    fn cluster_metrics_summed_over_all_nodes_give_the_cluster_totals() {
        let (leader, follower) = (page_led_by(Some(1), false), page_led_by(Some(2), false));
        for line in [
            "redpanda_cluster_brokers 3",
            "redpanda_cluster_topics 1",
            "redpanda_cluster_partitions 2",
            "redpanda_cluster_unavailable_partitions 0",
        ] {
            assert!(leader.lines().any(|found| found == line), "{line} in\n{leader}");
        }
        assert!(!follower.contains("redpanda_cluster"), "{follower}");
        let labels = "redpanda_namespace=\"kafka\",redpanda_topic=\"t\",redpanda_partition=\"1\"";
        let lacking = |count| format!("redpanda_kafka_under_replicated_replicas{{{labels}}} {count}\n");
        assert!(leader.contains(&lacking(1)) && follower.contains(&lacking(0)), "{leader}{follower}");
        assert!(follower.contains(&format!("redpanda_kafka_max_offset{{{labels}}} 0\n")), "{follower}");
    }

    #[test]
    fn metrics_report_all_partitions_unavailable_without_a_leader() {
        for page in [page_led_by(None, false), page_led_by(Some(2), true)] {
            assert!(page.contains("\nredpanda_cluster_unavailable_partitions 2\n"), "{page}");
        }
    }
}
