//! Ranks the voters that could lead next, and decides whether a leader hands over by itself. It is pure.
//!
//! [`Voter::merit`] is the only ranking. It picks the target of every transfer, and the order in which the followers
//! stand for election when their leader fails.
//!
//! An unfit leader hands over if that helps. A fit one hands over to a node whose rack is preferred. A leader does more
//! work than a follower, so under overload each successor would become unfit in turn. A leader therefore stays while
//! another node has lately handed over for the same load.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::history::Past;
use super::judge::STALLED_AFTER_MS;
use super::{Cause, HandedOver, Report};

/// How long a leader stays after its predecessor handed over for the same load. It doubles with each repeat.
const OVERLOAD_WAIT_MS: u64 = 10 * 60_000;
/// The wait stops doubling at about a day.
const DOUBLINGS_MAX: u32 = 7;
/// How long a leader is unfit for its load before it acts. If all nodes have the cause, they report it by then.
const LOAD_CONFIRMED_MS: u64 = 3_000;
/// How long a node must have been running, fit and in sync before its rack counts. Clients have then forgotten its last
/// failure, and DNS its old address.
const SETTLED_MS: u64 = 60_000;
/// That time doubles with each further failure as the leader, up to about 17 hours.
const FAILURES_COUNTED_MAX: u32 = 11;
/// How long a leader serves before it follows the preference, so that clients have found it.
const PREFERENCE_AFTER_MS: u64 = 5_000;
/// A full leader hands over only to nodes with this much more room. Equal disks fill at almost the same time.
const MORE_ROOM_BYTES: u64 = 32 << 20;

/// What the leader knows of a voter.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::log) struct Voter {
    pub id: u64,
    pub is_in_sync: bool,
    pub is_in_maintenance: bool,
    /// The rank of its rack. Lower ones are preferred.
    pub rack_rank: usize,
    /// None for a build that sends no report. Such a voter counts as fit while it is in sync.
    pub report: Option<Report>,
    /// The last entry that it has synced.
    pub matched: Option<u64>,
    pub past: Past,
}

/// What the leader knows of itself and its cluster.
#[derive(Clone, Debug, Default)]
pub(in crate::log) struct Situation {
    pub own: Report,
    pub own_rack_rank: usize,
    /// For how long it has been unfit while it led.
    pub unfit_ms: u64,
    pub led_ms: u64,
    /// The other voters.
    pub others: Vec<Voter>,
    /// The ids of all voters. There are two sets during joint consensus.
    pub voter_sets: Vec<BTreeSet<u64>>,
}

/// What the leader does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) enum Decision {
    Stay,
    /// It stays, because its predecessor had the same cause.
    Overloaded(Cause),
    /// It hands over because it is unfit, and then reports that with these repeats.
    HandOver {
        to: u64,
        cause: Cause,
        repeats: u32,
    },
    /// It hands over to a preferred rack.
    Prefer(u64),
}

impl HandedOver {
    fn wait_ms(&self) -> u64 {
        OVERLOAD_WAIT_MS << self.repeats.min(DOUBLINGS_MAX)
    }
}

impl Voter {
    fn is_fit(&self) -> bool {
        self.report.is_none_or(|report| report.unfit.is_none())
    }

    /// Returns for how long it has been running, fit and in sync.
    fn steady_ms(&self) -> u64 {
        self.report.map_or(u64::MAX, |report| report.fit_ms).min(self.past.in_sync_ms)
    }

    /// Returns whether it has been steady for long enough to be preferred. A node that failed or became unfit again
    /// after it got leadership back waits longer each time.
    fn is_settled(&self) -> bool {
        let has_waited = |last: HandedOver| last.repeats == 0 || last.ago_ms >= last.wait_ms() / 2;
        let wait_ms = SETTLED_MS << (self.past.failures.clamp(1, FAILURES_COUNTED_MAX) - 1);
        self.steady_ms() >= wait_ms && self.report.and_then(|report| report.handed_over).is_none_or(has_waited)
    }

    /// Returns whether it is clearly better off than a leader that has this cause.
    fn is_better_off(&self, cause: Cause, leader: &Report) -> bool {
        let has_margin = |report: Report| match cause {
            Cause::DiskStalled => report.slowest_call_ms <= leader.stalled_ms / 2,
            Cause::DiskFull => report.room_bytes >= leader.room_bytes.saturating_add(MORE_ROOM_BYTES),
            // Nodes that share a busy host are all late, and the leader most often.
            Cause::CpuStarved => report.late_timers <= leader.late_timers / 4,
            Cause::DiskSlow => true,
        };
        self.is_in_sync && self.is_fit() && self.report.is_none_or(has_margin)
    }

    /// Returns a key by which the best successor is the greatest.
    ///
    /// Clients still back off from a node that was down, or dial its old address, and most of all if it led. So among
    /// voters that are not settled, one that has not just led comes first, and then the one that came back first.
    pub fn merit(&self) -> impl Ord + use<> {
        let rack = self.is_settled().then_some(Reverse(self.rack_rank));
        let unsettled = rack.is_none().then(|| (self.past.led_ago_ms >= SETTLED_MS, self.steady_ms()));
        (self.is_in_sync && !self.is_in_maintenance, self.is_fit(), rack, unsettled, self.matched)
    }
}

