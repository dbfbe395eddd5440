//! Chooses the partitions to compact, like Kafka's `LogCleanerManager.grabFilthiestCompactedLog`.
//!
//! Segments that were already compacted are clean, later ones are dirty, and the active segment is left out. The leader
//! decides from its own files and proposes a partition and an offset. Every replica then compacts up to that offset
//! (`segments/compaction/mod.rs`).

use super::merging::due_merges;
use super::retention::RetentionHandler;
use crate::config::limits::{PROPOSALS_IN_FLIGHT_MAX, TRIMS_PER_ENTRY_MAX};
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::state::Machine;
use crate::state::command::{Command, Compact};
use crate::state::topics::Topic;
use crate::types::settings::topic_setting;
use crate::types::{PartitionFacts, SegmentFacts};

/// A topic's thresholds for compaction.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Thresholds {
    /// `min.cleanable.dirty.ratio`
    dirty_ratio: f64,
    /// `min.compaction.lag.ms`
    lag_min_ms: i64,
    /// `max.compaction.lag.ms`
    lag_max_ms: i64,
}

/// Returns a topic's config value, or its default. Values were validated when they were set.
fn setting<T: std::str::FromStr>(topic: &Topic, name: &str) -> Option<T> {
    let given = topic.config(name).and_then(|value| value.trim().parse().ok());
    given.or_else(|| topic_setting(name)?.default?.parse().ok())
}

impl Thresholds {
    fn of(topic: &Topic) -> Option<Self> {
        Some(Self {
            dirty_ratio: setting(topic, "min.cleanable.dirty.ratio")?,
            lag_min_ms: setting(topic, "min.compaction.lag.ms")?,
            lag_max_ms: setting(topic, "max.compaction.lag.ms")?,
        })
    }
}

impl RetentionHandler<'_> {
    /// Proposes merges and compactions, unless retention is paused or the clock has jumped.
    pub fn compact(&mut self, cx: &mut EventContext<'_>, facts: &[PartitionFacts]) {
        let (machine, now) = (cx.machine, cx.now);
        if self.deletion_time.ahead_ms(now).is_some() {
            // The clock has jumped, and tombstones expire by the entry's timestamp.
            return;
        }
        if self.node.is_retention_paused(machine) {
            return;
        }
        let mut found: Vec<(f64, Compact)> =
            facts.iter().filter_map(|of| due_compaction(machine, now.wall_ms, of)).collect();
        found.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        let found: Vec<Compact> = found.into_iter().map(|(_, compact)| compact).collect();
        let merges: Vec<Compact> = facts.iter().flat_map(|of| due_merges(machine, of)).collect();
        // They take separate entries, because a segment is processed at most once for each.
        for part in merges.chunks(TRIMS_PER_ENTRY_MAX).chain(found.chunks(TRIMS_PER_ENTRY_MAX)) {
            if self.proposals.len() >= PROPOSALS_IN_FLIGHT_MAX {
                // The next check finds the rest.
                break;
            }
            self.proposals.propose(cx, Command::Compact(part.to_vec()), Purpose::Nothing);
        }
    }
}

/// Returns the dirty ratio and the command, if the partition is due for compaction.
fn due_compaction(machine: &Machine, now_ms: i64, facts: &PartitionFacts) -> Option<(f64, Compact)> {
    let topic = machine.topics().get(facts.of.topic).filter(|topic| topic.settings.compact && !facts.compacting)?;
    if machine.archive().was_tiered(topic.id) {
        // A new default has made it compacted, but compaction needs all segments on the disk.
        return None;
    }
    // The first segment with an open transaction is left out like the active one, and so are all after it.
    let open_from = machine.open().first_offset(facts.of);
    let stable = facts.segments.partition_point(|segment| open_from.is_none_or(|open_from| segment.next <= open_from));
    let segments = facts.segments.get(..=stable).unwrap_or(&facts.segments);
    let (ratio, last) = dirty(segments, Thresholds::of(topic)?, now_ms)?;
    let delete_retention_ms = setting(topic, "delete.retention.ms")?;
    Some((ratio, Compact { of: facts.of, upto: last.next, delete_retention_ms }))
}

