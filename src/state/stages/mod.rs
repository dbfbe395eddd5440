//! Replicated stages, also called logged transactions: open transactions that survive a leader change.
//!
//! The log receives such a transaction in entries called *steps*. A request is acknowledged only after its step is
//! applied. The next leader resumes the transaction from here, and one commit entry makes all of it visible. The stage
//! is removed by its EndTxn, by a new epoch, or with its id. A *move* turns an in-memory stage into a replicated
//! one.
//!
//! An abort-only stage drops its data but keeps its id. Otherwise the rest of its transaction would look like a new
//! one.
//!
//! `Run` records the terms whose leaders acknowledged nothing from memory without a grant or a begin marker.

mod apply;
pub(super) mod stage;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Batch, Location, StagingMember};
use super::open::Open;
use super::ordered::ordered;
use super::producers::{Producers, sequences_between};
use super::stage_storage::StageStorage;
use crate::types::{LogIndex, ProducerIdAndEpoch, Term};
pub use stage::ReplicatedStage;

/// What [`StampedStep`](super::command::StampedStep)s add to a stage. It is kept apart because state format 5 has no
/// place for it.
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
    /// What the stages have appended in send order. State format 11 stores it.
    #[serde(skip)]
    pub(super) open: Open,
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

    /// Begins another term, and aborts the stages whose move the last leader did not finish.
    pub(super) fn begin_term(&mut self) {
        self.run = self.run.filter(|run| !run.ends);
        for id in self.partial() {
            self.extension.details.remove(&id);
            if let Some(stage) = self.by_id.get_mut(&id) {
                Arc::make_mut(stage).abort();
                self.extension.storage.release(stage.stage_id);
            }
        }
    }

    /// Returns the ids whose move is not finished.
    pub(super) fn partial(&self) -> Vec<String> {
        self.extension.details.iter().filter(|(_, details)| details.partial).map(|(id, _)| id.clone()).collect()
    }

    /// Removes the stage of an id, and aborts its open partitions.
    pub(super) fn remove(&mut self, transactional_id: &str) {
        if let Some(stage) = self.by_id.remove(transactional_id) {
            self.extension.storage.release(stage.stage_id);
            self.extension.details.remove(transactional_id);
            self.open.end(transactional_id, false);
        }
    }

    /// Returns whether the log holds only part of the stage's acknowledged data.
    pub(super) fn is_partial(&self, transactional_id: &str) -> bool {
        self.extension.details.get(transactional_id).is_some_and(|details| details.partial)
    }
}
