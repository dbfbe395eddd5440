//! The integration with openraft: its types, its log storage, its state machine, and the leader's lease.

mod commit_notices;
pub(super) mod elections;
pub mod entry_cache;
pub(super) mod executor;
pub mod lease;
pub(super) mod log_hash;
pub mod log_store;
pub(crate) mod recent;
pub mod replica;
pub mod state_machine;
pub mod types;
pub(super) mod write;
