//! Runs one compaction. It maps each key in the uncompacted segments to its last offset, and then drops the older
//! records. If the keys exceed the memory limit, it makes further passes over the log, with the same result.
//!
//! Aborted batches are dropped, and neither they nor markers supersede a key. A commit marker expires like a tombstone.
//! An abort marker stays: a running fetch may still report its transaction, and the client would then hide the next
//! one.

mod merge;

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use super::rewrite::{Rewriting, Rewritten};
use crate::config::limits::{COMPACTION_BYTES_PER_SECOND, COMPACTION_KEYS_MAX, COMPACTION_UNPACKED_BYTES_MAX};
use crate::os::Instant;
use crate::segments::format::segment::{Compacted, Kind, Segment};
use crate::segments::format::walk::{Fault, Rules, Walk};
use crate::segments::manifest::is_no_space;
use crate::segments::partition::aborted::AbortedRanges;
use crate::segments::repair::damage::is_damage;
use crate::segments::shared::Shared;
use crate::segments::shared::compactor::{Draft, Replaced, Step, Work};
use crate::segments::writer::queue::Job;
use crate::types::records::{Filtered, Keyed, each_key, sift};
use crate::types::{Key, RecordBatch, keys::KEY_BYTES};

/// How long to wait for disk space, or for the cancellation that follows a topic's deletion.
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 5 } else { 500 });
/// The throttle accumulates shorter waits until they reach this.
const WAIT_MIN: Duration = Duration::from_millis(10);
/// The throttle discards its unused time once it exceeds this.
const CREDIT_MAX: Duration = Duration::from_secs(1);
/// How often a long compaction logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Why a compaction ends early.
#[derive(Debug)]
pub(super) enum Ended {
    /// The partition was deleted, the node is stopping, or a received checkpoint replaced the segments.
    Cancelled,
    /// A segment is damaged, and listed for repair.
    Damaged,
    /// A file cannot be read or has invalid content.
    Unreadable(String),
    /// A file cannot be written.
    Failed(String),
}

/// An input segment, and its latest rewritten version.
struct Source {
    segment: Segment,
    rewritten: Option<Rewritten>,
    /// Whether the segment was deleted meanwhile.
    gone: bool,
}

impl Source {
    fn of(segment: &Segment) -> Self {
        Self { segment: *segment, rewritten: None, gone: false }
    }
}

/// A running compaction.
pub(super) struct Passes<'a> {
    shared: &'a Shared,
    work: Work,
    sources: Vec<Source>,
    /// The last offset of each key. A key is stored as the first 16 bytes of its BLAKE3 hash, so that an entry's size
    /// does not depend on the key's length.
    keys: HashMap<Key, i64>,
    aborted: AbortedRanges,
    /// The number of drafts that were started. `draft` is the unfinished one.
    drafts: u32,
    draft: Option<Draft>,
    /// Bytes read and written since `began`, for the throttle.
    moved: u64,
    began: Instant,
    logged_at: Instant,
    passes: u32,
    left: u64,
    /// Whether an earlier batch is undecodable. It could hold an older value of any key, so the tombstones after it are
    /// kept.
    unread: bool,
}

impl<'a> Passes<'a> {
    pub(super) fn new(shared: &'a Shared, work: Work) -> Self {
        let sources = work.segments.iter().map(Source::of).collect();
        let now = Instant::now();
        let keys = HashMap::new();
        let aborted = work.partition.tail.lock().transactions.aborted.clone();
        Self {
            aborted: aborted.by_producer(work.pending.upto),
            shared,
            work,
            sources,
            keys,
            drafts: 0,
            draft: None,
            moved: 0,
            began: now,
            logged_at: now,
            passes: 0,
            left: 0,
            unread: false,
        }
    }

    /// Returns the bytes before and after the compaction, and the number of passes.
    pub(super) fn stats(&self) -> (u64, u64, u32) {
        (self.sources.iter().map(|source| source.segment.len).sum(), self.left, self.passes)
    }

    pub(super) fn run(&mut self) -> Result<(), Ended> {
        if self.work.pending.merged_from().is_some() {
            return self.with_space(Self::merge);
        }
        self.unread = self.has_finished_undecodable()?;
        let mut from = i64::MIN;
        loop {
            self.passes += 1;
            let until = self.note_keys(from)?;
            for at in 0..self.sources.len() {
                if until.is_some_and(|until| self.sources[at].segment.base >= until) {
                    break;
                }
                self.with_space(|passes| passes.filter_segment(at, until))?;
                if until.is_none() {
                    self.submit(at);
                }
            }
            let Some(until) = until else { return Ok(()) };
            from = until;
        }
    }

