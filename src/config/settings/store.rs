//! The settings of the store, of tiered storage and of the backup, and how they fit together.
//!
//! Their descriptions are in `BROKER_SETTINGS`. The keys can be set but not read back by name, so they reach no
//! response and no log line.

use std::time::Duration;

use super::table::{LIMIT, POSITIVE, Row};
use super::text::Place::{Flag, Long, OneOf, Secret, Text, Unset};
use crate::config::ConfigError;

/// Values of `katomic.store.credentials.source`. All but `environment` and `container` are Redpanda's.
const SOURCES: &[&str] = &[
    "config_file",
    "environment",
    "aws_instance_metadata",
    "sts",
    "container",
    GOOGLE_SOURCE,
    AZURE_VM_SOURCE,
    "azure_aks_oidc_federation",
];
const GOOGLE_SOURCE: &str = "gcp_instance_metadata";
const AZURE_VM_SOURCE: &str = "azure_vm_instance_metadata";

const UPLOAD_INTERVAL: &str = "katomic.backup.upload.interval.ms";
const AZURE_ACCOUNT: &str = "katomic.store.azure.storage.account";
const AZURE_CONTAINER: &str = "katomic.store.azure.container";
const AZURE_IDENTITY: &str = "katomic.store.azure.managed.identity.id";
const AZURE_KEY: &str = "katomic.store.azure.shared.key";

/// Values of `katomic.store.addressing`.
const ADDRESSINGS: &[&str] = &["auto", "path", "virtual_host"];

/// The backup's retention time for −1, and the longest one. Dates this far back do not overflow.
const BACKUP_RETENTION_MAX: Duration = Duration::from_secs(1_000 * 365 * 24 * 3_600);

/// The port that Redpanda's configuration names by default, with or without an endpoint.
const HTTPS_PORT: i64 = 443;

/// The settings of this file, as in the table of all others.
pub(super) const TABLE: &[Row] = &[
    ("remote.log.storage.system.enable", |s| Flag(&mut s.store.is_tiering)),
    ("remote.log.manager.copy.max.bytes.per.second", |s| Long(&mut s.store.copy_bytes_per_second, POSITIVE)),
    ("katomic.backup.retention.ms", |s| Long(&mut s.store.backup_retention_ms, LIMIT)),
    (UPLOAD_INTERVAL, |s| Long(&mut s.store.upload_interval_ms, 100..=60_000)),
    ("katomic.store.url", |s| Text(&mut s.store.url, 0..=4_096)),
    ("katomic.store.bucket", |s| Text(&mut s.store.bucket, 0..=255)),
    ("katomic.store.region", |s| Text(&mut s.store.region, 0..=255)),
    ("katomic.store.endpoint", |s| Text(&mut s.store.endpoint, 0..=4_096)),
    ("katomic.store.port", |s| Unset(&mut s.store.port, 1..=65_535)),
    ("katomic.store.tls.disable", |s| Flag(&mut s.store.is_tls_disabled)),
    ("katomic.store.trust.file", |s| Text(&mut s.store.trust_file, 0..=4_096)),
    ("katomic.store.addressing", |s| OneOf(&mut s.store.addressing, ADDRESSINGS)),
    ("katomic.store.credentials.source", |s| OneOf(&mut s.store.credentials_source, SOURCES)),
    ("katomic.store.sts.endpoint", |s| Text(&mut s.store.sts_endpoint, 0..=4_096)),
    ("katomic.store.checksum.enable", |s| Flag(&mut s.store.sends_checksum)),
    ("katomic.store.access.key", |s| Secret(&mut s.store.keys.id)),
    ("katomic.store.secret.key", |s| Secret(&mut s.store.keys.secret)),
    (AZURE_ACCOUNT, |s| Text(&mut s.store.azure_account, 0..=255)),
    (AZURE_CONTAINER, |s| Text(&mut s.store.azure_container, 0..=255)),
    (AZURE_IDENTITY, |s| Text(&mut s.store.azure_identity, 0..=255)),
    (AZURE_KEY, |s| Secret(&mut s.store.keys.shared)),
    ("katomic.store.cache.bytes", |s| Long(&mut s.store.cache_bytes, 0..=1 << 50)),
];

