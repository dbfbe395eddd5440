//! Decides who may use each port besides Kafka's (`docs/reference/security.md`, "The admin port").
//!
//! No port may be an easier way in than the Kafka listeners, unless the operator has named it. [`Ports::decide`] is the
//! table for that. `admin`, `http` and `server` only describe a caller, and carry out the verdict. `hosts.rs` has the
//! rule for the header `Host`, and `start.rs` what is refused or reported before any port opens.

mod hosts;
mod start;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use super::{ADMIN, ClientAuth, ListenerSettings, RPC, Security, TlsSettings};
use crate::config::Config;
pub(crate) use hosts::Hosts;
pub(super) use start::{check, keeps_closed, unsecured};

pub(crate) const SUPERUSERS_ONLY: &str = "this needs the name and the password of a superuser";
const STRANGER: &str = "the Kafka listeners restrict clients from other machines, so here they need the name and the \
    password of a superuser. List one in super.users, and create it with RP_BOOTSTRAP_USER or over the node's loopback \
    address. katomic.unsecured.ports=admin opens this port to everyone";
const NEEDS_LOGIN: &str = "this listener needs a login";
const FOREIGN_HOST: &str = "without a login, use an IP address or one of the node's own names, or add this host name \
    to katomic.page.hosts";
const ALONE: &str = "this secured node is the only member, so its default peer port is closed. To add nodes, restart \
    it with --rpc-addr, and protect that port with katomic.rpc.tls=require";

/// What a caller asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// Metrics, readiness or liveness, at any HTTP port.
    Probe,
    Admin(Route),
    /// Atomic writes, the proxy or the registry. An exempt listener needs no login when they are turned on at run time.
    Http {
        has_login: bool,
        is_exempt: bool,
    },
    Peer,
}

/// The kinds of routes at the admin port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Those of the status page that show only what their user may read.
    Records,
    /// The rest of the status page, with all names and offsets.
    Page,
    Users,
    Other,
}

/// Where a connection comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Place {
    Loopback,
    /// From the address that it connects to, and so from this machine.
    OwnAddress,
    /// From a proxy on this machine, which says that it speaks for another client.
    Proxied,
    #[default]
    Elsewhere,
}

impl Place {
    pub fn of<'a>(client: IpAddr, local: Option<IpAddr>, mut headers: impl Iterator<Item = &'a str>) -> Self {
        let is_loopback = client.to_canonical().is_loopback();
        if !is_loopback && local != Some(client) {
            Self::Elsewhere
        } else if headers.any(|name| ["forwarded", "x-real-ip"].contains(&name) || name.starts_with("x-forwarded-")) {
            Self::Proxied
        } else if is_loopback {
            Self::Loopback
        } else {
            Self::OwnAddress
        }
    }
}

/// A caller, before any password is checked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Caller {
    pub place: Place,
    /// The port has verified its certificate.
    pub has_certificate: bool,
    /// It names a host that [`Hosts`] does not admit.
    pub has_foreign_host: bool,
}

/// What can change while a node runs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Now {
    /// SASL was turned on for the cluster at run time.
    pub are_logins_on: bool,
    pub needs_admin_login: bool,
    pub enforces_acls: bool,
    pub is_anonymous_superuser: bool,
    pub has_superuser_password: bool,
    pub is_only_member: bool,
}

