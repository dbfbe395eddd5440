//! One segment of a partition: a `.log` file of record batches, its offset index and its time index.
//!
//! A [`Segment`] is the small, fixed-size metadata that appends and reads need, so idle partitions hold no buffers and
//! no open files. Appends change it only through [`Segment::note`], which depends only on the batches. Every replica
//! and every replay therefore writes the same bytes to all three files.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{offset_index, time_index};
use crate::types::checksum::crc32c_append;
use crate::types::settings::TopicSettings;
use crate::types::{LogIndex, Offset, PartitionId, SegmentFacts, TopicId};

/// Positions in Kafka's index are i32, so no segment may be larger, whatever `segment.bytes` says.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// When a topic's segments roll. The values come from Raft entries, so every replica rolls at the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Roll {
    /// `segment.bytes`.
    pub bytes: u64,
    /// `segment.ms`.
    pub ms: i64,
    /// `segment.index.bytes`.
    pub index_bytes: u32,
}

impl Roll {
    /// Takes the limits from a topic's settings.
    pub(in crate::segments) fn of(settings: &TopicSettings) -> Self {
        Self { bytes: settings.segment_bytes, ms: settings.segment_ms, index_bytes: settings.segment_index_bytes }
    }
}

/// The properties of a batch that determine rolling and indexing.
#[derive(Clone, Copy, Debug)]
pub(in crate::segments) struct Measure {
    pub size_bytes: u64,
    /// Offset of its last record.
    pub last: i64,
    /// Its greatest timestamp, or -1 if it has none.
    pub max_timestamp: i64,
    /// The time of the Raft entry that contained it.
    pub entry_ms: i64,
}

/// The three files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::segments) enum Kind {
    /// Record batches.
    Log,
    /// Offset → position.
    Index,
    /// Timestamp → offset.
    TimeIndex,
}

impl Kind {
    pub(in crate::segments) const ALL: [Self; 3] = [Kind::Log, Kind::Index, Kind::TimeIndex];

    /// Returns the file name extension.
    pub(in crate::segments) fn extension(self) -> &'static str {
        match self {
            Kind::Log => "log",
            Kind::Index => "index",
            Kind::TimeIndex => "timeindex",
        }
    }
}

/// The values that determine a segment's file names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::segments) struct SegmentName {
    /// The base offset. Compaction does not change it.
    pub base: i64,
    /// The index of the entry whose compaction wrote the files, or 0 for the original files. A repair that writes new
    /// files takes any applied index that is free.
    pub written_by: u64,
}

impl SegmentName {
    /// Returns the name of a segment that compaction has not rewritten.
    pub(in crate::segments) fn appended(base: i64) -> Self {
        Self { base, written_by: 0 }
    }
}

/// Returns the name of a segment's file, in Kafka's style. A compacted file also has its entry's index in the name,
/// because the manifest may still list the file that it replaces. Kafka's tools read the base offset before the first
/// dot.
pub(in crate::segments) fn file_name(name: SegmentName, kind: Kind) -> String {
    let SegmentName { base, written_by } = name;
    match written_by {
        0 => format!("{base:020}.{}", kind.extension()),
        _ => format!("{base:020}.{written_by}.{}", kind.extension()),
    }
}

/// Returns the path to which a file is moved while the checkpoint at `index` is installed. The current manifest still
/// lists the file, so it cannot be removed yet.
pub(in crate::segments) fn aside(path: &Path, index: LogIndex) -> PathBuf {
    path.with_added_extension(format!("before.{}", index.0))
}

/// Parses a name that [`aside`] made. Returns the original name and the checkpoint's index.
pub(in crate::segments) fn set_aside(name: &str) -> Option<(&str, LogIndex)> {
    let (name, index) = name.rsplit_once(".before.")?;
    Some((name, LogIndex(index.parse().ok()?)))
}

/// Returns the folder of a partition. A deleted topic's folder is named by the topic id, because its files stay until
/// the next manifest is durable, and a new topic may take the name meanwhile.
pub(in crate::segments) fn folder(
    dir: &Path,
    name: &str,
    topic: TopicId,
    partition: PartitionId,
    deleted: bool,
) -> PathBuf {
    if deleted { dir.join(format!("{topic}-{partition}.delete")) } else { dir.join(format!("{name}-{partition}")) }
}

/// The length and checksum of an index file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Derived {
    /// Entries written.
    pub entries: u32,
    /// The CRC-32C of the entries. A restart uses it to detect lost writes in an unsynced index.
    pub crc: u32,
}

impl Derived {
    fn push(&mut self, entry: &[u8], out: &mut Vec<u8>) {
        self.entries += 1;
        self.crc = crc32c_append(self.crc, [entry]);
        out.extend_from_slice(entry);
    }
}

/// The compaction state of a segment. All fields are 0 if it was never compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Compacted {
    /// The index of the last entry whose compaction processed it.
    pub by: u64,
    /// The index of the entry whose compaction wrote its files. See [`SegmentName`].
    pub written_by: u64,
    /// The CRC-32C of the log file, if compaction wrote it. Two different files can have equal metadata otherwise.
    pub crc: u32,
    /// The time from which tombstones are dropped: Kafka's delete horizon (KIP-534), but per segment, not per batch.
    pub horizon_ms: i64,
}

