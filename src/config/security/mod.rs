//! The security settings (`docs/security.md`). They are validated together, and a protection that is asked for and
//! cannot be given stops the start.

pub(crate) mod client;
mod dropped;
mod given;
pub(crate) mod http;
pub(crate) mod jaas;
mod java_pattern;
mod mapping;
mod peers;
pub(crate) mod ports;
mod sasl;
#[cfg(test)]
mod tests;
mod tls;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Config, ConfigError};
use crate::types::acl::{Policy, USER_PREFIX};
use crate::types::trees::CollectTree;
pub(crate) use dropped::dropped_listeners;
use given::Reader;
pub(crate) use given::{Given, Secret, of_listener};
pub(crate) use mapping::{Dialect, Mapping};
pub(crate) use peers::{PeerSettings, PeerTls};
pub(crate) use sasl::{KeySource, Mechanism, OAuthSettings, SaslSettings};
use tls::CLIENT_AUTH;
pub(crate) use tls::{ClientAuth, SubjectFormat, TlsSettings};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
/// The name, in settings, of a Kafka listener that has none.
pub(crate) const UNNAMED: &str = "default";
const ADMIN: &str = "admin";
const RPC: &str = "rpc";

/// Kafka's security protocols, and whether each uses TLS and SASL.
const PROTOCOLS: [(&str, (bool, bool)); 4] = [
    ("PLAINTEXT", (false, false)),
    ("SSL", (true, false)),
    ("SASL_PLAINTEXT", (false, true)),
    ("SASL_SSL", (true, true)),
];

/// The names of the one authorizer.
const AUTHORIZERS: [(&str, ()); 6] = [
    ("StandardAuthorizer", ()),
    ("org.apache.kafka.metadata.authorizer.StandardAuthorizer", ()),
    ("kafka.security.authorizer.AclAuthorizer", ()),
    ("kafka.security.auth.SimpleAclAuthorizer", ()),
    ("SimpleAclAuthorizer", ()),
    ("io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer", ()),
];

/// The security of one Kafka listener.
#[derive(Clone, Debug)]
pub(crate) struct ListenerSettings {
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
    /// It needs no SASL when that is turned on at run time.
    pub is_exempt: bool,
    /// It has SASL, and leaves `ssl.client.auth` to the listeners without.
    pub waives_certificates: bool,
}

impl ListenerSettings {
    fn is_on(&self) -> bool {
        self.tls.is_some() || self.sasl.is_some()
    }

    /// Returns whether every client must prove who it is.
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(TlsSettings::needs_certificate)
    }
}

/// The validated security settings.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    /// In the order of [`Config::listeners`].
    pub listeners: Vec<ListenerSettings>,
    pub http: Vec<http::HttpListener>,
    pub admin_tls: Option<TlsSettings>,
    pub admin_requires_auth: bool,
    /// The admin port asks for certificates because the Kafka listeners do, so every client has one.
    pub admin_takes_clients: bool,
    /// `katomic.admin.users.open`.
    pub are_users_open: bool,
    /// `katomic.unsecured.ports`.
    pub unsecured: BTreeSet<String>,
    pub peers: Option<PeerSettings>,
    /// The peer port cannot be protected as asked, and the node needs none.
    pub closes_peer_port: bool,
    /// Present if ACLs are checked.
    pub policy: Option<Arc<Policy>>,
    pub super_users: BTreeSet<String>,
    pub connections_per_ip_max: Option<u64>,
    pub connections_per_second_max: Option<u64>,
    /// The cluster that a link copies from.
    pub link: Option<client::LinkSource>,
    /// Settings, each with what the operator should know about it.
    pub warnings: BTreeSet<(String, String)>,
}

impl Security {
    /// Validates the security settings of a configuration. Reads no files.
    pub fn of(config: &Config) -> Result<Self, ConfigError> {
        let (security, problems) = Self::examine(config);
        ConfigError::of_all(problems).map_or(Ok(security), Err)
    }

