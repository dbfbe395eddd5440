//! Builds the result of a read from batches in memory, whose base offsets and leader epochs must be filled in.

use bytes::{BufMut, BytesMut};

use super::TailBatch;
use crate::segments::ReadBatches;
use crate::types::record_batch::PATCHED_BYTES;

/// A smaller batch is copied, so that a run of them is one piece. The kernel takes longer for two more pieces.
const COPIED_BYTES_MAX: usize = if cfg!(test) { 200 } else { 2 << 10 };

/// Copies the small batches and the patched prefixes of the others into one allocation.
pub(in crate::segments) fn patched<'a>(batches: impl Iterator<Item = &'a TailBatch>) -> ReadBatches {
    let copied_bytes = |batch: &TailBatch| match batch.records.size_bytes() {
        size @ ..COPIED_BYTES_MAX => size,
        _ => PATCHED_BYTES,
    };
    let batches: Vec<_> = batches.collect();
    let mut copies = BytesMut::with_capacity(batches.iter().copied().map(copied_bytes).sum());
    let mut read = ReadBatches::default();
    for batch in batches {
        let (bytes, copied) = (batch.records.bytes(), copied_bytes(batch));
        copies.put_slice(&batch.prefix());
        copies.put_slice(&bytes[PATCHED_BYTES..copied]);
        if copied < bytes.len() {
            read.pieces.extend([copies.split().freeze().into(), bytes.slice(copied..).into()]);
        }
        read.bytes += bytes.len();
        read.records += u64::from(batch.records.record_count().unsigned_abs());
    }
    read.pieces.extend((!copies.is_empty()).then(|| copies.freeze().into()));
    read
}