/// The settings of the store and of what uses it. An empty text counts as not given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    pub(crate) is_tiering: bool,
    copy_bytes_per_second: i64,
    backup_retention_ms: i64,
    upload_interval_ms: i64,
    url: String,
    bucket: String,
    pub(crate) region: String,
    endpoint: String,
    port: Option<i64>,
    is_tls_disabled: bool,
    pub(crate) trust_file: String,
    pub(crate) addressing: &'static str,
    pub(crate) credentials_source: &'static str,
    pub(crate) sts_endpoint: String,
    pub(crate) sends_checksum: bool,
    pub(crate) keys: Keys,
    pub(crate) azure_account: String,
    azure_container: String,
    pub(crate) azure_identity: String,
    /// 0 stands for the default, as in Redpanda.
    pub(crate) cache_bytes: i64,
}

/// The access key with its secret, and Azure's shared key. `Debug` shows none.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    pub id: String,
    pub secret: String,
    pub shared: String,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            is_tiering: false,
            copy_bytes_per_second: i64::MAX,
            backup_retention_ms: 0,
            upload_interval_ms: 500,
            url: String::new(),
            bucket: String::new(),
            region: String::new(),
            endpoint: String::new(),
            port: None,
            is_tls_disabled: false,
            trust_file: String::new(),
            addressing: ADDRESSINGS[0],
            credentials_source: SOURCES[0],
            sts_endpoint: String::new(),
            sends_checksum: true,
            keys: Keys::default(),
            azure_account: String::new(),
            azure_container: String::new(),
            azure_identity: String::new(),
            cache_bytes: 10 << 30,
        }
    }
}

/// Splits a URL into its scheme in lower case, which is empty if there is none, and the rest.
fn split_scheme(url: &str) -> (String, &str) {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or(("", url.trim()));
    (scheme.to_ascii_lowercase(), rest)
}

/// Returns the error for a setting whose value may hold a secret.
fn bad_and_hidden(key: &str, expected: &str) -> ConfigError {
    ConfigError::bad(key, "…", expected)
}

impl StoreSettings {
    /// Returns how long the backup is kept, or `None` if it is off.
    pub(crate) fn backup_retention(&self) -> Option<Duration> {
        let given = u64::try_from(self.backup_retention_ms).map_or(Duration::MAX, Duration::from_millis);
        Some(given.min(BACKUP_RETENTION_MAX)).filter(|time| !time.is_zero())
    }

    /// Returns how long committed entries wait for their upload to the backup.
    pub(crate) fn upload_interval(&self) -> Duration {
        Duration::from_millis(self.upload_interval_ms.unsigned_abs())
    }

    /// Returns the limit on uploads of segments, if there is one.
    pub(crate) fn copy_bytes_per_second(&self) -> Option<u64> {
        (self.copy_bytes_per_second < i64::MAX).then_some(self.copy_bytes_per_second.unsigned_abs())
    }

    /// Returns whether tiered storage or the backup is on.
    pub(crate) fn is_written(&self) -> bool {
        self.is_tiering || self.backup_retention().is_some()
    }

    /// Returns the store's URL, if one is given.
    ///
    /// Redpanda ignores its bucket while `cloud_storage_enabled` is false. Such a bucket counts here only if it comes
    /// with credentials, and then gives access to what was archived.
    pub(crate) fn url(&self) -> Option<String> {
        let is_used = self.is_written() || self.has_credentials();
        match (self.url.trim(), self.bucket.trim(), self.azure_container.trim()) {
            ("", "", "") => None,
            ("", bucket, "") => is_used.then(|| format!("s3://{bucket}")),
            ("", _, container) => is_used.then(|| format!("az://{container}")),
            (url, ..) => Some(url.to_owned()),
        }
    }

    fn has_credentials(&self) -> bool {
        let has_pair = !(self.keys.id.is_empty() || self.keys.secret.is_empty());
        self.credentials_source != SOURCES[0] || has_pair || !self.keys.shared.is_empty()
    }

