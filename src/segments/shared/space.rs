//! What is known of the disk's free space, and what it is kept for. Nothing here calls the disk, which may hang.
//!
//! As the free space falls, it passes these levels. Deleted files go only after the next manifest is written, so if
//! that exceeds 8 MiB, the excess is added to the fixed sizes.
//!
//! - `full` is `katomic.disk.free.bytes.min`, at least 64 MiB. Below it, the disk counts as full. A leader refuses
//!   records if its own disk is full, or if no majority of the voters has room.
//! - `groups` is half of that setting, at least 64 MiB. Below it, a leader also refuses offset commits and joins, and a
//!   follower fetches no segments with a checkpoint.
//! - `records` is half of that setting, at least 32 MiB. Below it, a follower takes no entries with records, however
//!   small. The space above it is for those that were on their way.
//! - `entries` is the next manifest and 1 MiB. Below it, a follower takes no entries at all.
//! - Without space for one write, the log and the segment writer wait. A checkpoint fails, and leaves no file.
//!
//! Followers report their free space with each heartbeat. The leader also keeps room for the open transactions, which a
//! commit or a handover must write.
//!
//! Within 64 MiB of a full disk, a node frees what it can:
//!
//! - It takes a checkpoint every 5 s, and keeps old log files only for the backup and for followers that are reading
//!   them. A full disk keeps none.
//! - It shortens each file in `@linked` that is at least 2 % unused, by copying its last 4 MiB into the segments, step
//!   by step.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::transfers::Offer;
use crate::config::limits::FREE_BYTES_MIN;
use crate::os::Instant;

/// The size of a manifest that [`FREE_BYTES_MIN`] already allows for.
const SMALL_MANIFEST_BYTES: u64 = 8 << 20;
/// What the Raft log needs for votes and purges, and the file system for its own records.
const LAST_BYTES: u64 = 1 << 20;
/// A disk that was full stops counting as full once it has this much room, or has had some for [`ROOM_LASTS`].
const CLEAR_ROOM_BYTES: u64 = 32 << 20;
const ROOM_LASTS: Duration = Duration::from_secs(10);
/// How long a checkpoint that did not fit counts after its last offer. A leader repeats one twice a second.
const SHORTAGE_LASTS: Duration = Duration::from_secs(10);
/// After this time, the same checkpoint is tried again even if the free space has not grown.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The levels of free space, in bytes. The module's header describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segments) struct Levels {
    pub full: u64,
    pub groups: u64,
    pub records: u64,
    pub entries: u64,
}

impl Levels {
    /// Returns the levels for `katomic.disk.free.bytes.min` and the expected size of the next manifest.
    pub fn new(free_bytes_min: u64, manifest_bytes: u64) -> Self {
        let extra = manifest_bytes.saturating_sub(SMALL_MANIFEST_BYTES);
        Self {
            full: free_bytes_min.max(FREE_BYTES_MIN + extra),
            groups: (free_bytes_min / 2).max(FREE_BYTES_MIN + extra),
            records: (free_bytes_min / 2).max(FREE_BYTES_MIN / 2 + extra),
            entries: manifest_bytes + LAST_BYTES,
        }
    }
}

/// An offered checkpoint that did not fit.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    offer: Offer,
    /// The free space with which it would fit.
    needed_bytes: u64,
    tried: Instant,
    offered: Instant,
}

/// The figures of the last check of the disk, and what has changed since.
#[derive(Debug, Default)]
pub(in crate::segments) struct Space {
    free_bytes_min: u64,
    /// The free and the total bytes.
    measured: Mutex<(Option<u64>, Option<u64>)>,
    /// The size of the last manifest, also of one that could not be written.
    manifest_bytes: AtomicU64,
    /// The metadata of the entries that were applied since then. The state has grown by about that much at most.
    grown_bytes: AtomicU64,
    /// The appends that this node has taken from a leader since the last check.
    taken_bytes: AtomicU64,
    shortage: Mutex<Option<Shortage>>,
    /// When space was last lacking, while the disk counts as full.
    lacked_at: Mutex<Option<Instant>>,
}

impl Space {
    pub fn new(free_bytes_min: u64, manifest_bytes: u64) -> Self {
        Self { free_bytes_min, manifest_bytes: manifest_bytes.into(), ..Self::default() }
    }

    pub fn levels(&self) -> Levels {
        let expected = self.manifest_bytes.load(Ordering::Relaxed) + self.grown_bytes.load(Ordering::Relaxed);
        Levels::new(self.free_bytes_min, expected)
    }

    pub fn note_measured(&self, free_bytes: u64, total_bytes: Option<u64>) {
        *self.measured.lock() = (Some(free_bytes), total_bytes);
        self.taken_bytes.store(0, Ordering::Relaxed);
    }

    pub fn measured(&self) -> (Option<u64>, Option<u64>) {
        *self.measured.lock()
    }

    pub fn note_manifest(&self, bytes: u64) {
        self.manifest_bytes.store(bytes, Ordering::Relaxed);
        self.grown_bytes.store(0, Ordering::Relaxed);
    }

