//! Types that all modules share: ids, record batches and their codecs, refusals, and the tables of settings. This
//! module imports no other.
//!
//! Begin reading at `ids.rs`, and then `refusal.rs` and `record_batch/mod.rs`.

pub mod acl;
pub(crate) mod atomic;
pub mod checksum;
pub mod codec;
pub mod credential;
pub(crate) mod encoding;
#[cfg(test)]
mod hostile;
pub mod ids;
pub mod keys;
pub(crate) mod offset_map;
pub(crate) mod pattern;
pub(crate) mod position;
pub(crate) mod queue_details;
pub mod record_batch;
pub mod records;
pub mod refusal;
pub(crate) mod relay;
pub(crate) mod restore;
pub(crate) mod schema;
pub mod segment_facts;
pub mod settings;
pub(crate) mod trees;
pub(crate) mod varint;

pub use ids::{ConnectionId, LogIndex, Now, Offset, PartitionId, ProducerIdAndEpoch, Term, TopicId, TopicPartition};
pub use keys::{BatchKeys, Key, SentKeys};
pub use record_batch::RecordBatch;
pub use refusal::Refusal;
pub use segment_facts::{PartitionFacts, SegmentFacts};

/// The software name that `katomic bench --transactions` sends in ApiVersions.
pub(crate) const BENCH_SOFTWARE: &str = "katomic-bench";
/// The software name that `katomic relay` sends in ApiVersions.
pub(crate) const RELAY_SOFTWARE: &str = "katomic-relay";
/// The software name that the other commands send in ApiVersions.
pub(crate) const COMMAND_SOFTWARE: &str = "katomic-cli";
/// The client id of HTTP requests, as quotas and logs see it.
pub(crate) const SESSION_CLIENT_ID: &str = "http-proxy";
/// The empty topic in which each relay's group has an offset: the time of its last relayed transaction in Unix seconds.
pub(crate) const RELAY_TOPIC: &str = "katomic-relay";
