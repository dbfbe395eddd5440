//! The messages of the peer protocol, and their encodings.
//!
//! - `HELLO` opens a connection and names the caller, the callee and the [`Class`]. `WELCOME` or `REFUSED` follows.
//! - `APPEND` carries the leader's entries, on append and heartbeat connections. `APPENDED` responds, in order.
//! - `ASK` and `ANSWER` carry everything else: a small message ([`PeerRequest`], [`Answer`]) and optional attached
//!   bytes.
//!
//! Small messages are encoded with postcard. Entries are sent in their stored form, so the sender neither copies nor
//! re-encodes them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::super::entry::{EntryError, Node};
use super::cross_check::report::Report;
use super::payloads::{Change, Changed, MembershipError, Offered, Overview};
use crate::log::raft::types::{self, LogId, RaftEntry, TypeConfig, Vote, index_and_term};
pub use crate::log::raft::types::{Id, id_of, of_id};
use crate::segments::{Offer, RepairRequest, Want};
use crate::types::encoding;
use crate::types::{LogIndex, Term};

/// The lowest protocol version that this build speaks. Each connection negotiates its own in the handshake.
pub const VERSION: u16 = 2;

/// Opens a connection.
pub const HELLO: u8 = 1;
/// Accepts a hello. From version 3 on, the body holds the node's capabilities.
pub const WELCOME: u8 = 2;
/// Refuses a hello. The body holds the reason.
pub const REFUSED: u8 = 3;
/// Entries from the leader.
pub const APPEND: u8 = 4;
/// The result of an append.
pub const APPENDED: u8 = 5;
/// A request ([`PeerRequest`]).
pub const ASK: u8 = 6;
/// A response ([`Answer`]).
pub const ANSWER: u8 = 7;
/// The principal and the host of the client whose requests follow.
pub(crate) const RELAY: u8 = 8;
/// A whole standby: the start of its stream, or the answer to a collection.
pub(crate) const STANDBY_COPY: u8 = 9;
/// The next messages of a standby's stream.
pub(crate) const STANDBY_CHANGES: u8 = 10;
/// The number of the last message that a follower holds.
pub(crate) const STANDBY_HELD: u8 = 11;
/// Asks for the standby of a term.
pub(crate) const STANDBY_COLLECT: u8 = 12;
/// The node has no standby of that term.
pub(crate) const STANDBY_NONE: u8 = 13;
/// The answer to a heartbeat from a node whose disk hangs: its report, and no promise.
pub(crate) const REPORT_ONLY: u8 = 14;

/// The purpose of a connection. Each class has its own connection, so a large transfer cannot delay a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Class {
    /// Pipelined streams of entries, one stream at a time.
    Append,
    /// Heartbeats.
    Heartbeat,
    /// Votes, transfers of leadership, bootstrap.
    Control,
    /// Checkpoints and segments, or the standby of open transactions.
    Bulk,
    /// The Kafka requests of one client. Only nodes with security settings open it.
    Relay,
}

/// The first message on a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The lowest protocol version that the caller accepts.
    pub version: u16,
    /// The purpose of the connection.
    pub class: Class,
    /// The caller's cluster, or None while it is looking for one.
    pub cluster_id: Option<[u8; 16]>,
    /// The caller's node id.
    pub from: u64,
    /// The callee's expected node id, or None if the caller only knows the address.
    pub to: Option<u64>,
    /// The callee's expected directory id, or zero if unknown.
    pub directory: [u8; 16],
}

/// A candidate's vote request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    /// Its encoded vote.
    pub vote: Vec<u8>,
    /// Its last log id.
    pub last: Option<Id>,
    /// The leader asked it to take over, so voters ignore their promise to that leader.
    pub transfer: bool,
}

/// A request on a control or bulk connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests a vote.
    Vote(Ballot),
    /// Requests a pre-vote.
    PreVote(Ballot),
    /// Announces a leadership transfer.
    TransferLeader {
        /// The leader's vote.
        from: Vec<u8>,
        /// The node that takes over.
        to: u64,
        /// The entry that its log must reach first.
        last: Option<Id>,
    },
    /// Requests the node's identity and cluster.
    Discover,
    /// Invites the node into a new cluster.
    Found(Invitation),
    /// Offers a checkpoint for catching up, or polls the progress of its transfer.
    Offer {
        /// The leader's vote.
        vote: Vec<u8>,
        /// The checkpoint.
        offer: Offer,
        /// The node that holds it.
        from: u64,
        /// That node's peer address.
        address: String,
    },
    /// Requests a piece of an offered checkpoint.
    Piece(Want),
    /// Requests a change of the membership or the leadership.
    Change(Change),
    /// Requests the node's view of the cluster.
    Overview,
    /// Notifies the node that it was removed from the cluster.
    Removed,
    /// Asks for the peer's report in exchange for the caller's. From protocol version 3 on.
    CrossCheck(Report),
    /// Requests data to repair a segment, from version 3 on. The answers are those to [`PeerRequest::Piece`].
    Repair(RepairRequest),
    /// Asks the leader to apply the attached change of users or settings. The answer is [`Answer::Noted`].
    Security,
    /// Asks the leader to add the caller, from version 3 on. The answer is [`Answer::Changed`], with the caller's id.
    Join(Node),
}

