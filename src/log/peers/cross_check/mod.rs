//! Replica checks. Every node exchanges a [`Report`] with every other member twice a second, to detect faults that Raft
//! alone does not notice.
//!
//! - Lost entries. Peers remember the newest committed entry that a node had synced. If the node's log ends before that
//!   entry, it was restored from a copy or its disk lost synced writes. It stays out of elections until the leader has
//!   sent the entries again.
//! - Different logs. A node stops if its log differs from those of a majority of the voters. No node follows a leader
//!   whose log differs from its own.
//! - Wrong clocks. See [`cluster_clock`].
//!
//! After a start, a node neither votes nor accepts entries until it has tried every member once. Peers that only speak
//! protocol version 2 are skipped. What a node knows of its peers is kept in memory only.

pub(in crate::log) mod report;
pub(in crate::log) mod status;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::link::Link;
use super::message::{self, Answer, Class, Id, PeerRequest, id_of};
use super::{CONNECT_WITHIN, Peers};
use crate::log::cluster_clock;
use crate::log::entry::Node;
use crate::log::fatal::Fatal;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::replica::Replica;
use crate::log::sequencer::{Raft, Sequencer};
use crate::os::Instant;
use crate::os::tasks::spawn_boxed;
use crate::types::Now;
pub use report::Report;
use report::{Verdict, compare};

/// The pause between two rounds.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// How long a peer may take to answer. It also bounds the error of a clock reading.
const REPORT_WITHIN: Duration = CONNECT_WITHIN;
/// How long a report describes its node's log.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// How long a clock reading is used. Drift adds well under a second in that time.
const CLOCK_VALID_FOR: Duration = Duration::from_secs(3_600);

/// The connection to each member, where one is open.
type Links = BTreeMap<u64, Option<Link>>;

/// The parts of this node that it reports on.
pub(crate) struct Local {
    pub raft: Raft,
    pub store: LogStore,
    pub replica: Arc<Replica>,
    pub sequencer: Arc<Sequencer>,
    pub fatal: Fatal,
}

/// What this node knows of one peer's directory.
#[derive(Debug)]
struct Peer {
    report: Report,
    heard: Instant,
    /// The newest committed entry that it had synced.
    had: Option<Id>,
    /// Its wall clock minus this node's boot clock.
    clock_offset_ms: i64,
    /// The last conclusive comparison showed that its log differs.
    differs: bool,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<u64, Peer>,
    /// The newest entry that a peer remembers of this node and that its log has lost.
    lost: Option<Id>,
    /// How often this process has detected lost entries.
    losses: u64,
    /// See [`Report::durable`].
    durable: Option<Id>,
    /// An applied entry that was not synced yet when it was applied.
    unsynced: Option<Id>,
    /// Peers whose hash equalled this node's in the last round.
    same_as: Vec<u64>,
    clock_is_wrong: bool,
}

/// The state of this node's replica checks.
#[derive(Default)]
pub(crate) struct CrossCheck {
    local: OnceLock<Local>,
    state: Mutex<State>,
    first_round_done: watch::Sender<bool>,
}

impl CrossCheck {
    /// Returns whether this node has synced its log up to an entry.
    pub(in crate::log) fn is_durable(&self, index: u64) -> bool {
        self.local.get().is_some_and(|local| *local.store.durable().borrow() > index)
    }

    /// Returns this node's sequencer, once the rounds have started.
    pub(super) fn sequencer(&self) -> Option<&Sequencer> {
        self.local.get().map(|local| &*local.sequencer)
    }

    /// Starts the rounds on the current runtime. Called once, before the node accepts connections.
    pub fn start(peers: &Arc<Peers>, local: Local) {
        let (peers, mut links) = (peers.clone(), BTreeMap::new());
        peers.cross_check().local.get_or_init(|| local);
        spawn_boxed(async move {
            let check = peers.cross_check();
            while let Some(local) = check.local.get().filter(|local| local.fatal.error().is_none()) {
                check.round(&peers, local, &mut links).await;
                check.first_round_done.send_replace(true);
                tokio::time::sleep(ROUND_EVERY).await;
            }
        });
    }

