//! Applies committed entries. The state machine, the partition tails and the membership change together under the state
//! machine's write lock, so all changes of an entry become visible at once.
//!
//! The lock is held for at most 64 entries or about 1 ms, so readers and decisions never wait for a long apply. There
//! is no file I/O here, because openraft's apply queue is bounded and a full queue would stall heartbeats. Under the
//! lock a proposal's result is only queued. Responses are sent after the lock is released (`Sequencer::applied`).

use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::ApplyResponder;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use super::commits::CommitRing;
use super::log_hash::LogHash;
use super::longest_step::LongestStep;
use super::types::{LogId, RaftEntry, StoredMembership, TypeConfig, index_and_term, log_id};
use crate::config::limits::{APPLY_ENTRIES_MAX, APPLY_MICROS_MAX};
use crate::os::Instant;
use crate::segments::{Installed, Segments};
use crate::state::command::{Effects, FeatureLevel, Outcome};
use crate::state::{Machine, offsets_topic};
use crate::traces::Moment;
use crate::types::{TopicId, TopicPartition};

/// An entry to apply, with its responder if this node proposed it.
pub type Item = (RaftEntry, Option<ApplyResponder<TypeConfig>>);

/// The state that entries are applied to. Only [`Replica::apply`] and [`Replica::install`] take the write lock.
pub struct Replica {
    machine: RwLock<Machine>,
    segments: Segments,
    /// Changed inside the machine's write lock only, so it always belongs to the machine's applied index.
    membership: Mutex<StoredMembership>,
    /// Extended inside the machine's write lock, like the membership.
    log_hash: Mutex<LogHash>,
    pub(in crate::log) commits: CommitRing,
    /// It includes the wait for the readers of the state.
    pub(in crate::log) longest_apply: LongestStep,
    /// Only openraft's test suite applies entries that are not consecutive.
    pub(in crate::log) allows_gaps: bool,
}

impl Replica {
    /// Creates a replica from `machine`. `segments` must contain the same entries.
    pub fn new(machine: Machine, segments: Segments, membership: StoredMembership) -> Self {
        configure(&segments, &machine, machine.topics().iter().map(|topic| &topic.id));
        segments.resume_transactions(machine.open().oldest());
        if let Some((index, _)) = machine.applied() {
            segments.publish(index);
        }
        let (machine, membership) = (RwLock::new(machine), Mutex::new(membership));
        let (log_hash, commits, longest_apply) = Default::default();
        Self { machine, segments, membership, log_hash, commits, longest_apply, allows_gaps: false }
    }

