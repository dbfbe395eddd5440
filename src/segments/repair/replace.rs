//! Repairs a compacted segment whose file no other replica has, by copying its offsets out of the files that one has.
//!
//! Replicas compact and merge at their own pace, so their files can differ in names, boundaries and bytes
//! (`compaction/mod.rs`). Two rules make another replica's records a safe substitute:
//!
//! - It has compacted at least as far as this node. Otherwise it could return an old value whose tombstone is gone
//!   here, or an aborted batch that this node no longer knows as such.
//! - If this node has not compacted the damaged segment yet, it also takes all older ones, oldest first. It cannot read
//!   the keys in the damaged one, and a key's old value must be gone before its tombstone is.
//!
//! The segment writer installs each copy like a local compaction result, so a crash leaves the old files or the new.

use std::io;
use std::time::Duration;

use super::Repair;
use super::remote::{Listing, RemoteLog};
use crate::os::{Instant, mpsc, thread};
use crate::segments::compaction::{Rewriting, Rewritten};
use crate::segments::format::segment::{Compacted, Kind, Segment, SegmentName};
use crate::segments::format::walk::{Place, Source, Walk};
use crate::segments::partition::SegmentList;
use crate::segments::partition::pending::Pending;
use crate::segments::shared::Shared;
use crate::segments::shared::compactor::{Draft, Replaced};
use crate::segments::writer::queue::{Job, ReplaceJob};
use crate::types::LogIndex;

/// How long to wait for this node to apply what the other replica has applied.
const APPLY_WITHIN: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 2_000 });
const APPLY_POLL: Duration = Duration::from_millis(10);
/// How many names are tried for a copy. Only pending compactions and a few files take any.
const NAMES_MAX: usize = 1_000;

/// What this node needs from another replica.
struct Need {
    /// The local segments to replace, oldest first. The last one is damaged.
    segments: Vec<Segment>,
    /// The other replica must have compacted all segments below this offset.
    compacted_until: i64,
    /// The index of the first compaction that covers the damaged segment, or of the last one that processed it.
    by: u64,
}

impl Need {
    /// Returns None if no compaction covers the segment. Every replica then has the same file.
    fn of(list: &SegmentList, damaged: SegmentName) -> Option<Self> {
        let (_, sealed) = list.live().split_last()?;
        let at = sealed.iter().position(|segment| segment.name() == damaged)?;
        let damaged = sealed[at];
        let compactions = || list.pending.iter().filter(|pending| pending.merged_from().is_none());
        let (segments, by) = match damaged.compacted.by {
            0 => (&sealed[..=at], compactions().find(|pending| damaged.next <= pending.upto)?.index.0),
            by => (&sealed[at..=at], by),
        };
        // An unfinished compaction does not return to the segments that it has processed.
        let has_begun = |pending: &&Pending| segments.iter().any(|segment| segment.compacted.by >= pending.index.0);
        let begun_until = compactions().filter(has_begun).map(|pending| pending.upto);
        let compacted_until = begun_until.fold(damaged.next.max(compacted_until(list.live())?), i64::max);
        Some(Self { segments: segments.to_vec(), compacted_until, by })
    }
}

/// Returns the base offset of the first segment that was never compacted, or else that of the last one.
fn compacted_until(segments: &[Segment]) -> Option<i64> {
    let first_dirty = segments.iter().find(|segment| segment.compacted.by == 0);
    first_dirty.or(segments.last()).map(|segment| segment.base)
}

/// Returns whether two replicas' segments have the same files.
fn has_same_files(own: &Segment, their: &Segment) -> bool {
    let mut own = *own;
    own.compacted = Compacted { written_by: own.compacted.written_by, crc: own.compacted.crc, ..their.compacted };
    own == *their
}

impl Repair<'_> {
    /// Replaces the damaged segment. The error is a suffix for the reason why it was not repaired in place.
    pub(super) fn replace_with_compacted(&self) -> Result<(), String> {
        let mut reasons = String::new();
        for node in self.replicas.nodes() {
            // An attempt that fails may have replaced some of the older segments.
            let Some(need) = Need::of(&self.partition.files.lock(), self.segment.name()) else { break };
            match self.replace_from(node, &need) {
                Ok(()) => return Ok(()),
                Err(error) => reasons += &format!("; compacted segments of node {node}: {error}"),
            }
        }
        Err(reasons)
    }

    fn replace_from(&self, node: u64, need: &Need) -> io::Result<()> {
        let listing = Listing::request(self.replicas, node, self.partition.id, need.compacted_until)?;
        // Otherwise this node might drop records before it has those that supersede them.
        self.await_applied(listing.applied)?;
        let theirs = listing.into_segments();
        if compacted_until(&theirs) < Some(need.compacted_until) {
            return Err(io::Error::other("it has not compacted as far as this node needs"));
        }
        if theirs.iter().any(|their| has_same_files(&self.segment, their)) {
            return Err(io::Error::other("it has the same file"));
        }
        let mut copying = Copying { repair: self, node, by: need.by, verified: None };
        for own in &need.segments {
            let from = theirs.partition_point(|their| their.next <= own.base);
            let until = theirs.partition_point(|their| their.base < own.next);
            let (new, draft) = match theirs.get(from..until).unwrap_or_default() {
                [] => (None, None),
                [their] if has_same_files(own, their) => (Some(*their), None),
                overlapping => copying.copy(own, overlapping)?,
            };
            self.install(*own, Replaced { old: own.name(), new, draft })?;
        }
        Ok(())
    }

    fn await_applied(&self, index: LogIndex) -> io::Result<()> {
        let began = Instant::now();
        while self.shared.pins.visible() < Some(index) {
            if began.elapsed() >= APPLY_WITHIN {
                return Err(io::Error::other("it is ahead of this node"));
            }
            thread::sleep(APPLY_POLL);
        }
        Ok(())
    }

    fn install(&self, before: Segment, replaced: Replaced) -> io::Result<()> {
        let (done, result) = mpsc::channel();
        let job = ReplaceJob { partition: self.partition.clone(), before, replaced, done };
        self.shared.queue.push(vec![Job::Replace(Box::new(job))]);
        if result.recv() == Ok(true) { Ok(()) } else { Err(io::Error::other("the local segments are changing")) }
    }

    /// Returns whether a new segment can have its name: no manifest can list it, and no compaction will write it.
    fn is_name_free(&self, new: &Segment) -> bool {
        let files = &self.shared.files;
        let found = files.disk().open(&files.path(&self.partition, new.name(), Kind::Log), false);
        let list = self.partition.files.lock();
        found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            && !list.segments.iter().any(|segment| segment.name() == new.name())
            && !list.pending.iter().any(|pending| pending.may_write(new))
    }
}

