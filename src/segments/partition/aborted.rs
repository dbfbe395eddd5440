//! What a `read_committed` reader needs to know of a partition's transactions in send order: from where they are open,
//! and which ones were aborted.
//!
//! The aborted list describes this node's files, which each replica compacts at its own speed. So it is kept with the
//! tail and in the manifest, and not in the replicated state.

use std::collections::VecDeque;

use crate::state::command::AbortedRow;
use crate::types::RecordBatch;
use crate::types::records::aborted::AbortedTransaction;

/// The aborted transactions of a partition, ordered by their markers. A clone shares the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AbortedList(imbl::Vector<AbortedRow>);

impl FromIterator<AbortedRow> for AbortedList {
    fn from_iter<T: IntoIterator<Item = AbortedRow>>(rows: T) -> Self {
        Self(rows.into_iter().collect())
    }
}

impl AbortedList {
    pub(in crate::segments) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::segments) fn rows(&self) -> &imbl::Vector<AbortedRow> {
        &self.0
    }

    pub(in crate::segments) fn push(&mut self, row: AbortedRow) {
        self.0.push_back(row);
    }

    /// Returns how many markers are below an offset.
    fn count_below(&self, offset: i64) -> usize {
        self.0.binary_search_by_key(&offset, |row| row.marker_offset).unwrap_or_else(|at| at)
    }

    /// Removes the rows whose marker is below an offset.
    pub(in crate::segments) fn drop_below(&mut self, offset: i64) {
        match self.count_below(offset) {
            0 => {}
            count => self.0 = self.0.split_off(count),
        }
    }

    /// Returns the rows whose marker is below an offset.
    pub(in crate::segments) fn below(&self, offset: i64) -> Self {
        Self(self.0.take(self.count_below(offset)))
    }

    /// Returns the transactions that a read of the offsets `from..until` must report. A row whose marker is below
    /// `from` would make the client hide that producer's next transaction too.
    pub(crate) fn within(&self, from: i64, until: i64) -> Vec<AbortedTransaction> {
        let (mut found, mut rows) = (Vec::new(), self.0.focus());
        for at in if from < until { self.count_below(from) } else { self.len() }..self.len() {
            let AbortedRow { producer_id, first_offset, stable_offset, .. } = *rows.index(at);
            if first_offset < until {
                found.push(AbortedTransaction { producer_id, first_offset });
            }
            if stable_offset >= until {
                break;
            }
        }
        found
    }

    /// Prepares the transactions that begin below an offset for looking batches up.
    pub(in crate::segments) fn by_producer(&self, until: i64) -> AbortedRanges {
        let rows = self.0.iter().filter(|row| row.first_offset < until);
        let mut ranges: Vec<_> = rows.map(|row| (row.producer_id, row.marker_offset, row.first_offset)).collect();
        ranges.sort_unstable();
        AbortedRanges(ranges)
    }
}

/// The producer id, marker's offset and first offset of aborted transactions, sorted.
pub(in crate::segments) struct AbortedRanges(Vec<(i64, i64, i64)>);

impl AbortedRanges {
    /// Returns whether a stored batch with records belongs to one of them.
    pub(in crate::segments) fn contain(&self, batch: &RecordBatch) -> bool {
        let (producer_id, offset) = (batch.producer_id(), batch.base_offset());
        let next = self.0.get(self.0.partition_point(|(id, marker, _)| (*id, *marker) < (producer_id, offset)));
        batch.is_transactional() && next.is_some_and(|(id, _, first)| *id == producer_id && *first <= offset)
    }
}

/// The transactions in send order of one partition.
#[derive(Debug, Default)]
pub(in crate::segments) struct TailTransactions {
    /// The first offset of the oldest open transaction, each value with the log end before the entry that set it. It is
    /// looked up by the high watermark and not by a log index, so the two agree even for a reader without a pin.
    open_from: VecDeque<(i64, Option<i64>)>,
    pub aborted: AbortedList,
}

impl TailTransactions {
    /// Sets the value for every high watermark above `end`.
    pub(in crate::segments) fn set_open_from(&mut self, end: i64, open_from: Option<i64>) {
        self.open_from.pop_back_if(|(at, _)| *at == end);
        self.open_from.push_back((end, open_from));
    }

    /// Returns the offset below which all transactions had ended when the log ended at `high_watermark`.
    pub(in crate::segments) fn stable_until(&self, high_watermark: i64) -> i64 {
        let count = self.open_from.partition_point(|(end, _)| *end < high_watermark);
        let open_from = count.checked_sub(1).and_then(|last| self.open_from[last].1);
        open_from.map_or(high_watermark, |open_from| open_from.min(high_watermark))
    }

    /// Forgets the values for high watermarks below `begin`, which no reader can get any more.
    pub(in crate::segments) fn evict(&mut self, begin: i64) {
        let count = self.open_from.partition_point(|(end, _)| *end < begin);
        self.open_from.drain(..count.saturating_sub(1));
        if self.open_from.capacity() > 4 * self.open_from.len().max(4) {
            self.open_from.shrink_to(2 * self.open_from.len());
        }
    }
}
