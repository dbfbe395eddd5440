//! A stage: the batches and group offsets of one open transaction on the leader.
//!
//! An in-memory stage holds the record bytes until its commit. A logged stage passes them to its [`Steps`], which write
//! them to the Raft log, and keeps only what it needs to detect retries and sequence gaps. This file proposes nothing.

mod partition;
mod place;
mod recover;
pub(super) mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::aborts::AbortCause;
use crate::config::limits;
use crate::leader::Ticket;
use crate::leader::request::{MemberRef, Response, Token};
use crate::state::Machine;
use crate::state::command::{Batch, OffsetWrite, StagedOffsets, TxnCommit, TxnFence};
use crate::types::keys::KeySet;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Now, Offset, ProducerIdAndEpoch, RecordBatch, SentKeys, TopicPartition};
pub(in crate::leader) use partition::Inserted;
use partition::StagedPartition;
pub(in crate::leader) use place::Place;
use steps::{Arrival, Steps};

/// The state of a TV1 transaction's begin marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum Begin {
    /// Not proposed: the transaction is TV2, logged, or was aborted from the start.
    Absent,
    /// Proposed: every acknowledgement waits.
    Proposed(Ticket),
    /// Proposed and timed out. It may still be applied.
    Unknown(Ticket),
    /// Applied. Its log index identifies the transaction.
    Applied(LogIndex),
}

/// An offset staged for a group.
#[derive(Clone, Debug)]
pub(in crate::leader) struct StagedOffset {
    /// What to commit.
    pub write: OffsetWrite,
    /// The group and the member that staged it, with the member's generation at that time.
    pub member: MemberRef,
    /// Orders it among the other commits of its partition.
    pub stamp: LogIndex,
}

/// Returns the bytes that a staged offset takes in memory and in its entry. The group name may be stored with each one.
pub(super) fn offset_cost(group: &str, write: &OffsetWrite) -> usize {
    group.len() + write.metadata.len() + limits::STAGED_OVERHEAD_BYTES
}

/// The memory that stages use, for enforcing limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::leader) struct Usage {
    /// Bytes of in-memory stages.
    pub memory_bytes: usize,
    /// Bytes of logged stages.
    pub logged_bytes: usize,
    /// Memory that each node needs to keep track of the logged batches.
    pub index_bytes: usize,
}

impl Usage {
    /// Replaces one stage's share of a sum.
    pub fn replace(&mut self, old: Self, new: Self) {
        self.memory_bytes = self.memory_bytes + new.memory_bytes - old.memory_bytes;
        self.logged_bytes = self.logged_bytes + new.logged_bytes - old.logged_bytes;
        self.index_bytes = self.index_bytes + new.index_bytes - old.index_bytes;
    }
}

/// A response of an in-memory stage that cannot be sent yet.
#[derive(Debug)]
pub(in crate::leader) struct WaitingAck {
    /// The message of the standby's stream that a majority must hold first. [`UNSENT`] until there is one.
    pub number: u64,
    pub token: Token,
    pub response: Response,
}

/// Stands for the number of a message that is still to be sent.
pub(super) const UNSENT: u64 = u64::MAX;

/// What the standby has of a stage, and what it lacks.
#[derive(Debug, Default)]
pub(in crate::leader) struct Streamed {
    /// What was staged since its last message.
    pub unsent: Steps,
    /// The number of that message, or 0 before the first.
    pub number: u64,
    /// The size of all its messages.
    pub bytes: usize,
}

