//! Tests with malformed peer messages and entries: decoding uses bounded memory, or refuses the input.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use futures_util::FutureExt;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::log::cluster::membership::Change;
use crate::log::entry::{self, Node};
use crate::log::peers::frame::{self, FrameReader};
use crate::log::peers::message::{
    self, Answer, Ballot, Class, ClusterStatus, Discovered, Hello, Invitation, PeerRequest,
};
use crate::log::raft::types::{self, Proposal, RaftEntry, Vote, log_id};
use crate::segments::Offer;
use crate::state::command::queue::{Letters, Mark, QueueChange, ShareChange};
use crate::state::command::{Batch, Command, Entry, GroupOffsets, NewTopic, OffsetWrite};
use crate::testing::fuzz::{cases, damage, damaged, held_by};
use crate::types::record_batch::sample;
use crate::types::{LogIndex, Offset, Term, TopicId, TopicPartition};

/// Serde reserves up to 1 MiB on the word of a list's length, once for each list in lists.
const HELD_MAX: usize = 4 << 20;

fn node() -> Node {
    Node { rpc: "a:1".into(), host: "h".into(), port: 9_092, rack: Some("r".into()), directory: [7; 16] }
}

fn entries() -> Vec<RaftEntry> {
    let to = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
    let offsets = vec![OffsetWrite { of: to, offset: Offset(4), leader_epoch: 1, metadata: "m".into() }];
    let batch = Batch::new(to, &sample::batch((7, 1), 0, 3, false, b"records"));
    let update = ShareChange::Update { opened: vec![(to, 0)], marks: vec![(to, vec![(0..3, Mark::Rejected(1))])] };
    let commands = [
        Command::Produce(vec![batch.clone()]),
        Command::OffsetCommit(GroupOffsets { group: "g".into(), offsets }),
        Command::CreateTopics(vec![NewTopic { id: to.topic, name: "t".into(), partitions: 1, configs: vec![] }]),
        Command::Queue(QueueChange::Group("g".into(), update)),
        Command::Queue(QueueChange::Letters(Letters { group: "g".into(), of: to, offsets: vec![0, 1, 2], batch })),
    ];
    let of = |(index, command)| RaftEntry {
        log_id: log_id(LogIndex(index), Term(2)),
        payload: openraft::EntryPayload::Normal(Proposal::new(Entry { now_ms: 5, command }, None)),
    };
    (8..).zip(commands).map(of).collect()
}

/// The bodies of good messages.
static MESSAGES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let vote = Vote::new_committed(2, 1);
    let id = log_id(LogIndex(7), Term(1));
    let append = AppendEntriesRequest { vote, prev_log_id: Some(id), entries: entries(), leader_commit: Some(id) };
    let hello = Hello {
        version: message::VERSION,
        class: Class::Bulk,
        cluster_id: None,
        from: 1,
        to: None,
        directory: [0; 16],
    };
    let raw = types::encode_vote(&vote).to_vec();
    let founding = Invitation { cluster_id: [1; 16], members: [(1, node())].into() };
    let offer = Offer { index: LogIndex(7), term: Term(1), manifest_bytes: 100 };
    let members =
        message::Members { at: (1, 2), voters: vec![BTreeSet::from([1, 2])], nodes: [(1, "a:1".into())].into() };
    let standing = ClusterStatus::Formed([1; 16], members);
    let (seeds, process) = (vec!["a:1".into(), "b:1".into()], [3; 16]);
    let bodies = [
        message::encode_append(&append, &[1, 3]),
        vec![message::encode_appended(&Err(StreamAppendError::Conflict(id)))],
        message::encode(&hello, None),
        message::encode(&PeerRequest::Vote(Ballot { vote: raw.clone(), last: Some((1, 2)), transfer: false }), None),
        message::encode(&PeerRequest::Found(founding), None),
        message::encode(&PeerRequest::Offer { vote: raw, offer, from: 1, address: "a:1".into() }, None),
        message::encode(&PeerRequest::Change(Change::Move { id: 1, node: node() }), Some(Bytes::from_static(b"more"))),
        message::encode(&Answer::Discovered(Discovered { node_id: 1, process, node: node(), seeds, standing }), None),
    ];
    bodies.map(|pieces| pieces.concat()).into()
});

proptest! {
    #![proptest_config(cases(2_000))]

    #[test]
    fn damaged_peer_messages_are_decoded_in_bounded_memory(which in any::<Index>(), damage in damage()) {
        let body = Bytes::from(damaged(&MESSAGES[which.index(MESSAGES.len())], &damage));
        let (_, held) = held_by(|| {
            let _ = message::decode_append(body.clone());
            let _ = message::decode_appended(body.clone());
            let _ = message::decode::<Hello>(body.clone());
            let _ = message::decode::<PeerRequest>(body.clone());
            let _ = message::decode::<Answer>(body.clone());
        });
        prop_assert!(held < HELD_MAX, "{held} bytes held for {}", body.len());
    }

    #[test]
    fn a_damaged_peer_stream_yields_no_frame_that_was_not_sent(damage in damage()) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut stream = Vec::new();
            for (id, body) in (0..).zip(MESSAGES.iter()) {
                frame::write(&mut stream, message::ASK, id, &[Bytes::from(body.clone())]).await.unwrap();
            }
            let stream = damaged(&stream, &damage);
            let mut frames = FrameReader::new(&stream[..]);
            let (sent, held) = held_by(|| {
                // A slice is always ready.
                let next = || frames.next().now_or_never().unwrap().ok().flatten();
                std::iter::from_fn(next).all(|frame| MESSAGES[frame.id as usize] == frame.body)
            });
            assert!(sent && held < HELD_MAX, "{held} bytes held");
        });
    }

    #[test]
    fn damaged_log_entries_are_decoded_in_bounded_memory(which in 0..5usize, damage in damage()) {
        let good = types::encode(&entries()[which]).concat();
        let bytes = Bytes::from(damaged(&good, &damage));
        let (_, held) = held_by(|| entry::decode_stored(bytes.clone()).map(drop));
        prop_assert!(held < HELD_MAX, "{held} bytes held for {}", bytes.len());
        let (_, held) = held_by(|| types::decode_membership(&bytes).map(drop));
        prop_assert!(held < HELD_MAX, "{held} bytes held for {}", bytes.len());
    }
}
