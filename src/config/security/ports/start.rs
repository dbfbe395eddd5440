//! What a node refuses, keeps closed and reports before its ports open.

use std::collections::BTreeSet;

use super::super::given::Reader;
use super::super::http::{HttpListener, Named, PROXY, REGISTRY};
use super::super::{ADMIN, PeerTls, RPC, Security, TlsSettings};
use super::{Caller, Now, Port, Ports, Route, Verdict};
use crate::config::{Config, Mode};
use crate::types::acl::ANONYMOUS;
use crate::types::trees::CollectTree;

const UNSECURED_PORTS: &str = "katomic.unsecured.ports";

/// Returns the ports that the operator leaves open by name.
pub(in super::super) fn unsecured(from: Reader<'_>, of_http: &[Named]) -> BTreeSet<String> {
    let ports = [ADMIN, RPC, PROXY.name, REGISTRY.name].into_iter().chain(of_http.iter().map(|(_, name, _)| &**name));
    let ports: Vec<_> = ports.collect_tree::<BTreeSet<_>>().into_iter().map(|port| (port, port)).collect();
    let named = from.list(UNSECURED_PORTS, ',').filter_map(|word| from.choose(UNSECURED_PORTS, word, &ports));
    named.map(str::to_owned).collect_tree()
}

/// Returns whether an HTTP listener stays closed, because it would let strangers into a secured node in production.
pub(in super::super) fn keeps_closed(from: Reader<'_>, config: &Config, node: &Security, it: &HttpListener) -> bool {
    let is_named = [&it.name, it.service.name].iter().any(|name| node.unsecured.contains(*name));
    let is_closed = node.protects() && config.mode == Mode::Production && !it.security.authenticates() && !is_named;
    if is_closed {
        let reason =
            format!("the listener {} stays closed, because it has no login; give it one, or list it here", it.name);
        from.warn(UNSECURED_PORTS, &reason);
    }
    is_closed
}

/// Refuses ACLs in production while the peer port lets strangers bypass them.
pub(in super::super) fn check(from: Reader<'_>, config: &Config, node: &Security) {
    if config.mode == Mode::Production
        && node.at_start().enforces_acls
        && node.is_peer_port_open(config)
        && !node.unsecured.contains(RPC)
    {
        let at = &config.rpc_addr;
        let expected = format!(
            "a list with {RPC}, or else set katomic.rpc.tls=require: anyone who reaches {at} can get around the ACLs"
        );
        from.refuse(UNSECURED_PORTS, &expected);
    }
}

impl Security {
    /// Returns the circumstances of a new node that is alone.
    pub(super) fn at_start(&self) -> Now {
        Now {
            needs_admin_login: self.admin_requires_auth,
            enforces_acls: self.policy.as_ref().is_some_and(|policy| !policy.audit),
            is_anonymous_superuser: self.super_users.contains(ANONYMOUS),
            is_only_member: true,
            ..Now::default()
        }
    }

    /// Returns the verdict of such a node on a caller from another machine. It has a certificate if it must.
    pub fn verdict_at_start(&self, config: &Config, port: Port) -> Verdict {
        let has_certificate = self.admin_tls.as_ref().is_some_and(TlsSettings::needs_certificate);
        Ports::of(config, self).decide(port, Caller { has_certificate, ..Caller::default() }, self.at_start())
    }

    /// Returns whether strangers on other machines can act as nodes.
    fn is_peer_port_open(&self, config: &Config) -> bool {
        config.listens_for_peers
            && !config.rpc_addr.is_loopback()
            && !self.closes_peer_port
            && self.peers.as_ref().is_none_or(|peers| peers.step != PeerTls::Require)
            && self.verdict_at_start(config, Port::Peer) == Verdict::Open
    }

    /// Warns about the ports that need no login and listen beyond loopback, and about settings that may mislead.
    pub fn warn_of_open_ports(&self, config: &Config) {
        for (setting, reason) in &self.warnings {
            tracing::warn!(setting, reason, "check this security setting");
        }
        let of_http = self.http.iter().filter(|it| !it.is_closed).map(|it| (&it.address, &it.security));
        let listeners = config.listeners.iter().map(|it| &it.address).zip(&self.listeners).chain(of_http);
        let is_admin_open = match self.verdict_at_start(config, Port::Admin(Route::Other)) {
            _ if self.admin_tls.as_ref().is_some_and(TlsSettings::needs_certificate) => false,
            Verdict::OpenForFirstUser => self.super_users.is_empty(),
            verdict => verdict == Verdict::Open,
        };
        let others =
            [(&config.admin_addr, is_admin_open), (&config.rpc_addr, self.is_on() && self.is_peer_port_open(config))];
        let all = listeners.map(|(address, security)| (address, !security.authenticates())).chain(others);
        let open: Vec<String> =
            all.filter(|(address, is_open)| *is_open && !address.is_loopback()).map(|it| it.0.to_string()).collect();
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
