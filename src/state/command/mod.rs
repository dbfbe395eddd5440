//! The input of the state machine ([`Command`]) and its output ([`Effects`], [`Outcome`]).
//!
//! An [`Entry`] is the payload of one Raft log entry: a command, and the wall clock of the leader that proposed it.
//! Record bytes are not part of the encoded metadata. `log/entry.rs` writes them after it as slices, so a batch is
//! never copied between the socket and the disk.
//!
//! Append new variants and never reorder them: their numbers are part of the log format.

pub mod atomic;
mod batch;
mod compact;
mod feature_level;
pub mod link;
pub(crate) mod queue;
mod stage_effects;
mod step;

use serde::{Deserialize, Serialize};

pub use super::groups::GroupChange;
use crate::types::{LogIndex, Offset, PartitionId, ProducerIdAndEpoch, RecordBatch, Refusal, TopicId, TopicPartition};
pub use batch::Batch;
pub use compact::Compact;
pub use feature_level::FeatureLevel;
pub use stage_effects::StageEffects;
pub(crate) use stage_effects::{AbortedRow, BatchRef, CommittedRun, Location};
pub use step::{AppendStep, MemberOffsets, StagingMember, StampedStep, TxnStep, chunks_crc};

/// A command with the leader's time. Replicas apply it without any other input.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's wall clock when it proposed the command, in milliseconds. Replicas read no clock.
    pub now_ms: i64,
    /// What to do.
    pub command: Command,
}

/// What an entry does when it is applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Appends batches outside transactions. Each batch succeeds or fails on its own.
    Produce(Vec<Batch>),
    /// Commits offsets of one group, outside transactions.
    OffsetCommit(GroupOffsets),
    /// Allocates a producer id, or bumps the epoch of a transactional id.
    InitProducerId(InitProducerId),
    /// The begin marker of a TV1 transaction. The transaction's requests are acknowledged only once it is committed.
    TxnBegin(TxnBegin),
    /// A hidden part of a transaction that is larger than one entry. Only earlier builds write it.
    TxnChunk(TxnChunk),
    /// EndTxn(commit), applied atomically.
    TxnCommit(TxnCommit),
    /// EndTxn(abort), if it changes replicated state.
    TxnAbort(TxnAbort),
    /// Creates topics. Each succeeds or fails on its own.
    CreateTopics(Vec<NewTopic>),
    /// Deletes topics with their records, producer state and committed offsets.
    DeleteTopics(Vec<TopicId>),
    /// Sets or removes settings of topics or of the brokers.
    AlterConfigs(Vec<ConfigChange>),
    /// Removes expired state. The leader lists what has expired, so that replicas agree.
    Expire(Expire),
    /// Frees the chunks of stages that cannot commit. Only earlier builds write it.
    DropStages(Vec<LogIndex>),
    /// Advances log start offsets for retention. Each partition succeeds or fails on its own.
    TrimPartitions(Vec<Trim>),
    /// Lists the open transactions before a planned leader change. The leader stages nothing more in its term.
    HandOver(HandOver),
    /// Adds partitions to topics. Each topic succeeds or fails on its own.
    CreatePartitions(Vec<NewPartitions>),
    /// Like [`Command::Produce`], but some batches follow sequences that were acknowledged and then dropped.
    ProduceBehind(ProduceBehind),
    /// Arms an outbox worker: binds it to a group member, and lets the leader acknowledge its records before they are
    /// in the log.
    FusedArm(FusedArm),
    /// Atomically writes an armed worker's acknowledged records and its offset commit. A flush has no offsets.
    Fused(Fused),
    /// Removes idle outbox workers.
    FusedForget(FusedForget),
    /// DeleteRecords: advances log start offsets, and forgets the deduplication keys of the deleted records.
    DeleteRecords(Vec<Trim>),
    /// DeleteGroups and OffsetDelete: removes committed offsets, whatever their current values.
    DeleteOffsets(Vec<DeletedOffsets>),
    /// Removes records whose key was written again, from whole segments. Each partition is checked on its own.
    Compact(Vec<Compact>),
    /// Adds data to a replicated stage.
    TxnStep(TxnStep),
    /// Declares the leader's staging mode. Written only if it differs from the mode that the log last declared.
    TxnStaging {
        /// True for `auto` and `replicated` staging, false for `memory`.
        replicated: bool,
    },
    /// Allows the entry kinds of that level from here on.
    RaiseFeatureLevel(FeatureLevel),
    /// Adds data to a replicated stage. Replaces [`Command::TxnStep`] from [`FeatureLevel::RESTARTS`] on.
    StampedStep(StampedStep),
    /// EndTxn(commit) that, if it commits, lets this term's leader keep the id's next transactions in memory.
    TxnCommitAndGrant(TxnCommit),
    /// Revokes the grants of these transactional ids, if they are of this term or of the one being recovered.
    RevokeGrants(Vec<String>),
    /// [`Command::OffsetCommit`] with a stamp, which orders its offsets against those of open transactions.
    StampedOffsetCommit(LogIndex, GroupOffsets),
    /// [`Command::Fused`] with the stamp of its offsets.
    StampedFused(LogIndex, Fused),
    /// Changes the membership of a group.
    Group(GroupChange),
    /// Changes users, ACLs or quotas.
    Security(super::security::SecurityChange),
    /// Changes the catalogue of the object store.
    Archive(super::archive::ArchiveChange),
    /// Lets nodes evict the archived segments of tiered partitions that end at or below these offsets.
    RaiseTieredOffsets(Vec<(TopicPartition, Offset)>),
    /// Writes batches and offsets if all conditions hold, and otherwise nothing.
    Atomic(atomic::Atomic),
    /// Removes the oldest receipts of atomic writes that have expired by this time.
    ExpireReceipts(i64),
    /// Adds data to a replicated stage, and appends batches of its transaction to their partitions.
    AppendStep(AppendStep),
    /// Changes the link, its mirrors or its groups' offsets.
    Link(link::LinkChange),
    /// Changes the link with this id. It has the outcome of [`Command::Link`].
    LinkUpdate(LogIndex, link::LinkUpdate),
    /// Changes share groups, or the settings of groups.
    Queue(queue::QueueChange),
    /// Creates a share group if needed, and queues these topics once they exist. It has the outcome of `Queue`.
    AwaitTopics(String, Vec<String>),
    /// Ends the recovery of an earlier leader's in-memory transactions, and lets this term's leader keep a standby.
    TxnRecovered,
}

