//! The Kafka APIs: decodes each request, calls its handler and encodes the response.
//!
//! [`APIS`] lists every API that is served, with its versions. The ApiVersions response and the per-API metrics derive
//! from it. An API that is not listed is not advertised, and a version outside its range is refused.
//!
//! A handler has two halves. [`Api::call`] runs the synchronous half, which decodes the request and submits it to the
//! leader. It runs in the order in which a connection's requests arrive, so the leader decides them in that order. The
//! second half is a future, and `net` sends the responses in request order.

pub mod acls;
pub mod cluster;
pub mod configs;
pub mod context;
pub mod errors;
pub mod fetch;
pub mod forward;
pub mod groups;
pub mod metrics;
pub mod produce;
mod row;
pub mod schema;
pub(crate) mod security;
pub mod spans;
mod table;
pub mod topics;
pub mod transactions;

// The paths of earlier releases.
#[doc(hidden)]
pub use self::{
    cluster::api_versions as handshake, cluster::log_dirs, cluster::metadata, cluster::quorum, cluster::view,
    cluster::voters, configs::alter as alter_configs, configs::list as config_resources, forward::proxy,
    forward::upstream, groups::classic as group_membership, groups::consumer as consumer_group,
    groups::offsets as group_offsets, schema as shape, schema::requests as shapes, spans as traced,
    topics::create_partitions as partitions, topics::delete_records, topics::describe as describe_topics,
    topics::list_offsets, topics::reassignments, transactions::describe as inspect,
};

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::decode_request_header_from_buffer;
use parking_lot::RwLock;
pub use table::APIS;

#[cfg(test)]
pub use context::whole;
pub use context::{Call, Encoded, FileRange, Malformed, ReadPiece, Reply, TopicRef, encode};

pub use crate::leader::request::Caller;
use crate::log::Log;
use crate::read::Reader;
use crate::state::configs::Configs;
use crate::state::security::Security;
use crate::traces::RequestTrace;
use cluster::view::Cluster;
use fetch::backlog::Backlog;
use fetch::lockstep::Lockstep;
use forward::proxy::Link;
use forward::upstream::RELAYED_TAG;
use produce::gaps::Gaps;
pub use row::{ApiRow, Handler};
use security::Guard;
use security::login::{Authenticator, Login};
use security::throttle::Throttle;
use topics::folders::Folders;

/// Everything a handler may use.
#[derive(Clone)]
pub struct Api {
    /// The replicated log: writes go through it, state is read from it.
    pub log: Log,
    /// Reads the partition logs.
    pub reader: Reader,
    /// The settings of the handlers.
    pub settings: Arc<ApiSettings>,
    /// The leader and the members, as clients see them.
    pub cluster: Cluster,
    /// This connection's proxy state.
    pub link: Link,
    /// This connection's batches that were refused with a transient error.
    gaps: Gaps,
    /// Whether this connection's consumer has a backlog.
    backlog: Backlog,
    /// Holds this connection's fetches until its client's commit is answered.
    lockstep: Lockstep,
    /// Which topics and partitions the file system can hold.
    folders: Folders,
    /// False with `katomic.produce.validation=uncompressed`.
    validates_compressed: bool,
    guard: Arc<Guard>,
    /// This connection's login, on a SASL listener.
    login: Option<Login>,
    /// Takes the logins of a listener without SASL, while they are turned on for the cluster.
    standby: Option<Arc<Authenticator>>,
    throttle: Throttle,
    /// The connection comes from the peer port. The other node has authenticated and throttled its client.
    is_from_peer: bool,
}

/// The settings of the `api` module.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// `cluster.id` as clients see it.
    pub cluster_id: String,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `num.partitions`: the partition count of a topic that is created without one.
    pub default_partitions: i32,
    /// The broker settings in effect, by Kafka's name, for DescribeConfigs. A reload changes some.
    pub running: Arc<RwLock<BTreeMap<String, String>>>,
    /// The finalized level of `transaction.version`: 2, or 0 if only the protocol before KIP-890 is served.
    pub transaction_version: i16,
    /// Whether `replica.selector.class` is rack-aware, so that consumers read from a follower in their rack (KIP-392).
    pub rack_aware_reads: bool,
    /// `katomic.proxy`: this node relays requests to the leader, and appears to clients as the only broker.
    pub proxy: bool,
    /// `katomic.fetch.lockstep`: holds the fetch of a client that reads no response until its commit returns.
    pub fetch_lockstep: bool,
    /// `message.max.bytes`, for topics that do not set `max.message.bytes`.
    pub message_max_bytes: u32,
}

impl ApiSettings {
    /// Returns `auto.create.topics.enable`: the cluster's value, else this node's.
    pub(crate) fn creates_topics(&self, cluster: &Configs) -> bool {
        cluster.parsed("auto.create.topics.enable").unwrap_or(self.auto_create_topics)
    }