/// Decides what the leader does now.
pub(in crate::log) fn decide(situation: &Situation) -> Decision {
    match situation.own.unfit {
        Some(cause) => decide_unfit(situation, cause),
        None => decide_fit(situation),
    }
}

fn decide_fit(situation: &Situation) -> Decision {
    let is_preferred = |voter: &&Voter| {
        let is_able = voter.is_in_sync && !voter.is_in_maintenance && voter.is_fit() && voter.is_settled();
        is_able && voter.rack_rank < situation.own_rack_rank
    };
    match situation.others.iter().filter(is_preferred).max_by_key(|voter| voter.merit()) {
        Some(voter) if situation.led_ms >= PREFERENCE_AFTER_MS => Decision::Prefer(voter.id),
        Some(_) | None => Decision::Stay,
    }
}

fn decide_unfit(situation: &Situation, cause: Cause) -> Decision {
    let Situation { own, others, .. } = situation;
    let of_others = || others.iter().filter_map(|voter| voter.report?.handed_over).filter(|last| last.cause == cause);
    match cause {
        // A stall that has ended needs no handover.
        Cause::DiskStalled if own.stalled_ms < STALLED_AFTER_MS => return Decision::Stay,
        // Followers write what the leader writes, so its load explains neither of these.
        Cause::DiskStalled | Cause::DiskFull => {}
        _ if situation.unfit_ms < LOAD_CONFIRMED_MS => return Decision::Stay,
        _ if of_others().any(|last| last.ago_ms < last.wait_ms()) => return Decision::Overloaded(cause),
        Cause::DiskSlow | Cause::CpuStarved => {}
    }
    let better: Vec<&Voter> = others.iter().filter(|voter| voter.is_better_off(cause, own)).collect();
    let has_majority = |set: &BTreeSet<u64>| better.iter().filter(|it| set.contains(&it.id)).count() > set.len() / 2;
    let successor = better.iter().filter(|voter| !voter.is_in_maintenance).max_by_key(|voter| voter.merit());
    let Some(successor) = successor.filter(|_| situation.voter_sets.iter().all(has_majority)) else {
        return Decision::Stay;
    };
    let earlier = of_others().chain(own.handed_over.filter(|last| last.cause == cause));
    let repeats = earlier.filter(|last| last.ago_ms < 2 * last.wait_ms()).map(|last| last.repeats.saturating_add(1));
    Decision::HandOver { to: successor.id, cause, repeats: repeats.max().unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    fn fit() -> Report {
        Report { room_bytes: 1 << 30, fit_ms: u64::MAX, ..Report::default() }
    }

    /// Returns node 1 as the leader of `nodes` voters. The one with the highest id has the most entries.
    fn led(nodes: u64, unfit: Option<Cause>) -> Situation {
        let voter = |id| Voter { id, is_in_sync: true, report: Some(fit()), matched: Some(id), ..Voter::default() };
        Situation {
            own: Report { unfit, stalled_ms: STALLED_AFTER_MS, ..Report::default() },
            own_rack_rank: 0,
            unfit_ms: LOAD_CONFIRMED_MS,
            led_ms: MINUTE_MS,
            others: (2..=nodes).map(voter).collect(),
            voter_sets: vec![(1..=nodes).collect()],
        }
    }

    fn report(situation: &mut Situation, id: usize) -> &mut Report {
        situation.others[id - 2].report.as_mut().unwrap()
    }

    fn handover(to: u64, cause: Cause) -> Decision {
        Decision::HandOver { to, cause, repeats: 0 }
    }

    #[test]
    fn an_unfit_leader_hands_over_only_if_the_fit_voters_are_a_majority_without_it() {
        assert_eq!(decide(&led(3, None)), Decision::Stay);
        for cause in Cause::ALL {
            let decided = [1, 2, 3].map(|nodes| decide(&led(nodes, Some(cause))));
            assert_eq!(decided, [Decision::Stay, Decision::Stay, handover(3, cause)]);
            let mut five = led(5, Some(cause));
            report(&mut five, 5).unfit = Some(Cause::DiskSlow);
            assert_eq!(decide(&five), handover(4, cause));
            five.others[0].is_in_sync = false;
            assert_eq!(decide(&five), Decision::Stay);
            let mut joint = led(3, Some(cause));
            joint.voter_sets.push(BTreeSet::from([1, 2]));
            assert_eq!(decide(&joint), Decision::Stay);
        }
    }

    #[test]
    fn the_successor_is_not_in_maintenance_and_may_be_an_earlier_build() {
        let mut situation = led(3, Some(Cause::DiskFull));
        situation.others[1].is_in_maintenance = true;
        situation.others[0].report = None;
        assert_eq!(decide(&situation), handover(2, Cause::DiskFull));
    }

    #[test]
    fn a_leader_stays_if_a_follower_is_hardly_better_off() {
        let mut full = led(3, Some(Cause::DiskFull));
        report(&mut full, 2).room_bytes = 1 << 20;
        assert_eq!(decide(&full), Decision::Stay);
        let mut stalled = led(3, Some(Cause::DiskStalled));
        report(&mut stalled, 2).slowest_call_ms = 2_800;
        assert_eq!(decide(&stalled), Decision::Stay);
        stalled.own.stalled_ms = 6_000;
        assert_eq!(decide(&stalled), handover(3, Cause::DiskStalled));
        stalled.own.stalled_ms = 0;
        assert_eq!(decide(&stalled), Decision::Stay, "the call has returned");
        let mut busy_host = led(3, Some(Cause::CpuStarved));
        busy_host.own.late_timers = 28;
        report(&mut busy_host, 2).late_timers = 10;
        assert_eq!(decide(&busy_host), Decision::Stay);
        let starved = Situation { unfit_ms: 500, ..led(3, Some(Cause::CpuStarved)) };
        assert_eq!(decide(&starved), Decision::Stay, "the followers may be about to report the same");
    }

    #[test]
    fn under_lasting_overload_the_time_between_handovers_doubles() {
        let mut last: Option<(u64, u32)> = None;
        let mut minutes = Vec::new();
        for minute in 0..200 {
            let mut situation = led(3, Some(Cause::CpuStarved));
            report(&mut situation, 2).handed_over = last.map(|(at, repeats)| HandedOver {
                cause: Cause::CpuStarved,
                ago_ms: (minute - at) * MINUTE_MS,
                repeats,
            });
            match decide(&situation) {
                Decision::HandOver { repeats, .. } => {
                    last = Some((minute, repeats));
                    minutes.push(minute);
                }
                other => assert_eq!(other, Decision::Overloaded(Cause::CpuStarved)),
            }
        }
        assert_eq!(minutes, [0, 10, 30, 70, 150]);
    }

    #[test]
    fn a_hung_disk_or_another_cause_does_not_count_as_overload() {
        let after = |earlier: Cause, cause: Cause| {
            let mut situation = led(3, Some(cause));
            report(&mut situation, 2).handed_over = Some(HandedOver { cause: earlier, ago_ms: MINUTE_MS, repeats: 0 });
            decide(&situation)
        };
        assert_eq!(after(Cause::DiskSlow, Cause::CpuStarved), handover(3, Cause::CpuStarved));
        for cause in [Cause::DiskStalled, Cause::DiskFull] {
            assert_eq!(after(cause, cause), Decision::HandOver { to: 3, cause, repeats: 1 });
        }
    }

    #[test]
    fn a_voter_that_has_just_restarted_or_led_ranks_last() {
        let voter = |id, fit_ms, led_ago_ms, rack_rank| Voter {
            report: Some(Report { fit_ms, ..fit() }),
            past: Past { led_ago_ms, ..Past::default() },
            ..Voter { id, is_in_sync: true, rack_rank, matched: Some(id), ..Voter::default() }
        };
        let best_first = [
            voter(1, MINUTE_MS, 1_000, 0),
            voter(2, u64::MAX, u64::MAX, 1),
            voter(3, 9_000, u64::MAX, 1),
            voter(4, 5_000, u64::MAX, 0),
            voter(5, 20_000, 30_000, 0),
            voter(6, 1_000, 2_000, 0),
        ];
        assert!(best_first.is_sorted_by(|better, worse| better.merit() > worse.merit()));
    }

    #[test]
    fn a_preferred_node_leads_once_it_has_been_fit_for_a_minute() {
        let mut preferred = led(3, None);
        preferred.own_rack_rank = 1;
        preferred.others[1].rack_rank = 1;
        assert_eq!(decide(&preferred), Decision::Prefer(2));
        let obstacles: [fn(&mut Situation); 9] = [
            |it| it.own_rack_rank = 0,
            |it| it.led_ms = 1_000,
            |it| it.others[0].is_in_maintenance = true,
            |it| it.others[0].is_in_sync = false,
            |it| report(it, 2).unfit = Some(Cause::DiskFull),
            |it| report(it, 2).fit_ms = MINUTE_MS - 1,
            |it| it.others[0].past.in_sync_ms = MINUTE_MS - 1,
            |it| it.others[0].past = Past { in_sync_ms: 4 * MINUTE_MS - 1, failures: 3, ..Past::default() },
            |it| report(it, 2).handed_over = Some(HandedOver { cause: Cause::DiskSlow, ago_ms: 599_000, repeats: 1 }),
        ];
        for (number, obstacle) in obstacles.iter().enumerate() {
            let mut situation = preferred.clone();
            obstacle(&mut situation);
            assert_eq!(decide(&situation), Decision::Stay, "obstacle {number}");
        }
        preferred.own.unfit = Some(Cause::DiskFull);
        assert_eq!(decide(&preferred), handover(2, Cause::DiskFull), "node 3 has more entries");
    }
}
