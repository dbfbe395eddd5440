//! The data of a classic group and its members (Kafka's `ClassicGroup` and `ClassicGroupMember`).
//!
//! Responses and timers are handled in `join` and `rebalance`. A *parked* request is one that waits for a
//! rebalance. Members are ordered by id, so every choice among them is deterministic.
//!
//! Invariants: `awaiting_join` counts the members with a parked join. `supported` counts, per protocol, the members
//! that offer it. `static_members` maps each instance id to an existing member. A group with members has a leader, and
//! at least one protocol that all of them offer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::leader::request::{Caller, Client, MemberRef, Token};
use crate::types::{ConnectionId, Refusal};

/// The state of a group. Kafka's fifth state, Dead, corresponds to a group that is not in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum State {
    /// No members; the generation is remembered.
    Empty,
    /// Waits for members to join.
    PreparingRebalance,
    /// Waits for the leader's assignment.
    CompletingRebalance,
    /// Every member has, or can fetch, its assignment.
    Stable,
}

impl State {
    /// Returns Kafka's name for it, as DescribeGroups shows it.
    pub(in crate::leader) fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// What the join phase waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum JoinWait {
    /// The end of `group.initial.rebalance.delay.ms`, during which more members may join a new group.
    Initial {
        /// The current delay.
        delay_ms: u64,
        /// By how much it may still be extended.
        remaining_ms: u64,
    },
    /// All members, at most for the rebalance timeout.
    Members,
    /// This many commits, which were in flight when the join phase could otherwise have completed.
    EndTxns(u32),
}

/// One member.
#[derive(Debug)]
pub(in crate::leader) struct Member {
    pub(in crate::leader) id: Arc<str>,
    pub(in crate::leader) instance_id: Option<Arc<str>>,
    pub(in crate::leader) client: Client,
    pub(in crate::leader) session_timeout_ms: u64,
    pub(in crate::leader) rebalance_timeout_ms: u64,
    /// (name, metadata), in order of preference; each name once.
    pub(in crate::leader) protocols: Vec<(Arc<str>, Bytes)>,
    /// Its assignment in the last stable generation; empty before the first.
    pub(in crate::leader) assignment: Bytes,
    /// Its first join is not answered yet.
    pub(in crate::leader) is_new: bool,
    /// A parked JoinGroup. Only [`Group::park_join`] and [`Group::take_join`] change it, because they keep the count.
    joining: Option<Token>,
    /// A parked SyncGroup.
    pub(in crate::leader) syncing: Option<Token>,
    /// The newest connection on which it sent an OffsetCommit in this term.
    pub(in crate::leader) commit_connection: ConnectionId,
}

impl Member {
    /// Creates a member whose first join is about to be parked.
    pub(in crate::leader) fn new(id: Arc<str>, instance_id: Option<Arc<str>>, client: Client) -> Self {
        Self {
            id,
            instance_id,
            client,
            session_timeout_ms: 0,
            rebalance_timeout_ms: 0,
            protocols: Vec::new(),
            assignment: Bytes::new(),
            is_new: true,
            joining: None,
            syncing: None,
            commit_connection: ConnectionId::default(),
        }
    }

    /// Returns whether its JoinGroup is parked.
    pub(in crate::leader) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Returns its metadata for a protocol.
    pub(in crate::leader) fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols.iter().find(|(name, _)| &**name == protocol).map(|(_, bytes)| bytes.clone()).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        let names = self.id.len() + self.instance_id.as_ref().map_or(0, |id| id.len()) + self.client.client_id.len();
        protocols_bytes(&self.protocols) + self.assignment.len() + names + MEMBER_BYTES
    }
}

/// An estimate of a member's fixed memory: host, timers and map entries. It limits members that have no metadata.
const MEMBER_BYTES: usize = 512;
/// The memory of a pending member id: its queue entry and its timer.
const PENDING_BYTES: usize = 256;
/// The fixed memory of a group, without its members and its name.
pub(in crate::leader) const GROUP_BYTES: usize = 512;

/// Returns the size of a protocol list in bytes.
pub(in crate::leader) fn protocols_bytes(protocols: &[(Arc<str>, Bytes)]) -> usize {
    protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum()
}

/// One group.
#[derive(Debug)]
pub(in crate::leader) struct Group {
    pub(in crate::leader) id: Arc<str>,
    pub(in crate::leader) state: State,
    pub(in crate::leader) generation: i32,
    /// The generation whose assignments the members hold.
    pub(in crate::leader) assigned_generation: i32,
    pub(in crate::leader) protocol_type: Option<Arc<str>>,
    pub(in crate::leader) protocol_name: Option<Arc<str>>,
    pub(in crate::leader) leader: Option<Arc<str>>,
    pub(in crate::leader) members: BTreeMap<Arc<str>, Member>,
    pub(in crate::leader) static_members: BTreeMap<Arc<str>, Arc<str>>,
    /// Member ids issued with MEMBER_ID_REQUIRED and not used yet, oldest first. They do not delay a rebalance.
    pub(in crate::leader) pending: VecDeque<Arc<str>>,
    /// Members of the new generation that have not sent SyncGroup yet.
    pub(in crate::leader) pending_sync: BTreeSet<Arc<str>>,
    pub(in crate::leader) join_wait: JoinWait,
    /// A member joined during the initial delay, so the delay is extended once more.
    pub(in crate::leader) new_member_added: bool,
    /// When it became empty. This is its key in the list of empty groups.
    pub(in crate::leader) empty_since_ms: Option<u64>,
    /// Its estimated memory usage, including its members.
    pub(in crate::leader) bytes: usize,
    supported: BTreeMap<Arc<str>, usize>,
    awaiting_join: usize,
}

