//! The writer's part of compaction. It starts one compaction at a time, and installs the finished segments.
//!
//! A segment's new files have other names than the old ones, which stay until the next manifest is durable. After a
//! crash the manifest lists one version or the other, and its pending compactions run again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::queue::ReplaceJob;
use super::{Stop, Writer};
use crate::config::limits::COMPACTIONS_WAITING_MAX;
use crate::segments::format::segment::{Kind, Segment};
use crate::segments::partition::pending::Pending;
use crate::segments::partition::{Partition, SegmentList};
use crate::segments::shared::compactor::{Draft, Replaced, Step};
use crate::types::{TopicId, TopicPartition};

/// The waiting and running compactions.
#[derive(Default)]
pub(super) struct Compactions {
    /// Partitions whose [`SegmentList::pending`] is not empty, each once, unless they are parked.
    waiting: VecDeque<TopicPartition>,
    /// Partitions whose first pending compaction waits for the repair of a segment.
    parked: BTreeSet<TopicPartition>,
    /// The number of the running compaction. It belongs to the first partition in `waiting`.
    running: Option<u64>,
    /// Progress reports that are not processed yet, each with its compaction's number.
    steps: VecDeque<(u64, Step)>,
    /// Tails to evict up to an offset, because those records were compacted or their staged run is copied.
    pub tails: BTreeMap<TopicPartition, i64>,
    #[cfg(test)]
    settling: Vec<std::sync::mpsc::Sender<()>>,
}

impl Compactions {
    /// Queues the compactions that a checkpoint lists as pending.
    pub(super) fn of(partitions: &BTreeMap<TopicPartition, Arc<Partition>>) -> Self {
        let waits = |(_, partition): &(&TopicPartition, &Arc<Partition>)| !partition.files.lock().pending.is_empty();
        let waiting = partitions.iter().filter(waits).map(|(id, _)| *id).collect();
        Self { waiting, ..Self::default() }
    }

    /// Starts over with the compactions of a received checkpoint. Queued reports of the old ones are kept, so that
    /// their drafts are removed when they are processed.
    pub(super) fn begin_again(&mut self, partitions: &BTreeMap<TopicPartition, Arc<Partition>>) {
        let steps = std::mem::take(&mut self.steps);
        *self = Self { steps, ..Self::of(partitions) };
    }

    /// Evicts a partition's tail up to an offset as soon as no reader needs it.
    pub(super) fn evict_tail(&mut self, of: TopicPartition, upto: i64) {
        let known = self.tails.entry(of).or_insert(upto);
        *known = upto.max(*known);
    }

    /// Returns whether an eviction or a replacement is waiting for a pin or a hold to be released.
    pub(super) fn is_held(&self) -> bool {
        !self.tails.is_empty() || !self.steps.is_empty()
    }
}

/// Returns the sealed segments that a compaction or a merge covers, oldest first, or none if it has nothing to do.
fn segments_of(list: &SegmentList, pending: Pending) -> Vec<Segment> {
    let sealed = list.live().split_last().map_or(&[][..], |(_, sealed)| sealed);
    let is_due = |segment: &&Segment| segment.next <= pending.upto && segment.compacted.by < pending.index.0;
    if let Some(from) = pending.merged_from() {
        let run: Vec<Segment> =
            sealed.iter().filter(|it| from <= it.base && it.next <= pending.upto).copied().collect();
        let fits =
            run.iter().map(|segment| segment.len).sum::<u64>().max(pending.upto.abs_diff(from)) <= i32::MAX as u64;
        let is_clean = run.iter().all(|segment| segment.compacted.by > 0 && is_due(&segment));
        return if run.len() > 1 && fits && is_clean { run } else { Vec::new() };
    }
    let due: Vec<Segment> = sealed.iter().filter(is_due).copied().collect();
    if due.iter().any(|segment| segment.compacted.by == 0) { due } else { Vec::new() }
}

