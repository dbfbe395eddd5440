//! The backup's part of the audit: which bases are intact, and how far the log continues the newest of them.

use std::collections::BTreeSet;

use super::keys::BaseKey;
use super::{catalog, format, prune};
use crate::log::archive::{Archiver, KEYS_PER_REQUEST};
use crate::state::archive::{Archive, BundleId};
use crate::store::{Store, StoreError};

/// What an audit found of the backup.
#[derive(Debug, Default)]
pub(in crate::log::archive) struct Audited {
    /// The newest base, intact or not.
    pub(super) newest: Option<BaseKey>,
    /// The bases that have all their blocks and bundles, oldest first.
    pub(super) intact: Vec<BaseKey>,
    /// The others, and those that have vanished since the last audit.
    pub(super) lost: Vec<BaseKey>,
    /// None if no base is intact.
    pub(super) reach: Option<Reach>,
    pub requests: usize,
}

/// The newest moment that a restore would reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reach {
    pub base: BaseKey,
    pub index: u64,
    pub time_ms: i64,
    /// Whether that is all which the store had acknowledged.
    pub is_complete: bool,
}

/// Lists the bases, unless the backup is off.
pub(in crate::log::archive) async fn bases_to_audit(archiver: &Archiver) -> Result<Vec<BaseKey>, StoreError> {
    if archiver.options.backup_retention.is_some() { catalog::bases(&archiver.store).await } else { Ok(Vec::new()) }
}

/// Returns the bases that the last audit found and `bases` lacks, although they cannot have expired.
fn vanished(archiver: &Archiver, bases: &[BaseKey]) -> Vec<BaseKey> {
    let Some((last, window_ms)) = archiver.audits.last().zip(prune::window_ms(archiver)) else { return Vec::new() };
    let is_kept_or_replaced =
        |old: &BaseKey| bases.iter().any(|it| it == old || (it > old && it.entry_ms <= window_ms));
    last.backup.intact.iter().filter(|old| !is_kept_or_replaced(old)).copied().collect()
}

impl Audited {
    /// Checks `bases`. `missing` are the bundles of `archive` that the store lacks.
    pub async fn read(
        archiver: &Archiver,
        bases: Vec<BaseKey>,
        archive: &Archive,
        missing: &BTreeSet<BundleId>,
    ) -> Result<Self, StoreError> {
        let Some(newest) = bases.last().copied() else { return Ok(Self::default()) };
        let (mut intact, listed) = catalog::with_blocks(&archiver.store, &bases).await?;
        for in_use in missing.iter().map(|id| archive.in_use(*id)) {
            intact.retain(|base| !in_use.contains(&base.id.index));
        }
        let (mut requests, mut lost) = (3 + listed / KEYS_PER_REQUEST, Vec::new());
        if intact.len() < bases.len() {
            // A base that has expired since the first listing is not lost.
            lost = catalog::bases(&archiver.store).await?;
            lost.retain(|base| bases.contains(base) && !intact.contains(base));
            requests += 1;
        }
        lost.extend(vanished(archiver, &bases));
        let mut audited = Self { newest: Some(newest), intact, lost, reach: None, requests };
        if let Some(base) = audited.intact.last().copied() {
            let acknowledged = archiver.backup.lock().progress.or(archive.backup());
            let (index, time_ms) = audited.follow_log(&archiver.store, &base).await?;
            let is_complete = acknowledged.is_some_and(|progress| index + 1 >= progress.next);
            audited.reach = Some(Reach { base, index, time_ms, is_complete });
        }
        Ok(audited)
    }

    /// Returns the index and time of the last entry that follows `base` without a gap. Holds one folder at a time.
    async fn follow_log(&mut self, store: &Store, base: &BaseKey) -> Result<(u64, i64), StoreError> {
        let (mut last, mut time_ms, mut ahead) = (base.id.index, base.entry_ms, BTreeSet::new());
        for folder in catalog::folders_after(&catalog::log_folders(store).await?, base) {
            if folder.first > last + 1 {
                break;
            }
            self.requests += 1;
            ahead.extend(catalog::objects_in(store, folder).await?);
            while let Some(object) = ahead.first().copied().filter(|object| object.key.first <= last + 1) {
                ahead.remove(&object);
                self.requests += 2 * usize::from(object.is_bundled);
                if object.key.last > last && (!object.is_bundled || format::has_bundle(store, &object.key).await?) {
                    (last, time_ms) = (object.key.last, time_ms.max(object.key.latest_ms));
                }
            }
        }
        Ok((last, time_ms))
    }
}
