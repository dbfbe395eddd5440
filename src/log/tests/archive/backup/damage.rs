//! Restores of a backup that lacks an object, has a half-written base, or was taken with a clock that went back.

use super::*;

/// Returns a rig with one topic, and the applied index after each of its first `count` records. Each has a log object.
async fn with_records(seed: u64, count: i64) -> (Rig, Vec<u64>) {
    let rig = Rig::backed_up(seed, 1, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    let mut indexes = Vec::new();
    for offset in 0..count {
        rig.full_backup().await;
        rig.fill(PARTITION, offset..offset + 1).await;
        indexes.push(rig.applied());
    }
    (rig, indexes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_a_missing_or_damaged_log_object_and_can_stop_before_it() {
    let (rig, indexes) = with_records(161, 3).await;
    rig.full_backup().await;
    for is_missing in [true, false] {
        let backup = rig.backup();
        let catalog = backup.catalog().await;
        let lost = catalog.log.iter().map(|object| object.key).find(|key| key.last >= indexes[1]).unwrap();
        let next = catalog.log.iter().map(|object| object.key).find(|key| key.first > lost.last).unwrap();
        let key = format!("{}/{}", backup.cluster_id, lost.key());
        if is_missing {
            assert!(backup.store.remove(&key));
        } else {
            backup.store.damage(&key);
        }
        let reachable = lost.first - 1;
        for until in [Until::Latest, Until::Index(lost.first), Until::Index(indexes[2]), Until::Time(lost.latest_ms)] {
            let said = backup.restore(until).await.err().expect("it is refused").to_string();
            let name = if is_missing { next.key() } else { lost.key() };
            assert!(said.contains(&name) && said.contains(&format!("--to-index {reachable}")), "{until:?}: {said}");
        }
        // The record is in the lost object, unless the index is that of a report after it.
        let restored = backup.restore(Until::Index(reachable)).await.unwrap();
        let records = &restored.read([PARTITION]).1[0];
        assert!(matches!(records.len(), 1 | 2));
        assert_records(records, PARTITION, 0..records.len() as i64);
    }
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_stops_with_a_note_at_a_log_object_whose_upload_is_unfinished() {
    let (rig, _) = with_records(162, 1).await;
    rig.full_backup().await;
    let slow = rig.store.add_times(Operation::Put, "/log/", Fault::Hold, 1);
    rig.alter(ConfigResource::Broker, "log.cleaner.threads=1").await;
    rig.until_hit(&slow, 1).await;
    let before = rig.keys("/log/").len();
    rig.fill(PARTITION, 1..3).await;
    rig.until("a later object is stored", |rig| rig.keys("/log/").len() > before).await;
    match rig.backup().restore(Until::Latest).await {
        Ok(restored) => {
            assert!(restored.report.notes.iter().any(|note| note.contains("left out")), "{:?}", restored.report);
            restored.assert_holds(0..1);
        }
        // Only a machine that stalls for seconds makes the hole too long for an unfinished upload.
        Err(error) => {
            let log = rig.backup().catalog().await.log.split_off(before);
            assert!(log[log.len() - 1].key.latest_ms - log[0].key.earliest_ms > 10_000, "{error}");
        }
    }
    slow.release();
    rig.full_backup().await.restore(Until::Latest).await.unwrap().assert_holds(0..3);
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_skips_an_incomplete_or_damaged_base_checkpoint_or_fails_naming_it() {
    let (mut rig, _) = with_records(163, 2).await;
    let first = rig.full_backup().await.range().await.start;
    let descriptor = rig.store.add(Operation::Put, "/bases/", Fault::Hold);
    rig.set_clock(25 * HOUR_MS);
    rig.until_hit(&descriptor, 1).await;
    rig.fill(PARTITION, 2..3).await;
    let half_written = rig.full_backup().await;
    let restored = half_written.restore(Until::Latest).await.unwrap();
    assert_eq!(restored.report.base_index, first);
    restored.assert_holds(0..3);
    assert!(half_written.store.remove(&rig.keys("/bases/")[0]));
    assert!(matches!(half_written.restore(Until::Latest).await.err(), Some(RestoreError::NoBase(_))));

    // The descriptor lands after its process has ended.
    rig.store.add(Operation::Delete, "", Fault::Fail);
    rig.cluster.kill(0);
    descriptor.release();
    let backup = Backup { store: rig.store.snapshot(), ..half_written };
    let blocks = rig.keys("/base-data/");
    backup.restore(Until::Latest).await.map(|restored| assert!(restored.report.base_index > first)).unwrap();
    backup.store.damage(&blocks[blocks.len() - 1]);
    let restored = backup.restore(Until::Latest).await.unwrap();
    assert_eq!(restored.report.base_index, first);
    assert!(restored.report.notes[0].contains(&blocks[blocks.len() - 1]), "{:?}", restored.report);
    restored.assert_holds(0..3);
    backup.store.remove(&blocks[0]);
    let said = backup.restore(Until::Latest).await.err().expect("no base is left").to_string();
    assert!(said.contains(&blocks[blocks.len() - 1]), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_to_a_time_is_a_prefix_of_the_log_although_the_clock_went_back() {
    let (rig, _) = with_records(164, 1).await;
    let now_ms = rig.node(0).log.now().wall_ms;
    for (offset, hours) in [(1, 2), (2, 6), (3, 1), (4, 3), (5, 8)] {
        rig.set_clock(hours * HOUR_MS);
        rig.fill(PARTITION, offset..offset + 1).await;
        rig.full_backup().await;
    }
    let backup = rig.backup();
    // Half past each hour. The records of hours 1 and 3 follow that of hour 6, and come only with it.
    for (hour, records, has_note) in [(0, 1, false), (1, 1, true), (2, 2, true), (4, 2, true), (6, 5, false)] {
        let restored = backup.restore(Until::Time(now_ms + hour * HOUR_MS + HOUR_MS / 2)).await.unwrap();
        restored.assert_holds(0..records);
        let notes = &restored.report.notes;
        assert_eq!(notes.iter().any(|note| note.contains("clock went back")), has_note, "hour {hour}: {notes:?}");
    }
    for outside_ms in [now_ms - HOUR_MS, now_ms + 9 * HOUR_MS] {
        assert!(matches!(backup.restore(Until::Time(outside_ms)).await.err(), Some(RestoreError::OutOfRange { .. })));
    }
    backup.restore(Until::Latest).await.unwrap().assert_holds(0..6);
    rig.stop().await;
}
