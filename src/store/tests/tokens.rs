//! Token servers that are away or refuse, for each source of credentials. No socket is opened.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;

use super::requests::{NO_CONNECTION, Server, response};
use super::*;
use crate::store::backends::bucket::{Remote, s3 as s3_client};

const SOURCES: [(Cloud, Credentials); 6] = [
    (Cloud::S3, Credentials::WebIdentity),
    (Cloud::S3, Credentials::Container),
    (Cloud::Azure, Credentials::AzureWorkloadIdentity),
    (Cloud::S3, Credentials::InstanceMetadata),
    (Cloud::Google, Credentials::GoogleMetadata),
    (Cloud::Azure, Credentials::AzureManagedIdentity { client_id: None }),
];
/// Has the fields of every source but STS.
const GRANT: &str = r#"{"access_token":"t","expires_in":3599,"expires_on":"4102444800",
    "AccessKeyId":"i","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
const STS_GRANT: &str = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>i</AccessKeyId>
    <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
    </Credentials></AssumeRoleWithWebIdentityResult></R>";

/// A status and a body, or no answer.
type Outage = Option<(u16, &'static str)>;

struct Rig {
    store: Store,
    is_over: Arc<AtomicBool>,
    token_file: tempfile::NamedTempFile,
}

/// Opens a store at `store.test` with its tokens from `tokens.test`. `host` is the one that has the outage.
fn open((cloud, credentials): (Cloud, Credentials), host: &'static str, outage: Outage) -> Rig {
    let (is_over, token_file) = (Arc::new(AtomicBool::new(false)), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&token_file, "hunter2").unwrap();
    let is_back = is_over.clone();
    let server = Server::handling(move |request, _| match request.uri().path() {
        _ if request.uri().host() == Some(host) && !is_back.load(Ordering::Relaxed) => {
            outage.map(|(status, body)| response(status, body))
        }
        "/sts" => Some(response(200, STS_GRANT)),
        "/latest/api/token" | "/latest/meta-data/iam/security-credentials/" => Some(response(200, "name")),
        _ => Some(response(200, GRANT)),
    });
    let file = token_file.path().to_str().unwrap();
    let variables = [
        ("AWS_ENDPOINT_URL_STS", "https://tokens.test/sts"),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", file),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://tokens.test/pod"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
        ("GCE_METADATA_HOST", "tokens.test"),
        ("AZURE_STORAGE_ACCOUNT", "account"),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "tokens.test"),
        ("AZURE_AUTHORITY_HOST", "tokens.test"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_FEDERATED_TOKEN_FILE", file),
    ];
    let options = StoreOptions { credentials, ..s3_options(&format!("{cloud}://bucket"), "store.test") };
    let store = if options.credentials == Credentials::InstanceMetadata {
        // No variable replaces this source's address.
        let builder = s3_client::configure("bucket", &options, &|_| None, |_| server.clone()).unwrap();
        let client = s3_client::build(builder.with_metadata_endpoint("http://tokens.test")).unwrap();
        Store { backend: Arc::new(Remote::new(client, "").unwrap()), root: "s3://bucket".into(), prefix: "".into() }
    } else {
        server.open("bucket", &options, &variables).unwrap()
    };
    Rig { store, is_over, token_file }
}

tokio::task_local! {
    static IS_OVER: Arc<AtomicBool>;
}

/// Checks that a command's first request outlasts an outage, which ends once the command has warned of it.
async fn outlasts(source: (Cloud, Credentials), outage: Outage) {
    let rig = open(source.clone(), "tokens.test", outage);
    let store = rig.store.retrying(|error| {
        assert!(error.to_string().contains("gave no token") && !error.to_string().contains("hunter2"), "{error}");
        IS_OVER.with(|is_over| is_over.store(true, Ordering::Relaxed));
    });
    assert_eq!(IS_OVER.scope(rig.is_over, store.has("key")).await, Ok(true), "{source:?} {outage:?}");
}

async fn final_failure(store: Store) -> String {
    failure(store.retrying(|error| panic!("retried: {error}")).has("key").await)
}

#[tokio::test]
async fn a_command_waits_for_a_token_server_that_is_away() {
    let outages = [(NO_CONNECTION, "refused"), (404, ""), (410, ""), (503, ""), (400, "<Code>Throttling</Code>")];
    join_all(outages.into_iter().flat_map(|outage| SOURCES.map(|source| outlasts(source, Some(outage))))).await;
}

#[tokio::test]
#[ignore = "waits for a read's timeout, by scripts/test.sh --only buckets"]
async fn a_command_waits_for_a_silent_token_server_but_not_for_a_store_that_has_never_answered() {
    let silent_store = async |source| {
        let rig = open(source, "store.test", None);
        assert!(final_failure(rig.store).await.ends_with("key: no answer within 10 s"));
    };
    let silent_server = |source| outlasts(source, None);
    futures_util::future::join(join_all(SOURCES.map(silent_server)), join_all(SOURCES.map(silent_store))).await;
}

#[tokio::test]
async fn a_refused_identity_or_a_wrong_address_of_the_store_fails_without_a_retry() {
    let check = async |source, (host, status, reason): (&'static str, u16, &'static str)| {
        let rig = open(source, host, Some((status, reason)));
        let message = final_failure(rig.store).await;
        assert!(message.contains(reason) && !message.contains("hunter2"), "{message}");
        assert_eq!(message.contains("gave no token"), host == "tokens.test", "{message}");
    };
    let cases = [
        ("tokens.test", 400, "no such identity"),
        ("tokens.test", 401, "expired"),
        ("tokens.test", 403, "not this role"),
        ("tokens.test", NO_CONNECTION, "invalid peer certificate"),
        ("store.test", NO_CONNECTION, "refused"),
        ("store.test", 410, "gone"),
    ];
    join_all(cases.into_iter().flat_map(|case| SOURCES.map(|source| check(source, case)))).await;
}

#[tokio::test]
async fn a_missing_token_file_fails_without_a_retry() {
    for source in SOURCES.into_iter().take(3) {
        let rig = open(source, "", None);
        rig.token_file.close().unwrap();
        assert!(final_failure(rig.store).await.contains("token file"));
    }
}
