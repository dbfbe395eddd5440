//! Logins, authorization and quotas (`docs/security.md`), and the APIs that manage users, ACLs and quotas.
//!
//! [`Api::call`](super::Api::call) passes a request through `login`, then `throttle`, and then forwards it if it needs
//! the leader. The node that runs the handler first applies the API's rule (`rules`), which asks `access`.

pub(super) mod access;
pub(super) mod acls;
pub(crate) mod login;
pub(super) mod quotas;
pub(super) mod rules;
pub(super) mod throttle;
pub(super) mod users;

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use metrics::describe_counter;
use parking_lot::RwLock;

use super::context::answered;
use super::topics::faults::{Fault, fault};
use super::{Api, Call, Encoded, Reply, errors};
use crate::leader::request::{Request, Response};
use crate::state::configs::Configs;
use crate::state::security::rules::Rules;
use crate::state::security::{Security, SecurityChange};
use crate::types::Refusal;

/// The most bytes of one change. It is half of the largest entry.
const CHANGE_BYTES_MAX: usize = 8 << 20;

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
    pub(super) fn rules(&self) -> Arc<Rules> {
        self.log.read(|machine| {
            let (guard, configs) = (&self.guard, machine.configs());
            let known = guard.derived.read().as_ref().filter(|(of, _)| of.is_same(configs)).map(|it| it.1.clone());
            known.unwrap_or_else(|| {
                guard.derived.write().insert((configs.clone(), guard.own.under(configs).into())).1.clone()
            })
        })
    }

    /// Returns whether no ACL can limit this client.
    pub(super) fn has_fixed_rights(&self, caller: &super::Caller) -> bool {
        !self.rules().enforces_acls() || self.guard.own.is_superuser(&caller.principal)
    }

    /// Returns whether logins were turned on after this connection was accepted without one.
    pub(super) fn lacks_login(&self, rules: &Rules) -> bool {
        rules.needs_login && self.login.is_none() && self.standby.is_some()
    }
}

impl Call<'_> {
    /// Returns the users, ACLs and quotas as this node has applied them.
    fn security(&self) -> Arc<Security> {
        self.api.security()
    }

    /// Proposes a change, unless there is none. `respond` gets the error that applies to all of it.
    fn change_security(
        &self,
        api: ApiKey,
        change: Option<SecurityChange>,
        respond: impl FnOnce(Option<Fault>) -> Encoded + Send + 'static,
    ) -> Reply {
        let (version, caller) = (self.version, Arc::clone(self.caller));
        let respond = move |response| match response {
            Response::Done => Some(respond(None)),
            Response::Refused(Refusal::PolicyViolation) => {
                Some(respond(Some(fault(api, E::PolicyViolation, crate::log::SECURITY_NEEDS_UPGRADE))))
            }
            Response::Refused(Refusal::MessageTooLarge) => {
                Some(respond(Some(fault(api, E::PolicyViolation, "Too many changes at once: split the request."))))
            }
            Response::Refused(refusal) => Some(respond(Some(Fault {
                code: errors::code(refusal, api, version, &caller),
                message: refusal.to_string(),
            }))),
            _ => None,
        };
        let fits = |change: &SecurityChange| postcard::to_stdvec(change).is_ok_and(|all| all.len() <= CHANGE_BYTES_MAX);
        match (self.elsewhere(), change) {
            (Some(refusal), _) => answered(respond(Response::Refused(refusal))),
            (None, None) => answered(respond(Response::Done)),
            (None, Some(change)) if !fits(&change) => answered(respond(Response::Refused(Refusal::MessageTooLarge))),
            (None, Some(change)) => {
                let (principal, host) = (&*self.caller.principal, &*self.caller.host);
                tracing::info!(?api, principal, host, "a client changes users, ACLs or quotas");
                self.answer(Request::Security(change), respond)
            }
        }
    }
}

fn wire(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the error code and the message of one item: its own error, or else that of the whole change.
fn outcome(own: Option<&Fault>, shared: Option<&Fault>) -> (i16, Option<StrBytes>) {
    own.or(shared).map_or((0, None), |fault| (fault.code, Some(wire(&fault.message))))
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    access::describe_metrics();
    describe_counter!("katomic_quota_throttled_total", "Responses with a throttle time, by quota");
}
