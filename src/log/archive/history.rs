//! Finds out whether the cluster's prefix holds a second history: that of a copy of its data directories, or the one
//! that it abandoned when an older copy was put back. A leader neither writes nor deletes beside one.

use std::sync::Arc;

use super::backup::catalog;
use super::backup::keys::LogFolder;
use super::{ArchiveError, Archiver};
use crate::log::raft::types::index_and_term;
use crate::state::archive::Tenure;
use crate::store::StoreError;

/// Returns the tenures that have a marker.
pub(super) async fn markers(archiver: &Archiver) -> Result<Vec<Tenure>, StoreError> {
    let listed = archiver.store.list(Tenure::MARKERS).await?;
    Ok(listed.iter().filter_map(|object| Tenure::parse(object.key.rsplit('/').next()?)).collect())
}

/// Returns the key of a marker whose tenure this node's log lacks.
pub(super) fn foreign_marker(archiver: &Archiver, markers: &[Tenure]) -> Option<String> {
    let archive = archiver.archive();
    markers.iter().find(|tenure| archive.is_foreign(**tenure)).map(|tenure| format!("{}/{tenure}", Tenure::MARKERS))
}

/// Returns the key of a part of the backup that has a tenure or entries which this node's log lacks.
pub(super) async fn foreign_backup(archiver: &Arc<Archiver>) -> Result<Option<String>, ArchiveError> {
    let store = &archiver.store;
    let (bases, folders) = futures_util::future::try_join(catalog::bases(store), catalog::log_folders(store)).await?;
    let archive = archiver.archive();
    // A leader stores no entry from the end of its tenure on.
    let is_foreign =
        |tenure, index| archive.is_foreign(tenure) || archive.end_of(tenure).is_some_and(|end| end <= index);
    if let Some(base) = bases.iter().find(|base| is_foreign(base.id.tenure, base.id.index)) {
        return Ok(Some(base.key()));
    }
    let ended = folders.iter().filter(|folder| archive.end_of(folder.tenure).is_some());
    let last_ended = ended.max_by_key(|folder| (folder.tenure, folder.first));
    let is_suspect = |folder: &&LogFolder| is_foreign(folder.tenure, folder.first);
    for folder in folders.iter().filter(is_suspect).chain(last_ended) {
        let Some(key) = catalog::objects_in(store, *folder).await?.last().map(|object| object.key) else { continue };
        let own = archiver.blocking(move |archiver| archiver.log.read_blocking(key.last, key.last + 1, 1)).await?;
        let own = own.ok().and_then(|entries| Some(index_and_term(&entries.first()?.log_id)));
        if is_foreign(key.tenure(), key.last)
            || own.is_some_and(|(index, term)| index.0 == key.last && term.0 != key.term)
        {
            return Ok(Some(key.key()));
        }
    }
    Ok(None)
}

/// Says what an object of another history means, and what to do.
pub(super) fn explain(archiver: &Archiver, key: &str) -> String {
    format!(
        "{}/{key} belongs to another history of this cluster: a copy of its data directory has run, or an older copy \
         was put back. Stop the copy, and give the history that goes on its own prefix with `katomic fork`",
        archiver.store.url()
    )
}
