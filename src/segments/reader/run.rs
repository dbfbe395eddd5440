//! Verifies a run of batches, and counts its records. A fetch can pass over those that were verified a moment ago.

use std::ops::Range;

use bytes::Bytes;

use super::Reading;
use crate::os::Instant;
use crate::segments::format::walk::{Fault, Header, Place, Walk};
use crate::segments::shared::verified::{Stretch, cell_end};

/// What a run of verified batches holds.
#[derive(Default)]
pub(super) struct Verified {
    pub records: u64,
    /// Where its fillers are in the file.
    pub fillers: Vec<Range<u64>>,
}

impl Verified {
    /// Copies the other batches out of `bytes`, which begin at the position `start`.
    pub(super) fn without_fillers(&self, start: u64, bytes: &[u8]) -> Bytes {
        let (mut kept, mut from) = (Vec::with_capacity(bytes.len()), 0);
        for filler in &self.fillers {
            kept.extend_from_slice(&bytes[from..(filler.start - start) as usize]);
            from = (filler.end - start) as usize;
        }
        kept.extend_from_slice(&bytes[from..]);
        kept.into()
    }

    fn add(&mut self, header: &Header) {
        self.records += u64::from(header.records);
        if header.is_filler() {
            self.fillers.push(header.position..header.end());
        }
    }
}

/// Verifies batches while `is_wanted` holds.
pub(super) fn verify_while(
    walk: &mut Walk,
    is_wanted: impl Fn(&Header) -> bool,
    found: &mut Verified,
) -> Result<(), Fault> {
    while let Some(header) = walk.peek()?.filter(&is_wanted) {
        walk.verify(&header)?;
        found.add(&header);
    }
    Ok(())
}

impl Reading<'_> {
    /// Moves past the batches that end by the position `end_max` and begin below the offset `until`. Verifies those
    /// that are not remembered, and remembers them.
    pub(super) fn verify_unless_remembered(
        &self,
        walk: &mut Walk,
        end_max: u64,
        until: i64,
        found: &mut Verified,
    ) -> Result<(), Fault> {
        let (began, memory, mut fresh) = (Instant::now(), &self.shared.verifications, Vec::new());
        let fits = |end: &Place| end.position <= end_max && end.offset <= until;
        let mut misses = 0;
        loop {
            let known = memory.follow(&self.log, walk.place(), began, fits);
            misses = if known.end == walk.place() { misses + 1 } else { 1 };
            walk.trust_until(known.end);
            found.records += known.records;
            let (start, records, fillers) = (known.end.position, found.records, found.fillers.len());
            let is_wanted = |next: &Header| next.end() <= end_max && next.base < until;
            // A reader's first and last stretch are often the only unknown ones. Reading ahead would be wasted then.
            let horizon = if misses > 1 { end_max } else { cell_end(start).min(end_max) };
            walk.expect_until(horizon);
            while walk.place().position < cell_end(start) {
                let Some(header) = walk.peek()?.filter(is_wanted) else {
                    memory.add(&self.log, began, fresh);
                    return Ok(());
                };
                walk.expect_until(horizon.max(header.end()));
                walk.verify(&header)?;
                found.add(&header);
            }
            if found.fillers.len() == fillers {
                fresh.push((start, Stretch { end: walk.place(), records: found.records - records }));
            }
        }
    }
}