    /// Returns the settings as far as they are valid, and all problems.
    pub fn examine(config: &Config) -> (Self, Vec<ConfigError>) {
        let findings = RefCell::<given::Findings>::default();
        let from = Reader::new(&config.settings.security, &findings);
        let name = |name: &str| if name.is_empty() { UNNAMED.to_owned() } else { name.to_ascii_lowercase() };
        let names: Vec<String> = config.listeners.iter().map(|listener| name(&listener.name)).collect();
        let controller = name(from.text("katomic.rpc.listener.name").unwrap_or("controller"));
        let controller = if names.contains(&controller) { RPC } else { &controller };
        let of_http = http::named(config, &mut findings.borrow_mut().problems);
        let map = protocol_map(from, &names, controller, &of_http);
        let has_ssl = names.iter().any(|name| protocol(&map, name) == Some((true, false)));
        let inherits = from.flag_or("katomic.sasl.inherits.client.auth", true) || !has_ssl;
        let listeners: Vec<_> = names.iter().map(|name| listener(from.on(name), &map, inherits)).collect();
        // A Kafka listener may be named `admin` too. The entry is then its own.
        let uses = map.get(ADMIN).filter(|_| !names.iter().any(|name| name == ADMIN)).copied();
        let (admin_tls, admin_takes_clients) = admin(from.on(ADMIN), uses.unwrap_or_default());
        let (peers, closes_peer_port) = peers::read(from, config, &map, controller);
        let mut security = Self {
            listeners,
            http: Vec::new(),
            admin_tls,
            admin_requires_auth: from.flag("katomic.admin.require.auth"),
            admin_takes_clients,
            are_users_open: from.flag("katomic.admin.users.open"),
            unsecured: ports::unsecured(from, &of_http),
            peers,
            closes_peer_port,
            policy: policy(from),
            super_users: config.settings.security.super_users(),
            connections_per_ip_max: from.number("max.connections.per.ip", 1),
            connections_per_second_max: from.number("max.connection.creation.rate", 1),
            link: client::LinkSource::read(from),
            warnings: BTreeSet::new(),
        };
        let around = http::Surroundings { map: &map, is_secured: security.protects(), inherits };
        let read = of_http.iter().map(|listener| http::read(from, listener, &around));
        let checked = |it| http::HttpListener { is_closed: ports::keeps_closed(from, config, &security, &it), ..it };
        security.http = read.map(checked).collect();
        http::advertise(from, config, &mut security.http);
        security.check_superusers(from);
        ports::check(from, config, &security);
        let all = names.iter().map(String::as_str).chain([controller].into_iter().filter(|it| map.contains_key(*it)));
        let secured = all.filter(|name| protocol(&map, name).is_some_and(|uses| uses != (false, false)));
        // It is a setting of clients, which Kafka's brokers ignore.
        let expected = from.one_of("security.protocol", &PROTOCOLS);
        if expected != (false, false) && names.iter().all(|name| protocol(&map, name) != Some(expected)) {
            from.refuse("security.protocol", &format!("given in {PROTOCOL_MAP}"));
        }
        let of_http = security.http.iter().filter(|it| it.security.is_on()).flat_map(|it| [&it.name, it.service.name]);
        from.check_all_used(&secured.chain(of_http).collect::<Vec<_>>());
        let findings = findings.take();
        security.warnings = findings.warnings;
        (security, findings.problems)
    }

    fn check_superusers(&self, from: Reader<'_>) {
        // Without an authorizer, Kafka starts whatever the list is.
        if self.policy.is_some() || self.admin_requires_auth || !self.is_on() {
            principals(from, "super.users");
        } else if from.list("super.users", ';').any(|name| !self.super_users.contains(name)) {
            from.warn("super.users", "only items such as User:ann count, with semicolons between them");
        }
        if self.admin_requires_auth && from.text("super.users").is_none() {
            from.refuse("super.users", "set, because katomic.admin.require.auth admits only superusers");
        }
        if self.admin_requires_auth && self.admin_tls.is_none() {
            from.warn("katomic.admin.require.auth", "the admin port has no TLS, so passwords reach it unencrypted");
        }
        if self.are_users_open && self.is_on() && !self.admin_requires_auth {
            from.warn("katomic.admin.users.open", "whoever may use the admin port can change users and superusers");
        }
    }

    /// Returns whether clients have an identity or rights, or their traffic is encrypted. Requests are then forwarded
    /// over the peer port, because a Kafka port believes no claimed principal.
    pub fn is_on(&self) -> bool {
        let mut listeners = self.listeners.iter().chain(self.http.iter().map(|it| &it.security));
        self.policy.is_some() || listeners.any(ListenerSettings::is_on)
    }

    /// Returns whether any port has TLS, a login or ACLs.
    pub fn protects(&self) -> bool {
        self.is_on() || self.admin_requires_auth || self.admin_tls.is_some() || self.peers.is_some()
    }
}

impl Given {
    /// Returns the authorizer's policy, if there is an authorizer. The settings must have been validated.
    pub(crate) fn policy(&self) -> Option<Arc<Policy>> {
        policy(Reader::new(self, &RefCell::default()))
    }

    /// Returns the valid items of `super.users`.
    pub(crate) fn super_users(&self) -> BTreeSet<String> {
        principals(Reader::new(self, &RefCell::default()), "super.users")
    }
}

/// Whether TLS and SASL are used, by listener name. The empty name stands for all other Kafka listeners.
type ProtocolMap = BTreeMap<String, (bool, bool)>;

