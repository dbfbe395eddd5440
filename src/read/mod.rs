//! Serves fetches from the partition logs: applies the byte limits and waits for data.
//!
//! All partitions of a response are read at one visible index, the Raft log index up to which readers can see entries.

mod cold;
mod memory;
mod partition;
mod plan;
pub mod sessions;
#[cfg(test)]
mod tests;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use cold::ColdReads;
use memory::Memory;
pub use memory::Share;
use partition::View;
pub(crate) use partition::{Isolation, PartitionRead};
use plan::{Gathered, ReadParams, gather};
use sessions::Sessions;
use waiters::Waiters;

use crate::config::limits::ANSWERS_BYTES_MAX;
use crate::segments::Segments;
pub use crate::segments::{Bounds, FileRange, ReadBatches, ReadPiece, SegmentError};
pub(crate) use crate::segments::{Span, Stable};
use crate::types::{LogIndex, Offset, TopicPartition};

/// A fetch, without Kafka structs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// Partitions in the order of the request.
    pub partitions: Vec<FetchPartition>,
    /// Longest wait.
    pub wait_max: Duration,
    /// The fetch waits until this many bytes are available.
    pub bytes_min: usize,
    /// The byte limit of the whole response. The first batch is returned whatever its size.
    pub bytes_max: usize,
    /// The client may have read more than this node has applied, so an offset past the end waits instead of failing.
    pub may_be_ahead: bool,
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition to read.
    pub partition: TopicPartition,
    /// The offset to read from.
    pub from: Offset,
    /// The byte limit for this partition.
    pub bytes_max: usize,
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub struct Fetched {
    /// The partition that was read.
    pub partition: TopicPartition,
    /// Bounds at the visible index; None if the partition is unknown.
    pub bounds: Option<Bounds>,
    /// The batches, or why there are none.
    pub result: Result<ReadBatches, SegmentError>,
}

/// The result of a fetch.
#[derive(Debug)]
pub struct Answered {
    /// The partitions, in request order.
    pub fetched: Vec<Fetched>,
    /// The share of the response memory. Keep it for as long as the batches are held.
    pub share: Option<Share>,
    /// How long it waited for data to arrive.
    pub waited: Duration,
}

impl std::ops::Deref for Answered {
    type Target = [Fetched];

    fn deref(&self) -> &[Fetched] {
        &self.fetched
    }
}

/// The same as [`Answered`], with each partition's transactions.
#[derive(Debug)]
pub(crate) struct Reads {
    pub fetched: Vec<PartitionRead>,
    pub share: Option<Share>,
    pub waited: Duration,
}

/// Serves fetches, and wakes those that wait for data.
#[derive(Clone, Debug)]
pub struct Reader {
    segments: Segments,
    waiters: Arc<Waiters>,
    cold: Arc<ColdReads>,
    memory: Arc<Memory>,
    sessions: Arc<Sessions>,
}

impl Reader {
    /// Creates a reader over the partition logs that keeps at most `sessions_max` fetch sessions.
    pub fn new(segments: Segments, sessions_max: usize) -> Self {
        let waiters = Arc::<Waiters>::default();
        Self {
            cold: ColdReads::new(segments.clone(), waiters.clone()),
            segments,
            waiters,
            memory: Memory::new(ANSWERS_BYTES_MAX),
            sessions: Arc::new(Sessions::new(sessions_max)),
        }
    }

