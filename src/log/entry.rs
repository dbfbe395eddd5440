//! The encoding of one log entry, as the log stores it and peers receive it.
//!
//! ```text
//! 0  version   u8   1, or 2 for a command that builds without feature levels cannot read; the layout is the same
//! 1  kind      u8   0 blank, 1 command, 2 membership without directory ids (read only), 3 membership,
//!                   4 command with deduplication keys
//! 2  meta len  u32  little endian
//! 6  meta           postcard (wire format v1): nothing, an `Entry`, or the members; for kind 4, an `Entry` followed
//!                   by a list of (batch number, `BatchKeys`)
//! …  records        commands only: the bytes of every batch, in the order of `Command::batches`
//! ```
//!
//! Kind 4 is for deduplicated topics. Its list has, for each batch that has deduplication keys:
//!
//! - the batch's number in the command;
//! - 16 bytes for each offset, which are zero for a record without a key;
//! - if records were dropped, their offset deltas, and the original batch's CRC and greatest timestamp.
//!
//! A wholly dropped batch keeps only its 61-byte header.
//!
//! Record bytes are never copied: encoding yields buffers for a vectored write, and decoding yields slices. The WAL
//! checksums each entry. Even so, damaged bytes never cause a panic here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::command::{Command, Entry, FeatureLevel};
use crate::types::BatchKeys;
use crate::types::encoding;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::trees::CollectTree;

/// The version of entries that every release reads.
pub const VERSION: u8 = 1;
/// The version of an entry that raises the feature level, and of commands that need a raised level. An earlier build
/// then reports an unknown version instead of a damaged entry.
const VERSION_WITH_FEATURES: u8 = 2;

const PREFIX_BYTES: usize = 6;
/// Enough for the prefix and the metadata of a small commit.
const HEAD_BYTES_USUAL: usize = 128;
const KIND_BLANK: u8 = 0;
const KIND_COMMAND: u8 = 1;
/// Nodes without [`Node::directory`], as earlier builds wrote them.
const KIND_ADDRESSES: u8 = 2;
const KIND_MEMBERSHIP: u8 = 3;
const KIND_KEYED: u8 = 4;

/// Why bytes are not an entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The bytes end before the entry does.
    #[error("the entry is cut short")]
    Truncated,
    /// The entry was written by a newer build.
    #[error("the entry has version {0}, this build reads up to {VERSION_WITH_FEATURES}")]
    Version(u8),
    /// No such kind of entry.
    #[error("unknown kind {0} of entry")]
    Kind(u8),
    /// The metadata does not match the entry's kind.
    #[error("the entry's metadata cannot be decoded: {}", encoding::cause(.0))]
    Meta(#[from] encoding::Undecodable),
    /// The membership is inconsistent.
    #[error("the entry's members are invalid: {0}")]
    Members(String),
    /// The lengths in the metadata do not match the bytes.
    #[error("the entry's lengths contradict each other")]
    Lengths,
    /// The log or checkpoint has a feature level above this build's.
    #[error(
        "the cluster is at feature level {0}, and this build supports up to {latest}: start a newer release",
        latest = FeatureLevel::LATEST
    )]
    FeatureLevel(FeatureLevel),
}

/// One member of the cluster, as membership entries carry it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The address of its peer listener.
    pub rpc: String,
    /// Advertised Kafka host, followed by the node's other listeners ([`advertised`](super::cluster::listeners)).
    pub host: String,
    /// Advertised Kafka port.
    pub port: u16,
    /// Its rack.
    pub rack: Option<String>,
    /// The id of its data directory ([`Identity::directory`](super::cluster::identity::Identity::directory)), or zero
    /// if unknown. Distinguishes the member from an earlier node with the same node id.
    #[serde(default)]
    pub directory: [u8; 16],
}

impl Node {
    /// Returns whether `other` can be this node at another address. A node with another directory id cannot.
    pub fn may_be(&self, other: &Self) -> bool {
        self.directory == [0; 16] || self.directory == other.directory
    }
}

/// The cluster's voters (two sets during joint consensus) and the addresses of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The voter sets. A quorum needs a majority of each.
    pub voters: Vec<BTreeSet<u64>>,
    /// All nodes, learners included.
    pub nodes: BTreeMap<u64, Node>,
}