/// An offset for one partition, as a client commits it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetWrite {
    /// The partition read from.
    pub of: TopicPartition,
    /// The next offset to read.
    pub offset: Offset,
    /// Leader epoch of the last record read, −1 if unknown.
    pub leader_epoch: i32,
    /// The client's metadata string.
    pub metadata: String,
}

/// Offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group.
    pub group: String,
    /// The offsets to commit.
    pub offsets: Vec<OffsetWrite>,
}

/// Offsets of one group that are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedOffsets {
    /// The group.
    pub group: String,
    /// The partitions, or `None` for all.
    pub partitions: Option<Vec<TopicPartition>>,
}

/// Offsets of one group inside a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedOffsets {
    /// The group.
    pub group: String,
    /// The offsets' stamp ([`CommittedOffset::index`](super::group_offsets::CommittedOffset::index)).
    pub staged_at: LogIndex,
    /// The offsets to commit.
    pub offsets: Vec<OffsetWrite>,
}

/// Requests a producer id. The id and epoch are computed at apply, so two racing requests get different epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProducerId {
    /// None for a producer that is only idempotent.
    pub transactional_id: Option<String>,
    /// The transaction timeout, milliseconds.
    pub timeout_ms: i32,
    /// The producer id and epoch that the client sent (KIP-360), if any.
    pub given: Option<ProducerIdAndEpoch>,
}

/// The begin marker of a TV1 transaction. Its log index identifies the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnBegin {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch, which must be current at apply.
    pub producer: ProducerIdAndEpoch,
}

/// How apply checks that a commit belongs to the open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnFence {
    /// TV1: the open begin marker must be the one at this index. The commit clears it.
    Begin(LogIndex),
    /// TV2: the epoch is enough, because each EndTxn bumps it.
    Epoch,
}

/// Chunks that hold the earlier part of a large transaction, or the steps that hold all of a replicated one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunks {
    /// Log index of its begin marker (TV1), or of its first chunk or step.
    pub stage_id: LogIndex,
    /// The number of chunks or steps that must have been applied.
    pub count: u32,
    /// CRC-32C over all their batches, in order.
    pub crc: u32,
}