/// The response to an [`PeerRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To [`PeerRequest::Vote`] and [`PeerRequest::PreVote`].
    Voted {
        /// The voter's vote.
        vote: Vec<u8>,
        /// Whether the vote is granted.
        granted: bool,
        /// The voter's last log id.
        last: Option<Id>,
    },
    /// To [`PeerRequest::TransferLeader`]: accepted. The chosen node starts an election.
    TakingOver,
    /// To [`PeerRequest::Discover`].
    Discovered(Discovered),
    /// To [`PeerRequest::Found`]: the cluster id is stored durably.
    Founded,
    /// The request failed, for this reason.
    No(String),
    /// To [`PeerRequest::Offer`].
    Offered(Offered),
    /// To [`PeerRequest::Piece`]. The piece's bytes are attached.
    Piece {
        /// CRC-32C of the piece.
        crc: u32,
    },
    /// To [`PeerRequest::Piece`]: the node does not hold that checkpoint.
    NotHeld,
    /// To [`PeerRequest::Change`].
    Changed(Result<Changed, MembershipError>),
    /// To [`PeerRequest::Overview`].
    Overview(Overview),
    /// To [`PeerRequest::Removed`].
    Noted,
    /// To [`PeerRequest::CrossCheck`].
    CrossChecked {
        /// The peer's report.
        report: Report,
        /// Whether its log had the caller's hash at the caller's index, if it can tell.
        matches: Option<bool>,
    },
}

/// A founder's invitation into a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// Its id.
    pub cluster_id: [u8; 16],
    /// Its first members.
    pub members: BTreeMap<u64, Node>,
}

/// A node's identity and cluster status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discovered {
    /// Its id.
    pub node_id: u64,
    /// A random id of its process. Distinguishes two processes with the same node id.
    pub process: [u8; 16],
    /// Its addresses.
    pub node: Node,
    /// The seeds that it was given, sorted.
    pub seeds: Vec<String>,
    /// Whether it has a cluster.
    pub standing: ClusterStatus,
}

/// What a node without a cluster attaches to its [`Discovered`]. Earlier builds neither send nor read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Intent {
    /// It has no id yet. [`Discovered::node_id`] is 0, the default of earlier builds.
    pub is_unnumbered: bool,
    /// It sends [`PeerRequest::Join`], and so finds out when it is added.
    pub has_asked: bool,
}

impl Intent {
    pub fn encode(&self) -> Bytes {
        encoding::encoded(self).into()
    }

    /// Decodes an attachment, which may be empty.
    pub fn decode(attached: &[u8]) -> Self {
        postcard::from_bytes(attached).unwrap_or_default()
    }
}

/// Whether a node has a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStatus {
    /// Its directory is empty.
    Empty,
    /// It belongs to this cluster, whose log it has not seen yet.
    Invited([u8; 16]),
    /// It has the log of this cluster, with these members.
    Formed([u8; 16], Members),
    /// It was removed from this cluster, so its membership is outdated.
    Removed([u8; 16]),
}

/// A node's newest membership, whether committed or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The entry that set it.
    pub at: Id,
    /// The voters. There are two sets during joint consensus.
    pub voters: Vec<BTreeSet<u64>>,
    /// The peer addresses of all members, including learners.
    pub nodes: BTreeMap<u64, String>,
}

/// Encodes a small message: its length as a `u32`, the message, then the attachment.
pub fn encode<M: Serialize>(message: &M, attached: Option<Bytes>) -> Vec<Bytes> {
    let mut encoded = encoding::appended(vec![0; 4], message);
    let len = u32::try_from(encoded.len() - 4).expect("small messages are small");
    encoded[..4].copy_from_slice(&len.to_le_bytes());
    std::iter::once(Bytes::from(encoded)).chain(attached).collect()
}

