//! The flags that name a backup and a moment in it, and the search for the cluster's prefix in the store.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tokio::runtime::Runtime;

use crate::cli::output::warn;
use crate::cli::records::position;
use crate::config::log_throttle::LogThrottle;
use crate::log::archive::backup::catalog::has_backup;
use crate::log::offline::restore::Until;
use crate::state::archive::Tenure;
use crate::store::{Cloud, Credentials, Store, StoreOptions, UrlStyle};

/// The characters of a cluster id.
const CLUSTER_ID_CHARS: usize = 22;

// Doc comments on these structs would replace the help text of each command.
#[derive(Debug, Args)]
pub(super) struct Source {
    /// The store, as in katomic.store.url: s3://bucket/prefix, gs://bucket/prefix, az://container/prefix,
    /// file:///folder or a path. It may end in the cluster id.
    #[arg(long, value_name = "URL")]
    from: String,
    /// The id of the cluster that wrote the backup, if the store has several.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster: Option<String>,
    /// The server, if it is not the cloud's own: http(s)://host:port
    #[arg(long, value_name = "URL", help_heading = "Bucket")]
    endpoint: Option<String>,
    /// The bucket's region [default: AWS_REGION, or us-east-1]
    #[arg(long, help_heading = "Bucket")]
    region: Option<String>,
    /// Whether the bucket's name goes in the URL's path or host [default: auto, which is path with an endpoint]
    #[arg(long, value_name = "STYLE", ignore_case = true, help_heading = "Bucket")]
    url_style: Option<Style>,
    /// PEM file of the CA certificates to trust [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = "Bucket")]
    trust_file: Option<PathBuf>,
    /// Where the credentials come from [default: environment, which is AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
    /// AWS_SESSION_TOKEN, or AZURE_STORAGE_KEY for Azure]
    #[arg(long, value_name = "SOURCE", ignore_case = true, help_heading = "Bucket")]
    credentials_source: Option<CredentialsSource>,
    /// The STS server for `--credentials-source sts` [default: AWS_ENDPOINT_URL_STS, or that of the region]
    #[arg(long, value_name = "URL", help_heading = "Bucket")]
    sts_endpoint: Option<String>,
    /// Sends no checksum header with writes, for a server that refuses it.
    #[arg(long, help_heading = "Bucket")]
    no_checksum: bool,
    /// The storage account of an az:// container [default: AZURE_STORAGE_ACCOUNT]
    #[arg(long, value_name = "NAME", help_heading = "Bucket")]
    azure_storage_account: Option<String>,
    /// The client id for `--credentials-source azure_vm_instance_metadata` [default: the machine's own identity]
    #[arg(long, value_name = "ID", help_heading = "Bucket")]
    azure_managed_identity_id: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
enum Style {
    Auto,
    Path,
    #[value(alias = "virtual-host")]
    VirtualHost,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
enum CredentialsSource {
    Environment,
    #[value(alias = "aws-instance-metadata")]
    AwsInstanceMetadata,
    Sts,
    Container,
    #[value(alias = "gcp-instance-metadata")]
    GcpInstanceMetadata,
    #[value(alias = "azure-vm-instance-metadata")]
    AzureVmInstanceMetadata,
    #[value(alias = "azure-aks-oidc-federation")]
    AzureAksOidcFederation,
}

#[derive(Debug, Args)]
pub(super) struct Moment {
    /// Stops before the first entry that is later than this: 2030-01-31T08:00:00+01:00, "2030-01-31 07:00" (UTC),
    /// milliseconds since 1970, or a time ago such as -10m [default: the end of the backup; `topic restore` stops
    /// before the topic was deleted]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    to_time: Option<i64>,
    /// Stops after the log entry with this index.
    #[arg(long, value_name = "INDEX", conflicts_with = "to_time")]
    to_index: Option<u64>,
    /// Which history to restore if the backup holds two, by a tenure (one leader's period of writing to the store).
    /// Without this flag, the error lists the choices.
    #[arg(long, value_name = "TENURE", value_parser = parse_tenure)]
    pub history: Option<Tenure>,
}

impl Moment {
    pub fn until(&self) -> Until {
        self.to_time.map(Until::Time).or(self.to_index.map(Until::Index)).unwrap_or(Until::Latest)
    }
}

fn parse_tenure(typed: &str) -> Result<Tenure, &'static str> {
    Tenure::parse(typed.trim()).ok_or("expected a tenure as `katomic backup list` prints it")
}

fn parse_time(typed: &str) -> Result<i64, String> {
    let (typed, now) = (typed.trim().trim_start_matches('@'), crate::cli::records::now_ms());
    match position::time(typed, now) {
        Some(time @ 1_000_000_000..10_000_000_000) if typed.parse() == Ok(time) => {
            Err(format!("a number counts milliseconds; for seconds, write {time}000"))
        }
        Some(_) if !typed.starts_with('-') && position::duration(typed).is_some() => {
            Err(format!("a time ago begins with a minus: -{}", typed.trim_start_matches('+')))
        }
        Some(time) => Ok(time),
        None => Err("expected a time such as 2030-01-31T08:00:00+01:00 or \"2030-01-31 07:00\" (UTC), milliseconds \
                     since 1970, or a time ago such as -10m or -1h30m"
            .to_owned()),
    }
}

/// The backup of one cluster.
pub(super) struct Backup {
    /// The cluster's id, or the name of the folder that its prefix was copied to.
    pub cluster: String,
    /// A handle below that id.
    pub store: Store,
    /// The URL that the cluster was given. None if the backup's folder is not named by a cluster id.
    pub root_url: Option<String>,
}

impl Source {
    /// Opens a store with the bucket's flags.
    pub fn open(&self, url: &str) -> Result<Store, String> {
        let store = Store::open(&self.options(url)?).map_err(|error| error.to_string())?;
        Ok(if is_bucket(&store) { store.retrying(warn_of_retry) } else { store })
    }

