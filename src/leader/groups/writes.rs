//! Writes group membership to the log, and holds back the responses that depend on it.
//!
//! A group decides in memory and marks what it may have changed. After each event the marked parts are compared with
//! the replicated state, and the difference is proposed. Equal states write nothing. A group has one entry in flight at
//! most, so the comparison is always against everything written before; changes made meanwhile share the next write.
//!
//! A response that carries a generation, an epoch or an assignment waits until all earlier changes of its group are
//! applied. If an entry is discarded or times out, those responses become NOT_COORDINATOR, which clients treat as a
//! lost response. Memory is not rolled back: the next write carries the whole difference.
//!
//! Below [`FeatureLevel::RESTARTS`] nothing is written and nothing waits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Groups;
use super::handler::GroupHandler;
use super::timers::Timer;
use crate::config::limits;
use crate::leader::proposals::Purpose;
use crate::leader::request::{Response, Token};
use crate::leader::{Action, EventContext};
use crate::state::Machine;
use crate::state::command::{Command, FeatureLevel, GroupChange};
use crate::types::{Now, Refusal};

/// The groups whose state in memory may be ahead of the replicated state.
#[derive(Debug, Default)]
pub(in crate::leader) struct Writes {
    enabled: bool,
    groups: BTreeMap<Arc<str>, Unlogged>,
    /// Groups with marked changes and no write in flight, oldest first.
    queue: VecDeque<Arc<str>>,
    in_flight: usize,
}

#[derive(Debug, Default)]
struct Unlogged {
    /// What was marked since the last write began.
    marked: Option<Marked>,
    /// Responses that wait for `marked`.
    replies: Vec<(Token, Response)>,
    queued: bool,
    write: Option<Write>,
}

/// The members to compare with the replicated state. The group's header is always compared.
#[derive(Debug)]
pub(super) enum Marked {
    Members(BTreeSet<Arc<str>>),
    All,
}

/// A write with an entry in flight.
#[derive(Debug)]
struct Write {
    /// The entries that follow, each proposed when the one before it is applied.
    rest: VecDeque<GroupChange>,
    replies: Vec<(Token, Response)>,
    timed_out: bool,
}

impl Writes {
    /// Starts a term, with memory equal to the replicated state.
    pub(super) fn new(machine: &Machine) -> Self {
        Self { enabled: machine.feature_level() >= FeatureLevel::RESTARTS, ..Self::default() }
    }

    /// Marks a whole group as possibly changed or removed.
    pub(in crate::leader) fn mark_group(&mut self, group: &Arc<str>) {
        if self.enabled {
            self.groups.entry(Arc::clone(group)).or_default().marked = Some(Marked::All);
            self.enqueue(group);
        }
    }

    /// Marks one member as possibly added, changed or removed.
    pub(super) fn mark_member(&mut self, group: &Arc<str>, member_id: &Arc<str>) {
        if self.enabled {
            let marked = &mut self.groups.entry(Arc::clone(group)).or_default().marked;
            if let Marked::Members(members) = marked.get_or_insert_with(|| Marked::Members(BTreeSet::new())) {
                members.insert(Arc::clone(member_id));
            }
            self.enqueue(group);
        }
    }

    /// Queues the marked changes of a group, unless they are queued or a write is in flight.
    pub(super) fn enqueue(&mut self, group: &Arc<str>) {
        if let Some(unlogged) = self.groups.get_mut(group)
            && unlogged.write.is_none()
            && !std::mem::replace(&mut unlogged.queued, true)
        {
            self.queue.push_back(Arc::clone(group));
        }
    }

    /// Sends a response once everything marked in its group so far is applied.
    pub(super) fn reply(&mut self, group: &Arc<str>, token: Token, response: Response, out: &mut Vec<Action>) {
        let Some(unlogged) = self.groups.get_mut(group) else { return out.push(Action::Reply(token, response)) };
        match &mut unlogged.write {
            Some(write) if write.timed_out => refuse([(token, response)], out),
            Some(write) if unlogged.marked.is_none() => write.replies.push((token, response)),
            Some(_) | None => unlogged.replies.push((token, response)),
        }
        self.enqueue(group);
    }

    /// Returns the requests whose responses are held back.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Token> {
        let writing = self.groups.values().flat_map(|unlogged| &unlogged.write).flat_map(|write| &write.replies);
        let marked = self.groups.values().flat_map(|unlogged| &unlogged.replies);
        writing.chain(marked).map(|(token, _)| *token)
    }
}

fn send(replies: Vec<(Token, Response)>, out: &mut Vec<Action>) {
    out.extend(replies.into_iter().map(|(token, response)| Action::Reply(token, response)));
}

