//! Builds a node's modules, connects them, and starts and stops them.
//!
//! The admin server starts first, so that the readiness endpoint can return 503 while the log is replayed. Then come
//! the segments, the reader and the log, and last the Kafka listeners. On SIGTERM or SIGINT the node hands over
//! leadership, stops taking requests, finishes its responses, writes a checkpoint and exits with 0. SIGHUP reloads the
//! configuration.
//!
//! Requests flow from `net` to `api`, and on to `log` (writes) or `read` (fetches). `log` wakes `read` once for each
//! run of applied entries, and `admin` reads from both. Kafka connections, the HTTP listeners, the admin server and
//! Raft each have a tokio runtime, so that no admin request delays a client.
//!
//! Begin reading at `run`, the entry point of a node.

mod forming;
mod http;
mod options;
mod page;
mod peer_port;
pub(crate) mod preflight;
pub(crate) mod protections;
mod readiness;
mod resources;
pub(crate) mod security;
mod signals;
mod stop;
pub(crate) mod upkeep;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::admin::metrics::Exporter;
use crate::admin::page::Sources as PageSources;
use crate::admin::{AdminSecurity, AdminState, Modules};
use crate::api::Api;
use crate::config::Config;
use crate::config::address::Address;
use crate::config::listeners::Listener;
use crate::config::logging::FATAL;
use crate::config::reload::{Read, Reload};
use crate::config::settings::Settings;
use crate::config::traces::{ExportSettings, TraceSettings};
use crate::disk::{DirLock, Disk, RealDisk, create_synced, lock_dir, raise_open_files};
use crate::log::options::{Forming, Transport};
use crate::log::{Log, LogError, LogOptions, Member};
use crate::net::{Admission, NetSettings, Sources};
use crate::os::tasks::{SpawnBoxed, spawn_boxed};
use crate::read::Reader;
use crate::segments::{SegmentError, Segments};
use crate::traces::Tracer;
use crate::types::trees::CollectTree;
use options::{net_settings, segment_options};
use signals::Signals;
use stop::{leave_cluster, stop_modules};

/// What `katomic --version` prints: the release, and the highest feature level that it supports.
pub(crate) static VERSION: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
    format!("{} (feature level {})", env!("CARGO_PKG_VERSION"), crate::state::command::FeatureLevel::LATEST)
});

/// How long pending responses may take during a stop.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);
/// How long a whole stop may take. An interrupted checkpoint loses nothing, and only makes the next start slower.
const STOP_WITHIN: Duration = Duration::from_millis(4_500);

/// How long the first clients wait for the first user, so that their logins do not fail.
const FIRST_USER_WITHIN: Duration = Duration::from_secs(2);

/// The names of the threads that serve connections.
const KAFKA_THREAD: &str = "kafka";
const ADMIN_THREAD: &str = "admin";

