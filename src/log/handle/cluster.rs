//! The methods of [`Log`] by which an operator sees and changes the members, the leader and the feature level.

use std::time::Duration;

use crate::log::Log;
use crate::log::cluster::leader_transfer::{TransferError, drain};
use crate::log::cluster::maintenance::Maintenance;
use crate::log::cluster::membership::{Change, Changed, MembershipError};
use crate::log::cluster::overview::Overview;
use crate::log::fitness::HandoverSettings;
use crate::log::peers::handshake::Capabilities;
use crate::state::command::FeatureLevel;
use crate::types::Term;

impl Log {
    /// Returns the leader's view of the cluster, or this node's own if the leader is unreachable.
    pub async fn overview(&self) -> Overview {
        let membership = self.node.membership.clone();
        let Some(runtime) = &self.node.runtime.0 else { return membership.overview_here() };
        let there = runtime.spawn(async move { membership.overview_there().await }).await.ok().flatten();
        there.unwrap_or_else(|| self.node.membership.overview_here())
    }

    /// Returns whether this node's name does not lead to it yet. That holds for a minute at most.
    pub(crate) async fn awaits_dns(&self) -> bool {
        let membership = self.node.membership.clone();
        let Some(runtime) = &self.node.runtime.0 else { return false };
        runtime.spawn(async move { membership.awaits_dns().await }).await.unwrap_or(false)
    }

    /// Returns the id and the lag in entries of each other member. Empty unless this node is the leader.
    pub fn lags(&self) -> Vec<(u64, u64)> {
        let Overview { members, seen_by, .. } = self.node.membership.overview_here();
        let others = members.into_iter().filter(|member| member.node_id != seen_by);
        others.filter_map(|member| Some((member.node_id, member.lag?))).collect()
    }

    /// Returns the id and the lag in time of each other member: the age of the oldest committed entry that it lacks.
    /// Empty unless this node is the leader.
    pub fn lag_times(&self) -> Vec<(u64, Duration)> {
        self.node.peers.lag_times()
    }

    /// Adds the node at the peer address `address`, which must have the id `id` if one is given. It joins as a learner
    /// and becomes a voter once it has caught up. Can be called on any node, and is idempotent.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_node(&self, id: Option<u64>, address: &str) -> Result<Changed, MembershipError> {
        self.change_members(Change::Add { id, address: address.to_owned() }).await
    }

    /// Removes a node. Can be called on any node, including that one, and is idempotent.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove_node(&self, id: u64) -> Result<Changed, MembershipError> {
        self.change_members(Change::Remove(id)).await
    }

    /// Changes the membership or the leadership. Can be called on any node.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change_members(&self, change: Change) -> Result<Changed, MembershipError> {
        let membership = self.node.membership.clone();
        let Some(runtime) = &self.node.runtime.0 else { return Err(MembershipError::NoLeader) };
        // Use a separate task, so that a cancelled caller does not leave the change incomplete.
        let running = runtime.spawn(async move { membership.change(&change).await });
        running.await.unwrap_or_else(|error| Err(MembershipError::Unknown(error.to_string())))
    }

    /// Transfers leadership to `to`, or to the best voter, and returns the new leader. Open transactions are
    /// written to the log first ([`LogOptions::transfer_drain`](crate::log::LogOptions::transfer_drain)).
    ///
    /// # Errors
    /// If this node is not the leader, no other node can take over, or none does in time.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let membership = self.node.membership.clone();
        let Some(runtime) = &self.node.runtime.0 else { return Err(TransferError::NotLeader) };
        // Use a separate task, so that a cancelled caller does not leave the transfer incomplete.
        let running = runtime.spawn(async move { membership.transfer.run(to).await });
        running.await.unwrap_or(Err(TransferError::NotElected))
    }

    /// Makes this leader serve in a term of at least `wanted`. Clients see a planned leader change.
    pub(crate) async fn raise_term(&self, wanted: Term) -> Result<(), TransferError> {
        let membership = self.node.membership.clone();
        let Some(runtime) = &self.node.runtime.0 else { return Err(TransferError::NotLeader) };
        let running = runtime.spawn(async move { membership.transfer.raise_term(wanted).await });
        running.await.unwrap_or(Err(TransferError::NotElected))
    }

    /// Tells the other nodes and the health checks that this node is about to stop.
    pub(crate) fn announce_stop(&self) {
        self.node.sequencer.fitness.note_stopping();
    }

    /// Returns whether this node is about to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.node.sequencer.fitness.own().is_stopping
    }

    /// Returns whether another node leads, and this one has led within `time`.
    pub(crate) fn was_succeeded_within(&self, time: Duration) -> bool {
        let (me, now_ms) = (self.node.me.node_id, crate::log::clock::now().mono_ms);
        let history = self.node.sequencer.fitness.history.lock();
        let has_led =
            history.leader() == Some(me) || u128::from(history.past(now_ms, me).led_ago_ms) < time.as_millis();
        drop(history);
        has_led && self.node.sequencer.leader_known().is_some_and(|leader| leader != me)
    }

    /// Prepares a shutdown: logs the open transactions, and transfers leadership if another node can take it. A
    /// follower waits until the leader's transactions no longer depend on it.
    pub async fn step_aside(&self) {
        self.announce_stop();
        self.node.sequencer.leave_standby();
        if let (None, Some(runtime)) = (self.serving(), &self.node.runtime.0) {
            let membership = self.node.membership.clone();
            // This fails only if the runtime has stopped. The node may have been elected meanwhile.
            let _ = runtime.spawn(async move { membership.await_release().await }).await;
        }
        if self.serving().is_none() {
            return;
        }
        match self.transfer_leadership(None).await {
            Ok(leader) => return tracing::info!(leader, "leadership was given away before the stop"),
            Err(TransferError::NobodyElse | TransferError::NotLeader) => {}
            Err(error) => tracing::warn!(%error, "leadership was not given away before the stop"),
        }
        let sequencer = &self.node.sequencer;
        if let Some(term) = sequencer.leased()
            && drain(sequencer, term, self.node.membership.transfer.drain).await.is_ok()
            && sequencer.hand_over(term)
        {
            sequencer.end_transfer();
        }
    }

    /// Returns the node in maintenance, if any.
    pub fn maintenance(&self) -> Option<Maintenance> {
        let node_id = self.node.sequencer.maintenance()?;
        let status = self.status();
        let leads = status.leader == Some(node_id);
        let relief = |member: &crate::log::Member| member.node_id != node_id && member.voter && member.in_sync;
        let finished = !leads && status.leader.is_some();
        Some(Maintenance { node_id, finished, stuck: leads && !status.members.iter().any(relief) })
    }

    /// Returns this node's feature levels: applied, supported and allowed.
    pub(crate) fn feature_levels(&self) -> Capabilities {
        Capabilities { current: self.node.sequencer.feature_level(), ..self.node.peers.features().capabilities() }
    }

    /// Sets this node's settings for automatic handovers. Those of the cluster override them.
    pub(crate) fn change_handover_settings(&self, settings: HandoverSettings) {
        self.node.sequencer.fitness.change_settings(settings);
    }

    /// Applies a reloaded `katomic.feature.level.max`.
    pub(crate) fn allow_feature_level(&self, max: FeatureLevel) {
        self.node.peers.features().allow(max);
    }
}
