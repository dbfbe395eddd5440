//! What the S3 backend sends, and to whom. Its HTTP client is replaced by one that opens no socket.

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;

use super::*;
use crate::store::backends::bucket::{Client, Remote, s3 as s3_client};

/// The status and body for a URL, given the number of earlier requests. `None` never answers.
pub(super) type Script = fn(&str, usize) -> Option<(u16, &'static str)>;

/// The response to a whole request with its body, given the number of earlier requests. `None` never answers.
type Handler = dyn Fn(&HttpRequest, usize) -> Option<HttpResponse> + Send + Sync;

#[derive(Clone)]
pub(super) struct Server {
    pub handler: Arc<Handler>,
    /// The time until each answer.
    delay: std::time::Duration,
    pub requests: Arc<Mutex<Vec<HttpRequest>>>,
}

impl Debug for Server {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Server")
    }
}

/// The status that stands for a failed connection. The body is the reason.
pub(super) const NO_CONNECTION: u16 = 999;
pub(super) const MODIFIED: &str = "Sat, 01 Jan 2000 00:00:00 GMT";

pub(super) fn response(status: u16, body: impl Into<Bytes>) -> HttpResponse {
    let body: Bytes = body.into();
    let mut response = HttpResponse::new(body.clone().into());
    *response.status_mut() = status.try_into().unwrap();
    response.headers_mut().insert("etag", "\"1\"".try_into().unwrap());
    response.headers_mut().insert("last-modified", MODIFIED.try_into().unwrap());
    response.headers_mut().insert("content-length", body.len().into());
    response
}

pub(super) fn header<'a>(request: &'a HttpRequest, name: &str) -> &'a str {
    request.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

impl HttpConnector for Server {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Server {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        // A real client adds this header, and signatures cover it.
        head.headers.insert("host", head.uri.authority().unwrap().as_str().try_into().unwrap());
        let body = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
        let request = HttpRequest::from_parts(head, body.into());
        let answer = (self.handler)(&request, self.requests.lock().len());
        self.requests.lock().push(request);
        let Some(response) = answer else { return std::future::pending().await };
        if response.status() == NO_CONNECTION {
            let reason = String::from_utf8(response.into_body().bytes().await?.into()).unwrap();
            return Err(HttpError::new(HttpErrorKind::Connect, io::Error::other(reason)));
        }
        tokio::time::sleep(self.delay).await;
        Ok(response)
    }
}

impl Server {
    pub fn new(script: Script) -> Self {
        Self::handling(move |request, earlier| {
            script(&request.uri().to_string(), earlier).map(|(status, body)| response(status, body))
        })
    }

    pub fn handling(handler: impl Fn(&HttpRequest, usize) -> Option<HttpResponse> + Send + Sync + 'static) -> Self {
        Self { handler: Arc::new(handler), delay: Default::default(), requests: Arc::default() }
    }

    /// Opens a bucket of S3, or of the cloud that the options' URL names.
    pub fn open(&self, bucket: &str, options: &StoreOptions, variables: &[(&str, &str)]) -> Result<Store, String> {
        let variable = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|found| found.1.to_owned());
        let cloud = Cloud::of(&options.url).unwrap_or(Cloud::S3);
        let client = Client::open(cloud, bucket, options, &variable, |_| self.clone())?;
        Ok(Store {
            backend: Arc::new(Remote::new(client, "prefix")?),
            root: format!("{cloud}://bucket/prefix").into(),
            prefix: "".into(),
        })
    }

    /// Returns the URLs that were asked for, without their queries.
    pub fn urls(&self) -> Vec<String> {
        let url = |request: &HttpRequest| request.uri().to_string().split('?').next().unwrap().to_owned();
        self.requests.lock().iter().map(url).collect()
    }

    pub fn last_header(&self, name: &str) -> String {
        header(self.requests.lock().last().unwrap(), name).to_owned()
    }
}

const OBJECT: &str = "https://s3.test/bucket/prefix/key";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "from-variable"), ("AWS_SECRET_ACCESS_KEY", "secret")];

fn with(credentials: Credentials) -> StoreOptions {
    StoreOptions { credentials, ..s3_options("", "s3.test") }
}

