//! The nodes of a run, what happens to them, and what they show.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::super::*;
use super::oracle::{Oracle, View};
use super::relay::{Door, NODES_MAX, Net, ProposalResult};
use super::rng::Rng;
use crate::types::Offset;

/// Nodes that found the cluster; one more may join.
pub(super) const FOUNDERS: usize = 3;
/// Partitions written to.
pub(super) const PARTITIONS: usize = 2;
/// How long a node that reported a fatal error, or whose power is about to go, is waited for.
const DIES_WITHIN: Duration = Duration::from_millis(400);

/// What every disk is wrapped in, if not in a gate.
pub(super) type Wrap = fn(FaultyDisk) -> Arc<dyn Disk>;

/// A node's place.
struct Slot {
    node: Option<TestNode>,
    disk: FaultyDisk,
    /// Holds back the syncs of the process that runs.
    gate: Option<GateDisk>,
    /// Counts its processes.
    process: u64,
    /// It is being started or stopped.
    busy: bool,
    /// A fault was put on its disk: it may report a fatal error.
    injected: bool,
    /// It was started once.
    member: bool,
}

/// See the module.
pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) oracle: Mutex<Oracle>,
    /// Faults are over, and clients finish what they have begun.
    pub(super) over: AtomicBool,
    pub(super) connections: AtomicU64,
    addresses: Vec<String>,
    slots: Mutex<Vec<Slot>>,
    change: Mutex<Rng>,
    wrap: Option<Wrap>,
    began: Instant,
    /// The longest that this machine let a task wait that was due.
    pub(super) stood_still_ms: AtomicU64,
    trace: Mutex<Vec<String>>,
}

/// A connection of a client: to that process of that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Conn {
    pub(super) node: usize,
    process: u64,
    id: ConnectionId,
}

pub(super) fn partition(number: usize) -> TopicPartition {
    TopicPartition { topic: TOPIC, partition: number as i32 }
}

impl World {
    /// Relays, empty disks and no nodes.
    pub(super) fn new(seed: u64, wrap: Option<Wrap>) -> Arc<Self> {
        let mut rng = Rng::new(seed ^ 0x006e_6574);
        let listeners: Vec<TcpListener> = (0..NODES_MAX).map(|_| peer_listener()).collect();
        let addresses = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
        let slot = |_| Slot {
            node: None,
            disk: FaultyDisk::new(rng.next()),
            gate: None,
            process: 0,
            busy: false,
            injected: false,
            member: false,
        };
        let slots = (0..NODES_MAX).map(slot).collect();
        Arc::new(Self {
            net: Net::start(Rng::new(rng.next()), listeners),
            oracle: Mutex::default(),
            over: AtomicBool::new(false),
            connections: AtomicU64::new(1),
            addresses,
            slots: Mutex::new(slots),
            change: Mutex::new(Rng::new(rng.next())),
            wrap,
            began: Instant::now(),
            stood_still_ms: AtomicU64::new(0),
            trace: Mutex::default(),
        })
    }

    /// Notes what happens, for whoever reads a failure.
    pub(super) fn note(&self, what: impl std::fmt::Display) {
        self.trace.lock().push(format!("{:>6} ms  {what}", self.began.elapsed().as_millis()));
    }

    pub(super) fn wrong(&self, what: String) {
        self.note(&what);
        self.oracle.lock().wrong.insert(what);
    }

    pub(super) fn trace(&self) -> String {
        self.trace.lock().join("\n")
    }

    // === Nodes ===

    fn options(&self, at: usize, listener: TcpListener) -> LogOptions {
        let mut options = super::super::cluster::node_options(at as u64 + 1, &self.addresses, Some(listener));
        options.seeds.truncate(FOUNDERS);
        let mut rng = self.change.lock();
        // Small files and frequent checkpoints: what is behind needs a checkpoint soon.
        options.log_file_bytes_max = 64 << 10;
        options.log_prefill_bytes = 16 << 10;
        options.checkpoint_log_bytes = rng.between(16, 256) << 10;
        options.checkpoint_every = Duration::from_millis(rng.between(300, 3_000));
        options.log_retained_bytes = if rng.chance(500) { 0 } else { 256 << 10 };
        options.proposal_timeout = Duration::from_millis(if rng.chance(300) { 800 } else { 10_000 });
        options.transfer_drain = Duration::from_millis(rng.between(0, 400));
        options.leader.replicated_staging = rng.chance(500);
        options
    }

