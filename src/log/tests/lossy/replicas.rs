//! Nodes that lost or changed what they acknowledged, and nodes with wrong clocks.

use super::relay::Net;
use super::rig::Rig;
use super::*;

/// Long enough for an election that must not happen.
const ELECTION: Duration = Duration::from_secs(4);

/// Waits until `witness` knows that `node` has synced all that the leader has applied.
async fn until_witnessed(rig: &Rig, node: usize, witness: usize) {
    let applied = rig.node(rig.leader().await).log.node.replica.log_hash().mark().map(|mark| mark.id);
    let (id, check) =
        (rig.node(node).log.node.peers.identity().node_id, rig.node(witness).log.node.peers.cross_check());
    until_async("the witness has the node's report", async || check.synced_by(id) >= applied).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_restarts_from_an_older_copy_is_repaired() {
    let mut rig = Rig::new(3).await;
    let [_, follower, _] = rig.roles().await;
    let copy = rig.copy(follower).await;
    for body in [b"a", b"b", b"c"] {
        rig.produce(body).await;
    }
    rig.verified().await;
    rig.kill(follower);
    rig.disks[follower] = copy;
    rig.start(follower).await;
    rig.verified().await;
    assert_eq!(rig.node(follower).records(), [b"a", b"b", b"c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_entries_does_not_elect_one_that_never_had_them() {
    let mut rig = Rig::new(3).await;
    let [_, reverted, _] = rig.roles().await;
    let copy = rig.copy(reverted).await;
    rig.verified().await;
    let leader = (0..3).find(|at| *at != reverted && rig.node(*at).log.serving().is_some()).expect("it still leads");
    let lagging = 3 - leader - reverted;
    rig.link(leader, lagging, Net::hold);
    rig.produce(b"acknowledged").await;
    until_witnessed(&rig, reverted, lagging).await;
    rig.kill(reverted);
    rig.kill(leader);
    rig.disks[reverted] = copy;
    rig.start(reverted).await;
    let is_known = |at: usize| rig.node(at).log.replica_problems() == ["replica_lost_entries"];
    until_async("both know of the loss", async || is_known(reverted) && is_known(lagging)).await;
    tokio::time::sleep(ELECTION).await;
    assert_eq!(rig.serving(), None);
    rig.net.heal();
    rig.start(leader).await;
    assert_eq!(rig.produce(b"next").await, 1);
    rig.verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_one_intact_node_repairs_two_that_lost_entries() {
    let mut rig = Rig::new(3).await;
    let copies = [rig.copy(0).await, rig.copy(1).await];
    rig.produce(b"acknowledged").await;
    rig.verified().await;
    until_witnessed(&rig, 0, 2).await;
    until_witnessed(&rig, 1, 2).await;
    for (at, copy) in copies.into_iter().enumerate() {
        rig.kill(at);
        rig.disks[at] = copy;
    }
    rig.start(0).await;
    rig.start(1).await;
    assert_eq!(rig.produce(b"next").await, 1);
    rig.verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_log_was_removed_does_not_start() {
    let mut rig = Rig::new(3).await;
    rig.kill(1);
    for folder in ["log", "partitions"] {
        rig.disks[1].remove_dir_all(&Path::new(DIR).join(folder)).unwrap();
    }
    let error = rig.open(1).await.unwrap().err().expect("it must not vote").to_string();
    assert!(error.contains("node 2 has had a log") && error.contains("katomic cluster remove 2"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_log_differs_from_the_majority_stops_and_keeps_its_records() {
    for (before, after) in [(8, 1), (1, 8)] {
        let mut rig = Rig::new(3).await;
        let copies = [rig.copy(0).await, rig.copy(1).await];
        for _ in 0..before {
            rig.produce(b"old").await;
        }
        rig.verified().await;
        rig.node(2).log.checkpoint().await.unwrap();
        for at in 0..3 {
            rig.kill(at);
        }
        for (at, copy) in copies.into_iter().enumerate() {
            rig.disks[at] = copy;
            rig.start(at).await;
        }
        for offset in 0..after {
            assert_eq!(rig.produce(b"new").await, offset);
        }
        rig.start(2).await;
        let error = tokio::time::timeout(LONG, rig.node(2).log.failed()).await.expect("it stops");
        assert!(error.contains("differs from that of a majority"), "{error}");
        assert_eq!(rig.node(2).records(), vec![b"old"; before]);
        let knows = |at: usize| rig.node(at).log.replica_problems().contains(&"replicas_differ");
        until_async("the others report it", async || knows(0) && knows(1)).await;
        assert_eq!(rig.produce(b"new").await, after, "the majority goes on");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_days_off_decides_by_the_other_voters_time() {
    const DAYS_8: i64 = 8 * 86_400_000;
    let rig = Rig::new(3).await;
    for error_ms in [DAYS_8, -DAYS_8] {
        let leader = rig.leader().await;
        let wrong = &rig.node(leader).sequencer().clock().error_ms;
        wrong.store(error_ms, Ordering::Relaxed);
        rig.produce(b"at once").await;
        let entry_ms = || rig.node(leader).log.node.replica.log_hash().time_ms();
        assert!(entry_ms().abs_diff(clock::now().wall_ms) < 60_000);
        let reports = |node: &TestNode| node.log.replica_problems() == ["clock_skew"];
        until_async("every node reports it", async || rig.nodes.iter().flatten().all(reports)).await;
        rig.produce(b"later").await;
        assert!(entry_ms().abs_diff(clock::now().wall_ms) < 60_000);
        wrong.store(0, Ordering::Relaxed);
        rig.verified().await;
    }
}
