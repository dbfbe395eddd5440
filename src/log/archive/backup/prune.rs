//! Deletes the bases and the log that the backup's retention no longer needs.
//!
//! The newest base before the window stays, with all later bases and all log after it. Descriptors are deleted first,
//! so an interrupted run leaves no base that is listed and incomplete. An expired base whose descriptor is locked
//! keeps its blocks, but not the log after it.

use super::keys::{BASE_DATA, BaseId, BaseKey, LogKey};
use super::{Audited, catalog};
use crate::log::archive::deletions::Deletions;
use crate::log::archive::{ArchiveError, Archiver};
use crate::state::archive::Tenure;
use crate::store::{Store, StoreError, delete_each};

/// Returns the indexes of all bases in ascending order, including those that are still being written.
pub(crate) async fn base_indexes(store: &Store) -> Result<Vec<u64>, ArchiveError> {
    let (bundles, bases) = (base_bundles(store).await?, catalog::bases(store).await?);
    let mut indexes: Vec<u64> = bases.iter().map(|base| base.id.index).collect();
    for id in bundles.iter().filter(|id| bases.iter().all(|base| base.id != **id)) {
        // SeaweedFS still names a folder after its last object was deleted.
        if !store.list(&id.key()).await?.is_empty() {
            indexes.push(id.index);
        }
    }
    indexes.sort_unstable();
    indexes.dedup();
    Ok(indexes)
}

async fn base_bundles(store: &Store) -> Result<Vec<BaseId>, StoreError> {
    Ok(store.folders(BASE_DATA).await?.iter().filter_map(|name| BaseId::parse(name)).collect())
}

/// Returns the oldest time that a restore must reach, unless the backup is off.
pub(super) fn window_ms(archiver: &Archiver) -> Option<i64> {
    let retention = archiver.options.backup_retention?;
    Some(archiver.now_ms().saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX)))
}

/// Deletes what has expired, and the half-written bases of earlier tenures. Does nothing if backup is off.
pub(in crate::log::archive) async fn prune(
    archiver: &Archiver,
    tenure: Tenure,
    deletions: &mut Deletions,
) -> Result<(), ArchiveError> {
    let Some(window_ms) = window_ms(archiver) else { return Ok(()) };
    let store = &archiver.store;
    let mut bases = catalog::bases(store).await?;
    let mut count = archiver.audits.of(tenure).map_or(0, |findings| expired(&bases, &findings.backup, window_ms));
    // A locked base has had this audit before its first deletion.
    if bases[..count].iter().any(|base| !deletions.has_failed(&base.key())) {
        count = expired(&bases, &archiver.audit(tenure).await?.backup, window_ms);
    }
    let mut locked = Vec::new();
    for base in bases.drain(..count) {
        let key = base.key();
        if deletions.attempt("base", &key, store.delete(&key)).await {
            tracing::info!(index = base.id.index, "a base of the backup has expired");
        } else {
            locked.push(base);
        }
    }
    let (oldest, newest) = (bases.first().map(|base| base.id.index), bases.last().map(|base| base.id.index));
    for id in base_bundles(store).await? {
        let is_abandoned = id.tenure < tenure || Some(id.index) < newest;
        if is_abandoned && bases.iter().chain(&locked).all(|base| base.id != id) {
            let key = id.key();
            deletions.attempt("blocks of a base", &key, store.delete_folder(&key)).await;
        }
    }
    let pruned_to = archiver.backup.lock().pruned_to;
    if let Some(oldest) = oldest.filter(|oldest| pruned_to != Some(*oldest))
        && delete_log(store, oldest, deletions).await?
    {
        archiver.backup.lock().pruned_to = Some(oldest);
    }
    Ok(())
}

/// Returns how many bases precede the newest intact one before the window.
fn expired(bases: &[BaseKey], audited: &Audited, window_ms: i64) -> usize {
    // Only a prefix counts, so that one base with a wrong, early time does not expire those before it.
    let before_window = bases.iter().take_while(|base| base.entry_ms <= window_ms).count();
    bases[..before_window].iter().rposition(|base| audited.intact.contains(base)).unwrap_or(0)
}

/// Deletes the log objects that end at or before `index`. Returns whether all are gone.
async fn delete_log(store: &Store, index: u64, deletions: &mut Deletions) -> Result<bool, StoreError> {
    let mut is_done = true;
    for folder in catalog::log_folders(store).await? {
        if folder.first > index {
            break;
        }
        let key = folder.key();
        is_done &= deletions.attempt("log", &key, delete_log_in(store, &key, index)).await;
    }
    Ok(is_done)
}

/// Deletes a folder's log objects that end at or before `index`. It names each key, as the folder may get new objects.
async fn delete_log_in(store: &Store, folder: &str, index: u64) -> Result<(), StoreError> {
    let mut objects = store.list(folder).await?;
    objects.retain(|object| LogKey::owning(&object.key).is_some_and(|key| key.last <= index));
    delete_each(objects, |object| async move { store.delete(&object.key).await }).await
}
