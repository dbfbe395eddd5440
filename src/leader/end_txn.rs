//! Handles EndTxn. A commit is one entry. An abort drops the stage and proposes a small entry.
//!
//! TV2 (v5) bumps the epoch with every EndTxn, so a retry is recognised by its previous epoch. TV1 keeps one epoch for
//! many transactions, so a retry is recognised by the replicated `last_end`, and a lost transaction by its begin
//! marker.
//!
//! A response that needs no entry first confirms leadership with a quorum. Otherwise a deposed leader could mistake the
//! commit of a newer transaction for a retry, and report success. See `docs/transactions.md`.

use std::sync::Arc;

use super::aborts::AbortCause;
use super::connections::Class;
use super::proposals::Purpose;
use super::request::{Caller, EndTxn, Response, Token};
use super::stage::Stage;
use super::transactions::{Asked, Ending, EndingKind, is_lost, judge_pair};
use super::{Leader, Ticket, Turn};
use crate::state::command::{Command, Outcome, TxnAbort};
use crate::state::transactions::{TransactionalId, TxnResult};
use crate::types::{ProducerIdAndEpoch, Refusal};

/// EndTxn from this version on bumps the epoch (KIP-890).
const END_TXN_TV2: i16 = 5;

/// The decision on an EndTxn with the current producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Propose it.
    Propose,
    /// It is done already, or there is nothing to do.
    Done,
    /// Refused.
    Refused(Refusal),
}

impl Leader {
    /// Handles EndTxn.
    pub(super) fn end_txn(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: &EndTxn,
    ) {
        let state = turn.machine.transactions().get(id);
        if let Err(refusal) = judge_pair(state, request.producer) {
            let answer = if request.version >= END_TXN_TV2 { retry(state, request) } else { Err(refusal) };
            self.stats.fenced += u64::from(answer == Err(Refusal::ProducerFenced));
            return confirmed(turn, token, answer);
        }
        let Some(state) = state else { unreachable!("judged above") };
        let tv1 = request.version < END_TXN_TV2;
        let asked = Asked { producer: request.producer, tv1, class: Class::Coordinator, connection: caller.connection };
        if !self.is_in_time(id, asked) {
            return turn.reply(token, Response::Close);
        }
        let verdict = self.judge_end(turn, id, state, request);
        self.transactions.entry(id).handled = Some(request.producer);
        match verdict {
            Verdict::Propose => self.propose_end(turn, id, state, (caller, token), request),
            Verdict::Done => confirmed(turn, token, Ok(state.producer)),
            Verdict::Refused(refusal) => confirmed(turn, token, Err(refusal)),
        }
    }

    fn judge_end(&mut self, turn: &mut Turn<'_>, id: &Arc<str>, state: &TransactionalId, request: &EndTxn) -> Verdict {
        let stage = self.transactions.by_id.get(id).and_then(|transaction| transaction.stage.as_ref());
        let tv2 = request.version >= END_TXN_TV2;
        if let Some(stage) = stage.filter(|stage| stage.is_live()) {
            if !request.commit || stage.is_whole() {
                return Verdict::Propose;
            }
            self.abort_stage(turn, id, AbortCause::Hole);
            return Verdict::Refused(Refusal::TransactionLost);
        }
        if stage.is_some() || is_lost(turn, id, state, !tv2) {
            if !request.commit {
                return Verdict::Propose;
            }
            // This leader has reported the other causes already.
            match stage.map(|stage| stage.aborted) {
                None => self.aborts.report(id, AbortCause::LeaderLost),
                Some(Some(AbortCause::Inherited)) => self.aborts.report(id, AbortCause::Inherited),
                Some(_) => {}
            }
            return Verdict::Refused(Refusal::TransactionLost);
        }
        if tv2 {
            return if request.commit { Verdict::Refused(Refusal::InvalidTxnState) } else { Verdict::Propose };
        }
        // TV1 without a transaction: the retry of the last EndTxn of this epoch, or of one that never began.
        let last = state.last_end.filter(|last| last.epoch == request.producer.epoch).map(|last| last.result);
        let same = last.map_or(!request.commit, |last| last == result_of(request.commit));
        if same { Verdict::Done } else { Verdict::Refused(Refusal::InvalidTxnState) }
    }

    fn propose_end(
        &mut self,
        turn: &mut Turn<'_>,
        id: &Arc<str>,
        state: &TransactionalId,
        (caller, token): (&Caller, Token),
        request: &EndTxn,
    ) {
        let bump = request.version >= END_TXN_TV2;
        let is_busy = self.note_end(turn, id, caller, request.commit);
        let transaction = self.transactions.entry(id);
        let stage = transaction.stage.as_ref();
        // An in-memory TV2 transaction has its grant already, and keeps it.
        let grants = is_busy && bump && stage.is_some_and(|stage| stage.steps.is_some());
        let mut held = Vec::new();
        let mut command = match stage.filter(|_| request.commit) {
            Some(stage) => {
                held.extend(stage.offsets.keys().cloned());
                Command::TxnCommit(stage.commit(turn.machine, id, bump))
            }
            None => Command::TxnAbort(TxnAbort {
                transactional_id: id.to_string(),
                producer: request.producer,
                begin: state.open_begin.map(|begin| begin.index),
                bump,
                skipped: stage.filter(|_| !bump).map(Stage::skipped).unwrap_or_default(),
                skips_unknown: !bump
                    && (state.open_begin.is_some_and(|begin| begin.term != turn.term)
                        || stage.is_some_and(|stage| stage.skips_unknown)),
            }),
        };
        self.transactions.stop_clock(id);
        held.iter().for_each(|group| self.groups.hold(group));
        let keyed = self.sift_commit(turn, id, &mut command);
        let command = match command {
            Command::TxnCommit(commit) if grants => {
                self.note_grant(turn, id);
                Command::TxnCommitAndGrant(commit)
            }
            other => other,
        };
        let ticket = self.proposals.propose(turn, command, Purpose::Ending(id.clone()));
        self.keys_proposed(ticket, keyed);
        let kind = EndingKind::End { producer: request.producer, commit: request.commit, bump };
        let ending = Ending { ticket, kind, waiters: vec![token], held, proposed_ms: turn.now.mono_ms, unknown: false };
        self.transactions.entry(id).ending = Some(ending);
    }

