//! One partition: its recent batches in memory (the tail) and the list of its segments.
//!
//! The tail holds batches in offset order, each with the log index of its entry. Everything before it is in the files.
//! A batch is evicted only after it is written, and only if no reader has pinned an earlier index. So the tail always
//! gives the high watermark at a visible index: it is the end of the last batch at or below that index, or else the
//! start of the tail. The commit of a large transaction is one item that refers to its batches (`staged.rs`).
//!
//! The locks `tail` and `files` are never held together or during I/O. Under `tail`, apply pushes, the writer evicts,
//! and readers clone references. Under `files`, the writer publishes what it has written, and readers copy a segment's
//! metadata.

pub(super) mod aborted;
mod archived;
pub(super) mod patched;
pub(super) mod pending;
pub(super) mod scans;
pub(super) mod staged_run;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::format::segment::{Measure, Segment};
use super::{Bounds, ReadBatches, Span};
use crate::config::limits::SEGMENT_BATCH_OVERHEAD_BYTES;
use crate::types::record_batch::PATCHED_BYTES;
use crate::types::{LogIndex, Offset, PartitionFacts, RecordBatch, TopicPartition};
use aborted::TailTransactions;
pub(super) use archived::Archived;
pub(crate) use archived::Evictable;
use patched::patched;
use pending::Pending;
use staged_run::{StagedRun, is_hidden};

/// A consumer that keeps up reads one of the last few batches, so this many are scanned before a binary search. They
/// are in the CPU cache, and the batches that the search visits are not.
const NEAR_THE_END_BATCHES: usize = 32;

/// A *backlog* is at least this many bytes, in at least this many batches. Sending it from its file costs half as much
/// as collecting it in memory. Less would not pay for the switch to a thread that may block.
const BACKLOG: (usize, usize) = if cfg!(test) { (2_000, 16) } else { (256 << 10, 64) };

/// A batch with its assigned offsets.
#[derive(Clone, Debug)]
pub(super) struct TailBatch {
    /// The index of its Raft entry.
    pub index: LogIndex,
    /// Offset of its first record.
    pub base: i64,
    /// Offset after its last record.
    pub next: i64,
    /// Leader epoch to patch in.
    pub epoch: i32,
    /// The time of its entry.
    pub entry_ms: i64,
    /// The batch without its base offset and leader epoch filled in.
    pub records: RecordBatch,
    /// Where it starts in the stored entry, if it is large enough to be written only once (`linked`).
    pub offset_in_entry: Option<NonZeroU32>,
}

impl TailBatch {
    /// Returns its size in memory, which counts against the limits for unwritten and for cached bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.records.size_bytes() + SEGMENT_BATCH_OVERHEAD_BYTES
    }

    /// Returns the properties that determine rolling and indexing.
    pub(super) fn measure(&self) -> Measure {
        Measure {
            size_bytes: self.records.size_bytes() as u64,
            last: self.next - 1,
            max_timestamp: self.records.max_timestamp(),
            entry_ms: self.entry_ms,
        }
    }

    /// Returns the first 16 bytes of the batch, with the base offset and leader epoch filled in.
    pub(super) fn prefix(&self) -> [u8; PATCHED_BYTES] {
        self.records.patched_prefix(self.base, self.epoch)
    }
}

/// An element of a tail.
#[derive(Clone, Debug)]
pub(super) enum TailItem {
    /// A batch in memory.
    Batch(TailBatch),
    /// Batches on disk, in a hidden partition or already copied from it.
    Staged(Arc<StagedRun>),
}

impl TailItem {
    fn index(&self) -> LogIndex {
        match self {
            Self::Batch(batch) => batch.index,
            Self::Staged(run) => run.index,
        }
    }

    fn base(&self) -> i64 {
        match self {
            Self::Batch(batch) => batch.base,
            Self::Staged(run) => run.base,
        }
    }

    fn next(&self) -> i64 {
        match self {
            Self::Batch(batch) => batch.next,
            Self::Staged(run) => run.next,
        }
    }

    /// Returns its size for the memory limits. A run's records are on disk, so they are not counted.
    pub(super) fn memory_bytes(&self) -> usize {
        self.as_batch().map_or(SEGMENT_BATCH_OVERHEAD_BYTES, TailBatch::memory_bytes)
    }

    pub(super) fn as_batch(&self) -> Option<&TailBatch> {
        match self {
            Self::Batch(batch) => Some(batch),
            Self::Staged(_) => None,
        }
    }
}

