//! Share groups on the leader: members, share sessions and locks. All of that ends with the term.
//!
//! A ShareFetch takes three steps, because the leader does no I/O:
//!
//! 1. **Claim** (`claims`). Fetches wait in arrival order. The first gets the lowest available offsets of a queue, and
//!    no other fetch reads that queue meanwhile.
//! 2. **Read,** by the caller.
//! 3. **Acquire** (`acquire`). The fetch locks what is still available, and offsets without records are settled.
//!
//! Claims and locks write nothing to the log. A request's acknowledgements are one entry, which leaves settled records
//! unchanged (`docs/internals/decisions/0013-the-first-settlement-wins.md`).
//!
//! This file routes events to a [`ShareHandler`] for one group. `members` and `sessions` handle requests, `acks` ends
//! locks, `retries` keeps failed records apart, `writes` follows entries, and `timers` runs a group's deadlines.

mod acks;
mod acquire;
mod admin;
mod claims;
mod group;
mod holds;
mod members;
mod retries;
mod sessions;
mod timers;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::proposals::Proposals;
use super::request::queues::{QueueRequest, QueueResponse, ShareRequest};
use super::request::{Caller, Response, Token};
use super::{EventContext, Ticket, earliest};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::command::queue::{JobAck, QueueChange};
use crate::types::settings::group::GroupDefaults;
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId, TopicPartition};
use group::{Group, ShareHandler};
use writes::Pending;

/// Beyond this estimate of the memory of all groups, no member, session or locked queue is added.
const BYTES_MAX: usize = if cfg!(test) { 4 << 20 } else { 256 << 20 };
/// How long a planned leader change waits for locks to end.
const DRAIN_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Queues {
    /// The broker settings in effect.
    pub defaults: GroupDefaults,
    /// The groups that have anything in memory.
    groups: BTreeMap<Arc<str>, Group>,
    /// When each group must next run its timers.
    timers: BTreeSet<(u64, Arc<str>)>,
    shared: Shared,
}

/// What the handlers of all groups change.
#[derive(Debug, Default)]
struct Shared {
    pending: BTreeMap<Ticket, Pending>,
    /// The groups that have fetched each topic.
    readers: BTreeMap<TopicId, BTreeSet<Arc<str>>>,
    sessions: usize,
    bytes: usize,
    term_began_ms: u64,
    drain: Drain,
}

/// How far a planned leader change is. During one, no record is handed out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Drain {
    #[default]
    No,
    Due,
    Until(u64),
    Over,
}

impl Queues {
    /// Restarts the back-offs.
    pub(super) fn start_term(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals) {
        self.shared.term_began_ms = cx.now.mono_ms;
        for (id, stored) in cx.machine.share_groups().iter() {
            for (of, queue) in stored.queues.iter().filter(|(_, queue)| queue.failures.count() > 0) {
                self.with(cx, proposals, id, |it| {
                    queue.failures.iter().for_each(|(failed, _)| it.back_off(*of, failed))
                });
            }
        }
    }

    /// Refuses the waiting requests, and forgets everything.
    pub(super) fn end_term(&mut self, refuse: &mut impl FnMut(Token, Refusal)) {
        let Self { defaults, groups, shared, .. } = std::mem::take(self);
        self.defaults = defaults;
        let waiting = groups.values().flat_map(|group| group.fetches.values()).filter_map(|fetch| fetch.token);
        waiting.for_each(|token| refuse(token, Refusal::NotLeader));
        let writing = shared.pending.values().filter_map(|pending| pending.then.token());
        writing.for_each(|token| refuse(token, Refusal::FateUnknown));
    }

