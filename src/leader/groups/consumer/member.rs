//! One member of a consumer group (Kafka's `ConsumerGroupMember`), and how it follows its target assignment (Kafka's
//! `CurrentAssignmentBuilder`).
//!
//! ```text
//!                 nothing to give up, all of the target is free
//!              ┌──────────────────────────────────────────────────┐
//!              │                                                  ▼
//!   target ────┼─► UnrevokedPartitions ──gave them up──┬───► Stable at the target's epoch
//!   moved      │   keeps its epoch until then          │        ▲
//!              │                                       ▼        │ the last of them is free
//!              └─► UnreleasedPartitions: has the new epoch, waits for what others give up
//! ```
//!
//! A partition is given to nobody before the member that had it says that it reads it no more, or is put out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::assignor::Assignor;
use super::subscriptions::TopicPattern;
use crate::leader::groups::ClientKey;
pub(in crate::leader) use crate::state::groups::MemberState;
use crate::types::{ConnectionId, TopicPartition};

/// Epoch of a static member that has left and will be back (KIP-848).
pub(in crate::leader) const AWAY: i32 = -2;

/// What a member costs besides what is counted: host, timers, places in maps. A rounded guess.
const MEMBER_BYTES: usize = 1_024;
/// What a partition costs: in the target, with the member, among the owners.
const PARTITION_BYTES: usize = 48;

/// Partitions, each with the group epoch in which the member got it: what it commits under an older one is of another time.
pub(in crate::leader) type Held = BTreeMap<TopicPartition, i32>;

/// What a member said of itself in the classic protocol, while the group moves from one to the other.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::leader) struct Classic {
    pub(in crate::leader) session_timeout_ms: u64,
    /// (name, metadata), in order of preference.
    pub(in crate::leader) protocols: Vec<(Arc<str>, Bytes)>,
}

/// One member.
#[derive(Debug)]
pub(in crate::leader) struct Member {
    pub(in crate::leader) id: Arc<str>,
    pub(in crate::leader) instance_id: Option<Arc<str>>,
    pub(in crate::leader) rack_id: Option<Arc<str>>,
    pub(in crate::leader) client_id: Arc<str>,
    pub(in crate::leader) principal: Arc<str>,
    pub(in crate::leader) host: Arc<str>,
    /// How long it may take to give up partitions.
    pub(in crate::leader) rebalance_timeout_ms: u64,
    /// Topics it names.
    pub(in crate::leader) topics: BTreeSet<Arc<str>>,
    /// And those that match.
    pub(in crate::leader) pattern: Option<TopicPattern>,
    /// The assignor it asks for.
    pub(in crate::leader) assignor: Option<Assignor>,
    /// Set: it speaks the classic protocol.
    pub(in crate::leader) classic: Option<Classic>,
    /// The epoch that its requests name; 0 before the first answer, [`AWAY`].
    pub(in crate::leader) epoch: i32,
    /// The one before: the answer that raised it may have been lost.
    pub(in crate::leader) previous_epoch: i32,
    pub(in crate::leader) state: MemberState,
    /// What it is to read.
    pub(in crate::leader) assigned: Held,
    /// What it still has to give up.
    pub(in crate::leader) revoking: Held,
    /// What it will read in the end.
    pub(in crate::leader) target: BTreeSet<TopicPartition>,
    /// The newest connection on which it sent an OffsetCommit in this term.
    pub(in crate::leader) commit_connection: ConnectionId,
}

/// What a step towards the target changed.
#[derive(Debug, Default, PartialEq)]
pub(in crate::leader) struct Step {
    /// Whether there was one.
    pub(in crate::leader) taken: bool,
    /// Partitions that others may have now.
    pub(in crate::leader) released: Vec<TopicPartition>,
    /// Partitions it has now.
    pub(in crate::leader) gained: Vec<TopicPartition>,
    /// Whether it is to read less than before.
    pub(in crate::leader) revokes: bool,
}

