//! Takes a frame to its handler: checks the login, applies `quotas`, and forwards the request if it needs the leader.
//! `send_away` closes the connections that this node cannot serve.
//!
//! The node that runs the handler first applies the API's authorization rule.

mod quotas;
mod send_away;
pub(super) mod session;

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;

use super::catalog::CATALOG;
use super::connection::login::TURNED_ON;
use super::frame::decode_header;
use super::upstream::RELAYED_TAG;
use super::{APIS, Api, Call, Called, Caller, Fault, Frame, Malformed, cluster, forward, old_versions};
use crate::types::acl::REGISTRY_PRINCIPAL;

impl Frame {
    /// Returns whether the request must wait until the sequencer admits more writes.
    pub fn waits_for_admission(&self) -> bool {
        APIS[self.row].admission
    }
}

impl Api {
    /// Runs the synchronous half of the request: decodes it and submits it to the leader.
    ///
    /// # Errors
    /// If the request cannot be decoded, or needs a login. The connection must then be closed.
    pub fn call(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        if self.lacks_login(&self.rules()) {
            return Err(TURNED_ON);
        }
        let security = self.security();
        if let Some(login) = &self.login
            && let Some(principal) = login.admit(APIS[frame.row].key, &security)?
            && principal != caller.principal
        {
            Arc::make_mut(caller).principal = principal;
        }
        if security.quotas.entities.is_empty() || self.is_from_peer || *caller.principal == *REGISTRY_PRINCIPAL {
            return self.route(caller, frame);
        }
        quotas::call(self, &security.quotas, caller, frame)
    }

    /// Passes an admitted request to the leader, or to its handler on this node.
    fn route(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        if old_versions::is_old(&frame) {
            return old_versions::call(self, caller, frame, Self::route);
        }
        self.lockstep.another_request();
        let Frame { row: index, version, correlation_id, .. } = frame;
        let row = &APIS[index];
        let answer = |header_version, reply| Ok(Called { row: index, correlation_id, header_version, reply });
        if let Some(referring) = self.referring(caller, row) {
            return referring.route(caller, frame);
        }
        self.stuck_offsets.note_request(caller, row.key, correlation_id, std::time::Instant::now());
        if let Some(closed) = self.turn_away(caller, row) {
            return answer(0, closed);
        }
        if let Some(called) = forward::proxy::pass_on(self, caller, &frame) {
            return Ok(Called { reply: self.stuck_offsets.closing_late(row.key, called.reply), ..called });
        }
        if row.key == ApiKey::ApiVersions && !(row.min..=row.max).contains(&version) {
            return answer(0, cluster::api_versions::unsupported());
        }
        let mut body = frame.bytes.clone();
        let header = decode_header(&CATALOG[index], version, &mut body)?;
        let client_id = header.client_id.as_deref().unwrap_or_default();
        if *caller.client_id != *client_id {
            Arc::make_mut(caller).client_id = client_id.into();
        }
        if row.key == ApiKey::ApiVersions && header.unknown_tagged_fields.contains_key(&RELAYED_TAG) {
            self.link.set_relayed();
        }
        row.shape.check(version, &body).map_err(|fault| Malformed {
            api: row.name,
            version,
            reason: fault.to_string(),
        })?;
        let forwarded = forward::to_leader(self, caller, row, &frame, &body);
        let client = self.log.serving().is_none().then(|| (caller.host.clone(), caller.client_id.clone()));
        let serve = || row.serve(Call { api: self, caller, version, body, trail: frame.trail });
        let reply = match (forwarded, client) {
            (Some(reply), _) => reply,
            (None, None) => serve()?,
            (None, Some(client)) => self.watching_refusals(client, row.key, serve)?,
        };
        let reply = if row.key == ApiKey::ApiVersions { self.greet(caller, version, reply) } else { reply };
        answer(row.key.response_header_version(version), self.stuck_offsets.closing_late(row.key, reply))
    }
}
