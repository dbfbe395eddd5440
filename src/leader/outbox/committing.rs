//! Handles a worker's OffsetCommit and the results of its entries.
//!
//! The offsets and the stage are proposed as one entry. A tainted worker gets UNKNOWN_MEMBER_ID instead.

use std::sync::Arc;

use super::{Arming, Change, Commit, Fallback, InFlight, MovedOn, Outbox, Taint, key};
use crate::config::limits;
use crate::leader::groups::ClientKey;
use crate::leader::offsets::Judged;
use crate::leader::request::{Caller, OffsetCommit, OffsetFetch, Response, Token};
use crate::leader::{Leader, Ticket, Turn};
use crate::state::command::{GroupOffsets, Outcome};
use crate::types::{ConnectionId, Refusal, TopicPartition};

impl Leader {
    /// Handles a worker's OffsetCommit. Returns the request if it is to be served like any other client's.
    pub(in crate::leader) fn outbox_commit(
        &mut self,
        turn: &mut Turn<'_>,
        caller: &Caller,
        token: Token,
        request: OffsetCommit,
    ) -> Option<OffsetCommit> {
        if self.outbox.workers.is_empty() {
            return Some(request);
        }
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
        let may = worker.may_commit(turn.now.mono_ms, &member.member_id, caller);
        if late || !self.earlier_terms.note(caller.connection) {
            turn.reply(token, Response::Close);
            return None;
        }
        if self.groups.is_fenced(member) {
            // A newer member holds this instance id. UNKNOWN_MEMBER_ID would make the old one rejoin and fence it.
            turn.reply(token, Response::Refused(Refusal::FencedInstanceId));
            return None;
        }
        if !may {
            self.begin_anew(turn, &key, caller.connection, (&member.group, &member.member_id));
            // Sent without waiting for the lease: the worker already counts as notified, and this is always safe.
            turn.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            return None;
        }
        let partitions = request.offsets.iter().map(|write| write.of);
        let has_stage = self.outbox.workers.get(&key).is_some_and(|worker| worker.stage.is_some());
        let checked = self.groups.check_offset_commit(turn.now, member, partitions);
        // The client may have lost a partition in a background rejoin. Its next owner produces those records too.
        let lost = itself && has_stage && self.commits_what_it_lost(turn, &key, &request);
        if let Err(refusal) = if lost { Err(Refusal::UnknownMemberId) } else { checked } {
            if itself && has_stage {
                // After other errors the application may rewind or just commit again. UNKNOWN_MEMBER_ID forces a
                // rewind.
                self.taint(turn, &key, Taint::CommitRefused);
                self.begin_anew(turn, &key, caller.connection, (&member.group, &member.member_id));
                turn.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            } else {
                turn.reply(token, Response::Refused(refusal));
            }
            return None;
        }
        let worker = self.outbox.workers.get_mut(&key)?;
        if worker.has_nothing_to_tell(turn.now.mono_ms) {
            worker.lift_taint();
        } else {
            worker.cleared.insert(member.member_id.clone());
            worker.told_anew = false;
        }
        if itself {
            worker.asked = if worker.asked.1 { (worker.asked.0, false) } else { (0, false) };
        } else {
            // These offsets may cover records that are not applied yet, so the commit must depend on them.
            if !worker.is_open() {
                return Some(request);
            }
            self.become_ambiguous(turn, &key);
        }
        self.commit_fused(turn, &key, caller.connection, token, request);
        None
    }

    /// Returns whether a worker commits a partition that it lost during this arming. Clients that commit every
    /// partition they ever owned have to rewind once because of this.
    fn commits_what_it_lost(&self, turn: &Turn<'_>, key: &ClientKey, request: &OffsetCommit) -> bool {
        let Some(arming) = self.outbox.workers.get(key).and_then(|worker| worker.arming.as_ref()) else { return false };
        let is_lost = |of: TopicPartition| {
            let topic = turn.machine.topics().get(of.topic);
            topic.is_some_and(|topic| arming.lost.contains(&(topic.name.clone(), of.partition)))
        };
        request.offsets.iter().any(|write| is_lost(write.of))
    }

