//! Applies EndTxn entries. Each is checked against the state, and takes effect completely or not at all.
//!
//! The producer is checked first: another producer id gets INVALID_PRODUCER_ID_MAPPING, and another epoch gets
//! PRODUCER_FENCED. Any other mismatch means that the entry does not end the open transaction, or that its data cannot
//! be written. The outcome is then `Refusal::TransactionLost`, and nothing changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{Batch, Effects, FeatureLevel, TxnAbort, TxnCommit, TxnFence};
use super::transactions::{Known, LastEnd, StageChunks, TransactionalId, TxnResult};
use super::{At, Machine};
use crate::types::record_batch::sequence_plus;
use crate::types::{ProducerIdAndEpoch, Refusal, TopicPartition};

impl Machine {
    pub(super) fn apply_txn_commit(
        &mut self,
        at: At,
        commit: &TxnCommit,
        effects: &mut Effects,
    ) -> Result<ProducerIdAndEpoch, Refusal> {
        let known = self.transactions.current(&commit.transactional_id, commit.producer)?;
        if !self.is_open(at, known, commit) {
            return Err(Refusal::TransactionLost);
        }
        // Both are `Arc`s, so this commit can read them while it changes the state.
        let stage = self.transactions.replicated_stage(&commit.transactional_id).cloned();
        let chunked = if stage.is_some() { None } else { self.chunks_of(commit)? };
        let stages = &self.transactions.stages;
        let steps = stage.as_ref().map(|stage| stages.in_sequence(stage, &self.producers)).unwrap_or_default();
        let in_memory = || chunked.iter().flat_map(|chunks| &chunks.batches).chain(&commit.batches);
        let batches = || steps.iter().map(|(batch, _)| *batch).chain(in_memory());
        self.check_batches(commit.producer, batches())?;
        if !self.may_commit_open(&commit.transactional_id, batches()) {
            return Err(Refusal::TransactionLost);
        }
        // A logged transaction dropped only duplicates of stored records, so their originals need no second check.
        // Clients such as Flink could not repeat the transaction if it were refused.
        let skips_originals_check = stage.is_some() && self.feature_level >= FeatureLevel::RESTARTS;
        if !skips_originals_check && !self.have_originals(at, batches()) {
            return Err(Refusal::TransactionLost);
        }
        let written = commit.offsets.iter().flat_map(|staged| &staged.offsets);
        if written.into_iter().any(|offset| !self.topics.is_readable(offset.of)) {
            return Err(Refusal::TransactionLost);
        }
        // Nothing below can fail, so the commit is atomic.
        for (batch, location) in &steps {
            let source = stage.as_ref().map(|stage| stage.stage_id).zip(*location);
            self.append_from(at, batch, source, effects);
        }
        for batch in in_memory() {
            self.append(at, batch, effects);
        }
        for staged in &commit.offsets {
            self.group_offsets.apply_staged(at, staged);
        }
        self.transactions.stages.open.end(&commit.transactional_id, true);
        Ok(self.end(at, &commit.transactional_id, commit.producer, TxnResult::Commit, commit.bump))
    }

    pub(super) fn apply_txn_commit_and_grant(
        &mut self,
        at: At,
        commit: &TxnCommit,
        effects: &mut Effects,
    ) -> Result<ProducerIdAndEpoch, Refusal> {
        let next = self.apply_txn_commit(at, commit, effects)?;
        self.transactions.apply_grant(at, &commit.transactional_id);
        Ok(next)
    }

    pub(super) fn apply_txn_abort(&mut self, at: At, abort: &TxnAbort) -> Result<ProducerIdAndEpoch, Refusal> {
        let known = self.transactions.current(&abort.transactional_id, abort.producer)?;
        if known.open_begin.map(|begin| begin.index) != abort.begin {
            return Err(Refusal::TransactionLost);
        }
        // A new epoch starts at sequence 0 everywhere, so skipped sequences matter only if the epoch stays.
        let skipped = if abort.bump { &[][..] } else { &abort.skipped[..] };
        for (partition, first, last) in skipped {
            if self.topics.partition(*partition).is_some() {
                self.producers.skip(at.now_ms, abort.producer, *partition, (*first, *last), &self.topics);
            }
        }
        if abort.skips_unknown && !abort.bump {
            self.producers.skip_unknown(at.now_ms, abort.producer);
        }
        Ok(self.end(at, &abort.transactional_id, abort.producer, TxnResult::Abort, abort.bump))
    }

