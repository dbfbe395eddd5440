//! The fetches that wait for data, by partition.
//!
//! A fetch registers once for all its partitions, then reads again so that it misses nothing that arrived before the
//! registration. It then sleeps until it is woken or times out. Waking only notifies the fetch; the apply thread never
//! reads for it. Dropping the registration removes it, for example when the connection closes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::limits::FETCH_WAITS_MAX;
use crate::types::TopicPartition;

#[derive(Debug, Default)]
struct Lists {
    by_partition: HashMap<TopicPartition, Vec<Arc<Notify>>>,
    /// Registrations over all partitions, at most [`FETCH_WAITS_MAX`].
    count: usize,
}

/// The registry of waiting fetches.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    lists: Mutex<Lists>,
}

/// The registration of one waiting fetch.
#[derive(Debug)]
pub(super) struct Waiting {
    waiters: Arc<Waiters>,
    partitions: Vec<TopicPartition>,
    notify: Arc<Notify>,
}

impl Waiters {
    /// Registers a fetch. Returns None if too many are waiting already.
    pub(super) fn register(self: &Arc<Self>, partitions: Vec<TopicPartition>) -> Option<Waiting> {
        let notify = Arc::new(Notify::new());
        let mut lists = self.lists.lock();
        if lists.count + partitions.len() > FETCH_WAITS_MAX {
            return None;
        }
        lists.count += partitions.len();
        for partition in &partitions {
            lists.by_partition.entry(*partition).or_default().push(notify.clone());
        }
        Some(Waiting { waiters: self.clone(), partitions, notify })
    }

    /// Wakes every fetch that waits on one of these partitions.
    pub(super) fn wake(&self, partitions: &[TopicPartition]) {
        let lists = self.lists.lock();
        if lists.count == 0 {
            return;
        }
        let waiting = partitions.iter().filter_map(|partition| lists.by_partition.get(partition));
        // A fetch that is not asleep yet gets a stored permit. Several wakes before its next read count as one.
        waiting.flatten().for_each(|notify| notify.notify_one());
    }

    /// Returns the number of registrations over all partitions.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        let lists = self.lists.lock();
        assert_eq!(lists.count, lists.by_partition.values().map(Vec::len).sum::<usize>());
        lists.count
    }
}

impl Waiting {
    /// Waits until the fetch is woken. Returns at once if it was woken since the last call.
    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut lists = self.waiters.lists.lock();
        lists.count -= self.partitions.len();
        for partition in &self.partitions {
            if let Entry::Occupied(mut list) = lists.by_partition.entry(*partition) {
                // Remove one entry per occurrence: a partition that was registered twice is in the list twice.
                if let Some(at) = list.get().iter().position(|notify| Arc::ptr_eq(notify, &self.notify)) {
                    list.get_mut().swap_remove(at);
                }
                if list.get().is_empty() {
                    list.remove();
                }
            }
        }
    }
}
