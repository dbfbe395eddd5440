//! Builds the link's report: its rates, what is stopped, and what blocks a promotion.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::cursor::Problem;
use super::fetcher::Progress;
use super::groups::Groups;
use super::queues;
use super::session::Session;
use super::source::{Place, shortened};
use super::topics::{COPY_AGAIN, Survey};
use crate::client::{Error, ErrorKind};
use crate::state::Machine;
use crate::state::link::{Report, Review, Round, SCHEMAS, SOURCE, Stopped};
use crate::types::TopicPartition;

/// The items of one kind in a report, which is an entry of the log.
const ITEMS_MAX: usize = 20;
/// The rates are those of this time.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// What one step has found.
#[derive(Default)]
pub(super) struct Findings {
    report: Report,
    pub round: Option<Round>,
}

/// Adds the first lines to a list, and says how many more there are.
fn add_some(list: &mut Vec<String>, mut lines: impl Iterator<Item = String>, others: &str) {
    list.extend(lines.by_ref().take(ITEMS_MAX));
    match lines.count() {
        0 => {}
        count => list.push(format!("{count} more {others}")),
    }
}

impl Findings {
    /// Keeps the first error. A source that is too old also counts as a stop.
    pub fn add_error(&mut self, error: Option<impl Into<Error>>) {
        let Some(error): Option<Error> = error.map(Into::into) else { return };
        let message = shortened(&error.to_string());
        if error.kind() == ErrorKind::TooOld && !self.has_stops() {
            self.stop(SOURCE, None, 1, &message);
        }
        self.report.error.get_or_insert(message);
    }

    pub fn block(&mut self, why: String) {
        self.report.blockers.push(why);
    }

    pub fn block_all(&mut self, lines: impl Iterator<Item = String>, others: &str) {
        add_some(&mut self.report.blockers, lines, others);
    }

    /// Returns whether nothing so far keeps the link from being promoted.
    pub fn is_clear(&self) -> bool {
        self.round.is_some() && self.report.blockers.is_empty() && !self.has_problems()
    }

    /// Adds a review's blockers, and the rest too unless the state can store it.
    pub fn add_review(&mut self, review: &Review, is_stored: bool) {
        self.block_all(review.blockers.iter().cloned(), "findings block it");
        if !is_stored {
            self.report.notes.extend(review.notes());
        }
    }

    pub fn has_stops(&self) -> bool {
        self.report.stopped_partitions > 0
    }

    pub fn has_problems(&self) -> bool {
        self.has_stops() || self.report.error.is_some()
    }

    fn stop(&mut self, topic: &str, partition: Option<i32>, count: usize, reason: &str) {
        self.report.stopped_partitions += count.max(1) as u64;
        if self.report.stopped.len() < ITEMS_MAX {
            self.report.stopped.push(Stopped { topic: topic.to_owned(), partition, reason: reason.to_owned() });
        }
    }

    /// Adds the problems of single partitions.
    pub fn add_partitions(
        &mut self,
        progress: &BTreeMap<TopicPartition, Progress>,
        survey: Option<&Survey>,
        machine: &Machine,
    ) {
        for (of, mirrored) in machine.link().iter().flat_map(|link| link.partitions.iter()) {
            let Some(topic) = machine.topics().get(of.topic).map(|topic| &topic.name) else { continue };
            if survey.is_some_and(|it| it.deleted.contains(topic) || it.stopped.contains_key(topic.as_str())) {
                continue;
            }
            match (&mirrored.stopped, progress.get(of).and_then(|it| it.problem.as_ref())) {
                (Some(why), _) | (None, Some(Problem::Stop(why))) => self.stop(topic, Some(of.partition), 1, why),
                (None, Some(Problem::Diverged(why))) => {
                    self.stop(topic, Some(of.partition), 1, &format!("{why}; {COPY_AGAIN}"));
                }
                (None, Some(Problem::Error(why))) => {
                    self.add_error(Some(format!("partition {} of {topic}: {why}", of.partition)));
                }
                (None, Some(Problem::Doubt) | None) => {}
            }
        }
    }

