//! Tells a leader's sequencer how many more records the other voters have space for.
//!
//! An entry that no majority can store would never commit, and neither would the deletion behind it that frees space.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::log::fitness::{Cause, Report};
use crate::log::peers::Peers;
use crate::log::peers::cross_check::Local;
use crate::os::Instant;

const ROUND_EVERY: Duration = Duration::from_millis(100);
/// The reports may not show the entries of this many rounds yet.
const UNREPORTED_ROUNDS: usize = 10;
/// The minimum time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// What the leader knows of a voter that answers its heartbeats.
#[derive(Clone, Copy, Debug)]
struct Voter {
    is_in_sync: bool,
    /// None for the leader itself, which checks its own disk, and for a build that sends no reports.
    report: Option<Report>,
}

impl Voter {
    fn room_bytes(&self) -> u64 {
        match self.report {
            None => u64::MAX,
            // Its room is less than it needs in order to catch up.
            Some(Report { unfit: Some(Cause::DiskFull), .. }) if !self.is_in_sync => 0,
            Some(report) => report.room_bytes,
        }
    }
}

/// Returns the room that a majority of `count` voters has, of which `heard` answer. A voter that is behind counts only
/// if there is no majority without it, because the entries that it lacks will take an unknown part of its room.
fn room_of_majority(count: usize, heard: &[Voter]) -> u64 {
    let room_of = |counts: fn(&&Voter) -> bool| {
        let mut rooms: Vec<u64> = heard.iter().filter(counts).map(Voter::room_bytes).collect();
        rooms.sort_unstable();
        rooms.into_iter().nth_back(count / 2)
    };
    // Without a majority, space is not what the leader lacks.
    room_of(|voter| voter.is_in_sync).or_else(|| room_of(|_| true)).unwrap_or(u64::MAX)
}

/// Returns the least room of a majority, over both sets of voters during a change of members.
fn room_of_cluster(peers: &Peers, local: &Local) -> u64 {
    let metrics = local.raft.metrics();
    let metrics = metrics.borrow_watched();
    let progress = peers.progress(&metrics);
    let voter = |node: &u64| {
        let report = peers.fitness().reported(*node).filter(|_| *node != metrics.id);
        let answers = *node == metrics.id || progress.hears(*node);
        answers.then(|| Voter { is_in_sync: progress.in_sync.contains(node), report })
    };
    let room =
        |voters: &BTreeSet<u64>| room_of_majority(voters.len(), &Vec::from_iter(voters.iter().filter_map(voter)));
    metrics.membership_config.membership().get_joint_config().iter().map(room).min().unwrap_or(u64::MAX)
}

/// Runs until the runtime ends.
pub(in crate::log) async fn run(peers: Arc<Peers>) {
    let mut settled = VecDeque::new();
    let mut warned_at: Option<Instant> = None;
    loop {
        tokio::time::sleep(ROUND_EVERY).await;
        // This task can start before the node has.
        let Some(local) = peers.cross_check().passed().await else { continue };
        settled.push_back(local.sequencer.settled_bytes());
        let reported = if settled.len() > UNREPORTED_ROUNDS { settled.pop_front() } else { settled.front().copied() };
        let room = if local.sequencer.serving().is_some() { room_of_cluster(&peers, local) } else { u64::MAX };
        local.sequencer.follow_space(room, reported.unwrap_or(0));
        if room == 0 && warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            warned_at = Some(Instant::now());
            let remedy = "add space on the followers, delete topics or shorten retention";
            tracing::warn!(remedy, "no majority of the voters has disk space: records are refused");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leader, or a follower of a release that sends no reports.
    const SILENT: Voter = Voter { is_in_sync: true, report: None };

    fn with_room(room_bytes: u64) -> Voter {
        let unfit = (room_bytes == 0).then_some(Cause::DiskFull);
        Voter { is_in_sync: true, report: Some(Report { unfit, room_bytes, ..Report::default() }) }
    }

    fn behind(voter: Voter) -> Voter {
        Voter { is_in_sync: false, ..voter }
    }

    #[test]
    fn a_full_minority_limits_nothing_and_a_full_majority_does() {
        let [full, some, much] = [0, 10, 99].map(with_room);
        assert_eq!(room_of_majority(1, &[SILENT]), u64::MAX);
        assert_eq!(room_of_majority(3, &[SILENT, full, much]), 99);
        assert_eq!(room_of_majority(3, &[SILENT, full, full]), 0);
        assert_eq!(room_of_majority(4, &[SILENT, full, some, much]), 10);
        assert_eq!(room_of_majority(5, &[SILENT, full, full, some, much]), 10);
        assert_eq!(room_of_majority(5, &[SILENT, full, full, full, much]), 0);
    }

    #[test]
    fn a_follower_of_an_older_release_counts_as_having_room_and_a_dead_one_does_not() {
        assert_eq!(room_of_majority(3, &[SILENT, with_room(0), SILENT]), u64::MAX);
        assert_eq!(room_of_majority(3, &[SILENT, with_room(0)]), 0);
        assert_eq!(room_of_majority(3, &[SILENT]), u64::MAX, "the lost quorum refuses the write");
    }

    #[test]
    fn the_room_of_a_follower_that_is_behind_counts_only_if_a_majority_needs_it() {
        let [full, much] = [0, 99].map(with_room);
        assert_eq!(room_of_majority(3, &[SILENT, full, behind(much)]), 0);
        assert_eq!(room_of_majority(3, &[SILENT, behind(full), behind(much)]), 99);
        let waits = Report { unfit: Some(Cause::DiskFull), room_bytes: 99, ..Report::default() };
        assert_eq!(room_of_majority(3, &[SILENT, Voter { is_in_sync: false, report: Some(waits) }]), 0);
    }
}