impl Writer {
    /// Queues a compaction that an entry requested.
    pub(super) fn compact(&mut self, partition: &Arc<Partition>, pending: Pending) {
        {
            let mut list = partition.files.lock();
            if self.compactions.parked.remove(&partition.id) || list.pending.is_empty() {
                self.compactions.waiting.push_back(partition.id);
            }
            // A compaction covers the one before it. A merge is never left out, because no later one need cover it.
            let is_covered = |last: &Pending| last.merged_from().or(pending.merged_from()).is_none();
            if list.pending.len() >= COMPACTIONS_WAITING_MAX && list.pending.back().is_some_and(is_covered) {
                list.pending.pop_back();
            }
            list.pending.push_back(pending);
        }
        self.compact_next();
    }

    /// Starts the next compaction, unless one is running.
    pub(super) fn compact_next(&mut self) {
        while self.compactions.running.is_none()
            && let Some(id) = self.compactions.waiting.front()
        {
            let Some(partition) = self.partitions.get(id) else {
                self.compactions.waiting.pop_front();
                continue;
            };
            let mut list = partition.files.lock();
            let Some(pending) = list.pending.front().copied() else {
                self.compactions.waiting.pop_front();
                continue;
            };
            let segments = segments_of(&list, pending);
            if segments.is_empty() {
                list.pending.pop_front();
                continue;
            }
            drop(list);
            self.compactions.running = Some(self.shared.compactor.begin(partition.clone(), pending, segments));
        }
        #[cfg(test)]
        if self.compactions.running.is_none() {
            self.trim();
            for done in self.compactions.settling.drain(..) {
                let _ = done.send(());
            }
        }
    }

    /// Takes a progress report of the compaction with this number.
    pub(super) fn compacted(&mut self, number: u64, step: Step) -> Result<(), Stop> {
        self.compactions.steps.push_back((number, step));
        self.follow_compaction()
    }

    /// Processes the queued progress reports, unless a checkpoint transfer holds the segments.
    pub(super) fn follow_compaction(&mut self) -> Result<(), Stop> {
        self.resume_repaired();
        if self.compactions.steps.is_empty() {
            return Ok(());
        }
        let shared = self.shared.clone();
        let held = shared.compactor.held.lock();
        while *held == 0
            && let Some((number, step)) = self.compactions.steps.pop_front()
        {
            match step {
                step if self.compactions.running == Some(number) => self.take_step(step)?,
                Step::Ready(replaced) => self.discard(&replaced),
                Step::Done | Step::Damaged | Step::Unreadable | Step::Failed(_) => {}
            }
        }
        Ok(())
    }

    fn take_step(&mut self, step: Step) -> Result<(), Stop> {
        let id = *self.compactions.waiting.front().expect("it runs");
        let partition = self.partitions.get(&id).expect("a deletion ends what runs").clone();
        match step {
            Step::Ready(replaced) => return self.replace(&partition, &replaced),
            Step::Failed(failure) => return Err(Stop::Failed(failure)),
            Step::Damaged => {
                self.compactions.waiting.pop_front();
                self.compactions.parked.insert(id);
            }
            Step::Unreadable | Step::Done => {
                let mut list = partition.files.lock();
                list.unreadable |= matches!(step, Step::Unreadable);
                list.pending.pop_front();
            }
        }
        self.compactions.running = None;
        self.compact_next();
        Ok(())
    }

    /// Resumes the compactions of partitions that have no damaged segment any more.
    fn resume_repaired(&mut self) {
        let Compactions { parked, waiting, .. } = &mut self.compactions;
        let before = waiting.len();
        waiting.extend(parked.extract_if(.., |id| !self.shared.damage.concerns(*id)));
        if waiting.len() > before {
            self.compact_next();
        }
    }

