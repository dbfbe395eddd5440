//! The network layer: accepts clients, reads frames, keeps requests and responses in order, and applies back-pressure.
//!
//! One task per connection does all the work (`connection`). It decodes and submits a request as soon as the last byte
//! arrives, and writes the response itself, with no hand-off to another task.
//!
//! There are limits on the number of connections, each connection's pending requests (count and bytes), unwritten
//! responses, and the bytes of all requests together (`queued.max.request.bytes`). At a limit on requests or responses
//! the socket is not read, and TCP pushes back.
//!
//! Begin reading at `Connection::poll_all` in `connection.rs`, which is the loop of one connection.

mod admission;
mod connection;
mod end;
mod frame;
mod listeners;
mod login;
mod stream;
mod write_queue;

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::{Counter, Histogram, counter, histogram};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use crate::api::{Api, Called, Caller, Close, Fault, Frame, Reply};
use crate::config::limits::{ACCEPT_RETRY_MS, CONNECTIONS_MAX, REQUESTS_BYTES_MAX};
use crate::config::open_files::{Permit, Port};
use crate::egress::Sender;
use crate::log::Relayed;
use crate::tls::Tls;
use crate::traces::Tracer;
use crate::types::ConnectionId;
use crate::types::acl::ANONYMOUS;
use admission::Slot;
pub(crate) use admission::{Admission, count_refusal, describe_metrics};
use connection::{Connection, Shared};
use listeners::accept;
pub(crate) use listeners::{hold, listen};
use stream::Stream;

/// Small requests may exceed `queued.max.request.bytes` by this part of it, so that bulk cannot keep them unread.
const RESERVE_DIVISOR: usize = 64;

/// The settings of the network layer.
#[derive(Clone, Copy, Debug)]
pub struct NetSettings {
    /// The most open connections. Any further one is closed at once.
    pub connections_max: usize,
    /// `connections.max.idle.ms`: a connection is closed after this long without a request.
    pub idle_timeout: Duration,
    /// A connection is closed if an incomplete frame makes no progress for this long.
    pub stall_timeout: Duration,
    /// A connection is closed if its client reads no response bytes for this long while it holds resources that others
    /// need. Otherwise `idle_timeout` applies.
    pub write_stall_timeout: Duration,
    /// `queued.max.request.bytes`: the most bytes of unanswered requests in memory, over all listeners.
    pub requests_bytes_max: usize,
    /// How long pending responses may take at shutdown.
    pub close_timeout: Duration,
    /// The tracer, if requests are traced.
    pub tracer: Option<&'static Tracer>,
}

impl Default for NetSettings {
    fn default() -> Self {
        Self {
            connections_max: CONNECTIONS_MAX,
            idle_timeout: Duration::from_secs(600),
            stall_timeout: Duration::from_secs(30),
            write_stall_timeout: Duration::from_secs(30),
            requests_bytes_max: REQUESTS_BYTES_MAX,
            close_timeout: Duration::from_secs(3),
            tracer: None,
        }
    }
}

