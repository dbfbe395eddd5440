//! One share group in the leader's memory, and the handler that decides about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::claims::Fetching;
use super::holds::Holds;
use super::members::Member;
use super::sessions::Session;
use super::{BYTES_MAX, Shared};
use crate::leader::proposals::Proposals;
use crate::leader::{EventContext, earliest};
use crate::state::queues::{Queue, ShareGroup};
use crate::types::settings::group::{GroupDefaults, ShareSettings};
use crate::types::{TopicId, TopicPartition};

/// About the memory of a group with the first node of each of its trees.
const GROUP_BYTES: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Group {
    /// Kafka's group epoch.
    pub epoch: i32,
    pub members: BTreeMap<Arc<str>, Member>,
    /// By member id. A session outlives its member, so workers go on before they rejoin a new leader.
    pub sessions: BTreeMap<Arc<str>, Session>,
    /// The fetches that wait or read, in arrival order.
    pub fetches: BTreeMap<u64, Fetching>,
    /// The queues with a claim, or with open records that are abandoned or not available.
    pub queues: BTreeMap<TopicPartition, Holds>,
    /// The topics that list this group in [`Shared::readers`].
    pub topics: BTreeSet<TopicId>,
    /// Resets and deletions in flight. Nothing is handed out meanwhile.
    pub resets: usize,
    /// Entries in flight that create the group. Their members may have left.
    pub creations: usize,
    /// None of its deadlines is earlier.
    pub wake_ms: Option<u64>,
    /// Its part of [`Shared::bytes`].
    bytes: usize,
}

impl Group {
    pub fn is_unused(&self) -> bool {
        !self.reserves_id() && self.sessions.is_empty() && self.queues.is_empty()
    }

    /// Returns whether no other kind of group may take the id, even if this one is not stored yet.
    pub fn reserves_id(&self) -> bool {
        !self.members.is_empty() || self.resets > 0 || self.creations > 0
    }
}

/// Decides one event of one share group.
pub(super) struct ShareHandler<'a, 'm> {
    pub cx: &'a mut EventContext<'m>,
    pub proposals: &'a mut Proposals,
    pub defaults: &'a GroupDefaults,
    pub shared: &'a mut Shared,
    pub id: &'a Arc<str>,
    pub group: &'a mut Group,
    /// `None` until the entry that creates the group is applied.
    pub stored: Option<&'m ShareGroup>,
    pub settings: ShareSettings,
    pub now_ms: u64,
}

impl<'a, 'm> ShareHandler<'a, 'm> {
    pub fn new(
        cx: &'a mut EventContext<'m>,
        proposals: &'a mut Proposals,
        defaults: &'a GroupDefaults,
        shared: &'a mut Shared,
        id: &'a Arc<str>,
        group: &'a mut Group,
    ) -> Self {
        let (entry, now_ms) = (cx.machine.share_groups().entry(id).map(|it| &**it), cx.now.mono_ms);
        let settings = defaults.share(entry.map_or(&BTreeMap::new(), |it| &it.configs));
        let stored = entry.filter(|it| it.created.is_some());
        Self { cx, proposals, defaults, shared, id, group, stored, settings, now_ms }
    }

    pub fn queue(&self, of: TopicPartition) -> Option<&'m Queue> {
        self.stored?.queue(of)
    }

    pub fn holds(&mut self, of: TopicPartition) -> &mut Holds {
        self.group.queues.entry(of).or_default()
    }

    pub fn holds_of(&self, of: TopicPartition) -> &Holds {
        static NOTHING: std::sync::LazyLock<Holds> = std::sync::LazyLock::new(Holds::default);
        self.group.queues.get(&of).unwrap_or(&NOTHING)
    }

    /// Returns the offset below which the group may read.
    pub fn readable_end(&self, of: TopicPartition) -> Option<i64> {
        let machine = self.cx.machine;
        match self.settings.reads_committed {
            true => machine.last_stable_offset(of).map(|end| end.0),
            false => machine.topics().partition(of).map(|partition| partition.next_offset.0),
        }
    }

    /// Returns whether a delivery with this number is a record's last. An atomic group drops no job without a letter.
    pub fn is_last_attempt(&self, of: TopicPartition, attempt: u16) -> bool {
        attempt >= self.settings.deliveries_max && (!self.settings.is_atomic || self.has_letters(of))
    }

    pub fn has_letters(&self, of: TopicPartition) -> bool {
        self.stored.zip(self.cx.machine.topics().get(of.topic)).is_some_and(|(it, topic)| it.has_letters_for(topic))
    }

    /// Makes the group's timers run at this time, or earlier.
    pub fn wake_at(&mut self, at_ms: u64) {
        self.group.wake_ms = earliest([self.group.wake_ms, Some(at_ms)]);
    }

    /// Returns whether members and sessions may grow. They leave a quarter to locks, so that they stop no delivery.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.shared.bytes + bytes <= BYTES_MAX / 4 * 3
    }

    /// Estimates the group's memory again. Members and sessions count at once, and locks at the next timer.
    pub fn recount(&mut self) {
        let Group { members, sessions, queues, bytes, .. } = &mut *self.group;
        let parts = members.values().map(|it| it.bytes).chain(sessions.values().map(|it| it.bytes));
        let now = GROUP_BYTES + self.id.len() + parts.chain(queues.values().map(Holds::bytes)).sum::<usize>();
        self.shared.bytes = self.shared.bytes + now - std::mem::replace(bytes, now);
    }

    /// Has changes of a topic's partitions passed to this group.
    pub fn watch(&mut self, topic: TopicId) {
        if self.group.topics.insert(topic) {
            self.shared.readers.entry(topic).or_default().insert(self.id.clone());
        }
    }

    pub fn unwatch(&mut self, is_over: impl Fn(TopicId) -> bool) {
        for topic in self.group.topics.extract_if(.., |topic| is_over(*topic)) {
            if self.shared.readers.get_mut(&topic).is_some_and(|ids| ids.remove(self.id) && ids.is_empty()) {
                self.shared.readers.remove(&topic);
            }
        }
    }

    /// Takes the group out of what all groups share.
    pub fn forget(mut self) {
        self.unwatch(|_| true);
        self.shared.bytes -= self.group.bytes;
    }
}
