//! Tests of the feature level on real nodes, together with a stub for a build that speaks peer protocol 2.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::net::{TcpListener, TcpStream};

use super::cluster::Cluster;
use super::*;
use crate::log::cluster::membership::{Changed, MembershipError};
use crate::log::peers::frame::{self, Frame, FrameReader};
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::message::{self, Answer, Class, ClusterStatus, Discovered, Hello, PeerRequest};
use crate::log::raft::types::Proposal;
use crate::state::command::{Command, Entry, FeatureLevel};

const INITIAL: FeatureLevel = FeatureLevel::INITIAL;
const LATEST: FeatureLevel = FeatureLevel::LATEST;
const FUTURE: FeatureLevel = FeatureLevel(LATEST.0 + 1);
/// Several checks of the members.
const CHECKS: Duration = Duration::from_secs(1);

fn hold(options: &mut LogOptions) {
    options.feature_level_max = INITIAL;
}

fn level(node: &TestNode) -> FeatureLevel {
    node.log.read(Machine::feature_level)
}

impl Cluster {
    fn allow_latest(&self) {
        self.nodes.iter().flatten().for_each(|node| node.log.allow_feature_level(LATEST));
    }

    async fn stays_at_level_0(&self, why: &str) {
        tokio::time::sleep(CHECKS).await;
        assert!(self.nodes.iter().flatten().all(|node| level(node) == INITIAL), "{why}");
    }

    async fn reaches_latest(&self) {
        let announces = |node: &TestNode| node.log.node.peers.features().capabilities().current == LATEST;
        self.until("the raise", |cluster| cluster.nodes.iter().flatten().all(announces)).await;
    }
}

/// Answers hellos and [`PeerRequest::Discover`] as a build of peer protocol 2 does, and stores nothing.
struct OldNode {
    address: String,
    control_connections: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl OldNode {
    async fn start(node_id: u64, address: &str, of: &TestNode) -> Self {
        let listener = until_async("the port is free", async || TcpListener::bind(address).await).await;
        let address = listener.local_addr().unwrap().to_string();
        let node = entry::Node { rpc: address.clone(), ..entry::Node::default() };
        let standing = ClusterStatus::Invited(of.log.node.peers.identity().cluster_id);
        let me = Discovered { node_id, process: [2; 16], node, seeds: Vec::new(), standing };
        let control_connections = Arc::new(AtomicU64::new(0));
        let counter = control_connections.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Self::serve(stream, me.clone(), counter.clone()));
            }
        });
        Self { address, control_connections, task }
    }

    async fn serve(stream: TcpStream, me: Discovered, counter: Arc<AtomicU64>) -> Option<()> {
        let (reader, mut writer) = stream.into_split();
        let mut reader = FrameReader::new(reader);
        let (hello, _) = message::decode::<Hello>(reader.next().await.ok()??.body).unwrap();
        if hello.version != 2 {
            let why = format!("this node speaks version 2 to its peers, not {}", hello.version);
            return frame::write(&mut writer, message::REFUSED, 0, &[why.into()]).await.ok().map(drop);
        }
        frame::write(&mut writer, message::WELCOME, 0, &[]).await.ok()?;
        counter.fetch_add(u64::from(hello.class == Class::Control), Ordering::Relaxed);
        let request = reader.next().await.ok()?.filter(|frame| frame.kind == message::ASK)?;
        (message::decode::<PeerRequest>(request.body).unwrap().0 == PeerRequest::Discover).then_some(())?;
        let answer = message::encode(&Answer::Discovered(me), None);
        frame::write(&mut writer, message::ANSWER, request.id, &answer).await.ok().map(drop)
    }
}

