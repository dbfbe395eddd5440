//! Deletions while a copy of the data directory uses the same prefix of the store.

use super::super::moving::copied;
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_and_its_clone_delete_no_objects_while_they_share_a_store_prefix() {
    let store = FaultyStore::new();
    let [of_original, of_copy] = [(); 2].map(|()| store.view());
    let patient = |store| {
        let ArchiveTimes { retired_for, orphans_for, .. } = ArchiveTimes::default();
        Setup::tiered(store).with(|it| it.times = ArchiveTimes { retired_for, orphans_for, ..it.times })
    };
    let mut original = Rig::new(121, 1, &of_original, patient(&of_original)).await;
    original.create(TOPIC, "t", 1, TIERED).await;
    original.create(OTHER.topic, "other", 1, TIERED).await;
    for of in [PARTITION, OTHER] {
        original.fill(of, 0..5).await;
        original.evict(of, 4).await;
    }
    original.sweep().await;
    let disk = copied(&original.cluster.disks[0]);
    // To the copy, this upload looks like an orphan of an ended tenure.
    original.fill(PARTITION, 5..9).await;
    original.evict(PARTITION, 8).await;

    // Each retires a bundle that the other needs.
    let mut copy = Rig::on(vec![disk], &of_copy, patient(&of_copy)).await;
    original.trim(OTHER, 4).await;
    copy.trim(PARTITION, 4).await;
    let foreign_markers = |rig: &Rig| -> Vec<String> {
        let is_foreign = |key: &String| {
            let tenure = key.split_once("/tenures/").and_then(|(_, name)| Tenure::parse(name));
            tenure.is_some_and(|tenure| !rig.archive().knows(tenure))
        };
        store.keys().into_iter().filter(is_foreign).collect()
    };
    for rig in [&original, &copy] {
        rig.until("the other's marker is there", |rig| !foreign_markers(rig).is_empty()).await;
    }

    // The waiting times are over.
    for rig in [&mut original, &mut copy] {
        *rig.setup.lock() = Setup::tiered(&rig.store);
        rig.restart().await;
        rig.sweep().await;
    }
    assert_eq!([&of_original, &of_copy].map(|store| store.requests(Operation::Delete)), [0, 0]);
    original.assert_holds(PARTITION, 0..9).await;
    copy.assert_holds(OTHER, 0..5).await;

    // The operator stops the copy, and deletes its markers.
    copy.stop().await;
    for key in foreign_markers(&original) {
        store.remove(&key);
    }
    original.until("the retired bundle is deleted", |rig| rig.archive().bundles().count() == 2).await;
    original.assert_holds(PARTITION, 0..9).await;
    original.stop().await;
}
