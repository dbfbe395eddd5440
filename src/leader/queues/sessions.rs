//! Share sessions: the requests of one member, numbered by an epoch. The end of a session ends its member's locks.
//!
//! All that a request changes is one entry. A fetch begins to wait once that is applied, so it finds the room that its
//! own acknowledgements have made.

use std::sync::Arc;

use super::Drain;
use super::claims::Fetching;
use super::group::{Group, ShareHandler};
use super::retries::Portion;
use super::writes::Then;
use crate::leader::request::Token;
use crate::leader::request::queues::{CLOSES, OPENS, SessionRequest, ShareFetch, Step};
use crate::state::command::queue::{Marks, ShareChange};
use crate::types::settings::group::OffsetReset;
use crate::types::{ConnectionId, Refusal, TopicPartition};

/// About the memory of a session and of each of its partitions, here and in its connection.
const SESSION_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Session {
    pub member: Arc<str>,
    /// The connection that opened it.
    pub connection: ConnectionId,
    next_epoch: i32,
    /// Whether it was opened before its member had joined this leader.
    precedes_member: bool,
    /// From then on it ends if its member is unknown, in case the end of its connection was never reported.
    pub idle_from_ms: u64,
    /// Its latest fetch.
    pub fetch: Option<u64>,
    /// Its next fetch begins behind this partition.
    pub served_last: Option<TopicPartition>,
    pub portion: Portion,
    /// Until then, or until it acknowledges, it is taken to work on a batch whose locks have expired.
    pub overdue_until_ms: u64,
    pub bytes: usize,
}

impl ShareHandler<'_, '_> {
    pub fn session(&mut self, connection: ConnectionId, token: Token, request: SessionRequest) -> Result<(), Refusal> {
        self.continue_session(connection, token, &request)?;
        let SessionRequest { member, epoch, acks, fetch } = request;
        let (mut marks, sender) = (Vec::new(), (&member, epoch == CLOSES));
        let acks: Vec<_> = acks.iter().map(|(of, acks)| self.acknowledge(sender, *of, acks, &mut marks)).collect();
        if epoch == CLOSES {
            marks.extend(self.close_session(&member, true));
        }
        let fetch = fetch.filter(|fetch| epoch != CLOSES && fetch.records_max > 0);
        let opened = fetch.as_ref().map(|fetch| self.missing_queues(fetch)).unwrap_or_default();
        let then = match fetch {
            Some(wanted) => Then::Fetch(Box::new(Fetching::new(token, member, acks, wanted, self.now_ms))),
            None => Then::Reply(token, self.session_response(acks, Step::Done(Vec::new()))),
        };
        match then {
            then if !(opened.is_empty() && marks.is_empty()) => self.write(ShareChange::Update { opened, marks }, then),
            Then::Fetch(fetching) => self.begin_fetch(*fetching),
            Then::Reply(token, response) => self.cx.reply(token, response),
            Then::Nothing => {}
        }
        Ok(())
    }

