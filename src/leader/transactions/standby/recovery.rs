//! Takes over the transactions of an earlier term's standby (`state/recovery.rs`).
//!
//! A new leader collects its predecessor's standby before it serves, whatever its own staging. Otherwise an OffsetFetch
//! could miss a staged offset.
//!
//! 1. It collects the standbys of a majority of all voters, and takes the one with the latest messages. `log/standby`
//!    says when a voter answers.
//! 2. It finds the stages that are still open. A stage carries the log index of its id's last EndTxn or new epoch, so a
//!    stage with an older index has ended. An id without a stage had no acknowledged write: its grant is revoked, or
//!    its marker becomes an empty transaction.
//! 3. It serves, and moves each recovered stage to the log like one of its own. If its disk or those of a majority lack
//!    the space, it aborts the stages that have records. Their steps would block every later entry.
//! 4. It writes `TxnRecovered` when the log has every stage. The voters then free the standby.
//!
//! If too few voters have the standby, or after 2 s without progress, the leader writes `TxnRecovered` before it
//! serves. The transactions are then lost for good, even if a voter returns with them.
//!
//! A new term drops the steps of an unfinished move, and repeats it from the standby. Finished moves stay.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::transactions::Transactions;
use crate::leader::transactions::aborts::AbortCause;
use crate::leader::transactions::stage::Stage;
use crate::leader::transactions::stages::StageHandler;
use crate::state::Machine;
use crate::state::command::{Command, StampedStep};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Now};

/// A stage, as a standby holds it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct KeptStage {
    pub name: LogIndex,
    pub steps: Vec<StampedStep>,
}

/// What settles the grants and begin markers of an earlier term.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    /// For the ids without an open transaction. They must be applied before the term starts.
    pub revocations: Vec<Command>,
    stages: Vec<(Arc<str>, Stage)>,
    /// The size of their batches.
    pub record_bytes: u64,
    /// The disks cannot take those batches, so the transactions that have any are aborted.
    pub lacks_space: bool,
}

impl Collected {
    /// Settles the grants and markers of `ids`. `kept` must be the furthest standby among those of a majority, so
    /// that it has every write that was acknowledged. The work grows with its size, so it needs no leader.
    ///
    /// A stage with another name belongs to a transaction that has ended. Without a stage, no write was acknowledged: a
    /// grant is revoked, and a marker becomes an empty transaction.
    pub fn new(machine: &Machine, now: Now, ids: &[String], mut kept: BTreeMap<Arc<str>, KeptStage>) -> Self {
        let transactions = machine.transactions();
        let (mut collected, mut revoked, mut revoked_bytes) = (Self::default(), Vec::new(), 0);
        for (id, state) in ids.iter().filter_map(|id| Some((id, transactions.get(id)?))) {
            let kept = kept.remove(id.as_str()).filter(|stage| Some(stage.name) == transactions.stage_name(id));
            if kept.is_none() && state.open_begin.is_none() {
                revoked.push(id.clone());
                revoked_bytes += id.len() + size_of::<u32>();
                if revoked_bytes >= limits::EXPIRED_NAME_BYTES_MAX {
                    collected.revocations.push(Command::RevokeGrants(std::mem::take(&mut revoked)));
                    revoked_bytes = 0;
                }
                continue;
            }
            let deadline_ms = now.mono_ms + u64::try_from(state.timeout_ms).unwrap_or(0);
            let mut stage = Stage::new(state.producer, 0, now, deadline_ms);
            stage.recover_from_standby(machine, kept.unwrap_or_default().steps);
            collected.record_bytes += (stage.entry_bytes - stage.offset_bytes) as u64;
            collected.stages.push((id.as_str().into(), stage));
        }
        collected.revocations.extend((!revoked.is_empty()).then_some(Command::RevokeGrants(revoked)));
        collected
    }
}

impl StageHandler<'_> {
    /// Opens the collected stages when the term starts. Their timers propose their first steps.
    pub fn adopt(&mut self, cx: &mut EventContext<'_>, collected: Collected) {
        self.transactions.recovering = Some(collected.stages.iter().map(|(id, _)| id.clone()).collect_tree());
        for (id, mut stage) in collected.stages {
            stage.offsets.values().flat_map(BTreeMap::values).for_each(|it| self.proposals.note_stamp(it.stamp));
            stage.number = self.transactions.next_number();
            let has_batches = stage.entry_bytes > stage.offset_bytes;
            self.transactions.entry(&id).stage = Some(Box::new(stage));
            self.transactions.list(&id);
            // The followers would refuse its step, and no entry behind that could commit, not even a deletion.
            if collected.lacks_space && has_batches {
                self.abort_stage(cx, &id, AbortCause::DiskFull);
                self.transactions.staging_stats.unrecovered += 1;
            } else {
                self.transactions.check_move_at(&id, cx.now.mono_ms);
            }
        }
    }
}

impl Transactions {
    /// Returns whether the log still lacks a stage that this term has collected.
    pub(in crate::leader) fn is_recovering(&self) -> bool {
        self.recovering.as_ref().is_some_and(|ids| !ids.is_empty())
    }

    /// Notes that the id's stage no longer needs the old standby, because the log has it or its end.
    pub(super) fn note_recovered(&mut self, id: &str) {
        if self.recovering.as_mut().is_some_and(|ids| ids.remove(id)) {
            self.staging_stats.recovered += u64::from(self.live(id).is_some_and(|stage| stage.place.is_logged()));
        }
    }
}
