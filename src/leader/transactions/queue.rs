//! Runs the requests of a transactional id in order, and queues those that must wait for a proposal in flight.
//!
//! - While an EndTxn or InitProducerId is in flight, the id's other requests queue behind it, and the transaction
//!   cannot time out. EndTxn and InitProducerId themselves wait for a begin marker or steps in flight.
//! - A retry of the EndTxn in flight shares its result, because kafkajs does not retry CONCURRENT_TRANSACTIONS. If
//!   another request is queued ahead of the retry, it waits instead, because it could be the end of the next TV1
//!   transaction.
//! - A proposal that exceeds `katomic.proposal.timeout.ms` may still commit, so it is never proposed again. Until its
//!   result is known or the term ends, the id's requests get NOT_COORDINATOR, or REQUEST_TIMED_OUT for Produce.

use std::sync::Arc;

use super::handover::HandoverState;
use super::stage::{Begin, Place, Stage};
use super::stages::StageHandler;
use super::{Queued, Transactions};
use crate::config::limits;
use crate::leader::cleanup::expiry::Expiry;
use crate::leader::groups::Groups;
use crate::leader::outbox::Outbox;
use crate::leader::outbox::flush::FlushHandler;
use crate::leader::produce::Produces;
use crate::leader::proposals::Proposals;
use crate::leader::queues::Queues;
use crate::leader::request::{Caller, Request, Response, Token};
use crate::leader::{EventContext, LeaderSettings, LeaderStats};
use crate::state::Machine;
use crate::types::Refusal;

/// Decides the requests of transactional producers.
pub(in crate::leader) struct TransactionHandler<'a> {
    pub transactions: &'a mut Transactions,
    pub proposals: &'a mut Proposals,
    pub produces: &'a mut Produces,
    pub groups: &'a mut Groups,
    pub outbox: &'a mut Outbox,
    pub expiry: &'a mut Expiry,
    pub stats: &'a mut LeaderStats,
    pub queues: &'a Queues,
    pub settings: &'a LeaderSettings,
}

