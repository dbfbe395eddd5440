//! A cache of the newest log entries: all that are queued for the disk, and as many older ones as the limit allows.
//!
//! The entries are consecutive and end at the log's last index. An entry is never evicted before the WAL writer has
//! reported it as written, because it could not be read from anywhere else.

use std::collections::VecDeque;

use openraft::EntryPayload;

use super::types::{LogId, RaftEntry, Vote};
use crate::config::limits::{TAIL_ENTRY_OVERHEAD_BYTES, TAIL_PIECE_OVERHEAD_BYTES};
use crate::traces::RequestTrace;
use crate::types::{BatchKeys, LogIndex};

/// A cached entry and its size in memory.
struct Cached {
    entry: RaftEntry,
    bytes: usize,
}

/// The entry cache, and the vote and ids that openraft asks for.
pub struct EntryCache {
    entries: VecDeque<Cached>,
    bytes: usize,
    bytes_max: usize,
    /// The log's first index, in memory or on disk. For an empty log, the next index.
    start: u64,
    /// All entries before this index have been written to the WAL.
    unwritten: u64,
    /// The number of truncations.
    cuts: u64,
    /// The last entry, or the last purged one if the log is empty.
    pub last: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The last vote saved.
    pub vote: Option<Vote>,
    /// The last committed id saved.
    pub committed: Option<LogId>,
}

impl EntryCache {
    /// Creates an empty cache for a log that was just opened.
    pub fn new(bytes_max: usize, first: Option<LogIndex>, last: Option<LogId>, purged: Option<LogId>) -> Self {
        let last = last.or(purged);
        let unwritten = next(last.as_ref());
        let start = first.map_or(unwritten, |first| first.0);
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            start,
            unwritten,
            cuts: 0,
            last,
            purged,
            vote: None,
            committed: None,
        }
    }

    /// Returns the first cached index, or the next index if the cache is empty.
    pub fn first(&self) -> u64 {
        self.entries.front().map_or_else(|| next(self.last.as_ref()), |cached| cached.entry.log_id.index())
    }

    /// Returns the half-open range of indexes that the log holds, in memory or on disk.
    pub fn stored(&self) -> (u64, u64) {
        (self.start, next(self.last.as_ref()))
    }

    /// Adds the next entry, whose encoding has `bytes` bytes in `pieces` buffers.
    ///
    /// # Panics
    /// If it leaves a gap. openraft appends only consecutive entries.
    pub fn push(&mut self, entry: RaftEntry, bytes: usize, pieces: usize) {
        let bytes = bytes + TAIL_ENTRY_OVERHEAD_BYTES + pieces * TAIL_PIECE_OVERHEAD_BYTES + bytes_beside(&entry);
        let id = entry.log_id;
        let next = next(self.last.as_ref());
        if self.start == next {
            self.start = id.index();
        } else {
            assert_eq!(id.index(), next, "the log has no holes");
        }
        self.entries.push_back(Cached { entry, bytes });
        self.bytes += bytes;
        self.last = Some(id);
    }

    /// Returns the number of truncations. After a truncation, an index may belong to another entry.
    pub fn cuts(&self) -> u64 {
        self.cuts
    }

    /// Marks the entries up to `index` as written, and evicts down to the limit. `cuts` is the truncation count at the
    /// time of the append. If it has changed, the report is outdated: it is ignored, and false is returned.
    pub fn written(&mut self, index: LogIndex, cuts: u64) -> bool {
        if cuts != self.cuts {
            return false;
        }
        self.unwritten = self.unwritten.max(index.0 + 1);
        while self.bytes > self.bytes_max {
            match self.entries.front() {
                Some(oldest) if oldest.entry.log_id.index() < self.unwritten => self.pop_front(),
                _ => break,
            }
        }
        true
    }

    /// Evicts the written entries before `index`, even if the cache is within its limit.
    pub fn evict_before(&mut self, index: u64) {
        while self.entries.front().is_some_and(|oldest| oldest.entry.log_id.index() < index.min(self.unwritten)) {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(oldest) = self.entries.pop_front() {
            self.bytes -= oldest.bytes;
        }
    }

    /// Removes all entries after `last`.
    pub fn truncate_after(&mut self, last: Option<LogId>) {
        let keep = next(last.as_ref());
        if keep >= next(self.last.as_ref()) {
            return;
        }
        while self.entries.back().is_some_and(|cached| cached.entry.log_id.index() >= keep) {
            if let Some(newest) = self.entries.pop_back() {
                self.bytes -= newest.bytes;
            }
        }
        self.cuts += 1;
        self.last = last.or(self.purged);
        self.start = self.start.min(next(self.last.as_ref()));
        self.unwritten = self.unwritten.min(keep);
    }

    /// Removes all entries up to `id`, which may lie beyond the last entry.
    pub fn purge(&mut self, id: LogId) {
        if self.purged.is_some_and(|purged| purged.index() >= id.index()) {
            return;
        }
        self.purged = Some(id);
        while self.entries.front().is_some_and(|cached| cached.entry.log_id.index() <= id.index()) {
            self.pop_front();
        }
        if next(self.last.as_ref()) <= id.index() {
            self.last = Some(id);
        }
        self.start = self.start.max(id.index() + 1).min(next(self.last.as_ref()));
        self.unwritten = self.unwritten.max(id.index() + 1);
    }

    /// Clones the cached entries in `from..to`, up to about `bytes_max` but at least one.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> Vec<RaftEntry> {
        let first = self.first();
        let skip = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let mut out = Vec::new();
        for cached in self.entries.iter().skip(skip).take_while(|cached| cached.entry.log_id.index() < to) {
            bytes += cached.bytes;
            if bytes > bytes_max && !out.is_empty() {
                break;
            }
            out.push(cached.entry.clone());
        }
        out
    }

    /// Returns the cache's size in memory, including overhead.
    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Returns the index after `id`, or 0 for None.
