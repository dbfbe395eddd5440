//! Configures the S3 client: its address and its credentials.
//!
//! `object_store` asks the instance metadata service whenever it is given no other complete source of credentials. So
//! every source is checked here first, and the crate never reads the environment.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpConnector;

use super::http::{self, Connector, Variables, parse_endpoint};
use super::tokens::TokenServer;
use super::{Client, Dialect};
use crate::store::{Credentials, StoreOptions, UrlStyle};

pub(super) fn client<C: HttpConnector>(
    bucket: &str,
    options: &StoreOptions,
    variables: Variables<'_>,
    connector: impl FnOnce(Connector) -> C,
) -> Result<Client, String> {
    build(configure(bucket, options, variables, connector)?)
}

pub(in crate::store) fn build(builder: AmazonS3Builder) -> Result<Client, String> {
    // Only a built client gives access to the provider that the crate has chosen.
    let provider = builder.clone().build().map_err(|error| error.to_string())?.credentials().clone();
    let tokens = TokenServer::new("the credentials source");
    let store = builder.with_credentials(tokens.watch(provider)).build().map_err(|error| error.to_string())?;
    Ok(Client::new(store, Dialect::S3, tokens))
}

pub(in crate::store) fn configure<C: HttpConnector>(
    bucket: &str,
    options: &StoreOptions,
    variables: Variables<'_>,
    connector: impl FnOnce(Connector) -> C,
) -> Result<AmazonS3Builder, String> {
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
    let address = http::address_of(&endpoint);
    // The certificates of AWS do not cover a bucket's name with a dot in it.
    let is_host_name = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let default_style = if options.endpoint.is_none() && is_host_name { UrlStyle::VirtualHost } else { UrlStyle::Path };
    let is_virtual = options.url_style.unwrap_or(default_style) == UrlStyle::VirtualHost;
    if is_virtual && (address.is_some() || endpoint.set_host(Some(&format!("{bucket}.{host}"))).is_err()) {
        return Err("the virtual host style needs an endpoint with a host name; use the path style".to_owned());
    }

    let is_plain = endpoint.scheme() == "http";
    let mut connections = Connector::new(&endpoint, options)?;
    connections.is_sts_plain = sts.scheme() == "http";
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
        .with_retry(http::retries())
        .with_config(AmazonS3ConfigKey::StsEndpoint, sts.as_str())
        .with_http_connector(connector(connections));
    // A bucket with Object Lock refuses a write without one.
    let builder = if options.omits_checksum { builder } else { builder.with_checksum_algorithm(Checksum::SHA256) };
    with_credentials(builder, &options.credentials, variables)
}

fn with_credentials(
    builder: AmazonS3Builder,
    credentials: &Credentials,
    variables: Variables<'_>,
) -> Result<AmazonS3Builder, String> {
    let required = |name: &str| http::required(variables, name);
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
        Credentials::GoogleMetadata
        | Credentials::SharedKey(_)
        | Credentials::AzureManagedIdentity { .. }
        | Credentials::AzureWorkloadIdentity => Err("these credentials are for another cloud, not for S3".into()),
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
