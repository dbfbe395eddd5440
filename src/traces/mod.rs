//! Traces of single requests, for OpenTelemetry: where the time went between the socket and the answer.
//!
//! Every request that is followed has a [`Trail`], on which each room notes the [`Moment`] that it reaches; most of these are
//! measured for the metrics anyway. When the request is answered, what was chosen by lot or took too long becomes spans
//! (`spans`), is written as OTLP (`otlp`) and sent to the collector (`collector`).
//!
//! Nothing waits for the collector: between it and the requests is a queue with a bound, and what does not fit is dropped and
//! counted. Without a collector there is no [`Tracer`], and no trail is made.

mod collector;
mod http;
mod otlp;
mod spans;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use metrics::{Counter, counter};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::config::limits::TRACES_QUEUED_MAX;
use crate::config::traces::{ExportSettings, TraceSettings};
use crate::os::Instant;

/// What a request reaches on its way, in this order; not every request reaches all. Where it has several entries, proposing
/// and appending count from the first, and the rest until the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The log takes more: before, it waited.
    Admitted,
    /// The leader has decided and handed an entry to Raft.
    Proposed,
    /// The entry is queued for the log file.
    Appended,
    /// It is synced on this node.
    Durable,
    /// A majority has it, and its turn to be applied has come.
    Committed,
    /// It is applied.
    Applied,
}

/// One request on its way. Any thread may note on it.
#[derive(Debug)]
pub struct Trail {
    received: Instant,
    sampled: bool,
    /// Nanoseconds since it was received; 0 is not reached.
    moments: [AtomicU64; 6],
    about: Mutex<About>,
}

/// What the rooms know of a request.
#[derive(Clone, Debug, Default)]
pub struct About {
    /// Version of the API.
    pub api_version: i16,
    /// Whose transaction it belongs to.
    pub transactional_id: Option<Arc<str>>,
    /// The topic, if there is one alone.
    pub topic: Option<Arc<str>>,
    /// Records that it brought.
    pub records: usize,
    /// The first Kafka error that its client was told; 0 is none.
    pub error: i16,
    /// The client's own span, as a record names it.
    pub cause: Option<Cause>,
}

/// A span of somebody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cause {
    trace: [u8; 16],
    span: [u8; 8],
}

impl Cause {
    /// From a `traceparent` of W3C Trace Context: `00-<32 hex digits>-<16 hex digits>-<flags>`.
    pub fn parse(traceparent: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(traceparent).ok()?.split('-');
        let version = parts.next()?;
        let (trace, span) = (parts.next()?, parts.next()?);
        let is_hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if version.len() != 2
            || version == "ff"
            || trace.len() != 32
            || span.len() != 16
            || !is_hex(trace)
            || !is_hex(span)
        {
            return None;
        }
        let (trace, span) = (u128::from_str_radix(trace, 16).ok()?, u64::from_str_radix(span, 16).ok()?);
        (trace != 0 && span != 0).then(|| Self { trace: trace.to_be_bytes(), span: span.to_be_bytes() })
    }
}

impl Trail {
    /// Notes that it has come so far.
    pub fn reached(&self, moment: Moment, at: Instant) {
        let since = at.saturating_duration_since(self.received).as_nanos();
        let nanos = u64::try_from(since).unwrap_or(u64::MAX).max(1);
        let place = &self.moments[moment as usize];
        match moment {
            Moment::Proposed | Moment::Appended => {
                // The first stays.
                let _ = place.compare_exchange(0, nanos, Ordering::Relaxed, Ordering::Relaxed);
            }
            Moment::Admitted | Moment::Durable | Moment::Committed | Moment::Applied => {
                place.fetch_max(nanos, Ordering::Relaxed);
            }
        }
    }

    fn at(&self, moment: Moment) -> Option<u64> {
        Some(self.moments[moment as usize].load(Ordering::Relaxed)).filter(|nanos| *nanos > 0)
    }

    /// Notes what is known of it.
    pub fn note(&self, note: impl FnOnce(&mut About)) {
        note(&mut self.about.lock());
    }

    /// Whether it was chosen by lot: then more may be looked up for it.
    pub fn is_sampled(&self) -> bool {
        self.sampled
    }
}

/// A request that was answered.
#[derive(Debug)]
pub struct Answered {
    /// Its way.
    pub trail: Arc<Trail>,
    /// Kafka's name of the API.
    pub api: &'static str,
    /// The number by which the client knows it.
    pub correlation_id: i32,
    /// Who asked.
    pub client_id: Arc<str>,
    /// From where.
    pub peer: SocketAddr,
    /// From its last byte to its answer.
    pub took: Duration,
    /// Kafka's name of the error that the client was told.
    pub error: Option<String>,
}

/// Follows requests and has them sent to a collector.
#[derive(Debug)]
pub struct Tracer {
    share: f64,
    lots: AtomicU64,
    queue: mpsc::Sender<(Answered, SystemTime)>,
    dropped: QueueFull,
}

/// Counts what the queue had no room for.
struct QueueFull(Counter);

impl std::fmt::Debug for QueueFull {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("QueueFull")
    }
}

impl Tracer {
    /// Starts to send on this runtime. The metrics recorder must be installed before.
    pub fn start(settings: TraceSettings, node_id: u64) -> Self {
        Self::start_with(settings, ExportSettings::default(), node_id)
    }

    /// Starts as [`Tracer::start`] does, with request headers and resource attributes.
    pub(crate) fn start_with(settings: TraceSettings, export: ExportSettings, node_id: u64) -> Self {
        let (queue, queued) = mpsc::channel(TRACES_QUEUED_MAX);
        let share = settings.share;
        tokio::spawn(collector::send(settings, export, node_id, queued));
        let dropped = QueueFull(counter!("katomic_traces_dropped_total", "reason" => "queue_full"));
        Self { share, lots: AtomicU64::new(Uuid::new_v4().as_u64_pair().0), queue, dropped }
    }

    /// Begins to follow a request. All are followed, since nobody knows yet which will be slow.
    pub fn follow(&self, received: Instant) -> Arc<Trail> {
        let sampled = self.lot() < self.share;
        Arc::new(Trail { received, sampled, moments: Default::default(), about: Mutex::default() })
    }

    /// A number from 0 to below 1: SplitMix64, which needs no lock.
    fn lot(&self) -> f64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut mixed = self.lots.fetch_add(STEP, Ordering::Relaxed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Queues an answered request to be sent; never waits.
    pub fn answered(&self, request: Answered) {
        if self.queue.try_send((request, SystemTime::now())).is_err() {
            self.dropped.0.increment(1);
        }
    }
}

#[cfg(test)]
mod tests;