    /// Returns `num.partitions` in the same way.
    pub(crate) fn partitions(&self, cluster: &Configs) -> i32 {
        cluster.parsed("num.partitions").unwrap_or(self.default_partitions)
    }

    /// Returns why the settings forbid deleting a topic, if they do.
    pub(crate) fn forbids_deleting(&self, cluster: &Configs, topic: &str) -> Option<&'static str> {
        let running = self.running.read();
        let value = |name: &str| cluster.get(name).or(running.get(name).map(String::as_str)).unwrap_or_default();
        if value("delete.topic.enable") == "false" {
            return Some("Topic deletion is disabled (delete.topic.enable).");
        }
        let mut protected = value("katomic.delete.topic.protected").split(',');
        let is_protected = protected.any(|name| name.trim_matches([' ', '[', ']', '"', '\'']) == topic);
        is_protected.then_some("The topic is listed in katomic.delete.topic.protected.")
    }
}

/// Why a frame cannot be served. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// Shorter than key, version and correlation id.
    #[error("a frame of {0} bytes is too short for a request")]
    Short(usize),
    /// The API is not in [`APIS`].
    #[error("API key {0} is not served")]
    UnknownApi(i16),
    /// The version is outside the range in [`APIS`].
    #[error("{api} version {version} is not served")]
    UnsupportedVersion {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
    },
    /// The request header cannot be decoded.
    #[error("malformed header of {api} v{version}: {reason}")]
    Header {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
        /// What is wrong.
        reason: String,
    },
    /// The body cannot be decoded.
    #[error(transparent)]
    Body(#[from] Malformed),
    /// The client has not logged in, or its login is over.
    #[error("{0}")]
    Login(&'static str),
}

/// A request frame whose API and version are served.
#[derive(Clone, Debug)]
pub struct Frame {
    row: usize,
    version: i16,
    correlation_id: i32,
    bytes: Bytes,
    /// The request's trace, if requests are traced.
    trail: Option<Arc<RequestTrace>>,
}

/// A request that was passed to its handler.
pub struct Called {
    /// The API's index in [`APIS`], for metrics.
    pub row: usize,
    /// The request's correlation id, for the response header.
    pub correlation_id: i32,
    /// The version of the response header. Version 1 ends with an empty list of tagged fields.
    pub header_version: i16,
    /// The response.
    pub reply: Reply,
}

impl Frame {
    /// Reads a frame's API key, version and correlation id.
    ///
    /// # Errors
    /// If the frame is too short, or its API or version is not served. An unknown version of ApiVersions is accepted,
    /// because it is answered in version 0 (KIP-511).
    pub fn parse(bytes: Bytes) -> Result<Self, Fault> {
        let mut head = &bytes[..];
        if head.len() < 8 {
            return Err(Fault::Short(head.len()));
        }
        let (key, version, correlation_id) = (head.get_i16(), head.get_i16(), head.get_i32());
        let row = APIS.iter().position(|row| row.key as i16 == key).ok_or(Fault::UnknownApi(key))?;
        let ApiRow { name, max, .. } = APIS[row];
        let known = (0..=max).contains(&version) && (version >= APIS[row].min);
        if known || APIS[row].key == ApiKey::ApiVersions {
            Ok(Self { row, version, correlation_id, bytes, trail: None })
        } else {
            Err(Fault::UnsupportedVersion { api: name, version })
        }
    }

    /// Returns whether the request must wait until the sequencer admits more writes.
    pub fn waits_for_admission(&self) -> bool {
        APIS[self.row].admission
    }

    /// Returns the request's correlation id.
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Returns the request's trace, if requests are traced.
    pub fn trail(&self) -> Option<&Arc<RequestTrace>> {
        self.trail.as_ref()
    }

    /// Returns the body if it and the header pass the schema check. Only then is it safe to decode.
    fn body(&self) -> Option<Bytes> {
        let (row, mut body) = (&APIS[self.row], self.bytes.clone());
        decode_header(row, self.version, &mut body).ok()?;
        row.shape.check(self.version, &body).ok()?;
        Some(body)
    }

    /// Returns the header's client id, or the empty string if it is null or malformed.
    fn client_id(&self) -> &str {
        let read = || {
            let (length, rest) = self.bytes.get(8..)?.split_first_chunk()?;
            std::str::from_utf8(rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)?).ok()
        };
        read().unwrap_or_default()
    }

    /// Returns Kafka's name for the API.
    pub fn api(&self) -> &'static str {
        APIS[self.row].name
    }
}

impl Api {
    /// Creates the APIs over a log and its reader.
    pub fn new(log: Log, reader: Reader, settings: ApiSettings) -> Self {
        let cluster = Cluster::new(log.clone(), settings.proxy);
        Self {
            log,
            reader,
            settings: Arc::new(settings),
            cluster,
            link: Link::default(),
            gaps: Gaps::default(),
            backlog: Backlog::default(),
            lockstep: Lockstep::default(),
            folders: Folders::default(),
            validates_compressed: true,
            guard: Arc::default(),
            login: None,
            standby: None,
            throttle: Throttle::default(),
            is_from_peer: false,
        }
    }