/// [`Members`] as earlier builds wrote them.
#[derive(Deserialize)]
struct Addresses {
    voters: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, (String, String, u16, Option<String>)>,
}

impl From<Addresses> for Members {
    fn from(old: Addresses) -> Self {
        let node = |(rpc, host, port, rack)| Node { rpc, host, port, rack, directory: [0; 16] };
        let nodes = old.nodes.into_iter().map(|(id, addresses)| (id, node(addresses))).collect_tree();
        Self { voters: old.voters, nodes }
    }
}

/// Decodes a `T` followed by the members, as earlier builds wrote them into checkpoints.
///
/// # Errors
/// If the bytes have another format.
pub fn old_members<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<(T, Members), EntryError> {
    let (before, members): (T, Addresses) = postcard::from_bytes(bytes)?;
    Ok((before, members.into()))
}

/// What an entry of the log holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Stored {
    /// A new leader's first entry.
    Blank,
    /// A command with its timestamp.
    Command(Entry),
    /// A new membership.
    Members(Members),
}

/// Encodes a command's entry as buffers. [`decode`] takes their concatenation.
///
/// # Panics
/// If the `records_len` of a [`Batch`](crate::state::command::Batch) differs from the length of its records.
pub fn encode(entry: &Entry) -> Vec<Bytes> {
    let batches = entry.command.batches();
    let mut pieces = Vec::with_capacity(1 + batches.len());
    let keys: Vec<_> = (0u32..).zip(batches).filter_map(|(at, batch)| Some((at, batch.keys.as_deref()?))).collect();
    // An entry without keys keeps the format that predates deduplication.
    let version = version_of(&entry.command);
    pieces.push(if keys.is_empty() {
        head(version, KIND_COMMAND, entry)
    } else {
        head(version, KIND_KEYED, &(entry, keys))
    });
    for batch in batches {
        assert_eq!(batch.records_len as usize, batch.records.len(), "a batch knows the length of its records");
        pieces.push(batch.records.clone());
    }
    pieces
}

fn version_of(command: &Command) -> u8 {
    let is_raise = matches!(command, Command::RaiseFeatureLevel(_));
    if is_raise || command.feature_level() > FeatureLevel::INITIAL { VERSION_WITH_FEATURES } else { VERSION }
}

/// Encodes a blank entry.
pub fn encode_blank() -> Bytes {
    head(VERSION, KIND_BLANK, &())
}

/// Encodes a membership entry.
pub fn encode_members(members: &Members) -> Bytes {
    head(VERSION, KIND_MEMBERSHIP, members)
}

fn head(version: u8, kind: u8, meta: &impl Serialize) -> Bytes {
    let mut prefix = Vec::with_capacity(HEAD_BYTES_USUAL);
    prefix.extend([version, kind, 0, 0, 0, 0]);
    let mut out = encoding::appended(prefix, meta);
    let meta_len = u32::try_from(out.len() - PREFIX_BYTES).expect("metadata is smaller than a request");
    out[2..PREFIX_BYTES].copy_from_slice(&meta_len.to_le_bytes());
    Bytes::from(out)
}

/// Decodes what [`encode`] wrote. The records are slices of `bytes`.
///
/// # Errors
/// If the bytes are not a command's entry.
pub fn decode(bytes: Bytes) -> Result<Entry, EntryError> {
    match decode_stored(bytes)? {
        Stored::Command(entry) => Ok(entry),
        Stored::Blank => Err(EntryError::Kind(KIND_BLANK)),
        Stored::Members(_) => Err(EntryError::Kind(KIND_MEMBERSHIP)),
    }
}

