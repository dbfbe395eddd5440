//! What a node knows of the object store's health, of its readers and of unfit nodes. It travels as JSON, so that it
//! can gain fields.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::egress::ReadReport;
use crate::log::fitness::Cause;

/// The state of the store and the backup. Only the leader knows more than its own blocks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreReport {
    /// None while the backup is off.
    pub backup: Option<BackupReport>,
    /// What waits for the operator.
    pub blocked: Vec<Blocking>,
    /// The first ranges of evicted records that the store lacks.
    pub missing: Vec<MissingRecords>,
    /// The number of all such records.
    pub missing_records: i64,
    /// The reads of each node that reports them.
    pub reads: Vec<ReadReport>,
    /// The unfit nodes, by ascending id.
    pub unfit: Vec<UnfitNode>,
    /// The leader stays although it is unfit, because its predecessor had the same cause.
    pub overloaded: Option<Cause>,
    /// By node: the age of the oldest committed entry that it lacks. Only the leader knows it.
    pub lag_ms: BTreeMap<u64, u64>,
    /// The nodes that are stopping, or have refused the connection that asked for their report.
    pub stopped: Vec<u64>,
}

/// A node that should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfitNode {
    /// The node.
    pub node_id: u64,
    /// Why it is unfit.
    pub cause: Cause,
}

/// The state of the backup.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupReport {
    /// `katomic_backup_age_seconds`
    pub age_seconds: f64,
    /// Whether this leader has found an intact base.
    pub has_base: bool,
    /// The bases of which the last audit missed an object.
    #[serde(default)]
    pub lost_bases: usize,
    /// Whether the age is high, or the store has lost a part of the backup.
    pub is_behind: bool,
}

/// A condition that blocks a node's archiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocking {
    /// The node.
    pub node_id: u64,
    /// The label of `katomic_archive_blocked`.
    pub reason: String,
    /// What has happened, and what to do.
    pub why: String,
}

/// Consecutive records that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRecords {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first_offset: i64,
    /// The last offset.
    pub last_offset: i64,
}

impl fmt::Display for MissingRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offsets {} to {} of {}-{}", self.first_offset, self.last_offset, self.topic, self.partition)
    }
}

impl StoreReport {
    /// Adds the report of another node.
    pub(crate) fn merge(&mut self, other: Self) {
        self.backup = self.backup.or(other.backup);
        self.blocked.extend(other.blocked);
        self.reads.extend(other.reads);
        self.unfit.extend(other.unfit);
        self.unfit.sort_by_key(|node| node.node_id);
        self.unfit.dedup_by_key(|node| node.node_id);
        self.overloaded = self.overloaded.or(other.overloaded);
        self.lag_ms.extend(other.lag_ms);
        self.stopped.extend(other.stopped);
        if self.missing.is_empty() {
            (self.missing, self.missing_records) = (other.missing, other.missing_records);
        }
    }

    /// Returns what makes the cluster unhealthy: each reason for the health overview, with a message.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        if let Some(first) = self.missing.first() {
            problems.push((
                "store_missing_records",
                format!("the store lacks {} records, first {first}", self.missing_records),
            ));
        }
        if let Some(block) = self.blocked.iter().find(|block| ["copy", "folder"].contains(&block.reason.as_str())) {
            problems.push(("store_blocked", format!("node {}: {}", block.node_id, block.why)));
        }
        if let Some(backup) = self.backup.filter(|backup| backup.is_behind) {
            problems.push(("backup_behind", format!("the backup is {:.0} s behind", backup.age_seconds.ceil())));
        }
        problems
    }
}
