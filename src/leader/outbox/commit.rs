//! Handles a worker's OffsetCommit and the results of its entries.
//!
//! The offsets and the stage are proposed as one entry. A tainted worker gets UNKNOWN_MEMBER_ID instead.
//!
//! The leader drops a tainted worker's staged records, and expels the member. REBALANCE_IN_PROGRESS would not do,
//! because cooperative clients keep their positions after it. A leader with fused mode off still sends the error, but
//! drops no records.
//!
//! A member may commit again once it has rejoined and fetched its offsets. Its first commit must use the connection
//! that carried the error, unless the member joined on that connection. Otherwise a retry after a lost error would look
//! like a new commit.
//!
//! A worker that exits on the error, or reconnects for each generation, never commits on that connection. So the second
//! time that a rejoined member gets the error, the leader flushes its records instead of dropping them. If the worker
//! produces again, it has abandoned the old commit, and the next member from its address may commit on any connection.
//! Such a worker gets at most four errors, and the third and fourth each duplicate a batch.

use std::sync::Arc;

use super::arming::OutboxHandler;
use super::flush::FlushHandler;
use super::{Arming, Change, Commit, Fallback, InFlight, MovedOn, Outbox, Taint, key};
use crate::config::limits;
use crate::leader::groups::Groups;
use crate::leader::groups::offsets::{Commits, Fetches, ValidatedOffsets, validate_offsets};
use crate::leader::produce::Produces;
use crate::leader::proposals::Proposals;
use crate::leader::queues::Queues;
use crate::leader::request::{Caller, ClientKey, OffsetCommit, OffsetFetch, Response, Token};
use crate::leader::transactions::Transactions;
use crate::leader::transactions::connections::EarlierTerms;
use crate::leader::{EventContext, LeaderSettings, LeaderStats, Ticket};
use crate::state::command::{GroupOffsets, Outcome};
use crate::types::trees::CollectTree;
use crate::types::{ConnectionId, Refusal, TopicPartition};

/// What must follow the result of a worker's entry, in this order.
#[derive(Default)]
#[must_use]
pub(in crate::leader) struct FusedEnded {
    /// It was a commit, so OffsetFetches may have waited for it, and its group may have changed.
    pub was_commit: bool,
    /// It was written, so its worker may be idle.
    pub is_written: bool,
}

/// Decides the commits of workers, and expels the members of tainted ones.
pub(in crate::leader) struct FusedCommitHandler<'a> {
    pub outbox: &'a mut Outbox,
    pub proposals: &'a mut Proposals,
    pub produces: &'a mut Produces,
    pub groups: &'a mut Groups,
    pub commits: &'a mut Commits,
    pub earlier_terms: &'a mut EarlierTerms,
    pub stats: &'a mut LeaderStats,
    pub queues: &'a Queues,
    pub transactions: &'a Transactions,
    pub settings: &'a LeaderSettings,
}

