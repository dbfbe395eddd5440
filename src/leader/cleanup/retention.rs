//! Decides which segments retention deletes, by size and by age, like Kafka's `UnifiedLog.deleteOldSegments`.
//!
//! The leader reads its own segment list, which is derived from the log and so is the same on every replica. It then
//! proposes a new log start offset. Only whole segments are deleted, oldest first. The active segment is deleted too
//! once it has expired and no records are still to be written to it. Timestamps in the future delay deletion.
//! Nothing is deleted while `katomic.retention.paused` is true.
//!
//! A promotion deletes nothing by age. The source may count from a record's arrival, as Redpanda does, so a segment
//! that was overdue at its topic's promotion ages from then on.

use super::clock_guard::DeletionTime;
use crate::config::limits::{PROPOSALS_IN_FLIGHT_MAX, TRIMS_PER_ENTRY_MAX};
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::settings::NodeSettings;
use crate::leader::{EventContext, LeaderSettings};
use crate::state::Machine;
use crate::state::command::{Command, Trim};
use crate::state::link::Promoted;
use crate::state::topics::Topic;
use crate::types::{Offset, PartitionFacts, SegmentFacts};

const MINUTE_MS: i64 = 60_000;

/// The retention limits of a topic. A negative value means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionLimits {
    /// `retention.ms`.
    pub ms: i64,
    /// `retention.bytes`.
    pub bytes: i64,
}

impl RetentionLimits {
    /// No limits.
    pub const ALL: Self = Self { ms: -1, bytes: -1 };

    /// Returns a topic's limits: its own config, else the cluster-wide broker config, else this node's defaults `node`.
    /// A mirror has none, because it follows its source. Nor has the schema registry's topic.
    pub fn by(node: Self, machine: &Machine, topic: &Topic) -> Self {
        if machine.is_mirror(topic.id) { Self::ALL } else { Self::once_promoted(node, machine, topic) }
    }

    /// Returns the offset below which these limits delete a log that ends at `end`, if they delete anything.
    pub(crate) fn deletes_to(self, segments: &[SegmentFacts], now_ms: i64, end: Offset) -> Option<Offset> {
        expired_to(segments, self, now_ms, end)
    }

    /// Returns the limits that a topic has unless it is a mirror.
    pub(crate) fn once_promoted(node: Self, machine: &Machine, topic: &Topic) -> Self {
        if !topic.settings.delete || machine.holds_registry(topic, false) {
            return Self::ALL;
        }
        let of_brokers = |name, unit: i64| {
            let value: i64 = machine.configs().get(name)?.trim().parse().ok()?;
            Some(if value < 0 { -1 } else { value.saturating_mul(unit) })
        };
        let ms = if topic.configs.contains_key("retention.ms") {
            topic.settings.retention_ms
        } else {
            let given = of_brokers("log.retention.ms", 1)
                .or_else(|| of_brokers("log.retention.minutes", MINUTE_MS))
                .or_else(|| of_brokers("log.retention.hours", 60 * MINUTE_MS));
            given.unwrap_or(node.ms)
        };
        let bytes = if topic.configs.contains_key("retention.bytes") {
            topic.settings.retention_bytes
        } else {
            of_brokers("log.retention.bytes", 1).unwrap_or(node.bytes)
        };
        Self { ms, bytes }
    }
}

impl LeaderSettings {
    /// Returns this node's default retention limits.
    pub fn kept(&self) -> RetentionLimits {
        RetentionLimits { ms: self.log_retention_ms, bytes: self.log_retention_bytes }
    }
}

/// Proposes to delete and to compact segments.
pub(in crate::leader) struct RetentionHandler<'a> {
    pub proposals: &'a mut Proposals,
    pub deletion_time: &'a mut DeletionTime,
    pub node: &'a NodeSettings,
    pub settings: &'a LeaderSettings,
}

