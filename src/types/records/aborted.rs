//! Hides the batches of aborted transactions, as a `read_committed` consumer does.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Walk;
use crate::types::RecordBatch;
use crate::types::record_batch::HEADER_BYTES;

/// A tagged field of a partition in ListOffsets. With it, the latest offset is the one from which the partition has
/// only markers and aborted records. Other brokers ignore it.
pub(crate) const END_OF_RECORDS_TAG: i32 = 0x4b44;
/// The tagged field by which DescribeTransactions asks why transactions are logged, and that carries each reason.
pub(crate) const LOGGED_REASON_TAG: i32 = 0x4b46;
/// The tagged field by which ListTransactions asks for stuck producers, and that describes each of them as JSON.
pub(crate) const STUCK_PRODUCER_TAG: i32 = 0x4b60;
/// The tagged field that turns an EndTxn without a producer into the order to abort the id's next commit.
pub(crate) const ABORT_NEXT_COMMIT_TAG: i32 = 0x4b61;

impl RecordBatch {
    /// Returns whether the batch is the marker of an aborted transaction.
    pub(crate) fn is_abort_marker(&self) -> bool {
        let key = || Walk(&self.bytes()[HEADER_BYTES..]).record()?.keyed()?.key;
        self.is_control() && key().is_some_and(|key| key.get(2..4) == Some(&[0, 0]))
    }
}

/// An element of the list of aborted transactions in a Fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// The filter for one partition of one fetch.
#[derive(Debug, Default)]
pub(crate) struct AbortedFilter {
    /// The transactions that no batch has reached yet, the earliest last.
    ahead: Vec<AbortedTransaction>,
    /// The producers whose batches are hidden until their next abort marker.
    hidden: BTreeSet<i64>,
}

impl FromIterator<AbortedTransaction> for AbortedFilter {
    fn from_iter<T: IntoIterator<Item = AbortedTransaction>>(list: T) -> Self {
        let mut ahead = Vec::from_iter(list);
        ahead.sort_unstable_by_key(|aborted| Reverse(aborted.first_offset));
        Self { ahead, hidden: BTreeSet::new() }
    }
}

impl AbortedFilter {
    /// Returns whether a batch is a marker or was aborted. Call it for every batch, in offset order.
    pub(crate) fn hides(&mut self, batch: &RecordBatch) -> bool {
        let last_offset = batch.base_offset().saturating_add(i64::from(batch.last_offset_delta()));
        while let Some(reached) = self.ahead.pop_if(|aborted| aborted.first_offset <= last_offset) {
            self.hidden.insert(reached.producer_id);
        }
        if batch.is_abort_marker() {
            self.hidden.remove(&batch.producer_id());
        }
        batch.is_control() || batch.is_transactional() && self.hidden.contains(&batch.producer_id())
    }
}
