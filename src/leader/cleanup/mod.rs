//! Decides what to delete: old records, superseded records, and unused ids and offsets.

pub(super) mod clock_guard;
mod compaction;
pub(crate) mod expiry;
pub(super) mod kept_retention;
mod merging;
pub(super) mod retention;
pub mod retention_window;
