//! The sender of a request: its identity, and what the software name in its ApiVersions request says about it.

use std::sync::Arc;

use super::software::Library;
use crate::types::ConnectionId;

/// Ends the stored name of a librdkafka client before version 2.
const BEFORE_2: &str = "-before-2";

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The connection. Connections are numbered in accept order.
    pub connection: ConnectionId,
    /// `client_software_name` of ApiVersions v3+, empty if none was sent. A wrapper of librdkafka that does not
    /// say so in its name gets a suffix, and so do old librdkafka versions.
    pub software: Arc<str>,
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
            software: empty.clone(),
            client_id: empty.clone(),
            principal: empty.clone(),
            host: empty,
        }
    }

    /// Stores the software name of an ApiVersions request. What only the version tells is added to the name, because a
    /// follower passes only that on to the leader.
    pub(crate) fn set_software(&mut self, name: &str, version: &str) {
        let library = Library::of(name, version);
        let wrapped = if library == Library::of(name, "") { "" } else { "-librdkafka" };
        let age = if library == Library::Librdkafka && library.version(version) < [2, 0, 0] { BEFORE_2 } else { "" };
        self.software = format!("{name}{wrapped}{age}").into();
    }

    /// Returns the client's library.
    pub(crate) fn library(&self) -> Library {
        Library::of(&self.software, "")
    }

    /// Returns whether the client is librdkafka or one of its wrappers.
    pub(crate) fn is_librdkafka(&self) -> bool {
        self.library() == Library::Librdkafka
    }

    /// Returns whether the client is librdkafka from version 2 on, or one of its wrappers.
    pub(in crate::leader) fn is_librdkafka_2(&self) -> bool {
        self.is_librdkafka() && !self.software.ends_with(BEFORE_2)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_librdkafka_from_version_2_on_counts_as_librdkafka_2() {
        let cases = [
            ("apache-kafka-java", "2.8.2", false),
            ("librdkafka", "2.12.1", true),
            ("confluent-kafka-python", "2.16.1-rdkafka-2.16.1", true),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", true),
            ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0", true),
            ("karafka", "v2.0.0-rdkafka-ruby-v0.12.0-librdkafka-v1.9.0", false),
            ("librdkafka", "1.9.2", false),
            ("librdkafka", "unknown", false),
            // A follower that passes an old client's requests on.
            ("librdkafka-before-2", "2", false),
            ("sarama", "2.0.0", false),
        ];
        for (name, version, is_librdkafka_2) in cases {
            let mut caller = Caller::this_node();
            caller.set_software(name, version);
            assert_eq!(caller.is_librdkafka_2(), is_librdkafka_2, "{name} {version}");
        }
    }
}
