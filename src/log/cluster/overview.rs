//! The cluster's status for operators: the leader's view of every member. Other nodes request it from the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::listeners;
use super::membership::{Membership, is_changing_voters};
use crate::log::Member;
use crate::log::entry::Node;
use crate::log::peers::addresses::AddressOverrides;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, PeerRequest};
pub use crate::log::peers::payloads::{MemberView, Overview};
use crate::log::peers::{ANSWER_WITHIN, Progress, progress_at_leader};
use crate::log::raft::types::RaftMetrics;
use crate::segments::Segments;
use crate::types::LogIndex;
use crate::types::trees::CollectTree;

/// How often the leader's status is polled, which Raft's metrics do not fully show. All connections may poll at once.
pub(in crate::log) const LEADER_POLL: Duration = Duration::from_millis(20);
/// How long a starting node waits to reach the leader's last index before it requests that index again.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);

impl Membership {
    /// Returns this node's own view.
    pub fn overview_here(&self) -> Overview {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = self.peers.identity().node_id;
        let (leader, term) = self.peers.fitness().newest_leader(metrics.current_leader, metrics.current_term);
        let leads = leader == Some(me);
        let alone = self.transfer.sequencer.is_alone();
        let sequencer = &self.transfer.sequencer;
        let progress = if leads { progress_at_leader(sequencer, &metrics) } else { self.peers.progress(&metrics) };
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect_tree();
        let last = metrics.last_log_index;
        let mut members: Vec<MemberView> = metrics
            .membership_config
            .nodes()
            .map(|(id, node)| {
                let own = (*id == me).then_some(last).flatten();
                let matched = own.or_else(|| progress.matched.get(id).map(|index| index.0));
                MemberView {
                    node_id: *id,
                    rpc: node.rpc.clone(),
                    kafka: format!("{}:{}", listeners::unpack(&node.host).0, node.port),
                    rack: node.rack.clone(),
                    voter: voters.contains(id),
                    in_sync: progress.in_sync.contains(id),
                    matched,
                    lag: (leads && !alone).then(|| last.unwrap_or(0).saturating_sub(matched.unwrap_or(0))),
                    pulling: self.peers.pulling(*id),
                }
            })
            .collect();
        members.sort_by_key(|member| member.node_id);
        Overview {
            seen_by: me,
            cluster_id: self.peers.identity().kafka_cluster_id(),
            // As in `Log::status`, a leader without a quorum is not reported.
            leader: leader
                .filter(|id| if *id == me { !alone } else { !self.peers.is_leader_gone() })
                .filter(|_| !self.peers.is_removed()),
            term,
            last,
            committed: metrics.local_committed.map(|id| id.index()),
            checkpoint: metrics.snapshot.map(|id| id.index()),
            changing: is_changing_voters(&metrics),
            members,
        }
    }

    /// Requests the leader's view. Returns None unless another node is the leader and responds.
    pub(in crate::log) async fn overview_there(&self) -> Option<Overview> {
        let (leader, node) = self.leader().filter(|(leader, _)| *leader != self.me())?;
        let mut link = Link::to(self.peers.clone(), leader, &node?, Class::Control).await.ok()?;
        match link.ask(&PeerRequest::Overview, None, ANSWER_WITHIN).await {
            Ok((Answer::Overview(overview), _)) => Some(overview),
            Ok(_) | Err(_) => None,
        }
    }

    /// Sets `caught_up` once this node has applied the leader's last index, or serves as the leader itself. The index
    /// is requested repeatedly, because an uncommitted entry may be lost with its leader.
    pub(in crate::log) async fn catch_up(self: Arc<Self>, segments: Segments) {
        while self.transfer.sequencer.serving().is_none() {
            let there = self.overview_there().await.filter(|seen| seen.leader == Some(seen.seen_by));
            if let Some(there) = there {
                let deadline = Instant::now() + ASK_AGAIN_AFTER;
                while segments.visible() < there.last.map(LogIndex) && Instant::now() < deadline {
                    tokio::time::sleep(LEADER_POLL).await;
                }
                if segments.visible() >= there.last.map(LogIndex) {
                    break;
                }
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
        self.peers.elections().note_in_sync();
        self.caught_up.send_replace(true);
    }
}

/// Returns the members for clients and operators, by ascending id. A node without a membership lists only itself.
pub fn members(metrics: &RaftMetrics, progress: &Progress, book: &AddressOverrides, me: &Member) -> Vec<Member> {
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect_tree();
    let mut members: Vec<Member> = metrics
        .membership_config
        .nodes()
        .map(|(id, node)| {
            let Node { rpc, host, port, rack, .. } = book.moved(*id, node).unwrap_or_else(|| node.clone());
            let (host, listeners) = listeners::unpack(&host);
            Member {
                node_id: *id,
                host,
                port,
                listeners,
                rack,
                rpc,
                voter: voters.contains(id),
                in_sync: progress.in_sync.contains(id),
                matched: progress.matched.get(id).copied(),
                heard_ms: progress.heard_ms.get(id).copied(),
            }
        })
        .collect();
    // This node's configured addresses may be newer than those in the membership.
    for mine in members.iter_mut().filter(|member| member.node_id == me.node_id) {
        *mine = Member { voter: mine.voter, in_sync: mine.in_sync, matched: mine.matched, ..me.clone() };
    }
    if members.is_empty() {
        members.push(me.clone());
    }
    members.sort_by_key(|member| member.node_id);
    members
}
