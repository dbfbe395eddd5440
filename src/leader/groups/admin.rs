//! Lists groups, and handles DescribeGroups, ConsumerGroupDescribe, DeleteGroups and OffsetDelete, like Kafka's
//! `GroupMetadataManager` and `OffsetMetadataManager`.
//!
//! A group exists if it has members, a generation or committed offsets. One that has only offsets is Empty, and its
//! protocol type is the empty string until a client joins.
//!
//! One entry deletes a group and its offsets. An OffsetCommit decided earlier precedes it in the log, so none of its
//! offsets survive. DeleteGroups returns NON_EMPTY_GROUP while an open transaction has staged offsets of the group,
//! because a transaction's records and offsets are atomic (Kafka drops the offsets and keeps the records). OffsetDelete
//! is not refused for that reason, and the transaction's commit then writes its offsets again.

use std::sync::Arc;

use bytes::Bytes;

use super::consumer::ConsumerGroup;
use super::handler::GroupHandler;
use super::kept::check_not_kept;
use super::view::{GroupView, MemberView};
use super::{Groups, consumer_protocol};
use crate::config::limits;
use crate::leader::proposals::Purpose;
use crate::leader::request::{DeleteOffsets, DescribedGroup, DescribedMember, ListedGroup, Request, Response, Token};
use crate::leader::{EventContext, GroupCounts};
use crate::state::Machine;
use crate::state::ages::after;
use crate::state::command::{Command, DeletedOffsets};
use crate::types::{Refusal, TopicPartition};

/// State of a group that has offsets and nothing else.
const EMPTY: &str = "Empty";

/// How many groups one page of a listing has.
const LISTED_PER_PAGE: usize = if cfg!(test) { 3 } else { 2_000 };

impl Groups {
    /// Returns the next page of groups of both protocols, ordered by id. It is empty after the last group.
    pub(crate) fn page_after(&self, last: Option<Arc<str>>) -> Vec<(ListedGroup, GroupCounts)> {
        let counted = |listed: ListedGroup, members, generation| {
            let id = listed.id.clone();
            (listed, GroupCounts { id, members, generation })
        };
        let classic = self.table.range::<Arc<str>, _>(after(last.clone())).map(|(_, group)| GroupView::new(group));
        let classic = classic.map(|group| counted(listed(group), group.member_count(), group.generation()));
        let consumers = self.consumers.range::<Arc<str>, _>(after(last));
        let consumers = consumers.map(|(_, it)| counted(listed_consumers(it), it.members.len(), it.assignment_epoch));
        let mut page: Vec<_> = classic.take(LISTED_PER_PAGE).chain(consumers.take(LISTED_PER_PAGE)).collect();
        page.sort_by(|one, other| one.0.id.cmp(&other.0.id));
        page.truncate(LISTED_PER_PAGE);
        page
    }
}