/// Decodes an entry of any kind.
///
/// # Errors
/// If the bytes are not exactly one complete entry.
pub fn decode_stored(bytes: Bytes) -> Result<Stored, EntryError> {
    let Some(prefix) = bytes.get(..PREFIX_BYTES) else { return Err(EntryError::Truncated) };
    if !(VERSION..=VERSION_WITH_FEATURES).contains(&prefix[0]) {
        return Err(EntryError::Version(prefix[0]));
    }
    let meta_len = u32::from_le_bytes([prefix[2], prefix[3], prefix[4], prefix[5]]) as usize;
    let meta_end = PREFIX_BYTES.checked_add(meta_len).ok_or(EntryError::Truncated)?;
    let meta = bytes.get(PREFIX_BYTES..meta_end).ok_or(EntryError::Truncated)?;
    match prefix[1] {
        KIND_BLANK => whole::<()>(meta).and_then(|()| nothing_after(&bytes, meta_end)).map(|()| Stored::Blank),
        kind @ (KIND_MEMBERSHIP | KIND_ADDRESSES) => {
            let members = if kind == KIND_MEMBERSHIP { whole(meta)? } else { whole::<Addresses>(meta)?.into() };
            nothing_after(&bytes, meta_end)?;
            Ok(Stored::Members(members))
        }
        kind @ (KIND_COMMAND | KIND_KEYED) => {
            let mut entry = if kind == KIND_KEYED { keyed(meta)? } else { whole(meta)? };
            if let Command::RaiseFeatureLevel(level) = entry.command {
                check_supported(level)?;
            }
            let mut at = meta_end;
            for batch in entry.command.batches_mut() {
                let end = at.checked_add(batch.records_len as usize).ok_or(EntryError::Lengths)?;
                // Readers of the batch rely on a complete header.
                if end > bytes.len() || (batch.records_len as usize) < HEADER_BYTES {
                    return Err(EntryError::Lengths);
                }
                batch.records = bytes.slice(at..end);
                at = end;
            }
            nothing_after(&bytes, at)?;
            Ok(Stored::Command(entry))
        }
        kind => Err(EntryError::Kind(kind)),
    }
}

fn keyed(meta: &[u8]) -> Result<Entry, EntryError> {
    let (mut entry, keys): (Entry, Vec<(u32, BatchKeys)>) = whole(meta)?;
    let batches = entry.command.batches_mut();
    for (at, keys) in keys {
        let batch = batches.get_mut(at as usize).ok_or(EntryError::Lengths)?;
        batch.keys = Some(Arc::new(keys));
    }
    Ok(entry)
}

fn whole<T: for<'a> Deserialize<'a>>(meta: &[u8]) -> Result<T, EntryError> {
    let (value, rest) = postcard::take_from_bytes(meta)?;
    if rest.is_empty() { Ok(value) } else { Err(EntryError::Lengths) }
}

fn nothing_after(bytes: &Bytes, end: usize) -> Result<(), EntryError> {
    if bytes.len() == end { Ok(()) } else { Err(EntryError::Lengths) }
}

/// Concatenates the buffers. The log writes them without copying.
#[cfg(test)]
pub fn concat(pieces: &[Bytes]) -> Bytes {
    pieces.concat().into()
}

