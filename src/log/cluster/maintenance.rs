//! Maintenance mode, as in Redpanda: a node that is about to be restarted gives up leadership and does not take it
//! again. It still replicates, votes and serves reads.
//!
//! - The node's id is in the replicated state ([`Configs::maintenance`](crate::state::configs::Configs::maintenance)),
//!   so every node knows it and a restart does not end the mode. Only one node can be in maintenance at a time.
//! - A leader in maintenance transfers leadership once another voter is in sync (`Membership::enforce_maintenance`).
//! - Availability takes priority. After `STANDS_AFTER` without a leader, the other nodes are down or lack acknowledged
//!   entries. The node then stands for election like any other, and transfers leadership again when it can.

use std::sync::Arc;
use std::time::Duration;

use super::membership::{CHANGED_WITHIN, CHECK_EVERY, Changed, Membership, MembershipError};
use crate::leader::request::{Caller, Request, Response};
use crate::log::peers::{Peers, progress_at_leader};
use crate::log::sequencer::{Handling, Raft, Sequencer};
use crate::os::Instant;
use crate::state::command::ConfigChange;
use crate::state::configs::Configs;
use crate::types::Refusal;

/// A node in maintenance stands for election after this long without a leader. That leaves the others several rounds:
/// by default they start within 0.8 s.
const STANDS_AFTER: Duration = Duration::from_secs(3);
/// The delay before retrying a failed leadership transfer, or a failed attempt to clear a removed node's maintenance.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// A node in maintenance, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// The node's id.
    pub node_id: u64,
    /// Another node is the leader, so this one can be restarted.
    pub finished: bool,
    /// It is the leader, and no other voter is in sync.
    pub stuck: bool,
}

impl Membership {
    /// Starts or ends a node's maintenance. Runs on the leader, and is idempotent.
    ///
    /// # Errors
    /// If the node is not a member, another node is in maintenance, or there is no other voter.
    pub(in crate::log) async fn maintain(&self, id: u64, begins: bool) -> Result<Changed, MembershipError> {
        let _one = self.lock_changes().await?;
        let now = self.transfer.sequencer.maintenance();
        let (member, other, alone) = self.metrics(|metrics| {
            let members = metrics.membership_config.membership();
            let other = now.filter(|now| *now != id && members.get_node(now).is_some());
            (members.get_node(&id).is_some(), other, metrics.membership_config.voter_ids().all(|voter| voter == id))
        });
        match (begins, other) {
            _ if !member => return Err(MembershipError::NotAMember(id)),
            (true, _) if alone => return Err(MembershipError::LastVoter(id)),
            (true, Some(other)) => return Err(MembershipError::InMaintenance(other)),
            (true, None) if now != Some(id) => self.write_maintenance(Some(id)).await?,
            (false, _) if now == Some(id) => self.write_maintenance(None).await?,
            (true, None) | (false, _) => {}
        }
        Ok(if begins { Changed::InMaintenance(id) } else { Changed::Available(id) })
    }

    async fn write_maintenance(&self, node: Option<u64>) -> Result<(), MembershipError> {
        self.write_config(Configs::maintenance_change(node), "maintenance").await?;
        tracing::info!(node, "the node in maintenance, if any, was changed");
        Ok(())
    }

    /// Stores a fact about the members with the broker settings. `what` names it in errors.
    pub(super) async fn write_config(&self, change: ConfigChange, what: &str) -> Result<(), MembershipError> {
        let change = Request::AlterConfigs(vec![change]);
        let answer = self.transfer.sequencer.submit(&Caller::this_node(), change, Handling::default());
        match tokio::time::timeout(CHANGED_WITHIN, answer).await {
            Ok(Ok(Response::Done)) => Ok(()),
            Ok(Ok(Response::Refused(Refusal::NotLeader)) | Err(_)) => Err(MembershipError::NoLeader),
            Ok(Ok(other)) => Err(MembershipError::Unknown(format!("{what} is not noted: {other:?}"))),
            Err(_) => Err(MembershipError::Unknown(format!("{what} is not noted yet; it may still be"))),
        }
    }

    /// Enforces maintenance on the leader: transfers leadership if this node is in maintenance, and ends the
    /// maintenance of a removed node. `failed` is the time of the last failed attempt.
    pub(super) async fn enforce_maintenance(&self, failed: &mut Option<Instant>) {
        let Some(node) = self.transfer.sequencer.maintenance() else { return };
        if self.transfer.sequencer.leased().is_none() || failed.is_some_and(|at| at.elapsed() < AGAIN_AFTER) {
            return;
        }
        let (member, relief) = self.metrics(|metrics| {
            let member = metrics.membership_config.membership().get_node(&node).is_some();
            let in_sync = progress_at_leader(&self.transfer.sequencer, metrics).in_sync;
            (member, in_sync.iter().any(|id| *id != node))
        });
        let done = match (member, node == self.me()) {
            (false, _) => self.write_maintenance(None).await.map(|()| None),
            (true, true) if relief => self.transfer_to(None).await.map(Some),
            (true, _) => return,
        };
        *failed = done.is_err().then(Instant::now);
        match done {
            Ok(Some(leader)) => tracing::info!(leader, "this node is in maintenance, and gave leadership away"),
            Ok(None) => tracing::info!(node, "ended the maintenance of a removed node"),
            Err(error) => tracing::warn!(node, %error, "maintenance mode cannot be enforced yet"),
        }
    }
}

/// Enables elections on this node. In maintenance or while it is unfit, does so only after a long time without a
/// leader. Runs until the runtime stops.
pub async fn stand(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>) {
    let me = peers.identity().node_id;
    let mut led = Instant::now();
    loop {
        if sequencer.serving().is_some() || peers.heard_within(CHECK_EVERY) {
            led = Instant::now();
        }
        let is_willing = !super::elections::stands_late(&sequencer, me) || led.elapsed() >= STANDS_AFTER;
        raft.runtime_config().elect(is_willing && super::elections::has_own_membership(&raft, &peers));
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
