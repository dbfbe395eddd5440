//! Deletes objects: expired backups, retired bundles, and the orphans of ended tenures.
//!
//! An orphan is a bundle of an ended tenure that the state does not list. Apply refuses that tenure's entries, so
//! nothing can name it any more, whatever the clocks say. The waiting times only protect readers and copies.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::deletions::Deletions;
use super::plan::SEGMENTS_PER_ENTRY_MAX;
use super::{ArchiveError, Archiver, Rounds, backup, history};
use crate::os::Instant;
use crate::state::archive::{ArchiveChange, BundleId, Tenure};
use crate::types::trees::CollectTree;

/// Why a tenure must end.
pub(super) enum Reason {
    /// Its marker is gone, so the store was emptied or replaced.
    OtherStore,
    SecondHistory,
}

/// The orphans that are still to be deleted. The store is searched once, however long they are locked.
#[derive(Default)]
struct Orphans {
    /// The last tenure that the search covered.
    up_to: Option<Tenure>,
    bundles: Vec<BundleId>,
}

/// Watches the markers, and deletes for as long as the store is the tenure's own. `marked` is set once that has written
/// its marker.
pub(super) async fn run(archiver: &Arc<Archiver>, tenure: Tenure, marked: &OnceLock<()>) -> Reason {
    let times = archiver.options.times;
    let (mut rounds, mut due) =
        (Rounds::new("deleting objects", times.watch_every), Instant::now() + times.first_sweep_after);
    let (mut deletions, mut orphans) = (Deletions::default(), Orphans::default());
    loop {
        let round = async {
            let is_marked = marked.get().is_some();
            let markers = history::markers(archiver).await?;
            if history::foreign_marker(archiver, &markers).is_some() {
                return Ok(Some(Reason::SecondHistory));
            } else if is_marked && !markers.contains(&tenure) {
                return Ok(Some(Reason::OtherStore));
            } else if Instant::now() < due {
                return Ok(None);
            }
            due = Instant::now() + times.sweep_every;
            match history::foreign_backup(archiver).await? {
                Some(_) => Ok(Some(Reason::SecondHistory)),
                None => sweep(archiver, tenure, &mut deletions, &mut orphans).await.map(|()| None),
            }
        };
        match round.await {
            Ok(Some(reason)) => return reason,
            result => rounds.end(result.map(drop)).await,
        }
    }
}

async fn sweep(
    archiver: &Archiver,
    tenure: Tenure,
    deletions: &mut Deletions,
    orphans: &mut Orphans,
) -> Result<(), ArchiveError> {
    // As with retention, a clock that has jumped forward must not expire anything.
    if archiver.sequencer.look_at_clock().is_some() {
        return Ok(());
    }
    deletions.begin_sweep();
    let pruned = backup::prune(archiver, tenure, deletions).await;
    let retired = delete_retired(archiver, tenure, deletions).await;
    pruned.and(retired).and(delete_orphans(archiver, tenure, deletions, orphans).await)
}

fn before(archiver: &Archiver, time: Duration) -> i64 {
    archiver.now_ms().saturating_sub(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
}

/// Deletes the retired bundles that no base refers to.
async fn delete_retired(archiver: &Archiver, tenure: Tenure, deletions: &mut Deletions) -> Result<(), ArchiveError> {
    let (archive, until_ms) = (archiver.archive(), before(archiver, archiver.options.times.retired_for));
    let retired = archive.bundles().filter_map(|(id, bundle)| {
        let (index, _) = bundle.retired.filter(|(_, ms)| *ms <= until_ms)?;
        Some((id, bundle.created.0..index.0))
    });
    let retired: Vec<_> = retired.collect();
    if retired.is_empty() {
        return Ok(());
    }
    // In this order no base is missed: one that begins later does not have bundles that are retired now.
    let mut bases: BTreeSet<u64> = archiver.backup.base_in_progress().into_iter().collect_tree();
    bases.extend(backup::base_indexes(&archiver.store).await?);
    let unused = retired.into_iter().filter(|(_, in_use)| bases.range(in_use.clone()).next().is_none());
    let unused: Vec<BundleId> = unused.map(|(id, _)| id).collect();
    for chunk in unused.chunks(SEGMENTS_PER_ENTRY_MAX) {
        let mut bundles = Vec::new();
        for bundle in chunk {
            let key = bundle.key();
            if deletions.attempt("retired bundle", &key, archiver.store.delete_folder(&key)).await {
                bundles.push(*bundle);
            }
        }
        if !bundles.is_empty() {
            archiver.propose(ArchiveChange::Purged { tenure, bundles, tenures: Vec::new() }).await?;
        }
    }
    Ok(())
}

/// Once a tenure has been over for long enough, deletes its marker and all orphans except those of later tenures. That
/// includes blocks of earlier tenures that a paused process wrote after their sweep.
async fn delete_orphans(
    archiver: &Archiver,
    tenure: Tenure,
    deletions: &mut Deletions,
    orphans: &mut Orphans,
) -> Result<(), ArchiveError> {
    let (archive, until_ms) = (archiver.archive(), before(archiver, archiver.options.times.orphans_for));
    let ended = archive.ended_tenures().take_while(|(_, ended_ms)| *ended_ms <= until_ms).map(|(ended, _)| ended);
    let (store, ended) = (&archiver.store, ended.collect::<Vec<Tenure>>());
    if let Some(last) = ended.last().copied().filter(|last| orphans.up_to != Some(*last)) {
        *orphans = Orphans { up_to: Some(last), bundles: find_orphans(archiver, last).await? };
    }
    for bundle in std::mem::take(&mut orphans.bundles) {
        let key = bundle.key();
        if deletions.attempt("orphan", &key, store.delete_folder(&key)).await {
            tracing::info!(key, "deleted an upload that was never recorded");
        } else {
            orphans.bundles.push(bundle);
        }
    }
    // Tenures are forgotten in order: one that is missing between two known ones would count as a second history.
    let mut tenures = Vec::new();
    for of in ended.into_iter().take(SEGMENTS_PER_ENTRY_MAX) {
        let key = format!("{}/{of}", Tenure::MARKERS);
        let has_orphans = orphans.bundles.iter().any(|bundle| bundle.tenure == of);
        if has_orphans || !deletions.attempt("marker", &key, store.delete(&key)).await {
            break;
        }
        tenures.push(of);
    }
    if tenures.is_empty() {
        return Ok(());
    }
    archiver.propose(ArchiveChange::Purged { tenure, bundles: Vec::new(), tenures }).await
}

/// Lists the orphans of the ended tenure `last`, and of all before it.
async fn find_orphans(archiver: &Archiver, last: Tenure) -> Result<Vec<BundleId>, ArchiveError> {
    let (archive, mut orphans) = (archiver.archive(), Vec::new());
    let folders = archiver.store.folders("data").await?;
    for tenure in folders.iter().filter_map(|name| Tenure::parse(name)).filter(|of| *of <= last) {
        let numbers = archiver.store.folders(&format!("data/{tenure}")).await?;
        let bundles = numbers.iter().filter_map(|name| Some(BundleId { tenure, number: name.parse().ok()? }));
        orphans.extend(bundles.filter(|bundle| !archive.has(*bundle)));
    }
    Ok(orphans)
}
