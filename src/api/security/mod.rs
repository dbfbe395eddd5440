//! The APIs that log a client in, and those that manage users, ACLs and quotas (`docs/security.md`).

pub mod acls;
pub(crate) mod quotas;
pub(super) mod sasl;
pub(super) mod users;

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use metrics::describe_counter;

pub(crate) use super::connection::{guard::Guard, login};
use super::reply::{answered, wire};
use super::resources::faults::{Fault, fault};
use super::rules::access;
use super::{Call, Close, Encoded, Reply, errors};
use crate::api::context::refused;
use crate::leader::request::{Request, Response};
use crate::state::security::{Security, SecurityChange};
use crate::types::Refusal;

/// The most bytes of one change. It is half of the largest entry.
const CHANGE_BYTES_MAX: usize = 8 << 20;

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
        let fits = |change: &SecurityChange| postcard::to_vec(change).is_ok_and(|all| all.len() <= CHANGE_BYTES_MAX);
        match (self.leadership_refusal(), change) {
            (Some(refusal), _) => Call::answer_of(refused(refusal), respond),
            (None, None) => answered(respond(Response::Done).ok_or(Close::Internal)),
            (None, Some(change)) if !fits(&change) => Call::answer_of(refused(Refusal::MessageTooLarge), respond),
            (None, Some(change)) => {
                let (principal, host) = (&*self.caller.principal, &*self.caller.host);
                tracing::info!(?api, principal, host, "a client changes users, ACLs or quotas");
                self.answer(Request::Security(change), respond)
            }
        }
    }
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
