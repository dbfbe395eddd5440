//! Decides which segments to seal and to upload, and which of them share a bundle.

use std::collections::BTreeMap;

use super::Archiver;
use crate::segments::{Active, Sealed};
use crate::state::topics::{Topic, Topics};
use crate::types::{Offset, TopicId, TopicPartition};

/// A segment of this size gets a bundle of its own, so that retention can delete it alone.
const ALONE_BYTES: u64 = 16 << 20;
/// The size at which a bundle of smaller segments is complete.
const SHARED_BYTES: u64 = 128 << 20;
/// The segments that one entry names at most.
pub(super) const SEGMENTS_PER_ENTRY_MAX: usize = 4_096;

/// What the store lacks.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The sealed segments without a row, for each topic in the order of partitions and offsets.
    pub waiting: BTreeMap<TopicId, Vec<Sealed>>,
    /// The active segments of tiered topics that must be sealed.
    pub to_seal: Vec<(TopicPartition, Offset)>,
    /// The tiered topics that have sealed segments, and are not evictable yet.
    pub to_tier: Vec<TopicId>,
}

/// Returns a topic's partitions.
pub(super) fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    (0..).zip(&topic.partitions).map(|(partition, _)| TopicPartition { topic: topic.id, partition })
}

impl Archiver {
    /// Returns whether this node uploads and evicts the topic's segments for tiered storage.
    pub(super) fn tiers(&self, topic: &Topic) -> bool {
        self.options.is_tiering && topic.tiering().evicts()
    }

    /// Returns a copy of the topics, so that a walk over them does not block apply.
    pub(super) fn topics(&self) -> Topics {
        self.replica.read().topics().clone()
    }

    /// Looks at every partition whose segments go into the store. Reads no files.
    pub(super) fn plan(&self) -> Plan {
        let (topics, archive, now_ms) = (self.topics(), self.archive(), self.now_ms());
        let (mut plan, mut open) = (Plan::default(), Vec::new());
        for topic in topics.iter() {
            let is_tiered = self.tiers(topic);
            let is_backed_up = self.options.backup_retention.is_some() && archive.accepts(topic);
            for of in partitions_of(topic).filter(|_| is_tiered || is_backed_up) {
                let (sealed, active) =
                    self.replica.segments().unarchived(of, archive.archived_until(of).unwrap_or_default());
                if !sealed.is_empty() {
                    plan.waiting.entry(topic.id).or_default().extend(sealed);
                }
                match active.filter(|_| is_tiered) {
                    Some(active) if now_ms.saturating_sub(active.began_ms) > topic.settings.segment_ms => {
                        plan.to_seal.push((of, active.base));
                    }
                    active => open.extend(active),
                }
            }
            let has_rows = || partitions_of(topic).any(|of| archive.archived_until(of).is_some());
            if is_tiered && !archive.was_tiered(topic.id) && (plan.waiting.contains_key(&topic.id) || has_rows()) {
                plan.to_tier.push(topic.id);
            }
        }
        let segments = self.replica.segments();
        let open_bytes: u64 = open.iter().map(|active| active.bytes).sum();
        let disk_bytes =
            segments.total_bytes().or_else(|_| segments.free_bytes().map(|free| free.saturating_add(open_bytes)));
        plan.to_seal.extend(largest(open, disk_bytes.unwrap_or(u64::MAX)));
        plan
    }

    /// Returns the missing segments that this node has and the store should have, and whether any is not on this node.
    pub(super) fn to_upload_again(&self) -> (BTreeMap<TopicId, Vec<Sealed>>, bool) {
        let (topics, archive, missing) = (self.topics(), self.archive(), self.missing_segments());
        let is_wanted = |sealed: &&Sealed| {
            self.options.backup_retention.is_some()
                || topics.get(sealed.of.topic).is_some_and(|topic| self.tiers(topic))
                || sealed.offsets().end <= archive.tiered_offset(sealed.of).0
        };
        let mut by_topic: BTreeMap<TopicId, Vec<Sealed>> = BTreeMap::new();
        for sealed in missing.iter().filter(|sealed| sealed.is_local).filter(is_wanted) {
            by_topic.entry(sealed.of.topic).or_default().push(*sealed);
        }
        (by_topic, missing.iter().any(|sealed| !sealed.is_local))
    }
}

/// Selects the largest active segments once all together fill a quarter of the disk, until an eighth is left. They
/// cannot be evicted before they are sealed.
fn largest(mut open: Vec<Active>, disk_bytes: u64) -> Vec<(TopicPartition, Offset)> {
    let mut left: u64 = open.iter().map(|active| active.bytes).sum();
    if left <= disk_bytes / 4 {
        return Vec::new();
    }
    open.sort_by_key(|active| std::cmp::Reverse(active.bytes));
    let is_needed = |active: &&Active| {
        let before = left;
        left -= active.bytes;
        before > disk_bytes / 8
    };
    open.iter().take_while(is_needed).map(|active| (active.of, active.base)).collect()
}

/// Selects the next bundle from a topic's waiting segments. It starts with the partition that has waited longest, and
/// never skips a segment within a partition.
pub(super) fn next_bundle(waiting: &[Sealed]) -> Vec<Sealed> {
    let mut partitions: Vec<&[Sealed]> = waiting.chunk_by(|one, next| one.of == next.of).collect();
    partitions.retain(|segments| segments[0].is_ready);
    partitions.sort_by_key(|segments| segments[0].written_ms());
    if let Some([first, ..]) = partitions.first()
        && first.bytes() >= ALONE_BYTES
    {
        return vec![*first];
    }
    let small = partitions.into_iter().flat_map(|segments| segments.iter().take_while(|it| it.bytes() < ALONE_BYTES));
    let mut bytes = 0;
    let fits = |sealed: &&Sealed| {
        bytes += sealed.bytes();
        bytes <= SHARED_BYTES
    };
    small.take(SEGMENTS_PER_ENTRY_MAX).take_while(fits).copied().collect()
}
