//! Indexes group members by principal and `client.id`, which together identify an outbox worker.
//!
//! A worker is armed only while it has exactly one live member. A member is live from its JoinGroup until it is
//! removed. A member id that was issued but not used does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::classic::group::{Group, Member, State};
use super::consumer::heartbeat::expel;
use super::{Context, Groups, consumer};
use crate::leader::Action;
use crate::leader::groups::classic::rebalance;
use crate::leader::groups::consumer_protocol;
use crate::leader::request::{Client, ClientKey};
use crate::state::Machine;
use crate::types::trees::CollectTree;
use crate::types::{Now, TopicPartition};

/// What a member was assigned: topic names and partition numbers.
pub(in crate::leader) type Assigned = BTreeSet<(String, i32)>;

/// A group and a member id.
type Membership = (Arc<str>, Arc<str>);

/// Members by client. Bounded by the members.
#[derive(Debug, Default)]
pub(in crate::leader) struct Clients {
    live: BTreeMap<ClientKey, BTreeSet<Membership>>,
}

impl Clients {
    pub(in crate::leader) fn add_member(&mut self, group: &Arc<str>, client: ClientKey, member_id: &Arc<str>) {
        self.live.entry(client).or_default().insert((Arc::clone(group), Arc::clone(member_id)));
    }

    pub(in crate::leader) fn remove_member(&mut self, group: &Arc<str>, client: &ClientKey, member_id: &Arc<str>) {
        if let Some(members) = self.live.get_mut(client) {
            members.remove(&(Arc::clone(group), Arc::clone(member_id)));
            if members.is_empty() {
                self.live.remove(client);
            }
        }
    }
}

/// A member that has its assignment.
#[derive(Clone, Debug)]
pub(in crate::leader) struct Synced {
    pub(in crate::leader) host: Arc<str>,
    pub(in crate::leader) session_timeout_ms: u64,
    pub(in crate::leader) assigned: Assigned,
    /// False in a consumer group (KIP-848), whose members keep their ids when they rejoin.
    pub(in crate::leader) may_be_armed: bool,
}

impl Groups {
    /// Returns the live members of a client as (group, member id).
    pub(in crate::leader) fn live(&self, key: &ClientKey) -> impl Iterator<Item = &Membership> {
        self.shared.clients.live.get(key).into_iter().flatten()
    }

    /// Returns the client of a member, or `None` if the member is unknown.
    pub(in crate::leader) fn client_of(&self, group: &str, member_id: &str) -> Option<Client> {
        match self.consumers.get(group) {
            Some(group) => Some(group.members.get(member_id)?.client.clone()),
            None => Some(self.table.get(group)?.members.get(member_id)?.client.clone()),
        }
    }

    /// Returns a member's current assignment. For a classic group, returns `None` unless the group is Stable and the
    /// assignment is in ConsumerProtocol form.
    pub(in crate::leader) fn assigned(&self, machine: &Machine, group: &str, member_id: &str) -> Option<Assigned> {
        if let Some(group) = self.consumers.get(group) {
            return Some(named(machine, group.members.get(member_id)?));
        }
        let group = self.table.get(group).filter(|group| group.state == State::Stable)?;
        assigned(group, group.members.get(member_id)?)
    }

    /// Returns the member if it has received an assignment, even if another rebalance has begun. When several workers
    /// rejoin one after the other, a rebalance is nearly always running.
    pub(in crate::leader) fn synced(&self, machine: &Machine, group: &str, member_id: &str) -> Option<Synced> {
        if let Some(group) = self.consumers.get(group) {
            let member = group.members.get(member_id)?;
            let session_timeout_ms = self.consumer_settings(machine, &group.id).session_timeout_ms;
            let (host, assigned) = (Arc::clone(&member.client.host), named(machine, member));
            return Some(Synced { host, session_timeout_ms, assigned, may_be_armed: false });
        }
        let group = self.table.get(group)?;
        let member = group.members.get(member_id).filter(|_| !group.pending_sync.contains(member_id))?;
        Some(Synced {
            host: Arc::clone(&member.client.host),
            session_timeout_ms: member.session_timeout_ms,
            assigned: assigned(group, member)?,
            may_be_armed: true,
        })
    }

    /// Expels members. Their next heartbeat gets UNKNOWN_MEMBER_ID, and they rejoin.
    pub(in crate::leader) fn evict(
        &mut self,
        machine: &Machine,
        now: Now,
        group: &str,
        members: &[Arc<str>],
        out: &mut Vec<Action>,
    ) {
        if self.with_consumers(now, group, out, |group, cx| expel(group, members, cx)).is_some() {
            return self.follow_protocol(machine, now, group, out);
        }
        self.with(now, group, out, |group, cx: &mut Context<'_>| {
            for member_id in members {
                rebalance::expel(group, member_id, cx);
            }
            rebalance::members_left(group, cx);
        });
    }
}

fn named(machine: &Machine, member: &consumer::member::Member) -> Assigned {
    let name = |of: &TopicPartition| Some((machine.topics().readable(of.topic)?.name.clone(), of.partition));
    member.assigned.keys().filter_map(name).collect_tree()
}

fn assigned(group: &Group, member: &Member) -> Option<Assigned> {
    let consumers = group.protocol_type.as_deref() == Some(consumer_protocol::PROTOCOL_TYPE);
    consumer_protocol::partitions(&member.assignment).filter(|_| consumers)
}
