//! Copies a checkpoint to a node that is too far behind to catch up from the Raft log.

pub(super) mod receive;
pub(super) mod send;
