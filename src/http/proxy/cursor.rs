//! Where and how records are read: what a consumer instance passes to a fetch.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::TopicName;

use super::errors::of_kafka;
use super::media::Format;
use crate::http::reply::Failure;

pub(super) const READ_COMMITTED: i8 = 1;

/// What holds for a fetch unless its request says otherwise.
#[derive(Clone, Copy)]
pub(super) struct Defaults {
    pub format: Format,
    pub timeout_ms: i64,
    pub min_bytes: i32,
}

impl Default for Defaults {
    fn default() -> Self {
        Self { format: Format::Binary, timeout_ms: 1_000, min_bytes: 1 }
    }
}

/// The next offset to read in a partition.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    pub topic: TopicName,
    pub partition: i32,
    pub next: i64,
}

impl Cursor {
    pub fn failure(&self, error: E) -> Failure {
        of_kafka(error, &format!("{}-{}", self.topic.as_str(), self.partition))
    }
}
