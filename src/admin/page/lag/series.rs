//! One group's samples and rates. Times are milliseconds of a monotonic clock.
//!
//! The rates start again after anything that is not consumption. A reset forwards is an ordinary offset commit, so it
//! is recognised by being alone: a doubtful move counts only if there was another in the minute before it.

use std::collections::{BTreeMap, VecDeque};

use super::reading::{Progress, Reading, places, total, whole_lag};
use crate::admin::group_lag::{Lags, topics_of};

pub(super) const INTERVAL_MS: u64 = 10_000;
pub(super) const SAMPLES_MAX: usize = 360;
const KEPT_MS: u64 = INTERVAL_MS * SAMPLES_MAX as u64;
/// Samples that are further apart have a missing one between them.
const GAP_MS: u64 = INTERVAL_MS * 18 / 10;
/// How many intervals the rates average.
const STEPS_MAX: usize = 6;
const REPEATS_WITHIN_MS: u64 = INTERVAL_MS * STEPS_MAX as u64 + INTERVAL_MS / 2;
/// How many topics that a group has left its samples may include. Beyond that, the oldest samples go.
pub(super) const FORMER_TOPICS_MAX: usize = 16;

/// Offsets per second.
#[derive(Clone, Copy)]
pub(super) struct Rates {
    pub produced: f64,
    pub consumed: f64,
    pub window_ms: u64,
}

#[derive(Default)]
pub(super) struct Series {
    /// Times and lags, oldest first.
    samples: VecDeque<(u64, u64)>,
    /// The topics in the samples, each with the time of its last one. Rights go by name, also after a deletion.
    topics: BTreeMap<String, u64>,
    reading: Option<Reading>,
    /// The latest intervals with their lengths, oldest first.
    steps: VecDeque<(u64, Progress)>,
    was_attended: bool,
    doubted_ms: Option<u64>,
}

impl Series {
    pub fn add(&mut self, now_ms: u64, lags: &mut Lags<'_>, id: &str) {
        let machine = lags.machine;
        let places = places(machine, id);
        let elapsed_ms = self.samples.back().map_or(0, |(at_ms, _)| now_ms - at_ms);
        // Right after a gap this node may still be behind, and would take its own catching up for traffic.
        let reading = (elapsed_ms <= GAP_MS).then(|| Reading::new(machine, id, &places));
        let progress = self.reading.take().zip(reading.as_ref()).and_then(|(old, new)| old.progress(new, &places));
        match progress.filter(|progress| self.admit(now_ms, progress)) {
            Some(progress) => push(&mut self.steps, (elapsed_ms, progress), STEPS_MAX),
            None => self.steps.clear(),
        }
        self.reading = reading;
        push(&mut self.samples, (now_ms, whole_lag(lags, id)), SAMPLES_MAX);
        for of_topic in places.chunk_by(|one, next| one.of.topic == next.of.topic) {
            self.topics.insert(of_topic[0].topic.to_owned(), now_ms);
        }
        self.topics.extend(topics_of(machine, id).iter().map(|topic| (topic.name.clone(), now_ms)));
        self.forget(now_ms);
    }

    /// Notes an interval, and returns whether it counts for the rates.
    fn admit(&mut self, now_ms: u64, progress: &Progress) -> bool {
        if std::mem::replace(&mut self.was_attended, progress.is_attended) && !progress.is_attended {
            self.doubted_ms = None;
            return false;
        }
        !progress.is_doubtful
            || self.doubted_ms.replace(now_ms).is_some_and(|at_ms| now_ms - at_ms <= REPEATS_WITHIN_MS)
    }

    fn forget(&mut self, now_ms: u64) {
        let mut former: Vec<u64> = self.topics.values().copied().filter(|at_ms| *at_ms < now_ms).collect();
        former.sort_unstable();
        let until_ms = former.into_iter().nth_back(FORMER_TOPICS_MAX).max(now_ms.checked_sub(KEPT_MS));
        self.samples.drain(..self.samples.partition_point(|(at_ms, _)| Some(*at_ms) <= until_ms));
        self.topics.retain(|_, at_ms| Some(*at_ms) > until_ms);
    }

    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Returns the age and lag of each sample of the last hour, with `None` where samples are missing.
    pub fn line(&self, now_ms: u64) -> Vec<(u64, Option<u64>)> {
        let mut line: Vec<(u64, Option<u64>)> = Vec::new();
        let aged = self.samples.iter().map(|(at_ms, lag)| (now_ms.saturating_sub(*at_ms), *lag));
        for (age_ms, lag) in aged.filter(|(age_ms, _)| *age_ms < KEPT_MS) {
            let before_gap = line.last().map(|(older_ms, _)| *older_ms).filter(|older_ms| older_ms - age_ms > GAP_MS);
            line.extend(before_gap.map(|older_ms| (older_ms - INTERVAL_MS, None)));
            line.push((age_ms, Some(lag)));
        }
        line
    }

    /// Returns the rates, unless they are unknown or out of date.
    pub fn rates(&self, now_ms: u64) -> Option<Rates> {
        let is_recent = now_ms.saturating_sub(self.samples.back()?.0) <= GAP_MS;
        let window_ms = total(self.steps.iter().map(|(elapsed_ms, _)| *elapsed_ms));
        let rate = |count: fn(&Progress) -> u64| {
            total(self.steps.iter().map(|(_, progress)| count(progress))) as f64 * 1000.0 / window_ms as f64
        };
        let rates = || Rates { produced: rate(|it| it.produced), consumed: rate(|it| it.consumed), window_ms };
        (is_recent && window_ms > 0).then(rates)
    }
}

fn push<T>(items: &mut VecDeque<T>, item: T, count_max: usize) {
    if items.len() == count_max {
        items.pop_front();
    }
    items.push_back(item);
}
