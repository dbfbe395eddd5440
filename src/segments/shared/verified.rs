//! Remembers for up to a minute which batches were verified, so that many groups can read them for the cost of one.
//!
//! A *stretch* leads from a batch to the first batch that begins in a later cell of the file. So readers that start
//! at different offsets soon use the same stretches. They belong to an open file and not to its name: a file that
//! replaces it has none.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::disk::File;
use crate::os::Instant;
use crate::segments::format::walk::Place;

/// A read of remembered batches still verifies about one cell, in the parts at its two ends.
const CELL_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 32 << 10 };
/// How long a verification is trusted at most.
const AGE_MAX: Duration = Duration::from_secs(60);
/// The stretches of one generation. They take up to 5 MiB, and cover 1.5 GiB or more of sequential reads.
const STRETCHES_MAX: usize = if cfg!(test) { 1_000 } else { 50_000 };
/// A file's own entry takes as much memory as this many stretches.
const STRETCHES_PER_FILE: usize = 8;

/// Consecutive verified batches without a filler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segments) struct Stretch {
    pub end: Place,
    pub records: u64,
}

/// Returns the first position of the next cell.
pub(in crate::segments) fn cell_end(position: u64) -> u64 {
    (position / CELL_BYTES + 1) * CELL_BYTES
}

struct OfFile {
    /// Keeps other files from getting its address, but does not keep it open.
    _file: Weak<dyn File>,
    /// By the position of their first batch.
    stretches: HashMap<u64, Stretch>,
}

/// What was verified from one moment on. It is forgotten as a whole.
struct Generation {
    since: Instant,
    files: HashMap<usize, OfFile>,
    size: usize,
}

impl Generation {
    fn new(since: Instant) -> Self {
        Self { since, files: HashMap::new(), size: 0 }
    }
}

/// The stretches of all files: the generation that grows, and the one before it.
pub(in crate::segments) struct Verifications(Mutex<[Generation; 2]>);

fn address(file: &Arc<dyn File>) -> usize {
    Arc::as_ptr(file).addr()
}

impl Verifications {
    pub fn new() -> Self {
        Self(Mutex::new([Instant::now(); 2].map(Generation::new)))
    }

    /// Joins the stretches from `start` on while their end `fits`. The result is empty if none begins there.
    pub fn follow(&self, file: &Arc<dyn File>, start: Place, now: Instant, fits: impl Fn(&Place) -> bool) -> Stretch {
        let generations = self.0.lock();
        let trusted =
            generations.each_ref().map(|it| it.files.get(&address(file)).filter(|_| now < it.since + AGE_MAX));
        let from = |place: &Place| trusted.iter().flatten().find_map(|it| it.stretches.get(&place.position));
        let mut joined = Stretch { end: start, records: 0 };
        while let Some(next) = from(&joined.end).filter(|next| fits(&next.end)) {
            joined = Stretch { end: next.end, records: joined.records + next.records };
        }
        joined
    }

    /// Adds stretches, each with the position of its first batch, that were read from the file after `began`.
    pub fn add(&self, file: &Arc<dyn File>, began: Instant, stretches: Vec<(u64, Stretch)>) {
        if stretches.is_empty() || stretches.len() > STRETCHES_MAX {
            return;
        }
        let [newer, older] = &mut *self.0.lock();
        // A generation would make an earlier verification look younger than it is.
        if began < newer.since {
            return;
        }
        if began >= newer.since + AGE_MAX / 2 || newer.size + stretches.len() > STRETCHES_MAX {
            *older = std::mem::replace(newer, Generation::new(began));
        }
        newer.size += stretches.len();
        let of_file = newer.files.entry(address(file)).or_insert_with(|| {
            newer.size += STRETCHES_PER_FILE;
            OfFile { _file: Arc::downgrade(file), stretches: HashMap::new() }
        });
        of_file.stretches.extend(stretches);
    }

    /// Forgets everything, also what reads that are under way will add.
    pub fn clear(&self) {
        *self.0.lock() = [Instant::now(); 2].map(Generation::new);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, FaultyDisk};

    fn open() -> Arc<dyn File> {
        FaultyDisk::new(1).open(Path::new("/log"), true).unwrap()
    }

    fn place(position: u64) -> Place {
        Place { position, offset: position as i64, epoch: 0 }
    }

    fn steps(positions: std::ops::Range<u64>) -> Vec<(u64, Stretch)> {
        positions.map(|at| (at, Stretch { end: place(at + 1), records: 1 })).collect()
    }

    #[test]
    fn no_verification_is_trusted_for_over_a_minute() {
        let (all, file, began) = (Verifications::new(), open(), Instant::now());
        let at = |second| began + Duration::from_secs(second);
        for now in 0..200 {
            all.add(&file, at(now), steps(now..now + 1));
            // A slow read ends late.
            all.add(&file, at(now.saturating_sub(45)), steps(1_000 + now..1_001 + now));
            let is_known = |from, later| all.follow(&file, place(from), at(now + later), |_| true).records > 0;
            assert!((now.saturating_sub(29)..=now).all(|second| is_known(second, 0)), "at {now}");
            assert!((0..now.saturating_sub(59)).all(|second| !is_known(second, 0)), "at {now}");
            assert!(!is_known(now, 60) && (now < 45 || !is_known(1_000 + now, 15)), "at {now}");
        }
    }

    #[test]
    fn the_oldest_verifications_make_room() {
        let (all, file, now) = (Verifications::new(), open(), Instant::now());
        (0..100).for_each(|read| all.add(&file, now, steps(100 * read..100 * read + 100)));
        let known = (0..10_000).filter(|at| all.follow(&file, place(*at), now, |_| true).records > 0);
        let known: Vec<_> = known.collect();
        assert!((900..=2 * STRETCHES_MAX).contains(&known.len()) && known[0] + known.len() as u64 == 10_000);
    }

    #[test]
    fn a_file_is_closed_and_no_other_gets_its_verifications() {
        let (all, now) = (Verifications::new(), Instant::now());
        for _ in 0..50 {
            let file = open();
            assert_eq!(all.follow(&file, place(0), now, |_| true).records, 0);
            all.add(&file, now, steps(0..3));
            assert_eq!(
                (all.follow(&file, place(0), now, |end| end.position < 3).records, Arc::strong_count(&file)),
                (2, 1)
            );
        }
    }
}