    /// Handles an applied EndTxn or InitProducerId.
    pub(super) fn ending_applied(&mut self, turn: &mut Turn<'_>, id: &Arc<str>, ticket: Ticket, outcome: &Outcome) {
        let Some(ending) = self.take_ending(id, ticket) else { return };
        match ending.kind {
            EndingKind::Init => self.init_applied(turn, id, &ending, outcome),
            EndingKind::End { commit, .. } => self.end_applied(turn, id, &ending, commit, outcome),
        }
        self.release(turn, &ending);
        self.run_queue(turn, id);
    }

    fn end_applied(&mut self, turn: &mut Turn<'_>, id: &Arc<str>, ending: &Ending, commit: bool, outcome: &Outcome) {
        let Outcome::Ended(result) = outcome else { unreachable!("an EndTxn entry has an Ended outcome") };
        self.placement.note_latency(turn.now.mono_ms.saturating_sub(ending.proposed_ms));
        let response = match *result {
            Ok(pair) => {
                let stage = self.close_stage(id);
                self.transactions.entry(id).handled = Some(pair);
                if commit {
                    self.stats.committed += 1;
                    self.stats.raft_entries += 1;
                    self.staging_stats.logged_commits += u64::from(stage.is_some_and(|stage| stage.steps.is_some()));
                } else if stage.is_some_and(|stage| stage.aborted != Some(AbortCause::TimedOut)) {
                    self.stats.aborted += 1;
                }
                Response::Ended(pair)
            }
            Err(refusal) => {
                // The entry changed nothing. Mark the stage abort-only, so that a retry gets an abortable error too.
                self.abort_stage(turn, id, AbortCause::Refused);
                self.stats.fenced += u64::from(refusal == Refusal::ProducerFenced);
                Response::Refused(refusal)
            }
        };
        for token in &ending.waiters {
            turn.reply_applied(*token, response.clone());
        }
    }

    /// Handles an EndTxn or InitProducerId that will never be applied. Its stage is unchanged.
    pub(super) fn ending_discarded(&mut self, turn: &mut Turn<'_>, id: &Arc<str>, ticket: Ticket) {
        let Some(ending) = self.take_ending(id, ticket) else { return };
        self.thaw(turn, id);
        self.forget_if_unknown(turn, id);
        for token in &ending.waiters {
            turn.reply(*token, Response::Refused(Refusal::NotLeader));
        }
        self.release(turn, &ending);
        self.run_queue(turn, id);
    }

    /// Handles an EndTxn or InitProducerId that timed out but may still be applied. Blocks the id until the result is
    /// known or the term ends. It is never proposed again, because both entries could be applied.
    pub(super) fn ending_unknown(&mut self, turn: &mut Turn<'_>, id: &Arc<str>, ticket: Ticket) {
        let ending = self.transactions.entry(id).ending.as_mut().filter(|ending| ending.ticket == ticket);
        let Some(ending) = ending else { return };
        ending.unknown = true;
        for token in std::mem::take(&mut ending.waiters) {
            turn.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.refuse_queue(turn, id, Refusal::FateUnknown);
        self.answer_fetches(turn);
    }

    /// Removes the state of an id whose first InitProducerId was discarded. Such ids would otherwise accumulate.
    fn forget_if_unknown(&mut self, turn: &Turn<'_>, id: &str) {
        let idle = |transaction: &super::transactions::Transaction| {
            transaction.stage.is_none() && transaction.queue.is_empty() && transaction.ending.is_none()
        };
        if turn.machine.transactions().get(id).is_none() && self.transactions.by_id.get(id).is_some_and(idle) {
            self.transactions.by_id.remove(id);
        }
    }

    fn take_ending(&mut self, id: &str, ticket: Ticket) -> Option<Ending> {
        let transaction = self.transactions.by_id.get_mut(id)?;
        transaction.ending.take_if(|ending| ending.ticket == ticket)
    }

    /// Resumes the rebalances and OffsetFetches that waited for the result.
    fn release(&mut self, turn: &mut Turn<'_>, ending: &Ending) {
        for group in &ending.held {
            self.groups.release(turn.now, group, &mut turn.out);
        }
        self.answer_fetches(turn);
        if !ending.held.is_empty() {
            self.follow_groups(turn);
        }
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
    judge_pair(Some(state), request.producer).map(|state| state.producer)
}

fn confirmed(turn: &mut Turn<'_>, token: Token, answer: Result<ProducerIdAndEpoch, Refusal>) {
    let response = answer.map_or_else(Response::Refused, Response::Ended);
    turn.reply_confirmed(token, response);
}
