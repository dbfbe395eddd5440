//! All an entry may say ([`Command`]), all an apply may tell ([`Effects`], [`Outcome`]).
//!
//! An [`Entry`] is what one Raft log entry carries: a command and the wall clock of the leader that
//! decided it. Record bytes are kept out of the encoded metadata (`log/entry.rs` writes them behind it,
//! as slices), so a batch is never copied between the socket and the disk.
//!
//! Variants are appended, never reordered: their numbers are part of the log format.

use serde::{Deserialize, Serialize};

pub use super::batch::Batch;
pub use super::compact::Compact;
pub use super::feature_level::FeatureLevel;
pub use super::groups::GroupChange;
pub use super::stage_storage::StageEffects;
pub use super::step::{MemberOffsets, StagingMember, StampedStep, TxnStep};
use crate::types::{LogIndex, Offset, PartitionId, ProducerIdAndEpoch, RecordBatch, Refusal, TopicId, TopicPartition};

/// A decision of the leader, with its time: everything an apply may depend on besides the state itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The leader's wall clock when it decided, milliseconds. Replicas read no clock.
    pub now_ms: i64,
    /// What to do.
    pub command: Command,
}

/// What an entry does when it is applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Appends batches outside transactions; each batch is judged alone.
    Produce(Vec<Batch>),
    /// Commits offsets of one group, outside transactions.
    OffsetCommit(GroupOffsets),
    /// Gives out a producer id and epoch (transactions.md §1.1).
    InitProducerId(InitProducerId),
    /// The gated begin marker of a TV1 transaction.
    TxnBegin(TxnBegin),
    /// Hidden part of a transaction that is larger than one entry. Only earlier builds write it.
    TxnChunk(TxnChunk),
    /// EndTxn(commit): all of it or nothing.
    TxnCommit(TxnCommit),
    /// EndTxn(abort), where it changes replicated state.
    TxnAbort(TxnAbort),
    /// Creates topics; each is judged alone.
    CreateTopics(Vec<NewTopic>),
    /// Deletes topics with their records, producer state and committed offsets.
    DeleteTopics(Vec<TopicId>),
    /// Sets or removes settings of topics or of the brokers.
    AlterConfigs(Vec<ConfigChange>),
    /// Removes what has expired; the leader decides what, so that replicas agree.
    Expire(Expire),
    /// Frees the chunks of stages that cannot commit. Only earlier builds write it.
    DropStages(Vec<LogIndex>),
    /// Moves log starts up, as retention does. Each is judged alone.
    TrimPartitions(Vec<Trim>),
    /// A planned change of leader: which transactions are open. The leader stages nothing more in its term.
    HandOver(HandOver),
    /// Gives topics more partitions; each is judged alone.
    CreatePartitions(Vec<NewPartitions>),
    /// Plain batches, some of which follow sequences that were acknowledged and dropped; each is judged alone.
    ProduceBehind(ProduceBehind),
    /// Binds an outbox worker to a member of a group: from here on its leader may acknowledge what is not in the log.
    FusedArm(FusedArm),
    /// What a worker's leader acknowledged early, with the offsets it stands for or (a flush) without: all of it or nothing.
    Fused(Fused),
    /// Forgets workers that nobody has heard of for long.
    FusedForget(FusedForget),
    /// DeleteRecords: moves log starts up as retention does, and what is below may be written again.
    DeleteRecords(Vec<Trim>),
    /// DeleteGroups and OffsetDelete: committed offsets that are gone, whatever they are by now.
    DeleteOffsets(Vec<DeletedOffsets>),
    /// Removes records whose key was written again, from whole segments. Each is judged alone.
    Compact(Vec<Compact>),
    /// What a replicated stage took in.
    TxnStep(TxnStep),
    /// How this term's leader stages from here on; written only where the term before did otherwise.
    TxnStaging {
        /// In the log, or in memory.
        replicated: bool,
    },
    /// Allows the entry kinds of that level from here on.
    RaiseFeatureLevel(FeatureLevel),
    /// What a logged transaction took in. Replaces [`Command::TxnStep`] from [`FeatureLevel::RESTARTS`] on.
    StampedStep(StampedStep),
    /// EndTxn(commit) that, if it commits, lets this term's leader keep the id's next transactions in memory.
    TxnCommitAndGrant(TxnCommit),
    /// Revokes this term's grants of these transactional ids.
    RevokeGrants(Vec<String>),
    /// [`Command::OffsetCommit`] with the stamp of its offsets.
    StampedOffsetCommit(LogIndex, GroupOffsets),
    /// [`Command::Fused`] with the stamp of its offsets.
    StampedFused(LogIndex, Fused),
    /// Changes the membership of a group.
    Group(GroupChange),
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
    /// Free text of the client.
    pub metadata: String,
}

/// Offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group.
    pub group: String,
    /// What it has read.
    pub offsets: Vec<OffsetWrite>,
}

/// Offsets of one group that are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedOffsets {
    /// The group.
    pub group: String,
    /// Of which partitions; None = all.
    pub partitions: Option<Vec<TopicPartition>>,
}

/// Offsets of one group inside a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedOffsets {
    /// The group.
    pub group: String,
    /// Their stamp ([`CommittedOffset::index`](super::group_offsets::CommittedOffset::index)).
    pub staged_at: LogIndex,
    /// What it has read.
    pub offsets: Vec<OffsetWrite>,
}

/// Asks for a producer id. Epoch, wrap and the choice of the id are computed at apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProducerId {
    /// None for a producer that is only idempotent.
    pub transactional_id: Option<String>,
    /// The transaction timeout, milliseconds.
    pub timeout_ms: i32,
    /// The pair the client says it holds (KIP-360), if any.
    pub given: Option<ProducerIdAndEpoch>,
}

/// The begin marker of a TV1 transaction; its own log index names the transaction from then on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnBegin {
    /// Whose.
    pub transactional_id: String,
    /// The pair that must be current at apply.
    pub producer: ProducerIdAndEpoch,
}

/// How apply makes sure that a transaction's entry belongs to the transaction that is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnFence {
    /// TV1: the marker at this index must be the one that is open; apply clears exactly that one.
    Begin(LogIndex),
    /// TV2: the epoch alone, since each EndTxn bumps it.
    Epoch,
}

/// Chunks that hold the earlier part of a large transaction, or the steps that hold all of a replicated one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunks {
    /// Log index of its begin marker (TV1), or of its first chunk or step.
    pub stage_id: LogIndex,
    /// How many there must be.
    pub count: u32,
    /// CRC-32C over all their batches, in order.
    pub crc: u32,
}

/// Hidden part of a large transaction, kept aside until its commit names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnChunk {
    /// Whose.
    pub transactional_id: String,
    /// The pair that must be current at apply.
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
    /// Whose.
    pub transactional_id: String,
    /// The pair that must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// How it is tied to its transaction.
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
    /// Whose.
    pub transactional_id: String,
    /// The pair that must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// TV1: the marker to clear, if there is one. None also for an abort without a begin.
    pub begin: Option<LogIndex>,
    /// Whether the epoch is bumped (TV2, EndTxn v5).
    pub bump: bool,
    /// Sequence ranges that were acknowledged inside the transaction and now never appear:
    /// (partition, first, last). Later batches at the same epoch may start behind or inside them.
    pub skipped: Vec<(TopicPartition, i32, i32)>,
    /// The transaction began under another leader, or had too many partitions to note: what else it acknowledged is not
    /// known. In every partition the next batch at this epoch may start anywhere from the expected sequence on.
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
    /// Which topic.
    pub topic: TopicId,
    /// How many partitions it has then.
    pub count: PartitionId,
}

/// What a setting belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic.
    Topic(TopicId),
    /// All brokers: one log, one set.
    Broker,
}

/// Sets or (None) removes one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    /// Of what.
    pub resource: ConfigResource,
    /// Its name.
    pub name: String,
    /// The new value; None restores the default.
    pub value: Option<String>,
}

/// What the leader found expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// Producer ids without transactional id, idle since before the given time.
    pub producers: Vec<i64>,
    /// Transactional ids, likewise.
    pub transactional_ids: Vec<String>,
    /// Committed offsets of groups without members.
    pub offsets: Vec<(String, TopicPartition)>,
    /// Nothing used at or after this time is removed, whatever the lists say.
    pub idle_since_ms: i64,
}

/// Removes the records of one partition below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    /// Which partition.
    pub of: TopicPartition,
    /// The first offset that stays, or [`Trim::ALL`].
    pub to: Offset,
}

impl Trim {
    /// Everything that is there when the entry is applied (DeleteRecords writes −1 for the high watermark).
    pub const ALL: Offset = Offset(-1);
}

/// What a leader leaves to the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// Every transaction that is open, or must not commit: its id and the pair that opened it.
    pub open: Vec<(String, ProducerIdAndEpoch)>,
}

/// Sequences of one producer at one partition that were acknowledged and are in no entry: a batch right behind them
/// may follow, if what is written ends right before them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Where.
    pub at: TopicPartition,
    /// Whose.
    pub producer: ProducerIdAndEpoch,
    /// The first of them.
    pub first: i32,
    /// The last of them.
    pub last: i32,
}