/// A part of a large transaction. It stays hidden until a commit refers to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnChunk {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch, which must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// None on the first chunk of a TV2 transaction: its own index becomes the stage id.
    pub stage_id: Option<LogIndex>,
    /// Number of this chunk, from 0.
    pub number: u32,
    /// Its batches.
    pub batches: Vec<Batch>,
}

/// EndTxn(commit).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnCommit {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch, which must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// Ties the commit to the open transaction.
    pub fence: TxnFence,
    /// Whether the epoch is bumped (TV2, EndTxn v5).
    pub bump: bool,
    /// The batches that no chunk holds, in staging order.
    pub batches: Vec<Batch>,
    /// Chunks that hold the earlier ones.
    pub chunks: Option<Chunks>,
    /// Group offsets that become visible together with the records.
    pub offsets: Vec<StagedOffsets>,
}

/// EndTxn(abort).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnAbort {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch, which must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// TV1: the marker to clear, if there is one. None also for an abort without a begin.
    pub begin: Option<LogIndex>,
    /// Whether the epoch is bumped (TV2, EndTxn v5).
    pub bump: bool,
    /// Sequence ranges (partition, first, last) that were acknowledged inside the transaction and will never be
    /// written. Later batches of the same epoch may start inside them or right after them.
    pub skipped: Vec<(TopicPartition, i32, i32)>,
    /// Set if the acknowledged sequences are not all known, because the transaction began under another leader or had
    /// too many partitions to list. In every partition, the next batch of this epoch may then skip ahead.
    pub skips_unknown: bool,
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Its id, chosen at random before proposing.
    pub id: TopicId,
    /// Its name, already checked.
    pub name: String,
    /// How many partitions, at least 1.
    pub partitions: PartitionId,
    /// Settings that differ from the defaults, already checked.
    pub configs: Vec<(String, String)>,
}

/// More partitions for a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic.
    pub topic: TopicId,
    /// The new total number of partitions.
    pub count: PartitionId,
}

/// What a setting belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic.
    Topic(TopicId),
    /// All brokers, which share one set of dynamic settings.
    Broker,
}

/// Sets or removes one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    /// The resource that the setting belongs to.
    pub resource: ConfigResource,
    /// Its name.
    pub name: String,
    /// The new value; None restores the default.
    pub value: Option<String>,
}

/// What the leader found expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// Idle producer ids.
    pub producers: Vec<i64>,
    /// Idle transactional ids.
    pub transactional_ids: Vec<String>,
    /// Committed offsets of groups without members.
    pub offsets: Vec<(String, TopicPartition)>,
    /// Anything that was used at or after this time is kept, even if it is listed.
    pub idle_since_ms: i64,
}

/// Removes the records of one partition below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    /// The partition.
    pub of: TopicPartition,
    /// The first offset that stays, or [`Trim::ALL`].
    pub to: Offset,
}

impl Trim {
    /// Trims up to the log end at the time of apply. DeleteRecords uses −1 for the high watermark.
    pub const ALL: Offset = Offset(-1);
}

/// The list of open transactions that a leader leaves for its successor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// The transactional id, producer id and epoch of every transaction that is open or abort-only.
    pub open: Vec<(String, ProducerIdAndEpoch)>,
}

/// A range of one producer's sequences in one partition that was acknowledged but is in no entry. A batch may start
/// right after the range if the written sequences end right before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The partition.
    pub at: TopicPartition,
    /// The producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// The first missing sequence.
    pub first: i32,
    /// The last missing sequence.
    pub last: i32,
}

/// A non-transactional Produce with sequence gaps before some of its batches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProduceBehind {
    /// The gaps, at most one for each producer and partition.
    pub gaps: Vec<Gap>,
    /// The batches.
    pub batches: Vec<Batch>,
}

/// Identifies an outbox worker by its principal and the `client.id` that its consumer and producers share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerId {
    /// The authenticated principal.
    pub principal: String,
    /// Its `client.id`.
    pub client_id: String,
}

/// Arms an outbox worker, so that the leader may acknowledge its records before they are in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FusedArm {
    /// The worker.
    pub worker: WorkerId,
    /// The group that its consumer is a member of.
    pub group: String,
    /// The member, which has fetched the offsets of all it was assigned.
    pub member: String,
    /// The member's address. A producer at another address does not belong to the worker.
    pub host: String,
    /// The member's session timeout in milliseconds. A new leader waits this long for the member to return.
    pub session_timeout_ms: u64,
}

