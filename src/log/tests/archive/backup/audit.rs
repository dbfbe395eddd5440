//! A store that loses objects, is unmounted, is full, or is shared with a copy, while the cluster runs.

use super::super::super::moving::copied;
use super::*;
use crate::log::peers::store_report::StoreReport;

impl Rig {
    fn report(&self) -> StoreReport {
        self.node(0).log.node.peers.store_report.lock().clone()
    }

    async fn until_problem(&self, reason: &str) {
        self.until(reason, |rig| rig.report().problems().iter().any(|(found, _)| *found == reason)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_backup_object_is_reported_as_backup_behind_until_the_backup_is_restorable_again() {
    let rig = Rig::backed_up(311, 1, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..5).await;
    rig.until("a segment is archived", |rig| rig.archive().rows() == 1).await;
    for part in ["/log/", "/base-data/", "/data/", "/bases/"] {
        rig.full_backup().await;
        rig.full_backup().await;
        let puts = rig.store.add(Operation::Put, "/base", Fault::Hold);
        rig.keys(part).iter().for_each(|key| _ = rig.store.remove(key));
        rig.until_problem("backup_behind").await;
        assert!(rig.report().backup.unwrap().age_seconds > 0.0);
        puts.release();
        rig.until("the age is 0", |rig| rig.report().backup.unwrap().age_seconds == 0.0).await;
        rig.backup().restore(Until::Latest).await.unwrap().assert_holds(0..5);
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_lost_from_the_store_is_uploaded_again_if_only_a_follower_has_it() {
    let mut rig = Rig::tiered(312, 3).await;
    let follower = (rig.cluster.leader().await + 1) % 3;
    rig.setup.lock().archive[0].is_tiering = false;
    rig.cluster.kill(follower);
    rig.cluster.restart(follower).await;
    rig.fill(PARTITION, 0..5).await;
    // A follower that lags at the others' checkpoints would be sent one, without the segment.
    rig.assert_holds(PARTITION, 0..5).await;
    for at in [1, 2].map(|by| (follower + by) % 3) {
        rig.until("the segment is evicted", |rig| rig.first_local(at, PARTITION) == Some(4)).await;
        rig.node(at).log.checkpoint().await.unwrap();
    }
    rig.keys("/data/").iter().for_each(|key| _ = rig.store.remove(key));
    rig.until("it is in the store again", |rig| rig.has_no_orphans()).await;
    // The segment writer learns of the new bundle after the entry is applied. A checkpoint waits for it.
    let goal = Some(LogIndex(rig.applied()));
    for at in rig.running() {
        rig.until("the node follows", |rig| rig.node(at).segments.visible() >= goal).await;
        rig.node(at).log.checkpoint().await.unwrap();
    }
    rig.assert_holds(PARTITION, 0..5).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_skips_an_unmounted_store_but_fills_a_store_at_a_new_url() {
    let mut rig = Rig::backed_up(313, 1, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.full_backup().await;
    rig.sweep().await;
    rig.store.unmount();
    rig.until_problem("store_blocked").await;
    let under_way = rig.store.keys();
    rig.fill(PARTITION, 0..5).await;
    rig.restart().await;
    rig.until_problem("store_blocked").await;
    assert_eq!(rig.store.mount(), under_way);
    rig.full_backup().await.restore(Until::Latest).await.unwrap().assert_holds(0..5);

    rig.store = FaultyStore::new().at("memory://new");
    *rig.setup.lock() = Setup::backed_up(&rig.store);
    rig.restart().await;
    rig.full_backup().await.restore(Until::Latest).await.unwrap().assert_holds(0..5);
    rig.stop().await;
}

/// Returns a rig whose backup has several bases.
async fn with_bases(seed: u64) -> Rig {
    let rig = Rig::backed_up(seed, 1, |setup| setup.with(|options| options.times.base_every = ROUND)).await;
    rig.create(TOPIC, "t", 1, "").await;
    for offset in 0..30 {
        rig.fill(PARTITION, offset..offset + 1).await;
        rig.full_backup().await;
    }
    assert!(rig.keys("/bases/").len() > 2);
    rig
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_backup_retention_frees_space_even_while_every_put_fails() {
    let mut rig = with_bases(314).await;
    rig.store.add(Operation::Put, "", Fault::Fail);
    rig.setup.lock().archive[0].backup_retention = Some(ROUND);
    rig.restart().await;
    rig.until("the older bases expire", |rig| rig.keys("/bases/").len() == 1).await;
    rig.backup().restore(Until::Latest).await.unwrap().assert_holds(0..30);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cloned_cluster_with_short_backup_retention_deletes_no_objects_of_the_original() {
    let original = with_bases(315).await;
    let (store, bases) = (original.store.view(), original.keys("/bases/"));
    let hasty =
        Setup::backed_up(&store).with(|it| (it.backup_retention, it.times.first_sweep_after) = (Some(ROUND), LONG));
    let mut copy = Rig::on(vec![copied(&original.cluster.disks[0])], &store, hasty).await;
    copy.until_problem("store_blocked").await;
    copy.setup.lock().archive[0].times.first_sweep_after = Duration::ZERO;
    copy.restart().await;
    copy.sweep().await;
    assert!(store.requests(Operation::Delete) == 0 && original.keys("/bases/").starts_with(&bases));
    copy.stop().await;
    original.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_list_log_objects_older_than_its_base_checkpoint() {
    let rig = with_bases(316).await;
    let backup = rig.backup();
    let first_folder = backup.catalog().await.log[0].key.folder.key();
    let watched = Backup { store: FaultyStore::around(backup.store.store()), cluster_id: backup.cluster_id.clone() };
    watched.restore(Until::Latest).await.unwrap().assert_holds(0..30);
    assert!(backup.store.requests(Operation::List) > 0);
    assert_eq!(backup.store.requested(Operation::List, &first_folder), [""; 0]);
    rig.stop().await;
}
