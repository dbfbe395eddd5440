//! Copies a checkpoint to a node that is too far behind to catch up from the Raft log, or to a backup.

pub(crate) mod base;
pub(super) mod receive;
pub(super) mod send;
