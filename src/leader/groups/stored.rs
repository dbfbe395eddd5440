//! Converts groups to their replicated form (`state/groups.rs`), and loads them from it when a term begins.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::Groups;
use super::classic::group::{Group, Member, State};
use super::consumer::stored::Patterns;
use super::stored_member::{loaded_protocols, stored_client, stored_protocols};
use super::writes::{Marked, Writes};
use crate::leader::groups::classic::rebalance;
use crate::state::Machine;
use crate::state::groups::{
    ClassicHeader, ClassicMember, GroupAction, GroupChange, GroupHeader, GroupMember, MemberChange, Opaque, StoredGroup,
};
use crate::types::Now;
use crate::types::trees::CollectTree;

impl Groups {
    /// Loads the replicated groups at the start of a term, and gives each member a full session timeout.
    pub fn begin(&mut self, machine: &Machine, now: Now) {
        self.shared.writes = Writes::new(machine);
        let mut patterns = Patterns::new();
        for (id, stored) in machine.groups().iter() {
            match &stored.header {
                GroupHeader::Classic(header) => self.load_classic(now, id, header, stored),
                GroupHeader::Consumer { epoch, assignment_epoch } => {
                    self.load_consumers(machine, now, id, (*epoch, *assignment_epoch), stored, &mut patterns);
                }
            }
        }
    }

    /// Loads a classic group. A rebalance that was under way starts again with its join phase.
    fn load_classic(&mut self, now: Now, id: &Arc<str>, header: &ClassicHeader, stored: &StoredGroup) {
        let mut group = Group::new(Arc::clone(id));
        group.generation = header.generation;
        group.assigned_generation = header.assigned_generation;
        group.protocol_type.clone_from(&header.protocol_type);
        group.protocol_name.clone_from(&header.protocol_name);
        group.leader = header.leader.clone().filter(|leader| stored.members.contains_key(leader));
        let protocol_type = header.protocol_type.clone().unwrap_or_default();
        for (member_id, member) in &stored.members {
            let Some(member) = Member::load(member_id, member) else { continue };
            self.shared.clients.add_member(id, member.client.key(), member_id);
            group.add(member, &protocol_type);
            group.state = State::Stable;
        }
        self.shared.bytes += group.bytes;
        self.table.insert(Arc::clone(id), group);
        self.with(now, id, &mut Vec::new(), |group, cx| {
            cx.track_empty(group);
            for member_id in group.members.keys() {
                cx.restart_session(group, member_id);
            }
            if header.rebalancing {
                rebalance::prepare(group, cx);
            }
        });
    }

    /// Returns the entries that bring the replicated group up to date, or none if it is.
    pub(super) fn difference(&self, machine: &Machine, id: &Arc<str>, marked: &Marked) -> VecDeque<GroupChange> {
        let stored = machine.groups().get(id);
        let (classic, consumers) = (self.table.get(id), self.consumers.get(id));
        let header = classic.and_then(Group::header).or_else(|| consumers.map(|group| group.header()));
        let Some(header) = header else {
            return stored.map(|_| self.entries(id, Vec::new(), GroupAction::Delete)).unwrap_or_default();
        };
        let member_ids: BTreeSet<&Arc<str>> = match marked {
            Marked::Members(member_ids) => member_ids.iter().collect_tree(),
            Marked::All => (stored.into_iter().flat_map(|group| group.members.keys()))
                .chain(classic.into_iter().flat_map(|group| group.members.keys()))
                .chain(consumers.into_iter().flat_map(|group| group.members.keys()))
                .collect_tree(),
        };
        let change = |member_id: &Arc<str>| {
            let member = match consumers {
                Some(group) => group.members.get(member_id).map(|member| member.stored()),
                None => classic.and_then(|group| group.members.get(member_id)?.stored()),
            };
            let before = stored.and_then(|group| group.members.get(member_id));
            (member.as_ref() != before.map(Arc::as_ref)).then(|| (Arc::clone(member_id), member.map(Arc::new)))
        };
        let members: Vec<MemberChange> = member_ids.into_iter().filter_map(change).collect();
        if members.is_empty() && stored.is_some_and(|group| group.header == header) {
            return VecDeque::new();
        }
        self.entries(id, members, GroupAction::Update(header))
    }

    /// Splits member changes over as many entries as they need. The limits on a member make it fit into one entry.
    fn entries(&self, id: &Arc<str>, members: Vec<MemberChange>, last: GroupAction) -> VecDeque<GroupChange> {
        let starting_at =
            |staged| GroupChange { group: Arc::clone(id), staged, members: Vec::new(), action: GroupAction::Stage };
        let (mut entries, mut entry, mut entry_bytes) = (VecDeque::new(), starting_at(0), 0);
        for (number, member) in members.into_iter().enumerate() {
            let bytes = postcard::serialized_size(&member).expect("a member can be encoded");
            if entry_bytes > 0 && entry_bytes + bytes > self.settings.entry_bytes_max {
                entries.push_back(std::mem::replace(&mut entry, starting_at(number)));
                entry_bytes = 0;
            }
            entry_bytes += bytes;
            entry.members.push(member);
        }
        entries.push_back(GroupChange { action: last, ..entry });
        entries
    }
}

impl Group {
    /// Returns the replicated header, or `None` while the group has neither a generation nor a member to replicate.
    fn header(&self) -> Option<GroupHeader> {
        // New members are not replicated, so a group that has no others is stored as empty.
        let has_members = self.members.values().any(|member| !member.is_new);
        let header = ClassicHeader {
            generation: self.generation,
            assigned_generation: self.assigned_generation,
            rebalancing: has_members && self.state != State::Stable,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone().filter(|_| has_members),
            leader: self.leader.clone().filter(|_| has_members),
        };
        (self.generation > 0 || has_members).then_some(GroupHeader::Classic(header))
    }
}

impl Member {
    /// Returns the replicated form, or `None` before the first JoinGroup response. The client may not know its member
    /// id until then, and the next leader would wait for it in vain.
    fn stored(&self) -> Option<GroupMember> {
        (!self.is_new).then(|| GroupMember {
            instance_id: self.instance_id.clone(),
            client_id: Arc::clone(&self.client.client_id),
            principal: Arc::clone(&self.client.principal),
            host: Arc::clone(&self.client.host),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            classic: Some(ClassicMember {
                session_timeout_ms: self.session_timeout_ms,
                protocols: stored_protocols(&self.protocols),
                assignment: Opaque(self.assignment.clone()),
            }),
            consumer: None,
        })
    }

    fn load(id: &Arc<str>, stored: &GroupMember) -> Option<Self> {
        let classic = stored.classic.as_ref()?;
        let mut member = Self::new(Arc::clone(id), stored.instance_id.clone(), stored_client(stored));
        member.session_timeout_ms = classic.session_timeout_ms;
        member.rebalance_timeout_ms = stored.rebalance_timeout_ms;
        member.protocols = loaded_protocols(classic);
        member.assignment = classic.assignment.0.clone();
        member.is_new = false;
        Some(member)
    }
}
