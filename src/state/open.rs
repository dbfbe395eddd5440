//! Transactions in send order: their batches are in their partitions while they are open, and a marker ends them there.
//!
//! The entry says which batches are appended, so apply never reads `katomic.txn.order`. An entry that removes a
//! stage or marks it abort-only also appends the markers of its open partitions. So no transaction can hang.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{AbortedRow, AppendStep, Appended, Batch, Effects, Outcome, ProduceOutcome};
use super::ordered::ordered;
use super::produce::written;
use super::producers::{PartitionProducer, Verdict, judge};
use super::{At, Machine};
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, Refusal, TopicId, TopicPartition};

/// What an open transaction has appended to one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenPartition {
    pub first_offset: Offset,
    /// The offset after its last record.
    next_offset: Offset,
    pub first_sequence: i32,
    /// A copy of the producer's state with the transaction's batches. Only a commit writes it back, because a TV1
    /// client may use the sequences of an aborted transaction again.
    pub sequences: PartitionProducer,
}

/// The send-order part of one open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenTransaction {
    pub producer: ProducerIdAndEpoch,
    /// It keeps those of deleted topics, which fail the commit.
    pub partitions: BTreeMap<TopicPartition, OpenPartition>,
}

/// A run of offsets without a committed record: markers, and records that are open or aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    first_offset: Offset,
    /// The run is outdated once the partition ends after this, so other writes need not update it.
    next_offset: Offset,
}

/// All open partitions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Open {
    #[serde(deserialize_with = "ordered")]
    by_id: imbl::OrdMap<String, Arc<OpenTransaction>>,
    /// The last run of each partition that has had a transaction in send order, or a copied marker.
    #[serde(deserialize_with = "ordered")]
    runs: imbl::OrdMap<TopicPartition, Run>,
    /// The first offsets in `by_id`.
    #[serde(skip)]
    first_offsets: imbl::OrdSet<(TopicPartition, Offset)>,
    /// The transactions that the current entry has ended, and whether each committed. Empty between entries.
    #[serde(skip)]
    ended: Vec<(Arc<OpenTransaction>, bool)>,
}

impl Open {
    /// Returns what the open transaction of an id has appended.
    pub(crate) fn get(&self, transactional_id: &str) -> Option<&OpenTransaction> {
        self.by_id.get(transactional_id).map(|open| &**open)
    }

    /// Returns all transactions that have an open partition.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &OpenTransaction> {
        self.by_id.values().map(|open| &**open)
    }

    /// Returns the first offset of a partition's oldest open transaction.
    pub(crate) fn first_offset(&self, of: TopicPartition) -> Option<Offset> {
        let (partition, offset) = self.first_offsets.get_next(&(of, Offset(i64::MIN)))?;
        (*partition == of).then_some(*offset)
    }

    /// Returns that offset for every partition that has one.
    pub(crate) fn oldest(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        let mut last = None;
        self.first_offsets.iter().copied().filter(move |(of, _)| last.replace(*of) != Some(*of))
    }

    /// Returns whether a checkpoint can omit it.
    pub(super) fn is_unused(&self) -> bool {
        self.by_id.is_empty() && self.runs.is_empty()
    }

    /// Builds `first_offsets` after the rest was loaded.
    pub(super) fn index(&mut self) {
        let partitions = self.iter().flat_map(|open| &open.partitions);
        self.first_offsets = partitions.map(|(of, open)| (*of, open.first_offset)).collect();
    }

    /// Ends an id's open partitions, if it has any. [`Machine::append_markers`] does the rest.
    pub(super) fn end(&mut self, transactional_id: &str, is_commit: bool) {
        if !self.by_id.is_empty() {
            self.ended.extend(self.by_id.remove(transactional_id).map(|open| (open, is_commit)));
        }
    }

    pub(super) fn forget_topic(&mut self, topic: TopicId) {
        let of = |partition| TopicPartition { topic, partition };
        let gone: Vec<TopicPartition> = self.runs.range(of(0)..=of(i32::MAX)).map(|(of, _)| *of).collect();
        for of in gone {
            self.runs.remove(&of);
        }
    }

    /// Notes that a mirror has a marker or a gap at these offsets.
    pub(super) fn note_no_records(&mut self, of: TopicPartition, first_offset: Offset, next_offset: Offset) {
        self.extend_run(of, first_offset, next_offset);
    }

    /// Adds the offsets of a batch or a marker to the partition's run.
    fn extend_run(&mut self, of: TopicPartition, first_offset: Offset, next_offset: Offset) -> &mut Run {
        let run = self.runs.entry(of).or_insert(Run { first_offset, next_offset: first_offset });
        if run.next_offset != first_offset {
            run.first_offset = first_offset;
        }
        run.next_offset = next_offset;
        run
    }
}

impl Machine {
    /// Returns the open partitions.
    pub(crate) fn open(&self) -> &Open {
        &self.transactions.stages.open
    }

    /// Returns the offset below which every transaction of a partition has ended.
    pub(crate) fn last_stable_offset(&self, of: TopicPartition) -> Option<Offset> {
        let partition = self.topics.partition(of)?;
        Some(self.open().first_offset(of).map_or(partition.next_offset, |first| first.max(partition.log_start_offset)))
    }

    /// Returns the offset from which a partition has only markers and aborted records. A group that has committed it
    /// has read everything.
    pub(crate) fn end_of_records(&self, of: TopicPartition) -> Option<Offset> {
        let end = self.topics.partition(of)?.next_offset;
        let run = self.open().runs.get(&of).filter(|run| run.next_offset == end);
        Some(run.filter(|_| self.open().first_offset(of).is_none()).map_or(end, |run| run.first_offset))
    }

