//! One segment of one partition: a `.log` file of record batches and its two derived indexes.
//!
//! A [`Segment`] is what must be known to append to it and to read from it, a few dozen bytes: 10,000 idle
//! partitions hold no buffers and no open files. It changes only through [`Segment::note`], a function of the
//! batches alone, so replicas and re-applies produce the same bytes in all three files.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{index, time_index};
use crate::types::checksum::crc32c_append;
use crate::types::settings::TopicSettings;
use crate::types::{LogIndex, Offset, PartitionId, SegmentFacts, TopicId};

/// Positions in Kafka's index are i32: no segment may grow beyond, whatever the topic asks.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// When a topic's segments end. It comes from entries, so every replica rolls at the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roll {
    /// `segment.bytes`.
    pub bytes: u64,
    /// `segment.ms`.
    pub ms: i64,
    /// `segment.index.bytes`.
    pub index_bytes: u32,
}

impl Roll {
    /// As a topic is set.
    pub(super) fn of(settings: &TopicSettings) -> Self {
        Self { bytes: settings.segment_bytes, ms: settings.segment_ms, index_bytes: settings.segment_index_bytes }
    }
}

/// What a segment must know of a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measure {
    /// Its bytes.
    pub size_bytes: u64,
    /// Offset of its last record.
    pub last: i64,
    /// Its greatest timestamp, −1 without.
    pub max_timestamp: i64,
    /// The time of the entry that brought it.
    pub entry_ms: i64,
}

/// The three files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    /// Record batches.
    Log,
    /// Offset → position.
    Index,
    /// Timestamp → offset.
    TimeIndex,
}

impl Kind {
    /// All three.
    pub(super) const ALL: [Self; 3] = [Kind::Log, Kind::Index, Kind::TimeIndex];

    /// What the names of its files end with.
    pub(super) fn extension(self) -> &'static str {
        match self {
            Kind::Log => "log",
            Kind::Index => "index",
            Kind::TimeIndex => "timeindex",
        }
    }
}

/// What the files of a segment are named by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct SegmentName {
    /// Offset of its first record as it was appended.
    pub base: i64,
    /// Index of the entry whose compaction wrote the files; 0: they hold what was appended.
    pub written_by: u64,
}

impl SegmentName {
    /// Of a segment that is appended to.
    pub(super) fn appended(base: i64) -> Self {
        Self { base, written_by: 0 }
    }
}

/// The name of a segment's file, as Kafka names it. What compaction wrote has another name than what it replaces: a manifest
/// may name either. Kafka's tools read the base offset in front of the first dot.
pub(super) fn file_name(name: SegmentName, kind: Kind) -> String {
    let SegmentName { base, written_by } = name;
    match written_by {
        0 => format!("{base:020}.{}", kind.extension()),
        _ => format!("{base:020}.{written_by}.{}", kind.extension()),
    }
}

/// Where a file goes that a received checkpoint of that index replaces: the manifest in force still names it.
pub(super) fn aside(path: &Path, index: LogIndex) -> PathBuf {
    path.with_added_extension(format!("before.{}", index.0))
}

/// What [`aside`] made of a file's name: that, and the checkpoint's index.
pub(super) fn set_aside(name: &str) -> Option<(&str, LogIndex)> {
    let (name, index) = name.rsplit_once(".before.")?;
    Some((name, LogIndex(index.parse().ok()?)))
}

/// The folder of a partition. Once its topic is deleted it bears the topic id, because the files stay until the next
/// manifest is durable while a new topic may already use the name.
pub(super) fn folder(dir: &Path, name: &str, topic: TopicId, partition: PartitionId, deleted: bool) -> PathBuf {
    if deleted { dir.join(format!("{topic}-{partition}.delete")) } else { dir.join(format!("{name}-{partition}")) }
}

/// Length and checksum of a derived file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Derived {
    /// Entries written.
    pub entries: u32,
    /// CRC-32C of them, so that a restart notices an index that was not synced.
    pub crc: u32,
}

impl Derived {
    fn push(&mut self, entry: &[u8], out: &mut Vec<u8>) {
        self.entries += 1;
        self.crc = crc32c_append(self.crc, [entry]);
        out.extend_from_slice(entry);
    }
}

/// What compaction made of a segment; all 0: it has not come here yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Compacted {
    /// Index of the last entry whose compaction went over it.
    pub by: u64,
    /// Index of the one that wrote its files, see [`SegmentName`].
    pub written_by: u64,
    /// CRC-32C of the log file, if compaction wrote it: what is counted of two files may be the same.
    pub crc: u32,
    /// From this time on tombstones are left out (Kafka's delete horizon, KIP-534; here all batches of a segment have the same).
    pub horizon_ms: i64,
}

/// What a segment contains so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    /// Offset of its first record as it was appended, which names its files.
    pub base: i64,
    /// Offset behind its last record as it was appended.
    pub next: i64,
    /// Bytes of the log file.
    pub len: u64,
    /// The offset index.
    pub index: Derived,
    /// The time index.
    pub time_index: Derived,
    /// Greatest timestamp and the last offset of the first batch that has it; −1 without timestamps.
    pub max_timestamp: (i64, i64),
    /// Timestamp of the time index's last entry.
    last_indexed_timestamp: i64,
    /// Bytes since the offset index's last entry.
    since_index: u64,
    /// Greatest timestamp of its first batch.
    first_timestamp: i64,
    /// Times of the entries that brought its first and its last batch: they count where records carry no time.
    pub entries_ms: (i64, i64),
    /// In manifests beside the segments, where it is not all 0.
    #[serde(skip)]
    pub compacted: Compacted,
}