pub(super) fn accept(_: &str, _: usize) -> Option<(u16, &'static str)> {
    Some((200, ""))
}

#[test]
fn incomplete_s3_credentials_fail_without_falling_back_to_another_source() {
    let (token, role) = (("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "role"));
    let cases: [(_, &[_], _); 6] = [
        (Credentials::None, &[KEYS[0], KEYS[1], token, role], "name a credentials source"),
        (Credentials::Environment, &[token, role], "AWS_ACCESS_KEY_ID is not set"),
        (Credentials::Environment, &[KEYS[0], ("AWS_SECRET_ACCESS_KEY", "")], "AWS_SECRET_ACCESS_KEY is not set"),
        (Credentials::Environment, &[KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", "a\nb")], "AWS_SESSION_TOKEN is empty"),
        (Credentials::WebIdentity, &[KEYS[0], KEYS[1], role], "AWS_WEB_IDENTITY_TOKEN_FILE is not set"),
        (Credentials::WebIdentity, &[token], "AWS_ROLE_ARN is not set"),
    ];
    let server = Server::new(accept);
    for (credentials, variables, expected) in cases {
        let error = server.open("bucket", &with(credentials), variables).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(server.urls().is_empty());
}

#[tokio::test]
async fn access_keys_sign_s3_requests_and_only_the_configured_endpoint_is_contacted() {
    let variables = [KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", "session\n"), ("AWS_ENDPOINT", "https://other.test")];
    let given = Credentials::Keys { id: " given\n".into(), secret: "secret".into() };
    for (credentials, id, token) in [(given, "given", ""), (Credentials::Environment, "from-variable", "session")] {
        let server = Server::new(accept);
        let store = server.open("bucket", &with(credentials), &variables).unwrap();
        assert!(server.urls().is_empty());
        store.put("key", content(1)).await.unwrap();
        assert_eq!(server.urls(), [OBJECT]);
        assert!(server.last_header("authorization").contains(&format!("Credential={id}/")));
        assert_eq!(server.last_header("x-amz-security-token"), token);
    }
}

#[tokio::test]
async fn web_identity_credentials_come_only_from_sts_even_after_it_fails() {
    const GRANT: &str = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>from-sts</AccessKeyId>
        <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
        </Credentials></AssumeRoleWithWebIdentityResult></R>";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "hunter2").unwrap();
    let variables = [("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()), ("AWS_ROLE_ARN", "role")];
    let server = Server::new(|_, earlier| Some([(404, "no"), (200, GRANT), (200, "")][earlier]));
    let store = server.open("bucket", &with(Credentials::WebIdentity), &variables).unwrap();
    assert!(!failure(store.get("key").await).contains("hunter2"));
    store.put("key", content(1)).await.unwrap();
    let sts = "https://sts.us-east-1.amazonaws.com/";
    assert_eq!(server.urls(), [sts, sts, OBJECT]);
    assert!(server.last_header("authorization").contains("Credential=from-sts/"));
}

#[tokio::test]
async fn s3_requests_use_the_instance_role_when_it_is_configured() {
    const GRANT: &str =
        r#"{"AccessKeyId":"of-role","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let server = Server::new(|_, earlier| Some((200, ["token", "role", GRANT, ""][earlier])));
    // The address is replaced as well, so that not even a request without a socket names the real one.
    let options = with(Credentials::InstanceMetadata);
    let builder = s3_client::configure("bucket", &options, &|_| Some("variable".into()), |_| server.clone());
    let builder = builder.unwrap().with_metadata_endpoint("http://metadata.test");
    let backend = Remote::new(s3_client::build(builder).unwrap(), "prefix").unwrap();
    backend.put("key", [content(1), Bytes::new()]).await.unwrap();
    let urls = server.urls();
    assert_eq!([&urls[0], &urls[3]], ["http://metadata.test/latest/api/token", OBJECT]);
    assert!(server.last_header("authorization").contains("Credential=of-role/"));
}

#[tokio::test]
async fn s3_urls_follow_the_endpoint_region_and_addressing_style() {
    let (path, host) = (Some(UrlStyle::Path), Some(UrlStyle::VirtualHost));
    let cases = [
        ("bucket", None, None, None, "https://bucket.s3.us-east-1.amazonaws.com"),
        ("my.bucket", None, Some("eu-west-1"), None, "https://s3.eu-west-1.amazonaws.com/my.bucket"),
        ("bucket", None, Some("cn-north-1"), path, "https://s3.cn-north-1.amazonaws.com.cn/bucket"),
        ("bucket", Some("http://s3.test:9000/"), None, None, "http://s3.test:9000/bucket"),
        ("bucket", Some("s3.test:9000"), Some("auto"), host, "https://bucket.s3.test:9000"),
        ("bucket", Some("http://[::1]:9000"), None, None, "http://[::1]:9000/bucket"),
    ];
    for (bucket, endpoint, region, url_style, expected) in cases {
        let (server, endpoint) = (Server::new(accept), endpoint.map(str::to_owned));
        let options = StoreOptions { endpoint, region: region.map(str::to_owned), url_style, ..s3_options("", "") };
        server.open(bucket, &options, &[]).unwrap().put("key", content(1)).await.unwrap();
        assert_eq!(server.urls(), [format!("{expected}/prefix/key")]);
        assert!(server.last_header("authorization").contains(&format!("/{}/s3/", region.unwrap_or("us-east-1"))));
    }
}

#[tokio::test]
async fn an_s3_put_is_retried_after_a_stall_or_a_server_error() {
    let scripts: [Script; 2] =
        [|_, earlier| (earlier > 0).then_some((200, "")), |_, earlier| Some((if earlier > 0 { 200 } else { 503 }, ""))];
    for script in scripts {
        let server = Server::new(script);
        server.open("bucket", &s3_options("", "s3.test"), &[]).unwrap().put("key", content(1)).await.unwrap();
        assert_eq!(server.urls()[..2], [OBJECT, OBJECT]);
    }
}

#[tokio::test]
async fn s3_errors_keep_only_the_servers_code_and_message() {
    let server = Server::new(|url, _| match url.rsplit('/').next().unwrap() {
        "expired" => Some((400, "<E><Code>ExpiredToken</Code><Message>Too\nold</Message><Token-0>t</Token-0></E>")),
        "bucket" => Some((404, "<Error><Code>NoSuchBucket</Code></Error>")),
        _ => Some((404, "<Error><Code>NoSuchKey</Code></Error>")),
    });
    let store = server.open("bucket", &s3_options("", "s3.test"), &[]).unwrap();
    assert_eq!(failure(store.get("expired").await), "cannot get s3://bucket/prefix/expired: ExpiredToken: Too old");
    assert_eq!(failure(store.get("bucket").await), "cannot get s3://bucket/prefix/bucket: NoSuchBucket");
    failure(store.delete("bucket").await);
    assert!(matches!(store.get("key").await, Err(StoreError::NotFound(_))));
    store.delete("key").await.unwrap();
}

/// A page of a listing that has one key, and a token or none.
macro_rules! page {
    ($key:literal $(, $token:literal)?) => {
        concat!(
            "<R><Contents><Key>prefix/", $key, "</Key><Size>5</Size>",
            "<LastModified>2000-01-01T00:00:00Z</LastModified></Contents>",
            $("<NextContinuationToken>", $token, "</NextContinuationToken>",)? "</R>"
        )
    };
}

#[tokio::test]
async fn an_s3_listing_continues_after_its_last_key_and_never_ends_early_or_loops() {
    let list =
        async |script| Server::new(script).open("bucket", &s3_options("", "s3.test"), &[]).unwrap().list("a").await;
    let with_wrong_token = list(|url, _| match url {
        _ if url.contains("continuation-token") => Some((200, "<R></R>")),
        _ if url.contains("start-after=prefix%2Fa%2F1%2F0") => Some((200, page!("a/2/0"))),
        _ if url.contains("start-after") => Some((200, page!("a/1/0", "wrong"))),
        _ => Some((200, page!("a/", "wrong"))),
    });
    let without_start_after =
        list(|url, _| Some((200, if url.contains("token=next") { page!("a/2/0") } else { page!("a/1/0", "next") })));
    let expected = ["a/1/0", "a/2/0"].map(|key| Object { key: key.into(), len: 1 });
    assert_eq!([with_wrong_token.await.unwrap(), without_start_after.await.unwrap()], [expected.clone(), expected]);
    assert!(failure(list(|_, _| Some((200, page!("a/1/0", "same")))).await).contains("repeats a page"));
}

#[tokio::test]
async fn an_s3_put_carries_a_checksum_unless_disabled() {
    for (omits_checksum, expected) in [(false, 44), (true, 0)] {
        let (server, options) = (Server::new(accept), StoreOptions { omits_checksum, ..s3_options("", "s3.test") });
        server.open("bucket", &options, &[]).unwrap().put("key", content(1)).await.unwrap();
        assert_eq!(server.last_header("x-amz-checksum-sha256").len(), expected);
    }
}

#[tokio::test]
async fn s3_puts_that_share_a_slow_link_are_not_resent() {
    let server = Server { delay: std::time::Duration::from_secs(2), ..Server::new(accept) };
    let store = server.open("bucket", &s3_options("", "s3.test"), &[]).unwrap();
    futures_util::future::try_join_all((0..16).map(|_| store.put("key", content(64 << 10)))).await.unwrap();
    assert_eq!(server.urls().len(), 16);
}

#[tokio::test]
async fn a_hedged_s3_put_succeeds_if_one_of_its_two_attempts_fails() {
    let script: Script = |_, earlier| Some((if earlier == 0 { 400 } else { 200 }, ""));
    let server = Server { delay: std::time::Duration::from_secs(3), ..Server::new(script) };
    server.open("bucket", &s3_options("", "s3.test"), &[]).unwrap().put("key", content(1)).await.unwrap();
}

#[tokio::test]
async fn a_retrying_store_outlasts_server_errors_but_fails_on_access_denied() {
    let open = |server: &Server| server.open("bucket", &s3_options("", "s3.test"), &[]).unwrap().retrying(|_| ());
    let busy = Server::new(|_, earlier| Some((if earlier < 9 { 503 } else { 200 }, "")));
    open(&busy).put("key", content(1)).await.unwrap();
    let denying = Server::new(|_, earlier| Some((if earlier == 1 { 403 } else { 200 }, "")));
    let store = open(&denying);
    store.put("key", content(1)).await.unwrap();
    assert!(failure(store.put("key", content(1)).await).contains("403"));
}

#[tokio::test]
async fn the_sts_endpoint_comes_from_the_setting_the_environment_or_the_region() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (setting, variable, expected) in [
        (None, ("AWS_REGION", "cn-north-1"), "https://sts.cn-north-1.amazonaws.com.cn/"),
        (None, ("AWS_DEFAULT_REGION", "eu-west-1"), "https://sts.eu-west-1.amazonaws.com/"),
        (None, ("AWS_ENDPOINT_URL_STS", "https://sts.test"), "https://sts.test/"),
        (Some("http://minio.test:9000"), ("AWS_ENDPOINT_URL_STS", "https://sts.test"), "http://minio.test:9000/"),
    ] {
        let variables =
            [("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()), ("AWS_ROLE_ARN", "r"), variable];
        let server = Server::new(|_, _| Some((403, "")));
        let options = StoreOptions { sts_endpoint: setting.map(str::to_owned), ..with(Credentials::WebIdentity) };
        failure(server.open("bucket", &options, &variables).unwrap().get("key").await);
        assert_eq!(server.urls(), [expected]);
    }
}

#[tokio::test]
async fn s3_container_credentials_come_from_the_endpoint_in_the_environment() {
    const GRANT: &str =
        r#"{"AccessKeyId":"of-pod","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let (file, options) = (tempfile::NamedTempFile::new().unwrap(), with(Credentials::Container));
    let agent = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://agent.test/v1/credentials");
    let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file.path().to_str().unwrap());
    let server = Server::new(|_, earlier| Some((200, [GRANT, ""][earlier])));
    for incomplete in [&[][..], &[agent], &[token], &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "@agent.test")]] {
        assert!(server.open("bucket", &options, incomplete).unwrap_err().contains("AWS_CONTAINER_"));
    }
    server.open("bucket", &options, &[agent, token]).unwrap().put("key", content(1)).await.unwrap();
    assert_eq!(server.urls(), [agent.1, OBJECT]);
    assert!(server.last_header("authorization").contains("Credential=of-pod/"));
}
