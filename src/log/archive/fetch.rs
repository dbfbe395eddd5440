//! Fetches evicted segments back to this node's disk.
//!
//! Every node fetches those above the tiered offset, which an earlier release may have left to the store. The leader
//! also fetches those that the store has lost, from any node that has them, so that it can upload them again.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use tokio::runtime::Handle;

use super::audit::Findings;
use super::{ArchiveError, Archiver, Blocked, Rounds};
use crate::log::peers::repair::PeerReplicas;
use crate::os::Instant;
use crate::segments::Sealed;

/// A round ends after this many failures in a row, because the store is probably down.
const FAILURES_MAX: usize = 32;

/// Fetches until the runtime ends.
pub(super) async fn run(archiver: Arc<Archiver>) {
    let times = archiver.options.times;
    let mut rounds = Rounds::new("fetching evicted segments", times.round);
    let (mut rescued, mut due): (Option<Arc<Findings>>, _) = (None, Instant::now());
    loop {
        let (last, mut result) = (archiver.audits.last(), Ok(()));
        if last.as_ref().map(Arc::as_ptr) != rescued.as_ref().map(Arc::as_ptr) {
            result = rescue(&archiver, std::mem::replace(&mut rescued, last)).await;
        }
        if Instant::now() >= due {
            result = result.and(complete(&archiver).await);
            due = Instant::now() + times.watch_every;
        }
        rounds.end(result).await;
    }
}

/// Fetches the segments that the store has lost. The rest of a bundle that was not missing `before` may have some.
async fn rescue(archiver: &Arc<Archiver>, before: Option<Arc<Findings>>) -> Result<(), ArchiveError> {
    let lost = archiver.blocking(move |archiver| {
        let tried = BTreeSet::from_iter(before.map(|it| archiver.archive().rows_in(&it.missing)).unwrap_or_default());
        let lost = archiver.missing_segments().into_iter().filter(|sealed| !sealed.is_local);
        lost.map(|it| (it, !tried.contains(&(it.of, crate::types::Offset(it.offsets().end))))).collect::<Vec<_>>()
    });
    let replicas = replicas(archiver);
    for (sealed, asks_store) in lost.await? {
        // Health names those that stay missing.
        if has_room(archiver, sealed.bytes(), sealed.bytes())
            && let Err(error) = fetch(archiver, sealed, asks_store, &replicas).await
        {
            tracing::debug!(%error, "a segment that the store lacks cannot be fetched");
        }
    }
    Ok(())
}

/// Fetches what this node should have, newest first.
async fn complete(archiver: &Arc<Archiver>) -> Result<(), ArchiveError> {
    let (wanted, replicas) = (archiver.blocking(wanted).await?, replicas(archiver));
    let (mut left, mut failures, mut result) = (wanted.iter().map(Sealed::bytes).sum::<u64>(), 0, Ok(()));
    for sealed in wanted {
        if !has_room(archiver, sealed.bytes(), left) {
            let why = format!("{} MiB that belong on this node's disk do not fit, and stay in the store", left >> 20);
            archiver.blocks.set(Blocked::Space, Some(why));
            return result;
        }
        left -= sealed.bytes();
        match fetch(archiver, sealed, true, &replicas).await {
            Ok(()) => failures = 0,
            Err(ArchiveError::Io(error)) if error.kind() == ErrorKind::ResourceBusy => {}
            failed if failures == FAILURES_MAX => return failed,
            failed => (failures, result) = (failures + 1, failed),
        }
    }
    archiver.blocks.set(Blocked::Space, None);
    result
}

fn wanted(archiver: &Archiver) -> Vec<Sealed> {
    let (has_offsets, mut wanted) = (archiver.has_tiered_offsets(), Vec::new());
    for topic in archiver.topics().iter() {
        // The leader is about to raise the offset beyond those that are due.
        let is_tiered = archiver.tiers(topic);
        let absent = archiver.evictable(topic).filter(|it| !it.is_local && (!is_tiered || (has_offsets && !it.is_due)));
        wanted.extend(absent.filter_map(|segment| archiver.replica.segments().sealed(segment.of, segment.next)));
    }
    wanted.sort_by_key(|sealed| std::cmp::Reverse(sealed.written_ms()));
    wanted
}

/// Returns whether `left` takes at most half of the free space, or a third of the disk is free after `bytes`.
fn has_room(archiver: &Archiver, bytes: u64, left: u64) -> bool {
    let segments = archiver.replica.segments();
    let free = segments.free_bytes().unwrap_or(0).saturating_sub(segments.min_free_bytes().saturating_mul(2));
    left <= free / 2 || segments.total_bytes().is_ok_and(|total| free.saturating_sub(bytes) > total / 3)
}

fn replicas(archiver: &Archiver) -> Arc<PeerReplicas> {
    Arc::new(PeerReplicas::new(archiver.peers.clone(), Handle::current(), None))
}

async fn fetch(
    archiver: &Arc<Archiver>,
    sealed: Sealed,
    asks_store: bool,
    replicas: &Arc<PeerReplicas>,
) -> Result<(), ArchiveError> {
    let replicas = replicas.clone();
    archiver.blocking(move |it| it.replica.segments().fetch_back(&sealed, asks_store, &*replicas)).await??;
    let topic = archiver.replica.read().topics().get(sealed.of.topic).map(|topic| topic.name.clone());
    tracing::info!(topic, partition = sealed.of.partition, offsets = ?sealed.offsets(), "fetched a segment back");
    Ok(())
}
