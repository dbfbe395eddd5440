//! Reads the environment variables of the Kafka images of Apache, Confluent and Bitnami.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::variables::Variables;
use crate::cli::redpanda::properties::Findings;
use crate::config::security::jaas;
use crate::config::settings::Settings;
use crate::config::{Choices, ConfigError, SettingValue, blanks, file};
use crate::types::settings::names::{self, Accepted, BROKER_NAMES};
use crate::types::trees::CollectTree;

/// Where Bitnami's image looks for key files.
const BITNAMI_CERTS: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];

/// Names that only clients have, although they begin like those of a broker.
const OF_CLIENTS: &str = "sasl.user* sasl.pass* sasl.plain.* sasl.scram.* sasl.enable sasl.enabled ssl.enable \
                          ssl.enabled ssl.ca ssl.ca.* ssl.cafile ssl.cert* ssl.check.* ssl.key ssl.key.file \
                          ssl.keyfile ssl.key.location ssl.key.path ssl.key.pem ssl.password ssl.verify*";
/// Names that both clients and brokers have.
const OF_BOTH: &str = "sasl.* ssl.* compression.* connections.max.idle.ms request.timeout.ms fetch.max.bytes \
                       metadata.* socket.connection.* metrics.* metric.reporters security.providers \
                       config.providers* security.protocol";
/// Names of a broker's listeners and their security. Beside one of these, those of both are the broker's.
const OF_LISTENERS: &str = "listeners advertised.listeners listener.name.* listener.security.protocol.map \
                            security.inter.broker.protocol authorizer.class.name ssl.client.auth ssl.principal.* \
                            sasl.enabled.mechanisms";

type Set = BTreeMap<String, String>;

fn choices(set: impl IntoIterator<Item = (String, String)>) -> Choices {
    Choices {
        set: set.into_iter().map(|(name, value)| (name, SettingValue::Text(value))).collect_tree(),
        ..Choices::default()
    }
}

fn read_password(path: &Path) -> Result<String, ConfigError> {
    let text = read(path)?;
    blanks::check_utf8(&text).map(|()| text).map_err(|reason| ConfigError::File { path: path.into(), reason })
}

fn read(path: &Path) -> Result<String, ConfigError> {
    file::read_text(path).map_err(|error| ConfigError::File { path: path.into(), reason: error.to_string() })
}

fn secrets(variables: &Variables, usual: &str) -> PathBuf {
    variables.get("KAFKA_CERTS_DIR").map_or(usual, String::as_str).into()
}

/// Returns why a setting of Confluent's own has no effect. Katomic 0.2 started with these variables, so they only warn.
fn unfollowed_of_confluent(name: &str, value: &str) -> Option<String> {
    let is_own = ["confluent.", "kafka.rest.", "ldap.", "enable.fips"].iter().any(|start| name.starts_with(start));
    match names::meaning(BROKER_NAMES, name).filter(|_| is_own)?.accepts(value) {
        Ok(Accepted::Holds(_)) => None,
        Ok(Accepted::NoEffect(reason)) => Some(reason.to_owned()),
        Err(reason) => Some(reason),
    }
}

/// Returns the name that a variable stands for in Kafka's images.
pub(super) fn name_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_"))?;
    Some(name.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_"))
}

/// Returns Kafka's variables without those of clients, which may share a shell or an `env_file` with the node.
/// With `is_chosen`, the operator has said that the variables are the broker's.
pub(super) fn of_broker(variables: &Variables, is_chosen: bool) -> Variables {
    let is_among = |list, variable: &str| name_of(variable).is_some_and(|name| names::is_among(list, &name));
    let is_certain = is_chosen || variables.keys().any(|variable| is_among(OF_LISTENERS, variable));
    let is_clients = |it: &str| is_among(OF_CLIENTS, it) || (!is_certain && is_among(OF_BOTH, it));
    let is_brokers = |it: &str| it.starts_with("KAFKA_CFG_") || (it.starts_with("KAFKA_") && !is_clients(it));
    variables.iter().filter(|(it, _)| is_brokers(it)).map(|(it, value)| (it.clone(), value.clone())).collect_tree()
}

/// Returns the settings that the variables stand for.
pub(super) fn settings(variables: &Variables, findings: &mut Findings) -> Choices {
    let (mut set, dir) = (Set::new(), secrets(variables, "/etc/kafka/secrets"));
    for (variable, value) in variables {
        let Some(name) = name_of(variable) else { continue };
        if let Some(reason) = unfollowed_of_confluent(&name, value) {
            findings.warn(variable, &format!("it is not followed: {reason}"));
            continue;
        }
        let is_known = Settings::is_known(&name) || names::meaning(BROKER_NAMES, &name).is_some();
        let (name, value) = match name.rsplit_once('.') {
            Some((store, "filename")) if is_known => {
                (format!("{store}.location"), dir.join(value).display().to_string())
            }
            Some((store, "credentials")) if is_known => {
                (format!("{store}.password"), findings.note(read_password(&dir.join(value))).unwrap_or_default())
            }
            parts if is_known && (parts.is_some() || name == "listeners") => (name, value.clone()),
            // Most others are for the image's scripts, or for Java.
            _ => {
                if !is_known && Settings::meant_by(&name).is_some() {
                    findings.warn(variable, &Settings::unknown(&name).to_string());
                }
                continue;
            }
        };
        if set.insert(name, value.clone()).is_some_and(|other| other != value) {
            findings.problems.push(ConfigError::twice(variable, "another variable"));
        }
    }
    // Confluent's image listens on every interface, at the advertised ports.
    if let Some(advertised) = set.get("advertised.listeners").cloned() {
        let everywhere = |one: &str| Some(format!("{}://:{}", one.split_once("://")?.0, one.rsplit_once(':')?.1));
        set.entry("listeners".to_owned())
            .or_insert(advertised.split(',').filter_map(everywhere).collect::<Vec<_>>().join(","));
    }
    if variables.keys().any(|name| name.starts_with("KAFKA_CFG_")) {
        add_bitnami(variables, &mut set, findings);
    }
    choices(set)
}