/// One open transaction.
#[derive(Debug)]
pub(in crate::leader) struct Stage {
    /// The producer id and epoch that opened it.
    pub(super) producer: ProducerIdAndEpoch,
    /// The principal whose limit it counts against.
    pub(super) principal: Option<Arc<str>>,
    /// It contains a TV1 request, so it needs a begin marker while it is in memory.
    pub(super) is_tv1: bool,
    /// The state of that marker.
    pub(super) begin: Begin,
    /// If set, the transaction is abort-only and its data has been freed.
    pub(super) aborted: Option<AbortCause>,
    /// The group expelled a member that staged offsets in it.
    pub(super) member_expelled: bool,
    /// It may have acknowledged sequences that it has no record of.
    pub(super) skips_unknown: bool,
    /// Order of opening.
    pub(super) number: u64,
    /// When it was opened (monotonic).
    pub(super) opened_ms: u64,
    /// When it was opened (wall clock), for DescribeTransactions.
    pub(super) opened_wall_ms: i64,
    /// When it times out (monotonic).
    pub(super) deadline_ms: u64,
    /// When its client last got an answer from memory (monotonic).
    pub(super) active_ms: u64,
    /// For how long its requests have waited for steps, apart from the current wait.
    pub(super) waited_ms: u64,
    /// When that wait began (monotonic).
    waits_since_ms: Option<u64>,
    /// When it is checked for a move next (monotonic).
    pub(super) move_check_ms: Option<u64>,
    /// Whether any of its requests was acknowledged from memory, other than an early Add request.
    pub(super) acknowledged: bool,
    /// Whether an Add request was answered without waiting for the log (`adds`).
    pub(super) added_early: bool,
    /// Partitions added by AddPartitionsToTxn.
    pub(super) added_partitions: BTreeSet<TopicPartition>,
    /// Groups added by AddOffsetsToTxn.
    pub(super) added_groups: BTreeSet<Arc<str>>,
    partitions: BTreeMap<TopicPartition, StagedPartition>,
    /// Offsets by group.
    pub(super) offsets: BTreeMap<Arc<str>, BTreeMap<TopicPartition, StagedOffset>>,
    /// Bytes of everything staged, including overhead.
    pub(super) bytes: usize,
    /// Memory needed to index its batches once they are logged.
    pub(super) index_bytes: usize,
    /// Record bytes and metadata that its commit entry carries if it stays in memory.
    pub(super) entry_bytes: usize,
    /// The part of `entry_bytes` that is offsets. The commit of a logged stage carries these too.
    pub(super) offset_bytes: usize,
    /// Deduplication keys of the records in its steps.
    pub(super) logged_keys: BTreeMap<TopicPartition, KeySet>,
    /// Responses that wait for the begin marker or for the standby.
    pub(super) acks: VecDeque<WaitingAck>,
    /// Present while the standby has a part of it, or will get one.
    pub(super) streamed: Option<Box<Streamed>>,
    pub(super) place: Place,
}

impl Stage {
    /// Creates an empty stage.
    pub fn new(producer: ProducerIdAndEpoch, number: u64, opened: Now, deadline_ms: u64) -> Self {
        Self {
            producer,
            principal: None,
            is_tv1: false,
            begin: Begin::Absent,
            aborted: None,
            member_expelled: false,
            skips_unknown: false,
            number,
            opened_ms: opened.mono_ms,
            opened_wall_ms: opened.wall_ms,
            deadline_ms,
            active_ms: opened.mono_ms,
            waited_ms: 0,
            waits_since_ms: None,
            move_check_ms: None,
            acknowledged: false,
            added_early: false,
            added_partitions: BTreeSet::new(),
            added_groups: BTreeSet::new(),
            partitions: BTreeMap::new(),
            offsets: BTreeMap::new(),
            bytes: 0,
            index_bytes: 0,
            entry_bytes: 0,
            offset_bytes: 0,
            logged_keys: BTreeMap::new(),
            acks: VecDeque::new(),
            streamed: None,
            place: Place::Memory,
        }
    }

    /// Returns whether it may still commit.
    pub fn is_live(&self) -> bool {
        self.aborted.is_none()
    }

    /// Returns the deduplication keys of the records in its steps, or `None` if it is kept in memory.
    pub fn keys_in_steps(&self) -> Option<&BTreeMap<TopicPartition, KeySet>> {
        (!self.place.is_memory()).then_some(&self.logged_keys)
    }

    /// Returns its memory usage.
    pub fn usage(&self) -> Usage {
        match self.place {
            Place::Memory => Usage { memory_bytes: self.bytes, ..Usage::default() },
            Place::Moving(_) | Place::Logged(_) => {
                Usage { memory_bytes: 0, logged_bytes: self.bytes, index_bytes: self.index_bytes }
            }
        }
    }

    /// Returns whether it has more partitions, groups and offsets than one entry may list.
    pub fn is_too_wide(&self) -> bool {
        let offsets: usize = self.offsets.values().map(BTreeMap::len).sum();
        let names = self.added_partitions.len() + self.added_groups.len() + self.partitions.len() + offsets;
        names > limits::STAGE_PARTITIONS_MAX
    }

    /// Stores a batch. An aborted transaction notes only its sequences.
    pub fn insert(
        &mut self,
        machine: &Machine,
        to: TopicPartition,
        batch: &RecordBatch,
        keys: Option<&SentKeys>,
    ) -> Inserted {
        let (producer, live) = (self.producer, self.is_live());
        if !live && self.partitions.len() >= limits::DOOMED_PARTITIONS_MAX && !self.partitions.contains_key(&to) {
            self.skips_unknown = true;
            return Inserted::Duplicate;
        }
        let partition = self.partitions.entry(to).or_insert_with(|| StagedPartition::new(machine, producer, to));
        if !live {
            partition.acknowledge(batch);
            return Inserted::Duplicate;
        }
        let stored = Batch::new(to, batch).with_sent_keys(keys);
        let inserted = partition.insert(batch, self.place.is_memory().then(|| stored.clone()));
        if inserted == Inserted::Stored {
            self.count_batch(&stored);
            self.log(|| Arrival::Batch(stored));
        }
        inserted
    }

