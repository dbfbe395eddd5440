//! The sender of a request. `habits` tells how it behaves.

use std::sync::Arc;

use super::software::Software;
use crate::types::ConnectionId;

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The connection. Connections are numbered in accept order.
    pub connection: ConnectionId,
    /// Its software.
    pub software: Software,
    /// `client_id` of the request header, empty if null.
    pub client_id: Arc<str>,
    /// The principal, in Kafka's notation.
    pub principal: Arc<str>,
    /// The peer's address, as Kafka shows it: `/127.0.0.1`.
    pub host: Arc<str>,
}

impl Caller {
    /// Returns the caller of a request that this node makes itself.
    pub fn this_node() -> Self {
        let empty: Arc<str> = "".into();
        Self {
            connection: ConnectionId(0),
            software: Software::default(),
            client_id: empty.clone(),
            principal: empty.clone(),
            host: empty,
        }
    }
}

/// Identifies a client across its connections, as far as a broker can.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    /// See [`Caller::principal`].
    pub principal: Arc<str>,
    /// See [`Caller::client_id`].
    pub client_id: Arc<str>,
    /// See [`Caller::host`].
    pub host: Arc<str>,
}

impl Client {
    /// Returns the client that sent a request.
    pub fn of(caller: &Caller) -> Self {
        Self { principal: caller.principal.clone(), client_id: caller.client_id.clone(), host: caller.host.clone() }
    }

    /// Returns whether this client sent the request.
    pub fn is(&self, caller: &Caller) -> bool {
        self.client_id == caller.client_id && self.principal == caller.principal && self.host == caller.host
    }

    /// Returns its principal and client id.
    pub(in crate::leader) fn key(&self) -> ClientKey {
        (Arc::clone(&self.principal), Arc::clone(&self.client_id))
    }
}

/// Principal and `client.id`.
pub(in crate::leader) type ClientKey = (Arc<str>, Arc<str>);
