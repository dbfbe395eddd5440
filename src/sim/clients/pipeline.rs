//! Consume-transform-produce clients: group members that write one batch for each batch they read from `in`.
//!
//! [`Pipeline`] commits its offsets in the same transaction as its output (KIP-447), which is exactly-once.
//!
//! [`Worker`] follows the outbox pattern: it produces, waits for all acknowledgements, and then commits its offsets.
//! That is at-least-once, and never commits an offset without its records. The same holds in fused mode, where records
//! and offsets share one log entry and a record is acknowledged before it is written.

use std::collections::VecDeque;
use std::sync::Arc;

use katomic::leader::request::{OffsetCommit, Request, Response};
use katomic::state::command::OffsetWrite;
use katomic::types::{Offset, Refusal, TopicPartition};

use super::super::oracle::Meaning;
use super::super::records::Record;
use super::super::world::World;
use super::core::{Core, Finished, Plan};
use super::membership::Membership;
use super::plain::Writer;
use super::style::Style;
use super::{Class, Client, Session, Tag};

/// The maximum number of batches per read.
const READ_MAX: usize = 3;

/// Reads from a random assigned partition at a random replica. Returns `None` if that replica is unreachable or has
/// nothing new.
fn read(world: &mut World, membership: &Membership) -> Option<(TopicPartition, i64, Vec<Record>)> {
    let known: Vec<(TopicPartition, i64)> =
        membership.owned.iter().filter_map(|(at, position)| Some((*at, (*position)?))).collect();
    if known.is_empty() {
        return None;
    }
    let (at, position) = known[world.rng.index(known.len())];
    let node = world.rng.index(world.places.len());
    if world.links.cut_up[node] || world.links.cut_down[node] {
        return None;
    }
    let count = 1 + world.rng.index(READ_MAX);
    let records = world.read(node, at, position, count).filter(|records| !records.is_empty())?;
    assert_eq!(records[0].base, position, "non-monotonic poll: a gap at the position of a reader");
    let is_cold = world.places[node].node.as_ref().is_some_and(|node| node.is_cold(at, position));
    world.oracle.counts.cold_reads += u64::from(is_cold);
    Some((at, position, records))
}

/// Like [`read`], but from the oracle's copy of the log, of which nothing is deleted or lost.
fn read_oracle(world: &World, membership: &Membership) -> Option<(TopicPartition, i64, Vec<Record>)> {
    membership.owned.iter().find_map(|(at, position)| {
        let (log, position) = (world.oracle.logs.get(at)?, (*position)?);
        let unread = &log[log.partition_point(|record| record.base < position)..];
        (!unread.is_empty()).then(|| (*at, position, unread.iter().take(READ_MAX).copied().collect()))
    })
}

fn outputs(
    world: &mut World,
    topic: &str,
    at: TopicPartition,
    records: &[Record],
) -> Vec<(TopicPartition, (TopicPartition, i64))> {
    let partitions = world.topics[topic].1 as u64;
    let mut out = Vec::new();
    for record in records {
        let partition = world.rng.below(partitions) as i32;
        out.push((world.partition(topic, partition), (at, record.base)));
    }
    out
}

fn is_of_member(tag: &Tag) -> bool {
    matches!(tag, Tag::Join | Tag::Sync | Tag::Heartbeat | Tag::Fetch(_))
}

/// An exactly-once client, which uses transactions.
pub struct Pipeline {
    core: Core,
    membership: Membership,
    stopped: bool,
    /// Whether it rejoins its group while a transaction is open.
    hasty: bool,
}

impl Pipeline {
    /// Creates a member of `group` with its own transactional id.
    pub fn new(group: &str, id: Arc<str>, style: Style, hasty: bool) -> Self {
        let membership = Membership::new(group.into(), id.clone());
        Self { core: Core::new(id, style), membership, stopped: false, hasty }
    }

    fn begin(&mut self, world: &mut World) {
        let Some((at, from, records)) = read(world, &self.membership) else { return };
        let next = records[records.len() - 1].next;
        let batches =
            outputs(world, self.core.style.topic, at, &records).into_iter().map(|(to, of)| (to, Some(of))).collect();
        let offsets = Some((self.membership.member(), vec![(at, from, next)]));
        self.membership.owned.insert(at, Some(next));
        let aborts = world.rng.chance(100);
        self.core.begin(world, Plan { batches, offsets, aborts });
    }
}

impl Client for Pipeline {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if self.core.must_restart {
            self.restart(world, session);
        }
        if self.core.dead {
            return;
        }
        if self.membership.must_rejoin {
            if !self.core.is_open() || self.hasty {
                self.membership.rejoin();
            } else if world.rng.chance(100) {
                self.core.give_up();
            }
        }
        if !self.stopped || self.core.is_open() {
            self.membership.turn(world, session);
        }
        let may_begin = self.core.is_ready() && self.membership.is_in() && !self.membership.must_rejoin;
        if may_begin && !self.stopped && world.rng.chance(600) {
            self.begin(world);
        }
        self.core.turn(world, session);
    }

    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response) {
        if is_of_member(&tag) {
            return self.membership.answer(world, session, &tag, &response);
        }
        let finished = self.core.answer(world, &tag, &request, &response);
        if std::mem::take(&mut self.core.member_refused) {
            self.membership.must_rejoin = true;
        }
        if finished == Some(Finished::Aborted) {
            self.membership.rewind(session);
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        self.core.dead || !self.core.is_open()
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
        self.core.restart();
        self.membership.restart();
    }

    fn describe(&self) -> String {
        format!("{} {:?}", self.core.describe(), self.membership)
    }
}

