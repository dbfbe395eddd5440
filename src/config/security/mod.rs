//! The security settings (`docs/security.md`). They are validated together, and a setting that cannot be followed or
//! has no effect stops the start.

mod given;
mod listener;
mod mapping;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Config, ConfigError, Mode};
use crate::types::acl::{Policy, USER_PREFIX};
pub(crate) use given::Given;
use given::Reader;
pub(crate) use listener::{ClientAuth, KeySource, Mechanism, OAuthSettings, SaslSettings, TlsSettings};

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
const AUTHORIZERS: [(&str, ()); 3] = [
    ("StandardAuthorizer", ()),
    ("org.apache.kafka.metadata.authorizer.StandardAuthorizer", ()),
    ("kafka.security.authorizer.AclAuthorizer", ()),
];

/// `katomic.rpc.tls`: how far the connections between nodes use TLS. Neighbouring steps work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerTls {
    /// Accepts both kinds of connection, and connects without TLS.
    Accept,
    /// Accepts both kinds, and connects with TLS.
    Use,
    /// Only TLS.
    Require,
}

/// The security of the peer port.
#[derive(Clone, Debug)]
pub(crate) struct PeerSettings {
    pub step: PeerTls,
    pub tls: TlsSettings,
    /// The principals of the nodes' certificates. If it is empty, only this node's own is admitted.
    pub principals: BTreeSet<String>,
}

/// The security of one Kafka listener.
#[derive(Clone, Debug)]
pub(crate) struct ListenerSettings {
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
}

impl ListenerSettings {
    /// Returns whether every client must prove who it is.
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

/// The validated security settings.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    /// In the order of [`Config::listeners`].
    pub listeners: Vec<ListenerSettings>,
    pub admin_tls: Option<TlsSettings>,
    pub admin_requires_auth: bool,
    pub peers: Option<PeerSettings>,
    /// Present if ACLs are checked.
    pub policy: Option<Arc<Policy>>,
    pub super_users: BTreeSet<String>,
    pub connections_per_ip_max: Option<u64>,
    pub connections_per_second_max: Option<u64>,
}

impl Security {
    /// Validates the security settings of a configuration. Reads no files.
    pub fn of(config: &Config) -> Result<Self, ConfigError> {
        let used = RefCell::default();
        let from = Reader::new(&config.settings.security, &used);
        let name = |name: &str| if name.is_empty() { UNNAMED.to_owned() } else { name.to_ascii_lowercase() };
        let names: Vec<String> = config.listeners.iter().map(|listener| name(&listener.name)).collect();
        let map = protocol_map(from, &names)?;
        let listeners = names.iter().map(|name| listener(from.on(name), &map)).collect::<Result<_, _>>()?;
        // A Kafka listener may be named `admin` too. The entry is then its own.
        let admin_tls = match map.get(ADMIN).filter(|_| !names.iter().any(|name| name == ADMIN)) {
            None | Some((false, false)) => None,
            Some((true, false)) => Some(TlsSettings::read(from.on(ADMIN), None)?),
            Some((_, true)) => return Err(from.bad(PROTOCOL_MAP, "PLAINTEXT or SSL for admin")),
        };
        let security = Self {
            listeners,
            admin_tls,
            admin_requires_auth: from.flag("katomic.admin.require.auth")?,
            peers: peers(from.on(RPC))?,
            policy: policy(from)?,
            super_users: principals(from, "super.users")?,
            connections_per_ip_max: from.number("max.connections.per.ip", 1)?,
            connections_per_second_max: from.number("max.connection.creation.rate", 1)?,
        };
        if security.admin_requires_auth && security.super_users.is_empty() {
            return Err(from.bad("super.users", "set, because katomic.admin.require.auth admits only superusers"));
        }
        security.check_ports(config, from)?;
        from.check_all_used()?;
        Ok(security)
    }

    /// Returns whether clients have an identity or rights, or their traffic is encrypted. Requests are then forwarded
    /// over the peer port, because a Kafka port believes no claimed principal.
    pub fn is_on(&self) -> bool {
        self.policy.is_some() || self.listeners.iter().any(|listener| listener.tls.is_some() || listener.sasl.is_some())
    }

    /// Returns the admin and peer ports that strangers can use from other machines, with their addresses.
    fn open_ports(&self, config: &Config) -> Vec<(&'static str, String)> {
        let by_certificate = self.admin_tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        let peers_closed = self.peers.as_ref().is_some_and(|peers| peers.step == PeerTls::Require);
        let ports = [
            (ADMIN, &config.admin_addr, self.admin_requires_auth || by_certificate),
            (RPC, &config.rpc_addr, peers_closed || !config.listens_for_peers),
        ];
        let open = ports.into_iter().filter(|(_, address, closed)| !closed && !address.is_loopback());
        open.map(|(name, address, _)| (name, address.to_string())).collect()
    }

