//! Returns the unused space of linked files on a full disk, in steps that need almost no free space.
//!
//! A step fills the holes that refer to the end of a file, and then cuts that end off.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::references::{Source, UNKNOWN_LEN};
use super::{BATCH_BYTES_MIN, Holes, Key, Linked, Table, Users};
use crate::segments::manifest::WriteError;

/// A file is cut at multiples of this. No page spans one, so pages that a socket still sends are not zeroed.
const STEP_BYTES: u64 = if cfg!(test) { 512 << 10 } else { 4 << 20 };
/// A file is worth its copy if one of this many bytes is unused.
const UNUSED_SHARE_MIN: u64 = 50;

/// The end of a linked file.
pub(in crate::segments) struct End {
    /// The holes that refer to it, by segment.
    pub holes: Vec<Holes>,
    number: u64,
    /// Where it begins.
    position: u64,
}

impl Linked {
    /// Returns the end of the file that has the greatest unused share, among those that can be shortened now.
    pub fn end_to_cut(&self, is_live: impl Fn(&Key) -> bool) -> Option<End> {
        self.measure_purged();
        let table = self.table.lock();
        let unused_share = |(number, users): (&u64, &Users)| {
            let len = users.source.len.load(Ordering::Relaxed);
            let unused = len.saturating_sub(users.source.used_bytes());
            let is_worth = len != UNKNOWN_LEN && unused >= (len / UNUSED_SHARE_MIN).max(BATCH_BYTES_MIN as u64 / 2);
            let is_readable = !users.source.is_unreadable.load(Ordering::Relaxed);
            (is_worth && is_readable).then(|| (unused * 1_000 / len, *number, len))
        };
        let mut files: Vec<_> = table.sources.iter().filter_map(unused_share).collect();
        files.sort_unstable();
        files.into_iter().rev().find_map(|(_, number, len)| {
            let end = table.end_of(number, (len - 1) / STEP_BYTES * STEP_BYTES)?;
            end.holes.iter().all(|holes| is_live(&holes.of)).then_some(end)
        })
    }

    /// Records the length of each linked file that the Raft log no longer has. Only those may be shortened.
    fn measure_purged(&self) {
        let is_unknown = |source: &Arc<Source>| source.len.load(Ordering::Relaxed) == UNKNOWN_LEN;
        let unknown: Vec<_> =
            self.table.lock().sources.values().map(|it| it.source.clone()).filter(is_unknown).collect();
        for source in unknown {
            let file = source.open().ok().filter(|file| file.links().is_ok_and(|links| links == 1));
            source.len.store(file.and_then(|file| file.len().ok()).unwrap_or(UNKNOWN_LEN), Ordering::Relaxed);
        }
    }

    /// Cuts off an end whose holes are filled, unless a reader is still there.
    pub fn cut(&self, end: &End) -> Result<(), WriteError> {
        let source = {
            let table = self.table.lock();
            let is_unused = table.end_of(end.number, end.position).is_some_and(|now| now.holes.is_empty());
            table.sources.get(&end.number).filter(|_| is_unused).map(|users| users.source.clone())
        };
        let Some(source) = source else { return Ok(()) };
        // After a crash, no list may refer to the end. That includes the references of removed segments.
        source.is_changed.store(true, Ordering::Relaxed);
        self.sync()?;
        let cut = || -> io::Result<()> {
            let file = source.open()?;
            // An operator's copy of the directory may share the file.
            let is_own = file.links()? == 1;
            source.len.store(if is_own { end.position } else { UNKNOWN_LEN }, Ordering::Relaxed);
            if is_own { file.set_len(end.position) } else { Ok(()) }
        };
        if let Err(error) = cut() {
            tracing::warn!(file = %source.path.display(), %error, "cannot shorten a linked log file");
            source.is_unreadable.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Table {
    /// Returns the end of a file from `position` on. Returns None while a reader holds the file, or holds a removed
    /// segment that refers to it.
    fn end_of(&self, number: u64, position: u64) -> Option<End> {
        let Users { source, segments } = self.sources.get(&number)?;
        let (mut holes, mut holders) = (Vec::new(), 1);
        for of in segments {
            let all = self.segments.get(of).into_iter().flat_map(|references| references.of(source));
            let in_end = all.inspect(|_| holders += 1).filter(|(hole, at)| at + (hole.end - hole.start) > position);
            let ranges: Vec<_> = in_end.map(|(hole, _)| hole).collect();
            let bytes_left = ranges.iter().map(|hole| hole.end - hole.start).sum();
            holes.extend((!ranges.is_empty()).then_some(Holes { of: *of, ranges, bytes_left, number }));
        }
        (Arc::strong_count(source) == holders).then_some(End { holes, number, position })
    }
}