    /// Waits for the first round. Returns the node's components, or None if the node must stop.
    pub async fn passed(&self) -> Option<&Local> {
        let local = self.local.get()?;
        drop(self.first_round_done.subscribe().wait_for(|done| *done).await);
        local.fatal.error().is_none().then_some(local)
    }

    /// Returns whether this node may accept entries and heartbeats from `leader`.
    pub async fn may_follow(&self, leader: u64) -> bool {
        self.passed().await.is_some() && !self.state.lock().peers.get(&leader).is_some_and(|peer| peer.differs)
    }

    /// Returns whether this node may ask for votes.
    pub async fn may_stand(&self) -> bool {
        self.passed().await.is_some_and(|local| self.state.lock().lost <= last(local))
    }

    /// Returns whether this node may vote for a candidate whose log ends at `candidate`.
    ///
    /// A node that lost entries cannot know what else it had acknowledged. It votes only if every other voter is up and
    /// none has a newer log than the candidate. That lets the one intact node of three win.
    pub async fn may_vote_for(&self, me: u64, candidate: Option<Id>) -> bool {
        let Some(local) = self.passed().await else { return false };
        let (voters, state) = (voters(local), self.state.lock());
        let is_covered = |id: &u64| {
            state.peers.get(id).is_some_and(|peer| peer.heard.elapsed() < FRESH_FOR && peer.report.last <= candidate)
        };
        state.lost <= last(local) || (state.lost <= candidate && voters.iter().filter(|id| **id != me).all(is_covered))
    }

    /// Returns whether a peer has lost entries or has a different log. Such a peer does not count as in sync.
    pub fn is_suspect(&self, node: u64) -> bool {
        self.state.lock().peers.get(&node).is_some_and(|peer| peer.differs || peer.report.is_recovering)
    }

    /// Returns the newest committed entry that a peer is known to have synced.
    #[cfg(test)]
    pub fn synced_by(&self, node: u64) -> Option<Id> {
        self.state.lock().peers.get(&node)?.had
    }

    /// Returns the time to use for decisions.
    pub fn now(&self) -> Now {
        self.local.get().map_or_else(crate::log::clock::now, |local| local.sequencer.clock().now())
    }

    /// Answers a peer's report with this node's.
    pub fn answer(&self, peers: &Peers, theirs: Report) -> Answer {
        let Some(local) = self.local.get() else { return Answer::No("this node is still starting".to_owned()) };
        let matches = theirs.applied.and_then(|mark| local.replica.log_hash().matches(&mark));
        let node = theirs.node_id;
        self.note(peers, local, theirs, None);
        // A peer that has just started is about to vote, so its clock must count before this node can be elected.
        self.update_clock(peers, local);
        Answer::CrossChecked { report: self.report(peers, local, node), matches }
    }

    async fn round(&self, peers: &Arc<Peers>, local: &Local, links: &mut Links) {
        let verdicts = self.exchange_with_all(peers, local, links).await;
        if let Some(why) = self.act_on(local, &verdicts) {
            // Report the difference before stopping, because the peers may be unable to detect it themselves.
            self.exchange_with_all(peers, local, links).await;
            local.fatal.report(why);
        }
        self.update_clock(peers, local);
    }

    async fn exchange_with_all(&self, peers: &Arc<Peers>, local: &Local, links: &mut Links) -> Vec<(u64, Verdict)> {
        let mut members = if peers.is_removed() { BTreeMap::new() } else { peers.named() };
        members.remove(&peers.identity().node_id);
        self.state.lock().peers.retain(|id, _| members.contains_key(id));
        links.retain(|id, _| members.contains_key(id));
        for id in members.keys() {
            links.entry(*id).or_default();
        }
        let exchanges = members.iter().zip(links.values_mut()).map(|((id, node), link)| async move {
            (*id, self.exchange(peers, local, (*id, node), link).await.unwrap_or(Verdict::Unknown))
        });
        futures_util::future::join_all(exchanges).await
    }