/// Why a node could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data directory cannot be used, or another process has locked it.
    #[error("data directory {path}: {source}")]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// An address cannot be listened on.
    #[error("{what} address {address}: {source}")]
    Listen {
        /// `kafka`, `rpc`, `admin`, `schema-registry` or `http-proxy`.
        what: &'static str,
        /// The address.
        address: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The process cannot get what it needs from the system.
    #[error("{0}")]
    System(#[from] std::io::Error),
    /// Metrics cannot be set up.
    #[error("metrics: {0}")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    /// The partition logs cannot be opened.
    #[error("segments: {0}")]
    Segments(#[from] SegmentError),
    /// The replicated log cannot be opened.
    #[error("log: {0}")]
    Log(#[from] LogError),
    /// A failure after which no write may be acknowledged.
    #[error("stopped to keep what is acknowledged safe: {0}")]
    Failed(String),
}

/// Runs a node until SIGTERM or SIGINT. `read` rereads the configuration for a reload. `when_locked` gets the data
/// directory once no other process can use it.
///
/// # Errors
/// If it cannot start, or had to stop.
pub(crate) fn run(
    mut config: Config,
    read: Read,
    sources: protections::Sources,
    when_locked: &dyn Fn(&Path) -> std::io::Result<()>,
) -> Result<(), ServerError> {
    end_on_panic();
    config.warn_of_open_ports();
    config.warn_of_traps();
    let as_given = config.clone();
    resources::fit_open_files(&mut config.settings, raise_open_files()?);
    let threads = config.network_threads(std::thread::available_parallelism().map_or(1, usize::from));
    let runtime =
        |name, threads| Builder::new_multi_thread().worker_threads(threads).thread_name(name).enable_all().build();
    let (admin, runtime) = (runtime(ADMIN_THREAD, 1)?, runtime(KAFKA_THREAD, threads)?);
    let data_dir = open_data_dir(&config)?;
    let path = data_dir.path.clone();
    // Hold the lock until the process exits: a thread that still opens or closes files may outlive this function.
    std::mem::forget(data_dir);
    when_locked(&path).map_err(|source| ServerError::DataDir { path: path.clone(), source })?;
    let result = runtime.block_on(serve(config, path, (as_given, read, sources), admin.handle()));
    admin.shutdown_background();
    runtime.shutdown_background();
    result
}

/// Installs the panic hook. A panic in a connection's handler closes only that connection, because `net` catches it. A
/// panic on any other thread (Raft, apply, a writer) would silently stop its work, so it aborts the process, and a
/// restart recovers. Every panic is logged, with a backtrace if `RUST_BACKTRACE` is set.
fn end_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let (thread, place) = (thread.name().unwrap_or("unnamed"), panic.location().map(tracing::field::display));
        let backtrace = Some(Backtrace::capture()).filter(|trace| trace.status() == BacktraceStatus::Captured);
        let backtrace = backtrace.as_ref().map(tracing::field::display);
        let survives = [KAFKA_THREAD, ADMIN_THREAD, http::HTTP_THREAD, crate::http::PARSER_THREAD, crate::link::THREAD];
        let ends = !survives.contains(&thread) && thread != crate::http::records::THREAD;
        let message = panic.payload_as_str().unwrap_or("(no message)");
        tracing::error!(target: FATAL, thread, place, ends_the_process = ends, backtrace, "panic: {message}");
        if ends {
            std::process::abort();
        }
    }));
}

async fn serve(
    config: Config,
    data_dir: PathBuf,
    given: (Config, Read, protections::Sources),
    admin_runtime: &tokio::runtime::Handle,
) -> Result<(), ServerError> {
    let exporter = Exporter::install(data_dir.clone(), &config)?;
    describe_metrics();
    let (security, reload) = secure(given, &data_dir)?;
    let mut signals = Signals::new(reload.clone())?;
    let (stop, stopping) = watch::channel(false);
    let (rooms, (views, schemas)) = (Arc::new(OnceLock::new()), watch::channel(None));
    // Bind before the replay, so that a port in use is reported at once. Serving starts after the replay.
    let of_admin = listen("admin", &config.admin_addr).await?.into_std()?;
    let mut sockets = listen_for_clients(&config).await?;
    let advertised = advertised(&config, &sockets)?;
    let peers = if config.listens_for_peers { Some(listen("rpc", &config.rpc_addr).await?.into_std()?) } else { None };
    let (of_http, exposure) = (Arc::new(OnceLock::new()), page::exposure(&config, &security, &data_dir));
    let mut http = http::Http::start(&config, &security, (of_http.clone(), views.clone()), stopping.clone()).await?;
    let records = crate::http::records::routes(of_http.clone(), views, http.has_registry, stopping.clone());
    let shown = (rooms.clone(), exporter, reload.clone(), PageSources { schemas, records, exposure: exposure.clone() });
    let admin = start_admin(of_admin, shown, security.for_admin(&sockets)?, (admin_runtime, stopping.clone()));

    let (peer_port, gate) = peer_port::Gate::new(&security);
    let opening = {
        let (config, path, transport) = (config.clone(), data_dir.clone(), security.transport(gate));
        let forming = forming::of(&config, &security.settings);
        tokio::task::spawn_blocking(move || open_storage(&config, path, advertised, (peers, transport, forming)))
    };
    let opened = tokio::select! {
        opened = crate::net::hold(&mut sockets, opening) => opened?.map_err(|panic| ServerError::Failed(panic.to_string()))??,
        () = signals.stop() => return Ok(()),
    };
    let Opened { log, reader, segments, requests } = opened;
    security.protections.check(&log).map_err(std::io::Error::other)?;
    peer_port.follow(&config, &security, log.clone()).map_err(std::io::Error::other)?;
    page::start(exposure, &config, &security, log.clone());
    if rooms.set(Modules { log: log.clone(), reader: reader.clone() }).is_err() {
        return Err(ServerError::Failed("the log was opened twice".into()));
    }
    let api = options::api(&config, &log, reader, &segments).with_guard(security.guard.clone());
    enable_reload(&reload, &config.settings, &log, &api);
    let readers_sent_back = api.clone().send_readers_back();
    let mut kafka = tokio::spawn(serve_clients(config.clone(), (sockets, of_http), api, security, requests, stopping));
    let addresses: Vec<String> = config.listeners.iter().map(|listener| listener.address.to_string()).collect();
    let node = log.status().node_id;
    tracing::info!(node, kafka = addresses.join(","), admin = %config.admin_addr, data = %data_dir.display(), "serving");

    let outcome = tokio::select! {
        () = signals.stop() => Ok(()),
        error = log.failed() => Err(ServerError::Failed(error)),
        ended = &mut kafka => ended.unwrap_or(Ok(())).and(Err(ServerError::Failed("the Kafka listener has stopped".into()))),
    };
    tracing::info!("stopping");
    if outcome.is_ok() {
        leave_cluster(&log, readers_sent_back).await;
    }
    stop.send_replace(true);
    if tokio::time::timeout(STOP_WITHIN, stop_modules((kafka, &mut http), log, segments)).await.is_ok() {
        tracing::info!("stopped");
    } else {
        tracing::warn!("stopped without a checkpoint: it took too long; the next start replays the log");
    }
    admin.abort();
    outcome
}

