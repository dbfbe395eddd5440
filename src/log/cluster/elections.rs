//! When a node stands for election, what it does without a leader, and how a leader without a quorum avoids blocking
//! an election.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;

use super::identity::Role;
use super::membership::CHECK_EVERY;
use crate::log::clock;
use crate::log::fitness::releases::Leaderless;
use crate::log::peers::Peers;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::types::{TypeConfig, Vote};
use crate::log::sequencer::{Raft, Sequencer};
use crate::os::Instant;

/// Without a leader for this long, a node logs a warning, and repeats it at this interval.
const LEADERLESS_WARNING_EVERY: Duration = Duration::from_secs(10);
/// The other followers heard the leader at about the same time. Their promises end at most this much later.
const PROMISES_END_WITHIN: Duration = Duration::from_millis(10);
/// The followers of a dead leader stand in the order that it gave them, this far apart, so that they do not split
/// the vote.
const TURN: Duration = Duration::from_millis(40);
/// The time after which each has a second turn, in case a promise had not ended.
const SECOND_TURN_AFTER: Duration = Duration::from_millis(200);

/// Returns whether this node leaves an election to the others if it can.
pub(super) fn stands_late(sequencer: &Sequencer, me: u64) -> bool {
    sequencer.maintenance() == Some(me) || sequencer.fitness.own().unfit.is_some()
}

/// Stands for election as soon as the promise to a leader has ended whose connection has closed, as it does when the
/// process dies. Raft alone would wait 400 to 800 ms longer, and pick the successor by chance. For a leader that is
/// only silent, the turns begin when Raft's shortest wait would end. Ends with the runtime.
///
/// A wrong guess does no harm: this starts with a pre-vote, which fails as long as a majority hears the leader.
pub(in crate::log) async fn replace_dead_leader(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>) {
    let me = peers.identity().node_id;
    let promise = peers.elections().timing().election_timeout;
    let mut tried = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let is_gone = peers.is_leader_gone();
        if sequencer.serving().is_some() || (!is_gone && peers.heard_within(promise)) {
            continue;
        }
        let Some(followed @ (vote, heard_at)) = followed(&raft, me).await else { continue };
        let leader = vote.leader_id.voted_for;
        let ahead = voters_ahead(me, leader, raft.voter_ids().collect(), &peers.succession());
        let wait = if is_gone { promise + PROMISES_END_WITHIN } else { promise * 3 / 2 };
        let turn = heard_at + wait + TURN * ahead;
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

/// Returns how many voters stand before this one. Those that `succession` lacks come last, by id.
fn voters_ahead(me: u64, leader: u64, voters: Vec<u64>, succession: &[u64]) -> u32 {
    let place = |id: u64| (succession.iter().position(|listed| *listed == id).unwrap_or(usize::MAX), id);
    voters.into_iter().filter(|id| *id != leader && place(*id) < place(me)).count() as u32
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

/// Pauses the heartbeats of a leader without a quorum, and keeps the voters' history. While there is no leader, warns
/// and has the clients sent away. Ends with the runtime.
pub(in crate::log) async fn watch(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>, store: LogStore) {
    let timeout = peers.elections().timing().election_timeout;
    let (mut had_quorum, mut had_leader) = (Instant::now(), Instant::now());
    let (mut warnings, mut leaderless) = (0, Leaderless::at_start(timeout));
    loop {
        let checked = Instant::now();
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
        if voters == 0 || sequencer.has_quorum() || peers.heard_within(timeout) {
            leaderless.note_led(timeout);
            note_history(&raft, &peers, &sequencer);
        } else if !peers.elections().is_waiting_for_syncs(&store) {
            leaderless.note_unled(checked.elapsed(), CHECK_EVERY);
        }
        sequencer.fitness.releases.set_lacks_leader(leaderless.is_over());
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
                "this node knows no leader: a majority of the voters is down, cannot reach each other or syncs too \
                 slowly, or DNS still gives a node's old address"
            );
        }
    }
}

/// Adds the present leader, and the voters that it has in sync, to this node's history.
fn note_history(raft: &Raft, peers: &Peers, sequencer: &Sequencer) {
    let (Some(leader), term) = sequencer.leader_and_term() else { return };
    let voters: Vec<u64> = raft.voter_ids().collect();
    let in_sync = peers.progress(&raft.metrics().borrow_watched()).in_sync;
    // Otherwise the fault is probably the leader's.
    if in_sync.len() > voters.len() / 2 {
        sequencer.fitness.history.lock().note(clock::now().mono_ms, (leader, term.0), &voters, &in_sync);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_stand_in_the_leaders_order_and_those_out_of_sync_last() {
        let turns = |succession: &[u64]| [1, 2, 4, 5].map(|me| voters_ahead(me, 3, vec![1, 2, 3, 4, 5], succession));
        assert_eq!(turns(&[3, 5, 2]), [2, 1, 3, 0]);
        assert_eq!(turns(&[]), [0, 1, 2, 3]);
    }
}
