//! What the leader uploads and when, and restores that are interrupted.

use super::*;
use crate::log::offline::NodeFile;

fn log_uploads(rig: &Rig) -> usize {
    rig.store.requested(Operation::Put, "/log/").len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backing_up_an_idle_cluster_uploads_nothing_and_appends_no_entries() {
    let daily = |setup: Setup| setup.with(|options| options.times.base_every = ROUND);
    let rig = Rig::backed_up(301, 1, daily).await;
    rig.full_backup().await;
    let is_settled = |rig: &Rig| rig.archive().backup().is_some_and(|it| it.bytes == 0 && it.next + 3 > rig.applied());
    let activity = |rig: &Rig| (rig.applied(), rig.store.requests(Operation::Put));
    let began = Instant::now();
    // Ten sweeps are several intervals of reports, uploads and bases.
    loop {
        rig.until("the progress is reported", is_settled).await;
        let before = activity(&rig);
        for _ in 0..5 {
            rig.sweep().await;
        }
        if activity(&rig) == before {
            break;
        }
        assert!(began.elapsed() < LONG, "{:#?}", rig.store.keys());
    }
    assert_eq!(rig.node(0).segments.held(), None, "a stored base holds no checkpoint");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_resumes_the_backup_from_the_last_uploaded_entry_without_a_progress_report() {
    let silent = |setup: Setup| setup.with(|options| options.times.report_every = DAY);
    let rig = Rig::backed_up(302, 3, silent).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..3).await;
    let uploaded = rig.applied();
    rig.full_backup().await;
    rig.full_backup().await;
    let (old, bases) = (rig.tenure().await, rig.keys("/bases/"));
    rig.change_leader().await;
    rig.fill(PARTITION, 3..5).await;
    let backup = rig.full_backup().await;
    let of_new_leader = backup.catalog().await.log.into_iter().filter(|object| object.key.tenure() > old);
    assert!(of_new_leader.map(|object| object.key.last).min() > Some(uploaded), "{:#?}", rig.store.keys());
    assert_eq!(rig.keys("/bases/"), bases);
    backup.restore(Until::Latest).await.unwrap().assert_holds(0..5);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_purged_before_its_upload_leaves_a_backup_gap_and_triggers_a_new_base_checkpoint() {
    let forgetful = |setup| {
        let change = |options: &mut LogOptions| {
            (options.log_retained_bytes, options.log_file_bytes_max) = (64 << 10, 32 << 10);
        };
        Setup { change, ..setup }
    };
    let rig = Rig::backed_up(303, 1, forgetful).await;
    rig.create(TOPIC, "t", 1, "").await;
    let held = rig.store.add(Operation::Put, "/log/", Fault::Hold);
    // The leader cuts no further objects while this many are in flight.
    let began = Instant::now();
    while held.hits() < 6 {
        assert!(began.elapsed() < LONG, "{} uploads are held", held.hits());
        rig.alter(ConfigResource::Broker, "log.cleaner.threads=1").await;
        tokio::time::sleep(ROUND).await;
    }
    rig.fill(PARTITION, 0..1).await;
    let lost = rig.applied();
    rig.fill(PARTITION, 1..40).await;
    rig.node(0).log.checkpoint().await.unwrap();
    rig.until("the log is purged", |rig| {
        rig.node(0).log.node.store.stored().purged.is_some_and(|id| id.index() >= lost)
    })
    .await;
    held.release();
    let backup = rig.full_backup().await;
    let ranges = backup.catalog().await.ranges();
    assert!(
        ranges.len() >= 2 && !ranges.iter().any(|it| (it.first_index..=it.last_index).contains(&lost)),
        "{ranges:?}"
    );
    let refused = backup.restore(Until::Index(lost)).await.err();
    assert!(matches!(refused, Some(RestoreError::Gap { .. } | RestoreError::OutOfRange { .. })), "{refused:?}");
    backup.restore(Until::Latest).await.unwrap().assert_holds(0..40);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_base_checkpoint_deleted_from_the_backup_is_replaced() {
    let rig = Rig::backed_up(306, 1, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..2).await;
    assert!(rig.store.remove(&rig.keys("/bases/")[0]));
    rig.full_backup().await.restore(Until::Latest).await.unwrap().assert_holds(0..2);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_uploads_a_large_entry_in_blocks_and_a_new_base_checkpoint_after_a_long_log() {
    let eager = |setup: Setup| setup.with(|options| options.times.base_log_bytes_min = 100_000);
    let rig = Rig::backed_up(304, 1, eager).await;
    rig.create(TOPIC, "t", 1, "segment.bytes=1000000").await;
    rig.fill(PARTITION, 0..2).await;
    let (before, uploads) = (rig.full_backup().await.catalog().await.bases.len(), log_uploads(&rig));
    let bases = rig.store.add(Operation::Put, "/bases/", Fault::Hold);
    rig.produce(&[PARTITION], 2, |_| vec![7; 150_000]).await;
    let backup = rig.full_backup().await;
    assert!(before == 1 && log_uploads(&rig) > uploads + 9, "{:#?}", rig.store.keys());
    let restored = backup.restore(Until::Latest).await.unwrap();
    assert!(restored.read([PARTITION]).1[0][2] == (2, vec![7; 150_000]));
    rig.until_hit(&bases, 1).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_at_any_step_of_a_restore_leaves_no_node_or_a_whole_one() {
    let rig = Rig::backed_up(305, 1, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..1).await;
    rig.base_at(25 * HOUR_MS).await;
    rig.fill(PARTITION, 1..2).await;
    let source = rig.full_backup().await.source();
    rig.stop().await;
    let (data_dir, segments_dir, runtime) = (DIR.into(), segment_options().dir, tokio::runtime::Handle::current());
    let options = RestoreOptions {
        source,
        until: Until::Latest,
        history: None,
        data_dir,
        segments_dir,
        node_id: 1,
        tiered: Tiered::Download,
    };
    let run = move |faulty: &FaultyDisk| restore(&disk(faulty), &runtime, &options, &mut |_| ());
    let cuts = move || {
        for step in 1.. {
            let faulty = FaultyDisk::new(step.into());
            faulty.cut_power_in(step);
            let has_finished = run(&faulty).is_ok();
            let after = faulty.crash();
            if NodeFile::read(&after, Path::new(DIR)).is_err() {
                let names = after.list(Path::new(DIR)).unwrap_or_default();
                let has = |name: &str| names.iter().any(|found| found.ends_with(name));
                assert!(!has_finished && (has("node.json") || !has("log") && !has("partitions")), "{step}: {names:?}");
                run(&after).unwrap();
            }
            Restored { disk: after, report: RestoreReport::default() }.assert_holds(0..2);
            if has_finished {
                return step;
            }
        }
        0
    };
    assert!(tokio::task::spawn_blocking(cuts).await.unwrap() > 20);
}
