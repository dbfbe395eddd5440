//! What a leader knows of each follower from the last heartbeat that it sent there.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::Report;
use crate::os::Instant;

/// An outcome counts for this long. A follower gets a heartbeat several times a second.
const VALID_FOR: Duration = Duration::from_secs(2);

/// How a heartbeat has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Reported(Report),
    /// The follower has answered, and its build sends no report.
    Answered,
    /// The connection has closed or was refused, as after the end of the follower's process.
    Disconnected,
}

/// The last outcome for each follower, with its time.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<BTreeMap<u64, (Outcome, Instant)>>);

impl Followers {
    pub fn note(&self, node: u64, outcome: Outcome) {
        let mut outcomes = self.0.lock();
        outcomes.retain(|_, (_, at)| at.elapsed() < VALID_FOR);
        outcomes.insert(node, (outcome, Instant::now()));
    }

    fn last(&self, node: u64) -> Option<Outcome> {
        self.0.lock().get(&node).filter(|(_, at)| at.elapsed() < VALID_FOR).map(|(outcome, _)| *outcome)
    }

    /// Returns a follower's report, unless it has been silent or its build sends none.
    pub fn report(&self, node: u64) -> Option<Report> {
        if let Outcome::Reported(report) = self.last(node)? { Some(report) } else { None }
    }

    /// Returns whether a follower answers heartbeats, and is not about to stop.
    pub fn is_up(&self, node: u64) -> bool {
        self.last(node).is_some() && !self.has_left(node)
    }

    /// Returns whether a follower has stopped or is about to. A silent one may only be slow.
    pub fn has_left(&self, node: u64) -> bool {
        matches!(self.last(node), Some(Outcome::Disconnected | Outcome::Reported(Report { is_stopping: true, .. })))
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }
}
