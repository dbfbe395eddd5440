//! Repairs a segment that the other replicas have compacted while this node's compaction was stopped by the damage.
//!
//! The other replicas have removed the original file, so this node takes their compacted version. It takes the older
//! segments too, oldest first: a key's old value must be gone before a segment loses that key's tombstone. The segment
//! writer installs each one like a local compaction result, so a crash leaves the old files or the new ones.

use std::io;
use std::time::Duration;

use super::Repair;
use super::remote::{Listing, RemoteLog};
use crate::os::{Instant, mpsc, thread};
use crate::segments::compaction::Rewriting;
use crate::segments::format::segment::Segment;
use crate::segments::format::walk::{Source, Walk};
use crate::segments::shared::Shared;
use crate::segments::shared::compactor::{Draft, Replaced};
use crate::segments::writer::queue::{Job, ReplaceJob};

/// How long to wait for this node to apply what the other replica has applied.
const APPLY_WITHIN: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 2_000 });
const APPLY_POLL: Duration = Duration::from_millis(10);

/// A local segment, and what compaction made of it on the other replica: None if it left no record. A merged segment
/// is listed with the first one that it replaces.
type Change = (Segment, Option<Segment>);

impl Repair<'_> {
    /// Replaces the damaged segment. The error is a suffix for the reason why it was not repaired in place.
    pub(super) fn replace_with_compacted(&self) -> Result<(), String> {
        let is_due = self.partition.files.lock().pending.iter().any(|pending| self.segment.next <= pending.upto);
        let mut reasons = String::new();
        for node in if is_due { self.replicas.nodes() } else { Vec::new() } {
            match self.replace_from(node) {
                Ok(()) => return Ok(()),
                Err(error) => reasons += &format!("; compacted segments of node {node}: {error}"),
            }
        }
        Err(reasons)
    }

    fn replace_from(&self, node: u64) -> io::Result<()> {
        let listing = Listing::request(self.replicas, node, self.partition.id, self.segment.base)?;
        // Otherwise this node might drop records before it has those that supersede them.
        let began = Instant::now();
        while self.shared.pins.visible() < Some(listing.applied) {
            if began.elapsed() >= APPLY_WITHIN {
                return Err(io::Error::other("it is ahead of this node"));
            }
            thread::sleep(APPLY_POLL);
        }
        let own = self.partition.files.lock().live().to_vec();
        let changes = plan(&own, &listing.into_segments(), &self.segment);
        for (before, new) in changes.ok_or_else(|| io::Error::other("none replaces the damaged one"))? {
            let draft =
                new.filter(|new| new.name() != before.name()).map(|new| self.download(node, &new)).transpose()?;
            let (replaced, (done, result)) = (Replaced { old: before.name(), new, draft }, mpsc::channel());
            let job = ReplaceJob { partition: self.partition.clone(), before, replaced, done };
            self.shared.queue.push(vec![Job::Replace(Box::new(job))]);
            if result.recv() != Ok(true) {
                return Err(io::Error::other("the local segments are changing"));
            }
        }
        Ok(())
    }

    /// Copies a compacted segment into a synced draft, and builds its indexes.
    fn download(&self, node: u64, segment: &Segment) -> io::Result<Draft> {
        // No compaction has the index 0, and only one repair runs at a time.
        let draft = Draft::new(self.shared.files.folder(&self.partition), 0, 0);
        self.shared.copy_into(&draft, RemoteLog::new(self.replicas, node, self.partition.id, segment), segment)?;
        Ok(draft)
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

/// Returns the changes that bring the local segments, up to and including `damaged`, to the other replica's state.
/// Returns None if they would not replace the damaged file, or if the two lists are not versions of the same segments.
fn plan(own: &[Segment], theirs: &[Segment], damaged: &Segment) -> Option<Vec<Change>> {
    let (mut changes, mut merged_until, (_, sealed)) = (Vec::new(), i64::MIN, own.split_last()?);
    for own in own.iter().take_while(|own| own.base <= damaged.base) {
        if own.base < merged_until {
            continue;
        }
        // A replica without a later segment is behind. It has not removed this one.
        let their = theirs.get(theirs.partition_point(|their| their.next <= own.base))?;
        if their.base >= own.next {
            changes.push((*own, None));
        } else if (their.base, their.next) != (own.base, own.next) {
            let last = sealed.iter().find(|last| last.next == their.next)?;
            if their.base != own.base || their.compacted.written_by <= own.compacted.by.max(last.compacted.by) {
                return None;
            }
            changes.push((*own, Some(*their)));
            merged_until = their.next;
        } else if their.compacted.by > own.compacted.by {
            let mut same_files = *own;
            (same_files.compacted.by, same_files.compacted.horizon_ms) =
                (their.compacted.by, their.compacted.horizon_ms);
            if *their != same_files && their.compacted.written_by <= own.compacted.written_by {
                return None;
            }
            changes.push((*own, Some(*their)));
        }
    }
    let (last, new) = changes.last()?;
    let is_replaced = last.name() == damaged.name() && new.is_none_or(|new| new.name() != damaged.name());
    (is_replaced || damaged.base < merged_until).then_some(changes)
}
