//! The entries of the link. Append new variants and never reorder them: their numbers are part of the log format.

use serde::{Deserialize, Serialize};

use super::{Batch, DeletedOffsets, GroupOffsets, NewTopic, Trim};
use crate::state::security::SecurityChange;
use crate::types::{LogIndex, Offset, PartitionId, TopicId, TopicPartition};

/// What a link copies. The patterns have RE2's syntax, and must match whole names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patterns {
    /// The topics.
    pub topics: String,
    /// The groups.
    pub groups: String,
    /// Whether `_schemas` is copied, whatever the pattern says.
    pub has_schemas: bool,
}

/// A change of the link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkChange {
    /// Starts a link. The index of this entry is its id.
    Create(Patterns),
    /// Changes the link with this id. A late entry therefore does nothing to a later link.
    Of(LogIndex, LinkAction),
}

/// What happens to a link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkAction {
    /// Pauses or resumes it.
    Pause(bool),
    /// Forgets it.
    Delete {
        /// Deletes the mirrors too. A link that is not promoted needs this, and a promoted one refuses it.
        with_topics: bool,
    },
    /// Creates mirrors, adds partitions, and changes the copied settings.
    Topics {
        /// The source's cluster id.
        source_id: String,
        /// Each mirror as it must be, with the id of its topic on the source, if that has ids. Its own id is always a
        /// new one, and is used only if no mirror has its name. So a mirror that is deleted meanwhile does not get its
        /// id again, under which the segments and the backup still have its records.
        mirrors: Vec<(NewTopic, Option<TopicId>)>,
    },
    /// Appends batches.
    Copy(CopiedRecords),
    /// Stops partitions until their mirrors are deleted, each with the reason.
    Stop(Vec<(TopicPartition, String)>),
    /// Stores groups' offsets with a stamp, which the leader sets.
    Offsets(LogIndex, Vec<GroupOffsets>),
    /// Raises log start offsets, at most to the log end.
    Trim(Vec<Trim>),
    /// Records for each partition when it last had all records that the source would serve.
    CaughtUp(Vec<(TopicPartition, i64)>),
    /// Replaces the report.
    Report(Box<Report>),
    /// Makes a promotion wait for a round that begins after this entry.
    AwaitRound,
    /// Makes the mirrors writable and the linked groups usable.
    Promote {
        /// Ignores what blocks it.
        force: bool,
    },
}

/// What happens to a link, from feature level 3 on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LinkUpdate {
    /// Changes what it copies.
    Options(Box<LinkOptions>),
    /// Deletes offsets of linked groups, as the source has.
    DeleteOffsets(Vec<DeletedOffsets>),
    /// Lists the linked groups that the source no longer has. A promotion deletes them, unless it is forced.
    GoneGroups(Vec<String>),
    /// Says that these partitions may miss a tombstone with their next batches.
    Doubt(Vec<TopicPartition>),
    /// Ends a partition's doubt, because a comparison that began after this entry found the source's keys.
    Compared(TopicPartition, LogIndex),
    /// Records the leader epochs that partitions have on the source.
    Epochs(Vec<(TopicPartition, i32)>),
    /// Copies ACLs or quotas.
    Access(SecurityChange),
    /// Replaces the review.
    Review(Box<Review>),
    /// Sets the start offsets of a linked share group, or deletes it.
    Queue(std::sync::Arc<str>, super::queue::ShareChange),
}

/// A change of what a link copies. What is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkOptions {
    /// As in [`Patterns`].
    pub topics: Option<String>,
    /// As in [`Patterns`].
    pub groups: Option<String>,
    /// Whether `_schemas` is copied.
    pub schemas: Option<bool>,
    /// A pattern for the groups that may stay behind although they read a mirror.
    pub ignored_groups: Option<String>,
    /// Whether ACLs are copied.
    pub acls: Option<bool>,
    /// Whether quotas are copied.
    pub quotas: Option<bool>,
    /// Deletes the mirrors that no longer match. Without it, such a change is refused.
    pub with_topics: bool,
}

/// What a promotion would mean, beyond records and linked offsets. Unlike a report, it is written only if it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    pub(crate) equal: Vec<String>,
    pub(crate) not_compared: Vec<String>,
    pub(crate) stays_behind: Vec<String>,
    pub(crate) users_without_password: Vec<String>,
    /// The report repeats the first of them.
    pub(crate) blockers: Vec<String>,
}

impl Review {
    /// Returns the first findings of each kind that block nothing.
    pub(crate) fn notes(&self) -> Vec<String> {
        const LINES_MAX: usize = 20;
        let lists = [("not compared", &self.not_compared), ("stays behind", &self.stays_behind)];
        let lines = lists.map(|(kind, list)| list.iter().take(LINES_MAX).map(move |line| format!("{kind}: {line}")));
        lines.into_iter().flatten().collect()
    }
}

/// Batches from the source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CopiedRecords {
    /// Where each partition must end. For any other, the entry is repeated or late, and does nothing.
    pub ends: Vec<(TopicPartition, Offset)>,
    /// The batches with their base offsets. The source has no committed record in the gap before each.
    pub batches: Vec<Batch>,
    /// The source's log start offsets, where they are beyond `ends`.
    pub starts: Vec<Trim>,
}

/// What the leader knows of the link. It replaces the report about once a second. Each list is bounded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The offsets that the source has beyond the mirrors' ends.
    pub lag_records: u64,
    /// The rate of copying.
    pub records_per_second: u64,
    /// The rate of copying, in bytes.
    pub bytes_per_second: u64,
    /// When the lag will be 0, if it is shrinking.
    pub seconds_left: Option<u64>,
    /// What has failed since the previous report.
    pub error: Option<String>,
    /// The number of partitions that are not being copied.
    pub stopped_partitions: u64,
    /// The first of them.
    pub stopped: Vec<Stopped>,
    /// What else blocks a promotion.
    pub blockers: Vec<String>,
    /// What the operator should know, such as topics that were deleted on the source.
    pub notes: Vec<String>,
    /// The round that has ended with this report.
    pub round: Option<Round>,
}

/// A partition that is not being copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// Its topic.
    pub topic: String,
    /// Its number, or `None` for all of the topic.
    pub partition: Option<PartitionId>,
    /// Why, and what to do.
    pub reason: String,
}

/// A round that has ended: all that the source had when it began is here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The cluster's time when it began.
    pub began_ms: i64,
    /// The last entry that was applied then.
    pub began_after: LogIndex,
}

impl LinkChange {
    /// The id under which `topic restore` sends [`LinkAction::Copy`]. No link has it.
    pub(crate) const RESTORE: LogIndex = LogIndex(u64::MAX);

    /// Returns whether it must wait while the disk is full.
    pub(crate) fn takes_space(&self) -> bool {
        matches!(self, Self::Of(_, LinkAction::Topics { .. } | LinkAction::Copy(_) | LinkAction::Offsets(..)))
    }

    pub(crate) fn batches(&self) -> &[Batch] {
        match self {
            Self::Of(_, LinkAction::Copy(copied)) => &copied.batches,
            _ => &[],
        }
    }

    pub(super) fn batches_mut(&mut self) -> &mut [Batch] {
        match self {
            Self::Of(_, LinkAction::Copy(copied)) => &mut copied.batches,
            _ => &mut [],
        }
    }
}
