//! Keeps the partitions' open and aborted transactions current, and gives them to readers.
//!
//! Apply adds rows to the aborted lists. Only the writer removes them, at a checkpoint, so a manifest has a row for
//! every aborted batch in the files that it lists.

use std::sync::atomic::Ordering;

use super::format::segment::Segment;
use super::partition::Partition;
use super::partition::aborted::AbortedList;
use super::{Bounds, Installed, SegmentError, Segments};
use crate::state::command::StageEffects;
use crate::types::{LogIndex, Offset, TopicPartition};

/// The offsets of a partition at a visible index.
#[derive(Clone, Debug)]
pub(crate) struct Stable {
    pub bounds: Bounds,
    /// The offset below which every transaction has ended, and at least the log start offset.
    pub last_stable_offset: Offset,
    /// Present if it was asked for and is not empty. Take it before the read, because compaction removes rows.
    pub aborted: Option<AbortedList>,
}

impl Segments {
    /// Returns the bounds and the last stable offset of a partition at `visible`, and its aborted list if wanted.
    pub(crate) fn stable(
        &self,
        of: TopicPartition,
        visible: LogIndex,
        with_aborted: bool,
    ) -> Result<Stable, SegmentError> {
        let partition = self.find(of, visible)?;
        let tail = partition.tail.lock();
        let (bounds, aborted) = (tail.bounds(visible), &tail.transactions.aborted);
        let stable_until = Offset(tail.transactions.stable_until(bounds.high_watermark.0));
        let aborted = (with_aborted && aborted.len() > 0).then(|| aborted.clone());
        Ok(Stable { bounds, last_stable_offset: stable_until.max(bounds.log_start_offset), aborted })
    }

    /// Follows an entry. Call it before the entry's batches are pushed.
    pub(super) fn follow_transactions(&self, effects: &StageEffects) {
        for (of, open_from) in &effects.open_from {
            self.known(*of).tail.lock().set_open_from(*open_from);
        }
        for (of, row) in &effects.aborted {
            self.known(*of).tail.lock().transactions.aborted.push(*row);
            self.shared.aborted_rows.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Tells the partitions of the checkpoint that was opened where their oldest open transactions begin.
    pub(crate) fn resume_transactions(&self, oldest: impl Iterator<Item = (TopicPartition, Offset)>) {
        let table = self.shared.table.read();
        oldest.for_each(|(of, first_offset)| resume(table.get(&of).map(|it| &**it), first_offset));
    }

    /// Returns the number of rows in all aborted lists. It may miss those that were added during the last checkpoint.
    pub(crate) fn aborted_rows(&self) -> usize {
        self.shared.aborted_rows.load(Ordering::Relaxed)
    }

    /// Returns the number of rows in a partition's aborted list.
    pub(crate) fn aborted_rows_of(&self, of: TopicPartition) -> usize {
        let partition = self.shared.table.read().get(&of).cloned();
        partition.map_or(0, |partition| partition.aborted_rows())
    }
}

impl Installed {
    /// Does what [`Segments::resume_transactions`] does, before readers can see these partitions.
    pub(crate) fn resume_transactions(&self, oldest: impl Iterator<Item = (TopicPartition, Offset)>) {
        oldest.for_each(|(of, first_offset)| resume(self.table.get(&of).map(|it| &**it), first_offset));
    }
}

/// A transaction keeps its partitions of deleted topics, which have no log.
fn resume(partition: Option<&Partition>, first_offset: Offset) {
    if let Some(partition) = partition {
        partition.tail.lock().transactions.set_open_from(i64::MIN, Some(first_offset.0));
    }
}

impl Partition {
    pub(super) fn aborted_rows(&self) -> usize {
        self.tail.lock().transactions.aborted.len()
    }

    /// Removes the rows that neither a reader at `least` or later nor a compaction needs, and returns those that belong
    /// into a manifest. `end` is the offset after the last written batch.
    pub(super) fn prune_aborted(&self, least: Option<LogIndex>, end: i64) -> AbortedList {
        let (readable_from, compactable_from) = {
            let list = self.files.lock();
            let first_uncompacted = |segments: &[Segment]| {
                segments.iter().find(|segment| segment.compacted.by == 0).map_or(end, |segment| segment.base)
            };
            (first_uncompacted(&list.segments), first_uncompacted(list.live()))
        };
        let mut tail = self.tail.lock();
        let log_start = least.map_or(0, |least| tail.log_start(least));
        // Rows below the log start stay with their segment, or replicas would compact it differently.
        let needed_from = readable_from.min(tail.begin()).max(log_start).min(compactable_from);
        tail.transactions.aborted.drop_below(needed_from);
        tail.transactions.aborted.below(end)
    }
}