    /// Sets the limits of this node's file system.
    pub(crate) fn with_folders(self, folders: Folders) -> Self {
        Self { folders, ..self }
    }

    /// Sets whether Produce validates the records of every compressed batch.
    pub(crate) fn validating_compressed(self, validates_compressed: bool) -> Self {
        Self { validates_compressed, ..self }
    }

    pub(crate) fn with_guard(self, guard: Guard) -> Self {
        Self { guard: Arc::new(guard), ..self }
    }

    /// Requires clients to log in, if there is an authenticator: always, or while the cluster asks for that.
    pub(crate) fn with_login(self, authenticator: Option<Arc<Authenticator>>, is_always: bool) -> Self {
        if is_always {
            Self { login: authenticator.map(Login::new), ..self }
        } else {
            Self { standby: authenticator, ..self }
        }
    }

    /// Returns a copy for the clients that other nodes relay over the peer port.
    pub(crate) fn for_peers(&self) -> Self {
        Self { is_from_peer: true, ..self.clone() }
    }

    /// Returns the users, ACLs and quotas as this node has applied them.
    fn security(&self) -> Arc<Security> {
        self.log.read(|machine| machine.security().clone())
    }

    /// Returns until when a quota forbids reading this connection.
    pub(crate) fn muted_until(&self) -> Option<std::time::Instant> {
        self.throttle.muted_until()
    }

    /// Returns whether responses may name other nodes. A client behind a proxy cannot reach them.
    pub fn names_leaders(&self) -> bool {
        !self.settings.proxy && !self.link.is_relayed()
    }

    /// Returns a copy for clients of the listener `name`. Responses carry the addresses advertised for that listener.
    pub fn on_listener(&self, name: &str) -> Self {
        Self { cluster: self.cluster.on_listener(name), ..self.clone() }
    }

    /// Returns a copy with fresh state for a new connection.
    pub fn for_connection(&self) -> Self {
        let lockstep = self.lockstep.for_connection();
        let standby = self.standby.as_ref().filter(|_| self.rules().needs_login);
        let authenticator = self.login.as_ref().map(|login| &login.authenticator).or(standby);
        let (link, login) = (Link::default(), authenticator.cloned().map(Login::new));
        if self.is_from_peer {
            link.set_relayed();
        }
        let (gaps, backlog, throttle) = (Gaps::default(), Backlog::default(), self.throttle.for_connection());
        Self { link, gaps, backlog, lockstep, login, throttle, ..self.clone() }
    }

    /// Runs the synchronous half of the request: decodes it and submits it to the leader.
    ///
    /// # Errors
    /// If the request cannot be decoded, or needs a login. The connection must then be closed.
    pub fn call(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        if self.lacks_login(&self.rules()) {
            return Err(Fault::Login(security::login::TURNED_ON));
        }
        let security = self.security();
        if let Some(login) = &self.login
            && let Some(principal) = login.admit(APIS[frame.row].key, &security).map_err(Fault::Login)?
            && principal != caller.principal
        {
            Arc::make_mut(caller).principal = principal;
        }
        if security.quotas.entities.is_empty() || self.is_from_peer {
            return self.route(caller, frame);
        }
        security::throttle::call(self, &security.quotas, caller, frame)
    }

    /// Passes an admitted request to the leader, or to its handler on this node.
    fn route(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        self.lockstep.another_request();
        if let Some(called) = forward::proxy::pass_on(self, caller, &frame) {
            return Ok(called);
        }
        let Frame { row: index, version, correlation_id, .. } = frame;
        let row = &APIS[index];
        let answer = |header_version, reply| Ok(Called { row: index, correlation_id, header_version, reply });
        if row.key == ApiKey::ApiVersions && !(row.min..=row.max).contains(&version) {
            return answer(0, cluster::api_versions::unsupported());
        }
        let mut body = frame.bytes.clone();
        let header = decode_header(row, version, &mut body)?;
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
        if version < row.served_from {
            return answer(0, produce::refuse_old_version(version, body)?);
        }
        let forwarded = forward::to_leader(self, caller, row, &frame, &body);
        let reply = match forwarded {
            Some(reply) => reply,
            None => row.serve(Call { api: self, caller, version, body, trail: frame.trail })?,
        };
        answer(row.key.response_header_version(version), reply)
    }
}

/// Checks the lengths in the request header, then decodes it and advances `frame` past it.
fn decode_header(row: &ApiRow, version: i16, frame: &mut Bytes) -> Result<RequestHeader, Fault> {
    let fault = |reason: String| Fault::Header { api: row.name, version, reason };
    schema::check_header(row.key.request_header_version(version), frame).map_err(|error| fault(error.to_string()))?;
    decode_request_header_from_buffer(frame).map_err(|error| fault(error.to_string().trim().to_owned()))
}

#[cfg(test)]
mod tests;
