//! Translates Redpanda's section `pandaproxy` into the HTTP listeners.

use serde_json::Value;

use super::{Translation, endpoint_address};
use crate::cli::redpanda::properties::{items, text};
use crate::config::security::http::{LOGIN, addresses, name_of};
use crate::config::settings::added::HTTP_PROXY_ADDR;
use crate::config::{Choices, SettingValue};

/// The keys of the section that are followed.
const FOLLOWED: [&str; 2] = ["pandaproxy_api", "pandaproxy_api_tls"];

impl Translation<'_> {
    /// Translates the addresses, unless `flags` replace them, and the protection of the listeners that are left.
    pub(super) fn proxy(&mut self, flags: &Choices) {
        let section = self.from.get("pandaproxy").cloned().unwrap_or_default();
        let [endpoints, tls] = FOLLOWED.map(|key| items(section.get(key).cloned().unwrap_or_default()));
        let list = match flags.set.get(HTTP_PROXY_ADDR) {
            Some(SettingValue::Text(list)) => list.clone(),
            _ => self.proxy_addresses(&endpoints),
        };
        let names: Vec<String> = addresses(&list).into_iter().flatten().map(|(name, _)| name).collect();
        let listener = |entry: &Value| Some(name_of(&text(&entry["name"]))).filter(|name| names.contains(name));
        for (name, entry) in endpoints.iter().filter_map(|entry| Some((listener(entry)?, entry))) {
            match text(&entry["authentication_method"]).as_str() {
                "" => {}
                "none" => self.put(&format!("listener.name.{name}.{LOGIN}"), "false"),
                "http_basic" => self.put(&format!("listener.name.{name}.{LOGIN}"), "true"),
                _ => self.refuse("pandaproxy_api.authentication_method", "none or http_basic"),
            }
        }
        for (name, entry) in tls.iter().filter_map(|entry| Some((listener(entry)?, entry))) {
            let has_key = ["cert_file", "p12_file"].iter().any(|field| !text(&entry[field]).is_empty());
            if self.tls("pandaproxy_api_tls", &name, entry) && !has_key {
                self.refuse("pandaproxy_api_tls", "given with cert_file or p12_file");
            }
        }
    }

    fn proxy_addresses(&mut self, endpoints: &[Value]) -> String {
        let named = |endpoint: &Value| {
            let name = Some(text(&endpoint["name"])).filter(|name| !name.is_empty());
            Some(name.map(|name| name + "://").unwrap_or_default() + &endpoint_address(endpoint)?)
        };
        let all: Vec<String> = endpoints.iter().filter_map(named).collect();
        if all.len() < endpoints.len() {
            self.findings.warn("pandaproxy_api", "an entry without an `address` and a `port` opens no listener");
        }
        self.put(HTTP_PROXY_ADDR, all.join(","));
        all.join(",")
    }
}
