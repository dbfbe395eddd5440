//! Lists a backup, and works out from its keys which entries can be restored. It reads no object.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::format::HEADER_BYTES;
use super::keys::{BASE_DATA, BASES, BaseId, BaseKey, LOG, LogFolder, LogKey};
use crate::state::archive::Tenure;
use crate::store::{Store, StoreError, Tally};
use crate::types::trees::CollectTree;

/// Folders that are listed at the same time.
pub(super) const LISTINGS_IN_FLIGHT: usize = 8;

/// A log object and its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogObject {
    pub key: LogKey,
    /// Its bytes, with those of its bundle.
    pub bytes: u64,
    /// Whether its entries are in a bundle.
    pub is_bundled: bool,
}

/// The objects of one cluster's backup, each kind in index order.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub(crate) bases: Vec<BaseKey>,
    pub(crate) log: Vec<LogObject>,
    /// The tenure whose entries count where objects disagree.
    pub(crate) chosen: Option<Tenure>,
}

/// Consecutive entries, each of which a restore can end with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restorable {
    /// The index of the oldest base.
    pub first_index: u64,
    /// The last entry that follows it without a gap.
    pub last_index: u64,
    /// The time of the oldest base's last command.
    pub first_ms: i64,
    /// The greatest time of a command.
    pub last_ms: i64,
    /// The number of bases.
    pub bases: usize,
    /// The bytes of the bases and the log, without archived segments.
    pub bytes: u64,
}

impl Catalog {
    /// Lists the whole backup in `store`, a handle below the cluster id.
    #[cfg(test)]
    pub(crate) async fn read(store: &Store) -> Result<Self, StoreError> {
        let (bases, log) = (bases(store).await?, log_objects(store, log_folders(store).await?).await?);
        Ok(Self { bases, log, chosen: None })
    }

    /// Returns the ranges that can be restored, oldest first.
    pub fn ranges(&self) -> Vec<Restorable> {
        let mut ranges: Vec<Restorable> = Vec::new();
        for base in &self.bases {
            let (index, time) = (base.id.index, base.entry_ms);
            let (last_index, log) = self.reach(base);
            let last_ms = log.iter().map(|object| object.key.latest_ms).fold(time, i64::max);
            let log_bytes = |after| log.iter().filter(|it| it.key.last > after).map(|it| it.bytes).sum::<u64>();
            match ranges.last_mut().filter(|range| index <= range.last_index + 1) {
                Some(range) => {
                    range.bases += 1;
                    range.bytes += base.bytes + log_bytes(range.last_index);
                    (range.last_index, range.last_ms) = (range.last_index.max(last_index), range.last_ms.max(last_ms));
                }
                None => {
                    let bytes = base.bytes + log_bytes(index);
                    ranges.push(Restorable {
                        first_index: index,
                        last_index,
                        first_ms: time,
                        last_ms,
                        bases: 1,
                        bytes,
                    });
                }
            }
        }
        ranges
    }

    /// Returns the log objects that may hold entries after `base`.
    pub(crate) fn after(&self, base: &BaseKey) -> impl Iterator<Item = &LogObject> {
        let (index, tenure) = (base.id.index, base.id.tenure);
        self.log.iter().filter(move |object| object.key.last > index && may_follow(object.key.tenure(), tenure, index))
    }

    /// Returns the last entry that follows `base` without a gap, and the objects up to it.
    pub(crate) fn reach(&self, base: &BaseKey) -> (u64, Vec<&LogObject>) {
        let (mut last, mut objects) = (base.id.index, Vec::new());
        for object in self.after(base) {
            if object.key.first > last + 1 {
                break;
            }
            last = last.max(object.key.last);
            objects.push(object);
        }
        (last, objects)
    }
}

/// Returns whether the objects of `tenure` can continue a state that has applied `applied` and whose tenure is
/// `current`. A leader uploads no entry after its tenure has ended. So later entries in the objects of any other tenure
/// that has begun by then were written by a copy of the cluster.
pub(crate) fn may_follow(tenure: Tenure, current: Tenure, applied: u64) -> bool {
    tenure == current || tenure.index.0 > applied
}

/// Returns whether `store` holds a base.
pub(crate) async fn has_backup(store: &Store) -> Result<bool, StoreError> {
    Ok(!bases(store).await?.is_empty())
}

/// Lists the bases that have a descriptor, in index order.
pub(in crate::log::archive) async fn bases(store: &Store) -> Result<Vec<BaseKey>, StoreError> {
    let mut bases: Vec<_> = store.list(BASES).await?.iter().filter_map(|object| BaseKey::parse(&object.key)).collect();
    bases.sort_unstable();
    Ok(bases)
}

/// Returns those of `bases` that have all their blocks, and the number of objects that were listed.
pub(super) async fn with_blocks(store: &Store, bases: &[BaseKey]) -> Result<(Vec<BaseKey>, usize), StoreError> {
    let parse = |key: &str| BaseId::parse(key.strip_prefix(BASE_DATA)?.strip_prefix('/')?);
    let tally = Tally::new(bases.iter().map(|base| (base.id, base.bytes)), parse);
    let tally = store.fold(BASE_DATA, tally, Tally::add).await?;
    let incomplete: BTreeSet<_> = tally.incomplete().collect_tree();
    Ok((bases.iter().filter(|base| !incomplete.contains(&base.id)).copied().collect(), tally.listed))
}

/// Lists the folders of the log in index order.
pub(in crate::log::archive) async fn log_folders(store: &Store) -> Result<Vec<LogFolder>, StoreError> {
    let mut folders: Vec<_> = store.folders(LOG).await?.iter().filter_map(|name| LogFolder::parse(name)).collect();
    folders.sort_unstable();
    Ok(folders)
}

/// Lists the log objects of these folders in index order.
pub(in crate::log::archive) async fn log_objects(
    store: &Store,
    folders: Vec<LogFolder>,
) -> Result<Vec<LogObject>, StoreError> {
    let listings = stream::iter(folders).map(|folder| objects_in(store, folder)).buffered(LISTINGS_IN_FLIGHT);
    let mut objects = listings.try_concat().await?;
    objects.sort_unstable();
    Ok(objects)
}

/// Lists the log objects of one folder in index order.
pub(in crate::log::archive) async fn objects_in(
    store: &Store,
    folder: LogFolder,
) -> Result<Vec<LogObject>, StoreError> {
    let mut objects: Vec<LogObject> = Vec::new();
    for found in store.list(&folder.key()).await? {
        if let Some(key) = LogKey::parse(&found.key) {
            objects.push(LogObject { key, bytes: found.len, is_bundled: found.len <= HEADER_BYTES as u64 });
        } else if let Some(object) = objects.last_mut().filter(|it| Some(it.key) == LogKey::owning(&found.key)) {
            // The blocks of an object's bundle sort directly after it.
            object.bytes += found.len;
        }
    }
    Ok(objects)
}

/// Returns those of the sorted `folders` that may hold entries after `base`.
pub(super) fn folders_after(folders: &[LogFolder], base: &BaseKey) -> Vec<LogFolder> {
    let (index, mut begun) = (base.id.index, BTreeSet::new());
    // Of a tenure's folders that begin before the base, only the last can reach beyond it.
    let is_needed = |folder: &&LogFolder| {
        may_follow(folder.tenure, base.id.tenure, index) && (folder.first > index + 1 || begun.insert(folder.tenure))
    };
    let mut needed: Vec<LogFolder> = folders.iter().rev().filter(is_needed).copied().collect();
    needed.reverse();
    needed
}
