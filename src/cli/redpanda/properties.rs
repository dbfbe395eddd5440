//! Redpanda's properties, from `redpanda.yaml`, `.bootstrap.yaml` and `--set redpanda.NAME=VALUE`.
//!
//! `translation` turns them into Katomic's settings.

use std::path::Path;

use serde_json::{Map, Value};

use crate::cli::yaml;
use crate::config::cluster::known_names;
use crate::config::security::http::Service;
use crate::config::settings::Settings;
use crate::config::{ConfigError, boolean};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};

/// What reading the sources of a configuration has shown.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Findings {
    /// They stop the start.
    pub problems: Vec<ConfigError>,
    /// Settings, each with what the operator should know about it.
    pub warnings: Vec<(String, String)>,
    /// The unknown properties, which Redpanda would skip with a warning too.
    pub unknown: Vec<String>,
}

impl Findings {
    /// Returns a value, or else notes its error.
    pub fn note<T>(&mut self, result: Result<T, ConfigError>) -> Option<T> {
        result.map_err(|problem| self.problems.push(problem)).ok()
    }

    pub fn warn(&mut self, setting: &str, reason: &str) {
        self.warnings.push((setting.to_owned(), reason.to_owned()));
    }
}

/// The properties by name, without `redpanda.`. A later source replaces an earlier one's value.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Properties(pub Map<String, Value>);

/// Returns the items of a list. A single value counts as a list of one.
pub(super) fn items(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        one => vec![one],
    }
}

pub(in crate::cli) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| if value.is_null() { String::new() } else { value.to_string() }, str::to_owned)
}

/// Returns a property's value as a setting takes it.
pub(super) fn as_setting(value: &Value) -> String {
    let list = value.as_array().map(|items| items.iter().map(text).collect::<Vec<_>>().join(","));
    list.unwrap_or_else(|| if value.is_null() { "null".into() } else { text(value) })
}

/// Returns the error for a property that cannot be followed. It omits the value, which may be a secret.
pub(super) fn unsupported(name: &str) -> ConfigError {
    ConfigError::bad(
        &format!("redpanda.{name}"),
        "…",
        "left out: Katomic cannot follow it (docs/reference/security-settings.md)",
    )
}

fn setting_of(name: &str) -> String {
    names::renamed(BROKER_NAMES, name, "").0
}

fn is_followed(name: &str) -> bool {
    !matches!(names::meaning(BROKER_NAMES, name), Some(Meaning::Holds(_) | Meaning::Prefers(..)))
}

/// Returns whether a name that is also a property's has a meaning of its own below `parent`.
fn belongs_below(parent: &str, name: &str, value: &Value) -> bool {
    match (parent, name) {
        ("rpk", "kafka_api") => !value.is_array() && value.get("address").is_none(),
        ("seed_servers", "node_id") | ("sasl_mechanisms_overrides", "sasl_mechanisms") | (_, "port") => true,
        (_, "schema_registry_enable_authorization") => boolean::parse(&text(value)) != Some(true),
        _ if name.ends_with("_cipher_suites") => parent.ends_with("_tls"),
        _ => name.contains("pandaproxy") || name.starts_with("schema_registry"),
    }
}

/// Finds the properties that are indented below another one, where nothing would read them.
fn find_misplaced(parent: &str, value: &Value, findings: &mut Findings) {
    value.as_array().into_iter().flatten().for_each(|item| find_misplaced(parent, item, findings));
    for (name, value) in value.as_object().into_iter().flatten() {
        let is_property =
            known_names().chain(names::all(BROKER_NAMES)).any(|it| it == name) || Settings::is_known(name);
        if !is_property || belongs_below(parent, name, value) {
            find_misplaced(parent, value, findings);
        } else if is_followed(name) {
            let expected =
                format!("directly below `redpanda:` or in .bootstrap.yaml, but it is indented below {parent}");
            findings.problems.push(ConfigError::bad(name, "…", &expected));
        } else {
            findings.warn(name, &format!("it has no effect below {parent}"));
        }
    }
}

