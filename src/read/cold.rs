//! Reads of segments that are only in the object store.
//!
//! A fetch never waits for a download while it holds a pin or memory. It starts a task for the partition and offset,
//! and goes on with its other partitions. The task outlives the fetch, keeps the batches, and wakes whoever waits. The
//! next fetch of that offset takes them, so a store that is slower than a fetch's wait still delivers.
//! `turns.rs` chooses the partitions whose tasks start.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::FetchPartition;
use super::turns::{Found, READS_OF_FETCH_MAX, Room, Turns};
use super::waiters::Waiters;
use crate::segments::{ReadBatches, SegmentError, Segments, Span};
use crate::types::record_batch::LENGTH_PREFIX_BYTES;
use crate::types::{Offset, RecordBatch, TopicPartition};

/// The reads that may run or wait to be taken. With [`READ_BYTES_MAX`], this bounds their memory.
const READS_MAX: usize = 2 * READS_OF_FETCH_MAX;
/// The size of one read, unless a single batch is larger.
const READ_BYTES_MAX: usize = 4 << 20;
/// The offsets that may be wanted at once. Further ones get no records until there is room.
const WANTED_MAX: usize = 1 << 16;
/// After this long without records, a fetch gets an error instead of an empty response.
const FAILS_AFTER: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 30 });
/// An offset that no fetch has asked for in this time is given up. It is the default `max.poll.interval.ms`.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// How long batches wait to be taken while other reads wait for their place.
const KEPT_UNDER_LOAD: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 500 });

type Key = (TopicPartition, Offset);

/// An offset that fetches ask for.
#[derive(Debug)]
struct Wanted {
    since: Instant,
    asked: Instant,
    batches: Option<Bytes>,
    /// Why the last attempt failed.
    error: Option<String>,
    taken: Arc<Notify>,
}

/// The running and finished reads from the store.
#[derive(Debug)]
pub(super) struct ColdReads {
    segments: Segments,
    waiters: Arc<Waiters>,
    /// Each has one task. The fetch that takes the batches removes the entry, and otherwise the task does.
    wanted: Mutex<HashMap<Key, Wanted>>,
    places: Semaphore,
    /// The tasks that wait for a place.
    queued: AtomicUsize,
}

impl ColdReads {
    pub(super) fn new(segments: Segments, waiters: Arc<Waiters>) -> Arc<Self> {
        let (wanted, queued) = (Mutex::default(), AtomicUsize::new(0));
        Arc::new(Self { segments, waiters, wanted, places: Semaphore::new(READS_MAX), queued })
    }

    /// Returns the batches at an evicted offset if they have arrived, and the offset after them. Adds the state of the
    /// read to `found`, for [`ColdReads::start`].
    ///
    /// # Errors
    /// If the offset has been wanted for too long.
    pub(super) fn take(
        &self,
        of: FetchPartition,
        span: Span,
        found: &mut Vec<(FetchPartition, Found)>,
    ) -> Result<(ReadBatches, i64), SegmentError> {
        let (key, now) = ((of.partition, of.from), Instant::now());
        let mut all = self.wanted.lock();
        let Some(wanted) = all.get_mut(&key) else {
            found.push((of, Found::NotStarted));
            return Ok((ReadBatches::default(), span.from));
        };
        wanted.asked = now;
        let Some(batches) = &wanted.batches else {
            found.push((of, if wanted.error.is_some() { Found::Failing } else { Found::Running }));
            if now - wanted.since < FAILS_AFTER {
                return Ok((ReadBatches::default(), span.from));
            }
            let source = io::Error::other(wanted.error.as_deref().unwrap_or("the object store is too slow"));
            return Err(SegmentError::Io { path: self.segments.dir().to_owned(), source });
        };
        let (read, next) = fitting(batches, span);
        if read.bytes == 0 {
            found.push((of, Found::Ready(batches.len())));
            return Ok((read, next));
        }
        wanted.taken.notify_one();
        all.remove(&key);
        drop(all);
        let goes_on = self.segments.is_evicted(of.partition, next);
        found.push((of, if goes_on { Found::Taken(read.bytes) } else { Found::Finished }));
        // The next read then runs while the client works. It must not take a place that a waiting fetch needs.
        if goes_on && self.places.available_permits() >= READS_OF_FETCH_MAX {
            found.push((FetchPartition { from: Offset(next), ..of }, Found::NotStarted));
        }
        Ok((read, next))
    }