    /// Returns the URL of the server, or `None` for the cloud's own.
    ///
    /// # Errors
    /// If the endpoint, its port and the choice of TLS contradict each other.
    pub(crate) fn endpoint(&self) -> Result<Option<String>, ConfigError> {
        let bad = |expected: &str| Err(ConfigError::bad("katomic.store.endpoint", &self.endpoint, expected));
        let (scheme, address) = split_scheme(&self.endpoint);
        let address = address.trim_end_matches('/');
        if address.is_empty() && scheme.is_empty() {
            let is_needed = self.is_tls_disabled || self.port.is_some_and(|port| port != HTTPS_PORT);
            return if is_needed { bad("given with a port or with TLS disabled") } else { Ok(None) };
        }
        let scheme = match (scheme.as_str(), self.is_tls_disabled) {
            _ if address.is_empty() => return bad("a host, HOST:PORT or a URL with http or https"),
            ("http", _) | ("", true) => "http",
            ("https" | "", false) => "https",
            ("https", true) => return bad("without https, because katomic.store.tls.disable is true"),
            _ => return bad("a host, HOST:PORT or a URL with http or https"),
        };
        if scheme == "http" && !self.trust_file.trim().is_empty() {
            return bad("reached with TLS, because katomic.store.trust.file is given");
        }
        let (authority, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        // The colons of an IPv6 address are inside its brackets.
        let own_port = authority.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
        match (own_port, self.port) {
            (Some(own), Some(port)) if own != port.to_string() => {
                bad(&format!("without a port, or with that of katomic.store.port, which is {port}"))
            }
            (None, Some(port)) => Ok(Some(format!("{scheme}://{authority}:{port}{path}"))),
            _ => Ok(Some(format!("{scheme}://{address}"))),
        }
    }

    /// Returns the given settings that a folder does not use, with those of Azure first.
    fn of_servers(&self) -> Vec<&'static str> {
        let given = [
            (AZURE_ACCOUNT, !self.azure_account.trim().is_empty()),
            (AZURE_CONTAINER, !self.azure_container.trim().is_empty()),
            (AZURE_IDENTITY, !self.azure_identity.trim().is_empty()),
            (AZURE_KEY, !self.keys.shared.is_empty()),
            ("katomic.store.bucket", !self.bucket.trim().is_empty()),
            ("katomic.store.region", !self.region.trim().is_empty()),
            ("katomic.store.endpoint", !self.endpoint.trim().is_empty()),
            ("katomic.store.port", self.port.is_some_and(|port| port != HTTPS_PORT)),
            ("katomic.store.tls.disable", self.is_tls_disabled),
            ("katomic.store.trust.file", !self.trust_file.trim().is_empty()),
            ("katomic.store.addressing", self.addressing != ADDRESSINGS[0]),
            ("katomic.store.credentials.source", self.credentials_source != SOURCES[0]),
            ("katomic.store.sts.endpoint", !self.sts_endpoint.trim().is_empty()),
            ("katomic.store.checksum.enable", !self.sends_checksum),
            ("katomic.store.access.key", !self.keys.id.is_empty()),
            ("katomic.store.secret.key", !self.keys.secret.is_empty()),
        ];
        given.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name).collect()
    }

    /// Returns the given settings that have no effect, because there is no store or nothing is written to it.
    pub(super) fn unused(&self) -> Vec<&'static str> {
        let mut unused = Vec::new();
        if !self.is_written() {
            unused.extend(self.copy_bytes_per_second().map(|_| "remote.log.manager.copy.max.bytes.per.second"));
        }
        if !self.is_written() && self.url().is_none() {
            unused.extend(self.of_servers());
            let has_cache_size = ![0, Self::default().cache_bytes].contains(&self.cache_bytes);
            unused.extend(has_cache_size.then_some("katomic.store.cache.bytes"));
        }
        unused
    }

    /// Returns the given setting that has no effect because the backup is off.
    pub(super) fn unused_without_backup(&self) -> Option<&'static str> {
        let is_given = self.upload_interval_ms != Self::default().upload_interval_ms;
        (is_given && self.backup_retention().is_none()).then_some(UPLOAD_INTERVAL)
    }

    /// Returns the given settings that mean nothing to this kind of store. Redpanda starts with them too.
    pub(super) fn without_meaning(&self) -> Vec<&'static str> {
        let is_azure = self.url().is_some_and(|url| split_scheme(&url).0 == "az");
        let has_google_token = self.credentials_source == GOOGLE_SOURCE;
        let mut given = self.of_servers();
        given.retain(|name| match *name {
            "katomic.store.region" | "katomic.store.checksum.enable" => is_azure,
            "katomic.store.addressing" => is_azure || (has_google_token && self.addressing != "path"),
            _ => false,
        });
        given
    }

    /// Checks that the settings name one usable store, if they need one.
    ///
    /// # Errors
    /// The first setting that is missing or contradicts another.
    pub(in crate::config) fn check(&self, has_seeds: bool) -> Result<(), ConfigError> {
        let without_keys = "without a user or password: the keys have settings of their own";
        let (scheme, rest) = split_scheme(&self.url);
        if self.endpoint.contains(['@', '?', ';']) {
            return Err(bad_and_hidden("katomic.store.endpoint", without_keys));
        }
        if !["", "file"].contains(&scheme.as_str()) && rest.contains(['@', '?']) {
            return Err(bad_and_hidden("katomic.store.url", without_keys));
        }
        let bad = |expected: &str| Err(ConfigError::bad("katomic.store.url", &self.url, expected));
        let (scheme, url) = match self.url() {
            Some(url) => (split_scheme(&url).0, url),
            None if !self.is_written() => return Ok(()),
            None if has_seeds => {
                return bad("a bucket or a folder that all nodes share, because tiered storage or the backup is on");
            }
            None => Default::default(),
        };
        match (scheme.as_str(), self.of_servers().first()) {
            ("az", _) => self.check_azure(&url),
            (_, Some(name)) if name.contains(".azure.") => {
                bad(&format!("az://CONTAINER/PREFIX, or left out for {AZURE_CONTAINER}, because {name} is given"))
            }
            ("s3" | "gs", _) => self.check_bucket(&url),
            ("" | "file", None) => Ok(()),
            ("" | "file", Some(name)) => bad(&format!("a URL such as s3://BUCKET/PREFIX, because {name} is given")),
            _ => bad("s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, file:///FOLDER or a path"),
        }
    }

    fn check_bucket(&self, url: &str) -> Result<(), ConfigError> {
        check_short_form("katomic.store.bucket", &self.bucket, url)?;
        let keys = [("katomic.store.access.key", &self.keys.id), ("katomic.store.secret.key", &self.keys.secret)];
        if split_scheme(url).0 == "gs" {
            return self.check_access("Google Cloud Storage", &keys, &["environment", GOOGLE_SOURCE]);
        }
        self.check_access("S3", &keys, &["environment", "aws_instance_metadata", "sts", "container", GOOGLE_SOURCE])
    }

    fn check_azure(&self, url: &str) -> Result<(), ConfigError> {
        check_short_form(AZURE_CONTAINER, &self.azure_container, url)?;
        let of_s3 = ["katomic.store.bucket", "katomic.store.access.key", "katomic.store.secret.key"];
        if let Some(name) = self.of_servers().into_iter().find(|name| of_s3.contains(name)) {
            return Err(bad_and_hidden(name, "left out, because the store is an Azure container"));
        }
        if self.azure_account.trim().is_empty() && self.credentials_source != "environment" {
            return Err(ConfigError::bad(AZURE_ACCOUNT, "", "given for an Azure container"));
        }
        if !self.azure_identity.trim().is_empty() && self.credentials_source != AZURE_VM_SOURCE {
            let expected = format!("left out, unless the credentials source is {AZURE_VM_SOURCE}");
            return Err(ConfigError::bad(AZURE_IDENTITY, &self.azure_identity, &expected));
        }
        let sources = ["environment", AZURE_VM_SOURCE, "azure_aks_oidc_federation"];
        self.check_access("Azure", &[(AZURE_KEY, &self.keys.shared)], &sources)
    }

    /// Checks the endpoint, and that either all `keys` are given or one of the cloud's other `sources` is named.
    fn check_access(&self, cloud: &str, keys: &[(&str, &String)], sources: &[&str]) -> Result<(), ConfigError> {
        self.endpoint()?;
        let (source, others) = (self.credentials_source, sources.join(" or "));
        if source != SOURCES[0] && !sources.contains(&source) {
            let expected = format!("config_file or {others} for {cloud}");
            return Err(ConfigError::bad("katomic.store.credentials.source", source, &expected));
        }
        if source != "sts" && !self.sts_endpoint.trim().is_empty() {
            return Err(bad_and_hidden("katomic.store.sts.endpoint", "left out, unless the credentials source is sts"));
        }
        match keys.iter().copied().find(|(_, key)| key.is_empty() == (source == SOURCES[0])) {
            None => Ok(()),
            Some((name, _)) if source == SOURCES[0] => {
                let expected = format!("given for {cloud}, unless katomic.store.credentials.source is {others}");
                Err(ConfigError::bad(name, "", &expected))
            }
            Some((name, _)) => {
                Err(bad_and_hidden(name, &format!("left out, because katomic.store.credentials.source is {source}")))
            }
        }
    }
}

