//! Replicated stages, also called logged transactions: open transactions that survive a leader change.
//!
//! The log receives such a transaction in entries called *steps*. A request is acknowledged only after its step is
//! applied. The next leader resumes the transaction from here, and one commit entry makes all of it visible. The stage
//! is removed by its EndTxn, by a new epoch, or with its id. *Promotion* turns an in-memory stage into a replicated
//! one.
//!
//! An abort-only stage drops its data but keeps its id. Otherwise the rest of its transaction would look like a new
//! one.
//!
//! `Run` records the terms whose leaders acknowledged nothing from memory without a grant or a begin marker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::At;
pub use super::command::TxnStep;
use super::command::{Batch, Chunks, FeatureLevel, GroupOffsets, OffsetWrite, StagedOffsets};
use super::command::{StagingMember, StampedStep};
use super::ordered::ordered;
use super::producers::{Producers, sequences_between};
use super::stage_storage::{Location, StageStorage};
use super::transactions::{Transactions, chunks_crc};
use crate::types::{LogIndex, ProducerIdAndEpoch, Refusal, Term, TopicPartition};

/// An open transaction that is stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedStage {
    /// Index of its first step.
    pub stage_id: LogIndex,
    /// The producer id and epoch of the transaction.
    pub producer: ProducerIdAndEpoch,
    /// When it began, by the wall clock.
    pub started_ms: i64,
    /// The transaction is abort-only, and its data has been dropped.
    pub doomed: bool,
    /// Steps applied so far.
    pub count: u32,
    /// CRC-32C over their batches so far.
    pub crc: u32,
    /// Partitions added by AddPartitionsToTxn.
    pub partitions: BTreeSet<TopicPartition>,
    /// Groups added by AddOffsetsToTxn.
    pub groups: BTreeSet<String>,
    /// The latest offset for each group and partition, with its stamp. A [`TxnStep`] uses its own index as the stamp.
    pub offsets: Vec<StagedOffsets>,
    /// Batches, in the order in which they came. A small stage has their records here and in the checkpoint. A large
    /// one has only their headers, and the records are on disk.
    pub batches: Vec<Batch>,
}

/// What [`StampedStep`]s add to a stage. It is kept apart because state format 5 has no place for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StageDetails {
    /// The last step was partial: the leader's memory holds the rest.
    partial: bool,
    /// The members that staged the offsets, by stamp.
    members: BTreeMap<LogIndex, StagingMember>,
}

/// The part of the stages that state format 6 adds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StagesExtension {
    #[serde(deserialize_with = "ordered")]
    details: imbl::OrdMap<String, Arc<StageDetails>>,
    pub(super) storage: StageStorage,
}

/// Consecutive terms whose leaders declared `auto` or `replicated` staging.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    /// The first of them.
    since: Term,
    /// The current leader has switched to `memory` staging. Nothing is lost yet, but the run ends with this term.
    ends: bool,
}

/// All replicated stages, at most one for each transactional id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Stages {
    #[serde(deserialize_with = "ordered")]
    pub(super) by_id: imbl::OrdMap<String, Arc<ReplicatedStage>>,
    run: Option<Run>,
    #[serde(skip)]
    pub(super) extension: StagesExtension,
}

impl ReplicatedStage {
    fn begin(at: At, producer: ProducerIdAndEpoch) -> Self {
        Self {
            stage_id: at.index,
            producer,
            started_ms: at.now_ms,
            doomed: false,
            count: 0,
            crc: 0,
            partitions: BTreeSet::new(),
            groups: BTreeSet::new(),
            offsets: Vec::new(),
            batches: Vec::new(),
        }
    }

    /// Returns the stage id, step count and CRC that the stage's commit must name.
    pub fn named(&self) -> Chunks {
        Chunks { stage_id: self.stage_id, count: self.count, crc: self.crc }
    }

    fn take(&mut self, at: At, step: &TxnStep) {
        self.count += 1;
        self.crc = chunks_crc(self.crc, &step.batches);
        if step.doomed {
            return self.abort();
        }
        self.partitions.extend(&step.partitions);
        self.groups.extend(step.groups.iter().cloned());
        for GroupOffsets { group, offsets } in &step.offsets {
            self.replace_offsets(group, at.index, offsets);
        }
        self.batches.extend(step.batches.iter().cloned());
    }

    fn abort(&mut self) {
        self.doomed = true;
        self.partitions.clear();
        self.groups.clear();
        (self.offsets, self.batches) = (Vec::new(), Vec::new());
    }

    fn replace_offsets(&mut self, group: &str, staged_at: LogIndex, offsets: &[OffsetWrite]) {
        let newest: BTreeMap<TopicPartition, &OffsetWrite> = offsets.iter().map(|write| (write.of, write)).collect();
        for older in self.offsets.iter_mut().filter(|older| older.group == *group) {
            older.offsets.retain(|write| !newest.contains_key(&write.of));
        }
        self.offsets.retain(|older| !older.offsets.is_empty());
        let offsets = newest.into_values().cloned().collect();
        self.offsets.push(StagedOffsets { group: group.to_owned(), staged_at, offsets });
    }
}

