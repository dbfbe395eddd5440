//! A store that refuses to delete some objects.

use super::*;

impl Rig {
    fn lock(&self, key_part: &str) -> Rule {
        self.store.add(Operation::Delete, key_part, Fault::Fail)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_base_stays_whole_while_the_rest_of_the_backup_expires() {
    let rig = Rig::backed_up(331, 1, |setup| setup).await;
    let first = rig.backup().range().await.start;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..3).await;
    let second = rig.base_at(25 * HOUR_MS).await;
    let log = rig.keys("/log/");
    let locked = [format!("/bases/{first:020}"), format!("/base-data/{second:020}"), log[0].clone()];
    locked.iter().for_each(|part| _ = rig.lock(part));
    rig.base_at(50 * HOUR_MS).await;
    rig.base_at(75 * HOUR_MS).await;
    rig.until("the other log is deleted", |rig| log[1..].iter().all(|key| rig.keys(key).is_empty())).await;
    rig.until("the second base expires", |rig| rig.keys(&format!("/bases/{second:020}")).is_empty()).await;
    let backup = rig.full_backup().await;
    assert_eq!(backup.restore(Until::Index(first)).await.unwrap().report.base_index, first);
    backup.restore(Until::Latest).await.unwrap().assert_holds(0..3);

    rig.store.heal();
    rig.until("the rest is deleted", |rig| locked.iter().all(|part| rig.keys(part).is_empty())).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_bundle_does_not_keep_the_other_retired_ones() {
    let rig = Rig::tiered(332, 1).await;
    for offsets in [0..5, 5..9] {
        rig.fill(PARTITION, offsets.clone()).await;
        rig.evict(PARTITION, offsets.end - 1).await;
    }
    let bundles = |rig: &Rig| rig.archive().bundles().map(|(id, _)| id).collect::<Vec<_>>();
    let oldest = bundles(&rig)[0];
    let lock = rig.lock(&oldest.key());
    rig.trim(PARTITION, 8).await;
    rig.until("only the locked bundle is left", |rig| bundles(rig) == [oldest] && rig.has_no_orphans()).await;
    lock.release();
    rig.until("it is deleted", |rig| bundles(rig).is_empty() && rig.has_no_orphans()).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tenures_with_locked_objects_are_searched_once_and_forgotten_in_order() {
    let mut rig = Rig::tiered(333, 1).await;
    let store = rig.store.direct().below(&rig.node(0).log.cluster_id());
    let (markers, mut tenures) = (rig.lock("/tenures/"), Vec::new());
    let orphan = |tenure| crate::state::archive::BundleId { tenure, number: 7 }.key();
    for is_locked in [false, true, false] {
        let tenure = rig.tenure().await;
        if is_locked {
            rig.lock(&orphan(tenure));
        }
        store.put(&format!("{}/000000", orphan(tenure)), "block".into()).await.unwrap();
        tenures.push(tenure);
        rig.restart().await;
        rig.until("a new tenure begins", |rig| rig.archive().tenure() > Some(tenure)).await;
    }
    rig.until("the other orphans are deleted", |rig| rig.keys("/data/").len() == 1).await;
    let searches = count(&rig.store, Operation::List, "/data/");
    markers.release();
    rig.until("the first tenure is forgotten", |rig| !rig.archive().knows(tenures[0])).await;
    rig.sweep().await;
    assert!(rig.archive().knows(tenures[1]) && rig.archive().knows(tenures[2]));
    assert_eq!(searches.hits(), 0);

    rig.store.heal();
    rig.until("all are forgotten", |rig| !rig.archive().knows(tenures[2]) && rig.has_no_orphans()).await;
    rig.stop().await;
}
