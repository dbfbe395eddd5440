//! Cluster membership: adding, removing and replacing nodes.
//!
//! ```text
//!  add:     query the node's identity ─▶ learner ─▶ (checkpoint, log) ─▶ caught up ─▶ voter
//!  join:    the same, at the request of the node itself (`admission`)
//!  remove:  transfer leadership if the node is the leader ─▶ joint consensus without it ─▶ notify it
//!  replace: add, then remove
//! ```
//!
//! The leader makes each change, and other nodes forward requests to it. Changes run one at a time and are idempotent.
//! Every leader promotes learners that have caught up and finishes a change that its predecessor left incomplete
//! (`Membership::advance`), so an operator needs only one request. For address changes, see
//! [`address_change`](super::address_change).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{Mutex, MutexGuard, watch};

use super::leader_transfer::Transfer;
use crate::log::entry::Node;
use crate::log::peers::link::Link;
use crate::log::peers::message::{self, Answer, Class, ClusterStatus, Discovered, PeerRequest};
pub use crate::log::peers::payloads::{Change, Changed, MembershipError};
use crate::log::peers::{ANSWER_WITHIN, IN_SYNC_WITHIN, Peers, Progress, progress_at_leader};
use crate::log::raft::types::{RaftMetrics, TypeConfig};
use crate::log::sequencer::Raft;
use crate::os::Instant;
use crate::types::LogIndex;
use crate::types::trees::CollectTree;

mod admission;
mod discovery;
mod voters;

/// A learner is promoted once its lag is at most this. Writes may have to wait as long for the new voter.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(1);
/// How long a change waits for another one to end.
const BUSY_WITHIN: Duration = Duration::from_secs(5);
/// How long a change may take to commit before its result counts as unknown.
pub(super) const CHANGED_WITHIN: Duration = Duration::from_secs(20);
/// How long a node waits for the leader's response to a forwarded change, which may include a leadership transfer.
const FORWARD_WITHIN: Duration = Duration::from_secs(30);

/// The interval of the periodic membership checks.
pub(in crate::log) const CHECK_EVERY: Duration = Duration::from_millis(200);
/// A node that hears from no leader asks at this interval whether it is still a member.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The delay before a node first logs that it waits to be added. A founding member normally joins sooner.
const LOG_AFTER: Duration = Duration::from_secs(2);
/// How often that line is repeated.
const LOG_EVERY: Duration = Duration::from_secs(30);

/// Runs membership changes on the leader, and forwards them on other nodes.
pub struct Membership {
    /// The Raft node.
    pub raft: Raft,
    /// The connections to other nodes.
    pub peers: Arc<Peers>,
    /// Transfers leadership.
    pub transfer: Transfer,
    /// Held during a change, so that only one runs at a time.
    pub one: Mutex<()>,
    /// Whether this node has applied everything that was committed when it started.
    pub caught_up: watch::Sender<bool>,
}

impl Membership {
    pub(in crate::log) fn me(&self) -> u64 {
        self.peers.identity().node_id
    }

    /// Reads Raft's current metrics.
    pub(in crate::log) fn metrics<T>(&self, read: impl FnOnce(&RaftMetrics) -> T) -> T {
        let metrics = self.raft.metrics();
        read(&metrics.borrow_watched())
    }

    /// Returns the leader's id, and its addresses if it is a member.
    pub(super) fn leader(&self) -> Option<(u64, Option<Node>)> {
        self.metrics(|it| {
            self.peers.leader(it).map(|id| (id, it.membership_config.membership().get_node(&id).cloned()))
        })
    }

