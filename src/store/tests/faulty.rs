//! The faulty store, and how bundles meet its faults.

use futures_util::FutureExt;

use super::suite::suite;
use super::*;
use crate::store::faulty::{Fault, FaultyStore, Operation};

fn open() -> (Store, ()) {
    (FaultyStore::new().store(), ())
}

suite!(open);

#[tokio::test(start_paused = true)]
async fn injected_store_faults_hit_only_their_operation_and_key() {
    let faulty = FaultyStore::new();
    let store = faulty.store();
    let rule = faulty.add_times(Operation::Put, "log/", Fault::Fail, 1);
    store.put("data/1", content(1)).await.unwrap();
    assert_eq!(failure(store.put("log/1", content(1)).await), "cannot put memory://store/log/1: injected failure");
    assert_eq!((faulty.keys(), rule.hits()), (vec!["data/1".to_owned()], 1));

    faulty.add_times(Operation::Put, "", Fault::LoseAnswer, 1);
    failure(store.put("log/1", content(1)).await);
    faulty.add_times(Operation::Get, "", Fault::FlipBit, 1);
    assert!(matches!(store.get("log/1").await, Err(StoreError::Damaged(_))));
    faulty.add(Operation::Any, "", Fault::Delay(Duration::from_secs(7)));
    let started = tokio::time::Instant::now();
    assert_eq!(faulty.view().store().get("log/1").await.unwrap(), content(1));
    assert_eq!(store.get("log/1").await.unwrap(), content(1));
    assert_eq!(started.elapsed().as_secs(), 7);
    assert_eq!((faulty.requests(Operation::Any), faulty.requested(Operation::Put, "log/").len()), (5, 2));
}

#[tokio::test]
async fn the_fault_injecting_store_records_overwrites_and_takes_independent_snapshots() {
    let faulty = FaultyStore::new();
    for (key, len) in [("same", 1), ("same", 1), ("other", 1), ("other", 2)] {
        faulty.view().store().put(key, content(len)).await.unwrap();
    }
    assert_eq!([faulty.overwritten(), faulty.changed()], [&["same", "other"][..], &["other"]]);
    let snapshot = faulty.snapshot();
    faulty.damage("same");
    assert!(faulty.remove("other"));
    assert!(matches!(faulty.store().get("same").await, Err(StoreError::Damaged(_))));
    assert_eq!((snapshot.keys().len(), snapshot.store().get("same").await.unwrap()), (2, content(1)));
}

#[tokio::test]
async fn a_put_held_by_the_fault_injecting_store_completes_after_its_caller_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    for faulty in [FaultyStore::new(), FaultyStore::around(Store::open(&url(dir.path().display())).unwrap())] {
        let (store, rule) = (faulty.store(), faulty.add(Operation::Put, "", Fault::Hold));
        assert!(store.put("late", content(1)).now_or_never().is_none());
        assert_eq!((faulty.held(), keys(&store, "").await.len()), (1, 0));
        rule.release();
        let landed = async {
            while store.get("late").await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), landed).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_bundle_upload_has_at_most_four_blocks_in_flight() {
    let (faulty, content) = (FaultyStore::new(), content(20 * BLOCK));
    faulty.add(Operation::Put, "", Fault::Hold);
    let mut writer = BundleWriter::new(faulty.store(), "b".into());
    tokio::time::timeout(Duration::from_secs(1), writer.write(&content)).await.unwrap_err();
    assert_eq!((faulty.held(), writer.position()), (4, 4 * BLOCK_BYTES));
    faulty.heal();
    writer.write(&content[4 * BLOCK..]).await.unwrap();
    assert!(faulty.store().has_bundle("b", writer.finish().await.unwrap()).await.unwrap());
}

#[tokio::test]
async fn a_bundle_upload_fails_if_any_block_fails() {
    for block in ["000000", "000009"] {
        let faulty = FaultyStore::new();
        faulty.add_times(Operation::Put, block, Fault::Fail, 1);
        let mut writer = BundleWriter::new(faulty.store(), "b".into());
        let _ = writer.write(&content(9 * BLOCK + 1)).await;
        assert!(failure(writer.finish().await).contains(block));
    }
}

#[tokio::test]
async fn a_bundle_download_resumes_after_a_failed_or_cancelled_read() {
    let (faulty, content) = (FaultyStore::new(), content(8 * BLOCK));
    write_bundle(&faulty.store(), "b", &content).await;
    faulty.add_times(Operation::Get, "000002", Fault::Fail, 1);
    let mut reader = BundleReader::new(faulty.store(), "b".into(), 8 * BLOCK_BYTES, 5..8 * BLOCK_BYTES);
    assert!(reader.next().now_or_never().is_none());
    let (mut read, mut failures) = (Vec::new(), 0);
    while let Some(next) = reader.next().await.transpose() {
        next.map_or_else(|_| failures += 1, |bytes| read.extend(bytes));
    }
    assert!(failures == 1 && read == content[5..]);
}
