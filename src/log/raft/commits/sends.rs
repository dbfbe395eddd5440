//! The offsets of open transactions in send order. Their batches interleave, and the state has only their bounds.

use std::collections::BTreeMap;

use super::codec::Span;
use crate::state::command::Effects;

/// The memory of a transaction, and of each of its batches in a vector that may be half empty.
const TRANSACTION_BYTES: usize = 256;
const BATCH_BYTES: usize = 2 * size_of::<Span>();

/// The batches of one transaction.
pub(super) struct Sent {
    pub spans: Vec<Span>,
    pub is_whole: bool,
}

/// The transactions by producer id.
#[derive(Default)]
pub(super) struct Sends {
    open: BTreeMap<i64, Sent>,
    bytes: usize,
}

impl Sends {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the batches of a step, if there is room. `is_first` says that its transaction had appended nothing before.
    pub fn add(&mut self, producer_id: i64, is_first: bool, effects: &Effects, bytes_max: usize) {
        let more = effects.appended.len() * BATCH_BYTES;
        if self.bytes + TRANSACTION_BYTES + more > bytes_max {
            self.open.entry(producer_id).and_modify(|sent| sent.is_whole = false);
        } else if more > 0 {
            let sent = self.open.entry(producer_id).or_insert_with(|| {
                self.bytes += TRANSACTION_BYTES;
                Sent { spans: Vec::new(), is_whole: is_first }
            });
            sent.spans.extend(effects.appended.iter().map(|it| (it.to, it.base_offset.0..it.next_offset.0)));
            self.bytes += more;
        }
    }

    pub fn take(&mut self, producer_id: i64) -> Option<Sent> {
        let sent = self.open.remove(&producer_id)?;
        self.bytes -= TRANSACTION_BYTES + sent.spans.len() * BATCH_BYTES;
        Some(sent)
    }

    /// Forgets the transactions that an entry has aborted, or whose topic it has deleted. The latter cannot commit, and
    /// may end without a marker.
    pub fn forget_failed(&mut self, effects: &Effects) {
        for (_, aborted) in &effects.stages.aborted {
            self.take(aborted.producer_id);
        }
        for topic in &effects.deleted {
            let failed = self.open.iter().filter(|(_, sent)| sent.spans.iter().any(|(of, _)| of.topic == *topic));
            for producer_id in Vec::from_iter(failed.map(|(id, _)| *id)) {
                self.take(producer_id);
            }
        }
    }
}