    /// Exchanges reports with one member. The connection is kept only if that works.
    async fn exchange(
        &self,
        peers: &Arc<Peers>,
        local: &Local,
        (id, node): (u64, &Node),
        kept: &mut Option<Link>,
    ) -> Option<Verdict> {
        let mut link = match kept.take() {
            Some(link) => link,
            None => Link::to(peers.clone(), id, node, Class::Control).await.ok()?,
        };
        if link.agreement().version == message::VERSION {
            return None;
        }
        let (before, sent_ms) = (self.report(peers, local, id), crate::log::clock::now().mono_ms);
        let answer = link.ask(&PeerRequest::CrossCheck(before.clone()), None, REPORT_WITHIN).await.ok()?;
        *kept = Some(link);
        let (Answer::CrossChecked { report, matches }, _) = answer else { return None };
        let matches_here = report.applied.and_then(|mark| local.replica.log_hash().matches(&mark));
        let verdict = compare(&before, &report, &self.report(peers, local, id), [matches, matches_here]);
        self.note(peers, local, report, Some(sent_ms));
        Some(verdict)
    }

    /// Describes this node to `recipient`. The order of the reads matters, see [`Report`].
    fn report(&self, peers: &Peers, local: &Local, recipient: u64) -> Report {
        let applied = local.replica.log_hash().mark();
        let term = local.store.vote().map_or(0, |vote| vote.leader_id.term);
        let leads = local.sequencer.serving().map(|term| term.0);
        let (last, synced_end, matched) = (last(local), *local.store.durable().borrow(), matched(local, recipient));
        let mut state = self.state.lock();
        // Under load the newest applied entry is rarely synced here yet, but the one from the previous report is.
        let newest = applied.map(|mark| mark.id);
        let synced = [newest, state.unsynced].into_iter().flatten().find(|(_, index)| *index < synced_end);
        state.durable = state.durable.max(synced);
        if state.unsynced <= state.durable {
            state.unsynced = newest;
        }
        let recipient_had = state.peers.get_mut(&recipient).and_then(|peer| {
            let is_this_directory = |(node, _): &(Node, Id)| [[0; 16], peer.report.directory].contains(&node.directory);
            peer.had = peer.had.max(matched.filter(is_this_directory).map(|(_, id)| id));
            Some((peer.report.directory, peer.had?))
        });
        Report {
            node_id: peers.identity().node_id,
            directory: peers.identity().directory,
            applied,
            term,
            leads,
            last,
            durable: state.durable,
            same_as: state.same_as.clone(),
            differs: state.peers.get(&recipient).is_some_and(|peer| peer.differs),
            is_recovering: state.lost > last,
            wall_ms: local.sequencer.clock().system().wall_ms,
            recipient_had,
        }
    }

    /// Records a peer's report. `sent_ms` is when this node asked for it, if it did.
    fn note(&self, peers: &Peers, local: &Local, report: Report, sent_ms: Option<u64>) {
        let (last, now_ms, node) = (last(local), crate::log::clock::now().mono_ms, report.node_id);
        let is_member = peers.named().contains_key(&node);
        let mut state = self.state.lock();
        let had = report.recipient_had.filter(|(directory, _)| *directory == peers.identity().directory);
        if let Some((_, had)) = had.filter(|(_, had)| Some(*had) > last.max(state.lost)) {
            state.losses += u64::from(state.lost <= last);
            state.lost = Some(had);
            tracing::error!(
                had_index = had.1,
                last_index = last.map(|(_, index)| index),
                witness = node,
                "this node has lost entries that it had acknowledged: its directory is an older copy, or its disk lost \
                 synced writes. It stays out of elections until the leader has sent them again"
            );
        }
        if !is_member {
            return;
        }
        let known = state.peers.remove(&node).filter(|peer| peer.report.directory == report.directory);
        if report.is_recovering && !known.as_ref().is_some_and(|peer| peer.report.is_recovering) {
            tracing::warn!(node, "a member has lost entries that it had acknowledged, and is being repaired");
        }
        // A delayed report, for example after a pause of this process, says little about the peer's clock.
        let is_prompt = sent_ms.is_some_and(|sent_ms| u128::from(now_ms - sent_ms) <= REPORT_WITHIN.as_millis());
        let clock_offset_ms = match &known {
            Some(peer) if !is_prompt => peer.clock_offset_ms,
            _ => cluster_clock::offset(Now { wall_ms: report.wall_ms, mono_ms: now_ms }),
        };
        let (had, differs) = known.map_or((None, false), |peer| (peer.had, peer.differs));
        if report.differs && !differs {
            tracing::error!(node, "a member reports that its committed log differs from this node's");
        }
        let (had, differs) = (had.max(report.durable), differs || report.differs);
        state.peers.insert(node, Peer { report, heard: Instant::now(), had, clock_offset_ms, differs });
    }

