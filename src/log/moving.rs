//! Members whose addresses change: a node that is started with other ports, on another host, in another rack.
//!
//! ```text
//!  lost or moved ─▶ asks seeds and members who they are ─▶ book
//!        └───────▶ tells them where it is ─▶ they ask back ─▶ book ─▶ the leader writes it into the membership
//! ```
//!
//! - Nobody is believed. An address counts once the node there, asked, has the member's id, cluster and directory, and once
//!   no other process answers as that node where it was.
//! - What is in the book is used at once, before the membership names it: when all nodes move at the same time there is no
//!   leader to write anything before they have found each other.
//! - Of two processes with copies of one directory, one exits with the reason, and never both. The leader refuses a move
//!   to a directory that lacks entries which the member has acknowledged, so an outdated copy cannot take its place.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;

use super::entry::Node;
use super::fatal::Fatal;
use super::membership::{CHANGED_WITHIN, Change, Changed, Membership, MembershipError, TEND_EVERY, ended};
use super::peers::link::Link;
use super::peers::message::{Answer, Ask, Class, Discovered, Standing};
use super::peers::{ANSWER_WITHIN, IN_SYNC_WITHIN, seen_by_leader};
use crate::os::Instant;

/// Without a word from a leader for that long a node looks for the others: longer than an election.
const LOST_AFTER: Duration = Duration::from_secs(1);
/// How often it does, and how often one that has moved says so.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often a leader looks for members that it does not hear: they may be down for days.
const MISSED_EVERY: Duration = Duration::from_secs(5);
/// How long a node that tells where it is waits to hear what became of it: it is asked back meanwhile.
const TOLD_WITHIN: Duration = Duration::from_secs(5);