impl RetentionHandler<'_> {
    /// Proposes new log start offsets, unless retention is paused.
    pub fn retain(&mut self, cx: &mut EventContext<'_>, facts: &[PartitionFacts]) {
        let (machine, now) = (cx.machine, cx.now);
        let now_ms = self.deletion_time.at(now);
        if self.node.is_retention_paused(machine) {
            return;
        }
        let trims: Vec<Trim> = facts.iter().filter_map(|of| self.due_trim(machine, now_ms, of)).collect();
        for part in trims.chunks(TRIMS_PER_ENTRY_MAX) {
            if self.proposals.len() >= PROPOSALS_IN_FLIGHT_MAX {
                // The next check finds the rest.
                break;
            }
            self.proposals.propose(cx, Command::TrimPartitions(part.to_vec()), Purpose::Nothing);
        }
    }

    fn due_trim(&self, machine: &Machine, now_ms: i64, facts: &PartitionFacts) -> Option<Trim> {
        let topic = machine.topics().get(facts.of.topic).filter(|topic| !topic.is_being_restored())?;
        let partition = machine.topics().partition(facts.of)?;
        let kept = RetentionLimits::by(self.settings.kept(), machine, topic);
        // An operator who lowers `retention.ms` wants the space.
        let promoted = machine.moves.promoted.get(&topic.id).filter(|it| kept.ms >= it.retention_ms);
        let renewed = promoted.map(|promoted| renewed(&facts.segments, *promoted, kept));
        let to = expired_to(renewed.as_ref().unwrap_or(&facts.segments), kept, now_ms, partition.next_offset)?;
        (to > partition.log_start_offset).then_some(Trim { of: facts.of, to })
    }
}

/// Gives the segments that were overdue at a promotion the time of that promotion.
fn renewed(segments: &[SegmentFacts], Promoted { at_ms, .. }: Promoted, kept: RetentionLimits) -> Vec<SegmentFacts> {
    let was_overdue = |segment: &SegmentFacts| at_ms.saturating_sub(segment.greatest_ms) > kept.ms;
    segments.iter().map(|it| if was_overdue(it) { SegmentFacts { greatest_ms: at_ms, ..*it } } else { *it }).collect()
}