impl Step {
    /// Whether what the member is to read is another.
    pub(in crate::leader) fn reassigns(&self) -> bool {
        self.revokes || !self.gained.is_empty()
    }
}

impl Member {
    /// A member that nothing is known of yet.
    pub(in crate::leader) fn new(
        id: Arc<str>,
        instance_id: Option<Arc<str>>,
        (principal, client_id): ClientKey,
        host: Arc<str>,
    ) -> Self {
        Self {
            id,
            instance_id,
            rack_id: None,
            client_id,
            principal,
            host,
            rebalance_timeout_ms: 1,
            topics: BTreeSet::new(),
            pattern: None,
            assignor: None,
            classic: None,
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: Held::new(),
            revoking: Held::new(),
            target: BTreeSet::new(),
            commit_connection: ConnectionId::default(),
        }
    }

    /// Whose member it is.
    pub(in crate::leader) fn client(&self) -> ClientKey {
        (Arc::clone(&self.principal), Arc::clone(&self.client_id))
    }

    /// Whether it has its target of that epoch.
    pub(in crate::leader) fn has_followed(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// The group epoch in which it got a partition that it may still commit offsets of.
    pub(in crate::leader) fn has_since(&self, of: &TopicPartition) -> Option<i32> {
        self.assigned.get(of).or_else(|| self.revoking.get(of)).copied()
    }

    /// What it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        let ids = [self.instance_id.as_ref(), self.rack_id.as_ref(), Some(&self.id), Some(&self.client_id)];
        let ids: usize = ids.iter().flatten().map(|id| id.len()).sum();
        let names: usize = self.topics.iter().map(|name| name.len() + MEMBER_BYTES / 16).sum();
        let metadata = self.classic.iter().flat_map(|classic| &classic.protocols);
        let metadata: usize = metadata.map(|(name, metadata)| name.len() + metadata.len()).sum();
        let partitions = self.assigned.len() + self.revoking.len() + self.target.len();
        MEMBER_BYTES + ids + names + metadata + partitions * PARTITION_BYTES
    }

    /// Goes one step towards the target of that epoch. `owned`: what it says it reads, None if it says nothing new; `is_free`:
    /// whether a partition is nobody's.
    pub(super) fn follow(
        &mut self,
        epoch: i32,
        owned: Option<&BTreeSet<TopicPartition>>,
        is_free: impl Fn(&TopicPartition) -> bool,
    ) -> Step {
        let reads = |held: &Held| owned.is_none_or(|owned| held.keys().any(|of| owned.contains(of)));
        let due = match self.state {
            MemberState::Stable => self.epoch != epoch,
            MemberState::UnrevokedPartitions => !reads(&self.revoking),
            MemberState::UnreleasedPartitions => true,
        };
        if !due {
            return Step::default();
        }
        let assigned = std::mem::take(&mut self.assigned);
        let (kept, lost): (Held, Held) = assigned.into_iter().partition(|(of, _)| self.target.contains(of));
        self.assigned = kept;
        let given_up = std::mem::take(&mut self.revoking);
        let mut step = Step { taken: true, revokes: !lost.is_empty(), ..Step::default() };
        self.previous_epoch = self.epoch;
        if !lost.is_empty() && reads(&lost) {
            self.state = MemberState::UnrevokedPartitions;
            self.revoking = lost;
            step.released = given_up.into_keys().collect();
            return step;
        }
        let missing = self.target.iter().filter(|of| !self.assigned.contains_key(of)).copied();
        // Its own until this moment, if it is to read again what it was to give up.
        let (gained, awaited): (Vec<_>, Vec<_>) = missing.partition(|of| given_up.contains_key(of) || is_free(of));
        self.assigned.extend(gained.iter().map(|of| (*of, epoch)));
        self.state = if awaited.is_empty() { MemberState::Stable } else { MemberState::UnreleasedPartitions };
        self.epoch = epoch;
        let others = given_up.into_keys().chain(lost.into_keys());
        step.released = others.filter(|of| !self.assigned.contains_key(of)).collect();
        step.gained = gained;
        step
    }
}
