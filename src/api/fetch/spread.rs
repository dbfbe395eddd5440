//! Moves consumers to followers while the leader's network is full.
//!
//! Each round asks the followers for their load, and gives the heaviest connections a target. A connection's next fetch
//! then redirects all its partitions there (`redirect`), so that it keeps the view of one node. What keeps a connection
//! on the leader is checked only by that fetch, and the next round makes up for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::api::connection::reading::{Reading, State, Target};
use crate::api::connection::throttle::fetch_bytes_max;
use crate::api::{Api, Call};
use crate::config::settings::table::READS_SPREAD;
use crate::egress::ReadReport;
use crate::log::LogStatus;
use crate::state::command::FeatureLevel;

/// First version of Fetch with a preferred replica in its response.
const REDIRECTS: i16 = 11;
/// Moved readers show in their follower's report after this time.
pub(super) const ROUND_EVERY: Duration = Duration::from_secs(4);
const REPORTED_WITHIN: Duration = Duration::from_secs(2);
/// A connection that does not fetch within this time keeps its place.
const MOVED_WITHIN: Duration = Duration::from_secs(10);

/// Returns whether consumers without a rack may read from followers.
pub(super) fn is_on(api: &Api) -> bool {
    api.log.read(|machine| {
        machine.feature_level() >= FeatureLevel::SPREAD
            && api.settings.current(machine.configs(), READS_SPREAD).unwrap_or(true)
    })
}

/// Returns whether this client may read from a follower without a rack. Each node would count a quota alone.
pub(super) fn may_move(call: &Call<'_>, state: &State) -> bool {
    let (api, caller) = (call.api, &**call.caller);
    state.leaves_dead_follower
        && call.version >= REDIRECTS
        && api.names_leaders()
        && api.guard.fused_prefix.as_ref().is_none_or(|prefix| !caller.client_id.starts_with(prefix))
        && fetch_bytes_max(api, caller, 1.0) == usize::MAX
        && is_on(api)
}

/// Returns how many replicas precede a node in the list of a topic with a replication factor.
pub(super) fn rank(status: &LogStatus, node: u64) -> Option<usize> {
    status.ranked_voters(status.leader).iter().position(|member| member.node_id == node)
}

/// A follower that takes readers.
#[derive(Debug)]
struct Follower {
    node: u64,
    rank: usize,
    /// Its load, counted in readers like the leader's.
    readers: f64,
}

/// The loads of all nodes during one round.
#[derive(Debug)]
struct Loads {
    on_leader: f64,
    /// The part of the leader's bandwidth that Raft leaves to readers. A follower's readers have all of theirs.
    leaders_part: f64,
    followers: Vec<Follower>,
}

impl Loads {
    /// Moves one reader to the follower with the least load, if it would clearly get more there.
    fn place(&mut self, may_use: impl Fn(usize) -> bool) -> Option<u64> {
        let usable = self.followers.iter_mut().filter(|follower| may_use(follower.rank));
        let least = usable.min_by(|one, other| one.readers.total_cmp(&other.readers))?;
        ((least.readers + 1.0) * self.leaders_part + 0.5 <= self.on_leader).then(|| {
            least.readers += 1.0;
            self.on_leader -= 1.0;
            least.node
        })
    }
}

/// Runs one round on the leader of `epoch`. `heavy` has its heavy connections, the heaviest first.
pub(super) async fn round(api: &Api, epoch: i32, heavy: &[Arc<Reading>]) {
    let (egress, fresh) = (api.log.egress(), api.cluster.fresh_followers());
    let is_movable = |state: &State| {
        state.leaves_dead_follower
            && state.may_use(1)
            && !state.redirects.is_settling(Instant::now())
            && !api.reading.node.clients.stays(&state.redirects, Instant::now())
    };
    if fresh.is_empty() || !heavy.iter().any(|reading| is_movable(&reading.state())) {
        return;
    }
    let reports = api.log.probe(|node| fresh.contains(&node), REPORTED_WITHIN).await.1.reads;
    let (status, on_leader) = (api.cluster.status(), heavy.len() as f64);
    let rate_of_one = egress.report().bytes_per_second.max(1) as f64 / on_leader;
    let follower = |report: &ReadReport| {
        let by_rate = if report.is_full { f64::MAX } else { report.bytes_per_second as f64 / rate_of_one };
        let (node, readers) = (report.node_id, by_rate.min(report.readers as f64));
        Some(Follower { node, readers, rank: rank(&status, node).filter(|rank| *rank > 0 && report.takes_readers)? })
    };
    let followers = reports.iter().filter_map(follower).collect();
    let mut loads = Loads { on_leader, leaders_part: egress.readers_part(), followers };
    for reading in heavy {
        let mut state = reading.state();
        if is_movable(&state) {
            let (node, until) = (loads.place(|rank| state.may_use(rank)), Instant::now() + MOVED_WITHIN);
            state.target = node.map(|node| Target { node, epoch, until });
        }
    }
    if loads.on_leader < on_leader {
        let (chosen, kept) = ((on_leader - loads.on_leader) as u64, loads.on_leader as u64);
        tracing::info!(chosen, kept, "the leader's network is full: readers are chosen to move to followers");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_move_until_each_node_has_them_in_proportion_to_its_rate() {
        for (before, leaders_part, replicas, after) in [
            (vec![16, 0, 0], 1.0, 3, vec![6, 5, 5]),
            (vec![16, 0, 0, 0, 0], 0.99, 5, vec![4, 3, 3, 3, 3]),
            (vec![6, 5, 5], 0.99, 3, vec![6, 5, 5]),
            (vec![8, 8, 0], 1.0, 3, vec![4, 8, 4]),
            (vec![16, 0, 0], 1.0, 2, vec![8, 8, 0]),
            (vec![16, 0, 0], 0.1, 3, vec![1, 8, 7]),
            (vec![1, 0, 0], 0.9, 3, vec![1, 0, 0]),
            (vec![1, 0, 0], 0.1, 3, vec![0, 1, 0]),
        ] {
            let follower = |rank: usize| Follower { node: rank as u64, rank, readers: f64::from(before[rank]) };
            let followers = (1..before.len()).map(follower).collect();
            let mut loads = Loads { on_leader: f64::from(before[0]), leaders_part, followers };
            while loads.place(|rank| rank < replicas).is_some() {}
            let all = std::iter::once(loads.on_leader).chain(loads.followers.iter().map(|it| it.readers));
            assert_eq!(all.map(|readers| readers as i32).collect::<Vec<_>>(), after, "{before:?}");
        }
    }
}
