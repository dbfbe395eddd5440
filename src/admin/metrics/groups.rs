//! Committed offsets, lag and members per group. Only the leader reports them, because dashboards sum over all nodes.

use std::collections::BTreeSet;

use super::family::{self, Family, escaped};
use crate::admin::group_lag::{Lags, lag, relay_of};
use crate::admin::live_groups::ranked;
use crate::leader::GroupCounts;
use crate::state::Machine;
use crate::types::relay::{Condition, dead_letters_in};
use crate::types::trees::CollectTree;

/// The limit on series by group, topic and partition. Further groups have only their totals.
pub(super) const SERIES_MAX: usize = 10_000;
/// The limit on groups without members. Further ones are only counted.
pub(super) const GROUPS_MAX: usize = 2_000;

/// The groups that a scrape reports.
pub(super) struct Reported<'a> {
    /// A copy of the state that has the offsets of only these groups.
    pub machine: Machine,
    /// Those with a series for each partition.
    pub detailed: BTreeSet<&'a str>,
    omitted: usize,
    /// How many more groups without members may be reported.
    room: usize,
}

impl<'a> Reported<'a> {
    pub fn of(machine: &'a Machine, groups_max: usize, mut series_max: usize) -> Self {
        let mut all = ranked(machine);
        // A relay that has stopped commits no more, and its alerts must not end when other groups do.
        all.sort_by_cached_key(|group| (!group.has_members, relay_of(machine, group.id).is_none()));
        let limit = all.partition_point(|group| group.has_members) + groups_max;
        let (groups, omitted) = all.split_at(limit.min(all.len()));
        let fitting =
            groups.iter().filter(|it| series_max.checked_sub(it.offsets).map(|left| series_max = left).is_some());
        let detailed = fitting.map(|group| group.id).collect_tree();
        let group_offsets = machine.group_offsets().only(groups.iter().map(|group| group.id));
        let machine = Machine { group_offsets, ..machine.clone() };
        Self { machine, detailed, omitted: omitted.len(), room: limit - groups.len() }
    }
}

/// Renders the group metrics.
pub(super) fn page(reported: &Reported<'_>, counts: &[GroupCounts]) -> String {
    let (machine, mut room) = (&reported.machine, 0..reported.room);
    let mut omitted = Family::gauge(
        "katomic_groups_unreported",
        "Groups with offsets that have no metrics, because too many have no members",
    );
    omitted.add("", reported.omitted as f64);
    let mut consumers = Family::gauge(
        "redpanda_kafka_consumer_group_consumers",
        "Members of a consumer group that has a stored generation",
    );
    let mut rebalances =
        Family::counter("katomic_group_rebalances_total", "Rebalances completed under this leader, by group");
    for GroupCounts { id, members, generation } in counts {
        if *members == 0 && machine.group_offsets().group(id).is_none() && room.next().is_none() {
            continue;
        }
        let id = escaped(id);
        consumers.add(&format!("redpanda_group=\"{id}\""), *members as f64);
        rebalances.add(&format!("group=\"{id}\""), f64::from(*generation));
    }
    // Report 0 for groups that have only offsets. Otherwise their first rebalance would be the first sample of its
    // series, and `rate` would miss it.
    let known: BTreeSet<&str> = counts.iter().map(|of| &*of.id).collect_tree();
    for (group, _) in machine.group_offsets().iter().filter(|(group, _)| !known.contains(&**group)) {
        rebalances.add(&format!("group=\"{}\"", escaped(group)), 0.0);
    }
    let mut committed = Family::gauge("redpanda_kafka_consumer_group_committed_offset", "Committed offset");
    let mut behind = Family::gauge("katomic_group_lag_records", "Consumer lag of a group in one partition");
    let mut topics = Family::gauge("redpanda_kafka_consumer_group_topics", "Topics with committed offsets");
    let mut lag_sum =
        Family::gauge("redpanda_kafka_consumer_group_lag_sum", "Consumer lag of a group, summed over its partitions");
    let mut lag_max =
        Family::gauge("redpanda_kafka_consumer_group_lag_max", "Consumer lag of a group in its most lagging partition");
    // It is kept apart, because it would raise false alerts for a group that starts at `latest`.
    let mut unstarted = Family::gauge(
        "katomic_group_unstarted_records",
        "Further lag of a group, in the partitions where it has no committed offset",
    );
    let mut lags = Lags::new(machine);
    for (group, state) in machine.group_offsets().iter() {
        let whole = lags.of_group(group);
        let (detailed, group) = (reported.detailed.contains(group), escaped(group));
        let mut committed_in = BTreeSet::new();
        let (mut sum, mut max) = (0_i64, 0_i64);
        for (of, offset) in &state.offsets {
            let Some(topic) = machine.topics().get(of.topic) else { continue };
            let Some(lag) = lag(machine, *of, Some(offset.offset)) else { continue };
            committed_in.insert(of.topic);
            sum += lag;
            max = lag.max(max);
            if detailed {
                let (topic, partition) = (&topic.name, of.partition);
                let labels =
                    format!("redpanda_group=\"{group}\",redpanda_topic=\"{topic}\",redpanda_partition=\"{partition}\"");
                committed.add(&labels, offset.offset.0 as f64);
                behind.add(&format!("group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\""), lag as f64);
            }
        }
        let labels = format!("redpanda_group=\"{group}\"");
        topics.add(&labels, committed_in.len() as f64);
        lag_sum.add(&labels, sum as f64);
        lag_max.add(&labels, max as f64);
        unstarted.add(&format!("group=\"{group}\""), (whole - sum) as f64);
    }
    family::page(&[consumers, rebalances, committed, behind, topics, lag_sum, lag_max, unstarted, omitted])
}

