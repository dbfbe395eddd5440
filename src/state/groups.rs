//! Replicated group membership: what a new leader needs to serve every group without a rebalance.
//!
//! The leader changes a group in memory and logs the difference (`leader/groups/writes.rs`). Apply only stores it, so
//! the leader's limits on groups also bound this table. A difference that exceeds one entry is spread over several and
//! takes effect with the last, so the table always shows a state that the group really had on the leader.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ages::after;
use super::link::Scope;
use super::ordered::ordered;
use crate::types::TopicPartition;

/// A change to the membership of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChange {
    /// The group id.
    pub group: Arc<str>,
    /// How many member changes the preceding entries of this write have staged.
    pub staged: usize,
    /// The members that were added, changed or removed.
    pub members: Vec<MemberChange>,
    /// What to do with them.
    pub action: GroupAction,
}

/// A member id, and the member's new state or `None` if it was removed.
pub type MemberChange = (Arc<str>, Option<Arc<GroupMember>>);

/// What a [`GroupChange`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupAction {
    /// Keeps the member changes aside for a later entry of the same term.
    Stage,
    /// Sets the header, and applies the staged member changes and those of this entry. Creates a missing group.
    Update(GroupHeader),
    /// Removes the group with its members.
    Delete,
}

/// The state of a group apart from its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupHeader {
    /// A group of the classic protocol.
    Classic(ClassicHeader),
    /// A group of the consumer protocol (KIP-848).
    Consumer {
        /// The group epoch.
        epoch: i32,
        /// The group epoch of the last target assignment.
        assignment_epoch: i32,
    },
}

/// The state of a classic group apart from its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicHeader {
    /// The last generation.
    pub generation: i32,
    /// The generation whose assignments the members hold.
    pub assigned_generation: i32,
    /// Whether a rebalance is under way.
    pub rebalancing: bool,
    /// `consumer`, `connect` and so on. An empty group keeps it.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol selected for the generation.
    pub protocol_name: Option<Arc<str>>,
    /// The member id of the group leader.
    pub leader: Option<Arc<str>>,
}

/// One member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// Its `client.id`.
    pub client_id: Arc<str>,
    /// Its principal.
    pub principal: Arc<str>,
    /// Its address.
    pub host: Arc<str>,
    /// Its rebalance timeout.
    pub rebalance_timeout_ms: u64,
    /// Set if it speaks the classic protocol, in either kind of group.
    pub classic: Option<ClassicMember>,
    /// Set if its group is a consumer group.
    pub consumer: Option<ConsumerMember>,
}

/// What the classic protocol adds to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicMember {
    /// Its session timeout.
    pub session_timeout_ms: u64,
    /// Protocol names and metadata, in order of preference.
    pub protocols: Vec<(Arc<str>, Opaque)>,
    /// Its assignment from the group leader. Empty in a consumer group.
    pub assignment: Opaque,
}

/// What a consumer group adds to a member. The target assignment is not stored, because one heartbeat can change it
/// for every member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerMember {
    /// Its `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// The topics that it subscribes to by name.
    pub topics: Vec<Arc<str>>,
    /// The pattern that it subscribes to, and the size limit that the pattern was compiled with.
    pub pattern: Option<(Arc<str>, usize)>,
    /// The name of the assignor that it requests.
    pub assignor: Option<Arc<str>>,
    /// Its member epoch.
    pub epoch: i32,
    /// The member epoch before that.
    pub previous_epoch: i32,
    /// How far it has reconciled.
    pub state: MemberState,
    /// Its partitions, each with the epoch in which it got it.
    pub assigned: Vec<(TopicPartition, i32)>,
    /// The partitions that it has yet to revoke, likewise.
    pub revoking: Vec<(TopicPartition, i32)>,
}

/// How far a member of a consumer group has reconciled with its target assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// It has its target.
    Stable,
    /// It must revoke partitions first.
    UnrevokedPartitions,
    /// It waits for partitions that other members have not revoked.
    UnreleasedPartitions,
}

/// A client's bytes, shared with the leader's copy of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opaque(pub Bytes);

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(from).map(|bytes| Self(Bytes::copy_from_slice(bytes)))
    }
}

/// One group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredGroup {
    pub(crate) header: GroupHeader,
    #[serde(deserialize_with = "ordered")]
    pub(crate) members: imbl::OrdMap<Arc<str>, Arc<GroupMember>>,
}

