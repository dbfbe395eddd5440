//! The two tasks behind automatic handovers: every node judges itself, and a leader acts on the verdicts.
//!
//! The rules are in [`fitness`](crate::log::fitness). A handover is a planned [transfer](super::leader_transfer), so it
//! aborts no transaction.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::leader_transfer::Transfer;
use super::membership::{CHECK_EVERY, Membership};
use crate::config::leader_preference::LeaderPreference;
use crate::disk::runs_first;
use crate::log::clock;
use crate::log::fitness::decision::{Decision, Situation, Voter, decide};
use crate::log::fitness::judge::{Judge, Seen};
use crate::log::fitness::{Cause, HandoverSettings, count_handover};
use crate::log::peers::progress_at_leader;
use crate::log::raft::types::RaftMetrics;
use crate::os::{Instant, spawn_blocking, thread};
use crate::segments::Segments;
use crate::types::Term;

/// The delay before a handover that failed is tried again.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// A node whose disk stalls answers few heartbeats, so it gets few.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

impl Transfer {
    /// Returns the settings in effect: the cluster's, else this node's.
    pub(super) fn settings(&self) -> HandoverSettings {
        self.sequencer.read_configs(|cluster| self.sequencer.fitness.settings().under(cluster))
    }

    /// Describes the voters other than this leader.
    pub(super) fn other_voters(&self, metrics: &RaftMetrics, preference: &LeaderPreference) -> Vec<Voter> {
        let maintained = self.sequencer.maintenance();
        let progress = progress_at_leader(&self.sequencer, metrics);
        let (fitness, now_ms) = (&self.sequencer.fitness, clock::now().mono_ms);
        let voter = |id: u64| Voter {
            id,
            // Appends can arrive while heartbeats do not, and then nothing is known of its fitness.
            is_in_sync: progress.in_sync.contains(&id) && fitness.followers.is_up(id),
            is_in_maintenance: maintained == Some(id),
            rack_rank: preference.rank(rack_of(metrics, id)),
            report: fitness.reported(id),
            matched: progress.matched.get(&id).map(|index| index.0),
            past: fitness.history.lock().past(now_ms, id),
        };
        metrics.membership_config.voter_ids().filter(|id| *id != self.me).map(voter).collect()
    }
}

/// Returns the ids from the best successor on. It disregards the logs' lengths, which change with every entry.
fn succession(mut voters: Vec<Voter>) -> Vec<u64> {
    voters.sort_by_key(|voter| Reverse(Voter { matched: None, ..*voter }.merit()));
    voters.iter().map(|voter| voter.id).collect()
}

fn rack_of(metrics: &RaftMetrics, id: u64) -> Option<&str> {
    metrics.membership_config.membership().get_node(&id)?.rack.as_deref()
}

/// Sleeps on a thread of normal priority, and returns by how much that took too long. A real-time thread would wake on
/// time, however little CPU time the rest of the process gets.
async fn oversleep(interval: Duration) -> Duration {
    let due = Instant::now() + interval;
    let late_by = move || Instant::now().saturating_duration_since(due);
    if runs_first() {
        let sleep = move || {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            late_by()
        };
        if let Ok(late_by) = spawn_blocking(sleep).await {
            return late_by;
        }
    }
    tokio::time::sleep(due.saturating_duration_since(Instant::now())).await;
    late_by()
}

/// What a leader remembers between two checks.
struct Leadership {
    term: Term,
    began: Instant,
    /// When it was last fit.
    fit_at: Instant,
    /// The preference for which it has checked that a voter matches.
    checked: LeaderPreference,
}

