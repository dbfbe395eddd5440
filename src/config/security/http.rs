//! The HTTP listeners, and who can get in at each (`docs/http.md`).
//!
//! Earlier releases accepted their addresses and ignored them. So on a secured node a listener needs a login unless its
//! own settings say otherwise, and in production an open one stays closed until `katomic.unsecured.ports` names it.

use super::given::Reader;
use super::tls::CLIENT_AUTH;
use super::{ClientAuth, ListenerSettings, ProtocolMap, SaslSettings, TlsSettings, UNSECURED_PORTS};
use crate::config::address::Address;
use crate::config::settings::added::HTTP_PROXY_ADDR;
use crate::config::{Config, ConfigError, Mode, listeners};

/// The name, in settings, of the listener without a name. Those settings also hold for the named ones.
pub(crate) const PROXY: &str = "http-proxy";
/// Whether a listener needs a password or a token.
pub(crate) const LOGIN: &str = "katomic.http.login";
const PORT: u16 = 8082;

/// One HTTP listener.
#[derive(Clone, Debug)]
pub(crate) struct HttpListener {
    /// Its name in settings, logs and metrics.
    pub name: String,
    pub address: Address,
    pub security: ListenerSettings,
    /// It is not opened, because it would let strangers into a secured node.
    pub is_closed: bool,
}

/// Returns a listener's name in settings.
pub(crate) fn name_of(given: &str) -> String {
    if given.is_empty() { PROXY.to_owned() } else { format!("{PROXY}-{}", given.to_ascii_lowercase()) }
}

pub(super) fn is_name(name: &str) -> bool {
    name.strip_prefix(PROXY).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// Parses the value of `--pandaproxy-addr` into names and addresses.
pub(crate) fn addresses(list: &str) -> Result<Vec<(String, Address)>, ConfigError> {
    let named = listeners::named(HTTP_PROXY_ADDR, list, PORT)?;
    Ok(named.into_iter().map(|(name, address)| (name_of(&name), address)).collect())
}

/// What the node's other settings mean for its HTTP listeners.
pub(super) struct Surroundings<'a> {
    pub config: &'a Config,
    pub map: &'a ProtocolMap,
    /// Another port has TLS, a login or ACLs.
    pub is_secured: bool,
    /// A listener with a login takes the `ssl.client.auth` of all listeners.
    pub inherits: bool,
}

/// Reads one listener.
pub(super) fn read(from: Reader<'_>, (name, address): &(String, Address), around: &Surroundings<'_>) -> HttpListener {
    let from = from.on(name).like(PROXY);
    let named = around.map.get(name).or(around.map.get(PROXY)).copied();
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
        from.warn(HTTP_PROXY_ADDR, &format!("the listener {name} has no TLS, so passwords reach it unencrypted"));
    }
    let is_allowed =
        from.list(UNSECURED_PORTS, ',').any(|it| [name, PROXY].iter().any(|own| it.eq_ignore_ascii_case(own)));
    let is_closed =
        around.is_secured && around.config.mode == Mode::Production && !security.authenticates() && !is_allowed;
    if is_closed {
        let reason = format!("the listener {name} stays closed, because it has no login; give it one, or list it here");
        from.warn(UNSECURED_PORTS, &reason);
    }
    HttpListener { name: name.clone(), address: address.clone(), security, is_closed }
}
