//! One running node: the real log, Raft, write-ahead log and segments, in a simulated process.
//!
//! Requests go straight to `Log::submit`. The Kafka listener and its handlers are not part of the simulation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use katomic::config::limits::FREE_BYTES_MIN;
use katomic::disk::Disk;
use katomic::leader::request::Response;
use katomic::log::{Log, LogOptions, simulation};
use katomic::segments::{SegmentError, SegmentOptions, Segments};
use katomic::simulated::{Process, spawn_blocking};
use katomic::types::{Offset, TopicPartition};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::JoinHandle;

use super::disk::DIR;
use super::invariants::commit_ring::RING_BYTES;
use super::network::{ConnId, RequestId};
use super::records::{Record, records_in};

/// Smaller reads of evicted segments are raised to this size, so that they share their result.
const COLD_BYTES_MIN: usize = 1 << 10;

/// A node's number, from 0. Its id in the cluster is one more.
pub type NodeId = usize;

/// A request that the node has not answered.
pub struct Pending {
    pub conn: ConnId,
    pub id: RequestId,
    pub response: Receiver<Response>,
    /// What a mutant answers instead of an error.
    pub instead: Option<Response>,
    pub submitted_us: u64,
    /// The term that the node served, and the entries it had applied, when the request arrived.
    pub term: Option<u64>,
    pub applied: u64,
}

/// A node that has opened its data directory.
#[derive(Clone)]
pub struct Open {
    pub log: Log,
    pub segments: Segments,
}

/// A read that needs the object store, and so runs on a thread of the node.
struct ColdRead {
    /// The partition's high watermark when it began.
    end: Offset,
    result: Receiver<Vec<Record>>,
    records: Option<Vec<Record>>,
}

/// See the module.
pub struct Node {
    /// None until the directory is open.
    pub open: Option<Open>,
    /// Ends when the process would exit: with the reason, or without one after a clean stop.
    exit: JoinHandle<Option<String>>,
    opened: Receiver<Open>,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    /// While it is set, the node starts no election.
    held_elections: Option<Box<dyn Send>>,
    pub pending: Vec<Pending>,
    /// By partition, offset and size.
    cold_reads: RefCell<BTreeMap<(TopicPartition, i64, usize), ColdRead>>,
    /// The term that it served when it last ran.
    pub serving: Option<u64>,
    /// How many entries this process has applied.
    pub applied: u64,
    /// The world's time at the start of the process.
    pub started_us: u64,
    pub process: Process,
}

/// Returns the options of every node's segments.
pub fn segment_options() -> SegmentOptions {
    SegmentOptions {
        dir: Path::new(DIR).join("partitions"),
        unwritten_bytes_max: 1 << 20,
        // Small, so that most reads go to the files.
        tail_bytes_max: 4 << 10,
        open_files_max: 64,
        free_bytes_min: FREE_BYTES_MIN,
    }
}

fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<Open, String> {
    let (segments, checkpoint) = Segments::open(disk.clone(), segment_options()).map_err(|error| error.to_string())?;
    let log = Log::open(options, disk, segments.clone(), checkpoint, Arc::new(|_| ()));
    Ok(Open { log: log.map_err(|error| error.to_string())?, segments })
}

impl Node {
    /// Starts a node in `process`. It stops as the server does: on a fatal error, or cleanly on request.
    pub fn start(process: Process, disk: Arc<dyn Disk>, options: LogOptions, now_us: u64) -> Self {
        let ((is_open, opened), (stop, stopping)) = (tokio::sync::oneshot::channel(), tokio::sync::oneshot::channel());
        let main = async move {
            let Open { log, segments } = match spawn_blocking(move || open(disk, options)).await.ok()? {
                Ok(open) => open,
                Err(error) => return Some(format!("does not start: {error}")),
            };
            log.scrub(1 << 20);
            log.start_commit_ring(RING_BYTES);
            let _ = is_open.send(Open { log: log.clone(), segments: segments.clone() });
            tokio::select! {
                error = log.failed() => return Some(error),
                _ = stopping => {}
            }
            log.step_aside().await;
            log.shutdown().await;
            spawn_blocking(move || segments.close()).await.ok()?;
            None
        };
        Self {
            open: None,
            exit: process.enter(|| tokio::spawn(main)),
            opened,
            stop: Some(stop),
            held_elections: None,
            pending: Vec::new(),
            cold_reads: RefCell::default(),
            serving: None,
            applied: 0,
            started_us: now_us,
            process,
        }
    }

