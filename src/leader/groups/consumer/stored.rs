//! Converts consumer groups to their replicated form, and loads them from it.
//!
//! Target assignments are not replicated. In a reconciled group each member's target is what it holds. Any other group
//! gets a new group epoch when it is loaded, so the next heartbeat computes targets from what the members hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ConsumerGroup;
use super::assignor::Assignor;
use super::heartbeat::session;
use super::member::{AWAY, Classic, Member};
use super::subscriptions::TopicPattern;
use crate::leader::groups::Groups;
use crate::leader::groups::stored_member::{loaded_protocols, stored_client, stored_protocols};
use crate::leader::groups::timers::Timer;
use crate::state::Machine;
use crate::state::groups::{ClassicMember, ConsumerMember, GroupHeader, GroupMember, Opaque, StoredGroup};
use crate::types::trees::CollectTree;
use crate::types::{ConnectionId, Now, TopicPartition};

/// The patterns compiled during one load, by text. `None` if this build cannot compile it.
pub(in crate::leader::groups) type Patterns = BTreeMap<Arc<str>, Option<TopicPattern>>;

impl Groups {
    /// Loads a consumer group with its group epoch and assignment epoch, and starts its members' timers.
    pub(in crate::leader::groups) fn load_consumers(
        &mut self,
        machine: &Machine,
        now: Now,
        id: &Arc<str>,
        epochs: (i32, i32),
        stored: &StoredGroup,
        patterns: &mut Patterns,
    ) {
        let mut group = ConsumerGroup::new(Arc::clone(id));
        (group.epoch, group.assignment_epoch) = epochs;
        let default_session_ms = self.consumer_settings(machine, id).session_timeout_ms;
        for (member_id, member) in &stored.members {
            let Some(member) = Member::load(member_id, member, patterns) else {
                // It joins again, and then learns that its pattern is invalid.
                self.shared.writes.mark_member(id, member_id);
                continue;
            };
            let session_ms = member.classic.as_ref().map_or(default_session_ms, |classic| classic.session_timeout_ms);
            self.shared.timers.set(session(&group, member_id), now.mono_ms + session_ms);
            if !member.revoking.is_empty() {
                let timer = Timer::Rebalance(Arc::clone(id), Arc::clone(member_id));
                self.shared.timers.set(timer, now.mono_ms + member.rebalance_timeout_ms);
            }
            self.shared.clients.add_member(id, member.client.key(), member_id);
            group.insert(machine, member);
        }
        group.subscriptions.refresh(machine, self.shared.topic_changes);
        if group.epoch == group.assignment_epoch && !group.is_reconciled() {
            group.epoch += 1;
        }
        group.update_bytes();
        self.shared.bytes += group.bytes;
        self.consumers.insert(Arc::clone(id), group);
        // Lists the group among the empty ones if it has no members.
        self.with_consumers(now, id, &mut Vec::new(), |_, _| ());
    }
}

impl ConsumerGroup {
    /// Returns the replicated header.
    pub(in crate::leader::groups) fn header(&self) -> GroupHeader {
        GroupHeader::Consumer { epoch: self.epoch, assignment_epoch: self.assignment_epoch }
    }

    /// Returns whether every member has reached its target, and they hold exactly the subscribed partitions. The second
    /// check detects topics that changed after the last assignment.
    fn is_reconciled(&self) -> bool {
        let topics = self.subscriptions.topics();
        let partitions: usize = topics.values().map(|count| usize::try_from(*count).unwrap_or(0)).sum();
        let subscribed = |of: &TopicPartition| topics.contains_key(&of.topic);
        self.members.values().all(|member| member.epoch == AWAY || member.has_followed(self.assignment_epoch))
            && self.owners.len() == partitions
            && self.owners.keys().all(subscribed)
    }
}

impl Member {
    /// Returns the replicated form.
    pub(in crate::leader::groups) fn stored(&self) -> GroupMember {
        let classic = self.classic.as_ref().map(|classic| ClassicMember {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: stored_protocols(&classic.protocols),
            assignment: Opaque::default(),
        });
        let consumer = ConsumerMember {
            rack_id: self.rack_id.clone(),
            topics: self.topics.iter().cloned().collect(),
            pattern: self.pattern.as_ref().map(|pattern| (Arc::clone(&pattern.text), pattern.bytes)),
            assignor: self.assignor.map(|assignor| assignor.name().into()),
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state,
            assigned: self.assigned.iter().map(|(of, since)| (*of, *since)).collect(),
            revoking: self.revoking.iter().map(|(of, since)| (*of, *since)).collect(),
        };
        GroupMember {
            instance_id: self.instance_id.clone(),
            client_id: Arc::clone(&self.client.client_id),
            principal: Arc::clone(&self.client.principal),
            host: Arc::clone(&self.client.host),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            classic,
            consumer: Some(consumer),
        }
    }

    fn load(id: &Arc<str>, stored: &GroupMember, patterns: &mut Patterns) -> Option<Self> {
        let consumer = stored.consumer.as_ref()?;
        let pattern = match &consumer.pattern {
            Some((text, bytes)) => Some(
                patterns.entry(Arc::clone(text)).or_insert_with(|| TopicPattern::compile(text, *bytes).ok()).clone()?,
            ),
            None => None,
        };
        let classic = stored.classic.as_ref().map(|classic| Classic {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: loaded_protocols(classic),
        });
        Some(Self {
            commit_connection: ConnectionId::default(),
            id: Arc::clone(id),
            instance_id: stored.instance_id.clone(),
            rack_id: consumer.rack_id.clone(),
            client: stored_client(stored),
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            topics: consumer.topics.iter().cloned().collect_tree(),
            pattern,
            assignor: consumer.assignor.as_deref().and_then(Assignor::named),
            classic,
            epoch: consumer.epoch,
            previous_epoch: consumer.previous_epoch,
            state: consumer.state,
            assigned: consumer.assigned.iter().copied().collect_tree(),
            revoking: consumer.revoking.iter().copied().collect_tree(),
            target: consumer.assigned.iter().map(|(of, _)| *of).collect_tree(),
        })
    }
}