/// An at-least-once client, which commits its offsets after its records are acknowledged.
pub struct Worker {
    group: Arc<str>,
    writer: Writer,
    membership: Membership,
    /// The output batches that are not sent yet, in order.
    unsent: VecDeque<(TopicPartition, Meaning)>,
    /// The source partition and next offset to commit once all output is acknowledged.
    written: Option<(TopicPartition, i64)>,
    committing: bool,
    stopped: bool,
    /// Whether it runs in fused mode. Its client then rejoins in the background, even in the middle of a batch, and
    /// sends the commit with its new member id and generation.
    fused: bool,
    reads_oracle: bool,
}

impl Worker {
    /// Creates a member of `group`.
    pub fn new(group: &str, name: Arc<str>) -> Self {
        Self {
            group: group.into(),
            writer: Writer::default(),
            membership: Membership::new(group.into(), name),
            unsent: VecDeque::new(),
            written: None,
            committing: false,
            stopped: false,
            fused: false,
            reads_oracle: false,
        }
    }

    /// Creates a worker for the fused mode, which its `client.id` requests. It keeps the contract in
    /// `docs/reference/fused.md`: one synchronous commit at a time, covering all output since the last one.
    pub fn fused(group: &str, name: Arc<str>) -> Self {
        Self { writer: Writer::new(true), fused: true, ..Self::new(group, name) }
    }

    /// Lets the worker go on when the operator deletes records that it has not read.
    pub fn reading_oracle(self) -> Self {
        Self { reads_oracle: true, ..self }
    }

    /// Abandons the current batch. The worker will start again from the committed offset.
    fn give_up(&mut self) {
        self.written = None;
        self.unsent.clear();
    }

    fn work(&mut self, world: &mut World) {
        let found =
            if self.reads_oracle { read_oracle(world, &self.membership) } else { read(world, &self.membership) };
        let Some((at, _, records)) = found else { return };
        let next = records[records.len() - 1].next;
        for (to, (of, offset)) in outputs(world, "out", at, &records) {
            self.unsent.push_back((to, Meaning { group: self.group.clone(), of, offset }));
        }
        self.written = Some((at, next));
    }

    fn write(&mut self, world: &mut World, session: &mut Session) {
        while let Some((to, meaning)) = self.unsent.pop_front_if(|_| self.writer.may_send(session)) {
            self.writer.send(world, session, to, Some(meaning));
        }
    }

    fn commit(&mut self, world: &mut World, session: &mut Session, at: TopicPartition, next: i64) {
        self.committing = true;
        let write = OffsetWrite { of: at, offset: Offset(next), leader_epoch: -1, metadata: String::new() };
        let commit = OffsetCommit { member: self.membership.member(), offsets: vec![write] };
        session.ask(world, Class::Group, Tag::Commit, Request::OffsetCommit(commit));
    }

    fn committed(&mut self, world: &mut World, refusal: Option<Refusal>) {
        self.committing = false;
        let Some((at, next)) = self.written else { return };
        match refusal {
            None => {
                self.written = None;
                if let Some(position) = self.membership.owned.get_mut(&at) {
                    *position = Some(next);
                }
            }
            // Like a cooperative consumer, it rejoins, keeps its position, and retries the commit if it still owns the
            // partition.
            Some(Refusal::RebalanceInProgress) => {
                self.membership.must_rejoin = true;
                if self.fused && world.rng.chance(500) {
                    self.give_up();
                }
            }
            Some(Refusal::UnknownMemberId) => {
                self.membership.is_forgotten();
                self.give_up();
            }
            Some(Refusal::IllegalGeneration | Refusal::GenerationForgotten) => {
                self.membership.must_rejoin = true;
                self.give_up();
            }
            Some(other) => panic!("{}: OffsetCommit was answered with {other:?}", self.group),
        }
    }
}

impl Client for Worker {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        self.writer.turn(world, session);
        self.write(world, session);
        let written = self.unsent.is_empty() && self.writer.unacked.is_empty();
        if self.membership.must_rejoin && (written || self.fused) && !self.committing {
            self.membership.rejoin();
        }
        if !self.stopped || self.written.is_some() {
            self.membership.turn(world, session);
        }
        if !self.membership.is_in() || self.membership.must_rejoin || self.committing {
            return;
        }
        match self.written {
            None if !self.stopped && written && world.rng.chance(500) => self.work(world),
            None => {}
            Some((at, _)) if !self.membership.owned.contains_key(&at) => self.give_up(),
            Some((at, next)) if written => self.commit(world, session, at, next),
            Some(_) => {}
        }
    }

    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response) {
        match (&tag, &response) {
            (Tag::Commit, Response::Parts(parts)) => self.committed(world, parts[0].err()),
            (Tag::Commit, Response::Refused(refusal)) => self.committed(world, Some(*refusal)),
            (tag, response) if is_of_member(tag) => self.membership.answer(world, session, tag, response),
            _ => self.writer.answer(world, session, tag, request, &response),
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        self.writer.unacked.is_empty() && self.written.is_none()
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
        self.writer = Writer::new(self.fused);
        self.unsent.clear();
        (self.written, self.committing) = (None, false);
        self.membership.restart();
    }

    fn describe(&self) -> String {
        format!("worker {:?} {:?} {:?}", self.writer, self.written, self.membership)
    }
}
