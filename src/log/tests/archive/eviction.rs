//! Eviction under power cuts, with stores that are not shared, during a join, and with tiering turned off and on.

use super::super::moving::copied;
use super::*;
use crate::store::{Store, StoreOptions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_at_any_step_of_an_eviction_leaves_every_offset_readable() {
    let mut rig = Rig::tiered(111, 1).await;
    // A node looks for a bundle before it evicts its segments.
    rig.sweep().await;
    rig.store.add(Operation::List, "/data/", Fault::Hold);
    rig.fill(PARTITION, 0..9).await;
    rig.until("both segments are archived", |rig| rig.archive().rows() == 2).await;
    rig.node(0).log.checkpoint().await.unwrap();
    rig.cluster.kill(0);
    // The node's other threads use the disk too, which can make a series of cuts miss a step.
    let mut series = Vec::<(u32, u32)>::new();
    while !matches!(series.last(), Some((3.., 6..))) {
        assert!(series.len() < 3, "too few cuts before and after the new manifest: {series:?}");
        series.push(cut_each_step_of_an_eviction(&rig).await);
    }
}

/// Returns how many cuts came before the new manifest, and how many after it.
async fn cut_each_step_of_an_eviction(rig: &Rig) -> (u32, u32) {
    let (mut as_before, mut as_evicted) = (0, 0);
    for step in 1.. {
        let store = rig.store.snapshot();
        let evictions = store.add(Operation::List, "/data/", Fault::Hold);
        let mut cut = Rig::on(vec![copied(&rig.cluster.disks[0])], &store, Setup::tiered(&store)).await;
        cut.until_hit(&evictions, 1).await;
        let faulty = cut.cluster.disks[0].clone();
        faulty.cut_power_in(step);
        evictions.release();
        let is_off = || faulty.list(Path::new(DIR)).is_err();
        cut.until("segments are evicted", |cut| is_off() || cut.first_local(0, PARTITION) == Some(8)).await;
        tokio::select! {
            _ = cut.node(0).log.checkpoint() => {}
            _ = cut.node(0).log.failed() => {}
        }
        let has_ended = cut.files(0, "t-0") == [8] && !is_off();

        cut.setup.lock().archive[0].is_tiering = false;
        cut.restart().await;
        let files = cut.files(0, "t-0");
        assert!(files == [0, 4, 8] || files == [8], "step {step}: {files:?}");
        *if files == [8] { &mut as_evicted } else { &mut as_before } += 1;
        cut.assert_holds(PARTITION, 0..9).await;
        cut.cluster.kill(0);
        if has_ended {
            break;
        }
    }
    (as_before, as_evicted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_after_an_upload_to_a_folder_leaves_every_offset_readable() {
    let folder = tempfile::tempdir().unwrap();
    let url = folder.path().to_str().unwrap().to_owned();
    let store = FaultyStore::around(Store::open(&StoreOptions { url, ..StoreOptions::default() }).unwrap());
    let mut rig = Rig::new(112, 1, &store, Setup::tiered(&store)).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    let puts = store.add(Operation::Put, "/data/", Fault::Hold);
    rig.fill(PARTITION, 0..5).await;
    rig.until_hit(&puts, 2).await;
    let (written, below) = (rig.node(0).log.written(), store.direct().below(&rig.node(0).log.cluster_id()));
    rig.gate().close();
    puts.release();
    rig.until("the upload is proposed", |rig| rig.node(0).log.written() > written).await;
    assert_eq!((below.list("data").await.unwrap().len(), rig.archive().rows()), (2, 0));

    rig.restart().await;
    rig.evict(PARTITION, 4).await;
    rig.sweep().await;
    assert_eq!((below.list("data").await.unwrap().len(), rig.archive().rows()), (2, 1));
    rig.restart().await;
    assert_eq!(rig.files(0, "t-0"), [4]);
    rig.assert_holds(PARTITION, 0..5).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_of_which_the_store_has_lost_a_block_stays_local_until_it_is_uploaded_again() {
    let rig = Rig::tiered(113, 1).await;
    rig.sweep().await;
    let evictions = rig.store.add(Operation::List, "/data/", Fault::Hold);
    rig.fill(PARTITION, 0..5).await;
    rig.until_hit(&evictions, 1).await;
    let puts = rig.store.add(Operation::Put, "/data/", Fault::Hold);
    rig.store.remove(&rig.keys("/data/")[1]);
    evictions.release();
    rig.until_hit(&count(&rig.store, Operation::List, "/data/"), 3).await;
    rig.node(0).log.checkpoint().await.unwrap();
    assert_eq!(rig.files(0, "t-0"), [0, 4]);
    rig.assert_holds(PARTITION, 0..5).await;
    puts.release();
    rig.evict(PARTITION, 4).await;
    rig.assert_holds(PARTITION, 0..5).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_each_have_their_own_store_evict_nothing_that_they_cannot_read() {
    let stores = [FaultyStore::new(), FaultyStore::new(), FaultyStore::new()];
    let archive = stores.iter().flat_map(|store| Setup::tiered(store).archive).collect();
    let rig = Rig::new(114, 3, &stores[0], Setup { archive, ..Setup::tiered(&stores[0]) }).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    rig.fill(PARTITION, 0..9).await;
    let has_bundles = |at: usize| stores[at].keys().iter().any(|key| key.contains("/data/"));
    let looks = stores.each_ref().map(|store| count(store, Operation::List, "/members"));
    rig.until("the leader looks for the others", |_| looks.iter().any(|looks| looks.hits() >= 3)).await;
    assert!(rig.archive().rows() == 0 && !(0..3).any(has_bundles));

    // As if they had all used the leader's store before.
    for (store, id) in stores.iter().flat_map(|store| [1, 2, 3].map(|id| (store, id))) {
        let below = store.direct().below(&rig.node(0).log.cluster_id());
        below.put(&format!("members/{id}"), bytes::Bytes::new()).await.unwrap();
    }
    rig.until("both segments are archived", |rig| rig.archive().rows() == 2).await;
    let others: Vec<usize> = (0..3).filter(|at| !has_bundles(*at)).collect();
    assert!(!others.is_empty());
    for at in others {
        rig.until_hit(&count(&stores[at], Operation::List, "/data/"), 3).await;
        rig.node(at).log.checkpoint().await.unwrap();
        assert_eq!(rig.files(at, "t-0"), [0, 4, 8]);
    }
    rig.assert_holds(PARTITION, 0..9).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_while_the_leader_evicts_has_no_gap_and_copies_no_history() {
    let store = FaultyStore::new();
    let of_new = store.view();
    let archive = [&store, &store, &store, &of_new].into_iter().flat_map(|of| Setup::tiered(of).archive).collect();
    let setup = Setup { archive, change: |options| options.log_retained_bytes = 0, ..Setup::tiered(&store) };
    let mut rig = Rig::new(115, 3, &store, setup).await;
    rig.create(TOPIC, "t", 1, TIERED).await;
    rig.fill(PARTITION, 0..13).await;
    rig.evict(PARTITION, 12).await;
    let puts = store.add(Operation::Put, "/data/", Fault::Hold);
    rig.fill(PARTITION, 13..21).await;
    rig.assert_holds(PARTITION, 0..21).await;
    rig.cluster.purge().await;

    // The new node checks the store when it has the manifest, and before it pulls the files that this lists as local.
    let joining = of_new.add(Operation::List, "/tenures", Fault::Hold);
    let new = rig.join().await;
    rig.until_hit(&joining, 1).await;
    puts.release();
    for at in 0..3 {
        rig.until("the old nodes evict", |rig| rig.first_local(at, PARTITION) == Some(20)).await;
        rig.node(at).log.node.checkpoints.take().await.unwrap();
    }
    joining.release();
    rig.assert_holds(PARTITION, 0..21).await;
    let pulled = rig.node(new).log.node.peers.catch_up().progress().done_bytes as usize;
    assert!((1..12 * BODY_BYTES).contains(&pulled), "{pulled} bytes, for at most nine records");

    rig.evict(PARTITION, 20).await;
    rig.cluster.kill(new);
    rig.cluster.restart(new).await;
    assert_eq!(rig.files(new, "t-0"), [20]);
    rig.assert_holds(PARTITION, 0..21).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_tiering_off_and_on_leaves_no_gap() {
    let mut rig = Rig::tiered(116, 1).await;
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    let switches = [
        Some(["remote.storage.enable=false", "remote.storage.enable=true"]),
        Some(["remote.log.copy.disable=true", "remote.log.copy.disable=false"]),
        // The node's setting.
        None,
    ];
    for (evicted, settings) in (4..).step_by(4).zip(switches) {
        let switch = async |rig: &mut Rig, is_on: bool| match settings {
            Some(settings) => rig.alter(ConfigResource::Topic(TOPIC), settings[usize::from(is_on)]).await,
            None => {
                rig.setup.lock().archive[0].is_tiering = is_on;
                rig.restart().await;
            }
        };
        switch(&mut rig, false).await;
        rig.sweep().await;
        rig.fill(PARTITION, evicted + 1..evicted + 5).await;
        rig.sweep().await;
        assert_eq!(rig.archive().archived_until(PARTITION), Some(Offset(evicted)), "{settings:?}");
        rig.assert_holds(PARTITION, 0..evicted + 5).await;

        switch(&mut rig, true).await;
        rig.evict(PARTITION, evicted + 4).await;
        assert_eq!(rig.files(0, "t-0"), [evicted + 4]);
        rig.assert_holds(PARTITION, 0..evicted + 5).await;
    }
    assert!(rig.archive().rows() == 4 && rig.has_no_orphans());
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_that_no_replica_can_repair_is_fetched_from_the_store() {
    let store = FaultyStore::new();
    let rig = Rig::new(117, 1, &store, Setup::tiered(&store)).await;
    rig.create(TOPIC, "t", 1, "remote.storage.enable=true").await;
    rig.fill(PARTITION, 0..13).await;
    rig.until("all segments are archived", |rig| rig.archive().rows() == 3).await;
    rig.node(0).log.checkpoint().await.unwrap();
    rig.cluster.disks[0].damage(&segment_options().dir.join(format!("t-0/{:020}.log", 4)), 500, 0x08);
    let (segments, downloads) = (&rig.node(0).segments, store.add(Operation::Get, "/data/", Fault::Hold));
    let read = segments.read(PARTITION, segments.visible().unwrap(), Offset(4), 1, true);
    assert!(matches!(read, Err(SegmentError::Damaged { .. })), "{read:?}");
    rig.until("it is evicted", |rig| rig.first_local(0, PARTITION) >= Some(8)).await;
    downloads.release();
    rig.assert_holds(PARTITION, 0..13).await;
    rig.node(0).log.checkpoint().await.unwrap();
    rig.until("it is back", |rig| rig.first_local(0, PARTITION) == Some(0)).await;
    rig.assert_holds(PARTITION, 0..13).await;
    rig.until("no damage is left", |rig| rig.node(0).log.damaged_segments() == 0).await;
    rig.stop().await;
}