/// Decodes what [`encode`] wrote, and returns the message and the attachment.
///
/// # Errors
/// If the bytes are not such a message.
pub fn decode<M: DeserializeOwned>(mut body: Bytes) -> Result<(M, Bytes), EntryError> {
    let len = body.try_get_u32_le().map_err(|_| EntryError::Truncated)? as usize;
    if len > body.len() {
        return Err(EntryError::Truncated);
    }
    let message = postcard::from_bytes(&body.split_to(len))?;
    Ok((message, body))
}

/// Encodes an append as a frame body: a header, then the stored bytes of the entries. `in_sync` reports the in-sync
/// voters to the follower.
pub fn encode_append(request: &AppendEntriesRequest<TypeConfig>, in_sync: &[u64]) -> Vec<Bytes> {
    let mut head = BytesMut::with_capacity(128 + 20 * request.entries.len());
    head.put(types::encode_vote(&request.vote));
    put_id(&mut head, request.prev_log_id.as_ref());
    put_id(&mut head, request.leader_commit.as_ref());
    head.put_u32_le(in_sync.len() as u32);
    in_sync.iter().for_each(|node| head.put_u64_le(*node));
    head.put_u32_le(request.entries.len() as u32);
    let mut payloads = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let pieces = types::encode(entry);
        let (index, term) = index_and_term(&entry.log_id);
        head.put_u64_le(term.0);
        head.put_u64_le(index.0);
        head.put_u32_le(pieces.iter().map(Bytes::len).sum::<usize>() as u32);
        payloads.extend(pieces);
    }
    std::iter::once(head.freeze()).chain(payloads).collect()
}

/// Entries below this size are copied out of their frame. The copy is cheaper than keeping the read buffer alive.
const COPIED_BELOW: usize = 32 << 10;

/// Decodes what [`encode_append`] wrote. Large entries are slices of `body`, and small ones are copies.
///
/// # Errors
/// If the bytes are not an append.
pub fn decode_append(mut body: Bytes) -> Result<(AppendEntriesRequest<TypeConfig>, Vec<u64>), EntryError> {
    let whole = body.len();
    let vote = get_vote(&mut body)?;
    let prev_log_id = get_id(&mut body)?;
    let leader_commit = get_id(&mut body)?;
    let mut in_sync = Vec::new();
    for _ in 0..count(&mut body, 8)? {
        in_sync.push(body.get_u64_le());
    }
    let mut heads = Vec::new();
    for _ in 0..count(&mut body, 20)? {
        heads.push((Term(body.get_u64_le()), LogIndex(body.get_u64_le()), body.get_u32_le() as usize));
    }
    let mut entries = Vec::with_capacity(heads.len());
    for (term, index, len) in heads {
        // An older leader can send a gap after it has purged its log. Raft does not check, and the WAL would fail.
        let previous = entries.last().map_or(prev_log_id, |entry: &RaftEntry| Some(entry.log_id));
        if Some(index.0) != previous.map_or(Some(0), |id| id.index().checked_add(1)) {
            return Err(EntryError::Lengths);
        }
        if len > body.len() {
            return Err(EntryError::Truncated);
        }
        let entry = body.split_to(len);
        // The records stay in memory for a while. They must not keep the whole frame or its read buffer alive.
        let entry = if len < COPIED_BELOW || len < whole / 2 { Bytes::copy_from_slice(&entry) } else { entry };
        entries.push(types::decode(index, term, entry)?);
    }
    if !body.is_empty() {
        return Err(EntryError::Lengths);
    }
    Ok((AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, in_sync))
}

/// Reads a count, and checks that `body` holds that many elements of `bytes` bytes each.
fn count(body: &mut Bytes, bytes: usize) -> Result<usize, EntryError> {
    let count = body.try_get_u32_le().map_err(|_| EntryError::Truncated)? as usize;
    if count.checked_mul(bytes).is_none_or(|needed| needed > body.len()) {
        return Err(EntryError::Truncated);
    }
    Ok(count)
}

fn put_id(to: &mut BytesMut, id: Option<&LogId>) {
    to.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        to.put(types::encode_log_id(id));
    }
}

fn get_id(body: &mut Bytes) -> Result<Option<LogId>, EntryError> {
    match body.try_get_u8().map_err(|_| EntryError::Truncated)? {
        0 => Ok(None),
        1 if body.len() >= 16 => types::decode_log_id(&body.split_to(16)).map(Some).ok_or(EntryError::Truncated),
        _ => Err(EntryError::Truncated),
    }
}

fn get_vote(body: &mut Bytes) -> Result<Vote, EntryError> {
    if body.len() < 17 {
        return Err(EntryError::Truncated);
    }
    types::decode_vote(&body.split_to(17)).ok_or(EntryError::Lengths)
}

