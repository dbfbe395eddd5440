//! Copies the groups' offsets and the log starts, in rounds.
//!
//! 1. Note the source's log starts.
//! 2. Fetch the groups' offsets.
//! 3. Fetch the metadata, and then every partition's high watermark. That is the *cut*.
//! 4. When every mirror has reached the cut, store the offsets of step 2, and then the starts of step 1.
//!
//! What a commit depends on was acknowledged before it, so it lies below the cut. An offset therefore never arrives
//! before such records, in any topic. Step 3 is repeated while a round waits, to find new topics and leaders.
//! So is step 1, to bound the size of the mirrors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::cursor::Problem;
use super::fetcher::{self, Assignment, Progress};
use super::groups::Groups;
use super::progress::{Findings, Rates};
use super::session::Session;
use super::source::{Place, Source};
use super::topics::{COPY_AGAIN, STOPS_PER_ENTRY, Survey, Topics};
use super::{checks, offsets, queues, review};
use crate::client::{EARLIEST, Error, LATEST};
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::config::log_throttle::LogThrottle;
use crate::config::security::client::LinkSource;
use crate::state::Machine;
use crate::state::link::{self, LinkAction, LinkUpdate, Report, Review};
use crate::types::{LogIndex, TopicPartition};

const EVERY: Duration = Duration::from_secs(1);
/// How long a broker may be silent.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting round looks at the mirrors.
const POLL: Duration = Duration::from_millis(100);
/// How long the source must have been unchanged for a promotion.
const QUIET: Duration = Duration::from_secs(5);
const REVIEW_EVERY: Duration = Duration::from_secs(10);
/// The least time between two entries that say when a partition was caught up.
const CAUGHT_UP_EVERY_MS: i64 = 3_000;
/// The bytes that the fetches of all brokers ask for together, and the bounds for one.
const FETCH_BYTES: (usize, usize, usize) = (24 << 20, 256 << 10, 4 << 20);

/// A round that has its cut.
struct Round {
    began: Instant,
    facts: link::Round,
    starts: BTreeMap<Place, i64>,
    groups: Groups,
    partitions: BTreeMap<TopicPartition, Place>,
    cut: BTreeMap<Place, i64>,
}

/// The last review.
#[derive(Default)]
struct Reviewed {
    review: Review,
    ended: Option<Instant>,
    /// The last entry that was applied when it began, if it is complete.
    began_after: Option<LogIndex>,
    /// Whether nothing else blocked a promotion at the last step, and the bytes that were copied by then.
    last_step: (bool, u64),
}

struct Rounds<'a> {
    session: &'a Arc<Session>,
    settings: &'a LinkSource,
    source: Source,
    topics: Topics,
    survey: Option<Survey>,
    /// By the broker's address.
    fetchers: BTreeMap<String, Arc<Mutex<Assignment>>>,
    /// The newest log starts and high watermarks that are known.
    starts: BTreeMap<Place, i64>,
    ends: BTreeMap<Place, i64>,
    waiting: Option<Round>,
    /// The last round that has ended, and since when all rounds have found the same.
    ended: Option<(Round, Instant)>,
    reviewed: Reviewed,
    rates: Rates,
}

/// Runs rounds until the session is over.
pub(super) fn run(session: &Arc<Session>, settings: &LinkSource) {
    static THROTTLE: LogThrottle = LogThrottle::new();
    tracing::info!(source = settings.bootstrap.join(","), "the link copies on this node");
    let mut rounds = Rounds {
        session,
        settings,
        source: Source::of_node(settings, TIMEOUT),
        topics: Topics::default(),
        survey: None,
        fetchers: BTreeMap::new(),
        starts: BTreeMap::new(),
        ends: BTreeMap::new(),
        waiting: None,
        ended: None,
        reviewed: Reviewed::default(),
        rates: Rates::default(),
    };
    while !session.is_over() {
        let began = Instant::now();
        let report = rounds.step(began);
        let (error, stopped) = (report.error.clone(), report.stopped.first().cloned());
        let error = session.propose(LinkAction::Report(Box::new(report))).err().or(error);
        if (error.is_some() || stopped.is_some())
            && !session.is_over()
            && let Some(left_out) = THROTTLE.allow()
        {
            let (topic, reason) = stopped.map(|it| (it.topic, it.reason)).unzip();
            tracing::warn!(error, stopped = topic, reason, left_out, "the link cannot copy everything");
        }
        session.sleep(EVERY.saturating_sub(began.elapsed()));
    }
}

