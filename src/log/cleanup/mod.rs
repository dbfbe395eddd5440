//! Scans the segments periodically, so that the leader can decide on retention and compaction, and follows the
//! disk space of the voters.

mod aged_facts;
pub(super) mod budgets;
pub(super) mod compaction;
pub mod retention;
pub(super) mod space;
