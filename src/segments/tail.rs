//! One partition: its recent batches in memory (the tail) and the list of its segments.
//!
//! The tail is a deque of batches in offset order, each with the log index of its entry. Everything in front of it is
//! in the files; a batch leaves it only after it was written and only if no reader may still need its index. So the
//! high watermark at a visible index is always found in the tail: the next offset of its last batch at or below the
//! index, or where the tail begins. The commit of a large transaction is one item that refers to its batches (`staged.rs`).
//!
//! Two small locks, never held together and never across I/O: `tail` (apply pushes, the writer trims, readers clone
//! references) and `files` (the writer publishes what it has written, readers copy a segment's numbers).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{BufMut, BytesMut};
use parking_lot::Mutex;

use super::compaction::Pending;
use super::segment::{Measure, Segment};
use super::staged::{StagedRun, is_hidden};
use super::{Bounds, ReadBatches};
use crate::config::limits::SEGMENT_BATCH_OVERHEAD_BYTES;
use crate::types::record_batch::PATCHED_BYTES;
use crate::types::{LogIndex, Offset, PartitionFacts, RecordBatch, TopicPartition};

/// A reader that keeps up asks for one of so many last batches. They are in the processor's cache, the steps of a search are not.
const NEAR_THE_END_BATCHES: usize = 32;

/// A batch that has its place.
#[derive(Clone, Debug)]
pub(super) struct TailBatch {
    /// Index of the entry that brought it.
    pub index: LogIndex,
    /// Offset of its first record.
    pub base: i64,
    /// Offset behind its last record.
    pub next: i64,
    /// Leader epoch to patch in.
    pub epoch: i32,
    /// The time of its entry.
    pub entry_ms: i64,
    /// As stored, prefix not patched.
    pub records: RecordBatch,
}

impl TailBatch {
    /// What it takes in memory: both budgets of this room count that.
    pub(super) fn memory_bytes(&self) -> usize {
        self.records.size_bytes() + SEGMENT_BATCH_OVERHEAD_BYTES
    }

    /// What its segment counts.
    pub(super) fn measure(&self) -> Measure {
        Measure {
            size_bytes: self.records.size_bytes() as u64,
            last: self.next - 1,
            max_timestamp: self.records.max_timestamp(),
            entry_ms: self.entry_ms,
        }
    }

    /// The 16 bytes that replace the client's.
    pub(super) fn prefix(&self) -> [u8; PATCHED_BYTES] {
        self.records.patched_prefix(self.base, self.epoch)
    }
}

/// What a tail holds.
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

    /// Returns what the memory bounds count for it. A run's records are on disk, so they hold up no other writes.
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

/// What a look into the tail found.
#[derive(Debug)]
pub(super) enum TailRead {
    /// The batches, perhaps none.
    Found(ReadBatches),
    /// The partition's files hold the offset: read them up to this one.
    InFiles(i64),
    /// The offset is in the part of this run that is not copied yet.
    Staged(Arc<StagedRun>),
    /// Before the log's start or beyond the high watermark.
    OutOfRange,
}

/// Recent batches.
#[derive(Debug)]
pub(super) struct Tail {
    /// First offset of the log.
    log_start: i64,
    /// Where it started for readers of an index below: (that index, the start), ascending. Empty but for a moment after a trim.
    earlier_starts: Vec<(LogIndex, i64)>,
    /// Offset behind the last batch.
    end: i64,
    /// Unwritten batches and the newest written ones, in offset order without holes.
    batches: VecDeque<TailItem>,
    /// How many of those are staged runs.
    staged_runs: usize,
}

impl Tail {
    /// A log whose content up to `end` is in files.
    pub(super) fn new(log_start: i64, end: i64) -> Self {
        Self { log_start, earlier_starts: Vec::new(), end, batches: VecDeque::new(), staged_runs: 0 }
    }

    /// Appends.
    ///
    /// # Panics
    /// If the batch does not begin where the log ends: state and segments disagree, and going on would store it wrongly.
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

    /// Where the part in memory begins.
    pub(super) fn begin(&self) -> i64 {
        self.batches.front().map_or(self.end, TailItem::base)
    }

    fn high_watermark(&self, visible: LogIndex) -> i64 {
        // Nearly always so. Every fetch asks several times for each partition, and a search misses the cache at each step.
        if self.batches.back().is_none_or(|last| last.index() <= visible) {
            return self.end;
        }
        match self.batches.partition_point(|item| item.index() <= visible) {
            0 => self.begin(),
            count => self.batches[count - 1].next(),
        }
    }

