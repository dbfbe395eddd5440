//! Finds environment variables that look like configuration, but that a node does not read.

use std::collections::BTreeMap;

use clap::CommandFactory;

use super::fallbacks::{OF_IMAGE, OF_RPK, variable_of};
use crate::config::security::{ListenerSettings, PeerTls, Security, TlsSettings};
use crate::config::settings::Settings;
use crate::config::{Config, boolean, retention};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};
use crate::types::settings::topic_setting;
use crate::types::trees::CollectTree;

/// Says whether to `follow` the variables of Kafka's images, or to `ignore` all that are not Katomic's own.
pub(super) const CHOICE: &str = "KATOMIC_KAFKA_VARIABLES";
/// Variables without a flag.
const WITHOUT_FLAG: [&str; 3] = ["KATOMIC_LOG_FORMAT", "RP_BOOTSTRAP_USER", CHOICE];
const PREFIXES: [&str; 5] = ["KATOMIC_", "KAFKA_CFG_", "KAFKA_", "REDPANDA_", "RP_"];

/// Values by name. None is empty.
pub(super) type Variables = BTreeMap<String, String>;

/// The setting for the data directory.
pub(super) const DATA_DIR: &str = "log.dirs";

/// Returns the variables of this process, without those that Kubernetes sets for a Service.
pub(super) fn all() -> Variables {
    let all = std::env::vars_os()
        .filter_map(|(name, it)| Some((name.into_string().ok()?, it.to_string_lossy().trim().to_owned())));
    all.filter(|(name, value): &(String, String)| !value.is_empty() && !is_of_service(name, value)).collect_tree()
}

/// A Service may have any name: one called `kafka-ssl` gives `KAFKA_SSL_PORT` and `KAFKA_SSL_SERVICE_HOST`.
fn is_of_service(name: &str, value: &str) -> bool {
    let after_port = name.split("_PORT_").skip(1);
    name.ends_with("_SERVICE_HOST")
        || (name.contains("_SERVICE_PORT") && value.parse::<u16>().is_ok())
        || (name.ends_with("_PORT") && value.contains("://"))
        || after_port.filter_map(|rest| rest.split_once('_')).any(|(port, _)| port.parse::<u16>().is_ok())
}

/// Returns the setting about keeping data that a variable names, unless a command reads that variable.
///
/// A mistyped name is returned as it is. Applications have variables such as `KAFKA_DELETED_USERS_TOPIC`, so an unknown
/// name counts only if it resembles a setting.
pub(super) fn about_data(variable: &str) -> Option<String> {
    const RESEMBLING: &str = "log.retention* retention.* log.cleanup* cleanup.policy* log.cleaner.* log.segment.*";
    let rest = PREFIXES.iter().find_map(|prefix| variable.strip_prefix(prefix))?.to_ascii_lowercase();
    let dotted = rest.replace('_', ".");
    let is_dir = |name: &str| names::meaning(BROKER_NAMES, name) == Some(Meaning::Flag("--data-dir"));
    let matters = |name: &str| is_dir(name) || retention::is_about_data(&names::renamed(BROKER_NAMES, name, "").0);
    // `dlq.retention.hours` is near `log.retention.hours`, but no mistyping of it.
    let is_mistyped = |name: &str| {
        let is_meant = |meant: &str| meant.get(..1) == name.get(..1) || topic_setting(name).is_some();
        Settings::meant_by(name).is_some_and(|meant| matters(meant) && is_meant(meant))
    };
    let spellings = [format!("katomic.{dotted}"), dotted.clone(), rest];
    let name: &str = match spellings
        .iter()
        .find(|it| Settings::is_known(it) || names::meaning(BROKER_NAMES, it).is_some())
    {
        Some(name) if is_dir(name) => DATA_DIR,
        Some(name) => Some(name).filter(|name| matters(name))?,
        None if names::is_among("data.dir data.dirs", &dotted) => DATA_DIR,
        None if names::is_among(RESEMBLING, &dotted) || (variable.starts_with("KAFKA_CFG_") && matters(&dotted)) => {
            &dotted
        }
        None => spellings[..2].iter().find(|name| is_mistyped(name))?,
    };
    (!is_read_by(&crate::cli::Command::command(), variable)).then(|| name.to_owned())
}

fn is_read_by(command: &clap::Command, variable: &str) -> bool {
    command.get_arguments().any(|flag| flag.get_env().is_some_and(|name| name == variable))
        || command.get_subcommands().any(|below| is_read_by(below, variable))
}

/// Returns whether a variable is a mistyping of `KATOMIC_DATA_DIR`.
pub(super) fn is_mistyped_dir(variable: &str) -> bool {
    let own = variable.strip_prefix("KATOMIC_").filter(|name| *name != "DATA_DIR");
    own.is_some_and(|name| names::nearest(name, ["DATA_DIR"]).is_some())
}

