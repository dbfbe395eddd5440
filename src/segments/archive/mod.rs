//! Segments in the object store: where they are, which ones to upload, and which local files may go.
//!
//! An archived segment stays in its partition's list when its files are evicted. Retention and lookups by time
//! therefore work on it as on any other, and a read opens it through the cache of downloaded blocks.

mod fetch;
mod joining;
mod local;
mod upload;

use std::io;
use std::sync::Arc;

use super::format::segment::{Kind, Segment};
use super::partition::{Archived, Partition, SegmentList};
use super::reader::Reading;
use super::shared::Shared;
use super::{ReadBatches, SegmentError, Segments};
use crate::disk::File;
use crate::store::{BLOCK_BYTES, Cache};
use crate::types::checksum::crc32c;
use crate::types::encoding;
use crate::types::{LogIndex, Offset, TopicPartition};
pub(crate) use local::LocalLimits;
pub(crate) use upload::{Active, Sealed, Upload};

/// Returns a checksum of everything that the metadata says of a segment's files.
pub(super) fn digest(segment: &Segment) -> u32 {
    let files = (segment, segment.compacted.written_by, segment.compacted.crc);
    crc32c(&encoding::encoded(&files))
}

impl Shared {
    /// Opens a file of an evicted segment. Reading it blocks for downloads.
    pub(super) fn open_archived(
        &self,
        segment: &Segment,
        archived: &Archived,
        kind: Kind,
    ) -> io::Result<Arc<dyn File>> {
        let cache = self.cache.get().ok_or_else(|| io::Error::other("it is in the object store, and none is set"))?;
        Ok(cache.file(archived.bundle.key(), archived.bundle_len, archived.range(segment, kind)))
    }

    /// Removes an evicted segment from the cache after a read found damage. The upload and the download were both
    /// verified, so the damage is in the cached copy.
    pub(super) fn discard_cached(&self, partition: &Partition, segment: &Segment, error: &io::Error) {
        let Some((cache, archived)) = self.cache.get().zip(partition.evicted(segment.base)) else { return };
        tracing::warn!(
            topic = %partition.topic,
            partition = partition.id.partition,
            offset = segment.base,
            %error,
            "the cached copy of an archived segment is damaged; it will be downloaded again"
        );
        let range = archived.position..archived.range(segment, Kind::Log).end;
        cache.discard(&archived.bundle.key(), archived.bundle_len, range);
    }

    /// Starts to download the first `bytes` of the segment at `offset`, if it is evicted.
    fn prefetch_segment(&self, partition: &Partition, offset: i64, bytes: u64) {
        let Some(segment) = partition.segment_from(offset) else { return };
        if let Some((cache, archived)) = self.cache.get().zip(partition.evicted(segment.base)) {
            let end = archived.range(&segment, Kind::Log).end.min(archived.position + bytes);
            cache.prefetch(&archived.bundle.key(), archived.bundle_len, archived.position..end);
        }
    }
}

impl Segments {
    /// Sets the cache through which evicted segments are read.
    pub(crate) fn read_archive_through(&self, cache: Cache) {
        let _ = self.shared.cache.set(cache);
    }

    /// Returns the bytes that the cache of downloaded blocks may have, and those of one block.
    pub(crate) fn cache_sizes(&self) -> (u64, u64) {
        (self.shared.cache.get().map_or(0, Cache::capacity), BLOCK_BYTES)
    }

    /// Returns whether a read at this offset needs the store.
    pub(crate) fn is_evicted(&self, of: TopicPartition, offset: i64) -> bool {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return false };
        partition.segment_from(offset).is_some_and(|segment| partition.evicted(segment.base).is_some())
    }

    /// Reads whole batches from the one segment that has `from`, into memory. It blocks for downloads, so hold no pin.
    /// About `ahead_bytes` more are downloaded for the next reads.
    ///
    /// # Errors
    /// If the offset or the partition is gone, or the store fails.
    pub(crate) fn read_archived(
        &self,
        of: TopicPartition,
        from: Offset,
        bytes_max: usize,
        ahead_bytes: u64,
    ) -> Result<ReadBatches, SegmentError> {
        let partition = self.find(of, self.visible().ok_or(SegmentError::UnknownPartition)?)?;
        let mut from = from.0;
        loop {
            let segment = partition.segment_to_read(from).ok_or(SegmentError::OffsetOutOfRange)?;
            if partition.evicted(segment.base).is_none() {
                // Compaction left nothing up to here. The rest is an ordinary read.
                let visible = self.visible().ok_or(SegmentError::UnknownPartition)?;
                return self.read(of, visible, Offset(from), 0, true);
            }
            let Some(reading) = Reading::open(&self.shared, &partition, segment)? else { continue };
            let (read, next) = reading.reading_ahead(ahead_bytes).read(from, segment.next, bytes_max, true)?;
            let left = (segment.next - next) as f64 / (segment.next - segment.base) as f64;
            if let beyond @ 1.. = ahead_bytes.saturating_sub((left * segment.len as f64) as u64) {
                self.shared.prefetch_segment(&partition, segment.next, beyond);
            }
            if read.bytes > 0 {
                return Ok(read);
            }
            from = segment.next;
        }
    }

    /// Returns the first offset that this node can read without the store, and the last archived offset.
    ///
    /// # Errors
    /// If there is no such partition.
    pub(crate) fn tiered_offsets(
        &self,
        of: TopicPartition,
        visible: LogIndex,
    ) -> Result<(Offset, Option<Offset>), SegmentError> {
        let partition = self.find(of, visible)?;
        let start = partition.tail.lock().log_start(visible);
        let list = partition.files.lock();
        let end_of_last = |is_wanted: fn(&Archived) -> bool| {
            let mut newest_first = list.live().iter().rev();
            newest_first.find(|segment| list.archived.get(&segment.base).is_some_and(is_wanted)).map(|last| last.next)
        };
        let first_local = end_of_last(|archived| !archived.is_local).map_or(start, |next| next.max(start));
        Ok((Offset(first_local), end_of_last(|_| true).filter(|next| *next > start).map(|next| Offset(next - 1))))
    }

    /// Returns the number of segments that this node can only read from the store.
    pub(crate) fn evicted_count(&self) -> usize {
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        let count = |list: &SegmentList| list.live().len() - list.local().count();
        partitions.iter().map(|partition| count(&partition.files.lock())).sum()
    }
}