    /// How many items lie wholly in front of `offset`.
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

    /// What can be read at `visible`.
    pub(super) fn bounds(&self, visible: LogIndex) -> Bounds {
        Bounds {
            log_start_offset: Offset(self.log_start(visible)),
            high_watermark: Offset(self.high_watermark(visible)),
        }
    }

    /// Batches from the one that contains `from` on.
    pub(super) fn read(&self, visible: LogIndex, from: i64, bytes_max: usize, at_least_one: bool) -> TailRead {
        let high_watermark = self.high_watermark(visible);
        if from < self.log_start(visible) || from > high_watermark {
            return TailRead::OutOfRange;
        }
        if from == high_watermark {
            return TailRead::Found(ReadBatches::default());
        }
        if from < self.begin() {
            return TailRead::InFiles(self.begin());
        }
        let first = self.count_before(from);
        if let Some(TailItem::Staged(run)) = self.batches.get(first) {
            let copied = run.copied();
            return if from < copied { TailRead::InFiles(copied) } else { TailRead::Staged(run.clone()) };
        }
        let (mut bytes, mut cut) = (0, false);
        let taken = self.batches.range(first..).take_while(|item| item.index() <= visible).map_while(|item| {
            // A staged run ends the read as the limit does: the reader gets it with its next fetch.
            let fitting = item.as_batch().filter(|batch| {
                let is_first = bytes == 0;
                bytes += batch.records.size_bytes();
                bytes <= bytes_max || (is_first && at_least_one)
            });
            cut = fitting.is_none();
            fitting
        });
        let read = patched(taken);
        TailRead::Found(ReadBatches { cut, ..read })
    }

    /// Looks at up to `count` visible items from `from` on; returns where to go on (`from` itself at the end), or None if
    /// `from` is in front of the tail.
    pub(super) fn scan(
        &self,
        visible: LogIndex,
        from: i64,
        count: usize,
        mut look: impl FnMut(&TailItem),
    ) -> Option<i64> {
        if from < self.begin() {
            return None;
        }
        let first = self.count_before(from);
        let mut next = from;
        for item in self.batches.range(first..).take(count).take_while(|item| item.index() <= visible) {
            look(item);
            next = item.next();
        }
        Some(next)
    }

    /// The time that retention counts of the batch with that record: the greatest of its timestamps, without any that of
    /// its entry. None if it is not in memory.
    pub(super) fn time_of(&self, offset: i64) -> Option<i64> {
        let item = self.batches.get(self.count_before(offset)).filter(|item| item.base() <= offset)?;
        let (timestamp, entry_ms) = match item {
            TailItem::Batch(batch) => (batch.records.max_timestamp(), batch.entry_ms),
            TailItem::Staged(run) => (run.batches_from(offset).next()?.1.max_timestamp, run.entry_ms),
        };
        Some(if timestamp >= 0 { timestamp } else { entry_ms })
    }

    /// First offset of the log at `visible`.
    pub(super) fn log_start(&self, visible: LogIndex) -> i64 {
        let earlier = self.earlier_starts.iter().find(|(until, _)| visible < *until);
        earlier.map_or(self.log_start, |(_, start)| *start)
    }

    /// The entry at `index` moves the log's start up; no reader has an index below `least`.
    pub(super) fn start_at(&mut self, index: LogIndex, start: i64, least: Option<LogIndex>) {
        assert!(self.log_start < start && start <= self.end, "the log's start moves up, within the log");
        self.earlier_starts.retain(|(until, _)| least.is_none_or(|least| least < *until));
        self.earlier_starts.push((index, self.log_start));
        self.log_start = start;
    }

    /// Drops written batches, up to `through` and `bytes_max` or a little more, that no reader at or above `least` needs.
    /// Returns what they took; gives memory back when most of it is unused.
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
        if self.batches.capacity() > 4 * self.batches.len().max(4) {
            self.batches.shrink_to(2 * self.batches.len());
        }
        bytes
    }
}

/// References to the stored bytes behind patched prefixes; the prefixes of one read share one allocation.
pub(super) fn patched<'a>(batches: impl Iterator<Item = &'a TailBatch>) -> ReadBatches {
    let mut read = ReadBatches::default();
    let mut prefixes = BytesMut::new();
    let mut rests = Vec::new();
    for batch in batches {
        prefixes.put_slice(&batch.prefix());
        rests.push(batch.records.bytes().slice(PATCHED_BYTES..));
        read.bytes += batch.records.size_bytes();
        read.records += batch.records.record_count().unsigned_abs() as u64;
    }
    let mut prefixes = prefixes.freeze();
    read.pieces.reserve_exact(2 * rests.len());
    for rest in rests {
        read.pieces.push(prefixes.split_to(PATCHED_BYTES).into());
        read.pieces.push(rest.into());
    }
    read
}

