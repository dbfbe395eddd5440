//! Configures the client of Azure Blob Storage, and deletes its blobs.
//!
//! `object_store` asks the instance metadata service unless it has other credentials or the name of their type. So the
//! type is always named. The crate deletes only in batches, whose results have no error code, so this file sends Delete
//! Blob itself. That request also removes an empty directory of a hierarchical namespace.

use std::sync::Arc;

use object_store::ClientOptions;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredentialProvider, MicrosoftAzureBuilder, authority_hosts,
};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use reqwest::{Method, Url};

use super::http::{self, Connector, Variables, parse_endpoint, required};
use super::tokens::TokenServer;
use super::{Client, Dialect};
use crate::store::{Credentials, StoreOptions};

pub(super) fn client<C: HttpConnector>(
    container: &str,
    options: &StoreOptions,
    variables: Variables<'_>,
    connector: impl FnOnce(Connector) -> C,
) -> Result<Client, String> {
    let account = options.azure_account.clone().or_else(|| variables("AZURE_STORAGE_ACCOUNT"));
    let account = account.ok_or("no storage account is given, and AZURE_STORAGE_ACCOUNT is not set")?.trim().to_owned();
    if !(3..=24).contains(&account.len()) || !account.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit()) {
        return Err("the storage account must be a name of 3 to 24 small letters and digits".to_owned());
    }
    let endpoint = parse_endpoint(options.endpoint.as_deref().unwrap_or(&format!("{account}.blob.core.windows.net")))?;
    let (base, is_plain) = (endpoint.as_str().trim_end_matches('/'), endpoint.scheme() == "http");
    let connector = connector(Connector::new(&endpoint, options)?);
    let http = connector.connect(&ClientOptions::new().with_allow_http(is_plain)).map_err(|error| error.to_string())?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(account.as_str())
        .with_container_name(container)
        .with_endpoint(base.to_owned())
        .with_allow_http(is_plain)
        .with_retry(http::retries())
        .with_http_connector(connector);
    let builder = with_credentials(builder, &options.credentials, &endpoint, variables)?;
    // Only a built client gives access to the provider that the crate has chosen.
    let provider = builder.clone().build().map_err(|error| error.to_string())?.credentials().clone();
    let tokens = TokenServer::new("the credentials source");
    let store = builder.with_credentials(tokens.watch(provider)).build().map_err(|error| error.to_string())?;
    let url = parse_endpoint(&format!("{base}/{container}"))?;
    let container = Container { http, url, account, credentials: store.credentials().clone() };
    Ok(Client::new(store, Dialect::Azure(Arc::new(container)), tokens))
}

fn with_credentials(
    builder: MicrosoftAzureBuilder,
    credentials: &Credentials,
    endpoint: &Url,
    variables: Variables<'_>,
) -> Result<MicrosoftAzureBuilder, String> {
    match credentials {
        Credentials::None => Err("there are no credentials: give a shared key, or name a credentials source".into()),
        Credentials::SharedKey(key) => with_key(builder, key.trim()),
        Credentials::Environment => with_key(builder, required(variables, "AZURE_STORAGE_KEY")?.trim()),
        Credentials::AzureManagedIdentity { client_id } => {
            http::check_tls_for_tokens(endpoint)?;
            let url =
                http::metadata_url(variables, "AZURE_POD_IDENTITY_AUTHORITY_HOST", "/metadata/identity/oauth2/token")?;
            let builder = builder.with_credential_type("managed_identity").with_msi_endpoint(url.as_str());
            Ok(match client_id {
                Some(id) => builder.with_client_id(id.trim()),
                None => builder,
            })
        }
        Credentials::AzureWorkloadIdentity => {
            http::check_tls_for_tokens(endpoint)?;
            let authority = variables("AZURE_AUTHORITY_HOST");
            let authority = parse_endpoint(authority.as_deref().unwrap_or(authority_hosts::AZURE_PUBLIC_CLOUD)).ok();
            let authority = authority.filter(|url| url.scheme() == "https");
            let authority = authority.ok_or("AZURE_AUTHORITY_HOST must be https://host[:port]")?;
            Ok(builder
                .with_credential_type("workload_identity")
                .with_authority_host(authority.as_str().trim_end_matches('/'))
                .with_client_id(required(variables, "AZURE_CLIENT_ID")?.trim())
                .with_tenant_id(required(variables, "AZURE_TENANT_ID")?.trim())
                .with_federated_token_file(required(variables, "AZURE_FEDERATED_TOKEN_FILE")?))
        }
        Credentials::Keys { .. }
        | Credentials::InstanceMetadata
        | Credentials::WebIdentity
        | Credentials::Container
        | Credentials::GoogleMetadata => {
            Err("Azure takes a shared key, azure_vm_instance_metadata or azure_aks_oidc_federation".into())
        }
    }
}

fn with_key(builder: MicrosoftAzureBuilder, key: &str) -> Result<MicrosoftAzureBuilder, String> {
    // The crate's own error would show a character of the key.
    if key.is_empty() || AzureAccessKey::try_new(key).is_err() {
        return Err("the shared key must be the account's key in Base64, not a connection string or SAS token".into());
    }
    Ok(builder.with_credential_type("access_key").with_access_key(key))
}

/// What a deletion needs.
pub(super) struct Container {
    http: HttpClient,
    url: Url,
    account: String,
    credentials: AzureCredentialProvider,
}

impl Container {
    /// Deletes a blob, or a directory if it is empty.
    pub async fn delete(&self, path: &Path) -> object_store::Result<()> {
        let mut url = self.url.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").extend(path.parts());
        let credential = self.credentials.get_credential().await?;
        let mut request = http::request(Method::DELETE, &url)?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        http::send(&self.http, request).await.map(drop)
    }
}
