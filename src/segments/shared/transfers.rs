//! Holds checkpoints while they are fetched. `transfer/send.rs` says what a hold keeps, and when it ends.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::limits::{TRANSFER_HOLD_MS_MAX, TRANSFER_IDLE_MS_MAX, TRANSFERS_MAX};
use crate::disk::File;
use crate::os::Instant;
use crate::types::{LogIndex, Term};

/// A checkpoint that another node can fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Index of the last entry in it.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
    /// Length of its manifest.
    pub manifest_bytes: u64,
}

/// A durable checkpoint with its open manifest file.
#[derive(Clone, Debug)]
struct Durable {
    offer: Offer,
    manifest: Arc<dyn File>,
}

#[derive(Debug)]
struct Held {
    of: Durable,
    since: Instant,
    used: Instant,
    /// It was offered to another node, so only time ends the hold.
    is_for_peer: bool,
}

#[derive(Debug, Default)]
struct State {
    newest: Option<Durable>,
    /// At most [`TRANSFERS_MAX`], one per checkpoint.
    held: Vec<Held>,
}

impl State {
    fn expire(&mut self, now: Instant) {
        self.held.retain(|held| {
            now.duration_since(held.used) < Duration::from_millis(TRANSFER_IDLE_MS_MAX)
                && now.duration_since(held.since) < Duration::from_millis(TRANSFER_HOLD_MS_MAX)
        });
    }
}

/// The newest durable checkpoint, and those that other nodes are fetching.
#[derive(Debug, Default)]
pub(in crate::segments) struct Transfers {
    state: Mutex<State>,
}

impl Transfers {
    /// Records a new durable manifest. Call it before removing any file that the manifest does not list.
    pub fn wrote(&self, offer: Offer, manifest: Arc<dyn File>) {
        self.state.lock().newest = Some(Durable { offer, manifest });
    }

    pub fn offer(&self, now: Instant) -> Option<Offer> {
        self.hold(now, true)
    }

    fn hold(&self, now: Instant, is_for_peer: bool) -> Option<Offer> {
        let mut state = self.state.lock();
        state.expire(now);
        let newest = state.newest.clone()?;
        let offer = newest.offer;
        if let Some(held) = state.held.iter_mut().find(|held| held.of.offer.index == offer.index) {
            held.used = now;
            held.is_for_peer |= is_for_peer;
            // A later manifest of the same index may have another length, and pieces come from the held one.
            return Some(held.of.offer);
        }
        if state.held.len() >= TRANSFERS_MAX {
            return None;
        }
        state.held.push(Held { of: newest, since: now, used: now, is_for_peer });
        Some(offer)
    }

    /// Holds the newest checkpoint for a reader on this node, which calls [`Transfers::release`] when it is done.
    pub fn hold_here(&self, now: Instant) -> Option<Offer> {
        self.hold(now, false)
    }

    /// Ends the hold on a checkpoint, unless another node may be fetching it.
    pub fn release(&self, checkpoint: LogIndex) {
        self.state.lock().held.retain(|held| held.is_for_peer || held.of.offer.index != checkpoint);
    }

    pub fn manifest(&self, checkpoint: LogIndex, now: Instant) -> Option<Arc<dyn File>> {
        let mut state = self.state.lock();
        state.expire(now);
        let held = state.held.iter_mut().find(|held| held.of.offer.index == checkpoint)?;
        held.used = now;
        Some(held.of.manifest.clone())
    }

    pub fn keep(&self, checkpoint: LogIndex, now: Instant) {
        let mut state = self.state.lock();
        if let Some(held) = state.held.iter_mut().find(|held| held.of.offer.index == checkpoint) {
            held.used = now;
        }
    }

    /// Ends the holds for other nodes that were not used within `idle`.
    pub fn release_idle(&self, now: Instant, idle: Duration) {
        self.state.lock().held.retain(|held| !held.is_for_peer || now.duration_since(held.used) < idle);
    }

    /// Returns the oldest held checkpoint. Files that it may list must not be removed.
    pub fn least(&self, now: Instant) -> Option<LogIndex> {
        let mut state = self.state.lock();
        state.expire(now);
        state.held.iter().map(|held| held.of.offer.index).min()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, FaultyDisk};

    fn durable(index: u64) -> (Offer, Arc<dyn File>) {
        let file = FaultyDisk::new(1).open(Path::new("/m"), true).unwrap();
        (Offer { index: LogIndex(index), term: Term(1), manifest_bytes: 0 }, file)
    }

    #[test]
    fn a_checkpoint_held_for_transfer_is_released_when_idle_or_after_its_time_limit() {
        let transfers = Transfers::default();
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        assert_eq!(transfers.offer(start), None, "there is no checkpoint yet");
        transfers.wrote(durable(7).0, durable(7).1);
        assert_eq!(transfers.offer(start), Some(durable(7).0));
        transfers.wrote(durable(9).0, durable(9).1);
        assert_eq!(transfers.least(start), Some(LogIndex(7)), "a newer one does not end the hold");
        let idle = Duration::from_millis(TRANSFER_IDLE_MS_MAX);
        assert!(transfers.manifest(LogIndex(7), start + idle - second).is_some());
        assert!(transfers.manifest(LogIndex(7), start + idle + second).is_some(), "used meanwhile");
        assert!(transfers.manifest(LogIndex(7), start + idle * 3).is_none());
        assert_eq!(transfers.least(start + idle * 3), None);
        let again = start + idle * 4;
        assert_eq!(transfers.offer(again), Some(durable(9).0));
        let mut now = again;
        while now < again + Duration::from_millis(TRANSFER_HOLD_MS_MAX) {
            assert!(transfers.manifest(LogIndex(9), now).is_some());
            now += idle / 2;
        }
        assert!(transfers.manifest(LogIndex(9), now).is_none(), "not for ever");
    }

    #[test]
    fn a_checkpoint_released_by_a_local_reader_stays_held_for_a_peer() {
        let (transfers, now) = (Transfers::default(), Instant::now());
        transfers.wrote(durable(7).0, durable(7).1);
        transfers.hold_here(now).unwrap();
        transfers.release(LogIndex(7));
        assert_eq!(transfers.least(now), None);
        transfers.hold_here(now).unwrap();
        transfers.wrote(Offer { manifest_bytes: 9, ..durable(7).0 }, durable(7).1);
        assert_eq!(transfers.offer(now), Some(durable(7).0), "the manifest that is held");
        transfers.release(LogIndex(7));
        assert_eq!(transfers.least(now), Some(LogIndex(7)));
    }

    #[test]
    fn the_number_of_checkpoints_held_for_transfer_is_bounded() {
        let (transfers, now) = (Transfers::default(), Instant::now());
        for index in 0..TRANSFERS_MAX as u64 {
            transfers.wrote(durable(index).0, durable(index).1);
            assert!(transfers.offer(now).is_some());
        }
        transfers.wrote(durable(99).0, durable(99).1);
        assert_eq!(transfers.offer(now), None);
    }
}