impl Properties {
    /// Returns the properties of a file, if it exists. `redpanda.yaml` has them in a section.
    pub fn read(path: &Path, findings: &mut Findings) -> Self {
        let (failed, mut reasons) = (|reason| ConfigError::File { path: path.into(), reason }, Vec::new());
        let mut all =
            findings.note(yaml::examine_file(path, &mut reasons).map_err(failed)).flatten().unwrap_or_default();
        match all.remove("redpanda").unwrap_or_default() {
            Value::Null => {}
            Value::Object(section) => {
                let twice = section.iter().filter(|(name, value)| all.get(*name).is_some_and(|other| other != *value));
                reasons.extend(
                    twice.map(|(name, _)| format!("{name} has one value inside `redpanda:`, and another outside")),
                );
                all.extend(section);
            }
            _ => reasons.push("`redpanda:` is not a mapping of names to values".to_owned()),
        }
        findings.problems.extend(reasons.into_iter().map(failed));
        all.iter().for_each(|(name, value)| find_misplaced(name, value, findings));
        Self(all)
    }

    /// Adds the properties of `.bootstrap.yaml`. They replace those for the same settings.
    pub fn overlay(&mut self, later: &Self, findings: &mut Findings) {
        let by_setting: Map<_, _> = later.0.iter().map(|(name, value)| (setting_of(name), value.clone())).collect();
        self.0.retain(|name, value| {
            let other = by_setting.get(&setting_of(name));
            if other.is_some_and(|other| as_setting(other) != as_setting(value)) && is_followed(name) {
                findings.warn(name, ".bootstrap.yaml overrides its value in the node's file");
            }
            other.is_none()
        });
        self.0.extend(later.0.clone());
    }

    /// Sets one property to a value in YAML. `name` may lead into it, as in `kafka_api[0].authentication_method`.
    pub fn set(&mut self, name: &str, yaml: &str) -> Result<(), ConfigError> {
        self.0.retain(|other, _| other == name || setting_of(other) != setting_of(name));
        let mut parts = name.split(['.', '[', ']']).filter(|part| !part.is_empty());
        let mut place = self.0.entry(parts.next().unwrap_or_default()).or_insert(Value::Null);
        for part in parts {
            place = match (part.parse::<usize>(), &*place) {
                (Ok(at), Value::Null | Value::Array(_)) => {
                    let mut list = items(place.take());
                    list.extend((at == list.len()).then_some(Value::Null));
                    *place = Value::Array(list);
                    place.get_mut(at).ok_or_else(|| unsupported(name))?
                }
                (Err(_), Value::Null | Value::Object(_)) => &mut place[part],
                _ => return Err(unsupported(name)),
            };
        }
        // A key or a bucket such as `#x` is text, although YAML reads it as a comment.
        let is_text = name.starts_with("cloud_storage_")
            && ["_key", "_bucket", "_container", "_account"].iter().any(|end| name.ends_with(end));
        let is_meant =
            |parsed: &Value| !is_text || yaml.starts_with(['"', '\'']) && parsed.is_string() || yaml == "null";
        *place = yaml::parse(yaml).ok().filter(is_meant).unwrap_or_else(|| Value::from(yaml));
        Ok(())
    }

    /// Drops the addresses of an HTTP service.
    pub fn drop_listeners(&mut self, service: &Service) {
        if let Some(Value::Object(section)) = self.0.get_mut(service.section) {
            section.remove(&service.properties()[0]);
        }
    }

    /// Drops the TLS of the admin listeners after the first, which are not opened.
    pub fn drop_further_admin_tls(&mut self) {
        let listeners = items(self.0.get("admin").cloned().unwrap_or_default());
        let is_further = |entry: &Value| listeners.iter().position(|it| it["name"] == entry["name"]) > Some(0);
        if let Some(entries) = self.0.get_mut("admin_api_tls") {
            *entries = items(entries.take()).into_iter().filter(|entry| !is_further(entry)).collect();
        }
    }

    /// Drops a Kafka listener that has only an address, such as the image's, because `--kafka-addr` replaces it.
    pub fn drop_default_listener(&mut self) {
        if let Some(listeners) = self.0.get_mut("kafka_api") {
            let says_more = |listener: &Value| {
                listener.as_object().is_none_or(|fields| fields.keys().any(|key| key != "address" && key != "port"))
            };
            *listeners = items(listeners.take()).into_iter().filter(says_more).collect();
        }
    }
}