    /// Starts a node, unless it runs or is being started or stopped.
    pub(super) async fn start(self: &Arc<Self>, at: usize) {
        let disk = {
            let mut slots = self.slots.lock();
            let slot = &mut slots[at];
            if slot.busy || slot.node.is_some() {
                return;
            }
            if slot.injected {
                // The fault may still be to come, or it came while the node stopped.
                slot.disk = slot.disk.crash();
            }
            (slot.busy, slot.injected, slot.member) = (true, false, true);
            let gate = GateDisk::new(slot.disk.clone());
            slot.gate = Some(gate.clone());
            self.wrap.map_or_else(|| Arc::new(gate) as Arc<dyn Disk>, |wrap| wrap(slot.disk.clone()))
        };
        let listener = peer_listener();
        self.net.door(at, Door::Open(listener.local_addr().unwrap().port()));
        let options = self.options(at, listener);
        let opened = tokio::task::spawn_blocking(move || open(&disk, options)).await;
        let mut slots = self.slots.lock();
        let slot = &mut slots[at];
        (slot.busy, slot.process) = (false, slot.process + 1);
        match opened {
            Ok(Ok(node)) => slot.node = Some(node),
            Ok(Err(error)) => self.wrong(format!("node {} does not start: {error}", at + 1)),
            Err(panic) => self.wrong(format!("node {} panicked while it started: {panic}", at + 1)),
        }
        drop(slots);
        self.note(format_args!("node {} is up", at + 1));
    }

    /// The power of a node goes. `silent`: so does its machine, and nobody is told.
    pub(super) fn kill(&self, at: usize, silent: bool) {
        self.complain(at);
        let mut slots = self.slots.lock();
        let slot = &mut slots[at];
        let Some(node) = slot.node.take() else { return };
        slot.disk = slot.disk.crash();
        // What its threads still sync is lost on them.
        slot.gate.iter().for_each(GateDisk::open);
        node.log.node.sequencer.stop();
        drop(slots);
        self.net.door(at, if silent { Door::Silent } else { Door::Closed });
        self.net.doom(at, at, if silent { ProposalResult::Lost } else { ProposalResult::Reset });
        self.note(format_args!("node {} is killed{}", at + 1, if silent { ", silently" } else { "" }));
        drop(node);
    }

    /// A fault of a node's disk, and the end that it brings soon.
    pub(super) async fn break_disk(&self, at: usize, fault: impl FnOnce(&FaultyDisk)) {
        let log = {
            let mut slots = self.slots.lock();
            let slot = &mut slots[at];
            let Some(node) = &slot.node else { return };
            slot.injected = true;
            fault(&slot.disk);
            node.log.clone()
        };
        let died = tokio::time::timeout(DIES_WITHIN, log.failed()).await;
        self.note(format_args!("node {}'s disk fails: {died:?}", at + 1));
        drop(log);
        self.kill(at, false);
    }

    /// Holds the syncs of a node back, or lets them through.
    pub(super) fn gate(&self, at: usize, change: fn(&GateDisk)) {
        let slots = self.slots.lock();
        slots[at].gate.iter().filter(|_| !slots[at].busy).for_each(change);
    }

    /// Stops a node as an operator does.
    pub(super) async fn stop(&self, at: usize, step_aside: bool) {
        let node = {
            let mut slots = self.slots.lock();
            let slot = &mut slots[at];
            let Some(node) = slot.node.take() else { return };
            slot.busy = true;
            slot.gate.iter().for_each(GateDisk::open);
            node
        };
        self.note(format_args!("node {} stops", at + 1));
        if step_aside {
            node.log.step_aside().await;
        }
        node.log.shutdown().await;
        let injected = self.slots.lock()[at].injected;
        if let Some(error) = node.log.node.fatal.error().filter(|_| !injected) {
            self.wrong(format!("node {} failed by itself: {error}", at + 1));
        }
        let segments = node.segments.clone();
        tokio::task::spawn_blocking(move || segments.close()).await.unwrap();
        self.net.door(at, Door::Closed);
        drop(node);
        self.slots.lock()[at].busy = false;
        self.note(format_args!("node {} has stopped", at + 1));
    }

    /// Nodes that fail without a fault of their disks do wrong.
    pub(super) fn complain(&self, at: usize) {
        let slots = self.slots.lock();
        let error =
            slots[at].node.as_ref().filter(|_| !slots[at].injected).and_then(|node| node.log.node.fatal.error());
        drop(slots);
        if let Some(error) = error {
            self.wrong(format!("node {} failed by itself: {error}", at + 1));
        }
    }