    /// Makes a change, or forwards it to the leader.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change(&self, change: &Change) -> Result<Changed, MembershipError> {
        match self.leader() {
            Some((leader, _)) if leader == self.me() => self.change_here(change).await,
            Some((leader, Some(node))) => self.forward(leader, &node, change).await,
            _ => Err(MembershipError::NoLeader),
        }
    }

    async fn forward(&self, leader: u64, node: &Node, change: &Change) -> Result<Changed, MembershipError> {
        let response = match Link::to(self.peers.clone(), leader, node, Class::Control).await {
            Ok(mut link) => link.ask(&PeerRequest::Change(change.clone()), None, FORWARD_WITHIN).await,
            // Nothing was sent. Without a majority, Raft goes on naming the last leader.
            Err(_) if self.peers.is_leader_gone() => return Err(MembershipError::NoLeader),
            Err(error) => Err(error),
        };
        match response {
            Ok((Answer::Changed(changed), _)) => changed,
            Ok((Answer::No(why), _)) => Err(MembershipError::Unknown(format!("node {leader}: {why}"))),
            Ok((other, _)) => Err(MembershipError::Unknown(format!("node {leader} answers {other:?}"))),
            Err(error) => Err(MembershipError::Unknown(format!("node {leader}, the leader, cannot be asked: {error}"))),
        }
    }

    /// Makes a change on the leader. Fails on any other node.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change_here(&self, change: &Change) -> Result<Changed, MembershipError> {
        if self.metrics(|metrics| self.peers.leader(metrics)) != Some(self.me()) {
            return Err(MembershipError::NoLeader);
        }
        match change {
            Change::Add { id, address } => self.add(*id, address).await,
            Change::Remove(id) if *id == self.me() => self.remove_myself().await,
            Change::Remove(id) => self.remove(*id).await,
            Change::Transfer(to) => self.transfer_to(*to).await.map(Changed::Leads),
            Change::Move { id, node } => self.moved(*id, node).await,
            Change::Maintain { id, begins } => self.maintain(*id, *begins).await,
        }
    }

    /// Waits for any running change to finish, often the promotion of a learner, and takes the lock.
    pub(super) async fn lock_changes(&self) -> Result<MutexGuard<'_, ()>, MembershipError> {
        // The voters must stay until the last standby is collected, which precedes the start of the term.
        self.level_of_started_term().await?;
        let one = tokio::time::timeout(BUSY_WITHIN, self.one.lock()).await.map_err(|_| MembershipError::Busy)?;
        self.has_started_term().then_some(one).ok_or(MembershipError::NoLeader)
    }

    fn has_started_term(&self) -> bool {
        self.transfer.sequencer.feature_level_for_joining().is_some()
    }

    pub(super) async fn transfer_to(&self, to: Option<u64>) -> Result<u64, MembershipError> {
        use super::leader_transfer::TransferError as Error;
        if to == Some(self.me()) {
            return Ok(self.me());
        }
        self.transfer.run(to).await.map_err(|error| match error {
            Error::NotLeader => MembershipError::NoLeader,
            Error::Busy => MembershipError::Busy,
            Error::NobodyElse => match self.raft.voter_ids().find(|id| *id != self.me()) {
                Some(stopped) => MembershipError::NotInSync(stopped),
                None => MembershipError::LastVoter(self.me()),
            },
            Error::NotAVoter(id) => MembershipError::NotAVoter(id),
            Error::InMaintenance(id) => MembershipError::InMaintenance(id),
            Error::NotInSync(id) => MembershipError::NotInSync(id),
            Error::NotElected => MembershipError::Unknown(error.to_string()),
        })
    }

    /// Returns whether joint consensus is in effect.
    #[cfg(test)]
    pub(in crate::log) fn is_joint(&self) -> bool {
        self.metrics(|metrics| metrics.membership_config.membership().get_joint_config().len() > 1)
    }

    async fn add(&self, id: Option<u64>, address: &str) -> Result<Changed, MembershipError> {
        let _one = self.lock_changes().await?;
        let not = |why: String| MembershipError::NotAddable { address: address.to_owned(), why };
        let found = self.find(id, address).await.map_err(|error| not(error.to_string()))?;
        let still_looks = || not("it still looks for a cluster; give it these nodes as --seeds".into());
        if found.intent.has_asked {
            return self.admit(id, found).await;
        } else if found.intent.is_unnumbered {
            return Err(still_looks());
        }
        let (found, capabilities) = (found.discovered, found.capabilities);
        let (found_id, node) = (found.node_id, found.node);
        if id.is_some_and(|id| id != found_id) {
            return Err(not(format!("it is node {found_id}")));
        }
        let (known, voter) = self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let votes = membership.voter_ids().any(|voter| voter == found_id) && !is_changing_voters(metrics);
            (membership.get_node(&found_id).cloned(), votes)
        });
        match (known, found.standing) {
            (Some(known), _) if known.rpc != node.rpc => {
                return Err(MembershipError::Taken { id: found_id, address: known.rpc });
            }
            (Some(_), _) if voter => return Ok(Changed::Votes(found_id)),
            (Some(_), _) => return Ok(Changed::Learns(found_id)),
            (None, ClusterStatus::Empty) => return Err(still_looks()),
            (
                None,
                ClusterStatus::Invited(cluster) | ClusterStatus::Formed(cluster, _) | ClusterStatus::Removed(cluster),
            ) if cluster != self.peers.identity().cluster_id => {
                return Err(not(format!("it belongs to cluster {}", uuid::Uuid::from_bytes(cluster))));
            }
            (None, ClusterStatus::Invited(_) | ClusterStatus::Formed(..) | ClusterStatus::Removed(_)) => {}
        }
        self.check_joining(address, capabilities).await?;
        self.add_learner(found_id, node).await
    }

    /// Returns the change that removes a node, or None if it is not a member.
    fn removal(&self, id: u64) -> Result<Option<Removal>, MembershipError> {
        let (node, voters, close) = self.metrics(|metrics| {
            let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect_tree();
            let node = metrics.membership_config.membership().get_node(&id).cloned();
            (node, voters, progress_at_leader(&self.transfer.sequencer, metrics).in_sync)
        });
        let Some(node) = node else { return Ok(None) };
        if !voters.contains(&id) {
            return Ok(Some((node, ChangeMembers::RemoveNodes(BTreeSet::from([id])))));
        }
        let remaining = voters.len() - 1;
        if remaining == 0 {
            return Err(MembershipError::LastVoter(id));
        }
        let close = close.iter().filter(|voter| **voter != id).count();
        if close <= remaining / 2 {
            return Err(MembershipError::NoMajority { id, close, remaining });
        }
        Ok(Some((node, ChangeMembers::RemoveVoters(BTreeSet::from([id])))))
    }

    /// Retries `removal` briefly if there is no majority: a new leader has not heard from its followers yet.
    async fn removal_soon(&self, id: u64) -> Result<Option<Removal>, MembershipError> {
        let began = Instant::now();
        loop {
            match self.removal(id) {
                Err(MembershipError::NoMajority { .. }) if began.elapsed() < IN_SYNC_WITHIN => {
                    tokio::time::sleep(CHECK_EVERY).await;
                }
                Err(MembershipError::NoMajority { .. }) if self.transfer.sequencer.is_alone() => {
                    return Err(MembershipError::NoLeader);
                }
                decided => return decided,
            }
        }
    }

    async fn remove(&self, id: u64) -> Result<Changed, MembershipError> {
        let _one = self.lock_changes().await?;
        let Some((node, removal)) = self.removal_soon(id).await? else { return Ok(Changed::Gone) };
        if matches!(removal, ChangeMembers::RemoveVoters(_)) {
            self.prepare_voters_change().await?;
        }
        self.retire(id).await?;
        tracing::info!(node = id, "a node is removed");
        let removed = self.raft.change_membership(removal, false);
        ended(tokio::time::timeout(CHANGED_WITHIN, removed).await, id)?;
        self.notify_removed(id, &node).await;
        Ok(Changed::Gone)
    }

    /// Transfers leadership, then asks the new leader to remove this node.
    async fn remove_myself(&self) -> Result<Changed, MembershipError> {
        self.removal_soon(self.me()).await?;
        let leader = self.transfer_to(None).await?;
        let node = self.metrics(|metrics| metrics.membership_config.membership().get_node(&leader).cloned());
        let node = node.ok_or(MembershipError::NoLeader)?;
        self.forward(leader, &node, &Change::Remove(self.me())).await
    }

    /// Notifies a removed node, which does not receive the entry that removed it. An unreachable node finds out later
    /// through `is_removed`.
    async fn notify_removed(&self, id: u64, node: &Node) {
        let notified = async {
            let mut link = Link::to(self.peers.clone(), id, node, Class::Control).await?;
            link.ask(&PeerRequest::Removed, None, ANSWER_WITHIN).await
        };
        if let Err(error) = notified.await {
            tracing::info!(node = id, %error, "the removed node could not be notified");
        }
    }

    /// Runs the periodic checks. The leader maintains the membership, and other nodes check that they are members.
    pub async fn run(self: Arc<Self>) {
        let (mut checked, mut logged) = (Instant::now(), Instant::now());
        let (mut log_after, mut failed_at) = (LOG_AFTER, None);
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let (leads, member) = self.metrics(|metrics| {
                let member = metrics.membership_config.membership().get_node(&self.me()).is_some();
                (self.peers.leader(metrics) == Some(self.me()), member)
            });
            if leads {
                self.peers.note_removed(false);
                self.transfer.reach_awaited_term().await;
                self.advance().await;
                self.enforce_maintenance(&mut failed_at).await;
            } else if self.peers.heard_within(ASK_EVERY) {
                self.peers.note_removed(false);
            } else if member && checked.elapsed() >= ASK_EVERY {
                if self.is_removed().await {
                    self.peers.note_removed(true);
                }
                checked = Instant::now();
            } else if !member && logged.elapsed() >= log_after {
                (logged, log_after) = (Instant::now(), LOG_EVERY);
                let command = format!("katomic cluster add {}", self.peers.me().rpc);
                tracing::warn!(command, "this node is not a member yet; it waits to be added");
            }
        }
    }

    /// Promotes learners that have caught up, or finishes an incomplete change. Runs on the leader and makes at most
    /// one change. The next call retries after an error.
    pub(crate) async fn advance(&self) {
        let Ok(_one) = self.one.try_lock() else { return };
        let sequencer = &self.transfer.sequencer;
        let change = self.metrics(|metrics| {
            let lag = |matched| sequencer.lag(metrics, matched).map(|lag| lag.time);
            due(metrics, &progress_at_leader(sequencer, metrics), lag)
        });
        let Some(change) = change.filter(|_| self.has_started_term()) else {
            return self.finish_voters_change().await;
        };
        if let ChangeMembers::ReplaceAllVoters(voters) = &change
            && !voters.contains(&self.me())
        {
            // Let the next leader finish the change. openraft would remove this leader without revoking its lease.
            let given = self.transfer_to(None).await;
            return tracing::info!(?given, "this node is being removed, and gives leadership away first");
        }
        let what = format!("{change:?}");
        let changed = async {
            self.prepare_voters_change().await?;
            ended(tokio::time::timeout(CHANGED_WITHIN, self.raft.change_membership(change, false)).await, self.me())
        };
        match changed.await {
            Ok(()) => tracing::info!(what, "the members changed"),
            Err(error) => tracing::warn!(what, %error, "the members could not be changed"),
        }
    }

    /// Returns whether another member's newer membership omits this node. Called when no leader is heard.
    pub async fn is_removed(&self) -> bool {
        let me = self.me();
        let (others, known): (BTreeMap<u64, Node>, _) = self.metrics(|metrics| {
            let members = &metrics.membership_config;
            let others = members.nodes().map(|(id, node)| (*id, node.clone())).collect_tree();
            (others, members.log_id().as_ref().map(message::id_of))
        });
        for (id, node) in others.into_iter().filter(|(id, _)| *id != me) {
            let node = self.peers.current_addresses(id, &node);
            if let Ok(Discovered { standing: ClusterStatus::Formed(cluster, members), .. }) =
                self.discover(Some(id), &node.rpc).await
                && cluster == self.peers.identity().cluster_id
                && !members.nodes.contains_key(&me)
                // A lagging member may still have the membership from before this node was added.
                && Some(members.at) > known
            {
                return true;
            }
        }
        false
    }
}

