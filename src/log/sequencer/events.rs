//! Logs topic changes, expired group members and dropped jobs at a bounded rate, and notices changes of retention.
//!
//! Only the leader logs them, so each event has one line in the whole cluster and none during a replay.

use std::collections::BTreeMap;

use super::Sequencer;
use super::aborts::LogBudget;
use super::dropped::Dropped;
use crate::leader::groups::timers::ExpiredMember;
use crate::leader::{LeaderSettings, Ticket};
use crate::log::sequencer::in_flight::ProposalResult;
use crate::state::Machine;
use crate::state::command::{Command, Outcome};

/// A proposed command that matters here once it is applied.
#[derive(Debug)]
enum Pending {
    /// Names and partition counts.
    Create(Vec<(String, i64)>),
    /// Topic names, which are gone from the state after the deletion.
    Delete(Vec<String>),
    Retention,
    Drop(Vec<Dropped>),
}

/// The leader's log of events.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// Bounded by the proposals in flight.
    pending: BTreeMap<Ticket, Pending>,
    topics: LogBudget,
    members: LogBudget,
    drops: LogBudget,
    /// A retention setting changed since the last [`Sequencer::take_retention_change`].
    retention_changed: bool,
}

impl EventLog {
    /// Remembers what is needed to log a command later.
    pub fn proposed(&mut self, ticket: Ticket, command: &Command, machine: &Machine) {
        let is_retention = |name: &str| name.contains("retention.") || name.ends_with("cleanup.policy");
        let pending = match command {
            Command::CreateTopics(topics) => {
                Pending::Create(topics.iter().map(|topic| (topic.name.clone(), topic.partitions.into())).collect())
            }
            Command::DeleteTopics(ids) => {
                let name = |id: &_| machine.topics().get(*id).map(|topic| topic.name.clone()).unwrap_or_default();
                Pending::Delete(ids.iter().map(name).collect())
            }
            Command::AlterConfigs(changes) if changes.iter().any(|change| is_retention(&change.name)) => {
                Pending::Retention
            }
            Command::Queue(change) => match Dropped::by(change, machine) {
                dropped if dropped.is_empty() => return,
                dropped => Pending::Drop(dropped),
            },
            _ => return,
        };
        self.pending.insert(ticket, pending);
    }

    /// Logs what a proposal changed.
    pub fn ended(&mut self, now_ms: u64, ticket: Ticket, fate: &ProposalResult) {
        match (self.pending.remove(&ticket), fate) {
            (Some(Pending::Create(topics)), ProposalResult::Applied(_, Outcome::Topics(results))) => {
                for ((topic, partitions), result) in topics.iter().zip(results) {
                    if result.is_ok() && self.topics.admits(now_ms) {
                        // Tests that were written for Redpanda wait for the first two words.
                        tracing::info!(topic, partitions, "Create topics: created a topic");
                    }
                }
            }
            (Some(Pending::Delete(topics)), ProposalResult::Applied(_, Outcome::Topics(results))) => {
                for (topic, result) in topics.iter().zip(results) {
                    if result.is_ok() && self.topics.admits(now_ms) {
                        tracing::info!(topic, "deleted a topic");
                    }
                }
            }
            (Some(Pending::Retention), ProposalResult::Applied(..)) => self.retention_changed = true,
            (Some(Pending::Drop(dropped)), ProposalResult::Applied(..)) => {
                dropped.iter().filter(|_| self.drops.admits(now_ms)).for_each(Dropped::log);
            }
            _ => {}
        }
    }

    /// Forgets the proposals of a term that has ended.
    pub fn end_term(&mut self) {
        self.pending.clear();
    }

    /// Logs the expired members, and the number of lines that the rate limits suppressed.
    pub fn write(&mut self, now_ms: u64, expired: &[ExpiredMember]) {
        if let Some(suppressed) = self.topics.take_suppressed(now_ms) {
            tracing::info!(suppressed, "more topics were created or deleted");
        }
        if let Some(suppressed) = self.members.take_suppressed(now_ms) {
            tracing::info!(suppressed, "more group members expired");
        }
        if let Some(suppressed) = self.drops.take_suppressed(now_ms) {
            tracing::warn!(suppressed, "share groups dropped more ranges of records");
        }
        for ExpiredMember { group, member_id, cause } in expired {
            if self.members.admits(now_ms) {
                tracing::info!(?group, ?member_id, cause, "a group member expired");
            }
        }
    }
}

impl Sequencer {
    /// Gives the leader new settings.
    pub fn change_settings(&self, settings: LeaderSettings) {
        let mut state = self.state.lock();
        state.events.retention_changed |= settings.kept() != state.leader.kept();
        state.leader.change_settings(settings);
        state.followed = None;
    }

    /// Returns whether a retention setting changed since the last call.
    pub(in crate::log) fn take_retention_change(&self) -> bool {
        std::mem::take(&mut self.state.lock().events.retention_changed)
    }
}