/// The metadata of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Segment {
    /// The offset of its first record before any compaction. It names the files.
    pub base: i64,
    /// The offset after its last record before any compaction.
    pub next: i64,
    /// Bytes of the log file.
    pub len: u64,
    /// The offset index.
    pub index: Derived,
    /// The time index.
    pub time_index: Derived,
    /// The greatest timestamp, and the last offset of the first batch that has it. Both are -1 without timestamps.
    pub max_timestamp: (i64, i64),
    /// Timestamp of the time index's last entry.
    last_indexed_timestamp: i64,
    /// Bytes since the offset index's last entry.
    since_index: u64,
    /// Greatest timestamp of its first batch.
    first_timestamp: i64,
    /// The times of the Raft entries of its first and last batch. They are used if the records have no timestamps.
    pub entries_ms: (i64, i64),
    /// The manifest stores this separately, and only if it is not all 0.
    #[serde(skip)]
    pub compacted: Compacted,
}

/// The new index entries for one or more appended batches.
#[derive(Debug, Default)]
pub(in crate::segments) struct IndexBytes {
    /// For the offset index.
    pub index: Vec<u8>,
    /// For the time index.
    pub time_index: Vec<u8>,
}

impl Segment {
    /// Returns an empty segment.
    pub(in crate::segments) fn new(base: i64) -> Self {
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

    /// Returns the values that determine its file names.
    pub(in crate::segments) fn name(&self) -> SegmentName {
        SegmentName { base: self.base, written_by: self.compacted.written_by }
    }

    /// Returns whether the batch can be appended without rolling. This follows Kafka's `LogSegment.shouldRoll`, but
    /// uses no jitter and no local clock.
    pub(in crate::segments) fn fits(&self, batch: Measure, roll: Roll) -> bool {
        if self.len == 0 {
            return true;
        }
        let since_first = if self.first_timestamp >= 0 {
            batch.max_timestamp.saturating_sub(self.first_timestamp)
        } else {
            batch.entry_ms.saturating_sub(self.entries_ms.0)
        };
        let index_bytes = u64::from(roll.index_bytes);
        // One entry of the time index is reserved for `seal`.
        let index_full = u64::from(self.index.entries) >= index_bytes / offset_index::ENTRY_BYTES
            || u64::from(self.time_index.entries) + 1 >= index_bytes / time_index::ENTRY_BYTES;
        self.len + batch.size_bytes <= roll.bytes.min(SEGMENT_BYTES_MAX)
            && since_first <= roll.ms
            && !index_full
            && batch.last - self.base <= i64::from(i32::MAX)
    }

    fn relative(&self, offset: i64) -> i32 {
        i32::try_from(offset - self.base).expect("`Segment::fits` keeps offsets within an i32 of the base")
    }

    /// Accounts for a batch that is appended at `len`, and adds its index entries to `out`. The steps are in the order
    /// of Kafka's `LogSegment.append`.
    pub(in crate::segments) fn note(&mut self, batch: Measure, out: &mut IndexBytes) {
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
        if self.since_index > offset_index::INTERVAL_BYTES {
            let position = u32::try_from(self.len).expect("`Segment::fits` keeps positions within an i32");
            self.index.push(&offset_index::encode(self.relative(last), position), &mut out.index);
            self.index_time(out);
            self.since_index = 0;
        }
        self.len += size_bytes;
        self.since_index += size_bytes;
    }

    /// Seals the segment. Its time index then ends with the greatest timestamp of the whole segment.
    pub(in crate::segments) fn seal(&mut self, out: &mut IndexBytes) {
        self.index_time(out);
    }

    fn index_time(&mut self, out: &mut IndexBytes) {
        let (timestamp, offset) = self.max_timestamp;
        if timestamp > self.last_indexed_timestamp {
            self.time_index.push(&time_index::encode(timestamp, self.relative(offset)), &mut out.time_index);
            self.last_indexed_timestamp = timestamp;
        }
    }

    /// Copies the metadata that cannot be derived from the files from `other`, which describes the same segment. That
    /// is the entry times, the compaction state and, for a compacted file, the end offset.
    pub(in crate::segments) fn with_metadata_of(self, other: &Segment) -> Self {
        let next = if other.compacted.written_by > 0 { other.next } else { self.next };
        Self { next, entries_ms: other.entries_ms, compacted: other.compacted, ..self }
    }

    /// Returns the inputs for retention and compaction decisions. Without record timestamps it uses the entries' times,
    /// where Kafka uses the file's modification time.
    pub(in crate::segments) fn facts(&self) -> SegmentFacts {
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

    /// Returns the size of the offset index.
    pub(in crate::segments) fn index_len(&self) -> u64 {
        u64::from(self.index.entries) * offset_index::ENTRY_BYTES
    }

    /// Returns the size of the time index.
    pub(in crate::segments) fn time_index_len(&self) -> u64 {
        u64::from(self.time_index.entries) * time_index::ENTRY_BYTES
    }
}