/// Returns whether joint consensus is in effect, or the entry that ends it is not committed yet.
pub(super) fn is_changing_voters(metrics: &RaftMetrics) -> bool {
    let both = [&metrics.membership_config, &metrics.committed_membership_config];
    both.into_iter().any(|config| config.membership().get_joint_config().len() > 1)
}

/// Returns the change that the leader should make next, if any. `lag` gives the lag of a log that ends at an index.
fn due(
    metrics: &RaftMetrics,
    progress: &Progress,
    lag: impl Fn(LogIndex) -> Option<Duration>,
) -> Option<ChangeMembers<u64, Node>> {
    metrics.replication.as_ref()?;
    let effective = &metrics.membership_config;
    if effective.log_id() != metrics.committed_membership_config.log_id() {
        return None;
    }
    let joint = effective.membership().get_joint_config();
    if joint.len() > 1 {
        return joint.last().cloned().map(ChangeMembers::ReplaceAllVoters);
    }
    // The entries of a burst just before the learner was added are young, but may take it much longer than their age.
    let added = LogIndex(effective.log_id().map_or(0, |id| id.index()));
    let is_close = |at: &LogIndex| *at >= added && lag(*at).is_some_and(|lag| lag <= CAUGHT_UP_WITHIN);
    // A dead learner still has a matched index. Promoting it would only enlarge the quorum, so it must respond too.
    let ready = |id: &u64| progress.hears(*id) && progress.matched.get(id).is_some_and(is_close);
    let ready: BTreeSet<u64> = effective.membership().non_write_voter_ids().filter(ready).collect_tree();
    let voters = effective.voter_ids().collect_tree::<BTreeSet<_>>().len() + ready.len();
    let majority = progress.in_sync.len() + ready.len() > voters / 2;
    (!ready.is_empty() && majority).then_some(ChangeMembers::AddVoterIds(ready))
}