    /// Starts the reads for which a fetch of `bytes_max` and the cache have room.
    pub(super) fn start(self: &Arc<Self>, found: &[(FetchPartition, Found)], bytes_max: usize, turns: &Mutex<Turns>) {
        if found.is_empty() {
            return;
        }
        let ((cache, block), now) = (self.segments.cache_sizes(), Instant::now());
        let chosen = turns.lock().choose(found, Room { response: bytes_max, cache, block }, now);
        let mut all = self.wanted.lock();
        for (of, ahead_bytes) in chosen {
            let key = (of.partition, of.from);
            if all.len() < WANTED_MAX && !all.contains_key(&key) {
                let (taken, bytes_max) = (Arc::new(Notify::new()), of.bytes_max.min(bytes_max).min(READ_BYTES_MAX));
                all.insert(key, Wanted { since: now, asked: now, batches: None, error: None, taken: taken.clone() });
                tokio::spawn(self.clone().run(key, bytes_max, ahead_bytes, taken));
            }
        }
    }

    /// Reads until it succeeds or no fetch asks any more, and then keeps its place until the batches are taken.
    async fn run(self: Arc<Self>, key: Key, bytes_max: usize, ahead_bytes: u64, taken: Arc<Notify>) {
        let is_own = |wanted: &Wanted| Arc::ptr_eq(&wanted.taken, &taken);
        let unasked_for = || self.wanted.lock().get(&key).filter(|it| is_own(it)).map(|it| it.asked.elapsed());
        loop {
            self.queued.fetch_add(1, Ordering::Relaxed);
            let place = self.places.acquire().await;
            self.queued.fetch_sub(1, Ordering::Relaxed);
            if unasked_for().is_none_or(|time| time >= FAILS_AFTER) {
                break;
            }
            let error = match self.read(key, bytes_max, ahead_bytes).await {
                Ok(batches) if !batches.is_empty() => {
                    self.update(key, |wanted| wanted.batches = Some(batches));
                    self.waiters.wake(&[key.0]);
                    while tokio::time::timeout(KEPT_UNDER_LOAD, taken.notified()).await.is_err()
                        && self.queued.load(Ordering::Relaxed) == 0
                        && unasked_for().is_some_and(|time| time < FORGOTTEN_AFTER)
                    {}
                    break;
                }
                // The log start has moved or the topic is gone, which the next fetch sees for itself.
                Ok(_) | Err(SegmentError::OffsetOutOfRange | SegmentError::UnknownPartition) => break,
                Err(SegmentError::Io { source, .. }) => source.to_string(),
                Err(error @ SegmentError::Damaged { .. }) => error.to_string(),
            };
            drop(place);
            self.update(key, |wanted| wanted.error = Some(error));
            tokio::time::sleep(RETRY_AFTER).await;
        }
        let mut all = self.wanted.lock();
        if all.get(&key).is_some_and(is_own) {
            all.remove(&key);
        }
    }

    fn update(&self, key: Key, change: impl FnOnce(&mut Wanted)) {
        if let Some(wanted) = self.wanted.lock().get_mut(&key) {
            change(wanted);
        }
    }

    async fn read(&self, (of, from): Key, bytes_max: usize, ahead_bytes: u64) -> Result<Bytes, SegmentError> {
        let segments = self.segments.clone();
        let failed = |source| SegmentError::Io { path: self.segments.dir().to_owned(), source };
        let read = tokio::task::spawn_blocking(move || {
            segments.read_archived(of, from, bytes_max, ahead_bytes).map(|read| match &read.pieces[..] {
                [super::ReadPiece::Memory(bytes)] => Ok(bytes.clone()),
                _ => read.concat(),
            })
        });
        read.await.map_err(|error| failed(io::Error::other(error)))??.map_err(failed)
    }
}

/// Returns the first batches that fit the span, and the offset after them. They count as cut, so that the fetch
/// responds with them at once.
fn fitting(batches: &Bytes, span: Span) -> (ReadBatches, i64) {
    let (mut read, mut next) = (ReadBatches { cut: true, ..ReadBatches::default() }, span.from);
    while let Some(&[.., a, b, c, d]) = batches.get(read.bytes..read.bytes + LENGTH_PREFIX_BYTES) {
        let end = read.bytes + LENGTH_PREFIX_BYTES + u32::from_be_bytes([a, b, c, d]) as usize;
        let batch = RecordBatch::stored(batches.slice(read.bytes..end));
        if batch.base_offset() >= span.until || end > span.bytes_max && !(span.at_least_one && read.bytes == 0) {
            break;
        }
        (read.bytes, read.records) = (end, read.records + u64::from(batch.record_count().unsigned_abs()));
        next = batch.base_offset() + i64::from(batch.offset_count());
    }
    read.pieces.extend((read.bytes > 0).then(|| batches.slice(..read.bytes).into()));
    (read, next)
}
