//! The replicated state of the link, which copies topics and group offsets from another cluster
//! (`docs/reference/link.md`).
//!
//! That cluster is the *source*, and the read-only copies of its topics are the *mirrors*. Until the link is promoted,
//! only its own entries change the mirrors and the offsets of the linked groups.

mod apply;
mod records;
mod scope;
#[cfg(test)]
mod tests;
mod updates;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Machine;
pub(crate) use super::command::link::{
    CopiedRecords, LinkAction, LinkChange, LinkOptions, LinkUpdate, Patterns, Report, Review, Round, Stopped,
};
use super::ordered::ordered;
use crate::types::{LogIndex, Offset, TopicId, TopicPartition};
pub(crate) use records::GAP_OFFSETS_MAX;
pub(crate) use scope::{SCHEMAS, Scope};
pub(crate) use updates::{Moves, Promoted};

/// The topic settings that a mirror takes from the source, and that only the link may change.
pub(crate) const COPIED_SETTINGS: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Stands in the place of a stopped topic if no topic can be copied. No topic can have this name.
pub(crate) const SOURCE: &str = "the whole link";
/// After this long without a round, an error is no passing one.
const FAILING_AFTER_MS: i64 = 60_000;

/// The state of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    Copying,
    Paused,
    Promoted,
}

/// One partition of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mirrored {
    /// The entry that created it.
    created_at: LogIndex,
    /// The base offset and the CRC of the last copied batch that is not a marker.
    pub last: Option<(i64, u32)>,
    /// When it last had all records that the source would serve, or else when it got its first.
    pub caught_up_ms: i64,
    /// Why it is stopped until its mirror is deleted.
    pub stopped: Option<String>,
    /// Its log end offset at the promotion.
    pub promoted_end: Option<Offset>,
}

/// A link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Link {
    /// The index of the entry that created it.
    pub id: LogIndex,
    pub created_ms: i64,
    pub scope: Arc<Scope>,
    pub phase: Phase,
    /// The source's cluster id, once it has been reached.
    pub source_id: Option<Arc<str>>,
    /// The mirrors, each with the id of its topic on the source, if that has ids.
    #[serde(deserialize_with = "ordered")]
    pub mirrors: imbl::OrdMap<TopicId, Option<TopicId>>,
    #[serde(deserialize_with = "ordered")]
    pub partitions: imbl::OrdMap<TopicPartition, Mirrored>,
    pub report: Arc<Report>,
    /// The last round that has ended.
    pub round: Option<Round>,
    /// The last error that was reported, with its time.
    pub last_error: Option<(i64, Arc<str>)>,
    /// The offsets that the source deleted before they were copied.
    pub missed_records: u64,
    /// A promotion needs a round that began after this entry.
    pub changed_at: LogIndex,
}

impl Link {
    /// Returns what keeps it from being promoted, by its last report.
    pub fn blockers(&self) -> Vec<String> {
        let report = &self.report;
        match self.phase {
            Phase::Promoted => return Vec::new(),
            Phase::Paused => return vec!["the link is paused".to_owned()],
            Phase::Copying => {}
        }
        let mut all = Vec::from_iter(report.error.clone());
        all.extend(report.stopped.iter().map(|Stopped { topic, partition, reason }| match partition {
            Some(partition) => format!("partition {partition} of {topic} is stopped: {reason}"),
            None => format!("{topic} is stopped: {reason}"),
        }));
        all.extend_from_slice(&report.blockers);
        if all.is_empty() && report.round.is_none_or(|round| round.began_after < self.changed_at) {
            all.push("the link has not compared the clusters since the last change".to_owned());
        }
        all
    }

    /// Returns the reason and the message for the cluster's health, if the link needs an operator.
    pub fn problem(&self, now_ms: i64) -> Option<(&'static str, String)> {
        let report = (self.phase == Phase::Copying).then_some(&self.report)?;
        let is_stuck = report.records_per_second == 0 && self.round_age_ms(now_ms) > FAILING_AFTER_MS;
        match (report.stopped_partitions, &report.error) {
            (0, error) => {
                error.as_ref().filter(|_| is_stuck).map(|it| ("link_failing", format!("the link fails: {it}")))
            }
            (count, _) => Some(("link_stopped", format!("the link has {count} stopped partitions"))),
        }
    }

    /// Returns how long ago the last round that has ended began, or else the link.
    pub fn round_age_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.round.map_or(self.created_ms, |round| round.began_ms)).max(0)
    }
}

impl Machine {
    /// Returns the link, also if it is promoted.
    pub(crate) fn link(&self) -> Option<&Link> {
        self.link.as_ref()
    }

    /// Returns the link, unless it is promoted.
    pub(crate) fn active_link(&self) -> Option<&Link> {
        self.link().filter(|link| link.phase != Phase::Promoted)
    }

    /// Returns whether only the link may change this topic.
    pub(crate) fn is_mirror(&self, topic: TopicId) -> bool {
        self.active_link().is_some_and(|link| link.mirrors.contains_key(&topic))
    }

    /// Returns whether only the link may create a topic of this name.
    pub(crate) fn is_linked_topic(&self, name: &str) -> bool {
        self.active_link().is_some_and(|link| link.scope.has_topic(name))
    }

    /// Returns the groups with committed offsets, and the share groups.
    pub(crate) fn stored_groups(&self) -> impl Iterator<Item = &str> {
        self.group_offsets.iter().map(|(name, _)| name).chain(self.share_groups.iter().map(|(name, _)| &**name))
    }

    /// Returns whether only the link may commit offsets for this group, so that its clients must wait.
    pub(crate) fn is_linked_group(&self, group: &str) -> bool {
        self.active_link().is_some_and(|link| link.scope.has_group(group))
    }
}
