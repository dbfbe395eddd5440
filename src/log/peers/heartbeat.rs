//! Answers a leader's heartbeat without waiting for this node's disk.
//!
//! openraft answers a heartbeat only when all earlier entries are synced, so slow disks on the followers would cost the
//! leader its lease. A heartbeat acknowledges no entry. It only needs the promise not to vote, which holds once Raft
//! has seen the heartbeat and the leader's vote is on disk.
//!
//! A follower appends its fitness to each heartbeat response, as postcard (`Report` in `log/fitness/mod.rs`). If its
//! disk stalls and Raft does not respond, it sends the report alone, as a frame of kind 14. Earlier releases ignore the
//! appended bytes, take kind 14 for a failed heartbeat, and count as having free space.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::cross_check::Local;
use super::{Peers, message};
use crate::log::fitness::followers::Outcome;
use crate::log::fitness::{Cause, Fitness, Report};
use crate::log::raft::elections::SYNC_WITHIN;
use crate::log::raft::types::{RaftMetrics, TypeConfig};

/// How long to wait for Raft's own response before responding early.
const RAFT_ANSWERS_WITHIN: Duration = Duration::from_millis(10);
/// How long a node whose disk hangs waits for Raft, before it sends only its report.
const REPORT_ONLY_AFTER: Duration = Duration::from_millis(500);

/// Responds to heartbeats, and distinguishes a slow disk from a hung one.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// The end of the synced log while heartbeats are answered early, and since when it has been there.
    stuck_at: Mutex<Option<(u64, Instant)>>,
    fitness: OnceLock<Arc<Fitness>>,
    arrivals: watch::Sender<()>,
}

impl Peers {
    /// Makes the answers to heartbeats read and update the sequencer's `fitness`. Call it before any connection.
    pub(in crate::log) fn share_fitness(&self, fitness: Arc<Fitness>) {
        let first = self.heartbeats.fitness.set(fitness).is_ok();
        assert!(first, "the fitness is shared before its first use");
    }

    pub(in crate::log) fn fitness(&self) -> &Fitness {
        self.heartbeats.fitness.get_or_init(Arc::default)
    }

    /// Returns the leader, also while Raft waits for the disk. See [`Fitness::newest_leader`].
    pub(in crate::log) fn leader(&self, metrics: &RaftMetrics) -> Option<u64> {
        self.fitness().newest_leader(metrics.current_leader, metrics.current_term).0
    }

    /// Returns the kind and the body of the frame that answers a heartbeat. This node's report follows the result,
    /// where earlier builds ignore it.
    pub(super) async fn answer_heartbeat(
        &self,
        local: &Local,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<(u8, Vec<Bytes>)> {
        let leader = request.vote.leader_id;
        if request.vote.committed {
            self.fitness().hear_leader(leader.voted_for, leader.term);
        }
        self.heartbeats.arrivals.send_replace(());
        let stalled = async {
            tokio::time::sleep(REPORT_ONLY_AFTER).await;
            while self.fitness().own().unfit != Some(Cause::DiskStalled) {
                tokio::time::sleep(REPORT_ONLY_AFTER).await;
            }
        };
        tokio::select! {
            biased;
            result = self.heartbeats.answer(local, request) => {
                let result = message::encode_appended(&result?.map_err(Into::into));
                Ok((message::APPENDED, vec![result, self.encode_own_report()]))
            }
            () = stalled => Ok((message::REPORT_ONLY, vec![self.encode_own_report()])),
        }
    }

    fn encode_own_report(&self) -> Bytes {
        let room_bytes = self.catch_up.segments().room_bytes();
        Report { room_bytes, ..self.fitness().own() }.encode().into()
    }

    /// Records the report in the `rest` of a follower's answer to a heartbeat, if there is one.
    pub(super) fn hear_report(&self, follower: u64, rest: &[u8]) {
        self.fitness().followers.note(follower, Report::decode(rest).map_or(Outcome::Answered, Outcome::Reported));
    }

    /// Records that a heartbeat has failed. Only after a timeout can the follower still be there.
    pub(super) fn note_failed_heartbeat(&self, follower: u64, error: &io::Error) {
        if error.kind() != io::ErrorKind::TimedOut {
            self.fitness().followers.note(follower, Outcome::Disconnected);
        }
    }

    /// Returns the list for a heartbeat: this leader, and the in-sync voters from the best successor on. A leader
    /// without a quorum sends an empty one, so that its followers do not count it as a leader.
    pub(super) fn in_sync_ranked(&self) -> Vec<u64> {
        let Some(raft) = self.raft.get() else { return Vec::new() };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.replication.is_none() || self.cross_check.sequencer().is_some_and(|it| it.is_alone()) {
            return Vec::new();
        }
        let mut in_sync = self.progress(&metrics).in_sync;
        let succession = self.fitness().succession.lock();
        in_sync.sort_by_key(|id| (*id != metrics.id, succession.iter().position(|it| it == id).unwrap_or(usize::MAX)));
        in_sync
    }

    /// Returns the list of the last heartbeat.
    pub(in crate::log) fn succession(&self) -> Vec<u64> {
        self.last_heard.lock().in_sync.clone()
    }

    /// Returns a receiver that wakes when a leader's heartbeat arrives.
    pub(in crate::log) fn next_heartbeat(&self) -> watch::Receiver<()> {
        self.heartbeats.arrivals.subscribe()
    }
}

impl Heartbeats {
    /// Hands a request to Raft, and returns the answer for the leader.
    async fn answer(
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
