//! A member of a consumer group (Kafka's `ConsumerGroupMember`), and its reconciliation with the target assignment
//! (Kafka's `CurrentAssignmentBuilder`).
//!
//! ```text
//!                 nothing to revoke, all of the target is free
//!              ┌──────────────────────────────────────────────────┐
//!              │                                                  ▼
//!   target ────┼─► UnrevokedPartitions ──revoked them──┬───► Stable at the target's epoch
//!   changed    │   keeps its epoch until then          │        ▲
//!              │                                       ▼        │ the last of them is free
//!              └─► UnreleasedPartitions: has the new epoch, waits for partitions that others must revoke
//! ```
//!
//! A partition is reassigned only after its previous owner has confirmed the revocation or has been removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::assignor::Assignor;
use crate::leader::request::{Client, TopicPattern};
pub(in crate::leader) use crate::state::groups::MemberState;
use crate::types::{ConnectionId, TopicPartition};

/// Epoch of a static member that has left and will be back (KIP-848).
pub(in crate::leader) const AWAY: i32 = -2;

/// An estimate of a member's fixed memory: host, timers and map entries.
const MEMBER_BYTES: usize = 1_024;
/// The memory per partition, in the target, the assignment and the owner map.
const PARTITION_BYTES: usize = 48;

/// Partitions, each with the epoch in which the member got it. A commit with an older epoch is stale.
pub(in crate::leader) type Held = BTreeMap<TopicPartition, i32>;

/// The JoinGroup data of a member that uses the classic protocol.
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
    pub(in crate::leader) client: Client,
    /// How long it may take to revoke partitions.
    pub(in crate::leader) rebalance_timeout_ms: u64,
    /// The topics that it subscribes to by name.
    pub(in crate::leader) topics: BTreeSet<Arc<str>>,
    /// The pattern that it subscribes to.
    pub(in crate::leader) pattern: Option<TopicPattern>,
    /// The assignor it asks for.
    pub(in crate::leader) assignor: Option<Assignor>,
    /// Present if it uses the classic protocol.
    pub(in crate::leader) classic: Option<Classic>,
    /// The member epoch; 0 before the first response, and [`AWAY`] after a temporary leave.
    pub(in crate::leader) epoch: i32,
    /// The previous epoch, kept because the response that raised it may have been lost.
    pub(in crate::leader) previous_epoch: i32,
    pub(in crate::leader) state: MemberState,
    /// Its current assignment.
    pub(in crate::leader) assigned: Held,
    /// The partitions that it has yet to revoke.
    pub(in crate::leader) revoking: Held,
    /// Its target assignment.
    pub(in crate::leader) target: BTreeSet<TopicPartition>,
    /// The newest connection on which it sent an OffsetCommit in this term.
    pub(in crate::leader) commit_connection: ConnectionId,
}

/// What a step towards the target changed.
#[derive(Debug, Default, PartialEq)]
pub(in crate::leader) struct Step {
    /// Whether a step was taken.
    pub(in crate::leader) taken: bool,
    /// Partitions that became free for other members.
    pub(in crate::leader) released: Vec<TopicPartition>,
    /// Partitions that it was newly assigned.
    pub(in crate::leader) gained: Vec<TopicPartition>,
    /// Whether its assignment lost partitions.
    pub(in crate::leader) revokes: bool,
}

impl Step {
    /// Returns whether the member's assignment changed.
    pub(in crate::leader) fn reassigns(&self) -> bool {
        self.revokes || !self.gained.is_empty()
    }
}

impl Member {
    /// Creates a member without a subscription or an assignment.
    pub(in crate::leader) fn new(id: Arc<str>, instance_id: Option<Arc<str>>, client: Client) -> Self {
        Self {
            id,
            instance_id,
            rack_id: None,
            client,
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

    /// Returns whether it has reached its target for this epoch.
    pub(in crate::leader) fn has_followed(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Returns the epoch in which it got a partition, if it still owns it.
    pub(in crate::leader) fn has_since(&self, of: &TopicPartition) -> Option<i32> {
        self.assigned.get(of).or_else(|| self.revoking.get(of)).copied()
    }

    /// Returns its estimated memory usage.
    pub(super) fn bytes(&self) -> usize {
        let ids = [self.instance_id.as_ref(), self.rack_id.as_ref(), Some(&self.id), Some(&self.client.client_id)];
        let ids: usize = ids.iter().flatten().map(|id| id.len()).sum();
        let names: usize = self.topics.iter().map(|name| name.len() + MEMBER_BYTES / 16).sum();
        let metadata = self.classic.iter().flat_map(|classic| &classic.protocols);
        let metadata: usize = metadata.map(|(name, metadata)| name.len() + metadata.len()).sum();
        let partitions = self.assigned.len() + self.revoking.len() + self.target.len();
        MEMBER_BYTES + ids + names + metadata + partitions * PARTITION_BYTES
    }

    /// Moves one step towards the target of `epoch`. `owned` has the partitions that the member reports, or is `None`
    /// if unchanged. `is_free` returns whether a partition has no owner.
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
        // A partition that it just revoked still counts as its own, so it can get that one back at once.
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
