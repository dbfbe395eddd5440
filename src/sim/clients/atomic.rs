//! A client of atomic writes. Every request has an idempotency key, and is repeated until it is decided.
//!
//! With a group it is a worker that turns `in` into `out`. Several such workers race for the same partition, and only
//! the expected offset keeps them from writing an output twice.

use std::sync::Arc;

use katomic::leader::request::{AtomicWrite, Request, Response};
use katomic::state::command::atomic::{AtomicResult, OffsetChange, RequestId, Writes};
use katomic::state::command::{Batch, OffsetWrite};
use katomic::types::{Offset, Refusal, TopicPartition};

use super::super::oracle::{End, Meaning, Offsets};
use super::super::records::batch;
use super::super::world::World;
use super::{Class, Client, Session, Tag};

/// The state of the client.
#[derive(Debug)]
pub struct AtomicWriter {
    group: Option<Arc<str>>,
    /// The group's offset for the first partition of `in`, as far as the worker knows.
    committed: Offset,
    /// The oracle's number of the request in flight, and the offset that it commits.
    open: Option<(usize, Offset)>,
    stopped: bool,
}

impl AtomicWriter {
    /// Creates a worker of this group, or a client that only writes records.
    pub fn new(group: Option<&str>) -> Self {
        Self { group: group.map(Arc::from), committed: Offset(-1), open: None, stopped: false }
    }

    /// Returns what each batch of the next request is made from, and the offset behind those inputs.
    fn inputs(&self, world: &mut World) -> Option<(Vec<Option<Meaning>>, Offset)> {
        let count = 1 + world.rng.index(world.topics["out"].1.min(3) as usize);
        let Some(group) = &self.group else { return Some((vec![None; count], Offset(-1))) };
        let (of, node) = (world.partition("in", 0), world.rng.index(world.places.len()));
        let records = world.read(node, of, self.committed.0.max(0), count)?;
        let meanings = records.iter().map(|record| Some(Meaning { group: group.clone(), of, offset: record.base }));
        Some((meanings.collect(), Offset(records.last()?.next)))
    }

    fn send(&mut self, world: &mut World, session: &mut Session) {
        let Some((meanings, next)) = self.inputs(world) else { return };
        let (txn, mut writes) = (world.oracle.begin(&"atomic".into()), Writes::default());
        let first = world.rng.index(8);
        for (at, meaning) in meanings.into_iter().enumerate() {
            let to = world.partition("out", (first + at) as i32 % world.topics["out"].1);
            let (number, count) = (world.batch_number(), 1 + world.rng.index(3) as i32);
            world.oracle.sent(number, Some(txn), meaning);
            writes.batches.push(Batch::new(to, &batch(None, -1, count, false, number)));
        }
        if world.rng.chance(200) {
            let to: TopicPartition = writes.batches[0].to;
            let end = world.oracle.logs.get(&to).and_then(|log| log.last()).map_or(0, |last| last.next);
            writes.conditions.push((to, Offset(end)));
        }
        if let Some(group) = &self.group {
            let of = world.partition("in", 0);
            let consumed = vec![(of, self.committed.0.max(0), next.0)];
            world.oracle.stages(txn, Offsets { group: group.clone(), consumed });
            let write = OffsetWrite { of, offset: next, leader_epoch: -1, metadata: String::new() };
            writes.offsets.push(OffsetChange { group: group.to_string(), write, expected: Some(self.committed) });
        }
        world.oracle.ends(txn, true);
        self.open = Some((txn, next));
        let key = (txn as u128).to_be_bytes();
        let request = AtomicWrite { id: Some(RequestId { key, body: key }), writes: Some(writes) };
        session.ask(world, Class::Produce, Tag::Commit, Request::Atomic(request));
    }
}

impl Client for AtomicWriter {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if self.open.is_none() && !self.stopped && world.rng.chance(300) {
            self.send(world, session);
        }
    }

    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response) {
        let (txn, next) = self.open.expect("one request is in flight");
        let end = match response {
            // The cluster's feature level is still too low.
            Response::Refused(Refusal::PolicyViolation) => {
                return session.once_more(world, Class::Produce, tag, request);
            }
            Response::Atomic(AtomicResult::Written(written) | AtomicResult::Replayed(written)) => {
                let index = world.oracle.txns[txn].index;
                assert_eq!(index, Some(written.index.0), "lost write: atomic request {txn} names another entry");
                self.committed = next;
                End::Committed
            }
            Response::Atomic(AtomicResult::Unmet(unmet)) => {
                world.oracle.counts.unmet += 1;
                self.committed = unmet.offsets.first().map_or(self.committed, |(_, actual)| *actual);
                End::Nothing
            }
            Response::Refused(Refusal::UnknownTopicOrPartition)
            | Response::Atomic(AtomicResult::Refused(Refusal::UnknownTopicOrPartition)) => End::Nothing,
            other => panic!("an atomic request was answered with {other:?}"),
        };
        world.oracle.ended(txn, end);
        self.open = None;
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        self.open.is_none()
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
        (self.open, self.committed) = (None, Offset(-1));
    }

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
