//! Catch-up from a checkpoint: a follower that needs entries which the leader has purged pulls the leader's newest
//! checkpoint.
//!
//! ```text
//!  leader:    openraft ─▶ full_snapshot ─▶ repeats its Offer until the checkpoint is installed
//!  follower:  a thread pulls pieces at a bounded rate (Incoming) ─▶ raft.install_full_snapshot
//! ```
//!
//! The leader only polls for progress, so each call is short. The follower pulls over a separate connection. Pulled
//! data stays in `incoming/`, so a transfer resumes after a broken connection, a leader change or a restart. One
//! checkpoint is pulled at a time. An offer is never reported as installed because an older checkpoint was, since
//! openraft relies on the offered index.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{Snapshot, SnapshotMeta};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::link::Link;
use super::message::{Answer, Class, PeerRequest};
pub use super::payloads::Offered;
use super::repair::PeerReplicas;
use super::throttle::Throttle;
use super::{ANSWER_WITHIN, Peers};
use crate::log::checkpoint::{Cut, recovery};
use crate::log::raft::types::{LogId, Vote, log_id};
use crate::log::sequencer::Raft;
use crate::os::thread::{self, JoinHandle};
use crate::os::{Instant, block_on};
use crate::segments::{
    Incoming, Offer, Piece, PieceRequest, SegmentError, Segments, Staged, TransferError, TransferProgress, Want,
};
use crate::state::command::FeatureLevel;

/// How often the leader polls for progress.
pub const ASK_EVERY: Duration = Duration::from_millis(200);
/// How long a peer may take to read a piece: its disk may be busy.
const PIECE_WITHIN: Duration = Duration::from_secs(10);
/// How long a transfer may stall before it is abandoned. The leader then offers again.
const STALL_MAX: Duration = Duration::from_secs(15);
/// If a transfer has made progress within this time, an offer of another checkpoint waits for it to finish.
const MOVING_WITHIN: Duration = Duration::from_secs(3);
/// Pause after a failed call.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How often progress is logged.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The transfer of one checkpoint to this node.
struct Transfer {
    offer: Offer,
    /// The node that offers it, and its address.
    source: (u64, String),
    state: Mutex<State>,
    cancelled: AtomicBool,
}

impl Transfer {
    fn end(&self, how: Result<(), String>) {
        let mut state = self.state.lock();
        (state.ended, state.moved) = (Some(how), Instant::now());
    }
}

/// Marks a transfer as failed if its thread panics. Otherwise no further transfer would start.
struct PanicGuard(Arc<Transfer>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if self.0.state.lock().ended.is_none() {
            self.0.end(Err("the thread that pulled it panicked".to_owned()));
        }
    }
}

struct State {
    vote: Vote,
    progress: TransferProgress,
    moved: Instant,
    ended: Option<Result<(), String>>,
}

/// This node's incoming checkpoint transfer, and the throttle for the catch-up traffic that it sends.
pub struct CatchUp {
    segments: Segments,
    /// The limit for pulling, in bytes per second. A change also affects a running transfer.
    rate: Arc<AtomicU64>,
    giver: Arc<Throttle>,
    transfer: Mutex<Option<Arc<Transfer>>>,
    /// The thread that pulls, or the last one that did.
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// The progress of a transfer, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CatchUpProgress {
    /// A checkpoint is being pulled.
    pub pulling: bool,
    /// The size of the files that differ from the local ones, or 0 while unknown.
    pub total_bytes: u64,
    /// How many of those bytes are in place.
    pub done_bytes: u64,
}

impl CatchUp {
    /// Creates the catch-up state. Pulling and sending are each limited to `rate` bytes per second.
    pub fn new(segments: Segments, rate: u64) -> Arc<Self> {
        let (giver, rate) = (Throttle::new(rate), Arc::new(rate.into()));
        Arc::new(Self { segments, rate, giver, transfer: Mutex::default(), thread: Mutex::default() })
    }

    /// Changes the limit for pulling and for sending, in bytes per second.
    pub fn change_rate(&self, rate: u64) {
        self.rate.store(rate, Ordering::Relaxed);
        self.giver.change_most(rate);
    }

    /// Returns the throttle for the catch-up traffic that this node sends.
    pub fn giver(&self) -> &Arc<Throttle> {
        &self.giver
    }

    /// Returns the partition logs.
    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    /// Returns the progress of the current transfer, if any.
    pub fn progress(&self) -> CatchUpProgress {
        let transfer = self.transfer.lock();
        transfer.as_ref().map_or_else(CatchUpProgress::default, |transfer| {
            let state = transfer.state.lock();
            CatchUpProgress {
                pulling: state.ended.is_none(),
                total_bytes: state.progress.total,
                done_bytes: state.progress.done,
            }
        })
    }

