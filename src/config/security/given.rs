//! The security settings as the operator wrote them, and a reader that notices those which nothing uses.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use crate::config::{ConfigError, boolean};
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};

/// The prefix of a setting for one listener, which the listener's name follows.
const LISTENER_PREFIX: &str = "listener.name.";
/// No host name has more dots.
const NAME_DOTS_MAX: usize = 127;
/// What may stand between a listener's name and a setting for SASL.
const MECHANISM_PREFIXES: [&str; 5] = ["oauthbearer.", "plain.", "scram-sha-256.", "scram-sha-512.", "gssapi."];

/// The settings that can be given for all listeners or for one.
pub(super) const OF_LISTENERS: &[&str] = &[
    "connections.max.reauth.ms",
    "katomic.http.login",
    "katomic.sasl.exempt",
    "katomic.sasl.oauthbearer.discovery.url",
    "katomic.sasl.oauthbearer.mapping.rules",
    "katomic.sasl.oauthbearer.truststore.location",
    "katomic.sasl.plain.without.tls",
    "katomic.ssl.crl.location",
    "katomic.ssl.key.location",
    "katomic.ssl.second.name",
    "katomic.ssl.subject.format",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.sub.claim.name",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The settings of the whole node.
pub(super) const OF_NODE: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "inter.broker.listener.name",
    "katomic.acl.audit",
    "katomic.admin.require.auth",
    "katomic.admin.users.open",
    "katomic.rpc.listener.name",
    "katomic.rpc.principals",
    "katomic.rpc.tls",
    "katomic.sasl.inherits.client.auth",
    "katomic.unsecured.ports",
    "listener.security.protocol.map",
    "max.connection.creation.rate",
    "max.connections.per.ip",
    "security.inter.broker.protocol",
    "security.protocol",
    "super.users",
];

/// Text whose `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// The security settings by name. `Security::of` validates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Given(BTreeMap<String, Secret>);

/// Splits the key of one listener's setting into the listener's name and the setting's. A listener may be named after
/// a host, so its name ends at the first dot that a known setting follows.
pub(crate) fn of_listener(key: &str) -> Option<(&str, &str)> {
    let key = key.strip_prefix(LISTENER_PREFIX)?;
    let mut splits = key.match_indices('.').take(NAME_DOTS_MAX).map(|(at, _)| {
        let rest = &key[at + 1..];
        (&key[..at], MECHANISM_PREFIXES.iter().find_map(|prefix| rest.strip_prefix(prefix)).unwrap_or(rest))
    });
    let is_foreign = |name: &str| names::meaning(BROKER_NAMES, name).is_some_and(|it| it != Meaning::Security);
    let followed = splits.clone().find(|(_, name)| OF_LISTENERS.contains(name));
    followed.or_else(|| splits.clone().find(|(_, name)| is_foreign(name))).or_else(|| splits.next())
}

impl Given {
    /// Returns the names of the security settings, without those for single listeners.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        OF_LISTENERS.iter().chain(OF_NODE).chain(super::client::NAMES).copied()
    }

    /// Returns whether a setting was given, even as empty.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the settings as they may be shown.
    pub(crate) fn shown(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), shown(key, &value.0)))
    }

    /// Stores a setting. Returns false if the key is not that of a security setting.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> bool {
        let key = key.to_ascii_lowercase();
        let is_known = match of_listener(&key) {
            Some((_, name)) => OF_LISTENERS.contains(&name),
            None => Self::names().any(|name| name == key),
        };
        if is_known {
            self.0.insert(key, Secret(value.trim().to_owned()));
        }
        is_known
    }
}

fn shown<'a>(key: &str, value: &'a str) -> &'a str {
    let is_secret = [".password", ".jaas.config", ".keystore.key"].iter().any(|end| key.ends_with(end));
    let has_login = key.ends_with(".url") && value.contains(['@', '?']);
    if is_secret || has_login || value.contains("-----BEGIN") { "…" } else { value }
}

/// What reading the settings has shown.
#[derive(Default)]
pub(super) struct Findings {
    used: BTreeSet<String>,
    pub problems: Vec<ConfigError>,
    /// Settings, each with what the operator should know about it.
    pub warnings: BTreeSet<(String, String)>,
}

/// Reads the settings, for the node or for one listener. An empty value counts as none. So does a bad one, which is
/// noted as a problem.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    given: &'a Given,
    findings: &'a RefCell<Findings>,
    pub listener: &'a str,
    /// A listener whose settings apply where this one has none.
    like: &'a str,
}

impl<'a> Reader<'a> {
    pub fn new(given: &'a Given, findings: &'a RefCell<Findings>) -> Self {
        Self { given, findings, listener: "", like: "" }
    }

    pub fn on(self, listener: &'a str) -> Self {
        Self { listener, like: "", ..self }
    }

