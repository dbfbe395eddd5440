//! A returning node whose disk is taken up by segments that the cluster has evicted.

use super::super::space::leave_free;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_node_evicts_what_the_leader_has_evicted_once_it_has_found_it_in_the_store() {
    let store = FaultyStore::new();
    let setup = Setup { change: |options| options.log_retained_bytes = 0, ..Setup::tiered(&store) };
    let mut rig = Rig::new(131, 3, &store, setup).await;
    rig.create(TOPIC, "t", 1, "remote.storage.enable=true").await;
    rig.create(OTHER.topic, "other", 1, "").await;
    rig.fill(PARTITION, 0..33).await;
    rig.assert_holds(PARTITION, 0..33).await;
    let down = (rig.cluster.leader().await + 1) % 3;
    rig.cluster.purge().await;
    rig.cluster.kill(down);
    rig.alter(ConfigResource::Topic(TOPIC), "local.retention.bytes=0").await;
    rig.fill(OTHER, 0..20).await;
    rig.evict(PARTITION, 32).await;
    rig.cluster.purge().await;

    // The 90 kB of the other topic fit only in the place of the 144 kB that are evicted.
    leave_free(&rig.cluster.disks[down], FREE_BYTES_MIN + 20_000);
    let listings = store.add(Operation::List, "/data/", Fault::Fail);
    rig.cluster.restart(down).await;
    let offer = rig.leader().await.segments.offer().unwrap();
    rig.until("the checkpoint does not fit", |rig| rig.node(down).segments.note_offer(offer).is_some()).await;
    rig.node(down).log.checkpoint().await.unwrap();
    assert_eq!(rig.files(down, "t-0").len(), 9, "the store has not confirmed them");

    listings.release();
    rig.fill(OTHER, 20..21).await;
    rig.leader().await.log.checkpoint().await.unwrap();
    rig.assert_holds(OTHER, 0..21).await;
    rig.assert_holds(PARTITION, 0..33).await;
    assert_eq!(rig.files(down, "t-0"), [32]);
    rig.stop().await;
}
