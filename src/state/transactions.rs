//! The replicated state of transactional ids, and the hidden chunks of large open transactions. `end_txn.rs` applies
//! commits and aborts.
//!
//! Invariants: `by_producer_id` maps the current producer id of every transactional id to that id, and every earlier
//! one until it expires. Chunks always belong to the current producer id and epoch, because any bump frees them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::At;
use super::ages::{Age, ByAge, after};
pub use super::command::chunks_crc;
use super::command::{Batch, InitProducerId, TxnBegin, TxnChunk};
use super::ordered::ordered;
use super::producers::Producers;
use super::stages::Stages;
use crate::types::{LogIndex, ProducerIdAndEpoch, Refusal, Term};

/// The highest epoch that a producer id gets. The next bump allocates a new id at epoch 0. Kafka reserves 32,767 in the
/// same way (`TransactionMetadata.isEpochExhausted`), so clients expect it.
pub const EPOCH_MAX: i16 = i16::MAX - 1;

/// [`EPOCH_MAX`], or a smaller one under test. The same on all replicas, so not part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EpochMax(pub(super) i16);

impl Default for EpochMax {
    fn default() -> Self {
        Self(EPOCH_MAX)
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnResult {
    /// EndTxn(commit) was applied.
    Commit,
    /// EndTxn(abort) was applied.
    Abort,
}

/// The last EndTxn that was applied for an id. It is used to answer a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastEnd {
    /// The epoch the client sent.
    pub epoch: i16,
    /// Its result.
    pub result: TxnResult,
}

/// The begin marker of an open TV1 transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBegin {
    /// The marker's log index, which identifies the transaction.
    pub index: LogIndex,
    /// The term in which it began. In a later term the transaction can only abort, unless a standby had it.
    pub term: Term,
    /// When it began, for DescribeTransactions.
    pub started_ms: i64,
}

/// One transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalId {
    /// The current producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// The producer id and epoch before the last bump, to recognise retries. An InitProducerId that names no producer
    /// id clears it, which fences the previous holder.
    pub previous: Option<ProducerIdAndEpoch>,
    /// `transaction.timeout.ms` of the producer.
    pub timeout_ms: i32,
    /// The last EndTxn applied since the last InitProducerId.
    pub last_end: Option<LastEnd>,
    /// The open marker of a TV1 transaction.
    pub open_begin: Option<OpenBegin>,
    /// The term of the last InitProducerId or EndTxn entry. In a later term, an in-memory stage may have been lost (see
    /// [`super::handover`]).
    pub clean_term: Term,
    /// The time of the id's last entry, for expiry.
    pub last_used_ms: i64,
}

/// A transactional id, with what a later state format adds to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) state: TransactionalId,
    /// The name of its open or next transaction ([`super::recovery`]). State format 15 stores it.
    #[serde(skip)]
    pub(super) ended_at: LogIndex,
}

/// The state of a transactional id, named as in Kafka's `TransactionState`. A transaction ends in one entry, so Kafka's
/// `Prepare*` states do not exist here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// No transaction since the last InitProducerId.
    Empty,
    /// A transaction is open and may commit.
    Ongoing,
    /// The last transaction was committed.
    CompleteCommit,
    /// The last transaction was aborted, or is abort-only.
    CompleteAbort,
}

impl TransactionalId {
    fn age(&self) -> Age {
        Age::new(self.last_used_ms, self.producer.producer_id)
    }

    /// Returns the id's state, given that it has no transaction that can still commit. An open begin marker then means
    /// that its transaction was lost.
    pub fn ended(&self) -> Phase {
        match self.last_end.map(|end| end.result) {
            _ if self.open_begin.is_some() => Phase::CompleteAbort,
            None => Phase::Empty,
            Some(TxnResult::Commit) => Phase::CompleteCommit,
            Some(TxnResult::Abort) => Phase::CompleteAbort,
        }
    }
}

/// The hidden chunks of one open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageChunks {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch of the transaction.
    pub producer: ProducerIdAndEpoch,
    /// Chunks applied so far.
    pub count: u32,
    /// CRC-32C over their batches so far.
    pub crc: u32,
    /// Their batches. The checkpoint includes the record bytes (`snapshot` writes them after the metadata).
    pub batches: Vec<Batch>,
}

