//! Finds environment variables that look like configuration, but that a node does not read.

use clap::CommandFactory;

use crate::config::settings::Settings;
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};

/// Variables without a flag.
const WITHOUT_FLAG: [&str; 2] = ["KATOMIC_LOG_FORMAT", "RP_BOOTSTRAP_USER"];

/// Returns each such variable with what to write instead.
pub(super) fn unread(variables: impl Iterator<Item = String>) -> Vec<(String, String)> {
    let cli = crate::cli::Cli::command();
    let flags = cli.find_subcommand("serve").into_iter().flat_map(clap::Command::get_arguments);
    let read: Vec<&str> = flags.filter_map(|flag| flag.get_env()?.to_str()).chain(WITHOUT_FLAG).collect();
    let one = |variable: String| {
        let instead = instead_of(&variable, &read).filter(|_| !read.contains(&variable.as_str()))?;
        Some((variable, instead))
    };
    variables.filter_map(one).collect()
}

fn instead_of(variable: &str, read: &[&str]) -> Option<String> {
    let prefixes = ["KATOMIC_", "KAFKA_CFG_", "KAFKA_", "REDPANDA_", "RP_"];
    let rest = prefixes.iter().find_map(|prefix| variable.strip_prefix(prefix))?.to_ascii_lowercase();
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
    fn a_variable_that_is_not_read_is_named_with_the_right_one() {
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
