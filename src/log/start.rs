//! Starts Raft on its own runtime, together with the log's background tasks.
//!
//! Raft does not share the runtime of the Kafka connections, so that a burst of requests cannot delay a heartbeat.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{Config, ServerState, SnapshotPolicy};
use tokio::sync::watch;

use super::checkpoint::Checkpoints;
use super::checkpoint::scheduler::{CheckpointScheduler, CheckpointTimes};
use super::cleanup::{compaction, retention, space};
use super::cluster::bootstrap::{self, Seeker};
use super::cluster::identity::{self, Identity, Role};
use super::cluster::leader_transfer::Transfer;
use super::cluster::membership::Membership;
use super::cluster::{elections, maintenance, second_cluster};
use super::entry::Node;
use super::fatal::Fatal;
use super::peers::client::Network;
use super::peers::cross_check::{CrossCheck, Local};
use super::peers::{Peers, server};
use super::raft::executor::SoleMember;
use super::raft::lease::Lease;
use super::raft::lease::acks::LeaseNetwork;
use super::raft::log_store::LogStore;
use super::raft::types::TypeConfig;
use super::sequencer::state_machine::{StateMachine, Wake};
use super::sequencer::{Raft, Sequencer};
use super::{LogError, LogOptions, RaftTiming};
use crate::config::limits::{RAFT_CHANNEL, RAFT_PAYLOAD_ENTRIES_MAX};
use crate::disk::{Disk, run_first};
use crate::log::raft::replica::Replica;
use crate::os::net::{self, TcpListener};
use crate::os::tasks::{SpawnBoxed, spawn_boxed};
use crate::os::{self, Runtime, mpsc};
use crate::segments::{EntryPlace, Locate};
use crate::types::Term;
use crate::wal::{Recovered, Wal, replacement_dir, settle_replacement};

/// The components that Raft runs on.
pub struct Parts {
    /// The log.
    pub store: LogStore,
    /// The state.
    pub replica: Arc<Replica>,
    /// Proposes entries and responds to requests.
    pub sequencer: Arc<Sequencer>,
    /// The leader's lease.
    pub lease: Arc<Lease>,
    /// Checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// The connections to other nodes.
    pub peers: Arc<Peers>,
    /// Where fatal errors go.
    pub fatal: Fatal,
    /// Wakes the fetches that wait for new batches.
    pub wake: Wake,
}

/// Returns openraft's settings.
fn config(cluster: &str, timing: RaftTiming) -> Config {
    let election_timeout_ms = timing.election_timeout.as_millis() as u64;
    Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: timing.heartbeat_interval.as_millis() as u64,
        election_timeout_min: election_timeout_ms / 2,
        election_timeout_max: election_timeout_ms,
        // A follower that lost entries gets them again. `cross_check` keeps it out of elections meanwhile.
        allow_log_reversion: Some(true),
        max_payload_entries: RAFT_PAYLOAD_ENTRIES_MAX,
        api_channel_size: Some(RAFT_CHANNEL),
        // The scheduler takes checkpoints and purges the log. By default, openraft would purge after each snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A restarted leader needs a new term, because its in-memory state is gone.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // `maintenance::stand` enables them.
        enable_elect: false,
        ..Config::default()
    }
}

/// Builds Raft's runtime. With `runs_first`, its worker threads get real-time priority if the system permits it.
///
/// # Errors
/// If the runtime cannot be created.
pub fn runtime(threads: usize, runs_first: bool) -> std::io::Result<Runtime> {
    // The workers start first. Later threads belong to the blocking pool and keep their normal priority.
    let left = AtomicUsize::new(if runs_first { threads } else { 0 });
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(threads)
        .thread_name("raft")
        .on_thread_start(move || {
            if left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
                run_first();
            }
        })
        .enable_all();
    os::runtime(&mut builder)
}

