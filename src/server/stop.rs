//! The steps of a planned stop. The node serves its clients until the last of them.

use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::{ServerError, http};
use crate::config::logging;
use crate::log::Log;
use crate::segments::Segments;

/// How long a former leader still tells its clients about its successor. A pod's address goes with its process, so a
/// client that has not been told would dial it until a timeout.
const REDIRECT_FOR: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Moves the readers, the open transactions and the leadership to other nodes, and then the clients.
pub(super) async fn leave_cluster(log: &Log, readers_sent_back: impl Future<Output = ()>) {
    log.announce_stop();
    readers_sent_back.await;
    log.step_aside().await;
    let began = Instant::now();
    while began.elapsed() < REDIRECT_FOR && crate::net::connections() > 0 && log.was_succeeded_within(REDIRECT_FOR) {
        tokio::time::sleep(POLL_EVERY).await;
    }
    if began.elapsed() >= POLL_EVERY {
        // The successor may have begun to stop too.
        log.step_aside().await;
    }
    // It fails only if logging is not installed, or too many modules have a level.
    let _ = logging::set_level(crate::log::RAFT_CALLS, "off", Duration::from_secs(60));
}

/// Stops the modules in dependency order: the listeners, the log, then the segments with their checkpoint.
pub(super) async fn stop_modules(
    (kafka, http): (JoinHandle<Result<(), ServerError>>, &mut http::Http),
    log: Log,
    segments: Segments,
) {
    http.stopped().await;
    if !kafka.is_finished() && kafka.await.is_err() {
        tracing::warn!("the listener ended in a panic");
    }
    log.shutdown().await;
    if tokio::task::spawn_blocking(move || segments.close()).await.is_err() {
        tracing::warn!("closing the segments ended in a panic");
    }
}
