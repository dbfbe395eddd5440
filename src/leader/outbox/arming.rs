//! Arms and disarms outbox workers.
//!
//! An entry arms a worker when its only live member has fetched the offsets of all its partitions. A second member
//! makes the worker ambiguous, which ends the arming. The removal of the member taints the worker.
//!
//! The OffsetFetch that triggers the arming is answered only when that entry is applied. A worker produces nothing
//! before it has its offsets, so the next leader knows every worker that may have been acknowledged from memory.
//!
//! A worker is tainted when acknowledged records may be gone:
//!
//! - The leader changed, an entry failed, or the member left in mid-batch.
//! - With records staged, the worker lost a partition or had a commit refused.
//! - It fetched its offsets in mid-batch, which suggests a rewind. After two such batches in a row, or on another
//!   connection, the leader takes the fetch for monitoring and flushes instead.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::flush::FlushHandler;
use super::{Arming, Change, Fallback, MovedOn, Outbox, PendingArm, Taint, Worker, key, worker_id};
use crate::config::limits;
use crate::leader::groups::{Assigned, Groups, Synced};
use crate::leader::produce::dedupe::Dedupe;
use crate::leader::produce::sequences::Admission;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::request::{Caller, ClientKey, OffsetFetch, Response, Token};
use crate::leader::transactions::connections::EarlierTerms;
use crate::leader::{EventContext, LeaderSettings, LeaderStats, Ticket};
use crate::state::Machine;
use crate::state::command::{Command, FusedArm, FusedForget, Outcome};
use crate::types::trees::CollectTree;
use crate::types::{ConnectionId, LogIndex, TopicPartition};

/// Returns a partition as (topic name, number), the form used in assignments.
fn named(machine: &Machine, of: &TopicPartition) -> Option<(String, i32)> {
    Some((machine.topics().readable(of.topic)?.name.clone(), of.partition))
}

/// Arms and taints workers, and stages their records. It changes no group.
pub(in crate::leader) struct OutboxHandler<'a> {
    pub outbox: &'a mut Outbox,
    pub proposals: &'a mut Proposals,
    pub admission: &'a mut Admission,
    pub dedupe: &'a mut Dedupe,
    pub earlier_terms: &'a mut EarlierTerms,
    pub stats: &'a mut LeaderStats,
    pub groups: &'a Groups,
    pub settings: &'a LeaderSettings,
}