const MATCHED: u8 = 0;
const CONFLICT: u8 = 1;
const HIGHER_VOTE: u8 = 2;

/// Encodes the result of an append.
pub fn encode_appended(result: &StreamAppendResult<TypeConfig>) -> Bytes {
    let mut body = BytesMut::with_capacity(32);
    match result {
        Ok(matched) => {
            body.put_u8(MATCHED);
            put_id(&mut body, matched.as_ref());
        }
        Err(StreamAppendError::Conflict(at)) => {
            body.put_u8(CONFLICT);
            put_id(&mut body, Some(at));
        }
        Err(StreamAppendError::HigherVote(vote)) => {
            body.put_u8(HIGHER_VOTE);
            body.put(types::encode_vote(vote));
        }
    }
    body.freeze()
}

/// Decodes what [`encode_appended`] wrote.
///
/// # Errors
/// If the bytes are not the result of an append.
#[cfg(test)]
pub fn decode_appended(mut body: Bytes) -> Result<StreamAppendResult<TypeConfig>, EntryError> {
    take_appended(&mut body)
}

/// Takes the result of an append from the front of `body`. In the answer to a heartbeat, the follower's report remains.
pub(super) fn take_appended(body: &mut Bytes) -> Result<StreamAppendResult<TypeConfig>, EntryError> {
    Ok(match body.try_get_u8().map_err(|_| EntryError::Truncated)? {
        MATCHED => Ok(get_id(body)?),
        CONFLICT => Err(StreamAppendError::Conflict(get_id(body)?.ok_or(EntryError::Truncated)?)),
        HIGHER_VOTE => Err(StreamAppendError::HigherVote(get_vote(body)?)),
        _ => return Err(EntryError::Lengths),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::raft::types::Proposal;
    use crate::state::command::{Command, Entry};

    fn append() -> AppendEntriesRequest<TypeConfig> {
        let command = Entry { now_ms: 5, command: Command::DropStages(vec![LogIndex(3)]) };
        let entries = vec![
            RaftEntry { log_id: of_id((2, 8)), payload: openraft::EntryPayload::Blank },
            RaftEntry { log_id: of_id((2, 9)), payload: openraft::EntryPayload::Normal(Proposal::new(command, None)) },
        ];
        let vote = Vote::new_committed(2, 1);
        AppendEntriesRequest { vote, prev_log_id: Some(of_id((1, 7))), entries, leader_commit: None }
    }

    #[test]
    fn an_append_entries_request_round_trips() {
        let sent = append();
        let body = Bytes::from(encode_append(&sent, &[1, 3]).concat());
        let (got, in_sync) = decode_append(body.clone()).expect("decodes");
        assert_eq!(in_sync, [1, 3]);
        assert_eq!((got.vote, got.prev_log_id, got.leader_commit), (sent.vote, sent.prev_log_id, sent.leader_commit));
        let bytes =
            |entries: &[RaftEntry]| entries.iter().map(|e| (e.log_id, types::encode(e).concat())).collect::<Vec<_>>();
        assert_eq!(bytes(&got.entries), bytes(&sent.entries));
        for cut in 0..body.len() {
            assert!(decode_append(body.slice(..cut)).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn an_append_entries_request_with_an_index_gap_is_rejected() {
        let (mut before_first, mut between) = (append(), append());
        before_first.prev_log_id = Some(of_id((1, 4)));
        between.entries[1].log_id = of_id((2, 11));
        for request in [before_first, between] {
            assert!(decode_append(encode_append(&request, &[]).concat().into()).is_err());
        }
    }

    #[test]
    fn append_entries_responses_round_trip() {
        let results: [StreamAppendResult<TypeConfig>; 4] = [
            Ok(None),
            Ok(Some(of_id((4, 5)))),
            Err(StreamAppendError::Conflict(of_id((1, 2)))),
            Err(StreamAppendError::HigherVote(Vote::new(7, 3))),
        ];
        for result in results {
            assert_eq!(decode_appended(encode_appended(&result)).expect("decodes"), result);
        }
        assert!(decode_appended(Bytes::from_static(&[9])).is_err());
    }

    #[test]
    fn a_peer_message_round_trips_with_its_attached_bytes() {
        let ask = PeerRequest::PreVote(Ballot { vote: vec![1; 17], last: Some((1, 2)), transfer: false });
        let body = Bytes::from(encode(&ask, Some(Bytes::from_static(b"more"))).concat());
        assert_eq!(decode::<PeerRequest>(body.clone()).expect("decodes"), (ask, Bytes::from_static(b"more")));
        assert!(decode::<PeerRequest>(body.slice(..5)).is_err());
    }
}
