//! Translates Redpanda's properties for TLS, logins and rights.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Translation, is_off};
use crate::cli::redpanda::properties::{items, text, unsupported};
use crate::config::security::UNNAMED;
use crate::types::trees::CollectTree;

/// Makes every client anonymous, whatever its certificate says.
const NO_IDENTITY: &str = r"RULE:(?s)\A.*\z/ANONYMOUS/";
/// The properties for all TLS listeners, and the fields that override them for one.
const OF_ALL_TLS: [(&str, &str); 3] = [
    ("tls_min_version", "min_tls_version"),
    ("tls_v1_2_cipher_suites", "tls_v1_2_cipher_suites"),
    ("tls_v1_3_cipher_suites", "tls_v1_3_cipher_suites"),
];

fn listener_name(name: &Value) -> String {
    Some(text(name).to_ascii_lowercase()).filter(|name| !name.is_empty()).unwrap_or(UNNAMED.to_owned())
}

fn mechanisms(list: Value) -> String {
    let all = items(list).iter().map(text).collect::<Vec<_>>().join(",").to_ascii_uppercase();
    let names = all.split(',').map(|name| if name.trim() == "SCRAM" { "SCRAM-SHA-256,SCRAM-SHA-512" } else { name });
    names.collect::<Vec<_>>().join(",")
}