    /// Handles any request but an atomic write.
    pub(super) fn handle(
        &mut self,
        cx: &mut EventContext<'_>,
        proposals: &mut Proposals,
        (caller, token): (&Caller, Token),
        request: QueueRequest,
    ) {
        let is_upgraded = cx.machine.feature_level() >= FeatureLevel::QUEUES;
        match request {
            QueueRequest::Configure(_) | QueueRequest::Letters(_) | QueueRequest::Group(_, ShareRequest::Reset(_))
                if !is_upgraded =>
            {
                cx.reply(token, Response::Refused(Refusal::PolicyViolation));
            }
            QueueRequest::Configure(changes) => self.propose(cx, proposals, token, QueueChange::Configure(changes)),
            QueueRequest::Letters(letters) => self.propose(cx, proposals, token, QueueChange::Letters(letters)),
            QueueRequest::Group(id, request) => self.with(cx, proposals, &id, |it| {
                let handled = match request {
                    ShareRequest::Heartbeat(_) if !is_upgraded => Err(Refusal::Loading),
                    ShareRequest::Heartbeat(beat) => it.heartbeat(caller, token, beat),
                    ShareRequest::Session(_) if it.cx.machine.is_linked_group(it.id) => Err(Refusal::Loading),
                    ShareRequest::Session(request) => it.session(caller.connection, token, request),
                    ShareRequest::Acquire(read) => return it.acquire(token, read),
                    ShareRequest::Reset(starts) => it.reset(token, starts),
                    ShareRequest::Delete => it.delete(token),
                };
                if let Err(refusal) = handled {
                    it.cx.reply(token, Response::Refused(refusal));
                }
            }),
            QueueRequest::Describe(ids) => {
                let described = ids.iter().map(|id| self.describe(cx.machine, id)).collect();
                cx.reply(token, Response::Queue(QueueResponse::Described(described)));
            }
            QueueRequest::Disconnected(connection) => {
                for id in self.ids_where(|group| group.sessions.values().any(|it| it.connection == connection)) {
                    self.with(cx, proposals, &id, |it| it.end_sessions(|_, session| session.connection == connection));
                }
                cx.reply(token, Response::Done);
            }
            QueueRequest::Jobs(..) => unreachable!("an atomic write has its own handler"),
        }
    }

    /// Returns whether a change of any partition may end a fetch's wait.
    pub(super) fn has_readers(&self) -> bool {
        !self.shared.readers.is_empty()
    }

    /// Follows partitions that got new records or new bounds.
    pub(super) fn touched(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals, touched: &[TopicPartition]) {
        for of_topic in touched.chunk_by(|one, next| one.topic == next.topic) {
            for id in self.shared.readers.get(&of_topic[0].topic).cloned().unwrap_or_default() {
                self.with(cx, proposals, &id, |it| of_topic.iter().for_each(|of| it.offer(*of)));
            }
        }
    }

    /// Follows the broker settings, which may allow more locks.
    pub(super) fn follow_defaults(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals) {
        for id in self.ids_where(|group| !group.fetches.is_empty()) {
            self.with(cx, proposals, &id, |it| it.offer_all());
        }
    }

    /// Ends the locks in deleted topics, and the waits for them.
    pub(super) fn follow_deletions(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals) {
        let deleted = self.shared.readers.iter().filter(|(topic, _)| cx.machine.topics().get(**topic).is_none());
        let ids: BTreeSet<Arc<str>> = deleted.flat_map(|(_, ids)| ids).cloned().collect_tree();
        ids.iter().for_each(|id| self.with(cx, proposals, id, |it| it.drop_deleted_topics()));
    }

    /// Ends the locks on records that an atomic write has settled, whichever member holds them.
    pub(super) fn jobs_settled(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals, acks: &[JobAck]) {
        for of_queue in acks.chunk_by(|one, next| (&one.group, one.of) == (&next.group, next.of)) {
            let JobAck { group, of, .. } = &of_queue[0];
            self.with(cx, proposals, group, |it| {
                of_queue.iter().for_each(|ack| it.holds(*of).remove(ack.offset..ack.offset + 1));
                it.offer(*of);
            });
        }
    }