    /// Records a notification and expels the committing member. If that is not a live member, the commit may come from
    /// any member that has not rewound. All of those are expelled, and earlier notifications no longer count.
    fn begin_anew(
        &mut self,
        turn: &mut Turn<'_>,
        key: &ClientKey,
        connection: ConnectionId,
        asking: (&Arc<str>, &Arc<str>),
    ) {
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        worker.asked.1 = false;
        let is_asking = |(group, member): &(Arc<str>, Arc<str>)| (group, member) == asking;
        let mut members: Vec<_> = self.groups.live(key).cloned().collect();
        match members.iter().any(is_asking) {
            true => members.retain(is_asking),
            false => members.retain(|(_, member)| !worker.rewound.contains(member)),
        }
        if !members.iter().all(is_asking) {
            worker.told.clear();
        }
        worker.told.retain(|told| *told != connection);
        if worker.told.len() >= limits::OUTBOX_CONNECTIONS_TOLD_MAX {
            worker.told.remove(0);
        }
        worker.told.push(connection);
        worker.fetched.retain(|member, _| !members.iter().any(|(_, put_out)| put_out == member));
        // The first time, this may be a process that was never notified. The second time, it exits on each
        // UNKNOWN_MEMBER_ID or changes connections.
        let began_anew = worker.rewound.remove(asking.1) && std::mem::replace(&mut worker.told_anew, true);
        let keeps = |arming: &Arming| {
            // A late commit of an old member does not disarm a rewound one, and does not affect entries in flight.
            let ambiguous = arming.ordered == Some(Fallback::Ambiguous) && worker.stage.is_none();
            worker.rewound.contains(&arming.member) || ambiguous
        };
        if began_anew {
            // Any earlier notification was on another connection. Write what it has produced since, instead of dropping
            // it.
            if worker.moved_on == MovedOn::No {
                worker.moved_on = MovedOn::Asked;
            }
            if worker.arming.as_ref().is_some_and(|arming| arming.member == *asking.1) {
                self.write_out(turn, key);
            }
        } else if !worker.arming.as_ref().is_some_and(keeps) {
            worker.arming = None;
            worker.life += 1;
            if worker.stage.is_some() {
                // Another process may have produced part of the stage, so earlier notifications no longer count.
                worker.forget_told();
                worker.told.push(connection);
                worker.rewound.clear();
                worker.cleared.clear();
            }
            self.drop_stage(turn, key);
        }
        for (group, member) in members {
            self.groups.evict(turn.machine, turn.now, &group, &[member], &mut turn.out);
        }
        self.outbox.stats.evictions += 1;
        Outbox::note(turn, key, Change::Evicted);
    }