/// Index entries that one or more batches caused.
#[derive(Debug, Default)]
pub(super) struct IndexBytes {
    /// For the offset index.
    pub index: Vec<u8>,
    /// For the time index.
    pub time_index: Vec<u8>,
}

impl Segment {
    /// An empty segment.
    pub(super) fn new(base: i64) -> Self {
        Self {
            base,
            next: base,
            len: 0,
            index: Derived::default(),
            time_index: Derived::default(),
            max_timestamp: (-1, -1),
            last_indexed_timestamp: -1,
            since_index: 0,
            first_timestamp: -1,
            entries_ms: (0, 0),
            compacted: Compacted::default(),
        }
    }

    /// What its files are named by.
    pub(super) fn name(&self) -> SegmentName {
        SegmentName { base: self.base, written_by: self.compacted.written_by }
    }

    /// Whether a batch still belongs here: Kafka's `LogSegment.shouldRoll`, without its jitter and its clock.
    pub(super) fn has_room(&self, batch: Measure, roll: Roll) -> bool {
        if self.len == 0 {
            return true;
        }
        let since_first = if self.first_timestamp >= 0 {
            batch.max_timestamp.saturating_sub(self.first_timestamp)
        } else {
            batch.entry_ms.saturating_sub(self.entries_ms.0)
        };
        let index_bytes = u64::from(roll.index_bytes);
        // One entry of the time index is kept for `seal`.
        let index_full = u64::from(self.index.entries) >= index_bytes / index::ENTRY_BYTES
            || u64::from(self.time_index.entries) + 1 >= index_bytes / time_index::ENTRY_BYTES;
        self.len + batch.size_bytes <= roll.bytes.min(SEGMENT_BYTES_MAX)
            && since_first <= roll.ms
            && !index_full
            && batch.last - self.base <= i64::from(i32::MAX)
    }

    fn relative(&self, offset: i64) -> i32 {
        i32::try_from(offset - self.base).expect("has_room keeps offsets within an i32 of the base")
    }

    /// Counts a batch that is appended at `len`; the order of the steps is that of Kafka's `LogSegment.append`.
    pub(super) fn note(&mut self, batch: Measure, out: &mut IndexBytes) {
        let Measure { size_bytes, last, max_timestamp, entry_ms } = batch;
        if self.len == 0 {
            self.first_timestamp = max_timestamp;
            self.entries_ms.0 = entry_ms;
        }
        self.entries_ms.1 = entry_ms;
        self.next = last + 1;
        if max_timestamp > self.max_timestamp.0 {
            self.max_timestamp = (max_timestamp, last);
        }
        if self.since_index > index::INTERVAL_BYTES {
            let position = u32::try_from(self.len).expect("has_room keeps positions within an i32");
            self.index.push(&index::encode(self.relative(last), position), &mut out.index);
            self.index_time(out);
            self.since_index = 0;
        }
        self.len += size_bytes;
        self.since_index += size_bytes;
    }

    /// Ends the segment: its time index tells the greatest timestamp of all of it.
    pub(super) fn seal(&mut self, out: &mut IndexBytes) {
        self.index_time(out);
    }

    fn index_time(&mut self, out: &mut IndexBytes) {
        let (timestamp, offset) = self.max_timestamp;
        if timestamp > self.last_indexed_timestamp {
            self.time_index.push(&time_index::encode(timestamp, self.relative(offset)), &mut out.time_index);
            self.last_indexed_timestamp = timestamp;
        }
    }

    /// Takes what no file holds from another count of the same batches, or of those that compaction left of them.
    pub(super) fn with_what_no_file_holds_of(self, other: &Segment) -> Self {
        let next = if other.compacted.written_by > 0 { other.next } else { self.next };
        Self { next, entries_ms: other.entries_ms, compacted: other.compacted, ..self }
    }

    /// What retention and compaction go by. Without timestamps the entries' times count, as the file's does in Kafka.
    pub(super) fn facts(&self) -> SegmentFacts {
        let or_entry = |timestamp: i64, entry_ms| if timestamp >= 0 { timestamp } else { entry_ms };
        SegmentFacts {
            base: Offset(self.base),
            next: Offset(self.next),
            bytes: self.len,
            greatest_ms: or_entry(self.max_timestamp.0, self.entries_ms.1),
            first_ms: or_entry(self.first_timestamp, self.entries_ms.0),
            compacted: self.compacted.by > 0,
        }
    }

    /// Bytes of the offset index.
    pub(super) fn index_len(&self) -> u64 {
        u64::from(self.index.entries) * index::ENTRY_BYTES
    }

    /// Bytes of the time index.
    pub(super) fn time_index_len(&self) -> u64 {
        u64::from(self.time_index.entries) * time_index::ENTRY_BYTES
    }
}
