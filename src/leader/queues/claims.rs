//! Decides which waiting fetch reads which offsets.
//!
//! Whatever makes records available offers their queue at once. So a new fetch overtakes no earlier one.

use std::sync::Arc;

use super::group::ShareHandler;
use super::holds::{Claim, HOLDS_BYTES};
use super::retries::Delivery;
use super::{BYTES_MAX, Drain};
use crate::leader::request::queues::{Claims, QueueResponse, SessionStatus, ShareFetch, Step};
use crate::leader::request::{Response, Token};
use crate::types::offset_map::{Offsets, count};
use crate::types::{Refusal, TopicPartition};

/// After this long, the claim of a stalled client passes on.
const CLAIM_MS: u64 = 1_000;
/// The longest wait of a fetch whose member has acknowledgements that must not stay behind it.
const SHORT_WAIT_MS: u64 = 50;
/// The most queues that one fetch claims.
const CLAIMS_MAX: usize = 256;
/// The most reads of one claim. Available offsets that are at most `SPAN_GAP_MAX` apart share one.
const SPANS_MAX: usize = 16;
const SPAN_GAP_MAX: i64 = 64;

#[derive(Debug)]
pub(super) struct Fetching {
    /// Its first token, which orders fetches by arrival.
    pub id: u64,
    /// `None` while its caller reads.
    pub token: Option<Token>,
    pub member: Arc<str>,
    acks: Vec<Result<(), Refusal>>,
    pub wanted: ShareFetch,
    pub deadline_ms: u64,
    /// It claims nothing before then, because it waits for more bytes.
    pub resumes_ms: Option<u64>,
    pub claimed: Vec<TopicPartition>,
    /// The isolation level of its claims.
    pub reads_committed: bool,
    /// Its claims are retries that go out apart, so no wait would bring it more bytes.
    pub is_apart: bool,
}

impl Fetching {
    pub fn new(
        token: Token,
        member: Arc<str>,
        acks: Vec<Result<(), Refusal>>,
        wanted: ShareFetch,
        now_ms: u64,
    ) -> Self {
        let (id, deadline_ms, claimed) = (token.0, now_ms + wanted.wait_ms, Vec::new());
        Self {
            id,
            token: Some(token),
            member,
            acks,
            wanted,
            deadline_ms,
            resumes_ms: None,
            claimed,
            reads_committed: false,
            is_apart: false,
        }
    }

    fn may_claim(&self) -> bool {
        self.token.is_some() && self.resumes_ms.is_none()
    }
}

impl ShareHandler<'_, '_> {
    pub fn session_response(&self, acks: Vec<Result<(), Refusal>>, step: Step) -> Response {
        Response::Queue(QueueResponse::Session(SessionStatus { lock_ms: self.settings.lock_ms, acks, step }))
    }

    pub fn begin_fetch(&mut self, mut fetching: Fetching) {
        let id = fetching.id;
        if self.group.sessions.get(&fetching.member).is_none_or(|session| session.fetch != Some(id)) {
            return self.answer(&mut fetching, Step::Done(Vec::new()));
        }
        if self.shared.drain != Drain::No {
            fetching.deadline_ms = fetching.deadline_ms.min(self.now_ms + SHORT_WAIT_MS);
        } else if self.is_busy(&fetching.member) {
            // The wait grows with the time that the portion has taken, so it costs a quick worker little.
            let took_ms = self.now_ms - self.group.sessions[&fetching.member].portion.delivered_ms;
            fetching.deadline_ms = fetching.deadline_ms.min(self.now_ms + (took_ms / 2).min(SHORT_WAIT_MS));
        }
        for of_topic in fetching.wanted.partitions.chunk_by(|one, next| one.topic == next.topic) {
            match self.cx.machine.topics().get(of_topic[0].topic) {
                Some(topic) => self.watch(topic.id),
                None => fetching.deadline_ms = self.now_ms,
            }
        }
        self.group.fetches.insert(id, fetching);
        self.advance(id);
    }

    /// Lets a fetch claim. If it finds nothing, it waits until its deadline.
    pub fn advance(&mut self, id: u64) {
        self.claim(id);
        match self.group.fetches.get(&id).filter(|fetching| fetching.token.is_some()) {
            Some(fetching) if fetching.deadline_ms <= self.now_ms => self.end_fetch(id),
            Some(fetching) => self.wake_at(fetching.resumes_ms.unwrap_or(fetching.deadline_ms)),
            None => {}
        }
    }

    /// Ends a fetch without records.
    pub fn end_fetch(&mut self, id: u64) {
        let Some(mut fetching) = self.group.fetches.remove(&id) else { return };
        self.answer(&mut fetching, Step::Done(Vec::new()));
        self.end_claims(id, &fetching.claimed);
    }

    pub fn end_fetches(&mut self) {
        for (id, mut fetching) in std::mem::take(&mut self.group.fetches) {
            self.answer(&mut fetching, Step::Done(Vec::new()));
            self.end_claims(id, &fetching.claimed);
        }
    }

