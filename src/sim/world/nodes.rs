//! Starts, runs and ends the nodes' processes, and shows the oracle what they do.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use katomic::disk::FaultyDisk;
use katomic::leader::LeaderSettings;
use katomic::log::{Log, LogOptions, Member, simulation};
use katomic::simulated::Process;
use katomic::simulated::net::StdTcpListener;
use katomic::state::Machine;
use katomic::state::command::FeatureLevel;
use katomic::types::{TopicId, TopicPartition};
use parking_lot::Mutex;

use super::super::disk::{self, Behaviour, DIR, SlowDisk};
use super::super::faults::{Fault, Sickness};
use super::super::invariants::{commit_ring, durable_majority, reads, stale_leader};
use super::super::mutants::Mutant;
use super::super::network::ConnId;
use super::super::node::{Node, NodeId};
use super::super::records::{Record, numbers_in};
use super::super::rng::Rng;
use super::super::trace;
use super::{Event, Setup, Staging, World};

/// The wall clock at the start of the world.
const WALL_MS: i64 = 1_700_000_000_000;
/// The period in which a starved process gets its share of the CPU.
const CPU_PERIOD_US: u64 = 200_000;

/// A machine, whose node may be running.
pub struct Place {
    pub node: Option<Node>,
    pub disk: FaultyDisk,
    pub behaviour: Arc<Mutex<Behaviour>>,
    /// Counts the node's processes.
    pub life: u64,
    /// The speed of the monotonic clock, in thousandths.
    rate: u64,
    wall_offset_ms: i64,
    /// When a paused process continues. 0 once it has.
    pub paused_until_us: u64,
    pub sickness: Option<Sickness>,
    /// A fault of its disk is pending, so the node may fail.
    pub may_fail: bool,
    /// Why its last process exited, if it failed.
    pub failure: Option<String>,
    pub may_stand: bool,
    /// Counts the client connections of this process.
    pub accepted: u64,
}

impl Place {
    pub fn new(setup: &Setup, rng: &mut Rng) -> Self {
        let (lies, synced) = (setup.mutant == Mutant::AcksBeforeSync, Default::default());
        let sync_ms = setup.sync_ms();
        let behaviour = Behaviour { rng: Rng::new(rng.next()), sync_ms, hangs: false, check_ms: 0, lies, synced };
        Self {
            node: None,
            disk: FaultyDisk::new(rng.next()),
            behaviour: Arc::new(Mutex::new(behaviour)),
            life: 0,
            rate: if setup.rough { rng.between(990, 1_010) } else { 1_000 },
            wall_offset_ms: 0,
            paused_until_us: 0,
            sickness: None,
            may_fail: false,
            failure: None,
            may_stand: true,
            accepted: 0,
        }
    }

    fn wall(&self, now_us: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis((WALL_MS + (now_us / 1_000) as i64 + self.wall_offset_ms) as u64)
    }
}

/// Returns the address at which a node listens for its peers.
pub fn address(node: NodeId) -> String {
    format!("node-{}:33145", node + 1)
}

impl World {
    fn options(&mut self, node: NodeId) -> LogOptions {
        let (staging, host) = (self.setup.staging[node], format!("node-{}", node + 1));
        let me = Member { node_id: node as u64 + 1, host, port: 9092, rpc: address(node), ..Member::default() };
        let leader =
            LeaderSettings { replicated_staging: staging == Staging::Replicated, ..self.setup.settings.clone() };
        let mut options = LogOptions::new(DIR.into(), me, leader);
        options.listener = Some(StdTcpListener);
        options.seeds = self.nodes().map(address).collect();
        options.staging.auto = staging == Staging::Auto;
        options.staging.restartable_id_prefixes = vec![super::RESTARTABLE.to_owned()];
        if let Some(kept_ms) = self.setup.kept_ms {
            katomic::log::simulation::use_tiny_budgets(&mut options, kept_ms);
        }
        options.proposal_timeout = Duration::from_millis(self.setup.proposal_timeout_ms);
        options.transfer_drain = Duration::from_millis(300);
        if self.now_us < self.setup.upgraded_ms * 1_000 {
            options.feature_level_max = FeatureLevel::INITIAL;
        }
        if let Some(store) = &self.store {
            options.archive = store.options(node);
        }
        // Small files and caches, and frequent checkpoints: a node that falls behind soon needs a checkpoint.
        (options.log_file_bytes_max, options.log_prefill_bytes) = (64 << 10, 16 << 10);
        if self.setup.rough {
            options.tail_cache_bytes_max = 1 << self.rng.between(12, 20);
            options.checkpoint_log_bytes = self.rng.between(16, 256) << 10;
            options.checkpoint_every = Duration::from_millis(self.rng.between(1_000, 8_000));
            options.log_retained_bytes = if self.rng.chance(500) { 0 } else { 256 << 10 };
        }
        options
    }

