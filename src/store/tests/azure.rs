//! What Azurite lacks: Azure's identities and its hierarchical namespace. No socket is opened.

use super::requests::{Server, accept, header};
use super::s3::failures;
use super::suite::suite;
use super::*;

const KEY: &str = "hunter2hunter2AA";
const BLOB: &str = "https://azure.test/bucket/prefix/key";
/// Enough for every source, so that a fallback would find one.
const VARIABLES: [(&str, &str); 6] = [
    ("AZURE_STORAGE_KEY", KEY),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://metadata.test"),
    ("AZURE_AUTHORITY_HOST", "https://login.test/"),
    ("AZURE_CLIENT_ID", "of-pod"),
    ("AZURE_TENANT_ID", "tenant"),
    ("AZURE_FEDERATED_TOKEN_FILE", "/missing/token"),
];
const GRANT: &str = r#"{"access_token":"granted","expires_in":3599,"expires_on":"4102444800"}"#;

fn with(credentials: Credentials) -> StoreOptions {
    StoreOptions { credentials, azure_account: Some("account".into()), ..s3_options("az://bucket", "azure.test") }
}

fn with_key() -> StoreOptions {
    with(Credentials::SharedKey(format!("{KEY}\n")))
}

/// Returns [`VARIABLES`] with one change.
fn variables_with<'a>(name: &'a str, value: &'a str) -> Vec<(&'a str, &'a str)> {
    let mut variables = vec![(name, value)];
    variables.extend_from_slice(&VARIABLES);
    variables
}

fn open() -> (Store, Arc<Mutex<mock::Entries>>) {
    let (server, entries) = mock::hierarchical_azure();
    (server.open("bucket", &with_key(), &VARIABLES).unwrap(), entries)
}

suite!(open);

#[tokio::test]
async fn deletions_remove_the_empty_directories_of_a_hierarchical_namespace() {
    let (store, entries) = open();
    for key in ["log/1/a", "log/1/b", "data/1/0/x", "data/1/1/deep/y", "data/1/z", "data/2/x"] {
        store.put(key, content(1)).await.unwrap();
    }
    store.delete("log/1/a").await.unwrap();
    assert_eq!(keys(&store, "log").await, ["log/1/b"]);
    store.delete("log/1/b").await.unwrap();
    store.delete_folder("data/1").await.unwrap();
    assert_eq!([store.folders("").await.unwrap(), store.folders("data").await.unwrap()], [["data"], ["2"]]);

    // As after a deletion that was interrupted.
    entries.lock().remove("prefix/data/2/x");
    assert!(keys(&store, "").await.is_empty() && !store.has("data/2").await.unwrap());
    store.delete_folder("data/2").await.unwrap();
    assert_eq!(entries.lock().keys().cloned().collect::<Vec<_>>(), ["prefix"]);
}

#[tokio::test]
async fn an_azure_deletion_outlasts_a_busy_server_and_a_directory_that_stays() {
    let server = Server::new(|url, earlier| match url {
        _ if earlier == 0 => Some((503, "<Error><Code>ServerBusy</Code></Error>")),
        _ if url.ends_with("/a/b") => Some((202, "")),
        _ => Some((409, "<Error><Code>BlobImmutableDueToPolicy</Code></Error>")),
    });
    let store = server.open("bucket", &with_key(), &VARIABLES).unwrap();
    store.delete("a/b").await.unwrap();
    assert_eq!(failure(store.delete("a/c").await), "cannot delete az://bucket/prefix/a/c: BlobImmutableDueToPolicy");
}

#[tokio::test]
async fn a_missing_container_is_not_an_empty_store() {
    let store = mock::hierarchical_azure().0.open("missing", &with_key(), &VARIABLES).unwrap();
    for message in failures(&store).await {
        assert!(message.ends_with("ContainerNotFound"), "{message}");
    }
}

#[tokio::test]
async fn a_shared_key_signs_the_requests_to_the_accounts_endpoint() {
    let of_variables = StoreOptions { azure_account: None, ..with(Credentials::Environment) };
    for (options, account, base) in [
        (StoreOptions { endpoint: None, ..with_key() }, "account", "https://account.blob.core.windows.net"),
        (StoreOptions { endpoint: Some("http://a.test:1/b/".into()), ..with_key() }, "account", "http://a.test:1/b"),
        (of_variables, "other", "https://azure.test"),
    ] {
        let server = Server::new(accept);
        let store = server.open("bucket", &options, &variables_with("AZURE_STORAGE_ACCOUNT", "other")).unwrap();
        store.put("key", content(1)).await.unwrap();
        store.delete("key").await.unwrap();
        assert_eq!(server.urls(), vec![format!("{base}/bucket/prefix/key"); 2]);
        assert!(server.last_header("authorization").starts_with(&format!("SharedKey {account}:")));
        assert!(!format!("{options:?} {store:?}").contains("hunter2"));
    }
}

