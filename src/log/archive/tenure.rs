//! Begins a tenure when this node leads, and runs the uploads, the backup and the deletions until it ends.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;

use super::members::Members;
use super::sweep::Reason;
use super::{ArchiveError, Archiver, Blocked, Rounds, audit, backup, history, sweep, upload};
use crate::state::archive::{ArchiveChange, Tenure};
use crate::state::command::FeatureLevel;
use crate::types::Term;

/// How soon a new leader notices that it leads. The backup stands still meanwhile.
const LEADER_POLL: Duration = Duration::from_millis(50);

/// Runs one tenure after another, whenever this node is the leader.
pub(super) async fn run(archiver: Arc<Archiver>) {
    let options = &archiver.options;
    let mut is_contested = false;
    let mut rounds = Rounds::new("beginning a tenure", options.times.round.min(options.times.log_round()));
    loop {
        tokio::time::sleep(LEADER_POLL).await;
        let Some(term) = archiver.sequencer.serving() else {
            archiver.blocks.clear();
            archiver.audits.clear();
            archiver.backup.clear();
            continue;
        };
        // With both turned off, a tenure only deletes what retention releases.
        if !archiver.is_writing() && archiver.archive().is_unused() {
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
            result = hold(&archiver, &mut rounds, std::mem::take(&mut is_contested)) => {
                is_contested = matches!(result, Ok(Some(Reason::SecondHistory)));
                rounds.end(result.map(drop)).await;
            }
        }
    }
}

async fn end_of(archiver: &Archiver, term: Term) {
    while archiver.sequencer.serving() == Some(term) {
        tokio::time::sleep(LEADER_POLL).await;
    }
}

/// Begins a tenure and does its work. Returns if a new one is needed. `is_contested` says that a second history
/// appeared during the previous one.
async fn hold(
    archiver: &Arc<Archiver>,
    rounds: &mut Rounds,
    is_contested: bool,
) -> Result<Option<Reason>, ArchiveError> {
    let nonce = uuid::Uuid::new_v4().as_u64_pair().1;
    archiver.propose(ArchiveChange::Begin { nonce }).await?;
    let tenure = archiver.archive().tenure().filter(|tenure| tenure.nonce == nonce);
    let tenure = tenure.ok_or_else(|| ArchiveError::Other("another tenure has begun".to_owned()))?;
    let _leading = backup::begin(archiver).await?;
    let superseded = async {
        while archiver.archive().tenure() == Some(tenure) {
            tokio::time::sleep(archiver.options.times.round).await;
        }
    };
    tokio::select! {
        biased;
        () = superseded => Ok(None),
        reason = work(archiver, tenure, rounds, is_contested) => Ok(reason),
    }
}

/// Retries within the tenure, so that an absent store adds no entries to the log.
async fn work(archiver: &Arc<Archiver>, tenure: Tenure, rounds: &mut Rounds, is_contested: bool) -> Option<Reason> {
    let marked = OnceLock::new();
    if is_contested {
        // The other history may know every marker so far. It stops when it sees this one.
        mark(archiver, tenure, rounds, &marked).await;
    }
    while let Err(error) = check_store(archiver).await {
        rounds.end(Err(error)).await;
    }
    let write = async {
        mark(archiver, tenure, rounds, &marked).await;
        tracing::debug!(%tenure, "began a tenure in the object store");
        futures_util::future::join(backup::run(archiver, tenure), upload::run(archiver, tenure)).await
    };
    // Deletions do not wait for the marker, which a full store refuses.
    tokio::select! {
        biased;
        _ = write => None,
        () = audit::run(archiver, tenure) => None,
        reason = sweep::run(archiver, tenure, &marked) => Some(reason),
    }
}

async fn mark(archiver: &Archiver, tenure: Tenure, rounds: &mut Rounds, marked: &OnceLock<()>) {
    while marked.get().is_none() {
        match archiver.store.put(&format!("{}/{tenure}", Tenure::MARKERS), Bytes::new()).await {
            Ok(()) => *marked.get_or_init(|| ()),
            Err(error) => rounds.end(Err(error.into())).await,
        }
    }
}

/// Waits until the store is that of most voters, and holds no second history.
async fn check_store(archiver: &Arc<Archiver>) -> Result<(), ArchiveError> {
    let (times, mut members) = (archiver.options.times, Members::default());
    while members.count(archiver).await.map(|(present, absent)| present <= absent)? {
        tokio::time::sleep(times.round).await;
    }
    loop {
        let (markers, backup) =
            futures_util::future::join(history::markers(archiver), history::foreign_backup(archiver)).await;
        let key = history::foreign_marker(archiver, &markers?).or(backup?);
        archiver.blocks.set(Blocked::Copy, key.as_ref().map(|key| history::explain(archiver, key)));
        if key.is_none() {
            return Ok(());
        }
        tokio::time::sleep(times.watch_every).await;
    }
}
