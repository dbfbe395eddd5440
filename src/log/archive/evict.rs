//! Applies local retention on every node. A file goes only if this node itself finds its bundle in the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::plan::partitions_of;
use super::{ArchiveError, Archiver, Blocked, Rounds};
use crate::segments::{Evictable, LocalLimits};
use crate::state::archive::BundleId;

/// Evicts until the runtime ends.
pub(super) async fn run(archiver: Arc<Archiver>) {
    let mut rounds = Rounds::new("evicting segments", archiver.options.times.round);
    loop {
        let result = round(&archiver).await;
        rounds.end(result).await;
    }
}

async fn round(archiver: &Arc<Archiver>) -> Result<(), ArchiveError> {
    let mut by_bundle: BTreeMap<(BundleId, u64), Vec<Evictable>> = BTreeMap::new();
    for segment in archiver.blocking(due).await? {
        by_bundle.entry((segment.bundle, segment.bundle_len)).or_default().push(segment);
    }
    let mut missing = None;
    for ((bundle, len), segments) in by_bundle {
        if archiver.store.has_bundle(&bundle.key(), len).await? {
            archiver.replica.segments().evict(segments);
        } else {
            let (url, key) = (archiver.store.url(), bundle.key());
            missing = Some(format!("{url} lacks {key}, so its segments stay on this node"));
        }
    }
    archiver.blocks.set(Blocked::Missing, missing);
    Ok(())
}

/// Returns the segments beyond their topics' local limits, and the oldest others if the disk is filling up.
fn due(archiver: &Archiver) -> Vec<Evictable> {
    let (topics, archive, now_ms) = (archiver.topics(), archiver.archive(), archiver.now_ms());
    let segments = archiver.replica.segments();
    let mut excess = excess_bytes(archiver);
    let mut all = Vec::new();
    for topic in topics.iter().filter(|topic| archive.is_evictable(topic.id) && archiver.tiers(topic)) {
        let tiering = topic.tiering();
        let limits = LocalLimits { ms: tiering.local_ms, bytes: tiering.local_bytes };
        let evictable = partitions_of(topic).flat_map(|of| segments.evictable(of, limits, now_ms));
        all.extend(evictable.filter(|segment| segment.is_due || excess > 0));
    }
    all.sort_by_key(|segment| (!segment.is_due, segment.written_ms));
    all.retain(|segment| {
        let is_needed = segment.is_due || excess > 0;
        excess = excess.saturating_sub(segment.bytes);
        is_needed
    });
    all
}

/// Returns how many bytes must go so that a fifth of the disk is free, and records are not refused.
fn excess_bytes(archiver: &Archiver) -> u64 {
    let segments = archiver.replica.segments();
    // The free space does not show the files that only wait for a checkpoint.
    if segments.has_new_evictions() {
        return 0;
    }
    let wanted = (segments.total_bytes().unwrap_or(0) / 5).max(segments.min_free_bytes().saturating_mul(2));
    wanted.saturating_sub(segments.free_bytes().unwrap_or(u64::MAX))
}
