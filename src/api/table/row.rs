//! One row of the table of APIs, and its columns.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use self::When::Never;
use crate::api::catalog::{CATALOG, Spec};
use crate::api::rules::Rule;
use crate::api::schema::Schema;
use crate::api::{Api, Call, Caller, Close, Frame, Handler, Malformed, Reply};
use crate::leader::request::habits::GIVES_UP_AFTER_A_CLOSE;

/// One row of [`APIS`](super::APIS).
pub struct ApiRow {
    /// Kafka's API key.
    pub key: ApiKey,
    /// Kafka's name for it.
    pub name: &'static str,
    /// Lowest version advertised and served.
    pub min: i16,
    /// Highest version advertised and served.
    pub max: i16,
    /// Lowest version that the handler decodes. An older request is first rewritten to it.
    pub served_from: i16,
    /// The request's schema, which is checked before decoding.
    pub shape: &'static Schema,
    /// Whether the request may append to the log, and so must wait until the sequencer admits more writes.
    pub admission: bool,
    /// The function that serves it.
    pub handler: Handler,
    /// Checks the ACLs, and calls the handler.
    rule: Rule,
    /// When a follower forwards the request, because clients send it to any node and only the leader can answer it.
    pub(in crate::api) needs_leader: When,
    /// When a node forwards the request until it has caught up, because its own answer would be outdated.
    pub(in crate::api) needs_current_state: When,
    /// When a node in proxy mode answers the request itself.
    pub(in crate::api) answered_by_proxy: fn(&Frame) -> bool,
    /// Whether the response names nodes, so that a proxy must rewrite it.
    pub(in crate::api) names_nodes: bool,
}

impl ApiRow {
    /// Serves a request, as far as its client is allowed to.
    pub(in crate::api) fn serve(&self, call: Call<'_>) -> Result<Reply, Malformed> {
        let refers = call.api.cluster.refers;
        if let Some(reason) = self.close_instead(call.api, call.caller).filter(|_| !refers) {
            return Ok(Reply::close(reason));
        }
        // A referral names no coordinator, but only a node to ask.
        match call.access(self.key).filter(|_| !(refers && self.key == ApiKey::FindCoordinator)) {
            None => (self.handler)(call),
            Some(access) => (self.rule)(call, self.handler, access),
        }
    }

    /// Returns why this node cannot serve the request at all.
    pub(in crate::api) fn close_instead(&self, api: &Api, caller: &Caller) -> Option<Close> {
        // A removed node learns of no leader, and librdkafka asks no other node while this one answers.
        if api.log.is_removed() {
            return Some(Close::Removed);
        }
        // The ACLs may have changed. The client connects again, to this node or another.
        let waits_itself = self.key == ApiKey::SaslHandshake && caller.has(GIVES_UP_AFTER_A_CLOSE);
        let needs_acls = self.key != ApiKey::ApiVersions && !waits_itself;
        let may_be_outdated = needs_acls && !api.log.is_current() && !api.has_fixed_rights(caller);
        may_be_outdated.then_some(Close::CatchingUp)
    }

    /// Returns whether the response may wait as long as the client allows, for records or for a group's members.
    pub fn waits_on_purpose(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }

    /// Returns whether the request must not be finished for a client that has gone, because it would lock records.
    pub(crate) fn ends_with_client(&self) -> bool {
        self.key == ApiKey::ShareFetch
    }

    /// Returns whether its responses carry records.
    pub(crate) fn is_fetch(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::ShareFetch)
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
pub(in crate::api) enum When {
    Never,
    Always,
    /// Those for which the function holds. It gets the version and a body that has passed the schema check.
    If(fn(&Api, &Caller, i16, Bytes) -> bool),
}

impl When {
    /// Returns whether the column applies.
    pub(in crate::api) fn holds(self, api: &Api, caller: &Caller, version: i16, body: &Bytes) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::If(test) => test(api, caller, version, body.clone()),
        }
    }
}

/// Starts the row of an API. The table does not compile if the catalog lacks that API.
pub(super) const fn row(key: ApiKey, handler: Handler, rule: Rule) -> ApiRow {
    let mut at = 0;
    while CATALOG[at].key as i16 != key as i16 {
        at += 1;
    }
    let Spec { name, min, max, schema: shape, .. } = CATALOG[at];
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
        needs_leader: Never,
        needs_current_state: Never,
        answered_by_proxy: |_| false,
        names_nodes: false,
    }
}
