//! Redpanda's properties, from `redpanda.yaml`, `.bootstrap.yaml` and `--set redpanda.NAME=VALUE`.
//!
//! Those about security, listeners and the node's identity are translated here. One that asks for a protection that
//! Katomic cannot give stops the start. The others are passed on as settings (`types::settings::names`).

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Map, Value};

use crate::config::security::UNNAMED;
use crate::config::settings::Settings;
use crate::config::{Choices, ConfigError, SettingValue, boolean, file};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};

/// Parts of names that decide which data is kept. Such a property stops the start if it is unknown.
const ABOUT_DATA: [&str; 6] = ["retention", "cleanup", "compact", "tombstone", "delete", "segment"];
/// Makes every client anonymous, whatever its certificate says.
const NO_IDENTITY: &str = "RULE:.*/ANONYMOUS/";

/// The properties by name, without `redpanda.`. A later source replaces an earlier one's value.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Properties(pub Map<String, Value>);

/// Parses YAML. Only `true` and `false` are booleans, so that a user or topic may be named `no` or `y`.
fn parse(yaml: &str) -> Result<Value, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(yaml, serde_saphyr::options! { strict_booleans: true })
}

/// Returns the items of a list. A single value counts as a list of one.
fn items(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        one => vec![one],
    }
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| if value.is_null() { String::new() } else { value.to_string() }, str::to_owned)
}

/// Returns a property's value as a setting takes it.
pub(super) fn as_setting(value: &Value) -> String {
    let list = value.as_array().map(|items| items.iter().map(text).collect::<Vec<_>>().join(","));
    list.unwrap_or_else(|| if value.is_null() { "null".into() } else { text(value) })
}

fn flag(name: &str, value: &Value) -> Result<Option<bool>, ConfigError> {
    let parse = |text: String| boolean::parse(&text).ok_or_else(|| ConfigError::bad(name, &text, "true or false"));
    Some(text(value)).filter(|text| !text.is_empty()).map(parse).transpose()
}

/// Returns the error for a property that cannot be followed. It omits the value, which may be a secret.
fn unsupported(name: &str) -> ConfigError {
    ConfigError::bad(&format!("redpanda.{name}"), "…", "left out: Katomic cannot follow it (docs/security-settings.md)")
}

fn is_off(value: &Value) -> bool {
    Meaning::Security.accepts(&text(value)).is_ok()
}

fn endpoint_address(endpoint: &Value) -> Option<String> {
    let (host, port) = (text(&endpoint["address"]), text(&endpoint["port"]));
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    (!host.is_empty() && !port.is_empty()).then(|| format!("{host}:{port}"))
}

fn listener_name(endpoint: &Value) -> String {
    Some(text(&endpoint["name"]).to_ascii_lowercase()).filter(|name| !name.is_empty()).unwrap_or(UNNAMED.to_owned())
}

impl Properties {
    /// Adds the properties of a file, if it exists. `redpanda.yaml` has them in a section.
    pub fn read(&mut self, path: &Path) -> Result<(), ConfigError> {
        let failed = |reason: String| ConfigError::File { path: path.into(), reason };
        let yaml = match file::read_text(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| failed(error.to_string()))?,
        };
        // The parser's message quotes lines of the file, which may hold secrets.
        let parsed = parse(&yaml).map_err(|error| {
            failed(format!(
                "not valid YAML{}",
                error.location().map_or(String::new(), |at| format!(" in line {}", at.line()))
            ))
        })?;
        let Value::Object(mut all) = parsed else {
            return if parsed.is_null() { Ok(()) } else { Err(failed("not a mapping of names to values".to_owned())) };
        };
        if let Some(Value::Object(section)) = all.remove("redpanda") {
            all.extend(section);
        }
        self.0.extend(all);
        Ok(())
    }

    /// Sets one property to a value in YAML. `name` may lead into it, as in `kafka_api[0].authentication_method`.
    pub fn set(&mut self, name: &str, yaml: &str) -> Result<(), ConfigError> {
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
        // A key or a bucket such as `007` or `1e5` is text, although YAML reads it as a number.
        let is_text = name.starts_with("cloud_storage_") && (name.ends_with("_key") || name.ends_with("_bucket"));
        let is_meant =
            |parsed: &Value| !is_text || yaml.starts_with(['"', '\'']) && parsed.is_string() || yaml == "null";
        *place = parse(yaml).ok().filter(is_meant).unwrap_or_else(|| Value::from(yaml));
        Ok(())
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

    /// Translates the properties. Also returns the unknown ones, which Redpanda would skip with a warning too.
    pub fn translate(self) -> Result<(Choices, Vec<String>), ConfigError> {
        let mut to = Translation { from: self.0, set: BTreeMap::new() };
        let kafka_addr = to.addresses("kafka_api", true);
        let mut choices = Choices { kafka_addr, ..Choices::default() };
        to.listeners()?;
        to.rights()?;
        choices.admin_addr = to.addresses("admin", false);
        let further = to.from.get("admin").and_then(Value::as_array).into_iter().flatten().skip(1);
        let further: Vec<String> = further.filter_map(endpoint_address).collect();
        to.put("admin_further_listeners", further.join(","));
        choices.rpc_addr = to.addresses("rpc_server", false);
        choices.advertise_kafka_addr = to.addresses("advertised_kafka_api", true);
        choices.advertise_rpc_addr = to.addresses("advertised_rpc_api", false);
        for name in ["admin", "rpc_server", "advertised_kafka_api", "advertised_rpc_api"] {
            to.take(name);
        }
        to.identity(&mut choices)?;
        let mut unknown = Vec::new();
        for (name, value) in std::mem::take(&mut to.from) {
            let name = names::normalized(&name);
            let is_known = Settings::is_known(&name) || names::meaning(BROKER_NAMES, &name).is_some();
            if is_known || ABOUT_DATA.iter().any(|word| name.contains(word)) {
                to.set.insert(name, as_setting(&value));
            } else {
                unknown.push(name);
            }
        }
        choices.set = to.set.into_iter().map(|(key, value)| (key, SettingValue::Text(value))).collect();
        Ok((choices, unknown))
    }
}

