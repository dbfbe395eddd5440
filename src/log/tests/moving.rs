//! Tests of nodes that restart at other addresses, over loopback.

use std::net::TcpListener;

use super::cluster::{Cluster, node_options};
use super::*;
use crate::log::cluster::membership::{Changed, MembershipError};
use crate::log::entry::Node as Addresses;
use crate::log::peers::link::Link;
use crate::log::peers::message::Class;

fn listener() -> (TcpListener, String) {
    let listener = peer_listener();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// All that is on a disk whose node writes nothing meanwhile.
pub(super) fn copied(from: &FaultyDisk) -> FaultyDisk {
    fn copy(from: &Arc<dyn Disk>, to: &Arc<dyn Disk>, at: &Path) {
        to.create_dir_all(at).unwrap();
        for name in from.list(at).unwrap() {
            let path = at.join(name);
            if from.list(&path).is_ok() {
                copy(from, to, &path);
                continue;
            }
            let (old, new) = (from.open(&path, false).unwrap(), to.open(&path, true).unwrap());
            let mut bytes = vec![0; usize::try_from(old.len().unwrap()).unwrap()];
            assert_eq!(old.read_at(&mut bytes, 0).unwrap(), bytes.len());
            new.write_all_at(&[&bytes], 0).unwrap();
            new.sync_data().unwrap();
        }
        to.sync_dir(at).unwrap();
    }
    let to = FaultyDisk::new(1_000);
    copy(&disk(from), &disk(&to), Path::new(DIR));
    to
}

impl Cluster {
    /// Ends a node, and waits until its address is free: nobody answers there any more.
    async fn gone(&mut self, at: usize) {
        self.kill(at);
        until_async("the port is free", async || TcpListener::bind(&self.addresses[at]).is_ok()).await;
    }

    /// Starts node `at + 1` on a disk, under a listener's address and other Kafka addresses; nobody else is told.
    async fn elsewhere(&self, at: usize, faulty: &FaultyDisk, listener: TcpListener, seeds: &[String]) -> TestNode {
        let mut options = node_options(at as u64 + 1, seeds, None);
        options.me.rpc = listener.local_addr().unwrap().to_string();
        options.me.host = format!("moved-{}", at + 1);
        options.listener = Some(listener);
        let disk = disk(faulty);
        tokio::task::spawn_blocking(move || open(&disk, options).unwrap()).await.unwrap()
    }

    /// Whether the membership of every node that runs names this node so.
    fn all_name(&self, at: usize, rpc: &str, host: &str) -> bool {
        self.nodes.iter().flatten().all(|node| {
            let named = node.log.node.peers.named();
            named.get(&(at as u64 + 1)).is_some_and(|named| named.rpc == rpc && named.host == host)
        })
    }
}

async fn filled(seed: u64) -> (Cluster, usize) {
    let cluster = Cluster::new(seed).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    cluster.produce(b"before").await;
    let leader = cluster.leader().await;
    cluster.agree(leader).await;
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_restarts_at_a_new_address_updates_the_membership_and_follows() {
    let (mut cluster, leader) = filled(41).await;
    let at = (leader + 1) % 3;
    // Move twice: its replication streams were created for the first address.
    for round in 0..2 {
        cluster.gone(at).await;
        let (listener, address) = listener();
        let node = cluster.elsewhere(at, &cluster.disks[at], listener, &cluster.addresses).await;
        (cluster.nodes[at], cluster.addresses[at]) = (Some(node), address.clone());
        let host = format!("moved-{}", at + 1);
        cluster.until("all name it", |cluster| cluster.all_name(at, &address, &host)).await;
        let leader = cluster.leader().await;
        cluster.produce(&[round]).await;
        cluster.agree(leader).await;
        let told = cluster.node(leader).log.status().members;
        assert_eq!(told.iter().filter(|member| member.voter).count(), 3);
        assert_eq!((&told[at].host, &told[at].rpc), (&host, &address));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_all_restart_at_new_addresses_reconnect_through_their_seeds() {
    let (mut cluster, _) = filled(42).await;
    for at in 0..3 {
        cluster.gone(at).await;
    }
    let (listeners, addresses): (Vec<_>, Vec<_>) = (0..3).map(|_| listener()).unzip();
    // Two of them know one other only.
    let seeds = [addresses.clone(), vec![addresses[0].clone(); 3], vec![addresses[0].clone(); 3]];
    for (at, listener) in listeners.into_iter().enumerate() {
        cluster.nodes[at] = Some(cluster.elsewhere(at, &cluster.disks[at], listener, &seeds[at]).await);
    }
    cluster.addresses = addresses.clone();
    let leader = cluster.leader().await;
    for (at, address) in addresses.iter().enumerate() {
        let host = format!("moved-{}", at + 1);
        cluster.until("all are named where they are", |cluster| cluster.all_name(at, address, &host)).await;
    }
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_member_updates_its_own_address_at_restart() {
    let faulty = FaultyDisk::new(43);
    let node = start(&disk(&faulty)).await;
    node.log.shutdown().await;
    drop(node);
    let mut options = options();
    options.me.port = 9093;
    let node = start_with(&disk(&faulty.crash()), options).await;
    let mut metrics = node.log.node.raft.metrics();
    let named = async {
        while node.log.node.peers.named()[&1].port != 9093 {
            metrics.changed().await.unwrap();
        }
    };
    tokio::time::timeout(LONG, named).await.expect("in time");
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_with_a_running_nodes_identity_is_refused_and_exits() {
    let (cluster, leader) = filled(44).await;
    let at = (leader + 1) % 3;
    let (listener, _) = listener();
    let copy = cluster.elsewhere(at, &copied(&cluster.disks[at]), listener, &cluster.addresses).await;
    let error = tokio::time::timeout(LONG, copy.log.failed()).await.expect("it ends");
    assert!(error.contains("another process runs as node"), "{error}");
    assert!(cluster.all_name(at, &cluster.addresses[at], &format!("node-{}", at + 1)), "the first one stays");
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_change_is_refused_unless_it_comes_from_the_member() {
    let (mut cluster, leader) = filled(45).await;
    let at = (leader + 1) % 3;
    let (id, other) = (at as u64 + 1, cluster.addresses[(leader + 2) % 3].clone());
    let membership = cluster.node(leader).log.node.membership.clone();
    let named = cluster.node(leader).log.node.peers.named()[&id].clone();
    // Its own tasks ask back over Raft's runtime; here they are asked one by one.
    let claim = |rpc: &str| Addresses { rpc: rpc.to_owned(), ..named.clone() };
    let not_moved = |moved: Result<Changed, MembershipError>, why: &str| match moved {
        Err(MembershipError::NotMoved { why: told, .. }) => assert!(told.contains(why), "{told}"),
        other => panic!("{other:?}"),
    };
    not_moved(membership.moved(9, &claim(&other)).await, "no member");
    not_moved(membership.moved(id, &claim(&other)).await, "this is node");
    not_moved(membership.moved(id, &claim("127.0.0.1:1")).await, "refused");
    let lied = Addresses { host: "elsewhere".to_owned(), ..named.clone() };
    not_moved(membership.moved(id, &lied).await, "otherwise");
    assert_eq!(membership.moved(id, &named).await, Ok(Changed::Votes(id)), "nothing to do");
    assert_eq!(membership.rename(9, &named, &lied).await, Err(MembershipError::Busy), "removed meanwhile");
    // An unanswered probe does not prove the member gone while the leader hears from it.
    let (_silent, silent) = listener();
    let peers = cluster.node(leader).log.node.peers.clone();
    peers.book().note(&peers.named(), id, claim(&silent));
    assert_eq!(membership.moved(id, &named).await, Err(MembershipError::Busy));
    peers.book().note(&peers.named(), id, named.clone());

    // The id goes to another node, and then the disk that had it first comes back.
    let first = copied(&cluster.disks[at]);
    cluster.gone(at).await;
    cluster.node(leader).log.remove_node(id).await.unwrap();
    let (listener_of_second, address) = listener();
    cluster.disks[at] = FaultyDisk::new(450);
    let node =
        cluster.elsewhere(at, &cluster.disks[at], listener_of_second, &[other.clone(), other.clone(), other]).await;
    cluster.nodes[at] = Some(node);
    cluster.addresses[at] = address.clone();
    assert_eq!(cluster.node(leader).log.add_node(Some(id), &address).await, Ok(Changed::Learns(id)));
    cluster.until("the second votes", |cluster| cluster.node(leader).log.status().members[at].voter).await;
    cluster.gone(at).await;
    let (listener_of_first, back) = listener();
    let node = cluster.elsewhere(at, &first, listener_of_first, &cluster.addresses).await;
    let claimed = node.log.node.peers.me().clone();
    not_moved(membership.moved(id, &claimed).await, "given to another node");
    // Not at the member's own address either.
    let at_its_address = Addresses { rpc: back, ..peers.named()[&id].clone() };
    peers.book().note(&peers.named(), id, at_its_address.clone());
    let refused = Link::to(peers, id, &at_its_address, Class::Control).await.err().expect("another directory");
    assert!(refused.to_string().contains("has the directory"), "{refused}");
    node.log.shutdown().await;
    cluster.stop().await;
}

/// Returns a copy of a follower's disk that lacks an entry which the follower then acknowledged. The follower is down.
async fn outdated_copy(cluster: &mut Cluster, leader: usize, at: usize) -> FaultyDisk {
    let copy = copied(&cluster.disks[at]);
    cluster.produce(b"after the copy").await;
    let written = Some(cluster.node(leader).log.written());
    cluster
        .until("it has acknowledged", |cluster| cluster.node(leader).log.status().members[at].matched >= written)
        .await;
    cluster.gone(at).await;
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_data_directory_copy_cannot_replace_a_member_that_is_down() {
    let (mut cluster, leader) = filled(46).await;
    let at = (leader + 1) % 3;
    let copy = outdated_copy(&mut cluster, leader, at).await;
    let copy = cluster.elsewhere(at, &copy, listener().0, &cluster.addresses).await;
    let error = tokio::time::timeout(LONG, copy.log.failed()).await.expect("it exits");
    assert!(error.contains("outdated copy of node") && error.contains("katomic fork"), "{error}");
    for node in cluster.nodes.iter().flatten() {
        assert_eq!(node.log.status().members[at].rpc, cluster.addresses[at], "clients are not sent to the copy");
    }
    cluster.restart(at).await;
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    assert_eq!(cluster.node(at).log.node.fatal.error(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_regains_its_place_after_a_peer_mistook_an_outdated_clone_for_it() {
    let (mut cluster, leader) = filled(47).await;
    let (at, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let copy = outdated_copy(&mut cluster, leader, at).await;
    // Only a leader knows what the member has acknowledged, so the remaining node accepts the copy.
    cluster.gone(leader).await;
    cluster.gone(other).await;
    cluster.restart(other).await;
    cluster.node(other).log.node.raft.runtime_config().tick(false);
    let (listener, address) = listener();
    let copy = cluster.elsewhere(at, &copy, listener, &cluster.addresses).await;
    cluster.until("the copy is accepted", |cluster| cluster.node(other).log.status().members[at].rpc == address).await;

    cluster.restart(at).await;
    let error = tokio::time::timeout(LONG, copy.log.failed()).await.expect("the copy exits");
    assert!(error.contains(&cluster.addresses[at]) && error.contains("katomic fork"), "{error}");
    drop(copy);
    let is_back = |cluster: &Cluster| cluster.node(other).log.status().members[at].rpc == cluster.addresses[at];
    cluster.until("the original is the member again", is_back).await;
    cluster.node(other).log.node.raft.runtime_config().tick(true);
    cluster.produce(b"after").await;
    assert_eq!(cluster.node(at).log.node.fatal.error(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_a_moved_members_old_data_directory_does_not_displace_it() {
    let (mut cluster, leader) = filled(48).await;
    let at = (leader + 1) % 3;
    cluster.gone(at).await;
    let (listener, address) = listener();
    let moved = cluster.elsewhere(at, &copied(&cluster.disks[at]), listener, &cluster.addresses).await;
    cluster.nodes[at] = Some(moved);
    cluster.until("all name it", |cluster| cluster.all_name(at, &address, &format!("moved-{}", at + 1))).await;
    let moved = cluster.nodes[at].take();
    cluster.restart(at).await;
    let old = std::mem::replace(&mut cluster.nodes[at], moved).unwrap();
    let error = tokio::time::timeout(LONG, old.log.failed()).await.expect("it exits");
    assert!(error.contains(&address) && error.contains("Stop that one first"), "{error}");
    drop(old);
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    assert_eq!(cluster.node(at).log.node.fatal.error(), None);
    cluster.stop().await;
}