/// What a node has to do about addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Touch {
    /// It hears no leader, or the membership names it otherwise than it is: look around, and tell.
    Tell,
    /// It leads and is named otherwise than it is.
    Rename,
    /// It leads and does not hear a member.
    Look,
    /// Nothing.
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
    /// Keeps this node and the others known to each other, until this process turns out to be the second one of its node.
    pub async fn keep_in_touch(self: Arc<Self>, fatal: Fatal) {
        let mut last: Option<(Touch, Instant)> = None;
        loop {
            let touch = self.touch();
            let every = if touch == Touch::Look { MISSED_EVERY } else { LOOK_EVERY };
            let due = last.is_none_or(|(what, at)| what != touch || at.elapsed() >= every);
            if touch != Touch::Settled && due {
                last = Some((touch, Instant::now()));
                if let Err(duplicate) = self.get_in_touch(touch).await {
                    return fatal.report(duplicate.to_string());
                }
            }
            tokio::time::sleep(TEND_EVERY).await;
        }
    }

    fn touch(&self) -> Touch {
        let me = self.me();
        self.look(|metrics| {
            let members = metrics.membership_config.membership();
            let Some(mine) = members.get_node(&me).filter(|_| !self.peers.is_removed()) else { return Touch::Settled };
            let moved = mine != self.peers.me();
            if metrics.current_leader != Some(me) {
                let lost = !self.peers.heard_within(LOST_AFTER);
                return if moved || lost { Touch::Tell } else { Touch::Settled };
            }
            let heard = seen_by_leader(metrics).heard_ms;
            let silent = |id: &u64| heard.get(id).is_none_or(|ago| u128::from(*ago) >= IN_SYNC_WITHIN.as_millis());
            match members.nodes().any(|(id, _)| *id != me && silent(id)) {
                _ if moved => Touch::Rename,
                true => Touch::Look,
                false => Touch::Settled,
            }
        })
    }

    async fn get_in_touch(&self, touch: Touch) -> Result<(), Duplicate> {
        if touch != Touch::Rename {
            return self.look_around(touch == Touch::Tell).await;
        }
        match self.moved(self.me(), self.peers.me()).await {
            Err(MembershipError::Taken { id, address }) => return Err(Duplicate::Running { id, address }),
            Err(error) => tracing::debug!(%error, "this node's own addresses are not written yet"),
            Ok(_) => {}
        }
        Ok(())
    }

    /// Asks seeds and members, and those that they name, who they are; tells them where this node is, if it should.
    async fn look_around(&self, tell: bool) -> Result<(), Duplicate> {
        let members = self.peers.named();
        let members = members.iter().map(|(id, node)| self.peers.whereabouts(*id, node).rpc);
        let mut called = BTreeSet::from([self.peers.me().rpc.clone(), String::new()]);
        let mut next: BTreeSet<String> = self.peers.seeds().iter().cloned().chain(members).collect();
        // Those that are named by whom this node knows, and no further.
        for _ in 0..2 {
            next.retain(|address| called.insert(address.clone()));
            let answers = futures_util::future::join_all(next.iter().map(|address| self.call(address, tell))).await;
            next = answers.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
        }
        Ok(())
    }

    /// Asks who is there; the addresses that it knows of others.
    async fn call(&self, address: &str, tell: bool) -> Result<Vec<String>, Duplicate> {
        match self.talk(address, tell).await {
            Ok(told) => told,
            Err(error) => {
                tracing::debug!(address, %error, "nobody was met");
                Ok(Vec::new())
            }
        }
    }

    async fn talk(&self, address: &str, tell: bool) -> io::Result<Result<Vec<String>, Duplicate>> {
        let mut link = Link::open(self.peers.clone(), None, address, Class::Control).await?;
        let Answer::Discovered(found) = link.ask(&Ask::Discover, None, ANSWER_WITHIN).await?.0 else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let others = match &found.standing {
            Standing::Formed(_, others) => others.nodes.values().cloned().collect(),
            Standing::Empty | Standing::Invited(_) | Standing::Removed(_) => Vec::new(),
        };
        let (id, me) = (found.node_id, self.me());
        let named = self.peers.named();
        let Some(named) = named.get(&id) else { return Ok(Ok(Vec::new())) };
        if id == me {
            // Of two that have both moved, the leader will name one.
            let second = !self.peers.is_me(&found) && *named == found.node && found.node != *self.peers.me();
            return Ok(if second { Err(Duplicate::Running { id, address: found.node.rpc }) } else { Ok(Vec::new()) });
        }
        if self.peers.whereabouts(id, named) != found.node
            && let Err(error) = self.moved(id, &found.node).await
        {
            tracing::debug!(node = id, address, %error, "a node was met where it is not named");
        }
        if tell {
            let told = Ask::Change(Change::Move { id: me, node: self.peers.me().clone() });
            match link.ask(&told, None, TOLD_WITHIN).await?.0 {
                Answer::Changed(Err(MembershipError::Taken { id, address }))
                    if id == me && self.yields_to(&address).await =>
                {
                    return Ok(Err(Duplicate::Running { id, address }));
                }
                Answer::Changed(Err(MembershipError::NotMoved { id, why, .. })) if id == me && why == OUTDATED => {
                    return Ok(Err(Duplicate::Outdated { id }));
                }
                Answer::Changed(Err(error)) => tracing::debug!(address, %error, "told where this node is"),
                _ => {}
            }
        }
        Ok(Ok(others))
    }

    /// Returns whether this node's own log names it at another peer address than it has.
    fn has_moved(&self) -> bool {
        self.peers.named().get(&self.me()).is_some_and(|named| named.rpc != self.peers.me().rpc)
    }

    /// Returns whether this process must exit for the one that a peer knows at `address`. It stays if both logs still
    /// name this one as the member, because the other one then exits as soon as the two meet.
    async fn yields_to(&self, address: &str) -> bool {
        let me = self.me();
        match self.discover(Some(me), address).await {
            Ok(Discovered { standing: Standing::Formed(_, members), .. }) => {
                self.has_moved() || members.nodes.get(&me) != Some(&self.peers.me().rpc)
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// Node `id` has these addresses now, as somebody says. If that is true it counts here from now on, and the leader
    /// writes it into the membership. Idempotent.
    ///
    /// # Errors
    /// NoLeader from whoever does not lead; Taken if another process answers as that node; NotMoved if it is not so.
    pub async fn moved(&self, id: u64, node: &Node) -> Result<Changed, MembershipError> {
        let members = self.peers.named();
        let Some(named) = members.get(&id) else { return Err(not_moved(id, node, "it is no member")) };
        let known = self.peers.whereabouts(id, named);
        if known != *node {
            // Only the leader can recognise an outdated copy. Its followers learn the addresses from the log.
            let leader = self.look(|metrics| metrics.current_leader);
            if leader.is_some_and(|leader| leader != self.me() && leader != id) && self.peers.heard_within(LOST_AFTER) {
                return Err(MembershipError::NoLeader);
            }
            self.verify(id, &known, node).await?;
            self.peers.book().note(&members, id, node.clone());
        }
        if named != node {
            self.rename(id, named, node).await?;
        }
        let voter = self.look(|metrics| metrics.membership_config.voter_ids().any(|voter| voter == id));
        Ok(if voter { Changed::Votes(id) } else { Changed::Learns(id) })
    }

    /// Asks the node itself, and whoever is where it was.
    async fn verify(&self, id: u64, known: &Node, claimed: &Node) -> Result<(), MembershipError> {
        let not = |why: &str| not_moved(id, claimed, why);
        let found = if id == self.me() {
            self.peers.discovered()
        } else {
            self.discover(Some(id), &claimed.rpc).await.map_err(|error| not(&error.to_string()))?
        };
        judge(known, claimed, &found).map_err(not)?;
        if known.rpc == claimed.rpc {
            return Ok(());
        }
        match self.discover(Some(id), &known.rpc).await {
            Ok(other) if other.process != found.process => {
                Err(MembershipError::Taken { id, address: known.rpc.clone() })
            }
            // No answer is no proof while it is heard there.
            Err(error) if error.kind() == io::ErrorKind::TimedOut && self.hears(id) => Err(MembershipError::Busy),
            Ok(_) | Err(_) => self.check_log(id, claimed).await,
        }
    }

    /// Checks that a moved node has every entry that the member acknowledged to this leader. A node at the address
    /// that its own log names passes anyway: it is the original, back after a copy had taken its place.
    async fn check_log(&self, id: u64, claimed: &Node) -> Result<(), MembershipError> {
        let matched = self.look(|metrics| seen_by_leader(metrics).matched.get(&id).copied());
        let Some(matched) = matched.filter(|_| id != self.me()) else { return Ok(()) };
        let asked = async {
            let mut link = Link::open(self.peers.clone(), Some(id), &claimed.rpc, Class::Control).await?;
            link.ask(&Ask::Overview, None, ANSWER_WITHIN).await
        };
        match asked.await {
            Ok((Answer::Overview(seen), _)) => {
                let is_original = seen.members.iter().any(|member| member.node_id == id && member.rpc == claimed.rpc);
                let is_current = seen.last.max(seen.checkpoint) >= Some(matched.0);
                if is_original || is_current { Ok(()) } else { Err(not_moved(id, claimed, OUTDATED)) }
            }
            Ok(_) | Err(_) => Err(MembershipError::Busy),
        }
    }

    /// Whether this node leads and has heard from that one lately.
    fn hears(&self, id: u64) -> bool {
        let ago = self.look(|metrics| seen_by_leader(metrics).heard_ms.get(&id).copied());
        ago.is_some_and(|ago| u128::from(ago) < IN_SYNC_WITHIN.as_millis())
    }

    /// Writes the addresses of a member into the membership, as the leader.
    pub(super) async fn rename(&self, id: u64, named: &Node, node: &Node) -> Result<(), MembershipError> {
        if self.look(|metrics| metrics.current_leader) != Some(self.me()) {
            return Err(MembershipError::NoLeader);
        }
        let _one = self.alone().await?;
        if self.is_half_done() {
            return Err(MembershipError::Busy);
        }
        // It may have been removed meanwhile, and must not come back by this.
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

/// Whether the node that was `found` is the member that was `known`, and as `claimed`.
fn judge(known: &Node, claimed: &Node, found: &Discovered) -> Result<(), &'static str> {
    if !known.may_be(claimed) {
        return Err("its data directory is not the member's: that id was given to another node since");
    }
    if found.node != *claimed {
        return Err("it says otherwise itself");
    }
    // One without a log does not know whom it has voted for, if it ever had one.
    if known.directory == [0; 16] && !matches!(found.standing, Standing::Formed(..)) {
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
    fn a_node_is_the_member_by_its_directory_or_its_log() {
        let node = |rpc: &str, directory: u8| Node { rpc: rpc.into(), directory: [directory; 16], ..Node::default() };
        let formed = || Standing::Formed([1; 16], Members::default());
        let says = |node: &Node, standing| Discovered {
            node_id: 2,
            process: [9; 16],
            node: node.clone(),
            seeds: Vec::new(),
            standing,
        };
        let (known, moved) = (node("a:1", 5), node("b:1", 5));
        assert_eq!(judge(&known, &moved, &says(&moved, formed())), Ok(()));
        assert_eq!(judge(&known, &moved, &says(&moved, Standing::Invited([1; 16]))), Ok(()), "the same directory");
        let other = node("b:1", 6);
        assert!(judge(&known, &other, &says(&other, formed())).unwrap_err().contains("given to another node"));
        assert!(judge(&known, &moved, &says(&node("c:1", 5), formed())).unwrap_err().contains("otherwise"));
        let unknown = node("a:1", 0);
        assert_eq!(judge(&unknown, &moved, &says(&moved, formed())), Ok(()));
        let empty = judge(&unknown, &moved, &says(&moved, Standing::Invited([1; 16])));
        assert!(empty.unwrap_err().contains("nothing of the cluster's log"));
    }
}
