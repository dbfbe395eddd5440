//! Serves fetches from the partition logs: applies the byte limits and waits for data.
//!
//! All partitions of a response are read at one visible index, the Raft log index up to which readers can see entries.
//! A partition that was read to its end is not read again until it changes, within a fetch or within a session.
//!
//! Begin reading at `Reader::fetch_watching`, which reads, waits, and reads again. `waiters.rs` wakes it.

mod cold;
pub(crate) mod committed;
mod memory;
pub(crate) mod offsets_topic;
mod partition;
mod plan;
pub mod sessions;
pub(crate) mod spans;
#[cfg(test)]
mod tests;
mod turns;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use cold::ColdReads;
use memory::Memory;
pub use memory::Share;
use partition::{End, View};
pub(crate) use partition::{Isolation, PartitionRead};
use plan::{Gathered, Pass, ReadParams};
use sessions::{Sessions, Watched};
use turns::Turns;
use waiters::Waiters;

use crate::config::limits::ANSWERS_BYTES_MAX;
pub use crate::segments::{Bounds, FileRange, ReadBatches, ReadPiece, SegmentError};
use crate::segments::{Pin, Segments};
pub(crate) use crate::segments::{Span, Stable};
use crate::state::offsets_topic::PARTITION as OFFSETS;
use crate::state::offsets_topic::view::OffsetsView;
use crate::types::{LogIndex, Offset, TopicPartition};

/// Up to this many partitions, reading them twice costs less than registering a fetch that need not wait.
const READ_FIRST_PARTITIONS_MAX: usize = 4;

/// While this many fetches read files, a further one copies from memory whatever is there, also a backlog. Each read
/// of a file takes a thread, and the allocator gives each thread megabytes of its own.
const FILE_READS_MAX: usize = 8;

/// Returns `__consumer_offsets` as it is now. Only a fetch that names it calls this.
pub(crate) type Offsets<'a> = &'a (dyn Fn() -> Option<OffsetsView> + Sync);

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

/// The result of a fetch, without each partition's transactions.
#[cfg(test)]
#[derive(Debug)]
pub struct Answered {
    /// The partitions, in request order.
    pub fetched: Vec<Fetched>,
    /// The share of the response memory. Keep it for as long as the batches are held.
    _share: Option<Share>,
    /// How long it waited for data to arrive.
    pub waited: Duration,
}

#[cfg(test)]
impl std::ops::Deref for Answered {
    type Target = [Fetched];

    fn deref(&self) -> &[Fetched] {
        &self.fetched
    }
}

/// The result of a fetch.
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
    /// Each connection has its own.
    turns: Arc<Mutex<Turns>>,
    memory: Arc<Memory>,
    /// A fetch that needs a file never waits for a permit, so that a slow read delays no other.
    file_reads: Arc<Semaphore>,
    sessions: Arc<Sessions>,
}

impl Reader {
    /// Creates a reader over the partition logs that keeps at most `sessions_max` fetch sessions.
    pub fn new(segments: Segments, sessions_max: usize) -> Self {
        let waiters = Arc::<Waiters>::default();
        Self {
            cold: ColdReads::new(segments.clone(), waiters.clone()),
            turns: Arc::default(),
            segments,
            waiters,
            memory: Memory::new(ANSWERS_BYTES_MAX),
            file_reads: Arc::new(Semaphore::new(FILE_READS_MAX)),
            sessions: Arc::new(Sessions::new(sessions_max)),
        }
    }