    /// Returns the batches that it has in memory.
    pub fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.partitions.values().flat_map(|staged| &staged.batches)
    }

    /// Returns the order of its batches in a partition, if it has any there.
    pub fn has_send_order(&self, at: TopicPartition) -> Option<bool> {
        self.partitions.get(&at).map(|partition| partition.has_send_order)
    }

    /// Queues a batch in send order. It counts against no limit, because no node keeps it for the commit.
    pub fn append(&mut self, machine: &Machine, to: TopicPartition, batch: &RecordBatch, part: (Token, usize)) {
        let producer = self.producer;
        let partition = self.partitions.entry(to).or_insert_with(|| StagedPartition::new(machine, producer, to));
        partition.note_appended(batch.base_sequence(), batch.last_sequence());
        let steps = self.place.steps_mut().expect("a request that appends has made the stage a logged one");
        steps.arrive(Arrival::Appended(Batch::new(to, batch), part));
    }

    fn count_batch(&mut self, batch: &Batch) {
        let keys = batch.keys.as_ref().map(|keys| &keys.keys);
        let bytes = batch.records_len as usize + keys.map_or(0, |keys| keys.size_bytes());
        self.bytes += bytes + limits::STAGED_OVERHEAD_BYTES;
        self.entry_bytes += bytes + limits::ENTRY_OVERHEAD_BYTES;
        self.index_bytes += limits::LOGGED_BATCH_BYTES + keys.map_or(0, |keys| keys.len() * limits::LOGGED_KEY_BYTES);
    }

    /// Queues something for the next step if the stage is logged, or else for the standby.
    fn log(&mut self, arrival: impl FnOnce() -> Arrival) {
        if let Some(steps) = self.place.steps_mut().or(self.streamed.as_mut().map(|streamed| &mut streamed.unsent)) {
            steps.arrive(arrival());
        }
    }

    /// Returns whether a batch would be the first for its partition, does not continue the committed sequences, and is
    /// allowed only because an aborted transaction used unknown sequences. Earlier batches may then have been refused.
    pub fn begins_in_the_unknown(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> bool {
        self.is_live()
            && !self.partitions.contains_key(&at)
            && StagedPartition::new(machine, self.producer, at).begins_in_the_unknown(batch)
    }

    /// Returns a lower bound for the offset of an inserted batch: the partition's end offset plus the records that this
    /// transaction writes there before it. Returns `None` if the batch is not stored or the topic is deduplicated.
    ///
    /// Kafka Streams checkpoints changelog offsets, and mirroring tools map offsets. A lower bound is safe for both.
    pub fn least_offset(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> Option<Offset> {
        let staged = self.partitions.get(&at).filter(|_| self.is_live())?;
        let topic = machine.topics().get(at.topic).filter(|topic| topic.settings.dedupe_header.is_none())?;
        staged.offset_from(topic.partitions.get(usize::try_from(at.partition).ok()?)?.next_offset, batch)
    }

    /// Records the partitions of an AddPartitionsToTxn, unless the stage is aborted.
    pub fn add_partitions(&mut self, partitions: impl Iterator<Item = TopicPartition>) {
        for at in partitions {
            if self.is_live() && self.added_partitions.insert(at) {
                self.bytes += limits::STAGED_OVERHEAD_BYTES;
                self.log(|| Arrival::Partition(at));
            }
        }
    }

    /// Returns its partitions, added either by AddPartitionsToTxn or implicitly by a Produce (KIP-890).
    pub fn partitions(&self) -> BTreeSet<TopicPartition> {
        self.added_partitions.iter().chain(self.partitions.keys()).copied().collect_tree()
    }

    /// Records the group of an AddOffsetsToTxn, unless the stage is aborted.
    pub fn add_group(&mut self, group: &Arc<str>) {
        if self.is_live() && self.added_groups.insert(group.clone()) {
            self.bytes += group.len() + limits::STAGED_OVERHEAD_BYTES;
            self.log(|| Arrival::Group(group.clone()));
        }
    }

    /// Stages an offset; a later one for the same partition replaces it.
    pub fn insert_offset(&mut self, offset: StagedOffset) {
        let group = offset.member.group.clone();
        let cost = offset_cost(&group, &offset.write);
        self.log(|| Arrival::Offset(offset.clone()));
        let replaced = self.offsets.entry(group.clone()).or_default().insert(offset.write.of, offset);
        let freed = replaced.map_or(0, |old| offset_cost(&group, &old.write));
        self.bytes = self.bytes + cost - freed;
        self.entry_bytes = self.entry_bytes + cost - freed;
        self.offset_bytes = self.offset_bytes + cost - freed;
    }

    /// Returns whether no sequence is missing in any partition.
    pub fn is_whole(&self) -> bool {
        self.partitions.values().all(StagedPartition::is_whole)
    }

    /// Turns what it holds in memory into its first steps.
    pub fn move_to_log(&mut self) {
        let partitions = self.added_partitions.iter().copied().map(Arrival::Partition);
        let groups = self.added_groups.iter().cloned().map(Arrival::Group);
        let offsets = self.offsets.values().flat_map(BTreeMap::values).cloned().map(Arrival::Offset);
        let batches = self.partitions.values_mut().flat_map(|staged| std::mem::take(&mut staged.batches));
        let steps = Steps::moving(partitions.chain(groups).chain(offsets).chain(batches.map(Arrival::Batch)));
        self.begin_steps(steps);
    }

    /// Makes the abort of an in-memory stage its only step.
    pub fn log_abort(&mut self) {
        let mut steps = Steps::moving(std::iter::empty());
        steps.abort();
        self.begin_steps(steps);
    }

    /// Lets the log take the standby's place, also for the responses that wait.
    fn begin_steps(&mut self, mut steps: Steps) {
        self.acks.drain(..).for_each(|ack| steps.arrive(Arrival::Ack(ack.token, ack.response)));
        self.streamed.iter_mut().for_each(|streamed| streamed.unsent = Steps::default());
        self.place = Place::Moving(steps);
    }

    /// Marks the transaction abort-only and frees its data. The first cause is kept.
    pub fn abort(&mut self, cause: AbortCause) {
        self.aborted.get_or_insert(cause);
        match &mut self.place {
            Place::Moving(steps) | Place::Logged(steps) => steps.abort(),
            // The next leader would recover the stage from the standby, and could commit it.
            Place::Memory if self.streamed.is_some() => self.log_abort(),
            Place::Memory => {}
        }
        if cause == AbortCause::LeaderLost || self.partitions.len() > limits::DOOMED_PARTITIONS_MAX {
            self.skips_unknown = true;
            self.partitions.clear();
        }
        self.partitions.values_mut().for_each(StagedPartition::clear);
        self.offsets.clear();
        self.logged_keys.clear();
        self.added_partitions.clear();
        self.added_groups.clear();
        (self.bytes, self.index_bytes, self.entry_bytes, self.offset_bytes) = (0, 0, 0, 0);
    }

    /// Counts the responses that wait for a step to be applied.
    pub fn awaits_steps(&self) -> usize {
        self.place.steps().map_or(0, Steps::acks)
    }

    /// Follows a change of the responses that wait for steps, to add up the time in which there is one.
    pub fn note_wait(&mut self, now_ms: u64) {
        self.waited_ms += self.waits_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
        self.waits_since_ms = (self.awaits_steps() > 0).then_some(now_ms);
    }

    /// Takes all waiting responses.
    pub fn take_acks(&mut self) -> Vec<(Token, Response)> {
        let mut acks: Vec<_> = self.acks.drain(..).map(|ack| (ack.token, ack.response)).collect();
        acks.extend(self.place.steps_mut().into_iter().flat_map(Steps::take_acks));
        acks
    }

    /// Returns the acknowledged sequence range of each partition, for the abort entry.
    pub fn skipped(&self) -> Vec<(TopicPartition, i32, i32)> {
        let ranges = self.partitions.iter();
        ranges.filter_map(|(at, staged)| staged.skipped().map(|(first, last)| (*at, first, last))).collect()
    }

    /// Returns the commit entry. For a logged stage it refers to the steps, and takes the offsets from the replicated
    /// state, which has their stamps at every feature level.
    pub fn commit(&self, machine: &Machine, transactional_id: &str, bump: bool) -> TxnCommit {
        let fence = match (self.begin, &self.place) {
            (Begin::Applied(index), Place::Memory) => TxnFence::Begin(index),
            _ => TxnFence::Epoch,
        };
        let logged = machine.transactions().replicated_stage(transactional_id);
        TxnCommit {
            transactional_id: transactional_id.to_owned(),
            producer: self.producer,
            fence,
            bump,
            batches: self.batches().cloned().collect(),
            chunks: self.place.steps().and_then(|steps| steps.named_in_commit(logged.map(|logged| logged.named()))),
            offsets: logged.map_or_else(|| self.staged_offsets(), |logged| logged.offsets.clone()),
        }
    }

    /// Returns its offsets, one list for each group and stamp.
    fn staged_offsets(&self) -> Vec<StagedOffsets> {
        let mut lists: BTreeMap<(&str, LogIndex), Vec<OffsetWrite>> = BTreeMap::new();
        for (group, offsets) in &self.offsets {
            for offset in offsets.values() {
                lists.entry((group, offset.stamp)).or_default().push(offset.write.clone());
            }
        }
        let lists = lists.into_iter();
        lists
            .map(|((group, staged_at), offsets)| StagedOffsets { group: group.to_owned(), staged_at, offsets })
            .collect()
    }
}