/// The members of all groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupsTable {
    #[serde(deserialize_with = "ordered")]
    groups: imbl::OrdMap<Arc<str>, StoredGroup>,
    /// Member changes of unfinished writes, by group.
    #[serde(deserialize_with = "ordered")]
    staged: imbl::OrdMap<Arc<str>, Vec<MemberChange>>,
    /// State format 14 stores them.
    #[serde(skip)]
    pub(super) vacancies: Vacancies,
}

/// Since when groups have been empty. It is kept from feature level 4 on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Vacancies {
    /// The time of the level's rise or of a restore. Any group may have had members until then.
    pub known_from_ms: Option<i64>,
    #[serde(deserialize_with = "ordered")]
    by_group: imbl::OrdMap<Arc<str>, i64>,
    /// The last promoted links, oldest first. Their groups had their members at the source until then.
    promotions: Vec<(i64, Arc<Scope>)>,
}

/// An earlier promotion counts for every group.
const PROMOTIONS_MAX: usize = 16;

impl Vacancies {
    pub(super) fn note_promotion(&mut self, now_ms: i64, scope: Arc<Scope>) {
        if self.promotions.len() == PROMOTIONS_MAX {
            self.known_from_ms = self.known_from_ms.max(Some(self.promotions.remove(0).0));
        }
        self.promotions.push((now_ms, scope));
    }
}

impl GroupsTable {
    /// Returns one group.
    pub(crate) fn get(&self, group: &str) -> Option<&StoredGroup> {
        self.groups.get(group)
    }

    /// Returns all groups, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &StoredGroup)> {
        self.groups.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.groups.len()
    }

    /// Returns the ids that follow `cursor`.
    pub(crate) fn ids_after(&self, cursor: Option<Arc<str>>) -> impl Iterator<Item = &Arc<str>> {
        self.groups.range::<_, Arc<str>>(after(cursor)).map(|(id, _)| id)
    }

    /// Returns the last time at which a group may have had a member, if one is known.
    pub(crate) fn last_member_ms(&self, group: &str, now_ms: i64) -> Option<i64> {
        match self.get(group).is_some_and(|stored| !stored.members.is_empty()) {
            true => Some(now_ms),
            false => self.vacancies.by_group.get(group).copied().max(self.vacancies.known_from_ms),
        }
    }

    /// Returns whether a link has brought a group here at or after that time.
    pub(crate) fn was_promoted_since(&self, group: &str, since_ms: i64) -> bool {
        self.vacancies.promotions.iter().any(|(at_ms, scope)| *at_ms >= since_ms && scope.has_group(group))
    }

    /// Notes the time of a change that has left a group empty.
    pub(super) fn note_change(&mut self, group: &Arc<str>, now_ms: i64) {
        match self.get(group).is_some_and(|stored| stored.members.is_empty()) {
            true => self.vacancies.by_group.insert(group.clone(), now_ms),
            false => self.vacancies.by_group.remove(group),
        };
    }

    pub(crate) fn apply(&mut self, change: &GroupChange) {
        let id = Arc::clone(&change.group);
        let mut members = self.staged.remove(&id).unwrap_or_default();
        // A new write starts at 0, which drops what an abandoned one has staged.
        members.truncate(change.staged);
        members.extend(change.members.iter().cloned());
        match &change.action {
            GroupAction::Stage => drop(self.staged.insert(id, members)),
            GroupAction::Delete => drop(self.groups.remove(&id)),
            GroupAction::Update(header) => {
                let mut stored = self.groups.remove(&id).map(|group| group.members).unwrap_or_default();
                for (member_id, member) in members {
                    match member {
                        Some(member) => stored.insert(member_id, member),
                        None => stored.remove(&member_id),
                    };
                }
                self.groups.insert(id, StoredGroup { header: header.clone(), members: stored });
            }
        }
    }

    /// Removes a group that DeleteGroups names if it is empty, in the same entry as its offsets. Returns true if so.
    pub(super) fn apply_delete(&mut self, group: &str) -> bool {
        let is_empty = self.get(group).is_some_and(|stored| stored.members.is_empty());
        if is_empty {
            self.groups.remove(group);
            self.vacancies.by_group.remove(group);
        }
        is_empty
    }

    /// Drops the unfinished writes of the previous leader.
    pub(super) fn begin_term(&mut self) {
        self.staged.clear();
    }
}