impl OutboxHandler<'_> {
    /// Processes an OffsetFetch that is about to be answered. Returns true if its response must wait for an arming.
    pub fn outbox_fetch(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        token: Token,
        request: &OffsetFetch,
        response: &Response,
    ) -> bool {
        let named = self.settings.outbox.may_arm(&caller.client_id);
        if !named && self.outbox.workers.is_empty() {
            return false;
        }
        self.outbox.inherit_taint(cx.now.mono_ms, caller, &request.group);
        let key = key(caller);
        let known = self.outbox.workers.contains_key(&key);
        let whole = matches!(response, Response::Offsets(offsets) if offsets.iter().all(|(_, part)| part.is_ok()));
        // With manual assignment there is no member, and an OffsetFetch does not prove that the consumer rewinds.
        let live: Vec<(Arc<str>, Arc<str>)> = self.groups.live(&key).cloned().collect();
        if !(named || known) || !whole {
            return false;
        }
        if live.is_empty() {
            if let Some(worker) = self.outbox.workers.get_mut(&key) {
                worker.producers.may_have_rewound = true;
                worker.fetched_before_join |=
                    worker.group == request.group && worker.notified.contains(&caller.connection);
            }
            return false;
        }
        self.fetched_mid_batch(cx, &key, caller.connection, request);
        if let Some(worker) = self.outbox.workers.get_mut(&key) {
            worker.producers.may_have_rewound = true;
            // Across all groups, so that the assignments of former members do not accumulate.
            worker.retain_members(|member| live.iter().any(|(_, live)| live == member));
        }
        let of_group = live.iter().filter(|(group, _)| *group == request.group);
        let synced = |group, member| self.groups.synced(cx.machine, group, member);
        let synced = of_group.filter_map(|(group, member)| Some((member.clone(), synced(group, member)?)));
        let here: Vec<(Arc<str>, Synced)> = synced.filter(|(_, synced)| synced.host == caller.host).collect();
        let mut ready = None;
        for (member, synced) in here {
            if !self.outbox.workers.contains_key(&key) {
                if !synced.may_be_armed {
                    return false;
                }
                if self.outbox.workers.len() >= limits::OUTBOX_WORKERS_MAX {
                    self.outbox.fall_back(cx, &key, Fallback::TooMany);
                    return false;
                }
                let worker = Worker::new(request.group.clone(), synced.host.clone(), synced.session_timeout_ms);
                self.outbox.insert(key.clone(), worker);
            }
            if self.outbox.has_fetched_all(cx, &key, &member, &synced.assigned, request) {
                ready = Some((member, synced));
            }
        }
        let Some((member, synced)) = ready.filter(|(_, synced)| named && synced.may_be_armed) else { return false };
        if live.len() > 1 {
            self.become_ambiguous(cx, &key);
            return false;
        }
        self.propose_arm(cx, &key, (member, synced), (token, caller.connection), request)
    }

    /// Handles an OffsetFetch while records are staged.
    ///
    /// After a failed Produce, a worker fetches its offsets and restarts from them, so the stage would be written
    /// twice. The stage is dropped and the worker tainted, in case it was only reading the offsets. A fetch for newly
    /// assigned partitions alone changes nothing.
    fn fetched_mid_batch(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        connection: ConnectionId,
        request: &OffsetFetch,
    ) {
        let Some(worker) = self.outbox.workers.get_mut(key).filter(|worker| worker.stage.is_some()) else { return };
        let Some(arming) = worker.arming.as_ref().filter(|arming| arming.group == request.group) else { return };
        let fetched = worker.fetched.get(&arming.member);
        let again = |requested: &Vec<TopicPartition>| {
            let mut named = requested.iter().filter_map(|of| named(cx.machine, of));
            named.any(|of| fetched.is_none_or(|fetched| fetched.contains(&of)))
        };
        if !request.partitions.as_ref().is_none_or(again) {
            return;
        }
        let itself = connection == arming.heartbeat_connection || connection == arming.newest_commit;
        if itself && !worker.mid_batch_fetches.1 {
            worker.mid_batch_fetches = (worker.mid_batch_fetches.0 + 1, true);
        }
        // A worker that fetches in every batch could never commit, and another connection is probably just monitoring.
        if itself && worker.mid_batch_fetches.0 <= limits::OUTBOX_ASKED_IN_A_ROW_MAX {
            self.taint(cx, key, Taint::AskedAgain);
        } else {
            self.flush_handler().flush(cx, key);
        }
    }

    /// Proposes the arming; the OffsetFetch waits for it.
    fn propose_arm(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        (member, synced): (Arc<str>, Synced),
        (token, connection): (Token, ConnectionId),
        request: &OffsetFetch,
    ) -> bool {
        let Some(worker) = self.outbox.workers.get(key) else { return false };
        let armed = worker.arming.as_ref().is_some_and(|arming| arming.member == member && arming.ordered.is_none());
        if armed || worker.pending_arm.is_some() || self.proposals.len() >= limits::PROPOSALS_IN_FLIGHT_MAX {
            return false;
        }
        // Records acknowledged under the previous arming must be applied first.
        if worker.stage.is_some() || !worker.in_flight.is_empty() {
            return false;
        }
        let arm = FusedArm {
            worker: worker_id(key),
            group: request.group.to_string(),
            member: member.to_string(),
            host: synced.host.to_string(),
            session_timeout_ms: synced.session_timeout_ms,
        };
        let ticket = self.proposals.propose(cx, Command::FusedArm(arm), Purpose::Arm(key.clone()));
        self.outbox.bind(key, &request.group);
        let Some(worker) = self.outbox.workers.get_mut(key) else { return false };
        (worker.host, worker.session_timeout_ms) = (synced.host, synced.session_timeout_ms);
        let fetch = Some((token, request.clone()));
        let (incarnation, assigned) = (worker.incarnation, synced.assigned);
        worker.pending_arm = Some(PendingArm { ticket, incarnation, member, assigned, connection, fetch });
        true
    }

    /// Handles a FusedArm that was applied at the given index or, for `None`, was discarded or timed out. Returns the
    /// OffsetFetch that waited for it.
    #[must_use]
    pub fn arm_settled(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        ticket: Ticket,
        applied: Option<(LogIndex, Outcome)>,
    ) -> Option<(Token, OffsetFetch)> {
        let worker = self.outbox.workers.get_mut(key)?;
        let pending_arm = worker.pending_arm.take_if(|pending_arm| pending_arm.ticket == ticket)?;
        let (group, incarnation) = (worker.group.clone(), worker.incarnation);
        let alone = self.groups.live(key).eq([&(group.clone(), pending_arm.member.clone())]);
        match applied {
            Some((index, Outcome::Fused(Ok(())))) if alone && pending_arm.incarnation == incarnation => {
                let (member, assigned) = (pending_arm.member, pending_arm.assigned);
                worker.arming = Some(Arming {
                    index,
                    group,
                    member,
                    assigned,
                    lost: Assigned::new(),
                    next: 0,
                    ordered: None,
                    newest_commit: ConnectionId(0),
                    heartbeat_connection: pending_arm.connection,
                });
                worker.noted = None;
                Outbox::note(cx, key, Change::Armed);
            }
            // The log has it as armed, but its membership changed meanwhile. Nothing was staged yet.
            Some((_, Outcome::Fused(Ok(())))) => self.disarm_idle(cx, key),
            Some((_, Outcome::Fused(Err(_)))) => self.outbox.fall_back(cx, key, Fallback::TooMany),
            Some(_) | None => {}
        }
        pending_arm.fetch
    }

    /// Processes a join. A second live member makes the worker ambiguous, which stops staging.
    ///
    /// The existing stage waits until the first member commits or is removed. If the second member is a restart of a
    /// killed worker, it gets no partitions before that.
    pub fn outbox_joined(&mut self, cx: &mut EventContext<'_>, caller: &Caller, member: Option<&Arc<str>>) {
        if self.outbox.workers.is_empty() {
            return;
        }
        let key = key(caller);
        if let Some(worker) = self.outbox.workers.get_mut(&key)
            && let Some(member) = member
            && self.groups.live(&key).any(|(_, live)| live == member)
        {
            if worker.notified.contains(&caller.connection) {
                worker.joined_there.insert(member.clone());
            }
            if std::mem::take(&mut worker.fetched_before_join) {
                worker.rewound.insert(member.clone());
            }
        }
        if self.outbox.workers.contains_key(&key) && self.groups.live(&key).nth(1).is_some() {
            self.stage_no_more(cx, &key);
        }
    }

    /// Flushes the stage, and from then on serves the worker like any other client.
    pub(super) fn become_ambiguous(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        self.flush_handler().flush(cx, key);
        self.stage_no_more(cx, key);
    }

    fn stage_no_more(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        self.end_staging(cx, key);
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        worker.moved_on = MovedOn::No;
        if worker.noted.replace(Fallback::Ambiguous) != Some(Fallback::Ambiguous) {
            Outbox::note(cx, key, Change::Ordered(Fallback::Ambiguous));
        }
    }

    /// Flushes the stage and stops staging under this arming. Until the flush is applied, any commit depends on it.
    pub(super) fn write_out(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        self.flush_handler().flush(cx, key);
        self.end_staging(cx, key);
    }

    fn end_staging(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        if let Some(arming) = self.outbox.workers.get_mut(key).and_then(|worker| worker.arming.as_mut()) {
            arming.ordered = Some(Fallback::Ambiguous);
        }
        self.disarm_idle(cx, key);
    }

    /// Ends an ambiguous arming once all its acknowledged records are applied. Also removes the worker from the
    /// replicated state, so that the next leader does not taint it. A tainted worker stays there, because one of its
    /// processes may not have been notified.
    fn disarm_idle(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        let stages = worker.arming.as_ref().is_some_and(|arming| arming.ordered != Some(Fallback::Ambiguous));
        if stages || worker.is_open() || worker.pending_arm.is_some() {
            return;
        }
        worker.arming = None;
        let id = worker_id(key);
        if worker.taint.is_none() && cx.machine.outbox().get(&id).is_some() {
            let forget = FusedForget { workers: vec![id], idle_since_ms: i64::MAX };
            self.proposals.propose(cx, Command::FusedForget(forget), Purpose::Nothing);
        }
    }

    /// Proposes to remove workers that have been idle for `transactional.id.expiration.ms`, and forgets those that the
    /// replicated state no longer has.
    pub fn forget_idle_workers(&mut self, cx: &mut EventContext<'_>, now_ms: i64) {
        let armed = cx.machine.outbox();
        let gone = |(key, worker): &(&ClientKey, &Worker)| {
            let tainted_alone = worker.pending_arm.is_none() && worker.arming.is_none() && worker.in_flight.is_empty();
            tainted_alone && armed.get(&worker_id(key)).is_none() && self.groups.live(key).next().is_none()
        };
        let gone: Vec<ClientKey> = self.outbox.workers.iter().filter(gone).map(|(key, _)| key.clone()).collect();
        gone.iter().for_each(|key| self.outbox.remove(key));
        self.admission.forget_gaps(cx.machine);
        let idle_since_ms = now_ms - self.settings.transactional_id_expiration_ms;
        let mut bytes = 0;
        let idle = armed.iter().filter(|(id, armed)| {
            let key = (id.principal.as_str().into(), id.client_id.as_str().into());
            let taint_kept = self.outbox.workers.get(&key).is_some_and(|worker| {
                let until_ms = worker.drop_until_ms.saturating_add(limits::OUTBOX_TAINT_KEPT_MS);
                worker.taint.is_some() && cx.now.mono_ms < until_ms
            });
            armed.last_used_ms < idle_since_ms && !taint_kept && self.groups.live(&key).next().is_none()
        });
        let idle = idle.take_while(|(id, _)| {
            bytes += id.principal.len() + id.client_id.len();
            bytes <= limits::EXPIRED_NAME_BYTES_MAX
        });
        let workers: Vec<_> = idle.map(|(id, _)| id.clone()).collect();
        if !workers.is_empty() {
            let forget = FusedForget { workers, idle_since_ms };
            self.proposals.propose(cx, Command::FusedForget(forget), Purpose::Nothing);
        }
    }

    /// Updates a group's workers after a new assignment or the removal of members.
    pub fn update_workers(&mut self, cx: &mut EventContext<'_>, group: &str) {
        let Some(keys) = self.outbox.by_group.get(group) else { return };
        for key in keys.clone() {
            self.update_worker(cx, &key);
        }
    }

    pub fn update_worker(&mut self, cx: &mut EventContext<'_>, key: &ClientKey) {
        let live: BTreeSet<Arc<str>> = self.groups.live(key).map(|(_, member)| member.clone()).collect_tree();
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        worker.retain_members(|member| live.contains(member));
        if let Some(arming) = worker.arming.as_mut() {
            let ambiguous = arming.ordered == Some(Fallback::Ambiguous);
            if ambiguous && worker.stage.is_none() {
                // Everything acknowledged has been flushed. If a flush is refused, that taints the worker.
                self.disarm_idle(cx, key);
            } else if !live.contains(&arming.member) {
                self.taint(cx, key, Taint::MemberGone);
            } else if let Some(assigned) = self.groups.assigned(cx.machine, &arming.group, &arming.member) {
                let lost = !arming.assigned.is_subset(&assigned);
                arming.lost.append(&mut std::mem::replace(&mut arming.assigned, assigned));
                arming.lost.retain(|of| !arming.assigned.contains(of));
                // Without a stage, the next owner repeats nothing that was acknowledged. Tainting anyway would cascade:
                // each eviction starts a rebalance, which would taint other workers.
                if lost && worker.stage.is_some() {
                    self.taint(cx, key, Taint::PartitionLost);
                }
            }
        }
        if live.is_empty() && self.outbox.workers.get(key).is_some_and(Worker::is_idle) {
            self.outbox.remove(key);
        }
    }

    pub(super) fn flush_handler(&mut self) -> FlushHandler<'_> {
        FlushHandler { outbox: self.outbox, proposals: self.proposals, dedupe: self.dedupe, stats: self.stats }
    }
}

impl Outbox {
    /// Records the partitions that a member fetched. Returns whether it has fetched its whole assignment.
    fn has_fetched_all(
        &mut self,
        cx: &EventContext<'_>,
        key: &ClientKey,
        member: &Arc<str>,
        assigned: &Assigned,
        request: &OffsetFetch,
    ) -> bool {
        let Some(worker) = self.workers.get_mut(key) else { return false };
        let fetched = worker.fetched.entry(member.clone()).or_default();
        match &request.partitions {
            None => fetched.clone_from(assigned),
            Some(partitions) => {
                let named = partitions.iter().filter_map(|of| named(cx.machine, of));
                fetched.extend(named.filter(|one| assigned.contains(one)));
            }
        }
        let all = !assigned.is_empty() && assigned.is_subset(fetched);
        if all && !worker.notified.is_empty() {
            worker.rewound.insert(member.clone());
            if worker.joined_there.contains(member) {
                worker.cleared.insert(member.clone());
            }
        }
        all
    }
}