/// A plain Produce with gaps in front of some of its batches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProduceBehind {
    /// The gaps, at most one for each producer and partition.
    pub gaps: Vec<Gap>,
    /// The batches.
    pub batches: Vec<Batch>,
}

/// An outbox worker: who it is, and the `client.id` that its consumer and its producers share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerId {
    /// Who it was authenticated as.
    pub principal: String,
    /// Its `client.id`.
    pub client_id: String,
}

/// Arms a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FusedArm {
    /// Which.
    pub worker: WorkerId,
    /// The group that its consumer is a member of.
    pub group: String,
    /// The member, which has fetched the offsets of all it was assigned.
    pub member: String,
    /// The member's address: a producer at another one is not the worker's.
    pub host: String,
    /// The member's session timeout, milliseconds: so long a new leader waits for it to come back.
    pub session_timeout_ms: u64,
}

/// Batches that a worker's leader acknowledged before they were in the log, and the offsets that they make true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fused {
    /// Whose.
    pub worker: WorkerId,
    /// The index of the entry that armed it.
    pub armed: LogIndex,
    /// How many of these entries were applied since: it names all that this one builds on.
    pub number: u64,
    /// Gaps in front of batches, at most one for each producer and partition.
    pub gaps: Vec<Gap>,
    /// The batches, in the order of their acknowledgements.
    pub batches: Vec<Batch>,
    /// The worker's OffsetCommit; None for a flush.
    pub offsets: Option<GroupOffsets>,
}

/// Workers to forget.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FusedForget {
    /// Which.
    pub workers: Vec<WorkerId>,
    /// None that was used at or after this time is forgotten.
    pub idle_since_ms: i64,
}

/// A batch that got its place: what the tails, the segments and the readers need to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Where.
    pub to: TopicPartition,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset behind its last record.
    pub next_offset: Offset,
    /// The batch to store: as sent, or with the broker's time. Base offset and leader epoch are patched on the way out.
    pub records: RecordBatch,
}

/// What an apply changed that other rooms must follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The entry's time: segments roll by it where records carry none.
    pub now_ms: i64,
    /// Batches, in order; all become visible at once.
    pub appended: Vec<Appended>,
    /// Partitions that exist from now on: topic, name, number of partitions, those included that it had before.
    pub created: Vec<(TopicId, String, PartitionId)>,
    /// Topics that are gone.
    pub deleted: Vec<TopicId>,
    /// Topics whose settings changed (the segment writer re-reads them).
    pub reconfigured: Vec<TopicId>,
    /// Partitions whose log starts at that offset from now on.
    pub trimmed: Vec<(TopicPartition, Offset)>,
    /// Partitions whose segments are compacted, by the time of this entry.
    pub compacted: Vec<Compact>,
    /// What happened to logged transactions whose batches are on disk.
    pub stages: StageEffects,
}

/// Where a batch of a plain Produce ended up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceOutcome {
    /// Offset of its first record; the original's for a duplicate.
    pub base_offset: Offset,
    /// The broker's time where the topic asks for it, else −1.
    pub log_append_time_ms: i64,
    /// First offset that the partition still has.
    pub log_start_offset: Offset,
}

/// What the proposer is told when its entry has been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Applied; there is nothing to add (OffsetCommit, AlterConfigs, Expire, DeleteOffsets, blank and membership entries).
    Done,
    /// One result per batch of a Produce or ProduceBehind, in order.
    Produced(Vec<Result<ProduceOutcome, Refusal>>),
    /// InitProducerId.
    ProducerId(Result<ProducerIdAndEpoch, Refusal>),
    /// TxnBegin, TxnChunk or TxnStep: applied, or the pair was not current.
    Staged(Result<(), Refusal>),
    /// TxnCommit or TxnAbort: the pair to use from now on. A refusal means that nothing was applied.
    Ended(Result<ProducerIdAndEpoch, Refusal>),
    /// One result per topic of CreateTopics, DeleteTopics or CreatePartitions, in order.
    Topics(Vec<Result<TopicId, Refusal>>),
    /// OffsetCommit: one result per offset, in order (a topic deleted meanwhile is refused).
    Offsets(Vec<Result<(), Refusal>>),
    /// TrimPartitions, DeleteRecords: per partition, in order, where its log starts now.
    Trimmed(Vec<Result<Offset, Refusal>>),
    /// FusedArm or Fused: a refusal means that nothing was applied.
    Fused(Result<(), Refusal>),
}
