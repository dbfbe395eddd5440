//! The integration with openraft: its types, its log storage, the replica that it applies to, and the leader's lease.

#[cfg(feature = "simulation")]
pub(super) mod applied;
mod commit_notices;
pub(super) mod commit_times;
pub(crate) mod commits;
pub(super) mod elections;
pub mod entry_cache;
pub(super) mod executor;
pub mod lease;
pub(super) mod log_hash;
pub mod log_store;
pub(super) mod longest_step;
pub(crate) mod recent;
pub mod replica;
pub mod types;
