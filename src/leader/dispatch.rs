//! Routes each request to its handler, and each proposal result to the requests waiting for it.

use super::proposals::Purpose;
use super::request::{Caller, JoinGroup, MemberRef, Request, Response, Token};
use super::{Leader, Ticket, Turn};
use crate::config::limits;
use crate::state::command::{Command, Outcome};
use crate::types::{LogIndex, Refusal};

impl Leader {
    /// Routes a request while this node leads.
    pub(super) fn dispatch(&mut self, turn: &mut Turn<'_>, caller: &Caller, token: Token, request: Request) {
        if self.proposals.len() >= limits::PROPOSALS_IN_FLIGHT_MAX && may_propose(&request) {
            return match request {
                Request::Produce(produce) => self.produce_later(turn, token, &produce),
                _ => turn.reply(token, Response::Refused(Refusal::Overloaded)),
            };
        }
        match request {
            Request::Produce(produce) if produce.transactional_id.is_none() => {
                self.produce(turn, caller, token, produce)
            }
            Request::InitProducerId(init) if init.transactional_id.is_none() => {
                self.init_idempotent(turn, token, &init);
            }
            Request::Produce(_)
            | Request::InitProducerId(_)
            | Request::AddPartitionsToTxn(_)
            | Request::AddOffsetsToTxn(_)
            | Request::TxnOffsetCommit(_)
            | Request::EndTxn(_) => self.transactional(turn, caller, token, request),
            Request::JoinGroup(join) => self.join_group(turn, caller, token, join),
            Request::SyncGroup(sync) => self.groups.sync(turn.machine, turn.now, token, sync, &mut turn.out),
            Request::Heartbeat(member) => self.heartbeat(turn, caller, token, &member),
            Request::LeaveGroup(leave) => {
                let left = self.groups.leave(turn.machine, turn.now, &leave, &mut turn.out);
                self.groups.reply_logged(&leave.group, token, Response::Left(left), &mut turn.out);
            }
            Request::ConsumerGroupHeartbeat(beat) => {
                let group = beat.group.clone();
                let result = self.groups.consumer_heartbeat(turn.machine, turn.now, caller, *beat, &mut turn.out);
                let response = result.map_or_else(Response::Refused, Response::Standing);
                self.groups.reply_logged(&group, token, response, &mut turn.out);
                self.outbox_joined(turn, caller, None);
            }
            Request::OffsetCommit(commit) => self.offset_commit(turn, caller, token, commit),
            Request::OffsetFetch(fetch) => self.offset_fetch(turn, caller.clone(), token, fetch),
            Request::ListGroups
            | Request::DescribeGroups(_)
            | Request::DescribeConsumerGroups(_)
            | Request::DeleteGroups(_)
            | Request::DeleteOffsets(_) => self.administer_groups(turn, token, request),
            Request::CreateTopics(topics) => {
                self.proposals.propose(turn, Command::CreateTopics(topics), Purpose::Topics(token));
            }
            Request::DeleteTopics(topics) => {
                self.proposals.propose(turn, Command::DeleteTopics(topics), Purpose::Topics(token));
            }
            Request::CreatePartitions(more) => {
                self.proposals.propose(turn, Command::CreatePartitions(more), Purpose::Topics(token));
            }
            Request::DeleteRecords(trims) => {
                self.proposals.propose(turn, Command::DeleteRecords(trims), Purpose::Records(token));
            }
            Request::AlterConfigs(changes) => {
                self.proposals.propose(turn, Command::AlterConfigs(changes), Purpose::Configs(token));
            }
            Request::ListTransactions => self.list_transactions(turn, token),
            Request::DescribeTransactions(ids) => self.describe_transactions(turn, token, &ids),
        }
        self.follow_groups(turn);
    }