impl FusedCommitHandler<'_> {
    /// Handles a worker's OffsetCommit. Returns the request if it is to be served like any other client's.
    pub fn outbox_commit(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        token: Token,
        request: OffsetCommit,
    ) -> Option<OffsetCommit> {
        if self.outbox.workers.is_empty() {
            return Some(request);
        }
        self.outbox.inherit_taint(cx.now.mono_ms, caller, &request.member.group);
        let key = key(caller);
        let Some(worker) = self.outbox.workers.get_mut(&key) else { return Some(request) };
        let member = &request.member;
        // The taint belongs to the client, so it applies to commits to any group.
        let tainted = worker.taint.is_some();
        if worker.arming.is_none() && !tainted {
            return Some(request);
        }
        let itself = |arming: &&mut Arming| {
            arming.group == member.group && arming.member == member.member_id && member.generation >= 0
        };
        let arming = worker.arming.as_mut().filter(itself);
        let itself = arming.is_some();
        let late = arming.is_some_and(|arming| {
            arming.newest_commit = arming.newest_commit.max(caller.connection);
            arming.newest_commit != caller.connection
        });
        let may = worker.may_commit(cx.now.mono_ms, &member.member_id, caller);
        if late || !self.earlier_terms.note(caller.connection) {
            cx.reply(token, Response::Close);
            return None;
        }
        if self.groups.is_fenced(member) {
            // A newer member holds this instance id. UNKNOWN_MEMBER_ID would make the old one rejoin and fence it.
            cx.reply(token, Response::Refused(Refusal::FencedInstanceId));
            return None;
        }
        if !may {
            self.notify_and_evict(cx, &key, caller.connection, (&member.group, &member.member_id));
            // Sent without waiting for the lease: the worker already counts as notified, and this is always safe.
            cx.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            return None;
        }
        if !self.validate_worker_commit(cx, caller, token, &request, itself) {
            return None;
        }
        let worker = self.outbox.workers.get_mut(&key)?;
        if worker.has_no_recent_loss(cx.now.mono_ms) {
            worker.lift_taint();
        } else {
            worker.cleared.insert(member.member_id.clone());
            worker.notified_again = false;
        }
        if itself {
            worker.producers.may_have_rewound &= worker.stage.is_none();
            worker.mid_batch_fetches =
                if worker.mid_batch_fetches.1 { (worker.mid_batch_fetches.0, false) } else { (0, false) };
        } else {
            // These offsets may cover records that are not applied yet, so the commit must depend on them.
            if !worker.is_open() {
                return Some(request);
            }
            self.outbox_handler().become_ambiguous(cx, &key);
        }
        self.commit_fused(cx, &key, caller.connection, token, request);
        None
    }

    /// Validates a worker's commit against its group. Replies and returns false if it is refused. `armed` says whether
    /// the commit is of the member that the worker is armed with.
    fn validate_worker_commit(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        token: Token,
        request: &OffsetCommit,
        armed: bool,
    ) -> bool {
        let (key, member) = (key(caller), &request.member);
        let has_records = armed && self.outbox.workers.get(&key).is_some_and(|worker| worker.stage.is_some());
        let checked = self.groups.check_offset_commit(cx.now, member, request.offsets.iter().map(|write| write.of));
        // The client may have lost a partition in a background rejoin. Its next owner produces those records too.
        let lost = has_records && self.outbox.commits_what_it_lost(cx, &key, request);
        let Err(refusal) = (if lost { Err(Refusal::UnknownMemberId) } else { checked }) else { return true };
        if has_records {
            // After other errors the application might just commit again. UNKNOWN_MEMBER_ID forces a rewind.
            self.outbox_handler().taint(cx, &key, Taint::CommitRefused);
            self.notify_and_evict(cx, &key, caller.connection, (&member.group, &member.member_id));
            cx.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
        } else {
            cx.reply(token, Response::Refused(refusal));
        }
        false
    }

    /// Records a notification and expels the committing member. If that is not a live member, the commit may come from
    /// any member that has not rewound. All of those are expelled, and earlier notifications no longer count.
    fn notify_and_evict(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        connection: ConnectionId,
        committer: (&Arc<str>, &Arc<str>),
    ) {
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        worker.mid_batch_fetches.1 = false;
        let is_committer = |(group, member): &(Arc<str>, Arc<str>)| (group, member) == committer;
        let mut members: Vec<_> = self.groups.live(key).cloned().collect();
        match members.iter().any(is_committer) {
            true => members.retain(is_committer),
            false => members.retain(|(_, member)| !worker.rewound.contains(member)),
        }
        if !members.iter().all(is_committer) {
            worker.notified.clear();
        }
        worker.notified.retain(|notified| *notified != connection);
        if worker.notified.len() >= limits::OUTBOX_CONNECTIONS_TOLD_MAX {
            worker.notified.remove(0);
        }
        worker.notified.push(connection);
        worker.fetched.retain(|member, _| !members.iter().any(|(_, evicted)| evicted == member));
        // The first time, this may be a process that was never notified. The second time, it exits on each
        // UNKNOWN_MEMBER_ID or changes connections.
        let notified_twice = worker.rewound.remove(committer.1) && std::mem::replace(&mut worker.notified_again, true);
        let keeps = |arming: &Arming| {
            // A late commit of an old member does not disarm a rewound one, and does not affect entries in flight.
            let ambiguous = arming.ordered == Some(Fallback::Ambiguous) && worker.stage.is_none();
            worker.rewound.contains(&arming.member) || ambiguous
        };
        if notified_twice {
            // Any earlier notification was on another connection. Write what it has produced since, instead of dropping
            // it.
            if worker.moved_on == MovedOn::No {
                worker.moved_on = MovedOn::Renotified;
            }
            if worker.arming.as_ref().is_some_and(|arming| arming.member == *committer.1) {
                self.outbox_handler().write_out(cx, key);
            }
        } else if !worker.arming.as_ref().is_some_and(keeps) {
            worker.arming = None;
            worker.incarnation += 1;
            if worker.stage.is_some() {
                // Another process may have produced part of the stage, so earlier notifications no longer count.
                worker.forget_notifications();
                worker.notified.push(connection);
                worker.rewound.clear();
                worker.cleared.clear();
            }
            self.outbox_handler().drop_stage(cx, key);
        }
        for (group, member) in members {
            self.groups.evict(cx.machine, cx.now, &group, &[member], &mut cx.out);
        }
        self.outbox.stats.evictions += 1;
        Outbox::note(cx, key, Change::Evicted);
    }

    /// Expels the loaded members of the workers that [`Outbox::taint_all`] found. They rejoin at their next heartbeat
    /// and are armed again. Otherwise an idle worker would stay unarmed until its next commit, and write that batch
    /// twice.
    pub fn expel_tainted(&mut self, cx: &mut EventContext<'_>) {
        let members: Vec<_> = self.outbox.workers.keys().flat_map(|key| self.groups.live(key)).cloned().collect();
        for (group, member) in members {
            self.groups.evict(cx.machine, cx.now, &group, &[member], &mut cx.out);
        }
    }

    /// Proposes offsets and stage as one entry.
    fn commit_fused(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        connection: ConnectionId,
        token: Token,
        request: OffsetCommit,
    ) {
        let Some(ValidatedOffsets { group, offsets, refused, bytes }) =
            validate_offsets(cx, self.queues, self.transactions, self.settings, token, request)
        else {
            return;
        };
        let staged = self.outbox.workers.get(key).and_then(|worker| worker.stage.as_ref());
        if staged.is_some_and(|stage| stage.bytes + bytes > limits::ENTRY_BYTES_MAX) {
            self.flush_handler().flush(cx, key);
        }
        let stage = self.outbox.take_stage(key);
        let partitions = offsets.iter().map(|write| write.of).collect_tree();
        let offsets = GroupOffsets { group: group.to_string(), offsets };
        let Some(ticket) = self.flush_handler().propose_fused(cx, key, stage, Some(offsets)) else { return };
        self.groups.hold(&group);
        self.outbox.list(key, &group);
        self.commits.proposed(&group, ticket);
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        if let Some(arming) = worker.arming.as_mut() {
            arming.ordered.take_if(|why| *why == Fallback::OverCap);
        }
        if let Some(entry) = worker.in_flight.get_mut(&ticket) {
            entry.commit = Some(Commit { token: Some(token), connection, group, partitions, refused });
        }
    }

    /// Handles an applied entry of a worker.
    pub fn fused_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        ticket: Ticket,
        outcome: &Outcome,
    ) -> FusedEnded {
        let Outcome::Fused(result) = outcome else { unreachable!("the outcome matches the command") };
        let Some(entry) = self.outbox.take_entry(key, ticket) else { return FusedEnded::default() };
        if result.is_err() {
            return self.fused_lost(cx, key, ticket, entry, true);
        }
        if let Some(stage) = entry.stage {
            self.produces.admission.settled(cx.machine, stage);
            self.outbox.stats.committed += u64::from(entry.commit.is_some());
        }
        if let Some(commit) = &entry.commit {
            if let Some(token) = commit.token {
                let parts = commit.refused.iter().map(|refused| refused.map_or(Ok(()), Err)).collect();
                cx.reply_applied(token, Response::Parts(parts));
            }
            self.commit_settled(cx, &commit.group, ticket);
        }
        FusedEnded { was_commit: entry.commit.is_some(), is_written: true }
    }

    /// Handles an entry of a worker that will never be applied.
    pub fn fused_discarded(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, ticket: Ticket) -> FusedEnded {
        let Some(entry) = self.outbox.take_entry(key, ticket) else { return FusedEnded::default() };
        self.fused_lost(cx, key, ticket, entry, false)
    }

    /// Handles an entry that timed out. The client retries its commit, and the new entry depends on this one.
    pub fn fused_timed_out(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, ticket: Ticket) -> Fetches {
        let entry = self.outbox.workers.get_mut(key).and_then(|worker| worker.in_flight.get_mut(&ticket));
        let Some(commit) = entry.and_then(|entry| entry.commit.as_mut()) else { return Fetches::Unaffected };
        if let Some(token) = commit.token.take() {
            cx.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.commits.timed_out(ticket);
        Fetches::Retry
    }

    /// Handles an entry that was refused or discarded. Its acknowledged records are lost.
    fn fused_lost(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        ticket: Ticket,
        entry: InFlight,
        refused: bool,
    ) -> FusedEnded {
        if let Some(stage) = entry.stage {
            self.produces.admission.dropped(cx.machine, stage);
        }
        let is_current = self.outbox.workers.get(key).is_some_and(|worker| worker.incarnation == entry.incarnation);
        if is_current {
            self.outbox_handler().taint(cx, key, Taint::EntryLost);
        }
        let Some(commit) = entry.commit else { return FusedEnded::default() };
        if let Some(token) = commit.token {
            // This response is the notification, also if an earlier entry caused the taint.
            let worker = self.outbox.workers.get(key);
            let unnotified = worker.is_some_and(|worker| worker.taint.is_some() && worker.notified.is_empty());
            if refused && unnotified {
                self.notify_and_evict(cx, key, commit.connection, (&commit.group, &Arc::from("")));
            }
            if refused {
                cx.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            } else {
                cx.reply(token, Response::Refused(Refusal::NotLeader));
            }
        }
        self.commit_settled(cx, &commit.group, ticket);
        FusedEnded { was_commit: true, is_written: false }
    }

    fn commit_settled(&mut self, cx: &mut EventContext<'_>, group: &Arc<str>, ticket: Ticket) {
        self.commits.settled(group, ticket);
        self.groups.release(cx.now, group, &mut cx.out);
    }

    fn flush_handler(&mut self) -> FlushHandler<'_> {
        FlushHandler {
            outbox: self.outbox,
            proposals: self.proposals,
            dedupe: &mut self.produces.dedupe,
            stats: self.stats,
        }
    }

    fn outbox_handler(&mut self) -> OutboxHandler<'_> {
        OutboxHandler {
            outbox: self.outbox,
            proposals: self.proposals,
            admission: &mut self.produces.admission,
            dedupe: &mut self.produces.dedupe,
            earlier_terms: self.earlier_terms,
            stats: self.stats,
            groups: self.groups,
            settings: self.settings,
        }
    }
}

