//! Consumer groups of KIP-848 (Kafka's `ConsumerGroup`). The broker computes the assignment, and each member converges
//! on it through its own heartbeats, without a group-wide pause.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. The next heartbeat of any member computes the
//! target assignment, which raises the *assignment epoch*. Each member then moves towards its target (`member`) until
//! its *member epoch* equals the assignment epoch.
//!
//! This file holds one group's data. `heartbeat` handles requests, `classic` serves classic members during a migration,
//! `stored` converts to and from the replicated form, `subscriptions` resolves topics, and `assignor` computes targets.
//!
//! Invariants: `owners` holds exactly the members' `assigned` and `revoking` partitions, so a partition has at most one
//! owner. `static_members` maps each instance id to an existing member.
//!
//! Differences from Kafka:
//!
//! - The assignment is computed at once, not after `group.consumer.assignment.interval.ms`.
//! - A heartbeat to an unknown group gets UNKNOWN_MEMBER_ID, because clients treat Kafka's GROUP_ID_NOT_FOUND as fatal.
//! - A static member may rejoin with the same member id. Kafka returns UNRELEASED_INSTANCE_ID, which is fatal too.

pub mod assignor;
pub mod describe;
pub mod heartbeat;
pub(in crate::leader) mod member;
pub(super) mod migration;
pub(super) mod stored;
pub mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::leader::groups::classic::group::GROUP_BYTES;
use crate::leader::request::MemberRef;
use crate::state::Machine;
use crate::types::acl::Policy;
use crate::types::{Refusal, TopicPartition};
use assignor::{Assignor, Subscriber};
use member::{AWAY, Member, Step};
use subscriptions::{Subscriptions, TopicPattern};

/// The group epoch and assignment epoch of a new group, as in Kafka.
const FIRST_EPOCH: i32 = 1;

/// One group.
#[derive(Debug)]
pub(in crate::leader) struct ConsumerGroup {
    pub(in crate::leader) id: Arc<str>,
    /// The group epoch, raised by every change that needs a new assignment.
    pub(in crate::leader) epoch: i32,
    /// The group epoch for which the members' targets were computed.
    pub(in crate::leader) assignment_epoch: i32,
    pub(in crate::leader) members: BTreeMap<Arc<str>, Member>,
    pub(in crate::leader) static_members: BTreeMap<Arc<str>, Arc<str>>,
    pub(in crate::leader) subscriptions: Subscriptions,
    /// When it became empty. This is its key in the list of empty groups.
    pub(in crate::leader) empty_since_ms: Option<u64>,
    /// Its estimated memory usage.
    pub(in crate::leader) bytes: usize,
    /// The member that owns each partition.
    pub(super) owners: BTreeMap<TopicPartition, Arc<str>>,
}

