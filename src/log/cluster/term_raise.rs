//! Raises the term on purpose, because clients ignore a leader whose epoch is below one that they have seen.
//!
//! It is a planned [transfer](super::leader_transfer) to the same node. Raft lets a node skip terms, but openraft has
//! no call for that. So the leader gives its vote in a later term to a node that does not exist, and then stands for
//! the term after that one. If it loses, the winner's term is at least as high.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest};

use super::leader_transfer::{ELECTED_WITHIN, Transfer, TransferError, drain};
use crate::log::raft::types::{Vote, log_id};
use crate::os::Instant;
use crate::types::{LogIndex, Term};

/// Node ids are Kafka's broker ids, which have 32 bits.
const NO_NODE: u64 = u64::MAX;
const SERVES_POLL: Duration = Duration::from_millis(2);

impl Transfer {
    /// Makes this leader serve in a term of at least `wanted`.
    pub(in crate::log) async fn raise_term(&self, wanted: Term) -> Result<(), TransferError> {
        let is_voter = self.raft.metrics().borrow_watched().membership_config.voter_ids().any(|id| id == self.me);
        let term = self.sequencer.leased().filter(|_| is_voter).ok_or(TransferError::NotLeader)?;
        if term >= wanted {
            return Ok(());
        }
        drain(&self.sequencer, term, self.drain).await?;
        if !self.sequencer.hand_over(term) {
            return Err(TransferError::NotLeader);
        }
        tracing::info!(term = term.0, wanted = wanted.0, "raising the term, so that clients see a higher leader epoch");
        self.give_up_lease(term).await;
        let stood = self.stand_again(term, wanted).await;
        self.sequencer.end_transfer();
        stood
    }

    async fn stand_again(&self, term: Term, wanted: Term) -> Result<(), TransferError> {
        let vote = Vote::new((wanted.0 - 1).max(term.0 + 1), NO_NODE);
        // With this log id, Raft refuses the vote once the node has an entry of a later leader.
        let mut request = VoteRequest::new(vote, Some(log_id(LogIndex(u64::MAX), term)));
        request.leadership_transfer_from = Some(Vote::new_committed(term.0, self.me));
        if !self.sequencer.leads(term) || !self.raft.vote(request).await.is_ok_and(|it| it.vote_granted) {
            return Err(TransferError::NotLeader);
        }
        // If this fails, the election timeout has the same effect.
        let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.me, None)).await;
        let began = Instant::now();
        while self.sequencer.serving().is_none_or(|serving| serving < wanted) {
            if began.elapsed() >= ELECTED_WITHIN {
                return Err(TransferError::NotElected);
            }
            tokio::time::sleep(SERVES_POLL).await;
        }
        Ok(())
    }

    /// Goes to the term that the link has asked for. The caller repeats this while it leads.
    pub(super) async fn reach_awaited_term(&self) {
        if let Some(wanted) = self.sequencer.awaited_term()
            && let Err(error) = self.raise_term(wanted).await
        {
            tracing::debug!(wanted = wanted.0, %error, "the term is not raised yet");
        }
    }
}
