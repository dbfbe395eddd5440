//! Tells readers what has changed, so that they need not read idle partitions again.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::types::TopicPartition;

/// Apply sets both values before it publishes its index.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    unannounced: Mutex<Vec<TopicPartition>>,
    topics: AtomicU64,
}

impl Changes {
    /// Sets the changed partitions whose fetches are not all woken yet. A fetch that one of them has woken finds the
    /// others here, and so never returns a part of an entry.
    pub fn set_unannounced(&self, partitions: &[TopicPartition]) {
        partitions.clone_into(&mut self.unannounced.lock());
    }

    pub fn add_unannounced_to(&self, partitions: &mut Vec<TopicPartition>) {
        partitions.extend_from_slice(&self.unannounced.lock());
    }

    /// Notes that a topic was deleted, or got other settings.
    pub fn note_topic_change(&self) {
        self.topics.fetch_add(1, Ordering::AcqRel);
    }

    pub fn topic_changes(&self) -> u64 {
        self.topics.load(Ordering::Acquire)
    }
}