    /// Starts a node on its disk, unless it runs.
    pub fn start(&mut self, node: NodeId) {
        self.start_with(node, |_| ());
    }

    /// Starts a node on its disk, unless it runs. `change` edits its options.
    pub fn start_with(&mut self, node: NodeId, change: impl FnOnce(&mut LogOptions)) {
        if self.places[node].node.is_some() {
            return;
        }
        let mut options = self.options(node);
        change(&mut options);
        let place = &mut self.places[node];
        (place.life, place.accepted, place.failure) = (place.life + 1, 0, None);
        // Recovery keeps and syncs the unsynced writes that survived.
        for path in disk::files(&place.disk, &Path::new(DIR).join("log")) {
            place.behaviour.lock().synced.extend(numbers_in(&disk::content(&place.disk, &path)));
        }
        let disk = Arc::new(SlowDisk { inner: place.disk.clone(), behaviour: place.behaviour.clone() });
        let process = Process::new(&self.network, node, place.wall(self.now_us));
        place.node = Some(Node::start(process, disk, options, self.now_us));
        self.links.is_off[node] = false;
    }

    /// Ends a node's process at once. Its writes stay in the page cache, and its connections are closed.
    pub fn kill(&mut self, node: NodeId) {
        self.oracle.counts.recovered += self.with(node, simulation::standby).map_or(0, |it| it.recovered);
        if self.places[node].node.take().is_none() {
            return;
        }
        trace::note(|| format!("node {node} is down"));
        self.places[node].paused_until_us = 0;
        let of_node = self.conns.iter().filter(|(_, conn)| conn.node == node && conn.open_at_server);
        for conn in of_node.map(|(id, _)| *id).collect::<Vec<ConnId>>() {
            self.reset(conn);
        }
    }

    /// Cuts a machine's power. Unsynced writes may be lost, and its peers hear nothing until it is back.
    pub fn crash(&mut self, node: NodeId) {
        self.kill(node);
        let place = &mut self.places[node];
        (place.disk, place.may_fail) = (place.disk.crash(), false);
        self.links.is_off[node] = true;
    }

    /// Sets how far a machine's wall clock is off.
    pub fn set_wall_offset(&mut self, node: NodeId, offset_ms: i64) {
        let place = &mut self.places[node];
        place.wall_offset_ms = offset_ms;
        place.node.iter().for_each(|running| running.process.set_wall(place.wall(self.now_us)));
    }

