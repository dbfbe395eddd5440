//! Retention windows of *unstarted* partitions: those where a group has no offset, although it has committed in other
//! partitions of the topic. With `auto.offset.reset=earliest`, the group misses whatever retention deletes before it
//! starts.
//!
//! There can be groups × partitions of them. But the window counts from the log start offset, so it is the same for all
//! groups. Each partition is evaluated once, and groups are listed only for the most urgent ones. The cost is linear in
//! committed offsets plus partitions.

use std::collections::BTreeMap;

use super::{FactsAt, Found, Only, Positions, Window, found, is_at_risk, segments_of, window_not_at_risk};
use crate::config::limits::RETENTION_WINDOWS_MAX;
use crate::leader::RetentionLimits;
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::{TopicId, TopicPartition};

/// A topic and the groups that have committed offsets in it.
struct Read<'a> {
    topic: &'a Topic,
    groups: Vec<(&'a str, Positions<'a>)>,
    /// The total number of their offsets in this topic.
    committed: usize,
}

impl<'a> Read<'a> {
    /// Returns the groups without an offset in the partition. Skipping the others costs one step per committed offset.
    fn unstarted(&self, of: TopicPartition) -> impl Iterator<Item = &'a str> {
        self.groups.iter().filter(move |(_, state)| !state.has(of)).map(|(group, _)| *group)
    }
}

/// Like [`super::each`], but visits the [`RETENTION_WINDOWS_MAX`] most urgent unstarted partitions. Returns how many
/// were left out.
pub fn each_unstarted<'a>(
    (machine, node): (&'a Machine, RetentionLimits),
    now_ms: i64,
    only: &Only,
    facts_at: FactsAt<'_>,
    mut visit: impl FnMut(Found<'a>),
) -> usize {
    let topics = read(machine, only);
    let pairs = |of: &Read<'_>| of.topic.partitions.len() * of.groups.len() - of.committed;
    let mut others = topics.values().map(pairs).sum();
    let mut capacity = RETENTION_WINDOWS_MAX;
    for (of, window) in most_urgent((machine, node), now_ms, &topics, facts_at) {
        let read = &topics[&of.topic];
        let partition = machine.topics().partition(of).expect("it was just found");
        for group in read.unstarted(of).take(capacity) {
            visit(found(group, read.topic, partition, (of.partition, None), window));
            capacity -= 1;
            others -= 1;
        }
    }
    others
}

fn read<'a>(machine: &'a Machine, only: &Only) -> BTreeMap<TopicId, Read<'a>> {
    let mut topics = BTreeMap::new();
    for (group, state) in only.groups(machine) {
        // Offsets are sorted, so those of one topic are adjacent.
        for (of, _) in state.offsets() {
            let Some((topic, _)) = only.partition(machine, of) else { continue };
            let read = topics.entry(of.topic).or_insert_with(|| Read { topic, groups: Vec::new(), committed: 0 });
            read.committed += 1;
            if read.groups.last().is_none_or(|(last, _)| *last != group) {
                read.groups.push((group, state));
            }
        }
    }
    topics
}

/// Returns the unstarted partitions, smallest remaining window first. Each yields at least one row, so the list is cut
/// to the row limit.
fn most_urgent(
    (machine, node): (&Machine, RetentionLimits),
    now_ms: i64,
    topics: &BTreeMap<TopicId, Read<'_>>,
    facts_at: FactsAt<'_>,
) -> Vec<(TopicPartition, Window)> {
    let mut all = Vec::new();
    for (id, read) in topics {
        let kept = RetentionLimits::by(node, machine, read.topic);
        for (number, partition) in (0..).zip(&read.topic.partitions) {
            let of = TopicPartition { topic: *id, partition: number };
            if read.unstarted(of).next().is_none() {
                continue;
            }
            let start = machine.position(of, partition.log_start_offset);
            let window = if is_at_risk(kept, partition, start) {
                let (segments, times) = segments_of(kept, (read.topic, partition), (of, &[start]), now_ms, facts_at);
                segments.window(start, times.first().copied().flatten())
            } else {
                window_not_at_risk(kept, partition, start)
            };
            all.push((of, window));
            if all.len() == 2 * RETENTION_WINDOWS_MAX {
                cut(&mut all);
            }
        }
    }
    cut(&mut all);
    all
}

fn cut(all: &mut Vec<(TopicPartition, Window)>) {
    let ratio = |window: &Window| window.left_ratio().unwrap_or(f64::INFINITY);
    all.sort_unstable_by(|(one, this), (other, that)| ratio(this).total_cmp(&ratio(that)).then(one.cmp(other)));
    all.truncate(RETENTION_WINDOWS_MAX);
}
