//! The lag of consumer groups, for the metrics and the status page. `cli::group` finds the same with Kafka's requests.
//!
//! A group reads the topics in which it has an offset, and those to which a member subscribes. All their partitions
//! count. One without a committed offset is *unstarted*, and counts from its log start offset.
//!
//! There can be groups × partitions of those. So each topic is summed once, and a group then costs one step for each
//! offset and subscription. Everything here reads a copy of the state, and holds no lock.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::leader::groups::consumer_protocol;
use crate::state::Machine;
use crate::state::group_offsets::CommittedOffset;
use crate::state::groups::GroupHeader;
use crate::state::topics::Topic;
use crate::types::trees::CollectTree;
use crate::types::{Offset, PartitionId, RELAY_TOPIC, TopicId, TopicPartition, relay};

/// Returns the lag in one partition, or `None` if it does not exist. A negative committed offset counts as none.
pub(super) fn lag(machine: &Machine, of: TopicPartition, committed: Option<Offset>) -> Option<i64> {
    let partition = machine.topics().partition(of)?;
    let from = committed.filter(|offset| offset.0 >= 0).unwrap_or(partition.log_start_offset);
    Some((partition.next_offset.0 - machine.position(of, from).0).max(0))
}

/// If the group is a relay's, returns the relay's name and position.
pub(super) fn relay_of<'a>(machine: &'a Machine, id: &'a str) -> Option<(&'a str, &'a CommittedOffset)> {
    let name = relay::name_in(id)?;
    let of = TopicPartition { topic: machine.topics().named(RELAY_TOPIC)?.id, partition: 0 };
    Some((name, machine.group_offsets().get(id, of)?))
}

/// If the group is a relay's, adds to what is shown of it when its last relayed transaction committed in its database.
pub(super) fn with_relay_time(machine: &Machine, id: &str, mut shown: Value) -> Value {
    if let Some((_, position)) = relay_of(machine, id) {
        shown["relayed_ms"] = position.offset.0.saturating_mul(1_000).into();
    }
    shown
}

/// Returns the topics that a group reads, ordered by id.
pub(super) fn topics_of<'a>(machine: &'a Machine, id: &str) -> Vec<&'a Topic> {
    let offsets = machine.group_offsets().group(id).into_iter().flat_map(|state| state.offsets.keys());
    let mut ids: BTreeSet<TopicId> = offsets.map(|of| of.topic).collect_tree();
    let mut names = BTreeSet::new();
    if let Some(group) = machine.groups().get(id) {
        let is_consumer =
            matches!(&group.header, GroupHeader::Classic(it) if it.protocol_type.as_deref() == Some("consumer"));
        for member in group.members.values() {
            if let Some(consumer) = &member.consumer {
                names.extend(consumer.topics.iter().map(|name| name.to_string()));
                ids.extend(consumer.assigned.iter().map(|(of, _)| of.topic));
            } else if is_consumer && let Some((_, it)) = member.classic.as_ref().and_then(|it| it.protocols.first()) {
                consumer_protocol::subscribed(&it.0, &mut names);
            }
        }
    }
    ids.extend(names.iter().filter_map(|name| machine.topics().named(name)).map(|topic| topic.id));
    ids.into_iter().filter_map(|id| machine.topics().get(id)).map(|topic| &**topic).collect()
}

pub(super) fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    (0..).zip(&topic.partitions).map(move |(partition, _)| TopicPartition { topic: topic.id, partition })
}

/// Sums the lags of many groups in one state.
pub(super) struct Lags<'a> {
    pub machine: &'a Machine,
    /// Each topic's lag for a group that has no offset in it.
    unread: BTreeMap<TopicId, i64>,
}

impl<'a> Lags<'a> {
    pub fn new(machine: &'a Machine) -> Self {
        Self { machine, unread: BTreeMap::new() }
    }

    pub fn of_group(&mut self, id: &str) -> i64 {
        topics_of(self.machine, id).into_iter().map(|topic| self.in_topic(id, topic)).sum()
    }

    pub fn in_topic(&mut self, id: &str, topic: &Topic) -> i64 {
        let machine = self.machine;
        let behind = |of: TopicPartition, committed: Option<Offset>| lag(machine, of, committed).unwrap_or(0);
        let whole = || partitions_of(topic).map(|of| behind(of, None)).sum::<i64>();
        let unread = *self.unread.entry(topic.id).or_insert_with(whole);
        let Some(state) = machine.group_offsets().group(id) else { return unread };
        let at = |partition| TopicPartition { topic: topic.id, partition };
        let offsets = state.offsets.range(at(0)..=at(PartitionId::MAX));
        unread + offsets.map(|(of, it)| behind(*of, Some(it.offset)) - behind(*of, None)).sum::<i64>()
    }
}