/// All transactional ids.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Transactions {
    #[serde(deserialize_with = "ordered")]
    pub(super) by_id: imbl::OrdMap<String, Arc<Known>>,
    /// The transactional id of each producer id, including fenced producer ids that have not expired.
    #[serde(deserialize_with = "ordered")]
    pub(super) by_producer_id: imbl::OrdMap<i64, String>,
    /// Chunks by stage id.
    #[serde(deserialize_with = "ordered")]
    pub(super) chunks: imbl::OrdMap<LogIndex, Arc<StageChunks>>,
    /// The handover lists of the latest planned leader transfers.
    pub(super) handed: Handed,
    /// Stages that survive a leader change. `snapshot` writes them separately.
    #[serde(skip)]
    pub(super) stages: Stages,
    /// The term that gave each grant ([`super::grants`]). State format 6 stores them.
    #[serde(skip)]
    pub(super) grants: imbl::OrdMap<String, Term>,
    /// The term of the last `TxnRecovered` entry ([`super::recovery`]). State format 15 stores it.
    #[serde(skip)]
    pub(super) recovered: Option<Term>,
    #[serde(skip)]
    pub(super) epoch_max: EpochMax,
    /// The bytes of the names in `by_id` and `by_producer_id`. A checkpoint leaves out the fields from here on.
    #[serde(skip)]
    name_bytes: usize,
    /// The current producer id of every transactional id.
    #[serde(skip)]
    by_age: ByAge,
    /// The other producer ids, by transactional id.
    #[serde(skip)]
    earlier: imbl::OrdSet<(String, i64)>,
}

impl Transactions {
    /// Returns the replicated state of a transactional id.
    pub fn get(&self, transactional_id: &str) -> Option<&TransactionalId> {
        self.by_id.get(transactional_id).map(|known| &known.state)
    }

    /// Returns the transactional id that a producer id belongs or belonged to.
    pub fn owner_of(&self, producer_id: i64) -> Option<&str> {
        self.by_producer_id.get(&producer_id).map(String::as_str)
    }

    /// Returns whether this is the current or previous producer id of a transactional id, and so must live as long as
    /// that id. Older producer ids, left behind by epoch overflow (every 6.5 s at 5,000 transactions/s), do expire.
    pub fn may_still_write(&self, producer_id: i64) -> bool {
        self.writer(producer_id).is_some()
    }

    /// Returns the transactional id of a producer id that may still write.
    pub(crate) fn writer(&self, producer_id: i64) -> Option<(&str, &TransactionalId)> {
        let owner = self.owner_of(producer_id)?;
        let id = self.get(owner)?;
        [Some(id.producer), id.previous].iter().flatten().any(|it| it.producer_id == producer_id).then_some((owner, id))
    }

    /// Returns the transactional ids that follow `cursor`, the longest idle first.
    pub(crate) fn oldest(&self, cursor: Option<Age>) -> impl Iterator<Item = (Age, &str, &TransactionalId)> {
        self.by_age.after(cursor).filter_map(|age| self.writer(age.producer_id).map(|(id, state)| (age, id, state)))
    }

    /// Returns the producer ids with exhausted epochs that follow `cursor`, each after its transactional id.
    pub(crate) fn earlier_producer_ids(&self, cursor: Option<(String, i64)>) -> impl Iterator<Item = &(String, i64)> {
        self.earlier.range(after(cursor))
    }

    /// Returns the open chunks of a stage.
    #[cfg(test)]
    pub fn chunks(&self, stage_id: LogIndex) -> Option<&StageChunks> {
        self.chunks.get(&stage_id).map(|chunks| &**chunks)
    }

