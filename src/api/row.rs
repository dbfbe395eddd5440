//! One row of the table of APIs, and its columns.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use self::When::Never;
use super::context::{Call, Malformed, Reply};
use super::schema::Schema;
use super::security::rules::Rule;
use super::{Api, Frame};

/// The synchronous half of a handler. Anything that waits goes into [`Reply::Later`].
pub type Handler = fn(Call<'_>) -> Result<Reply, Malformed>;

/// One row of [`APIS`](super::table::APIS).
pub struct ApiRow {
    /// Kafka's API key.
    pub key: ApiKey,
    /// Kafka's name for it.
    pub name: &'static str,
    /// Lowest version advertised.
    pub min: i16,
    /// Highest version advertised and served.
    pub max: i16,
    /// Lowest version served; differs from `min` only for Produce (KAFKA-18659).
    pub served_from: i16,
    /// The request's schema, which is checked before decoding.
    pub shape: &'static Schema,
    /// Whether the request may append to the log, and so must wait until the sequencer admits more writes.
    pub admission: bool,
    /// The function that serves it.
    pub handler: Handler,
    /// Checks the ACLs, and calls the handler.
    rule: Rule,
    /// Which errors report a wrong node or a transient failure.
    pub(super) role: Role,
    /// When a follower forwards the request, because clients send it to any node and only the leader can answer it.
    pub(super) needs_leader: When,
    /// When a node forwards the request until it has caught up, because its own answer would be outdated.
    pub(super) needs_current_state: When,
    /// When a node in proxy mode answers the request itself.
    pub(super) answered_by_proxy: fn(&Frame) -> bool,
    /// Whether the response names nodes, so that a proxy must rewrite it.
    pub(super) names_nodes: bool,
}

impl ApiRow {
    /// Serves a request, as far as its client is allowed to.
    pub(super) fn serve(&self, call: Call<'_>) -> Result<Reply, Malformed> {
        // The ACLs may have changed. The client connects again, to this node or another.
        if self.key != ApiKey::ApiVersions && !call.api.log.is_current() && !call.api.has_fixed_rights(call.caller) {
            return Ok(super::context::answered(None));
        }
        match call.access(self.key) {
            None => (self.handler)(call),
            Some(access) => (self.rule)(call, self.handler, access),
        }
    }

    /// Returns whether the response may wait as long as the client allows, for records or for a group's members.
    pub fn waits_on_purpose(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }

    pub(super) const fn served_from(mut self, version: i16) -> Self {
        self.served_from = version;
        self
    }

    /// Marks the API as one that may append to the log.
    pub(super) const fn writes(mut self) -> Self {
        self.admission = true;
        self
    }

    pub(super) const fn role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    pub(super) const fn needs_leader(mut self, when: When) -> Self {
        self.needs_leader = when;
        self
    }

    pub(super) const fn needs_current_state(mut self, when: When) -> Self {
        self.needs_current_state = when;
        self
    }

    pub(super) const fn answered_by_proxy(mut self, when: fn(&Frame) -> bool) -> Self {
        self.answered_by_proxy = when;
        self
    }

    pub(super) const fn names_nodes(mut self) -> Self {
        self.names_nodes = true;
        self
    }
}

/// The requests of an API that a column of the table applies to.
#[derive(Clone, Copy)]
pub(super) enum When {
    Never,
    Always,
    /// Those for which the function holds. It gets the version and a body that has passed the schema check.
    If(fn(&Api, i16, Bytes) -> bool),
}

impl When {
    /// Returns whether the column applies.
    pub(super) fn holds(self, api: &Api, version: i16, body: &Bytes) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::If(test) => test(api, version, body.clone()),
        }
    }
}

pub(super) const fn row(
    key: ApiKey,
    name: &'static str,
    (min, max): (i16, i16),
    shape: &'static Schema,
    handler: Handler,
    rule: Rule,
) -> ApiRow {
    ApiRow {
        key,
        name,
        min,
        max,
        served_from: min,
        shape,
        admission: false,
        handler,
        rule,
        role: Role::Coordinator,
        needs_leader: Never,
        needs_current_state: Never,
        answered_by_proxy: |_| false,
        names_nodes: false,
    }
}

/// The Kafka role that serves an API. It decides which code reports a wrong node or a transient failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A partition's leader.
    Leader,
    /// A group's or a transaction's coordinator.
    Coordinator,
    /// The controller.
    Controller,
}