    /// Returns a reader whose cold reads do not take turns with this one's.
    pub(crate) fn for_connection(&self) -> Self {
        Self { turns: Arc::default(), ..self.clone() }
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

    /// Runs a fetch without the results about transactions.
    #[cfg(test)]
    pub async fn fetch(&self, fetch: Fetch) -> Answered {
        let Reads { fetched, share, waited } = self.fetch_at(fetch, Isolation::ReadUncommitted).await;
        Answered { fetched: fetched.into_iter().map(|read| read.fetched).collect(), _share: share, waited }
    }

    /// Runs a fetch. Returns when `bytes_min` bytes are available, a byte limit is hit, a partition has an error, or
    /// `wait_max` has passed.
    ///
    /// All partitions are read at one visible index. A waiting fetch holds only its registration, and no records.
    /// In a topic with send order, the result includes markers and the records of open and aborted transactions.
    /// An offset between the last stable offset and the high watermark waits.
    pub(crate) async fn fetch_at(&self, fetch: Fetch, isolation: Isolation) -> Reads {
        self.fetch_watching(fetch, isolation, &mut Watched::default(), &|| None).await
    }

    /// Runs a fetch of a session. An idle partition that changes meanwhile is appended to the result.
    pub(crate) async fn fetch_watching(
        &self,
        fetch: Fetch,
        isolation: Isolation,
        watched: &mut Watched,
        offsets: Offsets<'_>,
    ) -> Reads {
        let deadline = Instant::now() + fetch.wait_max;
        let (mut waited, mut may_wait) = (Duration::ZERO, !fetch.wait_max.is_zero());
        may_wait &= !fetch.partitions.is_empty() || watched.has_idle();
        let mut pass = Arc::new(Pass { fetch, ends: Vec::new() });
        // A reader with a backlog needs no registration.
        if !watched.is_kept() && (!may_wait || pass.fetch.partitions.len() <= READ_FIRST_PARTITIONS_MAX) {
            let gathered = self.read_once(&pass, isolation, offsets, self.segments.pin()).await;
            if !may_wait || gathered.satisfies(&pass.fetch) {
                return gathered.answered(waited);
            }
        }
        let watch = watched.watch(&self.waiters);
        watch.add(pass.fetch.partitions.iter().map(|of| of.partition));
        loop {
            let Pass { fetch, ends } = Arc::make_mut(&mut pass);
            let Some((pin, changed)) = watched.pin(&watch, &self.segments, &mut fetch.partitions) else {
                watch.wake_next();
                return self.read_once(&pass, isolation, offsets, self.segments.pin()).await.answered(waited);
            };
            for (end, of) in ends.iter_mut().zip(&fetch.partitions) {
                end.take_if(|_| changed.binary_search(&of.partition).is_ok());
            }
            let gathered = self.read_once(&pass, isolation, offsets, pin).await;
            let began = Instant::now();
            if !may_wait || began >= deadline || gathered.satisfies(&pass.fetch) {
                return gathered.answered(waited);
            }
            // Drop any records and read them again later. Holding them would take memory from other fetches.
            Arc::make_mut(&mut pass).ends = gathered.fetched.iter().map(End::of).collect();
            drop((gathered, changed));
            may_wait = tokio::time::timeout_at(deadline, watch.woken()).await.is_ok();
            waited += began.elapsed();
        }
    }

    /// Returns the bounds and last stable offsets of these partitions at one visible index, and checks the offsets.
    /// Reads no records.
    pub(crate) fn look_up(&self, partitions: &[FetchPartition]) -> Vec<PartitionRead> {
        let view = View { visible: self.visible(), isolation: Isolation::ReadUncommitted, may_be_ahead: false };
        let bounds_of = |of: &FetchPartition| {
            let params = ReadParams { of: *of, bytes_max: 0, at_least_one: false };
            let found = view.read(&self.segments, params, |_, span| Some(Ok((ReadBatches::default(), span.from))));
            // Without a watch, the partition must not become idle.
            let mut found = PartitionRead { is_at_end: false, ..found.expect("nothing is read") };
            if found.bounds.is_some_and(|bounds| !(bounds.log_start_offset..=bounds.high_watermark).contains(&of.from))
            {
                found.fetched.result = Err(SegmentError::OffsetOutOfRange);
            }
            found
        };
        partitions.iter().map(bounds_of).collect()
    }

    /// Reads once, at the pinned index: from memory if possible, otherwise on a blocking thread.
    async fn read_once(&self, pass: &Arc<Pass>, isolation: Isolation, offsets: Offsets<'_>, pin: Pin) -> Gathered {
        let fetch = &pass.fetch;
        let view = View { visible: pin.visible(), isolation, may_be_ahead: fetch.may_be_ahead };
        let share = self.memory.take(fetch.bytes_at_most());
        let bytes_max = share.bytes();
        let offsets = fetch.partitions.iter().find(|of| of.partition == OFFSETS).and_then(|_| offsets().map(Box::new));
        let in_memory = pass.gather(bytes_max, |params| {
            if params.of.partition == OFFSETS {
                return offsets_topic::read(offsets.as_deref(), params, view.may_be_ahead, false);
            }
            view.read(&self.segments, params, |visible, span| match self.file_reads.available_permits() {
                0 => self.segments.read_tail(params.of.partition, visible, span).transpose(),
                _ => self.segments.read_to_send(params.of.partition, visible, span, false).transpose(),
            })
        });
        if let Some(gathered) = in_memory {
            return gathered.holding(share);
        }
        let (Self { segments, cold, turns, .. }, pass) = (self.clone(), pass.clone());
        let permit = self.file_reads.clone().try_acquire_owned().ok();
        let read = tokio::task::spawn_blocking(move || {
            let (_pin, _permit, mut evicted) = (pin, permit, Vec::new());
            let gathered = pass.gather(bytes_max, |params| {
                if params.of.partition == OFFSETS {
                    return offsets_topic::read(offsets.as_deref(), params, view.may_be_ahead, true);
                }
                view.read(&segments, params, |visible, span| {
                    let local = segments.read_to_send(params.of.partition, visible, span, true);
                    Some(local.transpose().unwrap_or_else(|| cold.take(params.of, span, &mut evicted)))
                })
            });
            cold.start(&evicted, pass.fetch.bytes_max, &turns);
            gathered.expect("a read that may use files always has an answer").holding(share)
        });
        read.await.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, so the result is not used.
            Err(_) => Gathered { failed: true, ..Gathered::default() },
        })
    }

    /// Wakes the fetches that wait on these partitions. Called once for each run of applied entries, with the distinct
    /// partitions that got new batches or new bounds.
    pub fn wake(&self, partitions: &[TopicPartition]) {
        self.waiters.wake(partitions);
    }

    /// Returns the log index that a request should read at.
    pub fn visible(&self) -> Option<LogIndex> {
        self.segments.visible()
    }
}
