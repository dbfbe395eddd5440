//! Decides which requests are refused because this node's disk, or those of too many followers, are nearly full. They
//! are refused before the space runs out, so that the entries that free space can still be committed.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Sequencer;
use crate::leader::request::Request;
use crate::leader::request::queues::{QueueRequest, ShareRequest};
use crate::log::fitness::Cause;

/// How far the last records may take the followers below their minimum free space, of which they have set aside more.
/// They then report a full disk. If writes stopped short of it, no node would.
const OVERSHOOT_BYTES: u64 = 8 << 20;

/// How full the disk of a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct DiskStatus {
    /// The node stores no more records: a leader refuses them, and a follower falls behind or cannot catch up.
    pub is_full: bool,
    pub free_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
    /// `katomic.disk.free.bytes.min`, or more if the node needs that for its next checkpoint or to catch up.
    pub min_free_bytes: u64,
}

/// What [`Sequencer::follow_space`] last found.
#[derive(Debug)]
pub(super) struct Budget {
    /// The room of a majority of the voters, apart from this node.
    room_bytes: AtomicU64,
    /// The total of the proposals that this room is known to include.
    reported_bytes: AtomicU64,
    /// The records of open transactions that only the leader's memory has. A commit or a handover logs them.
    unlogged_bytes: AtomicU64,
}

impl Default for Budget {
    fn default() -> Self {
        Self { room_bytes: u64::MAX.into(), reported_bytes: 0.into(), unlogged_bytes: 0.into() }
    }
}

impl Sequencer {
    /// Returns whether this node's own disk is full, without a call to the disk. It counts as full while a refused
    /// write would be refused again. Writes stop shortly before the free space reaches its minimum, so the free space
    /// alone would never show a full disk.
    pub(crate) fn is_disk_full(&self) -> bool {
        let segments = self.replica.segments();
        let available = segments.room_bytes().saturating_sub(self.set_aside_bytes());
        let fits = |refused| (refused <= available).then_some(0);
        let still_refused = self.refused_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err();
        segments.counts_as_full(still_refused)
    }

    /// Returns how full the disk was at its last check.
    pub(crate) fn disk_status(&self) -> DiskStatus {
        let segments = self.replica.segments();
        let (free_bytes, total_bytes) = segments.measured_bytes();
        DiskStatus {
            is_full: self.is_disk_full(),
            free_bytes,
            total_bytes,
            min_free_bytes: segments.needed_free_bytes(),
        }
    }

    /// Returns whether a follower reports a full disk to this node.
    pub(in crate::log) fn has_full_follower(&self) -> bool {
        let me = self.lease.me();
        self.fitness.unfit_nodes(me).into_iter().any(|(node, cause)| node != me && cause == Cause::DiskFull)
    }

    /// Returns the bytes of all proposals that are no longer in flight.
    pub(in crate::log) fn settled_bytes(&self) -> u64 {
        self.in_flight.total_bytes().saturating_sub(self.in_flight.bytes() as u64)
    }

    /// Records the room of a majority of the voters, as it was at the earlier [`Sequencer::settled_bytes`] `reported`.
    pub(in crate::log) fn follow_space(&self, room_bytes: u64, reported: u64) {
        let unlogged = self.serving().map_or(0, |_| self.unlogged_bytes());
        let budget = &self.in_flight.space;
        budget.room_bytes.store(room_bytes, Ordering::Relaxed);
        budget.reported_bytes.store(reported, Ordering::Relaxed);
        budget.unlogged_bytes.store(unlogged, Ordering::Relaxed);
    }

    fn unlogged_bytes(&self) -> u64 {
        let leader = &self.state.lock().leader;
        leader.stats().staged_bytes - leader.staging_stats().logged_bytes
    }