impl Group {
    /// Creates an empty group.
    pub(in crate::leader) fn new(id: Arc<str>) -> Self {
        Self {
            bytes: GROUP_BYTES + id.len(),
            id,
            state: State::Empty,
            generation: 0,
            assigned_generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending: VecDeque::new(),
            pending_sync: BTreeSet::new(),
            join_wait: JoinWait::Members,
            new_member_added: false,
            empty_since_ms: None,
            supported: BTreeMap::new(),
            awaiting_join: 0,
        }
    }

    /// Returns whether it has no members, pending ids or generation, so that it need not be kept.
    pub(in crate::leader) fn is_blank(&self) -> bool {
        self.state == State::Empty && self.generation == 0 && self.members.is_empty() && self.pending.is_empty()
    }

    /// Counts the members with a parked join.
    pub(in crate::leader) fn awaiting_join(&self) -> usize {
        self.awaiting_join
    }

    /// Returns whether every member has a parked join. Unlike in Kafka, pending ids do not count: a client that
    /// requests two ids and uses the second would block the group for a session timeout.
    pub(in crate::leader) fn all_joined(&self) -> bool {
        self.awaiting_join == self.members.len()
    }

    /// Returns whether this member is the group leader.
    pub(in crate::leader) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Returns whether a member id was issued and not used yet.
    pub(in crate::leader) fn is_pending(&self, member_id: &str) -> bool {
        self.pending.iter().any(|id| &**id == member_id)
    }