impl Rounds<'_> {
    /// Begins a round unless one is waiting, and ends it if the mirrors reach its cut within a second.
    fn step(&mut self, began: Instant) -> Report {
        let mut findings = Findings::default();
        let starts = self.ask_source(began, &mut findings).inspect_err(|it| findings.add_error(Some(it.clone()))).ok();
        let finished = self.await_cut(began + EVERY - POLL, &mut findings);
        findings.add_error(finished.err());
        let (progress, machine) = (self.progress().0, self.session.api.log.state());
        if let Some(survey) = &self.survey {
            let round = self.waiting.as_ref().or(self.ended.as_ref().map(|(round, _)| round));
            round.inspect(|round| findings.add_groups(&round.groups, survey, &machine));
            if let Some(starts) = starts.as_ref().filter(|_| findings.round.is_none()) {
                let mut trims = offsets::new_starts(&machine, &survey.partitions, starts);
                trims.retain(|trim| progress.get(&trim.of).is_some_and(Progress::is_confirmed));
                let waiting = self.waiting.as_ref().map(|round| &round.groups);
                findings.add_error(offsets::trim_between_rounds(self.session, trims, waiting).err());
            }
        }
        if findings.has_problems() {
            self.ended = None;
        }
        let started = checks::start_due((self.session, self.settings), &progress, &mut findings);
        findings.add_error(started.err());
        let reviewed = starts.map_or(Ok(()), |_| self.review(&mut findings));
        findings.add_error(reviewed.err());
        self.survey.as_ref().inspect(|survey| findings.add_survey(survey, &machine));
        self.reviewed.last_step = (findings.is_clear(), self.session.copied.1.load(Ordering::Relaxed));
        let stored = self.store_review(&machine, &mut findings);
        findings.add_error(stored.err());
        let lag = self.lag(&machine);
        findings.into_report(self.rates.measure(self.session, lag))
    }

    /// Steps 1 to 3. Returns the log starts, unless the source cannot be reached.
    fn ask_source(&mut self, began: Instant, findings: &mut Findings) -> Result<BTreeMap<Place, i64>, Error> {
        let facts = link::Round { began_ms: self.session.now_ms(), began_after: self.session.applied() };
        let last = match &mut self.survey {
            Some(survey) => survey,
            none => none.insert(self.topics.survey(self.session, &mut self.source)?),
        };
        let (mut starts, mut cut) = (BTreeMap::new(), BTreeMap::new());
        // A start that is missing is stored by a later round. Its topic may have been deleted since the last survey.
        let _ = self.source.list_offsets(&last.layout, last.partitions.values(), (EARLIEST, &mut starts));
        self.starts.extend(starts.clone());
        let (machine, link) = self.session.read()?;
        let known = machine.stored_groups().filter(|name| link.scope.has_group(name));
        let groups = self.waiting.is_none().then(|| self.source.groups(&last.layout, &link.scope, known));
        let groups = groups.map(|groups| queues::locate(&mut self.source, &machine, groups?)).transpose();
        // Records are copied even if the groups cannot be read.
        let survey = self.topics.survey(self.session, &mut self.source)?;
        let assigned = self.assign(&survey).map_err(Error::from);
        let listed = self.source.list_offsets(&survey.layout, survey.partitions.values(), (LATEST, &mut cut));
        self.ends.extend(cut.clone());
        let survey = self.survey.insert(survey);
        match survey.error.clone().map_or(Ok(()), Err).and(assigned).and(listed).and(groups) {
            Ok(Some(groups)) if survey.stopped.is_empty() => {
                let (starts, partitions) = (starts.clone(), survey.partitions.clone());
                self.waiting = Some(Round { began, facts, starts, groups, partitions, cut });
            }
            other => findings.add_error(other.err()),
        }
        Ok(starts)
    }

    /// Reads the settings and reviews the source, if that is due. No report allows a promotion without a review that
    /// began after the last change.
    fn review(&mut self, findings: &mut Findings) -> Result<(), Error> {
        let Reviewed { ended, began_after, last_step: (was_clear, bytes), .. } = self.reviewed;
        let is_outdated = began_after < Some(self.session.read()?.1.changed_at);
        let is_due = match findings.is_clear() {
            true => is_outdated || !was_clear,
            false => is_outdated && bytes == self.session.copied.1.load(Ordering::Relaxed),
        };
        if !is_due && ended.is_some_and(|at| at.elapsed() < REVIEW_EVERY) {
            return Ok(());
        }
        let applied = self.session.applied();
        self.topics.knows_settings = false;
        let survey = self.survey.insert(self.topics.survey(self.session, &mut self.source)?);
        findings.add_error(survey.error.clone());
        // Another cluster at the source's address has an empty layout. Its ACLs must not be copied.
        if !survey.layout.brokers.is_empty() {
            let linked = self.ended.as_ref().filter(|_| findings.round.is_some()).map(|(round, _)| &round.groups);
            let (review, is_complete) = review::run(self.session, &mut self.source, survey, linked);
            let (ended, began_after) = (Some(Instant::now()), is_complete.then_some(applied));
            self.reviewed = Reviewed { review, ended, began_after, last_step: (was_clear, bytes) };
        }
        Ok(())
    }

    /// Adds the review to the report, and stores it if it has changed.
    fn store_review(&self, machine: &Machine, findings: &mut Findings) -> Result<(), String> {
        if self.reviewed.ended.is_none() {
            return Ok(());
        }
        let mut review = self.reviewed.review.clone();
        self.session.checks.add_schemas(machine, &mut review);
        review::bound(&mut review);
        findings.add_review(&review, self.session.has_updates());
        match review == *machine.moves.link.review {
            true => Ok(()),
            false => self.session.update(LinkUpdate::Review(Box::new(review))),
        }
    }

    /// Gives each partition that is not stopped to the fetcher of its leader.
    fn assign(&mut self, survey: &Survey) -> Result<(), String> {
        let (link, mut by_leader) = (self.session.read()?.1, BTreeMap::<&str, BTreeMap<_, _>>::new());
        for (of, place) in &survey.partitions {
            if let Ok(leader) = survey.layout.leader(place)
                && link.partitions.get(of).is_some_and(|mirrored| mirrored.stopped.is_none())
            {
                by_leader.entry(leader).or_default().insert(*of, place.clone());
            }
        }
        self.fetchers.retain(|address, it| by_leader.contains_key(address.as_str()) && !it.lock().has_ended);
        let fetch_bytes_max = (FETCH_BYTES.0 / by_leader.len().max(1)).clamp(FETCH_BYTES.1, FETCH_BYTES.2) as i32;
        for (address, partitions) in by_leader {
            if !self.fetchers.contains_key(address) {
                self.fetchers.insert(address.to_owned(), fetcher::start(self.session, self.settings, address)?);
            }
            let mut assignment = self.fetchers[address].lock();
            (assignment.partitions, assignment.fetch_bytes_max) = (Arc::new(partitions), fetch_bytes_max);
        }
        Ok(())
    }

    /// Returns what the fetchers know of the partitions that are theirs, and the first error of one.
    fn progress(&self) -> (BTreeMap<TopicPartition, Progress>, Option<Error>) {
        let (mut all, mut error) = (BTreeMap::new(), None);
        for assignment in self.fetchers.values().map(|it| it.lock()) {
            let own = assignment.progress.iter().filter(|(of, _)| assignment.partitions.contains_key(of));
            all.extend(own.map(|(of, progress)| (*of, progress.clone())));
            error = error.or_else(|| assignment.error.clone());
        }
        (all, error)
    }

    /// Step 4. Also stores what the fetchers have found.
    fn await_cut(&mut self, deadline: Instant, findings: &mut Findings) -> Result<(), String> {
        let (machine, progress, behind) = loop {
            let ((progress, error), machine) = (self.progress(), self.session.read()?.0);
            let is_behind = |(of, place): &(&TopicPartition, &Place), round: &Round| {
                let is_confirmed = progress.get(of).is_some_and(Progress::is_confirmed);
                !is_confirmed || machine.topics().partition(**of).is_none_or(|it| it.next_offset.0 < round.cut[*place])
            };
            let behind =
                self.waiting.iter().flat_map(|round| round.partitions.iter().filter(|it| is_behind(it, round)));
            let behind: Vec<TopicPartition> = behind.map(|(of, _)| *of).collect();
            if behind.is_empty() || Instant::now() >= deadline || self.session.is_over() {
                findings.add_error(error);
                break (machine, progress, behind);
            }
            self.session.sleep(POLL);
        };
        findings.add_partitions(&progress, self.survey.as_ref(), &machine);
        self.store_findings(&progress, &machine)?;
        let (Some(round), Some(survey)) = (self.waiting.take(), &self.survey) else { return Ok(()) };
        if !behind.is_empty() {
            findings.add_behind(behind.iter().map(|of| (&round.partitions[of], progress.get(of))), &round.cut);
            // A partition that was deleted on either side, stopped or truncated would keep it waiting for ever.
            let is_reachable = |place: &Place| self.ends.get(place) >= round.cut.get(place);
            let is_current =
                survey.error.is_some() || behind.iter().all(|of| survey.partitions.get(of).is_some_and(is_reachable));
            self.waiting = is_current.then_some(round);
        } else if !findings.has_stops() && survey.stopped.is_empty() {
            queues::store(self.session, &machine, &round.groups, &round.partitions)?;
            offsets::store(self.session, &machine, &round.groups, &round.partitions)?;
            offsets::delete(self.session, &machine, (&round.groups, &round.partitions), findings)?;
            offsets::trim(self.session, &offsets::new_starts(&machine, &round.partitions, &round.starts))?;
            self.end_round(round, &machine, findings);
        }
        Ok(())
    }

    /// Stores which partitions have diverged, and when the compacted ones were last caught up.
    fn store_findings(&self, progress: &BTreeMap<TopicPartition, Progress>, machine: &Machine) -> Result<(), String> {
        let (mut stops, mut times) = (Vec::new(), Vec::new());
        for (of, Progress { cursor, problem, .. }) in progress {
            let Some(mirrored) = machine.link().and_then(|link| link.partitions.get(of)) else { continue };
            if let (Some(Problem::Diverged(why)), None) = (problem, &mirrored.stopped) {
                stops.push((*of, format!("{why}; {COPY_AGAIN}")));
            }
            let since_ms = cursor.caught_up_ms - mirrored.caught_up_ms;
            if cursor.tombstone_ms.is_some_and(|ms| since_ms > (ms / 20).max(CAUGHT_UP_EVERY_MS)) {
                times.push((*of, cursor.caught_up_ms));
            }
        }
        let stops = stops.chunks(STOPS_PER_ENTRY).map(|part| LinkAction::Stop(part.to_vec()));
        let times = times.chunks(TRIMS_PER_ENTRY_MAX).map(|part| LinkAction::CaughtUp(part.to_vec()));
        stops.chain(times).try_for_each(|action| self.session.propose(action))
    }

    /// Notes whether the source has been unchanged for long enough.
    fn end_round(&mut self, round: Round, machine: &Machine, findings: &mut Findings) {
        let is_beyond = |(of, place): &(&TopicPartition, &Place)| {
            machine.topics().partition(**of).is_some_and(|it| it.next_offset.0 != round.cut[*place])
        };
        let last = self.ended.take();
        let is_other =
            |place: &&Place| last.as_ref().is_some_and(|(last, _)| last.cut.get(*place) != round.cut.get(*place));
        let written =
            round.partitions.iter().find(is_beyond).map(|it| it.1).or_else(|| round.cut.keys().find(is_other));
        let is_same =
            |(last, _): &(Round, Instant)| written.is_none() && last.cut == round.cut && last.groups == round.groups;
        let since = last.as_ref().filter(|it| is_same(it)).map_or_else(Instant::now, |(_, since)| *since);
        let quiet = round.began.saturating_duration_since(since);
        match written {
            Some((topic, partition)) => {
                findings.block(format!("partition {partition} of {topic} is still being written"))
            }
            None if quiet < QUIET => findings.block(format!(
                "the source's records and offsets must be unchanged for {} s, and have been for {} s",
                QUIET.as_secs(),
                quiet.as_secs()
            )),
            None => {}
        }
        findings.round = Some(round.facts);
        self.ended = Some((round, since));
    }

    /// Returns how many offsets the source has beyond the mirrors. Forgets the partitions that are gone.
    fn lag(&mut self, machine: &Machine) -> u64 {
        let end_of = |(topic, partition): &Place| {
            Some(machine.topics().named(topic)?.partitions.get(usize::try_from(*partition).ok()?)?.next_offset.0)
        };
        let is_deleted = |place: &Place| self.survey.iter().any(|it| it.deleted.contains(&*place.0));
        self.ends.retain(|place, _| end_of(place).is_some() && !is_deleted(place));
        self.starts.retain(|place, _| self.ends.contains_key(place));
        let lag = |(place, end): (&Place, &i64)| {
            let copied = end_of(place).max(self.starts.get(place).copied()).unwrap_or(0);
            u64::try_from(end - copied).unwrap_or(0)
        };
        match self.survey {
            Some(_) => self.ends.iter().map(lag).fold(0, u64::saturating_add),
            None => machine.link().map_or(0, |link| link.report.lag_records),
        }
    }
}