impl Stages {
    /// Returns the batches of a stage as the commit appends them, by partition and sequence: a retried batch may have
    /// arrived after its successors. Each has its location if its records are on disk.
    pub(super) fn in_sequence<'a>(
        &self,
        stage: &'a ReplicatedStage,
        producers: &Producers,
    ) -> Vec<(&'a Batch, Option<Location>)> {
        let ProducerIdAndEpoch { producer_id, epoch } = stage.producer;
        let expected = |to| producers.at(producer_id, to).and_then(|written| written.expected(epoch)).unwrap_or(0);
        let mut batches = self.extension.storage.locate(stage);
        batches.sort_by_cached_key(|(batch, _)| {
            (batch.to, sequences_between(expected(batch.to), batch.view().base_sequence()))
        });
        batches
    }

    /// Returns whether there is no stage and no run, so that a checkpoint can omit them.
    pub(super) fn are_unused(&self) -> bool {
        self.by_id.is_empty() && self.run.is_none()
    }

    /// Returns the first term of the run, if there is one.
    pub(super) fn declared_since(&self) -> Option<Term> {
        self.run.map(|run| run.since)
    }

    /// Returns whether the current run includes `term` and all terms since, so that no data was lost unnoticed.
    pub(super) fn kept_since(&self, term: Term) -> bool {
        self.run.is_some_and(|run| run.since <= term)
    }

    /// Begins another term, and aborts the stages whose promotion the last leader did not finish.
    pub(super) fn begin_term(&mut self) {
        self.run = self.run.filter(|run| !run.ends);
        let details = self.extension.details.iter();
        let partial: Vec<String> = details.filter(|(_, details)| details.partial).map(|(id, _)| id.clone()).collect();
        for id in partial {
            self.extension.details.remove(&id);
            if let Some(stage) = self.by_id.get_mut(&id) {
                Arc::make_mut(stage).abort();
                self.extension.storage.release(stage.stage_id);
            }
        }
    }

    /// Removes the stage of an id.
    pub(super) fn remove(&mut self, transactional_id: &str) {
        if let Some(stage) = self.by_id.remove(transactional_id) {
            self.extension.storage.release(stage.stage_id);
            self.extension.details.remove(transactional_id);
        }
    }

    /// Returns whether the log holds only part of the stage's acknowledged data.
    pub(super) fn is_partial(&self, transactional_id: &str) -> bool {
        self.extension.details.get(transactional_id).is_some_and(|details| details.partial)
    }
}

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

    pub(super) fn apply_staging(&mut self, at: At, replicated: bool) {
        match &mut self.stages.run {
            // Switching back does not revive the run: what was staged in memory meanwhile is lost with this term.
            Some(run) => run.ends |= !replicated,
            run => *run = replicated.then_some(Run { since: at.term, ends: false }),
        }
    }

    /// Applies a step of feature level 0, which cannot continue a transaction that began in memory.
    pub(super) fn apply_step(&mut self, at: At, step: &TxnStep) -> Result<(), Refusal> {
        let known = self.current(&step.transactional_id, step.producer)?;
        let may_begin = known.open_begin.is_none();
        self.append_step(at, step, may_begin, false).map(drop)
    }

    /// Applies a step that may be part of a promotion. A transaction that an earlier leader held in memory is refused.
    pub(super) fn apply_stamped_step(
        &mut self,
        at: At,
        stamped: &StampedStep,
        level: FeatureLevel,
    ) -> Result<(), Refusal> {
        let StampedStep { step, offsets, partial } = stamped;
        let id = &step.transactional_id;
        let known = self.current(id, step.producer)?;
        let inherited = known.open_begin.is_some_and(|begin| begin.term < at.term);
        let may_begin = !inherited && !self.has_inherited_grant(id, at.term);
        let stage = self.append_step(at, step, may_begin, level >= FeatureLevel::RESTARTS)?;
        for newer in offsets.iter().filter(|_| !step.doomed) {
            stage.replace_offsets(&newer.staged.group, newer.staged.staged_at, &newer.staged.offsets);
        }
        let stamps: BTreeSet<LogIndex> = stage.offsets.iter().map(|staged| staged.staged_at).collect();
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
        step: &TxnStep,
        may_begin: bool,
        may_spill: bool,
    ) -> Result<&mut ReplicatedStage, Refusal> {
        let fits = match self.stages.by_id.get(&step.transactional_id) {
            Some(stage) => Some(stage.stage_id) == step.stage_id && stage.count == step.number && !stage.doomed,
            None => step.stage_id.is_none() && step.number == 0 && may_begin,
        };
        if !fits {
            return Err(Refusal::InvalidTxnState);
        }
        self.edit(&step.transactional_id, |id| id.last_used_ms = id.last_used_ms.max(at.now_ms));
        let begun = || Arc::new(ReplicatedStage::begin(at, step.producer));
        // Update in place: a stage has many steps, and is copied only while a checkpoint shares it.
        let stage = Arc::make_mut(self.stages.by_id.entry(step.transactional_id.clone()).or_insert_with(begun));
        stage.take(at, step);
        let storage = &mut self.stages.extension.storage;
        if step.doomed {
            storage.release(stage.stage_id);
        } else {
            storage.store(stage, step.batches.len(), may_spill);
        }
        Ok(stage)
    }
}
