//! Runs the checks that read a partition, on threads of their own: of keys that are in doubt, of the schemas, and of
//! the first records where no topic id shows that a topic was created again.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::fetcher::{Progress, TIMEOUT};
use super::keys;
use super::progress::Findings;
use super::reader::{Cluster, Local, audit_schemas};
use super::session::Session;
use super::source::{Layout, Place, Source};
use super::topics::COPY_AGAIN;
use crate::client::Error;
use crate::config::security::client::LinkSource;
use crate::registry::STACK_BYTES;
use crate::state::Machine;
use crate::state::link::{LinkAction, LinkUpdate, Review, SCHEMAS};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, TopicPartition};

const THREADS_MAX: usize = 2;
/// A check is repeated after this many times as long as it took, unless something waits for it.
const REST_FACTOR: u32 = 10;
/// A partition that had all records this recently is not behind.
const CAUGHT_UP_WITHIN_MS: i64 = 5_000;
/// Each attempt at a promotion compares the beginnings again, unless that takes longer. It could never succeed then.
const REPEATED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Beginning,
    Keys,
    Schemas,
}

type Check = (Subject, TopicPartition);

/// A check that has ended.
struct Checked {
    began: Instant,
    began_after: LogIndex,
    took: Duration,
    /// The end of the mirror up to which it has read.
    result: Result<i64, Error>,
}

#[derive(Default)]
struct Shared {
    /// The last one is next.
    due: Vec<(Check, Place)>,
    running: BTreeSet<Check>,
    threads: usize,
    ended: BTreeMap<Check, Checked>,
    /// The number of versions, and what the registry cannot serve.
    schemas: (usize, Vec<String>),
}

/// The checks of one session.
#[derive(Default)]
pub(super) struct Checks(Mutex<Shared>);

impl Checks {
    /// Returns whether a comparison that began after `since` has found a partition's keys equal up to `end`.
    pub fn has_passed(&self, of: TopicPartition, end: i64, since: Instant) -> bool {
        self.0.lock().ended.get(&(Subject::Keys, of)).is_some_and(|it| it.began >= since && it.result == Ok(end))
    }

    /// Adds what the last check of the schemas has found.
    pub fn add_schemas(&self, machine: &Machine, review: &mut Review) {
        let shared = self.0.lock();
        let checked = schemas_of(machine).and_then(|of| shared.ended.get(&(Subject::Schemas, of)));
        match &shared.schemas {
            _ if checked.is_none_or(|it| it.result.is_err()) => {}
            (count, lost) if lost.is_empty() => review.equal.push(format!("the registry's {count} schema versions")),
            (_, lost) => review.blockers.extend_from_slice(lost),
        }
    }
}

fn schemas_of(machine: &Machine) -> Option<TopicPartition> {
    let mirror = machine.topics().named(SCHEMAS).filter(|topic| machine.is_mirror(topic.id))?;
    Some(TopicPartition { topic: mirror.id, partition: 0 })
}

impl Shared {
    /// Returns the partitions without a topic id whose beginnings a promotion has yet to compare.
    fn unproven(&self, machine: &Machine) -> Vec<Check> {
        let Some(link) = machine.link() else { return Vec::new() };
        let took = self.ended.iter().filter(|(check, _)| check.0 == Subject::Beginning).map(|(_, it)| it.took);
        let is_repeated = took.sum::<Duration>() < REPEATED_WITHIN;
        let is_unproven = |check: &Check| {
            let stored = machine.topics().partition(check.1).filter(|it| it.log_start_offset.0 < it.next_offset.0);
            let last = self.ended.get(check).filter(|it| !is_repeated || it.began_after >= link.changed_at);
            stored.is_some_and(|stored| last.is_none_or(|it| it.result != Ok(stored.next_offset.0)))
        };
        let without_id = link.partitions.keys().filter(|of| link.mirrors.get(&of.topic) == Some(&None));
        without_id.map(|of| (Subject::Beginning, *of)).filter(is_unproven).collect()
    }
}

