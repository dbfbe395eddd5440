//! openraft's log storage on top of [`Wal`]. The WAL stores the bytes, and [`EntryCache`] caches the newest entries and
//! ids.
//!
//! - `append` makes entries readable, queues them and returns. The WAL's writer thread completes them, with one
//!   fdatasync per group.
//! - A vote uses the same queue, and is durable before `save_vote` returns. The committed id is written with the next
//!   group.
//! - `truncate_after` waits until the truncation is durable. Truncations are counted, so that the completion of a
//!   removed entry is not mistaken for that of its replacement.
//! - A write error is final. It is reported through [`Fatal`], and every later operation fails.
//!
//! Reads use the cache where possible, and otherwise the WAL, in chunks of about 4 MiB.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use openraft::errors::LeaderChanged;
use openraft::storage::{
    IOFlushed, LeaderBoundedStreamError, LeaderBoundedStreamResult, LogState, RaftLogReader, RaftLogStorage,
};
use openraft::type_config::alias::LeaderIdOf;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::entry_cache::EntryCache;
use super::executor::SoleMember;
use super::types::{self, LogId, RaftEntry, TypeConfig, Vote, index_and_term};
use crate::config::limits::LOG_READ_BYTES_MAX;
use crate::log::fatal::Fatal;
use crate::log::metrics::LogMetrics;
use crate::os::{Instant, spawn_blocking};
use crate::traces::{Moment, RequestTrace};
use crate::types::LogIndex;
use crate::wal::{Frame, Recovered, Wal, WalError};

/// One append to a follower has about this many bytes at most. A follower acknowledges whole appends, so larger ones
/// would hide its progress for seconds on a slow link.
const APPEND_BYTES_MAX: usize = 512 << 10;

/// The log store. Clones share their state, and each is also a log reader.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

struct Shared {
    wal: Wal,
    tail: Mutex<EntryCache>,
    /// The index after the last entry that is durable here. The writer thread raises it, and checkpoints wait for it.
    durable: watch::Sender<u64>,
    /// Bytes appended since the log was opened, for scheduling checkpoints.
    appended_bytes: AtomicU64,
    /// When the last vote was synced, and how long that took.
    vote_sync: Mutex<Option<(Instant, Duration)>>,
    sole_member: SoleMember,
    fatal: Fatal,
    meters: Arc<LogMetrics>,
}

/// The log's committed, purged and last ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The last committed id that was saved.
    pub committed: Option<LogId>,
    /// The last purged id.
    pub purged: Option<LogId>,
    /// The id of the last entry, or the purged id if the log is empty.
    pub last: Option<LogId>,
}

