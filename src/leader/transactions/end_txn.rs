//! Handles EndTxn. A commit is one entry. An abort drops the stage and proposes a small entry.
//!
//! TV2 (v5) bumps the epoch with every EndTxn, so a retry is recognised by its previous epoch. TV1 keeps one epoch for
//! many transactions, so a retry is recognised by the replicated `last_end`, and a lost transaction by its begin
//! marker.
//!
//! A response that needs no entry first confirms leadership with a quorum. Otherwise a deposed leader could mistake the
//! commit of a newer transaction for a retry, and report success.
//!
//! A commit entry carries the batches of an in-memory transaction, or the number and checksum of a logged one's steps.
//! Each replica checks the producer id and epoch, the begin marker or steps, the topic ids and the sequences.

use std::sync::Arc;

use super::aborts::AbortCause;
use super::connections::Class;
use super::queue::TransactionHandler;
use super::stage::Stage;
use super::stages::StageHandler;
use super::{PendingEndKind, PendingEndTxn, Transaction, Transactions, TxnCaller, is_lost, validate_producer};
use crate::leader::groups::offsets::Fetches;
use crate::leader::produce::dedupe::KeysAt;
use crate::leader::proposals::Purpose;
use crate::leader::request::{Caller, EndTxn, Response, Token};
use crate::leader::{EventContext, Ticket};
use crate::state::command::{Command, Outcome, TxnAbort};
use crate::state::transactions::{TransactionalId, TxnResult};
use crate::types::{ProducerIdAndEpoch, Refusal};

/// EndTxn from this version on bumps the epoch (KIP-890).
const END_TXN_TV2: i16 = 5;

/// The decision on an EndTxn with the current producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndTxnDecision {
    /// Propose it.
    Propose,
    /// It is done already, or there is nothing to do.
    Done,
    /// Refused.
    Refused(Refusal),
}

