//! The requests and responses of share groups (KIP-932).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{AtomicWrite, Request};
use crate::state::command::queue::{GroupConfigChange, JobAck, Letters};
use crate::types::offset_map::Offsets;
use crate::types::{ConnectionId, PartitionId, Refusal, TopicId, TopicPartition};

/// The protocol type of a share group, and Kafka's name for its kind.
pub const SHARE: &str = "share";
/// The epoch that opens a share session.
pub const OPENS: i32 = 0;
/// The epoch that closes it.
pub const CLOSES: i32 = -1;

/// Where no other response is named, it is `Done`.
#[derive(Clone, Debug, PartialEq)]
pub enum QueueRequest {
    /// Changes validated settings. Refused with `PolicyViolation` below feature level 3.
    Configure(Vec<GroupConfigChange>),
    /// A request about the share group with this id.
    Group(Arc<str>, ShareRequest),
    /// Gets [`QueueResponse::Described`].
    Describe(Vec<Arc<str>>),
    /// Ends the share sessions of a connection.
    Disconnected(ConnectionId),
    /// Gets the response of an atomic write.
    Jobs(AtomicWrite, Vec<JobAck>),
    Letters(Letters),
}

impl From<QueueRequest> for Request {
    fn from(request: QueueRequest) -> Self {
        Self::Queue(Box::new(request))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum ShareRequest {
    /// Gets [`QueueResponse::Member`].
    Heartbeat(ShareHeartbeat),
    /// ShareAcknowledge, or the first step of a ShareFetch. Gets [`QueueResponse::Session`].
    Session(SessionRequest),
    /// Says what was read for a fetch's claims. Gets [`QueueResponse::Session`].
    Acquire(Acquire),
    /// Gives queues a new start offset, or with `None` removes them.
    Reset(Vec<(TopicPartition, Option<i64>)>),
    Delete,
}

/// A field that is `None` is unchanged.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareHeartbeat {
    pub member: Arc<str>,
    /// 0 joins, and −1 leaves.
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    pub topics: Option<BTreeSet<Arc<str>>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SessionRequest {
    pub member: Arc<str>,
    pub epoch: i32,
    /// Each partition is named once.
    pub acks: Vec<(TopicPartition, Acks)>,
    /// `None` for ShareAcknowledge.
    pub fetch: Option<ShareFetch>,
}

/// Ascending ranges that do not overlap.
pub type Acks = Vec<(Offsets, Ack)>;

/// Kafka's acknowledgement types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// The client found no record at the offset.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareFetch {
    /// The session's partitions that the client may read, sorted.
    pub partitions: Vec<TopicPartition>,
    /// Where missing queues start under `by_duration`.
    pub located: BTreeMap<TopicPartition, i64>,
    pub wait_ms: u64,
    /// With 0 the fetch only acknowledges.
    pub records_max: u64,
    /// Otherwise it may exceed `records_max` up to the end of a batch.
    pub is_limit_strict: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Acquire {
    /// As in [`Claims::fetch`].
    pub fetch: u64,
    /// Ascending runs of each partition that was tried. Without any, it cannot be read at the moment.
    pub read: Vec<(TopicPartition, Vec<Run>)>,
    /// The fetch would rather wait for more bytes.
    pub is_short: bool,
    /// The client must learn of an error, so the fetch waits no longer.
    pub has_failed: bool,
}

/// Offsets within one batch that all have a record, or any offsets of which none has a record to deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub offsets: Offsets,
    pub has_records: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum QueueResponse {
    Member(MemberStatus),
    Session(SessionStatus),
    /// For each id in order; `None` where there is no share group.
    Described(Vec<Option<DescribedShareGroup>>),
}

/// Topics with their partition counts. A member gets all partitions.
pub type Assignment = Vec<(TopicId, PartitionId)>;

#[derive(Clone, Debug, PartialEq)]
pub struct MemberStatus {
    pub epoch: i32,
    pub heartbeat_interval_ms: u64,
    /// `None` if it is unchanged.
    pub assignment: Option<Assignment>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SessionStatus {
    pub lock_ms: u64,
    /// One result for each of [`SessionRequest::acks`]. Only the first response has them.
    pub acks: Vec<Result<(), Refusal>>,
    pub step: Step,
}

/// Records, with their delivery count.
pub type Acquired = Vec<(Offsets, u16)>;

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The caller is to read, and then to send [`ShareRequest::Acquire`].
    Read(Claims),
    /// The request is over, and these records are locked for it.
    Done(Vec<(TopicPartition, Acquired)>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Claims {
    /// Identifies the fetch.
    pub fetch: u64,
    pub reads_committed: bool,
    /// Ascending ranges that contain the lowest available offsets.
    pub spans: Vec<(TopicPartition, Vec<Offsets>)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribedShareGroup {
    /// Kafka's name of its state: Empty or Stable.
    pub state: &'static str,
    /// Kafka's group epoch, which begins again under each leader.
    pub epoch: i32,
    pub members: Vec<(Arc<str>, ShareMember)>,
    /// The queues with records that are locked or backing off.
    pub holds: BTreeMap<TopicPartition, HoldCounts>,
    /// Why its dead-letter topic takes no letters.
    pub letters_wait: Option<&'static str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareMember {
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub host: Arc<str>,
    pub topics: BTreeSet<Arc<str>>,
    pub assignment: Assignment,
}

/// Counts of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HoldCounts {
    pub locked: u64,
    pub backing_off: u64,
}
