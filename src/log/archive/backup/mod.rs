//! Continuous backup: the leader copies the committed log to the store, with a checkpoint from time to time.
//!
//! - A *base* is a checkpoint with the files of all segments that are not archived (`bases`).
//! - *Log objects* hold the entries after it (`ship`). They may overlap, because a new leader begins where it knows
//!   that the store has everything. Only applied entries are uploaded, so overlaps agree.
//! - A `BackedUp` entry tells all nodes how far the store has the log. They keep the rest within their budget. Beyond
//!   that the backup gets a *gap*, and a new base.
//! - `prune` deletes what the retention no longer needs.
//!
//! `offline::restore` reads a backup. No acknowledgement waits for anything here.

mod audited;
mod bases;
pub(crate) mod catalog;
pub(crate) mod format;
pub(crate) mod keys;
pub(crate) mod outline;
mod prune;
mod ship;
mod status;

use std::sync::Arc;

pub(super) use audited::{Audited, bases_to_audit};
pub(crate) use prune::base_indexes;
pub(super) use prune::prune;
pub(crate) use status::{Status, describe_metrics};

use super::{ArchiveError, Archiver};
use crate::os::Instant;
use crate::state::archive::{ArchiveChange, BackupProgress, Tenure};

/// Notes the start of a tenure. A new leader continues the backup's age from its log, because the store may be down.
pub(super) async fn begin(archiver: &Arc<Archiver>) -> Result<status::Leading<'_>, ArchiveError> {
    let since_ms = archiver.blocking(ship::unreported_since_ms).await?;
    Ok(archiver.backup.lead(since_ms))
}

/// Keeps the backup current for one tenure. Never returns.
pub(crate) async fn run(archiver: &Arc<Archiver>, tenure: Tenure) {
    let (reported, next) = {
        let machine = archiver.replica.read();
        (machine.archive().backup(), machine.applied().map_or(0, |(index, _)| index.0 + 1))
    };
    if archiver.options.backup_retention.is_none() {
        if reported.is_some() {
            tracing::warn!("the backup ends here, because this leader has no katomic.backup.retention.ms");
        }
        // The nodes need not keep their logs for a backup that was turned off.
        while !report(archiver, tenure, None).await {
            tokio::time::sleep(archiver.options.times.round).await;
        }
        return std::future::pending().await;
    }
    let (progress, first) = match reported {
        Some(reported) => ship::resume(archiver, reported).await,
        None => (BackupProgress { from: next, next, bytes: 0 }, next),
    };
    archiver.backup.lock().progress = Some(progress);
    futures_util::future::join3(
        ship::run(archiver, tenure, first, progress.next),
        keep_reporting(archiver, tenure),
        bases::run(archiver, tenure),
    )
    .await;
}

/// Reports the progress at once, and then at intervals. A new start of the log is reported at once too.
async fn keep_reporting(archiver: &Archiver, tenure: Tenure) {
    let times = &archiver.options.times;
    let mut reported: Option<(Instant, Option<u64>)> = None;
    loop {
        let progress = archiver.backup.lock().progress;
        let from = progress.map(|progress| progress.from);
        let is_due = reported.is_none_or(|(at, earlier)| at.elapsed() >= times.report_every || earlier != from);
        if is_due && report(archiver, tenure, progress).await {
            reported = Some((Instant::now(), from));
        }
        tokio::time::sleep(times.round.min(times.report_every)).await;
    }
}

/// Proposes `progress` unless the state has it. Returns whether the state has it now.
async fn report(archiver: &Archiver, tenure: Tenure, progress: Option<BackupProgress>) -> bool {
    let is_stored = || archiver.replica.read().archive().backup() == progress;
    if !is_stored()
        && let Err(error) = archiver.propose(ArchiveChange::BackedUp { tenure, progress }).await
    {
        tracing::debug!(%error, "the backup's progress was not logged");
    }
    is_stored()
}
