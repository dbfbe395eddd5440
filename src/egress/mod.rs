//! Shares the node's outgoing bandwidth: paces large fetch responses, and finds out when the network is full.
//!
//! ```text
//!  sockets ─ TCP_INFO ─▶ signal ─▶ control ─▶ bytes per second ─▶ bucket ─▶ turns of each connection's sender
//!                            ▲
//!              probes of the other nodes
//! ```
//!
//! Readers with a backlog fill every queue on the network, and Raft's entries and the responses to commits then wait
//! behind their records. So large responses go slightly slower than the network, and only fetches ever wait here. See
//! decision 15 in `docs/internals/decisions/`.
//!
//! Begin reading at `Egress::adjust`, which runs twenty times a second.

mod bucket;
mod control;
mod probes;
mod report;
mod response_size;
mod sender;
mod signal;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use bucket::Bucket;
pub(crate) use control::TICK;
use control::{Control, Tick};
use probes::Probes;
pub(crate) use report::{MoveReason, ReadReport, describe_metrics};
pub(crate) use response_size::ResponseSize;
pub(crate) use sender::ResponseKind;
pub use sender::Sender;
use signal::Signal;
use socket::Socket;

/// On a full network, a response takes this part of a second, so that a commit behind it waits less than one.
const RESPONSE_SECONDS: f64 = 0.75;
/// However many readers share the network, a response may be this large. Smaller ones would escape the bucket.
const SHARE_BYTES_MIN: usize = 2 * sender::PACED_ABOVE;

/// The outgoing bandwidth of one node.
#[derive(Debug, Default)]
pub(crate) struct Egress {
    bucket: Bucket,
    /// The bytes of this tick, by `ResponseKind`. Raft's count as `Other`.
    written: [AtomicU64; 4],
    /// The bytes of this tick's watched responses whose connection has no `TCP_INFO`.
    unobserved: AtomicU64,
    probes: Mutex<Probes>,
    /// The sockets that may hold unacknowledged records.
    sockets: Mutex<Vec<Arc<Socket>>>,
    /// The connections that wait for their turn.
    senders: AtomicUsize,
    /// What each socket gets in a second while the network is full, and otherwise 0.
    socket_rate: AtomicU64,
    /// See `Control::paces_watched`.
    paces_watched: AtomicBool,
    control: Mutex<Control>,
    report: Mutex<ReadReport>,
}

impl Egress {
    /// Counts bytes that were sent to another node.
    pub fn sent_to_peer(&self, bytes: u64) {
        self.written[ResponseKind::Other as usize].fetch_add(bytes, Relaxed);
    }

    /// Sets the peer addresses of the other nodes, whose paths show whether a queue is on this node's network.
    pub fn set_other_nodes(&self, addresses: &[SocketAddr]) {
        self.probes.lock().set_addresses(addresses, Instant::now());
    }

    /// Returns the size of a response that one more reader would receive within a second.
    pub fn response_bytes_max(&self) -> usize {
        let paced = self.bucket.rate().map(|rate| rate / (self.senders.load(Relaxed) as u64 + 1));
        match paced.unwrap_or_else(|| self.socket_rate.load(Relaxed)) {
            0 if paced.is_none() => usize::MAX,
            rate => ((rate as f64 * RESPONSE_SECONDS) as usize).max(SHARE_BYTES_MIN),
        }
    }

    /// Ends a tick of this length: samples the sockets, and sets the bucket's rate. `limit` is the operator's.
    pub fn adjust(&self, length: Duration, limit: Option<u64>) {
        let (now, seconds) = (Instant::now(), length.as_secs_f64().max(0.001));
        let (mut sockets, mut samples) = (std::mem::take(&mut *self.sockets.lock()), Vec::new());
        sockets.retain(|socket| socket.sample(now, &mut samples));
        self.sockets.lock().append(&mut sockets);
        let signal = self.of_own_network(Signal::of(&samples, seconds), now);
        let [other, small, watched, large] = self.written.each_ref().map(|bytes| bytes.swap(0, Relaxed));
        let (fetched, rate) = (small + watched + large, |bytes: u64| bytes as f64 / seconds);
        let tick = Tick {
            delivered: rate(signal.delivered + other + small + self.unobserved.swap(0, Relaxed)),
            written: rate(other + fetched),
            fetched: rate(fetched),
            unpaced: rate(other + small),
            watched: rate(watched),
            has_waited: self.bucket.has_delayed(now),
            limit: limit.map(|limit| limit as f64),
            signal,
        };
        let mut control = self.control.lock();
        let pause = control.after(&tick);
        self.bucket.set_rate(control.readers_rate().map(|rate| rate as u64), now + pause);
        self.paces_watched.store(control.paces_watched(), Relaxed);
        let each = control.delivered() / samples.len().max(1) as f64;
        self.socket_rate.store(if control.is_full() { each as u64 } else { 0 }, Relaxed);
        self.update_report(|report| {
            report.sent_bytes += fetched;
            report.bytes_per_second = control.fetched() as u64;
            (report.is_full, report.limit_bytes_per_second) = (control.is_full(), self.bucket.rate());
        });
    }

    /// Drops the signs of a full network unless that network is this node's own.
    fn of_own_network(&self, signal: Signal, now: Instant) -> Signal {
        let mut probes = self.probes.lock();
        probes.advance((signal.has_queue || signal.is_congested).then_some(signal.wait), now);
        if probes.is_queue_own() { signal } else { Signal { has_queue: false, is_congested: false, ..signal } }
    }

    /// Returns the part of this node's bytes that readers get.
    pub fn readers_part(&self) -> f64 {
        self.control.lock().readers_part()
    }

    /// Counts a connection that was sent to another node, or came back.
    pub fn count_move(&self, reason: MoveReason) {
        self.update_report(|report| *report.moves.entry(reason.label().to_owned()).or_default() += 1);
    }

    /// Returns what other nodes and the operator learn of this node's readers.
    pub fn report(&self) -> ReadReport {
        self.report.lock().clone()
    }

    pub fn update_report(&self, change: impl FnOnce(&mut ReadReport)) {
        change(&mut self.report.lock());
    }
}