/// Checks that a bucket or container, if the setting `key` gives one, is that of `url`.
fn check_short_form(key: &str, name: &str, url: &str) -> Result<(), ConfigError> {
    let (name, kind) = (name.trim(), key.rsplit('.').next().unwrap_or_default());
    if name.is_empty() || Some(name) == split_scheme(url).1.split('/').next() {
        return Ok(());
    }
    let expected = format!("one name without a scheme or prefix, and the {kind} of katomic.store.url if that is given");
    // A container's URL may end in a SAS token.
    Err(ConfigError::bad(key, name.split('?').next().unwrap_or_default(), &expected))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Choices, Config, SettingValue};

    const KEYS: &str = "cloud_storage_access_key=AKID cloud_storage_secret_key=hunter2";
    const AZURE: &str =
        "cloud_storage_enabled=true cloud_storage_azure_storage_account=shop cloud_storage_azure_container=box";
    const SHARED_KEY: &str = "cloud_storage_azure_shared_key=hunter2";

    /// Resolves settings that are separated by spaces. `seeds` is among them.
    fn config(settings: &str) -> Result<Config, String> {
        let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        let (seeds, set): (Vec<_>, Vec<_>) = pairs.partition(|(name, _)| *name == "seeds");
        let set = set.into_iter().map(|(name, value)| (name.to_owned(), SettingValue::Text(value.to_owned())));
        let seeds = seeds.first().map(|(_, seeds)| (*seeds).to_owned());
        Config::resolve(&[Choices { seeds, set: set.collect(), ..Choices::default() }])
            .map_err(|error| error.to_string())
    }

    fn store(settings: &str) -> StoreSettings {
        config(settings).expect(settings).settings.store
    }

    #[test]
    fn redpanda_cloud_storage_settings_set_the_s3_bucket_and_endpoint() {
        let of = |more: &str| store(&format!("cloud_storage_enabled=true cloud_storage_bucket=b {KEYS} {more}"));
        assert_eq!((of("").url().as_deref(), of("").is_tiering), (Some("s3://b"), true));
        assert_eq!(of("katomic.store.url=s3://b/p").url().as_deref(), Some("s3://b/p"));
        assert_eq!(of("cloud_storage_cache_size=5GiB").cache_bytes, 5 << 30);
        for (more, endpoint) in [
            ("cloud_storage_api_endpoint_port=443 cloud_storage_api_endpoint=null cloud_storage_url_style=null", None),
            ("cloud_storage_api_endpoint=s3.example", Some("https://s3.example")),
            ("cloud_storage_api_endpoint=m cloud_storage_api_endpoint_port=9000", Some("https://m:9000")),
            ("cloud_storage_api_endpoint=m:9000 cloud_storage_disable_tls=true", Some("http://m:9000")),
            ("katomic.store.endpoint=HTTP://[::1]/ katomic.store.port=1", Some("http://[::1]:1")),
            ("katomic.store.endpoint=http://m:1 katomic.store.port=1", Some("http://m:1")),
        ] {
            assert_eq!(of(more).endpoint().unwrap().as_deref(), endpoint, "{more}");
        }
    }

    #[test]
    fn redpandas_settings_for_azure_and_google_name_a_store() {
        for more in [
            SHARED_KEY,
            "cloud_storage_credentials_source=azure_vm_instance_metadata cloud_storage_azure_managed_identity_id=i",
            "cloud_storage_credentials_source=azure_aks_oidc_federation cloud_storage_azure_shared_key=null \
             cloud_storage_backend=azure cloud_storage_azure_hierarchical_namespace_enabled=true \
             cloud_storage_azure_adls_endpoint=dfs.test cloud_storage_azure_adls_port=443",
        ] {
            let azure = store(&format!("{AZURE} {more} cloud_storage_region=westus"));
            assert_eq!((azure.url().as_deref(), azure.azure_account.as_str()), (Some("az://box"), "shop"));
            assert_eq!(azure.without_meaning(), ["katomic.store.region"]);
            assert!(!format!("{azure:?}").contains("hunter2"));
        }
        assert_eq!(store("cloud_storage_azure_container=box").unused(), [AZURE_CONTAINER]);
        for more in [KEYS, "cloud_storage_credentials_source=gcp_instance_metadata"] {
            let google = store(&format!(
                "cloud_storage_bucket=b cloud_storage_region=us-west1 cloud_storage_backend=google_s3_compat \
                 cloud_storage_api_endpoint=storage.googleapis.com {more}"
            ));
            assert_eq!((google.url().as_deref(), google.without_meaning().len()), (Some("s3://b"), 0));
        }
    }

    #[test]
    fn without_tiering_or_backup_an_object_store_needs_a_url_or_a_bucket_with_credentials() {
        assert_eq!((store("").url(), store("").is_written(), store("").unused().len()), (None, false, 0));
        let bucket = store("cloud_storage_enabled=false cloud_storage_bucket=b seeds=a");
        assert_eq!((bucket.url(), bucket.unused()), (None, vec!["katomic.store.bucket"]));
        assert_eq!(store(&format!("cloud_storage_bucket=b {KEYS}")).url().as_deref(), Some("s3://b"));
        assert_eq!(store("katomic.store.url=/mnt/a@b").url().as_deref(), Some("/mnt/a@b"));
        let retention = |value| store(&format!("katomic.backup.retention.ms={value}")).backup_retention();
        let expected = [None, Some(Duration::from_secs(7_200)), Some(BACKUP_RETENTION_MAX)];
        assert_eq!(["0", "2h", "-1"].map(retention), expected);
    }

    #[test]
    fn the_upload_interval_is_reported_as_unused_only_without_a_backup() {
        assert_eq!((store("").upload_interval().as_millis(), store("").unused_without_backup()), (500, None));
        for (other, unused) in
            [("katomic.backup.retention.ms=1d", None), ("cloud_storage_enabled=true", Some(UPLOAD_INTERVAL))]
        {
            let given = store(&format!("{UPLOAD_INTERVAL}=5s {other}"));
            assert_eq!((given.upload_interval().as_secs(), given.unused_without_backup()), (5, unused));
        }
    }

    #[test]
    fn conflicting_object_store_settings_are_refused_without_revealing_credentials() {
        let s3 = format!("katomic.store.url=s3://b {KEYS}");
        for (settings, expected) in [
            ("cloud_storage_enabled=true seeds=a".to_owned(), "a folder that all nodes share"),
            ("katomic.backup.retention.ms=1d seeds=a".into(), "a folder that all nodes share"),
            ("katomic.backup.retention.ms=1d katomic.feature.level.max=0".into(), "at least 1"),
            ("katomic.store.url=s3://b".into(), "katomic.store.access.key=: must be given"),
            ("katomic.store.url=s3://b katomic.store.access.key=AKID".into(), "secret.key=: must be given"),
            ("katomic.store.url=s3://AKID:hunter2@b".into(), "without a user or password"),
            ("katomic.store.endpoint=http://AKID:hunter2@m".into(), "without a user or password"),
            (format!("{UPLOAD_INTERVAL}=0"), "100"),
            (format!("{UPLOAD_INTERVAL}=2h"), "60000"),
            ("katomic.store.url=abfs://b".into(), "az://CONTAINER/PREFIX"),
            ("katomic.store.url=gs://b".into(), "given for Google Cloud Storage"),
            ("katomic.store.url=gs://b cloud_storage_credentials_source=sts".into(), "or gcp_instance_metadata"),
            ("cloud_storage_credentials_source=azure_cli".into(), "config_file or environment or"),
            (format!("cloud_storage_enabled=true {SHARED_KEY}"), "left out for katomic.store.azure.container"),
            (format!("katomic.store.url=az://box {SHARED_KEY}"), "storage.account=: must be given"),
            (format!("{s3} {SHARED_KEY}"), "because katomic.store.azure.shared.key is given"),
            (AZURE.into(), "shared.key=: must be given for Azure"),
            (format!("{AZURE} {KEYS}"), "because the store is an Azure container"),
            (format!("{AZURE} cloud_storage_bucket=b"), "because the store is an Azure container"),
            (format!("{AZURE} katomic.store.url=az://other"), "the container of katomic.store.url"),
            (format!("{AZURE} katomic.store.endpoint=https://m?sig=hunter2"), "settings of their own"),
            (format!("{AZURE} cloud_storage_credentials_source=sts"), "azure_aks_oidc_federation for Azure"),
            (format!("{AZURE} cloud_storage_azure_managed_identity_id=i"), "unless the credentials source is"),
            (format!("{AZURE} {SHARED_KEY} cloud_storage_credentials_source=environment"), "left out, because"),
            ("remote.log.storage.manager.class.name=a.B".into(), "katomic.store.url"),
            ("katomic.retention.paused=true".into(), "for the whole cluster"),
            (format!("cloud_storage_enabled=true {KEYS}"), "s3://BUCKET/PREFIX, because katomic.store.access.key"),
            ("katomic.store.url=/a cloud_storage_bucket=b".into(), "because katomic.store.bucket is given"),
            (format!("{s3} cloud_storage_bucket=c"), "the bucket of katomic.store.url"),
            (format!("{s3} cloud_storage_credentials_source=sts"), "left out, because"),
            (format!("{s3} cloud_storage_disable_tls=true"), "given with a port or with TLS disabled"),
            (format!("{s3} cloud_storage_disable_tls=true katomic.store.endpoint=https://m"), "without https"),
            (format!("{s3} katomic.store.port=1 katomic.store.endpoint=m:2"), "which is 1"),
            (format!("{s3} katomic.store.trust.file=ca.pem katomic.store.endpoint=http://m"), "reached with TLS"),
            (format!("{s3} katomic.store.endpoint=ftp://m"), "http or https"),
        ] {
            let error = config(&settings).expect_err(&settings);
            assert!(error.contains(expected) && !error.contains("hunter2") && !error.contains("AKID"), "{error}");
        }
    }

    #[test]
    fn object_store_credentials_are_hidden_and_changing_them_needs_a_restart() {
        let old = config(&format!("katomic.store.url=s3://b {KEYS}")).unwrap();
        assert_eq!(old.settings.store.keys.secret, "hunter2");
        let shown = format!("{old:?} {:?}", old.settings.all());
        assert!(!shown.contains("hunter2") && !shown.contains("AKID"), "{shown}");
        let new = config(&format!("katomic.store.url=s3://b {KEYS}3")).unwrap();
        assert_eq!((old.differing(&new), old.settings.changes(&new.settings).len()), (vec!["the store's keys"], 0));
    }

    #[test]
    fn defaults_for_tiered_topics_count_only_while_tiering_is_on() {
        let given = "cloud_storage_enable_remote_write=true retention_local_target_ms_default=1h";
        let defaults = |more| config(&format!("{given} {more}")).unwrap().settings.defaults_for_topics();
        assert!(defaults("katomic.feature.level.max=0").is_empty());
        let expected = [("local.retention.ms", "3600000".to_owned()), ("redpanda.remote.write", "true".to_owned())];
        assert_eq!(defaults("cloud_storage_enabled=true"), expected.into());
    }
}