    /// Handles a proposal of this term that was applied.
    pub(super) fn was_applied(
        &mut self,
        turn: &mut Turn<'_>,
        ticket: Ticket,
        purpose: Purpose,
        index: LogIndex,
        outcome: Outcome,
    ) {
        self.dedupe.settled(ticket);
        match purpose {
            Purpose::Produce(slots) => self.produce_applied(turn, ticket, slots, outcome),
            Purpose::ProducerId(token) => {
                let Outcome::ProducerId(result) = outcome else { unreachable!("as the command") };
                turn.reply_applied(token, result.map_or_else(Response::Refused, Response::ProducerId));
            }
            Purpose::Ending(id) => self.ending_applied(turn, &id, ticket, &outcome),
            Purpose::Begin(id) => self.begin_applied(turn, &id, index, &outcome),
            Purpose::Step(id) => self.step_applied(turn, &id, ticket, (index, &outcome)),
            Purpose::OffsetCommit(token, group, refused) => {
                Self::offset_commit_applied(turn, token, refused, outcome);
                self.commits.settled(&group, ticket);
                self.answer_fetches(turn);
            }
            Purpose::LateOffsetCommit(group) => {
                self.commits.settled(&group, ticket);
                self.answer_fetches(turn);
            }
            Purpose::Topics(token) => {
                let Outcome::Topics(results) = outcome else { unreachable!("as the command") };
                self.follow_topics(turn.machine, &results);
                turn.reply_applied(token, Response::Topics(results));
            }
            Purpose::LateTopics => {
                let Outcome::Topics(results) = outcome else { unreachable!("as the command") };
                self.follow_topics(turn.machine, &results);
            }
            Purpose::Records(token) => {
                let Outcome::Trimmed(results) = outcome else { unreachable!("as the command") };
                turn.reply_applied(token, Response::Trimmed(results));
            }
            Purpose::Configs(token) => turn.reply_applied(token, Response::Done),
            Purpose::Deletion(token, results) => turn.reply_applied(token, Response::Parts(results)),
            Purpose::Expire => self.expired(turn, true),
            Purpose::Arm(key) => self.arm_settled(turn, &key, ticket, Some((index, outcome))),
            Purpose::Fused(key) => self.fused_applied(turn, &key, ticket, &outcome),
            Purpose::Group(group) => self.group_change_applied(turn, &group),
            Purpose::FeatureLevel => self.declare_staging(turn),
            Purpose::Nothing => {}
        }
        // After a raise of the feature level, this writes all groups.
        self.log_groups(turn);
    }

    /// Handles a proposal of this term that will never be applied.
    pub(super) fn was_discarded(&mut self, turn: &mut Turn<'_>, ticket: Ticket, purpose: Purpose) {
        self.dedupe.settled(ticket);
        match purpose {
            Purpose::Produce(slots) => {
                self.settle_produce(turn.machine, ticket);
                self.produce_failed(turn, slots, Refusal::NotLeader);
            }
            Purpose::Ending(id) => self.ending_discarded(turn, &id, ticket),
            Purpose::Begin(id) => self.begin_failed(turn, &id, Refusal::NotLeader),
            Purpose::Step(id) => self.step_lost(turn, &id, ticket, Refusal::NotLeader),
            Purpose::Expire => self.expired(turn, false),
            Purpose::OffsetCommit(token, group, _) => {
                turn.reply(token, Response::Refused(Refusal::NotLeader));
                self.commits.settled(&group, ticket);
                self.answer_fetches(turn);
            }
            Purpose::ProducerId(token)
            | Purpose::Topics(token)
            | Purpose::Records(token)
            | Purpose::Configs(token)
            | Purpose::Deletion(token, _) => {
                turn.reply(token, Response::Refused(Refusal::NotLeader));
            }
            Purpose::LateOffsetCommit(group) => {
                self.commits.settled(&group, ticket);
                self.answer_fetches(turn);
            }
            Purpose::Arm(key) => self.arm_settled(turn, &key, ticket, None),
            Purpose::Fused(key) => self.fused_discarded(turn, &key, ticket),
            Purpose::Group(group) => self.groups.write_discarded(turn.now, &group, &mut turn.out),
            Purpose::LateTopics | Purpose::FeatureLevel | Purpose::Nothing => {}
        }
        self.log_groups(turn);
    }

