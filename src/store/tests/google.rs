//! Google Cloud Storage, against a mock that opens no socket.

use super::mock::GOOGLE_TOKEN_URL;
use super::requests::{Script, Server, accept};
use super::s3::failures;
use super::*;

const METADATA: [(&str, &str); 1] = [("GCE_METADATA_HOST", "metadata.test")];

fn with_keys() -> StoreOptions {
    s3_options("gs://bucket", "google.test")
}

fn with_token() -> StoreOptions {
    StoreOptions { credentials: Credentials::GoogleMetadata, ..with_keys() }
}

mod hmac_keys {
    use crate::store::tests::suite::suite;

    fn open() -> (crate::store::Store, ()) {
        (crate::store::tests::mock::google().open("bucket", &super::with_keys(), &super::METADATA).unwrap(), ())
    }

    suite!(open);
}

mod service_account {
    use crate::store::tests::suite::suite;

    fn open() -> (crate::store::Store, ()) {
        (crate::store::tests::mock::google().open("bucket", &super::with_token(), &super::METADATA).unwrap(), ())
    }

    suite!(open);
}

#[tokio::test]
async fn a_gs_url_and_redpandas_settings_both_lead_to_google() {
    let of_redpanda =
        StoreOptions { region: Some("us-west1".into()), ..s3_options("s3://bucket", "storage.googleapis.com") };
    for (options, authorization) in [
        (StoreOptions { endpoint: None, ..with_keys() }, "/auto/s3/"),
        (of_redpanda, "/us-west1/s3/"),
        (StoreOptions { url: "s3://bucket".into(), endpoint: None, ..with_token() }, "Bearer "),
    ] {
        let server = mock::google();
        server.open("bucket", &options, &METADATA).unwrap().put("key", content(1)).await.unwrap();
        assert!(server.urls().pop().unwrap().starts_with("https://storage.googleapis.com/bucket/prefix"));
        assert!(server.last_header("authorization").contains(authorization));
        assert_eq!(server.urls()[0] == GOOGLE_TOKEN_URL, options.credentials == Credentials::GoogleMetadata);
    }
}

#[tokio::test]
async fn a_wrong_hmac_key_or_a_missing_google_bucket_is_not_an_empty_store() {
    let credentials = Credentials::Keys { id: "katomic-test".into(), secret: "hunter2".into() };
    for (bucket, options, code) in [
        ("bucket", StoreOptions { credentials, ..with_keys() }, "SignatureDoesNotMatch"),
        ("missing", with_keys(), "NoSuchBucket"),
        ("missing", with_token(), "NoSuchBucket"),
    ] {
        let store = mock::google().open(bucket, &options, &METADATA).unwrap();
        for message in failures(&store).await {
            assert!(message.ends_with(code) && !format!("{message} {store:?}").contains("hunter2"), "{message}");
        }
    }
}

#[tokio::test]
async fn a_google_token_is_reused_until_shortly_before_it_expires() {
    let server = Server::new(|_, earlier| match earlier {
        0 => Some((200, r#"{"access_token":"old","expires_in":60}"#)),
        _ => Some((200, r#"{"access_token":"new","expires_in":3599}"#)),
    });
    let store = server.open("bucket", &with_token(), &METADATA).unwrap();
    for _ in 0..4 {
        store.put("key", content(1)).await.unwrap();
    }
    assert_eq!(server.urls().iter().filter(|url| *url == GOOGLE_TOKEN_URL).count(), 2);
    assert_eq!(server.last_header("authorization"), "Bearer new");
}

#[tokio::test]
async fn a_failing_google_metadata_server_is_named_and_no_other_source_is_tried() {
    let scripts: [Script; 3] = [
        |_, _| Some((404, "no service account")),
        |_, _| Some((200, r#""hunter2""#)),
        |_, _| Some((200, r#"{"access_token":"hunter2\n","expires_in":3599}"#)),
    ];
    let variables = [METADATA[0], ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
    for script in scripts {
        let server = Server::new(script);
        for message in failures(&server.open("bucket", &with_token(), &variables).unwrap()).await {
            assert!(message.contains("the metadata server") && !message.contains("hunter2"), "{message}");
        }
        assert!(server.urls().iter().all(|url| url == GOOGLE_TOKEN_URL));
    }
}

#[test]
fn google_credentials_that_are_missing_or_of_another_cloud_are_refused() {
    for (credentials, expected) in [
        (Credentials::None, "name a credentials source"),
        (Credentials::Environment, "AWS_ACCESS_KEY_ID is not set"),
        (Credentials::WebIdentity, "takes HMAC keys or gcp_instance_metadata"),
        (Credentials::GoogleMetadata, "needs an endpoint with TLS"),
    ] {
        let options = StoreOptions { credentials, ..s3_options("gs://bucket", "http://google.test") };
        let error = Server::new(accept).open("bucket", &options, &METADATA).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

/// Runs a test above in a process whose login file would be an error to read.
#[test]
fn the_login_file_of_gcloud_is_not_read() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join(".config/gcloud/application_default_credentials.json");
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, "not JSON").unwrap();
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "store::tests::google::a_gs_url_and_redpandas_settings_both_lead_to_google"])
        .env("HOME", home.path())
        .env("GOOGLE_APPLICATION_CREDENTIALS", &file)
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains(" 1 passed"), "{printed}");
}