impl TransactionHandler<'_> {
    /// Runs a request of a transactional producer, or queues it.
    pub fn transactional(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, request: Request) {
        let Some(id) = request.transactional_id().cloned() else { unreachable!("dispatched as transactional") };
        if self.transactions.handover == HandoverState::HandedOver {
            return cx.reply(token, Response::Refused(Refusal::NotLeader));
        }
        if let Some(transaction) = self.transactions.by_id.get_mut(&id) {
            if transaction.is_blocked() {
                return cx.reply(token, Response::Refused(Refusal::FateUnknown));
            }
            if transaction.waiting() >= limits::QUEUED_PER_TRANSACTIONAL_ID_MAX {
                return cx.reply(token, Response::Refused(Refusal::Overloaded));
            }
            // With other requests queued, an identical EndTxn may belong to the next TV1 transaction.
            let pending_end = transaction.pending_end.as_mut().filter(|_| transaction.queue.is_empty());
            if let Some(pending_end) = pending_end.filter(|pending_end| pending_end.is_same(&request)) {
                return pending_end.waiters.push(token);
            }
            if !transaction.queue.is_empty() || self.transactions.must_wait(cx.machine, &id, &request) {
                let caller = caller.clone();
                return self.transactions.entry(&id).queue.push_back(Queued { caller, token, request });
            }
        }
        self.run(cx, &id, caller, token, request);
    }

    /// Runs the id's queued requests until one has to wait.
    pub fn run_queue(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        while let Some(transaction) = self.transactions.by_id.get_mut(id) {
            if transaction.is_blocked() {
                return self.transactions.refuse_queue(cx, id, Refusal::FateUnknown);
            }
            let Some(next) = transaction.queue.pop_front() else { return };
            // A queued retry joins the identical EndTxn that was just proposed.
            if let Some(pending_end) =
                transaction.pending_end.as_mut().filter(|pending_end| pending_end.is_same(&next.request))
            {
                pending_end.waiters.push(next.token);
                continue;
            }
            if self.transactions.must_wait(cx.machine, id, &next.request) {
                return self.transactions.entry(id).queue.push_front(next);
            }
            self.run(cx, id, &next.caller, next.token, next.request);
        }
    }

    fn run(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, caller: &Caller, token: Token, request: Request) {
        if self.stage_handler().fence_restartable(cx, id, (caller, token), &request) {
            return;
        }
        match request {
            Request::Produce(produce) => self.stage_produce(cx, id, caller, token, produce),
            Request::InitProducerId(_) if !self.expiry.admits_id(cx, self.transactions, &self.settings.budgets, id) => {
                cx.reply(token, Response::Refused(Refusal::Overloaded));
            }
            Request::InitProducerId(init) => self.stage_handler().init_transactional(cx, id, token, &init),
            Request::AddPartitionsToTxn(add) => self.add_partitions(cx, id, caller, token, add),
            Request::AddOffsetsToTxn(add) => self.add_offsets(cx, id, caller, token, &add),
            Request::TxnOffsetCommit(commit) => self.stage_offsets(cx, id, caller, token, commit),
            Request::EndTxn(end)
                if end.commit && (self.stage_handler().log_opening(cx, id) || self.move_if_cuts_are_long(cx, id)) =>
            {
                let request = Request::EndTxn(end);
                self.transactions.entry(id).queue.push_front(Queued { caller: caller.clone(), token, request });
            }
            Request::EndTxn(end) => self.end_txn(cx, id, caller, token, &end),
            Request::AbortDenied(_, producer) => self.abort_denied(cx, id, caller, token, producer),
            Request::Security(_)
            | Request::Atomic(_)
            | Request::Queue(_)
            | Request::Archive(_)
            | Request::Link(_)
            | Request::LinkUpdate(..)
            | Request::RaiseTieredOffsets(_)
            | Request::JoinGroup(_)
            | Request::SyncGroup(_)
            | Request::Heartbeat(_)
            | Request::LeaveGroup(_)
            | Request::ConsumerGroupHeartbeat(_)
            | Request::OffsetCommit(_)
            | Request::OffsetFetch(_)
            | Request::DescribeGroups(_)
            | Request::DescribeConsumerGroups(_)
            | Request::DeleteGroups(_)
            | Request::DeleteOffsets(_)
            | Request::CreateTopics(_)
            | Request::DeleteTopics(_)
            | Request::DeleteRecords(_)
            | Request::CreatePartitions(_)
            | Request::AlterConfigs(_)
            | Request::ListTransactions
            | Request::DescribeTransactions(_) => unreachable!("dispatched as transactional"),
        }
    }

    pub(super) fn flush_handler(&mut self) -> FlushHandler<'_> {
        FlushHandler {
            outbox: self.outbox,
            proposals: self.proposals,
            dedupe: &mut self.produces.dedupe,
            stats: self.stats,
        }
    }

    pub fn stage_handler(&mut self) -> StageHandler<'_> {
        StageHandler {
            transactions: self.transactions,
            proposals: self.proposals,
            admission: &mut self.produces.admission,
            stats: self.stats,
            settings: self.settings,
        }
    }
}

impl Transactions {
    /// Returns whether a request must wait for a proposal in flight, or for the standby.
    fn must_wait(&self, machine: &Machine, id: &str, request: &Request) -> bool {
        let Some(transaction) = self.by_id.get(id) else { return false };
        let stage = transaction.stage.as_deref();
        let is_beginning = stage.is_some_and(|stage| matches!(stage.begin, Begin::Proposed(_)));
        transaction.pending_end.is_some()
            || match request {
                Request::EndTxn(_) | Request::InitProducerId(_) => {
                    let is_writing = |stage: &Stage| match &stage.place {
                        Place::Memory => !stage.acks.is_empty(),
                        // A recovered stage may still wait for its turn to write its first step.
                        Place::Moving(steps) => steps.is_writing() || stage.is_live(),
                        Place::Logged(steps) => steps.is_writing(),
                    };
                    is_beginning || stage.is_some_and(is_writing)
                }
                // The move must know whether there is a begin marker.
                Request::Produce(produce) => is_beginning && self.appends(machine, id, produce),
                _ => false,
            }
    }

    /// Refuses all queued requests of the id.
    pub fn refuse_queue(&mut self, cx: &mut EventContext<'_>, id: &str, refusal: Refusal) {
        let Some(transaction) = self.by_id.get_mut(id) else { return };
        for queued in std::mem::take(&mut transaction.queue) {
            cx.reply(queued.token, Response::Refused(refusal));
        }
    }
}
