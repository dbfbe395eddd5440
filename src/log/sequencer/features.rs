//! The sequencer's part in raising the feature level ([`features`](crate::log::cluster::features)).
//!
//! A sole member, and a cluster without topics, starts its term only after the first check of its members. The raise
//! then precedes the term, and no client is served at the lower level. Any other cluster does not wait, because a
//! member that is down would delay every failover; there the leader proposes the raise during its term.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::write::write_now;
use super::{Sequencer, State};
use crate::log::raft::types::{Completer, Proposal};
use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel};
use crate::types::Term;

/// The progress of raising the feature level.
#[derive(Default)]
pub(super) struct Raise {
    /// The last term whose start waited for a check.
    delayed: Option<Term>,
    /// The last term in which a check ended.
    checked: Option<Term>,
    /// The last raise that this node proposed.
    proposed: Option<(Term, FeatureLevel)>,
}

impl Sequencer {
    /// Returns whether the start of `term` must wait for the first check, and asks for that check.
    pub(super) fn awaits_feature_check(&self, state: &mut State, machine: &Machine, term: Term) -> bool {
        if machine.feature_level() >= FeatureLevel::LATEST || state.raise.checked == Some(term) {
            return false;
        }
        let waits = machine.topics().is_empty() || self.replica.membership(machine).nodes().count() == 1;
        if waits && state.raise.delayed.replace(term) != Some(term) {
            self.feature_check.notify_one();
        }
        waits
    }

    /// Waits until the start of a term needs a check.
    pub(crate) async fn feature_check_wanted(&self) {
        self.feature_check.notified().await;
    }

    /// Returns the term that this node leads, once it has applied every entry of earlier terms.
    pub(crate) fn term_to_raise_in(&self) -> Option<Term> {
        let state = self.state.lock();
        state.term.or(state.leading.filter(|term| state.raise.delayed == Some(*term)))
    }

    /// Proposes `level`, which every member must support.
    ///
    /// If the term has not started yet, returns a receiver that completes when the proposal has ended.
    pub(crate) fn raise_feature_level(
        self: &Arc<Self>,
        term: Term,
        level: FeatureLevel,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state.lock();
        if state.leading != Some(term) || state.stopping || state.lost || state.transfer.is_ending_term() {
            return None;
        }
        state.raise.proposed = state.raise.proposed.max(Some((term, level)));
        if state.term.is_some() {
            self.event(&mut state, |leader, machine, now| leader.raise_feature_level(machine, now, level));
            return None;
        }
        let (sender, ended) = oneshot::channel();
        let completer = Completer::new(Box::new(move |_| {
            let _ = sender.send(());
        }));
        let entry = Entry { now_ms: self.clock.now().wall_ms, command: Command::RaiseFeatureLevel(level) };
        let running = self.running.get()?;
        // If Raft does not take it, the dropped completer ends the wait.
        write_now((&running.raft, &running.runtime), Some(term), Proposal::new(entry, None), completer);
        Some(ended)
    }

    /// Starts `term` if it waited for this check.
    pub(crate) fn end_feature_check(self: &Arc<Self>, term: Term) {
        let mut state = self.state.lock();
        if state.raise.checked.replace(term) != Some(term) {
            self.event(&mut state, |_, _, _| Vec::new());
        }
    }

    /// Returns the level that is applied here.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.replica.read().feature_level()
    }

    /// Returns the level that a new member must support, counting a raise in flight. None until the term has started.
    pub(crate) fn feature_level_for_joining(&self) -> Option<FeatureLevel> {
        let state = self.state.lock();
        let term = state.term?;
        let proposed = state.raise.proposed.filter(|(of, _)| *of == term).map(|(_, level)| level);
        Some(self.feature_level().max(proposed.unwrap_or_default()))
    }
}
