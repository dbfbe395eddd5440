//! What a manifest holds besides the list of segments.

use std::time::SystemTime;

use bytes::Bytes;

use crate::types::{LogIndex, Term};

/// A checkpoint: the durable state as of one log index, from which a restart begins.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// The last entry that the state and the segments include.
    pub applied: Option<(LogIndex, Term)>,
    /// The log id of `applied` and the membership, as `log` encodes them.
    pub raft: Bytes,
    /// The replicated state, as encoded by `Machine::to_bytes`.
    pub state: Bytes,
    /// Whether it was received from another node. This node's Raft log may then end before it.
    pub received: bool,
    /// The modification time of the manifest file, for metrics.
    pub written: Option<SystemTime>,
}
