//! Converts the parts of a member that both group protocols store.

use std::sync::Arc;

use bytes::Bytes;

use crate::leader::request::Client;
use crate::state::groups::{ClassicMember, GroupMember, Opaque};

pub(super) fn stored_protocols(protocols: &[(Arc<str>, Bytes)]) -> Vec<(Arc<str>, Opaque)> {
    protocols.iter().map(|(name, metadata)| (Arc::clone(name), Opaque(metadata.clone()))).collect()
}

pub(super) fn loaded_protocols(member: &ClassicMember) -> Vec<(Arc<str>, Bytes)> {
    member.protocols.iter().map(|(name, metadata)| (Arc::clone(name), metadata.0.clone())).collect()
}

/// Returns the client of a stored member.
pub(super) fn stored_client(stored: &GroupMember) -> Client {
    let GroupMember { principal, client_id, host, .. } = stored;
    Client { principal: principal.clone(), client_id: client_id.clone(), host: host.clone() }
}
