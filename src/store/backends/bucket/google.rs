//! Configures the client of Google Cloud Storage. Its XML API takes the requests of S3, with HMAC keys or a token.
//!
//! Left to itself, `object_store` prefers the login file of `gcloud` to the machine's service account. So this file
//! asks the metadata server for the token, and the crate looks for no credentials.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use object_store::client::{HttpClient, HttpConnector};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::{ClientOptions, CredentialProvider, HeaderValue};
use reqwest::{Method, Url};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::http::{self, Connector, Variables, parse_endpoint};
use super::tokens::TokenServer;
use super::{Client, Dialect, s3};
use crate::store::{Credentials, StoreOptions};

const ENDPOINT: &str = "https://storage.googleapis.com";
const TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
/// How long before its end a token is replaced. Earlier, the server would return the same one.
const RENEW_BEFORE: Duration = Duration::from_secs(120);

/// Returns whether the options of an `s3://` URL lead to Google, as Redpanda's settings do.
pub(super) fn is_named_by(options: &StoreOptions) -> bool {
    let endpoint = options.endpoint.as_deref().and_then(|text| parse_endpoint(text).ok());
    options.credentials == Credentials::GoogleMetadata
        || endpoint.is_some_and(|url| url.host_str().is_some_and(|host| host.ends_with(".googleapis.com")))
}

pub(super) fn client<C: HttpConnector>(
    bucket: &str,
    options: &StoreOptions,
    variables: Variables<'_>,
    connector: impl FnOnce(Connector) -> C,
) -> Result<Client, String> {
    let endpoint = options.endpoint.as_deref().unwrap_or(ENDPOINT);
    if matches!(options.credentials, Credentials::None | Credentials::Keys { .. } | Credentials::Environment) {
        let options = StoreOptions {
            endpoint: Some(endpoint.to_owned()),
            region: options.region.clone().or_else(|| Some("auto".to_owned())),
            // Google has checksum headers of its own.
            omits_checksum: true,
            ..options.clone()
        };
        return s3::client(bucket, &options, variables, connector);
    }
    if options.credentials != Credentials::GoogleMetadata {
        return Err("Google Cloud Storage takes HMAC keys or gcp_instance_metadata".to_owned());
    }
    let endpoint = parse_endpoint(endpoint)?;
    http::check_tls_for_tokens(&endpoint)?;
    let connector = connector(Connector::new(&endpoint, options)?);
    let account = ServiceAccount {
        http: connector.connect(&ClientOptions::new().with_allow_http(true)).map_err(|error| error.to_string())?,
        url: http::metadata_url(variables, "GCE_METADATA_HOST", TOKEN_PATH)?,
        token: Mutex::new(None),
    };
    let tokens = TokenServer::new("the metadata server");
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(endpoint.as_str().trim_end_matches('/'))
        .with_credentials(tokens.watch::<GcpCredential>(Arc::new(account)))
        // Batches would go to the JSON API.
        .with_disable_bulk_delete(true)
        .with_retry(http::retries())
        .with_http_connector(connector);
    Ok(Client::new(builder.build().map_err(|error| error.to_string())?, Dialect::Google, tokens))
}

/// The service account of the machine, or of the pod on GKE.
struct ServiceAccount {
    http: HttpClient,
    url: Url,
    /// The token and when to replace it. The lock is held during a renewal, so that requests share one.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(serde::Deserialize)]
struct Grant {
    access_token: String,
    expires_in: u32,
}

impl ServiceAccount {
    async fn token(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut cached = self.token.lock().await;
        if let Some((token, renew_at)) = &*cached
            && Instant::now() < *renew_at
        {
            return Ok(token.clone());
        }
        let mut request = http::request(Method::GET, &self.url)?;
        request.headers_mut().insert("metadata-flavor", HeaderValue::from_static("Google"));
        let body = http::send(&self.http, request).await?;
        // The parser's error could quote the token.
        let grant = serde_json::from_slice::<Grant>(&body).ok();
        let grant = grant.filter(|grant| grant.access_token.chars().all(|c| c.is_ascii_graphic()));
        let grant = grant.ok_or_else(|| http::failure("its answer is not a token"))?;
        let lifetime = Duration::from_secs(grant.expires_in.into());
        let token = Arc::new(GcpCredential { bearer: grant.access_token });
        *cached = Some((token.clone(), Instant::now() + lifetime.saturating_sub(RENEW_BEFORE)));
        Ok(token)
    }
}

impl CredentialProvider for ServiceAccount {
    type Credential = GcpCredential;

    // The signature that the macro `async_trait` gives the trait.
    fn get_credential<'own, 'call>(&'own self) -> BoxFuture<'call, object_store::Result<Arc<GcpCredential>>>
    where
        'own: 'call,
        Self: 'call,
    {
        Box::pin(self.token())
    }
}

impl fmt::Debug for ServiceAccount {
    /// Leaves out the token.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ServiceAccount").finish_non_exhaustive()
    }
}