/// Renders what the positions of relays report.
pub(super) fn relays_page(reported: &Reported<'_>, now_ms: i64) -> String {
    let mut states = Family::gauge(
        "katomic_relay_state",
        "Always 1; the labels give a relay's state, and the cause for which it waits or has stopped",
    );
    let mut retained = Family::gauge(
        "katomic_relay_retained_bytes",
        "Log that PostgreSQL keeps for a relay's slot; absent unless the relay has reported it in the last 60 s",
    );
    let mut dead_letters =
        Family::counter("katomic_relay_dead_letters_total", "Bad rows that a relay has set aside as dead letters");
    let machine = &reported.machine;
    for (name, position) in machine.group_offsets().iter().filter_map(|(group, _)| relay_of(machine, group)) {
        let found = Condition::of(&position.metadata, Some(position.committed_ms), now_ms);
        let (relay, cause) = (format!("relay=\"{}\"", escaped(name)), found.cause.unwrap_or_default());
        states.add(&format!("{relay},state=\"{}\",cause=\"{cause}\"", found.state), 1.0);
        dead_letters.add(&relay, dead_letters_in(&position.metadata) as f64);
        if let Some(bytes) = found.retained_bytes {
            retained.add(&relay, bytes as f64);
        }
    }
    family::page(&[states, retained, dead_letters])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::{Command, Entry, GroupOffsets, NewTopic, OffsetWrite};
    use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

    /// The groups commit one after the other.
    fn scrape(groups: &[&str], groups_max: usize, series_max: usize) -> String {
        let id = TopicId([1; 16]);
        let mut machine = Machine::default();
        let new = NewTopic { id, name: "t".into(), partitions: 2, configs: Vec::new() };
        machine.apply(LogIndex(1), Term(1), &Entry { now_ms: 0, command: Command::CreateTopics(vec![new]) });
        let write = |partition| OffsetWrite {
            of: TopicPartition { topic: id, partition },
            offset: Offset(0),
            leader_epoch: -1,
            metadata: String::new(),
        };
        for (group, index) in groups.iter().zip(2..) {
            let commit = GroupOffsets { group: (*group).into(), offsets: vec![write(0), write(1)] };
            machine.apply(
                LogIndex(index),
                Term(1),
                &Entry { now_ms: index as i64, command: Command::OffsetCommit(commit) },
            );
        }
        let counts = [("g", 3), ("a", 0)].map(|(id, members)| GroupCounts { id: id.into(), members, generation: 2 });
        page(&Reported::of(&machine, groups_max, series_max), &counts)
    }

    #[test]
    fn the_limits_on_group_metrics_go_to_the_groups_that_committed_last() {
        let page = scrape(&["a", "z", "b", "g"], 2, 3);
        let has = |id| [format!("group=\"{id}\""), format!("group=\"{id}\",topic")].map(|it| page.contains(&it));
        assert_eq!(["a", "z", "b", "g"].map(has), [[false; 2], [false; 2], [true, false], [true; 2]], "{page}");
        assert!(page.contains("katomic_groups_unreported 2\n"), "{page}");
    }

    #[test]
    fn group_lag_metrics_drop_partition_labels_above_the_series_limit() {
        let (all, few) = (scrape(&["g"], 1, 2), scrape(&["g"], 1, 1));
        let partition = "katomic_group_lag_records{group=\"g\",topic=\"t\",partition=\"1\"} 0";
        assert!(all.contains(partition), "{all}");
        assert!(!few.contains("partition="), "{few}");
        for line in
            ["topics{redpanda_group=\"g\"} 1", "consumers{redpanda_group=\"g\"} 3", "lag_sum{redpanda_group=\"g\"} 0"]
        {
            assert!(all.contains(line) && few.contains(line), "{line} in {few}");
        }
    }

    #[test]
    fn relays_have_metrics_without_their_notes_however_many_groups_commit_later() {
        let (of, mut machine) = (TopicPartition { topic: TopicId([1; 16]), partition: 0 }, Machine::default());
        let new = NewTopic { id: of.topic, name: "katomic-relay".into(), partitions: 1, configs: Vec::new() };
        machine.apply(LogIndex(1), Term(1), &Entry { now_ms: 0, command: Command::CreateTopics(vec![new]) });
        let stopped = r#"{"dead_letters":4,
            "report":{"state":"stopped","cause":"gap","note":"private","retained_bytes":9,"at":0}}"#;
        let commits = [("katomic-relay-a", stopped), ("katomic-relay-old", "{}"), ("other", ""), ("reader", "")];
        for ((group, metadata), index) in commits.into_iter().zip(2..) {
            let write = OffsetWrite { of, offset: Offset(0), leader_epoch: -1, metadata: metadata.into() };
            let command = Command::OffsetCommit(GroupOffsets { group: group.into(), offsets: vec![write] });
            machine.apply(LogIndex(index), Term(1), &Entry { now_ms: index as i64, command });
        }
        let series = |now_ms| {
            let page = relays_page(&Reported::of(&machine, 3, 10), now_ms);
            page.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect::<Vec<_>>()
        };
        let expected = [
            r#"katomic_relay_state{relay="a",state="stopped",cause="gap"} 1"#,
            r#"katomic_relay_state{relay="old",state="unknown",cause=""} 1"#,
            r#"katomic_relay_retained_bytes{relay="a"} 9"#,
            r#"katomic_relay_dead_letters_total{relay="a"} 4"#,
            r#"katomic_relay_dead_letters_total{relay="old"} 0"#,
        ];
        assert_eq!(series(1_000), expected);
        assert_eq!(series(61_000), [&expected[..2], &expected[3..]].concat());
    }
}