impl TransactionHandler<'_> {
    /// Handles EndTxn.
    pub(super) fn end_txn(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: &EndTxn,
    ) {
        let state = cx.machine.transactions().get(id);
        if let Err(refusal) = validate_producer(state, request.producer) {
            let answer = if request.version >= END_TXN_TV2 { retry(state, request) } else { Err(refusal) };
            self.stats.fenced += u64::from(answer == Err(Refusal::ProducerFenced));
            return confirmed(cx, token, answer);
        }
        let Some(state) = state else { unreachable!("validated above") };
        let tv1 = request.version < END_TXN_TV2;
        let txn_caller = TxnCaller::new(caller, Class::Coordinator, request.producer, tv1);
        if !self.transactions.is_in_time(id, txn_caller) {
            return cx.reply(token, Response::Close);
        }
        let is_rehearsal = request.commit && self.transactions.rehearsals.contains(id);
        if is_rehearsal && self.rehearse_abort(cx, id, (caller, token), request) {
            return;
        }
        let verdict = self.decide_end(cx, id, state, request);
        self.transactions.entry(id).handled = Some(request.producer);
        match verdict {
            EndTxnDecision::Propose => self.propose_end(cx, id, state, (caller, token), request),
            EndTxnDecision::Done => confirmed(cx, token, Ok(state.producer)),
            EndTxnDecision::Refused(refusal) => confirmed(cx, token, Err(refusal)),
        }
    }

    fn decide_end(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        state: &TransactionalId,
        request: &EndTxn,
    ) -> EndTxnDecision {
        let stage = self.transactions.by_id.get(id).and_then(|transaction| transaction.stage.as_deref());
        let tv2 = request.version >= END_TXN_TV2;
        if let Some(stage) = stage.filter(|stage| stage.is_live()) {
            if !request.commit || stage.is_whole() {
                return EndTxnDecision::Propose;
            }
            self.stage_handler().abort_stage(cx, id, AbortCause::Hole);
            return EndTxnDecision::Refused(Refusal::TransactionLost);
        }
        if stage.is_some() || is_lost(cx, id, state, !tv2) {
            if !request.commit {
                return EndTxnDecision::Propose;
            }
            // This leader has reported the other causes already.
            match stage.map(|stage| stage.aborted) {
                None => self.transactions.aborts.report(id, AbortCause::LeaderLost),
                Some(Some(AbortCause::Inherited)) => self.transactions.aborts.report(id, AbortCause::Inherited),
                Some(_) => {}
            }
            return EndTxnDecision::Refused(Refusal::TransactionLost);
        }
        if tv2 {
            return if request.commit {
                EndTxnDecision::Refused(Refusal::InvalidTxnState)
            } else {
                EndTxnDecision::Propose
            };
        }
        // TV1 without a transaction: the retry of the last EndTxn of this epoch, or of one that never began. An abort
        // after a commit must fail, because clients also abort a commit whose response they have missed.
        let last = state.last_end.filter(|last| last.epoch == request.producer.epoch).map(|last| last.result);
        let same = last.map_or(!request.commit, |last| last == result_of(request.commit));
        if same { EndTxnDecision::Done } else { EndTxnDecision::Refused(Refusal::InvalidTxnState) }
    }

    fn propose_end(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        state: &TransactionalId,
        (caller, token): (&Caller, Token),
        request: &EndTxn,
    ) {
        let bump = request.version >= END_TXN_TV2;
        let is_busy = self.stage_handler().note_end(cx, id, caller, request.commit);
        let is_restartable = is_busy && !bump && self.transactions.is_restartable(cx.machine, id, caller);
        let transaction = self.transactions.entry(id);
        let stage = transaction.stage.as_deref();
        // An in-memory TV2 transaction has its grant already, and keeps it. A TV1 grant ends with each transaction.
        let grants = is_restartable || is_busy && bump && stage.is_some_and(|stage| !stage.place.is_memory());
        let mut held = Vec::new();
        let mut command = match stage.filter(|_| request.commit) {
            Some(stage) => {
                held.extend(stage.offsets.keys().cloned());
                Command::TxnCommit(stage.commit(cx.machine, id, bump))
            }
            None => Command::TxnAbort(TxnAbort {
                transactional_id: id.to_string(),
                producer: request.producer,
                begin: state.open_begin.map(|begin| begin.index),
                bump,
                skipped: stage.filter(|_| !bump).map(Stage::skipped).unwrap_or_default(),
                skips_unknown: !bump
                    && (state.open_begin.is_some_and(|begin| begin.term != cx.term)
                        || stage.is_some_and(|stage| stage.skips_unknown)),
            }),
        };
        self.transactions.stop_clock(id);
        held.iter().for_each(|group| self.groups.hold(group));
        let keyed = self.deduplicate_commit(cx, id, &mut command);
        let command = match command {
            Command::TxnCommit(commit) if grants => {
                self.transactions.note_grant(cx, id);
                Command::TxnCommitAndGrant(commit)
            }
            other => other,
        };
        let ticket = self.proposals.propose(cx, command, Purpose::PendingEndTxn(id.clone()));
        self.produces.dedupe.keys_proposed(ticket, keyed);
        let kind = PendingEndKind::End { producer: request.producer, commit: request.commit, bump };
        let pending_end =
            PendingEndTxn { ticket, kind, waiters: vec![token], held, proposed_ms: cx.now.mono_ms, unknown: false };
        self.transactions.entry(id).pending_end = Some(Box::new(pending_end));
    }

    /// Removes duplicates from a commit, and returns the keys that it stores.
    fn deduplicate_commit(&mut self, cx: &EventContext<'_>, id: &str, command: &mut Command) -> KeysAt {
        let stage = self.transactions.by_id.get(id).and_then(Transaction::live);
        let (Command::TxnCommit(commit), Some(stage)) = (command, stage) else { return KeysAt::new() };
        let stored_duplicates = &mut self.transactions.staging_stats.stored_duplicates;
        match stage.keys_in_steps() {
            Some(keys) => self.produces.dedupe.keys_of_steps(cx, keys, stored_duplicates),
            None => self.produces.dedupe.deduplicate_staged(cx, &mut commit.batches, self.stats),
        }
    }
}

