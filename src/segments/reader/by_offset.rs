//! Reads a partition from an offset on, at a visible index: through its segments, and then from its tail.
//!
//! A fetch takes a long run of small batches from the file although the tail has it too, because it is then sent
//! without a copy. If the file fails, the tail serves it.

use super::Reading;
use crate::segments::partition::{Partition, TailRead};
use crate::segments::{ReadBatches, SegmentError, Segments, Span};
use crate::types::{LogIndex, Offset, TopicPartition};

/// Batches, and the offset from which the next read continues.
type Read = (ReadBatches, i64);

/// Where a read takes its batches from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sources {
    All,
    Local,
    /// The files are preferred for a backlog.
    LocalToSend,
}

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
        Ok(self.read_where(of, visible, span, Sources::All)?.expect("a read that may download always has a result"))
    }

    /// Reads a span, but returns None if the first batch would have to be downloaded.
    pub(crate) fn read_local(
        &self,
        of: TopicPartition,
        visible: LogIndex,
        span: Span,
    ) -> Result<Option<Read>, SegmentError> {
        self.read_where(of, visible, span, Sources::Local)
    }

    /// Reads a span for a fetch. Returns None if the first batch would have to be downloaded, or if a file should be
    /// read and `may_block` is not set.
    pub(crate) fn read_to_send(
        &self,
        of: TopicPartition,
        visible: LogIndex,
        span: Span,
        may_block: bool,
    ) -> Result<Option<Read>, SegmentError> {
        if may_block {
            return self.read_where(of, visible, span, Sources::LocalToSend);
        }
        let partition = self.find(of, visible)?;
        if self.written_backlog(&partition, visible, span).is_some() {
            return Ok(None);
        }
        read_tail(&partition, visible, span)
    }

    /// Returns the offset up to which the files have the span, if it begins with a backlog and the disk is not slow.
    fn written_backlog(&self, partition: &Partition, visible: LogIndex, span: Span) -> Option<i64> {
        let rest = partition.tail.lock().after_backlog(visible, span)?;
        let written = partition.files.lock().segments.last()?.next;
        (written >= rest.start && !self.shared.disk_calls.is_one_slow()).then(|| written.min(rest.end))
    }

    fn read_backlog(&self, partition: &Partition, visible: LogIndex, span: Span) -> Option<Read> {
        let until = self.written_backlog(partition, visible, span)?;
        let segment = partition.segment_from(span.from).filter(|segment| segment.base <= span.from)?;
        let reading = Reading::open(&self.shared, partition, segment).ok()?.filter(|it| !it.is_cold())?;
        reading.read(span.from, until, span.bytes_max, span.at_least_one).ok().filter(|(_, next)| *next > span.from)
    }

    fn read_where(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        span: Span,
        sources: Sources,
    ) -> Result<Option<Read>, SegmentError> {
        let partition = self.find(partition, visible)?;
        let (mut read, mut from) = (ReadBatches::default(), span.from);
        loop {
            let bytes_max = span.bytes_max.saturating_sub(read.bytes);
            let at_least_one = span.at_least_one && read.bytes == 0;
            let rest = Span { from, bytes_max, at_least_one, ..span };
            if sources == Sources::LocalToSend
                && let Some((more, next)) = self.read_backlog(&partition, visible, rest)
            {
                read.extend(more);
                from = next;
                continue;
            }
            let in_tail = partition.tail.lock().read(visible, rest);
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
            if sources != Sources::All && opened.as_ref().is_ok_and(Reading::is_cold) {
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
    #[cfg(test)]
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
        read_tail(&*self.find(of, visible)?, visible, span)
    }
}

fn read_tail(partition: &Partition, visible: LogIndex, span: Span) -> Result<Option<Read>, SegmentError> {
    let in_tail = partition.tail.lock().read(visible, span);
    match in_tail {
        TailRead::OutOfRange => Err(SegmentError::OffsetOutOfRange),
        TailRead::Found(read, next) => Ok(Some((read, next))),
        TailRead::InFiles(_) | TailRead::Staged(_) => Ok(None),
    }
}