/// The properties that are left, and the settings made of the others.
struct Translation {
    from: Map<String, Value>,
    set: BTreeMap<String, String>,
}

impl Translation {
    fn take(&mut self, name: &str) -> Value {
        self.from.remove(name).unwrap_or_default()
    }

    fn take_list(&mut self, name: &str) -> Vec<String> {
        items(self.take(name)).iter().map(text).collect()
    }

    fn put(&mut self, key: &str, value: impl Into<String>) {
        self.set.extend(Some(value.into()).filter(|value| !value.is_empty()).map(|value| (key.to_owned(), value)));
    }

    /// Translates the node's id, rack, directory and seeds.
    fn identity(&mut self, choices: &mut Choices) -> Result<(), ConfigError> {
        let mut take = |name| Some(text(&self.take(name))).filter(|value| !value.is_empty());
        let parse = |id: String| id.parse().map_err(|_| ConfigError::bad("node_id", &id, "a whole number"));
        choices.node_id = take("node_id").map(parse).transpose()?;
        (choices.rack, choices.data_dir) = (take("rack"), take("data_directory").map(Into::into));
        // A seed is written with or without the level `host`.
        let seed = |seed: Value| endpoint_address(seed.get("host").unwrap_or(&seed)).or(seed.as_str().map(Into::into));
        let seeds: Option<Vec<String>> = items(self.take("seed_servers")).into_iter().map(seed).collect();
        let seeds = seeds.ok_or_else(|| ConfigError::bad("seed_servers", "…", "a list of addresses with ports"))?;
        choices.seeds = (!seeds.is_empty()).then(|| seeds.join(","));
        Ok(())
    }

    /// Returns the endpoints of a property as a flag's value.
    fn addresses(&self, name: &str, are_named: bool) -> Option<String> {
        let endpoints = items(self.from.get(name)?.clone());
        let address = |endpoint: &Value| {
            let name = text(&endpoint["name"]);
            let scheme = if are_named && !name.is_empty() { format!("{name}://") } else { String::new() };
            Some(scheme + &endpoint_address(endpoint)?)
        };
        let all: Option<Vec<String>> =
            endpoints.iter().take(if are_named { usize::MAX } else { 1 }).map(address).collect();
        all.filter(|all| !all.is_empty()).map(|all| all.join(","))
    }

    /// Translates one entry of a `…_tls` property. Returns whether it turns TLS on.
    fn tls(&mut self, property: &str, listener: &str, entry: &Value) -> Result<bool, ConfigError> {
        let fields = entry.as_object().ok_or_else(|| unsupported(property))?;
        let is_enabled = flag(property, &entry["enabled"])? == Some(true);
        for (field, value) in fields {
            let (setting, value) = match field.as_str() {
                "name" | "enabled" => continue,
                "cert_file" => ("ssl.keystore.location", text(value)),
                "key_file" => ("katomic.ssl.key.location", text(value)),
                "truststore_file" => ("ssl.truststore.location", text(value)),
                "crl_file" => ("katomic.ssl.crl.location", text(value)),
                "require_client_auth" if listener != "rpc" && flag(property, value)? == Some(true) => {
                    ("ssl.client.auth", "required".to_owned())
                }
                "require_client_auth" => continue,
                _ if is_off(value) && !field.contains(':') => continue,
                _ => return Err(unsupported(&format!("{property}.{field}"))),
            };
            if is_enabled {
                self.put(&format!("listener.name.{listener}.{setting}"), value);
            }
        }
        Ok(is_enabled)
    }

    /// Translates the TLS of the admin or the peer port. There is one of each, so any entry turns it on.
    fn port_tls(&mut self, property: &str, port: &str) -> Result<bool, ConfigError> {
        items(self.take(property)).iter().try_fold(false, |is_on, entry| Ok(self.tls(property, port, entry)? || is_on))
    }

