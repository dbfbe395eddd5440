//! Translates Redpanda's sections `pandaproxy` and `schema_registry` into the HTTP listeners.

use serde_json::Value;

use super::{Translation, endpoint_address};
use crate::cli::redpanda::properties::{items, text};
use crate::config::security::http::{LOGIN, PROXY, Service};
use crate::config::settings::table::HTTP_PROXY_ADVERTISED;
use crate::config::{Choices, SettingValue};

const ADVERTISED: &str = "advertised_pandaproxy_api";

impl Translation<'_> {
    /// Translates the addresses, unless `flags` replace them, and the protection of the listeners that are left.
    pub(super) fn http(&mut self, service: &Service, flags: &Choices) {
        let mut section = self.take(service.section).as_object().cloned().unwrap_or_default();
        let mut take = |key: &str| items(section.remove(key).unwrap_or_default());
        let [api, api_tls] = service.properties();
        let (endpoints, tls) = (take(&api), take(&api_tls));
        if *service == PROXY {
            self.http_addresses(ADVERTISED, &take(ADVERTISED), HTTP_PROXY_ADVERTISED, flags);
        }
        for key in section.keys() {
            self.findings.warn(&format!("{}.{key}", service.section), "only the listeners of this section are read");
        }
        let list = self.http_addresses(&api, &endpoints, service.setting, flags);
        let names: Vec<String> = service.addresses(&list).into_iter().flatten().map(|(name, _)| name).collect();
        let listener = |entry: &Value| Some(service.name_of(&text(&entry["name"]))).filter(|name| names.contains(name));
        for (name, entry) in endpoints.iter().filter_map(|entry| Some((listener(entry)?, entry))) {
            match text(&entry["authentication_method"]).as_str() {
                "" => {}
                "none" => self.put(&format!("listener.name.{name}.{LOGIN}"), "false"),
                "http_basic" => self.put(&format!("listener.name.{name}.{LOGIN}"), "true"),
                _ => self.refuse(&format!("{api}.authentication_method"), "none or http_basic"),
            }
        }
        for (name, entry) in tls.iter().filter_map(|entry| Some((listener(entry)?, entry))) {
            let has_key = ["cert_file", "p12_file"].iter().any(|field| !text(&entry[field]).is_empty());
            if self.tls(&api_tls, &name, entry) && !has_key {
                self.refuse(&api_tls, "given with cert_file or p12_file");
            }
        }
    }

    /// Returns the value that `setting` will have: that of `flags`, or else the endpoints of a property.
    fn http_addresses(&mut self, property: &str, endpoints: &[Value], setting: &str, flags: &Choices) -> String {
        if let Some(SettingValue::Text(list)) = flags.set.get(setting) {
            return list.clone();
        }
        let named = |endpoint: &Value| {
            let name = Some(text(&endpoint["name"])).filter(|name| !name.is_empty());
            Some(name.map(|name| name + "://").unwrap_or_default() + &endpoint_address(endpoint)?)
        };
        let all: Vec<String> = endpoints.iter().filter_map(named).collect();
        if all.len() < endpoints.len() {
            self.findings.warn(property, "an entry without an `address` and a `port` has no effect");
        }
        self.put(setting, all.join(","));
        all.join(",")
    }
}
