//! What DescribeShareGroupOffsets adds for Katomic's own clients, if the request has the tagged field [`TAG`].
//!
//! The same field of each group and each partition in the response then holds JSON.

use serde::{Deserialize, Serialize};

/// The tag of the field. No KIP uses a tag this high.
pub(crate) const TAG: i32 = 0x4b48;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupDetails {
    /// What `acks` must name.
    pub epoch: String,
    /// Whether only atomic writes accept its records.
    pub is_atomic: bool,
    /// Why dead letters cannot be written.
    pub letters_wait: Option<String>,
    /// Its compacted topics, which lose open records without counting them as lost.
    pub compacted_topics: Vec<String>,
}

/// Counts of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct QueueDetails {
    pub lag: u64,
    pub locked: u64,
    pub backing_off: u64,
    pub owed: u64,
}
