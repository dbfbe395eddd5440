//! The archiver's metrics, and the conditions that block it until an operator acts.

use std::sync::Arc;

use metrics::{Unit, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;

use super::{Archiver, Rounds, backup};
use crate::log::peers::store_report::{Blocking, MissingRecords, StoreReport};

/// The ranges of missing records that a report names.
const RANGES_MAX: usize = 128;

/// Why a node does not upload, evict or delete.
#[derive(Clone, Copy, Debug)]
pub(super) enum Blocked {
    /// A voter does not use the leader's store. No segment is uploaded, and without a majority nothing at all.
    Member,
    /// The store lacks evicted segments. No new segment or base is uploaded.
    Store,
    /// The prefix holds a second history. Nothing is uploaded or deleted.
    Copy,
    /// There are too many archived segments. No segment is uploaded.
    Limit,
    /// The feature level is too low. Nothing is uploaded.
    Level,
    /// This node, leader or not, does not find a bundle whose segments it should evict.
    Missing,
    /// Another folder is in the place of this node's store.
    Folder,
    /// This node has no space for the segments that it should fetch back.
    Space,
}

/// The label of each [`Blocked`].
const REASONS: [&str; 8] = ["member", "store", "copy", "limit", "level", "missing", "folder", "space"];

/// The explanation of each condition that holds.
#[derive(Debug, Default)]
pub(super) struct Blocks(Mutex<[Option<String>; REASONS.len()]>);

impl Blocks {
    /// Records whether a condition holds, and logs a change.
    pub fn set(&self, blocked: Blocked, why: Option<String>) {
        let reason = REASONS[blocked as usize];
        let held = std::mem::replace(&mut self.0.lock()[blocked as usize], why.clone()).is_some();
        match (held, &why) {
            (false, Some(why)) => tracing::warn!(reason, why, "archiving is blocked"),
            (true, None) => tracing::info!(reason, "archiving is no longer blocked"),
            (false, None) | (true, Some(_)) => {}
        }
    }

    /// Forgets the leader's conditions, because this node does not lead.
    pub fn clear(&self) {
        self.0.lock()[..Blocked::Missing as usize].fill(None);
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
    let mut missing = missing_records(archiver);
    let missing_records = missing.iter().map(|range| range.last_offset - range.first_offset + 1).sum();
    gauge!("katomic_archive_missing_records").set(missing_records as f64);
    archiver.blocks.set(Blocked::Store, missing.first().map(|first| format!("{} lacks {first}", archiver.store.url())));
    missing.truncate(RANGES_MAX);
    let (blocks, mut blocked) = (archiver.blocks.0.lock().clone(), Vec::new());
    // An upgrade that waits for a healthy cluster must not wait for the backup, which waits for the upgrade.
    let backup = archiver.backup.publish(archiver).filter(|_| blocks[Blocked::Level as usize].is_none());
    for (reason, why) in REASONS.into_iter().zip(blocks) {
        gauge!("katomic_archive_blocked", "reason" => reason).set(u8::from(why.is_some()));
        blocked.extend(why.map(|why| Blocking { node_id: archiver.node_id, reason: reason.to_owned(), why }));
    }
    *archiver.peers.store_report.lock() =
        StoreReport { backup, blocked, missing, missing_records, ..StoreReport::default() };
}

/// Returns the records that are neither in the store nor on this node.
fn missing_records(archiver: &Archiver) -> Vec<MissingRecords> {
    let (mut lost, topics) = (archiver.missing_segments(), archiver.topics());
    lost.retain(|sealed| !sealed.is_local);
    let runs = lost.chunk_by(|one, next| one.of == next.of && one.offsets().end == next.offsets().start);
    let ranges = runs.filter_map(|run| {
        let (of, last_offset) = (run[0].of, run[run.len() - 1].offsets().end - 1);
        let first_offset = run[0].offsets().start.max(topics.partition(of)?.log_start_offset.0);
        Some(MissingRecords {
            topic: topics.get(of.topic)?.name.clone(),
            partition: of.partition,
            first_offset,
            last_offset,
        })
    });
    ranges.filter(|range| range.first_offset <= range.last_offset).collect()
}

/// Registers the help texts of the archiver's metrics.
pub(crate) fn describe_metrics() {
    describe_gauge!(
        "katomic_archive_lag_seconds",
        Unit::Seconds,
        "Age of the oldest sealed segment that awaits upload to the object store"
    );
    describe_gauge!("katomic_archive_pending_bytes", Unit::Bytes, "Bytes of sealed segments that await upload");
    describe_gauge!("katomic_archive_segments", "Segments in the object store");
    describe_gauge!("katomic_archive_bytes", Unit::Bytes, "Segment bytes in the object store, live or to be deleted");
    describe_gauge!("katomic_archive_blocked", "1 while archive uploads, evictions or deletions stall, by reason");
    describe_gauge!("katomic_archive_missing_records", "On the leader, evicted records missing from the object store");
    describe_counter!("katomic_archive_evicted_bytes_total", Unit::Bytes, "Local segment bytes freed after upload");
    backup::describe_metrics();
}