    /// Installs another replica's compaction result, unless the local segment has changed, is being compacted, or is
    /// held by a checkpoint transfer.
    pub(super) fn replace_for_repair(&mut self, job: ReplaceJob) -> Result<(), Stop> {
        let ReplaceJob { partition, before, replaced, done } = job;
        let shared = self.shared.clone();
        let held = shared.compactor.held.lock();
        let is_compacting =
            self.compactions.running.is_some() && self.compactions.waiting.front() == Some(&partition.id);
        let is_unchanged = self.partitions.get(&partition.id).is_some_and(|now| Arc::ptr_eq(now, &partition))
            && partition.evicted(before.base).is_none()
            && partition.files.lock().live().split_last().is_some_and(|(_, sealed)| sealed.contains(&before));
        let takes_name = |pending: &Pending| replaced.new.is_some_and(|new| pending.may_write(&new));
        let is_name_taken = partition.files.lock().pending.iter().any(takes_name);
        let is_accepted = *held == 0 && !is_compacting && is_unchanged && !is_name_taken;
        if is_accepted {
            if replaced.new.is_none_or(|new| new.name() != before.name()) {
                // The store has the old files, which cannot stand in for the new ones after an eviction.
                partition.files.lock().archived.remove(&before.base);
            }
            self.replace(&partition, &replaced)?;
            // The next checkpoint must list the new files, even if no entry follows.
            shared.has_new_evictions.store(true, Ordering::Relaxed);
        } else {
            self.discard(&replaced);
        }
        let _ = done.send(is_accepted);
        Ok(())
    }

    /// Removes the draft files of an unused result.
    fn discard(&self, replaced: &Replaced) {
        if let Some(draft) = &replaced.draft {
            draft.discard(&**self.files().disk());
        }
    }

    fn replace(&mut self, partition: &Arc<Partition>, replaced: &Replaced) -> Result<(), Stop> {
        let Replaced { old, new, draft } = replaced;
        let found = partition.files.lock().live().iter().find(|segment| segment.name() == *old).copied();
        // The log start offset has passed the segment meanwhile.
        let Some(before) = found else {
            self.discard(replaced);
            return Ok(());
        };
        if new.is_none() {
            self.discard(replaced);
        }
        if let (Some(new), Some(draft)) = (new, draft) {
            let name = new.name();
            // Files of this name may be awaiting removal, if a received checkpoint was less compacted than this node.
            self.removals.keep(|of, leftover| (of, leftover) == (partition.id, name));
            self.move_draft(partition, draft, new)?;
        }
        let replaced: Vec<Segment> = {
            let (all, next) = (&mut partition.files.lock().segments, new.unwrap_or(before).next);
            let at = all.partition_point(|segment| segment.base < before.base);
            let merged = all[at + 1..].partition_point(|segment| segment.base < next);
            all.splice(at..=at + merged, *new).collect()
        };
        for old in replaced.iter().filter(|old| new.is_none_or(|new| new.name() != old.name())) {
            self.dirty.remove(&(partition.id, old.base));
            self.removals.note_leftovers(&self.shared, partition, old.name());
            self.compactions.evict_tail(partition.id, old.next);
        }
        Ok(())
    }

    /// Gives the files of a draft the names of `segment`.
    pub(super) fn move_draft(&mut self, partition: &Partition, draft: &Draft, segment: &Segment) -> Result<(), Stop> {
        let kinds = [
            (Kind::Log, true),
            (Kind::Index, segment.index.entries > 0),
            (Kind::TimeIndex, segment.time_index.entries > 0),
        ];
        for (kind, _) in kinds.into_iter().filter(|(_, is_there)| *is_there) {
            let (from, to) = (draft.path(kind), self.files().path(partition, segment.name(), kind));
            self.retry_no_space(&to, || self.files().disk().rename(&from, &to))?;
        }
        self.files().forget_segment(partition.id, segment.name());
        self.dirty_folders.insert(partition.id);
        Ok(())
    }

    /// Cancels the running and waiting compactions of a deleted topic.
    pub(super) fn forget_compactions(&mut self, topic: TopicId) {
        let compactions = &mut self.compactions;
        if compactions.waiting.front().is_some_and(|id| id.topic == topic) && compactions.running.take().is_some() {
            self.shared.compactor.cancel();
        }
        compactions.waiting.retain(|id| id.topic != topic);
        compactions.parked.retain(|id| id.topic != topic);
        compactions.tails.retain(|id, _| id.topic != topic);
        self.compact_next();
    }

    #[cfg(test)]
    pub(super) fn settle(&mut self, done: std::sync::mpsc::Sender<()>) {
        self.compactions.settling.push(done);
        self.resume_repaired();
        self.compact_next();
    }
}