    /// Proposes offsets and stage as one entry.
    fn commit_fused(
        &mut self,
        turn: &mut Turn<'_>,
        key: &ClientKey,
        connection: ConnectionId,
        token: Token,
        request: OffsetCommit,
    ) {
        let Some(Judged { group, offsets, refused, bytes }) = self.judge_offsets(turn, token, request) else { return };
        let staged = self.outbox.workers.get(key).and_then(|worker| worker.stage.as_ref());
        if staged.is_some_and(|stage| stage.bytes + bytes > limits::ENTRY_BYTES_MAX) {
            self.flush(turn, key);
        }
        let stage = self.outbox.take_stage(key);
        let partitions = offsets.iter().map(|write| write.of).collect();
        let offsets = GroupOffsets { group: group.to_string(), offsets };
        let Some(ticket) = self.propose_fused(turn, key, stage, Some(offsets)) else { return };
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
    pub(in crate::leader) fn fused_applied(
        &mut self,
        turn: &mut Turn<'_>,
        key: &ClientKey,
        ticket: Ticket,
        outcome: &Outcome,
    ) {
        let Outcome::Fused(result) = outcome else { unreachable!("as the command") };
        let Some(entry) = self.take_entry(key, ticket) else { return };
        if result.is_err() {
            return self.fused_lost(turn, key, ticket, entry, true);
        }
        if let Some(stage) = entry.stage {
            self.admission.settled(turn.machine, stage);
            self.outbox.stats.committed += u64::from(entry.commit.is_some());
        }
        if let Some(commit) = entry.commit {
            if let Some(token) = commit.token {
                let parts = commit.refused.iter().map(|refused| refused.map_or(Ok(()), Err)).collect();
                turn.reply_applied(token, Response::Parts(parts));
            }
            self.commit_settled(turn, &commit.group, ticket);
        }
        self.follow_life(turn, key);
    }

    /// Handles an entry of a worker that will never be applied.
    pub(in crate::leader) fn fused_discarded(&mut self, turn: &mut Turn<'_>, key: &ClientKey, ticket: Ticket) {
        if let Some(entry) = self.take_entry(key, ticket) {
            self.fused_lost(turn, key, ticket, entry, false);
        }
    }

    /// Handles an entry that timed out. The client retries its commit, and the new entry depends on this one.
    pub(in crate::leader) fn fused_unknown(&mut self, turn: &mut Turn<'_>, key: &ClientKey, ticket: Ticket) {
        let entry = self.outbox.workers.get_mut(key).and_then(|worker| worker.in_flight.get_mut(&ticket));
        let Some(commit) = entry.and_then(|entry| entry.commit.as_mut()) else { return };
        if let Some(token) = commit.token.take() {
            turn.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.commits.timed_out(ticket);
        self.answer_fetches(turn);
    }

    /// Handles an entry that was refused or discarded. Its acknowledged records are lost.
    fn fused_lost(&mut self, turn: &mut Turn<'_>, key: &ClientKey, ticket: Ticket, entry: InFlight, refused: bool) {
        if let Some(stage) = entry.stage {
            self.admission.dropped(turn.machine, stage);
        }
        let of_this_life = self.outbox.workers.get(key).is_some_and(|worker| worker.life == entry.life);
        if of_this_life {
            self.taint(turn, key, Taint::EntryLost);
        }
        let Some(commit) = entry.commit else { return };
        if let Some(token) = commit.token {
            // This response is the notification, also if an earlier entry caused the taint.
            let worker = self.outbox.workers.get(key);
            let untold = worker.is_some_and(|worker| worker.taint.is_some() && worker.told.is_empty());
            if refused && untold {
                self.begin_anew(turn, key, commit.connection, (&commit.group, &Arc::from("")));
            }
            if refused {
                turn.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            } else {
                turn.reply(token, Response::Refused(Refusal::NotLeader));
            }
        }
        self.commit_settled(turn, &commit.group, ticket);
    }

    fn commit_settled(&mut self, turn: &mut Turn<'_>, group: &Arc<str>, ticket: Ticket) {
        self.commits.settled(group, ticket);
        self.groups.release(turn.now, group, &mut turn.out);
        self.answer_fetches(turn);
        self.follow_groups(turn);
    }

    fn take_entry(&mut self, key: &ClientKey, ticket: Ticket) -> Option<InFlight> {
        let worker = self.outbox.workers.get_mut(key)?;
        let entry = worker.in_flight.remove(&ticket)?;
        if let Some(commit) = &entry.commit {
            let mut others = worker.in_flight.values().filter_map(|other| other.commit.as_ref());
            if worker.group != commit.group && others.all(|other| other.group != commit.group) {
                self.outbox.unlist(key, &commit.group);
            }
        }
        Some(entry)
    }

    /// Returns whether a worker's commit of any of these offsets, with a ticket up to `last`, is in flight, and whether
    /// one has timed out.
    pub(in crate::leader) fn fused_in_flight(&self, request: &OffsetFetch, last: Ticket) -> (bool, bool) {
        let asked = |of: &TopicPartition| request.partitions.as_ref().is_none_or(|asked| asked.contains(of));
        let workers = self.outbox.by_group.get(&request.group).into_iter().flatten();
        let workers = workers.filter_map(|key| self.outbox.workers.get(key));
        let entries = workers.flat_map(|worker| worker.in_flight.range(..=last));
        let commits = entries.filter_map(|(_, entry)| entry.commit.as_ref());
        let commits = commits.filter(|commit| commit.group == request.group && commit.partitions.iter().any(asked));
        commits.fold((false, false), |(_, unknown), commit| (true, unknown || commit.token.is_none()))
    }
}