    /// Publishes the catch-up metrics.
    pub fn publish_metrics(&self) {
        let progress = self.progress();
        metrics::gauge!("katomic_raft_catch_up_active").set(f64::from(u8::from(progress.pulling)));
        metrics::gauge!("katomic_raft_catch_up_wanted_bytes").set(progress.total_bytes as f64);
        metrics::gauge!("katomic_raft_catch_up_done_bytes").set(progress.done_bytes as f64);
        metrics::gauge!("katomic_raft_catch_up_rate_bytes").set(self.giver.rate());
        metrics::counter!("katomic_raft_catch_up_given_bytes_total").absolute(self.giver.given());
    }

    /// Handles a new or repeated offer from the leader with `vote`. Must be called on Raft's runtime.
    pub fn offered(
        self: &Arc<Self>,
        peers: &Arc<Peers>,
        raft: &Raft,
        vote: Vote,
        offer: Offer,
        source: (u64, String),
    ) -> Offered {
        let installed = |vote: &Vote| Offered::Installed(crate::log::raft::types::encode_vote(vote).to_vec());
        {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let deposed = metrics.vote.leader_id.term > vote.leader_id.term;
            let is_there = |id: Option<LogId>| id.is_some_and(|id| id.index() >= offer.index.0);
            // A follower applies entries before it has synced them, and the leader counts this answer as a sync.
            let is_durable = is_there(metrics.snapshot) || peers.cross_check().is_durable(offer.index.0);
            if deposed || (is_there(metrics.last_applied) && is_durable) {
                return installed(&metrics.vote);
            }
            // openraft marks a checkpoint as committed before its files are in place. The leader must not rely on it
            // yet.
            if is_there(metrics.local_committed) {
                let done = self.progress();
                return Offered::Pulling(done.done_bytes, done.total_bytes);
            }
        }
        // Otherwise its manifest would be pulled again for each offer.
        if let Some(needed) = self.segments.note_offer(offer) {
            return Offered::Failed(format!("the disk is full: {needed} bytes must be free for this checkpoint"));
        }
        let mut current = self.transfer.lock();
        if let Some(transfer) = current.as_ref() {
            let mut state = transfer.state.lock();
            let same = transfer.offer == offer;
            match &state.ended {
                None if (same && transfer.source == source) || state.moved.elapsed() < MOVING_WITHIN => {
                    state.vote = vote;
                    return Offered::Pulling(state.progress.done, state.progress.total);
                }
                None => transfer.cancelled.store(true, Ordering::Relaxed),
                // Raft's metrics may show the installation slightly late.
                Some(Ok(())) if same && state.moved.elapsed() < MOVING_WITHIN => {
                    return Offered::Pulling(state.progress.done, state.progress.total);
                }
                Some(ended) if same => {
                    let why = ended.clone().err().unwrap_or_else(|| "Raft does not have what was installed".to_owned());
                    drop(state);
                    *current = None;
                    return Offered::Failed(why);
                }
                Some(_) => {}
            }
        }
        let state = State { vote, progress: TransferProgress::default(), moved: Instant::now(), ended: None };
        let (state, cancelled) = (Mutex::new(state), AtomicBool::new(false));
        let transfer = Arc::new(Transfer { offer, source, state, cancelled });
        *current = Some(transfer.clone());
        drop(current);
        self.spawn(Puller {
            transfer,
            segments: self.segments.clone(),
            peers: peers.clone(),
            raft: raft.clone(),
            rate: self.rate.clone(),
        });
        Offered::Pulling(0, 0)
    }

    fn spawn(&self, puller: Puller) {
        let mut thread = self.thread.lock();
        let previous = thread.take();
        let runtime = Handle::current();
        let transfer = puller.transfer.clone();
        let started = thread::Builder::new().name("catch-up".to_owned()).spawn(move || {
            // Two threads must not write the same files.
            if let Some(previous) = previous {
                let _ = previous.join();
            }
            let guard = PanicGuard(puller.transfer.clone());
            let ended = puller.run(&runtime);
            if let Err(why) = &ended {
                tracing::warn!(why, "the checkpoint transfer was interrupted; the received data is kept");
            }
            guard.0.end(ended);
        });
        match started {
            Ok(started) => *thread = Some(started),
            Err(error) => transfer.end(Err(error.to_string())),
        }
    }

    /// Stops pulling. Blocks until it has stopped.
    pub fn stop(&self) {
        if let Some(transfer) = self.transfer.lock().as_ref() {
            transfer.cancelled.store(true, Ordering::Relaxed);
        }
        // The lock is released first: an offer that arrives meanwhile takes it on one of Raft's threads.
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }
}

