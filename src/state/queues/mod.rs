//! Share groups (`docs/queues.md`), and the settings of groups of every kind.
//!
//! A *queue* is one group's state for one partition. A record is *open* until it is *settled*, and the first settlement
//! in the log wins. Members and locks are only in the leader's memory: they save work, and no promise rests on them.

mod apply;
mod group;
mod jobs;
mod letters;
mod partitions;
mod queue;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ordered::ordered;
use super::{At, Machine};
use crate::types::TopicPartition;
use crate::types::trees::CollectTree;
pub use group::ShareGroup;
use group::{Awaited, Interest};
pub use partitions::AWAITED_MAX;
pub use queue::{Debt, Queue};

/// Beyond this estimate of their memory, no group, setting or queue is added. Replicas with different limits would
/// diverge.
const BYTES_MAX: usize = if cfg!(test) { 4 << 20 } else { 256 << 20 };

/// Every id that names a share group, or has settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShareGroups {
    #[serde(deserialize_with = "ordered")]
    by_id: imbl::OrdMap<Arc<str>, Arc<ShareGroup>>,
    #[serde(skip)]
    bytes: usize,
    /// The groups that owe dead letters.
    #[serde(skip)]
    owing: imbl::OrdSet<Arc<str>>,
    /// The groups that read or await each topic.
    #[serde(skip)]
    interested: imbl::OrdSet<(Interest, Arc<str>)>,
}

impl ShareGroups {
    /// Returns what is stored for an id, which may be only the settings of another kind of group.
    pub fn entry(&self, id: &str) -> Option<&Arc<ShareGroup>> {
        self.by_id.get(id)
    }

    /// Returns that for all ids, in order.
    pub fn entries(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ShareGroup>)> {
        self.by_id.iter()
    }

    /// Returns a share group.
    pub fn get(&self, id: &str) -> Option<&Arc<ShareGroup>> {
        self.entry(id).filter(|group| group.created.is_some())
    }

    /// Returns the share groups, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ShareGroup>)> {
        self.entries().filter(|(_, group)| group.created.is_some())
    }

    /// Returns the groups that owe dead letters.
    pub fn owing(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ShareGroup>)> {
        self.owing.iter().filter_map(|id| self.by_id.get_key_value(id))
    }

    /// Returns the estimate of their memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    fn room_for_queues(&self) -> usize {
        BYTES_MAX.saturating_sub(self.bytes).div_ceil(queue::QUEUE_BYTES)
    }

    /// Returns what state format 14 adds: the groups that await topics.
    pub(super) fn awaited(&self) -> Vec<(&Arc<str>, &Awaited)> {
        self.entries().map(|(id, group)| (id, &group.awaited)).filter(|(_, awaited)| !awaited.is_empty()).collect()
    }

    /// Adds the awaited topics, and derives the counts, after a checkpoint was loaded.
    pub(super) fn index(&mut self, awaited: Vec<(Arc<str>, Awaited)>) {
        for (id, awaited) in awaited {
            if let Some(group) = self.by_id.get_mut(&id) {
                Arc::make_mut(group).awaited = awaited;
            }
        }
        self.bytes = self.by_id.keys().map(|id| id.len()).sum();
        for (id, group) in &self.by_id {
            self.interested.extend(group.interests().map(|interest| (interest, id.clone())));
        }
        self.change_all(ShareGroup::recount);
    }

    /// Follows a recovery, after which lost offsets are assigned again.
    pub(super) fn replace_epochs(&mut self, at: At) {
        self.change_all(|group| group.replace_epoch(at));
    }

    /// Changes what is stored for an id, which may be nothing yet.
    fn add_and_change(&mut self, at: At, id: &Arc<str>, change: impl FnOnce(&mut ShareGroup)) {
        if !self.by_id.contains_key(id) {
            let mut group = ShareGroup::default();
            group.replace_epoch(at);
            self.by_id.insert(id.clone(), group.into());
            self.bytes += id.len();
        }
        self.change_topics(id, |group| {
            change(group);
            group.recount();
        });
    }

    /// Makes a change that may add or remove topics.
    fn change_topics(&mut self, id: &Arc<str>, change: impl FnOnce(&mut ShareGroup)) {
        let interests = |groups: &Self| -> BTreeSet<Interest> {
            groups.entry(id).into_iter().flat_map(|group| group.interests()).collect_tree()
        };
        let before = interests(self);
        self.change(id, change);
        let after = interests(self);
        before.difference(&after).for_each(|gone| drop(self.interested.remove(&(gone.clone(), id.clone()))));
        self.interested.extend(after.difference(&before).map(|new| (new.clone(), id.clone())));
    }

    /// Changes what is stored for an id, apart from its topics. Forgets the id if nothing is left.
    fn change(&mut self, id: &Arc<str>, change: impl FnOnce(&mut ShareGroup)) {
        let Some(group) = self.by_id.get_mut(id).map(Arc::make_mut) else { return };
        self.bytes -= group.bytes;
        let was_owing = group.owed() > 0;
        change(group);
        match (was_owing, group.owed() > 0) {
            (false, true) => drop(self.owing.insert(id.clone())),
            (true, false) => drop(self.owing.remove(id)),
            _ => {}
        }
        if group.created.is_some() || !group.configs.is_empty() {
            self.bytes += group.bytes;
        } else {
            self.bytes -= id.len();
            self.by_id.remove(id);
        }
    }

    fn change_all(&mut self, mut change: impl FnMut(&mut ShareGroup)) {
        self.by_id.keys().cloned().collect::<Vec<_>>().iter().for_each(|id| self.change(id, &mut change));
    }

    /// Changes each group that has one of these interests.
    fn change_interested(&mut self, any: impl IntoIterator<Item = Interest>, mut change: impl FnMut(&mut ShareGroup)) {
        let groups = any.into_iter().flat_map(|interest| {
            self.interested.range((interest.clone(), Arc::<str>::default())..).take_while(move |it| it.0 == interest)
        });
        let ids: BTreeSet<Arc<str>> = groups.map(|(_, id)| id.clone()).collect_tree();
        ids.iter().for_each(|id| self.change_topics(id, &mut change));
    }
}

impl Machine {
    /// Returns the share groups, and the settings of groups.
    pub(crate) fn share_groups(&self) -> &ShareGroups {
        &self.share_groups
    }

    /// Returns the number of open offsets, without the markers and aborted records at the partition's end.
    pub(crate) fn share_lag(&self, of: TopicPartition, queue: &Queue) -> u64 {
        self.end_of_records(of).map_or(0, |end| queue.open_count_below(end.0))
    }
}
