//! Proposes the entries of an arming, and flushes the stages that wait too long for their commit.
//!
//! A flush happens before any write that is not fused, or at the first heartbeat after `outbox.fused.flush.ms`. A dead
//! worker sends no heartbeat, so its records are dropped. Offsets never commit after a failed flush.

use std::sync::Arc;

use super::{InFlight, Outbox, Stage, key, worker_id};
use crate::leader::produce::dedupe::Dedupe;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::request::{Caller, ClientKey};
use crate::leader::{EventContext, LeaderStats, Ticket};
use crate::state::command::{Command, Fused, GroupOffsets};

/// Writes the stages of workers to the log.
pub(in crate::leader) struct FlushHandler<'a> {
    pub outbox: &'a mut Outbox,
    pub proposals: &'a mut Proposals,
    pub dedupe: &'a mut Dedupe,
    pub stats: &'a mut LeaderStats,
}

impl FlushHandler<'_> {
    /// Writes the stage without a commit.
    pub(super) fn flush(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        if let Some(stage) = self.outbox.take_stage(key) {
            self.outbox.stats.flushes += 1;
            self.propose_fused(cx, key, Some(stage), None);
        }
    }

    /// Flushes the stage with the earliest deadline. Returns false if there is none.
    pub fn flush_first(&mut self, cx: &mut EventContext<'_>) -> bool {
        let first = self.outbox.due.first().map(|(_, key)| key.clone());
        first.inspect(|key| self.flush(cx, key)).is_some()
    }

    /// Handles flush deadlines. An overdue stage is flushed with its member's next heartbeat. If the member is dead,
    /// the stage is dropped, and the next owner produces the records again. At the latest it is flushed one session
    /// timeout later. Only a member that waits for a rebalance survives that long without a heartbeat.
    pub fn flush_due(&mut self, cx: &mut EventContext<'_>) {
        while let Some((due_ms, key)) = self.outbox.due.first().cloned() {
            if due_ms > cx.now.mono_ms {
                return;
            }
            self.outbox.due.pop_first();
            let Some(worker) = self.outbox.workers.get_mut(&key) else { continue };
            let Some(stage) = worker.stage.as_mut() else { continue };
            if std::mem::replace(&mut stage.overdue, true) {
                self.flush(cx, &key);
            } else {
                stage.due_ms = cx.now.mono_ms.saturating_add(worker.session_timeout_ms.max(1));
                self.outbox.due.insert((stage.due_ms, key));
            }
        }
    }

    /// Processes a heartbeat: the member is alive, so an overdue stage is flushed.
    pub fn outbox_heartbeat(&mut self, cx: &mut EventContext<'_>, caller: &Caller, member: &Arc<str>) {
        if self.outbox.workers.is_empty() {
            return;
        }
        let key = key(caller);
        let Some(worker) = self.outbox.workers.get_mut(&key) else { return };
        let Some(arming) = worker.arming.as_mut().filter(|arming| arming.member == *member) else { return };
        arming.heartbeat_connection = caller.connection;
        if worker.stage.as_ref().is_some_and(|stage| stage.overdue) {
            self.flush(cx, &key);
        }
    }

    /// Proposes the next entry of a worker's arming.
    pub(super) fn propose_fused(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        stage: Option<Stage>,
        offsets: Option<GroupOffsets>,
    ) -> Option<Ticket> {
        let ticket_of_stage = stage.as_ref().map(|stage| stage.ticket);
        let (gaps, mut batches) = stage.map_or_else(Default::default, |stage| (stage.gaps, stage.batches));
        let keys = self.dedupe.deduplicate_staged(cx, &mut batches, self.stats);
        let worker = self.outbox.workers.get_mut(key)?;
        let arming = worker.arming.as_mut().expect("only an armed worker has a stage or a fused commit");
        let (armed, number) = (arming.index, arming.next);
        arming.next += 1;
        let fused = Fused { worker: worker_id(key), armed, number, gaps, batches, offsets };
        let ticket = self.proposals.propose(cx, Command::Fused(fused), Purpose::Fused(key.clone()));
        let entry = InFlight { incarnation: worker.incarnation, stage: ticket_of_stage, commit: None };
        worker.in_flight.insert(ticket, entry);
        self.dedupe.keys_proposed(ticket, keys);
        Some(ticket)
    }
}
