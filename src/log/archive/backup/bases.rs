//! Takes bases: a fresh checkpoint goes to the store as one bundle, and its descriptor follows last.
//!
//! A base is due if the store has none that the log continues, after `base_every` if anything was written, and when
//! replaying the log would cost more than reading a base. It waits while the store lacks a segment that it refers to.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::format;
use super::keys::{BaseId, BaseKey};
use crate::config::limits::TRANSFER_IDLE_MS_MAX;
use crate::log::archive::{ArchiveError, Archiver};
use crate::log::raft::log_hash::LogHash;
use crate::os::{Instant, spawn_blocking};
use crate::segments::base::BaseReader;
use crate::state::archive::Tenure;
use crate::store::{BLOCK_BYTES, BundleWriter};

/// The longest pause after failures, in rounds. Each attempt costs a checkpoint.
const PAUSE_ROUNDS_MAX: u32 = 64;
/// How often the hold on the checkpoint is renewed.
const KEEP_EVERY: Duration = Duration::from_millis(TRANSFER_IDLE_MS_MAX / 6);

/// Takes each base that is due. Never returns.
pub(super) async fn run(archiver: &Arc<Archiver>, tenure: Tenure) {
    let round = archiver.options.times.round;
    let (mut attempt, mut rounds) = (0, 1);
    loop {
        // A checkpoint lets nodes purge their logs, so they must first know that the backup needs them.
        if archiver.replica.read().archive().backup().is_none() || archiver.audits.of(tenure).is_none() {
            tokio::time::sleep(round.min(archiver.options.times.log_round()) / 10).await;
            continue;
        }
        if is_due(archiver) {
            attempt += 1;
            let taken = take_audited(archiver, tenure, attempt).await;
            archiver.backup.lock().base_in_progress = None;
            rounds = if taken.is_ok() { 1 } else { (rounds * 2).min(PAUSE_ROUNDS_MAX) };
            if let Err(error) = taken {
                tracing::warn!(%error, "a base of the backup was not stored; trying again");
            }
        }
        tokio::time::sleep(round * rounds).await;
    }
}

async fn take_audited(archiver: &Archiver, tenure: Tenure, attempt: u64) -> Result<(), ArchiveError> {
    archiver.audit(tenure).await?;
    if is_due(archiver) {
        take(archiver, tenure, attempt).await?;
        archiver.audit(tenure).await?;
    }
    Ok(())
}

fn is_due(archiver: &Archiver) -> bool {
    let Some(findings) = archiver.audits.last() else { return false };
    let archive = archiver.archive();
    if findings.missing.iter().any(|id| archive.in_use(*id).end == u64::MAX) {
        return false;
    }
    let (times, now_ms) = (&archiver.options.times, archiver.now_ms());
    let shared = archiver.backup.lock();
    let base = shared.continued_base().filter(|base| Some(*base) == findings.backup.newest);
    let (Some(base), Some(progress)) = (base, shared.progress) else { return true };
    // A base from the future was taken by a wrong clock, and must not stop all later ones.
    let is_old = u128::from(now_ms.abs_diff(base.taken_ms)) >= times.base_every.as_millis();
    (is_old && progress.bytes > 0) || progress.bytes > base.bytes.max(times.base_log_bytes_min)
}

async fn take(archiver: &Archiver, tenure: Tenure, attempt: u64) -> Result<(), ArchiveError> {
    let applied = archiver.replica.read().applied().map(|(index, _)| index.0);
    let before = {
        let mut shared = archiver.backup.lock();
        shared.base_in_progress = applied;
        shared.progress
    };
    archiver.checkpoints.take().await.map_err(other)?;
    let (segments, taken_ms) = (archiver.replica.segments().clone(), archiver.now_ms().max(0));
    let (reader, checkpoint) =
        spawn_blocking(move || BaseReader::open(segments)).await.map_err(other)?.map_err(other)?;
    // A restore takes the tenure in the key for that of the state.
    if archiver.replica.read().archive().tenure() != Some(tenure) {
        return Err(other("the tenure has ended"));
    }
    let (offer, entry_ms) = (reader.offer(), LogHash::of(Some(&checkpoint)).time_ms().max(0));
    drop(checkpoint);
    let id = BaseId { index: offer.index.0, attempt, tenure };
    tracing::info!(index = id.index, bytes = reader.bytes(), "storing a base of the backup");
    let keep = async {
        loop {
            tokio::time::sleep(KEEP_EVERY).await;
            archiver.replica.segments().keep(offer.index);
        }
    };
    let uploaded = match select(std::pin::pin!(upload(archiver, id, reader)), std::pin::pin!(keep)).await {
        Either::Left((uploaded, _)) | Either::Right((uploaded, _)) => uploaded,
    };
    if uploaded.is_err() {
        // If this fails too, `prune` deletes the blocks later.
        let _ = archiver.store.delete_folder(&id.key()).await;
    }
    let base = BaseKey { id, term: offer.term.0, entry_ms, taken_ms, bytes: uploaded? };
    format::put_descriptor(&archiver.store, &base, offer.manifest_bytes).await?;
    tracing::info!(index = id.index, bytes = base.bytes, "a base of the backup is stored");
    let mut shared = archiver.backup.lock();
    if let Some((progress, before)) = shared.progress.as_mut().zip(before) {
        progress.bytes = progress.bytes.saturating_sub(before.bytes);
    }
    Ok(())
}

/// Writes the bundle of a base, and returns its length.
async fn upload(archiver: &Archiver, id: BaseId, mut reader: BaseReader) -> Result<u64, ArchiveError> {
    let mut bundle = BundleWriter::new(archiver.store.clone(), id.key());
    let began = Instant::now();
    loop {
        let read = spawn_blocking(move || reader.read(BLOCK_BYTES as usize).map(|pieces| (reader, pieces)));
        let pieces;
        (reader, pieces) = read.await.map_err(other)?.map_err(other)?;
        if pieces.is_empty() {
            // The hold on the checkpoint ends here.
            drop(reader);
            return Ok(bundle.finish().await?);
        }
        if let Some(rate) = archiver.options.copy_bytes_per_second {
            let due = Duration::from_secs_f64(bundle.position() as f64 / rate.max(1) as f64);
            tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
        }
        for piece in pieces {
            bundle.write(&piece).await?;
        }
    }
}

fn other(error: impl std::fmt::Display) -> ArchiveError {
    ArchiveError::Other(error.to_string())
}
