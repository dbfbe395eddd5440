//! Address changes: a member restarts with other ports, on another host or in another rack.
//!
//! ```text
//!  moved, or no leader ─▶ queries seeds and members ─▶ stores their addresses as overrides (`AddressOverrides`)
//!        └─▶ announces its own address ─▶ they verify and store it ─▶ the leader writes it into the membership
//! ```
//!
//! - Every claim is verified. An address is accepted only if the node there has the member's node id, cluster id and
//!   directory id, and no other process responds as that node at the old address.
//! - An override is used at once, before the membership has the address. If all nodes move at the same time, there is
//!   no leader to write anything until they have found each other.
//! - If two processes run with copies of one directory, exactly one exits and logs the reason. The leader refuses a
//!   move to a directory that lacks entries which the member has acknowledged, so an outdated copy cannot take its
//!   place.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;

use super::membership::{CHANGED_WITHIN, CHECK_EVERY, Change, Changed, Membership, MembershipError, ended};
use crate::log::entry::Node;
use crate::log::fatal::Fatal;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, ClusterStatus, Discovered, PeerRequest};
use crate::log::peers::{ANSWER_WITHIN, IN_SYNC_WITHIN, seen_by_leader};
use crate::os::Instant;
use crate::types::trees::CollectTree;

/// A node searches for its peers after this long without hearing a leader. This is longer than an election.
pub(super) const LOST_AFTER: Duration = Duration::from_secs(1);
/// How often such a node searches, and how often a moved node announces its address.
const SEARCH_EVERY: Duration = Duration::from_millis(500);
/// How often the leader searches for silent members, which may be down for days.
const MISSED_EVERY: Duration = Duration::from_secs(5);
/// How long a node waits for the response to its announcement. The peer calls back to verify it meanwhile.
const ANNOUNCE_WITHIN: Duration = Duration::from_secs(5);

/// The action that a node must take about addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// It hears no leader, or the membership has other addresses for it: search for peers and announce its own.
    Announce,
    /// It is the leader, and the membership has other addresses for it: update the membership.
    Rename,
    /// It is the leader, and a member is silent: search for that member.
    Search,
    /// No action is needed.
    Settled,
}

/// The leader's reason for refusing a move. The moved node recognises it, so it must not change between builds.
const OUTDATED: &str = "its log lacks entries that the member has acknowledged";

/// Why this process must not run as its node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Duplicate {
    #[error(
        "another process runs as node {id}, at {address}, with a copy of this data directory or its original. Stop that \
         one first if this one should be the member. To run a copy beside its cluster, give it a new cluster id with \
         `katomic fork`"
    )]
    Running { id: u64, address: String },
    #[error(
        "this data directory is an outdated copy of node {id}, started at other addresses: {OUTDATED}. To run it as a \
         separate cluster, use `katomic fork`. If the original is lost, replace the node (`katomic cluster remove {id}`)"
    )]
    Outdated { id: u64 },
}

