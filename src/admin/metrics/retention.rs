//! Retention window metrics: how long a group's unconsumed records will still be kept. Only the leader reports them.
//!
//! The value is `+Inf` if there is no unconsumed record or no limit. A series therefore exists as long as its offset
//! does, and a minimum over several series is correct.

use std::collections::{BTreeMap, BTreeSet};

use super::family::{self, Family, escaped};
use super::groups::{Reported, SERIES_MAX};
use crate::leader::cleanup::retention_window::{Found, Only, Window};
use crate::log::Log;

/// (name, HELP) of the families by group, topic and partition.
const BY_PARTITION: [(&str, &str); 3] = [
    ("katomic_group_retention_seconds", "Minimum time until a group's oldest unconsumed record expires; +Inf: never"),
    ("katomic_group_retention_bytes", "Minimum bytes to produce until an unconsumed record is deleted; +Inf: never"),
    ("katomic_group_lost_records", "Records of a partition deleted before the group committed past them"),
];

/// (name, HELP) of those by group.
const BY_GROUP: [(&str, &str); 4] = [
    ("katomic_group_retention_min_seconds", "A group's lowest katomic_group_retention_seconds"),
    ("katomic_group_retention_min_bytes", "A group's lowest katomic_group_retention_bytes"),
    (
        "katomic_group_retention_min_ratio",
        "Lowest fraction of retention.ms or retention.bytes left before a group loses records",
    ),
    (
        "katomic_group_retention_lost_records",
        "Records deleted before the group committed past them, summed over its partitions",
    ),
];

/// Renders the families on the leader, and nothing on other nodes.
pub(super) fn page(log: &Log, reported: &Reported<'_>) -> String {
    let (machine, mut detailed, mut room) = (&reported.machine, reported.detailed.clone(), SERIES_MAX);
    let mut shared: Vec<_> = machine.share_groups().iter().collect();
    shared.sort_by_cached_key(|(id, _)| !log.read_queues(|queues, _| queues.has_members(id)));
    let fitting = shared.into_iter().filter(|it| room.checked_sub(it.1.queues.len()).map(|left| room = left).is_some());
    detailed.extend(fitting.map(|(id, _)| &**id));
    let mut families = Families::new(detailed);
    match log.windows(machine, &Only::default(), |found| families.add(&found)) {
        Some(_) => families.page(),
        None => String::new(),
    }
}

/// The minimum values over one group's partitions, and the sum of its lost records.
struct Least {
    seconds: f64,
    bytes: f64,
    ratio: f64,
    lost: i64,
}

struct Families<'a> {
    /// The groups with a series for each partition.
    detailed: BTreeSet<&'a str>,
    by_partition: [Family; 3],
    by_group: BTreeMap<&'a str, Least>,
}

impl<'a> Families<'a> {
    fn new(detailed: BTreeSet<&'a str>) -> Self {
        let by_partition = BY_PARTITION.map(|(name, help)| Family::gauge(name, help));
        Self { detailed, by_partition, by_group: BTreeMap::new() }
    }