    /// Translates which listener uses TLS and SASL.
    fn listeners(&mut self) -> Result<(), ConfigError> {
        let enable_sasl =
            flag("enable_sasl", &self.from.get("enable_sasl").cloned().unwrap_or_default())? == Some(true);
        let usual = if enable_sasl { "sasl" } else { "none" };
        let mut listeners: BTreeMap<String, (bool, String)> = BTreeMap::new();
        for endpoint in items(self.take("kafka_api")) {
            let fields = endpoint.as_object().ok_or_else(|| unsupported("kafka_api"))?;
            let is_known =
                |field: &&String| ["name", "address", "port", "authentication_method"].contains(&field.as_str());
            if let Some(field) = fields.keys().find(|field| !is_known(field)) {
                return Err(unsupported(&format!("kafka_api.{field}")));
            }
            let method = Some(text(&endpoint["authentication_method"])).filter(|method| !method.is_empty());
            listeners.insert(listener_name(&endpoint), (false, method.unwrap_or(usual.to_owned())));
        }
        for entry in items(self.take("kafka_api_tls")) {
            if self.tls("kafka_api_tls", &listener_name(&entry), &entry)? {
                listeners.entry(listener_name(&entry)).or_insert((false, usual.to_owned())).0 = true;
            }
        }
        let rules = self.take_list("kafka_mtls_principal_mapping_rules").join(",");
        let format = Some(text(&self.take("tls_certificate_name_format"))).filter(|format| !format.is_empty());
        let mut map = vec![if enable_sasl { "SASL_PLAINTEXT" } else { "PLAINTEXT" }.to_owned()];
        for (name, (has_tls, method)) in &listeners {
            let own = |setting| format!("listener.name.{name}.{setting}");
            let protocol = match (method.as_str(), has_tls) {
                ("none", false) => "PLAINTEXT",
                ("sasl", false) => "SASL_PLAINTEXT",
                ("sasl", true) => "SASL_SSL",
                ("none", true) => {
                    self.put(&own("ssl.principal.mapping.rules"), NO_IDENTITY);
                    "SSL"
                }
                ("mtls_identity", true) => {
                    self.put(&own("ssl.client.auth"), "required");
                    self.put(&own("ssl.principal.mapping.rules"), &rules);
                    self.put(&own("katomic.ssl.subject.format"), format.as_deref().unwrap_or("legacy"));
                    "SSL"
                }
                _ => return Err(unsupported("kafka_api.authentication_method")),
            };
            map.push(format!("{name}:{protocol}"));
        }
        if self.port_tls("admin_api_tls", "admin")? {
            map.push("admin:SSL".to_owned());
        }
        if self.port_tls("rpc_server_tls", "rpc")? {
            self.put("katomic.rpc.tls", "require");
            // Redpanda has no such list. Its Helm chart gives all nodes one certificate.
            self.put("katomic.rpc.principals", "self");
        }
        self.sasl(map.iter().any(|entry| entry.contains("SASL_")))?;
        if map.iter().any(|entry| entry.contains("SASL_") || entry.ends_with("SSL")) {
            self.put("listener.security.protocol.map", map.join(","));
        }
        Ok(())
    }

    /// Translates the mechanisms and their properties. As in Redpanda, they have no effect without a SASL listener.
    fn sasl(&mut self, is_used: bool) -> Result<(), ConfigError> {
        let mechanisms = self.take_list("sasl_mechanisms").join(",").to_ascii_uppercase();
        let [reauth, discovery, audience, claim] =
            ["kafka_sasl_max_reauth_ms", "oidc_discovery_url", "oidc_token_audience", "oidc_principal_mapping"]
                .map(|name| text(&self.take(name)));
        if !is_used {
            return Ok(());
        }
        self.put("connections.max.reauth.ms", reauth);
        self.put("sasl.enabled.mechanisms", mechanisms.replace("SCRAM", "SCRAM-SHA-256,SCRAM-SHA-512"));
        if mechanisms.contains("OAUTHBEARER") {
            if claim.contains('/') {
                return Err(unsupported("oidc_principal_mapping"));
            }
            self.put("katomic.sasl.oauthbearer.discovery.url", discovery);
            self.put("sasl.oauthbearer.expected.audience", if audience.is_empty() { "redpanda" } else { &audience });
            self.put("sasl.oauthbearer.sub.claim.name", claim.trim_start_matches("$."));
        }
        Ok(())
    }

    /// Translates authorization and the superusers.
    fn rights(&mut self) -> Result<(), ConfigError> {
        let mut take_flag = |name| flag(name, &self.take(name));
        let (sasl, authorizes) = (take_flag("enable_sasl")?, take_flag("kafka_enable_authorization")?);
        if take_flag("admin_api_require_auth")? == Some(true) {
            self.put("katomic.admin.require.auth", "true");
        }
        if authorizes.or(sasl) == Some(true) {
            self.put("authorizer.class.name", "StandardAuthorizer");
        }
        let users: Vec<String> = self.take_list("superusers").iter().map(|name| format!("User:{name}")).collect();
        self.put("super.users", users.join(";"));
        match self.take_list("http_authentication").iter().all(|method| method.eq_ignore_ascii_case("BASIC")) {
            true => Ok(()),
            false => Err(unsupported("http_authentication")),
        }
    }
}