    /// Records the results of a round. Returns the reason if this node must stop.
    fn act_on(&self, local: &Local, verdicts: &[(u64, Verdict)]) -> Option<String> {
        let (voters, last) = (voters(local), last(local));
        let mut state = self.state.lock();
        let mut different = BTreeMap::new();
        for (node, verdict) in verdicts {
            let (Verdict::Different(why), Some(peer)) = (verdict, state.peers.get(node)) else { continue };
            // Count the peer's matching nodes too. A direct comparison may be impossible, for example if they lag far
            // behind.
            for other in &peer.report.same_as {
                different.entry(*other).or_insert_with(|| format!("it has the log of node {node}"));
            }
            different.insert(*node, why.clone());
        }
        state.same_as = verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Same).map(|(id, _)| *id).collect();
        let State { peers, same_as, .. } = &mut *state;
        different.retain(|node, _| peers.contains_key(node) && !same_as.contains(node));
        for (node, peer) in peers {
            if let Some(why) = different.get(node).filter(|_| !peer.differs) {
                tracing::error!(node, why, "the committed log of a member differs from this node's");
            }
            peer.differs = different.contains_key(node) || (peer.differs && !same_as.contains(node));
        }
        different.retain(|node, _| voters.contains(node));
        if state.lost.take_if(|lost| Some(*lost) <= last).is_some() {
            tracing::info!("the lost entries are back; this node takes part in elections again");
        }
        (different.len() > voters.len() / 2).then(|| {
            let different: Vec<String> = different.iter().map(|(node, why)| format!("node {node}: {why}")).collect();
            format!(
                "this node's committed log differs from that of a majority of the voters ({}). Keep its directory: if the \
                 others were restored from copies, it has records that they lack. See \"Replicas that differ\" in \
                 docs/reference/integrity.md",
                different.join("; ")
            )
        })
    }

    fn update_clock(&self, peers: &Peers, local: &Local) {
        let (mut voters, log_time_ms) = (voters(local), local.replica.log_hash().time_ms());
        let count = voters.len();
        voters.retain(|id| *id != peers.identity().node_id);
        let mut state = self.state.lock();
        let readings = voters.iter().filter_map(|id| state.peers.get(id));
        let readings = readings.filter(|peer| peer.heard.elapsed() < CLOCK_VALID_FOR);
        let offsets: Vec<i64> = readings.map(|peer| peer.clock_offset_ms).collect();
        let clock = local.sequencer.clock();
        clock.update(&offsets, count, log_time_ms);
        let ahead_ms = clock.skew_ms();
        match (std::mem::replace(&mut state.clock_is_wrong, ahead_ms != 0), ahead_ms) {
            (true, 0) => tracing::info!("the system clock agrees with the other voters' again"),
            (false, 0) | (true, _) => {}
            (false, _) => tracing::warn!(ahead_ms, "the system clock differs from the other voters'; theirs is used"),
        }
    }
}

/// Returns this node's last entry. A received checkpoint can be ahead of the log for a moment.
fn last(local: &Local) -> Option<Id> {
    let applied = local.replica.log_hash().mark().map(|mark| mark.id);
    local.store.stored().last.as_ref().map(id_of).max(applied)
}

fn voters(local: &Local) -> Vec<u64> {
    local.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
}

/// Returns a member and the newest committed entry that it has acknowledged, if this node leads.
fn matched(local: &Local, member: u64) -> Option<(Node, Id)> {
    let metrics = local.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = (*metrics.replication.as_ref()?.get(&member)?).min(metrics.local_committed)?;
    Some((metrics.membership_config.membership().get_node(&member)?.clone(), id_of(&matched)))
}