/// Returns the offset after the last segment to delete, if there is one. Applies the size limit, then the age limit.
pub(super) fn expired_to(segments: &[SegmentFacts], kept: RetentionLimits, now_ms: i64, end: Offset) -> Option<Offset> {
    let mut rest = segments;
    // The active segment must stay while records are still to be written to it.
    let may_go = |first: &SegmentFacts, more: &[SegmentFacts]| !more.is_empty() || first.next == end;
    if let Ok(bytes) = u64::try_from(kept.bytes) {
        let all: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let mut excess = all.saturating_sub(bytes);
        while let [first, more @ ..] = rest
            && first.bytes <= excess
            && may_go(first, more)
        {
            excess -= first.bytes;
            rest = more;
        }
    }
    if kept.ms >= 0 {
        while let [first, more @ ..] = rest
            && now_ms.saturating_sub(first.greatest_ms) > kept.ms
            && may_go(first, more)
        {
            rest = more;
        }
    }
    let gone = segments.len() - rest.len();
    gone.checked_sub(1).map(|last| segments[last].next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::{Action, Leader};
    use crate::state::command::{Batch, ConfigChange, ConfigResource, Entry, NewTopic};
    use crate::types::record_batch::sample;
    use crate::types::{LogIndex, Now, Term, TopicId, TopicPartition};

    /// Segments of ten records each: (bytes, greatest timestamp).
    fn segments(of: &[(u64, i64)]) -> Vec<SegmentFacts> {
        let one = |((bytes, greatest_ms), number): (&(u64, i64), i64)| SegmentFacts {
            base: Offset(10 * number),
            next: Offset(10 * number + 10),
            bytes: *bytes,
            greatest_ms: *greatest_ms,
            ..SegmentFacts::default()
        };
        of.iter().zip(0..).map(one).collect()
    }

    fn to(of: &[(u64, i64)], kept: RetentionLimits, now_ms: i64) -> Option<i64> {
        let end = Offset(10 * of.len() as i64);
        expired_to(&segments(of), kept, now_ms, end).map(|offset| offset.0)
    }

    #[test]
    fn size_retention_deletes_oldest_segments_without_going_below_retention_bytes() {
        let log = [(100, 0), (100, 0), (100, 0), (40, 0)];
        let by = |bytes| to(&log, RetentionLimits { bytes, ..RetentionLimits::ALL }, 1_000);
        assert_eq!(by(-1), None);
        assert_eq!(by(340), None);
        assert_eq!(by(241), None, "one less would be too little");
        assert_eq!(by(240), Some(10));
        assert_eq!(by(239), Some(10));
        assert_eq!(by(41), Some(20));
        assert_eq!(by(40), Some(30));
        assert_eq!(by(1), Some(30));
        assert_eq!(by(0), Some(40), "the last one too");
    }

    #[test]
    fn time_retention_stops_at_the_first_segment_with_an_unexpired_max_timestamp() {
        let log = [(1, 100), (1, 300), (1, 200), (1, 900)];
        let at = |now_ms| to(&log, RetentionLimits { ms: 50, ..RetentionLimits::ALL }, now_ms);
        assert_eq!(at(150), None, "not older than allowed");
        assert_eq!(at(151), Some(10));
        assert_eq!(at(300), Some(10), "the second keeps the third");
        assert_eq!(at(351), Some(30));
        assert_eq!(at(950), Some(30));
        assert_eq!(at(951), Some(40), "the last one too");
        assert_eq!(to(&log, RetentionLimits::ALL, i64::MAX), None);
        assert_eq!(
            to(&[(1, i64::MAX), (1, 0)], RetentionLimits { ms: 0, ..RetentionLimits::ALL }, 5_000),
            None,
            "the future never expires"
        );
    }

    #[test]
    fn time_retention_applies_to_the_segments_that_size_retention_keeps() {
        let log = [(100, 900), (100, 100), (100, 900)];
        assert_eq!(to(&log, RetentionLimits { ms: 50, bytes: 200 }, 500), Some(20));
        assert_eq!(to(&log, RetentionLimits { ms: 50, bytes: 201 }, 500), None);
    }

    #[test]
    fn retention_keeps_the_active_segment_while_it_has_unwritten_records() {
        let log = segments(&[(100, 0), (100, 0)]);
        let all = RetentionLimits { ms: 0, bytes: 0 };
        assert_eq!(expired_to(&log, all, 1_000, Offset(21)), Some(Offset(10)));
        assert_eq!(expired_to(&log, all, 1_000, Offset(20)), Some(Offset(20)));
        assert_eq!(expired_to(&[], all, 1_000, Offset(20)), None);
    }

    /// Returns what a leader proposes at 10 s for topic `a` with these settings and 20 records.
    fn proposed(
        configs: &[(&str, &str)],
        brokers: &[(&str, &str)],
        settings: crate::leader::LeaderSettings,
    ) -> Vec<Trim> {
        let at = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let new = NewTopic { id: at.topic, name: "a".to_owned(), partitions: 1, configs };
        let change = |(name, value): &(&str, &str)| ConfigChange {
            resource: ConfigResource::Broker,
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let commands = [
            Command::CreateTopics(vec![new]),
            Command::AlterConfigs(brokers.iter().map(change).collect()),
            Command::Produce(vec![Batch::new(at, &sample::batch((-1, -1), -1, 20, false, b"x"))]),
        ];
        let mut machine = Machine::default();
        for (command, index) in commands.into_iter().zip(1..) {
            machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 0, command });
        }
        let now = Now { mono_ms: 0, wall_ms: 10_000 };
        let mut leader = Leader::new(settings);
        let facts = PartitionFacts { of: at, segments: segments(&[(100, 1_000), (100, 2_000)]), compacting: false };
        assert_eq!(leader.retain(&machine, now, std::slice::from_ref(&facts)), [], "it does not lead");
        leader.start_term(&machine, Term(1), now, crate::types::ConnectionId(0));
        let trims = leader.retain(&machine, now, &[facts]).into_iter().flat_map(|action| match action {
            Action::Propose(_, Entry { command: Command::TrimPartitions(trims), .. }) => trims,
            other => panic!("{other:?}"),
        });
        trims.collect()
    }

    #[test]
    fn topic_retention_overrides_the_cluster_default_which_overrides_the_node_default() {
        let settings =
            |ms| crate::leader::LeaderSettings { log_retention_ms: ms, ..crate::leader::tests::player::settings() };
        let starts = |configs, brokers, ms| -> Vec<i64> {
            proposed(configs, brokers, settings(ms)).iter().map(|trim| trim.to.0).collect()
        };
        assert_eq!(starts(&[], &[], 8_500), [10]);
        assert_eq!(starts(&[], &[("log.retention.ms", "7000")], 8_500), [20]);
        assert_eq!(starts(&[], &[("log.retention.hours", "-1")], 8_500), [] as [i64; 0]);
        assert_eq!(starts(&[], &[("log.retention.minutes", "0"), ("log.retention.hours", "-1")], -1), [20]);
        assert_eq!(starts(&[("retention.ms", "-1")], &[("log.retention.ms", "7000")], 8_500), [] as [i64; 0]);
        assert_eq!(starts(&[("retention.ms", "8500")], &[("log.retention.ms", "7000")], -1), [10]);
        assert_eq!(starts(&[("retention.bytes", "100")], &[("log.retention.bytes", "0")], -1), [10]);
        assert_eq!(starts(&[], &[("log.retention.bytes", "0")], -1), [20]);
        assert_eq!(starts(&[("cleanup.policy", "compact")], &[], 8_500), [] as [i64; 0], "compacted, not deleted");
        assert_eq!(starts(&[("cleanup.policy", "compact,delete")], &[], 8_500), [10]);
    }
}
