//! Limits the proposals in flight, and queues their results for the sequencer.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::errors::ClientWriteError;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::limits::{PROPOSALS_ADMITTED_MAX, PROPOSALS_MAX, PROPOSED_BYTES_MAX};
use crate::leader::Ticket;
use crate::log::raft::commits::history::CommitHistory;
use crate::log::raft::types::WriteResult;
use crate::os::Instant;
use crate::state::command::Outcome;
use crate::types::{LogIndex, Term};

/// How often a lagging segment writer is polled. It sends no notification when it catches up.
const BEHIND_POLL: Duration = Duration::from_millis(2);

/// Counts the proposals that were sent to Raft and are not yet applied, dropped or refused.
#[derive(Debug, Default)]
pub struct InFlight {
    proposals: AtomicUsize,
    bytes: AtomicUsize,
    /// The bytes of all proposals so far.
    total_bytes: AtomicU64,
    /// The disk space that further proposals may use.
    pub(super) space: super::disk_space::Budget,
    capacity: Notify,
    ended: AtomicU64,
    /// The total latency of the finished proposals.
    ended_micros: AtomicU64,
    pub(super) history: CommitHistory,
}

/// One proposal's share of the counts. Dropping it releases the share.
#[derive(Debug)]
pub struct Share {
    of: Arc<InFlight>,
    bytes: usize,
    began: Instant,
}

impl Share {
    /// Releases the share, and counts the proposal as a commit if it was applied.
    pub(super) fn end(self, result: &ProposalResult) {
        if matches!(result, ProposalResult::Applied(..)) {
            self.of.history.count(self.began.elapsed());
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let micros = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.of.ended_micros.fetch_add(micros, Ordering::Relaxed);
        self.of.ended.fetch_add(1, Ordering::Relaxed);
        let proposals = self.of.proposals.fetch_sub(1, Ordering::AcqRel);
        let bytes = self.of.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        // Notify only when capacity returns or the last proposal ends. Otherwise every result would wake all waiters.
        let had_capacity = proposals < PROPOSALS_ADMITTED_MAX && bytes < PROPOSED_BYTES_MAX;
        if proposals == 1 || (!had_capacity && self.of.has_capacity()) {
            self.of.capacity.notify_waiters();
        }
    }
}

impl InFlight {
    /// Counts a new proposal. Returns None at the hard limit.
    pub fn enter(self: &Arc<Self>, bytes: usize) -> Option<Share> {
        // The sequencer's lock serializes the calls, so the check and the increment need not be atomic.
        if self.proposals() >= PROPOSALS_MAX {
            return None;
        }
        self.proposals.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.total_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Some(Share { of: self.clone(), bytes, began: Instant::now() })
    }

    /// Returns the number of proposals in flight.
    pub fn proposals(&self) -> usize {
        self.proposals.load(Ordering::Relaxed)
    }

    /// Returns the bytes in flight.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes of all proposals so far, including those in flight.
    pub(super) fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    /// Returns the count and total latency of the finished proposals.
    pub(crate) fn write_latency(&self) -> WriteLatency {
        WriteLatency { writes: self.ended.load(Ordering::Relaxed), micros: self.ended_micros.load(Ordering::Relaxed) }
    }

    fn has_capacity(&self) -> bool {
        self.proposals() < PROPOSALS_ADMITTED_MAX && self.bytes() < PROPOSED_BYTES_MAX
    }

    /// Wakes all waiters, so that they check their conditions again.
    pub fn look_again(&self) {
        self.capacity.notify_waiters();
    }

    /// Waits until there is capacity and `segments_behind` returns false, or until `over` returns true.
    pub async fn admitted(&self, segments_behind: impl Fn() -> bool, over: impl Fn() -> bool) {
        // The first check spares most requests the list of waiters, which all threads share.
        while !self.has_capacity() || segments_behind() {
            let mut capacity = pin!(self.capacity.notified());
            capacity.as_mut().enable();
            if over() {
                return;
            }
            match (self.has_capacity(), segments_behind()) {
                (true, false) => return,
                (false, _) => capacity.await,
                (true, true) => tokio::time::sleep(BEHIND_POLL).await,
            }
        }
    }