    /// Locks the state for reading, which blocks apply. Never take this lock twice in one thread.
    pub fn read(&self) -> RwLockReadGuard<'_, Machine> {
        self.machine.read()
    }

    /// Returns the partition logs.
    pub fn segments(&self) -> &Segments {
        &self.segments
    }

    /// Returns the membership at the applied index. `machine` must be the guard of this replica's lock.
    pub fn membership(&self, machine: &Machine) -> StoredMembership {
        let _ = machine;
        self.membership.lock().clone()
    }

    /// Locks the running hash. Take no other lock meanwhile.
    pub(crate) fn log_hash(&self) -> MutexGuard<'_, LogHash> {
        self.log_hash.lock()
    }

    /// Returns the last applied entry and the membership at that entry.
    pub fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let machine = self.machine.read();
        (machine.applied().map(|(index, term)| log_id(index, term)), self.membership(&machine))
    }

    /// Replaces the state machine, the membership and the partitions with those of a snapshot, atomically for readers.
    pub fn install(&self, machine: Machine, membership: StoredMembership, installed: Option<Installed>) {
        let mut place = self.machine.write();
        self.segments.changes().set_unannounced(&partitions_of(&machine));
        self.segments.changes().note_topic_change();
        match (installed, machine.applied()) {
            (Some(installed), _) => {
                installed.resume_transactions(machine.open().oldest());
                self.segments.adopt(installed);
            }
            (None, Some((index, _))) => self.segments.publish(index),
            (None, None) => {}
        }
        let old = std::mem::replace(&mut *place, machine);
        *self.membership.lock() = membership;
        self.commits.restart(&place);
        drop(place);
        // The old state may be large, so it is dropped outside the lock.
        drop(old);
    }

    /// Returns all partitions.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        partitions_of(&self.machine.read())
    }

    /// Applies entries in order, releasing the lock at intervals. After each release, calls `released` with the
    /// partitions that got new batches or new bounds.
    pub fn apply(&self, items: Vec<Item>, mut released: impl FnMut(&[TopicPartition])) {
        let mut items = items.into_iter().peekable();
        let mut touched = Vec::new();
        while items.peek().is_some() {
            touched.clear();
            let began_us = crate::log::clock::boot_us();
            self.apply_held(&mut items, &mut touched);
            self.longest_apply.ended(began_us);
            released(&touched);
            self.segments.changes().set_unannounced(&[]);
        }
    }

    /// Applies as many entries as one hold of the lock allows.
    fn apply_held(&self, items: &mut impl Iterator<Item = Item>, touched: &mut Vec<TopicPartition>) {
        let mut machine = self.machine.write();
        let started = Instant::now();
        let (mut last, offsets_before) = (None, machine.offsets_topic_next());
        for (entry, responder) in items.take(APPLY_ENTRIES_MAX) {
            let (index, term) = index_and_term(&entry.log_id);
            let level = machine.feature_level();
            let is_next = machine.applied().is_none_or(|(last, _)| last.0 + 1 == index.0);
            assert!(is_next || self.allows_gaps, "apply skips no entry");
            if let EntryPayload::Normal(proposal) = &entry.payload {
                self.commits.before_apply(&machine, &proposal.entry().command);
            }
            let (effects, outcome) = match &entry.payload {
                EntryPayload::Normal(proposal) => {
                    let (effects, outcome) = machine.apply(index, term, proposal.entry());
                    if let Some(trail) = proposal.trail() {
                        trail.reached(Moment::Committed, started);
                        trail.reached(Moment::Applied, Instant::now());
                    }
                    self.commits.after_apply(&machine, &proposal.entry().command, &effects, &outcome);
                    (effects, outcome)
                }
                EntryPayload::Blank => (machine.apply_blank(index, term), Outcome::Done),
                EntryPayload::Membership(members) => {
                    *self.membership.lock() = StoredMembership::new(Some(entry.log_id), members.clone());
                    (machine.apply_blank(index, term), Outcome::Done)
                }
            };
            let stored = match &entry.payload {
                // The first release cannot read segments with holes.
                EntryPayload::Normal(proposal) if level >= FeatureLevel::RESTARTS => proposal.pieces(),
                _ => &[],
            };
            self.segments.apply(index, term, &effects, stored);
            self.note_changes(&effects, touched);
            let changed = effects.created.iter().map(|(topic, ..)| topic).chain(&effects.reconfigured);
            configure(&self.segments, &machine, changed);
            #[cfg(feature = "simulation")]
            super::applied::record(&entry, effects, &outcome, &machine);
            if level == FeatureLevel::INITIAL && machine.feature_level() > level {
                self.log_hash().restart(index.0);
            }
            self.log_hash().add(&entry);
            last = Some(index);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
            if started.elapsed() >= Duration::from_micros(APPLY_MICROS_MAX) {
                break;
            }
        }
        touched.extend((machine.offsets_topic_next() != offsets_before).then_some(offsets_topic::PARTITION));
        touched.sort_unstable();
        touched.dedup();
        self.segments.changes().set_unannounced(touched);
        if let Some(last) = last {
            self.segments.publish(last);
        }
    }

    /// Collects everything that an idle fetch session must hear of.
    fn note_changes(&self, effects: &Effects, touched: &mut Vec<TopicPartition>) {
        touched.extend(effects.appended.iter().map(|appended| appended.to));
        touched.extend(effects.stages.committed.iter().map(|run| run.to));
        touched.extend(effects.stages.open_from.iter().map(|(of, _)| *of));
        touched.extend(effects.trimmed.iter().map(|(of, _)| *of));
        if !effects.deleted.is_empty() || !effects.reconfigured.is_empty() {
            self.segments.changes().note_topic_change();
        }
    }
}

fn partitions_of(machine: &Machine) -> Vec<TopicPartition> {
    let of = |topic: &Arc<crate::state::topics::Topic>| {
        let (topic, count) = (topic.id, topic.partitions.len());
        (0..count as i32).map(move |partition| TopicPartition { topic, partition })
    };
    machine.topics().all_readable().flat_map(of).collect()
}

/// Passes these topics' settings to the segments, so that every replica rolls by them from the same log index on.
fn configure<'a>(segments: &Segments, machine: &Machine, topics: impl IntoIterator<Item = &'a TopicId>) {
    for topic in topics.into_iter().filter_map(|id| machine.topics().get(*id)) {
        segments.configure(topic.id, &topic.settings);
    }
}