/// Runs a future on Raft's runtime and blocks until it finishes. Unlike `block_on`, this works on any thread.
///
/// # Errors
/// If the future fails or panics.
pub fn on<T: Send + 'static>(
    runtime: &Runtime,
    future: impl Future<Output = Result<T, LogError>> + Send + 'static,
) -> Result<T, LogError> {
    let (sender, ended) = mpsc::channel();
    runtime.spawn_boxed(async move {
        let _ = sender.send(future.await);
    });
    ended.recv().unwrap_or_else(|_| Err(LogError::Raft("it panicked".to_owned())))
}

/// Reads the node's identity from its directory. For an empty directory, obtains one from the seeds or creates a new
/// cluster id. Also returns the peer listener, registered with the runtime.
///
/// # Errors
/// If the directory belongs to another node or cluster, or the seeds refuse this node.
pub fn identity(
    runtime: &Runtime,
    listener: Option<net::StdTcpListener>,
    options: &LogOptions,
    me: &Node,
    disk: &Arc<dyn Disk>,
) -> Result<(Identity, Option<TcpListener>), LogError> {
    let listener = match listener {
        Some(listener) => {
            listener.set_nonblocking(true)?;
            let _inside = runtime.enter();
            Some(TcpListener::from_std(listener)?)
        }
        None => None,
    };
    let (forming, data_dir) = (options.forming, options.data_dir.clone());
    let stored_id = if forming.is_unnumbered { identity::stored_node_id(disk, &data_dir)? } else { None };
    let node_id = stored_id.unwrap_or(options.me.node_id);
    if let Some(identity) = Identity::read(disk, &data_dir, node_id, options.cluster_id)? {
        second_cluster::check(disk, &data_dir, &identity)?;
        return Ok((identity, listener));
    }
    match listener {
        Some(listener) if !options.seeds.is_empty() || !forming.listen_first.is_zero() => {
            let me = Node { directory: identity::draw(), ..me.clone() };
            let (seeds, cluster_id, disk) = (options.seeds.clone(), options.cluster_id, disk.clone());
            let transport = options.transport.clone();
            on(runtime, async move {
                let seeker = Seeker { node_id, me, seeds, cluster_id, data_dir: &data_dir, disk };
                let identity = seeker.seek(&transport.tls, &listener, forming, transport.prover).await?;
                Ok((identity, Some(listener)))
            })
        }
        listener => {
            let (cluster_id, directory) = (options.cluster_id.unwrap_or_else(identity::draw), identity::draw());
            let alone = Identity { cluster_id, node_id, directory, role: Role::Alone };
            Ok((Identity::create(disk, &data_dir, alone)?, listener))
        }
    }
}

/// Makes the checks of [`identity()`] and [`wal`] that write nothing. `node_id` is the one that was given.
pub(crate) fn check_directory(disk: &Arc<dyn Disk>, data_dir: &Path, node_id: Option<u64>) -> Result<(), LogError> {
    let Some(stored_id) = identity::stored_node_id(disk, data_dir)? else { return Ok(()) };
    let (identity, _) = Identity::load(disk, data_dir, node_id.unwrap_or(stored_id), None)?;
    second_cluster::check(disk, data_dir, &identity)?;
    // The start first finishes an interrupted replacement of the log.
    let log_dir = data_dir.join("log");
    if disk.list(&replacement_dir(&log_dir)).is_err() {
        identity::check_log(disk, data_dir, &log_dir)?;
    }
    Ok(())
}

/// Opens the write-ahead log. Refuses to create one for a node that has had one: it would vote without its entries.
pub(super) fn wal(
    disk: Arc<dyn Disk>,
    options: &LogOptions,
    identity: &Identity,
) -> Result<(Wal, Recovered), LogError> {
    let of_wal = options.of_wal(identity.cluster_id);
    settle_replacement(&*disk, &of_wal.dir, identity.cluster_id)?;
    let has_had_log = identity::check_log(&disk, &options.data_dir, &of_wal.dir)?;
    let (wal, recovered) = Wal::open(disk.clone(), of_wal)?;
    if recovered.torn_bytes > 0 {
        tracing::info!(bytes = recovered.torn_bytes, "a torn write was cut off the log; it was never acknowledged");
    }
    if !has_had_log {
        identity.note_log_started(&disk, &options.data_dir)?;
    }
    Ok((wal, recovered))
}