/// Returns the variables that ask for a protection which a configuration lacks.
pub(super) fn unmet(variables: &Variables, config: &Config) -> Vec<String> {
    let (security, _) = Security::examine(config);
    let are_peers_closed =
        !config.listens_for_peers || security.peers.as_ref().is_some_and(|it| it.step == PeerTls::Require);
    // A setting by this name has decided it, and the node warns if that leaves the port open.
    let are_peers_settled = are_peers_closed || config.settings.security.has("katomic.rpc.tls");
    let gives = |name: &str, protocol: &str| {
        let (name, protocol) = (name.trim(), protocol.trim().trim_matches(['"', '\'']).to_ascii_uppercase());
        let (tls, sasl) =
            (["SSL", "SASL_SSL"].contains(&&*protocol), ["SASL_PLAINTEXT", "SASL_SSL"].contains(&&*protocol));
        let has = |it: &ListenerSettings| it.tls.is_some() >= tls && it.sasl.is_some() >= sasl;
        match config.listeners.iter().position(|listener| listener.name.eq_ignore_ascii_case(name)) {
            _ if !tls && !sasl => true,
            Some(at) => has(&security.listeners[at]),
            None if name.eq_ignore_ascii_case("controller") => are_peers_settled,
            None => security.listeners.iter().any(has),
        }
    };
    let is_met = |name: &str, value: &str| {
        let entries =
            || value.trim_matches(['"', '\'']).split(',').map(|entry| entry.split_once(':').unwrap_or(("", entry)));
        let is_used =
            |name: &str| config.listeners.iter().any(|listener| listener.name.eq_ignore_ascii_case(name.trim()));
        match name {
            _ if boolean::parse(value) == Some(false) => true,
            // Such maps often have each protocol under its own name, whether or not there is such a listener.
            "LISTENER_SECURITY_PROTOCOL_MAP" => {
                entries().all(|(name, it)| (name.trim() == it.trim() && !is_used(name)) || gives(name, it))
            }
            "LISTENERS" | "ADVERTISED_LISTENERS" => entries().all(|(name, _)| gives(name, name)),
            "SECURITY_INTER_BROKER_PROTOCOL" => gives("controller", value),
            "RPC_TLS" => are_peers_settled,
            "ENABLE_SASL" => gives("", "SASL_PLAINTEXT"),
            "AUTHORIZER_CLASS_NAME" | "KAFKA_ENABLE_AUTHORIZATION" | "ENABLE_AUTHORIZATION" => {
                security.policy.is_some()
            }
            "ADMIN_REQUIRE_AUTH" | "ADMIN_API_REQUIRE_AUTH" => security.admin_requires_auth,
            _ if name.ends_with("SSL_CLIENT_AUTH") && value.eq_ignore_ascii_case("required") => {
                let mut all = security.listeners.iter().flat_map(|listener| &listener.tls);
                all.any(TlsSettings::needs_certificate) || (name.contains("_CONTROLLER_") && are_peers_settled)
            }
            _ => true,
        }
    };
    let is_unmet = |(name, value): &(&String, &String)| {
        PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)).is_some_and(|rest| !is_met(rest, value))
    };
    variables.iter().filter(is_unmet).map(|(name, _)| name.clone()).collect()
}

/// Returns each such variable with what to write instead.
pub(super) fn unread(variables: impl Iterator<Item = String>) -> Vec<(String, String)> {
    let cli = crate::cli::Command::command();
    let flags = cli.find_subcommand("serve").into_iter().flat_map(clap::Command::get_arguments);
    let others = WITHOUT_FLAG.into_iter().chain(OF_IMAGE.map(|(_, variable)| variable));
    let mut read: Vec<&str> = others.collect();
    read.extend(flags.filter_map(|flag| flag.get_env()?.to_str()));
    let one = |variable: String| {
        let instead = instead_of(&variable, &read).filter(|_| !read.contains(&variable.as_str()))?;
        Some((variable, instead))
    };
    variables.filter_map(one).collect()
}

fn instead_of(variable: &str, read: &[&str]) -> Option<String> {
    if let Some((flag, _)) = OF_RPK.iter().find(|(_, name)| *name == variable) {
        return Some(variable_of(flag));
    }
    let rest = PREFIXES.iter().find_map(|prefix| variable.strip_prefix(prefix))?.to_ascii_lowercase();
    let dotted = rest.replace('_', ".");
    let as_setting = |name: &String| match names::meaning(BROKER_NAMES, name) {
        _ if Settings::is_known(name) => Some(format!("KATOMIC_SET={name}=…")),
        Some(Meaning::Alias(own) | Meaning::InSeconds(own)) => Some(format!("KATOMIC_SET={own}=…")),
        Some(Meaning::Flag(flag)) => Some(format!("KATOMIC_{}", flag[2..].replace('-', "_").to_ascii_uppercase())),
        _ => None,
    };
    let setting = [format!("katomic.{dotted}"), dotted, rest].iter().find_map(as_setting);
    // Other variables with these prefixes belong to clients, or are the service addresses that Kubernetes sets.
    let own = read.iter().filter_map(|known| known.strip_prefix("KATOMIC_"));
    setting.or_else(|| Some(format!("KATOMIC_{}", names::nearest(variable.strip_prefix("KATOMIC_")?, own)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misnamed_environment_variable_is_reported_with_its_replacement() {
        let expected = [
            ("KATOMIC_DATADIR", "KATOMIC_DATA_DIR"),
            ("KAFKA_ADVERTISED_LISTENERS", "KATOMIC_ADVERTISE_KAFKA_ADDR"),
            ("KAFKA_CFG_LOG_RETENTION_HOURS", "KATOMIC_SET=log.retention.hours=…"),
            ("REDPANDA_AUTO_CREATE_TOPICS_ENABLED", "KATOMIC_SET=auto.create.topics.enable=…"),
            ("KATOMIC_TXN_STAGING", "KATOMIC_SET=katomic.txn.staging=…"),
        ];
        let others =
            "PATH KATOMIC_DATA_DIR KATOMIC_PORT KATOMIC_SERVICE_HOST KATOMIC_USER KAFKA_PORT RP_BOOTSTRAP_USER";
        let all = expected.iter().map(|(name, _)| *name).chain(others.split(' ')).map(str::to_owned);
        assert_eq!(unread(all), expected.map(|(name, instead)| (name.to_owned(), instead.to_owned())));
    }
}
