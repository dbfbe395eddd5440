//! Groups of the consumer protocol (KIP-848; Kafka's `ConsumerGroup`): the leader works out who reads what, and each member is led there by
//! its own heartbeats, without a moment at which all stand still.
//!
//! Whatever asks for another assignment (a member comes or goes, a subscription changes, a topic is made or grows) raises the
//! *group epoch*. The next heartbeat of any member works out each one's target for it, which raises the *assignment epoch*; and
//! each member follows its target in steps of its own (`member`), which ends in the *member epoch* reaching the assignment epoch.
//!
//! This file is one group, its data and the questions asked of it; `heartbeat` answers members, `classic` those that speak the classic
//! protocol while a group moves from one to the other, `stored` is its replicated form, `subscriptions` knows the topics, `assignor` shares them out.
//!
//! Invariants: `owners` has exactly what members are `assigned` and `revoking`, so a partition is with one member at the most, which
//! is what the protocol is for; `static_members` maps each instance id to a member that exists.
//!
//! Where we differ from Kafka: an assignment follows at once and not after `group.consumer.assignment.interval.ms`; a heartbeat to a
//! group that is not known is told 25, since clients take Kafka's 69 for fatal; and a static member that joins again under the same
//! member id is let in, where Kafka calls its instance id unreleased (111, fatal too).

pub mod assignor;
pub(super) mod classic;
pub mod describe;
pub mod heartbeat;
pub(in crate::leader) mod member;
pub(super) mod stored;
pub mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::leader::groups::group::GROUP_BYTES;
use crate::leader::request::MemberRef;
use crate::state::Machine;
use crate::types::{Refusal, TopicPartition};
use assignor::{Assignor, Subscriber};
use member::{AWAY, Member, Step};
use subscriptions::{Subscriptions, TopicPattern};

/// Group and assignment epoch of a group that nobody has joined, as in Kafka.
const FIRST_EPOCH: i32 = 1;

/// One group.
#[derive(Debug)]
pub(in crate::leader) struct ConsumerGroup {
    pub(in crate::leader) id: Arc<str>,
    /// Raised by whatever asks for another assignment.
    pub(in crate::leader) epoch: i32,
    /// The group epoch that the members' targets are of.
    pub(in crate::leader) assignment_epoch: i32,
    pub(in crate::leader) members: BTreeMap<Arc<str>, Member>,
    pub(in crate::leader) static_members: BTreeMap<Arc<str>, Arc<str>>,
    pub(in crate::leader) subscriptions: Subscriptions,
    /// When it became empty, the key of its place in the order in which empty groups are forgotten.
    pub(in crate::leader) empty_since_ms: Option<u64>,
    /// What it takes in memory.
    pub(in crate::leader) bytes: usize,
    /// Who may be reading a partition.
    pub(super) owners: BTreeMap<TopicPartition, Arc<str>>,
}

impl ConsumerGroup {
    /// A group nobody has joined.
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

    /// Whether it says nothing that a group not in the table would not say.
    pub(super) fn is_blank(&self) -> bool {
        self.members.is_empty() && self.epoch == FIRST_EPOCH
    }

    /// Kafka's name of its state.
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

    /// The assignor that most members ask for, of those that ask for one.
    pub(in crate::leader) fn assignor(&self) -> Assignor {
        let asked = |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        let uniform = asked(Assignor::Uniform);
        if asked(Assignor::Range) > uniform { Assignor::Range } else { Assignor::Uniform }
    }

    /// Who a member is: its id must be known and, for a static one, be the one its instance id has now.
    ///
    /// # Errors
    /// 82 if another member took over the instance id, 25 if the member is unknown.
    pub(super) fn validate(&self, member_id: &str, instance_id: Option<&Arc<str>>) -> Result<&Member, Refusal> {
        if let Some(instance_id) = instance_id {
            let current = self.static_members.get(instance_id).ok_or(Refusal::UnknownMemberId)?;
            if &**current != member_id {
                return Err(Refusal::FencedInstanceId);
            }
        }
        self.members.get(member_id).ok_or(Refusal::UnknownMemberId)
    }