    /// Returns whether the segments that were finished before a restart or a repair have an undecodable batch. They are
    /// read only if that decides whether a tombstone goes.
    fn has_finished_undecodable(&mut self) -> Result<bool, Ended> {
        if !self.sources.iter().any(|source| self.is_past_horizon(&source.segment)) {
            return Ok(false);
        }
        let is_finished = |segment: &&Segment| segment.compacted.by >= self.work.pending.index.0;
        let finished = self.work.partition.files.lock().live().iter().filter(is_finished).map(Source::of).collect();
        let due = std::mem::replace(&mut self.sources, finished);
        let found = self.has_undecodable();
        self.sources = due;
        found
    }

    fn has_undecodable(&mut self) -> Result<bool, Ended> {
        for at in 0..self.sources.len() {
            let Some(mut batches) = self.open(at)? else { continue };
            while let Some(batch) = self.next(at, &mut batches)? {
                if !batch.is_control() && each_key(&batch, COMPACTION_UNPACKED_BYTES_MAX, |_| ()).is_err() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns whether the time of a segment's tombstones is over.
    fn is_past_horizon(&self, segment: &Segment) -> bool {
        segment.compacted.by > 0 && segment.compacted.horizon_ms <= self.work.pending.now_ms
    }

    /// Maps the keys of uncompacted records from offset `from` on. If the map fills up, returns the offset at which the
    /// next pass starts.
    fn note_keys(&mut self, from: i64) -> Result<Option<i64>, Ended> {
        self.keys.clear();
        for at in 0..self.sources.len() {
            let segment = self.sources[at].segment;
            if segment.compacted.by > 0 || segment.next <= from {
                continue;
            }
            let Some(mut batches) = self.open(at)? else { continue };
            while let Some(batch) = self.next(at, &mut batches)? {
                if batch.is_control() || batch.is_filler() || self.aborted.contain(&batch) {
                    continue;
                }
                let mut found = Vec::new();
                let base = batch.base_offset();
                let noted = each_key(&batch, COMPACTION_UNPACKED_BYTES_MAX, |Keyed { offset_delta, key, .. }| {
                    if let Some(key) = key.filter(|_| base + offset_delta >= from) {
                        found.push((hash(key), base + offset_delta));
                    }
                });
                if let Err(error) = noted {
                    // The batch was stored without validation, before the topic became compacted. It is kept.
                    tracing::debug!(%error, base, "records that cannot be read are not compacted");
                    continue;
                }
                for (key, offset) in found {
                    if self.keys.len() >= COMPACTION_KEYS_MAX && !self.keys.contains_key(&key) {
                        return Ok(Some(offset));
                    }
                    self.keys.insert(key, offset);
                }
            }
        }
        Ok(None)
    }

    /// Writes a draft. Waits and retries while the disk is full.
    fn with_space(&mut self, write: impl Fn(&mut Self) -> Result<(), Stopped>) -> Result<(), Ended> {
        let mut waits = false;
        loop {
            match write(self) {
                Err(Stopped::Write(error)) if is_no_space(&error) => {
                    if !waits {
                        tracing::warn!(topic = %self.work.partition.topic, "compaction waits for space on the disk");
                    }
                    waits = true;
                    self.discard_draft();
                    if self.shared.compactor.pause(self.work.number, PAUSE) {
                        return Err(Ended::Cancelled);
                    }
                }
                Err(Stopped::Write(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(Ended::Unreadable(error.to_string()));
                }
                // A deleted topic's folder is renamed, and the segment writer cancels the compaction right afterwards.
                Err(Stopped::Write(error)) if error.kind() == io::ErrorKind::NotFound && self.is_cancelled_soon() => {
                    return Err(Ended::Cancelled);
                }
                Err(Stopped::Write(error)) => {
                    return Err(Ended::Failed(format!("{}: {error}", self.shared.files.dir().display())));
                }
                Err(Stopped::Ended(ended)) => return Err(ended),
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Drops the records of a segment that the key map supersedes.
    fn filter_segment(&mut self, at: usize, until: Option<i64>) -> Result<(), Stopped> {
        let Some(mut batches) = self.open(at)? else {
            self.sources[at].gone = true;
            return Ok(());
        };
        let mut out: Option<Rewriting> = None;
        loop {
            let position = batches.place().position;
            let Some(batch) = self.next(at, &mut batches)? else { break };
            let left = self.filter_batch(at, &batch, until);
            if out.is_none() && left == Filtered::Whole {
                continue;
            }
            let out = match &mut out {
                Some(out) => out,
                none => none.insert(self.begin_draft(at, position)?),
            };
            let left = match &left {
                Filtered::Whole => &batch,
                Filtered::Part(part) => part,
                Filtered::Nothing => continue,
            };
            self.moved += left.size_bytes() as u64;
            out.push(left).map_err(Stopped::Write)?;
        }
        if let Some(out) = out {
            let rewritten = out.finish().map_err(Stopped::Write)?;
            self.draft = None;
            if let Some(before) = self.sources[at].rewritten.replace(rewritten) {
                before.draft.discard(&**self.shared.files.disk());
            }
        }
        Ok(())
    }

    fn discard_draft(&mut self) {
        if let Some(draft) = self.draft.take() {
            draft.discard(&**self.shared.files.disk());
        }
    }

    /// Removes the drafts that were not passed to the segment writer.
    pub(super) fn discard(&mut self) {
        self.discard_draft();
        for rewritten in self.sources.iter_mut().filter_map(|source| source.rewritten.take()) {
            rewritten.draft.discard(&**self.shared.files.disk());
        }
    }

    fn is_cancelled_soon(&self) -> bool {
        self.shared.compactor.pause(self.work.number, PAUSE)
    }

    fn new_draft(&mut self, base: i64, bytes: u64) -> Result<Rewriting, Stopped> {
        let files = &self.shared.files;
        let draft = Draft::new(files.folder(&self.work.partition), self.work.pending.index.0, self.drafts);
        self.drafts += 1;
        self.draft = Some(draft.clone());
        Rewriting::begin(files.disk().clone(), files.dir(), draft, base, bytes).map_err(Stopped::Write)
    }

    /// Starts a draft of a segment, and copies the unchanged batches before `position` into it.
    fn begin_draft(&mut self, at: usize, position: u64) -> Result<Rewriting, Stopped> {
        let Segment { base, len, .. } = self.sources[at].segment;
        let mut out = self.new_draft(base, len)?;
        // A segment that retention has removed meanwhile is discarded by the writer, whatever the draft holds.
        let Some(mut before) = self.open(at)? else { return Ok(out) };
        while before.place().position < position
            && let Some(batch) = self.next(at, &mut before)?
        {
            out.push(&batch).map_err(Stopped::Write)?;
        }
        Ok(out)
    }

    /// Returns what remains of a batch, by the rules of Kafka's `Cleaner.shouldRetainRecord`. No batch is kept to
    /// preserve producer state, because that state is replicated separately.
    fn filter_batch(&mut self, at: usize, batch: &RecordBatch, until: Option<i64>) -> Filtered {
        let tombstones_go = self.is_past_horizon(&self.sources[at].segment) && !self.unread;
        let base = batch.base_offset();
        if batch.is_control() {
            let stays = batch.is_abort_marker() || !tombstones_go;
            return if stays { Filtered::Whole } else { Filtered::Nothing };
        }
        if batch.is_filler() || self.aborted.contain(batch) {
            return Filtered::Nothing;
        }
        let stays = |Keyed { offset_delta, key, has_value }: Keyed<'_>| {
            let offset = base + offset_delta;
            if until.is_some_and(|until| offset >= until) {
                return true;
            }
            let Some(key) = key else { return false };
            let is_last = self.keys.get(&hash(key)).is_none_or(|last| *last <= offset);
            is_last && (has_value || !tombstones_go)
        };
        // A batch that cannot be decoded is kept.
        sift(batch, COMPACTION_UNPACKED_BYTES_MAX, stays).unwrap_or_else(|_| {
            self.unread = true;
            Filtered::Whole
        })
    }

    /// Passes a finished segment to the segment writer.
    fn submit(&mut self, at: usize) {
        let pending = self.work.pending;
        let source = &mut self.sources[at];
        let old = source.segment;
        if source.gone {
            return;
        }
        let first = old.compacted.by == 0;
        let horizon_ms =
            if first { pending.now_ms.saturating_add(pending.delete_retention_ms) } else { old.compacted.horizon_ms };
        let by = pending.index.0;
        let mut now = old;
        now.compacted = Compacted { by, horizon_ms, ..old.compacted };
        let (new, draft) = match source.rewritten.take() {
            None => (Some(now), None),
            Some(Rewritten { segment, draft, .. }) if segment.len == 0 => (None, Some(draft)),
            Some(Rewritten { segment, draft, crc, .. }) => {
                now.compacted = Compacted { by, written_by: by, crc, horizon_ms };
                (Some(segment.with_metadata_of(&now)), Some(draft))
            }
        };
        self.left += new.map_or(0, |new| new.len);
        let replaced = Replaced { old: old.name(), new, draft };
        self.shared.queue.push(vec![Job::Compacted(self.work.number, Step::Ready(Box::new(replaced)))]);
    }

    /// Opens the latest version of a segment. Returns None if the segment was deleted.
    fn open(&self, at: usize) -> Result<Option<Walk>, Ended> {
        let source = &self.sources[at];
        let rules = self.shared.damage.rules(&source.segment);
        if let Some(Rewritten { log, segment, crc, .. }) = &source.rewritten {
            let rules = Rules { len: segment.len, has_gaps: true, file_crc: Some(*crc), ..rules };
            return Ok(Some(Walk::whole(log.clone(), rules)));
        }
        let (partition, name) = (&self.work.partition, source.segment.name());
        match self.shared.files.open(partition, name, Kind::Log, false) {
            Ok(log) => Ok(Some(Walk::whole(log, rules))),
            Err(error) => {
                let list = partition.files.lock();
                let is_there = !list.deleted && list.segments.iter().any(|segment| segment.name() == name);
                drop(list);
                match is_there {
                    false => Ok(None),
                    true if error.kind() == io::ErrorKind::NotFound && self.is_cancelled_soon() => {
                        Err(Ended::Cancelled)
                    }
                    true => Err(self.unreadable(at, Fault::of_file(&rules, error))),
                }
            }
        }
    }

    /// Reads the next batch, and applies the throttle.
    fn next(&mut self, at: usize, batches: &mut Walk) -> Result<Option<RecordBatch>, Ended> {
        let batch = batches.next_batch().map_err(|fault| self.unreadable(at, fault))?;
        self.moved += batch.as_ref().map_or(0, |batch| batch.size_bytes() as u64);
        self.throttle()?;
        Ok(batch)
    }

    fn unreadable(&self, at: usize, fault: Fault) -> Ended {
        let (partition, source) = (&self.work.partition, &self.sources[at]);
        let path = match &source.rewritten {
            Some(rewritten) => rewritten.draft.path(Kind::Log),
            None if is_damage(&fault.error) => {
                let _ = self.shared.report(partition, &source.segment, fault);
                return Ended::Damaged;
            }
            None => self.shared.files.path(partition, source.segment.name(), Kind::Log),
        };
        Ended::Unreadable(fault.into_error(path).to_string())
    }

    /// Waits to stay within the rate limit. Also waits while the segment writer is behind or may not replace segments.
    fn throttle(&mut self) -> Result<(), Ended> {
        let due = Duration::from_secs_f64(self.moved as f64 / COMPACTION_BYTES_PER_SECOND as f64);
        let elapsed = self.began.elapsed();
        if elapsed > due + CREDIT_MAX {
            self.began += elapsed - due;
        }
        let mut wait = due.saturating_sub(elapsed);
        while wait >= WAIT_MIN || self.shared.queue.is_behind() || *self.shared.compactor.held.lock() > 0 {
            if self.shared.compactor.pause(self.work.number, wait.max(WAIT_MIN)) {
                return Err(Ended::Cancelled);
            }
            wait = Duration::ZERO;
        }
        if self.shared.compactor.pause(self.work.number, Duration::ZERO) {
            return Err(Ended::Cancelled);
        }
        if self.logged_at.elapsed() >= PROGRESS_INTERVAL {
            self.logged_at = Instant::now();
            let (topic, partition) = (&self.work.partition.topic, self.work.partition.id.partition);
            tracing::info!(%topic, partition, passes = self.passes, bytes = self.moved, "compaction in progress");
        }
        Ok(())
    }
}

/// Why the rewrite of a segment stopped.
enum Stopped {
    Ended(Ended),
    /// The draft cannot be written.
    Write(io::Error),
}

impl From<Ended> for Stopped {
    fn from(ended: Ended) -> Self {
        Self::Ended(ended)
    }
}

/// Returns the first 16 bytes of the key's BLAKE3 hash. A cryptographic hash also resists deliberate collisions.
fn hash(key: &[u8]) -> Key {
    let mut half = Key::default();
    half.copy_from_slice(&blake3::hash(key).as_bytes()[..KEY_BYTES]);
    half
}