pub fn next(id: Option<&LogId>) -> u64 {
    id.map_or(0, |id| id.index() + 1)
}

/// Returns the memory that an entry uses besides its encoding: its decoded deduplication keys and its request trace.
fn bytes_beside(entry: &RaftEntry) -> usize {
    let EntryPayload::Normal(proposal) = &entry.payload else { return 0 };
    let keys = proposal.entry().command.batches().iter().filter_map(|batch| batch.keys.as_deref());
    let keys: usize = keys.map(|keys| size_of::<BatchKeys>() + keys.keys.size_bytes() + 4 * keys.dropped().len()).sum();
    keys + proposal.trail().map_or(0, |_| size_of::<RequestTrace>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::raft::types::log_id;
    use crate::types::Term;

    fn id(index: u64) -> LogId {
        log_id(LogIndex(index), Term(1))
    }

    /// The cached size of a blank entry of ten bytes.
    const ONE: usize = 10 + TAIL_ENTRY_OVERHEAD_BYTES + TAIL_PIECE_OVERHEAD_BYTES;

    fn tail(bytes_max: usize, indexes: std::ops::Range<u64>) -> EntryCache {
        let mut tail = EntryCache::new(bytes_max, None, None, None);
        for index in indexes {
            tail.push(RaftEntry { log_id: id(index), payload: EntryPayload::Blank }, 10, 1);
        }
        tail
    }

    fn indexes(entries: &[RaftEntry]) -> Vec<u64> {
        entries.iter().map(|entry| entry.log_id.index()).collect()
    }

    #[test]
    fn the_entry_cache_evicts_applied_and_written_entries_even_below_its_size_limit() {
        let mut tail = tail(100 * ONE, 0..10);
        tail.written(LogIndex(5), 0);
        tail.evict_before(3);
        assert_eq!((tail.first(), tail.bytes()), (3, 7 * ONE));
        tail.evict_before(9);
        assert_eq!((tail.first(), tail.stored()), (6, (0, 10)));
    }

    #[test]
    fn the_entry_cache_never_evicts_unwritten_entries() {
        let mut tail = tail(2 * ONE, 0..10);
        assert_eq!((tail.first(), tail.bytes()), (0, 10 * ONE));
        tail.written(LogIndex(3), 0);
        assert_eq!(tail.first(), 4, "six unwritten entries stay, over the bound");
        tail.written(LogIndex(9), 0);
        assert_eq!((tail.first(), tail.bytes()), (8, 2 * ONE));
    }

    #[test]
    fn an_entry_cache_read_respects_its_byte_limit_but_returns_at_least_one_entry() {
        let tail = tail(100 * ONE, 0..10);
        assert_eq!(indexes(&tail.read(2, 9, 3 * ONE + 5)), [2, 3, 4]);
        assert_eq!(indexes(&tail.read(2, 9, 0)), [2]);
        assert_eq!(indexes(&tail.read(8, 100, 100 * ONE)), [8, 9]);
        assert!(tail.read(10, 12, 100 * ONE).is_empty());
    }

    #[test]
    fn truncating_the_entry_cache_also_rewinds_its_written_index() {
        let mut tail = tail(0, 0..10);
        tail.truncate_after(Some(id(5)));
        assert_eq!((tail.stored(), tail.last), ((0, 6), Some(id(5))));
        tail.truncate_after(Some(id(8)));
        assert_eq!(tail.last, Some(id(5)), "nothing there to remove");
        tail.push(RaftEntry { log_id: id(6), payload: EntryPayload::Blank }, 10, 1);
        tail.written(LogIndex(5), 1);
        assert_eq!(tail.first(), 6, "the new entry 6 is not written yet");
        tail.truncate_after(None);
        assert_eq!((tail.stored(), tail.last), ((0, 0), None));
    }

    #[test]
    fn the_entry_cache_ignores_a_write_completion_from_before_a_truncation() {
        let mut tail = tail(0, 0..10);
        let before = tail.cuts();
        tail.truncate_after(Some(id(5)));
        tail.push(RaftEntry { log_id: id(6), payload: EntryPayload::Blank }, 10, 1);
        assert!(!tail.written(LogIndex(9), before));
        assert_eq!(tail.first(), 0, "the new entry 6 is not written, and what is before it was not told yet");
        assert!(tail.written(LogIndex(6), tail.cuts()));
        assert_eq!(tail.first(), 7);
    }

    #[test]
    fn the_entry_cache_can_be_purged_beyond_its_last_entry() {
        let mut tail = tail(100 * ONE, 0..10);
        tail.purge(id(3));
        assert_eq!((tail.stored(), tail.first()), ((4, 10), 4));
        tail.purge(id(20));
        assert_eq!((tail.stored(), tail.last, tail.bytes()), ((21, 21), Some(id(20)), 0));
        tail.purge(id(5));
        assert_eq!(tail.purged, Some(id(20)));
        tail.push(RaftEntry { log_id: id(21), payload: EntryPayload::Blank }, 10, 1);
        assert_eq!(indexes(&tail.read(21, 22, ONE)), [21]);
    }

    #[test]
    fn the_entry_cache_overhead_estimate_covers_its_struct_sizes() {
        use crate::state::command::{Batch, Entry};
        let allocations = 5 * 16;
        let entry = 2 * size_of::<Cached>() + size_of::<Entry>() + 2 * size_of::<Vec<u8>>() + allocations;
        assert!(entry <= TAIL_ENTRY_OVERHEAD_BYTES, "{entry}");
        let piece = size_of::<Batch>() + size_of::<bytes::Bytes>();
        assert!(piece <= TAIL_PIECE_OVERHEAD_BYTES, "{piece}");
    }
}
