//! The HTTP listeners, and who can get in at each (`docs/reference/http.md`).
//!
//! Earlier releases accepted their addresses and ignored them. So on a secured node a listener needs a login unless its
//! own settings say otherwise, and in production an open one stays closed until `katomic.unsecured.ports` names it.

use super::given::Reader;
use super::tls::CLIENT_AUTH;
use super::{ClientAuth, ListenerSettings, ProtocolMap, SaslSettings, TlsSettings};
use crate::config::address::Address;
use crate::config::settings::table::{HTTP_PROXY_ADDR, HTTP_PROXY_ADVERTISED, REGISTRY_ADDR};
use crate::config::{Config, ConfigError, listeners};

/// Whether a listener needs a password or a token.
pub(crate) const LOGIN: &str = "katomic.http.login";

/// What an HTTP listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    /// The name, in settings, of its listener without a name. Those settings also hold for the named ones.
    pub name: &'static str,
    /// The flag with its addresses, and the setting behind that.
    pub flag: &'static str,
    pub setting: &'static str,
    /// Its section in `redpanda.yaml`.
    pub section: &'static str,
    pub port: u16,
}

pub(crate) const REGISTRY: Service = Service {
    name: "schema-registry",
    flag: "--schema-registry-addr",
    setting: REGISTRY_ADDR,
    section: "schema_registry",
    port: 8081,
};
pub(crate) const PROXY: Service = Service {
    name: "http-proxy",
    flag: "--pandaproxy-addr",
    setting: HTTP_PROXY_ADDR,
    section: "pandaproxy",
    port: 8082,
};
pub(crate) const SERVICES: [Service; 2] = [REGISTRY, PROXY];

/// One HTTP listener.
#[derive(Clone, Debug)]
pub(crate) struct HttpListener {
    /// Its name in settings, logs and metrics.
    pub name: String,
    pub service: Service,
    pub address: Address,
    /// Its entry of `--advertise-pandaproxy-addr`.
    pub advertised: Option<Address>,
    pub security: ListenerSettings,
    /// It has a login only because of the settings of other ports.
    pub is_login_implied: bool,
    /// It is not opened, because it would let strangers into a secured node.
    pub is_closed: bool,
}

impl Service {
    /// Returns the service that a listener's name in settings belongs to.
    pub(super) fn of(name: &str) -> Option<Self> {
        let is_own = |rest: &str| rest.is_empty() || rest.starts_with('-');
        SERVICES.into_iter().find(|service| name.strip_prefix(service.name).is_some_and(is_own))
    }

    /// Returns a listener's name in settings.
    pub fn name_of(&self, given: &str) -> String {
        if given.is_empty() { self.name.to_owned() } else { format!("{}-{}", self.name, given.to_ascii_lowercase()) }
    }

    /// Returns the keys of its section for the addresses, and for their TLS.
    pub fn properties(&self) -> [String; 2] {
        ["api", "api_tls"].map(|end| format!("{}_{end}", self.section))
    }

    /// Parses the value of its flag into names and addresses.
    pub fn addresses(&self, list: &str) -> Result<Vec<(String, Address)>, ConfigError> {
        let named = listeners::named(self.setting, list, self.port)?;
        Ok(named.into_iter().map(|(name, address)| (self.name_of(&name), address)).collect())
    }
}

/// A listener before its security is read.
pub(super) type Named = (Service, String, Address);

/// Returns the listeners that the settings name.
pub(super) fn named(config: &Config, problems: &mut Vec<ConfigError>) -> Vec<Named> {
    let (settings, mut all) = (&config.settings, Vec::new());
    for (service, list) in [(REGISTRY, &settings.registry_addr), (PROXY, &settings.http_proxy_addr)] {
        let own = service.addresses(list).map_err(|problem| problems.push(problem)).unwrap_or_default();
        all.extend(own.into_iter().map(|(name, address)| (service, name, address)));
    }
    all
}

/// Matches the proxy's listeners and its advertised addresses, as for Kafka's. Earlier releases accepted any value, so
/// one that does not fit is only a warning.
pub(super) fn advertise(from: Reader<'_>, config: &Config, all: &mut [HttpListener]) {
    let warn = |reason: String| from.warn(HTTP_PROXY_ADVERTISED, &reason);
    let given = listeners::named(HTTP_PROXY_ADVERTISED, &config.settings.http_proxy_advertised, 0);
    let mut given = given.map_err(|problem| warn(format!("it has no effect: {problem}"))).unwrap_or_default();
    let mut own: Vec<_> = all.iter_mut().filter(|listener| listener.service == PROXY).collect();
    let is_single = own.len() == 1 && given.len() == 1;
    // The one without a name comes first, so that the others replace it.
    given.sort_by_key(|(name, _)| !name.is_empty());
    for (name, address) in given {
        let mut fitting =
            own.iter_mut().filter(|it| is_single || name.is_empty() || it.name == PROXY.name_of(&name)).peekable();
        if fitting.peek().is_none() {
            warn(format!("{address} has no effect, because {} has no such listener", PROXY.flag));
        } else if address.is_unspecified() {
            warn(format!("{address} has no effect, because no client can connect to it"));
            continue;
        }
        for listener in fitting {
            let port = if address.port == 0 { listener.address.port } else { address.port };
            listener.advertised = Some(Address { port, ..address.clone() });
        }
    }
}

/// What the node's other settings mean for its HTTP listeners.
pub(super) struct Surroundings<'a> {
    pub map: &'a ProtocolMap,
    /// Another port has TLS, a login or ACLs.
    pub is_secured: bool,
    /// A listener with a login takes the `ssl.client.auth` of all listeners.
    pub inherits: bool,
}

/// Reads one listener.
pub(super) fn read(from: Reader<'_>, (service, name, address): &Named, around: &Surroundings<'_>) -> HttpListener {
    let from = from.on(name).like(service.name);
    let named = around.map.get(name).or(around.map.get(service.name)).copied();
    let (all_have_tls, all_have_login) = around.map.get("").copied().unwrap_or_default();
    let has_key = || ["ssl.keystore.location", "ssl.keystore.certificate.chain"].iter().any(|it| from.is_own(it));
    let has_tls = named.map_or_else(|| all_have_tls || has_key(), |(tls, _)| tls);
    let asked = if has_tls { ClientAuth::read(from) } else { ClientAuth::None };
    let said = named.map(|(_, login)| login).max(from.text(LOGIN).map(|_| from.flag(LOGIN)));
    let has_login = said.unwrap_or(all_have_login || (around.is_secured && asked != ClientAuth::Required));
    let asked = if has_login && !around.inherits && !from.is_own(CLIENT_AUTH) { ClientAuth::None } else { asked };
    let security = ListenerSettings {
        tls: has_tls.then(|| TlsSettings::read(from, asked)),
        sasl: has_login.then(|| SaslSettings::read_for_http(from)),
        is_exempt: from.flag_or("katomic.sasl.exempt", asked == ClientAuth::Required),
        waives_certificates: false,
    };
    if has_login && !has_tls {
        from.warn(service.setting, &format!("the listener {name} has no TLS, so passwords reach it unencrypted"));
    }
    HttpListener {
        name: name.clone(),
        service: *service,
        address: address.clone(),
        advertised: None,
        security,
        is_login_implied: has_login && said.is_none(),
        is_closed: false,
    }
}
