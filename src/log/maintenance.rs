//! Maintenance mode, in Redpanda's manner: a node that is about to be restarted gives leadership away and does not take it again. It
//! follows, votes and serves readers as before.
//!
//! - Which node it is stands in the replicated state ([`Configs::maintenance`](crate::state::configs::Configs::maintenance)), so that
//!   every node knows it and a restart does not end it. One node at a time: the others must be able to lead.
//! - A leader in maintenance gives leadership away as soon as another voter follows closely (`Membership::relieve`).
//! - Writes go before maintenance. Where nobody has led for `STANDS_AFTER`, the others lack something that was acknowledged or are
//!   gone, so the node stands for election as any other; what it wins it gives away again.

use std::sync::Arc;
use std::time::Duration;

use super::Log;
use super::membership::{CHANGED_WITHIN, Changed, Membership, MembershipError, TEND_EVERY};
use super::peers::{Peers, seen_by_leader};
use super::sequencer::{Handling, Raft, Sequencer};
use crate::leader::request::{Caller, Request, Response};
use crate::os::Instant;
use crate::state::configs::Configs;
use crate::types::Refusal;

/// Without a leader for that long, a node in maintenance stands for election: some rounds of the others, who begin within 0.8 s.
const STANDS_AFTER: Duration = Duration::from_secs(3);
/// After leadership could not be given away, or a node not be forgotten, the next try waits for that long.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// A node in maintenance, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// Which node it is.
    pub node_id: u64,
    /// Another node leads: it can be restarted.
    pub finished: bool,
    /// It leads, and no other voter follows closely.
    pub stuck: bool,
}

impl Log {
    /// The node in maintenance, if there is one.
    pub fn maintenance(&self) -> Option<Maintenance> {
        let node_id = self.node.sequencer.maintenance()?;
        let status = self.status();
        let leads = status.leader == Some(node_id);
        let relief = |member: &super::Member| member.node_id != node_id && member.voter && member.in_sync;
        let finished = !leads && status.leader.is_some();
        Some(Maintenance { node_id, finished, stuck: leads && !status.members.iter().any(relief) })
    }
}

impl Membership {
    /// Begins or ends the maintenance of a node, as the leader. Idempotent.
    ///
    /// # Errors
    /// If it is no member, another one is in maintenance, or nobody else could lead.
    pub(super) async fn maintain(&self, id: u64, begins: bool) -> Result<Changed, MembershipError> {
        let _one = self.alone().await?;
        let now = self.transfer.sequencer.maintenance();
        let (member, other, alone) = self.look(|metrics| {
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
        let change = Request::AlterConfigs(vec![Configs::maintenance_change(node)]);
        let answer = self.transfer.sequencer.submit(&Caller::this_node(), change, Handling::default());
        match tokio::time::timeout(CHANGED_WITHIN, answer).await {
            Ok(Ok(Response::Done)) => {
                tracing::info!(node, "the node in maintenance, if any, was changed");
                Ok(())
            }
            Ok(Ok(Response::Refused(Refusal::NotLeader)) | Err(_)) => Err(MembershipError::NoLeader),
            Ok(Ok(other)) => Err(MembershipError::Unknown(format!("maintenance is not noted: {other:?}"))),
            Err(_) => Err(MembershipError::Unknown("maintenance is not noted yet; it may still be".to_owned())),
        }
    }

    /// What a leader does about maintenance: gives leadership away if it is the one, and forgets a node that was removed.
    /// `failed`: when that last went wrong.
    pub(super) async fn relieve(&self, failed: &mut Option<Instant>) {
        let Some(node) = self.transfer.sequencer.maintenance() else { return };
        if self.transfer.sequencer.leased().is_none() || failed.is_some_and(|at| at.elapsed() < AGAIN_AFTER) {
            return;
        }
        let (member, relief) = self.look(|metrics| {
            let member = metrics.membership_config.membership().get_node(&node).is_some();
            (member, seen_by_leader(metrics).in_sync.iter().any(|id| *id != node))
        });
        let done = match (member, node == self.me()) {
            (false, _) => self.write_maintenance(None).await.map(|()| None),
            (true, true) if relief => self.give_away(None).await.map(Some),
            (true, _) => return,
        };
        *failed = done.is_err().then(Instant::now);
        match done {
            Ok(Some(leader)) => tracing::info!(leader, "this node is in maintenance, and gave leadership away"),
            Ok(None) => tracing::info!(node, "the node in maintenance is no member any more"),
            Err(error) => tracing::warn!(node, %error, "maintenance cannot be followed yet"),
        }
    }
}

/// Lets this node stand for election, in maintenance only once nobody has led for long. Ends with the runtime.
pub async fn stand(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>) {
    let me = peers.identity().node_id;
    let mut led = Instant::now();
    loop {
        if sequencer.serving().is_some() || peers.heard_within(TEND_EVERY) {
            led = Instant::now();
        }
        raft.runtime_config().elect(sequencer.maintenance() != Some(me) || led.elapsed() >= STANDS_AFTER);
        tokio::time::sleep(TEND_EVERY).await;
    }
}
