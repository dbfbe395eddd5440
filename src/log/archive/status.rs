//! The archiver's metrics, and the conditions that block it until an operator acts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::{Unit, describe_counter, describe_gauge, gauge};

use super::{Archiver, Rounds, backup};

/// Why a node does not upload, evict or delete.
#[derive(Clone, Copy, Debug)]
pub(super) enum Blocked {
    /// A voter does not use the leader's store. No segment is uploaded.
    Member,
    /// The store lacks tiered segments. Nothing is uploaded or deleted.
    Store,
    /// A copy of the cluster uses the same prefix. Nothing is deleted.
    Copy,
    /// There are too many archived segments. No segment is uploaded.
    Limit,
    /// The feature level is too low. Nothing is uploaded.
    Level,
    /// This node, leader or not, does not find a bundle whose segments it should evict.
    Missing,
}

/// The label of each [`Blocked`].
const REASONS: [&str; 6] = ["member", "store", "copy", "limit", "level", "missing"];

/// Which conditions hold.
#[derive(Debug, Default)]
pub(super) struct Blocks([AtomicBool; REASONS.len()]);

impl Blocks {
    /// Records whether a condition holds, and logs a change. Returns whether it has just begun to hold.
    pub fn set(&self, blocked: Blocked, why: Option<String>) -> bool {
        let (reason, held) =
            (REASONS[blocked as usize], self.0[blocked as usize].swap(why.is_some(), Ordering::Relaxed));
        match (held, &why) {
            (false, Some(why)) => tracing::warn!(reason, why, "archiving is blocked"),
            (true, None) => tracing::info!(reason, "archiving is no longer blocked"),
            (false, None) | (true, Some(_)) => {}
        }
        !held && why.is_some()
    }

    /// Forgets the leader's conditions, because this node does not lead.
    pub fn clear(&self) {
        self.0[..Blocked::Missing as usize].iter().for_each(|held| held.store(false, Ordering::Relaxed));
    }
}

/// Publishes the metrics until the runtime ends. It sends no request, so they stay current while the store hangs.
pub(super) async fn run(archiver: Arc<Archiver>) {
    let mut rounds = Rounds::new("publishing metrics", archiver.options.times.round);
    metrics::counter!("katomic_archive_evicted_bytes_total").increment(0);
    loop {
        let result = archiver.blocking(publish).await;
        rounds.end(result).await;
    }
}

fn publish(archiver: &Archiver) {
    let (plan, archive) = (archiver.plan(), archiver.archive());
    let waiting = || plan.waiting.values().flatten();
    let oldest_ms = waiting().map(|sealed| sealed.written_ms()).min();
    let lag_ms = oldest_ms.map_or(0, |oldest_ms| archiver.now_ms().saturating_sub(oldest_ms).max(0));
    gauge!("katomic_archive_lag_seconds").set(lag_ms as f64 / 1e3);
    gauge!("katomic_archive_pending_bytes").set(waiting().map(|sealed| sealed.bytes()).sum::<u64>() as f64);
    gauge!("katomic_archive_segments").set(archive.rows() as f64);
    gauge!("katomic_archive_bytes").set(archive.bytes() as f64);
    gauge!("katomic_store_cache_bytes").set(archiver.cache.bytes() as f64);
    for (reason, held) in REASONS.into_iter().zip(&archiver.blocks.0) {
        gauge!("katomic_archive_blocked", "reason" => reason).set(u8::from(held.load(Ordering::Relaxed)));
    }
    archiver.backup.publish_metrics(archiver);
}

/// Registers the help texts of the archiver's metrics.
pub(crate) fn describe_metrics() {
    describe_gauge!(
        "katomic_archive_lag_seconds",
        Unit::Seconds,
        "Age of the oldest sealed segment that the store lacks"
    );
    describe_gauge!("katomic_archive_pending_bytes", Unit::Bytes, "Sealed segments that the store lacks");
    describe_gauge!("katomic_archive_segments", "Segments in the object store");
    describe_gauge!("katomic_archive_bytes", Unit::Bytes, "Segments in the object store, also those to be deleted");
    describe_gauge!("katomic_archive_blocked", "1 while this reason stops uploads, evictions or deletions");
    describe_counter!("katomic_archive_evicted_bytes_total", Unit::Bytes, "Archived segments removed from this node");
    backup::describe_metrics();
}
