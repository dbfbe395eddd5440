//! The security settings as the operator wrote them, and a reader that notices those which nothing uses.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::config::{ConfigError, boolean};

/// The prefix of a setting for one listener, which the listener's name follows.
const LISTENER_PREFIX: &str = "listener.name.";

/// The settings that can be given for all listeners or for one.
pub(super) const OF_LISTENERS: &[&str] = &[
    "connections.max.reauth.ms",
    "katomic.sasl.oauthbearer.discovery.url",
    "katomic.sasl.oauthbearer.truststore.location",
    "katomic.sasl.plain.without.tls",
    "katomic.ssl.crl.location",
    "katomic.ssl.key.location",
    "katomic.ssl.subject.format",
    "sasl.enabled.mechanisms",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.sub.claim.name",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.truststore.location",
    "ssl.truststore.type",
];

/// The settings of the whole node.
pub(super) const OF_NODE: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "katomic.acl.audit",
    "katomic.admin.require.auth",
    "katomic.rpc.principals",
    "katomic.rpc.tls",
    "katomic.unsecured.ports",
    "listener.security.protocol.map",
    "max.connection.creation.rate",
    "max.connections.per.ip",
    "super.users",
];

/// The security settings by name. `Security::of` validates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Given(BTreeMap<String, String>);

impl Given {
    /// Returns the names of the security settings, without those for single listeners.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        OF_LISTENERS.iter().chain(OF_NODE).copied()
    }

    /// Returns whether a setting was given, even as empty.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Stores a setting. Returns false if the key is not that of a security setting.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> bool {
        let key = key.to_ascii_lowercase();
        let of_listener = key.strip_prefix(LISTENER_PREFIX).and_then(|rest| rest.split_once('.'));
        let is_known = match of_listener {
            Some((_, name)) => OF_LISTENERS.contains(&name),
            None => OF_LISTENERS.contains(&key.as_str()) || OF_NODE.contains(&key.as_str()),
        };
        if is_known {
            self.0.insert(key, value.trim().to_owned());
        }
        is_known
    }
}

/// Reads the settings, for the node or for one listener. An empty value counts as none.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    given: &'a Given,
    used: &'a RefCell<BTreeSet<String>>,
    pub listener: &'a str,
}

impl<'a> Reader<'a> {
    pub fn new(given: &'a Given, used: &'a RefCell<BTreeSet<String>>) -> Self {
        Self { given, used, listener: "" }
    }

    pub fn on(self, listener: &'a str) -> Self {
        Self { listener, ..self }
    }

    /// Returns the full key and the value of a setting. A listener's own value overrides the one for all.
    fn find(self, name: &str) -> Option<(&'a str, &'a str)> {
        let own = format!("{LISTENER_PREFIX}{}.{name}", self.listener);
        let found = self.given.0.get_key_value(&own).or_else(|| self.given.0.get_key_value(name));
        self.used.borrow_mut().extend([own, name.to_owned()]);
        found.map(|(key, value)| (key.as_str(), value.as_str())).filter(|(_, value)| !value.is_empty())
    }

    pub fn text(self, name: &str) -> Option<&'a str> {
        self.find(name).map(|(_, value)| value)
    }

    pub fn path(self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    /// Returns the items of a list.
    pub fn list(self, name: &str, separator: char) -> impl Iterator<Item = &'a str> + use<'a> {
        self.text(name).unwrap_or_default().split(separator).map(str::trim).filter(|item| !item.is_empty())
    }

    /// Returns the error for a setting that is missing or has a bad value.
    pub fn bad(self, name: &str, expected: &str) -> ConfigError {
        let (key, value) = self.find(name).unwrap_or((name, ""));
        ConfigError::bad(key, value, expected)
    }

    pub fn flag(self, name: &str) -> Result<bool, ConfigError> {
        self.text(name).map_or(Some(false), boolean::parse).ok_or_else(|| self.bad(name, "true or false"))
    }

    pub fn number(self, name: &str, least: u64) -> Result<Option<u64>, ConfigError> {
        let parse = |text: &str| text.parse().ok().filter(|number| (least..=i64::MAX as u64).contains(number));
        let bad = || self.bad(name, &format!("a whole number, at least {least}"));
        self.text(name).map(|text| parse(text).ok_or_else(bad)).transpose()
    }

    /// Returns the value that `word` stands for, in any letter case.
    pub fn choose<T: Copy>(self, name: &str, word: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        let found = choices.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
        let names = || choices.iter().map(|(known, _)| *known).collect::<Vec<_>>().join(" or ");
        found.map(|(_, value)| *value).ok_or_else(|| self.bad(name, &names()))
    }

    /// Returns one of the choices. The first is the default.
    pub fn one_of<T: Copy>(self, name: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        self.text(name).map_or(Ok(choices[0].1), |word| self.choose(name, word, choices))
    }

    /// Refuses a setting that nothing has read: its operator believes in a protection that is not there.
    pub fn check_all_used(self) -> Result<(), ConfigError> {
        let used = self.used.borrow();
        let is_off = |value: &str| value.is_empty() || boolean::parse(value) == Some(false);
        match self.given.0.iter().find(|(key, value)| !used.contains(*key) && !is_off(value)) {
            None => Ok(()),
            Some((key, value)) => Err(ConfigError::bad(
                key,
                value,
                "left out, because it has no effect: no listener, mechanism or authorizer that uses it is turned on \
                 (listener.security.protocol.map, sasl.enabled.mechanisms, authorizer.class.name)",
            )),
        }
    }
}
