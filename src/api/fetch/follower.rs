//! Decides whether a follower serves a fetch. NOT_LEADER_OR_FOLLOWER sends a consumer back to the leader.
//!
//! It serves only consumers that the leader can have redirected, and only while it is fresh. That bounds how late they
//! see a transaction, and how late a revoked right acts.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::spread;
use crate::api::view::{PartitionRole, id};
use crate::api::{Api, Call};
use crate::egress::MoveReason;
use crate::leader::request::habits::STAYS_WITH_A_REFUSING_FOLLOWER;
use crate::types::{Offset, TopicPartition};

/// How often a waiting fetch checks that its follower still serves.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How long a stopping follower waits for its readers to leave. A response takes about as long.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Returns whether this node, which does not lead, serves the fetch. `by_rack` says that racks decide for its client.
pub(super) fn serves(call: &Call<'_>, role: PartitionRole, by_rack: bool, now: Instant) -> bool {
    let mut state = call.api.reading.state();
    let reason = match refusal(call.api) {
        Some(reason) => Some(reason),
        None if !matches!(role, PartitionRole::Follows(_)) => Some(MoveReason::Stale),
        None if by_rack => None,
        None if !spread::may_move(call, &state) => Some(MoveReason::NotAllowed),
        None if call.api.log.declines_moved_readers() => Some(MoveReason::Stopping),
        None => state.visit.reason_to_end(now),
    };
    match reason {
        Some(reason) if state.visit.end(now) => call.api.log.egress().count_move(reason),
        Some(_) => {}
        None => state.visit.served(None, now),
    }
    reason.is_none()
}

/// Returns why this follower serves no consumer at all now.
pub(super) fn refusal(api: &Api) -> Option<MoveReason> {
    if api.reading.node.is_stopping.load(Ordering::Relaxed) {
        return Some(MoveReason::Stopping);
    }
    (!api.cluster.is_fresh()).then_some(MoveReason::Stale)
}

/// Returns the leader and its epoch, if a refusal must also name it as the preferred replica.
pub(super) fn way_back(call: &Call<'_>, role: PartitionRole) -> Option<(i32, i32)> {
    if matches!(role, PartitionRole::Leads(_))
        || !call.caller.has(STAYS_WITH_A_REFUSING_FOLLOWER)
        || !call.api.names_leaders()
    {
        return None;
    }
    let status = call.api.cluster.status();
    Some((id(status.leader.filter(|leader| *leader != status.node_id)?).0, status.term.leader_epoch()))
}

/// Runs a read. Fails if this follower stops serving before it ends.
pub(super) async fn while_serving<T>(api: &Api, read: impl Future<Output = T>) -> Result<T, MoveReason> {
    let mut read = std::pin::pin!(read);
    loop {
        let result = tokio::time::timeout(CHECK_EVERY, &mut read).await.ok();
        match (refusal(api), result) {
            (Some(reason), _) => return Err(reason),
            (None, Some(result)) => return Ok(result),
            (None, None) => {}
        }
    }
}

/// Records that all of a connection's partitions are refused.
pub(super) fn note_refusal(api: &Api, reason: MoveReason) {
    if api.reading.state().visit.end(Instant::now()) {
        api.log.egress().count_move(reason);
    }
}

/// Records a position that this follower has not reached. librdkafka would ask for it until its redirect expires.
pub(super) fn note_past_end(api: &Api, position: (TopicPartition, Offset)) {
    api.reading.state().visit.served(Some(position), Instant::now());
}

impl Api {
    /// Sends this follower's consumers back to the leader before a stop, so that they need not wait for a timeout.
    pub(crate) async fn send_readers_back(self) {
        let (readers, began) = (&self.reading.node, Instant::now());
        readers.is_stopping.store(true, Ordering::Relaxed);
        while began.elapsed() < LEAVE_WITHIN && readers.all().iter().any(|it| it.state().visit.is_active(began)) {
            tokio::time::sleep(CHECK_EVERY / 5).await;
        }
    }
}