impl Membership {
    /// Keeps the addresses of this node and its peers current. Reports a fatal error if this process is a duplicate.
    pub async fn keep_in_touch(self: Arc<Self>, fatal: Fatal) {
        let mut last: Option<(Action, Instant)> = None;
        loop {
            let action = self.action();
            let every = if action == Action::Search { MISSED_EVERY } else { SEARCH_EVERY };
            let due = last.is_none_or(|(what, at)| what != action || at.elapsed() >= every);
            if action != Action::Settled && due {
                last = Some((action, Instant::now()));
                if let Err(duplicate) = self.act(action).await {
                    return fatal.report(duplicate.to_string());
                }
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    fn action(&self) -> Action {
        let me = self.me();
        self.metrics(|metrics| {
            let members = metrics.membership_config.membership();
            let Some(mine) = members.get_node(&me).filter(|_| !self.peers.is_removed()) else { return Action::Settled };
            let moved = mine != self.peers.me();
            if metrics.current_leader != Some(me) {
                let lost = !self.peers.heard_within(LOST_AFTER);
                return if moved || lost { Action::Announce } else { Action::Settled };
            }
            let heard = seen_by_leader(metrics).heard_ms;
            let silent = |id: &u64| heard.get(id).is_none_or(|ago| u128::from(*ago) >= IN_SYNC_WITHIN.as_millis());
            match members.nodes().any(|(id, _)| *id != me && silent(id)) {
                _ if moved => Action::Rename,
                true => Action::Search,
                false => Action::Settled,
            }
        })
    }

    async fn act(&self, action: Action) -> Result<(), Duplicate> {
        if action != Action::Rename {
            return self.search(action == Action::Announce).await;
        }
        match self.moved(self.me(), self.peers.me()).await {
            Err(MembershipError::Taken { id, address }) => return Err(Duplicate::Running { id, address }),
            Err(error) => tracing::debug!(%error, "this node's own addresses are not written yet"),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Queries the seeds, the members, and the nodes that those list. Optionally announces this node's addresses.
    async fn search(&self, announce: bool) -> Result<(), Duplicate> {
        let members = self.peers.named();
        let members = members.iter().map(|(id, node)| self.peers.current_addresses(*id, node).rpc);
        let mut called = BTreeSet::from([self.peers.me().rpc.clone(), String::new()]);
        let mut next: BTreeSet<String> = self.peers.seeds().iter().cloned().chain(members).collect_tree();
        // Two rounds: the addresses that this node knows, then those that the responses list.
        for _ in 0..2 {
            next.retain(|address| called.insert(address.clone()));
            let answers = futures_util::future::join_all(next.iter().map(|address| self.call(address, announce))).await;
            next = answers.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect_tree();
        }
        Ok(())
    }

    /// Queries one address. Returns the member addresses that the node there knows.
    async fn call(&self, address: &str, announce: bool) -> Result<Vec<String>, Duplicate> {
        match self.talk(address, announce).await {
            Ok(result) => result,
            Err(error) => {
                tracing::debug!(address, %error, "no node responded");
                Ok(Vec::new())
            }
        }
    }

    async fn talk(&self, address: &str, announce: bool) -> io::Result<Result<Vec<String>, Duplicate>> {
        let mut link = Link::open(self.peers.clone(), None, address, Class::Control).await?;
        let Answer::Discovered(found) = link.ask(&PeerRequest::Discover, None, ANSWER_WITHIN).await?.0 else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let others = match &found.standing {
            ClusterStatus::Formed(_, others) => others.nodes.values().cloned().collect(),
            ClusterStatus::Empty | ClusterStatus::Invited(_) | ClusterStatus::Removed(_) => Vec::new(),
        };
        let (id, me) = (found.node_id, self.me());
        let named = self.peers.named();
        let Some(named) = named.get(&id) else { return Ok(Ok(Vec::new())) };
        if id == me {
            // If both processes have moved, the leader decides between them.
            let second = !self.peers.is_me(&found) && *named == found.node && found.node != *self.peers.me();
            return Ok(if second { Err(Duplicate::Running { id, address: found.node.rpc }) } else { Ok(Vec::new()) });
        }
        if self.peers.current_addresses(id, named) != found.node
            && let Err(error) = self.moved(id, &found.node).await
        {
            tracing::debug!(node = id, address, %error, "a member's new address was not recorded");
        }
        if announce {
            let request = PeerRequest::Change(Change::Move { id: me, node: self.peers.me().clone() });
            match link.ask(&request, None, ANNOUNCE_WITHIN).await?.0 {
                Answer::Changed(Err(MembershipError::Taken { id, address }))
                    if id == me && self.yields_to(&address).await =>
                {
                    return Ok(Err(Duplicate::Running { id, address }));
                }
                Answer::Changed(Err(MembershipError::NotMoved { id, why, .. })) if id == me && why == OUTDATED => {
                    return Ok(Err(Duplicate::Outdated { id }));
                }
                Answer::Changed(Err(error)) => {
                    tracing::debug!(address, %error, "announcing this node's address failed")
                }
                _ => {}
            }
        }
        Ok(Ok(others))
    }

    /// Returns whether the membership in this node's own log has another peer address for it.
    fn has_moved(&self) -> bool {
        self.peers.named().get(&self.me()).is_some_and(|named| named.rpc != self.peers.me().rpc)
    }

    /// Returns whether this process must exit in favour of the one that a peer knows at `address`. It stays if both
    /// logs still list this process's address, because the other process then exits as soon as the two meet.
    async fn yields_to(&self, address: &str) -> bool {
        let me = self.me();
        match self.discover(Some(me), address).await {
            Ok(Discovered { standing: ClusterStatus::Formed(_, members), .. }) => {
                self.has_moved() || members.nodes.get(&me) != Some(&self.peers.me().rpc)
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// Handles the claim that node `id` has new addresses. If the claim is verified, this node uses them, and the
    /// leader also writes them into the membership. Idempotent.
    ///
    /// # Errors
    /// `NoLeader` if this node is not the leader, `Taken` if another process responds as that node, and `NotMoved` if
    /// the claim is false.
    pub async fn moved(&self, id: u64, node: &Node) -> Result<Changed, MembershipError> {
        let members = self.peers.named();
        let Some(named) = members.get(&id) else { return Err(not_moved(id, node, "it is no member")) };
        let known = self.peers.current_addresses(id, named);
        if known != *node {
            // Only the leader can recognise an outdated copy. Its followers learn the addresses from the log.
            let leader = self.metrics(|metrics| metrics.current_leader);
            if leader.is_some_and(|leader| leader != self.me() && leader != id) && self.peers.heard_within(LOST_AFTER) {
                return Err(MembershipError::NoLeader);
            }
            self.verify(id, &known, node).await?;
            self.peers.book().note(&members, id, node.clone());
        }
        if named != node {
            self.rename(id, named, node).await?;
        }
        let voter = self.metrics(|metrics| metrics.membership_config.voter_ids().any(|voter| voter == id));
        Ok(if voter { Changed::Votes(id) } else { Changed::Learns(id) })
    }

    /// Verifies a claim by querying both the new and the old address.
    async fn verify(&self, id: u64, known: &Node, claimed: &Node) -> Result<(), MembershipError> {
        let not = |why: &str| not_moved(id, claimed, why);
        let found = if id == self.me() {
            self.peers.discovered()
        } else {
            self.discover(Some(id), &claimed.rpc).await.map_err(|error| not(&error.to_string()))?
        };
        check_claim(known, claimed, &found).map_err(not)?;
        if known.rpc == claimed.rpc {
            return Ok(());
        }
        match self.discover(Some(id), &known.rpc).await {
            Ok(other) if other.process != found.process => {
                Err(MembershipError::Taken { id, address: known.rpc.clone() })
            }
            // A timeout does not prove that the old process is gone while it still acknowledges heartbeats.
            Err(error) if error.kind() == io::ErrorKind::TimedOut && self.hears(id) => Err(MembershipError::Busy),
            Ok(_) | Err(_) => self.check_log(id, claimed).await,
        }
    }

    /// Checks that a moved node has every entry that the member acknowledged to this leader. A node at the address that
    /// its own log lists passes anyway: it is the original, back after a copy had taken its place.
    pub(super) async fn check_log(&self, id: u64, claimed: &Node) -> Result<(), MembershipError> {
        let matched = self.metrics(|metrics| seen_by_leader(metrics).matched.get(&id).copied());
        let Some(matched) = matched.filter(|_| id != self.me()) else { return Ok(()) };
        let response = async {
            let mut link = Link::open(self.peers.clone(), Some(id), &claimed.rpc, Class::Control).await?;
            link.ask(&PeerRequest::Overview, None, ANSWER_WITHIN).await
        };
        match response.await {
            Ok((Answer::Overview(seen), _)) => {
                let is_original = seen.members.iter().any(|member| member.node_id == id && member.rpc == claimed.rpc);
                let is_current = seen.last.max(seen.checkpoint) >= Some(matched.0);
                if is_original || is_current { Ok(()) } else { Err(not_moved(id, claimed, OUTDATED)) }
            }
            Ok(_) | Err(_) => Err(MembershipError::Busy),
        }
    }

    /// Returns whether this node is the leader and has recently heard from node `id`.
    pub(super) fn hears(&self, id: u64) -> bool {
        let ago = self.metrics(|metrics| seen_by_leader(metrics).heard_ms.get(&id).copied());
        ago.is_some_and(|ago| u128::from(ago) < IN_SYNC_WITHIN.as_millis())
    }

    /// Writes a member's addresses into the membership. Fails unless this node is the leader.
    pub(in crate::log) async fn rename(&self, id: u64, named: &Node, node: &Node) -> Result<(), MembershipError> {
        if self.metrics(|metrics| metrics.current_leader) != Some(self.me()) {
            return Err(MembershipError::NoLeader);
        }
        let _one = self.lock_changes().await?;
        // The node may have been removed meanwhile, and this change must not add it again.
        match self.peers.named().get(&id) {
            Some(now) if now == node => return Ok(()),
            Some(now) if now == named => {}
            Some(_) | None => return Err(MembershipError::Busy),
        }
        tracing::info!(node = id, rpc = node.rpc, host = node.host, port = node.port, "a member has other addresses");
        let renamed = ChangeMembers::SetNodes(BTreeMap::from([(id, node.clone())]));
        let renamed = self.raft.change_membership(renamed, false);
        ended(tokio::time::timeout(CHANGED_WITHIN, renamed).await, id)
    }
}

/// Checks that the node that responded (`found`) is the `known` member and has the `claimed` addresses.
pub(super) fn check_claim(known: &Node, claimed: &Node, found: &Discovered) -> Result<(), &'static str> {
    if !known.may_be(claimed) {
        return Err("its data directory is not the member's: that id was given to another node since");
    }
    if found.node != *claimed {
        return Err("it says otherwise itself");
    }
    // Without a known directory id, a node that has no log may have lost its disk, and with it its vote.
    if known.directory == [0; 16] && !matches!(found.standing, ClusterStatus::Formed(..)) {
        return Err("it has nothing of the cluster's log, and its data directory may be another one");
    }
    Ok(())
}

fn not_moved(id: u64, node: &Node, why: &str) -> MembershipError {
    MembershipError::NotMoved { id, address: node.rpc.clone(), why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::peers::message::Members;

    #[test]
    fn a_members_address_change_needs_its_directory_id_or_its_log() {
        let node = |rpc: &str, directory: u8| Node { rpc: rpc.into(), directory: [directory; 16], ..Node::default() };
        let formed = || ClusterStatus::Formed([1; 16], Members::default());
        let says = |node: &Node, standing| Discovered {
            node_id: 2,
            process: [9; 16],
            node: node.clone(),
            seeds: Vec::new(),
            standing,
        };
        let (known, moved) = (node("a:1", 5), node("b:1", 5));
        assert_eq!(check_claim(&known, &moved, &says(&moved, formed())), Ok(()));
        assert_eq!(
            check_claim(&known, &moved, &says(&moved, ClusterStatus::Invited([1; 16]))),
            Ok(()),
            "the same directory"
        );
        let other = node("b:1", 6);
        assert!(check_claim(&known, &other, &says(&other, formed())).unwrap_err().contains("given to another node"));
        assert!(check_claim(&known, &moved, &says(&node("c:1", 5), formed())).unwrap_err().contains("otherwise"));
        let unknown = node("a:1", 0);
        assert_eq!(check_claim(&unknown, &moved, &says(&moved, formed())), Ok(()));
        let empty = check_claim(&unknown, &moved, &says(&moved, ClusterStatus::Invited([1; 16])));
        assert!(empty.unwrap_err().contains("nothing of the cluster's log"));
    }
}
