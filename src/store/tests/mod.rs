//! Tests of the store. `suite.rs` holds what every backend must do.

mod azure;
mod azurite;
mod cache;
mod connections;
mod faulty;
mod folder;
mod google;
mod mock;
mod refusals;
pub(super) mod relay;
mod requests;
mod s3;
mod suite;
mod tokens;
mod urls;

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::*;
use crate::testing::until;

const BLOCK: usize = BLOCK_BYTES as usize;

/// Returns bytes in which every range differs from every other.
fn content(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes.into()
}

async fn write_bundle(store: &Store, key: &str, content: &[u8]) {
    let mut writer = BundleWriter::new(store.clone(), key.to_owned());
    writer.write(content).await.unwrap();
    assert_eq!(writer.finish().await.unwrap(), content.len() as u64);
}

async fn keys(store: &Store, folder: &str) -> Vec<String> {
    store.list(folder).await.unwrap().into_iter().map(|object| object.key).collect()
}

fn url(url: impl ToString) -> StoreOptions {
    StoreOptions { url: url.to_string(), ..StoreOptions::default() }
}

fn s3_options(location: &str, endpoint: &str) -> StoreOptions {
    let credentials = Credentials::Keys { id: "katomic-test".into(), secret: "katomic-test-secret".into() };
    StoreOptions { endpoint: Some(endpoint.to_owned()), credentials, ..url(location) }
}

/// Returns the message of a `Failed`.
#[track_caller]
fn failure<T: Debug>(result: Result<T, StoreError>) -> String {
    match result {
        Err(StoreError::Failed(message)) => message,
        other => panic!("not a failure: {other:?}"),
    }
}
