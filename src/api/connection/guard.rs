//! The security settings in effect: the node's own, together with the cluster's.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::api::{Api, Caller};
use crate::log::Log;
use crate::state::configs::Configs;
use crate::state::security::rules::Rules;

/// What the handlers know of the node's security settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Guard {
    pub own: Rules,
    /// Those together with the cluster's, and the settings that they were derived from.
    pub derived: Arc<RwLock<Option<Derived>>>,
    /// Requests are forwarded over the peer port, together with their principal.
    pub relays_as_peer: bool,
    /// The prefix of the client ids of fused outbox workers, if that mode is on.
    pub fused_prefix: Option<String>,
}

type Derived = (Configs, Arc<Rules>);

impl Api {
    /// Returns who must log in, and who is a superuser, as this node has applied it.
    pub(crate) fn rules(&self) -> Arc<Rules> {
        self.log.read(|machine| {
            let (guard, configs) = (&self.guard, machine.configs());
            let known = guard.derived.read().as_ref().filter(|(of, _)| of.is_same(configs)).map(|it| it.1.clone());
            known.unwrap_or_else(|| {
                guard.derived.write().insert((configs.clone(), guard.own.under(configs).into())).1.clone()
            })
        })
    }

    /// Returns whether no ACL can limit this client.
    pub(in crate::api) fn has_fixed_rights(&self, caller: &Caller) -> bool {
        !self.rules().enforces_acls() || self.guard.own.is_superuser(&caller.principal)
    }

    /// Returns whether logins were turned on after this connection was accepted without one.
    pub(in crate::api) fn lacks_login(&self, rules: &Rules) -> bool {
        rules.needs_login && self.login.is_none() && self.standby.is_some()
    }

    /// Returns the log if requests are relayed over its peer port.
    pub(in crate::api) fn peer_route(&self) -> Option<&Log> {
        (self.guard.relays_as_peer || self.rules().is_on()).then_some(&self.log)
    }
}
