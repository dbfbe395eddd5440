//! Deletes the bases and the log that the backup's retention no longer needs.
//!
//! The newest base before the window stays, with all later bases and all log after it. Descriptors are deleted first,
//! so an interrupted run leaves no base that is listed and incomplete.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::keys::{BASE_DATA, BaseId, BaseKey, LogKey};
use super::{Audited, catalog};
use crate::log::archive::{ArchiveError, Archiver};
use crate::state::archive::Tenure;
use crate::store::{Store, StoreError};

const DELETES_IN_FLIGHT: usize = 16;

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
pub(crate) async fn prune(archiver: &Archiver, tenure: Tenure) -> Result<(), ArchiveError> {
    let Some(window_ms) = window_ms(archiver) else { return Ok(()) };
    let store = &archiver.store;
    let mut bases = catalog::bases(store).await?;
    let mut count = archiver.audits.of(tenure).map_or(0, |findings| expired(&bases, &findings.backup, window_ms));
    if count > 0 {
        count = expired(&bases, &archiver.audit(tenure).await?.backup, window_ms);
    }
    for base in bases.drain(..count) {
        store.delete(&base.key()).await?;
        tracing::info!(index = base.id.index, "a base of the backup has expired");
    }
    let (oldest, newest) = (bases.first().map(|base| base.id.index), bases.last().map(|base| base.id.index));
    for id in base_bundles(store).await? {
        let is_abandoned = id.tenure < tenure || Some(id.index) < newest;
        if is_abandoned && bases.iter().all(|base| base.id != id) {
            store.delete_folder(&id.key()).await?;
        }
    }
    let pruned_to = archiver.backup.lock().pruned_to;
    if let Some(oldest) = oldest.filter(|oldest| pruned_to != Some(*oldest)) {
        delete_log(store, oldest).await?;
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

/// Deletes the log objects that end at or before `index`. It names each key, because a folder may get new objects.
async fn delete_log(store: &Store, index: u64) -> Result<(), StoreError> {
    for folder in catalog::log_folders(store).await? {
        if folder.first > index {
            break;
        }
        let mut objects = store.list(&folder.key()).await?;
        objects.retain(|object| LogKey::owning(&object.key).is_some_and(|key| key.last <= index));
        let delete = |object: crate::store::Object| async move { store.delete(&object.key).await };
        stream::iter(objects).map(delete).buffered(DELETES_IN_FLIGHT).try_collect::<()>().await?;
    }
    Ok(())
}