/// Executes requests. Implemented by [`Api`], and by a stub in this module's tests.
pub trait Service: Clone + Send + Unpin + 'static {
    /// Returns a copy with fresh state for a new connection.
    fn for_connection(&self) -> Self {
        self.clone()
    }

    /// Notifies the service that a connection was accepted.
    fn accepted(&self, _connection: ConnectionId) {}

    /// Waits until the log admits more writes.
    fn admitted(&self) -> impl Future<Output = ()> + Send + 'static;

    /// Returns the bytes of unanswered requests that a connection needs to get its share of the log.
    fn read_ahead_bytes(&self) -> usize {
        usize::MAX
    }

    /// Runs the synchronous half of a request.
    ///
    /// # Errors
    /// If the request cannot be served. The connection is then closed.
    fn call(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault>;

    /// Returns whether clients of this service log in by SASL.
    fn has_login(&self) -> bool {
        false
    }

    /// Returns whether this connection's client still has to log in.
    fn needs_login(&self) -> bool {
        false
    }

    /// Handles a frame as a bare SASL token, if one is expected.
    fn raw_token(&self, _caller: &Caller, _frame: &Bytes) -> Option<Reply> {
        None
    }

    /// Returns why the connection's login is over. `is_idle` says that no request is pending.
    fn login_ended(&self, _is_idle: bool) -> Option<Fault> {
        None
    }

    /// Returns whether [`Self::is_client_stuck`] is to be asked every second.
    fn watches_client(&self) -> bool {
        false
    }

    /// Returns whether the client hangs until its connection is closed.
    fn is_client_stuck(&self) -> bool {
        false
    }

    /// Returns until when the connection must not be read.
    fn muted_until(&self) -> Option<Instant> {
        None
    }

    /// Returns a new connection's access to the node's outgoing link.
    fn sender(&self) -> Sender {
        Sender::default()
    }

    /// Returns a receiver that wakes when all connections are to be closed, because this node cannot serve them.
    fn releases(&self) -> Option<watch::Receiver<()>> {
        None
    }

    /// Returns a receiver that is true while this node is no member of its cluster.
    fn removed(&self) -> watch::Receiver<bool> {
        watch::channel(false).1
    }

    /// Returns the reason for the last of [`Self::releases`].
    fn release_reason(&self) -> Close {
        Close::NoLeader
    }
}

impl Service for Api {
    fn removed(&self) -> watch::Receiver<bool> {
        self.log.removed()
    }

    fn release_reason(&self) -> Close {
        if self.log.lacks_leader() { Close::NoLeader } else { Close::DiskStalled }
    }

    fn releases(&self) -> Option<watch::Receiver<()>> {
        Some(self.log.client_releases())
    }

    fn sender(&self) -> Sender {
        Sender::new(self.log.egress().clone(), self.response_size())
    }

    fn for_connection(&self) -> Self {
        Api::for_connection(self)
    }

    fn accepted(&self, connection: ConnectionId) {
        self.log.accepted(connection);
    }

    fn admitted(&self) -> impl Future<Output = ()> + Send + 'static {
        let log = self.log.clone();
        async move { log.takes_requests().await }
    }

    fn read_ahead_bytes(&self) -> usize {
        self.log.read_ahead_bytes()
    }

    fn call(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        Api::call(self, caller, frame)
    }

    fn has_login(&self) -> bool {
        Api::has_login(self)
    }

    fn needs_login(&self) -> bool {
        Api::needs_login(self)
    }

    fn raw_token(&self, caller: &Caller, frame: &Bytes) -> Option<Reply> {
        self.expects_raw_token().then(|| Api::raw_token(self, caller, frame.clone()))
    }

    fn login_ended(&self, is_idle: bool) -> Option<Fault> {
        Api::login_ended(self, is_idle)
    }

    fn watches_client(&self) -> bool {
        Api::watches_client(self)
    }

    fn is_client_stuck(&self) -> bool {
        Api::is_client_stuck(self)
    }

    fn muted_until(&self) -> Option<Instant> {
        Api::muted_until(self)
    }
}

/// The number of open connections, over all listeners.
static CONNECTIONS: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of open connections. The metrics endpoint polls it.
pub fn connections() -> usize {
    CONNECTIONS.load(Ordering::Relaxed)
}

/// `katomic.slow.request.ms`, for all listeners: slower requests are logged. Zero disables that.
static SLOW_REQUEST_MS: AtomicU64 = AtomicU64::new(0);

/// Sets the time in milliseconds above which a request is logged as slow. Zero disables that.
pub fn log_slower_than(ms: u64) {
    SLOW_REQUEST_MS.store(ms, Ordering::Relaxed);
}

/// Returns whether a request that took this long is logged as slow.
fn is_slow(took: Duration) -> bool {
    let most = SLOW_REQUEST_MS.load(Ordering::Relaxed);
    most > 0 && took > Duration::from_millis(most)
}

/// Counts one connection while it lives, however its task ends.
struct Counted;

impl Counted {
    fn new() -> Self {
        CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        Self
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        CONNECTIONS.fetch_sub(1, Ordering::Relaxed);
    }
}

struct NetMetrics {
    received_bytes: Counter,
    sent_bytes: Counter,
    latency: Histogram,
}

