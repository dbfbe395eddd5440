//! Rewrites the batches from which the leader has dropped some records as duplicates.
//!
//! Rewriting compresses a batch again, which takes about 70 ms for a megabyte of gzip. So the leader only marks the
//! dropped records, and the sequencer *cuts* them outside its lock (`log/sequencer/cuts.rs`). Raft never gets a batch
//! that awaits its cut.

use crate::config::limits::DEDUPE_UNPACKED_BYTES_MAX;
use crate::state::command::{Batch, Command};
use crate::types::BatchKeys;
use crate::types::keys::without;
use crate::types::record_batch::HEADER_BYTES;

/// How many times longer it takes to cut a compressed byte than an uncompressed one, at least.
const COMPRESSED_WEIGHT: usize = 32;

/// Returns whether the batch still has the records that its keys mark as dropped.
pub(crate) fn awaits_cut(batch: &Batch) -> bool {
    let is_whole = |keys: &BatchKeys| usize::try_from(batch.view().record_count()) == Ok(keys.keys.len());
    batch.keys.as_ref().is_some_and(|keys| keys.cut.is_some() && batch.records.len() > HEADER_BYTES && is_whole(keys))
}

/// Estimates the work of cutting a batch, in uncompressed bytes.
pub(in crate::leader) fn cut_work(batch: &Batch) -> usize {
    batch.records.len() * if batch.view().codec() == 0 { 1 } else { COMPRESSED_WEIGHT }
}

/// Returns whether any batch of the command awaits its cut.
pub(crate) fn needs_cuts(command: &Command) -> bool {
    command.batches().iter().any(awaits_cut)
}

/// Removes the dropped records, if the batch still has them. A batch that cannot be rewritten keeps all its records,
/// but the code that extracted its keys has ruled that out.
pub(crate) fn cut(batch: &mut Batch) {
    let Some(keys) = batch.keys.clone().filter(|_| awaits_cut(batch)) else { return };
    *batch = match without(&batch.view(), keys.dropped(), DEDUPE_UNPACKED_BYTES_MAX) {
        Ok(rest) => Batch { keys: Some(keys), ..Batch::new(batch.to, &rest) },
        Err(_) => Batch::new(batch.to, &batch.view()).with_keys(BatchKeys::whole(keys.keys.clone())),
    };
}