    fn add(&mut self, found: &Found<'a>) {
        let Window { lost_records: lost, left_ms, left_bytes, .. } = found.window;
        let seconds = left_ms.map_or(f64::INFINITY, |left| left as f64 / 1000.0);
        let bytes = left_bytes.map_or(f64::INFINITY, |left| left as f64);
        let none = || Least { seconds: f64::INFINITY, bytes: f64::INFINITY, ratio: f64::INFINITY, lost: 0 };
        let least = self.by_group.entry(found.group).or_insert_with(none);
        least.seconds = least.seconds.min(seconds);
        least.bytes = least.bytes.min(bytes);
        least.ratio = least.ratio.min(found.window.left_ratio().unwrap_or(f64::INFINITY));
        least.lost += lost;
        if self.detailed.contains(found.group) {
            let (group, topic, partition) = (escaped(found.group), &found.topic.name, found.partition);
            let labels = format!("group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"");
            for (family, value) in self.by_partition.iter_mut().zip([seconds, bytes, lost as f64]) {
                family.add(&labels, value);
            }
        }
    }

    fn page(&self) -> String {
        let mut by_group = BY_GROUP.map(|(name, help)| Family::gauge(name, help));
        for (group, least) in &self.by_group {
            let labels = format!("group=\"{}\"", escaped(group));
            let values = [least.seconds, least.bytes, least.ratio, least.lost as f64];
            for (family, value) in by_group.iter_mut().zip(values) {
                family.add(&labels, value);
            }
        }
        family::page(&self.by_partition) + &family::page(&by_group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::RetentionLimits;
    use crate::leader::cleanup::retention_window::each;
    use crate::state::Machine;
    use crate::state::command::{Batch, Command, Entry, GroupOffsets, NewTopic, OffsetWrite, Trim};
    use crate::types::record_batch::sample;
    use crate::types::{LogIndex, Offset, PartitionFacts, SegmentFacts, Term, TopicId, TopicPartition};

    /// One topic of two partitions, kept 100 s and 1,000 bytes, of which the second starts at 10; both end at 20.
    fn scrape(detailed: bool) -> String {
        let id = TopicId([1; 16]);
        let at = |partition| TopicPartition { topic: id, partition };
        let configs = [("retention.ms", "100000"), ("retention.bytes", "1000")];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let new = NewTopic { id, name: "t".into(), partitions: 2, configs };
        let records = |of| Batch::new(of, &sample::batch((-1, -1), -1, 20, false, b"x"));
        let write = |(partition, offset)| OffsetWrite {
            of: at(partition),
            offset: Offset(offset),
            leader_epoch: -1,
            metadata: String::new(),
        };
        let commit = |group: &str, offsets: &[(i32, i64)]| {
            let offsets = offsets.iter().copied().map(write).collect();
            Command::OffsetCommit(GroupOffsets { group: group.into(), offsets })
        };
        let commands = [
            Command::CreateTopics(vec![new]),
            Command::Produce(vec![records(at(0)), records(at(1))]),
            Command::TrimPartitions(vec![Trim { of: at(1), to: Offset(10) }]),
            commit("g", &[(0, 15), (1, 20)]),
            commit("lost", &[(0, 3), (1, 4)]),
            commit("a \"b\\c\"", &[(0, 20)]),
        ];
        let mut machine = Machine::default();
        for (command, index) in commands.into_iter().zip(1..) {
            machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command });
        }
        let one = |base, bytes, greatest_ms| SegmentFacts {
            base: Offset(base),
            next: Offset(base + 10),
            bytes,
            greatest_ms,
            ..SegmentFacts::default()
        };
        let facts = |of, offsets: &[Offset]| {
            let segments = vec![one(0, 700, 10_000), one(10, 400, 50_500)];
            Some((PartitionFacts { of, segments, compacting: false }, vec![None; offsets.len()]))
        };
        let mut families = Families::new(if detailed { ["g", "lost"].into() } else { [].into() });
        each((&machine, RetentionLimits::ALL), 60_000, &Only::default(), &facts, |found| families.add(&found));
        families.page()
    }

    #[test]
    fn retention_metrics_have_a_series_per_committed_offset_and_a_minimum_per_group() {
        let page = scrape(true);
        let lines = [
            "katomic_group_retention_seconds{group=\"g\",topic=\"t\",partition=\"0\"} 90.5",
            "katomic_group_retention_seconds{group=\"g\",topic=\"t\",partition=\"1\"} +Inf",
            "katomic_group_retention_seconds{group=\"lost\",topic=\"t\",partition=\"0\"} 50",
            "katomic_group_retention_seconds{group=\"lost\",topic=\"t\",partition=\"1\"} 0",
            "katomic_group_retention_bytes{group=\"g\",topic=\"t\",partition=\"0\"} 1000",
            "katomic_group_retention_bytes{group=\"lost\",topic=\"t\",partition=\"0\"} 600",
            "katomic_group_lost_records{group=\"g\",topic=\"t\",partition=\"0\"} 0",
            "katomic_group_lost_records{group=\"lost\",topic=\"t\",partition=\"1\"} 6",
            "katomic_group_retention_min_seconds{group=\"g\"} 90.5",
            "katomic_group_retention_min_seconds{group=\"lost\"} 0",
            "katomic_group_retention_min_bytes{group=\"g\"} 1000",
            "katomic_group_retention_min_ratio{group=\"g\"} 0.905",
            "katomic_group_retention_min_ratio{group=\"a \\\"b\\\\c\\\"\"} +Inf",
            "katomic_group_retention_lost_records{group=\"lost\"} 6",
            "katomic_group_retention_lost_records{group=\"g\"} 0",
        ];
        for line in lines {
            assert!(page.lines().any(|found| found == line), "{line} in\n{page}");
        }
        for (name, _) in BY_PARTITION.iter().chain(&BY_GROUP) {
            assert_eq!(page.matches(&format!("# TYPE {name} gauge\n")).count(), 1, "{name}");
        }
    }

    #[test]
    fn retention_metrics_drop_partition_labels_above_the_series_limit() {
        let page = scrape(false);
        assert!(!page.contains("partition="), "{page}");
        assert!(page.contains("katomic_group_retention_min_seconds{group=\"lost\"} 0\n"), "{page}");
        assert!(page.contains("katomic_group_retention_lost_records{group=\"lost\"} 6\n"), "{page}");
    }
}