static METRICS: LazyLock<NetMetrics> = LazyLock::new(|| NetMetrics {
    received_bytes: counter!("redpanda_rpc_received_bytes", "redpanda_server" => "kafka"),
    sent_bytes: counter!("redpanda_rpc_sent_bytes", "redpanda_server" => "kafka"),
    latency: histogram!("redpanda_rpc_request_latency_seconds", "redpanda_server" => "kafka"),
});

/// Serves listeners without TLS or relayed connections.
#[cfg(test)]
pub async fn serve_plain<S: Service>(
    listeners: Vec<(TcpListener, S)>,
    settings: NetSettings,
    stop: watch::Receiver<bool>,
) {
    let listeners = listeners.into_iter().map(|(listener, service)| (listener, (service, None))).collect();
    let requests = Arc::new(Semaphore::new(settings.requests_bytes_max.min(Semaphore::MAX_PERMITS)));
    serve(Sources { listeners, requests, relayed: None, admission: Admission::default() }, settings, stop).await;
}

/// Where connections come from.
pub(crate) struct Sources<S> {
    pub listeners: Vec<(TcpListener, Served<S>)>,
    /// The connections that other nodes relay, and their service.
    pub relayed: Option<(mpsc::Receiver<Relayed>, S)>,
    pub admission: Admission,
    /// The bytes that unanswered requests may take.
    pub requests: Arc<Semaphore>,
}

/// A listener's service, and its certificates if it uses TLS.
pub(crate) type Served<S> = (S, Option<Arc<Tls>>);

/// Serves each listener with its own service until `stop` turns true. Connections then have the close timeout to send
/// their pending responses. The limits apply to all listeners together.
pub(crate) async fn serve<S: Service>(sources: Sources<S>, settings: NetSettings, mut stop: watch::Receiver<bool>) {
    let Sources { listeners, relayed, mut admission, requests } = sources;
    let ((mut listeners, services), (mut relays, relay_service)): ((Vec<_>, Vec<_>), _) =
        (listeners.into_iter().unzip(), relayed.unzip());
    let mut connections = JoinSet::new();
    let mut releases = services.first().and_then(|(service, _)| service.releases());
    let mut removed = services.first().map(|(service, _)| service.removed());
    let reserve = Arc::new(Semaphore::new(settings.requests_bytes_max.min(REQUESTS_BYTES_MAX) / RESERVE_DIVISOR));
    let shared = Shared { requests, reserve, answers: Arc::default(), stop: stop.clone() };
    loop {
        let has_room = connections.len() < settings.connections_max;
        let permit = || if has_room { Port::Kafka.admit().ok_or("ulimit -n") } else { Err("max.connections") };
        tokio::select! {
            biased;
            () = async { drop(stop.wait_for(|stop| *stop).await) } => break,
            Some(ended) = connections.join_next() => log_panic(ended),
            Some(()) = async { releases.as_mut()?.changed().await.ok() } => {
                services[0].0.release_reason().count(connections.len());
                connections.abort_all();
            }
            Some(()) = is_removed(&mut removed, true) => {
                let stopped = async { drop(stop.wait_for(|stop| *stop).await) };
                let until = futures_util::future::select(Box::pin(is_removed(&mut removed, false)), Box::pin(stopped));
                if let Err(error) = listeners::refuse(&mut listeners, Close::Removed, until).await.map(drop) {
                    tracing::error!(%error, "restart this node: it is a member again, but takes no clients");
                }
            }
            Some(relayed) = async { relays.as_mut()?.recv().await } => match (permit(), &relay_service) {
                (Ok(permit), Some(service)) => {
                    connections.spawn(serve_relayed(relayed, permit, service, settings, &shared));
                }
                (refused, _) => log_refusal(&relayed.host, refused.err().unwrap_or("max.connections")),
            },
            (at, accepted) = async { admission.ready().await; accept(&listeners).await } => match accepted {
                Ok(client) => {
                    let with_slot = |permit| Ok((permit, admission.admit(client.1.ip()).ok_or("max.connections.per.ip")?));
                    match permit().and_then(with_slot) {
                        Ok(held) => drop(connections.spawn(serve_client(client, held, &services[at], settings, &shared))),
                        Err(limit) => log_refusal(&client.1, limit),
                    }
                }
                Err(error) => {
                    // Usually out of file descriptors. No event signals that one is free, so retry after a pause.
                    tracing::error!(%error, "cannot accept connections");
                    tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                }
            },
        }
    }
    drop((listeners, relays));
    let finished = async {
        while let Some(ended) = connections.join_next().await {
            log_panic(ended);
        }
    };
    if tokio::time::timeout(settings.close_timeout, finished).await.is_err() {
        Close::Stopping.count(connections.len());
        tracing::info!("connections are closed with responses outstanding");
    }
}

