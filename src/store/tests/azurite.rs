//! The store on Azurite, Microsoft's emulator of Blob Storage, which `scripts/test.sh --only azure` starts.

use super::s3::{check_long_listings, failures};
use super::suite::suite;
use super::*;

/// The variable that names the server. The account and its key are in Azure's own variables.
pub(super) const ENDPOINT: &str = "KATOMIC_TEST_AZURITE_ENDPOINT";

fn options(container: &str) -> StoreOptions {
    let location = format!("az://{container}/tests/{}", uuid::Uuid::new_v4());
    let endpoint = Some(std::env::var(ENDPOINT).expect(ENDPOINT));
    StoreOptions { endpoint, credentials: Credentials::Environment, ..url(location) }
}

pub(super) fn open() -> (Store, ()) {
    (Store::open(&options("katomic")).unwrap(), ())
}

suite!(open, #[ignore = "needs Azurite, by scripts/test.sh --only azure"]);

#[tokio::test]
#[ignore = "needs Azurite, by scripts/test.sh --only azure"]
async fn a_wrong_shared_key_or_a_missing_container_fails_every_request() {
    let wrong = StoreOptions { credentials: Credentials::SharedKey("hunter2A".into()), ..options("katomic") };
    for (options, code) in [(wrong, "AuthorizationFailure"), (options("missing"), "ContainerNotFound")] {
        for message in failures(&Store::open(&options).unwrap()).await {
            assert!(message.contains(code) && !message.contains("hunter2"), "{message}");
        }
    }
}

#[tokio::test]
#[ignore = "needs Azurite, by scripts/test.sh --only azure"]
async fn a_paginated_azure_listing_returns_every_key() {
    check_long_listings(open().0).await;
}
