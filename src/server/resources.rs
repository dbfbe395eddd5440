//! Lowers the node's limits to fit what the system gives the process.

use std::time::Duration;

use crate::admin::metrics::process::memory_limit;
use crate::config::settings::Settings;
use crate::segments::Segments;

/// A container's limit can change while it runs.
const MEMORY_CHECK_EVERY: Duration = Duration::from_secs(2);
/// The allocator keeps freed memory for a second, which is some 200 MiB under overload. Up to this limit, that matters.
const SCARCE_MEMORY: u64 = 1 << 30;
const RETURNS_PER_CHECK: u32 = 50;

/// Lowers the connection and segment limits to fit the limit on open files. Clients get half, and cached segments and
/// segments that are still being read an eighth each. The rest is for the log, peers and short-lived files.
pub(super) fn fit_open_files(settings: &mut Settings, limit: u64) {
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let (connections, segments) = (&mut settings.max_connections, &mut settings.segment_open_files_max);
    if *connections > limit / 2 || *segments > limit / 8 {
        (*connections, *segments) = ((*connections).min(limit / 2), (*segments).min(limit / 8));
        tracing::warn!(
            limit,
            connections,
            segments,
            "the limit on open files is low (ulimit -n): reduced the limits on connections and open segments"
        );
    }
}

/// Keeps the records that wait for a slow disk within an eighth of the memory. Requests, responses and recent batches
/// need the rest. Where memory is scarce, also returns freed memory to the system early. Ends with the runtime.
pub(super) async fn fit_memory(segments: Segments, unwritten_max: usize) {
    let mut current = unwritten_max;
    while let Some(limit) = memory_limit() {
        let bytes = unwritten_max.min(usize::try_from(limit / 8).unwrap_or(usize::MAX));
        if std::mem::replace(&mut current, bytes) != bytes {
            tracing::info!(limit, bytes, "fitted katomic.segment.unwritten.bytes.max to the memory limit");
            segments.limit_unwritten(bytes);
        }
        if limit > SCARCE_MEMORY {
            tokio::time::sleep(MEMORY_CHECK_EVERY).await;
            continue;
        }
        for _ in 0..RETURNS_PER_CHECK {
            // SAFETY: It takes no pointer, and any thread may call it at any time.
            let _ = tokio::task::spawn_blocking(|| unsafe { libmimalloc_sys::mi_collect(true) }).await;
            tokio::time::sleep(MEMORY_CHECK_EVERY / RETURNS_PER_CHECK).await;
        }
    }
}