/// Returns the dirty ratio and the last segment to compact, if compaction is due.
fn dirty(segments: &[SegmentFacts], thresholds: Thresholds, now_ms: i64) -> Option<(f64, SegmentFacts)> {
    let (_, sealed) = segments.split_last()?;
    let (clean, dirty) = sealed.split_at(sealed.iter().position(|segment| !segment.compacted)?);
    let old_enough = |segment: &&SegmentFacts| {
        thresholds.lag_min_ms <= 0 || segment.greatest_ms <= now_ms.saturating_sub(thresholds.lag_min_ms)
    };
    let ready = &dirty[..dirty.iter().take_while(old_enough).count()];
    let bytes = |segments: &[SegmentFacts]| segments.iter().map(|segment| segment.bytes as f64).sum::<f64>();
    let ratio = bytes(ready) / (bytes(clean) + bytes(ready)).max(1.0);
    let overdue = dirty.iter().any(|segment| segment.first_ms < now_ms.saturating_sub(thresholds.lag_max_ms));
    ready.last().filter(|_| overdue || ratio > thresholds.dirty_ratio).map(|last| (ratio, *last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::{Action, Leader};
    use crate::state::command::{Batch, Entry, NewTopic};
    use crate::types::record_batch::sample;
    use crate::types::{LogIndex, Now, Offset, Term, TopicId, TopicPartition};

    const THRESHOLDS: Thresholds = Thresholds { dirty_ratio: 0.5, lag_min_ms: 0, lag_max_ms: i64::MAX };

    /// Segments of ten offsets each: (bytes, first and greatest timestamp, clean).
    fn segments(of: &[(u64, i64, bool)]) -> Vec<SegmentFacts> {
        let one = |((bytes, time_ms, compacted), number): (&(u64, i64, bool), i64)| SegmentFacts {
            base: Offset(10 * number),
            next: Offset(10 * number + 10),
            bytes: *bytes,
            greatest_ms: *time_ms,
            first_ms: *time_ms,
            compacted: *compacted,
        };
        of.iter().zip(0..).map(one).collect()
    }

    fn upto(of: &[(u64, i64, bool)], thresholds: Thresholds) -> Option<i64> {
        dirty(&segments(of), thresholds, 1_000).map(|(_, last)| last.next.0)
    }

    #[test]
    fn compaction_starts_above_the_dirty_ratio_ignoring_the_active_segment() {
        assert_eq!(upto(&[(100, 0, false), (100, 0, false), (100, 0, false)], THRESHOLDS), Some(20));
        assert_eq!(upto(&[(100, 0, false)], THRESHOLDS), None);
        assert_eq!(upto(&[(100, 0, true), (100, 0, false), (900, 0, false)], THRESHOLDS), None, "half is not more");
        assert_eq!(upto(&[(100, 0, true), (101, 0, false), (0, 0, false)], THRESHOLDS), Some(20));
        assert_eq!(upto(&[(100, 0, true), (900, 0, false)], Thresholds { dirty_ratio: 0.0, ..THRESHOLDS }), None);
        assert_eq!(upto(&[], THRESHOLDS), None);
    }

    #[test]
    fn compaction_stops_at_the_first_segment_within_the_minimum_lag() {
        let log = [(100, 100, false), (100, 900, false), (100, 100, false), (100, 100, false)];
        let waiting = |lag_min_ms| upto(&log, Thresholds { lag_min_ms, ..THRESHOLDS });
        assert_eq!([waiting(0), waiting(100), waiting(101), waiting(901)], [Some(30), Some(30), Some(10), None]);
    }

    #[test]
    fn the_maximum_lag_forces_compaction_below_the_dirty_ratio() {
        let log = [(900, 0, true), (10, 400, false), (10, 900, false)];
        let overdue = |lag_max_ms| upto(&log, Thresholds { lag_max_ms, ..THRESHOLDS });
        assert_eq!([overdue(600), overdue(599)], [None, Some(20)]);
    }

    #[test]
    fn the_dirtiest_eligible_partition_is_compacted_first() {
        let (mut machine, at) =
            (Machine::default(), |topic| TopicPartition { topic: TopicId([topic; 16]), partition: 0 });
        let policies = [(1, "compact"), (2, "delete"), (3, "compact,delete"), (4, "compact")];
        let topics = policies.map(|(id, policy)| NewTopic {
            id: at(id).topic,
            name: format!("t{id}"),
            partitions: 1,
            configs: vec![("cleanup.policy".into(), policy.into()), ("delete.retention.ms".into(), "77".into())],
        });
        let batch = |id| Batch::new(at(id), &sample::batch((-1, -1), -1, 40, false, b"x"));
        let commands = [Command::CreateTopics(topics.to_vec()), Command::Produce((1..=4).map(batch).collect())];
        for (command, index) in commands.into_iter().zip(1..) {
            machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command });
        }
        let facts = |(id, clean, compacting): (u8, u64, bool)| PartitionFacts {
            of: at(id),
            segments: segments(&[(clean, 0, true), (100, 0, false), (1, 0, false)]),
            compacting,
        };
        let facts = [(1, 50, false), (2, 0, false), (3, 10, false), (4, 0, true)].map(facts);
        let now = Now { mono_ms: 0, wall_ms: 10_000 };
        let mut leader = Leader::new(crate::leader::tests::player::settings());
        assert_eq!(leader.compact(&machine, now, &facts), [], "it does not lead");
        leader.start_term(&machine, Term(1), now, crate::types::ConnectionId(0));
        let proposed = leader.compact(&machine, now, &facts);
        let compact = |id| Compact { of: at(id), upto: Offset(20), delete_retention_ms: 77 };
        let [Action::Propose(_, Entry { command, now_ms: 10_000 })] = &proposed[..] else { panic!("{proposed:?}") };
        assert_eq!(*command, Command::Compact(vec![compact(3), compact(1)]));
    }
}
