//! When a node stands for election, and how a leader without a quorum avoids blocking an election.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;

use super::identity::Role;
use super::membership::CHECK_EVERY;
use crate::log::peers::Peers;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::types::{TypeConfig, Vote};
use crate::log::sequencer::{Raft, Sequencer};
use crate::os::Instant;
use crate::types::trees::CollectTree;

/// Without a leader for this long, a node logs a warning, and repeats it at this interval.
const LEADERLESS_WARNING_EVERY: Duration = Duration::from_secs(10);
/// The other followers heard the leader at about the same time. Their promises end at most this much later.
const PROMISES_END_WITHIN: Duration = Duration::from_millis(10);
/// The followers of a dead leader stand in the order of their ids, this far apart, so that they do not split the vote.
const TURN: Duration = Duration::from_millis(40);
/// The time after which each has a second turn, in case a promise had not ended.
const SECOND_TURN_AFTER: Duration = Duration::from_millis(200);

/// Returns whether this node leaves an election to the others if it can.
pub(super) fn stands_late(sequencer: &Sequencer, me: u64) -> bool {
    sequencer.maintenance() == Some(me) || sequencer.fitness.own().unfit.is_some()
}

/// Stands for election as soon as the promise to a leader has ended whose connection has closed, as it does when the
/// process dies. Raft alone would wait 400 to 800 ms longer. Ends with the runtime.
///
/// A wrong guess does no harm: this starts with a pre-vote, which fails as long as a majority hears the leader.
pub(in crate::log) async fn replace_dead_leader(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>) {
    let me = peers.identity().node_id;
    let promise = peers.elections().timing().election_timeout;
    let mut tried = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if sequencer.serving().is_some() || !peers.is_leader_gone() {
            continue;
        }
        let Some(followed @ (vote, heard_at)) = followed(&raft, me).await else { continue };
        let leader = vote.leader_id.voted_for;
        let ahead: BTreeSet<u64> = raft.voter_ids().filter(|id| *id < me && *id != leader).collect_tree();
        let turn = heard_at + promise + PROMISES_END_WITHIN + TURN * ahead.len() as u32;
        if tried.replace(followed) == Some(followed) {
            continue;
        }
        for at in [turn, turn + SECOND_TURN_AFTER].into_iter().filter(|at| *at > TypeConfig::now()) {
            TypeConfig::sleep_until(at).await;
            let is_willing = !stands_late(&sequencer, me) && has_own_membership(&raft, &peers);
            if !is_willing || self::followed(&raft, me).await != Some(followed) {
                break;
            }
            // An error means that Raft has stopped.
            drop(raft.trigger().elect(true).await);
        }
    }
}

/// Returns the vote of the leader that this node follows, and when Raft last heard that leader.
async fn followed(raft: &Raft, me: u64) -> Option<(Vote, InstantOf<TypeConfig>)> {
    let (vote, heard_at) = raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await.ok()?;
    (vote.committed && vote.leader_id.voted_for != me).then_some((vote, heard_at?))
}

/// Returns whether this node's log has reached a membership that means this node.
///
/// A node that reuses the id of a removed one first receives the memberships of its predecessor. If that was the only
/// voter, Raft would elect this node at once, and committed entries would be lost.
pub(in crate::log) fn has_own_membership(raft: &Raft, peers: &Peers) -> bool {
    let (identity, metrics) = (peers.identity(), raft.metrics());
    let metrics = metrics.borrow_watched();
    let both = [&metrics.membership_config, &metrics.committed_membership_config];
    let mut listed = both.into_iter().filter_map(|config| config.membership().get_node(&identity.node_id));
    identity.role != Role::Invited || listed.any(|node| node.may_be(peers.me()))
}

/// Pauses the heartbeats of a leader without a quorum, and warns while there is no leader. Ends with the runtime.
pub(in crate::log) async fn watch(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>, store: LogStore) {
    let timeout = peers.elections().timing().election_timeout;
    let (mut had_quorum, mut had_leader) = (Instant::now(), Instant::now());
    let mut warnings = 0;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let (voters, term) = {
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.voter_ids().count(), metrics.vote.leader_id.term)
        };
        if !sequencer.is_alone() {
            had_quorum = Instant::now();
        }
        if sequencer.serving().is_some() || peers.follows_closely() {
            peers.elections().note_in_sync();
        }
        raft.runtime_config().heartbeat(!is_silent(voters, had_quorum.elapsed(), timeout));
        if sequencer.serving().is_some() || peers.heard_within(timeout) || voters == 0 || peers.is_removed() {
            (had_leader, warnings) = (Instant::now(), 0);
        } else if had_leader.elapsed() >= LEADERLESS_WARNING_EVERY * (warnings + 1) {
            warnings += 1;
            tracing::warn!(
                seconds = had_leader.elapsed().as_secs(),
                term,
                voters,
                vote_sync_ms = store.last_vote_sync().map(|(_, took)| took.as_millis() as u64),
                "no node leads: a majority of the voters is down, cannot reach each other, or syncs too slowly"
            );
        }
    }
}

/// Returns whether a leader that has been without a quorum for `alone` sends no heartbeats now.
///
/// Followers that hear the leader vote for no other node, which can keep a connected majority from electing one. So the
/// leader is silent for three election timeouts out of four. This is not needed with up to three voters, where any
/// reachable follower makes a quorum. openraft's `quorum_loss_probe_interval` would also silence those clusters, after
/// only one timeout, and so turn short stalls into elections.
fn is_silent(voters: usize, alone: Duration, timeout: Duration) -> bool {
    voters > 3 && !(alone.as_millis() / timeout.as_millis()).is_multiple_of(4)
}