    /// Returns whether the commit belongs to the open transaction.
    ///
    /// An in-memory stage is lost when the term changes. So the begin marker must be of this term (TV1), or the id must
    /// be clean (TV2). The leader checks the same before it proposes. A replicated stage is open in any term, and the
    /// commit must name exactly the steps that were applied.
    fn is_open(&self, at: At, known: &TransactionalId, commit: &TxnCommit) -> bool {
        let id = &commit.transactional_id;
        if let Some(stage) = self.transactions.replicated_stage(id) {
            let complete = !stage.doomed && !self.transactions.stages.is_partial(id);
            return complete && commit.fence == TxnFence::Epoch && commit.chunks == Some(stage.named());
        }
        match (commit.fence, known.open_begin) {
            (TxnFence::Begin(index), Some(open)) => open.index == index && open.term == at.term,
            (TxnFence::Epoch, None) => self.transactions.is_clean(id, known, at.term),
            (TxnFence::Begin(_), None) | (TxnFence::Epoch, Some(_)) => false,
        }
    }

    /// Returns the chunks that a commit names. They must be exactly those that were applied.
    fn chunks_of(&self, commit: &TxnCommit) -> Result<Option<Arc<StageChunks>>, Refusal> {
        let Some(named) = commit.chunks else { return Ok(None) };
        let stage = self.transactions.chunks.get(&named.stage_id).ok_or(Refusal::TransactionLost)?;
        let of_this_stage = match commit.fence {
            TxnFence::Begin(index) => named.stage_id == index,
            TxnFence::Epoch => true,
        };
        let complete = stage.count == named.count && stage.crc == named.crc;
        let of_this_producer = stage.transactional_id == commit.transactional_id && stage.producer == commit.producer;
        if of_this_stage && complete && of_this_producer {
            Ok(Some(Arc::clone(stage)))
        } else {
            Err(Refusal::TransactionLost)
        }
    }

    /// Checks that every partition exists, and that its batches continue the committed sequences without a gap.
    fn check_batches<'a>(
        &self,
        producer: ProducerIdAndEpoch,
        batches: impl Iterator<Item = &'a Batch>,
    ) -> Result<(), Refusal> {
        let mut next: BTreeMap<TopicPartition, i32> = BTreeMap::new();
        for batch in batches {
            let view = batch.view();
            self.topics.partition(batch.to).ok_or(Refusal::TransactionLost)?;
            let first = view.base_sequence();
            let follows = match next.get(&batch.to) {
                Some(expected) => first == *expected,
                None => self.producers.may_start(producer, batch.to, first),
            };
            if !follows || !view.is_transactional() || view.producer() != Some(producer) {
                return Err(Refusal::TransactionLost);
            }
            next.insert(batch.to, sequence_plus(view.last_sequence(), 1));
        }
        Ok(())
    }

    /// Records the end of a transaction, and returns the producer id and epoch to use next.
    fn end(
        &mut self,
        at: At,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        result: TxnResult,
        bump: bool,
    ) -> ProducerIdAndEpoch {
        let next = if bump { self.transactions.bumped(producer, &mut self.producers) } else { producer };
        let name = self.transactions.next_stage_name(at);
        self.transactions.edit_known(transactional_id, |Known { state: id, ended_at }| {
            *ended_at = name;
            if bump {
                id.previous = Some(id.producer);
                id.producer = next;
            }
            id.last_end = Some(LastEnd { epoch: producer.epoch, result });
            id.open_begin = None;
            id.clean_term = at.term;
            id.last_used_ms = id.last_used_ms.max(at.now_ms);
        });
        self.transactions.free_stage_of(transactional_id);
        // A grant of this term carries over to the next TV2 transaction.
        if self.transactions.grant(transactional_id).is_some_and(|granted| granted < at.term || !bump) {
            self.transactions.grants.remove(transactional_id);
        }
        next
    }
}
