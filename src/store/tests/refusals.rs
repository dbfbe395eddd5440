//! Locked buckets and limited rights, with the client of each cloud. No socket is opened.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::client::{HttpRequest, HttpResponse};

use super::mock::{GOOGLE_TOKEN_URL, error};
use super::requests::Server;
use super::*;

const CLOUDS: [Cloud; 3] = [Cloud::S3, Cloud::Google, Cloud::Azure];

/// Opens a mock behind `policy`, which gets each request to the store and a function that passes it on.
fn open(
    cloud: Cloud,
    policy: impl Fn(&HttpRequest, &dyn Fn() -> HttpResponse) -> Option<HttpResponse> + Send + Sync + 'static,
) -> (Store, Server) {
    let mut options = s3_options(&format!("{cloud}://bucket"), "store.test");
    match cloud {
        Cloud::S3 => options.omits_checksum = true,
        Cloud::Google => options.credentials = Credentials::GoogleMetadata,
        Cloud::Azure => options.credentials = Credentials::SharedKey("AAAA".into()),
    }
    let bucket = if cloud == Cloud::Azure { mock::hierarchical_azure().0 } else { mock::google() };
    let server = Server::handling(move |request, earlier| {
        let pass = || (bucket.handler)(request, earlier).unwrap();
        if *request.uri() == GOOGLE_TOKEN_URL { Some(pass()) } else { policy(request, &pass) }
    });
    let variables = [("GCE_METADATA_HOST", "metadata.test"), ("AZURE_STORAGE_ACCOUNT", "account")];
    (server.open("bucket", &options, &variables).unwrap(), server)
}

fn locked(cloud: Cloud) -> HttpResponse {
    error(if cloud == Cloud::Azure { 409 } else { 403 }, "Locked")
}

fn is_listing(request: &HttpRequest) -> bool {
    request.uri().query().is_some_and(|query| query.contains("prefix="))
}

#[tokio::test]
async fn a_repeated_put_to_a_locked_bucket_succeeds_only_with_the_stored_content() {
    let check = async |cloud, first_status: Option<u16>| {
        let is_stored = AtomicBool::new(false);
        let (store, _) = open(cloud, move |request, pass| match request.method().as_str() {
            "PUT" if is_stored.swap(true, Ordering::Relaxed) => Some(locked(cloud)),
            "PUT" => {
                pass();
                first_status.map(|status| error(status, "InternalError"))
            }
            _ => Some(pass()),
        });
        store.put("key", "one".into()).await.unwrap();
        store.put("key", "one".into()).await.unwrap();
        for (key, text) in [("key", "two"), ("key", "longer"), ("key", ""), ("missing", "one")] {
            assert!(failure(store.put(key, text.into()).await).ends_with("Locked"), "{cloud}");
        }
        assert_eq!(store.get("key").await.unwrap(), "one");
    };
    futures_util::future::join_all(CLOUDS.into_iter().flat_map(|it| [check(it, Some(500)), check(it, None)])).await;
}

#[tokio::test]
async fn a_refused_read_counts_as_a_missing_key_only_if_a_listing_lacks_it() {
    for cloud in CLOUDS {
        let (store, _) = open(cloud, |request, pass| {
            Some(if request.method() == "GET" && !is_listing(request) { error(403, "AccessDenied") } else { pass() })
        });
        store.put("members/10", content(1)).await.unwrap();
        assert_eq!(store.has("members/1").await, Ok(false), "{cloud}");
        assert!(matches!(store.get("other").await, Err(StoreError::NotFound(_))), "{cloud}");
        assert!(failure(store.get("members/10").await).ends_with("AccessDenied"), "{cloud}");
    }
}

#[tokio::test]
async fn a_store_that_denies_everything_fails_each_request_without_a_retry() {
    for cloud in CLOUDS {
        let (store, _) = open(cloud, |request, pass| {
            Some(if request.uri().path().ends_with("first") { pass() } else { error(403, "AccessDenied") })
        });
        let store = store.retrying(|error| panic!("retried: {error}"));
        store.put("first", content(1)).await.unwrap();
        for message in s3::failures(&store).await {
            assert!(message.ends_with("AccessDenied"), "{message}");
        }
    }
}

#[tokio::test]
async fn the_deletion_of_a_folder_skips_a_held_object_and_gives_up_if_all_are_locked() {
    for cloud in CLOUDS {
        let is_locked = |it: &HttpRequest| it.method() == "DELETE" && it.uri().path().contains("held");
        let (store, server) = open(cloud, move |it, pass| Some(if is_locked(it) { locked(cloud) } else { pass() }));
        store.put("one/held", content(1)).await.unwrap();
        for number in 0..DELETES_MAX + 4 {
            store.put(&format!("one/other{number}"), content(1)).await.unwrap();
            store.put(&format!("all/held{number}"), content(1)).await.unwrap();
        }
        for folder in ["one", "all"] {
            assert!(failure(store.delete_folder(folder).await).ends_with("Locked"), "{cloud}");
        }
        assert_eq!(keys(&store, "one").await, ["one/held"]);
        let refused: std::collections::HashSet<_> =
            server.requests.lock().iter().filter(|it| is_locked(it)).map(|it| it.uri().to_string()).collect();
        assert_eq!(refused.len(), 1 + DELETES_MAX);
    }
}
