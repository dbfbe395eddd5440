//! Applies local retention on every node. A file goes only if it is below the tiered offset of its partition, and this
//! node itself finds its bundle in the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;

use super::plan::{SEGMENTS_PER_ENTRY_MAX, partitions_of};
use super::{ArchiveError, Archiver, Blocked, Rounds};
use crate::log::cluster::users::Change;
use crate::segments::{Evictable, LocalLimits};
use crate::state::archive::BundleId;
use crate::state::command::{ConfigChange, ConfigResource};
use crate::state::topics::Topic;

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
    let (due, has_offsets) = (archiver.blocking(due).await?, archiver.has_tiered_offsets());
    let raised = if has_offsets { raise_offsets(archiver, &due).await } else { Ok(()) };
    let archive = archiver.archive();
    // A damaged file is of no use. The store has an intact copy, which `fetch` brings back.
    let may_go = |it: &Evictable| !has_offsets || it.is_damaged || it.next <= archive.tiered_offset(it.of);
    for segment in due.into_iter().filter(|segment| segment.is_local).filter(may_go) {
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
    raised
}

/// Raises the tiered offsets beyond these segments. A follower does that only for a lack of space.
async fn raise_offsets(archiver: &Archiver, due: &[Evictable]) -> Result<(), ArchiveError> {
    let (archive, is_leader) = (archiver.archive(), archiver.sequencer.serving().is_some());
    let mut offsets = BTreeMap::new();
    for segment in due.iter().filter(|it| if it.is_due { is_leader } else { !it.is_damaged }) {
        if segment.next > offsets.get(&segment.of).copied().unwrap_or(archive.tiered_offset(segment.of)) {
            offsets.insert(segment.of, segment.next);
        }
    }
    for offsets in Vec::from_iter(offsets).chunks(SEGMENTS_PER_ENTRY_MAX) {
        archiver.ask_leader(Change::TieredOffsets(offsets.to_vec())).await?;
    }
    Ok(())
}

impl Archiver {
    /// Returns a topic's archived segments that are on this node or above the tiered offset.
    pub(super) fn evictable(&self, topic: &Topic) -> impl Iterator<Item = Evictable> {
        let (archive, tiering, now_ms) = (self.archive(), topic.tiering(), self.now_ms());
        let limits = LocalLimits { ms: tiering.local_ms, bytes: tiering.local_bytes };
        let partitions = archive.was_tiered(topic.id).then(|| partitions_of(topic)).into_iter().flatten();
        partitions
            .flat_map(move |of| self.replica.segments().evictable((of, archive.tiered_offset(of)), limits, now_ms))
    }
}

/// Returns the segments that are beyond their local limits or damaged, and the oldest others if the disk is filling up.
fn due(archiver: &Archiver) -> Vec<Evictable> {
    let (topics, mut excess) = (archiver.topics(), excess_bytes(archiver));
    let is_needed = |it: &Evictable, excess: u64| it.is_due || it.is_damaged || (it.is_local && excess > 0);
    let all = topics.iter().filter(|topic| archiver.tiers(topic)).flat_map(|topic| archiver.evictable(topic));
    let mut all: Vec<Evictable> = all.filter(|segment| is_needed(segment, excess)).collect();
    all.sort_by_key(|segment| (!segment.is_due, segment.written_ms));
    all.retain(|segment| {
        let before = excess;
        excess = excess.saturating_sub(if segment.is_local { segment.bytes } else { 0 });
        is_needed(segment, before)
    });
    all
}

/// Turns `remote.log.delete.on.disable` off where it has taken effect, for as long as an older build may lead. That
/// would delete everything that its own disk lacks, each time that it leads.
pub(super) async fn protect_during_upgrade(archiver: Arc<Archiver>, caught_up: watch::Receiver<bool>) {
    let mut rounds = Rounds::new("protecting topics that were tiered", archiver.options.times.round / 10);
    while !archiver.has_tiered_offsets() {
        let (topics, archive, mut result) = (archiver.topics(), archiver.archive(), Ok(()));
        let is_at_risk = |topic: &&Arc<Topic>| archive.was_tiered(topic.id) && topic.tiering().deletes_on_disable;
        let at_risk = topics.iter().find(is_at_risk).filter(|_| *caught_up.borrow() && !archiver.has_tiered_offsets());
        if let Some(topic) = at_risk {
            let (resource, name) = (ConfigResource::Topic(topic.id), "remote.log.delete.on.disable");
            let change = ConfigChange { resource, name: name.to_owned(), value: Some(false.to_string()) };
            result = archiver.ask_leader(Change::Configs(vec![change])).await;
            if result.is_ok() {
                tracing::warn!(
                    topic = topic.name,
                    name,
                    "turned a setting off with which an older build deletes records"
                );
            }
        }
        rounds.end(result).await;
    }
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
