//! Answers a leader's heartbeat without waiting for this node's disk.
//!
//! openraft answers a heartbeat only when all earlier entries are synced, so slow disks on the followers would cost the
//! leader its lease. A heartbeat acknowledges no entry. It only needs the promise not to vote, which holds once Raft
//! has seen the heartbeat and the leader's vote is on disk.

use std::io;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cross_check::Local;
use crate::log::raft::elections::SYNC_WITHIN;
use crate::log::raft::types::TypeConfig;

/// How long to wait for Raft's own response before responding early.
const RAFT_ANSWERS_WITHIN: Duration = Duration::from_millis(10);

/// Responds to heartbeats, and distinguishes a slow disk from a hung one.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The end of the synced log while heartbeats are answered early, and since when it has been there.
    stuck_at: Mutex<Option<(u64, Instant)>>,
}

impl Heartbeats {
    /// Hands a request to Raft, and returns the answer for the leader.
    pub async fn answer(
        &self,
        local: &Local,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        let (vote, came, is_empty) = (request.vote, TypeConfig::now(), request.entries.is_empty());
        let matched = request.prev_log_id;
        let promised = async {
            tokio::time::sleep(RAFT_ANSWERS_WITHIN).await;
            let has_seen = local.raft.with_raft_state(move |state| {
                *state.vote_ref() == vote && state.vote_last_modified().is_some_and(|at| at >= came)
            });
            has_seen.await.unwrap_or(false) && local.store.vote() == Some(vote) && !self.disk_hangs(local)
        };
        tokio::select! {
            biased;
            response = local.raft.append_entries(request) => {
                *self.stuck_at.lock() = None;
                response.map_err(io::Error::other)
            }
            true = promised, if is_empty => Ok(Ok(matched)),
        }
    }

    /// Returns whether no sync has ended for [`SYNC_WITHIN`]. The leader must then see this node as down.
    fn disk_hangs(&self, local: &Local) -> bool {
        let synced_end = *local.store.durable().borrow();
        let mut stuck_at = self.stuck_at.lock();
        let since = stuck_at.filter(|(end, _)| *end == synced_end).map_or_else(Instant::now, |(_, since)| since);
        *stuck_at = Some((synced_end, since));
        since.elapsed() >= SYNC_WITHIN
    }
}