/// Waits until the node is removed from its cluster, or until it is not.
async fn is_removed(removed: &mut Option<watch::Receiver<bool>>, wanted: bool) -> Option<()> {
    removed.as_mut()?.wait_for(|is_removed| *is_removed == wanted).await.ok().map(drop)
}

fn log_refusal(peer: &dyn std::fmt::Display, limit: &str) {
    Close::TooMany.count(1);
    Port::Kafka.note_refusal(peer, limit);
}

/// Numbers a new connection, and returns its client and its service.
fn register<S: Service>(service: &S, principal: &str, host: &str) -> (Arc<Caller>, S) {
    let connection = Api::next_connection_id();
    let service = service.for_connection();
    service.accepted(connection);
    let (principal, host) = (principal.into(), host.into());
    (Arc::new(Caller { connection, principal, host, ..Caller::this_node() }), service)
}

/// Sets the options of an accepted socket, and returns the client's host as Kafka shows it.
fn set_up_socket(socket: &TcpStream, peer: SocketAddr) -> String {
    // A connection with a pending request is never idle, so only TCP keepalive can detect that its peer has vanished.
    if let Err(error) = socket.set_nodelay(true).and_then(|()| SockRef::from(socket).set_keepalive(true)) {
        tracing::debug!(%peer, %error, "a socket option cannot be set");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = SockRef::from(socket).set_tcp_notsent_lowat(write_queue::UNSENT_BYTES_MAX) {
        tracing::debug!(%peer, %error, "the unsent bytes of a socket cannot be limited");
    }
    format!("/{}", peer.ip())
}

/// Returns the task of an accepted connection.
fn serve_client<S: Service>(
    (socket, peer): (TcpStream, SocketAddr),
    held: (Permit, Slot),
    (service, tls): &Served<S>,
    settings: NetSettings,
    shared: &Shared,
) -> impl Future<Output = ()> + use<S> {
    let (mut caller, service) = register(service, ANONYMOUS, &set_up_socket(&socket, peer));
    let (tls, shared, counted) = (tls.clone(), shared.clone(), Counted::new());
    async move {
        let (_held, mut stop, fd) = ((counted, held), shared.stop.clone(), socket.as_raw_fd());
        let establishing = Box::pin(login::establish((socket, peer), tls.as_deref(), service.clone(), &mut caller));
        let stream = tokio::select! {
            biased;
            stream = establishing => stream,
            _ = stop.wait_for(|stop| *stop) => Err(Close::Stopping.into()),
        };
        match stream {
            Ok(stream) => Connection::new((stream, Some(fd)), peer, service, caller, settings, shared).await,
            Err(end) => end.record(peer, &caller.client_id),
        }
    }
}

/// Returns the task of a connection that another node relays.
fn serve_relayed<S: Service>(
    relayed: Relayed,
    permit: Permit,
    service: &S,
    settings: NetSettings,
    shared: &Shared,
) -> impl Future<Output = ()> + use<S> {
    let (caller, service) = register(service, &relayed.principal, &relayed.host);
    let address = relayed.host.trim_start_matches('/').parse().unwrap_or(IpAddr::from([0; 4]));
    let stream = Stream::Buffered(Box::new(tokio::io::join(relayed.halves.0, relayed.halves.1)));
    let connection =
        Connection::new((stream, relayed.socket), (address, 0).into(), service, caller, settings, shared.clone());
    let counted = Counted::new();
    async move {
        let _held = (counted, permit);
        connection.await;
    }
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        Close::Internal.count(1);
        tracing::error!(%error, "a connection's task panicked");
    }
}

#[cfg(test)]
mod tests;