    /// Refuses ACLs in production while another port lets strangers bypass them.
    fn check_ports(&self, config: &Config, from: Reader<'_>) -> Result<(), ConfigError> {
        const NAME: &str = "katomic.unsecured.ports";
        let named = from.list(NAME, ',').map(|word| from.choose(NAME, word, &[(ADMIN, ADMIN), (RPC, RPC)]));
        let named = named.collect::<Result<Vec<_>, _>>()?;
        let enforces = self.policy.as_ref().is_some_and(|policy| !policy.audit);
        match self.open_ports(config).into_iter().find(|(port, _)| !named.contains(port)) {
            Some((port, address)) if enforces && config.mode == Mode::Production => {
                let remedy = if port == ADMIN { "katomic.admin.require.auth=true" } else { "katomic.rpc.tls=require" };
                let expected = format!(
                    "a list with {port}, or else set {remedy}: whoever reaches {address} can get around the ACLs"
                );
                Err(from.bad(NAME, &expected))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Warns about the ports that need no login and listen beyond loopback.
    pub fn warn_of_open_ports(&self, config: &Config) {
        let listeners = config.listeners.iter().zip(&self.listeners);
        let kafka =
            listeners.filter(|(listener, security)| !security.authenticates() && !listener.address.is_loopback());
        let others = self.open_ports(config).into_iter().filter(|(port, _)| *port == ADMIN || self.is_on());
        let kafka = kafka.map(|(listener, _)| listener.address.to_string());
        let open: Vec<String> = kafka.chain(others.map(|(_, address)| address)).collect();
        if !open.is_empty() {
            tracing::warn!(
                addresses = open.join(","),
                "there is no authentication on these addresses: any client that reaches them can use them"
            );
        }
        if self.policy.as_ref().is_some_and(|policy| policy.audit) {
            tracing::warn!("katomic.acl.audit: requests that the ACLs deny are logged, and served");
        }
    }
}

impl Given {
    /// Returns the authorizer's policy, if there is an authorizer. The settings must have been validated.
    pub(crate) fn policy(&self) -> Option<Arc<Policy>> {
        policy(Reader::new(self, &RefCell::default())).ok().flatten()
    }
}

/// Whether TLS and SASL are used, by listener name. The empty name stands for all other Kafka listeners.
type ProtocolMap = BTreeMap<String, (bool, bool)>;

fn protocol_map(from: Reader<'_>, names: &[String]) -> Result<ProtocolMap, ConfigError> {
    let mut map = ProtocolMap::new();
    for entry in from.list(PROTOCOL_MAP, ',') {
        let (name, protocol) = entry.split_once(':').unwrap_or(("", entry));
        let (name, uses) = (name.trim().to_ascii_lowercase(), from.choose(PROTOCOL_MAP, protocol.trim(), &PROTOCOLS)?);
        // Kafka's files also map each protocol to itself, and list a controller listener without security.
        let is_idle = name.eq_ignore_ascii_case(protocol.trim()) || uses == (false, false);
        if !(name.is_empty() || name == ADMIN || names.contains(&name) || is_idle) {
            let expected = format!("about the listeners of --kafka-addr ({}) or admin, not {name}", names.join(", "));
            return Err(from.bad(PROTOCOL_MAP, &expected));
        }
        if map.insert(name, uses).is_some_and(|earlier| earlier != uses) {
            return Err(from.bad(PROTOCOL_MAP, "a list with one protocol for each listener"));
        }
    }
    Ok(map)
}

fn listener(from: Reader<'_>, map: &ProtocolMap) -> Result<ListenerSettings, ConfigError> {
    // As in Kafka, a listener that is named after a protocol uses it.
    let by_name = PROTOCOLS.iter().find(|(name, _)| name.eq_ignore_ascii_case(from.listener)).map(|(_, uses)| uses);
    let (tls, sasl) = match map.get(from.listener).or(map.get("")).or(by_name) {
        Some(uses) => *uses,
        None if map.keys().all(|name| name == ADMIN) => (false, false),
        None => return Err(from.bad(PROTOCOL_MAP, &format!("a list that includes the listener {}", from.listener))),
    };
    Ok(ListenerSettings {
        tls: tls.then(|| TlsSettings::read(from, None)).transpose()?,
        sasl: sasl.then(|| SaslSettings::read(from, tls)).transpose()?,
    })
}

fn peers(from: Reader<'_>) -> Result<Option<PeerSettings>, ConfigError> {
    use PeerTls::{Accept, Require, Use};
    let steps = [("off", None), ("accept", Some(Accept)), ("use", Some(Use)), ("require", Some(Require))];
    let Some(step) = from.one_of("katomic.rpc.tls", &steps)? else { return Ok(None) };
    let is_own = from.text("katomic.rpc.principals").is_some_and(|text| text.eq_ignore_ascii_case("self"));
    let principals = if is_own { BTreeSet::new() } else { principals(from, "katomic.rpc.principals")? };
    if principals.is_empty() && !is_own {
        let expected = "self, or the subjects of the nodes' certificates, such as User:CN=a;User:CN=b";
        return Err(from.bad("katomic.rpc.principals", expected));
    }
    Ok(Some(PeerSettings { step, tls: TlsSettings::read(from, Some(ClientAuth::Required))?, principals }))
}

fn policy(from: Reader<'_>) -> Result<Option<Arc<Policy>>, ConfigError> {
    let Some(name) = from.text("authorizer.class.name") else { return Ok(None) };
    from.choose("authorizer.class.name", name, &AUTHORIZERS)?;
    Ok(Some(Arc::new(Policy {
        super_users: principals(from, "super.users")?,
        allows_without_acl: from.flag("allow.everyone.if.no.acl.found")?,
        audit: from.flag("katomic.acl.audit")?,
    })))
}

/// Reads principals. Semicolons separate them, because a certificate's subject contains commas.
fn principals(from: Reader<'_>, name: &str) -> Result<BTreeSet<String>, ConfigError> {
    let principal = |text: &str| match text.strip_prefix(USER_PREFIX) {
        Some(user) if !user.is_empty() && !user.contains(USER_PREFIX) => Ok(text.to_owned()),
        _ => Err(from.bad(name, "a list such as User:ann;User:bob")),
    };
    from.list(name, ';').map(principal).collect()
}