    pub fn note_metadata(&self, bytes: usize) {
        self.grown_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Takes an append of `bytes` if the `available` bytes allow it.
    pub fn take_append(&self, available: u64, bytes: u64, has_records: bool) -> bool {
        let levels = self.levels();
        let left = available.saturating_sub(self.taken_bytes.load(Ordering::Relaxed));
        // Records are written to the segments too.
        let fits = match has_records {
            true => left >= levels.records.max(levels.entries + 2 * bytes),
            false => left >= levels.entries + bytes,
        };
        if fits {
            self.taken_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Records the free space that an offered checkpoint needs, or None if it fits.
    pub fn note_shortage(&self, offer: Offer, needed_bytes: Option<u64>, now: Instant) {
        *self.shortage.lock() =
            needed_bytes.map(|needed_bytes| Shortage { offer, needed_bytes, tried: now, offered: now });
    }

    /// Returns the free space that this node needs in order to catch up, while it lacks that.
    pub fn needed_to_catch_up(&self, now: Instant) -> Option<u64> {
        let shortage = self.shortage.lock().filter(|shortage| now.duration_since(shortage.offered) < SHORTAGE_LASTS);
        shortage.map(|shortage| shortage.needed_bytes)
    }

    /// Records an offer. Returns the free space that it needs, if it is known not to fit.
    pub fn note_offer(&self, offer: Offer, now: Instant) -> Option<u64> {
        let (free_bytes, _) = self.measured();
        let mut shortage = self.shortage.lock();
        let shortage = shortage.as_mut().filter(|shortage| now.duration_since(shortage.offered) < SHORTAGE_LASTS)?;
        shortage.offered = now;
        let is_unchanged = shortage.offer == offer && now.duration_since(shortage.tried) < RETRY_AFTER;
        (is_unchanged && free_bytes < Some(shortage.needed_bytes)).then_some(shortage.needed_bytes)
    }

    /// Returns whether the disk counts as full. A little room does not end that at once, because each checkpoint of a
    /// full disk frees some, and the next writes take it again.
    pub fn judge(&self, lacks_space: bool, room_bytes: u64, now: Instant) -> bool {
        let mut lacked_at = self.lacked_at.lock();
        let is_recent = |at: &Instant| room_bytes < CLEAR_ROOM_BYTES && now.duration_since(*at) < ROOM_LASTS;
        *lacked_at = if lacks_space { Some(now) } else { lacked_at.filter(is_recent) };
        lacked_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogIndex, Term};

    const MIB: u64 = 1 << 20;

    #[test]
    fn every_level_of_free_space_leaves_room_for_the_next_manifest() {
        let in_mib = |minimum, manifest| {
            let Levels { full, groups, records, entries } = Levels::new(minimum * MIB, manifest * MIB);
            [full, groups, records, entries].map(|bytes| bytes / MIB)
        };
        assert_eq!(in_mib(64, 1), [64, 64, 32, 2]);
        assert_eq!(in_mib(64, 96), [152, 152, 120, 97]);
        assert_eq!(in_mib(512, 96), [512, 256, 256, 97]);
        assert_eq!(in_mib(512, 1_000), [1_056, 1_056, 1_024, 1_001]);
    }

    #[test]
    fn appends_between_two_checks_of_the_disk_add_up() {
        let space = Space::new(64 * MIB, 0);
        let taken = |has_records| (0..100).take_while(|_| space.take_append(40 * MIB, MIB, has_records)).count();
        assert_eq!((taken(true), taken(false)), (9, 30));
        space.note_measured(40 * MIB, None);
        assert_eq!(taken(true), 9);
    }

    #[test]
    fn a_disk_that_stays_nearly_full_counts_as_full_until_its_room_lasts_or_is_large() {
        let (space, start) = (Space::new(64 * MIB, 0), Instant::now());
        let judge = |lacks, room, seconds| space.judge(lacks, room, start + Duration::from_secs(seconds));
        assert!(!judge(false, MIB, 0), "nothing was refused yet");
        assert!(judge(true, 0, 1) && judge(false, MIB, 6) && judge(true, 0, 9) && judge(false, MIB, 18));
        assert!(!judge(false, MIB, 19));
        assert!(judge(true, 0, 20) && !judge(false, CLEAR_ROOM_BYTES, 20));
    }

    #[test]
    fn a_checkpoint_that_did_not_fit_is_tried_again_when_the_offer_or_the_free_space_changes() {
        let (space, now) = (Space::new(64 * MIB, 0), Instant::now());
        let offer = Offer { index: LogIndex(7), term: Term(1), manifest_bytes: 10 };
        space.note_measured(99, None);
        space.note_shortage(offer, Some(100), now);
        assert_eq!(space.note_offer(offer, now), Some(100));
        assert_eq!(space.note_offer(Offer { index: LogIndex(8), ..offer }, now), None);
        space.note_measured(100, None);
        assert_eq!(space.note_offer(offer, now), None);
        assert_eq!(space.needed_to_catch_up(now), Some(100));
        assert_eq!(space.needed_to_catch_up(now + SHORTAGE_LASTS), None, "the log is sent instead");
    }
}