/// Copies ascending ranges of offsets from one replica.
struct Copying<'a> {
    repair: &'a Repair<'a>,
    node: u64,
    /// See [`Need::by`].
    by: u64,
    /// A file whose CRC was verified, and the place of its first batch after the last range.
    verified: Option<(SegmentName, Place)>,
}

impl Copying<'_> {
    /// Copies the batches within the offsets of `own` into a synced draft. Returns no segment if there are none.
    fn copy(&mut self, own: &Segment, theirs: &[Segment]) -> io::Result<(Option<Segment>, Option<Draft>)> {
        let files = &self.repair.shared.files;
        // No compaction has the index 0, and only one repair runs at a time.
        let draft = Draft::new(files.folder(&self.repair.partition), 0, 0);
        let bytes = own.len.min(theirs.iter().map(|their| their.len).sum());
        let mut write = || {
            let mut out = Rewriting::begin(files.disk().clone(), files.dir(), draft.clone(), own.base, bytes)?;
            theirs.iter().try_for_each(|their| self.copy_batches(own, their, &mut out))?;
            let written = out.finish()?;
            (written.segment.len > 0).then(|| self.describe(&written, own, theirs)).transpose()
        };
        let new = write().inspect_err(|_| draft.discard(&**files.disk()))?;
        Ok((new, Some(draft)))
    }

    /// Reads a file to its end the first time, because only its CRC proves the offsets of its batches.
    fn copy_batches(&mut self, own: &Segment, their: &Segment, out: &mut Rewriting) -> io::Result<()> {
        let Repair { shared, replicas, partition, .. } = self.repair;
        let rules = shared.damage.rules(their);
        let resume = self.verified.take().filter(|(name, _)| *name == their.name()).map(|(_, place)| place);
        let log = RemoteLog::new(*replicas, self.node, partition.id, their);
        let mut walk = Walk::rest(log, rules, resume.unwrap_or(rules.start()));
        while let Some(header) = walk.peek().map_err(|fault| fault.error)? {
            if header.base >= own.next {
                self.verified.get_or_insert((their.name(), walk.place()));
                if resume.is_some() {
                    break;
                }
            }
            if (own.base..own.next).contains(&header.base) {
                out.push(&walk.load(&header).map_err(|fault| fault.error)?)?;
            } else {
                walk.verify(&header).map_err(|fault| fault.error)?;
            }
        }
        Ok(())
    }

    /// Returns the metadata of a copy. The copy of a whole file keeps its name if it can, so that the replicas become
    /// alike. Any other copy is named by the newest applied index that is free.
    fn describe(&self, written: &Rewritten, own: &Segment, theirs: &[Segment]) -> io::Result<Segment> {
        if let [their] = theirs
            && (their.base, their.next) == (own.base, own.next)
            && their.compacted.written_by > 0
            && written.segment.with_metadata_of(their) == *their
            && self.repair.is_name_free(their)
        {
            return Ok(*their);
        }
        let mut compacted = Compacted { crc: written.crc, ..own.compacted };
        if compacted.by == 0 {
            compacted.by = theirs.iter().map(|their| their.compacted.by).fold(self.by, u64::min);
            compacted.horizon_ms = theirs.iter().map(|their| their.compacted.horizon_ms).fold(i64::MIN, i64::max);
        }
        let named = |written_by| {
            let mut like = *own;
            like.compacted = Compacted { written_by, ..compacted };
            written.segment.with_metadata_of(&like)
        };
        let applied = self.repair.shared.pins.visible().map_or(0, |index| index.0);
        let new = (1..=applied).rev().take(NAMES_MAX).map(named).find(|new| self.repair.is_name_free(new));
        new.ok_or_else(|| io::Error::other("no file name is free"))
    }
}

impl Shared {
    /// Verifies the log file of a sealed segment, copies it into a synced draft, and builds its indexes.
    pub(in crate::segments) fn copy_into(&self, draft: &Draft, log: impl Source, segment: &Segment) -> io::Result<()> {
        let (files, mut walk) = (&self.files, Walk::whole(log, self.damage.rules(segment)));
        walk.peek().map_err(|fault| fault.error)?;
        let mut write = || {
            let mut out =
                Rewriting::begin(files.disk().clone(), files.dir(), draft.clone(), segment.base, segment.len)?;
            while let Some(batch) = walk.next_batch().map_err(|fault| fault.error)? {
                out.push(&batch)?;
            }
            let is_same = out.finish()?.segment.with_metadata_of(segment) == *segment;
            if is_same { Ok(()) } else { Err(io::Error::other("its batches are not those of the segment")) }
        };
        write().inspect_err(|_| draft.discard(&**files.disk()))
    }
}
