//! Planned leadership transfers: before a node stops, on an operator's request, or as an automatic handover.
//!
//! ```text
//!  drain ───────────▶ hand over ──────▶ step down ───────────▶ elected
//!  transactions in    new requests      the lease is revoked,  parked requests are
//!  memory are logged  are parked        openraft transfers     sent to the new leader
//! ```
//!
//! - The transfer can be cancelled until the handover. After it, the leader always steps down. If the chosen node does
//!   not take over, a normal election follows.
//! - The leader waits for proposals in flight before it steps down, so that no client is left with an unknown result.
//! - A node that stops without a successor also drains, so that its own next term resumes the transactions.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::log::sequencer::{Raft, Sequencer};
use crate::os::Instant;
use crate::types::Term;

/// How long the leader waits for proposals in flight before it steps down anyway.
const IN_FLIGHT_WITHIN: Duration = Duration::from_secs(1);
/// How long to wait for a new leader. It normally takes milliseconds, but may need an election.
pub(super) const ELECTED_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait for the requested node to be in sync. A new leader may not have heard from it yet.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(2);
const IN_SYNC_POLL: Duration = Duration::from_millis(50);

/// How long to wait for the new leader's first entry.
const SERVES_WITHIN: Duration = Duration::from_secs(1);
/// How long a node whose disk stalls waits for the new leader's first entry, which it would never see.
const SERVES_UNSEEN_WITHIN: Duration = Duration::from_millis(100);

/// Why leadership was not transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this node does not lead")]
    NotLeader,
    /// No other voter is running.
    #[error("no other voter follows closely enough")]
    NobodyElse,
    /// The requested node is not a voter, or is this node.
    #[error("node {0} is not another voter")]
    NotAVoter(u64),
    /// The requested node is in maintenance.
    #[error("node {0} is in maintenance")]
    InMaintenance(u64),
    /// The requested node is down or lags too far behind to take over.
    #[error("node {0} does not follow closely enough to lead")]
    NotInSync(u64),
    /// Another transfer is running.
    #[error("a transfer is under way")]
    Busy,
    /// This node stepped down, and no other node was elected in time.
    #[error("no other node was elected in time")]
    NotElected,
}

/// Waits until the leader has logged the transactions in its memory and revoked its grants, or `within` has passed.
pub(in crate::log) async fn drain(
    sequencer: &Arc<Sequencer>,
    term: Term,
    within: Duration,
) -> Result<(), TransferError> {
    let drained = sequencer.begin_drain(term).ok_or(TransferError::Busy)?;
    if tokio::time::timeout(within, drained.notified()).await.is_err() {
        tracing::warn!(
            ?within,
            "some transactions are not logged yet and will be aborted; see katomic.transfer.drain.ms"
        );
    }
    Ok(())
}

/// A planned transfer.
pub struct Transfer {
    /// This node's id.
    pub me: u64,
    /// The Raft node.
    pub raft: Raft,
    /// The node's sequencer.
    pub sequencer: Arc<Sequencer>,
    /// How long open transactions may take to be logged.
    pub drain: Duration,
}

impl Transfer {
    /// Transfers leadership to `to`, or to the best voter, and returns the new leader.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn run(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let term = self.sequencer.leased().ok_or(TransferError::NotLeader)?;
        let began = Instant::now();
        while let Err(error) = self.choose(to) {
            if !matches!(error, TransferError::NotInSync(_)) || began.elapsed() >= IN_SYNC_WITHIN {
                return Err(error);
            }
            tokio::time::sleep(IN_SYNC_POLL).await;
            self.still_leads(term)?;
        }
        drain(&self.sequencer, term, self.drain).await?;
        let to = match self.still_leads(term).and_then(|()| self.choose(to)) {
            Ok(to) => to,
            Err(error) => {
                self.sequencer.end_drain();
                return Err(error);
            }
        };
        if !self.sequencer.hand_over(term) {
            return Err(TransferError::NotLeader);
        }
        let led = self.let_go(term, to).await;
        self.sequencer.end_transfer();
        led
    }

    /// Fails unless this node still has the lease of `term`. A former leader's view of the followers is outdated.
    fn still_leads(&self, term: Term) -> Result<(), TransferError> {
        if self.sequencer.leased() == Some(term) { Ok(()) } else { Err(TransferError::NotLeader) }
    }

    /// Waits for the proposals in flight, and revokes the lease for the rest of the term.
    pub(super) async fn give_up_lease(&self, term: Term) {
        if tokio::time::timeout(IN_FLIGHT_WITHIN, self.sequencer.drained()).await.is_err() {
            tracing::warn!("stepping down with proposals in flight");
        }
        self.sequencer.let_go(term);
    }

    /// Steps down and waits for the new leader. This cannot be undone.
    async fn let_go(&self, term: Term, to: u64) -> Result<u64, TransferError> {
        self.give_up_lease(term).await;
        if self.sequencer.leads(term) {
            self.sequencer.fitness.history.lock().note_transfer(term.0);
            tracing::info!(to, term = term.0, "leadership is transferred");
            self.raft.trigger().transfer_leader(to).await.map_err(|_| TransferError::NotLeader)?;
        }
        let mut metrics = self.raft.server_metrics();
        let mut heard = self.sequencer.fitness.leader_changes();
        let elected = async {
            loop {
                if let Some(leader) = self.sequencer.leader_known().filter(|leader| *leader != self.me) {
                    return Some(leader);
                }
                tokio::select! {
                    biased;
                    changed = metrics.changed() => changed.ok()?,
                    _ = heard.changed() => {}
                }
            }
        };
        let Ok(Some(leader)) = tokio::time::timeout(ELECTED_WITHIN, elected).await else {
            return Err(TransferError::NotElected);
        };
        // The new leader serves once its first entry is applied, which may need this node's acknowledgement. So neither
        // shut down nor redirect the parked requests before that.
        let is_stalled = self.sequencer.fitness.own().stalled_ms > 0;
        let wait = self.raft.wait(Some(if is_stalled { SERVES_UNSEEN_WITHIN } else { SERVES_WITHIN }));
        let serves = wait.metrics(
            |metrics| metrics.last_applied.is_some_and(|id| id.committed_leader_id().term > term.0),
            "the next leader's first entry",
        );
        if let Err(error) = serves.await {
            tracing::info!(leader, %error, "the next leader does not serve yet");
        }
        Ok(leader)
    }

    /// Chooses the next leader: `wanted` if it is eligible, otherwise the best voter that has not stopped. A node in
    /// maintenance cannot be requested by id.
    fn choose(&self, wanted: Option<u64>) -> Result<u64, TransferError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut voters = self.other_voters(&metrics, &self.settings().preference).into_iter();
        let Some(wanted) = wanted else {
            let running = voters.filter(|voter| !self.sequencer.fitness.followers.has_left(voter.id));
            return running.max_by_key(|voter| voter.merit()).map(|voter| voter.id).ok_or(TransferError::NobodyElse);
        };
        match voters.find(|voter| voter.id == wanted) {
            Some(voter) if voter.is_in_maintenance => Err(TransferError::InMaintenance(wanted)),
            Some(voter) if !voter.is_in_sync => Err(TransferError::NotInSync(wanted)),
            Some(_) => Ok(wanted),
            None => Err(TransferError::NotAVoter(wanted)),
        }
    }
}