    /// Waits until nothing is in flight.
    pub async fn drained(&self) {
        loop {
            let mut capacity = pin!(self.capacity.notified());
            capacity.as_mut().enable();
            if self.proposals() == 0 {
                return;
            }
            capacity.await;
        }
    }
}

/// The result of a proposal.
#[derive(Debug)]
pub enum ProposalResult {
    /// Applied at this index.
    Applied(LogIndex, Outcome),
    /// Refused before it was appended. It will never be applied.
    Discarded,
    /// Another leader's entries replaced it here, or openraft stopped. It may still be applied.
    Unknown,
}

impl ProposalResult {
    /// Classifies the result of an openraft write.
    pub fn of(result: Option<WriteResult>) -> Self {
        match result {
            Some(Ok(written)) => Self::Applied(LogIndex(written.log_id.index()), written.data),
            Some(Err(ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_)))
            | Some(Err(ClientWriteError::ChangeMembershipError(_))) => Self::Discarded,
            // openraft documents the commit status as unknown. Another node that still holds the entry may win a later
            // election and commit it.
            Some(Err(ClientWriteError::LogEntryDiscarded(_))) | None => Self::Unknown,
        }
    }
}

/// A proposal's result, for the leader of the term in which it was proposed.
#[derive(Debug)]
pub struct Completion {
    /// The term in which it was proposed.
    pub term: Term,
    /// The proposal.
    pub ticket: Ticket,
    /// Its result.
    pub fate: ProposalResult,
}

/// Proposal results that the leader has not received yet, bounded by the proposals in flight. Any thread may add one,
/// even under the state machine's write lock, because the queue's lock is a leaf.
#[derive(Debug, Default)]
pub struct Completions {
    queue: Mutex<Vec<Completion>>,
    /// Wakes the sequencer's timer, for example for a result that no apply will deliver.
    pub stirred: Notify,
}

impl Completions {
    /// Queues a result.
    pub fn push(&self, completion: Completion) {
        let alone = !matches!(completion.fate, ProposalResult::Applied(..));
        self.queue.lock().push(completion);
        if alone {
            self.stirred.notify_one();
        }
    }

    /// Takes all results, in the order of their arrival.
    pub fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut *self.queue.lock())
    }
}

/// The count and total latency of finished writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteLatency {
    /// The number of writes.
    pub writes: u64,
    /// The sum of their latencies.
    pub micros: u64,
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[test]
    fn finished_proposals_are_counted_with_their_latency() {
        let in_flight = Arc::new(InFlight::default());
        let mut shares = [1, 1].map(|bytes| in_flight.enter(bytes).unwrap());
        assert_eq!(in_flight.write_latency(), WriteLatency::default());
        shares.iter_mut().for_each(|share| share.began -= Duration::from_millis(5));
        drop(shares);
        let latency = in_flight.write_latency();
        assert!(latency.writes == 2 && latency.micros >= 10_000, "{latency:?}");
    }

    #[tokio::test]
    async fn a_request_waiting_for_admission_is_released_when_leadership_is_lost() {
        let in_flight = Arc::new(InFlight::default());
        let share = in_flight.enter(PROPOSED_BYTES_MAX);
        let lost = Arc::new(AtomicBool::new(false));
        let waiting = tokio::spawn({
            let (in_flight, lost) = (in_flight.clone(), lost.clone());
            async move { in_flight.admitted(|| false, || lost.load(Ordering::Relaxed)).await }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(share.is_some() && !waiting.is_finished());
        lost.store(true, Ordering::Relaxed);
        in_flight.look_again();
        tokio::time::timeout(Duration::from_secs(10), waiting).await.expect("it is let in").unwrap();
    }
}