/// The segments of a partition.
#[derive(Debug, Default)]
pub(super) struct SegmentList {
    /// In offset order; only the last one grows, unless it is dropped. Compaction leaves holes where nothing is left.
    pub segments: Vec<Segment>,
    /// How many of the first lie below the log's start: readers of an earlier index may still need them, and the newest
    /// manifest may name them.
    pub dropped: usize,
    /// There is a folder.
    pub folder: bool,
    /// The folder has its deleted name.
    pub deleted: bool,
    /// Compactions that are not finished, in log order.
    pub pending: VecDeque<Pending>,
    /// Compaction met a file that it could not read: this node, if it leads, does not ask for another one before it has restarted.
    pub unreadable: bool,
    /// So many more bytes are written through the page cache, for a consumer that has fallen behind the tail. Readers raise it.
    pub cached_bytes_left: u64,
}

impl SegmentList {
    /// Those with records that the log still has.
    pub(super) fn live(&self) -> &[Segment] {
        &self.segments[self.dropped..]
    }
}

/// Never: no entry deleted the topic.
const NOT_DELETED: u64 = u64::MAX;

/// One partition.
#[derive(Debug)]
pub(super) struct Partition {
    /// Which.
    pub id: TopicPartition,
    /// Its topic's name, which names its folder.
    pub topic: Arc<str>,
    /// Index of the entry that created it; earlier readers do not see it.
    created_at: LogIndex,
    /// Index of the entry that deleted it, or [`NOT_DELETED`]. Written by apply before that index is published.
    deleted_at: AtomicU64,
    /// Recent batches.
    pub tail: Mutex<Tail>,
    /// Older ones. Only the writer thread changes which there are.
    pub files: Mutex<SegmentList>,
    /// What scans for batches without a MaxTimestamp have found.
    pub unstamped: Mutex<super::reading::unstamped::UnstampedScans>,
}

impl Partition {
    /// A partition that the entry at `created_at` made, with what is in its files.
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

    /// Whether a reader at `visible` sees it.
    pub(super) fn exists_at(&self, visible: LogIndex) -> bool {
        // Relaxed: a reader that loaded an index ≥ deleted_at (Acquire) also sees this store, made before its publish.
        self.created_at <= visible && visible.0 < self.deleted_at.load(Ordering::Relaxed)
    }

    /// Returns whether clients and operators see it at `visible`. They never see the hidden partition of a stage.
    pub(super) fn is_readable_at(&self, visible: LogIndex) -> bool {
        self.exists_at(visible) && !is_hidden(self.id.topic)
    }

    /// Notes that the entry at `index` deleted it.
    pub(super) fn delete(&self, index: LogIndex) {
        self.deleted_at.store(index.0, Ordering::Relaxed);
    }

    /// Bytes of its logs on disk.
    pub(super) fn size_bytes(&self) -> u64 {
        self.files.lock().live().iter().map(|segment| segment.len).sum()
    }

    /// Its segments, for retention.
    pub(super) fn facts(&self) -> PartitionFacts {
        let list = self.files.lock();
        let segments = list.live().iter().map(Segment::facts).collect();
        PartitionFacts { of: self.id, segments, compacting: list.unreadable || !list.pending.is_empty() }
    }

    /// The segment that holds `offset`, or the first one behind it: compaction leaves holes, and so does a log start that moved up.
    pub(super) fn segment_from(&self, offset: i64) -> Option<Segment> {
        let files = self.files.lock();
        files.segments.get(files.segments.partition_point(|segment| segment.next <= offset)).copied()
    }

    /// The same; None if what was at `offset` is deleted.
    pub(super) fn segment_to_read(&self, offset: i64) -> Option<Segment> {
        let found = self.segment_from(offset);
        found.filter(|segment| segment.base <= offset || self.tail.lock().log_start(LogIndex(u64::MAX)) <= offset)
    }

    /// The segment that begins at `base`.
    pub(super) fn segment_at(&self, base: i64) -> Option<Segment> {
        let files = self.files.lock();
        let found = files.segments.binary_search_by_key(&base, |segment| segment.base);
        found.ok().map(|at| files.segments[at])
    }
}
