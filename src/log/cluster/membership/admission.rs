//! The leader's side of a join: admits a node that asks for it, and assigns its id.
//!
//! One membership entry both assigns the id and adds the node as a learner, under the lock of all changes. The entry
//! holds the node's directory id, so a node that asks again, for example after a crash, gets the same node id.
//!
//! An assigned id is above those of all present and removed members. The membership forgets removed members, so every
//! removal first raises [`NEXT_NODE_ID`] in the replicated state.

use super::discovery::Found;
use super::{CHANGED_WITHIN, Changed, Membership, MembershipError, ended};
use crate::config::address::Address;
use crate::log::entry::Node;
use crate::state::command::{ConfigChange, ConfigResource};
use crate::state::configs::NEXT_NODE_ID;

/// Clients see a node id as a broker id of 32 bits.
const ID_MAX: u64 = i32::MAX as u64;

impl Membership {
    /// Handles the request of `node` to join, with its attached `offer`. Fails on any node but the leader. Idempotent.
    pub(in crate::log) async fn join(&self, node: &Node, offer: &[u8]) -> Result<Changed, MembershipError> {
        if self.metrics(|metrics| self.peers.leader(metrics)) != Some(self.me()) {
            return Err(MembershipError::NoLeader);
        }
        if let Some(id) = self.learner_with(node)? {
            // It may have restarted at other addresses. Without a log it would not announce them.
            return self.moved(id, node).await;
        }
        let not = |why: String| MembershipError::NotAddable { address: node.rpc.clone(), why };
        let needs_proof =
            !self.peers.admits() || (self.transfer.sequencer.is_secured() && !self.peers.transport().is_closed());
        if needs_proof && let Err(why) = self.check_proof(node, offer).await {
            return Err(not(format!(
                "the cluster is secured, and {why}. Give this node a superuser as RP_BOOTSTRAP_USER, set \
                 katomic.rpc.tls=require on all nodes, or run `katomic cluster add {}`",
                node.rpc
            )));
        }
        let own = &self.peers.me().rpc;
        if Address::parse(own).is_ok_and(|own| own.is_unspecified()) {
            return Err(not(format!("node {} advertises {own}: restart it with --advertise-rpc-addr", self.me())));
        }
        // Call back before taking the lock, so that an unreachable node delays no other change.
        let found = self.find(None, &node.rpc).await;
        let found =
            found.map_err(|error| not(format!("the leader cannot reach it (--advertise-rpc-addr): {error}")))?;
        if found.discovered.node != *node || !found.intent.has_asked {
            return Err(not("the leader finds another node at that address (--advertise-rpc-addr)".to_owned()));
        }
        let _one = self.lock_changes().await?;
        let is_lost = |known: &Node| known.rpc == node.rpc && known.directory != node.directory;
        if let Some((id, _)) = self.peers.named().iter().find(|(_, known)| is_lost(known)) {
            return Err(not(format!(
                "member {id} has that address, with another data directory. If that directory is lost, run `katomic \
                 cluster remove {id}` at one of the other nodes; this node then joins"
            )));
        }
        self.admit(None, found).await
    }

    /// Adds a node that has asked to join. `wanted` is the id that an operator named. The caller holds the lock.
    pub(super) async fn admit(&self, wanted: Option<u64>, found: Found) -> Result<Changed, MembershipError> {
        let node = found.discovered.node;
        let not = |why: String| MembershipError::NotAddable { address: node.rpc.clone(), why };
        self.check_joining(&node.rpc, found.capabilities).await?;
        if let Some(id) = self.learner_with(&node)? {
            return Ok(Changed::Learns(id));
        }
        let members = self.peers.named();
        let given = (!found.intent.is_unnumbered).then_some(found.discovered.node_id);
        let id = match (given, wanted) {
            (Some(given), Some(wanted)) if given != wanted => return Err(not(format!("it is node {given}"))),
            (Some(id), _) | (None, Some(id)) => id,
            (None, None) => {
                members.keys().map(|id| id.saturating_add(1)).fold(self.next_id_after_removed().await?, u64::max)
            }
        };
        if id > ID_MAX {
            return Err(not(format!("its id would be {id}, and the highest is {ID_MAX}: start it with --node-id")));
        }
        if let Some(known) = members.get(&id) {
            return Err(MembershipError::Taken { id, address: known.rpc.clone() });
        }
        self.add_learner(id, node).await
    }

    /// Adds a learner, and waits until that is committed. The caller holds the lock.
    pub(super) async fn add_learner(&self, id: u64, node: Node) -> Result<Changed, MembershipError> {
        tracing::info!(node = id, address = node.rpc, "adding a node as a learner");
        let added = tokio::time::timeout(CHANGED_WITHIN, self.raft.add_learner(id, node.clone(), false)).await;
        // Raft's metrics can lack the previous change, and Raft keeps a member that has the id without an error.
        let members = added.as_ref().ok().and_then(|added| added.as_ref().ok()?.membership.as_ref());
        if members.is_some_and(|members| members.get_node(&id) != Some(&node)) {
            return Err(MembershipError::Busy);
        }
        ended(added, id).map(|()| Changed::Learns(id))
    }

    /// Returns the id of the learner that has the directory of `node`. Fails during a change, which may yet be lost.
    fn learner_with(&self, node: &Node) -> Result<Option<u64>, MembershipError> {
        self.metrics(|metrics| {
            let members = metrics.membership_config.membership();
            let is_committed = metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
            if !is_committed || members.get_joint_config().len() > 1 {
                return Err(MembershipError::Busy);
            }
            let has_directory = |id: &u64| members.get_node(id).is_some_and(|it| it.directory == node.directory);
            Ok(members.non_write_voter_ids().find(has_directory))
        })
    }

    /// Reads [`NEXT_NODE_ID`]. It is current once the leader's term has started.
    async fn next_id_after_removed(&self) -> Result<u64, MembershipError> {
        let local = self.peers.cross_check().passed().await.ok_or(MembershipError::NoLeader)?;
        Ok(local.replica.read().configs().get(NEXT_NODE_ID).and_then(|id| id.parse().ok()).unwrap_or(0))
    }

    /// Records that `id` is never assigned again. The caller holds the lock, and removes the member next.
    pub(super) async fn retire(&self, id: u64) -> Result<(), MembershipError> {
        self.level_of_started_term().await?;
        if self.next_id_after_removed().await? > id {
            return Ok(());
        }
        let value = Some(id.saturating_add(1).to_string());
        let change = ConfigChange { resource: ConfigResource::Broker, name: NEXT_NODE_ID.to_owned(), value };
        self.write_config(change, "the id of the removed node").await
    }
}