    /// Returns all transactional ids, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &TransactionalId)> {
        self.by_id.iter().map(|(id, known)| (id.as_str(), &known.state))
    }

    /// Returns all open chunks with their stage ids.
    pub fn open_chunks(&self) -> impl Iterator<Item = (LogIndex, &StageChunks)> {
        self.chunks.iter().map(|(id, chunks)| (*id, &**chunks))
    }

    /// Returns the number of transactional ids.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether there are no transactional ids.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the bytes of all stored names, including the copy kept for each producer id.
    pub fn name_bytes(&self) -> usize {
        self.name_bytes
    }

    /// Derives what a checkpoint leaves out.
    pub(super) fn index(&mut self) {
        self.name_bytes = self.by_id.keys().chain(self.by_producer_id.values()).map(String::len).sum();
        let mut current: Vec<Age> = self.by_id.values().map(|known| known.state.age()).collect();
        current.sort_unstable_by_key(|age| age.producer_id);
        let is_earlier = |id: &i64| current.binary_search_by_key(id, |age| age.producer_id).is_err();
        let earlier = self.by_producer_id.iter().filter(|(id, _)| is_earlier(id));
        self.earlier = earlier.map(|(id, owner)| (owner.clone(), *id)).collect();
        current.into_iter().for_each(|age| self.by_age.replace(None, Some(age)));
    }

    /// Updates the indexes after a transactional id was added or changed.
    fn follow(&mut self, transactional_id: &str, old: Option<Age>, new: Age) {
        self.by_age.replace(old, Some(new));
        if old.is_none_or(|old| old.producer_id != new.producer_id) {
            self.earlier.extend(old.map(|old| (transactional_id.to_owned(), old.producer_id)));
            self.name_bytes += transactional_id.len();
            let before = self.by_producer_id.insert(new.producer_id, transactional_id.to_owned());
            self.name_bytes -= before.map_or(0, |before| before.len());
        }
    }

    /// Detaches a producer id from its transactional id.
    pub(super) fn disown(&mut self, producer_id: i64) {
        if let Some(owner) = self.by_producer_id.remove(&producer_id) {
            self.name_bytes -= owner.len();
            self.earlier.remove(&(owner, producer_id));
        }
    }

    /// Removes a transactional id with its producer ids.
    pub(super) fn forget(&mut self, transactional_id: &str, producers: &mut Producers) {
        let Some((name, known)) = self.by_id.remove_with_key(transactional_id) else { return };
        let state = &known.state;
        self.name_bytes -= name.len();
        self.by_age.replace(Some(state.age()), None);
        let earlier = self.earlier.range((name, i64::MIN)..).take_while(|(owner, _)| owner == transactional_id);
        for producer_id in earlier.map(|(_, id)| *id).chain([state.producer.producer_id]).collect::<Vec<_>>() {
            self.disown(producer_id);
            producers.remove(producer_id);
        }
        self.grants.remove(transactional_id);
        self.free_stage_of(transactional_id);
    }

    /// Lowers the highest epoch, so that a test reaches epoch overflow quickly.
    #[cfg(test)]
    pub(crate) fn set_epoch_max(&mut self, epoch_max: i16) {
        self.epoch_max = EpochMax(epoch_max);
    }

    /// Applies InitProducerId. A new epoch ends the id's open transaction.
    pub(super) fn apply_init(
        &mut self,
        at: At,
        init: &InitProducerId,
        producers: &mut Producers,
    ) -> Result<ProducerIdAndEpoch, Refusal> {
        let Some(transactional_id) = &init.transactional_id else { return Ok(producers.fresh()) };
        let known = self.get(transactional_id).map(|known| (known.producer, known.previous));
        let (producer, previous) = match (known, init.given) {
            // The id is new or expired. As in Kafka, the producer id that the client sent is ignored.
            (None, _) => (producers.fresh(), None),
            // No producer id was sent: fence the current holder, and do not accept its epoch as a retry.
            (Some((current, _)), None) => (self.bumped(current, producers), None),
            (Some((current, _)), Some(given)) if given == current => (self.bumped(current, producers), Some(current)),
            // A retry of a request that was already applied. A transaction at the current epoch stays open.
            (Some((current, previous)), Some(given)) if previous == Some(given) => {
                self.edit(transactional_id, |id| id.last_used_ms = id.last_used_ms.max(at.now_ms));
                return Ok(current);
            }
            (Some(_), Some(_)) => return Err(Refusal::ProducerFenced),
        };
        let state = TransactionalId {
            producer,
            previous,
            timeout_ms: init.timeout_ms,
            last_end: None,
            open_begin: None,
            clean_term: at.term,
            last_used_ms: at.now_ms,
        };
        let (age, ended_at) = (state.age(), self.next_stage_name(at));
        let old = self.by_id.insert(transactional_id.clone(), Arc::new(Known { state, ended_at }));
        if old.is_none() {
            self.name_bytes += transactional_id.len();
        }
        self.follow(transactional_id, old.map(|old| old.state.age()), age);
        self.grants.remove(transactional_id);
        self.free_stage_of(transactional_id);
        Ok(producer)
    }

    /// Returns `current` with the next epoch, or a new producer id if its epochs are exhausted.
    pub(super) fn bumped(&self, current: ProducerIdAndEpoch, producers: &mut Producers) -> ProducerIdAndEpoch {
        if current.epoch >= self.epoch_max.0 {
            return producers.fresh();
        }
        ProducerIdAndEpoch { epoch: current.epoch + 1, ..current }
    }

    /// Returns the id's state, if `producer` is its current producer id and epoch.
    pub(super) fn current(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
    ) -> Result<&TransactionalId, Refusal> {
        let known = self.get(transactional_id).ok_or(Refusal::InvalidProducerIdMapping)?;
        if known.producer.producer_id != producer.producer_id {
            return Err(Refusal::InvalidProducerIdMapping);
        }
        if known.producer.epoch != producer.epoch {
            return Err(Refusal::ProducerFenced);
        }
        Ok(known)
    }

    pub(super) fn edit(&mut self, transactional_id: &str, change: impl FnOnce(&mut TransactionalId)) {
        self.edit_known(transactional_id, |known| change(&mut known.state));
    }

    pub(super) fn edit_known(&mut self, transactional_id: &str, change: impl FnOnce(&mut Known)) {
        let known = self.by_id.get_mut(transactional_id).expect("the caller found the id");
        let old = known.state.age();
        change(Arc::make_mut(known));
        let new = known.state.age();
        self.follow(transactional_id, Some(old), new);
    }

    /// Opens a TV1 transaction. An open marker is never replaced, because it may be the only sign of a lost
    /// transaction.
    pub(super) fn apply_begin(&mut self, at: At, begin: &TxnBegin) -> Result<(), Refusal> {
        let known = self.current(&begin.transactional_id, begin.producer)?;
        if known.open_begin.is_some() || self.replicated_stage(&begin.transactional_id).is_some() {
            return Err(Refusal::InvalidTxnState);
        }
        self.edit(&begin.transactional_id, |id| {
            id.open_begin = Some(OpenBegin { index: at.index, term: at.term, started_ms: at.now_ms });
            id.last_used_ms = id.last_used_ms.max(at.now_ms);
        });
        Ok(())
    }

    /// Stores a chunk of a large transaction. A chunk is refused unless it is the next one of its stage, and the
    /// transaction then cannot commit.
    pub(super) fn apply_chunk(&mut self, at: At, chunk: &TxnChunk) -> Result<(), Refusal> {
        let known = self.current(&chunk.transactional_id, chunk.producer)?;
        let begin = known.open_begin.map(|begin| begin.index);
        let stage_id = chunk.stage_id.unwrap_or(at.index);
        let fits = match self.chunks.get(&stage_id) {
            Some(stage) => {
                stage.transactional_id == chunk.transactional_id
                    && stage.producer == chunk.producer
                    && stage.count == chunk.number
            }
            // A first chunk must name the open TV1 begin marker, or no stage if there is no marker (TV2).
            None => {
                let replicated = self.replicated_stage(&chunk.transactional_id).is_some();
                chunk.number == 0 && chunk.stage_id == begin && !replicated
            }
        };
        if !fits {
            return Err(Refusal::TransactionLost);
        }
        // Update in place: the stage is copied only while a checkpoint shares it.
        let stage = self.chunks.entry(stage_id).or_insert_with(|| {
            Arc::new(StageChunks {
                transactional_id: chunk.transactional_id.clone(),
                producer: chunk.producer,
                count: 0,
                crc: 0,
                batches: Vec::new(),
            })
        });
        let extended = Arc::make_mut(stage);
        extended.count += 1;
        extended.crc = chunks_crc(extended.crc, &chunk.batches);
        extended.batches.extend(chunk.batches.iter().cloned());
        self.edit(&chunk.transactional_id, |id| id.last_used_ms = id.last_used_ms.max(at.now_ms));
        Ok(())
    }

    pub(super) fn apply_drop_stages(&mut self, stages: &[LogIndex]) {
        for stage_id in stages {
            self.chunks.remove(stage_id);
        }
    }

    /// Frees the data that only the previous term's leader could commit.
    pub(super) fn begin_term(&mut self, term: Term) {
        self.chunks.clear();
        self.drop_unfinished_moves(term);
        self.stages.begin_term();
    }

    /// Frees all chunks and steps of an id. It has one open transaction at a time, so they all belong to that one.
    pub(super) fn free_stage_of(&mut self, transactional_id: &str) {
        self.stages.remove(transactional_id);
        if self.chunks.is_empty() {
            return;
        }
        let of_id = self.open_chunks().filter(|(_, stage)| stage.transactional_id == transactional_id);
        let stages: Vec<LogIndex> = of_id.map(|(stage_id, _)| stage_id).collect();
        self.apply_drop_stages(&stages);
    }
}

/// The combined lists of the latest chain of planned leader transfers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handed {
    /// The term that the last list was made for.
    pub(super) to: Term,
    /// The first term of the chain. An id that was clean in this term or later is clean in `to`, unless it is in
    /// `open`.
    pub(super) clean_since: Term,
    /// Ids whose transaction was open at the end of the given term. Each is unclean until it ends in a later term.
    #[serde(deserialize_with = "ordered")]
    pub(super) open: imbl::OrdMap<String, Term>,
}
