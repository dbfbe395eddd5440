//! Raises the cluster's feature level once every member, learners included, can read the new kinds of entries.
//!
//! - Nothing is remembered about a member's build. Each check opens a new connection to every member and reads its
//!   capabilities, so a member that is down or was rolled back holds the level back.
//! - A raise and a join exclude each other through [`Membership::one`]. The raise checks that the members are still
//!   those that responded. The join also takes a proposed raise into account.
//! - A member can still be rolled back between its response and the entry's arrival. The handshake then refuses it,
//!   like any other build below the cluster's level, until it is upgraded again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::membership::{CHECK_EVERY, Membership, MembershipError};
use crate::log::entry::Node;
use crate::log::peers::handshake::Capabilities;
use crate::log::peers::link::Link;
use crate::log::peers::message::Class;
use crate::os::Instant;
use crate::state::command::FeatureLevel;
use crate::types::Term;

/// How often the leader logs which members hold the level back, while they stay the same.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// The minimum time between two such lines.
const REPORT_CHANGE_AFTER: Duration = Duration::from_secs(5);
/// How long a join waits for a newly elected leader to start its term.
const TERM_STARTS_WITHIN: Duration = Duration::from_secs(2);
/// How often a raise is tried before a term starts without it.
const TRIES_BEFORE_TERM: u32 = 25;

/// The highest level that the members allow.
#[derive(Debug, PartialEq, Eq)]
struct Limit {
    level: FeatureLevel,
    /// The members that allow less than the latest level, with the reason.
    held_by: BTreeMap<u64, String>,
}

impl Limit {
    fn of(answers: impl IntoIterator<Item = (u64, std::io::Result<Capabilities>)>) -> Self {
        let mut limit = Self { level: FeatureLevel::LATEST, held_by: BTreeMap::new() };
        for (id, answer) in answers {
            let (level, reason) = match answer {
                Ok(Capabilities { supported, allowed, .. }) if allowed < supported => {
                    (allowed, format!("allows level {allowed} (katomic.feature.level.max)"))
                }
                Ok(Capabilities { supported, .. }) => (supported, format!("its build supports level {supported}")),
                Err(error) => (FeatureLevel::INITIAL, format!("unreachable: {error}")),
            };
            if level < FeatureLevel::LATEST {
                limit.level = limit.level.min(level);
                limit.held_by.insert(id, reason);
            }
        }
        limit
    }
}

/// Limits how often the members that hold the level back are logged.
#[derive(Default)]
struct HeldBackLog(Option<(Instant, Vec<u64>)>);

impl HeldBackLog {
    fn report(&mut self, level: FeatureLevel, limit: &Limit) {
        let members: Vec<u64> = limit.held_by.keys().copied().collect();
        let is_due = self.0.as_ref().is_none_or(|(at, reported)| {
            at.elapsed() >= if *reported == members { REPORT_EVERY } else { REPORT_CHANGE_AFTER }
        });
        if is_due && !members.is_empty() {
            let supported = FeatureLevel::LATEST;
            tracing::info!(%level, %supported, members = ?limit.held_by, "members hold the feature level back");
            self.0 = Some((Instant::now(), members));
        }
    }
}

impl Membership {
    /// Tracks the feature level, and raises it while this node is the leader. Returns at the latest level.
    pub(in crate::log) async fn raise_feature_level(self: Arc<Self>) {
        let sequencer = &self.transfer.sequencer;
        let mut held_back = HeldBackLog::default();
        loop {
            if let Some(term) = sequencer.term_to_raise_in() {
                let limit = self.check_and_raise(term).await;
                sequencer.end_feature_check(term);
                held_back.report(sequencer.feature_level(), &limit);
            }
            let level = sequencer.feature_level();
            self.peers.features().note_applied(level);
            if level >= FeatureLevel::LATEST {
                return;
            }
            // The timeout is the usual case: it is the pause between two checks.
            let _ = tokio::time::timeout(CHECK_EVERY, sequencer.feature_check_wanted()).await;
        }
    }

    /// A try fails if the periodic check has the lock, or Raft's metrics lag. A term that waits for the raise must not
    /// start because of that: its first clients would be refused what the members support.
    async fn check_and_raise(&self, term: Term) -> Limit {
        let (sequencer, mut tries) = (&self.transfer.sequencer, 1..TRIES_BEFORE_TERM);
        loop {
            let members = self.peers.named();
            let limit = self.ask_members(&members).await;
            self.raise_to(term, limit.level, &members).await;
            let term_waits = sequencer.leads(term) && sequencer.feature_level_for_joining().is_none();
            if !term_waits || sequencer.feature_level() >= limit.level || tries.next().is_none() {
                return limit;
            }
            tokio::time::sleep(CHECK_EVERY / 10).await;
        }
    }

    async fn ask_members(&self, members: &BTreeMap<u64, Node>) -> Limit {
        let mine = self.peers.features().capabilities();
        let own = (self.me(), Ok(mine));
        if mine.allowed <= mine.current {
            return Limit::of([own]);
        }
        let others = members.iter().filter(|(id, _)| **id != self.me()).map(|(id, node)| async move {
            let link = Link::to(self.peers.clone(), *id, node, Class::Control).await;
            (*id, link.map(|link| link.agreement().peer))
        });
        Limit::of(futures_util::future::join_all(others).await.into_iter().chain([own]))
    }

    /// Proposes `level` if `asked` are still the members. Otherwise the next check tries again.
    async fn raise_to(&self, term: Term, level: FeatureLevel, asked: &BTreeMap<u64, Node>) {
        let sequencer = &self.transfer.sequencer;
        if level <= sequencer.feature_level() {
            return;
        }
        let Ok(one) = self.one.try_lock() else { return };
        if !asked.contains_key(&self.me()) || self.peers.named() != *asked {
            return;
        }
        let before_term = sequencer.raise_feature_level(term, level);
        drop(one);
        let Some(mut ended) = before_term else { return };
        while sequencer.leads(term) && tokio::time::timeout(CHECK_EVERY, &mut ended).await.is_err() {}
    }

    /// Waits for this leader's term to start, and returns the level that a new member must support. Until then, entries
    /// of the previous leader, such as a raise, may be in the log and not applied.
    pub(super) async fn level_of_started_term(&self) -> Result<FeatureLevel, MembershipError> {
        let began = Instant::now();
        loop {
            match self.transfer.sequencer.feature_level_for_joining() {
                Some(level) => return Ok(level),
                None if began.elapsed() >= TERM_STARTS_WITHIN => return Err(MembershipError::NoLeader),
                None => tokio::time::sleep(CHECK_EVERY / 10).await,
            }
        }
    }

    /// Checks that the node at `address` can read this cluster's log. The caller holds [`Membership::one`].
    pub(super) async fn check_joining(&self, address: &str, joining: Capabilities) -> Result<(), MembershipError> {
        let level = self.level_of_started_term().await?;
        if joining.supported < level {
            let supported = joining.supported;
            let why =
                format!("the cluster is at feature level {level}, and its build supports {supported}: upgrade it");
            return Err(MembershipError::NotAddable { address: address.to_owned(), why });
        }
        Ok(())
    }
}