    /// Runs the process until it is `age` old. Returns Some if it has exited, with the reason if it failed.
    pub fn run_to(&mut self, age: Duration, may_stand: bool) -> Option<Option<String>> {
        if let Some(open) = self.open.as_ref().filter(|_| may_stand == self.held_elections.is_some()) {
            self.held_elections = (!may_stand).then(|| open.log.hold_elections());
        }
        self.process.run_to(age);
        if self.open.is_none() {
            self.open = self.opened.try_recv().ok();
        }
        self.serving = self.open.as_ref().and_then(|open| open.log.serving()).map(|term| term.0);
        let exit = self.exit.is_finished().then(|| (&mut self.exit).now_or_never())??;
        Some(exit.unwrap_or_else(|panic| Some(panic.to_string())))
    }

    /// Begins a clean stop, as SIGTERM does.
    pub fn stop(&mut self) {
        self.stop.take();
    }

    /// Calls `work` inside the process. Returns None while the node starts.
    pub fn with<T>(&self, work: impl FnOnce(&Log) -> T) -> Option<T> {
        let open = self.open.as_ref()?;
        Some(self.process.enter(|| work(&open.log)))
    }

    /// Reads batches from the node's segments. Returns None while the node starts, has applied nothing, or
    /// downloads them.
    pub fn read(&self, at: TopicPartition, from: i64, bytes_max: usize) -> Option<Result<Vec<Record>, SegmentError>> {
        let segments = &self.open.as_ref()?.segments;
        let visible = segments.visible()?;
        if self.is_cold(at, from) {
            return self.read_cold(segments, (at, from, bytes_max.max(COLD_BYTES_MIN))).map(Ok);
        }
        self.process.enter(|| match segments.read(at, visible, Offset(from), bytes_max, true) {
            Ok(read) => read.concat().ok().map(|bytes| Ok(records_in(&bytes))),
            Err(error) => Some(Err(error)),
        })
    }

    /// Returns what a `read_committed` fetch would learn of a partition.
    pub fn stability(&self, at: TopicPartition) -> Option<simulation::Stability> {
        simulation::stability(&self.open.as_ref()?.segments, at)
    }

    /// Returns whether a read from this offset on would need the object store.
    pub fn is_cold(&self, at: TopicPartition, from: i64) -> bool {
        self.open.as_ref().is_some_and(|open| simulation::is_cold(&open.segments, at, Offset(from)))
    }

    /// Starts a read, or returns its result. That is kept until the partition grows. A read that fails starts again.
    fn read_cold(&self, segments: &Segments, key: (TopicPartition, i64, usize)) -> Option<Vec<Record>> {
        let ((at, from, bytes_max), visible) = (key, segments.visible()?);
        let (end, mut all) = (segments.bounds(at, visible).ok()?.high_watermark, self.cold_reads.borrow_mut());
        let read = all.entry(key).or_insert_with(|| {
            let ((sender, result), segments) = (tokio::sync::oneshot::channel(), segments.clone());
            let read = move || {
                let read = segments.read(at, visible, Offset(from), bytes_max, true).ok()?;
                // A read also ends early where a download fails.
                let is_whole = !read.cut || bytes_max < usize::MAX;
                sender.send(records_in(&read.concat().ok().filter(|_| is_whole)?)).ok()
            };
            self.process.enter(|| spawn_blocking(read));
            ColdRead { end, result, records: None }
        });
        match read.result.try_recv() {
            Ok(records) => read.records = Some(records),
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Closed) => {}
        }
        if read.end == end && read.records.is_some() { read.records.clone() } else { all.remove(&key)?.records }
    }

    /// Makes the next reads of evicted segments start anew.
    pub fn forget_cold_reads(&self) {
        self.cold_reads.take();
    }
}

impl Drop for Node {
    /// Drops the handles inside the process, because destructors read its clocks.
    fn drop(&mut self) {
        let open = (self.open.take(), self.opened.try_recv());
        self.process.enter(|| drop(open));
    }
}
