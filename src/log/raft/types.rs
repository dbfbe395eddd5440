//! The types that openraft is instantiated with, and the encodings of its ids, votes and memberships.
//!
//! A term has at most one leader (`leader_id_std`), so the term can serve as Kafka's leader epoch. The application data
//! is an entry and its encoded buffers in an `Arc`: the entry cache, replication and apply share one copy.

use std::sync::Arc;

use bytes::Bytes;
use openraft::raft::responder::Responder;

use crate::log::entry::{self, EntryError, Members, Node, Stored};
use crate::os::Instant;
use crate::state::command::{Entry, Outcome};
use crate::traces::{Moment, RequestTrace};
use crate::types::encoding;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Term};

/// openraft's type configuration. It is written out because `declare_raft_types` takes no generic responder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = Outcome;
    type NodeId = u64;
    type Node = Node;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Node>;
    type Payload = openraft::EntryPayload<Proposal, Membership>;
    type Entry = openraft::Entry<CommittedLeaderId, Self::Payload>;
    type AsyncRuntime = super::executor::Runtime;
    type Responder<T>
        = Completer<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

type CommittedLeaderId =
    <openraft::impls::leader_id_std::LeaderId<u64, u64> as openraft::vote::RaftLeaderId>::Committed;
/// A log id: term and index.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// The members with the log id of the entry that set them.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The members.
pub type Membership = openraft::Membership<u64, Node>;
/// openraft's metrics.
pub type RaftMetrics = openraft::metrics::RaftMetrics<TypeConfig>;
/// The result of a write.
pub type WriteResult = openraft::raft::ClientWriteResult<TypeConfig>;

/// An entry to replicate, together with its encoding.
#[derive(Clone)]
pub struct Proposal(Arc<Inner>);

struct Inner {
    entry: Entry,
    pieces: Vec<Bytes>,
    bytes: usize,
    proposed: Option<Instant>,
    trail: Option<Arc<RequestTrace>>,
}

impl Proposal {
    /// Encodes an entry that this node proposes. `trail` is the trace of the request that caused it.
    pub fn new(entry: Entry, trail: Option<Arc<RequestTrace>>) -> Self {
        let pieces = entry::encode(&entry);
        let bytes = pieces.iter().map(Bytes::len).sum();
        let proposed = Instant::now();
        if let Some(trail) = &trail {
            trail.reached(Moment::Proposed, proposed);
        }
        Self(Arc::new(Inner { entry, pieces, bytes, proposed: Some(proposed), trail }))
    }

    /// Returns the entry.
    pub fn entry(&self) -> &Entry {
        &self.0.entry
    }

    /// Returns the encoded buffers.
    pub fn pieces(&self) -> &[Bytes] {
        &self.0.pieces
    }

    /// Returns the encoded size.
    pub fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// Returns when this node proposed the entry. None if it came from the log or from a peer.
    pub fn proposed(&self) -> Option<Instant> {
        self.0.proposed
    }

    /// Returns the trace of the request that caused the entry, if that request is traced.
    pub fn trail(&self) -> Option<&Arc<RequestTrace>> {
        self.0.trail.as_ref()
    }
}

impl std::fmt::Debug for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.entry.fmt(f)
    }
}

impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.bytes)
    }
}

/// The callback of a [`Completer`]. It gets the result, or None if openraft dropped the proposal without one.
pub type OnComplete<T> = Box<dyn FnOnce(Option<T>) + Send>;

/// Delivers a proposal's result exactly once, even if openraft stops and drops the proposal.
pub struct Completer<T> {
    on: Option<OnComplete<T>>,
}

impl<T> Completer<T> {
    /// Creates a completer that calls `on`.
    pub fn new(on: OnComplete<T>) -> Self {
        Self { on: Some(on) }
    }
}

