//! What the sequencer needs of the leader to queue requests in front of the log.

use super::proposals::Purpose;
use super::request::{Caller, JoinGroup, OffsetCommit, Request, SyncGroup, TxnOffsetCommit};
use super::{Action, EventContext, Leader, Role};
use crate::state::Machine;
use crate::state::command::Command;
use crate::types::Now;

/// About the size of one committed offset in an entry, without its metadata.
const OFFSET_BYTES: usize = 24;

impl Leader {
    /// Estimates the bytes of records and offsets that a request would propose now. What is staged in memory counts
    /// for the request that commits it.
    pub(crate) fn entry_bytes(&self, caller: &Caller, request: &Request) -> usize {
        let staged = || match request.transactional_id() {
            Some(id) => self.transactions.bytes_in_memory(id),
            None => self.outbox.staged_by(caller),
        };
        match request {
            Request::Produce(_) if staged().is_some() => 0,
            Request::EndTxn(end) if end.commit => staged().unwrap_or(0),
            Request::OffsetCommit(commit) => {
                staged().unwrap_or(0) + commit.offsets.iter().map(|it| OFFSET_BYTES + it.metadata.len()).sum::<usize>()
            }
            _ => request.record_bytes(),
        }
    }

    /// Returns whether this client is a worker, or may become one.
    pub(crate) fn is_worker(&self, caller: &Caller) -> bool {
        self.settings.outbox.may_arm(&caller.client_id) || self.outbox.is_worker(caller)
    }

    /// Notes that a request is queued, so its transaction and its group member are not silent.
    pub(crate) fn excuse(&mut self, now_ms: u64, request: &Request) {
        if let Some(id) = request.transactional_id() {
            self.transactions.note_active(id, now_ms);
        }
        match request {
            Request::Heartbeat(member)
            | Request::JoinGroup(JoinGroup { member, .. })
            | Request::SyncGroup(SyncGroup { member, .. })
            | Request::OffsetCommit(OffsetCommit { member, .. })
            | Request::TxnOffsetCommit(TxnOffsetCommit { member, .. }) => {
                self.groups.extend_session(now_ms, &member.group, &member.member_id);
            }
            Request::ConsumerGroupHeartbeat(beat) => self.groups.extend_session(now_ms, &beat.group, &beat.member_id),
            _ => {}
        }
    }

    /// Notes that a request got a retriable error, so that no later batch of its producer is taken for the first.
    pub(crate) fn note_refused(&mut self, machine: &Machine, now_ms: u64, request: &Request) {
        if let Request::Produce(produce) = request {
            self.produces.expect_retry(machine, now_ms, produce);
        }
    }

    /// Proposes an entry that changes nothing, and that every release can apply.
    pub(crate) fn propose_nothing(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.proposals.propose(&mut cx, Command::Produce(Vec::new()), Purpose::Nothing);
        cx.out
    }
}