fn start_admin(
    socket: std::net::TcpListener,
    (rooms, metrics, reload, sources): (Arc<OnceLock<Modules>>, Arc<Exporter>, Arc<Reload>, PageSources),
    security: AdminSecurity,
    (runtime, stopping): (&tokio::runtime::Handle, watch::Receiver<bool>),
) -> JoinHandle<std::io::Result<()>> {
    let (connections, topics_page) = (crate::net::connections, crate::api::metrics::topics_page);
    let state = AdminState { rooms, metrics, reload, connections, topics_page };
    let of_admin = (security, sources);
    runtime.spawn_boxed(async move {
        crate::admin::serve(TcpListener::from_std(socket)?, state, of_admin, stopped(stopping)).await
    })
}

/// Opens the files of the security settings. Every reload reads the certificates again, even without `--config`.
fn secure(
    (config, read, sources): (Config, Read, protections::Sources),
    data_dir: &Path,
) -> Result<(Arc<security::Opened>, Arc<Reload>), ServerError> {
    let security = security::Opened::open(&config, &sources).map_err(|all| std::io::Error::other(all.join(" | ")))?;
    let security = Arc::new(security);
    if security.is_on() {
        security::restrict(data_dir);
    }
    upkeep::recall_subjects(&security.peers, data_dir)?;
    spawn_boxed(security.clone().keep_refreshing());
    let refreshed = security.clone();
    let read = move || {
        refreshed.refresh();
        read()
    };
    Ok((security, Arc::new(Reload::new(config, Box::new(read)))))
}