/// A member, and the change that removes it.
type Removal = (Node, ChangeMembers<u64, Node>);

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

pub(super) fn ended(result: Result<Written, tokio::time::error::Elapsed>, id: u64) -> Result<(), MembershipError> {
    match result {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(MembershipError::NoLeader),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => Err(match error {
            ChangeMembershipError::InProgress(_) => MembershipError::Busy,
            ChangeMembershipError::EmptyMembership(_) => MembershipError::LastVoter(id),
            other => MembershipError::Unknown(other.to_string()),
        }),
        Ok(Err(error)) => Err(MembershipError::Unknown(error.to_string())),
        Err(_) => Err(MembershipError::Unknown(format!(
            "the change is not committed after {} s; it may still be, ask for the status",
            CHANGED_WITHIN.as_secs()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::log::peers::message::of_id;
    use crate::log::peers::seen_by_leader;
    use crate::log::raft::types::TypeConfig;

    /// Returns the metrics of leader 1 with these voters and learner 4. All have the whole log, and `heard` respond.
    fn seen(voters: &[u64], heard: &[u64]) -> RaftMetrics {
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        let node = |id: u64| (id, Node { rpc: format!("n{id}:1"), host: format!("n{id}"), port: 1, ..Node::default() });
        let nodes: BTreeMap<u64, Node> = voters.iter().copied().chain([4]).map(node).collect();
        let membership = openraft::Membership::new(vec![voters], nodes.clone()).expect("they have a node each");
        let entry = std::sync::Arc::new(openraft::StoredMembership::new(Some(of_id((1, 3))), membership));
        let now = TypeConfig::now();
        let long_ago = now - 2 * IN_SYNC_WITHIN;
        let heard = |id: &u64| (*id, Some((if heard.contains(id) { now } else { long_ago }).into()));
        RaftMetrics {
            last_log_index: Some(9),
            replication: Some(nodes.keys().map(|id| (*id, Some(of_id((1, 9))))).collect()),
            heartbeat: Some(nodes.keys().map(heard).collect()),
            membership_config: entry.clone(),
            committed_membership_config: entry,
            ..RaftMetrics::new_initial(1)
        }
    }

    fn due(metrics: &RaftMetrics) -> Option<ChangeMembers<u64, Node>> {
        super::due(metrics, &seen_by_leader(metrics), |_| Some(Duration::ZERO))
    }

    #[test]
    fn a_learner_is_promoted_by_its_lag_in_time_and_not_in_entries() {
        let metrics = RaftMetrics { last_log_index: Some(100_000), ..seen(&[1, 2, 3], &[2, 3, 4]) };
        let is_promoted = |lag| super::due(&metrics, &seen_by_leader(&metrics), |_| lag).is_some();
        let lags = [Some(CAUGHT_UP_WITHIN), Some(2 * CAUGHT_UP_WITHIN), None];
        assert_eq!(lags.map(is_promoted), [true, false, false]);
    }

    #[test]
    fn a_learner_is_not_promoted_before_it_has_the_entry_that_added_it() {
        let mut metrics = seen(&[1, 2, 3], &[2, 3, 4]);
        metrics.replication.as_mut().unwrap().insert(4, Some(of_id((1, 2))));
        assert_eq!(due(&metrics), None);
    }

    #[test]
    fn the_voters_are_changing_until_the_end_of_joint_consensus_is_committed() {
        let after = seen(&[1, 2, 3, 4], &[]);
        let nodes: BTreeMap<u64, Node> = after.membership_config.nodes().map(|(id, it)| (*id, it.clone())).collect();
        let joint = openraft::Membership::new(vec![[1, 2, 3].into(), [1, 2, 3, 4].into()], nodes).unwrap();
        let joint = Arc::new(openraft::StoredMembership::new(Some(of_id((1, 2))), joint));
        assert!(is_changing_voters(&RaftMetrics { membership_config: joint.clone(), ..after.clone() }));
        assert!(is_changing_voters(&RaftMetrics { committed_membership_config: joint, ..after.clone() }));
        assert!(!is_changing_voters(&after));
    }

    #[test]
    fn an_unresponsive_learner_is_not_promoted_to_voter() {
        let promoted = Some(ChangeMembers::AddVoterIds(BTreeSet::from([4])));
        assert_eq!(due(&seen(&[1, 2, 3], &[2, 3, 4])), promoted);
        assert_eq!(due(&seen(&[1, 2, 3], &[2, 3])), None);
        assert_eq!(due(&seen(&[1], &[])), None);
        assert_eq!(due(&seen(&[1], &[4])), promoted);
    }

    #[test]
    fn a_learner_is_not_promoted_unless_the_new_voters_have_a_live_majority() {
        assert_eq!(due(&seen(&[1, 2, 3], &[4])), None, "two of four");
        assert!(due(&seen(&[1, 2, 3], &[2, 4])).is_some(), "three of four");
    }
}
