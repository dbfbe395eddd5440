//! Begins a tenure when this node leads, and runs the uploads, the backup and the deletions until it ends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{ArchiveError, Archiver, Blocked, Rounds, backup, sweep, upload};
use crate::state::archive::{ArchiveChange, BundleId, Tenure};
use crate::state::command::FeatureLevel;
use crate::store::StoreError;
use crate::types::Term;

/// How soon a new leader notices that it leads. The backup stands still meanwhile.
const LEADER_POLL: Duration = Duration::from_millis(50);

/// The folder of the tenures' markers.
pub(super) const MARKERS: &str = "tenures";
/// The folder in which each node leaves its id.
pub(super) const MEMBERS: &str = "members";

/// Leaves this node's id in the store. A leader that finds it there knows that both use the same store.
pub(super) async fn announce(archiver: Arc<Archiver>) {
    let key = format!("{MEMBERS}/{}", archiver.node_id);
    let mut rounds = Rounds::new("announcing this node", archiver.options.times.round);
    loop {
        let result = match archiver.store.get(&key).await {
            Err(StoreError::NotFound(_) | StoreError::Damaged(_)) => archiver.store.put(&key, Bytes::new()).await,
            found => found.map(drop),
        };
        match result {
            Ok(()) => return,
            Err(error) => rounds.end(Err(error.into())).await,
        }
    }
}

/// Runs one tenure after another, whenever this node is the leader.
pub(super) async fn run(archiver: Arc<Archiver>) {
    let options = &archiver.options;
    let is_used = options.is_tiering || options.backup_retention.is_some();
    let mut rounds = Rounds::new("beginning a tenure", options.times.round.min(options.times.log_every));
    loop {
        tokio::time::sleep(LEADER_POLL).await;
        let Some(term) = archiver.sequencer.serving() else {
            archiver.blocks.clear();
            continue;
        };
        // With both turned off, a tenure only deletes what retention releases.
        if !is_used && archiver.archive().is_unused() {
            continue;
        }
        let is_too_old = archiver.replica.read().feature_level() < FeatureLevel::RESTARTS;
        archiver.blocks.set(Blocked::Level, is_too_old.then(|| "not every node is upgraded".to_owned()));
        if is_too_old {
            continue;
        }
        tokio::select! {
            biased;
            () = end_of(&archiver, term) => {}
            () = tokio::time::sleep(options.times.tenure_max) => {}
            result = hold(&archiver, &mut rounds) => rounds.end(result).await,
        }
    }
}

async fn end_of(archiver: &Archiver, term: Term) {
    while archiver.sequencer.serving() == Some(term) {
        tokio::time::sleep(LEADER_POLL).await;
    }
}

/// Begins a tenure and does its work. Returns if a new one is needed.
async fn hold(archiver: &Arc<Archiver>, rounds: &mut Rounds) -> Result<(), ArchiveError> {
    let nonce = uuid::Uuid::new_v4().as_u64_pair().1;
    archiver.propose(ArchiveChange::Begin { nonce }).await?;
    let tenure = archiver.archive().tenure().filter(|tenure| tenure.nonce == nonce);
    let tenure = tenure.ok_or_else(|| ArchiveError::Other("another tenure has begun".to_owned()))?;
    // Retry within the tenure, so that an absent store adds no entries to the log.
    while let Err(error) = archiver.store.put(&format!("{MARKERS}/{tenure}"), Bytes::new()).await {
        rounds.end(Err(error.into())).await;
    }
    while let Err(error) = check_store(archiver, tenure).await {
        rounds.end(Err(error)).await;
    }
    tracing::debug!(%tenure, "began a tenure in the object store");
    let superseded = async {
        while archiver.archive().tenure() == Some(tenure) {
            tokio::time::sleep(archiver.options.times.round).await;
        }
    };
    tokio::select! {
        biased;
        () = superseded => {}
        () = backup::run(archiver, tenure) => {}
        () = upload::run(archiver, tenure) => {}
        () = sweep::run(archiver, tenure) => {}
    }
    Ok(())
}

/// Checks that the store has the bundles that the state names. It does not after a change of the URL or of the cluster
/// id. A backup would then refer to objects that are missing.
async fn check_store(archiver: &Archiver, tenure: Tenure) -> Result<(), ArchiveError> {
    let archive = archiver.archive();
    // The oldest and the newest bundle in use, of evictable topics or of the others.
    let ends = |is_evictable: bool| -> Vec<(BundleId, u64)> {
        let mut live =
            archive.bundles().filter(|(_, it)| it.retired.is_none() && archive.is_evictable(it.topic) == is_evictable);
        [live.next_back(), live.next()].into_iter().flatten().map(|(id, bundle)| (id, bundle.len)).collect()
    };
    let (evictable, local) = (ends(true), ends(false));
    let missing = all_missing(archiver, &evictable).await?;
    let why = missing.map(|key| format!("{} lacks the tiered segments, for example {key}", archiver.store.url()));
    archiver.blocks.set(Blocked::Store, why.clone());
    if let Some(why) = why {
        return Err(ArchiveError::Other(why));
    }
    if let Some(key) = all_missing(archiver, &local).await? {
        tracing::warn!(url = archiver.store.url(), key, "the store lacks archived segments; uploading them again");
        archiver.propose(ArchiveChange::StoreChanged { tenure }).await?;
    }
    Ok(())
}

/// Returns the key of one of these bundles if the store has none of them.
async fn all_missing(archiver: &Archiver, bundles: &[(BundleId, u64)]) -> Result<Option<String>, StoreError> {
    for (id, len) in bundles {
        if archiver.store.has_bundle(&id.key(), *len).await? {
            return Ok(None);
        }
    }
    Ok(bundles.first().map(|(id, _)| id.key()))
}