    /// Takes back all records of the workers that post `acks` for a group that is not atomic. The write will be
    /// refused, and their next poll would accept the jobs without any output.
    pub(super) fn recall_misdirected(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals, acks: &[JobAck]) {
        for of_group in acks.chunk_by(|one, next| one.group == next.group) {
            let id = &of_group[0].group;
            if cx.machine.share_groups().get(id).is_some_and(|group| !group.is_atomic()) {
                self.with(cx, proposals, id, |it| of_group.iter().for_each(|ack| it.recall(ack.of, ack.offset)));
            }
        }
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut EventContext<'_>, proposals: &mut Proposals) {
        let now_ms = cx.now.mono_ms;
        match self.shared.drain {
            Drain::Due => {
                self.shared.drain = Drain::Until(now_ms + DRAIN_MS);
                for id in self.ids_where(|group| !group.fetches.is_empty()) {
                    self.with(cx, proposals, &id, |it| it.end_fetches());
                }
            }
            Drain::Until(until_ms) if until_ms <= now_ms => self.shared.drain = Drain::Over,
            Drain::No | Drain::Until(_) | Drain::Over => {}
        }
        let due = self.timers.iter().take_while(|(at_ms, _)| *at_ms <= now_ms);
        for id in due.map(|(_, id)| id.clone()).collect::<Vec<_>>() {
            self.with(cx, proposals, &id, |it| it.run_timers());
        }
    }

    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        let drain = match self.shared.drain {
            Drain::Due => Some(0),
            Drain::Until(until_ms) => Some(until_ms),
            Drain::No | Drain::Over => None,
        };
        earliest([drain, self.timers.first().map(|(at_ms, _)| *at_ms)])
    }

    pub(super) fn begin_drain(&mut self) {
        self.shared.drain = if self.groups.is_empty() { Drain::Over } else { Drain::Due };
    }

    pub(super) fn end_drain(&mut self) {
        self.shared.drain = Drain::No;
    }

    /// Returns whether a planned leader change need not wait for workers.
    pub(super) fn is_drained(&self) -> bool {
        let mut queues = self.groups.values().flat_map(|group| group.queues.values());
        match self.shared.drain {
            Drain::Due => false,
            Drain::No | Drain::Until(_) => queues.all(|holds| holds.counts().locked == 0),
            Drain::Over => true,
        }
    }

    /// Returns whether an id is that of a share group, or is about to be.
    pub(super) fn owns(&self, machine: &Machine, id: &str) -> bool {
        machine.share_groups().get(id).is_some() || self.groups.get(id).is_some_and(Group::reserves_id)
    }

    pub(crate) fn has_members(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| !group.members.is_empty())
    }

    /// Returns the estimate of the memory of all groups.
    pub(crate) fn bytes(&self) -> usize {
        self.shared.bytes
    }

    fn ids_where(&self, is_so: impl Fn(&Group) -> bool) -> Vec<Arc<str>> {
        self.groups.iter().filter(|(_, group)| is_so(group)).map(|(id, _)| id.clone()).collect()
    }

    /// Runs a decision about one group. Then moves its timer, or forgets it if it has nothing left.
    fn with(
        &mut self,
        cx: &mut EventContext<'_>,
        proposals: &mut Proposals,
        id: &Arc<str>,
        decide: impl FnOnce(&mut ShareHandler<'_, '_>),
    ) {
        let (group, shared) = (self.groups.entry(id.clone()).or_default(), &mut self.shared);
        let armed_ms = group.wake_ms;
        let mut handler = ShareHandler::new(cx, proposals, &self.defaults, shared, id, group);
        decide(&mut handler);
        if handler.group.is_unused() {
            handler.forget();
            self.groups.remove(id);
        }
        let wake_ms = self.groups.get(id).and_then(|group| group.wake_ms);
        if wake_ms != armed_ms {
            armed_ms.map(|at_ms| self.timers.remove(&(at_ms, id.clone())));
            self.timers.extend(wake_ms.map(|at_ms| (at_ms, id.clone())));
        }
    }
}