/// Uses an identity whose server fails once, checks that only `token_url` is asked, and returns that request.
async fn token_request(
    credentials: Credentials,
    variables: &[(&str, &str)],
    token_url: &str,
) -> object_store::client::HttpRequest {
    let server = Server::new(|_, earlier| Some(if earlier == 0 { (404, "no such identity") } else { (200, GRANT) }));
    let store = server.open("bucket", &with(credentials), variables).unwrap();
    assert!(server.urls().is_empty());
    let message = failure(store.get("key").await);
    assert!(message.contains("no such identity") && !message.contains("hunter2"), "{message}");
    store.put("key", content(1)).await.unwrap();
    store.delete("key").await.unwrap();
    assert_eq!(server.urls(), [token_url, token_url, BLOB, BLOB]);
    assert_eq!(server.last_header("authorization"), "Bearer granted");
    server.requests.lock().remove(1)
}

#[tokio::test]
async fn a_managed_identity_gets_its_token_only_from_the_metadata_service() {
    for id in [None, Some("chosen")] {
        let credentials = Credentials::AzureManagedIdentity { client_id: id.map(str::to_owned) };
        let request =
            token_request(credentials, &VARIABLES, "http://metadata.test/metadata/identity/oauth2/token").await;
        assert_eq!(header(&request, "metadata"), "true");
        assert_eq!(request.uri().query().unwrap().split_once("client_id=").map(|(_, id)| id), id);
    }
}

#[tokio::test]
async fn a_workload_identity_exchanges_the_pods_token_only_at_its_authority() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "hunter2").unwrap();
    let variables = variables_with("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap());
    let token_url = "https://login.test/tenant/oauth2/v2.0/token";
    let request = token_request(Credentials::AzureWorkloadIdentity, &variables, token_url).await;
    let form = String::from_utf8_lossy(request.body().as_bytes().unwrap());
    assert!(form.contains("client_id=of-pod&") && form.contains("client_assertion=hunter2&"), "{form}");
}

#[test]
fn bad_azure_options_are_refused_without_falling_back_or_showing_the_key() {
    let (pod, unchanged) = (|| with(Credentials::AzureWorkloadIdentity), ("", ""));
    let machine = || with(Credentials::AzureManagedIdentity { client_id: None });
    let plain = |options: StoreOptions| StoreOptions { endpoint: Some("http://azure.test".into()), ..options };
    for (options, (name, value), expected) in [
        (with(Credentials::None), unchanged, "name a credentials source"),
        (with(Credentials::WebIdentity), unchanged, "Azure takes a shared key"),
        (with(Credentials::SharedKey("AccountName=a;AccountKey=hunter2".into())), unchanged, "Base64"),
        (with(Credentials::SharedKey(" ".into())), unchanged, "Base64"),
        (with(Credentials::Environment), ("AZURE_STORAGE_KEY", ""), "AZURE_STORAGE_KEY is not set"),
        (pod(), ("AZURE_CLIENT_ID", ""), "AZURE_CLIENT_ID is not set"),
        (pod(), ("AZURE_TENANT_ID", " "), "AZURE_TENANT_ID is not set"),
        (pod(), ("AZURE_FEDERATED_TOKEN_FILE", ""), "AZURE_FEDERATED_TOKEN_FILE is not set"),
        (pod(), ("AZURE_AUTHORITY_HOST", "http://login.test"), "must be https"),
        (plain(pod()), unchanged, "needs an endpoint with TLS"),
        (plain(machine()), unchanged, "needs an endpoint with TLS"),
        (StoreOptions { azure_account: None, ..with_key() }, unchanged, "no storage account"),
        (StoreOptions { azure_account: Some("hunter2.test/".into()), ..with_key() }, unchanged, "3 to 24"),
        (StoreOptions { url: "s3://bucket".into(), ..machine() }, unchanged, "not for S3"),
    ] {
        let error = Server::new(accept).open("bucket", &options, &variables_with(name, value)).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