/// Returns the function by which the segments find large batches in the log.
pub(crate) fn locate_in(wal: &Wal, file_bytes_max: u64) -> Locate {
    let locator = wal.locator();
    Box::new(move |index| {
        let found = locator.locate(index)?;
        Some(EntryPlace { path: found.path, position: found.position, file_bytes_max, _hold: found.hold })
    })
}

/// Starts Raft. On the first start, the node's [`Role`] decides whether it forms a single-node cluster, forms a cluster
/// with the invited members, or waits for a leader.
///
/// # Errors
/// If openraft cannot start or the cluster cannot be formed.
pub async fn raft(
    parts: Parts,
    listener: Option<TcpListener>,
    gate: Option<watch::Receiver<bool>>,
    times: CheckpointTimes,
) -> Result<Raft, LogError> {
    let identity = parts.peers.identity().clone();
    let id = identity.node_id;
    parts.peers.share_fitness(parts.sequencer.fitness.clone());
    let config = config(&identity.kafka_cluster_id(), parts.peers.elections().timing());
    let config = config.validate().map_err(|error| LogError::Raft(error.to_string()))?;
    let machine = StateMachine {
        replica: parts.replica.clone(),
        sequencer: parts.sequencer.clone(),
        checkpoints: parts.checkpoints.clone(),
        fatal: parts.fatal.clone(),
        wake: parts.wake,
    };
    let failed = |error: &dyn std::fmt::Display| LogError::Raft(error.to_string());
    let network = LeaseNetwork::new(Network(parts.peers.clone()), parts.lease);
    let raft =
        Raft::new(id, Arc::new(config), network, parts.store.clone(), machine).await.map_err(|error| failed(&error))?;
    parts.sequencer.start(raft.clone(), tokio::runtime::Handle::current());
    let sole_member = parts.store.sole_member().clone();
    spawn_boxed(follow_leadership(raft.clone(), parts.sequencer.clone(), sole_member, parts.fatal.clone()));
    spawn_boxed(parts.sequencer.clone().run_timer());
    if listener.is_some() {
        // As one of Raft's tasks, it runs on the thread that has synced.
        TypeConfig::spawn(parts.sequencer.clone().follow_syncs(parts.store.durable()));
    }
    spawn_boxed(maintenance::stand(raft.clone(), parts.peers.clone(), parts.sequencer.clone()));
    spawn_boxed(elections::replace_dead_leader(raft.clone(), parts.peers.clone(), parts.sequencer.clone()));
    spawn_boxed(elections::watch(raft.clone(), parts.peers.clone(), parts.sequencer.clone(), parts.store.clone()));
    let local = Local {
        raft: raft.clone(),
        store: parts.store.clone(),
        replica: parts.replica.clone(),
        sequencer: parts.sequencer.clone(),
        fatal: parts.fatal.clone(),
    };
    let (segments, checkpoints) = (parts.replica.segments().clone(), parts.checkpoints);
    let (giver, store) = (parts.peers.catch_up().giver().clone(), parts.store.clone());
    let (raft_of_keeper, peers) = (raft.clone(), parts.peers.clone());
    let keeper = CheckpointScheduler { raft: raft_of_keeper, store: parts.store, checkpoints, segments, peers, times };
    spawn_boxed(keeper.run(parts.fatal));
    spawn_boxed(space::run(parts.peers.clone()));
    spawn_boxed(giver.run(parts.sequencer.clone(), store));
    parts.peers.start(raft.clone());
    spawn_boxed(super::peers::standby::run(parts.peers.clone(), parts.sequencer));
    // A round trip through Raft's core, after which its metrics name the members.
    let is_initialized = raft.is_initialized().await.map_err(|error| failed(&error))?;
    CrossCheck::start(&parts.peers, local);
    spawn_boxed(super::peers::repair::run(parts.peers.clone()));
    if let Some(listener) = listener {
        let awaits_leader = !is_initialized && identity.role != Role::Alone;
        spawn_boxed(server::serve_behind(gate, awaits_leader, listener, parts.peers.clone()));
    }
    if is_initialized {
        parts.peers.fitness().note_restart();
        second_cluster::check_seeds(&parts.peers).await?;
        if raft.voter_ids().eq([id]) && elections::has_own_membership(&raft, &parts.peers) {
            // The only voter need not wait for an election timeout.
            raft.trigger().elect(false).await.map_err(|error| failed(&error))?;
        }
        return Ok(raft);
    }
    form_cluster(&raft, &parts.peers, identity.role).await?;
    Ok(raft)
}

