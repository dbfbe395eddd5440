//! Turns Redpanda's properties into a source of Katomic's configuration.
//!
//! Those about security, listeners and the node's identity are translated. The others are passed on as settings
//! (`types::settings::names`).

mod http;
mod security;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::properties::{Findings, Properties, as_setting, items, text};
use crate::config::security::http::SERVICES;
use crate::config::settings::Settings;
use crate::config::{Choices, ConfigError, SettingValue, boolean, retention};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};
use crate::types::trees::CollectTree;

/// Parts of names that decide who gets in.
const ABOUT_ACCESS: [&str; 6] = ["sasl", "tls", "ssl", "auth", "super", "_acl"];

fn is_off(value: &Value) -> bool {
    Meaning::Security.accepts(&text(value)).is_ok()
}

fn endpoint_address(endpoint: &Value) -> Option<String> {
    let (host, port) = (text(&endpoint["address"]), text(&endpoint["port"]));
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    (!host.is_empty() && !port.is_empty()).then(|| format!("{host}:{port}"))
}

/// Returns whether an unknown property stops the start, because it or the name that was probably meant matters.
fn is_critical(name: &str, value: &Value) -> bool {
    [name].into_iter().chain(names::nearest(name, names::all(BROKER_NAMES))).any(|name| {
        retention::is_about_data(name) || (ABOUT_ACCESS.iter().any(|word| name.contains(word)) && !is_off(value))
    })
}

/// Translates the properties. An address may be incomplete if `flags` replace it.
pub(in crate::cli) fn translate(properties: &Properties, flags: &Choices, findings: &mut Findings) -> Choices {
    let mut to = Translation { from: properties.0.clone(), set: BTreeMap::new(), findings };
    SERVICES.iter().for_each(|service| to.http(service, flags));
    to.security();
    let further = to.from.get("admin").and_then(Value::as_array).into_iter().flatten().skip(1);
    let further: Vec<String> = further.filter_map(endpoint_address).collect();
    to.put("admin_further_listeners", further.join(","));
    let mut choices = Choices {
        kafka_addr: to.addresses("kafka_api", flags.kafka_addr.is_some()),
        admin_addr: to.addresses("admin", flags.admin_addr.is_some()),
        rpc_addr: to.addresses("rpc_server", flags.rpc_addr.is_some()),
        advertise_kafka_addr: to.addresses("advertised_kafka_api", flags.advertise_kafka_addr.is_some()),
        advertise_rpc_addr: to.addresses("advertised_rpc_api", flags.advertise_rpc_addr.is_some()),
        ..to.identity()
    };
    for (given, value) in std::mem::take(&mut to.from) {
        let name = names::normalized(&given);
        if !Settings::is_known(&name) && names::meaning(BROKER_NAMES, &name).is_none() && !is_critical(&name, &value) {
            to.findings.unknown.push(name);
        } else if to.set.insert(name, as_setting(&value)).is_some_and(|other| other != as_setting(&value)) {
            to.findings.warn(&given, "it replaces the value that another property gives this setting");
        }
    }
    choices.set = to.set.into_iter().map(|(key, value)| (key, SettingValue::Text(value))).collect_tree();
    choices
}

/// The properties that are left, and the settings made of the others.
struct Translation<'a> {
    from: Map<String, Value>,
    set: BTreeMap<String, String>,
    findings: &'a mut Findings,
}

impl Translation<'_> {
    fn take(&mut self, name: &str) -> Value {
        self.from.remove(name).unwrap_or_default()
    }

    fn take_text(&mut self, name: &str) -> Option<String> {
        Some(text(&self.take(name))).filter(|value| !value.is_empty())
    }

    fn take_list(&mut self, name: &str) -> Vec<String> {
        items(self.take(name)).iter().map(text).collect()
    }

    fn take_flag(&mut self, name: &str) -> Option<bool> {
        let value = self.take(name);
        self.flag(name, &value)
    }

    fn flag(&mut self, name: &str, value: &Value) -> Option<bool> {
        let text = Some(text(value)).filter(|text| !text.is_empty())?;
        self.findings.note(boolean::parse(&text).ok_or_else(|| ConfigError::bad(name, &text, "true or false")))
    }

    fn put(&mut self, key: &str, value: impl Into<String>) {
        self.set.extend(Some(value.into()).filter(|value| !value.is_empty()).map(|value| (key.to_owned(), value)));
    }

    /// Notes a problem without the value, which may be a secret.
    fn refuse(&mut self, name: &str, expected: &str) {
        self.findings.problems.push(ConfigError::bad(name, "…", expected));
    }

    /// Translates the node's id, rack, directory and seeds.
    fn identity(&mut self) -> Choices {
        let parse = |id: String| id.parse().map_err(|_| ConfigError::bad("node_id", &id, "a whole number"));
        // A seed is written with or without the level `host`.
        let seed = |seed: Value| endpoint_address(seed.get("host").unwrap_or(&seed)).or(seed.as_str().map(Into::into));
        let seeds: Option<Vec<String>> = items(self.take("seed_servers")).into_iter().map(seed).collect();
        if seeds.is_none() {
            self.refuse("seed_servers", "a list of addresses with ports");
        }
        Choices {
            node_id: self.take_text("node_id").and_then(|id| self.findings.note(parse(id))),
            rack: self.take_text("rack"),
            data_dir: self.take_text("data_directory").map(Into::into),
            seeds: seeds.filter(|seeds| !seeds.is_empty()).map(|seeds| seeds.join(",")),
            ..Choices::default()
        }
    }

    /// Returns the endpoints of a property as a flag's value.
    fn addresses(&mut self, name: &str, is_replaced: bool) -> Option<String> {
        let (endpoints, are_named) = (items(self.take(name)), name.ends_with("kafka_api"));
        for field in endpoints.iter().filter_map(Value::as_object).flat_map(Map::keys) {
            match (name, field.as_str()) {
                (_, "name" | "address" | "port") | ("kafka_api", "authentication_method") => {}
                ("kafka_api", _) => {
                    self.refuse(&format!("{name}.{field}"), "name, address, port or authentication_method")
                }
                _ => self.findings.warn(&format!("{name}.{field}"), "only name, address and port are read here"),
            }
        }
        let address = |endpoint: &Value| {
            let name = text(&endpoint["name"]);
            let scheme = if are_named && !name.is_empty() { format!("{name}://") } else { String::new() };
            Some(scheme + &endpoint_address(endpoint)?)
        };
        let all: Option<Vec<String>> =
            endpoints.iter().take(if are_named { usize::MAX } else { 1 }).map(address).collect();
        // A flag may give the default listener a method of authentication.
        let is_default =
            |it: &Value| it.as_object().is_some_and(|it| it.keys().all(|key| key == "authentication_method"));
        if all.is_none() && !is_replaced && !endpoints.iter().all(is_default) {
            self.refuse(name, "given with an `address` and a `port` in each entry");
        }
        all.filter(|all| !all.is_empty()).map(|all| all.join(","))
    }
}