    /// Returns the room that is kept for the open transactions in memory.
    pub(in crate::log) fn set_aside_bytes(&self) -> u64 {
        2 * self.in_flight.space.unlogged_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether a request must be refused because its entry might not fit on this disk or on those of a
    /// majority. It is not queued, because space may never become free. Requests that only read or that free space are
    /// always admitted.
    pub(super) fn lacks_space(&self, request: &Request) -> bool {
        let segments = self.replica.segments();
        if uses_reserve(request) {
            return !segments.has_reserve();
        }
        if !request.takes_space() {
            return false;
        }
        // Written to the log and the segments. A large transaction also goes to its hidden partition.
        let requested = (request.record_bytes() * if request.transactional_id().is_some() { 3 } else { 2 }) as u64;
        let set_aside = if requested > 0 { self.set_aside_bytes() } else { 0 };
        // Read in this order: apply lowers the free space by an entry's bytes before they stop being in flight. The
        // other order would miss an entry that is applied between the two reads.
        let needed = 2 * self.in_flight.bytes() as u64 + requested + set_aside;
        let is_full = segments.is_out_of_space() || segments.room_bytes() < needed;
        if is_full && requested > 0 {
            self.refused_bytes.fetch_max(requested, Ordering::Relaxed);
        }
        (is_full || self.majority_lacks(requested, set_aside))
            && !(self.ends_stored_transaction(request) && segments.has_room_to_end_stage())
    }

    /// Returns whether this node's disk takes the records of a collected standby.
    pub(in crate::log) fn has_own_space_for(&self, record_bytes: u64) -> bool {
        fits_into(self.replica.segments().room_bytes(), record_bytes)
    }

    fn majority_lacks(&self, requested: u64, set_aside: u64) -> bool {
        let budget = &self.in_flight.space;
        let room = budget.room_bytes.load(Ordering::Relaxed);
        let unreported = self.in_flight.total_bytes().saturating_sub(budget.reported_bytes.load(Ordering::Relaxed));
        // Open transactions can commit only while the followers have some room.
        let overshoot = if set_aside == 0 { OVERSHOOT_BYTES } else { 0 };
        room == 0 || room.saturating_add(overshoot) < 2 * unreported + requested + set_aside
    }

    /// Returns whether a request ends a transaction that is on disk. The commit of a spilled stage has reserved space,
    /// and its abort frees space. One in send order needs only its markers, and consumers wait for them.
    fn ends_stored_transaction(&self, request: &Request) -> bool {
        let transactional_id = match request {
            Request::EndTxn(end) => Some(&end.transactional_id),
            Request::InitProducerId(init) => init.transactional_id.as_ref(),
            _ => None,
        };
        let machine = self.replica.read();
        transactional_id.is_some_and(|id| machine.has_spilled_stage(id) || machine.open().get(id).is_some())
    }
}

/// Returns whether acknowledged records, which go to the log and the segments, fit into a disk's room.
pub(in crate::log) fn fits_into(room_bytes: u64, record_bytes: u64) -> bool {
    room_bytes.saturating_add(OVERSHOOT_BYTES) >= 2 * record_bytes
}

/// Returns whether a request writes a small entry that consumers need in order to keep reading on a full disk.
///
/// Members can still send heartbeats and leave when the reserve is used up. The number of members bounds those writes.
fn uses_reserve(request: &Request) -> bool {
    match request {
        Request::OffsetCommit(_) | Request::JoinGroup(_) | Request::SyncGroup(_) => true,
        Request::ConsumerGroupHeartbeat(heartbeat) => heartbeat.member_epoch == 0,
        Request::Queue(queue) => match &**queue {
            QueueRequest::Group(_, ShareRequest::Heartbeat(heartbeat)) => heartbeat.epoch == 0,
            QueueRequest::Group(_, ShareRequest::Session(_) | ShareRequest::Reset(_)) => true,
            QueueRequest::Jobs(atomic, _) => atomic.writes.as_ref().is_some_and(|writes| writes.batches.is_empty()),
            _ => false,
        },
        _ => false,
    }
}