/// Reads a piece of a checkpoint for a peer. Blocks.
pub fn piece(segments: &Segments, want: &Want) -> (Answer, Option<bytes::Bytes>) {
    match segments.piece(want) {
        Ok(Piece { crc, bytes }) => (Answer::Piece { crc }, Some(bytes)),
        Err(TransferError::Gone) => (Answer::NotHeld, None),
        Err(error @ TransferError::Segments(_)) => (Answer::No(error.to_string()), None),
    }
}

/// Pulls and installs one checkpoint, on its own thread.
struct Puller {
    transfer: Arc<Transfer>,
    segments: Segments,
    peers: Arc<Peers>,
    raft: Raft,
    rate: Arc<AtomicU64>,
}

impl Puller {
    fn run(&self, runtime: &Handle) -> Result<(), String> {
        let started = Instant::now();
        let offer = self.transfer.offer;
        tracing::info!(index = offer.index.0, from = self.transfer.source.0, "pulling a checkpoint to catch up");
        let (staged, progress) = self.pull(runtime)?;
        let loaded = recovery::load(Some(staged.checkpoint().clone())).map_err(|error| error.to_string())?;
        let Some((machine, last_membership)) = loaded else { return Err("an empty checkpoint".to_owned()) };
        let meta = SnapshotMeta { last_log_id: Some(log_id(offer.index, offer.term)), last_membership };
        let snapshot = Snapshot { meta, snapshot: Cut::received(machine, Arc::new(staged)) };
        let pulled = started.elapsed();
        let vote = self.transfer.state.lock().vote;
        let response = block_on(runtime, self.raft.install_full_snapshot(vote, snapshot));
        let response = response.map_err(|error| error.to_string())?;
        if response.vote != vote {
            // openraft refuses a snapshot by returning its own vote, not an error.
            return Err(format!("the offer's vote {vote} is not the one followed, {}", response.vote));
        }
        let (install_ms, pull_ms) = ((started.elapsed() - pulled).as_millis() as u64, pulled.as_millis() as u64);
        tracing::info!(
            index = offer.index.0,
            bytes = progress.pulled,
            pull_ms,
            install_ms,
            "installed a checkpoint; replication continues from the log"
        );
        Ok(())
    }

    fn pull(&self, runtime: &Handle) -> Result<(Staged, TransferProgress), String> {
        let failed = |error: SegmentError| error.to_string();
        let mut incoming = Incoming::begin(self.segments.clone(), self.transfer.offer).map_err(failed)?;
        let source = Some(self.transfer.source.clone());
        incoming.repair_from(Box::new(PeerReplicas::new(self.peers.clone(), runtime.clone(), source)));
        let mut throttle = PullLimiter { rate: self.rate.clone(), next: Instant::now() };
        let mut link = None;
        let (mut still, mut logged) = (Instant::now(), Instant::now());
        let counter = metrics::counter!("katomic_raft_catch_up_bytes_total");
        while let Some(request) = incoming.wants() {
            if self.transfer.cancelled.load(Ordering::Relaxed) {
                return Err("this node stops, or another leader offers a checkpoint".to_owned());
            }
            match block_on(runtime, self.ask(&mut link, &request)) {
                Ok(Some(piece)) => {
                    throttle.take(piece.bytes.len());
                    counter.increment(piece.bytes.len() as u64);
                    let level = link.as_ref().map(|link: &Link| link.agreement().peer.current);
                    incoming.allow_skipping(level >= Some(FeatureLevel::STANDBY));
                    incoming.got(&request, &piece).map_err(failed)?;
                    still = Instant::now();
                }
                Ok(None) => return Err("the other node does not hold that checkpoint any more".to_owned()),
                Err(error) => {
                    link = None;
                    incoming.lost(request);
                    if still.elapsed() > STALL_MAX {
                        return Err(format!("node {}: {error}", self.transfer.source.0));
                    }
                    thread::sleep(RETRY_AFTER);
                }
            }
            let progress = incoming.progress();
            let mut state = self.transfer.state.lock();
            (state.progress, state.moved) = (progress, still);
            drop(state);
            if logged.elapsed() >= LOG_EVERY {
                logged = Instant::now();
                tracing::info!(done = progress.done, of = progress.total, pulled = progress.pulled, "catching up");
            }
        }
        let progress = incoming.progress();
        Ok((incoming.finish().map_err(failed)?, progress))
    }

    /// Requests one piece. Returns None if the source has released the checkpoint.
    async fn ask(&self, link: &mut Option<Link>, request: &PieceRequest) -> io::Result<Option<Piece>> {
        let (source, address) = &self.transfer.source;
        let link = match link {
            Some(link) => link,
            None => link.insert(Link::open(self.peers.clone(), Some(*source), address, Class::Bulk).await?),
        };
        match link.ask(&PeerRequest::Piece(request.want), None, PIECE_WITHIN).await? {
            (Answer::Piece { crc }, bytes) => {
                let piece = Piece { crc, bytes };
                if piece.answers(&request.want) {
                    Ok(Some(piece))
                } else {
                    Err(io::Error::other("a piece was damaged in transit"))
                }
            }
            (Answer::NotHeld, _) => Ok(None),
            (Answer::No(why), _) => Err(io::Error::other(why)),
            (other, _) => Err(io::Error::other(format!("{other:?} in response to a piece request"))),
        }
    }
}