    /// Returns the offset from which a group's lag counts: the committed one, or the log end if no record follows it.
    pub(crate) fn position(&self, of: TopicPartition, committed: Offset) -> Offset {
        match self.topics.partition(of).zip(self.end_of_records(of)) {
            Some((partition, end)) if committed >= end => partition.next_offset.max(committed),
            _ => committed,
        }
    }

    pub(super) fn apply_append_step(&mut self, at: At, append: &AppendStep, effects: &mut Effects) -> Outcome {
        let (step, (staged, appended)) = (&append.step.step, append.split());
        // A new term's blank entry aborts a partial stage, and has no timestamp for a marker.
        if append.step.partial || step.doomed {
            return Outcome::Staged(Err(Refusal::InvalidTxnState));
        }
        if let Err(refusal) = self.transactions.apply_stamped_step(at, &append.step, staged, self.feature_level) {
            return Outcome::Staged(Err(refusal));
        }
        let append = |batch| self.append_open(at, (&step.transactional_id, step.producer), batch, effects);
        Outcome::Appended(appended.iter().map(append).collect())
    }

    fn append_open(
        &mut self,
        at: At,
        (id, producer): (&str, ProducerIdAndEpoch),
        batch: &Batch,
        effects: &mut Effects,
    ) -> Result<ProduceOutcome, Refusal> {
        let (to, view) = (batch.to, batch.view());
        self.topics.partition(to).ok_or(Refusal::UnknownTopicOrPartition)?;
        if !view.is_transactional() || view.producer() != Some(producer) || batch.keys.is_some() {
            return Err(Refusal::InvalidTxnState);
        }
        let committed = self.producers.at(producer.producer_id, to);
        let own = self.open().get(id).and_then(|open| open.partitions.get(&to)).map(|open| &open.sequences);
        match judge(own, &view) {
            Verdict::Refused(refusal) => return Err(refusal),
            Verdict::Duplicate(offset) => return Ok(self.acknowledge_retry(to, own, &view, offset)),
            Verdict::New => {}
        }
        let (is_first, first_sequence) = (own.is_none(), view.base_sequence());
        if is_first && committed.is_some() && !self.producers.may_start(producer, to, first_sequence) {
            return Err(Refusal::OutOfOrderSequenceNumber);
        }
        let outcome = self.assign_offsets(at, batch, None, effects);
        let first_offset = outcome.base_offset;
        let next_offset = Offset(first_offset.0 + i64::from(view.offset_count()));
        let (producers, open) = (&self.producers, &mut self.transactions.stages.open);
        let begun = || Arc::new(OpenTransaction { producer, partitions: BTreeMap::new() });
        let transaction = Arc::make_mut(open.by_id.entry(id.to_owned()).or_insert_with(begun));
        let partition = transaction.partitions.entry(to).or_insert_with(|| {
            let committed = producers.at(producer.producer_id, to).cloned();
            let sequences = committed.unwrap_or_else(|| PartitionProducer::starting(producer.epoch));
            OpenPartition { first_offset, next_offset, first_sequence, sequences }
        });
        partition.next_offset = next_offset;
        partition.sequences.write(producer.epoch, written(&view, outcome));
        open.extend_run(to, first_offset, next_offset);
        if is_first {
            open.first_offsets.insert((to, first_offset));
            effects.stages.open_from.push((to, open.first_offset(to)));
        }
        Ok(outcome)
    }

    /// Returns whether an id's open partitions allow a commit with these staged batches: all still exist, and none has
    /// batches in both orders.
    pub(super) fn may_commit_open<'a>(&self, id: &str, mut staged: impl Iterator<Item = &'a Batch>) -> bool {
        self.open().get(id).is_none_or(|open| {
            open.partitions.keys().all(|of| self.topics.partition(*of).is_some())
                && staged.all(|batch| !open.partitions.contains_key(&batch.to))
        })
    }

    /// Appends the markers of the transactions that the entry has ended.
    pub(super) fn append_markers(&mut self, at: At, effects: &mut Effects) {
        for (transaction, is_commit) in std::mem::take(&mut self.transactions.stages.open.ended) {
            let producer = transaction.producer;
            let marker = RecordBatch::marker(producer, is_commit, at.now_ms, at.term.leader_epoch());
            for (&to, ended) in &transaction.partitions {
                let open = &mut self.transactions.stages.open;
                open.first_offsets.remove(&(to, ended.first_offset));
                let Some(partition) = self.topics.partition_mut(to) else { continue };
                let (base_offset, next_offset) = partition.append(at.term, 1);
                effects.appended.push(Appended { to, base_offset, next_offset, records: marker.clone() });
                let open_from = open.first_offset(to);
                effects.stages.open_from.push((to, open_from));
                let run = open.extend_run(to, base_offset, next_offset);
                if is_commit {
                    run.first_offset = run.first_offset.max(ended.next_offset);
                    self.producers.replace(at.now_ms, producer.producer_id, to, &ended.sequences, &self.topics);
                } else {
                    let row = AbortedRow {
                        producer_id: producer.producer_id,
                        first_offset: ended.first_offset.0,
                        marker_offset: base_offset.0,
                        stable_offset: open_from.unwrap_or(next_offset).0,
                    };
                    effects.stages.aborted.push((to, row));
                }
            }
        }
    }
}