fn refuse(replies: impl IntoIterator<Item = (Token, Response)>, out: &mut Vec<Action>) {
    out.extend(replies.into_iter().map(|(token, _)| Action::Reply(token, Response::Refused(Refusal::NotLeader))));
}

impl Groups {
    /// Sends a response once the changes made to its group so far are applied.
    pub(in crate::leader) fn reply_logged(
        &mut self,
        group: &Arc<str>,
        token: Token,
        response: Response,
        out: &mut Vec<Action>,
    ) {
        self.shared.writes.reply(group, token, response, out);
    }

    /// Starts the next write and returns its first entry. Answers the requests of groups that turn out to be unchanged.
    pub(super) fn next_write(&mut self, machine: &Machine, out: &mut Vec<Action>) -> Option<GroupChange> {
        let enabled = machine.feature_level() >= FeatureLevel::RESTARTS;
        if !std::mem::replace(&mut self.shared.writes.enabled, enabled) && enabled {
            for id in self.table.keys().chain(self.consumers.keys()) {
                self.shared.writes.mark_group(id);
            }
        }
        while self.shared.writes.in_flight < limits::GROUP_WRITES_IN_FLIGHT_MAX {
            let id = self.shared.writes.queue.pop_front()?;
            let Some(Unlogged { marked, replies, .. }) = self.shared.writes.groups.remove(&id) else { continue };
            let marked = marked.filter(|_| enabled);
            let mut rest = marked.map(|marked| self.difference(machine, &id, &marked)).unwrap_or_default();
            let Some(first) = rest.pop_front() else {
                send(replies, out);
                continue;
            };
            let write = Some(Write { rest, replies, timed_out: false });
            self.shared.writes.groups.insert(id, Unlogged { write, ..Unlogged::default() });
            self.shared.writes.in_flight += 1;
            return Some(first);
        }
        None
    }

    /// Handles an applied entry. Returns the next entry of the same write, or completes the write.
    pub(super) fn write_applied(&mut self, id: &Arc<str>, out: &mut Vec<Action>) -> Option<GroupChange> {
        let writes = &mut self.shared.writes;
        let unlogged = writes.groups.get_mut(id)?;
        let write = unlogged.write.as_mut()?;
        if let Some(next) = write.rest.pop_front() {
            write.timed_out = false;
            return Some(next);
        }
        send(unlogged.write.take()?.replies, out);
        if unlogged.marked.is_none() {
            writes.groups.remove(id);
        }
        writes.in_flight -= 1;
        writes.enqueue(id);
        None
    }

    /// Handles an entry that timed out but may still be applied. The group writes nothing until the result is known.
    pub(in crate::leader) fn write_timed_out(&mut self, id: &str, out: &mut Vec<Action>) {
        let Some(Unlogged { write: Some(write), replies, .. }) = self.shared.writes.groups.get_mut(id) else { return };
        write.timed_out = true;
        refuse(write.replies.drain(..).chain(replies.drain(..)), out);
    }

    /// Handles a discarded entry. The write is repeated with the group's next request or after a pause: at once, it
    /// would be discarded again in an endless loop.
    pub(in crate::leader) fn write_discarded(&mut self, now: Now, id: &Arc<str>, out: &mut Vec<Action>) {
        self.write_timed_out(id, out);
        self.shared.writes.groups.insert(Arc::clone(id), Unlogged { marked: Some(Marked::All), ..Unlogged::default() });
        self.shared.writes.in_flight -= 1;
        self.shared.timers.set(Timer::Write(Arc::clone(id)), now.mono_ms + limits::GROUP_WRITE_RETRY_MS);
    }
}

impl GroupHandler<'_> {
    /// Proposes what has changed in groups. Must follow every call that may change a group.
    pub fn log_groups(&mut self, cx: &mut EventContext<'_>) {
        while let Some(change) = self.groups.next_write(cx.machine, &mut cx.out) {
            self.propose_group_change(cx, change);
        }
    }

    /// Continues or completes the write whose entry was applied.
    pub fn group_change_applied(&mut self, cx: &mut EventContext<'_>, group: &Arc<str>) {
        if let Some(change) = self.groups.write_applied(group, &mut cx.out) {
            self.propose_group_change(cx, change);
        }
    }

    fn propose_group_change(&mut self, cx: &mut EventContext<'_>, change: GroupChange) {
        let purpose = Purpose::Group(Arc::clone(&change.group));
        self.proposals.propose(cx, Command::Group(change), purpose);
    }
}