    fn options(&self, url: &str) -> Result<StoreOptions, String> {
        let options = StoreOptions {
            url: url.to_owned(),
            region: self.region.clone(),
            endpoint: self.endpoint.clone(),
            url_style: self.url_style.and_then(|style| match style {
                Style::Auto => None,
                Style::Path => Some(UrlStyle::Path),
                Style::VirtualHost => Some(UrlStyle::VirtualHost),
            }),
            trust_file: self.trust_file.clone(),
            sts_endpoint: self.sts_endpoint.clone(),
            omits_checksum: self.no_checksum,
            azure_account: self.azure_storage_account.clone(),
            credentials: match self.credentials_source {
                None | Some(CredentialsSource::Environment) => Credentials::Environment,
                Some(CredentialsSource::AwsInstanceMetadata) => Credentials::InstanceMetadata,
                Some(CredentialsSource::Sts) => Credentials::WebIdentity,
                Some(CredentialsSource::Container) => Credentials::Container,
                Some(CredentialsSource::GcpInstanceMetadata) => Credentials::GoogleMetadata,
                Some(CredentialsSource::AzureVmInstanceMetadata) => {
                    Credentials::AzureManagedIdentity { client_id: self.azure_managed_identity_id.clone() }
                }
                Some(CredentialsSource::AzureAksOidcFederation) => Credentials::AzureWorkloadIdentity,
            },
        };
        if options.sts_endpoint.is_some() && options.credentials != Credentials::WebIdentity {
            return Err("--sts-endpoint needs --credentials-source sts".to_owned());
        }
        if self.azure_managed_identity_id.is_some()
            && !matches!(options.credentials, Credentials::AzureManagedIdentity { .. })
        {
            return Err("--azure-managed-identity-id needs --credentials-source azure_vm_instance_metadata".to_owned());
        }
        if options.credentials == Credentials::GoogleMetadata && options.url_style == Some(UrlStyle::VirtualHost) {
            return Err("--credentials-source gcp_instance_metadata takes only --url-style path".to_owned());
        }
        Ok(options)
    }

    /// Returns the backups that the flags name, at least one. `target` is another store that the command uses.
    pub fn find_all(&self, runtime: &Runtime, target: Option<&Store>) -> Result<Vec<Backup>, String> {
        let root = self.open(&self.from)?;
        let clouds: Vec<Cloud> = std::iter::once(&root).chain(target).filter_map(|it| Cloud::of(&it.url())).collect();
        self.refuse_unused_flags(&clouds)?;
        let mut backups = runtime.block_on(search(&root)).map_err(|error| error.to_string())?;
        let all = clusters(&backups);
        backups.retain(|backup| self.cluster.as_ref().is_none_or(|cluster| cluster.trim() == backup.cluster));
        match &self.cluster {
            _ if !backups.is_empty() => Ok(backups),
            Some(cluster) if !all.is_empty() => {
                Err(format!("{} has no backup of cluster {cluster}, only of {all}", root.url()))
            }
            _ => Err(format!(
                "{} has no backup. A cluster writes one if it has katomic.backup.retention.ms and this \
                 katomic.store.url",
                root.url()
            )),
        }
    }

    /// Returns the one backup that the flags name.
    pub fn find(&self, runtime: &Runtime, target: Option<&Store>) -> Result<Backup, String> {
        <[Backup; 1]>::try_from(self.find_all(runtime, target)?).map(|[backup]| backup).map_err(|several| {
            let all = clusters(&several);
            format!(
                "the store has backups of several clusters: {all}. Compare them with `katomic backup list`, and \
                     choose one with --cluster"
            )
        })
    }

    /// Returns the one backup that the flags name, or that of `cluster` if they name several.
    pub fn find_preferring(&self, runtime: &Runtime, cluster: &str) -> Result<Backup, String> {
        let own = self.find_all(runtime, None)?.into_iter().find(|backup| backup.cluster == cluster);
        own.map_or_else(|| self.find(runtime, None), Ok)
    }