impl StageHandler<'_> {
    /// Handles an applied EndTxn or InitProducerId, and returns its response.
    pub fn pending_end_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        pending_end: &PendingEndTxn,
        outcome: &Outcome,
    ) -> (Fetches, Response) {
        match pending_end.kind {
            PendingEndKind::Init => self.init_applied(cx, id, outcome),
            PendingEndKind::End { commit, .. } => {
                (Fetches::Unaffected, self.end_applied(cx, id, pending_end, commit, outcome))
            }
        }
    }

    fn end_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        pending_end: &PendingEndTxn,
        commit: bool,
        outcome: &Outcome,
    ) -> Response {
        let Outcome::Ended(result) = outcome else { unreachable!("an EndTxn entry has an Ended outcome") };
        self.transactions.placement.note_latency(cx.now.mono_ms.saturating_sub(pending_end.proposed_ms));
        match *result {
            Ok(producer) => {
                let stage = self.close_stage(id);
                let transaction = self.transactions.entry(id);
                transaction.handled = Some(producer);
                if commit {
                    self.stats.committed += 1;
                    self.stats.raft_entries += 1;
                    if let Some(reason) = transaction.activity.logged {
                        self.transactions.staging_stats.logged_commits += 1;
                        self.transactions.staging_stats.logged_reasons[reason as usize] += 1;
                    }
                } else if stage.is_some_and(|stage| stage.aborted != Some(AbortCause::TimedOut)) {
                    self.stats.aborted += 1;
                }
                Response::Ended(producer)
            }
            Err(refusal) => {
                // The entry changed nothing. Mark the stage abort-only, so that a retry gets an abortable error too.
                self.abort_stage(cx, id, AbortCause::Refused);
                self.stats.fenced += u64::from(refusal == Refusal::ProducerFenced);
                Response::Refused(refusal)
            }
        }
    }

    /// Handles an EndTxn or InitProducerId that will never be applied. Its stage is unchanged.
    pub fn pending_end_discarded(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, pending_end: &PendingEndTxn) {
        self.resume_stage(cx, id);
        self.transactions.forget_if_unknown(cx, id);
        for token in &pending_end.waiters {
            cx.reply(*token, Response::Refused(Refusal::NotLeader));
        }
    }
}

impl Transactions {
    /// Handles an EndTxn or InitProducerId that timed out but may still be applied. Blocks the id until the result is
    /// known or the term ends. It is never proposed again, because both entries could be applied.
    pub fn pending_end_timed_out(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, ticket: Ticket) -> Fetches {
        let pending_end = self.entry(id).pending_end.as_mut().filter(|pending_end| pending_end.ticket == ticket);
        let Some(pending_end) = pending_end else { return Fetches::Unaffected };
        pending_end.unknown = true;
        for token in std::mem::take(&mut pending_end.waiters) {
            cx.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.refuse_queue(cx, id, Refusal::FateUnknown);
        Fetches::Retry
    }

    /// Removes the state of an id whose first InitProducerId was discarded. Such ids would otherwise accumulate.
    fn forget_if_unknown(&mut self, cx: &EventContext<'_>, id: &str) {
        let idle = |transaction: &Transaction| {
            transaction.stage.is_none() && transaction.queue.is_empty() && transaction.pending_end.is_none()
        };
        if cx.machine.transactions().get(id).is_none() && self.by_id.get(id).is_some_and(idle) {
            self.by_id.remove(id);
        }
    }

    /// Takes the EndTxn or InitProducerId in flight, if it has this ticket.
    pub fn take_pending_end(&mut self, id: &str, ticket: Ticket) -> Option<Box<PendingEndTxn>> {
        let transaction = self.by_id.get_mut(id)?;
        transaction.pending_end.take_if(|pending_end| pending_end.ticket == ticket)
    }
}

fn result_of(commit: bool) -> TxnResult {
    if commit { TxnResult::Commit } else { TxnResult::Abort }
}

/// Handles a TV2 EndTxn with an outdated producer id or epoch. It may be a retry of the one that bumped the epoch.
fn retry(state: Option<&TransactionalId>, request: &EndTxn) -> Result<ProducerIdAndEpoch, Refusal> {
    let state = state.ok_or(Refusal::InvalidProducerIdMapping)?;
    if state.previous == Some(request.producer) {
        let last = state.last_end.filter(|last| last.epoch == request.producer.epoch);
        // If no EndTxn ended that epoch, InitProducerId bumped it, and the caller is fenced.
        let last = last.ok_or(Refusal::ProducerFenced)?;
        let same = last.result == result_of(request.commit);
        return if same { Ok(state.producer) } else { Err(Refusal::InvalidTxnState) };
    }
    validate_producer(Some(state), request.producer).map(|state| state.producer)
}

fn confirmed(cx: &mut EventContext<'_>, token: Token, answer: Result<ProducerIdAndEpoch, Refusal>) {
    let response = answer.map_or_else(Response::Refused, Response::Ended);
    cx.reply_confirmed(token, response);
}
