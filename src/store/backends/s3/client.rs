//! Configures the S3 client: its address, its credentials and its HTTP connections.
//!
//! `object_store` asks the instance metadata service whenever it is given no other complete source of credentials. So
//! every source is checked here first, and the crate never reads the environment.

use std::net::IpAddr;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, RetryConfig};
use reqwest::Url;

use crate::store::{Credentials, StoreOptions, UrlStyle};
use crate::tls::client::ClientFiles;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the 20 s after which AWS closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the value of an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(in crate::store) fn configure(
    bucket: &str,
    options: &StoreOptions,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, String> {
    let variables = &|name: &str| variables(name).filter(|value| !value.trim().is_empty());
    let region = options.region.clone().or_else(|| variables("AWS_REGION")).or_else(|| variables("AWS_DEFAULT_REGION"));
    let region = region.as_deref().map_or("us-east-1", str::trim);
    if region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
        return Err("the region must be a name such as us-east-1".to_owned());
    }
    let domain = format!("{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
    let sts = options.sts_endpoint.clone().or_else(|| variables("AWS_ENDPOINT_URL_STS"));
    let sts = sts.filter(|_| options.credentials == Credentials::WebIdentity).unwrap_or(format!("sts.{domain}"));
    let sts = parse_endpoint(&sts).map_err(|error| format!("STS: {error}"))?;
    let mut endpoint = parse_endpoint(options.endpoint.as_deref().unwrap_or(&format!("s3.{domain}")))?;
    let host = endpoint.host_str().unwrap_or_default().to_owned();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    // The certificates of AWS do not cover a bucket's name with a dot in it.
    let is_host_name = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let default_style = if options.endpoint.is_none() && is_host_name { UrlStyle::VirtualHost } else { UrlStyle::Path };
    let is_virtual = options.url_style.unwrap_or(default_style) == UrlStyle::VirtualHost;
    if is_virtual && (address.is_some() || endpoint.set_host(Some(&format!("{bucket}.{host}"))).is_err()) {
        return Err("the virtual host style needs an endpoint with a host name; use the path style".to_owned());
    }

    let is_plain = endpoint.scheme() == "http";
    let is_loopback = address.map_or(host == "localhost" || host.ends_with(".localhost"), |ip| ip.is_loopback());
    let tls = ClientFiles { truststore: options.trust_file.as_deref(), identity: None }.for_kafka()?;
    let backoff =
        BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(1), base: 2.0 };
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region)
        .with_endpoint(endpoint.as_str().trim_end_matches('/'))
        .with_virtual_hosted_style_request(is_virtual)
        .with_allow_http(is_plain)
        // TLS protects a body on its way. Without it, the server checks the body's SHA-256.
        .with_unsigned_payload(!is_plain)
        // Not every server has DeleteObjects.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_retry(RetryConfig { backoff, max_retries: 3, retry_timeout: Duration::from_secs(10) })
        .with_config(AmazonS3ConfigKey::StsEndpoint, sts.as_str())
        .with_http_connector(Connector { tls: (*tls).clone(), is_loopback, is_sts_plain: sts.scheme() == "http" });
    // A bucket with Object Lock refuses a write without one.
    let builder = if options.omits_checksum { builder } else { builder.with_checksum_algorithm(Checksum::SHA256) };
    with_credentials(builder, &options.credentials, variables)
}

/// Errors do not repeat the endpoint, in which a user may have put a secret.
fn parse_endpoint(text: &str) -> Result<Url, String> {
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

fn with_credentials(
    builder: AmazonS3Builder,
    credentials: &Credentials,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, String> {
    let required = |name: &str| variables(name).ok_or_else(|| format!("there are no credentials: {name} is not set"));
    let with_keys = |builder: AmazonS3Builder, id: &str, secret: &str| {
        if secret.trim().is_empty() {
            return Err("the secret key is empty".to_owned());
        }
        Ok(builder.with_access_key_id(header_text("the access key", id)?).with_secret_access_key(secret.trim()))
    };
    match credentials {
        Credentials::None => {
            Err("there are no credentials: give an access key and a secret key, or name a credentials source".into())
        }
        Credentials::Keys { id, secret } => with_keys(builder, id, secret),
        Credentials::Environment => {
            let builder = with_keys(builder, &required("AWS_ACCESS_KEY_ID")?, &required("AWS_SECRET_ACCESS_KEY")?)?;
            let Some(token) = variables("AWS_SESSION_TOKEN") else { return Ok(builder) };
            Ok(builder.with_token(header_text("AWS_SESSION_TOKEN", &token)?))
        }
        Credentials::WebIdentity => Ok(builder
            .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, required("AWS_WEB_IDENTITY_TOKEN_FILE")?)
            .with_config(AmazonS3ConfigKey::RoleArn, required("AWS_ROLE_ARN")?)
            .with_config(
                AmazonS3ConfigKey::RoleSessionName,
                variables("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "katomic".to_owned()),
            )),
        Credentials::Container => match variables("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            // The crate appends it to the agent's address, so anything but a path could name another host.
            Some(path) if !path.starts_with('/') => Err("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI is not a path".into()),
            Some(path) => Ok(builder.with_config(AmazonS3ConfigKey::ContainerCredentialsRelativeUri, path)),
            None => Ok(builder
                .with_config(
                    AmazonS3ConfigKey::ContainerCredentialsFullUri,
                    required("AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
                )
                .with_config(
                    AmazonS3ConfigKey::ContainerAuthorizationTokenFile,
                    required("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?,
                )),
        },
        Credentials::InstanceMetadata => Ok(builder),
    }
}

/// Trims a value that is sent in a header, and checks that a header can hold it.
fn header_text<'a>(what: &str, value: &'a str) -> Result<&'a str, String> {
    let value = value.trim();
    if value.is_empty() || !value.chars().all(|c| c.is_ascii_graphic()) {
        return Err(format!("{what} is empty, or has a space or a character that is not ASCII"));
    }
    Ok(value)
}

/// Builds HTTP clients with this crate's own TLS configuration. That needs no process-wide crypto provider, and no CA
/// certificates unless HTTPS is used.
#[derive(Debug)]
struct Connector {
    tls: rustls::ClientConfig,
    is_loopback: bool,
    /// The operator has named an STS server without TLS.
    is_sts_plain: bool,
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
        let failed = |error| object_store::Error::Generic { store: "S3", source: Box::new(error) };
        builder.build().map(HttpClient::new).map_err(failed)
    }
}