impl LogStore {
    /// Creates the store on an open WAL.
    ///
    /// # Errors
    /// If the recovered vote or one of the recovered ids cannot be decoded.
    pub fn new(
        wal: Wal,
        recovered: &Recovered,
        cache_bytes_max: usize,
        sole_member: SoleMember,
        fatal: Fatal,
        meters: Arc<LogMetrics>,
    ) -> Result<Self, io::Error> {
        let id = |what: &str, bytes: &Bytes| types::decode_log_id(bytes).ok_or_else(|| foreign(what));
        let purged = recovered.purged.as_ref().map(|(_, bytes)| id("purged id", bytes)).transpose()?;
        let committed = recovered.committed.as_ref().map(|bytes| id("committed id", bytes)).transpose()?;
        let vote = match &recovered.vote {
            Some(bytes) => Some(types::decode_vote(bytes).ok_or_else(|| foreign("vote"))?),
            None => None,
        };
        let last = recovered.last.map(|(index, term)| types::log_id(index, term));
        let last = last.filter(|last| purged.is_none_or(|purged| last.index() > purged.index()));
        let first = last.and(recovered.first);
        let mut tail = EntryCache::new(cache_bytes_max, first, last, purged);
        tail.vote = vote;
        tail.committed = committed;
        let (durable, _) = watch::channel(tail.stored().1);
        let shared = Shared {
            wal,
            tail: Mutex::new(tail),
            durable,
            appended_bytes: AtomicU64::new(0),
            vote_sync: Mutex::default(),
            sole_member,
            fatal,
            meters,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the flag that says whether this node is the only member.
    pub fn sole_member(&self) -> &SoleMember {
        &self.shared.sole_member
    }

    /// Returns the current committed, purged and last ids.
    pub fn stored(&self) -> Stored {
        let tail = self.shared.tail.lock();
        Stored { committed: tail.committed, purged: tail.purged, last: tail.last }
    }

    /// Returns the vote that is on disk.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.tail.lock().vote
    }

    /// Returns when this process last synced a vote, and how long that took.
    pub(crate) fn last_vote_sync(&self) -> Option<(Instant, Duration)> {
        *self.shared.vote_sync.lock()
    }

    /// Returns a receiver for the index after the last durable entry.
    pub fn durable(&self) -> watch::Receiver<u64> {
        self.shared.durable.subscribe()
    }

    /// Returns the bytes appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    /// Returns the underlying WAL.
    pub fn wal(&self) -> &Wal {
        &self.shared.wal
    }

    /// Reads the entries in `from..to` that the log holds, up to about `bytes_max` but at least one if there is one.
    /// Blocks on file I/O for entries that are not cached. Async callers use `read`.
    ///
    /// # Errors
    /// If an entry is missing or damaged.
    pub fn read_blocking(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        match self.read_cached(from, to, bytes_max) {
            Ok(entries) => Ok(entries),
            Err(range) => self.read_stored(range, bytes_max),
        }
    }

    /// Reads like `read_blocking`, but moves file I/O to the blocking pool.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        match self.read_cached(from, to, bytes_max) {
            Ok(entries) => Ok(entries),
            Err(range) => {
                let store = self.clone();
                let read = spawn_blocking(move || store.read_stored(range, bytes_max));
                read.await.map_err(io::Error::other)?
            }
        }
    }

    /// Reads from the cache. If the range starts before the cache, returns the part to read from disk as the error.
    fn read_cached(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<RaftEntry>, (u64, u64)> {
        let tail = self.shared.tail.lock();
        let (start, end) = tail.stored();
        let (from, to) = (from.max(start), to.min(end));
        if from >= to || from >= tail.first() {
            Ok(tail.read(from, to, bytes_max))
        } else {
            Err((from, to.min(tail.first())))
        }
    }

    fn read_stored(&self, (from, to): (u64, u64), bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        let frames = match self.shared.wal.read(LogIndex(from), LogIndex(to), bytes_max) {
            Ok(frames) => frames,
            // The entries were purged after the range was computed. Retry with the current bounds.
            Err(WalError::Missing(_)) if self.shared.tail.lock().stored().0 > from => {
                return self.read_blocking(from, to, bytes_max);
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        let decode = |frame: crate::wal::StoredFrame| {
            types::decode(frame.index, frame.term, frame.payload)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{:?}: {error}", frame.index)))
        };
        frames.into_iter().map(decode).collect()
    }

    /// Queues a WAL operation and waits until it is durable.
    async fn durably(&self, queue: impl FnOnce(&Wal, crate::wal::Done)) -> io::Result<()> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let fatal = self.shared.fatal.clone();
        let done = Box::new(move |result: Result<(), Arc<io::Error>>| {
            let _ = sender.send(result.map_err(|error| lost(&fatal, &error)));
        });
        queue(&self.shared.wal, done);
        receiver.await.map_err(|_| io::Error::other("the log is closed"))?
    }
}

/// Reports a write error as fatal, and returns a copy for openraft.
fn lost(fatal: &Fatal, error: &io::Error) -> io::Error {
    fatal.report(format!("the log cannot be written: {error}"));
    io::Error::new(error.kind(), error.to_string())
}

fn foreign(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the log's {what} cannot be decoded"))
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

/// Streams a range of entries. Besides the cache, at most one chunk is in memory.
fn pieces(store: LogStore, from: u64, to: u64) -> impl Stream<Item = io::Result<RaftEntry>> + Send {
    use futures_util::{StreamExt, TryStreamExt, stream};
    let piece = move |from: u64| {
        let store = store.clone();
        async move {
            let entries = store.read(from, to, LOG_READ_BYTES_MAX).await?;
            let Some(last) = entries.last() else { return Ok::<_, io::Error>(None) };
            let next = last.log_id.index() + 1;
            Ok(Some((stream::iter(entries.into_iter().map(Ok)), next)))
        }
    };
    stream::try_unfold(from, piece).try_flatten().boxed()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let (mut from, to) = bounds(&range);
        let mut all = Vec::new();
        loop {
            let piece = self.read(from, to, LOG_READ_BYTES_MAX).await?;
            let Some(last) = piece.last() else { return Ok(all) };
            from = last.log_id.index() + 1;
            all.extend(piece);
        }
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<RaftEntry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, to) = bounds(&range);
        // Apply reads through this call. Without other members, applied entries are not needed again. Evicting them
        // lets new entries reuse memory that is still in the CPU cache.
        if self.sole_member().get() {
            self.shared.tail.lock().evict_before(from);
        }
        pieces(self.clone(), from, to)
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderIdOf<TypeConfig>,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<TypeConfig>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        use futures_util::{StreamExt, stream};
        let (from, to) = bounds(&range);
        let store = self.clone();
        // Check the vote again after reading each entry: another leader's entries must not be sent as this leader's.
        let entries = pieces(self.clone(), from, to).map(Some).chain(stream::iter([None]));
        let checked = entries.scan(false, move |ended, entry| {
            let vote = store.shared.tail.lock().vote;
            let leads = vote.is_some_and(|vote| vote.leader_id == leader && vote.committed);
            let item = match entry {
                _ if *ended => None,
                _ if !leads => {
                    *ended = true;
                    Some(Some(Err(LeaderBoundedStreamError::LeaderChanged(LeaderChanged::new(leader, vote)))))
                }
                Some(entry) => Some(Some(entry.map_err(LeaderBoundedStreamError::IoError))),
                None => Some(None),
            };
            std::future::ready(item)
        });
        checked.filter_map(std::future::ready).boxed()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.tail.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        self.read(start, end, APPEND_BYTES_MAX).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let tail = self.shared.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (bytes, began) = (types::encode_vote(vote), Instant::now());
        self.durably(|wal, done| wal.save_vote(bytes, done)).await?;
        *self.shared.vote_sync.lock() = Some((Instant::now(), began.elapsed()));
        self.shared.tail.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(id) = committed else { return Ok(()) };
        self.shared.tail.lock().committed = Some(id);
        self.shared.wal.save_committed(types::encode_log_id(&id));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let queued = Instant::now();
        let (mut frames, mut trails) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        let cuts = {
            let mut tail = self.shared.tail.lock();
            for entry in entries {
                let payload = types::encode(&entry);
                let size = payload.iter().map(Bytes::len).sum::<usize>();
                let (index, term) = index_and_term(&entry.log_id);
                trails.extend(self.shared.meters.appending(&entry, queued));
                tail.push(entry, size, payload.len());
                frames.push(Frame { term, index, payload });
                bytes += size;
            }
            tail.cuts()
        };
        let Some(last) = frames.last().map(|frame| frame.index) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        self.shared.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.shared.meters.append_entries.record(frames.len() as f64);
        let shared = self.shared.clone();
        let done = Box::new(move |result: Result<(), Arc<io::Error>>| match result {
            Ok(()) => {
                // If a group ends with a truncation, this runs after it, because the writer completes the newest first.
                if shared.tail.lock().written(last, cuts) {
                    let end = last.0 + 1;
                    shared.durable.send_if_modified(|durable| end > std::mem::replace(durable, end.max(*durable)));
                }
                let durable = Instant::now();
                shared.meters.append_latency.record(durable - queued);
                trails.iter().for_each(|trail| trail.reached(Moment::Durable, durable));
                callback.io_completed(Ok(()));
            }
            Err(error) => callback.io_completed(Err(lost(&shared.fatal, &error))),
        });
        self.shared.wal.append(frames, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let end = {
            let mut tail = self.shared.tail.lock();
            tail.truncate_after(last_log_id);
            tail.stored().1
        };
        let last = last_log_id.map(|id| LogIndex(id.index()));
        self.durably(|wal, done| wal.truncate_after(last, done)).await?;
        // Earlier appends were synced before the truncation, and their completions are ignored.
        self.shared.durable.send_if_modified(|durable| std::mem::replace(durable, end) != end);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.shared.tail.lock().purge(log_id);
        let fatal = self.shared.fatal.clone();
        let shared = self.shared.clone();
        let done = Box::new(move |result: Result<(), Arc<io::Error>>| match result {
            Ok(()) => {
                // A purge can pass the last entry: a received checkpoint covers entries that this log never had.
                let end = log_id.index() + 1;
                shared.durable.send_if_modified(|durable| end > std::mem::replace(durable, end.max(*durable)));
            }
            Err(error) => {
                lost(&fatal, &error);
            }
        });
        self.shared.wal.purge(LogIndex(log_id.index()), types::encode_log_id(&log_id), done);
        Ok(())
    }
}

impl LogMetrics {
    /// Records the queue wait of an appended entry that this node proposed. Returns its request's trace, if any.
    pub fn appending(&self, entry: &RaftEntry, now: Instant) -> Option<Arc<RequestTrace>> {
        let openraft::EntryPayload::Normal(proposal) = &entry.payload else { return None };
        self.queue_wait.record(now.saturating_duration_since(proposal.proposed()?));
        let trail = proposal.trail()?;
        trail.reached(Moment::Appended, now);
        Some(Arc::clone(trail))
    }
}
