//! The command that changes share groups. Counts are absolute, and a change to a settled record is ignored.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Batch;
use super::atomic::Atomic;
use crate::types::offset_map::Offsets;
use crate::types::{LogIndex, Term, TopicPartition};

/// Append new variants: their numbers are part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueChange {
    /// Sets or removes settings of groups of any kind, all or none.
    Configure(Vec<GroupConfigChange>),
    /// Changes the share group with this id.
    Group(Arc<str>, ShareChange),
    /// Settles jobs and stores their outputs, or does neither.
    Jobs(Box<Atomic>, Vec<JobAck>),
    /// Appends dead letters, if all are still owed.
    Letters(Letters),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfigChange {
    pub group: Arc<str>,
    pub name: String,
    /// `None` restores the default.
    pub value: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareChange {
    /// Makes the id that of a share group.
    Create,
    /// Creates the queues that are missing, each with its start offset, and marks records.
    Update { opened: Vec<(TopicPartition, i64)>, marks: Vec<(TopicPartition, Marks)> },
    /// Makes each queue start again at an offset, or with `None` removes it.
    Reset(Vec<(TopicPartition, Option<i64>)>),
    /// Removes all but the settings.
    Delete,
}

/// What happened to records of one queue, in offset order.
pub type Marks = Vec<(Offsets, Mark)>;

/// Each number counts the record's deliveries so far. All but `Failed` settle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mark {
    Accepted,
    /// A marker, an aborted record, or an offset without a record.
    Skipped,
    Failed(u16),
    Rejected(u16),
    /// The last attempt has failed.
    Exhausted(u16),
}

/// Names an entry. While a group has the same epoch, an offset names the same job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    pub term: Term,
    pub index: LogIndex,
    pub time_ms: i64,
}

impl Epoch {
    /// Returns the epoch as workers see it. A restore or a fork changes the cluster id.
    pub fn text(self, cluster_id: &str) -> String {
        format!("{cluster_id}.{}.{}.{}", self.term.0, self.index.0, self.time_ms)
    }
}

/// One of the `acks` of an atomic write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobAck {
    pub group: Arc<str>,
    pub epoch: Epoch,
    pub of: TopicPartition,
    pub offset: i64,
}

/// Dead letters of one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letters {
    pub group: Arc<str>,
    pub of: TopicPartition,
    /// The offset that each letter is about.
    pub offsets: Vec<i64>,
    pub batch: Batch,
}

impl QueueChange {
    pub(super) fn batches(&self) -> &[Batch] {
        match self {
            Self::Jobs(atomic, _) => &atomic.writes.batches,
            Self::Letters(letters) => std::slice::from_ref(&letters.batch),
            Self::Configure(_) | Self::Group(..) => &[],
        }
    }

    pub(super) fn batches_mut(&mut self) -> &mut [Batch] {
        match self {
            Self::Jobs(atomic, _) => &mut atomic.writes.batches,
            Self::Letters(letters) => std::slice::from_mut(&mut letters.batch),
            Self::Configure(_) | Self::Group(..) => &mut [],
        }
    }
}