fn protocol_map(from: Reader<'_>, names: &[String], controller: &str, of_http: &[http::Named]) -> ProtocolMap {
    let mut map = ProtocolMap::new();
    for entry in from.list(PROTOCOL_MAP, ',') {
        let (name, protocol) = entry.split_once(':').unwrap_or(("", entry));
        let uses = from.choose(PROTOCOL_MAP, protocol.trim(), &PROTOCOLS).unwrap_or_default();
        let name = name.trim().to_ascii_lowercase();
        // Kafka's files also map each protocol to itself, and list listeners without security that they do not have.
        let is_idle = name.eq_ignore_ascii_case(protocol.trim()) || uses == (false, false);
        let is_http = of_http.iter().any(|(service, own, _)| *own == name || name == service.name);
        if !(["", ADMIN, controller].contains(&name.as_str()) || names.contains(&name) || is_http || is_idle) {
            let expected = format!("about the listeners of --kafka-addr ({}) or admin, not {name}", names.join(", "));
            let of_http = |it: http::Service| format!("without {name}, unless {} gives that listener", it.flag);
            from.refuse(PROTOCOL_MAP, &http::Service::of(&name).map_or(expected, of_http));
        }
        if map.insert(name, uses).is_some_and(|earlier| earlier != uses) {
            from.refuse(PROTOCOL_MAP, "a list with one protocol for each listener");
        }
    }
    map
}

/// Returns whether a Kafka listener uses TLS and SASL. As in Kafka, one that is named after a protocol uses it.
fn protocol(map: &ProtocolMap, listener: &str) -> Option<(bool, bool)> {
    let by_name = PROTOCOLS.iter().find(|(name, _)| name.eq_ignore_ascii_case(listener)).map(|(_, uses)| uses);
    let unlisted = map.keys().all(|name| name == ADMIN || http::Service::of(name).is_some()).then_some(&(false, false));
    map.get(listener).or(map.get("")).or(by_name).or(unlisted).copied()
}

/// Reads one Kafka listener. `inherits` says whether one with SASL takes the `ssl.client.auth` of all listeners.
fn listener(from: Reader<'_>, map: &ProtocolMap, inherits: bool) -> ListenerSettings {
    let name = from.listener;
    let expected = format!("a list that includes the listener {name}");
    let (tls, sasl) = from.need(protocol(map, name), PROTOCOL_MAP, &expected).unwrap_or_default();
    let asked = if tls { ClientAuth::read(from) } else { ClientAuth::None };
    let is_unclear = sasl && asked != ClientAuth::None && !from.is_own(CLIENT_AUTH);
    if is_unclear {
        let effect = if inherits { "unlike in Kafka, it applies" } else { "as in Kafka, it does not apply" };
        let reason = format!("{effect} to the SASL listener {name}; listener.name.{name}.{CLIENT_AUTH} decides that");
        from.warn(CLIENT_AUTH, &reason);
    }
    let waives_certificates = is_unclear && !inherits;
    ListenerSettings {
        tls: tls.then(|| TlsSettings::read(from, if waives_certificates { ClientAuth::None } else { asked })),
        sasl: sasl.then(|| SaslSettings::read(from, tls)),
        is_exempt: from.flag_or("katomic.sasl.exempt", asked == ClientAuth::Required),
        waives_certificates,
    }
}

/// Reads the admin port's TLS, and [`Security::admin_takes_clients`].
fn admin(from: Reader<'_>, (tls, sasl): (bool, bool)) -> (Option<TlsSettings>, bool) {
    if sasl {
        from.refuse(PROTOCOL_MAP, "PLAINTEXT or SSL for admin");
    }
    let tls = tls.then(|| TlsSettings::read(from, ClientAuth::read(from)));
    let needs_certificate = tls.as_ref().is_some_and(TlsSettings::needs_certificate);
    let is_own =
        || [CLIENT_AUTH, "ssl.truststore.location", "ssl.truststore.certificates"].iter().any(|it| from.is_own(it));
    (tls, needs_certificate && !is_own())
}

fn policy(from: Reader<'_>) -> Option<Arc<Policy>> {
    from.choose("authorizer.class.name", from.text("authorizer.class.name")?, &AUTHORIZERS);
    Some(Arc::new(Policy {
        super_users: principals(from, "super.users"),
        allows_without_acl: from.flag("allow.everyone.if.no.acl.found"),
        audit: from.flag("katomic.acl.audit"),
    }))
}

/// Reads principals. Semicolons separate them, because a certificate's subject contains commas.
fn principals(from: Reader<'_>, name: &str) -> BTreeSet<String> {
    let principal = |text: &str| {
        let user = text.strip_prefix(USER_PREFIX).filter(|user| !user.is_empty() && !user.contains(USER_PREFIX));
        from.need(user.map(|_| text.to_owned()), name, "a list such as User:ann;User:bob")
    };
    from.list(name, ';').filter_map(principal).collect_tree()
}