    /// Limits the memory of all fetch responses, to at most the default.
    pub(crate) fn limit_responses(&self, bytes: usize) {
        self.memory.max.store(bytes.min(ANSWERS_BYTES_MAX), std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the fetch sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Returns the partition logs, for ListOffsets and DescribeLogDirs.
    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    /// Runs a fetch. Returns when `bytes_min` bytes are available, a byte limit is hit, a partition has an error, or
    /// `wait_max` has passed.
    ///
    /// All partitions are read at one visible index. A waiting fetch holds only its registration, and no records.
    /// In a topic with send order, the result includes markers and the records of open and aborted transactions.
    pub async fn fetch(&self, fetch: Fetch) -> Answered {
        let Reads { fetched, share, waited } = self.fetch_at(fetch, Isolation::ReadUncommitted).await;
        Answered { fetched: fetched.into_iter().map(|read| read.fetched).collect(), share, waited }
    }

    /// Runs a fetch at an isolation level. An offset between the last stable offset and the high watermark waits.
    pub(crate) async fn fetch_at(&self, fetch: Fetch, isolation: Isolation) -> Reads {
        let deadline = Instant::now() + fetch.wait_max;
        let mut waited = Duration::ZERO;
        let fetch = Arc::new(fetch);
        let mut gathered = self.read_once(&fetch, isolation).await;
        if gathered.satisfies(&fetch) || fetch.wait_max.is_zero() {
            return gathered.answered(waited);
        }
        let mut partitions: Vec<_> = fetch.partitions.iter().map(|of| of.partition).collect();
        // A client may name a partition any number of times.
        partitions.sort_unstable();
        partitions.dedup();
        let Some(waiting) = self.waiters.register(partitions) else {
            drop(gathered);
            tokio::time::sleep_until(deadline).await;
            return self.read_once(&fetch, isolation).await.answered(fetch.wait_max);
        };
        loop {
            gathered = self.read_once(&fetch, isolation).await;
            if gathered.satisfies(&fetch) || Instant::now() >= deadline {
                return gathered.answered(waited);
            }
            // Drop any records and read them again later. Holding them would take memory from other fetches.
            let nothing = (gathered.bytes == 0).then_some(gathered);
            let began = Instant::now();
            let woken = tokio::time::timeout_at(deadline, waiting.woken()).await;
            waited += began.elapsed();
            if let (Err(_), Some(nothing)) = (woken, nothing) {
                return nothing.answered(waited);
            }
        }
    }

    /// Returns the bounds of these partitions at one visible index, and checks the offsets. Reads no records.
    pub fn look_up(&self, partitions: &[FetchPartition]) -> Vec<Fetched> {
        self.look_up_stable(partitions).into_iter().map(|read| read.fetched).collect()
    }

    /// Does the same, with the last stable offsets.
    pub(crate) fn look_up_stable(&self, partitions: &[FetchPartition]) -> Vec<PartitionRead> {
        let view = View { visible: self.visible(), isolation: Isolation::ReadUncommitted, may_be_ahead: false };
        let bounds_of = |of: &FetchPartition| {
            let params = ReadParams { of: *of, bytes_max: 0, at_least_one: false };
            let found = view.read(&self.segments, params, |_, span| Some(Ok((ReadBatches::default(), span.from))));
            let mut found = found.expect("nothing is read");
            if found.bounds.is_some_and(|bounds| !(bounds.log_start_offset..=bounds.high_watermark).contains(&of.from))
            {
                found.fetched.result = Err(SegmentError::OffsetOutOfRange);
            }
            found
        };
        partitions.iter().map(bounds_of).collect()
    }

    /// Reads all partitions once, at one visible index: from memory if possible, otherwise on a blocking thread.
    async fn read_once(&self, fetch: &Arc<Fetch>, isolation: Isolation) -> Gathered {
        let pin = self.segments.pin();
        let view = View { visible: pin.visible(), isolation, may_be_ahead: fetch.may_be_ahead };
        let share = self.memory.take(fetch.bytes_at_most());
        let bytes_max = share.bytes();
        let in_memory = gather(fetch, bytes_max, |params| {
            view.read(&self.segments, params, |visible, span| {
                self.segments.read_tail(params.of.partition, visible, span).transpose()
            })
        });
        if let Some(gathered) = in_memory {
            return gathered.holding(share);
        }
        let (segments, cold, of) = (self.segments.clone(), self.cold.clone(), fetch.clone());
        let read = tokio::task::spawn_blocking(move || {
            let _pin = pin;
            let gathered = gather(&of, bytes_max, |params| {
                view.read(&segments, params, |visible, span| {
                    let local = segments.read_local(params.of.partition, visible, span);
                    Some(local.transpose().unwrap_or_else(|| cold.take(params.of, span)))
                })
            });
            gathered.expect("a read that may use files always has an answer").holding(share)
        });
        read.await.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, so the result is not used.
            Err(_) => Gathered { failed: true, ..Gathered::default() },
        })
    }

    /// Wakes the fetches that wait on these partitions. Called once for each run of applied entries, with the distinct
    /// partitions that got new batches.
    pub fn wake(&self, partitions: &[TopicPartition]) {
        self.waiters.wake(partitions);
    }

    /// Returns the log index that a request should read at.
    pub fn visible(&self) -> Option<LogIndex> {
        self.segments.visible()
    }
}
