//! Uploads that are overtaken by a change of leader, a sweep, a trim or a deletion, and uploads of damaged files.

use super::*;
use crate::state::archive::{ArchiveChange, BundleId, Row};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leaders_late_segment_upload_is_not_recorded_and_overwrites_nothing() {
    let rig = Rig::tiered(101, 3).await;
    // The first block of the first bundle lands, and the second hangs.
    let paused = rig.store.add_times(Operation::Put, "0000000000/000001", Fault::Hold, 1);
    rig.fill(PARTITION, 0..5).await;
    rig.until("half a bundle is stored", |rig| paused.hits() == 1 && !rig.keys("/data/").is_empty()).await;
    let old = Tenure::parse(rig.keys("/data/")[0].split('/').nth(2).unwrap()).unwrap();
    let of_old = format!("/data/{old}");

    rig.change_leader().await;
    rig.evict(PARTITION, 4).await;
    rig.until("the old tenure is swept", |rig| !rig.archive().knows(old) && rig.keys(&of_old).is_empty()).await;

    // The block lands after all, and its entry reaches the new leader. It continues the partition's rows.
    paused.release();
    assert_eq!(rig.keys(&of_old).len(), 1);
    let bundle = BundleId { tenure: old, number: 0 };
    let row = Row { partition: 0, base: Offset(4), next: Offset(5), position: 0, digest: 0, unstamped_max: None };
    rig.ask(Request::Archive(ArchiveChange::Archived { bundle, len: 20_000, topic: TOPIC, rows: vec![row] })).await;
    assert_eq!((rig.archive().has(bundle), rig.archive().rows()), (false, 1));

    rig.fill(PARTITION, 5..9).await;
    rig.change_leader().await;
    rig.evict(PARTITION, 8).await;
    rig.until("the late block is swept too", Rig::has_no_orphans).await;
    rig.assert_holds(PARTITION, 0..9).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_orphan_sweep_keeps_an_uploaded_bundle_whose_entry_is_still_in_flight() {
    let mut rig = Rig::tiered(102, 1).await;
    let ended = format!("/tenures/{}", rig.tenure().await);
    rig.sweep().await;
    // After the restart there is an ended tenure, so the next sweep looks for orphans.
    let sweeps = rig.store.add(Operation::List, "/data", Fault::Hold);
    let puts = rig.store.add(Operation::Put, "/data/", Fault::Hold);
    rig.restart().await;
    rig.fill(PARTITION, 0..5).await;
    rig.until_hit(&puts, 2).await;
    rig.gate().close();
    puts.release();
    let blocks = rig.keys("/data/");
    assert_eq!((blocks.len(), rig.keys(&ended).len()), (2, 1));

    sweeps.release();
    rig.until("the orphans are swept", |rig| rig.keys(&ended).is_empty()).await;
    assert_eq!((rig.archive().rows(), rig.keys("/data/")), (0, blocks.clone()));
    rig.gate().open();
    rig.evict(PARTITION, 4).await;
    assert_eq!((rig.archive().rows(), rig.keys("/data/")), (1, blocks));
    rig.assert_holds(PARTITION, 0..5).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_upload_whose_response_is_lost_is_recorded_once_and_leaves_no_orphan() {
    let mut rig = Rig::tiered(103, 1).await;
    let lost = rig.store.add_times(Operation::Put, "/000001", Fault::LoseAnswer, 1);
    let deletions = rig.store.add(Operation::Delete, "/data/", Fault::Fail);
    rig.fill(PARTITION, 0..5).await;
    rig.evict(PARTITION, 4).await;
    rig.sweep().await;
    assert_eq!((lost.hits(), rig.archive().rows(), rig.archive().bundles().count()), (1, 1, 1));
    assert_eq!(rig.keys("/data/").len(), 4, "the second attempt has keys of its own");

    deletions.release();
    rig.restart().await;
    rig.until("the first attempt is swept", Rig::has_no_orphans).await;
    rig.assert_holds(PARTITION, 0..5).await;
    rig.stop().await;
}

/// Lets `overtake` happen while the first segment is being uploaded. Its bundle must get no row, and must be deleted.
async fn overtaken_upload(seed: u64, overtake: impl AsyncFnOnce(&Rig)) -> Rig {
    let rig = Rig::tiered(seed, 1).await;
    let puts = rig.store.add(Operation::Put, "/data/", Fault::Hold);
    let deletions = rig.store.add(Operation::Delete, "/data/", Fault::Hold);
    rig.fill(PARTITION, 0..5).await;
    rig.until_hit(&puts, 2).await;
    overtake(&rig).await;
    // Until the segment writer has caught up, the leader may upload the segment once more.
    rig.node(0).log.checkpoint().await.unwrap();
    puts.release();
    rig.until_hit(&deletions, 1).await;
    assert_eq!((rig.archive().rows(), rig.keys("/data/").len()), (0, 2));
    deletions.release();
    rig.until("the bundle is gone", |rig| rig.keys("/data/").is_empty() && rig.archive().bytes() == 0).await;
    rig
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_are_trimmed_during_their_upload_do_not_return() {
    let mut rig = overtaken_upload(104, async |rig| rig.trim(PARTITION, 4).await).await;
    rig.assert_holds(PARTITION, 4..5).await;
    // A segment that still holds the log start offset gets its row.
    let puts = rig.store.add(Operation::Put, "/data/", Fault::Hold);
    rig.fill(PARTITION, 5..9).await;
    rig.until_hit(&puts, 2).await;
    rig.trim(PARTITION, 6).await;
    puts.release();
    rig.evict(PARTITION, 8).await;
    rig.restart().await;
    rig.assert_holds(PARTITION, 6..9).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_made_again_during_an_upload_gets_none_of_the_old_records() {
    let made_again = async |rig: &Rig| {
        assert_eq!(rig.ask(Request::DeleteTopics(vec![TOPIC])).await, Response::Topics(vec![Ok(TOPIC)]));
        rig.create(OTHER.topic, "t", 1, TIERED).await;
        // The same offsets as in the old topic's first segment.
        rig.fill(OTHER, 0..4).await;
    };
    let mut rig = overtaken_upload(105, made_again).await;
    rig.assert_holds(OTHER, 0..4).await;
    rig.fill(OTHER, 4..5).await;
    rig.evict(OTHER, 4).await;
    rig.restart().await;
    rig.assert_holds(OTHER, 0..5).await;
    rig.stop().await;
}

/// Writes two sealed segments, and flips a bit in a file of the first before the leader reads it.
async fn with_damaged_leader(seed: u64, nodes: u64, extension: &str) -> (Rig, usize) {
    let rig = Rig::tiered(seed, nodes).await;
    rig.alter(ConfigResource::Topic(TOPIC), "remote.log.copy.disable=true").await;
    rig.fill(PARTITION, 0..9).await;
    let leader = rig.cluster.leader().await;
    rig.node(leader).log.checkpoint().await.unwrap();
    let path = segment_options().dir.join(format!("t-0/{:020}.{extension}", 0));
    let len = rig.cluster.disks[leader].open(&path, false).unwrap().len().unwrap();
    rig.cluster.disks[leader].damage(&path, len - 1, 0x08);
    rig.alter(ConfigResource::Topic(TOPIC), "remote.log.copy.disable=false").await;
    (rig, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_is_not_archived_and_no_later_segment_is_evicted() {
    let (rig, _) = with_damaged_leader(106, 1, "log").await;
    rig.until("the upload finds the damage", |rig| rig.node(0).log.damaged_segments() == 1).await;
    rig.create(OTHER.topic, "other", 1, TIERED).await;
    rig.fill(OTHER, 0..5).await;
    rig.evict(OTHER, 4).await;
    assert_eq!((rig.archive().archived_until(PARTITION), rig.files(0, "t-0")), (None, vec![0, 4, 8]));
    assert!(rig.has_no_orphans(), "{:?}", rig.keys("/data/"));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_is_repaired_before_its_upload_replaces_the_intact_replicas() {
    for (nodes, extension) in [(3, "log"), (1, "index"), (1, "timeindex")] {
        let (rig, leader) = with_damaged_leader(107, nodes, extension).await;
        rig.evict(PARTITION, 8).await;
        assert_eq!(rig.node(leader).segments.damage_counts(), (1, 1), "{extension}");
        rig.assert_holds(PARTITION, 0..9).await;
        rig.stop().await;
    }
}
