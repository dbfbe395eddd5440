//! The commits of the last ten minutes, with their latency, for the status page.
//!
//! Only a leader can measure them. It closes a sample each second, and the other nodes copy the samples, so that they
//! outlive their leader. Samples travel with their age, so the nodes' wall clocks do not matter.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How far back the samples reach.
pub(crate) const KEPT_MS: u64 = 600_000;
/// Twice what one leader adds in that time. An old and a new leader can both sample for a moment.
const SAMPLES_MAX: usize = 1_200;

/// The entries that a leader has proposed and applied, with the times between those two steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub commits: u64,
    pub total_micros: u64,
    pub slowest_micros: u64,
}

/// What one leader has committed in about a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub node_id: u64,
    pub term: u64,
    /// Its end on that leader's monotonic clock. With the term, it identifies the sample.
    pub serial: u64,
    pub length_ms: u64,
    /// The time since its end.
    pub age_ms: u64,
    pub tally: Tally,
}

/// One node's samples. Times are milliseconds of its monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct CommitHistory {
    /// The write path takes only this lock.
    open: Mutex<Tally>,
    closed: Mutex<Closed>,
}

#[derive(Debug, Default)]
struct Closed {
    /// By term and serial, each with the time at which it had its `age_ms`.
    samples: BTreeMap<(u64, u64), (u64, Sample)>,
    /// When the open sample began, and the term that this node served then.
    began: Option<(u64, Option<u64>)>,
}

impl Closed {
    fn add(&mut self, now_ms: u64, samples: impl IntoIterator<Item = Sample>) {
        for sample in samples {
            self.samples.entry((sample.term, sample.serial)).or_insert((now_ms, sample));
        }
        self.samples.retain(|_, held| aged(now_ms, held).age_ms < KEPT_MS);
        while self.samples.len() > SAMPLES_MAX {
            self.samples.pop_first();
        }
    }
}

fn aged(now_ms: u64, (at_ms, sample): &(u64, Sample)) -> Sample {
    Sample { age_ms: sample.age_ms.saturating_add(now_ms.saturating_sub(*at_ms)), ..*sample }
}

impl CommitHistory {
    /// Counts an entry of this node that was applied.
    pub fn count(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let mut open = self.open.lock();
        open.commits += 1;
        open.total_micros = open.total_micros.saturating_add(micros);
        open.slowest_micros = open.slowest_micros.max(micros);
    }

    /// Ends the open sample. `serving` is the term that this node serves now. A node that did not lead adds nothing.
    pub fn close(&self, now_ms: u64, node_id: u64, serving: Option<u64>) {
        let tally = std::mem::take(&mut *self.open.lock());
        let mut closed = self.closed.lock();
        let (began_ms, served) = closed.began.replace((now_ms, serving)).unwrap_or((now_ms, None));
        let length_ms = now_ms.saturating_sub(began_ms);
        let term = serving.or(served).filter(|_| length_ms > 0);
        closed.add(now_ms, term.map(|term| Sample { node_id, term, serial: now_ms, length_ms, age_ms: 0, tally }));
    }

    /// Adds those samples of another node that this one lacks.
    pub fn merge(&self, now_ms: u64, samples: Vec<Sample>) {
        self.closed.lock().add(now_ms, samples);
    }

    /// Returns the samples that are younger than `age_ms`, in the order of their terms and times.
    pub fn recent(&self, now_ms: u64, age_ms: u64) -> Vec<Sample> {
        let closed = self.closed.lock();
        closed.samples.values().map(|held| aged(now_ms, held)).filter(|sample| sample.age_ms < age_ms).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(history: &CommitHistory, now_ms: u64) -> Vec<(u64, u64, u64)> {
        history.recent(now_ms, KEPT_MS).iter().map(|it| (it.node_id, it.age_ms, it.tally.commits)).collect()
    }

    #[test]
    fn a_leader_samples_until_the_second_in_which_its_term_ends() {
        let history = CommitHistory::default();
        history.close(0, 1, None);
        history.close(1_000, 1, None);
        for (now_ms, serving) in [(2_000, Some(4)), (3_000, None)] {
            history.count(Duration::from_millis(2));
            history.count(Duration::from_millis(5));
            history.close(now_ms, 1, serving);
        }
        history.close(4_000, 1, None);
        assert_eq!(summary(&history, 4_000), [(1, 2_000, 2), (1, 1_000, 2)]);
        let last = history.recent(4_000, 1_500);
        let tally = Tally { commits: 2, total_micros: 7_000, slowest_micros: 5_000 };
        assert_eq!(last, [Sample { node_id: 1, term: 4, serial: 3_000, length_ms: 1_000, age_ms: 1_000, tally }]);
    }

    #[test]
    fn a_copied_sample_counts_once_and_keeps_its_age_on_another_clock() {
        let [leader, follower, restarted] = <[CommitHistory; 3]>::default();
        leader.close(900_000, 1, Some(2));
        leader.count(Duration::ZERO);
        leader.close(901_000, 1, Some(2));
        follower.merge(50, leader.recent(903_000, KEPT_MS));
        follower.merge(1_050, leader.recent(904_000, KEPT_MS));
        restarted.merge(7, follower.recent(2_050, KEPT_MS));
        leader.merge(906_000, restarted.recent(1_007, KEPT_MS));
        for (history, now_ms) in [(&leader, 906_000), (&follower, 3_050), (&restarted, 1_007)] {
            assert_eq!(summary(history, now_ms), [(1, 5_000, 1)]);
        }
    }

    #[test]
    fn the_history_keeps_ten_minutes_and_a_bounded_number_of_samples() {
        let history = CommitHistory::default();
        for second in 0..=700 {
            history.close(1_000 * second, 1, Some(1));
        }
        assert_eq!(history.closed.lock().samples.len(), 600);
        let sample = history.recent(700_000, 1)[0];
        history.merge(700_000, (0..5_000).map(|serial| Sample { term: 2, serial, ..sample }).collect());
        assert_eq!(history.closed.lock().samples.len(), SAMPLES_MAX);
    }
}