    /// Returns the longest rebalance timeout among the members.
    pub(in crate::leader) fn rebalance_timeout_ms(&self) -> u64 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(1)
    }

    /// Returns whether a member with these protocols may join (Kafka's `supportsProtocols`). It needs the group's
    /// protocol type and one protocol that every member offers. An empty group accepts any non-empty type and list.
    pub(in crate::leader) fn supports(&self, protocol_type: &str, protocols: &[(Arc<str>, Bytes)]) -> bool {
        if self.state == State::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        if self.members.is_empty() {
            return self.protocol_type.as_deref() == Some(protocol_type) && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.supported.get(name) == Some(&self.members.len()))
    }

    /// Returns the protocol that most members prefer among those that all offer. The leader's order breaks a tie.
    pub(in crate::leader) fn select_protocol(&self) -> Option<Arc<str>> {
        let offered_by_all = |name: &Arc<str>| self.supported.get(name) == Some(&self.members.len());
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| offered_by_all(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().max()?;
        let leader = self.members.get(self.leader.as_ref()?)?;
        let preferred = leader.protocols.iter().map(|(name, _)| name).find(|name| votes.get(name) == Some(most));
        preferred.cloned()
    }

    /// Returns the member with this id (Kafka's `validateMember`). For a static member, the id must be the current one
    /// of its instance id.
    ///
    /// # Errors
    /// FENCED_INSTANCE_ID if another member took over the instance id; UNKNOWN_MEMBER_ID if the member is unknown.
    pub(in crate::leader) fn validate(
        &self,
        member_id: &str,
        instance_id: Option<&Arc<str>>,
    ) -> Result<&Member, Refusal> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(Refusal::UnknownMemberId),
                Some(current) if &**current != member_id => return Err(Refusal::FencedInstanceId),
                Some(_) => {}
            }
        }
        self.members.get(member_id).ok_or(Refusal::UnknownMemberId)
    }

    /// Validates a member and its generation.
    ///
    /// # Errors
    /// Those of [`Group::validate`], and ILLEGAL_GENERATION.
    pub(in crate::leader) fn validate_generation(&self, member: &MemberRef) -> Result<&Member, Refusal> {
        let found = self.validate(&member.member_id, member.instance_id.as_ref())?;
        if member.generation == self.generation { Ok(found) } else { Err(Refusal::IllegalGeneration) }
    }

    /// Records a member id issued with MEMBER_ID_REQUIRED.
    pub(in crate::leader) fn add_pending(&mut self, member_id: Arc<str>) {
        self.bytes += member_id.len() + PENDING_BYTES;
        self.pending.push_back(member_id);
    }

    /// Forgets a pending member id. Returns whether it was pending.
    pub(in crate::leader) fn remove_pending(&mut self, member_id: &str) -> bool {
        let Some(at) = self.pending.iter().position(|id| &**id == member_id) else { return false };
        self.pending.remove(at);
        self.bytes -= member_id.len() + PENDING_BYTES;
        true
    }

    /// Adds a member. The first one becomes the leader and sets the protocol type.
    pub(in crate::leader) fn add(&mut self, member: Member, protocol_type: &Arc<str>) {
        if self.members.is_empty() {
            self.protocol_type = Some(Arc::clone(protocol_type));
        }
        self.remove_pending(&member.id);
        self.leader.get_or_insert_with(|| Arc::clone(&member.id));
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(&member.id));
        }
        self.count(&member.protocols);
        self.bytes += member.bytes();
        self.members.insert(Arc::clone(&member.id), member);
    }

    /// Removes a member, and picks a new leader if necessary. The caller must answer its parked requests.
    pub(in crate::leader) fn remove(&mut self, member_id: &str) -> Option<(Member, Option<Token>)> {
        let joining = self.take_join(member_id);
        let member = self.members.remove(member_id)?;
        self.discount(&member.protocols);
        self.bytes -= member.bytes();
        self.pending_sync.remove(member_id);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        if self.members.is_empty() {
            // An emptied tree keeps its last node, of kilobytes for members, and an abandoned group stays for a week.
            (self.members, self.static_members, self.pending_sync, self.supported) = Default::default();
        }
        Some((member, joining))
    }

    /// Moves a restarted static member to its new id (KIP-345). Returns the old id's parked (JoinGroup, SyncGroup).
    pub(in crate::leader) fn replace(&mut self, old_id: &str, new_id: &Arc<str>) -> (Option<Token>, Option<Token>) {
        let joining = self.take_join(old_id);
        let Some(mut member) = self.members.remove(old_id) else { return (joining, None) };
        let syncing = member.syncing.take();
        self.bytes = self.bytes - old_id.len() + new_id.len();
        member.id = Arc::clone(new_id);
        // From here on it is an established member, whose session does not expire while its join is parked.
        member.is_new = false;
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(new_id));
        }
        if self.is_leader(old_id) {
            self.leader = Some(Arc::clone(new_id));
        }
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(Arc::clone(new_id));
        }
        self.members.insert(Arc::clone(new_id), member);
        (joining, syncing)
    }

    /// Updates the member's client id, principal and host, which may change when it restarts.
    pub(in crate::leader) fn update_client(&mut self, member_id: &str, caller: &Caller) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        self.bytes = self.bytes - member.client.client_id.len() + caller.client_id.len();
        member.client = Client::of(caller);
    }

    /// Replaces a member's protocols.
    pub(in crate::leader) fn set_protocols(&mut self, member_id: &str, protocols: Vec<(Arc<str>, Bytes)>) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let (old, new) = (protocols_bytes(&member.protocols), protocols_bytes(&protocols));
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        self.bytes = self.bytes - old + new;
        self.discount(&before);
        self.count(&protocols);
    }

    /// Sets a member's assignment for the current generation.
    pub(in crate::leader) fn set_assignment(&mut self, member_id: &str, assignment: Bytes) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        self.bytes = self.bytes - member.assignment.len() + assignment.len();
        member.assignment = assignment;
    }

    /// Parks a join. Returns the member's previously parked join, if any.
    pub(in crate::leader) fn park_join(&mut self, member_id: &str, token: Token) -> Option<Token> {
        let member = self.members.get_mut(member_id)?;
        let before = member.joining.replace(token);
        if before.is_none() {
            self.awaiting_join += 1;
        }
        before
    }

    /// Takes a parked join, to answer it.
    pub(in crate::leader) fn take_join(&mut self, member_id: &str) -> Option<Token> {
        let token = self.members.get_mut(member_id)?.joining.take()?;
        self.awaiting_join -= 1;
        Some(token)
    }

    /// Ensures that the leader is a member that has rejoined (Kafka's `maybeElectNewJoinedLeader`). Returns false if
    /// none has.
    pub(in crate::leader) fn elect_joined_leader(&mut self) -> bool {
        let joined = |id: &Arc<str>| self.members.get(id).is_some_and(Member::is_joining);
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        match self.members.values().find(|member| member.is_joining()) {
            Some(member) => {
                self.leader = Some(Arc::clone(&member.id));
                true
            }
            None => false,
        }
    }

    /// Returns the tokens of all parked requests.
    pub(in crate::leader) fn waiting(&self) -> impl Iterator<Item = Token> {
        self.members.values().flat_map(|member| member.joining.into_iter().chain(member.syncing))
    }

    fn count(&mut self, protocols: &[(Arc<str>, Bytes)]) {
        for (name, _) in protocols {
            *self.supported.entry(Arc::clone(name)).or_default() += 1;
        }
    }

    fn discount(&mut self, protocols: &[(Arc<str>, Bytes)]) {
        for (name, _) in protocols {
            if let Some(count) = self.supported.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(name);
                }
            }
        }
    }
}
