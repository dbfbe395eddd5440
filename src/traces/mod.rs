//! OpenTelemetry traces of single requests, which show where the time between request and response went.
//!
//! Each request has a trace record, a [`RequestTrace`], on which the modules note each [`Moment`] that it reaches. Most
//! of these times are measured for the metrics anyway. After the response, a sampled or slow request is turned into
//! spans (`spans`), encoded as OTLP (`otlp`) and sent to the collector (`collector`).
//!
//! Requests never wait for the collector. They go through a bounded queue, and those that do not fit are dropped and
//! counted. Without a collector there is no [`Tracer`], and nothing is recorded.
//!
//! Begin reading at `Tracer::follow`, which starts a trace, and `Tracer::answered`, which ends it.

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
use crate::os::tasks::spawn_boxed;
pub(crate) use collector::describe_metrics;

/// The points that a request passes, in order. Not every request reaches all of them. If a request has several entries,
/// `Proposed` and `Appended` refer to the first and the others to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The request was admitted after it had to wait for the log.
    Admitted,
    /// The leader has proposed an entry to Raft.
    Proposed,
    /// The entry is queued for the log file.
    Appended,
    /// The entry is synced on this node.
    Durable,
    /// A majority has the entry, and it is about to be applied.
    Committed,
    /// The entry is applied.
    Applied,
}

/// The trace record of one request in progress. Any thread may update it.
#[derive(Debug)]
pub struct RequestTrace {
    received: Instant,
    sampled: bool,
    /// For each moment, the nanoseconds since the request was received, or 0 if it was not reached.
    moments: [AtomicU64; 6],
    about: Mutex<TraceAttributes>,
}

/// The attributes of a traced request.
#[derive(Clone, Debug, Default)]
pub struct TraceAttributes {
    /// Version of the API.
    pub api_version: i16,
    /// Its transactional id.
    pub transactional_id: Option<Arc<str>>,
    /// The topic, if the request names exactly one.
    pub topic: Option<Arc<str>>,
    /// The number of records that it carried.
    pub records: usize,
    /// The first Kafka error code in the response, or 0.
    pub error: i16,
    /// The client's span, taken from a record header.
    pub cause: Option<Cause>,
}

/// A client's span, to which the request's span is linked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cause {
    trace: [u8; 16],
    span: [u8; 8],
}

impl Cause {
    /// Parses a `traceparent` of W3C Trace Context: `00-<32 hex digits>-<16 hex digits>-<flags>`.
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

impl RequestTrace {
    /// Records that the request reached `moment` at the time `at`.
    pub fn reached(&self, moment: Moment, at: Instant) {
        let since = at.saturating_duration_since(self.received).as_nanos();
        let nanos = u64::try_from(since).unwrap_or(u64::MAX).max(1);
        let place = &self.moments[moment as usize];
        match moment {
            Moment::Proposed | Moment::Appended => {
                // Keep the earliest time.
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

    /// Updates the request's attributes.
    pub fn note(&self, note: impl FnOnce(&mut TraceAttributes)) {
        note(&mut self.about.lock());
    }

    /// Returns whether the request was sampled. Only then are costly attributes worth collecting.
    pub fn is_sampled(&self) -> bool {
        self.sampled
    }
}

/// A request that was answered.
#[derive(Debug)]
pub struct Answered {
    /// Its trace record.
    pub trail: Arc<RequestTrace>,
    /// Kafka's name of the API.
    pub api: &'static str,
    /// The request's correlation id.
    pub correlation_id: i32,
    /// The `client.id`.
    pub client_id: Arc<str>,
    /// The client's address.
    pub peer: SocketAddr,
    /// The time from the request's last byte to its response.
    pub took: Duration,
    /// Kafka's name of the error in the response.
    pub error: Option<String>,
}

/// Traces requests and sends them to a collector.
#[derive(Debug)]
pub struct Tracer {
    share: f64,
    random_state: AtomicU64,
    queue: mpsc::Sender<(Answered, SystemTime)>,
    dropped: QueueFull,
}

/// Counts the requests that were dropped because the queue was full.
struct QueueFull(Counter);

impl std::fmt::Debug for QueueFull {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("QueueFull")
    }
}

impl Tracer {
    /// Starts the sender task on this runtime. The metrics recorder must already be installed.
    pub(crate) fn start(settings: TraceSettings, export: ExportSettings, node_id: u64) -> Self {
        let (queue, queued) = mpsc::channel(TRACES_QUEUED_MAX);
        let share = settings.share;
        spawn_boxed(collector::send(settings, export, node_id, queued));
        let dropped = QueueFull(counter!("katomic_traces_dropped_total", "reason" => "queue_full"));
        Self { share, random_state: AtomicU64::new(Uuid::new_v4().as_u64_pair().0), queue, dropped }
    }

    /// Starts tracing a request. Every request is traced, because it is not yet known which will be slow.
    pub fn follow(&self, received: Instant) -> Arc<RequestTrace> {
        let sampled = self.random() < self.share;
        Arc::new(RequestTrace { received, sampled, moments: Default::default(), about: Mutex::default() })
    }

    /// Returns a random number in `0.0..1.0`. It uses SplitMix64, which needs no lock.
    fn random(&self) -> f64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut mixed = self.random_state.fetch_add(STEP, Ordering::Relaxed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Queues an answered request for sending. It never waits.
    pub fn answered(&self, request: Answered) {
        if self.queue.try_send((request, SystemTime::now())).is_err() {
            self.dropped.0.increment(1);
        }
    }
}

#[cfg(test)]
mod tests;