/// The result of reading from the tail.
#[derive(Debug)]
pub(super) enum TailRead {
    /// The batches, possibly none, and the offset after them.
    Found(ReadBatches, i64),
    /// The offset is in the partition's files. Read them up to the given offset.
    InFiles(i64),
    /// The offset is in the part of this run that is not copied yet.
    Staged(Arc<StagedRun>),
    /// Before the log's start or beyond the high watermark.
    OutOfRange,
}

/// Recent batches.
#[derive(Debug)]
pub(super) struct Tail {
    /// The log start offset.
    log_start: i64,
    /// Earlier log start offsets for pinned readers, ascending. A reader below the index sees the offset next to it.
    earlier_starts: Vec<(LogIndex, i64)>,
    /// Offset after the last batch.
    end: i64,
    /// The unwritten batches and the newest written ones, in offset order and without gaps.
    batches: VecDeque<TailItem>,
    /// How many of those are staged runs.
    staged_runs: usize,
    pub transactions: TailTransactions,
}

impl Tail {
    /// Creates an empty tail for a log whose files end at offset `end`.
    pub(super) fn new(log_start: i64, end: i64) -> Self {
        let transactions = TailTransactions::default();
        Self { log_start, earlier_starts: Vec::new(), end, batches: VecDeque::new(), staged_runs: 0, transactions }
    }

    /// Sets where the oldest open transaction begins, as of the items that are pushed next.
    pub(super) fn set_open_from(&mut self, open_from: Option<Offset>) {
        self.transactions.set_open_from(self.end, open_from.map(|offset| offset.0));
    }

    /// Appends an item.
    ///
    /// # Panics
    /// If the item does not start at the end of the log. The replicated state and the segments then disagree.
    pub(super) fn push(&mut self, item: TailItem) {
        assert_eq!(item.base(), self.end, "a batch begins where its partition ends");
        assert!(item.next() > item.base(), "a batch holds at least one record");
        self.end = item.next();
        self.staged_runs += usize::from(item.as_batch().is_none());
        self.batches.push_back(item);
    }

    pub(super) fn has_staged_run(&self) -> bool {
        self.staged_runs > 0
    }

    /// Returns the first offset that is in memory.
    pub(super) fn begin(&self) -> i64 {
        self.batches.front().map_or(self.end, TailItem::base)
    }

    fn high_watermark(&self, visible: LogIndex) -> i64 {
        // This is nearly always true. Every fetch calls this several times per partition, and each step of a binary
        // search would miss the CPU cache.
        if self.batches.back().is_none_or(|last| last.index() <= visible) {
            return self.end;
        }
        match self.batches.partition_point(|item| item.index() <= visible) {
            0 => self.begin(),
            count => self.batches[count - 1].next(),
        }
    }

    /// Returns how many items are entirely before `offset`.
    fn count_before(&self, offset: i64) -> usize {
        let is_before = |item: &TailItem| item.next() <= offset;
        match self.batches.iter().rev().take(NEAR_THE_END_BATCHES).position(is_before) {
            Some(behind) => self.batches.len() - behind,
            None => self.batches.partition_point(is_before),
        }
    }

    /// Returns the batch with this base offset, if it is in memory.
    pub(super) fn batch_at(&self, base: i64) -> Option<RecordBatch> {
        if base < self.begin() {
            return None;
        }
        let batch = self.batches.get(self.count_before(base))?.as_batch()?;
        (batch.base == base).then(|| batch.records.clone())
    }

    /// Returns the log start offset and the high watermark at `visible`.
    pub(super) fn bounds(&self, visible: LogIndex) -> Bounds {
        Bounds {
            log_start_offset: Offset(self.log_start(visible)),
            high_watermark: Offset(self.high_watermark(visible)),
        }
    }

    /// Reads the batches of a span.
    pub(super) fn read(&self, visible: LogIndex, Span { from, until, bytes_max, at_least_one }: Span) -> TailRead {
        let high_watermark = self.high_watermark(visible);
        if from < self.log_start(visible) || from > high_watermark {
            return TailRead::OutOfRange;
        }
        let until = until.min(high_watermark);
        if from >= until {
            return TailRead::Found(ReadBatches::default(), from);
        }
        if from < self.begin() {
            return TailRead::InFiles(self.begin().min(until));
        }
        let first = self.count_before(from);
        if let Some(TailItem::Staged(run)) = self.batches.get(first) {
            let copied = run.copied();
            return if from < copied { TailRead::InFiles(copied) } else { TailRead::Staged(run.clone()) };
        }
        let (mut bytes, mut cut, mut next) = (0, false, from);
        let items = self.batches.range(first..).take_while(|item| item.base() < until);
        let taken = items.filter(|item| item.as_batch().is_none_or(|it| !it.records.is_filler())).map_while(|item| {
            // A staged run ends the read as the limit does: the reader gets it with its next fetch.
            let fitting = item.as_batch().filter(|batch| {
                let is_first = bytes == 0;
                bytes += batch.records.size_bytes();
                bytes <= bytes_max || (is_first && at_least_one)
            });
            (cut, next) = (fitting.is_none(), fitting.map_or(next, |batch| batch.next));
            fitting
        });
        let read = patched(taken);
        TailRead::Found(ReadBatches { cut, ..read }, next)
    }

