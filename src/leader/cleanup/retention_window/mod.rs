//! Computes the retention window: how much longer retention keeps the oldest record that a group has not committed. It
//! is only reported, and affects no decision (`docs/reference/retention.md`). A queue's start counts as a committed
//! offset.
//!
//! Retention deletes whole segments, oldest first, so the record is deleted with its segment. By age, that happens when
//! the maximum timestamps of this segment *and all earlier ones* are older than `retention.ms`. If `retention.bytes`
//! may delete the earlier ones first, only this segment's timestamp counts. By size, it happens when the later segments
//! hold `retention.bytes`. A record that is not in a segment yet counts by its batch's timestamp.
//!
//! Both values are lower bounds, provided that settings do not change, DeleteRecords is not used and the clock does not
//! jump. The record may stay longer, because retention runs periodically and the active segment can get newer
//! timestamps.

mod unstarted;

pub use unstarted::each_unstarted;

use crate::config::limits::RETENTION_LOOK_OFFSETS_MAX;
use crate::leader::RetentionLimits;
use crate::state::Machine;
use crate::state::group_offsets::GroupOffsetsState;
use crate::state::partitions::Partition;
use crate::state::queues::ShareGroup;
use crate::state::topics::Topic;
use crate::types::{Offset, PartitionFacts, PartitionId, SegmentFacts, TopicPartition};

/// The retention window of one committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Offsets between the committed one and the log's end. Of a queue, only the open ones.
    pub lag_records: i64,
    /// The part of the lag that is below the log start offset, and so was deleted before the group committed it.
    pub lost_records: i64,
    /// The partition's retention limits.
    pub kept: RetentionLimits,
    /// The timestamp from which age is counted; `None` if there is no lag, no limit, or the record is already deleted.
    pub newest_ms: Option<i64>,
    /// Time until the oldest uncommitted record may be deleted by age. 0 if it is due or deleted; `None` for never.
    pub left_ms: Option<i64>,
    /// Bytes to be written until it may be deleted by size. 0 and `None` as for `left_ms`.
    pub left_bytes: Option<i64>,
}

impl Window {
    /// Returns the remaining fraction of the window, by age or by size, whichever is smaller. It is 0 when the record
    /// is due, and above 1 if timestamps are in the future. Returns `None` if the record is never deleted.
    pub fn left_ratio(&self) -> Option<f64> {
        let of = |left: Option<i64>, kept: i64| {
            left.map(|left| if left > 0 { left as f64 / kept.max(1) as f64 } else { 0.0 })
        };
        let ratios = [of(self.left_ms, self.kept.ms), of(self.left_bytes, self.kept.bytes)];
        ratios.into_iter().flatten().reduce(f64::min)
    }
}

/// A segment with totals over its neighbours.
#[derive(Clone, Copy, Debug)]
struct SegmentTotals {
    of: SegmentFacts,
    /// The maximum timestamp of this segment and all earlier ones.
    greatest_ms: i64,
    /// Bytes of all later segments.
    bytes_behind: i64,
}

/// A partition's segments, prepared for finding the window of an offset by binary search.
#[derive(Debug)]
struct PartitionSegments<'a> {
    kept: RetentionLimits,
    partition: &'a Partition,
    now_ms: i64,
    totals: Vec<SegmentTotals>,
    /// There may be holes between segments.
    compacted: bool,
}

impl<'a> PartitionSegments<'a> {
    fn new(kept: RetentionLimits, partition: &'a Partition, segments: &[SegmentFacts], now_ms: i64) -> Self {
        let mut greatest_ms = i64::MIN;
        let up_to = |of: &SegmentFacts| {
            greatest_ms = greatest_ms.max(of.greatest_ms);
            SegmentTotals { of: *of, greatest_ms, bytes_behind: 0 }
        };
        let mut totals: Vec<SegmentTotals> = segments.iter().map(up_to).collect();
        let mut behind = 0i64;
        for segment in totals.iter_mut().rev() {
            segment.bytes_behind = behind;
            behind = behind.saturating_add_unsigned(segment.of.bytes);
        }
        Self { kept, partition, now_ms, totals, compacted: false }
    }

