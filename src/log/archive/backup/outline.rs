//! The outline of a backup: its bases, the folders of its log, and the entries that each tenure wrote.
//!
//! It takes one listing for each tenure, and shows whether the prefix holds two histories. A restore then lists only
//! the log after its base.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::catalog::{self, Catalog, LISTINGS_IN_FLIGHT, LogObject, Restorable};
use super::format;
use super::keys::{BaseKey, LogFolder};
use crate::state::archive::Tenure;
use crate::store::{Store, StoreError};
use crate::types::trees::CollectTree;

/// What one tenure wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The tenure.
    pub tenure: Tenure,
    /// Its last entry.
    pub last_index: u64,
    /// The time of its last command.
    pub last_ms: i64,
    term: u64,
}

impl Span {
    /// Returns whether both cannot be in one log, in which each tenure ends where the next begins.
    fn contradicts(&self, other: &Self) -> bool {
        self.tenure != other.tenure && (self.covers(other.tenure.index.0) || other.covers(self.tenure.index.0))
    }

    fn covers(&self, index: u64) -> bool {
        (self.tenure.index.0..=self.last_index).contains(&index)
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Outline {
    /// The bases that have all their blocks.
    pub bases: Vec<BaseKey>,
    /// All bases that have a descriptor. A restore tries the lost ones too, to name what is missing.
    pub listed: Vec<BaseKey>,
    folders: Vec<LogFolder>,
    /// In the order of the tenures.
    spans: Vec<Span>,
    /// The tenure whose history was chosen, and the first entry that it stored.
    chosen: Option<(Span, u64)>,
}

impl Outline {
    /// Lists the backup in `store`, a handle below the cluster id.
    pub async fn read(store: &Store) -> Result<Self, StoreError> {
        // The log is listed second, so that on a running cluster it has reached the newest base.
        let (bases, folders) = (catalog::bases(store).await?, catalog::log_folders(store).await?);
        let last: BTreeMap<Tenure, LogFolder> = folders.iter().map(|folder| (folder.tenure, *folder)).collect_tree();
        let end_of = |folder: LogFolder| async move {
            let objects = catalog::objects_in(store, folder).await?;
            let (tenure, last_ms) = (folder.tenure, objects.iter().map(|it| it.key.latest_ms).max().unwrap_or(0));
            Ok::<_, StoreError>(objects.last().map(|it| Span {
                tenure,
                last_index: it.key.last,
                last_ms,
                term: it.key.term,
            }))
        };
        let ends: Vec<_> =
            stream::iter(last.into_values()).map(end_of).buffered(LISTINGS_IN_FLIGHT).try_collect().await?;
        let of_base =
            |it: &BaseKey| Span { tenure: it.id.tenure, last_index: it.id.index, last_ms: it.entry_ms, term: it.term };
        let mut spans: Vec<Span> = ends.into_iter().flatten().chain(bases.iter().map(of_base)).collect();
        spans.sort_by_key(|span| (span.tenure, std::cmp::Reverse(span.last_index)));
        spans.dedup_by_key(|span| span.tenure);
        let (complete, _) = catalog::with_blocks(store, &bases).await?;
        Ok(Self { bases: complete, listed: bases, folders, spans, chosen: None })
    }

    /// Returns the tenures from the first two on that contradict each other. There are none in a single history, or
    /// once one is chosen.
    pub fn histories(&self) -> &[Span] {
        let first = self.spans.windows(2).position(|pair| pair[0].contradicts(&pair[1]));
        first.filter(|_| self.chosen.is_none()).map_or(&[], |first| &self.spans[first..])
    }

    /// Keeps only what certainly belongs to the history of a tenure. Returns false if that wrote nothing.
    pub fn choose(&mut self, tenure: Tenure) -> bool {
        let Some(chosen) = self.spans.iter().find(|span| span.tenure == tenure).copied() else { return false };
        let is_undisputed = |index| self.spans.iter().filter(|span| span.covers(index)).count() == 1;
        let first = self.folders.iter().find(|folder| folder.tenure == tenure).map_or(tenure.index.0, |it| it.first);
        // A tenure also stores entries from before its start. A base among those may belong to the other history.
        let has_older = self.bases.iter().any(|base| base.id.index < first && is_undisputed(base.id.index));
        let end = if has_older { first.min(tenure.index.0) } else { tenure.index.0 };
        // Only the replay can tell whether a later tenure continues this one.
        self.listed.retain(|BaseKey { id, .. }| id.tenure == tenure || (id.index < end && is_undisputed(id.index)));
        self.bases.retain(|base| self.listed.contains(base));
        self.chosen = Some((chosen, first));
        true
    }

    fn is_chosen(&self, object: &LogObject) -> bool {
        let Some((chosen, first)) = self.chosen else { return true };
        let span = self.spans.binary_search_by_key(&object.key.tenure(), |span| span.tenure);
        object.key.last < first || !span.is_ok_and(|at| self.spans[at].contradicts(&chosen))
    }

    /// Returns the bases that lack a block.
    pub fn lost(&self) -> impl Iterator<Item = &BaseKey> {
        self.listed.iter().filter(|base| !self.bases.contains(base))
    }

    /// Returns the greatest term in the backup.
    pub fn last_term(&self) -> u64 {
        self.spans.iter().map(|span| span.term).max().unwrap_or(0)
    }

    /// Returns the time of the backup's last command.
    pub fn last_ms(&self) -> i64 {
        self.spans.iter().map(|span| span.last_ms).max().unwrap_or(0)
    }

    /// Lists the log after `base`, up to a folder beyond the entry `last`.
    pub async fn after(&self, store: &Store, base: &BaseKey, last: u64) -> Result<Catalog, StoreError> {
        let mut folders = catalog::folders_after(&self.folders, base);
        folders.truncate(folders.partition_point(|folder| folder.first <= last) + 1);
        let mut log = catalog::log_objects(store, folders).await?;
        log.retain(|object| self.is_chosen(object));
        Ok(Catalog { bases: vec![*base], log, chosen: self.chosen.map(|(span, _)| span.tenure) })
    }

    /// Returns the ranges that can be restored. It lists the whole log, but keeps consecutive objects as one.
    pub async fn ranges(&self, store: &Store) -> Result<Vec<Restorable>, StoreError> {
        let list = |folder| catalog::objects_in(store, folder);
        let mut listings = stream::iter(self.folders.clone()).map(list).buffered(LISTINGS_IN_FLIGHT);
        let bases_before = |index| self.bases.partition_point(|base| base.id.index < index);
        let mut log: Vec<LogObject> = Vec::new();
        while let Some(objects) = listings.try_next().await? {
            for object in objects.into_iter().filter(|object| self.is_chosen(object)) {
                let key = object.key;
                if object.is_bundled && !format::has_bundle(store, &key).await? {
                    continue;
                }
                let continues = |run: &&mut LogObject| {
                    (run.key.tenure(), run.key.last + 1, bases_before(run.key.last))
                        == (key.tenure(), key.first, bases_before(key.last))
                };
                match log.last_mut().filter(continues) {
                    Some(run) => {
                        (run.key.last, run.key.latest_ms) = (key.last, key.latest_ms.max(run.key.latest_ms));
                        run.bytes += object.bytes;
                    }
                    None => log.push(object),
                }
            }
        }
        log.sort_unstable();
        Ok(Catalog { bases: self.bases.clone(), log, chosen: None }.ranges())
    }
}
