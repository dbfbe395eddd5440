//! Routes each request to its handler, and each proposal result to the requests waiting for it.

use super::groups::offset_fetch::Fetching;
use super::groups::offsets::{Fetches, offset_commit_applied};
use super::proposals::Purpose;
use super::request::queues::{QueueRequest, ShareRequest};
use super::request::{
    Caller, ConsumerGroupHeartbeat, JoinGroup, MemberRef, OffsetCommit, OffsetFetch, Request, Response, Token,
};
use super::transactions::init_producer_id::init_idempotent;
use super::{EventContext, Leader, Ticket};
use crate::config::limits;
use crate::state::command::{Command, Outcome};
use crate::types::{LogIndex, Refusal};

impl Leader {
    /// Routes a request while this node leads.
    pub(super) fn dispatch(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, request: Request) {
        if self.proposals.len() >= limits::PROPOSALS_IN_FLIGHT_MAX && request.may_propose() {
            return match request {
                Request::Produce(produce) => self.produces.produce_later(cx, token, &produce),
                _ => cx.reply(token, Response::Refused(Refusal::Overloaded)),
            };
        }
        match request {
            Request::Produce(produce) if produce.transactional_id.is_none() => {
                self.produce_handler().produce(cx, caller, token, produce)
            }
            Request::InitProducerId(init) if init.transactional_id.is_none() => {
                init_idempotent(cx, &mut self.proposals, token, &init);
            }
            Request::Produce(_)
            | Request::InitProducerId(_)
            | Request::AddPartitionsToTxn(_)
            | Request::AddOffsetsToTxn(_)
            | Request::TxnOffsetCommit(_)
            | Request::AbortDenied(..)
            | Request::EndTxn(_) => self.route_transactional(cx, caller, token, request),
            Request::JoinGroup(join) => self.join_group(cx, caller, token, join),
            Request::SyncGroup(sync) => self.groups.sync(cx.machine, cx.now, token, sync, &mut cx.out),
            Request::Heartbeat(member) => self.heartbeat(cx, caller, token, &member),
            Request::LeaveGroup(leave) => {
                let left = self.groups.leave(cx.machine, cx.now, &leave, &mut cx.out);
                self.groups.reply_logged(&leave.group, token, Response::Left(left), &mut cx.out);
            }
            Request::ConsumerGroupHeartbeat(beat) => self.consumer_heartbeat(cx, caller, token, *beat),
            Request::OffsetCommit(commit) => self.route_offset_commit(cx, caller, token, commit),
            Request::OffsetFetch(fetch) => self.offset_fetch(cx, caller.clone(), token, fetch),
            Request::DescribeGroups(_)
            | Request::DescribeConsumerGroups(_)
            | Request::DeleteGroups(_)
            | Request::DeleteOffsets(_) => self.group_handler().administer_groups(cx, token, request),
            Request::CreateTopics(topics) => {
                self.proposals.propose(cx, Command::CreateTopics(topics), Purpose::Topics(token));
            }
            Request::DeleteTopics(topics) => self.group_handler().delete_topics(cx, token, topics),
            Request::CreatePartitions(more) => {
                self.proposals.propose(cx, Command::CreatePartitions(more), Purpose::Topics(token));
            }
            Request::DeleteRecords(trims) => {
                self.proposals.propose(cx, Command::DeleteRecords(trims), Purpose::Records(token));
            }
            Request::AlterConfigs(changes) => self.proposals.propose_change(cx, token, Command::AlterConfigs(changes)),
            Request::Security(change) => self.proposals.propose_change(cx, token, Command::Security(change)),
            Request::Archive(change) => self.proposals.propose_change(cx, token, Command::Archive(change)),
            Request::RaiseTieredOffsets(to) => {
                self.proposals.propose_change(cx, token, Command::RaiseTieredOffsets(to))
            }
            Request::Link(change) => self.proposals.propose_change(cx, token, Command::Link(change)),
            Request::LinkUpdate(id, update) => {
                self.proposals.propose_change(cx, token, Command::LinkUpdate(id, update))
            }
            Request::Atomic(atomic) => self.atomic_handler().atomic(cx, token, atomic, Vec::new()),
            Request::Queue(request) => self.route_queue(cx, caller, token, *request),
            Request::ListTransactions => self.transactions.list_transactions(cx, token),
            Request::DescribeTransactions(ids) => self.transactions.describe_transactions(cx, token, &ids),
        }
        self.follow_groups(cx);
    }