impl Drop for OldNode {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Sends a hello of version 2 to the first node, and returns its answer.
async fn call(cluster: &Cluster, cluster_id: Option<[u8; 16]>, attached: Option<Bytes>) -> Frame {
    let hello = Hello { version: 2, class: Class::Control, cluster_id, from: 9, to: None, directory: [0; 16] };
    let mut stream = TcpStream::connect(&cluster.addresses[0]).await.unwrap();
    frame::write(&mut stream, message::HELLO, 0, &message::encode(&hello, attached)).await.unwrap();
    FrameReader::new(stream).next().await.unwrap().unwrap()
}

#[test]
fn the_default_setting_allows_the_latest_feature_level() {
    let settings = crate::config::settings::Settings::for_mode(crate::config::Mode::Production);
    assert_eq!(FeatureLevel::from(settings.feature_level_max()), LATEST);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_member_raises_the_feature_level_before_serving_unless_it_is_capped() {
    let disk = disk(&FaultyDisk::new(300));
    for (max, expected) in [(INITIAL, INITIAL), (LATEST, LATEST), (INITIAL, LATEST)] {
        let node = start_with(&disk, LogOptions { feature_level_max: max, ..options() }).await;
        assert_eq!(level(&node), expected);
        if node.next_offset() < 0 {
            node.create_topic().await;
        }
        node.produce(b"record").await;
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        ::metrics::with_local_recorder(&recorder, || node.log.publish_metrics());
        let text = recorder.handle().render();
        assert!(text.contains(&format!("\nkatomic_feature_level {expected}\n")), "{text}");
        assert!(text.contains(&format!("\nkatomic_feature_level_supported {LATEST}\n")), "{text}");
        node.log.shutdown().await;
        node.segments.close();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_raises_the_feature_level_and_then_refuses_old_builds() {
    let cluster = Cluster::new(31).await;
    cluster.reaches_latest().await;
    let leader = cluster.node(cluster.leader().await);
    let old = OldNode::start(4, &peer_address(), leader).await;
    let refused = leader.log.add_node(None, &old.address).await.unwrap_err();
    assert!(matches!(&refused, MembershipError::NotAddable { why, .. } if why.contains("feature level")), "{refused}");
    assert_eq!(leader.log.status().members.len(), 3);
    for cluster_id in [None, Some(leader.log.node.peers.identity().cluster_id)] {
        let answer = call(&cluster, cluster_id, None).await;
        assert_eq!(answer.kind, message::REFUSED);
        assert!(String::from_utf8_lossy(&answer.body).contains("upgrade the node"), "{answer:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_capped_down_or_rolled_back_member_blocks_a_feature_level_raise() {
    let mut cluster = Cluster::with(32, hold).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let (holder, rolled_back) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.node(leader).log.allow_feature_level(LATEST);
    cluster.node(rolled_back).log.allow_feature_level(LATEST);
    cluster.stays_at_level_0("a follower's setting holds it").await;
    assert_eq!(call(&cluster, None, None).await.kind, message::WELCOME, "an old build may still call");

    cluster.kill(rolled_back);
    let old = OldNode::start(rolled_back as u64 + 1, &cluster.addresses[rolled_back], cluster.node(leader)).await;
    cluster.until("a check of the old build", |_| old.control_connections.load(Ordering::Relaxed) > 1).await;
    cluster.node(holder).log.allow_feature_level(LATEST);
    cluster.stays_at_level_0("what the member answered before its rollback does not count").await;
    drop(old);
    cluster.stays_at_level_0("a member is down").await;

    cluster.restart(rolled_back).await;
    cluster.allow_latest();
    cluster.reaches_latest().await;
    assert_eq!(cluster.produce(b"after").await, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_on_an_old_build_blocks_a_feature_level_raise_until_it_is_removed() {
    let cluster = Cluster::with(33, hold).await;
    let leader = cluster.node(cluster.leader().await);
    let old = OldNode::start(4, &peer_address(), leader).await;
    assert_eq!(leader.log.add_node(None, &old.address).await, Ok(Changed::Learns(4)));
    cluster.allow_latest();
    cluster.stays_at_level_0("the learner could not read the raise").await;
    assert_eq!(leader.log.remove_node(4).await, Ok(Changed::Gone));
    cluster.reaches_latest().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_build_cannot_join_while_a_feature_level_raise_is_in_flight() {
    let gate = GateDisk::new(FaultyDisk::new(301));
    let gated: Arc<dyn Disk> = Arc::new(gate.clone());
    let node = start_with(&gated, LogOptions { feature_level_max: INITIAL, ..options() }).await;
    node.create_topic().await;
    let old = OldNode::start(2, &peer_address(), &node).await;
    gate.close();
    node.log.allow_feature_level(LATEST);
    until_async("the raise is proposed", async || node.sequencer().feature_level_for_joining() == Some(LATEST)).await;
    let refused = node.log.add_node(None, &old.address).await.unwrap_err();
    assert!(refused.to_string().contains("its build supports 0"), "{refused}");
    assert_eq!(level(&node), INITIAL, "the raise is not durable yet");
    gate.open();
    node.produce(b"behind the raise").await;
    assert_eq!((level(&node), node.log.status().members.len()), (LATEST, 1));
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_or_checkpoint_above_the_supported_feature_level_fails_startup() {
    for with_checkpoint in [false, true] {
        let faulty = FaultyDisk::new(302);
        let node = start(&disk(&faulty)).await;
        let raise = Entry { now_ms: 0, command: Command::RaiseFeatureLevel(FUTURE) };
        node.log.node.raft.write(Proposal::new(raise, None)).await.unwrap();
        // The second entry makes the commit of the raise durable.
        node.create_topic().await;
        node.produce(b"record").await;
        if with_checkpoint {
            node.log.checkpoint().await.unwrap();
        }
        let disk = disk(&faulty.crash());
        let error = tokio::task::spawn_blocking(move || open(&disk, options()).err()).await.unwrap();
        let error = error.expect("it does not start").to_string();
        assert!(error.contains(&format!("feature level {FUTURE}, and this build supports up to {LATEST}")), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_when_its_cluster_is_above_its_supported_feature_level() {
    let cluster = Cluster::new(34).await;
    cluster.leader().await;
    let node = &cluster.node(0).log;
    let newer = Capabilities { version_max: 9, supported: FUTURE, allowed: FUTURE, current: FUTURE };
    for stranger in [None, Some([5; 16])] {
        assert_eq!(call(&cluster, stranger, Some(newer.encode())).await.kind, message::REFUSED);
        assert_eq!(node.node.fatal.error(), None, "the caller is not of this cluster");
    }
    assert_eq!(
        call(&cluster, Some(node.node.peers.identity().cluster_id), Some(newer.encode())).await.kind,
        message::REFUSED
    );
    assert!(node.node.fatal.error().is_some_and(|error| error.contains("start a newer release")));
    cluster.stop().await;
}