/// Batches that the leader acknowledged before they were in the log, and the input offsets that they cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fused {
    /// The worker.
    pub worker: WorkerId,
    /// The index of the entry that armed it.
    pub armed: LogIndex,
    /// The number of `Fused` entries that must have been applied since the worker was armed.
    pub number: u64,
    /// Sequence gaps before batches, at most one for each producer and partition.
    pub gaps: Vec<Gap>,
    /// The batches, in the order of their acknowledgements.
    pub batches: Vec<Batch>,
    /// The worker's OffsetCommit; None for a flush.
    pub offsets: Option<GroupOffsets>,
}

/// Idle outbox workers to remove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FusedForget {
    /// The workers.
    pub workers: Vec<WorkerId>,
    /// A worker that was active at or after this time is kept.
    pub idle_since_ms: i64,
}

/// A batch with its assigned offsets, for the segments and the readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The partition.
    pub to: TopicPartition,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub next_offset: Offset,
    /// The batch to store, as sent or with the broker's timestamp. Its base offset and leader epoch are patched later.
    pub records: RecordBatch,
}

/// The changes of an applied entry that other modules must follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The entry's time. Segments roll by it if their records have no timestamp.
    pub now_ms: i64,
    /// Batches, in order; all become visible at once.
    pub appended: Vec<Appended>,
    /// Topics that were created or got more partitions: id, name and total number of partitions.
    pub created: Vec<(TopicId, String, PartitionId)>,
    /// Topics that are gone.
    pub deleted: Vec<TopicId>,
    /// Topics whose settings changed (the segment writer re-reads them).
    pub reconfigured: Vec<TopicId>,
    /// Partitions whose log start offset advanced, with the new offset.
    pub trimmed: Vec<(TopicPartition, Offset)>,
    /// Partitions to compact, using this entry's time.
    pub compacted: Vec<Compact>,
    /// What happened to logged transactions whose batches are on disk.
    pub stages: StageEffects,
    /// Segments that were sealed or archived.
    pub archive: Vec<super::archive::ArchiveEffect>,
}

/// The result of appending one non-transactional batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceOutcome {
    /// Offset of its first record; the original's for a duplicate.
    pub base_offset: Offset,
    /// The broker's time if the topic uses LogAppendTime, otherwise −1.
    pub log_append_time_ms: i64,
    /// The partition's log start offset.
    pub log_start_offset: Offset,
}

/// The result of an applied entry, returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The entry has no result (for example AlterConfigs, Expire, DeleteOffsets, and blank or membership entries).
    Done,
    /// One result per batch of a Produce or ProduceBehind, in order.
    Produced(Vec<Result<ProduceOutcome, Refusal>>),
    /// InitProducerId.
    ProducerId(Result<ProducerIdAndEpoch, Refusal>),
    /// TxnBegin, TxnChunk, TxnStep or StampedStep: whether it was accepted.
    Staged(Result<(), Refusal>),
    /// TxnCommit or TxnAbort: the producer id and epoch to use next. A refusal means that nothing was applied.
    Ended(Result<ProducerIdAndEpoch, Refusal>),
    /// One result per topic of CreateTopics, DeleteTopics or CreatePartitions, in order.
    Topics(Vec<Result<TopicId, Refusal>>),
    /// OffsetCommit: one result per offset, in order (a topic deleted meanwhile is refused).
    Offsets(Vec<Result<(), Refusal>>),
    /// TrimPartitions or DeleteRecords: the log start offset of each partition, in order.
    Trimmed(Vec<Result<Offset, Refusal>>),
    /// FusedArm or Fused: a refusal means that nothing was applied.
    Fused(Result<(), Refusal>),
    /// Atomic.
    Atomic(atomic::AtomicResult),
    /// An AppendStep that was accepted: one result per batch for a partition, in order. A refused one has `Staged`.
    Appended(Vec<Result<ProduceOutcome, Refusal>>),
    /// Link: why it or a part of it was refused, and the topics that it created, grew or deleted.
    Link(Result<(), String>, Vec<TopicId>),
    /// Queue: a refusal means that nothing was applied. An atomic write with `acks` has `Atomic`.
    Queue(Result<(), Refusal>),
}