    /// Adds the partitions for which a round waits.
    pub fn add_behind<'a>(
        &mut self,
        behind: impl Iterator<Item = (&'a Place, Option<&'a Progress>)>,
        cut: &BTreeMap<Place, i64>,
    ) {
        let line = |(place, progress): (&Place, Option<&Progress>)| {
            let (name, cut) = (format!("partition {} of {}", place.1, place.0), cut[place]);
            match progress.map(|it| &it.cursor).filter(|cursor| cursor.is_confirmed() && cursor.end < cut) {
                Some(cursor) if cursor.is_held => {
                    format!("{name} waits for a transaction that is open on the source at offset {}", cursor.position)
                }
                Some(cursor) => format!("{name} has not got the offsets {} to {} yet", cursor.position, cut - 1),
                None => format!("{name} has not been compared with the source yet"),
            }
        };
        let behind = behind.filter(|(_, progress)| progress.is_none_or(|it| it.problem.is_none()));
        add_some(&mut self.report.blockers, behind.map(line), "partitions are behind");
    }

    /// Adds what concerns whole topics.
    pub fn add_survey(&mut self, survey: &Survey, machine: &Machine) {
        for (topic, (count, why)) in &survey.stopped {
            self.stop(topic, None, *count, why);
        }
        let deleted =
            survey.deleted.iter().map(|name| format!("the source no longer has the topic {name}; its mirror stays"));
        add_some(&mut self.report.notes, deleted, "topics are gone");
        let is_wanted = |name: &str| name != SCHEMAS && machine.is_linked_topic(name);
        if survey.error.is_none() && !survey.layout.topics.keys().any(|name| is_wanted(name)) {
            let why = "no topic of the source matches the pattern, or the link's user may not describe it";
            self.report.notes.push(why.to_owned());
        }
    }

    /// Adds the groups that block a promotion, the share groups, and those that the source has deleted.
    pub fn add_groups(&mut self, groups: &Groups, survey: &Survey, machine: &Machine) {
        let is_outside =
            |(topic, _): &&Place| survey.layout.topics.contains_key(topic) && !machine.is_linked_topic(topic);
        let blockers = groups.iter().filter_map(|(name, group)| {
            let why = match group.offsets.keys().find(is_outside) {
                Some((topic, _)) => {
                    format!("has offsets in {topic}, which the link does not copy; 'katomic link update' adds it")
                }
                None if group.is_share => queues::blocker(machine, group)?,
                None if group.is_unstable => "has offsets in an open transaction".to_owned(),
                None if group.has_members && !group.offsets.is_empty() => "has members on the source".to_owned(),
                None => return None,
            };
            Some(format!("the {} {:?} {why}", group.kind(), shortened(name)))
        });
        add_some(&mut self.report.blockers, blockers, "groups block it");
        let shared = groups
            .iter()
            .filter(|(_, group)| group.is_share)
            .map(|(name, _)| format!("the share group {:?} moves with only its start offsets", shortened(name)));
        add_some(&mut self.report.notes, shared, "share groups move");
        let is_here =
            |name: &str| machine.group_offsets().group(name).is_some() || machine.share_groups().get(name).is_some();
        let gone = groups.iter().filter(|(name, it)| it.is_gone() && is_here(name));
        let gone = gone.map(|(name, _)| {
            format!("the source no longer has the group {:?}; its offsets stay for now", shortened(name))
        });
        add_some(&mut self.report.notes, gone, "groups are gone");
    }

    /// Returns the report. `rates` has its figures.
    pub fn into_report(self, rates: Report) -> Report {
        let Report { lag_records, records_per_second, bytes_per_second, seconds_left, .. } = rates;
        Report { lag_records, records_per_second, bytes_per_second, seconds_left, round: self.round, ..self.report }
    }
}

/// The latest readings of the copied records, the copied bytes and the lag.
#[derive(Default)]
pub(super) struct Rates(VecDeque<(Instant, [u64; 3])>);

impl Rates {
    /// Takes a reading, and returns a report with only the figures.
    pub fn measure(&mut self, session: &Session, lag_records: u64) -> Report {
        let (records, bytes) = (session.copied.0.load(Ordering::Relaxed), session.copied.1.load(Ordering::Relaxed));
        while self.0.get(1).is_some_and(|(at, _)| at.elapsed() > RATE_WINDOW) {
            self.0.pop_front();
        }
        self.0.push_back((Instant::now(), [records, bytes, lag_records]));
        let (at, before) = self.0[0];
        let seconds = at.elapsed().as_secs_f64().max(0.1);
        let gained = before[2].saturating_sub(lag_records) as f64 / seconds;
        Report {
            lag_records,
            records_per_second: ((records - before[0]) as f64 / seconds) as u64,
            bytes_per_second: ((bytes - before[1]) as f64 / seconds) as u64,
            seconds_left: (gained > 0.0 || lag_records == 0)
                .then(|| (lag_records as f64 / gained.max(1e-9)).ceil() as u64),
            ..Report::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_is_too_old_stops_the_link_but_those_words_do_not() {
        let words = "a broker's own message, which is too old";
        let mut findings = Findings::default();
        findings.add_error(Some(words));
        assert!(findings.has_problems() && !findings.has_stops());
        findings.add_error(Some(Error::new(ErrorKind::TooOld, "version 3".to_owned()).within("the keys")));
        assert_eq!(findings.report.stopped[0].reason, "the keys: version 3");
        assert_eq!(findings.report.error.as_deref(), Some(words));
    }
}
