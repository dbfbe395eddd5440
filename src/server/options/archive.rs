//! Opens the store that the settings name, for tiered storage and the backup.

use std::path::Path;

use crate::config::settings::store::StoreSettings;
use crate::log::archive::{ArchiveOptions, Archiving};
use crate::store::{Credentials, Store, StoreOptions, UrlStyle};

/// The store of a node that was given no URL, in its data directory.
const OWN_FOLDER: &str = "store";

/// Returns the archiver's options, which are empty without a store. Sends no request.
///
/// # Errors
/// Why the store cannot be used.
pub(in crate::server) fn archiving(settings: &StoreSettings, data_dir: &Path) -> Result<Archiving, String> {
    let (backup_retention, folder) = (settings.backup_retention(), data_dir.join(OWN_FOLDER));
    let url = match settings.url() {
        Some(url) => url,
        // The folder of an earlier start may have the only copy of some records.
        None if settings.is_written() || folder.is_dir() => {
            let is_not_text = || "katomic.store.url must be given: the data directory's path is not UTF-8";
            folder.to_str().ok_or_else(is_not_text)?.to_owned()
        }
        None => return Ok(Archiving::default()),
    };
    if backup_retention.is_some() && settings.url().is_none() {
        tracing::warn!(url, "the backup is in the data directory, and is lost with its disk: set katomic.store.url");
    }
    let store = Store::open(&store_options(settings, url)?).map_err(|error| format!("store: {error}"))?;
    let mut usual = ArchiveOptions::new(store);
    usual.times.log_every = settings.upload_interval();
    Ok(Archiving(Some(ArchiveOptions {
        is_tiering: settings.is_tiering,
        backup_retention,
        cache_bytes: Some(settings.cache_bytes.unsigned_abs()).filter(|bytes| *bytes > 0).unwrap_or(usual.cache_bytes),
        copy_bytes_per_second: settings.copy_bytes_per_second(),
        ..usual
    })))
}

fn store_options(settings: &StoreSettings, url: String) -> Result<StoreOptions, String> {
    let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
    let keys = settings.keys.clone();
    Ok(StoreOptions {
        url,
        region: given(&settings.region),
        endpoint: settings.endpoint().map_err(|error| error.to_string())?,
        url_style: match settings.addressing {
            "path" => Some(UrlStyle::Path),
            "virtual_host" => Some(UrlStyle::VirtualHost),
            _ => None,
        },
        trust_file: given(&settings.trust_file).map(Into::into),
        sts_endpoint: given(&settings.sts_endpoint),
        omits_checksum: !settings.sends_checksum,
        azure_account: given(&settings.azure_account),
        credentials: match settings.credentials_source {
            "environment" => Credentials::Environment,
            "aws_instance_metadata" => Credentials::InstanceMetadata,
            "sts" => Credentials::WebIdentity,
            "container" => Credentials::Container,
            "gcp_instance_metadata" => Credentials::GoogleMetadata,
            "azure_vm_instance_metadata" => {
                Credentials::AzureManagedIdentity { client_id: given(&settings.azure_identity) }
            }
            "azure_aks_oidc_federation" => Credentials::AzureWorkloadIdentity,
            _ if !keys.shared.is_empty() => Credentials::SharedKey(keys.shared),
            _ if keys.id.is_empty() => Credentials::None,
            _ => Credentials::Keys { id: keys.id, secret: keys.secret },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_credentials_source_of_azure_and_google_selects_only_itself() {
        for (source, expected) in [
            ("config_file", Credentials::None),
            ("gcp_instance_metadata", Credentials::GoogleMetadata),
            ("azure_vm_instance_metadata", Credentials::AzureManagedIdentity { client_id: Some("id".into()) }),
            ("azure_aks_oidc_federation", Credentials::AzureWorkloadIdentity),
        ] {
            let mut settings = StoreSettings::default();
            (settings.credentials_source, settings.azure_identity) = (source, "id".to_owned());
            assert_eq!(store_options(&settings, String::new()).unwrap().credentials, expected);
        }
    }
}