/// Serves the Kafka listeners from when the node knows its cluster until it stops, and lets the HTTP listeners serve.
async fn serve_clients(
    config: Config,
    (mut sockets, of_http): (Vec<TcpListener>, Arc<OnceLock<Api>>),
    api: Api,
    security: Arc<security::Opened>,
    requests: Arc<tokio::sync::Semaphore>,
    stopping: watch::Receiver<bool>,
) -> Result<(), ServerError> {
    let settings = NetSettings { tracer: tracer(api.log.status().node_id), ..net_settings(&config.settings) };
    let first_user = spawn_boxed(security.clone().create_first_user(api.log.clone()));
    let introduced = async {
        api.log.introduced().await;
        let _ = tokio::time::timeout(FIRST_USER_WITHIN, first_user).await;
    };
    let ready = async {
        tokio::select! { () = introduced => {}, () = stopped(stopping.clone()) => {} }
    };
    crate::net::hold(&mut sockets, ready).await?;
    // A new node knows the cluster's state only now.
    security.protections.check(&api.log).map_err(std::io::Error::other)?;
    spawn_boxed(security.protections.clone().record(api.log.clone(), config.data_dir.clone()));
    of_http.get_or_init(|| api.clone());
    crate::link::start(api.clone(), security.settings.link.clone(), stopping.clone())?;
    if config.is_redpanda_start {
        spawn_boxed(readiness::announce(api.log.clone()));
    }
    spawn_boxed(upkeep::follow_logins(security.clone(), config.clone(), api.log.clone(), config.data_dir.clone()));
    spawn_boxed(upkeep::record_subjects(security.peers.clone(), api.log.clone(), config.data_dir.clone()));
    let served = config.listeners.iter().zip(&security.settings.listeners).zip(&security.listeners);
    let served = served.map(|((listener, own), (tls, sasl))| {
        (api.on_listener(&listener.name).with_login(sasl.clone(), own.sasl.is_some()), tls.clone())
    });
    let sources = Sources {
        requests,
        listeners: sockets.into_iter().zip(served).collect(),
        relayed: Some((api.log.relayed_connections(), api.for_peers())),
        admission: Admission::new(
            security.settings.connections_per_ip_max,
            security.settings.connections_per_second_max,
        ),
    };
    let readers = spawn_boxed(api.manage_readers());
    crate::net::serve(sources, settings, stopping).await;
    readers.abort();
    Ok(())
}

/// Registers the help texts of the modules' metrics.
fn describe_metrics() {
    crate::api::metrics::describe_metrics();
    crate::api::security::describe_metrics();
    crate::http::describe_metrics();
    crate::log::describe_metrics();
    crate::net::describe_metrics();
    crate::sasl::describe_metrics();
    crate::tls::describe_metrics();
    crate::read::sessions::describe_metrics();
    crate::segments::describe_metrics();
    crate::store::describe_metrics();
    crate::traces::describe_metrics();
}

/// A data directory that is locked for as long as this value lives.
struct DataDir {
    path: PathBuf,
    _lock: DirLock,
}

fn open_data_dir(config: &Config) -> Result<DataDir, ServerError> {
    let failed = |source| ServerError::DataDir { path: config.data_dir.clone(), source };
    let path = create_synced(&config.data_dir).map_err(failed)?;
    let lock = lock_dir(&path).map_err(failed)?;
    if config.unsafe_bypass_fsync {
        tracing::warn!("fsync is OFF: a power cut loses acknowledged writes (--unsafe-bypass-fsync)");
    }
    if config.settings.outbox_fused_enabled {
        tracing::warn!(
            prefix = config.settings.outbox_fused_prefix,
            "outbox.fused.enabled: records of clients with this prefix are acknowledged before they are in the log; \
             see docs/reference/fused.md"
        );
    }
    Ok(DataDir { path, _lock: lock })
}

async fn listen_for_clients(config: &Config) -> Result<Vec<TcpListener>, ServerError> {
    let mut sockets = Vec::with_capacity(config.listeners.len());
    for listener in &config.listeners {
        sockets.push(listen("kafka", &listener.address).await?);
    }
    Ok(sockets)
}

async fn listen(what: &'static str, address: &Address) -> Result<TcpListener, ServerError> {
    let failed = |source| ServerError::Listen { what, address: address.to_string(), source };
    crate::net::listen((address.host.as_str(), address.port)).await.map_err(failed)
}

/// Returns the advertised address of each listener, with port 0 replaced by the port that was bound.
fn advertised(config: &Config, sockets: &[TcpListener]) -> Result<Vec<(String, Address)>, ServerError> {
    let mut addresses = Vec::with_capacity(sockets.len());
    for (Listener { name, advertised, .. }, socket) in config.listeners.iter().zip(sockets) {
        let port = if advertised.port == 0 { socket.local_addr()?.port() } else { advertised.port };
        addresses.push((name.clone(), Address { host: advertised.host.clone(), port }));
    }
    Ok(addresses)
}

