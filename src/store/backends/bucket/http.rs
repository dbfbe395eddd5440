//! What the clients of all clouds share: endpoints, HTTP connections and retries.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, RetryConfig};
use reqwest::{Method, StatusCode, Url};

use super::errors::ErrorResponse;
use crate::store::StoreOptions;
use crate::tls::client::ClientFiles;

/// The address of the instance metadata service, on Azure and on Google Cloud.
const METADATA_HOST: &str = "169.254.169.254";
const RETRIES_MAX: usize = 3;
/// The pause before the first retry.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the 20 s after which AWS closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the value of an environment variable.
pub(in crate::store) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn required(variables: Variables<'_>, name: &str) -> Result<String, String> {
    variables(name).ok_or_else(|| format!("there are no credentials: {name} is not set"))
}

/// Errors do not repeat the endpoint, in which a user may have put a secret.
pub(super) fn parse_endpoint(text: &str) -> Result<Url, String> {
    let text = text.trim();
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let is_valid = |url: &Url| {
        let is_host = |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || "-._[]:".contains(c));
        let has_more = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
        let is_path = url.path().chars().all(|c| c.is_ascii_alphanumeric() || "-._/".contains(c));
        matches!(url.scheme(), "http" | "https") && url.host_str().is_some_and(is_host) && is_path && !has_more
    };
    let url = url.ok().filter(|url| text.len() <= 1024 && is_valid(url));
    url.ok_or_else(|| "the endpoint must be https://host[:port] or http://host[:port]".to_owned())
}

/// Returns the endpoint's host if it is an IP address.
pub(super) fn address_of(endpoint: &Url) -> Option<IpAddr> {
    endpoint.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Returns a URL of the metadata service. As in the cloud's own libraries, the variable `name` can give its address.
pub(super) fn metadata_url(variables: Variables<'_>, name: &str, path: &str) -> Result<Url, String> {
    let host = variables(name);
    let host = host.as_deref().map_or(METADATA_HOST, str::trim).trim_end_matches('/');
    let scheme = if host.contains("://") { "" } else { "http://" };
    parse_endpoint(&format!("{scheme}{host}{path}")).map_err(|error| format!("{name}: {error}"))
}

/// Unlike a signature, a token that is overheard authorizes any other request.
pub(super) fn check_tls_for_tokens(endpoint: &Url) -> Result<(), String> {
    if endpoint.scheme() == "https" { Ok(()) } else { Err("this credentials source needs an endpoint with TLS".into()) }
}

pub(super) fn retries() -> RetryConfig {
    let backoff = BackoffConfig { init_backoff: PAUSE_MIN, max_backoff: Duration::from_secs(1), base: 2.0 };
    RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: Duration::from_secs(10) }
}

pub(super) fn failure(source: impl Into<Box<dyn Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "HTTP", source: source.into() }
}

/// Returns a request without a body.
pub(super) fn request(method: Method, url: &Url) -> object_store::Result<HttpRequest> {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = method;
    *request.uri_mut() = url.as_str().parse().map_err(|_| failure("the URL is invalid"))?;
    Ok(request)
}

/// Sends an idempotent request that `object_store` lacks, with retries and errors like its own. Returns the body.
pub(super) async fn send(client: &HttpClient, request: HttpRequest) -> object_store::Result<Bytes> {
    let mut retries = 0;
    let response = loop {
        let answer = client.execute(request.clone()).await;
        let is_final = matches!(&answer, Ok(response) if !matches!(response.status().as_u16(), 408 | 429 | 500..));
        if is_final || retries == RETRIES_MAX {
            break answer.map_err(failure)?;
        }
        tokio::time::sleep(PAUSE_MIN * (1_u32 << retries)).await;
        retries += 1;
    };
    let status = response.status();
    let body = response.into_body().bytes().await.map_err(failure)?;
    if status.is_success() {
        return Ok(body);
    }
    let error = ErrorResponse { status, body: String::from_utf8_lossy(&body).into_owned() };
    if status == StatusCode::NOT_FOUND {
        return Err(object_store::Error::NotFound { path: request.uri().path().to_owned(), source: error.into() });
    }
    Err(failure(error))
}

/// Builds HTTP clients with this crate's own TLS configuration. That needs no process-wide crypto provider, and no CA
/// certificates unless HTTPS is used.
#[derive(Debug)]
pub(in crate::store) struct Connector {
    tls: rustls::ClientConfig,
    is_loopback: bool,
    /// The operator has named an STS server without TLS.
    pub(super) is_sts_plain: bool,
}

impl Connector {
    pub(super) fn new(endpoint: &Url, options: &StoreOptions) -> Result<Self, String> {
        let host = endpoint.host_str().unwrap_or_default();
        let is_local_name = host == "localhost" || host.ends_with(".localhost");
        let is_loopback = address_of(endpoint).map_or(is_local_name, |ip| ip.is_loopback());
        let tls = ClientFiles { truststore: options.trust_file.as_deref(), identity: None }.for_kafka()?;
        Ok(Self { tls: (*tls).clone(), is_loopback, is_sts_plain: false })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // True for a plain endpoint, and for the credentials of an instance or a container.
        let is_plain = self.is_sts_plain
            || options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|value| value == "true");
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("katomic/", env!("CARGO_PKG_VERSION")))
            .tls_backend_preconfigured(self.tls.clone())
            .https_only(!is_plain)
            // A request goes only to the address that the operator named.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT);
        // HTTPS_PROXY and NO_PROXY apply to HTTPS to other machines. A proxy never sees data or credentials in clear.
        if is_plain || self.is_loopback {
            builder = builder.no_proxy();
        }
        builder.build().map(HttpClient::new).map_err(failure)
    }
}
