//! Opens data directories and peer frames that released builds wrote. `samples/README.md` lists them.

mod applied;
mod level_5;

use bytes::Bytes;

use super::*;
use crate::leader::request::EndTxn;
use crate::log::cluster::identity::Role;
use crate::log::cluster::membership::Change;
use crate::log::entry::Stored;
use crate::log::fitness::Report;
use crate::log::peers::frame::{self, Frame, FrameReader};
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::message::{self, Answer, Class, Hello, PeerRequest};
use crate::state::command::{Command, FeatureLevel};
use crate::state::offsets_topic::view;
use crate::types::encoding;
use crate::types::{RecordBatch, records};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/log/tests/samples");
/// The keys of topic `events` in every sample.
const HISTORY: [&str; 5] = ["plain-0", "plain-1", "large-0", "large-1", "large-2"];
/// The records of `__consumer_offsets` in the samples of level 4, as release e5176cce served them.
const OFFSETS_TOPIC: [&str; 8] = [
    "0 plain: events-0 at 1",
    "1 large: events-0 at 2",
    "4 left: events-0 at 4",
    "5 left: 0 members",
    "7 deleted: events-0 deleted",
    "8 deleted: deleted",
    "10 classic: 1 members",
    "11 consumer: 1 members",
];

fn write_file(disk: &Arc<dyn Disk>, path: &Path, bytes: &[u8]) {
    let file = disk.open(path, true).unwrap();
    file.write_all_at(&[bytes], 0).unwrap();
    file.sync_data().unwrap();
}

fn copy(from: &Path, disk: &Arc<dyn Disk>, to: &Path) {
    disk.create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = if entry.file_name() == "topics" { segment_options().dir } else { to.join(entry.file_name()) };
        if entry.path().is_dir() {
            copy(&entry.path(), disk, &to);
        } else {
            write_file(disk, &to, &std::fs::read(entry.path()).unwrap());
        }
    }
    disk.sync_dir(to).unwrap();
}

fn disk_with(sample: &str) -> Arc<dyn Disk> {
    let disk = disk(&FaultyDisk::new(400));
    copy(&Path::new(SAMPLES).join(sample), &disk, Path::new(DIR));
    disk
}

/// Starts the sample's node under the addresses that its membership names. Nothing expires, however old the sample is.
async fn start_sample(disk: &Arc<dyn Disk>, feature_level_max: FeatureLevel) -> TestNode {
    const NEVER: i64 = i64::MAX / 4;
    let (host, rpc) = ("127.0.0.1".to_owned(), "127.0.0.1:25111".to_owned());
    let me = Member { node_id: 1, host, port: 25110, rpc, ..Member::default() };
    let leader = LeaderSettings {
        producer_id_expiration_ms: NEVER,
        transactional_id_expiration_ms: NEVER,
        offsets_retention_ms: NEVER,
        ..settings()
    };
    let node = start_with(disk, LogOptions { feature_level_max, ..LogOptions::new(DIR.into(), me, leader) }).await;
    assert_eq!(node.log.read(Machine::feature_level), feature_level_max);
    node
}

/// Returns the format of the manifest, and the state in it.
fn stored_state(disk: &Arc<dyn Disk>) -> (u8, Bytes) {
    let file = disk.open(&segment_options().dir.join("manifest"), false).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
    let length = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap()) as usize;
    let start = 40 + length(16) + 4 + length(24) + 4;
    (bytes[8], Bytes::copy_from_slice(&bytes[start..start + length(32)]))
}

/// Returns the formats of the manifest and of the state in it.
fn checkpoint_formats(disk: &Arc<dyn Disk>) -> (u8, u8) {
    let (format, state) = stored_state(disk);
    (format, state[0])
}

impl TestNode {
    fn partition_of(&self, topic: &str) -> TopicPartition {
        TopicPartition { topic: self.log.read(|machine| machine.topics().named(topic).unwrap().id), partition: 0 }
    }

