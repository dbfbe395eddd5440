//! Writes the new version of a compacted segment. Its log and both indexes are built as if its batches were appended.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::config::limits::{FREE_BYTES_MIN, WRITE_BACK_BYTES};
use crate::disk::{Disk, File};
use crate::segments::format::segment::{IndexBytes, Kind, Measure, Segment};
use crate::segments::shared::compactor::Draft;
use crate::types::RecordBatch;
use crate::types::checksum::crc32c_append;

/// Bytes that are written at once.
const WRITE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };

/// A segment that is being written.
pub(in crate::segments) struct Rewriting {
    disk: Arc<dyn Disk>,
    draft: Draft,
    log: Arc<dyn File>,
    segment: Segment,
    crc: u32,
    indexes: IndexBytes,
    /// Batches that are not written yet.
    buffer: Vec<u8>,
    written: u64,
}

/// A segment that was written, and synced.
pub(in crate::segments) struct Rewritten {
    pub draft: Draft,
    pub log: Arc<dyn File>,
    /// Describes only the new files. It has none of the old segment's other metadata.
    pub segment: Segment,
    pub crc: u32,
}

impl Rewriting {
    /// Starts a draft. Fails with `StorageFull` unless the disk has space for `bytes` plus a reserve.
    pub(in crate::segments) fn begin(
        disk: Arc<dyn Disk>,
        dir: &Path,
        draft: Draft,
        base: i64,
        bytes: u64,
    ) -> io::Result<Self> {
        // Leave the last free space to client writes.
        if disk.free_bytes(dir)? < bytes.saturating_add(2 * FREE_BYTES_MIN) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let log = disk.open(&draft.path(Kind::Log), true)?;
        log.set_len(0)?;
        Ok(Self {
            disk,
            draft,
            log,
            segment: Segment::new(base),
            crc: 0,
            indexes: IndexBytes::default(),
            buffer: Vec::new(),
            written: 0,
        })
    }

    /// Appends a batch as it is.
    pub(in crate::segments) fn push(&mut self, batch: &RecordBatch) -> io::Result<()> {
        let size_bytes = batch.size_bytes() as u64;
        if self.segment.len + size_bytes > i32::MAX as u64 {
            // A recompressed batch can grow if the client used a higher compression level.
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the compacted segment is too long for its index"));
        }
        let last = batch.base_offset() + i64::from(batch.last_offset_delta());
        let measure = Measure { size_bytes, last, max_timestamp: batch.max_timestamp(), entry_ms: 0 };
        self.segment.note(measure, &mut self.indexes);
        self.crc = crc32c_append(self.crc, [batch.bytes()]);
        self.buffer.extend_from_slice(batch.bytes());
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.log.write_all_at(&[&self.buffer], self.written)?;
        let len = self.buffer.len() as u64;
        if len >= WRITE_BACK_BYTES {
            self.log.begin_write_back(self.written, len);
        }
        self.written += len;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the indexes and syncs all files. Does not sync the directory.
    pub(in crate::segments) fn finish(mut self) -> io::Result<Rewritten> {
        self.write()?;
        self.log.sync_data()?;
        if self.segment.len > 0 {
            self.segment.seal(&mut self.indexes);
        }
        for (kind, content) in [(Kind::Index, &self.indexes.index), (Kind::TimeIndex, &self.indexes.time_index)] {
            if !content.is_empty() {
                let file = self.disk.open(&self.draft.path(kind), true)?;
                file.set_len(0)?;
                file.write_all_at(&[content], 0)?;
                file.sync_data()?;
            }
        }
        Ok(Rewritten { draft: self.draft, log: self.log, segment: self.segment, crc: self.crc })
    }
}
