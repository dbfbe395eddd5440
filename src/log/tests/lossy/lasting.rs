//! Writes go on during faults that leave a connected majority.

use super::relay::Net;
use super::rig::Rig;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_and_elections_work_with_a_round_trip_of_300_ms() {
    let mut rig = Rig::new(3).await;
    for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
        rig.net.delay(from, to, 150);
    }
    // Only heartbeats renew the lease meanwhile.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(rig.produce(b"idle").await, 0);
    rig.kill(rig.leader().await);
    assert_eq!(rig.produce(b"elected").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_connected_nodes_of_five_elect_while_the_old_leader_reaches_one_of_them() {
    let mut rig = Rig::new(5).await;
    let [old, _bridge, one, other, dead] = rig.roles().await;
    rig.kill(dead);
    rig.link(old, one, Net::hold);
    rig.link(old, other, Net::hold);
    until_async("another leader", async || rig.serving().is_some_and(|leader| leader != old)).await;
    assert_eq!(rig.produce(b"a").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_whose_syncs_take_2_s_elect_a_leader_and_commit() {
    let mut rig = Rig::new(3).await;
    let [old, one, other] = rig.roles().await;
    rig.gates[one].slow_down(Duration::from_secs(2));
    rig.gates[other].slow_down(Duration::from_secs(2));
    rig.kill(old);
    assert_eq!(rig.produce(b"a").await, 0);
    assert_eq!(rig.produce(b"b").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_are_answered_while_a_sync_is_under_way() {
    let rig = Rig::new(3).await;
    let [leader, one, other] = rig.roles().await;
    rig.gates[one].close();
    rig.gates[other].close();
    let log = &rig.node(leader).log;
    let mut answer = log.submit(caller(), produce(b"a"));
    tokio::time::sleep(Duration::from_secs(2)).await;
    until_async("a lease, long after the last sync", async || log.leased().is_some()).await;
    assert!(!is_ack(&answer.try_recv().ok()), "a heartbeat acknowledges no entry");
    rig.gates.iter().for_each(GateDisk::open);
    until_async("the write is committed", async || rig.node(leader).next_offset() == 1).await;
}
