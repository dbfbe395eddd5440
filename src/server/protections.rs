//! Keeps a missing or incomplete file from opening a cluster.
//!
//! A node that is configured by files records its protections in the replicated state. It does not serve without one
//! that it has had, unless a setting turns that off by name. A new node must have what all others have.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::upkeep::{load, save};
use crate::config::Config;
use crate::config::security::Security;
use crate::log::Log;
use crate::state::command::{ConfigChange, ConfigResource, FeatureLevel};
use crate::state::configs::{Configs, LEADER_DEFAULT};

const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A copy of this node's record for `config check`, which cannot open the log.
const COPY_FILE: &str = "protections.json";

/// Each protection, Redpanda's properties for it, and the setting with the value that turns it off.
const ALL: [(&str, &[&str], &str, &str); 3] = [
    ("login", &["enable_sasl"], "listener.security.protocol.map", "PLAINTEXT"),
    ("acls", &["enable_sasl", "kafka_enable_authorization"], "authorizer.class.name", ""),
    ("admin-login", &["admin_api_require_auth"], "katomic.admin.require.auth", "false"),
];

const CERTIFICATE_WITH_SASL: &str = "certificate-with-sasl";

/// Where a configuration came from.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub has_files: bool,
    /// The names of Redpanda's properties that were given.
    pub properties: BTreeSet<String>,
}

/// What this process protects.
#[derive(Clone)]
pub(super) struct Protections {
    /// Those of [`ALL`], and `login:NAME` for each listener that has one.
    own: Vec<String>,
    /// Those that it lacks without saying so, each with the flag that would say it.
    unsaid: Vec<(&'static str, String)>,
    is_recorded: bool,
}

fn prefix() -> String {
    format!("{LEADER_DEFAULT}protections.")
}

fn recorded(configs: &Configs, node: u64) -> Option<&str> {
    configs.get(&format!("{}{node}", prefix()))
}

fn copy_in(data_dir: &Path) -> Option<String> {
    load(&data_dir.join(COPY_FILE)).ok().flatten()
}

impl Protections {
    pub fn of(config: &Config, security: &Security, sources: &Sources) -> Self {
        let listeners = config.listeners.iter().zip(&security.listeners).filter(|(_, it)| it.authenticates());
        let mut own: Vec<String> = listeners.map(|(listener, _)| format!("login:{}", listener.name)).collect();
        let (are_on, mut unsaid) =
            ([!own.is_empty(), security.policy.is_some(), security.admin_requires_auth], Vec::new());
        for ((name, properties, setting, off), is_on) in ALL.into_iter().zip(are_on) {
            if is_on {
                own.push(name.to_owned());
            } else if !config.settings.security.has(setting)
                && !properties.iter().any(|it| sources.properties.contains(*it))
            {
                unsaid.push((name, format!("--set {setting}={off}")));
            }
        }
        // Only a new node follows Kafka in this, so it must learn that the others do not.
        let mut with_sasl = security.listeners.iter().filter(|it| it.sasl.is_some()).flat_map(|it| &it.tls);
        let needs_both = with_sasl.any(|tls| tls.needs_certificate());
        if needs_both {
            own.push(CERTIFICATE_WITH_SASL.to_owned());
        } else if let Some((listener, _)) =
            config.listeners.iter().zip(&security.listeners).find(|it| it.1.waives_certificates)
        {
            let name = listener.name.to_ascii_lowercase();
            unsaid.push((
                CERTIFICATE_WITH_SASL,
                format!("--set listener.name.{name}.ssl.client.auth=none (or required)"),
            ));
        }
        Self { own, unsaid, is_recorded: sources.has_files || needs_both }
    }

    /// Fails if this node lacks a protection that the state asks of it.
    pub fn check(&self, log: &Log) -> Result<(), String> {
        let (status, configs) = (log.status(), log.read(|machine| machine.configs().clone()));
        let others = status.members.iter().filter(|member| member.voter && member.node_id != status.node_id);
        let mut records: Vec<&str> =
            others.map(|member| recorded(&configs, member.node_id).unwrap_or_default()).collect();
        if let Some(own) = recorded(&configs, status.node_id) {
            records = vec![own];
        } else if records.is_empty() {
            // A restored node has the records of the old cluster's members.
            records = configs.values_below(&prefix());
        }
        self.check_records(&records)
    }

    /// Fails if this node lacks a protection of its last start. A start ignores the copy, so it may be unreadable.
    pub fn check_copy(&self, data_dir: &Path) -> Result<(), String> {
        self.check_records(copy_in(data_dir).as_deref().as_slice())
    }

    fn check_records(&self, records: &[&str]) -> Result<(), String> {
        let is_expected =
            |name: &str| !records.is_empty() && records.iter().all(|all| all.split(' ').any(|it| it == name));
        let lost = self.unsaid.iter().filter(|(name, _)| is_expected(name));
        let (names, flags): (Vec<&str>, Vec<&str>) = lost.map(|(name, flag)| (*name, flag.as_str())).unzip();
        if names.is_empty() {
            return Ok(());
        }
        Err(format!(
            "this node's configuration lacks protections that the cluster has had: {}. Give it the configuration \
             files, or start it once with {}",
            names.join(", "),
            flags.join(" ")
        ))
    }

    /// Records this node's protections, and warns of those that it has dropped.
    pub async fn record(self, log: Log, data_dir: PathBuf) {
        let (node, own) = (log.status().node_id, self.own.join(" "));
        let read = || log.read(|machine| recorded(machine.configs(), node).map(str::to_owned));
        let before = read().unwrap_or_default();
        let dropped: Vec<&str> = before.split_whitespace().filter(|it| !self.own.iter().any(|own| own == it)).collect();
        if !dropped.is_empty() {
            tracing::warn!(protections = dropped.join(", "), "this node runs without protections that it has had");
        }
        // The first release would show the record as a setting.
        while !log.is_caught_up() || log.read(|machine| machine.feature_level() < FeatureLevel::RESTARTS) {
            tokio::time::sleep(RETRY_EVERY).await;
        }
        let is_in_use =
            (self.is_recorded && !own.is_empty()) || log.read(|it| !it.configs().values_below(&prefix()).is_empty());
        let change =
            ConfigChange { resource: ConfigResource::Broker, name: format!("{}{node}", prefix()), value: Some(own) };
        while is_in_use && read() != change.value && log.change_configs(vec![change.clone()]).await.is_err() {
            tokio::time::sleep(RETRY_EVERY).await;
        }
        let record = change.value.filter(|_| is_in_use);
        if copy_in(&data_dir) != record
            && let Err(error) = tokio::task::block_in_place(|| save(&data_dir.join(COPY_FILE), &record))
        {
            tracing::warn!(%error, file = COPY_FILE, "cannot save this node's protections for `config check`");
        }
    }
}