/// Who gets in. Each text is the refusal of everyone else, with its remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Open,
    /// Open, if the node is sure that no superuser has a password.
    OpenForFirstUser,
    /// Users whom the Kafka listeners admit, and superusers.
    Users(&'static str),
    Superusers(&'static str),
    /// Nobody who is anonymous.
    Forbidden(&'static str),
    Closed(&'static str),
}

/// What matters of a Kafka listener.
#[derive(Clone, Copy, Debug)]
struct Listener {
    is_on_loopback: bool,
    has_sasl: bool,
    needs_certificate: bool,
    /// It needs no SASL when that is turned on at run time.
    is_exempt: bool,
    /// It asks for the same certificates as the admin port.
    shares_authority: bool,
}

impl Listener {
    fn of(is_on_loopback: bool, own: &ListenerSettings, of_admin: Option<&TlsSettings>) -> Self {
        let asking = own.tls.as_ref().filter(|tls| tls.client_auth != ClientAuth::None);
        Self {
            is_on_loopback,
            has_sasl: own.sasl.is_some(),
            needs_certificate: asking.is_some_and(TlsSettings::needs_certificate),
            is_exempt: own.is_exempt,
            shares_authority: asking.zip(of_admin).is_some_and(|(own, other)| own.truststore == other.truststore),
        }
    }

    /// Returns whether a caller of the admin port could use this listener without a password.
    fn admits(&self, caller: Caller, now: Now) -> bool {
        // A proxy on this machine could pass connections to loopback too.
        (!self.is_on_loopback || caller.place == Place::Proxied)
            && !self.has_sasl
            && (self.is_exempt || !now.are_logins_on)
            && (!self.needs_certificate || (caller.has_certificate && self.shares_authority))
    }
}

/// What a node's own settings say of its ports.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ports {
    pub hosts: Hosts,
    kafka: Vec<Listener>,
    /// The operator has opened the admin port to other machines by name.
    is_admin_unsecured: bool,
    /// The admin port needs a certificate because the Kafka listeners do, so every client has one.
    takes_clients: bool,
    /// It needs one from an authority of its own.
    has_own_authority: bool,
    are_users_open: bool,
    is_redpanda_setup: bool,
    /// Only a default opens the peer port, and it has no TLS.
    is_peer_port_unasked: bool,
    /// The node was started with TLS, logins or ACLs.
    is_secured: bool,
}

impl Ports {
    pub fn of(config: &Config, security: &Security) -> Self {
        let (given, of_admin) = (&config.settings.security, security.admin_tls.as_ref());
        let kafka = config.listeners.iter().zip(&security.listeners);
        let kafka: Vec<_> = kafka.map(|(it, own)| Listener::of(it.address.is_loopback(), own, of_admin)).collect();
        let is_named = |port: &str| security.unsecured.contains(port);
        let says_open = given.has("katomic.admin.require.auth") && !security.admin_requires_auth;
        Self {
            hosts: Hosts::of(config, &security.http),
            is_admin_unsecured: is_named(ADMIN) || (config.is_redpanda_setup && says_open),
            takes_clients: security.admin_takes_clients,
            has_own_authority: of_admin.is_some_and(TlsSettings::needs_certificate)
                && !security.admin_takes_clients
                && !kafka.iter().any(|it| it.shares_authority),
            are_users_open: security.are_users_open,
            is_redpanda_setup: config.is_redpanda_setup,
            is_peer_port_unasked: config.is_rpc_addr_default
                && config.seeds.is_empty()
                && security.peers.is_none()
                && !is_named(RPC),
            is_secured: security.protects(),
            kafka,
        }
    }

    /// Takes the addresses that the Kafka listeners have got. A host name may have led to loopback.
    pub fn bound_to(mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        for (listener, address) in self.kafka.iter_mut().zip(addresses) {
            listener.is_on_loopback = address.to_canonical().is_loopback();
        }
        self
    }

    /// Returns whether [`Port::Peer`] can ever be closed.
    pub fn may_close_peer_port(&self) -> bool {
        self.is_peer_port_unasked
    }

    /// The table. The first row that fits decides.
    pub fn decide(&self, port: Port, caller: Caller, now: Now) -> Verdict {
        let is_secured = self.is_secured || now.are_logins_on || now.needs_admin_login || now.enforces_acls;
        let verdict = match port {
            Port::Probe => return Verdict::Open,
            Port::Peer if self.is_peer_port_unasked && is_secured && now.is_only_member => Verdict::Closed(ALONE),
            Port::Peer => Verdict::Open,
            Port::Http { has_login, is_exempt } if has_login || (now.are_logins_on && !is_exempt) => {
                Verdict::Users(NEEDS_LOGIN)
            }
            Port::Http { .. } => Verdict::Open,
            Port::Admin(_) if now.needs_admin_login || (self.takes_clients && now.enforces_acls) => {
                Verdict::Superusers(SUPERUSERS_ONLY)
            }
            Port::Admin(Route::Users) if now.has_superuser_password && !self.are_users_open => {
                Verdict::Superusers(SUPERUSERS_ONLY)
            }
            Port::Admin(_) if self.is_trusted(caller, now) => Verdict::Open,
            Port::Admin(_) if self.awaits_first_user(now) => Verdict::OpenForFirstUser,
            Port::Admin(Route::Records) if caller.has_certificate && now.enforces_acls => Verdict::Open,
            Port::Admin(Route::Records) => Verdict::Users(STRANGER),
            Port::Admin(Route::Page) if !now.enforces_acls => Verdict::Users(STRANGER),
            Port::Admin(_) => Verdict::Superusers(STRANGER),
        };
        // By DNS rebinding, any web page could reach an open port as its own origin.
        let is_open = matches!(verdict, Verdict::Open | Verdict::OpenForFirstUser);
        if is_open && caller.has_foreign_host && !caller.has_certificate {
            Verdict::Forbidden(FOREIGN_HOST)
        } else {
            verdict
        }
    }

    /// Returns whether a caller may administer the cluster without a password.
    fn is_trusted(&self, caller: Caller, now: Now) -> bool {
        let gives_all = |it: &Listener| !now.enforces_acls || (now.is_anonymous_superuser && !it.needs_certificate);
        caller.place == Place::Loopback
            // The hooks of Redpanda's chart call their pod by its name, without a login.
            || (caller.place == Place::OwnAddress && self.is_redpanda_setup)
            || self.is_admin_unsecured
            || (caller.has_certificate && self.has_own_authority)
            || self.kafka.iter().any(|it| it.admits(caller, now) && gives_all(it))
    }

    /// Redpanda's init jobs create the first superuser from another container. Where every client logs in by its
    /// certificate alone, none will come.
    fn awaits_first_user(&self, now: Now) -> bool {
        let may_take_passwords = self.kafka.iter().any(|it| it.has_sasl || !it.needs_certificate);
        self.is_redpanda_setup && may_take_passwords && !now.has_superuser_password
    }
}