    /// Checks the request's epoch, and opens or advances its session. A session that is opened again keeps its locks.
    fn continue_session(
        &mut self,
        connection: ConnectionId,
        token: Token,
        request: &SessionRequest,
    ) -> Result<(), Refusal> {
        let SessionRequest { member, epoch, fetch, acks } = request;
        let known = self.group.sessions.get(member);
        match (*epoch, known) {
            (OPENS, _) if fetch.is_none() => return Err(Refusal::InvalidShareSessionEpoch),
            (OPENS, None) if self.shared.sessions >= self.defaults.sessions_max() => {
                return Err(Refusal::ShareSessionLimitReached);
            }
            (OPENS, _) | (CLOSES, Some(_)) => {}
            (_, None) => return Err(Refusal::ShareSessionNotFound),
            (_, Some(session)) if session.next_epoch != *epoch => return Err(Refusal::InvalidShareSessionEpoch),
            (_, Some(_)) => {}
        }
        let had = known.map_or(0, |session| session.bytes);
        let bytes =
            fetch.as_ref().map_or(had, |it| SESSION_BYTES + member.len() + PARTITION_BYTES * it.partitions.len());
        if bytes > had && !self.has_room_for(bytes - had) {
            return Err(Refusal::ShareSessionLimitReached);
        }
        self.shared.sessions += usize::from(known.is_none());
        let busy_ms = fetch.as_ref().map_or(0, |fetch| fetch.wait_ms) + self.settings.lock_ms;
        let idle_from_ms = self.now_ms + busy_ms + self.settings.session_timeout_ms;
        self.wake_at(idle_from_ms);
        let (is_member, mut has_rejoined) = (self.group.members.contains_key(member), false);
        let session = self.group.sessions.entry(member.clone()).or_default();
        if *epoch == OPENS {
            has_rejoined = std::mem::replace(&mut session.precedes_member, !is_member) && is_member;
            (session.member, session.connection) = (member.clone(), connection);
        }
        if *epoch == OPENS || !acks.is_empty() {
            session.overdue_until_ms = 0;
        }
        (session.next_epoch, session.idle_from_ms, session.bytes) =
            (epoch.checked_add(1).unwrap_or(1), idle_from_ms, bytes);
        // Responses are ordered, so an earlier fetch on this connection would hold this request's back.
        let earlier = session.fetch.take_if(|_| fetch.is_some() || session.connection == connection);
        if fetch.is_some() {
            session.fetch = Some(token.0);
        }
        earlier.into_iter().for_each(|earlier| self.end_fetch(earlier));
        // After UNKNOWN_MEMBER_ID, franz-go opens its session again, and never acknowledges what it had fetched.
        if has_rejoined {
            self.unlock(member);
        }
        if bytes != had {
            self.recount();
        }
        Ok(())
    }

    /// Returns the queues that a fetch needs and the group lacks, each with its start offset.
    fn missing_queues(&self, fetch: &ShareFetch) -> Vec<(TopicPartition, i64)> {
        let Some(stored) = self.stored.filter(|_| !self.cx.machine.share_groups().is_full()) else { return Vec::new() };
        let start = |of: TopicPartition| match self.settings.reset {
            _ if stored.is_added(of) => Some(0),
            OffsetReset::Earliest => Some(0),
            OffsetReset::Latest => self.readable_end(of),
            OffsetReset::ByDuration(_) => fetch.located.get(&of).copied(),
        };
        let missing = fetch.partitions.iter().filter(|of| stored.queue(**of).is_none());
        missing.filter_map(|of| Some((*of, start(*of)?))).collect()
    }

    pub fn end_sessions(&mut self, is_over: impl Fn(&Group, &Session) -> bool) {
        let over = self.group.sessions.values().filter(|session| is_over(self.group, session));
        for member in over.map(|session| session.member.clone()).collect::<Vec<_>>() {
            let marks = self.close_session(&member, false);
            self.write_marks(marks);
        }
    }

    /// Removes a session, and returns the failures of the records that it had locked. `is_closing` says that its
    /// client has asked for that.
    fn close_session(&mut self, member: &Arc<str>, is_closing: bool) -> Vec<(TopicPartition, Marks)> {
        let Some(session) = self.group.sessions.get(member) else { return Vec::new() };
        session.fetch.into_iter().for_each(|fetch| self.end_fetch(fetch));
        // A node that stops closes its connections.
        if self.shared.drain != Drain::No {
            self.unlock(member);
        }
        let mut marks = Vec::new();
        self.abandon((member, is_closing), &self.locks_of(member), &mut marks);
        self.group.sessions.remove(member);
        self.shared.sessions -= 1;
        self.recount();
        marks
    }

    /// Ends a member's locks for a reason that is no fault of the records.
    fn unlock(&mut self, member: &str) {
        let locked = self.locks_of(member);
        locked.iter().for_each(|(of, offsets)| self.holds(*of).held.remove(offsets.clone()));
        locked.chunk_by(|one, next| one.0 == next.0).for_each(|of_queue| self.offer(of_queue[0].0));
    }
}
