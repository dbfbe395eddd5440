//! A running hash of the applied log, which replicas compare ([`cross_check`](crate::log::peers::cross_check)).
//!
//! Each entry's hash covers the previous hash, the entry's id and its stored bytes. Checkpoints store the hash after
//! the membership, where earlier releases ignore it. A node that starts from a checkpoint without a hash begins a new
//! chain. Two hashes are comparable only if their chains begin at the same index. All replicas begin a new chain when
//! the feature level first rises, so an upgraded cluster is comparable from then on.

use std::collections::VecDeque;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::types::{self, Id, LogId, RaftEntry, id_of};
use crate::segments::Checkpoint;
use crate::types::encoding;

/// How many recent hashes are kept. Replicas that are further apart are compared once they are closer.
const HISTORY_ENTRIES: usize = 1 << 16;

/// The hash of the log up to one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The first index that the hash covers.
    pub since: u64,
    /// The last entry that it covers.
    pub id: Id,
    pub hash: u64,
}

/// What a checkpoint stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Chain {
    since: u64,
    hash: u64,
    /// The time of the last command, in milliseconds since the Unix epoch.
    time_ms: i64,
}

/// The running hash of one replica.
#[derive(Debug, Default)]
pub(crate) struct LogHash {
    chain: Chain,
    last: Option<Id>,
    /// The hashes of the newest entries; the last is that of `last`.
    history: VecDeque<u64>,
}

impl LogHash {
    /// Continues at a checkpoint, or begins at index 0 without one.
    pub fn of(checkpoint: Option<&Checkpoint>) -> Self {
        let Some(Checkpoint { applied, raft, .. }) = checkpoint else { return Self::default() };
        Self::at_checkpoint(applied.map(|(index, term)| types::log_id(index, term)), raft)
    }

    fn at_checkpoint(applied: Option<LogId>, raft: &[u8]) -> Self {
        let Some(last) = applied.as_ref().map(id_of) else { return Self::default() };
        let stored = postcard::from_bytes(types::after_membership(raft)).ok();
        let chain = stored.unwrap_or(Chain { since: last.1 + 1, ..Chain::default() });
        Self { chain, last: Some(last), history: VecDeque::from([chain.hash]) }
    }

    /// Returns the Raft data of a checkpoint: `membership`, then the hash.
    pub fn append_to(&self, membership: &[u8]) -> Bytes {
        encoding::appended(membership.to_vec(), &self.chain).into()
    }

    /// Begins a new chain at the entry that is added next.
    pub fn restart(&mut self, since: u64) {
        (self.chain.since, self.chain.hash) = (since, 0);
        self.history.clear();
    }

    /// Adds the next applied entry.
    pub fn add(&mut self, entry: &RaftEntry) {
        let id = id_of(&entry.log_id);
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        digest.update([self.chain.hash, id.0, id.1].map(u64::to_le_bytes).as_flattened());
        if let EntryPayload::Normal(proposal) = &entry.payload {
            proposal.pieces().iter().for_each(|piece| digest.update(piece));
            self.chain.time_ms = proposal.entry().now_ms;
        } else {
            types::encode(entry).iter().for_each(|piece| digest.update(piece));
        }
        (self.chain.hash, self.last) = (digest.finalize(), Some(id));
        if self.history.len() == HISTORY_ENTRIES {
            self.history.pop_front();
        }
        self.history.push_back(self.chain.hash);
    }

    /// Returns the hash of everything applied, or None before the first entry.
    pub fn mark(&self) -> Option<Mark> {
        Some(Mark { since: self.chain.since, id: self.last?, hash: self.chain.hash })
    }

    /// Returns whether this log had the same hash at `mark`'s index, or None if the two cannot be compared.
    pub fn matches(&self, mark: &Mark) -> Option<bool> {
        if mark.since != self.chain.since || mark.id.1 < mark.since {
            return None;
        }
        let back = usize::try_from(self.last?.1.checked_sub(mark.id.1)?).ok()?;
        self.history.iter().nth_back(back).map(|hash| *hash == mark.hash)
    }

    /// Returns the time of the last applied command, or 0 if that is not known.
    pub fn time_ms(&self) -> i64 {
        self.chain.time_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::peers::message::of_id;
    use crate::log::raft::types::{Proposal, StoredMembership, decode_membership, encode_membership, index_and_term};
    use crate::state::command::{Command, Entry};

    fn entry(index: u64, now_ms: i64) -> RaftEntry {
        let proposal = Proposal::new(Entry { now_ms, command: Command::Produce(Vec::new()) }, None);
        RaftEntry { log_id: of_id((1, index)), payload: EntryPayload::Normal(proposal) }
    }

    fn of_times(times: &[i64]) -> LogHash {
        let mut hash = LogHash::default();
        (0..).zip(times).for_each(|(index, time)| hash.add(&entry(index, *time)));
        hash
    }

    #[test]
    fn one_different_entry_changes_every_later_log_hash() {
        let mark = |times| of_times(times).mark().unwrap();
        let log = of_times(&[1, 2, 3, 4]);
        assert_eq!(log.matches(&mark(&[1, 2, 3])), Some(true));
        assert_eq!(log.matches(&mark(&[1, 9, 3, 4])), Some(false));
        assert_eq!(log.matches(&mark(&[1, 2, 3, 4, 5])), None, "it is ahead");
    }

    #[test]
    fn a_proposed_entry_and_its_stored_form_hash_alike() {
        let proposed = entry(0, 7);
        let (index, term) = index_and_term(&proposed.log_id);
        let mut follower = LogHash::default();
        follower.add(&types::decode(index, term, types::encode(&proposed).concat().into()).unwrap());
        assert_eq!(follower.mark(), of_times(&[7]).mark());
    }

    #[test]
    fn the_log_hash_continues_from_a_checkpoint_or_restarts_if_it_has_none() {
        let (membership, applied) = (encode_membership(&StoredMembership::default()), Some(of_id((1, 1))));
        let stored = of_times(&[1, 2]).append_to(&membership);
        assert_eq!(decode_membership(&stored).unwrap(), StoredMembership::default());
        let (mut continued, mut anew) =
            (LogHash::at_checkpoint(applied, &stored), LogHash::at_checkpoint(applied, &membership));
        assert_eq!(continued.time_ms(), 2);
        continued.add(&entry(2, 3));
        anew.add(&entry(2, 3));
        let whole = of_times(&[1, 2, 3]).mark().unwrap();
        assert_eq!((continued.matches(&whole), anew.matches(&whole)), (Some(true), None));
        for hash in [&mut continued, &mut anew] {
            hash.restart(3);
            hash.add(&entry(3, 4));
        }
        assert_eq!(anew.matches(&continued.mark().unwrap()), Some(true));
    }
}