    /// Whether that member may commit offsets of these partitions now (Kafka's `ConsumerGroup.validateOffsetCommit`): at its epoch
    /// anything, at an older one what it has had since then.
    pub(in crate::leader) fn validate_commit(
        &self,
        member: &MemberRef,
        transactional: bool,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Refusal> {
        let nobody = member.generation < 0 && member.member_id.is_empty() && member.instance_id.is_none();
        if member.generation < 0 && self.members.is_empty() || transactional && nobody {
            return Ok(());
        }
        let found = self.members.get(&member.member_id).ok_or(Refusal::UnknownMemberId)?;
        let had = |of: TopicPartition| found.has_since(&of).is_some_and(|since| since <= member.generation);
        if member.generation == found.epoch || member.generation < found.epoch && partitions.all(had) {
            return Ok(());
        }
        Err(if found.classic.is_some() { Refusal::IllegalGeneration } else { Refusal::StaleMemberEpoch })
    }

    /// Takes in a member, with what it has already.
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

    /// Lets a member go; others may have its partitions.
    pub(super) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.subscriptions.remove(&member.topics, member.pattern.as_ref());
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        for of in member.assigned.keys().chain(member.revoking.keys()) {
            self.owners.remove(of);
        }
        Some(member)
    }

    /// A member's subscription as of now; None: unchanged, `Some(None)`: no pattern. Whether it is another than before.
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
        // In this order: a pattern that stays is not looked up again.
        self.subscriptions.add(machine, &member.topics, member.pattern.as_ref());
        self.subscriptions.remove(&before.0, before.1.as_ref());
        true
    }

    /// Works out what each member is to read in this group epoch.
    pub(super) fn assign(&mut self, machine: &Machine) {
        let mut subscribers: Vec<Subscriber<'_>> = Vec::with_capacity(self.members.len());
        let mut last: Option<&Member> = None;
        for member in self.members.values() {
            let like = |last: &&Member| last.topics == member.topics && last.pattern == member.pattern;
            // Nearly always all subscribe to the same.
            let same = subscribers.last().filter(|_| last.as_ref().is_some_and(like));
            let topics = same.map(|same| Arc::clone(&same.topics));
            subscribers.push(Subscriber {
                member_id: &member.id,
                instance_id: member.instance_id.as_ref(),
                topics: topics.unwrap_or_else(|| Arc::new(self.subscriptions.of(machine, member))),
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

    /// A member goes one step towards its target.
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

    /// A static member left for a while (KIP-848's epoch −2): it keeps what it reads until its session ends, but not what it was to give up.
    pub(super) fn leave_for_now(&mut self, member_id: &str) -> bool {
        let Some(member) = self.members.get_mut(member_id) else { return false };
        member.epoch = AWAY;
        // Whatever it commits when it is back is in time.
        member.assigned.values_mut().for_each(|since| *since = 0);
        let released = std::mem::take(&mut member.revoking);
        released.keys().for_each(|of| drop(self.owners.remove(of)));
        !released.is_empty()
    }

    /// A static member is back under another id: it takes over what the old one had and subscribed to.
    pub(super) fn replace(&mut self, machine: &Machine, old_id: &str, new_id: &Arc<str>) {
        let Some(mut member) = self.remove(old_id) else { return };
        member.id = Arc::clone(new_id);
        member.revoking.clear();
        (member.epoch, member.previous_epoch) = (0, 0);
        self.insert(machine, member);
    }

    /// Works out what it takes in memory.
    pub(super) fn weigh(&mut self) {
        let members: usize = self.members.values().map(Member::bytes).sum();
        self.bytes = GROUP_BYTES + self.id.len() + members + self.subscriptions.bytes();
    }
}