    /// Handles a proposal of this term that was applied.
    pub(super) fn was_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        ticket: Ticket,
        purpose: Purpose,
        index: LogIndex,
        outcome: Outcome,
    ) {
        self.produces.dedupe.settled(ticket);
        match purpose {
            Purpose::Produce(slots) => self.produce_handler().produce_applied(cx, ticket, slots, outcome),
            Purpose::ProducerId(token) => {
                let Outcome::ProducerId(result) = outcome else { unreachable!("the outcome matches the command") };
                cx.reply_applied(token, result.map_or_else(Response::Refused, Response::ProducerId));
            }
            Purpose::PendingEndTxn(id) => self.follow_end(cx, &id, ticket, Some(&outcome)),
            Purpose::Begin(id) => self.transaction_handler().begin_applied(cx, &id, index, &outcome),
            Purpose::Step(id) => {
                let after = self.stage_handler().step_applied(cx, &id, ticket, (index, &outcome));
                self.follow_step(cx, &id, after);
            }
            Purpose::OffsetCommit(token, group, refused) => {
                offset_commit_applied(cx, token, refused, outcome);
                self.offsets.commits.settled(&group, ticket);
                self.answer_fetches(cx, Fetches::Retry);
            }
            Purpose::LateOffsetCommit(group) => {
                self.offsets.commits.settled(&group, ticket);
                self.answer_fetches(cx, Fetches::Retry);
            }
            Purpose::Topics(_) | Purpose::LateTopics => {
                let Outcome::Topics(results) = outcome else { unreachable!("the outcome matches the command") };
                self.groups.follow_topics(cx.machine, &results);
                self.queues.follow_deletions(cx, &mut self.proposals);
                if let Purpose::Topics(token) = purpose {
                    cx.reply_applied(token, Response::Topics(results));
                }
            }
            Purpose::Records(token) => {
                let Outcome::Trimmed(results) = outcome else { unreachable!("the outcome matches the command") };
                cx.reply_applied(token, Response::Trimmed(results));
            }
            Purpose::Configs(token) => cx.reply_applied(token, Response::Done),
            Purpose::Deletion(token, results) => cx.reply_applied(token, Response::Parts(results)),
            Purpose::Expire => self.expiry.expired(cx, &mut self.transactions, true),
            Purpose::Arm(key) => self.follow_arm(cx, &key, ticket, Some((index, outcome))),
            Purpose::Fused(key) => {
                let ended = self.fused_commit_handler().fused_applied(cx, &key, ticket, &outcome);
                self.follow_fused(cx, &key, ended);
            }
            Purpose::Atomic => self.follow_atomic(cx, ticket, Some(outcome)),
            Purpose::Queue => self.queues.ended(cx, &mut self.proposals, ticket, Some(outcome)),
            Purpose::Group(group) => self.group_handler().group_change_applied(cx, &group),
            Purpose::Link(token) => {
                let Outcome::Link(result, topics) = outcome else { unreachable!("the outcome matches the command") };
                if !topics.is_empty() {
                    self.groups.follow_topics(cx.machine, &topics.into_iter().map(Ok).collect::<Vec<_>>());
                    self.queues.follow_deletions(cx, &mut self.proposals);
                }
                if let Some(token) = token {
                    cx.reply_applied(token, Response::Link(result));
                }
            }
            Purpose::FeatureLevel => self.stage_handler().declare_staging(cx),
            Purpose::Standby => self.stage_handler().begin_stream(cx),
            Purpose::Nothing => {}
        }
        // After a raise of the feature level, this writes all groups.
        self.group_handler().log_groups(cx);
    }

    /// Handles a proposal of this term that will never be applied.
    pub(super) fn was_discarded(&mut self, cx: &mut EventContext<'_>, ticket: Ticket, purpose: Purpose) {
        self.produces.dedupe.settled(ticket);
        match purpose {
            Purpose::Produce(slots) => {
                self.produces.settle_produce(cx.machine, ticket);
                self.produces.produce_failed(cx, slots, Refusal::NotLeader);
            }
            Purpose::PendingEndTxn(id) => self.follow_end(cx, &id, ticket, None),
            Purpose::Begin(id) => self.transaction_handler().begin_failed(cx, &id, Refusal::NotLeader),
            Purpose::Step(id) => {
                let after = self.stage_handler().step_discarded(cx, &id, ticket);
                self.follow_step(cx, &id, after);
            }
            Purpose::Expire => self.expiry.expired(cx, &mut self.transactions, false),
            Purpose::OffsetCommit(token, group, _) => {
                cx.reply(token, Response::Refused(Refusal::NotLeader));
                self.offsets.commits.settled(&group, ticket);
                self.answer_fetches(cx, Fetches::Retry);
            }
            Purpose::ProducerId(token)
            | Purpose::Topics(token)
            | Purpose::Records(token)
            | Purpose::Configs(token)
            | Purpose::Link(Some(token))
            | Purpose::Deletion(token, _) => {
                cx.reply(token, Response::Refused(Refusal::NotLeader));
            }
            Purpose::LateOffsetCommit(group) => {
                self.offsets.commits.settled(&group, ticket);
                self.answer_fetches(cx, Fetches::Retry);
            }
            Purpose::Arm(key) => self.follow_arm(cx, &key, ticket, None),
            Purpose::Fused(key) => {
                let ended = self.fused_commit_handler().fused_discarded(cx, &key, ticket);
                self.follow_fused(cx, &key, ended);
            }
            Purpose::Atomic => self.follow_atomic(cx, ticket, None),
            Purpose::Queue => self.queues.ended(cx, &mut self.proposals, ticket, None),
            Purpose::Group(group) => self.groups.write_discarded(cx.now, &group, &mut cx.out),
            Purpose::LateTopics | Purpose::Link(None) | Purpose::FeatureLevel | Purpose::Standby | Purpose::Nothing => {
            }
        }
        self.group_handler().log_groups(cx);
    }

    /// Handles a proposal that timed out. Keeps tracking it if its result still matters.
    pub(super) fn timed_out(&mut self, cx: &mut EventContext<'_>, ticket: Ticket, purpose: Purpose) {
        match &purpose {
            Purpose::Produce(_) | Purpose::Expire => {}
            Purpose::PendingEndTxn(id) => {
                let fetches = self.transactions.pending_end_timed_out(cx, id, ticket);
                self.answer_fetches(cx, fetches);
            }
            Purpose::Begin(id) => self.transactions.begin_timed_out(cx, id, ticket),
            Purpose::Step(id) => {
                let fetches = self.transactions.step_timed_out(cx, id, ticket);
                self.answer_fetches(cx, fetches);
            }
            Purpose::OffsetCommit(_, group, _) => {
                self.offsets.commits.timed_out(ticket);
                self.answer_fetches(cx, Fetches::Retry);
                self.proposals.put_back(ticket, Purpose::LateOffsetCommit(group.clone()));
            }
            Purpose::Arm(key) => self.follow_arm(cx, key, ticket, None),
            Purpose::Fused(key) => {
                let fetches = self.fused_commit_handler().fused_timed_out(cx, key, ticket);
                self.answer_fetches(cx, fetches);
            }
            Purpose::Atomic => {
                let fetches = self.atomic_handler().atomic_timed_out(cx, ticket);
                self.answer_fetches(cx, fetches);
            }
            Purpose::Group(group) => self.groups.write_timed_out(group, &mut cx.out),
            Purpose::Queue => self.queues.timed_out(cx, ticket),
            Purpose::Topics(_) => self.proposals.put_back(ticket, Purpose::LateTopics),
            Purpose::Link(Some(_)) => self.proposals.put_back(ticket, Purpose::Link(None)),
            Purpose::ProducerId(_)
            | Purpose::Link(None)
            | Purpose::LateTopics
            | Purpose::Records(_)
            | Purpose::Configs(_)
            | Purpose::Deletion(..)
            | Purpose::LateOffsetCommit(_)
            | Purpose::FeatureLevel
            | Purpose::Standby
            | Purpose::Nothing => {}
        }
        if let Some(token) = purpose.waits() {
            return cx.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        let purpose = match purpose {
            Purpose::Produce(slots) => {
                self.produces.unknown.insert(ticket);
                let no_waiters = slots.iter().map(|_| Vec::new()).collect();
                self.produces.produce_failed(cx, slots, Refusal::FateUnknown);
                Purpose::Produce(no_waiters)
            }
            other => other,
        };
        self.proposals.put_back(ticket, purpose);
    }

    fn route_transactional(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, request: Request) {
        if !self.earlier_terms.note(caller.connection) {
            return cx.reply(token, Response::Close);
        }
        self.transaction_handler().transactional(cx, caller, token, request);
    }

    /// An id belongs to one kind of group at a time.
    fn route_queue(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, request: QueueRequest) {
        let is_of_consumers = |id: &str| {
            let has_offsets = cx.machine.group_offsets().group(id).is_some()
                || self.offsets.commits.is_in_flight(id)
                || self.transactions.stages_offsets_of(id);
            (has_offsets || self.groups.get(id).is_some() || self.groups.consumer(id).is_some())
                && !self.queues.owns(cx.machine, id)
        };
        match request {
            QueueRequest::Jobs(atomic, acks) => {
                self.queues.recall_misdirected(cx, &mut self.proposals, &acks);
                self.atomic_handler().atomic(cx, token, atomic, acks);
            }
            QueueRequest::Group(id, ShareRequest::Heartbeat(_) | ShareRequest::Reset(_)) if is_of_consumers(&id) => {
                cx.reply(token, Response::Refused(Refusal::GroupIdNotFound));
            }
            other => self.queues.handle(cx, &mut self.proposals, (caller, token), other),
        }
    }

    fn route_offset_commit(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, commit: OffsetCommit) {
        if let Some(commit) = self.fused_commit_handler().outbox_commit(cx, caller, token, commit) {
            self.group_handler().offset_commit(cx, caller, token, commit);
        }
    }

    fn offset_fetch(&mut self, cx: &mut EventContext<'_>, caller: Caller, token: Token, request: OffsetFetch) {
        if let Err(refusal) = self.offset_fetch_handler().check_fetch(cx.machine, &request) {
            return cx.reply(token, Response::Refused(refusal));
        }
        self.stage_handler().write_lost_aborts(cx, &request.group);
        let after = self.proposals.last_ticket();
        self.answer_fetch(cx, Fetching { caller, token, request, after });
    }

    fn consumer_heartbeat(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        token: Token,
        beat: ConsumerGroupHeartbeat,
    ) {
        let group = beat.group.clone();
        if cx.machine.is_linked_group(&group) {
            return cx.reply(token, Response::Refused(Refusal::Loading));
        }
        if self.queues.owns(cx.machine, &group) {
            return cx.reply(token, Response::Refused(Refusal::GroupIdNotFound));
        }
        let result = self.groups.consumer_heartbeat(cx.machine, cx.now, caller, beat, &mut cx.out);
        let response = result.map_or_else(Response::Refused, Response::Standing);
        self.groups.reply_logged(&group, token, response, &mut cx.out);
        self.outbox_handler().outbox_joined(cx, caller, None);
    }

    fn heartbeat(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, member: &MemberRef) {
        let beat = self.groups.heartbeat(cx.now, member);
        self.flush_handler().outbox_heartbeat(cx, caller, &member.member_id);
        cx.reply(token, beat.map_or_else(Response::Refused, |()| Response::Done));
    }

    fn join_group(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, join: JoinGroup) {
        if cx.machine.is_linked_group(&join.member.group) {
            return cx.reply(token, Response::Refused(Refusal::Loading));
        }
        if self.queues.owns(cx.machine, &join.member.group) {
            return cx.reply(token, Response::Refused(Refusal::InconsistentGroupProtocol));
        }
        let known = Some(&join.member.member_id).filter(|id| !id.is_empty());
        let member = known.unwrap_or(&join.fresh_member_id).clone();
        self.groups.join(cx.machine, cx.now, caller, token, join, &mut cx.out);
        self.outbox_handler().outbox_joined(cx, caller, Some(&member));
    }
}

impl Purpose {
    /// Returns the request that waits for this proposal, if the purpose itself holds its token.
    pub(super) fn waits(&self) -> Option<Token> {
        match self {
            Purpose::ProducerId(token)
            | Purpose::OffsetCommit(token, ..)
            | Purpose::Topics(token)
            | Purpose::Records(token)
            | Purpose::Configs(token)
            | Purpose::Deletion(token, _) => Some(*token),
            Purpose::Link(token) => *token,
            Purpose::Produce(_)
            | Purpose::PendingEndTxn(_)
            | Purpose::Begin(_)
            | Purpose::Step(_)
            | Purpose::LateOffsetCommit(_)
            | Purpose::LateTopics
            | Purpose::Expire
            | Purpose::Arm(_)
            | Purpose::Fused(_)
            | Purpose::Atomic
            | Purpose::Queue
            | Purpose::Group(_)
            | Purpose::FeatureLevel
            | Purpose::Standby
            | Purpose::Nothing => None,
        }
    }
}