    /// Returns the offsets from the end of a [`BACKLOG`] to the end of the span, if the span begins with one.
    pub(super) fn after_backlog(&self, visible: LogIndex, span: Span) -> Option<Range<i64>> {
        let (bytes_min, batches_min) = BACKLOG;
        let is_possible = span.from.saturating_add(batches_min as i64) <= self.end && span.bytes_max >= bytes_min;
        if !is_possible || span.from < self.begin().max(self.log_start(visible)) {
            return None;
        }
        let (mut bytes, until) = (0, span.until.min(self.high_watermark(visible)));
        let batches = self.batches.range(self.count_before(span.from)..).map_while(TailItem::as_batch);
        let (before, last) = batches.take_while(|batch| batch.base < until).enumerate().find(|(_, batch)| {
            bytes += batch.records.size_bytes();
            bytes >= bytes_min
        })?;
        (before + 1 >= batches_min).then_some(last.next..until)
    }

    /// Calls `visit` with up to `count` visible items from offset `from` on. Returns the offset to continue from, which
    /// is `from` if no item is left. Returns None if `from` is before the tail.
    pub(super) fn scan(
        &self,
        visible: LogIndex,
        from: i64,
        count: usize,
        mut visit: impl FnMut(&TailItem),
    ) -> Option<i64> {
        if from < self.begin() {
            return None;
        }
        let first = self.count_before(from);
        let mut next = from;
        for item in self.batches.range(first..).take(count).take_while(|item| item.index() <= visible) {
            visit(item);
            next = item.next();
        }
        Some(next)
    }

    /// Returns the time that retention uses for the batch that contains `offset`: its greatest timestamp, or else the
    /// time of its entry. Returns None if the batch is not in the tail.
    pub(super) fn time_of(&self, offset: i64) -> Option<i64> {
        let item = self.batches.get(self.count_before(offset)).filter(|item| item.base() <= offset)?;
        let (timestamp, entry_ms) = match item {
            TailItem::Batch(batch) => (batch.records.max_timestamp(), batch.entry_ms),
            TailItem::Staged(run) => (run.batches_from(offset).next()?.1.max_timestamp, run.entry_ms),
        };
        Some(if timestamp >= 0 { timestamp } else { entry_ms })
    }

    /// Returns the log start offset at `visible`.
    pub(super) fn log_start(&self, visible: LogIndex) -> i64 {
        let earlier = self.earlier_starts.iter().find(|(until, _)| visible < *until);
        earlier.map_or(self.log_start, |(_, start)| *start)
    }

    /// Raises the log start offset as of the entry at `index`. `least` is the lowest index that a reader may have.
    pub(super) fn start_at(&mut self, index: LogIndex, start: i64, least: Option<LogIndex>) {
        assert!(self.log_start < start && start <= self.end, "the log's start moves up, within the log");
        self.earlier_starts.retain(|(until, _)| least.is_none_or(|least| least < *until));
        self.earlier_starts.push((index, self.log_start));
        self.log_start = start;
    }

    /// Evicts written batches up to offset `through` and log index `least`, until at least `bytes_max` are freed.
    /// Returns the freed bytes. Shrinks the deque if most of it is unused.
    pub(super) fn trim(&mut self, through: i64, least: LogIndex, bytes_max: usize) -> usize {
        let mut bytes = 0;
        while let Some(front) = self.batches.front() {
            if front.next() > through || front.index() > least || bytes >= bytes_max {
                break;
            }
            bytes += front.memory_bytes();
            self.staged_runs -= usize::from(front.as_batch().is_none());
            self.batches.pop_front();
        }
        self.transactions.evict(self.begin());
        if self.batches.capacity() > 4 * self.batches.len().max(4) {
            self.batches.shrink_to(2 * self.batches.len());
        }
        bytes
    }
}

