//! The cluster's status for operators: the leader's view of every member. Other nodes request it from the leader.

use std::collections::BTreeSet;

use openraft::async_runtime::WatchReceiver;

use super::listeners;
use super::membership::Membership;
use crate::leader::RetentionLimits;
use crate::log::entry::Node;
use crate::log::peers::addresses::AddressOverrides;
use crate::log::peers::link::Link;
use crate::log::peers::message::{Answer, Class, PeerRequest};
pub use crate::log::peers::payloads::{MemberView, Overview};
use crate::log::peers::{ANSWER_WITHIN, Progress, seen_by_leader};
use crate::log::raft::types::RaftMetrics;
use crate::log::{Log, Member};

impl Membership {
    /// Returns this node's own view.
    pub fn overview_here(&self) -> Overview {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = self.peers.identity().node_id;
        let leads = metrics.current_leader == Some(me);
        let alone = self.transfer.sequencer.is_alone();
        let progress = if leads { seen_by_leader(&metrics) } else { self.peers.progress(&metrics) };
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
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
            leader: metrics
                .current_leader
                .filter(|id| if *id == me { !alone } else { !self.peers.is_leader_gone() })
                .filter(|_| !self.peers.is_removed()),
            term: metrics.current_term,
            last,
            committed: metrics.local_committed.map(|id| id.index()),
            checkpoint: metrics.snapshot.map(|id| id.index()),
            changing: metrics.membership_config.membership().get_joint_config().len() > 1,
            members,
        }
    }

    /// Requests the leader's view. Returns None unless another node is the leader and responds.
    pub(super) async fn overview_there(&self) -> Option<Overview> {
        let (leader, node) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let leader = metrics.current_leader?;
            (leader, metrics.membership_config.membership().get_node(&leader).cloned()?)
        };
        if leader == self.peers.identity().node_id {
            return None;
        }
        let mut link = Link::to(self.peers.clone(), leader, &node, Class::Control).await.ok()?;
        match link.ask(&PeerRequest::Overview, None, ANSWER_WITHIN).await {
            Ok((Answer::Overview(overview), _)) => Some(overview),
            Ok(_) | Err(_) => None,
        }
    }
}

/// Returns the members for clients and operators, by ascending id. A node without a membership lists only itself.
pub fn members(metrics: &RaftMetrics, progress: &Progress, book: &AddressOverrides, me: &Member) -> Vec<Member> {
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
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

impl Log {
    /// Returns the leader's view of the cluster, or this node's own if the leader is unreachable.
    pub async fn overview(&self) -> Overview {
        let membership = self.node.membership.clone();
        let there = match &self.node.runtime.0 {
            Some(runtime) => {
                let membership = membership.clone();
                runtime.spawn(async move { membership.overview_there().await }).await.ok().flatten()
            }
            None => None,
        };
        there.unwrap_or_else(|| membership.overview_here())
    }

    /// Returns this node's retention limits for topics that set none.
    pub(crate) fn default_retention(&self) -> RetentionLimits {
        self.node.sequencer.kept()
    }

    /// Returns the id and the lag in entries of each other member. Empty unless this node is the leader.
    pub fn lags(&self) -> Vec<(u64, u64)> {
        let Overview { members, seen_by, .. } = self.node.membership.overview_here();
        let others = members.into_iter().filter(|member| member.node_id != seen_by);
        others.filter_map(|member| Some((member.node_id, member.lag?))).collect()
    }
}
