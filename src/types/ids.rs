//! Ids and numbers, each with its own type so that they cannot be mixed up.
//!
//! [`LogIndex`] counts Raft entries, and [`Offset`] counts the records of one partition.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The index of an entry in the Raft log; the first entry has index 0 (as in openraft).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogIndex(pub u64);

/// A Raft term. The leader epoch that Kafka clients see is the term (one leader per term).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

impl Term {
    /// Returns the term as Kafka's `leader_epoch`. Terms grow by one per election, so this saturates only in theory.
    pub fn leader_epoch(self) -> i32 {
        i32::try_from(self.0).unwrap_or(i32::MAX)
    }
}

/// The offset of a record within its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Offset(pub i64);

/// The number of a partition within its topic, from 0.
pub type PartitionId = i32;

/// A topic's unique id (KIP-516). A topic that is recreated under the same name gets a new id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicId(pub [u8; 16]);

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// One partition of one topic. It holds the topic id, so it never matches a recreated topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number within it.
    pub partition: PartitionId,
}

/// A producer id and its epoch, like Kafka's class of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerIdAndEpoch {
    /// The producer id; −1 on the wire means none.
    pub producer_id: i64,
    /// The epoch, 0 to 32,767.
    pub epoch: i16,
}

/// A client connection, numbered in the order in which connections were accepted: a greater one is newer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A reading of both clocks. An I/O module takes it once per request and passes it to the pure modules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Wall clock in milliseconds since the Unix epoch, for stored timestamps.
    pub wall_ms: i64,
    /// Monotonic clock in milliseconds, for timers. It keeps running while the machine is suspended.
    pub mono_ms: u64,
}
