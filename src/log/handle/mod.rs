//! The methods of [`Log`] by subject. This file has those that serve clients' requests and apply settings.

mod cluster;
pub(super) mod health;
mod readers;
mod storage;
pub(super) mod stuck;
mod wait;

use std::io;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::mpsc;

use super::cluster::users::{Change, change_at};
use super::peers::{progress_at_leader, relay};
use super::{Log, Member, Relayed, StandbyStatus};
use crate::leader::LeaderSettings;
use crate::leader::queues::Queues;
use crate::leader::request::Caller;
use crate::state::Machine;
use crate::state::command::ConfigChange;
use crate::state::link::{LinkChange, LinkUpdate};
use crate::state::security::SecurityChange;
use crate::tls::{ReadHalf, WriteHalf};
use crate::types::{LogIndex, Now, Term};

impl Log {
    /// Returns the wall time that this node uses for decisions.
    pub(crate) fn now(&self) -> Now {
        self.node.sequencer.clock().now()
    }

    /// Returns [`Log::serving`], but only while the lease is valid. Reads in that term before this call then saw the
    /// newest state. Used for responses that must be current, such as ListOffsets.
    pub fn leased(&self) -> Option<Term> {
        self.node.sequencer.leased()
    }

    /// Returns whether a crash of this node would abort transactions, and what it has recovered as a new leader.
    pub(crate) fn standby_status(&self) -> StandbyStatus {
        self.node.sequencer.standby_status()
    }

    /// Reads what the leader knows of share groups, with the same care as [`Log::read`].
    pub(crate) fn read_queues<T>(&self, look: impl FnOnce(&Queues, &Machine) -> T) -> T {
        self.node.sequencer.read_queues(look)
    }

    /// On the leader, returns how many voters are in sync if that is fewer than `wanted` and fewer than all voters.
    pub(crate) fn in_sync_below(&self, wanted: usize) -> Option<usize> {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.voter_ids().count();
        let wanted = wanted.min(voters);
        // No write is acknowledged without a majority, so the usual two of three need no check.
        if wanted <= voters / 2 + 1 {
            return None;
        }
        Some(progress_at_leader(&self.node.sequencer, &metrics).in_sync.len()).filter(|in_sync| *in_sync < wanted)
    }

    /// Returns the bytes of unanswered requests beyond which reading more of a connection would only fill memory.
    pub(crate) fn read_ahead_bytes(&self) -> usize {
        self.node.sequencer.read_ahead_bytes()
    }

    /// Applies new leader settings and a new limit for catch-up traffic.
    pub fn change_settings(&self, leader: LeaderSettings, catch_up_bytes_per_second: u64) {
        self.node.sequencer.change_settings(leader);
        self.node.peers.catch_up().change_rate(catch_up_bytes_per_second);
    }

    /// Has the leader apply a validated change. After an error, the change may still take effect.
    pub(crate) async fn change_security(&self, change: SecurityChange) -> Result<(), String> {
        self.change(Change::Security(change)).await
    }

    /// Has the leader change cluster-wide settings. After an error, the change may still take effect.
    pub(crate) async fn change_configs(&self, changes: Vec<ConfigChange>) -> Result<(), String> {
        self.change(Change::Configs(changes)).await
    }

    /// Has the leader change the link, which needs its feature level. After an error, the change may still take effect.
    pub(crate) async fn change_link(&self, change: LinkChange) -> Result<(), String> {
        self.change(Change::Link(change)).await
    }

    /// Has the leader update the link `id`, from feature level 3 on. After an error, the update may still take effect.
    pub(crate) async fn update_link(&self, id: LogIndex, update: LinkUpdate) -> Result<(), String> {
        self.change(Change::LinkUpdate(id, update)).await
    }

    async fn change(&self, change: Change) -> Result<(), String> {
        change_at(self.status().leader, &self.node.sequencer, &self.node.peers, change).await
    }

    /// Returns the connections that other nodes relay to this one. Call it once.
    pub(crate) fn relayed_connections(&self) -> mpsc::Receiver<Relayed> {
        let (sender, receiver) = mpsc::channel(relay::WAITING_MAX);
        let first = self.node.peers.relays.set(sender).is_ok();
        assert!(first, "relayed connections have one receiver");
        receiver
    }

    /// Opens a connection on which `to` serves Kafka requests as those of `caller`.
    pub(crate) async fn relay(&self, to: &Member, caller: &Caller) -> io::Result<(ReadHalf, WriteHalf)> {
        relay::open(self.node.peers.clone(), to, caller).await
    }
}
