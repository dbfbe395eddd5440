//! Scans the segments periodically, so that the leader can decide on retention and compaction.

mod aged_facts;
pub(super) mod budgets;
pub(super) mod compaction;
pub mod retention;