    /// A client learns of the deletion with its next fetch. One that is reading still gets its other records.
    pub fn drop_deleted_topics(&mut self) {
        let (topics, mut due) = (self.cx.machine.topics(), Vec::new());
        self.unwatch(|topic| topics.get(topic).is_none());
        self.group.queues.retain(|of, _| topics.get(of.topic).is_some());
        for (id, fetching) in &mut self.group.fetches {
            let mut by_topic = fetching.wanted.partitions.chunk_by(|one, next| one.topic == next.topic);
            if by_topic.any(|of_topic| topics.get(of_topic[0].topic).is_none()) {
                (fetching.deadline_ms, fetching.resumes_ms) = (self.now_ms, None);
                due.push(*id);
            }
        }
        due.into_iter().for_each(|id| self.advance(id));
    }

    pub fn answer(&mut self, fetching: &mut Fetching, step: Step) {
        if let Some(token) = fetching.token.take() {
            let response = self.session_response(std::mem::take(&mut fetching.acks), step);
            self.cx.reply(token, response);
        }
    }

    /// Passes a fetch's claims on.
    pub fn end_claims(&mut self, id: u64, claimed: &[TopicPartition]) {
        claimed.iter().for_each(|of| _ = self.holds(*of).claim.take_if(|claim| claim.fetch == Some(id)));
        claimed.iter().for_each(|of| self.offer(*of));
    }

    /// Gives a queue to the first waiting fetch that can use it.
    pub fn offer(&mut self, of: TopicPartition) {
        self.prune(of);
        let mut from = 0;
        while !self.group.fetches.is_empty() && self.spans(of, "", 1).is_some() {
            let mut waiting = self.group.fetches.range(from..).filter(|(_, fetching)| fetching.may_claim());
            let Some((&id, _)) = waiting.find(|(_, it)| it.wanted.partitions.binary_search(&of).is_ok()) else {
                return;
            };
            self.claim(id);
            from = id + 1;
        }
    }

    pub fn offer_all(&mut self) {
        self.group.fetches.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.claim(id));
    }

    /// Returns whether records may be locked now.
    pub fn hands_out(&self) -> bool {
        self.group.resets == 0 && self.shared.drain == Drain::No
    }

    /// Claims queues for a waiting fetch until they have enough records. Its partitions take turns to be first.
    fn claim(&mut self, id: u64) {
        let Some(Fetching { member, wanted, .. }) = self.group.fetches.get(&id).filter(|it| it.may_claim()) else {
            return;
        };
        if self.is_busy(member) {
            return;
        }
        let served_last = self.group.sessions.get(member).and_then(|session| session.served_last);
        let (served, next) =
            wanted.partitions.split_at(wanted.partitions.partition_point(|of| Some(*of) <= served_last));
        let (mut spans, mut left, mut kind) = (Vec::new(), wanted.records_max, None);
        for of in next.iter().chain(served) {
            if let Some((found, records, delivery)) = self.spans(*of, member, left)
                && *kind.get_or_insert(delivery) == delivery
            {
                spans.push((*of, found));
                left = left.min(self.records_max(member, delivery)) - records;
            }
            if left == 0 || spans.len() == CLAIMS_MAX {
                break;
            }
        }
        if spans.is_empty() {
            return;
        }
        let mut fetching = self.group.fetches.remove(&id).expect("it was just found");
        let (until_ms, reads_committed) = (self.now_ms + CLAIM_MS, self.settings.reads_committed);
        (fetching.claimed, fetching.reads_committed) = (spans.iter().map(|(of, _)| *of).collect(), reads_committed);
        fetching.is_apart = kind != Some(Delivery::Together);
        fetching.claimed.iter().for_each(|of| self.holds(*of).claim = Some(Claim { fetch: Some(id), until_ms }));
        self.wake_at(until_ms);
        self.answer(&mut fetching, Step::Read(Claims { fetch: id, reads_committed, spans }));
        self.group.fetches.insert(id, fetching);
    }

    /// Returns what to read for the lowest available offsets of a queue that can be claimed, how many they are, and
    /// how they are delivered.
    fn spans(&self, of: TopicPartition, member: &str, records_max: u64) -> Option<(Vec<Offsets>, u64, Delivery)> {
        let is_free = self
            .group
            .queues
            .get(&of)
            .map_or(self.shared.bytes + HOLDS_BYTES <= BYTES_MAX, |holds| holds.claim.is_none());
        let end = self.readable_end(of).filter(|_| is_free && self.hands_out())?;
        let wanted = Some(records_max.min(self.room(of))).filter(|wanted| *wanted > 0)?;
        let (mut spans, mut found) = (Vec::<Offsets>::new(), 0);
        let mut deliverable = self.deliverable(of, 0..end).peekable();
        let kind = deliverable.peek()?.2;
        let wanted = wanted.min(self.records_max(member, kind));
        for (free, ..) in deliverable.take_while(|(.., delivery)| *delivery == kind) {
            let taken = count(&free).min(wanted - found);
            match spans.last_mut().filter(|last| free.start - last.end <= SPAN_GAP_MAX) {
                Some(last) => last.end = free.start + taken as i64,
                None => spans.push(free.start..free.start + taken as i64),
            }
            found += taken;
            if found == wanted || spans.len() == SPANS_MAX {
                break;
            }
        }
        Some((spans, found, kind))
    }
}