    /// Returns the window of an offset. `unwritten_ms` is its batch's timestamp, used if it is not in a segment yet.
    fn window(&self, committed: Offset, unwritten_ms: Option<i64>) -> Window {
        let all = window_not_at_risk(self.kept, self.partition, committed);
        if !is_at_risk(self.kept, self.partition, committed) {
            return all;
        }
        let by_size_too = self.kept.bytes >= 0;
        let at = self.totals.partition_point(|segment| segment.of.next <= committed);
        let found = match (self.totals.get(at), unwritten_ms) {
            // If compaction removed the record at the committed offset, the next record counts.
            (Some(segment), _) if segment.of.base <= committed || self.compacted => {
                Some((if by_size_too { segment.of.greatest_ms } else { segment.greatest_ms }, segment.bytes_behind))
            }
            (None, Some(own_ms)) => {
                let in_front = self.totals.last().filter(|_| !by_size_too);
                Some((in_front.map_or(own_ms, |segment| segment.greatest_ms.max(own_ms)), 0))
            }
            // The segment was deleted after the state was read.
            _ => None,
        };
        let (newest_ms, bytes_behind) = found.unzip();
        let until = |newest_ms: i64| newest_ms.saturating_add(self.kept.ms).saturating_sub(self.now_ms).max(0);
        let behind = |behind: i64| (self.kept.bytes - behind).max(0);
        Window {
            newest_ms,
            left_ms: (self.kept.ms >= 0).then(|| newest_ms.map_or(0, until)),
            left_bytes: (self.kept.bytes >= 0).then(|| bytes_behind.map_or(0, behind)),
            ..all
        }
    }
}

/// Returns whether the record at `committed` exists and retention can delete it. Only then are segments needed.
fn is_at_risk(kept: RetentionLimits, partition: &Partition, committed: Offset) -> bool {
    (partition.log_start_offset..partition.next_offset).contains(&committed) && (kept.ms >= 0 || kept.bytes >= 0)
}

/// Returns the window of an offset that is not at risk.
fn window_not_at_risk(kept: RetentionLimits, partition: &Partition, committed: Offset) -> Window {
    let lost_records = (partition.log_start_offset.0 - committed.0).max(0);
    let left = (lost_records > 0).then_some(0);
    Window {
        lag_records: (partition.next_offset.0 - committed.0).max(0),
        lost_records,
        kept,
        newest_ms: None,
        left_ms: left,
        left_bytes: left,
    }
}

/// A filter for committed offsets. A field that is `None` matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Only {
    /// Only this group.
    pub group: Option<String>,
    /// Only this topic.
    pub topic: Option<String>,
}

/// Where a group of either kind is in its partitions.
#[derive(Clone, Copy)]
enum Positions<'a> {
    Committed(&'a GroupOffsetsState),
    Queues(&'a ShareGroup),
}

impl<'a> Positions<'a> {
    /// Returns them ordered by partition.
    fn offsets(self) -> Box<dyn Iterator<Item = (TopicPartition, Offset)> + 'a> {
        match self {
            Self::Committed(group) => Box::new(group.offsets.iter().map(|(of, committed)| (*of, committed.offset))),
            Self::Queues(group) => Box::new(group.queues.iter().map(|(of, queue)| (*of, Offset(queue.start)))),
        }
    }

    fn has(self, of: TopicPartition) -> bool {
        match self {
            Self::Committed(group) => group.offsets.contains_key(&of),
            Self::Queues(group) => group.queue(of).is_some(),
        }
    }
}

impl Only {
    fn groups<'a>(&self, machine: &'a Machine) -> impl Iterator<Item = (&'a str, Positions<'a>)> {
        let committed = machine.group_offsets().iter().map(|(name, group)| (name, Positions::Committed(group)));
        let queues = machine.share_groups().iter().map(|(name, group)| (&**name, Positions::Queues(group)));
        committed.chain(queues).filter(|(name, _)| self.group.as_ref().is_none_or(|of| of == name))
    }

    /// Returns the partition, unless it was deleted or its topic is filtered out.
    fn partition<'a>(&self, machine: &'a Machine, of: TopicPartition) -> Option<(&'a Topic, &'a Partition)> {
        let topic = machine.topics().get(of.topic)?;
        let partition = machine.topics().partition(of)?;
        self.topic.as_ref().is_none_or(|name| *name == topic.name).then_some((topic, partition))
    }
}

/// A group's window in one partition. [`each_unstarted`] reports those without a committed offset.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// The group id.
    pub group: &'a str,
    /// The topic.
    pub topic: &'a Topic,
    /// The partition number.
    pub partition: PartitionId,
    /// The committed offset. If `None`, the window is that of the partition's oldest record.
    pub committed: Option<Offset>,
    /// The partition's log start offset.
    pub log_start_offset: Offset,
    /// The partition's high watermark.
    pub high_watermark: Offset,
    /// The retention window.
    pub window: Window,
}

