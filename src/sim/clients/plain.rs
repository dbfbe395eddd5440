//! An idempotent, non-transactional producer. It pipelines batches and retries them in order. No batch may be lost or
//! written twice.

use std::collections::{BTreeMap, BTreeSet};

use katomic::leader::request::{Acked, InitProducerId, Produce, Request, Response};
use katomic::types::record_batch::sequence_plus;
use katomic::types::{ProducerIdAndEpoch, Refusal, TopicPartition};

use super::super::oracle::Meaning;
use super::super::records::{BatchNumber, batch, padded};
use super::super::world::World;
use super::{Class, Client, Session, Tag};

/// Produce requests in flight (`max.in.flight.requests.per.connection`).
const PIPELINED: usize = 3;

/// The sending logic that all non-transactional producers share.
#[derive(Debug, Default)]
pub struct Writer {
    pair: Option<ProducerIdAndEpoch>,
    sequences: BTreeMap<TopicPartition, i32>,
    /// The batches that got OUT_OF_ORDER_SEQUENCE_NUMBER once although all earlier ones were acknowledged.
    asked_after: BTreeSet<usize>,
    /// The target partition of each unacknowledged batch, by batch number.
    pub unacked: BTreeMap<usize, TopicPartition>,
    /// Whether it belongs to a fused worker, whose records may be acknowledged before they are written.
    fused: bool,
    /// The bytes that it adds to each batch.
    padding: usize,
}

impl Writer {
    /// Creates a writer that has sent nothing yet.
    pub fn new(fused: bool) -> Self {
        Self { fused, ..Self::default() }
    }

    /// Returns whether another batch may be sent.
    pub fn may_send(&self, session: &Session) -> bool {
        self.pair.is_some() && session.count(|tag| matches!(tag, Tag::Produce(_))) < PIPELINED
    }

    /// Requests a producer id if the writer has none.
    pub fn turn(&mut self, world: &mut World, session: &mut Session) {
        if self.pair.is_none() && !session.has(|tag| *tag == Tag::Init) {
            let init = InitProducerId { version: 4, transactional_id: None, timeout_ms: 60_000, given: None };
            session.ask(world, Class::Produce, Tag::Init, Request::InitProducerId(init));
        }
    }

    /// Sends a batch.
    pub fn send(
        &mut self,
        world: &mut World,
        session: &mut Session,
        to: TopicPartition,
        meaning: Option<Meaning>,
    ) -> BatchNumber {
        let number = world.batch_number();
        world.oracle.sent(number, None, meaning);
        let count = 1 + world.rng.index(3) as i32;
        let sequence = self.sequences.get(&to).copied().unwrap_or(0);
        self.sequences.insert(to, sequence_plus(sequence, count));
        self.unacked.insert(number.0 as usize, to);
        let batches = vec![(to, padded(&batch(self.pair, sequence, count, false, number), self.padding))];
        let produce = Produce { version: 9, transactional_id: None, batches, keys: BTreeMap::new(), refused: None };
        session.ask(world, Class::Produce, Tag::Produce(vec![number.0 as usize]), Request::Produce(produce));
        number
    }

    /// Handles a response.
    pub fn answer(
        &mut self,
        world: &mut World,
        session: &mut Session,
        tag: Tag,
        request: Request,
        response: &Response,
    ) {
        match (&tag, response) {
            (Tag::Init, Response::ProducerId(pair)) => self.pair = Some(*pair),
            (Tag::Produce(numbers), Response::Produced(results)) => {
                let (number, to) = (numbers[0], self.unacked[&numbers[0]]);
                match results[0] {
                    Ok(Acked::Written(outcome)) => {
                        world.oracle.acked(BatchNumber(number as u64), to, outcome.base_offset.0);
                    }
                    Ok(Acked::Staged { .. }) if self.fused => {}
                    Err(Refusal::DuplicateSequenceNumber) => world.oracle.acked(BatchNumber(number as u64), to, -1),
                    Err(Refusal::OutOfOrderSequenceNumber) => {
                        let earlier = self.unacked.range(..number).any(|(_, other)| *other == to);
                        // This response may predate the previous batch's acknowledgement, so allow it once.
                        assert!(
                            earlier || self.asked_after.insert(number),
                            "needless fatal: 45 for batch {number}, sent after all before it were acknowledged"
                        );
                        return session.once_more(world, Class::Produce, tag, request);
                    }
                    other => panic!("needless fatal: batch {number} was answered with {other:?}"),
                }
                self.unacked.remove(&number);
            }
            (_, other) => panic!("{tag:?} was answered with {other:?}"),
        }
    }
}

/// An application that writes to `in`.
pub struct Plain {
    writer: Writer,
    stopped: bool,
}

impl Plain {
    /// Creates a producer that has no producer id yet.
    pub fn new() -> Self {
        Self { writer: Writer::default(), stopped: false }
    }

    /// Creates a producer that sends bursts to `out` instead, each of which overfills the window of bulk.
    pub fn bulk() -> Self {
        Self { writer: Writer { padding: 140_000, ..Writer::default() }, stopped: false }
    }
}

impl Client for Plain {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        self.writer.turn(world, session);
        if self.writer.padding > 0 {
            let (to, is_due) = (world.partition("out", 0), !self.stopped && world.rng.chance(40));
            while is_due && self.writer.may_send(session) {
                self.writer.send(world, session, to, None);
            }
            return;
        }
        while !self.stopped && world.rng.chance(400) {
            let partitions = world.topics["in"].1 as u64;
            let partition = world.rng.below(partitions) as i32;
            let to = world.partition("in", partition);
            if !self.writer.may_send(session) {
                return;
            }
            self.writer.send(world, session, to, None);
        }
    }

    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response) {
        self.writer.answer(world, session, tag, request, &response);
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        self.writer.unacked.is_empty()
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
        self.writer = Writer { padding: self.writer.padding, ..Writer::default() };
    }

    fn describe(&self) -> String {
        format!("plain {:?}", self.writer)
    }
}