    /// Makes the fourth node a member, however long that takes.
    pub(super) async fn join(self: Arc<Self>) {
        let new = FOUNDERS;
        self.note("node 4 joins");
        self.start(new).await;
        loop {
            if let Some(log) = self.leader().and_then(|at| self.log(at)) {
                let added = log.add_node(Some(new as u64 + 1), &self.addresses[new]).await;
                if matches!(added, Ok(crate::log::cluster::membership::Changed::Votes(_))) {
                    return self.note("node 4 votes");
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(super) fn log(&self, at: usize) -> Option<Log> {
        self.slots.lock()[at].node.as_ref().map(|node| node.log.clone())
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let slots = self.slots.lock();
        slots.iter().position(|slot| slot.node.as_ref().is_some_and(|node| node.log.serving().is_some()))
    }

    /// Nodes that belong to the cluster, or try to.
    pub(super) fn members(&self) -> Vec<usize> {
        let slots = self.slots.lock();
        (0..NODES_MAX).filter(|at| slots[*at].member).collect()
    }

    // === Clients ===

    /// Opens a connection, if the node runs.
    pub(super) fn connect(&self, node: usize) -> Option<Conn> {
        let slots = self.slots.lock();
        let running = slots[node].node.as_ref()?;
        let id = ConnectionId(self.connections.fetch_add(1, Ordering::Relaxed));
        running.log.accepted(id);
        Some(Conn { node, process: slots[node].process, id })
    }

    /// Hands a request to the node; None if the connection's process is gone.
    pub(super) fn submit(&self, conn: Conn, request: Request) -> Option<Receiver<Response>> {
        let slots = self.slots.lock();
        let slot = &slots[conn.node];
        let node = slot.node.as_ref().filter(|_| slot.process == conn.process)?;
        let caller = Arc::new(Caller { connection: conn.id, ..(*caller()).clone() });
        Some(node.log.submit(caller, request))
    }

    /// Who leads, as that node believes.
    pub(super) fn hint(&self, asked: usize) -> Option<usize> {
        let leader = self.slots.lock()[asked].node.as_ref()?.log.status().leader?;
        Some(leader as usize - 1)
    }

    // === What they show ===

    /// Who serves, and the states at their indices, of every node.
    pub(super) fn watch(&self) {
        for at in 0..NODES_MAX {
            let Some(log) = self.log(at) else { continue };
            let serving = log.serving();
            let (applied, checksum) = log.read(|machine| (machine.applied(), crc32c::crc32c(&machine.to_bytes())));
            drop(log);
            let mut oracle = self.oracle.lock();
            serving.into_iter().for_each(|term| oracle.serves(at, term));
            applied.into_iter().for_each(|(index, _)| oracle.state(at, index.0, checksum));
        }
    }

    /// What a replica shows now; None if it is gone meanwhile, or does not get on.
    pub(super) async fn view(&self, at: usize) -> Option<View> {
        let (log, segments) = {
            let slots = self.slots.lock();
            let node = slots[at].node.as_ref()?;
            (node.log.clone(), node.segments.clone())
        };
        let offsets = || log.read(|machine| (machine.applied(), offsets(machine)));
        let (applied, before) = offsets();
        let (applied, _) = applied?;
        let visible = eventually(|| segments.visible().filter(|visible| *visible >= applied)).await?;
        let mut logs = Vec::new();
        for number in 0..PARTITIONS {
            logs.push(batches(&segments, partition(number), visible)?);
        }
        let behind = || log.read(|machine| machine.applied()).is_some_and(|(index, _)| index >= visible);
        eventually(|| behind().then_some(())).await?;
        let (_, after) = offsets();
        Some(View { node: at, before, after, logs })
    }

    /// How far a replica is, and all that it holds, byte by byte.
    pub(super) fn whole(&self, at: usize) -> Option<(LogIndex, Vec<u8>)> {
        let slots = self.slots.lock();
        let node = slots[at].node.as_ref()?;
        let (applied, mut bytes) = node.log.read(|machine| (machine.applied(), machine.to_bytes()));
        let (index, _) = applied?;
        let visible = node.segments.visible().filter(|visible| *visible == index)?;
        for number in 0..PARTITIONS {
            let read = node.segments.read(partition(number), visible, Offset(0), usize::MAX, true).ok()?;
            bytes.extend_from_slice(&read.concat().ok()?);
        }
        Some((index, bytes))
    }

    /// Ends what still runs.
    pub(super) async fn end(&self) {
        for at in 0..NODES_MAX {
            self.complain(at);
            let node = self.slots.lock()[at].node.take();
            if let Some(node) = node {
                node.log.shutdown().await;
                let segments = node.segments.clone();
                tokio::task::spawn_blocking(move || segments.close()).await.unwrap();
            }
        }
    }
}

/// What something comes to within a quarter of a second; it has no event of its own.
async fn eventually<T>(mut is: impl FnMut() -> Option<T>) -> Option<T> {
    for _ in 0..50 {
        if let Some(found) = is() {
            return Some(found);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    None
}

fn offsets(machine: &Machine) -> std::collections::BTreeMap<String, i64> {
    let of = |(group, state): (&str, &crate::state::group_offsets::GroupOffsetsState)| {
        Some((group.to_owned(), state.offsets.get(&partition(0))?.offset.0))
    };
    machine.group_offsets().iter().filter_map(of).collect()
}

/// Base offset and body of every batch.
fn batches(segments: &Segments, of: TopicPartition, visible: LogIndex) -> Option<Vec<(i64, String)>> {
    let read = segments.read(of, visible, Offset(0), usize::MAX, true).ok()?;
    let bytes = read.concat().ok()?;
    let mut rest = &bytes[..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let len = 12 + u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize;
        let offset = i64::from_be_bytes(rest[..8].try_into().unwrap());
        let body = String::from_utf8_lossy(&rest[61..len]);
        found.push((offset, body.trim_end_matches('.').to_owned()));
        rest = &rest[len..];
    }
    Some(found)
}