/// Returns a partition's segments and, for each given offset that may not be in a segment yet, its batch's timestamp.
pub type FactsAt<'a> = &'a dyn Fn(TopicPartition, &[Offset]) -> Option<(PartitionFacts, Vec<Option<i64>>)>;

/// Calls `visit` for each committed offset, in no particular order. `node` holds this node's default retention limits.
///
/// No records are read. A partition's segments are examined only if a group lags there, and once for all groups (per
/// [`RETENTION_LOOK_OFFSETS_MAX`] offsets).
pub fn each<'a>(
    (machine, node): (&'a Machine, RetentionLimits),
    now_ms: i64,
    only: &Only,
    facts_at: FactsAt<'_>,
    mut visit: impl FnMut(Found<'a>),
) {
    let mut at_risk: Vec<(TopicPartition, &str, Offset)> = Vec::new();
    let mut visit = |mut found: Found<'a>| {
        let of = TopicPartition { topic: found.topic.id, partition: found.partition };
        if let Some(queue) = machine.share_groups().get(found.group).and_then(|group| group.queue(of)) {
            found.window.lag_records = machine.share_lag(of, queue) as i64;
        }
        visit(found);
    };
    for (group, positions) in only.groups(machine) {
        for (of, committed) in positions.offsets() {
            let Some((topic, partition)) = only.partition(machine, of) else { continue };
            let kept = RetentionLimits::by(node, machine, topic);
            let position = machine.position(of, first_unread(partition, committed));
            if is_at_risk(kept, partition, position) {
                at_risk.push((of, group, committed));
                if at_risk.len() == RETENTION_LOOK_OFFSETS_MAX {
                    visit_at_risk((machine, node), now_ms, &mut at_risk, facts_at, &mut visit);
                }
            } else {
                let window = window_not_at_risk(kept, partition, position);
                visit(found(group, topic, partition, (of.partition, Some(committed)), window));
            }
        }
    }
    visit_at_risk((machine, node), now_ms, &mut at_risk, facts_at, &mut visit);
}

/// A client can commit a negative offset, which consumers take for none.
fn first_unread(partition: &Partition, committed: Offset) -> Offset {
    if committed.0 < 0 { partition.log_start_offset } else { committed }
}

/// Computes and visits the windows of these offsets, then clears the list.
fn visit_at_risk<'a>(
    (machine, node): (&'a Machine, RetentionLimits),
    now_ms: i64,
    at_risk: &mut Vec<(TopicPartition, &'a str, Offset)>,
    facts_at: FactsAt<'_>,
    visit: &mut impl FnMut(Found<'a>),
) {
    at_risk.sort_unstable();
    for same in at_risk.chunk_by(|(one, ..), (other, ..)| one == other) {
        let of = same[0].0;
        let topic = machine.topics().get(of.topic).expect("it was just found");
        let partition = machine.topics().partition(of).expect("it was just found");
        let offsets: Vec<Offset> = same.iter().map(|(_, _, committed)| first_unread(partition, *committed)).collect();
        let kept = RetentionLimits::by(node, machine, topic);
        let (segments, times) = segments_of(kept, (topic, partition), (of, &offsets), now_ms, facts_at);
        for (at, (_, group, committed)) in same.iter().enumerate() {
            let window = segments.window(offsets[at], times.get(at).copied().flatten());
            visit(found(group, topic, partition, (of.partition, Some(*committed)), window));
        }
    }
    at_risk.clear();
}

/// Loads a partition's segments, and the batch timestamps of those offsets that may not be in a segment yet.
fn segments_of<'a>(
    kept: RetentionLimits,
    (topic, partition): (&Topic, &'a Partition),
    (of, offsets): (TopicPartition, &[Offset]),
    now_ms: i64,
    facts_at: FactsAt<'_>,
) -> (PartitionSegments<'a>, Vec<Option<i64>>) {
    // A topic that was deleted meanwhile has neither segments nor timestamps.
    let (segments, times) =
        facts_at(of, offsets).map_or_else(Default::default, |(facts, times)| (facts.segments, times));
    let prepared = PartitionSegments::new(kept, partition, &segments, now_ms);
    (PartitionSegments { compacted: topic.settings.compact, ..prepared }, times)
}

fn found<'a>(
    group: &'a str,
    topic: &'a Topic,
    of: &Partition,
    (partition, committed): (PartitionId, Option<Offset>),
    window: Window,
) -> Found<'a> {
    let (log_start_offset, high_watermark) = (of.log_start_offset, of.next_offset);
    Found { group, topic, partition, committed, log_start_offset, high_watermark, window }
}

#[cfg(test)]
mod tests;