/// Checks that this build can read a log or checkpoint of `level`.
pub(in crate::log) fn check_supported(level: FeatureLevel) -> Result<(), EntryError> {
    if level > FeatureLevel::LATEST { Err(EntryError::FeatureLevel(level)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::state::command::atomic::{Atomic, Writes};
    use crate::state::command::queue::{Epoch, JobAck, Letters, QueueChange};
    use crate::state::command::{
        Batch, Chunks, Command, GroupOffsets, OffsetWrite, StagedOffsets, TxnChunk, TxnCommit, TxnFence, TxnStep,
    };
    use crate::types::keys::{CutBatch, Keys};
    use crate::types::record_batch::sample;
    use crate::types::{LogIndex, Offset, ProducerIdAndEpoch, TopicId, TopicPartition};

    fn batch() -> impl Strategy<Value = Batch> {
        let body = proptest::collection::vec(any::<u8>(), 0..300);
        (any::<[u8; 16]>(), 0..100i32, 1..50i32, body, proptest::option::weighted(0.3, any::<u8>())).prop_map(
            |(topic, partition, count, body, key)| {
                let to = TopicPartition { topic: TopicId(topic), partition };
                let batch = Batch::new(to, &sample::batch((7, 1), 0, count, true, &body));
                let Some(key) = key else { return batch };
                let keys = Keys::new(&vec![[key; 16]; count as usize]);
                let cut = (key > 9).then(|| CutBatch { dropped: vec![0, 7], sent_crc: 5, sent_max_timestamp: -1 });
                batch.with_keys(BatchKeys { keys, cut })
            },
        )
    }

    fn batches() -> impl Strategy<Value = Vec<Batch>> {
        proptest::collection::vec(batch(), 0..6)
    }

    fn offsets() -> impl Strategy<Value = Vec<OffsetWrite>> {
        let offset = (any::<[u8; 16]>(), any::<i64>(), any::<i32>(), ".{0,20}").prop_map(|(topic, at, epoch, text)| {
            let of = TopicPartition { topic: TopicId(topic), partition: 0 };
            OffsetWrite { of, offset: Offset(at), leader_epoch: epoch, metadata: text }
        });
        proptest::collection::vec(offset, 0..4)
    }

    fn queue_change() -> impl Strategy<Value = QueueChange> {
        let of = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let jobs = (batches(), any::<i64>()).prop_map(move |(batches, offset)| {
            let writes = Writes { batches, ..Writes::default() };
            let atomic = Atomic { writes, stamp: LogIndex(300), present_ms: 1, receipt: None };
            QueueChange::Jobs(atomic.into(), vec![JobAck { group: "g".into(), epoch: Epoch::default(), of, offset }])
        });
        let letters = batch().prop_map(move |batch| Letters { group: "g".into(), of, offsets: vec![7], batch });
        prop_oneof![jobs, letters.prop_map(QueueChange::Letters)]
    }

    fn command() -> impl Strategy<Value = Command> {
        let producer = ProducerIdAndEpoch { producer_id: 7, epoch: 1 };
        prop_oneof![
            batches().prop_map(Command::Produce),
            queue_change().prop_map(Command::Queue),
            (".{0,12}", offsets()).prop_map(|(group, offsets)| Command::OffsetCommit(GroupOffsets { group, offsets })),
            (".{0,12}", any::<u32>(), batches()).prop_map(move |(transactional_id, number, batches)| {
                Command::TxnChunk(TxnChunk { transactional_id, producer, stage_id: None, number, batches })
            }),
            (".{0,12}", any::<bool>(), batches(), offsets()).prop_map(
                move |(transactional_id, doomed, batches, offsets)| {
                    Command::TxnStep(TxnStep {
                        partitions: batches.iter().map(|batch| batch.to).collect(),
                        groups: vec![transactional_id.clone()],
                        offsets: vec![GroupOffsets { group: transactional_id.clone(), offsets }],
                        transactional_id,
                        producer,
                        stage_id: Some(LogIndex(300)),
                        number: 3,
                        doomed,
                        batches,
                    })
                }
            ),
            (".{0,12}", any::<u64>(), batches(), offsets()).prop_map(
                move |(transactional_id, at, batches, offsets)| {
                    Command::TxnCommit(TxnCommit {
                        transactional_id,
                        producer,
                        fence: TxnFence::Begin(LogIndex(at)),
                        bump: false,
                        batches,
                        chunks: Some(Chunks { stage_id: LogIndex(at), count: 2, crc: 3 }),
                        offsets: vec![StagedOffsets { group: "g".into(), staged_at: LogIndex(at), offsets }],
                    })
                }
            ),
        ]
    }

    proptest! {
        #[test]
        fn log_entries_round_trip(now_ms in any::<i64>(), command in command()) {
            let entry = Entry { now_ms, command };
            prop_assert_eq!(decode(concat(&encode(&entry))).unwrap(), entry);
        }

        #[test]
        fn decoding_a_damaged_log_entry_never_panics(
            command in command(),
            at in any::<prop::sample::Index>(),
            flip in 1..=255u8,
            cut in any::<prop::sample::Index>(),
        ) {
            let good = concat(&encode(&Entry { now_ms: 1, command }));
            prop_assert!(decode_stored(good.slice(..cut.index(good.len()))).is_err(), "a part is not an entry");
            let longer = [&good[..], &[0]].concat();
            prop_assert!(decode_stored(Bytes::from(longer)).is_err(), "nothing may follow");
            let mut bad = good.to_vec();
            let at = at.index(bad.len());
            bad[at] ^= flip;
            let _ = decode_stored(Bytes::from(bad));
        }

        #[test]
        fn decoding_random_bytes_as_a_log_entry_never_panics(
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
            kind in 0..4u8,
        ) {
            let _ = decode_stored(Bytes::from(bytes.clone()));
            let meta_len = u32::try_from(bytes.len()).unwrap().to_le_bytes();
            let framed = [&[VERSION, kind][..], &meta_len[..], &bytes[..]].concat();
            let _ = decode_stored(Bytes::from(framed));
        }
    }

    #[test]
    fn encoding_and_decoding_a_log_entry_copies_no_record_bytes() {
        let to = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let records = sample::batch((-1, -1), -1, 1, false, b"x");
        let entry = Entry { now_ms: 0, command: Command::Produce(vec![Batch::new(to, &records)]) };
        let pieces = encode(&entry);
        assert_eq!(pieces[1].as_ptr(), records.bytes().as_ptr());
        let whole = concat(&pieces);
        let decoded = decode(whole.clone()).unwrap();
        assert_eq!(decoded.command.batches()[0].records.as_ptr(), whole[pieces[0].len()..].as_ptr());
    }

    #[test]
    fn blank_and_membership_entries_round_trip_as_distinct_kinds() {
        assert_eq!(decode_stored(encode_blank()).unwrap(), Stored::Blank);
        let node = Node { rpc: "a:1".into(), host: "b".into(), port: 9092, rack: Some("r".into()), directory: [7; 16] };
        let members = Members { voters: vec![[1, 2].into()], nodes: [(1, node.clone()), (2, node)].into() };
        assert_eq!(decode_stored(encode_members(&members)).unwrap(), Stored::Members(members));
        assert!(matches!(decode(encode_blank()), Err(EntryError::Kind(KIND_BLANK))));
    }

    #[test]
    fn membership_entries_of_an_earlier_build_are_decoded() {
        // One set of one voter; one node: "a:1", "b", 9092 as a varint, no rack.
        let meta = [1, 1, 1, 1, 1, 3, b'a', b':', b'1', 1, b'b', 0x84, 0x47, 0];
        let entry: Vec<u8> = [1, 2, meta.len() as u8, 0, 0, 0].into_iter().chain(meta).collect();
        let node = Node { rpc: "a:1".into(), host: "b".into(), port: 9092, rack: None, directory: [0; 16] };
        let members = Members { voters: vec![[1].into()], nodes: [(1, node.clone())].into() };
        assert_eq!(decode_stored(entry.into()).unwrap(), Stored::Members(members.clone()));
        let checkpoint: Vec<u8> = [1, 5, 9].into_iter().chain(meta).collect();
        assert_eq!(old_members::<Option<(u64, u64)>>(&checkpoint).unwrap(), (Some((5, 9)), members));
        assert!(node.may_be(&Node { directory: [3; 16], ..node.clone() }), "it was not known");
        assert!(!Node { directory: [3; 16], ..node.clone() }.may_be(&node));
    }

    #[test]
    fn log_entries_are_encoded_in_the_documented_format() {
        assert_eq!(&encode_blank()[..], &[1, 0, 0, 0, 0, 0]);
        let entry = Entry { now_ms: -1, command: Command::DropStages(vec![LogIndex(300)]) };
        // zigzag(−1) = 1, variant 11, one element, 300 as a varint.
        assert_eq!(&concat(&encode(&entry))[..], &[1, 1, 5, 0, 0, 0, 1, 11, 1, 0xac, 0x02]);
        // Variant numbers must never change, because existing logs contain them.
        let entry = Entry { now_ms: 0, command: Command::TxnStaging { replicated: true } };
        assert_eq!(&concat(&encode(&entry))[..], &[1, 1, 3, 0, 0, 0, 0, 23, 1]);
        let entry = Entry { now_ms: 0, command: Command::RaiseFeatureLevel(FeatureLevel::RESTARTS) };
        assert_eq!(&concat(&encode(&entry))[..], &[2, 1, 3, 0, 0, 0, 0, 24, 1]);
    }
}
