//! Reads applied entries back from the Raft log, newest first, for the status page.
//!
//! Nothing is recorded for this when entries are written or applied. One entry is in memory at a time.

use std::io;

use openraft::EntryPayload;

use super::log_store::LogStore;
use super::types::{index_and_term, members_of};
use crate::log::entry::Stored;
use crate::types::{LogIndex, Term};

/// An entry that this node has applied.
pub(crate) struct AppliedEntry {
    pub index: LogIndex,
    pub term: Term,
    /// The encoded size of a command, and 0 for other entries.
    pub bytes: usize,
    pub content: Stored,
}

pub(in crate::log) fn read(store: &LogStore, index: u64) -> io::Result<Option<AppliedEntry>> {
    let Some(entry) = store.read_blocking(index, index + 1, 0)?.pop() else { return Ok(None) };
    let (index, term) = index_and_term(&entry.log_id);
    let (bytes, content) = match &entry.payload {
        EntryPayload::Blank => (0, Stored::Blank),
        EntryPayload::Normal(proposal) => (proposal.bytes(), Stored::Command(proposal.entry().clone())),
        EntryPayload::Membership(membership) => (0, Stored::Members(members_of(membership))),
    };
    Ok(Some(AppliedEntry { index, term, bytes, content }))
}