/// Starts the checks that are due, and makes a promotion wait for all that have not passed.
pub(super) fn start_due(
    (session, settings): (&Arc<Session>, &LinkSource),
    progress: &BTreeMap<TopicPartition, Progress>,
    findings: &mut Findings,
) -> Result<(), String> {
    let (has_doubts, is_clear, now_ms) = (session.has_updates(), findings.is_clear(), session.now_ms());
    let (mut shared, machine) = (session.checks.0.lock(), session.read()?.0);
    let held = progress.iter().filter(|(_, it)| it.doubted_since().is_some()).map(|(of, _)| *of);
    let keys: BTreeSet<Check> = held.chain(machine.doubted()).map(|of| (Subject::Keys, of)).collect_tree();
    let (mut due, mut lines) = (Vec::new(), Vec::new());
    let schemas = schemas_of(&machine).map(|of| (Subject::Schemas, of));
    let unproven = if is_clear { shared.unproven(&machine) } else { Vec::new() };
    for check @ (subject, of) in keys.into_iter().chain(schemas).chain(unproven) {
        let Some((progress, stored)) = progress.get(&of).zip(machine.topics().partition(of)) else { continue };
        let (last, since) = (shared.ended.get(&check), progress.doubted_since().filter(|_| subject == Subject::Keys));
        let has_passed = last.is_some_and(|it| it.result == Ok(stored.next_offset.0) && Some(it.began) >= since);
        let is_stored = subject == Subject::Keys && since.is_none();
        if has_passed && subject != Subject::Beginning && !(is_stored && has_doubts) {
            continue;
        }
        let what = match subject {
            Subject::Beginning => format!("the first records of partition {} of {}", of.partition, progress.place.0),
            Subject::Keys => format!("the keys of partition {} of {}", of.partition, progress.place.0),
            Subject::Schemas => "the schemas".to_owned(),
        };
        let error = last.and_then(|it| it.result.as_ref().err());
        match error {
            Some(error) => findings.add_error(Some(error.clone().within(format!("{what} cannot be compared")))),
            None => lines.push(format!("{what} have not been compared yet")),
        }
        let is_awaited = is_clear || since.is_some();
        let is_rested = last.is_none_or(|it| it.began.elapsed() >= REST_FACTOR * it.took);
        // Without stored doubts, the next batch would void the comparison.
        let lasts = now_ms - progress.cursor.caught_up_ms < CAUGHT_UP_WITHIN_MS && (has_doubts || !is_stored);
        let is_due = if error.is_some() { is_rested } else { is_awaited || (is_rested && lasts) };
        if is_due && !shared.running.contains(&check) {
            due.push((since.is_some(), check, progress.place.clone()));
        }
    }
    findings.block_all(lines.into_iter(), "partitions are to be compared");
    due.sort();
    shared.due = due.into_iter().map(|(_, check, place)| (check, place)).collect();
    shared.ended.retain(|(_, of), _| machine.topics().partition(*of).is_some());
    if !shared.due.is_empty() && shared.threads < THREADS_MAX {
        let (session, source) = (session.clone(), Source::of_node(settings, TIMEOUT));
        let thread = std::thread::Builder::new().name(super::THREAD.to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || work(&session, source)).map_err(|error| format!("cannot start a thread: {error}"))?;
        shared.threads += 1;
    }
    Ok(())
}

/// Runs checks until none is due.
fn work(session: &Session, source: Source) {
    let mut source = (source, Layout::default());
    loop {
        let (check, place) = {
            let mut shared = session.checks.0.lock();
            let Some(next) = shared.due.pop().filter(|_| !session.is_over()) else {
                shared.threads -= 1;
                return;
            };
            shared.running.insert(next.0);
            next
        };
        let (began, began_after) = (Instant::now(), session.applied());
        let result = catch_unwind(AssertUnwindSafe(|| run(session, &mut source, check, &place)));
        let result = result.unwrap_or_else(|_| Err("a panic, which the leader has logged".into()));
        if result.is_err() {
            source.1 = Layout::default();
        }
        let mut shared = session.checks.0.lock();
        shared.running.remove(&check);
        shared.ended.insert(check, Checked { began, began_after, took: began.elapsed(), result });
    }
}

fn run(session: &Session, source: &mut (Source, Layout), (subject, of): Check, place: &Place) -> Result<i64, Error> {
    let (began_after, mut mirror) = (session.applied(), Local(session, of));
    let end = mirror.bounds(place)?.end;
    if subject == Subject::Schemas {
        let found = audit_schemas(&mut mirror, end)?;
        session.checks.0.lock().schemas = found;
        return Ok(end);
    }
    if source.1.leader(place).is_err() {
        source.1 = source.0.layout(&[])?;
    }
    if session.read()?.1.source_id.as_deref() != Some(&source.1.cluster_id) {
        return Err("the source's cluster id has changed".into());
    }
    let found = if subject == Subject::Beginning {
        let is_compacted = session.read()?.0.topics().get(of.topic).is_some_and(|topic| topic.settings.compact);
        keys::compare_beginnings([source, &mut mirror], place, end, is_compacted)?
    } else {
        keys::compare([source, &mut mirror], place, end)?
    };
    match found {
        None if subject == Subject::Beginning => {}
        None => session.update(LinkUpdate::Compared(of, began_after))?,
        Some(why) => {
            session.propose(LinkAction::Stop(vec![(of, format!("{why}; {COPY_AGAIN}"))]))?;
            return Err(why.into());
        }
    }
    Ok(end)
}