    pub fn like(self, like: &'a str) -> Self {
        Self { like, ..self }
    }

    /// Returns the full keys and the values of a setting, from the most specific to the one for all listeners.
    pub fn all(self, name: &str) -> Vec<(&'a str, &'a str)> {
        let own = [self.listener, self.like].into_iter().flat_map(|listener| {
            let prefixes = MECHANISM_PREFIXES.into_iter().chain([""]);
            prefixes.map(move |mechanism| format!("{LISTENER_PREFIX}{listener}.{mechanism}{name}"))
        });
        let found = own.chain([name.to_owned()]).filter_map(|key| self.given.0.get_key_value(&key));
        let found: Vec<_> = found.map(|(key, value)| (key.as_str(), value.0.as_str())).collect();
        self.findings.borrow_mut().used.extend(found.iter().map(|(key, _)| (*key).to_owned()));
        found
    }

    /// Returns whether the listener has a value of its own.
    pub fn is_own(self, name: &str) -> bool {
        self.all(name).first().is_some_and(|(key, _)| *key != name)
    }

    pub fn text(self, name: &str) -> Option<&'a str> {
        self.all(name).first().map(|(_, value)| *value).filter(|value| !value.is_empty())
    }

    pub fn path(self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    pub fn secret(self, name: &str) -> Option<Secret> {
        self.text(name).map(|text| Secret(text.to_owned()))
    }

    /// Returns the items of a list.
    pub fn list(self, name: &str, separator: char) -> impl Iterator<Item = &'a str> + use<'a> {
        self.text(name).unwrap_or_default().split(separator).map(str::trim).filter(|item| !item.is_empty())
    }

    /// Notes a setting that is missing or has a bad value.
    pub fn refuse(self, name: &str, expected: &str) {
        let (key, value) = self.all(name).first().copied().unwrap_or((name, ""));
        self.findings.borrow_mut().problems.push(ConfigError::bad(key, shown(key, value), expected));
    }

    /// Returns `found`, and refuses the setting if that is `None`.
    pub fn need<T>(self, found: Option<T>, name: &str, expected: &str) -> Option<T> {
        if found.is_none() {
            self.refuse(name, expected);
        }
        found
    }

    pub fn warn(self, name: &str, reason: &str) {
        self.findings.borrow_mut().warnings.insert((name.to_owned(), reason.to_owned()));
    }

    pub fn flag_or(self, name: &str, default: bool) -> bool {
        self.text(name).and_then(|text| self.need(boolean::parse(text), name, "true or false")).unwrap_or(default)
    }

    pub fn flag(self, name: &str) -> bool {
        self.flag_or(name, false)
    }

    pub fn number(self, name: &str, least: u64) -> Option<u64> {
        let number = crate::types::settings::whole_number(name, self.text(name)?).and_then(|it| it.try_into().ok());
        self.need(number.filter(|number| *number >= least), name, &format!("a whole number, at least {least}"))
    }

    /// Returns the value that `word` stands for, in any letter case.
    pub fn choose<T: Copy>(self, name: &str, word: &str, choices: &[(&str, T)]) -> Option<T> {
        let found = choices.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
        let names: Vec<&str> = choices.iter().map(|(known, _)| *known).collect();
        self.need(found.map(|(_, value)| *value), name, &names.join(" or "))
    }

    /// Returns one of the choices. The first is the default.
    pub fn one_of<T: Copy>(self, name: &str, choices: &[(&str, T)]) -> T {
        self.text(name).and_then(|word| self.choose(name, word, choices)).unwrap_or(choices[0].1)
    }

    /// Reports the settings that nothing has read. Those that show a belief in a protection which is not there are
    /// refused. `secured` has the listeners that are to have TLS or SASL.
    pub fn check_all_used(self, secured: &[&str]) {
        const WHY: &str = "it has no effect: no listener, mechanism or authorizer that uses it is turned on \
                           (listener.security.protocol.map, sasl.enabled.mechanisms, authorizer.class.name)";
        let is_off = |value: &str| ["", "none"].contains(&value) || boolean::parse(value) == Some(false);
        let used = self.findings.borrow().used.clone();
        for (key, _) in self.given.0.iter().filter(|(key, value)| !used.contains(*key) && !is_off(&value.0)) {
            let (is_secured, name) = of_listener(key)
                .map_or((!secured.is_empty(), key.as_str()), |(of, name)| (secured.contains(&of), name));
            match name {
                "allow.everyone.if.no.acl.found" | "sasl.jaas.config" | "katomic.sasl.exempt" => self.warn(key, WHY),
                _ if is_secured
                    && !["ssl.client.auth", "katomic.rpc.principals", "katomic.http.login"].contains(&name) =>
                {
                    self.warn(key, WHY)
                }
                _ => self.refuse(key, &format!("left out, because {WHY}")),
            }
        }
    }
}
