//! The invariants, one in each file. A violation panics.

pub mod aborted_read;
pub mod commit_ring;
pub mod conditions_hold;
pub mod dense_offsets;
pub mod duplicate;
pub mod durable_majority;
pub mod everything_ends;
pub mod freshness;
pub mod lost_write;
pub mod markers;
pub mod mirrors;
pub mod needless_fatal;
pub mod offsets_together;
pub mod offsets_topic;
pub mod one_holder;
pub mod one_leader;
pub mod produce_then_commit;
pub mod reads;
pub mod replicas_agree;
pub mod restores;
pub mod settled_once;
pub mod stale_leader;
pub mod stale_offset;
pub mod whole_transaction;
pub mod written_once;