    /// Refuses a flag that is for none of the clouds that the command uses.
    fn refuse_unused_flags(&self, clouds: &[Cloud]) -> Result<(), String> {
        let any = (!clouds.is_empty(), "s3://, gs:// and az://");
        let like_s3 = (clouds.contains(&Cloud::S3) || clouds.contains(&Cloud::Google), "s3:// and gs://");
        let azure = (clouds.contains(&Cloud::Azure), "az://");
        let flags = [
            ("--endpoint", self.endpoint.is_some(), any),
            ("--region", self.region.is_some(), like_s3),
            ("--url-style", self.url_style.is_some(), like_s3),
            ("--trust-file", self.trust_file.is_some(), any),
            ("--credentials-source", self.credentials_source.is_some(), any),
            ("--no-checksum", self.no_checksum, like_s3),
            ("--azure-storage-account", self.azure_storage_account.is_some(), azure),
        ];
        let store = clouds.first().map_or_else(|| "a folder".to_owned(), |cloud| format!("{cloud}://"));
        let unused = flags.into_iter().find(|(_, is_given, (applies, _))| *is_given && !*applies);
        unused
            .map_or(Ok(()), |(flag, _, (_, urls))| Err(format!("{flag} is for {urls} URLs, and the store is {store}")))
    }
}

fn warn_of_retry(error: &std::io::Error) {
    static WARNINGS: LogThrottle = LogThrottle::new();
    if WARNINGS.allow().is_some() {
        warn(&format!("the store fails; each request is repeated for up to five minutes: {error}"));
    }
}

pub(super) fn is_bucket(store: &Store) -> bool {
    Cloud::of(&store.url()).is_some()
}

fn clusters(backups: &[Backup]) -> String {
    backups.iter().map(|backup| backup.cluster.as_str()).collect::<Vec<_>>().join(", ")
}

/// Finds the backups below `root`, or the one that it is itself.
async fn search(root: &Store) -> Result<Vec<Backup>, crate::store::StoreError> {
    let url = root.url();
    if has_backup(root).await? {
        let (parent, name) = url.rsplit_once('/').unwrap_or_default();
        let root_url = is_cluster_id(name).then(|| parent.to_owned());
        return Ok(vec![Backup { cluster: name.to_owned(), store: root.clone(), root_url }]);
    }
    let mut backups = Vec::new();
    for cluster in root.folders("").await?.into_iter().filter(|name| is_cluster_id(name)) {
        let store = root.below(&cluster);
        if has_backup(&store).await? {
            backups.push(Backup { cluster, store, root_url: Some(url.clone()) });
        }
    }
    Ok(backups)
}

fn is_cluster_id(name: &str) -> bool {
    name.len() == CLUSTER_ID_CHARS && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(flags: &str) -> Source {
        let words = format!("list --from=url {flags}");
        let matches = Source::augment_args(clap::Command::new("list")).try_get_matches_from(words.split_whitespace());
        <Source as clap::FromArgMatches>::from_arg_matches(&matches.unwrap()).unwrap()
    }

    #[test]
    fn the_flags_of_azure_and_google_select_their_credentials_and_are_refused_elsewhere() {
        let machine = Credentials::AzureManagedIdentity { client_id: Some("id".into()) };
        for (flags, expected) in [
            ("", Credentials::Environment),
            ("--credentials-source gcp_instance_metadata", Credentials::GoogleMetadata),
            ("--credentials-source azure_aks_oidc_federation", Credentials::AzureWorkloadIdentity),
            ("--credentials-source azure_vm_instance_metadata --azure-managed-identity-id id", machine),
        ] {
            assert_eq!(source(flags).options("").unwrap().credentials, expected);
        }
        assert!(source("--azure-managed-identity-id id").options("").unwrap_err().contains("needs --credentials"));
        let both = source("--azure-storage-account shop --region eu");
        assert!(both.refuse_unused_flags(&[Cloud::Azure]).unwrap_err().starts_with("--region is for s3://"));
        assert!(both.refuse_unused_flags(&[Cloud::Google]).unwrap_err().starts_with("--azure-storage-account"));
        assert_eq!(both.refuse_unused_flags(&[Cloud::Azure, Cloud::S3]), Ok(()));
    }

    #[test]
    fn a_restore_time_parses_as_a_date_epoch_milliseconds_or_a_relative_duration() {
        for typed in ["2023-11-14T22:13:20Z", "2023-11-14 22:13:20", " 2023-11-14T23:13:20+01:00", "@1700000000000"] {
            assert_eq!(parse_time(typed), Ok(1_700_000_000_000), "{typed}");
        }
        let ago = crate::cli::records::now_ms() - parse_time("-1h10m").unwrap();
        assert!(ago.abs_diff(4_200_000) < 60_000, "{ago}");
        for (typed, hint) in [("1700000000", "1700000000000"), ("10m", "-10m"), ("yesterday", "expected a time")] {
            assert!(parse_time(typed).unwrap_err().contains(hint), "{typed}");
        }
    }
}