/// Limits the rate of pulling. Idle time earns no credit.
struct PullLimiter {
    /// Bytes per second.
    rate: Arc<AtomicU64>,
    next: Instant,
}

impl PullLimiter {
    fn take(&mut self, bytes: usize) {
        let (now, rate) = (Instant::now(), self.rate.load(Ordering::Relaxed).max(1));
        self.next = self.next.max(now) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        thread::sleep(self.next.saturating_duration_since(now));
    }
}

/// Offers the leader's newest checkpoint over `link` until it is installed. Returns the follower's vote.
///
/// # Errors
/// If there is no checkpoint at index `least` or later, the follower cannot be reached, or its transfer fails.
pub async fn offer(link: &mut Link, peers: &Peers, target: u64, vote: &Vote, least: u64) -> io::Result<Vote> {
    let segments = peers.catch_up().segments();
    let Some(offer) = segments.offer() else {
        return Err(io::Error::other("this node has no checkpoint to offer, or too many are being pulled"));
    };
    if offer.index.0 < least {
        // This should not happen: the manifest becomes durable before openraft learns of it.
        return Err(io::Error::other("the newest checkpoint is older than openraft's snapshot"));
    }
    let ask = PeerRequest::Offer {
        vote: crate::log::raft::types::encode_vote(vote).to_vec(),
        offer,
        from: peers.identity().node_id,
        address: peers.me().rpc.clone(),
    };
    loop {
        match link.ask(&ask, None, ANSWER_WITHIN).await?.0 {
            Answer::Offered(Offered::Installed(vote)) => {
                let vote = crate::log::raft::types::decode_vote(&vote);
                return vote.ok_or_else(|| io::Error::other("a vote that cannot be decoded"));
            }
            // Keep the checkpoint even if no piece is requested: the follower may still be pulling an older one.
            Answer::Offered(Offered::Pulling(done, total)) => {
                peers.note_pulling(target, Some((done, total)));
                segments.keep(offer.index);
                tokio::time::sleep(ASK_EVERY).await;
            }
            Answer::Offered(Offered::Failed(why)) | Answer::No(why) => return Err(io::Error::other(why)),
            other => return Err(io::Error::other(format!("{other:?} to an offer of a checkpoint"))),
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_gauge!("katomic_raft_catch_up_active", "1 while this node downloads a checkpoint from a peer");
    describe_gauge!("katomic_raft_catch_up_wanted_bytes", Unit::Bytes, "Checkpoint bytes this node needs to catch up");
    describe_gauge!("katomic_raft_catch_up_done_bytes", Unit::Bytes, "Checkpoint bytes that this node has received");
    describe_gauge!(
        "katomic_raft_catch_up_rate_bytes",
        Unit::Bytes,
        "Current limit on the bytes per second that this node sends to peers that are catching up"
    );
    describe_counter!("katomic_raft_catch_up_bytes_total", Unit::Bytes, "Checkpoint bytes downloaded from peers");
    describe_counter!("katomic_raft_catch_up_given_bytes_total", Unit::Bytes, "Catch-up bytes sent to lagging peers");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogIndex, Term};

    #[test]
    fn a_checkpoint_transfer_fails_when_its_thread_panics() {
        let offer = Offer { index: LogIndex(1), term: Term(1), manifest_bytes: 0 };
        let progress = TransferProgress::default();
        let state = State { vote: Vote::new_committed(1, 1), progress, moved: Instant::now(), ended: None };
        let (source, state, cancelled) = ((1, String::new()), Mutex::new(state), AtomicBool::new(false));
        let transfer = Arc::new(Transfer { offer, source, state, cancelled });
        let guard = PanicGuard(transfer.clone());
        let thread = std::thread::spawn(move || {
            let _guard = guard;
            panic!("as a bug would");
        });
        assert!(thread.join().is_err());
        assert!(matches!(transfer.state.lock().ended, Some(Err(_))));
    }

    #[test]
    fn a_checkpoint_download_keeps_its_rate_without_a_burst_after_idling() {
        let start = Instant::now();
        let mut throttle = PullLimiter { rate: Arc::new(1_000_000.into()), next: start };
        (0..10).for_each(|_| throttle.take(10_000));
        let ran = start.elapsed();
        assert!(ran >= Duration::from_millis(100), "{ran:?}");
        std::thread::sleep(Duration::from_millis(50));
        let idle = Instant::now();
        throttle.take(30_000);
        assert!(idle.elapsed() >= Duration::from_millis(30));
    }
}