impl Translation<'_> {
    pub(super) fn security(&mut self) {
        let enable_sasl = self.take_flag("enable_sasl");
        let mut map = self.listeners(enable_sasl == Some(true));
        if self.port_tls("admin_api_tls", "admin") {
            map.push("admin:SSL".to_owned());
        }
        if self.port_tls("rpc_server_tls", "rpc") {
            self.put("katomic.rpc.tls", "require");
            // Redpanda has no such list. Its Helm chart gives all nodes one certificate.
            self.put("katomic.rpc.principals", "self");
        }
        self.from.retain(|name, _| OF_ALL_TLS.iter().all(|(property, _)| property != name));
        self.sasl(map.iter().any(|entry| entry.contains("SASL_")));
        if map.iter().any(|entry| entry.contains("SASL_") || entry.ends_with("SSL")) {
            self.put("listener.security.protocol.map", map.join(","));
        }
        if let Some(is_required) = self.take_flag("admin_api_require_auth") {
            self.put("katomic.admin.require.auth", is_required.to_string());
        }
        if self.take_flag("kafka_enable_authorization").or(enable_sasl) == Some(true) {
            self.put("authorizer.class.name", "StandardAuthorizer");
        }
        let users: Vec<String> = self.take_list("superusers").iter().map(|name| format!("User:{name}")).collect();
        self.put("super.users", users.join(";"));
    }

    /// Translates one entry of a `…_tls` property. Returns whether it turns TLS on.
    pub(super) fn tls(&mut self, property: &str, listener: &str, entry: &Value) -> bool {
        let Some(fields) = self.findings.note(entry.as_object().ok_or_else(|| unsupported(property))) else {
            return false;
        };
        let (is_enabled, mut settings) = (self.flag(property, &entry["enabled"]), Vec::new());
        for (field, value) in fields {
            settings.push(match field.as_str() {
                "cert_file" | "p12_file" => ("ssl.keystore.location", text(value)),
                "p12_password" => ("ssl.keystore.password", text(value)),
                "key_file" => ("katomic.ssl.key.location", text(value)),
                "truststore_file" => ("ssl.truststore.location", text(value)),
                "crl_file" => ("katomic.ssl.crl.location", text(value)),
                "require_client_auth" if self.flag(property, value) == Some(true) && listener != "rpc" => {
                    ("ssl.client.auth", "required".to_owned())
                }
                "enable_renegotiation" => ("tls_enable_renegotiation", text(value)),
                "name" | "enabled" | "require_client_auth" => continue,
                _ if OF_ALL_TLS.iter().any(|(_, own)| own == field) || is_off(value) && !field.contains(':') => {
                    continue;
                }
                _ => {
                    self.findings.problems.push(unsupported(&format!("{property}.{field}")));
                    continue;
                }
            });
        }
        if is_enabled.is_none() && !settings.is_empty() {
            self.findings.warn(property, "TLS stays off, because the entry lacks `enabled: true`");
        }
        let [version, tls12, tls13] =
            OF_ALL_TLS.map(|(all, own)| fields.get(own).or(self.from.get(all)).map(text).filter(|it| !it.is_empty()));
        match version.as_deref() {
            None | Some("v1.0" | "v1.1" | "v1.2") => {}
            Some("v1.3") => settings.push(("ssl.enabled.protocols", "TLSv1.3".to_owned())),
            Some(_) => self.refuse("tls_min_version", "v1.2 or v1.3"),
        }
        if tls12.is_some() || tls13.is_some() {
            let suites = [tls12.as_deref().unwrap_or("TLSv1.2"), tls13.as_deref().unwrap_or("TLSv1.3")];
            settings.push(("ssl.cipher.suites", suites.join(",").replace(':', ",")));
        }
        for (setting, value) in settings.into_iter().filter(|_| is_enabled == Some(true)) {
            self.put(&format!("listener.name.{listener}.{setting}"), value);
        }
        is_enabled == Some(true)
    }

    /// Translates the TLS of the admin or the peer port. There is one of each, so any entry turns it on.
    fn port_tls(&mut self, property: &str, port: &str) -> bool {
        items(self.take(property)).iter().filter(|entry| self.tls(property, port, entry)).count() > 0
    }

    /// Translates the Kafka listeners, and returns their entries of the protocol map.
    fn listeners(&mut self, enable_sasl: bool) -> Vec<String> {
        let endpoints = items(self.from.get("kafka_api").cloned().unwrap_or_default());
        let of =
            |endpoint: &Value| (listener_name(&endpoint["name"]), (false, text(&endpoint["authentication_method"])));
        let mut listeners: BTreeMap<String, (bool, String)> = endpoints.iter().map(of).collect_tree();
        if !endpoints.iter().all(Value::is_object) {
            self.findings.problems.push(unsupported("kafka_api"));
        }
        for entry in items(self.take("kafka_api_tls")) {
            if self.tls("kafka_api_tls", &listener_name(&entry["name"]), &entry) {
                listeners.entry(listener_name(&entry["name"])).or_default().0 = true;
            }
        }
        let rules = self.take_list("kafka_mtls_principal_mapping_rules").join(",");
        let format = self.take_text("tls_certificate_name_format").unwrap_or("legacy".to_owned());
        let (usual, protocol) = if enable_sasl { ("sasl", "SASL_PLAINTEXT") } else { ("none", "PLAINTEXT") };
        let mut map = vec![protocol.to_owned()];
        for (name, (has_tls, method)) in &listeners {
            let own = |setting| format!("listener.name.{name}.{setting}");
            if method == "none" || (method.is_empty() && *has_tls) {
                self.put(&own("katomic.sasl.exempt"), (method == "none").to_string());
            }
            let protocol = match (if method.is_empty() { usual } else { method }, has_tls) {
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
                    self.put(&own("katomic.ssl.subject.format"), format.replace("rfc2253", "openssl"));
                    "SSL"
                }
                _ => {
                    self.refuse("kafka_api.authentication_method", "none, sasl, or mtls_identity with kafka_api_tls");
                    continue;
                }
            };
            map.push(format!("{name}:{protocol}"));
        }
        map
    }

    /// Translates the mechanisms and their properties. They have no effect without a SASL listener.
    fn sasl(&mut self, is_used: bool) {
        let mut settings = vec![("sasl.enabled.mechanisms".to_owned(), mechanisms(self.take("sasl_mechanisms")))];
        for of in items(self.take("sasl_mechanisms_overrides")) {
            if of["listener"].is_null() || of["sasl_mechanisms"].is_null() {
                self.refuse("sasl_mechanisms_overrides", "a list with `listener` and `sasl_mechanisms` in each entry");
            }
            let key = format!("listener.name.{}.sasl.enabled.mechanisms", listener_name(&of["listener"]));
            settings.push((key, mechanisms(of["sasl_mechanisms"].clone())));
        }
        let [has_plain, has_tokens] =
            ["PLAIN", "OAUTHBEARER"].map(|it| settings.iter().any(|(_, all)| all.contains(it)));
        let mapping = text(&self.take("oidc_principal_mapping"));
        let (claim, rule) = mapping.split_once('/').map_or((&*mapping, None), |(claim, rule)| (claim, Some(rule)));
        let of_tokens = [
            ("katomic.sasl.oauthbearer.discovery.url", self.take_text("oidc_discovery_url")),
            (
                "sasl.oauthbearer.expected.audience",
                self.take_text("oidc_token_audience").or(Some("redpanda".to_owned())),
            ),
            ("sasl.oauthbearer.sub.claim.name", Some(claim.trim_start_matches("$.").to_owned())),
            ("katomic.sasl.oauthbearer.mapping.rules", rule.map(|rule| format!("RULE:{rule}"))),
            ("sasl.oauthbearer.clock.skew.seconds", self.take_text("oidc_clock_skew_tolerance")),
            (
                "sasl.oauthbearer.jwks.endpoint.refresh.ms",
                self.take_text("oidc_keys_refresh_interval").map(|it| it + "s"),
            ),
        ];
        let others = [
            ("connections.max.reauth.ms", self.take_text("kafka_sasl_max_reauth_ms")),
            ("katomic.sasl.plain.without.tls", has_plain.then(|| "true".to_owned())),
        ];
        let further = of_tokens.into_iter().filter(|_| has_tokens).chain(others);
        settings.extend(further.filter_map(|(key, value)| Some((key.to_owned(), value?))));
        if is_used {
            settings.into_iter().for_each(|(key, value)| self.put(&key, value));
        } else if has_plain || has_tokens {
            self.findings.warn("sasl_mechanisms", "it has no effect unless the files or flags also turn SASL on");
        }
    }
}
