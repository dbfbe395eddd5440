//! What a partition knows of its segments in the object store.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Partition, SegmentList};
use crate::segments::format::segment::{Kind, Segment};
use crate::state::archive::BundleId;
use crate::types::{Offset, TopicPartition};

/// Where a segment is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Archived {
    pub bundle: BundleId,
    pub bundle_len: u64,
    /// Where its offset index starts in the bundle. The time index and the log file follow.
    pub position: u64,
    /// The greatest timestamp in its batches that have no MaxTimestamp.
    pub unstamped_max: Option<i64>,
    /// Whether this node has its files too.
    pub is_local: bool,
}

impl Archived {
    /// Returns where one of the segment's files is in the bundle.
    pub fn range(&self, segment: &Segment, kind: Kind) -> Range<u64> {
        let time_index = self.position + segment.index_len();
        let log = time_index + segment.time_index_len();
        match kind {
            Kind::Index => self.position..time_index,
            Kind::TimeIndex => time_index..log,
            Kind::Log => log..log + segment.len,
        }
    }
}

/// An archived segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evictable {
    pub of: TopicPartition,
    pub base: i64,
    pub next: Offset,
    pub bundle: BundleId,
    pub bundle_len: u64,
    pub bytes: u64,
    /// The time of its last entry.
    pub written_ms: i64,
    /// Whether it is beyond the local limits.
    pub is_due: bool,
    /// Whether this node has its files.
    pub is_local: bool,
    pub is_damaged: bool,
}

impl SegmentList {
    /// Returns whether this node has the files of the segment with this base offset.
    pub(in crate::segments) fn is_local(&self, base: i64) -> bool {
        self.archived.get(&base).is_none_or(|archived| archived.is_local)
    }

    /// Returns the live segments whose files this node has.
    pub(in crate::segments) fn local(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.live().iter().filter(|segment| self.is_local(segment.base))
    }
}

impl Partition {
    /// Returns where a segment is in the store, if its files are evicted.
    pub(in crate::segments) fn evicted(&self, base: i64) -> Option<Archived> {
        self.files.lock().archived.get(&base).copied().filter(|archived| !archived.is_local)
    }
}
