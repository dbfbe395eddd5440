//! Connects the leader with the [standby](crate::log::standby): passes its changes on, and tells it who holds them.

use std::sync::Arc;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::{Sequencer, State};
use crate::leader::{Cover, Exposure};
use crate::log::standby::Subscription;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::{Now, Term};

/// The sequencer's part of the standby.
#[derive(Default)]
pub(super) struct Streaming {
    /// The last term whose stream has begun.
    term: Option<Term>,
    /// A change of the voters is under way, so no transaction may be in memory.
    voters_change: bool,
    /// The last exposure that was logged.
    logged: Option<Exposure>,
}

/// Whether this node's transactions would survive its crash, and what it has done for those of earlier leaders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StandbyStatus {
    /// None unless this node leads.
    pub exposure: Option<Exposure>,
    /// On the leader, the voters that hold its standby.
    pub holders: Vec<u64>,
    /// The size of this node's standby.
    pub bytes: usize,
    /// Open transactions that this process has recovered from an earlier leader's standby.
    pub recovered: u64,
    /// Ids whose transaction it could not recover: too few voters had that standby, or the disks were full.
    pub lost: u64,
}

impl StandbyStatus {
    /// Returns whether this node leads, and its crash would abort no transaction.
    pub fn is_protected(&self) -> bool {
        matches!(self.exposure, Some(Exposure::Standby | Exposure::Logged))
    }
}

impl Sequencer {
    /// Passes the leader's changes to the standby. It is part of every event.
    pub(super) fn stream_changes(self: &Arc<Self>, state: &mut State, machine: &Machine, now: Now) {
        while let (Some(term), Some(changes)) = (state.term, state.leader.staging_handler().standby_changes()) {
            if state.streaming.term.replace(term) != Some(term) {
                self.standbys.begin(term);
            }
            if changes.is_empty() {
                return;
            }
            let Some(held) = self.standbys.send(term, changes.drain(..), &mut state.deferred.streams) else { return };
            let actions = state.leader.staging_handler().standby_held(machine, now, held);
            self.execute(state, machine, now, actions);
        }
    }

    /// Notes that a follower holds the messages up to `number`, and sends the responses that waited for that.
    pub(in crate::log) fn standby_acknowledged(self: &Arc<Self>, of: &Arc<Subscription>, number: u64) {
        let Some(held) = self.standbys.acknowledged(of, number) else { return };
        let mut state = self.state.lock();
        if state.term == Some(of.term) {
            self.event(&mut state, |leader, machine, now| leader.staging_handler().standby_held(machine, now, held));
        }
    }

    /// Tells the leader which voters hold its standby, and frees an outdated one. Returns the term whose standby this
    /// node must stream, if any.
    pub(in crate::log) fn review_standby(self: &Arc<Self>) -> Option<Term> {
        let state = &mut *self.state.lock();
        let recovered = self.replica.read().transactions().recovered_term();
        recovered.into_iter().for_each(|term| self.standbys.free_before(term));
        let term = state.term.filter(|_| !state.stopping)?;
        state.report_recovery(recovered);
        let cover = self.cover(state, self.feature_level(), term);
        self.event(state, |leader, machine, now| leader.staging_handler().follow_cover(machine, now, cover));
        self.log_exposure(state, term);
        state.streaming.term.filter(|streamed| *streamed == term)
    }

    pub(super) fn cover(&self, state: &State, level: FeatureLevel, term: Term) -> Cover {
        if level < FeatureLevel::STANDBY || state.streaming.voters_change || self.standbys.is_leaving() {
            return Cover::Impossible;
        }
        self.standbys.holders(term).1
    }

    fn log_exposure(&self, state: &mut State, term: Term) {
        let (exposure, logged) = (state.leader.staging_handler().exposure(), &mut state.streaming.logged);
        let was_complete = logged.replace(exposure) == Some(Exposure::Standby);
        if was_complete != (exposure == Exposure::Standby) {
            let holders = self.standbys.holders(term).0;
            if was_complete {
                tracing::info!(?holders, "the standby is incomplete, so transactions are logged");
            } else {
                tracing::info!(?holders, "the standby is complete, so busy producers' transactions stay in memory");
            }
        }
    }

    /// Makes the leader log every transaction, because the voters are about to change. A majority of the new voters
    /// need not include one that has a write.
    pub(in crate::log) fn begin_voters_change(self: &Arc<Self>) {
        self.state.lock().streaming.voters_change = true;
        self.review_standby();
    }

    /// Returns whether [`Sequencer::begin_voters_change`] is in effect.
    pub(in crate::log) fn is_changing_voters(&self) -> bool {
        self.state.lock().streaming.voters_change
    }

    /// Lets the leader use memory again. The standby must know the voters that the log has now.
    pub(in crate::log) fn end_voters_change(&self) {
        self.state.lock().streaming.voters_change = false;
        self.standbys.stirred.notify_one();
    }

    /// Makes this node hold no standby from now on, and keep no transaction in memory if it leads, because it stops.
    pub(in crate::log) fn leave_standby(self: &Arc<Self>) {
        self.standbys.leave();
        self.review_standby();
    }

    /// Stops counting a voter that has left the standby. Returns whether this node leads, and must still log
    /// transactions that it could lose without that voter.
    pub(in crate::log) fn release_holder(self: &Arc<Self>, node: u64) -> bool {
        self.standbys.drop_holder(node);
        self.review_standby();
        self.standby_status().exposure == Some(Exposure::Draining)
    }

    pub(in crate::log) fn standby_status(&self) -> StandbyStatus {
        let state = &mut *self.state.lock();
        let stats = state.leader.staging_stats();
        StandbyStatus {
            exposure: state.term.map(|_| state.leader.staging_handler().exposure()),
            holders: state.term.map(|term| self.standbys.holders(term).0).unwrap_or_default(),
            bytes: self.standbys.bytes(),
            recovered: stats.recovered,
            lost: state.recovery.lost + stats.unrecovered,
        }
    }

    pub(super) fn publish_standby_metrics(&self) {
        let status = self.standby_status();
        gauge!("katomic_txn_protected").set(u8::from(status.is_protected()));
        gauge!("katomic_txn_standby_ready").set(u8::from(status.exposure == Some(Exposure::Standby)));
        gauge!("katomic_txn_standby_bytes").set(status.bytes as f64);
        counter!("katomic_txn_recovered_total").absolute(status.recovered);
        counter!("katomic_txn_lost_total").absolute(status.lost);
    }
}

/// Registers the help texts of the metrics that this file records.
pub(super) fn describe_metrics() {
    describe_gauge!("katomic_txn_protected", "1 on the leader while its crash would abort no transaction");
    describe_gauge!(
        "katomic_txn_standby_ready",
        "1 on the leader while enough voters hold its standby, so that busy producers' transactions stay in memory"
    );
    describe_gauge!("katomic_txn_standby_bytes", Unit::Bytes, "Size of this node's standby of open transactions");
    describe_counter!(
        "katomic_txn_recovered_total",
        "Open transactions that this node, as a new leader, took over from the standby"
    );
    describe_counter!(
        "katomic_txn_lost_total",
        "Producers whose transaction this node, as a new leader, could not recover: too few voters had it, or the disks were full"
    );
}
