//! [`Api`]: the node's services, together with the state that one connection keeps between its requests.

pub(super) mod backlog;
pub(super) mod gaps;
pub(super) mod guard;
pub(super) mod link;
pub(super) mod lockstep;
pub(crate) mod login;
pub(super) mod reading;
pub(super) mod refusals;
pub(super) mod share_sessions;
pub(super) mod stuck_offsets;
pub(super) mod throttle;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::resources::folders::Folders;
use super::resources::mirrors::MirrorCheck;
use super::view::Cluster;
use super::{ApiSettings, Caller};
use crate::leader::request::habits::CONNECTS_FOR_EACH_REQUEST;
use crate::log::Log;
use crate::read::Reader;
use crate::state::security::Security;
use crate::types::ConnectionId;
use backlog::Backlog;
use gaps::Gaps;
use guard::Guard;
use link::Link;
use lockstep::Lockstep;
use login::{Authenticator, Login};
use reading::Reading;
use refusals::Refusals;
use share_sessions::ShareSessions;
use stuck_offsets::StuckOffsets;
use throttle::Throttle;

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
    pub(super) gaps: Gaps,
    /// Whether this connection's consumer has a backlog.
    pub(super) backlog: Backlog,
    /// Holds this connection's fetches until its client's commit is answered.
    pub(super) lockstep: Lockstep,
    /// How fast this connection's consumer reads, and from which node.
    pub(super) reading: Arc<Reading>,
    /// Whether this connection's producer hangs before it sends its offsets.
    pub(super) stuck_offsets: StuckOffsets,
    /// Whether this connection's client keeps taking this node for the leader.
    pub(super) refusals: Refusals,
    /// A weak reference to this shows whether the connection is still open.
    pub(super) alive: Arc<()>,
    /// The share sessions that this connection has opened.
    pub(super) share_sessions: ShareSessions,
    /// Which topics and partitions the file system can hold.
    pub(super) folders: Folders,
    /// False with `katomic.produce.validation=uncompressed`.
    pub(super) validates_compressed: bool,
    pub(super) guard: Arc<Guard>,
    /// This connection's login, on a SASL listener.
    pub(super) login: Option<Login>,
    /// Takes the logins of a listener without SASL, while they are turned on for the cluster.
    pub(super) standby: Option<Arc<Authenticator>>,
    pub(super) throttle: Throttle,
    /// The connection comes from the peer port. The other node has authenticated and throttled its client.
    pub(super) is_from_peer: bool,
    /// The client is inside this node. Its requests are relayed as in proxy mode.
    pub(super) is_session: bool,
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
            reading: Arc::default(),
            stuck_offsets: StuckOffsets::default(),
            refusals: Refusals::default(),
            alive: Arc::default(),
            share_sessions: ShareSessions::default(),
            folders: Folders::default(),
            validates_compressed: true,
            guard: Arc::default(),
            login: None,
            standby: None,
            throttle: Throttle::default(),
            is_from_peer: false,
            is_session: false,
        }
    }

    /// Numbers a connection, in the order in which all listeners accept them.
    pub(crate) fn next_connection_id() -> ConnectionId {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        ConnectionId(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// Sets the limits of this node's file system.
    pub(crate) fn with_folders(self, folders: Folders) -> Self {
        Self { folders, ..self }
    }

    /// Begins checking the mirrors that one entry of the link creates or changes.
    pub(crate) fn mirror_check(&self) -> MirrorCheck {
        MirrorCheck { folders: self.folders.for_request(), of_node: self.settings.running.read().clone() }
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
    pub(super) fn security(&self) -> Arc<Security> {
        self.log.read(|machine| machine.security().clone())
    }

    /// Returns until when a quota forbids reading this connection.
    pub(crate) fn muted_until(&self) -> Option<std::time::Instant> {
        self.throttle.muted_until()
    }

    /// Returns whether the client can get stuck in a way that [`Self::is_client_stuck`] detects.
    pub(crate) fn watches_client(&self) -> bool {
        self.stuck_offsets.is_watched()
    }

    /// Returns whether the client may hang until this idle connection is closed. The caller must then close it.
    pub(crate) fn is_client_stuck(&self) -> bool {
        self.stuck_offsets.gives_up(self, std::time::Instant::now())
    }

    /// Returns the limit of this connection's responses, for its socket to adjust.
    pub(crate) fn response_size(&self) -> Arc<crate::egress::ResponseSize> {
        self.reading.size.clone()
    }

    /// Takes note of a fetch. Returns the bytes of records that this connection's network carries in about a second.
    pub(super) fn response_bytes_max(&self, caller: &Caller, now: std::time::Instant) -> usize {
        if self.is_session || (caller.has(CONNECTS_FOR_EACH_REQUEST) && self.link.is_relayed()) {
            return usize::MAX;
        }
        drop(self.reading.of_fetch(caller, now));
        self.reading.size.next_limit().min(self.log.egress().response_bytes_max())
    }

    /// Returns whether a response that names the leader must first wait for [`Cluster::confirm_leader`].
    pub(super) fn doubts_leader(&self) -> bool {
        let is_unconfirmed = || self.names_leaders() && !self.is_session && self.cluster.follows_unconfirmed();
        !self.cluster.refers && (self.cluster.awaits_leader() || is_unconfirmed())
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
        let (lockstep, stuck_offsets) = (self.lockstep.for_connection(), self.stuck_offsets.for_connection());
        let standby = self.standby.as_ref().filter(|_| self.rules().needs_login);
        let authenticator = self.login.as_ref().map(|login| &login.authenticator).or(standby);
        let login = authenticator.cloned().map(Login::new);
        let link = if self.settings.proxy { Link::accepted(&self.cluster.status()) } else { Link::default() };
        if self.is_from_peer {
            link.set_relayed();
        }
        let (gaps, backlog, throttle) = (Gaps::default(), Backlog::default(), self.throttle.for_connection());
        let (alive, share_sessions) = (Arc::default(), ShareSessions::default());
        let (reading, reader) = (self.reading.for_connection(), self.reader.for_connection());
        let node =
            Self { reader, refusals: Refusals::default(), cluster: self.cluster.for_connection(), ..self.clone() };
        Self { link, gaps, backlog, lockstep, reading, stuck_offsets, alive, share_sessions, login, throttle, ..node }
    }
}

impl stuck_offsets::Surroundings for Api {
    fn can_wake(&self) -> bool {
        self.log.is_led() && self.log.read(|machine| !machine.transactions().is_empty())
    }

    fn is_relay_cut(&self) -> bool {
        self.link.is_cut(self.cluster.status().term)
    }
}