impl GroupHandler<'_> {
    /// Routes a group administration request.
    pub fn administer_groups(&mut self, cx: &mut EventContext<'_>, token: Token, request: Request) {
        match request {
            Request::DescribeGroups(ids) => {
                let described = ids.iter().map(|id| self.describe(cx.machine, id)).collect();
                cx.reply(token, Response::Described(described));
            }
            Request::DescribeConsumerGroups(ids) => {
                let describe = |id: &Arc<str>| Some(self.groups.consumer(id)?.describe());
                cx.reply(token, Response::DescribedConsumers(ids.iter().map(describe).collect()));
            }
            Request::DeleteGroups(ids) => self.delete_groups(cx, token, &ids),
            Request::DeleteOffsets(request) => self.delete_offsets(cx, token, request),
            other => unreachable!("not a group administration request: {other:?}"),
        }
    }

    fn describe(&self, machine: &Machine, id: &str) -> Option<DescribedGroup> {
        if let Some(group) = self.groups.get(id) {
            return Some(described(group));
        }
        if self.groups.consumer(id).is_some() {
            // DescribeGroups covers classic groups only. Clients use ConsumerGroupDescribe for this one.
            return None;
        }
        machine.group_offsets().group(id)?;
        Some(DescribedGroup {
            state: EMPTY,
            protocol_type: Arc::default(),
            protocol_name: Arc::default(),
            members: Vec::new(),
        })
    }

    fn delete_groups(&mut self, cx: &mut EventContext<'_>, token: Token, ids: &[Arc<str>]) {
        let (mut deleted, mut bytes) = (Vec::new(), 0);
        let mut delete = |id: &Arc<str>| {
            if deleted.len() >= limits::DELETED_PER_ENTRY_MAX || bytes + id.len() > limits::DELETED_NAME_BYTES_MAX {
                return Err(Refusal::Overloaded);
            }
            if self.transactions.has_offsets_of(id) {
                return Err(Refusal::NonEmptyGroup);
            }
            let stored = cx.machine.groups().get(id);
            if !self.groups.has_members(id) && stored.is_some_and(|group| !group.members.is_empty()) {
                // The removal of its last member is not applied yet, so the next leader could still load that member.
                return Err(Refusal::Overloaded);
            }
            match self.groups.delete(id) {
                Err(Refusal::GroupIdNotFound) if cx.machine.group_offsets().group(id).is_some() => {}
                decided => decided?,
            }
            bytes += id.len();
            deleted.push(DeletedOffsets { group: id.to_string(), partitions: None });
            Ok(())
        };
        let results = ids.iter().map(&mut delete).collect();
        self.propose_deletion(cx, token, deleted, results);
    }

    fn delete_offsets(&mut self, cx: &mut EventContext<'_>, token: Token, request: DeleteOffsets) {
        let results = match self.validate_offset_delete(cx.machine, &request) {
            Ok(results) => results,
            Err(refusal) => return cx.reply(token, Response::Refused(refusal)),
        };
        let partitions = request.partitions.into_iter().zip(&results);
        let partitions: Vec<TopicPartition> = partitions.filter(|(_, ok)| ok.is_ok()).map(|(of, _)| of).collect();
        let mut deleted = Vec::new();
        if !partitions.is_empty() {
            deleted.push(DeletedOffsets { group: request.group.to_string(), partitions: Some(partitions) });
        }
        self.propose_deletion(cx, token, deleted, results);
    }

    /// Validates an OffsetDelete like Kafka's `ClassicGroup.validateOffsetDelete` and `isSubscribedToTopic`. Offsets of
    /// subscribed topics cannot be deleted, nor any offsets of a non-empty group of another protocol type.
    fn validate_offset_delete(
        &self,
        machine: &Machine,
        request: &DeleteOffsets,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        if request.group.is_empty() {
            return Err(Refusal::InvalidGroupId);
        }
        if request.partitions.len() > limits::DELETED_PER_ENTRY_MAX {
            return Err(Refusal::InvalidRequest);
        }
        let not_kept = |of: &TopicPartition| check_not_kept(machine, self.transactions, &request.group, *of);
        let validate = |reads: &dyn Fn(&str) -> bool, of: &TopicPartition| {
            let topic = machine.topics().readable(of.topic).ok_or(Refusal::UnknownTopicOrPartition)?;
            if reads(&topic.name) { Err(Refusal::GroupSubscribedToTopic) } else { not_kept(of) }
        };
        let classic = self.groups.get(&request.group);
        if classic.is_none() && self.groups.consumer(&request.group).is_none() {
            machine.group_offsets().group(&request.group).ok_or(Refusal::GroupIdNotFound)?;
            return Ok(request.partitions.iter().map(not_kept).collect());
        }
        if classic.is_some_and(|group| !group.is_empty() && !group.is_of_consumers()) {
            return Err(Refusal::NonEmptyGroup);
        }
        let reads = self.groups.reads(&request.group);
        let reads = |name: &str| reads.as_ref().is_none_or(|reads| reads(name));
        Ok(request.partitions.iter().map(|of| validate(&reads, of)).collect())
    }

    fn propose_deletion(
        &mut self,
        cx: &mut EventContext<'_>,
        token: Token,
        deleted: Vec<DeletedOffsets>,
        results: Vec<Result<(), Refusal>>,
    ) {
        if deleted.is_empty() {
            return cx.reply(token, Response::Parts(results));
        }
        self.proposals.propose(cx, Command::DeleteOffsets(deleted), Purpose::Deletion(token, results));
    }
}

fn listed(group: GroupView<'_>) -> ListedGroup {
    let protocol_type = group.protocol_type().cloned().unwrap_or_default();
    ListedGroup { id: Arc::clone(group.id()), state: group.state(), protocol_type, of_consumers: false }
}

fn listed_consumers(group: &ConsumerGroup) -> ListedGroup {
    let protocol_type = consumer_protocol::PROTOCOL_TYPE.into();
    ListedGroup { id: Arc::clone(&group.id), state: group.state(), protocol_type, of_consumers: true }
}

/// Describes a classic group. As in Kafka, protocol, metadata and assignments are reported only while it is Stable.
fn described(group: GroupView<'_>) -> DescribedGroup {
    let stable = group.is_stable();
    let member = |member: MemberView<'_>| DescribedMember {
        id: Arc::clone(member.id()),
        instance_id: member.instance_id().cloned(),
        client_id: Arc::clone(member.client_id()),
        host: Arc::clone(member.host()),
        metadata: if stable { member.metadata() } else { Bytes::new() },
        assignment: if stable { member.assignment().clone() } else { Bytes::new() },
    };
    DescribedGroup {
        state: group.state(),
        protocol_type: group.protocol_type().cloned().unwrap_or_default(),
        protocol_name: group.protocol_name().filter(|_| stable).cloned().unwrap_or_default(),
        members: group.members().map(member).collect(),
    }
}
