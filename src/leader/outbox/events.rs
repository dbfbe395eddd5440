//! Log events and metrics of the fused outbox.

use std::sync::Arc;

/// Why a worker is served like any other client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fallback {
    /// No member of it has joined and fetched its offsets in this term.
    NotArmed,
    /// Two live members have its `client.id`.
    Ambiguous,
    /// The producer's address differs from the member's.
    OtherProducer,
    /// Its stage exceeded the entry size limit, or all stages exceeded the memory budget. Lasts until the next commit.
    OverCap,
    /// It is tainted and did not rewind in time.
    Tainted,
    /// There are too many workers.
    TooMany,
}

impl Fallback {
    /// Every reason, in the order of the discriminants.
    pub const ALL: [Self; 6] =
        [Self::NotArmed, Self::Ambiguous, Self::OtherProducer, Self::OverCap, Self::Tainted, Self::TooMany];

    /// Returns its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotArmed => "not_armed",
            Self::Ambiguous => "ambiguous",
            Self::OtherProducer => "other_producer",
            Self::OverCap => "over_cap",
            Self::Tainted => "tainted",
            Self::TooMany => "too_many",
        }
    }
}

/// Why a worker's next commit gets UNKNOWN_MEMBER_ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taint {
    /// Records acknowledged in an earlier term may be lost.
    TermChanged,
    /// Its member left, or its session ended.
    MemberGone,
    /// Its member lost a partition.
    PartitionLost,
    /// One of its entries was refused or never reached the log.
    EntryLost,
    /// A commit was refused while records were staged. The application will produce them again.
    CommitRefused,
    /// It fetched its offsets again while records were staged or on their way. The application will produce them again.
    AskedAgain,
    /// It produced after being notified but before rewinding. Those records were dropped, so it is notified again.
    NotBegunAnew,
}

/// A change in a worker's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Its records and offsets go into one entry from now on.
    Armed,
    /// It is served like any other client.
    Ordered(Fallback),
    /// Acknowledged records may be lost, so its next commit will be refused.
    Tainted(Taint),
    /// Its commit got UNKNOWN_MEMBER_ID, and its member was expelled.
    Evicted,
}

/// A [`Change`] to write to the server log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxNote {
    /// The worker's `client.id`.
    pub client_id: Arc<str>,
    /// What changed.
    pub change: Change,
}

/// Counters and gauges for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutboxStats {
    /// Entries with records and offsets that were applied.
    pub committed: u64,
    /// Stages written without a commit.
    pub flushes: u64,
    /// Commits refused with UNKNOWN_MEMBER_ID to make a worker rewind.
    pub evictions: u64,
    /// Batches acknowledged and dropped: their workers produce them again.
    pub dropped_batches: u64,
    /// Produce requests of workers that were served like any other client's, by [`Fallback`].
    pub fallbacks: [u64; Fallback::ALL.len()],
    /// Gauge: armed workers.
    pub armed: u64,
    /// Gauge: bytes staged.
    pub staged_bytes: u64,
}