    /// Returns the offset and key of every record that a consumer reads.
    fn keys(&self, topic: &str) -> Vec<(i64, String)> {
        let (partition, visible) = (self.partition_of(topic), self.segments.visible().unwrap());
        let end = self.log.read(|machine| machine.topics().partition(partition).unwrap().next_offset.0);
        let (mut keys, mut next) = (Vec::new(), 0);
        while next < end {
            let read = self.segments.read(partition, visible, Offset(next), usize::MAX, true).unwrap();
            let mut rest = Bytes::from(read.concat().unwrap().to_vec());
            assert!(!rest.is_empty(), "no batch at offset {next}");
            while !rest.is_empty() {
                let length = 12 + u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize;
                let batch = RecordBatch::check(rest.split_to(length)).unwrap();
                let found = |record: records::Keyed<'_>| {
                    let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                    keys.push((batch.base_offset() + record.offset_delta, key));
                };
                records::each_key(&batch, 1 << 20, found).unwrap();
                next = batch.base_offset() + i64::from(batch.offset_count());
            }
        }
        keys
    }

    fn committed_offset(&self, group: &str) -> Option<i64> {
        let events = self.partition_of("events");
        self.log.read(|machine| machine.group_offsets().get(group, events).map(|committed| committed.offset.0))
    }

    /// Checks the common history, followed by the records `behind`.
    fn assert_history(&self, behind: &[&str]) {
        let expected: Vec<_> = (0..).zip(HISTORY.iter().chain(behind).map(|key| (*key).to_owned())).collect();
        assert_eq!(self.keys("events"), expected);
        assert_eq!(["plain", "large", "aborted"].map(|group| self.committed_offset(group)), [Some(1), Some(2), None]);
    }

    /// Sends EndTxn(commit) as the sample's producer would, and returns whether it committed.
    async fn commits(&self, transactional_id: &str) -> bool {
        let producer = self.log.read(|machine| machine.transactions().get(transactional_id).unwrap().producer);
        let version = if transactional_id.starts_with("tv2-") { 5 } else { 3 };
        let end = EndTxn { version, transactional_id: transactional_id.into(), producer, commit: true };
        match self.ask(Request::EndTxn(end)).await {
            Some(Response::Ended(_)) => true,
            Some(Response::Refused(_)) => false,
            other => panic!("{other:?}"),
        }
    }

    async fn stop(self) {
        self.log.shutdown().await;
        self.segments.close();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_log_with_transaction_chunks_hand_overs_and_a_removed_member_is_replayed() {
    let disk = disk_with("11dadd3/log-only");
    let node = start_sample(&disk, FeatureLevel::LATEST).await;
    assert!(matches!(&node.log.node.peers.identity().role, Role::Founder(members) if members.keys().eq(&[1, 2])));
    assert_eq!(node.log.status().members.len(), 1);
    let entries = node.log.node.store.read_blocking(0, 25, usize::MAX).unwrap();
    let count = |is: fn(&Command) -> bool| {
        let matches =
            |entry: &&RaftEntry| matches!(&entry.payload, EntryPayload::Normal(of) if is(&of.entry().command));
        entries.iter().filter(matches).count()
    };
    assert_eq!(count(|command| matches!(command, Command::TxnChunk(_))), 4);
    assert_eq!(count(|command| matches!(command, Command::HandOver(_))), 2);
    for entry in &entries {
        let stored = entry::concat(&types::encode(entry));
        if let Stored::Command(command) = entry::decode_stored(stored.clone()).unwrap() {
            assert_eq!(entry::concat(&entry::encode(&command)), stored, "this build writes the same bytes");
        }
    }
    assert!(!node.commits("lost").await, "its last record was in the old leader's memory");
    node.assert_history(&[]);
    node.stop().await;
    let node = start_sample(&disk, FeatureLevel::LATEST).await;
    node.assert_history(&[]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_checkpoint_with_an_open_chunked_transaction_is_loaded() {
    let disk = disk_with("11dadd3/checkpoint");
    assert_eq!(checkpoint_formats(&disk), (3, 4));
    let node = start_sample(&disk, FeatureLevel::LATEST).await;
    assert!(!node.commits("lost").await, "its last record was in the old leader's memory");
    node.assert_history(&[]);
    node.stop().await;
    assert_eq!(checkpoint_formats(&disk).1, 14, "its group is older than feature level 4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_transactions_of_a_released_build_commit_at_either_feature_level_and_after_a_restart() {
    for (level, restarts) in [(FeatureLevel::INITIAL, 1), (FeatureLevel::LATEST, 0), (FeatureLevel::LATEST, 1)] {
        let disk = disk_with("11dadd3/replicated");
        assert_eq!(checkpoint_formats(&disk), (4, 5));
        for _ in 0..restarts {
            start_sample(&disk, level).await.stop().await;
        }
        if level == FeatureLevel::INITIAL {
            assert_eq!(checkpoint_formats(&disk), (4, 5), "11dadd3 can still open it");
        }
        let node = start_sample(&disk, level).await;
        assert_eq!(node.keys("table"), [(1, "b".to_owned()), (2, "a".to_owned()), (3, "c".to_owned())]);
        node.assert_history(&[]);
        assert_eq!(["checkpointed", "logged"].map(|group| node.committed_offset(group)), [None, None]);
        assert!(node.commits("logged").await && node.commits("checkpointed").await);
        node.assert_history(&["logged-0", "checkpointed-0", "checkpointed-1"]);
        assert_eq!(["checkpointed", "logged"].map(|group| node.committed_offset(group)), [Some(3), Some(4)]);
        node.stop().await;
    }
}

/// What the samples `checkpoint` and `killed` of release e5176cce hold.
impl TestNode {
    /// The log's merge is done again in the background, so this waits for it.
    async fn assert_merged_segments(&self) {
        let table = self.partition_of("table");
        let expected: Vec<(i64, i64)> = [(1, 33)].into_iter().chain((33..58).map(|base| (base, base + 1))).collect();
        until_async("the segments are merged", async || {
            let facts = self.segments.facts(&[table]);
            let segments = facts.iter().flat_map(|of| &of.segments).filter(|segment| segment.bytes > 0);
            let found: Vec<(i64, i64)> = segments.map(|segment| (segment.base.0, segment.next.0)).collect();
            if found == expected { Ok(()) } else { Err(found) }
        })
        .await;
        let keys = (1..56).map(|number| format!("key-{number}")).chain(["key-0", "last"].map(str::to_owned));
        let expected: Vec<(i64, String)> = (1..).zip(keys).collect();
        assert_eq!(self.keys("table"), expected);
    }

    /// A reader of `__consumer_offsets` keeps its position only if every record keeps its number.
    fn assert_offsets_topic(&self) {
        let topic = self.log.read(Machine::offsets_view).unwrap();
        let describe = |record: view::Record<'_>| {
            let change = match record.change {
                view::Change::Offset(name, partition, Some(it)) => format!("{name}-{partition} at {}", it.offset.0),
                view::Change::Offset(name, partition, None) => format!("{name}-{partition} deleted"),
                view::Change::Members(group) => format!("{} members", group.map_or(0, |it| it.members.len())),
                view::Change::GroupDeleted => "deleted".to_owned(),
            };
            format!("{} {}: {change}", record.number, record.group)
        };
        let records: Vec<String> = topic.page(0, 100).into_iter().map(describe).collect();
        assert_eq!(records, OFFSETS_TOPIC);
    }

    fn assert_groups(&self) {
        let machine = self.log.state();
        assert!(machine.groups().last_member_ms("left", 0) > Some(0), "it is known since when the group is empty");
        assert!(machine.share_groups().get("early").unwrap().awaits("awaited"));
    }

    fn assert_evicted_producers(&self) {
        let machine = self.log.state();
        let with_sequences = |topic: &str| {
            let of = self.partition_of(topic);
            machine.producers().iter().filter(|(_, producer)| producer.partitions.contains_key(&of)).count()
        };
        assert_eq!((with_sequences("evicted"), with_sequences("crowd")), (0, 56));
        assert!(machine.producers().may_skip(machine.transactions().get("idle").unwrap().producer), "it can go on");
        assert_eq!(self.keys("evicted"), [(0, "idempotent".to_owned()), (1, "transactional".to_owned())]);
    }

    fn assert_grants(&self) {
        let (machine, term) = (self.log.state(), self.log.status().term);
        let ids = machine.transactions();
        assert_eq!(["busy", "restartable", "open"].map(|id| ids.has_inherited_grant(id, term)), [true, true, false]);
        assert_eq!(["busy", "restartable"].map(|id| ids.tv1_grant(id).is_some()), [false, true]);
        let keys: Vec<String> = self.keys("busy").into_iter().map(|(_, key)| key).collect();
        assert_eq!(keys, [["tv1"; 8], ["tv2"; 8]].concat());
    }

    async fn assert_level_4(&self) {
        self.assert_offsets_topic();
        self.assert_groups();
        self.assert_evicted_producers();
        self.assert_grants();
        self.assert_history(&[]);
        self.assert_merged_segments().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merges_evictions_grants_and_the_offsets_topic_of_level_4_open_at_that_level_and_the_latest() {
    for name in ["e5176cce/checkpoint", "e5176cce/killed"] {
        for level in [FeatureLevel::AGEING, FeatureLevel::LATEST] {
            let disk = disk_with(name);
            let node = start_sample(&disk, level).await;
            node.assert_level_4().await;
            node.stop().await;
            if level == FeatureLevel::AGEING {
                assert_eq!(checkpoint_formats(&disk), (4, 14), "e5176cce can still open it");
            }
            let node = start_sample(&disk, level).await;
            node.assert_level_4().await;
            assert_eq!(node.committed_offset("open"), None);
            assert!(node.commits("open").await && !node.commits("restartable").await);
            node.assert_history(&["open-0", "open-1"]);
            assert_eq!(node.committed_offset("open"), Some(3));
            node.stop().await;
        }
    }
}

#[test]
fn a_released_state_of_format_14_is_decoded_and_encoded_to_the_same_bytes() {
    for name in ["e5176cce/checkpoint", "e5176cce/promoted"] {
        let (_, state) = stored_state(&disk_with(name));
        let machine = Machine::from_bytes(&state).unwrap();
        assert!(machine.to_bytes()[..] == state[..], "{name}");
        assert_eq!(machine.groups().was_promoted_since("reader", 0), name.ends_with("promoted"));
    }
}

#[test]
fn node_json_of_version_1_is_read_and_gets_a_directory_id() {
    let disk = disk(&FaultyDisk::new(401));
    disk.create_dir_all(Path::new(DIR)).unwrap();
    write_file(&disk, &Path::new(DIR).join("node.json"), include_bytes!("samples/node-version-1.json"));
    let identity = Identity::read(&disk, Path::new(DIR), 7, None).unwrap().unwrap();
    assert_eq!((identity.cluster_id, identity.node_id, &identity.role), ([0x11; 16], 7, &Role::Alone));
    assert_ne!(identity.directory, [0; 16]);
    assert_eq!(Identity::read(&disk, Path::new(DIR), 7, None).unwrap(), Some(identity));
}

/// What the recorded frames hold.
#[derive(Default)]
struct Decoded {
    hellos: Vec<Hello>,
    requests: Vec<PeerRequest>,
    answers: Vec<Answer>,
    entries: Vec<RaftEntry>,
    /// Those of the hellos and the welcome.
    capabilities: Vec<Capabilities>,
    /// The bytes behind the requests and answers.
    attached_bytes: usize,
}

impl Decoded {
    /// Decodes the frames of a release, and checks that this build encodes them to the same bytes.
    async fn of(release: &str) -> Self {
        let recorded = std::fs::read(Path::new(SAMPLES).join(release).join("peer-frames.bin")).unwrap();
        let (mut reader, mut decoded, mut written) = (FrameReader::new(&recorded[..]), Self::default(), Vec::new());
        while let Some(frame) = reader.next().await.unwrap() {
            frame::write(&mut written, frame.kind, frame.id, &decoded.add(&frame)).await.unwrap();
        }
        assert_eq!(written, recorded);
        decoded
    }

    fn add_capabilities(&mut self, bytes: &[u8]) -> Option<Bytes> {
        let capabilities = Capabilities::decode(bytes).unwrap();
        self.capabilities.push(capabilities);
        (capabilities != Capabilities::VERSION_2).then(|| capabilities.encode())
    }

    /// Decodes a frame, and returns its body as this build encodes it.
    fn add(&mut self, frame: &Frame) -> Vec<Bytes> {
        fn small<M>(body: Bytes, all: &mut Vec<M>, attached_bytes: &mut usize) -> Vec<Bytes>
        where
            M: serde::Serialize + serde::de::DeserializeOwned,
        {
            let (decoded, attached) = message::decode::<M>(body).unwrap();
            all.push(decoded);
            *attached_bytes += attached.len();
            message::encode(&all[all.len() - 1], Some(attached))
        }
        let body = frame.body.clone();
        match frame.kind {
            message::HELLO => {
                let (hello, attached) = message::decode::<Hello>(body).unwrap();
                self.hellos.push(hello.clone());
                message::encode(&hello, self.add_capabilities(&attached))
            }
            message::ASK => small(body, &mut self.requests, &mut self.attached_bytes),
            message::ANSWER => small(body, &mut self.answers, &mut self.attached_bytes),
            message::WELCOME => self.add_capabilities(&body).into_iter().collect(),
            message::APPEND => {
                let (request, in_sync) = message::decode_append(body).unwrap();
                self.entries.extend(request.entries.iter().cloned());
                message::encode_append(&request, &in_sync)
            }
            message::APPENDED => {
                let result = message::encode_appended(&message::decode_appended(body.clone()).unwrap());
                let mut pieces = vec![result.clone()];
                if body.len() > result.len() {
                    let report: Report = postcard::from_bytes(&body[result.len()..]).unwrap();
                    pieces.push(Bytes::from(encoding::encoded(&report)));
                }
                pieces
            }
            kind => panic!("a frame of kind {kind}"),
        }
    }
}

#[tokio::test]
async fn frames_of_peer_protocol_2_are_decoded_and_encoded_to_the_same_bytes() {
    let Decoded { hellos, requests, answers, entries, capabilities, attached_bytes } = Decoded::of("11dadd3").await;
    assert_eq!(attached_bytes, 0);
    assert_eq!(capabilities, [Capabilities::VERSION_2; 5]);
    let classes: Vec<_> = hellos.iter().map(|hello| hello.class).collect();
    assert_eq!(classes, [Class::Append, Class::Heartbeat, Class::Control, Class::Control]);
    for hello in &hellos {
        assert_eq!(Capabilities::WITHOUT_LOG.accept(hello, Capabilities::VERSION_2).unwrap().version, 2);
    }
    assert!(matches!(
        &requests[..],
        [
            PeerRequest::Vote(_),
            PeerRequest::PreVote(_),
            PeerRequest::TransferLeader { .. },
            PeerRequest::Discover,
            PeerRequest::Found(founding),
            PeerRequest::Change(Change::Move { id: 1, .. }),
            PeerRequest::Overview,
            PeerRequest::Removed,
        ] if founding.members.keys().eq(&[1, 2])
    ));
    assert!(answers.contains(&Answer::TakingOver) && answers.contains(&Answer::Founded), "{answers:?}");
    let produced = entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.entry().command.batches().first(),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    });
    assert_eq!(produced.map(|batch| batch.view().record_count()).collect::<Vec<_>>(), [1]);
}

#[tokio::test]
async fn frames_of_peer_protocol_3_are_decoded_and_encoded_to_the_same_bytes() {
    let Decoded { hellos, requests, answers, entries, capabilities, .. } = Decoded::of("97f757c").await;
    assert!(capabilities.iter().all(|peer| (peer.version_max, peer.supported) == (3, FeatureLevel::RESTARTS)));
    for (hello, caller) in hellos.iter().zip(capabilities) {
        assert_eq!(Capabilities::WITHOUT_LOG.accept(hello, caller).unwrap().version, 3);
    }
    assert!(requests.iter().any(|request| matches!(request, PeerRequest::CrossCheck(_))), "{requests:?}");
    assert!(answers.iter().any(|answer| matches!(answer, Answer::CrossChecked { .. })), "{answers:?}");
    assert!(!hellos.is_empty() && !entries.is_empty());
}

#[tokio::test]
async fn frames_of_feature_levels_2_to_5_are_decoded_and_encoded_to_the_same_bytes() {
    let levels = [FeatureLevel::ATOMIC, FeatureLevel::QUEUES, FeatureLevel::AGEING, FeatureLevel::STANDBY];
    for (release, level) in ["940c7345", "e1cf40b1", "e5176cce", "e95ad120"]
        .into_iter()
        .zip(levels)
        .chain([("dec80cab", FeatureLevel::STANDBY)])
    {
        let Decoded { hellos, entries, capabilities, .. } = Decoded::of(release).await;
        assert!(capabilities.iter().all(|peer| peer.supported == level));
        for (hello, caller) in hellos.iter().zip(capabilities) {
            assert_eq!(Capabilities::WITHOUT_LOG.accept(hello, caller).unwrap().version, caller.version_max);
        }
        assert!(!hellos.is_empty() && !entries.is_empty());
    }
}

/// `compat-tests/rust/wire/backup/releases.rs` checks their content.
#[test]
fn the_samples_of_feature_levels_1_to_4_cover_their_checkpoint_formats() {
    let formats = |name| checkpoint_formats(&disk_with(&format!("97f757c/{name}")));
    assert_eq!(["groups", "secured", "backed-up"].map(formats), [(3, 6), (3, 7), (5, 8)]);
    let formats = |name| checkpoint_formats(&disk_with(&format!("940c7345/{name}")));
    assert_eq!(["tiered", "receipts", "send-order", "linked"].map(formats), [(5, 9), (5, 10), (6, 11), (6, 12)]);
    let formats = |name| checkpoint_formats(&disk_with(&format!("e1cf40b1/{name}")));
    assert_eq!(["linked", "promoted"].map(formats), [(6, 13); 2]);
    let formats = |name| checkpoint_formats(&disk_with(&format!("e5176cce/{name}")));
    assert_eq!(["checkpoint", "promoted"].map(formats), [(4, 14), (6, 14)]);
}