    /// Starts `work` as a task of a node, if the node is open.
    pub fn spawn<F>(&self, node: NodeId, work: impl FnOnce(Log) -> F) -> Option<tokio::task::JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.with(node, |log| tokio::spawn(work(log.clone())))
    }

    /// Calls `work` inside a node, if the node is open.
    pub fn with<T>(&self, node: NodeId, work: impl FnOnce(&Log) -> T) -> Option<T> {
        self.places[node].node.as_ref()?.with(work)
    }

    /// Lets a node run for the millisecond that begins now.
    pub(super) fn run_node(&mut self, node: NodeId) {
        let place = &mut self.places[node];
        let is_starved = place.sickness == Some(Sickness::StarvedCpu);
        if is_starved && place.node.is_some() && self.now_us % CPU_PERIOD_US >= CPU_PERIOD_US / 10 {
            place.paused_until_us = place.paused_until_us.max((self.now_us + 1).next_multiple_of(CPU_PERIOD_US));
        }
        let Some(running) = place.node.as_mut().filter(|_| place.paused_until_us <= self.now_us) else { return };
        let age = |at_us: u64| Duration::from_millis((at_us - running.started_us) * place.rate / 1_000_000);
        let (begin, end, served) = (age(self.now_us), age(self.now_us + 1_000), running.serving);
        trace::running(Some(node));
        if std::mem::take(&mut place.paused_until_us) > 0 {
            running.process.skip_to(begin);
        }
        let exit = running.run_to(end, place.may_stand);
        trace::running(None);
        if let Some(term) = running.serving.filter(|term| Some(*term) != served) {
            self.oracle.serves(node, term, self.now_us);
            stale_leader::serves(self, term);
        }
        self.observe(node);
        if let Some(failure) = exit {
            self.exited(node, failure);
        }
    }

    /// Shows the oracle what a node has applied, then sends its responses.
    pub(super) fn observe(&mut self, node: NodeId) {
        let all = simulation::take_applied();
        let indexes = all.first().zip(all.last()).map(|(first, last)| first.index.0..last.index.0 + 1);
        for applied in all {
            if applied.index.0 == self.oracle.canon.len() as u64 {
                durable_majority::applied(&self.places, self.voters, &applied);
            }
            self.trace.mix(applied.index.0 << 8 | node as u64);
            self.oracle.applied(node, &applied);
            self.places[node].node.iter_mut().for_each(|running| running.applied += 1);
        }
        if let Some((running, indexes)) = self.places[node].node.as_ref().zip(indexes) {
            running.with(|log| commit_ring::check(&mut self.oracle.commits, node, log, indexes));
        }
        self.collect_responses(node);
    }

    fn exited(&mut self, node: NodeId, failure: Option<String>) {
        match &failure {
            None => self.kill(node),
            Some(error) => {
                assert!(self.places[node].may_fail, "node {node} failed without a fault of its disk: {error}");
                self.crash(node);
            }
        }
        self.places[node].failure = failure;
        if self.restarts_nodes {
            let delay_us = self.rng.between(100_000, 1_500_000);
            self.after(delay_us, Event::Fault(Fault::Restart(node)));
        }
    }

    /// Reads up to `count` batches from a node's segments, and checks them.
    pub fn read(&self, node: NodeId, at: TopicPartition, from: i64, count: usize) -> Option<Vec<Record>> {
        let mut records = self.places[node].node.as_ref()?.read(at, from, count.saturating_mul(100))?.ok()?;
        reads::read(&self.oracle, node, at, &records);
        records.truncate(count);
        Some(records)
    }

    /// Returns the id of a topic, as the leader knows it.
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.ask_state(|machine| machine.topics().named(name).map(|topic| topic.id))
    }

    /// Looks something up in the leader's state, if there is a leader.
    pub fn ask_state<T>(&self, look: impl FnOnce(&Machine) -> Option<T>) -> Option<T> {
        let (_, node) = self.serving()?;
        self.with(node, |log| log.read(look))?
    }

    /// Returns the leader that a node would name in Metadata, if clients can reach the node.
    pub fn leader_hint(&self, node: NodeId) -> Option<NodeId> {
        let reachable = !self.links.cut_up[node] && !self.links.cut_down[node];
        let leader = self.with(node, |log| log.status().leader).filter(|_| reachable)??;
        Some(leader as NodeId - 1)
    }

    /// Returns the newest term that is served, and its node.
    pub fn serving(&self) -> Option<(u64, NodeId)> {
        let serves = |(node, place): (NodeId, &Place)| Some((place.node.as_ref()?.serving?, node));
        self.places.iter().enumerate().filter_map(serves).max()
    }
}