    /// Handles a proposal that timed out. Keeps tracking it if its result still matters.
    pub(super) fn is_unknown(&mut self, turn: &mut Turn<'_>, ticket: Ticket, purpose: Purpose) {
        match &purpose {
            Purpose::Produce(_) | Purpose::Expire => {}
            Purpose::Ending(id) => self.ending_unknown(turn, id, ticket),
            Purpose::Begin(id) => self.begin_unknown(turn, id, ticket),
            Purpose::Step(id) => self.step_unknown(turn, id, ticket),
            Purpose::OffsetCommit(_, group, _) => {
                self.commits.timed_out(ticket);
                self.answer_fetches(turn);
                self.proposals.put_back(ticket, Purpose::LateOffsetCommit(group.clone()));
            }
            Purpose::Arm(key) => self.arm_settled(turn, key, ticket, None),
            Purpose::Fused(key) => self.fused_unknown(turn, key, ticket),
            Purpose::Group(group) => self.groups.write_timed_out(group, &mut turn.out),
            Purpose::Topics(_) => self.proposals.put_back(ticket, Purpose::LateTopics),
            Purpose::ProducerId(_)
            | Purpose::LateTopics
            | Purpose::Records(_)
            | Purpose::Configs(_)
            | Purpose::Deletion(..)
            | Purpose::LateOffsetCommit(_)
            | Purpose::FeatureLevel
            | Purpose::Nothing => {}
        }
        if let Some(token) = purpose.waits() {
            return turn.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        let purpose = match purpose {
            Purpose::Produce(slots) => {
                self.unknown_produces.insert(ticket);
                let nobody = slots.iter().map(|_| Vec::new()).collect();
                self.produce_failed(turn, slots, Refusal::FateUnknown);
                Purpose::Produce(nobody)
            }
            other => other,
        };
        self.proposals.put_back(ticket, purpose);
    }

    fn heartbeat(&mut self, turn: &mut Turn<'_>, caller: &Caller, token: Token, member: &MemberRef) {
        let beat = self.groups.heartbeat(turn.now, member);
        self.outbox_heard(turn, caller, &member.member_id);
        turn.reply(token, beat.map_or_else(Response::Refused, |()| Response::Done));
    }

    fn join_group(&mut self, turn: &mut Turn<'_>, caller: &Caller, token: Token, join: JoinGroup) {
        let known = Some(&join.member.member_id).filter(|id| !id.is_empty());
        let member = known.unwrap_or(&join.fresh_member_id).clone();
        self.groups.join(turn.machine, turn.now, caller, token, join, &mut turn.out);
        self.outbox_joined(turn, caller, Some(&member));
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
            Purpose::Produce(_)
            | Purpose::Ending(_)
            | Purpose::Begin(_)
            | Purpose::Step(_)
            | Purpose::LateOffsetCommit(_)
            | Purpose::LateTopics
            | Purpose::Expire
            | Purpose::Arm(_)
            | Purpose::Fused(_)
            | Purpose::Group(_)
            | Purpose::FeatureLevel
            | Purpose::Nothing => None,
        }
    }
}

/// Returns whether a request adds proposals of its own. Group membership has a separate bound.
fn may_propose(request: &Request) -> bool {
    match request {
        Request::JoinGroup(_)
        | Request::SyncGroup(_)
        | Request::Heartbeat(_)
        | Request::LeaveGroup(_)
        | Request::ConsumerGroupHeartbeat(_)
        | Request::OffsetFetch(_)
        | Request::ListGroups
        | Request::DescribeGroups(_)
        | Request::DescribeConsumerGroups(_)
        | Request::ListTransactions
        | Request::DescribeTransactions(_) => false,
        Request::Produce(_)
        | Request::InitProducerId(_)
        | Request::AddPartitionsToTxn(_)
        | Request::AddOffsetsToTxn(_)
        | Request::TxnOffsetCommit(_)
        | Request::EndTxn(_)
        | Request::OffsetCommit(_)
        | Request::DeleteGroups(_)
        | Request::DeleteOffsets(_)
        | Request::CreateTopics(_)
        | Request::DeleteTopics(_)
        | Request::DeleteRecords(_)
        | Request::CreatePartitions(_)
        | Request::AlterConfigs(_) => true,
    }
}
