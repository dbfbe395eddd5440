//! Checks the disk's free space, and answers the questions that the log asks about it.

use std::time::Duration;

use super::{SPACE_INTERVAL, Stop, Writer};
use crate::config::limits::FREE_BYTES_MIN;
use crate::os::Instant;
use crate::segments::{Offer, Segments};

/// Written bytes that trigger an earlier free-space check.
const SPACE_INTERVAL_BYTES: usize = 16 << 20;
/// On a nearly full disk, an offered checkpoint keeps deleted files for only this long after its last use.
const HOLD_IDLE_MAX: Duration = Duration::from_secs(3);

impl Writer {
    pub(super) fn check_free_space(&mut self) -> Result<(), Stop> {
        let due = self.space_checked_at.is_none_or(|at| at.elapsed() >= SPACE_INTERVAL);
        if !due && self.bytes_since_space < SPACE_INTERVAL_BYTES {
            return Ok(());
        }
        self.space_checked_at = Some(Instant::now());
        self.bytes_since_space = 0;
        let shared = &self.shared;
        let total_bytes = shared.files.disk().total_bytes(shared.files.dir()).ok();
        let free_bytes = self.free_bytes()?;
        shared.queue.set_aside_for_copies(self.bytes_to_copy());
        shared.queue.set_free(free_bytes, shared.space.levels());
        shared.space.note_measured(free_bytes, total_bytes);
        if self.is_space_scarce() {
            shared.transfers.release_idle(Instant::now(), HOLD_IDLE_MAX);
        }
        Ok(())
    }

    pub(super) fn free_bytes(&self) -> Result<u64, Stop> {
        let dir = self.files().dir();
        self.files().disk().free_bytes(dir).map_err(|error| Stop::Failed(format!("{}: {error}", dir.display())))
    }

    /// See [`Segments::is_space_scarce`].
    pub(super) fn is_space_scarce(&self) -> bool {
        is_scarce(&self.shared)
    }
}

fn is_scarce(shared: &crate::segments::shared::Shared) -> bool {
    shared.queue.headroom() < FREE_BYTES_MIN as i64 || shared.space.needed_to_catch_up(Instant::now()).is_some()
}

/// None of these calls the disk.
impl Segments {
    /// Returns whether the disk is so nearly full that the node should free what it can.
    pub(crate) fn is_space_scarce(&self) -> bool {
        is_scarce(&self.shared)
    }

    /// Returns whether the disk counts as full. `refuses` says whether the caller refuses a write for a lack of room.
    pub(crate) fn counts_as_full(&self, refuses: bool) -> bool {
        let (space, now) = (&self.shared.space, Instant::now());
        let lacks_space = refuses || self.is_out_of_space() || space.needed_to_catch_up(now).is_some();
        space.judge(lacks_space, self.room_bytes(), now)
    }

    /// Returns the free and the total bytes of the disk at the last check.
    pub(crate) fn measured_bytes(&self) -> (Option<u64>, Option<u64>) {
        self.shared.space.measured()
    }

    /// Returns the free space without which the disk is full: the configured minimum, or more for a large manifest or
    /// for a checkpoint that this node must fetch.
    pub(crate) fn needed_free_bytes(&self) -> u64 {
        let space = &self.shared.space;
        space.levels().full.max(space.needed_to_catch_up(Instant::now()).unwrap_or(0))
    }

    /// Returns whether this follower has space for new entries of this size, and counts them if so.
    pub(crate) fn take_append(&self, bytes: u64, has_records: bool) -> bool {
        let available = self.shared.queue.available_bytes(has_records);
        self.shared.space.take_append(available, bytes, has_records)
    }

    /// Records an offer of a checkpoint. Returns the free space that it needs, if it is known not to fit.
    pub(crate) fn note_offer(&self, offer: Offer) -> Option<u64> {
        self.shared.space.note_offer(offer, Instant::now())
    }
}