impl Membership {
    /// Takes this node's samples, and publishes its verdict. Runs on Raft's runtime until that stops.
    pub(in crate::log) async fn judge_fitness(self: Arc<Self>, segments: Segments) {
        let sequencer = &self.transfer.sequencer;
        let mut judge = Judge::default();
        loop {
            let late_by = oversleep(judge.interval()).await;
            judge.add(Seen {
                late_by,
                is_call_overdue: segments.disk_calls().is_one_overdue(),
                is_writer_behind: segments.is_nearly_behind(),
                is_disk_full: sequencer.is_disk_full(),
            });
            sequencer.fitness.publish(&judge, segments.room_bytes());
            let is_led_by_other = sequencer.serving().is_none() && self.peers.heard_within(HEARD_WITHIN);
            sequencer.fitness.release_clients_if_stalled(is_led_by_other);
        }
    }

    /// While this node leads, ranks its successors, and hands over if one of them should lead.
    /// Runs until the runtime stops.
    pub(in crate::log) async fn hand_over_when_due(self: Arc<Self>) {
        let fitness = &self.transfer.sequencer.fitness;
        let mut last: Option<Leadership> = None;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(term) = self.transfer.sequencer.serving() else {
                fitness.set_overloaded(None);
                continue;
            };
            last.take_if(|leadership| leadership.term != term);
            let now = Instant::now();
            let leadership =
                last.get_or_insert_with(|| Leadership { term, began: now, fit_at: now, checked: Default::default() });
            let decision = self.decide_handover(leadership);
            fitness.set_overloaded(if let Decision::Overloaded(cause) = decision { Some(cause) } else { None });
            match decision {
                Decision::Stay | Decision::Overloaded(_) => {}
                Decision::Prefer(to) => drop(self.hand_over(to, None).await),
                Decision::HandOver { to, cause, repeats } => {
                    if self.hand_over(to, Some(cause)).await.is_some() {
                        fitness.note_handover(cause, repeats);
                    }
                }
            }
        }
    }

    fn decide_handover(&self, leadership: &mut Leadership) -> Decision {
        let own = self.transfer.sequencer.fitness.own();
        if own.unfit.is_none() {
            leadership.fit_at = Instant::now();
        }
        let HandoverSettings { is_enabled, preference } = self.transfer.settings();
        // A copy, because the state's lock must not be taken while Raft's metrics are borrowed.
        let metrics = self.metrics(RaftMetrics::clone);
        let mut others = self.transfer.other_voters(&metrics, &preference);
        others.iter_mut().for_each(|voter| voter.is_in_sync &= !self.peers.cross_check().is_suspect(voter.id));
        *self.transfer.sequencer.fitness.succession.lock() = succession(others.clone());
        if !is_enabled {
            return Decision::Stay;
        }
        if leadership.checked != preference {
            if preference.matches_none(metrics.membership_config.voter_ids().map(|id| rack_of(&metrics, id))) {
                let preference = preference.to_string();
                tracing::warn!(preference, "default_leaders_preference has no effect: no voter has one of its racks");
            }
            leadership.checked = preference.clone();
        }
        decide(&Situation {
            own,
            own_rack_rank: preference.rank(rack_of(&metrics, self.me())),
            unfit_ms: leadership.fit_at.elapsed().as_millis() as u64,
            led_ms: leadership.began.elapsed().as_millis() as u64,
            others,
            voter_sets: metrics.membership_config.membership().get_joint_config().clone(),
        })
    }

    /// Transfers leadership for this cause, or for the preference. Returns the new leader.
    async fn hand_over(&self, to: u64, cause: Option<Cause>) -> Option<u64> {
        let label = cause.map_or(crate::log::fitness::PREFERENCE, Cause::label);
        match self.transfer.run(Some(to)).await {
            Ok(leader) => {
                count_handover(label);
                match cause {
                    Some(_) => tracing::warn!(leader, cause = label, "this node is unfit, and has handed over"),
                    None => tracing::info!(leader, cause = label, "this node has handed over to a preferred rack"),
                }
                Some(leader)
            }
            Err(error) => {
                tracing::warn!(to, cause = label, %error, "this node could not hand over yet");
                tokio::time::sleep(AGAIN_AFTER).await;
                None
            }
        }
    }
}
