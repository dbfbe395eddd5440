//! The store on a real S3 server, which `scripts/test.sh --only backup` starts.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::suite::suite;
use super::*;

fn options(bucket: &str) -> StoreOptions {
    let endpoint = std::env::var("KATOMIC_TEST_S3_ENDPOINT").expect("KATOMIC_TEST_S3_ENDPOINT names the server");
    s3_options(&format!("s3://{bucket}/tests/{}", uuid::Uuid::new_v4()), &endpoint)
}

fn open() -> (Store, ()) {
    (Store::open(&options("katomic")).unwrap(), ())
}

suite!(open, #[ignore = "needs SeaweedFS, by scripts/test.sh --only backup"]);

/// Returns the messages with which the operations fail.
pub(super) async fn failures(store: &Store) -> [String; 5] {
    [
        failure(store.put("a/b", content(1)).await),
        failure(store.get("a/b").await),
        failure(store.list("a").await),
        failure(store.folders("").await),
        failure(store.delete("a/b").await),
    ]
}

#[tokio::test]
#[ignore = "needs SeaweedFS, by scripts/test.sh --only backup"]
async fn a_wrong_secret_key_fails_every_s3_request() {
    let credentials = Credentials::Keys { id: "katomic-test".into(), secret: "a-wrong-one".into() };
    let store = Store::open(&StoreOptions { credentials, ..options("katomic") }).unwrap();
    for message in failures(&store).await {
        assert!(message.contains("SignatureDoesNotMatch") && message.contains(&store.url()), "{message}");
        assert!(!message.contains("a-wrong-one"), "{message}");
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS, by scripts/test.sh --only backup"]
async fn a_missing_bucket_is_not_an_empty_store() {
    let [put, others @ ..] = failures(&Store::open(&options("missing")).unwrap()).await;
    // SeaweedFS tries to create the bucket, which these keys may not.
    assert!(put.contains("s3://missing/") && put.contains("AccessDenied"), "{put}");
    for message in others {
        assert!(message.contains("s3://missing/") && message.contains("NoSuchBucket"), "{message}");
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS, by scripts/test.sh --only backup"]
async fn a_paginated_s3_listing_returns_every_key() {
    check_long_listings(open().0).await;
}

pub(super) async fn check_long_listings(store: Store) {
    let names: Vec<String> = (0..1100).map(|number| format!("{number:04}")).collect();
    for suffix in ["", "/0"] {
        let written: Vec<String> = names.iter().map(|name| format!("many/{name}{suffix}")).collect();
        stream::iter(&written).map(Ok).try_for_each_concurrent(8, |key| store.put(key, Bytes::new())).await.unwrap();
        for folder in ["", "many"] {
            let listed = keys(&store, folder).await;
            assert!(listed == written, "{} keys in {folder:?}, the last is {:?}", listed.len(), listed.last());
        }
        let folders = store.folders("many").await.unwrap();
        assert!(if suffix.is_empty() { folders.is_empty() } else { folders == names }, "{} folders", folders.len());
        store.delete_folder("many").await.unwrap();
    }
    assert!(keys(&store, "").await.is_empty());
}