/// Writes the first membership, unless this node waits for a leader to send it.
async fn form_cluster(raft: &Raft, peers: &Arc<Peers>, role: Role) -> Result<(), LogError> {
    let members = match role {
        Role::Alone => BTreeMap::from([(peers.identity().node_id, peers.me().clone())]),
        Role::Founder(members) => {
            bootstrap::invite(peers, &members).await;
            tracing::info!(members = ?members.keys(), "the cluster is formed");
            members
        }
        Role::Invited => return Ok(()),
    };
    raft.initialize(members).await.map_err(|error| LogError::Raft(error.to_string()))
}

/// Passes leadership changes to the sequencer until Raft stops. The channel is not updated on each commit.
async fn follow_leadership(raft: Raft, sequencer: Arc<Sequencer>, sole_member: SoleMember, fatal: Fatal) {
    let mut metrics = raft.server_metrics();
    let mut heard = sequencer.fitness.leader_changes();
    loop {
        let (leading, voters) = {
            let now = metrics.borrow_watched();
            sole_member.set(now.membership_config.nodes().count());
            let term = now.vote.leader_id.term;
            let (_, newest_term) = sequencer.fitness.newest_leader(now.current_leader, term);
            let leading = (now.state == ServerState::Leader && term == newest_term).then_some(Term(term));
            (leading, now.membership_config.membership().get_joint_config().clone())
        };
        sequencer.leadership(leading, voters);
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { break },
            _ = heard.changed() => {}
        }
    }
    match &raft.metrics().borrow_watched().running_state {
        Ok(()) | Err(openraft::errors::Fatal::Stopped) => {}
        Err(error) => fatal.report(format!("raft failed: {error}")),
    }
    sequencer.leadership(None, Vec::new());
}

/// Starts the periodic retention and compaction scans.
pub fn looks(
    runtime: &Runtime,
    replica: &Arc<Replica>,
    sequencer: &Arc<Sequencer>,
    (retention_every, compaction_every): (Duration, Duration),
) {
    runtime.spawn_boxed(retention::run(replica.clone(), sequencer.clone(), retention_every));
    runtime.spawn_boxed(compaction::run(replica.clone(), sequencer.clone(), compaction_every));
    runtime.spawn_boxed(super::letters::run(replica.clone(), sequencer.clone()));
}

/// Creates the membership component and starts its background tasks.
pub fn membership(
    runtime: &Runtime,
    raft: &Raft,
    peers: &Arc<Peers>,
    replica: &Replica,
    (sequencer, drain, fatal): (&Arc<Sequencer>, Duration, &Fatal),
) -> Arc<Membership> {
    let me = peers.identity().node_id;
    let transfer = Transfer { me, raft: raft.clone(), sequencer: sequencer.clone(), drain };
    let (one, caught_up) = (tokio::sync::Mutex::new(()), tokio::sync::watch::Sender::new(false));
    let membership = Arc::new(Membership { raft: raft.clone(), peers: peers.clone(), transfer, one, caught_up });
    peers.set_cluster_handler(&membership);
    runtime.spawn_boxed(membership.clone().run());
    runtime.spawn_boxed(membership.clone().judge_fitness(replica.segments().clone()));
    runtime.spawn_boxed(membership.clone().hand_over_when_due());
    runtime.spawn_boxed(membership.clone().raise_feature_level());
    runtime.spawn_boxed(membership.clone().catch_up(replica.segments().clone()));
    runtime.spawn_boxed(membership.clone().keep_in_touch(fatal.clone()));
    runtime.spawn_boxed(membership.clone().follow_callers());
    membership
}
