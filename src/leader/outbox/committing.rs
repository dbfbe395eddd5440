//! A worker's OffsetCommit: one entry with what is staged, or 25 (guards 2, 4, 7); and what its entries came to.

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
    /// An OffsetCommit. It is given back if it is served as any client's.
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
        // Of whichever group: it is the client whose application may have been acknowledged what is gone.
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
            // Its next life has its place. A 25 would have it take that back, and end the other.
            turn.reply(token, Response::Refused(Refusal::FencedInstanceId));
            return None;
        }
        if !may {
            self.begin_anew(turn, &key, caller.connection, (&member.group, &member.member_id));
            // Not held for a lease: it counts as told from here on, and it is no lie whoever leads.
            turn.reply_applied(token, Response::Refused(Refusal::UnknownMemberId));
            return None;
        }
        let partitions = request.offsets.iter().map(|write| write.of);
        let has_stage = self.outbox.workers.get(&key).is_some_and(|worker| worker.stage.is_some());
        let checked = self.groups.check_offset_commit(turn.now, member, partitions);
        // Its client may have lost a partition and joined again behind its back, before it produced anything: the next owner produces it too.
        let lost = itself && has_stage && self.commits_what_it_lost(turn, &key, &request);
        if let Err(refusal) = if lost { Err(Refusal::UnknownMemberId) } else { checked } {
            if itself && has_stage {
                // Its application produces all of it again, or commits once more from where it is. After a 25 there is one way only.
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
            // What this one commits may derive what is on its way to the log: it builds on that.
            if !worker.is_open() {
                return Some(request);
            }
            self.become_ambiguous(turn, &key);
        }
        self.commit_fused(turn, &key, caller.connection, token, request);
        None
    }

    /// Whether a worker commits for a partition that it had until lately. (Some commit all that they ever had; those begin anew once.)
    fn commits_what_it_lost(&self, turn: &Turn<'_>, key: &ClientKey, request: &OffsetCommit) -> bool {
        let Some(arming) = self.outbox.workers.get(key).and_then(|worker| worker.arming.as_ref()) else { return false };
        let is_lost = |of: TopicPartition| {
            let topic = turn.machine.topics().get(of.topic);
            topic.is_some_and(|topic| arming.lost.contains(&(topic.name.clone(), of.partition)))
        };
        request.offsets.iter().any(|write| is_lost(write.of))
    }

    /// The client is being told: puts the member out that asks. If that is none (any more), it may be any that has not begun anew
    /// since: all of those are put out, and those that were told before have to be told again, for they do not know of it.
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
        // Its process may be one that was never told. If that happens again, it dies of each 25, or changes connections.
        let began_anew = worker.rewound.remove(asking.1) && std::mem::replace(&mut worker.told_anew, true);
        let keeps = |arming: &Arming| {
            // A late commit of an earlier life takes nothing from one that began anew; what is on its way to the log stays there.
            let ambiguous = arming.ordered == Some(Fallback::Ambiguous) && worker.stage.is_none();
            worker.rewound.contains(&arming.member) || ambiguous
        };
        if began_anew {
            // It was told before, on a connection that is gone, or not at all. What it produced since is written, not dropped.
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
                // Another process may have produced some of it, whatever that was told before.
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

    /// An entry of a worker was applied.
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

    /// An entry of a worker certainly never will be applied.
    pub(in crate::leader) fn fused_discarded(&mut self, turn: &mut Turn<'_>, key: &ClientKey, ticket: Ticket) {
        if let Some(entry) = self.take_entry(key, ticket) {
            self.fused_lost(turn, key, ticket, entry, false);
        }
    }

    /// Its deadline passed: the client asks again, and what it proposes then builds on this one.
    pub(in crate::leader) fn fused_unknown(&mut self, turn: &mut Turn<'_>, key: &ClientKey, ticket: Ticket) {
        let entry = self.outbox.workers.get_mut(key).and_then(|worker| worker.in_flight.get_mut(&ticket));
        let Some(commit) = entry.and_then(|entry| entry.commit.as_mut()) else { return };
        if let Some(token) = commit.token.take() {
            turn.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.commits.timed_out(ticket);
        self.answer_fetches(turn);
    }

    /// An entry took no effect, or never was: what it held was acknowledged and is gone.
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
            // An earlier entry may have tainted it before: this answer tells the client.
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

    /// Whether a worker's commit of one of these offsets is in flight that was proposed no later than `last`: (it is, its fate is unknown).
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
