//! Reads a partition from an offset on, at a visible index: through its segments, and then from its tail.

use super::Reading;
use crate::segments::partition::TailRead;
use crate::segments::{ReadBatches, SegmentError, Segments, Span};
use crate::types::{LogIndex, Offset, TopicPartition};

/// Batches, and the offset from which the next read continues.
type Read = (ReadBatches, i64);

impl Segments {
    /// Reads whole batches, starting with the one that contains `from`, up to about `bytes_max`. If `at_least_one` is
    /// set, the first batch is returned whatever its size. The result is empty at the high watermark, and ends before a
    /// damaged batch. This may read files or wait for the object store, so call it where blocking is allowed.
    ///
    /// # Errors
    /// `OffsetOutOfRange` below the log start or above the high watermark. `Damaged` or `Io` if the first batch cannot
    /// be read.
    pub fn read(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadBatches, SegmentError> {
        Ok(self.read_span(partition, visible, Span::new(from, bytes_max, at_least_one))?.0)
    }

    /// Reads a span as [`Segments::read`] does.
    pub(crate) fn read_span(&self, of: TopicPartition, visible: LogIndex, span: Span) -> Result<Read, SegmentError> {
        Ok(self.read_where(of, visible, span, true)?.expect("a read that may download always has a result"))
    }

    /// Reads a span, but returns None if the first batch would have to be downloaded.
    pub(crate) fn read_local(
        &self,
        of: TopicPartition,
        visible: LogIndex,
        span: Span,
    ) -> Result<Option<Read>, SegmentError> {
        self.read_where(of, visible, span, false)
    }

    fn read_where(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        span: Span,
        may_download: bool,
    ) -> Result<Option<Read>, SegmentError> {
        let partition = self.find(partition, visible)?;
        let (mut read, mut from) = (ReadBatches::default(), span.from);
        loop {
            let bytes_max = span.bytes_max.saturating_sub(read.bytes);
            let at_least_one = span.at_least_one && read.bytes == 0;
            let in_tail = partition.tail.lock().read(visible, Span { from, bytes_max, at_least_one, ..span });
            let until = match in_tail {
                TailRead::OutOfRange => return Err(SegmentError::OffsetOutOfRange),
                TailRead::Found(more, next) => {
                    read.extend(more);
                    return Ok(Some((read, next)));
                }
                TailRead::InFiles(until) => until,
                TailRead::Staged(run) => {
                    let (more, next) = self.read_staged(&partition, &run, from, bytes_max, at_least_one)?;
                    read.extend(more);
                    if read.cut {
                        return Ok(Some((read, next)));
                    }
                    from = next;
                    continue;
                }
            };
            let segment = partition.segment_to_read(from).ok_or(SegmentError::OffsetOutOfRange)?;
            let opened = Reading::open(&self.shared, &partition, segment).transpose();
            let Some(opened) = opened else { continue };
            if !may_download && opened.as_ref().is_ok_and(Reading::is_cold) {
                return Ok((read.bytes > 0).then_some((ReadBatches { cut: true, ..read }, from)));
            }
            let (more, next) = match opened.and_then(|reading| reading.read(from, until, bytes_max, at_least_one)) {
                Err(SegmentError::Damaged { .. } | SegmentError::Io { .. }) if read.bytes > 0 => {
                    return Ok(Some((ReadBatches { cut: true, ..read }, from)));
                }
                result => result?,
            };
            read.extend(more);
            // Stop if the limit was reached inside the segment. Otherwise continue in the next segment or in the tail.
            if next < until && next < segment.next {
                return Ok(Some((ReadBatches { cut: true, ..read }, next)));
            }
            from = next;
        }
    }

    /// Reads like [`Segments::read`], but returns None if a file would have to be read.
    ///
    /// # Errors
    /// `OffsetOutOfRange` below the log start or above the high watermark.
    pub fn read_memory(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Option<ReadBatches>, SegmentError> {
        let read = self.read_tail(partition, visible, Span::new(from, bytes_max, at_least_one))?;
        Ok(read.map(|(batches, _)| batches))
    }

    /// Reads a span, but returns None if a file would have to be read.
    pub(crate) fn read_tail(
        &self,
        of: TopicPartition,
        visible: LogIndex,
        span: Span,
    ) -> Result<Option<Read>, SegmentError> {
        let in_tail = self.find(of, visible)?.tail.lock().read(visible, span);
        match in_tail {
            TailRead::OutOfRange => Err(SegmentError::OffsetOutOfRange),
            TailRead::Found(read, next) => Ok(Some((read, next))),
            TailRead::InFiles(_) | TailRead::Staged(_) => Ok(None),
        }
    }
}