impl<T> Drop for Completer<T> {
    fn drop(&mut self) {
        if let Some(on) = self.on.take() {
            on(None);
        }
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for Completer<T> {
    fn on_complete(mut self, result: T) {
        if let Some(on) = self.on.take() {
            on(Some(result));
        }
    }
}

/// Builds a log id from an index and a term.
pub fn log_id(index: LogIndex, term: Term) -> LogId {
    LogId::new_term_index(term.0, index.0)
}

/// Splits a log id into its index and term.
pub fn index_and_term(id: &LogId) -> (LogIndex, Term) {
    (LogIndex(id.index()), Term(id.committed_leader_id().term))
}

/// Encodes an entry as the buffers that are stored.
pub fn encode(entry: &RaftEntry) -> Vec<Bytes> {
    match &entry.payload {
        openraft::EntryPayload::Blank => vec![entry::encode_blank()],
        openraft::EntryPayload::Normal(proposal) => proposal.pieces().to_vec(),
        openraft::EntryPayload::Membership(members) => vec![entry::encode_members(&members_of(members))],
    }
}

/// Decodes a stored entry.
///
/// # Errors
/// If the bytes are not an entry.
pub fn decode(index: LogIndex, term: Term, bytes: Bytes) -> Result<RaftEntry, EntryError> {
    let payload = match entry::decode_stored(bytes.clone())? {
        Stored::Blank => openraft::EntryPayload::Blank,
        Stored::Command(entry) => {
            let inner = Inner { entry, bytes: bytes.len(), pieces: vec![bytes], proposed: None, trail: None };
            openraft::EntryPayload::Normal(Proposal(Arc::new(inner)))
        }
        Stored::Members(members) => openraft::EntryPayload::Membership(membership_of(members)?),
    };
    Ok(RaftEntry { log_id: log_id(index, term), payload })
}

/// Converts openraft's membership to the stored form.
pub fn members_of(membership: &Membership) -> Members {
    Members {
        voters: membership.get_joint_config().clone(),
        nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect_tree(),
    }
}

/// Converts stored members to openraft's membership.
///
/// # Errors
/// If a voter has no address, or a set of voters is empty.
pub fn membership_of(members: Members) -> Result<Membership, EntryError> {
    if members == Members::default() {
        return Ok(Membership::default());
    }
    if members.voters.iter().any(std::collections::BTreeSet::is_empty) {
        return Err(EntryError::Members("a set of voters is empty".to_owned()));
    }
    Membership::new(members.voters, members.nodes).map_err(|error| EntryError::Members(error.to_string()))
}

const LOG_ID_BYTES: usize = 16;
const VOTE_BYTES: usize = 17;

/// Encodes a log id as 16 bytes: term and index, little endian.
pub fn encode_log_id(id: &LogId) -> Bytes {
    let (index, term) = index_and_term(id);
    Bytes::from([term.0.to_le_bytes(), index.0.to_le_bytes()].concat())
}

/// Decodes what [`encode_log_id`] wrote. Returns None for other bytes.
pub fn decode_log_id(bytes: &[u8]) -> Option<LogId> {
    let bytes: &[u8; LOG_ID_BYTES] = bytes.try_into().ok()?;
    let (term, index) = bytes.split_at(8);
    let number = |part: &[u8]| part.try_into().ok().map(u64::from_le_bytes);
    Some(log_id(LogIndex(number(index)?), Term(number(term)?)))
}

/// Encodes a vote as 17 bytes: term, node id, and whether the vote is committed.
pub fn encode_vote(vote: &Vote) -> Bytes {
    let id = &vote.leader_id;
    Bytes::from([&id.term.to_le_bytes()[..], &id.voted_for.to_le_bytes()[..], &[u8::from(vote.committed)]].concat())
}

/// Decodes what [`encode_vote`] wrote. Returns None for other bytes.
pub fn decode_vote(bytes: &[u8]) -> Option<Vote> {
    let bytes: &[u8; VOTE_BYTES] = bytes.try_into().ok()?;
    let number = |from: usize| bytes[from..from + 8].try_into().ok().map(u64::from_le_bytes);
    let (term, node) = (number(0)?, number(8)?);
    match bytes[16] {
        0 => Some(Vote::new(term, node)),
        1 => Some(Vote::new_committed(term, node)),
        _ => None,
    }
}

/// The first byte of a checkpoint's membership. Earlier builds stored no directory ids, and began with 0 or 1, the tag
/// of an `Option`.
const WITH_DIRECTORIES: u8 = 2;

/// Encodes a membership for a checkpoint: the log id of the entry that set it, and the members.
pub fn encode_membership(membership: &StoredMembership) -> Bytes {
    let at = membership.log_id().as_ref().map(|id| {
        let (index, term) = index_and_term(id);
        (index.0, term.0)
    });
    let stored = (at, members_of(membership.membership()));
    Bytes::from(encoding::appended(vec![WITH_DIRECTORIES], &stored))
}

/// Decodes what [`encode_membership`] wrote.
///
/// # Errors
/// If the bytes are not a membership.
pub fn decode_membership(bytes: &[u8]) -> Result<StoredMembership, EntryError> {
    let (at, members): (Option<(u64, u64)>, Members) = match bytes {
        [WITH_DIRECTORIES, stored @ ..] => postcard::from_bytes(stored)?,
        old => entry::old_members(old)?,
    };
    let at = at.map(|(index, term)| log_id(LogIndex(index), Term(term)));
    Ok(StoredMembership::new(at, membership_of(members)?))
}

/// Returns what follows the membership in a checkpoint's Raft data.
pub(super) fn after_membership(bytes: &[u8]) -> &[u8] {
    let [WITH_DIRECTORIES, stored @ ..] = bytes else { return &[] };
    postcard::take_from_bytes::<(Option<(u64, u64)>, Members)>(stored).map_or(&[], |(_, rest)| rest)
}

/// A log id in small messages: (term, index).
pub type Id = (u64, u64);

/// Converts a log id to the form that small messages use.
pub fn id_of(id: &LogId) -> Id {
    let (index, term) = index_and_term(id);
    (term.0, index.0)
}

/// Reverses [`id_of`].
pub fn of_id((term, index): Id) -> LogId {
    log_id(LogIndex(index), Term(term))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn raft_log_ids_and_votes_round_trip() {
        let id = log_id(LogIndex(7), Term(3));
        assert_eq!(decode_log_id(&encode_log_id(&id)), Some(id));
        for vote in [Vote::new(5, 2), Vote::new_committed(u64::MAX, 0)] {
            assert_eq!(decode_vote(&encode_vote(&vote)), Some(vote));
        }
        assert_eq!(decode_log_id(&[0; 15]), None);
        assert_eq!(decode_vote(&[2; VOTE_BYTES]), None, "neither committed nor not");
    }

    #[test]
    fn raft_membership_round_trips_and_its_earlier_format_is_decoded() {
        let node = Node { rpc: "a:1".into(), host: "h".into(), port: 1, rack: None, directory: [7; 16] };
        let members = Members { voters: vec![[1].into()], nodes: [(1, node)].into() };
        let stored = StoredMembership::new(Some(log_id(LogIndex(0), Term(0))), membership_of(members).unwrap());
        assert_eq!(decode_membership(&encode_membership(&stored)).unwrap(), stored);
        assert!(decode_membership(&[9; 3]).is_err());
        // An earlier build's format: no log id, no voters, one node.
        let old = [0, 0, 1, 1, 3, b'a', b':', b'1', 1, b'h', 1, 0];
        let read = decode_membership(&old).unwrap();
        assert_eq!(read.membership().get_node(&1).map(|node| (&node.rpc[..], node.directory)), Some(("a:1", [0; 16])));
    }

    #[test]
    fn a_proposal_callback_runs_once_whether_completed_or_dropped() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let completer = || {
            let seen = seen.clone();
            Completer::<u8>::new(Box::new(move |result| seen.lock().unwrap().push(result)))
        };
        drop(completer());
        completer().on_complete(4);
        assert_eq!(*seen.lock().unwrap(), [None, Some(4)]);
    }
}
