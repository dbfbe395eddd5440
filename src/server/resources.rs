//! Lowers the node's limits to fit what the system gives the process.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::admin::metrics::process::memory_limit;
use crate::config::limits::{OPEN_SEGMENT_FILES_DEFAULT, REQUEST_BYTES_MAX};
use crate::config::open_files::Budget;
use crate::config::settings::{Settings, bytes};
use crate::os::tasks::spawn_boxed;
use crate::read::Reader;
use crate::segments::Segments;

/// A container's limit can change while it runs.
const MEMORY_CHECK_EVERY: Duration = Duration::from_secs(1);
/// The most evicted segments that stay open for responses (`Files::range_permit`).
const SENT_SEGMENTS_MAX: usize = 1_024;

/// Fits the limits on segments and connections to the limit on open files. Cached segments get a quarter, or an eighth
/// of a low limit. The [`Budget`] divides the rest among the ports.
pub(super) fn fit_open_files(settings: &mut Settings, limit: u64) {
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let share = if limit >= 8_192 { limit / 4 } else { limit / 8 };
    let (connections, segments) = (&mut settings.max_connections, &mut settings.segment_open_files_max);
    if *segments == OPEN_SEGMENT_FILES_DEFAULT {
        // The default asks for as many as there are. The segment writer warns if they are too few.
        *segments = (*segments).min(share);
    }
    // As many segments may be open again for responses that are being sent.
    let cached = bytes((*segments).min(share));
    let budget = Budget::new(bytes(limit), cached + cached.min(SENT_SEGMENTS_MAX), crate::net::count_refusal);
    let kafka_max = i64::try_from(budget.kafka_max()).unwrap_or(i64::MAX);
    budget.install();
    if *connections > kafka_max || *segments > share {
        (*connections, *segments) = ((*connections).min(kafka_max), (*segments).min(share));
        tracing::warn!(
            limit,
            connections,
            segments,
            "the limit on open files is low (ulimit -n): reduced the limits on connections and open segments"
        );
    }
}

/// Keeps unanswered requests within a fifth of the memory. Keeps the records that wait for the segment writer within an
/// eighth, and fetch responses too. Overload fills all three.
struct Memory {
    segments: Segments,
    reader: Reader,
    requests: Arc<Semaphore>,
    /// The bytes that `requests` has in all.
    permits: usize,
    /// The limits on unwritten records and on requests, as they are set and as they were fitted last.
    configured: (usize, usize),
    fitted: (usize, usize),
}

impl Memory {
    fn fit(&mut self) {
        let Some(limit) = memory_limit().and_then(|limit| usize::try_from(limit).ok()) else { return };
        let unwritten = self.configured.0.min(limit / 8);
        let requests = self.configured.1.min(REQUEST_BYTES_MAX.max(limit / 5));
        if std::mem::replace(&mut self.fitted, (unwritten, requests)) != (unwritten, requests) {
            let settings = "katomic.segment.unwritten.bytes.max, queued.max.request.bytes";
            tracing::info!(settings, limit, unwritten, requests, "fitted these settings to the memory limit");
            self.segments.limit_unwritten(unwritten);
        }
        self.reader.limit_responses(limit / 8);
        // Permits that are in use are taken in a later round.
        self.requests.add_permits(requests.saturating_sub(self.permits));
        let taken = self.requests.forget_permits(self.permits.saturating_sub(requests));
        self.permits = self.permits.max(requests) - taken;
    }
}

/// Fits the node to its memory limit before it returns, and then follows that limit. Call it before the log is
/// replayed, which fills the segment writer's queue. Returns the budget for unanswered requests.
pub(super) fn fit_memory(segments: Segments, reader: Reader, settings: &Settings) -> Arc<Semaphore> {
    let permits = bytes(settings.queued_max_request_bytes);
    let configured = (bytes(settings.segment_unwritten_bytes_max), permits);
    let requests = Arc::new(Semaphore::new(permits));
    let mut memory = Memory { segments, reader, requests: requests.clone(), permits, configured, fitted: configured };
    memory.fit();
    spawn_boxed(async move {
        loop {
            tokio::time::sleep(MEMORY_CHECK_EVERY).await;
            memory.fit();
        }
    });
    requests
}
