//! Nodes that fetch a checkpoint after a topic's tiering was turned off, while the backup still archives its segments.

use super::*;

/// Evicts the first segment, applies `settings`, and writes three more segments while one node is down. That node and a
/// new one must get all of them, and the log must begin at `start` whichever of the two leads.
async fn later_records_reach_every_disk(seed: u64, settings: &str, start: i64) {
    let store = FaultyStore::new();
    let setup = Setup { change: |options| options.log_retained_bytes = 0, ..Setup::tiered(&store) };
    let setup = setup.with(|options| options.backup_retention = Some(Duration::from_secs(3_600)));
    let mut rig = Rig::new(seed, 3, &store, setup).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    let lagging = (rig.cluster.leader().await + 1) % 3;
    rig.cluster.kill(lagging);
    rig.alter(ConfigResource::Topic(TOPIC), settings).await;
    rig.fill(PARTITION, 5..17).await;
    rig.until("the backup archives them", |rig| rig.archive().archived_until(PARTITION) == Some(Offset(16))).await;
    rig.cluster.purge().await;
    // A node's own progress would show only its last checkpoint, which may need no bytes.
    let sent = |rig: &Rig| -> u64 {
        rig.cluster.nodes.iter().flatten().map(|it| it.log.node.peers.catch_up().giver().given()).sum()
    };
    let before = sent(&rig);
    rig.cluster.restart(lagging).await;
    rig.until("it fetched a checkpoint", |rig| sent(rig) > before && rig.node(lagging).next_offset() == 17).await;
    let (before, new) = (sent(&rig), rig.join().await);
    rig.until("the new node fetches one", |rig| sent(rig) > before).await;

    for at in [lagging, new] {
        let (id, began) = (rig.node(at).log.node.peers.identity().node_id, Instant::now());
        while rig.cluster.leader().await != at {
            let result = rig.leader().await.log.transfer_leadership(Some(id)).await;
            assert!(began.elapsed() < LONG, "{result:?}");
            tokio::time::sleep(ROUND).await;
        }
        rig.sweep().await;
        rig.assert_holds(PARTITION, start..17).await;
        assert_eq!(rig.first_local(at, PARTITION), Some(4));
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_log_delete_on_disable_spares_later_records_when_a_new_or_lagging_node_leads() {
    later_records_reach_every_disk(181, "remote.storage.enable=false remote.log.delete.on.disable=true", 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_and_lagging_nodes_store_what_was_written_with_tiering_off() {
    later_records_reach_every_disk(182, "remote.storage.enable=false", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_and_lagging_nodes_store_what_was_written_with_copying_disabled() {
    later_records_reach_every_disk(183, "remote.log.copy.disable=true", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_log_delete_on_disable_is_turned_off_while_an_older_build_may_lead() {
    let store = FaultyStore::new();
    let change = |options: &mut LogOptions| options.feature_level_max = crate::state::command::FeatureLevel::RESTARTS;
    let rig = Rig::new(184, 1, &store, Setup { change, ..Setup::tiered(&store) }).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    rig.alter(ConfigResource::Topic(TOPIC), "remote.storage.enable=false remote.log.delete.on.disable=true").await;
    rig.until("it is off", |rig| !rig.state().topics().get(TOPIC).unwrap().tiering().deletes_on_disable).await;
    rig.until("the segment is back", |rig| rig.first_local(0, PARTITION) == Some(0)).await;
    rig.assert_holds(PARTITION, 0..5).await;
    assert_eq!(rig.state().to_bytes()[0], 8, "the older build reads the state");
    rig.stop().await;
}
