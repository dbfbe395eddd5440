//! Transactions that the broker aborts, with each cause and its remedy for operators.
//!
//! An aborted stage frees its data but stays in place, marked abort-only. Its client learns of the abort when it tries
//! to commit.

use std::sync::Arc;

use super::Transactions;

/// The most aborts kept until the sequencer logs them, which it does after every event. Further ones are only counted.
const REPORTS_MAX: usize = 1_024;

/// Why a transaction is abort-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AbortCause {
    /// An earlier leader may have acknowledged a part of it from memory.
    LeaderLost,
    /// The log had it as aborted when this term began.
    Inherited,
    /// `transaction.timeout.ms` passed.
    TimedOut,
    /// Two different batches came under the same sequences.
    Overlap,
    /// A sequence is missing at the commit.
    Hole,
    /// It exceeds the size limit of a transaction.
    TooLarge,
    /// It names more partitions and groups than an entry may list.
    TooWide,
    /// The group expelled the member that staged its offsets.
    MemberExpelled,
    /// The next owner of a partition read the offset that it would have replaced.
    OffsetsRead,
    /// Its commit was refused when it was applied.
    Refused,
    /// Its begin marker or a step of its move did not reach the log.
    EntryLost,
    /// The ACLs denied one of its batches.
    Denied,
    /// Its id is restartable, and an earlier leader may have acknowledged a part of it from memory.
    RestartableFenced,
    /// An operator asked for it, to try the application.
    Rehearsal,
    /// A new leader found it in the standby, but the disks had no space for it.
    DiskFull,
}

impl AbortCause {
    /// Every cause, in the order of their discriminants.
    pub(crate) const ALL: [Self; 15] = [
        Self::LeaderLost,
        Self::Inherited,
        Self::TimedOut,
        Self::Overlap,
        Self::Hole,
        Self::TooLarge,
        Self::TooWide,
        Self::MemberExpelled,
        Self::OffsetsRead,
        Self::Refused,
        Self::EntryLost,
        Self::Denied,
        Self::RestartableFenced,
        Self::Rehearsal,
        Self::DiskFull,
    ];

    /// Returns its name in logs and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LeaderLost => "leader_lost",
            Self::Inherited => "aborted_under_earlier_leader",
            Self::TimedOut => "timeout",
            Self::Overlap => "sequence_overlap",
            Self::Hole => "sequence_gap",
            Self::TooLarge => "too_large",
            Self::TooWide => "too_many_partitions",
            Self::MemberExpelled => "member_expelled",
            Self::OffsetsRead => "offsets_read_by_next_owner",
            Self::Refused => "commit_refused",
            Self::EntryLost => "entry_lost",
            Self::Denied => "access_denied",
            Self::RestartableFenced => "restartable_id_fenced",
            Self::Rehearsal => "rehearsal",
            Self::DiskFull => "disk_full",
        }
    }

    /// Returns advice for operators on how to prevent it.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::LeaderLost => {
                "run the transaction again, or use auto staging and list its id in katomic.txn.logged.id.prefixes"
            }
            Self::Inherited => "run the transaction again; the earlier leader crashed, or its log names the cause",
            Self::TimedOut => "commit sooner, or raise the producer's transaction.timeout.ms",
            Self::Overlap | Self::Hole => "abort after a failed send, and use one producer for each transactional id",
            Self::TooLarge => {
                "commit more often, raise the producer's batch.size, katomic.txn.bytes.max or \
                 katomic.txn.principal.bytes.max, or finish the rolling upgrade"
            }
            Self::Denied => "allow the producer to write to every topic of its transaction",
            Self::RestartableFenced => {
                "the producer is fenced: make a new one and resume at the committed offsets, because its last commit \
                 may have succeeded; if it cannot, list its id in katomic.txn.logged.id.prefixes"
            }
            Self::Rehearsal => "run the transaction again; `katomic txn abort --next-commit` asked for this abort",
            Self::DiskFull => "free disk space, and run the transaction again",
            Self::TooWide => "write to fewer partitions in one transaction",
            Self::MemberExpelled => "raise the consumer's session.timeout.ms or max.poll.interval.ms",
            Self::OffsetsRead => "set isolation.level=read_committed on the group's consumers",
            Self::Refused => "run the transaction again; check that its topics still exist",
            Self::EntryLost => "run the transaction again; the leader was overloaded or lost its quorum",
        }
    }
}

/// The aborts of this node, over all of its terms.
#[derive(Debug, Default)]
pub(in crate::leader) struct Aborts {
    unreported: Vec<(Arc<str>, AbortCause)>,
    /// The number of aborts per cause, in the order of [`AbortCause::ALL`].
    pub counts: [u64; AbortCause::ALL.len()],
}

impl Aborts {
    /// Counts an abort and keeps it for the server log.
    pub fn report(&mut self, id: &Arc<str>, cause: AbortCause) {
        self.counts[cause as usize] += 1;
        if self.unreported.len() < REPORTS_MAX {
            self.unreported.push((id.clone(), cause));
        }
    }
}

impl Transactions {
    /// Takes the transactional ids and causes of the aborts since the last call.
    pub fn take_aborts(&mut self) -> Vec<(Arc<str>, AbortCause)> {
        std::mem::take(&mut self.aborts.unreported)
    }
}
