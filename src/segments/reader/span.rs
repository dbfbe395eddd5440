//! The offsets and bytes that one read may return, and the offsets that a partition has.

use crate::types::Offset;

/// What to read of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The read starts with the batch that contains this offset.
    pub from: i64,
    /// No batch begins at or after this offset. A read that ends here does not count as cut.
    pub until: i64,
    pub bytes_max: usize,
    /// Whether the first batch is returned whatever its size.
    pub at_least_one: bool,
}

impl Span {
    /// Returns a span that ends at the high watermark.
    pub(crate) fn new(from: Offset, bytes_max: usize, at_least_one: bool) -> Self {
        Self { from: from.0, until: i64::MAX, bytes_max, at_least_one }
    }
}

/// The readable offsets of a partition at a visible index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// First offset that can be read.
    pub log_start_offset: Offset,
    /// The offset after the last visible record.
    pub high_watermark: Offset,
}