impl Outbox {
    /// Returns whether a worker commits a partition that it lost during this arming. Clients that commit every
    /// partition they ever owned have to rewind once because of this.
    fn commits_what_it_lost(&self, cx: &EventContext<'_>, key: &ClientKey, request: &OffsetCommit) -> bool {
        let Some(arming) = self.workers.get(key).and_then(|worker| worker.arming.as_ref()) else { return false };
        let is_lost = |of: TopicPartition| {
            let topic = cx.machine.topics().readable(of.topic);
            topic.is_some_and(|topic| arming.lost.contains(&(topic.name.clone(), of.partition)))
        };
        request.offsets.iter().any(|write| is_lost(write.of))
    }

    fn take_entry(&mut self, key: &ClientKey, ticket: Ticket) -> Option<InFlight> {
        let worker = self.workers.get_mut(key)?;
        let entry = worker.in_flight.remove(&ticket)?;
        if let Some(commit) = &entry.commit {
            let mut others = worker.in_flight.values().filter_map(|other| other.commit.as_ref());
            if worker.group != commit.group && others.all(|other| other.group != commit.group) {
                self.unlist(key, &commit.group);
            }
        }
        Some(entry)
    }

    /// Returns whether a worker's commit of any of these offsets, with a ticket up to `last`, is in flight, and whether
    /// one has timed out.
    pub fn fused_in_flight(&self, request: &OffsetFetch, last: Ticket) -> (bool, bool) {
        let requested = |of: &TopicPartition| request.partitions.as_ref().is_none_or(|wanted| wanted.contains(of));
        let workers = self.by_group.get(&request.group).into_iter().flatten();
        let workers = workers.filter_map(|key| self.workers.get(key));
        let entries = workers.flat_map(|worker| worker.in_flight.range(..=last));
        let commits = entries.filter_map(|(_, entry)| entry.commit.as_ref());
        let commits = commits.filter(|commit| commit.group == request.group && commit.partitions.iter().any(requested));
        commits.fold((false, false), |(_, unknown), commit| (true, unknown || commit.token.is_none()))
    }
}