struct Opened {
    log: Log,
    reader: Reader,
    segments: Segments,
    /// The bytes that unanswered requests may take.
    requests: Arc<tokio::sync::Semaphore>,
}

/// Opens the segments and the log. Blocks while the log is replayed.
fn open_storage(
    config: &Config,
    data_dir: PathBuf,
    advertised: Vec<(String, Address)>,
    (listener, transport, forming): (Option<std::net::TcpListener>, Transport, Forming),
) -> Result<Opened, ServerError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk { bypass_fsync: config.unsafe_bypass_fsync, ..RealDisk::default() });
    let settings = &config.settings;
    let archive = options::archiving(&settings.store, &data_dir).map_err(std::io::Error::other)?;
    let (segments, checkpoint) = Segments::open(disk.clone(), segment_options(settings, data_dir.join("topics")))?;
    segments.set_write_once(settings.segment_write_once);
    let sessions_max = usize::try_from(settings.max_incremental_fetch_session_cache_slots).unwrap_or(0);
    let reader = Reader::new(segments.clone(), sessions_max);
    let requests = resources::fit_memory(segments.clone(), reader.clone(), settings);
    let waiting = reader.clone();
    let mut listeners = advertised.into_iter();
    let (_, first) = listeners.next().expect("a node has a listener");
    let me = Member {
        node_id: config.node_id,
        host: first.host,
        port: first.port,
        listeners: listeners.collect_tree(),
        rack: config.rack.clone(),
        rpc: config.advertise_rpc_addr.to_string(),
        ..Member::default()
    };
    let options = LogOptions { listener, transport, forming, archive, ..options::log_options(config, data_dir, me) };
    let wake = Arc::new(move |partitions: &[_]| waiting.wake(partitions));
    let log = Log::open(options, disk, segments.clone(), checkpoint, wake)?;
    if !config.listens_for_peers && log.status().members.len() > 1 {
        tracing::warn!("this node is a member of a cluster, and the others cannot reach it: set --rpc-addr");
    }
    log.change_handover_settings(settings.into());
    log.set_scrub_rate(settings.scrub_bytes_per_second.unsigned_abs());
    Ok(Opened { log, reader, segments, requests })
}

/// Enables reloads, and passes each reload's settings to the running modules.
fn enable_reload(reload: &Reload, running: &Settings, log: &Log, api: &Api) {
    crate::net::log_slower_than(running.slow_request_ms.unsigned_abs());
    let (log, running) = (log.clone(), api.settings.running.clone());
    reload.start(Box::new(move |settings, changes| {
        crate::net::log_slower_than(settings.slow_request_ms.unsigned_abs());
        log.change_settings(settings.into(), settings.recovery_bytes_per_second.unsigned_abs());
        log.change_handover_settings(settings.into());
        log.allow_feature_level(settings.feature_level_max().into());
        let mut running = running.write();
        for (name, value) in changes {
            match value {
                Some(value) => running.insert((*name).to_owned(), value.clone()),
                None => running.remove(*name),
            };
        }
    }));
}

/// Starts tracing if the environment names a collector. An invalid variable only disables tracing, because it may be
/// meant for other services.
fn tracer(node_id: u64) -> Option<&'static Tracer> {
    let settings = TraceSettings::of(|name| std::env::var(name).ok());
    let settings = settings.unwrap_or_else(|error| {
        tracing::warn!(%error, "tracing is disabled");
        None
    })?;
    tracing::info!(collector = %settings.collector, share = settings.share, "requests are traced");
    let (export, ignored) = ExportSettings::read(|name| std::env::var(name).ok());
    for (variable, reason) in ignored {
        tracing::warn!(variable, reason, "an OpenTelemetry variable is ignored");
    }
    Some(Box::leak(Box::new(Tracer::start(settings, export, node_id))))
}

/// Completes when `stop` turns true.
async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the sender is gone, which is a stop too.
    drop(stop.wait_for(|stop| *stop).await);
}

#[cfg(test)]
mod tests;
