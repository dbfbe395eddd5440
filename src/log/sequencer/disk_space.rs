//! Decides which requests are refused on a nearly full disk. A node stops if it cannot write its log, so requests are
//! refused before the space runs out.

use std::sync::atomic::Ordering;

use super::Sequencer;
use crate::leader::request::Request;
use crate::leader::request::queues::{QueueRequest, ShareRequest};

/// How full the disk of a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct DiskStatus {
    /// The node stores no more records: a leader refuses them, and a follower falls behind.
    pub is_full: bool,
    pub free_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
    /// `katomic.disk.free.bytes.min`.
    pub min_free_bytes: u64,
}

impl Sequencer {
    /// Returns whether this node's disk is full, without a call to the disk. It counts as full while a refused write
    /// would be refused again. Writes stop shortly before the free space reaches its minimum, so the free space alone
    /// would never show a full disk.
    pub(crate) fn is_disk_full(&self) -> bool {
        let segments = self.replica.segments();
        let available = segments.room_bytes();
        let fits = |refused| (refused <= available).then_some(0);
        let still_refused = self.refused_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err();
        still_refused || segments.is_out_of_space()
    }

    /// Returns how full the disk is.
    pub(crate) fn disk_status(&self) -> DiskStatus {
        let segments = self.replica.segments();
        DiskStatus {
            is_full: self.is_disk_full(),
            free_bytes: segments.free_bytes().ok(),
            total_bytes: segments.total_bytes().ok(),
            min_free_bytes: segments.min_free_bytes(),
        }
    }

    /// Returns whether a request must be refused because its entry might not fit on the disk. It is not queued, because
    /// space may never become free. Requests that only read or that free space are always admitted.
    pub(super) fn lacks_space(&self, request: &Request) -> bool {
        let segments = self.replica.segments();
        if uses_reserve(request) {
            return !segments.has_reserve();
        }
        if !request.takes_space() {
            return false;
        }
        // Written to the log and the segments. A large transaction also goes to its hidden partition.
        let requested = request.record_bytes() * if request.transactional_id().is_some() { 3 } else { 2 };
        // Read in this order: apply lowers the free space by an entry's bytes before they stop being in flight. The
        // other order would miss an entry that is applied between the two reads.
        let needed = (2 * self.in_flight.bytes() + requested) as u64;
        let is_full = segments.is_out_of_space() || segments.room_bytes() < needed;
        if is_full && requested > 0 {
            self.refused_bytes.fetch_max(requested as u64, Ordering::Relaxed);
        }
        is_full && !(self.ends_stored_transaction(request) && segments.has_room_to_end_stage())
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