/// The segments of a partition.
#[derive(Debug, Default)]
pub(super) struct SegmentList {
    /// In offset order. Only the last one grows, unless it is dropped. A segment that compaction empties leaves a gap.
    pub segments: Vec<Segment>,
    /// How many of the first segments are below the log start offset. Readers at an earlier index may still need them,
    /// and the newest manifest may list them.
    pub dropped: usize,
    /// The segments that the object store has, by base offset.
    pub archived: BTreeMap<i64, Archived>,
    /// Whether the partition's folder exists.
    pub folder: bool,
    /// Whether the folder was renamed because the topic is deleted.
    pub deleted: bool,
    /// Unfinished compactions, in log order.
    pub pending: VecDeque<Pending>,
    /// Whether compaction hit an unreadable file. As leader, this node then proposes no compaction of the partition
    /// until it restarts.
    pub unreadable: bool,
    /// How many more bytes to write through the page cache, for a consumer that reads from the files. Each such read
    /// resets it.
    pub cached_bytes_left: u64,
}

impl SegmentList {
    /// Returns the segments that are not entirely below the log start offset.
    pub(super) fn live(&self) -> &[Segment] {
        &self.segments[self.dropped..]
    }
}

/// The value of `deleted_at` while the topic exists.
const NOT_DELETED: u64 = u64::MAX;

/// One partition.
#[derive(Debug)]
pub(super) struct Partition {
    pub id: TopicPartition,
    /// Its topic's name, which names its folder.
    pub topic: Arc<str>,
    /// The index of the entry that created it. Readers at an earlier index do not see it.
    created_at: LogIndex,
    /// Index of the entry that deleted it, or [`NOT_DELETED`]. Written by apply before that index is published.
    deleted_at: AtomicU64,
    /// Recent batches.
    pub tail: Mutex<Tail>,
    /// The segments. Only the writer thread adds and removes them.
    pub files: Mutex<SegmentList>,
    /// What scans for batches without a MaxTimestamp have found.
    pub unstamped: Mutex<BTreeMap<i64, scans::Scanned>>,
}

impl Partition {
    /// Creates a partition with an empty tail. `bounds` holds its log start offset and end offset.
    pub(super) fn new(
        id: TopicPartition,
        topic: Arc<str>,
        created_at: LogIndex,
        bounds: (i64, i64),
        segments: Vec<Segment>,
    ) -> Self {
        Self {
            id,
            topic,
            created_at,
            deleted_at: AtomicU64::new(NOT_DELETED),
            tail: Mutex::new(Tail::new(bounds.0, bounds.1)),
            files: Mutex::new(SegmentList { folder: !segments.is_empty(), segments, ..SegmentList::default() }),
            unstamped: Mutex::default(),
        }
    }

    /// Returns whether it exists at `visible`.
    pub(super) fn exists_at(&self, visible: LogIndex) -> bool {
        // Relaxed: a reader that loaded an index ≥ deleted_at (Acquire) also sees this store, made before its publish.
        self.created_at <= visible && visible.0 < self.deleted_at.load(Ordering::Relaxed)
    }

    /// Returns whether clients and operators see it at `visible`. They never see the hidden partition of a stage.
    pub(super) fn is_readable_at(&self, visible: LogIndex) -> bool {
        self.exists_at(visible) && !is_hidden(self.id.topic)
    }

    /// Records that the entry at `index` deleted it.
    pub(super) fn delete(&self, index: LogIndex) {
        self.deleted_at.store(index.0, Ordering::Relaxed);
    }

    /// Returns the total size of its live `.log` files on this node.
    pub(super) fn size_bytes(&self) -> u64 {
        self.files.lock().local().map(|segment| segment.len).sum()
    }

    /// Returns the sizes and times of its segments, for retention and compaction.
    pub(super) fn facts(&self) -> PartitionFacts {
        let list = self.files.lock();
        // The segment after one that was sealed while idle is empty, and has no time.
        let segments = list.live().iter().filter(|segment| segment.next > segment.base).map(Segment::facts).collect();
        PartitionFacts { of: self.id, segments, compacting: list.unreadable || !list.pending.is_empty() }
    }

    /// Returns the segment that contains `offset`, or else the first one after it. Compaction and a raised log start
    /// offset can both remove the segment that held it.
    pub(super) fn segment_from(&self, offset: i64) -> Option<Segment> {
        let files = self.files.lock();
        files.segments.get(files.segments.partition_point(|segment| segment.next <= offset)).copied()
    }

    /// Returns the segment that contains `offset`, or else the first one after it. Returns None if the offset's segment
    /// was deleted below the log start.
    pub(super) fn segment_to_read(&self, offset: i64) -> Option<Segment> {
        let found = self.segment_from(offset);
        found.filter(|segment| segment.base <= offset || self.tail.lock().log_start(LogIndex(u64::MAX)) <= offset)
    }

    /// Returns the segment with this base offset.
    pub(super) fn segment_at(&self, base: i64) -> Option<Segment> {
        let files = self.files.lock();
        let found = files.segments.binary_search_by_key(&base, |segment| segment.base);
        found.ok().map(|at| files.segments[at])
    }
}