/// Adds the users and the key files that Bitnami's image configures by itself.
fn add_bitnami(variables: &Variables, set: &mut Set, findings: &mut Findings) {
    let get = |name: &str| variables.get(name).map(String::as_str);
    let pairs = |name: &str| -> Vec<(String, String)> {
        let all = set.get(name).into_iter().flat_map(|list| list.split(',')).filter_map(|it| it.split_once(':'));
        all.map(|(name, rest)| (name.trim().to_ascii_uppercase(), rest.trim().to_ascii_uppercase())).collect()
    };
    let map = Set::from_iter(pairs("listener.security.protocol.map"));
    let listeners: Set =
        pairs("listeners").into_iter().map(|(it, _)| (it.clone(), map.get(&it).cloned().unwrap_or(it))).collect_tree();
    let mut add = |name: &str, value: &str| _ = set.entry(name.to_ascii_lowercase()).or_insert(value.to_owned());
    if listeners.values().any(|protocol| protocol.ends_with("SSL")) {
        if let Some(file) = get("KAFKA_TLS_TRUSTSTORE_FILE") {
            add("ssl.truststore.location", file);
        }
        let mounted = BITNAMI_CERTS.into_iter().find(|dir| Path::new(dir).is_dir());
        let (dir, is_pem) = (
            secrets(variables, mounted.unwrap_or(BITNAMI_CERTS[0])),
            get("KAFKA_TLS_TYPE").is_some_and(|it| it.eq_ignore_ascii_case("PEM")),
        );
        let path = |name: &str| dir.join(format!("kafka.{name}")).display().to_string();
        let password = get("KAFKA_CERTIFICATE_PASSWORD").unwrap_or_default();
        for store in ["keystore", "truststore"] {
            add(&format!("ssl.{store}.location"), &path(&format!("{store}.{}", if is_pem { "pem" } else { "jks" })));
            add(&format!("ssl.{store}.password"), password);
        }
        if is_pem {
            add("katomic.ssl.key.location", &path("keystore.key"));
        }
        for (name, protocol) in &listeners {
            if protocol == "SSL" {
                add("ssl.client.auth", get("KAFKA_TLS_CLIENT_AUTH").unwrap_or("required"));
            }
            if let Some(own) = get(&format!("KAFKA_TLS_{name}_CLIENT_AUTH")) {
                add(&format!("listener.name.{name}.ssl.client.auth"), own);
            }
        }
    }
    let [users, passwords] = ["KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS"].map(|name| {
        get(name).unwrap_or_default().split([',', ';', ' ']).filter(|it| !it.is_empty()).collect::<Vec<_>>()
    });
    if users.len() != passwords.len() {
        findings.problems.push(ConfigError::bad(
            "KAFKA_CLIENT_PASSWORDS",
            "…",
            "one password for each of KAFKA_CLIENT_USERS",
        ));
    } else if !users.is_empty() {
        add("sasl.jaas.config", &jaas::with_users(users.into_iter().zip(passwords)));
        add("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        findings
            .warn("KAFKA_CLIENT_USERS", "they log in with PLAIN; `katomic user create` gives one a password for SCRAM");
    }
}

/// Returns the JAAS file that `KAFKA_OPTS` names.
pub(super) fn jaas_file(variables: &Variables) -> Option<PathBuf> {
    let mut words = variables.get("KAFKA_OPTS")?.split([' ', '\n', '"', '\'']);
    let path = words.find_map(|word| word.strip_prefix("-Djava.security.auth.login.config="))?;
    Some(path.trim_start_matches('=').trim_start_matches("file:").into())
}

pub(super) fn read_jaas(path: &Path) -> Result<Choices, ConfigError> {
    let (text, failed) = (read(path)?, |reason| ConfigError::File { path: path.into(), reason });
    let parse = |text: &str| jaas::settings_of_file(text).ok_or_else(|| "not a JAAS file".to_owned());
    let words = |(name, value): (String, String)| serde_json::json!({ name: Vec::from_iter(value.split_whitespace()) });
    blanks::check(&text, |text| Ok(parse(text)?.into_iter().map(words).collect())).map_err(failed)?;
    parse(&text).map(choices).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_for_missing_parts_of_confluent_only_warn() {
        let names = ["KAFKA_CONFLUENT_VALUE_SCHEMA_VALIDATION", "KAFKA_CONFLUENT_TIER_ENABLE", "KAFKA_ENABLE_FIPS"];
        let mut findings = Findings::default();
        let choices = settings(&names.map(|name| (name.to_owned(), "true".to_owned())).into(), &mut findings);
        assert_eq!((choices.set.len(), findings.problems.len(), findings.warnings.len()), (0, 0, names.len()));
    }

    #[test]
    fn a_misleading_blank_in_a_jaas_file_is_read_or_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        blanks::try_everywhere("KafkaServer {\n  Module required user_a=\"secret\";\n};\n", |text| {
            std::fs::write(&file, text).unwrap();
            read_jaas(file.path()).map(|it| format!("{:?}", it.set)).map_err(|error| error.to_string())
        });
    }
}