impl ConsumerGroup {
    /// Creates an empty group.
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            bytes: GROUP_BYTES + id.len(),
            id,
            epoch: FIRST_EPOCH,
            assignment_epoch: FIRST_EPOCH,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            empty_since_ms: None,
            owners: BTreeMap::new(),
        }
    }

    /// Returns whether no member has ever joined it, so that it need not be kept.
    pub(super) fn is_blank(&self) -> bool {
        self.members.is_empty() && self.epoch == FIRST_EPOCH
    }

    /// Returns Kafka's name for its state.
    pub(in crate::leader) fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.has_followed(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Returns the assignor that most members request. A tie goes to the uniform assignor.
    pub(in crate::leader) fn assignor(&self) -> Assignor {
        let votes = |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        let uniform = votes(Assignor::Uniform);
        if votes(Assignor::Range) > uniform { Assignor::Range } else { Assignor::Uniform }
    }

    /// Returns the member with this id. For a static member, the id must be the current one of its instance id.
    ///
    /// # Errors
    /// FENCED_INSTANCE_ID if another member took over the instance id; UNKNOWN_MEMBER_ID if the member is unknown.
    pub(super) fn validate(&self, member_id: &str, instance_id: Option<&Arc<str>>) -> Result<&Member, Refusal> {
        if let Some(instance_id) = instance_id {
            let current = self.static_members.get(instance_id).ok_or(Refusal::UnknownMemberId)?;
            if &**current != member_id {
                return Err(Refusal::FencedInstanceId);
            }
        }
        self.members.get(member_id).ok_or(Refusal::UnknownMemberId)
    }

    /// Validates an offset commit like Kafka's `ConsumerGroup.validateOffsetCommit`. At its current epoch a member may
    /// commit any partition. At an older epoch it may commit only those that it has owned since then.
    pub(in crate::leader) fn validate_commit(
        &self,
        member: &MemberRef,
        transactional: bool,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Refusal> {
        let no_member = member.generation < 0 && member.member_id.is_empty() && member.instance_id.is_none();
        if member.generation < 0 && self.members.is_empty() || transactional && no_member {
            return Ok(());
        }
        let found = self.members.get(&member.member_id).ok_or(Refusal::UnknownMemberId)?;
        let had = |of: TopicPartition| found.has_since(&of).is_some_and(|since| since <= member.generation);
        if member.generation == found.epoch || member.generation < found.epoch && partitions.all(had) {
            return Ok(());
        }
        Err(if found.classic.is_some() { Refusal::IllegalGeneration } else { Refusal::StaleMemberEpoch })
    }

    /// Adds a member with its subscription and its partitions.
    pub(super) fn insert(&mut self, machine: &Machine, member: Member) {
        self.subscriptions.add(machine, &member.topics, member.pattern.as_ref());
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(&member.id));
        }
        for of in member.assigned.keys().chain(member.revoking.keys()) {
            self.owners.insert(*of, Arc::clone(&member.id));
        }
        self.members.insert(Arc::clone(&member.id), member);
    }

    /// Removes a member and frees its partitions.
    pub(super) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.subscriptions.remove(&member.topics, member.pattern.as_ref());
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        for of in member.assigned.keys().chain(member.revoking.keys()) {
            self.owners.remove(of);
        }
        if self.members.is_empty() {
            // An emptied tree keeps its last node, of kilobytes for members, and an abandoned group stays for a week.
            (self.members, self.static_members, self.owners) = Default::default();
        }
        Some(member)
    }

    /// Updates a member's subscription and returns whether it changed. `None` leaves a part unchanged, and `Some(None)`
    /// removes the pattern.
    pub(super) fn subscribe(
        &mut self,
        machine: &Machine,
        member_id: &str,
        topics: Option<BTreeSet<Arc<str>>>,
        pattern: Option<Option<TopicPattern>>,
    ) -> bool {
        let Some(member) = self.members.get_mut(member_id) else { return false };
        let topics = topics.filter(|topics| *topics != member.topics);
        let pattern = pattern.filter(|pattern| *pattern != member.pattern);
        if topics.is_none() && pattern.is_none() {
            return false;
        }
        let before = (member.topics.clone(), member.pattern.clone());
        member.topics = topics.unwrap_or_else(|| before.0.clone());
        member.pattern = pattern.unwrap_or_else(|| before.1.clone());
        // Add before removing, so that an unchanged pattern is not matched against all topics again.
        self.subscriptions.add(machine, &member.topics, member.pattern.as_ref());
        self.subscriptions.remove(&before.0, before.1.as_ref());
        true
    }

    /// Computes each member's target for the current group epoch.
    pub(super) fn assign(&mut self, machine: &Machine, policy: Option<&Policy>) {
        let mut subscribers: Vec<Subscriber<'_>> = Vec::with_capacity(self.members.len());
        let mut last: Option<&Member> = None;
        for member in self.members.values() {
            let sees_alike = |last: &Member| {
                policy.is_none()
                    || member.pattern.is_none()
                    || (&last.client.principal, &last.client.host) == (&member.client.principal, &member.client.host)
            };
            let like =
                |last: &&Member| last.topics == member.topics && last.pattern == member.pattern && sees_alike(last);
            // Members nearly always have the same subscription.
            let same = subscribers.last().filter(|_| last.as_ref().is_some_and(like));
            let topics = same.map(|same| Arc::clone(&same.topics));
            subscribers.push(Subscriber {
                member_id: &member.id,
                instance_id: member.instance_id.as_ref(),
                topics: topics.unwrap_or_else(|| Arc::new(self.subscriptions.of(machine, member, policy))),
                had: &member.target,
            });
            last = Some(member);
        }
        let targets = assignor::assign(self.assignor(), &subscribers, self.subscriptions.topics());
        for (member, target) in self.members.values_mut().zip(targets) {
            member.target = target;
        }
        self.assignment_epoch = self.epoch;
    }

    /// Moves a member one step towards its target.
    pub(super) fn follow(&mut self, member_id: &str, owned: Option<&BTreeSet<TopicPartition>>) -> Step {
        let Self { members, owners, assignment_epoch, .. } = self;
        let Some(member) = members.get_mut(member_id) else { return Step::default() };
        let step = member.follow(*assignment_epoch, owned, |of| !owners.contains_key(of));
        for of in &step.released {
            owners.remove(of);
        }
        for of in &step.gained {
            owners.insert(*of, Arc::clone(&member.id));
        }
        step
    }

    /// Handles a static member's temporary leave (epoch −2). It keeps its assignment until its session expires, and
    /// frees the partitions that it was revoking. Returns whether there were any.
    pub(super) fn leave_for_now(&mut self, member_id: &str) -> bool {
        let Some(member) = self.members.get_mut(member_id) else { return false };
        member.epoch = AWAY;
        // After it returns, a commit with any epoch is valid for these partitions.
        member.assigned.values_mut().for_each(|since| *since = 0);
        let released = std::mem::take(&mut member.revoking);
        released.keys().for_each(|of| drop(self.owners.remove(of)));
        !released.is_empty()
    }

    /// Moves a static member, with its subscription and assignment, to a new member id.
    pub(super) fn replace(&mut self, machine: &Machine, old_id: &str, new_id: &Arc<str>) {
        let Some(mut member) = self.remove(old_id) else { return };
        member.id = Arc::clone(new_id);
        member.revoking.clear();
        (member.epoch, member.previous_epoch) = (0, 0);
        self.insert(machine, member);
    }

    /// Recomputes its memory usage.
    pub(super) fn update_bytes(&mut self) {
        let members: usize = self.members.values().map(Member::bytes).sum();
        self.bytes = GROUP_BYTES + self.id.len() + members + self.subscriptions.bytes();
    }
}
