//! Applies steps and staging declarations, and answers queries about the logged transactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ReplicatedStage, Run};
use crate::state::At;
use crate::state::command::{Batch, FeatureLevel, StagingMember, StampedStep, TxnStep};
use crate::state::transactions::Transactions;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Refusal};

impl Transactions {
    /// Returns the replicated stage of an id, if it has one.
    pub fn replicated_stage(&self, transactional_id: &str) -> Option<&Arc<ReplicatedStage>> {
        self.stages.by_id.get(transactional_id)
    }

    /// Returns all replicated stages, ordered by transactional id.
    pub fn replicated_stages(&self) -> impl Iterator<Item = (&str, &ReplicatedStage)> {
        self.stages.by_id.iter().map(|(id, stage)| (id.as_str(), &**stage))
    }

    /// Returns the member that staged the offsets with this stamp, if the log names it.
    pub(crate) fn staging_member(&self, transactional_id: &str, stamp: LogIndex) -> Option<&StagingMember> {
        self.stages.extension.details.get(transactional_id)?.members.get(&stamp)
    }

    /// Returns whether the log promises that every transaction is logged, or else has a grant or a begin marker. A
    /// leader with `memory` staging withdraws the promise before it stages anything.
    pub fn staging_is_replicated(&self) -> bool {
        self.stages.run.is_some_and(|run| !run.ends)
    }

    pub(in crate::state) fn apply_staging(&mut self, at: At, replicated: bool) {
        match &mut self.stages.run {
            // Switching back does not revive the run: what was staged in memory meanwhile is lost with this term.
            Some(run) => run.ends |= !replicated,
            run => *run = replicated.then_some(Run { since: at.term, ends: false }),
        }
    }

    /// Applies a step of feature level 0, which cannot continue a transaction that began in memory.
    pub(in crate::state) fn apply_step(&mut self, at: At, step: &TxnStep) -> Result<(), Refusal> {
        let known = self.current(&step.transactional_id, step.producer)?;
        let may_begin = known.open_begin.is_none();
        self.append_step(at, (step, &step.batches), may_begin, FeatureLevel::INITIAL).map(drop)
    }

    /// Applies a step that may be part of a move. A transaction that was lost with an earlier leader is refused.
    /// `staged` holds those of its batches that go into the stage.
    pub(in crate::state) fn apply_stamped_step(
        &mut self,
        at: At,
        stamped: &StampedStep,
        staged: &[Batch],
        level: FeatureLevel,
    ) -> Result<(), Refusal> {
        let StampedStep { step, offsets, partial } = stamped;
        let id = &step.transactional_id;
        let known = self.current(id, step.producer)?;
        if *partial && self.stages.open.get(id).is_some() {
            return Err(Refusal::InvalidTxnState);
        }
        let given_in = [known.open_begin.map(|begin| begin.term), self.grant(id)];
        let may_begin = given_in.into_iter().flatten().all(|term| self.may_settle(at, term));
        let stage = self.append_step(at, (step, staged), may_begin, level)?;
        for newer in offsets.iter().filter(|_| !step.doomed) {
            stage.replace_offsets(&newer.staged.group, newer.staged.staged_at, &newer.staged.offsets);
        }
        let stamps: BTreeSet<LogIndex> = stage.offsets.iter().map(|staged| staged.staged_at).collect_tree();
        let partial = *partial && !step.doomed;
        if partial || !stamps.is_empty() {
            let details = Arc::make_mut(self.stages.extension.details.entry(id.clone()).or_default());
            details.partial = partial;
            details.members.extend(offsets.iter().map(|newer| (newer.staged.staged_at, newer.member.clone())));
            details.members.retain(|stamp, _| stamps.contains(stamp));
        } else {
            self.stages.extension.details.remove(id);
        }
        if !partial {
            self.grants.remove(id);
            self.edit(id, |state| state.open_begin = None);
        }
        Ok(())
    }

    /// Adds the next step to its stage. Refuses one that does not continue the stage.
    fn append_step(
        &mut self,
        at: At,
        (step, staged): (&TxnStep, &[Batch]),
        may_begin: bool,
        level: FeatureLevel,
    ) -> Result<&mut ReplicatedStage, Refusal> {
        let has_level_1 = level >= FeatureLevel::RESTARTS;
        let names = |stage: &ReplicatedStage| step.stage_id.map_or(has_level_1, |id| id == stage.stage_id);
        let fits = match self.stages.by_id.get(&step.transactional_id) {
            Some(stage) => names(stage) && stage.count == step.number && !stage.doomed,
            None => step.stage_id.is_none() && step.number == 0 && may_begin,
        };
        if !fits {
            return Err(Refusal::InvalidTxnState);
        }
        self.edit(&step.transactional_id, |id| id.last_used_ms = id.last_used_ms.max(at.now_ms));
        let begun = || Arc::new(ReplicatedStage::begin(at, step.producer));
        // Update in place: a stage has many steps, and is copied only while a checkpoint shares it.
        let stage = Arc::make_mut(self.stages.by_id.entry(step.transactional_id.clone()).or_insert_with(begun));
        stage.take(at, step, staged);
        let storage = &mut self.stages.extension.storage;
        if step.doomed {
            storage.release(stage.stage_id);
            self.stages.open.end(&step.transactional_id, false);
        } else {
            storage.store(stage, staged.len(), has_level_1);
        }
        Ok(stage)
    }
}
