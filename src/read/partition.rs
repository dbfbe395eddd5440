//! Reads one partition of a fetch at an isolation level.

use super::plan::ReadParams;
use super::{Bounds, Fetched, ReadBatches, SegmentError};
use crate::segments::{Segments, Span, Stable};
use crate::types::records::aborted::AbortedTransaction;
use crate::types::{LogIndex, Offset, TopicPartition};

/// Kafka's isolation levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Isolation {
    /// Reads up to the high watermark.
    ReadUncommitted,
    /// Reads up to the last stable offset, and lists the aborted transactions in what was read.
    ReadCommitted,
}

impl Isolation {
    /// Converts the number in a request.
    pub(crate) fn of(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

/// The result for one partition, with its transactions.
#[derive(Debug)]
pub(crate) struct PartitionRead {
    pub fetched: Fetched,
    /// −1 if the partition is unknown.
    pub last_stable_offset: Offset,
    /// Empty unless committed records were asked for.
    pub aborted: Vec<AbortedTransaction>,
    /// There is nothing to read at the fetch offset until the partition changes.
    pub is_at_end: bool,
}

/// What a waiting fetch remembers of a partition that it has read to its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    bounds: Bounds,
    last_stable_offset: Offset,
}

impl End {
    pub(super) fn of(read: &PartitionRead) -> Option<Self> {
        Some(Self { bounds: read.bounds.filter(|_| read.is_at_end)?, last_stable_offset: read.last_stable_offset })
    }

    pub(super) fn read(self, partition: TopicPartition) -> PartitionRead {
        let fetched = Fetched { partition, bounds: Some(self.bounds), result: Ok(ReadBatches::default()) };
        PartitionRead { fetched, last_stable_offset: self.last_stable_offset, aborted: Vec::new(), is_at_end: true }
    }
}

impl std::ops::Deref for PartitionRead {
    type Target = Fetched;

    fn deref(&self) -> &Fetched {
        &self.fetched
    }
}

impl PartitionRead {
    pub(super) fn without_bounds(partition: TopicPartition, result: Result<ReadBatches, SegmentError>) -> Self {
        let fetched = Fetched { partition, bounds: None, result };
        Self { fetched, last_stable_offset: Offset(-1), aborted: Vec::new(), is_at_end: false }
    }
}

/// How all partitions of a fetch are read.
#[derive(Clone, Copy)]
pub(super) struct View {
    pub visible: Option<LogIndex>,
    pub isolation: Isolation,
    pub may_be_ahead: bool,
}

impl View {
    /// Reads one partition with `read`, which also returns the offset after its batches. Returns None if `read` does.
    pub(super) fn read(
        self,
        segments: &Segments,
        ReadParams { of, bytes_max, at_least_one }: ReadParams,
        read: impl FnOnce(LogIndex, Span) -> Option<Result<(ReadBatches, i64), SegmentError>>,
    ) -> Option<PartitionRead> {
        let (partition, is_committed) = (of.partition, self.isolation == Isolation::ReadCommitted);
        // Before the first entry nothing exists.
        let visible = self.visible.ok_or(SegmentError::UnknownPartition);
        let found = visible.and_then(|visible| Ok((visible, segments.stable(partition, visible, is_committed)?)));
        let (visible, Stable { bounds, last_stable_offset, aborted }) = match found {
            Ok(found) => found,
            Err(error) => return Some(PartitionRead::without_bounds(partition, Err(error))),
        };
        let until = if is_committed { last_stable_offset.0 } else { i64::MAX };
        if (until.min(bounds.high_watermark.0)..=bounds.high_watermark.0).contains(&of.from.0) {
            return Some(End { bounds, last_stable_offset }.read(partition));
        }
        let result = match self.may_be_ahead && of.from > bounds.high_watermark {
            true => Ok((ReadBatches::default(), of.from.0)),
            false => read(visible, Span { from: of.from.0, until, bytes_max, at_least_one })?,
        };
        let next = result.as_ref().ok().filter(|(batches, _)| batches.bytes > 0).map(|(_, next)| *next);
        let aborted = aborted.zip(next).map(|(list, next)| list.within(of.from.0, next)).unwrap_or_default();
        let fetched = Fetched { partition, bounds: Some(bounds), result: result.map(|(batches, _)| batches) };
        Some(PartitionRead { fetched, last_stable_offset, aborted, is_at_end: false })
    }
}
