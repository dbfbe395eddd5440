//! A transactional producer that runs one transaction after another, as Kafka's clients do.
//!
//! With transaction protocol v1 (TV1) it adds partitions and groups before it uses them, one request at a time. With v2
//! (TV2, KIP-890) it just produces. Batches are pipelined, and EndTxn waits until all are acknowledged.
//!
//! TV1 clients differ after an abort. Some take a new epoch (Java, librdkafka), some reuse the aborted sequence numbers
//! for new data, and some continue after them. A client may also switch to TV2 after its first transaction, and keep
//! its epoch and sequence numbers.
//!
//! Any client may abort a commit whose response it has missed: librdkafka if the coordinator's name stops resolving,
//! Java after a failed send, and sarama after its last retry. librdkafka sends one partition in each Produce.

use std::collections::BTreeMap;
use std::sync::Arc;

use katomic::leader::request::{
    Acked, AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, MemberRef, Produce, Request, Response,
    TxnOffsetCommit,
};
use katomic::state::command::OffsetWrite;
use katomic::types::record_batch::sequence_plus;
use katomic::types::{Offset, ProducerIdAndEpoch, Refusal, TopicPartition};

use super::super::invariants::lost_write;
use super::super::oracle::{Consumed, End, Meaning, Offsets};
use super::super::records::{BatchNumber, batch};
use super::super::world::{LIBRDKAFKA, World};
use super::style::{AfterAbort, Protocol, Style};
use super::{Class, Session, Tag};

/// How often a client that waits to retry its commit aborts instead, in each turn.
const ABANDONS_PER_MILLE: u64 = 60;

/// The progress of one request of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Todo,
    Sent,
    Done,
}

/// One batch of a transaction.
#[derive(Clone, Debug)]
struct Part {
    to: TopicPartition,
    number: BatchNumber,
    sequence: i32,
    count: i32,
    step: Step,
    /// Whether it was sent before an earlier batch of its partition was acknowledged.
    is_early: bool,
}

/// The planned content of a transaction.
#[derive(Debug)]
pub struct Plan {
    /// For each batch: its target partition, and the source partition and offset that it derives from, if any.
    pub batches: Vec<(TopicPartition, Option<(TopicPartition, i64)>)>,
    /// The group offsets to commit, and the member that commits them.
    pub offsets: Option<(MemberRef, Vec<Consumed>)>,
    /// Whether to abort after everything was sent.
    pub aborts: bool,
}

#[derive(Debug)]
struct Txn {
    number: usize,
    parts: Vec<Part>,
    member: Option<MemberRef>,
    writes: Vec<OffsetWrite>,
    added: Step,
    group_added: Step,
    offsets: Step,
    commits: bool,
    /// Whether to abort after everything was sent.
    aborts: bool,
    must_abort: bool,
    ending: Option<bool>,
    /// It was aborted after a commit without a response.
    is_abandoned: bool,
    before: BTreeMap<TopicPartition, i32>,
    idle_until_us: u64,
}

/// The result of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finished {
    Committed,
    Aborted,
}

/// The state of a transactional producer.
#[derive(Debug)]
pub struct Core {
    pub id: Arc<str>,
    pub style: Style,
    pair: Option<ProducerIdAndEpoch>,
    /// The producer id and epoch from its last InitProducerId.
    born: Option<ProducerIdAndEpoch>,
    /// The producer id and epoch to send in the next InitProducerId, if it needs an epoch bump.
    given: Option<ProducerIdAndEpoch>,
    tv2: bool,
    sequences: BTreeMap<TopicPartition, i32>,
    txn: Option<Txn>,
    /// Whether it got a fatal error.
    pub dead: bool,
    /// Whether a change of leader or a lost response caused that error, so that the application makes a new producer.
    pub must_restart: bool,
    /// Whether TxnOffsetCommit was refused, so that the member must rejoin its group.
    pub member_refused: bool,
}

impl Core {
    /// Creates a producer that has sent nothing yet.
    pub fn new(id: Arc<str>, style: Style) -> Self {
        Self {
            id,
            style,
            pair: None,
            born: None,
            given: None,
            tv2: style.protocol == Protocol::Tv2,
            sequences: BTreeMap::new(),
            txn: None,
            dead: false,
            must_restart: false,
            member_refused: false,
        }
    }

    /// Returns whether a transaction is open.
    pub fn is_open(&self) -> bool {
        self.txn.is_some()
    }

    /// Returns whether a transaction may begin.
    pub fn is_ready(&self) -> bool {
        self.txn.is_none() && self.pair.is_some() && !self.dead
    }

    /// Marks the open transaction to be aborted, unless its EndTxn is already in flight.
    pub fn give_up(&mut self) {
        if let Some(txn) = &mut self.txn {
            txn.commits = false;
        }
    }

    /// Begins a transaction.
    pub fn begin(&mut self, world: &mut World, plan: Plan) {
        let number = world.oracle.begin(&self.id);
        let before = self.sequences.clone();
        let mut parts = Vec::new();
        for (to, output) in plan.batches {
            let batch = world.batch_number();
            let count = 1 + world.rng.index(3) as i32;
            let sequence = self.sequences.get(&to).copied().unwrap_or(0);
            self.sequences.insert(to, sequence_plus(sequence, count));
            let group = plan.offsets.as_ref().map(|(member, _)| member.group.clone());
            let meaning = output.zip(group).map(|((of, offset), group)| Meaning { group, of, offset });
            world.oracle.sent(batch, Some(number), meaning);
            parts.push(Part { to, number: batch, sequence, count, step: Step::Todo, is_early: false });
        }
        let write = |(of, _, next): &Consumed| OffsetWrite {
            of: *of,
            offset: Offset(*next),
            leader_epoch: -1,
            metadata: String::new(),
        };
        let (member, writes) = match plan.offsets {
            None => (None, Vec::new()),
            Some((member, consumed)) => {
                let writes = consumed.iter().map(write).collect();
                world.oracle.stages(number, Offsets { group: member.group.clone(), consumed });
                (Some(member), writes)
            }
        };
        let offsets = if member.is_some() { Step::Todo } else { Step::Done };
        let idles = world.rng.chance(self.style.idles_per_mille);
        let idle_us = if idles { world.rng.between(100_000, 3_000_000) } else { 0 };
        self.txn = Some(Txn {
            number,
            parts,
            member,
            writes,
            added: if self.tv2 { Step::Done } else { Step::Todo },
            group_added: if self.tv2 { Step::Done } else { offsets },
            offsets,
            commits: true,
            aborts: plan.aborts,
            must_abort: false,
            ending: None,
            is_abandoned: false,
            before,
            idle_until_us: world.now_us + idle_us,
        });
    }

    /// Sends the requests that are due.
    pub fn turn(&mut self, world: &mut World, session: &mut Session) {
        if self.dead {
            return;
        }
        if self.style.is_librdkafka {
            world.software.insert(session.client, LIBRDKAFKA);
        }
        let Some(pair) = self.pair else { return self.init(world, session) };
        let Some(txn) = &mut self.txn else { return };
        if session.will_retry(&Tag::End(true)) && world.rng.chance(ABANDONS_PER_MILLE) {
            session.forget(|tag| *tag == Tag::End(true));
            (txn.is_abandoned, txn.must_abort, txn.ending) = (true, true, None);
        }
        if txn.ending.is_some() {
            return;
        }
        let busy = session.has(|tag| matches!(tag, Tag::Add | Tag::Produce(_) | Tag::AddOffsets | Tag::Offsets));
        let unsent = txn.parts.iter().any(|part| part.step != Step::Done) || txn.offsets != Step::Done;
        if txn.must_abort || !txn.commits {
            // Wait for the requests in flight, and never send the remaining ones.
            if !busy {
                self.end(world, session, pair, false);
            }
            return;
        }
        if !unsent && !busy {
            if world.now_us >= txn.idle_until_us {
                let commit = !txn.aborts;
                self.end(world, session, pair, commit);
            }
            return;
        }
        self.send_parts(world, session, pair);
        self.send_offsets(world, session, pair);
    }

    fn init(&mut self, world: &mut World, session: &mut Session) {
        if session.has(|tag| *tag == Tag::Init) {
            return;
        }
        let request = Request::InitProducerId(InitProducerId {
            version: if self.style.protocol == Protocol::Tv2 { 5 } else { 4 },
            transactional_id: Some(self.id.clone()),
            timeout_ms: self.style.timeout_ms,
            given: self.given,
        });
        session.ask(world, Class::Coordinator, Tag::Init, request);
    }

    fn send_parts(&mut self, world: &mut World, session: &mut Session, pair: ProducerIdAndEpoch) {
        let (tv2, id, pipelined) = (self.tv2, self.id.clone(), self.style.pipelined);
        let Some(txn) = &mut self.txn else { return };
        if txn.added == Step::Todo && !session.has(|tag| matches!(tag, Tag::AddOffsets | Tag::Offsets)) {
            txn.added = Step::Sent;
            let partitions = txn.parts.iter().map(|part| part.to).collect();
            let add = AddPartitionsToTxn { version: 3, transactional_id: id.clone(), producer: pair, partitions };
            session.ask(world, Class::Coordinator, Tag::Add, Request::AddPartitionsToTxn(add));
        }
        if txn.added != Step::Done {
            return;
        }
        while session.count(|tag| matches!(tag, Tag::Produce(_))) < pipelined {
            let Some(first) = txn.parts.iter().position(|part| part.step == Step::Todo) else { return };
            // Sometimes add a second batch, for another partition.
            let second = (first + 1..txn.parts.len())
                .find(|at| txn.parts[*at].step == Step::Todo && txn.parts[*at].to != txn.parts[first].to);
            let second = second.filter(|_| !self.style.is_librdkafka && world.rng.chance(300));
            let in_order =
                |at: usize| !txn.parts[..at].iter().any(|part| part.step == Step::Todo && part.to == txn.parts[at].to);
            let chosen: Vec<usize> = [Some(first), second.filter(|at| in_order(*at))].into_iter().flatten().collect();
            let mut batches = Vec::new();
            for at in &chosen {
                let (earlier, [part, ..]) = txn.parts.split_at_mut(*at) else { unreachable!("it was found there") };
                part.step = Step::Sent;
                part.is_early = earlier.iter().any(|other| other.to == part.to && other.step != Step::Done);
                batches.push((part.to, batch(Some(pair), part.sequence, part.count, true, part.number)));
            }
            let version = if tv2 { 12 } else { 9 };
            let produce =
                Produce { version, transactional_id: Some(id.clone()), batches, keys: BTreeMap::new(), refused: None };
            session.ask(world, Class::Produce, Tag::Produce(chosen), Request::Produce(produce));
        }
    }

    fn send_offsets(&mut self, world: &mut World, session: &mut Session, pair: ProducerIdAndEpoch) {
        let (tv2, id) = (self.tv2, self.id.clone());
        let Some(txn) = &mut self.txn else { return };
        let Some(member) = txn.member.clone() else { return };
        if session.has(|tag| matches!(tag, Tag::Add | Tag::AddOffsets | Tag::Offsets)) || txn.added != Step::Done {
            return;
        }
        if txn.group_added == Step::Todo {
            txn.group_added = Step::Sent;
            let group = member.group;
            let add = AddOffsetsToTxn { version: 3, transactional_id: id, producer: pair, group };
            return session.ask(world, Class::Coordinator, Tag::AddOffsets, Request::AddOffsetsToTxn(add));
        }
        if txn.group_added == Step::Done && txn.offsets == Step::Todo {
            txn.offsets = Step::Sent;
            let commit = TxnOffsetCommit {
                version: if tv2 { 5 } else { 3 },
                transactional_id: id,
                producer: pair,
                member,
                offsets: txn.writes.clone(),
            };
            let class = if self.style.offsets_with_records { Class::Produce } else { Class::Coordinator };
            session.ask(world, class, Tag::Offsets, Request::TxnOffsetCommit(commit));
        }
    }

    fn end(&mut self, world: &mut World, session: &mut Session, pair: ProducerIdAndEpoch, commit: bool) {
        let version = if self.tv2 { 5 } else { 3 };
        let Some(txn) = &mut self.txn else { return };
        let staged = txn.member.is_some() && (txn.offsets != Step::Todo || !self.tv2 && txn.group_added != Step::Todo);
        let added = !self.tv2 && txn.added != Step::Todo;
        if !added && !staged && txn.parts.iter().all(|part| part.step == Step::Todo) {
            // Nothing was sent, so skip EndTxn, as the Java client does.
            world.oracle.ends(txn.number, false);
            world.oracle.ended(txn.number, End::Nothing);
            self.sequences = std::mem::take(&mut txn.before);
            self.txn = None;
            return;
        }
        txn.ending = Some(commit);
        // The commit that was abandoned may still be applied. The abort must then fail.
        if !txn.is_abandoned {
            world.oracle.ends(txn.number, commit);
        }
        let end = EndTxn { version, transactional_id: self.id.clone(), producer: pair, commit };
        session.ask(world, Class::Coordinator, Tag::End(commit), Request::EndTxn(end));
    }

    /// Handles a response. Returns the result if it finished the transaction.
    pub fn answer(&mut self, world: &mut World, tag: &Tag, request: &Request, response: &Response) -> Option<Finished> {
        match (tag, response) {
            (Tag::Init, Response::ProducerId(pair)) => {
                (self.pair, self.born, self.given) = (Some(*pair), Some(*pair), None);
                self.sequences.clear();
            }
            (Tag::Produce(parts), Response::Produced(results)) => self.produced(world, parts, results),
            (Tag::Add, Response::Parts(results)) => self.added(world, results),
            (Tag::AddOffsets, Response::Done) => {
                if let Some(txn) = &mut self.txn {
                    txn.group_added = Step::Done;
                }
            }
            (Tag::Offsets, Response::Parts(results)) => match results.iter().find_map(|part| part.err()) {
                None => {
                    if let Some(txn) = &mut self.txn {
                        txn.offsets = Step::Done;
                    }
                }
                Some(refusal) => self.offsets_refused(world, refusal),
            },
            (Tag::Offsets, Response::Refused(refusal)) => self.offsets_refused(world, *refusal),
            (Tag::End(commit), Response::Ended(pair)) => return self.ended(world, *commit, *pair),
            (Tag::End(true), Response::Refused(Refusal::TransactionLost)) => {
                if let Some(txn) = &mut self.txn {
                    world.oracle.ended(txn.number, End::Nothing);
                    world.oracle.counts.lost += 1;
                    (txn.must_abort, txn.ending) = (true, None);
                }
            }
            (Tag::End(false), Response::Refused(Refusal::InvalidTxnState)) if self.may_fail_to_abort() => {
                world.oracle.counts.refused_aborts += 1;
                (self.must_restart, self.dead, self.txn) = (true, true, None);
            }
            (_, Response::Refused(refusal)) => self.fatal(world, request, *refusal),
            _ => panic!("{}: {request:?} was answered with {response:?}", self.id),
        }
        None
    }

    /// Returns whether the abort may look like one after a commit: it is, or a leader change has lost a transaction of
    /// librdkafka that had only Add requests.
    fn may_fail_to_abort(&self) -> bool {
        let has_only_adds = |txn: &Txn| txn.parts.iter().all(|part| part.step == Step::Todo);
        self.txn.as_ref().is_some_and(|txn| txn.is_abandoned || self.style.is_librdkafka && has_only_adds(txn))
    }

    fn produced(&mut self, world: &mut World, parts: &[usize], results: &[Result<Acked, Refusal>]) {
        for (at, result) in parts.iter().zip(results) {
            let Some(txn) = &mut self.txn else { return };
            match result {
                Ok(Acked::Staged { .. }) => txn.parts[*at].step = Step::Done,
                Ok(Acked::Written(outcome)) => {
                    let part = &mut txn.parts[*at];
                    lost_write::open_batch(&world.oracle, part.number, part.to, outcome.base_offset.0);
                    part.step = Step::Done;
                }
                // In send order, it has overtaken a batch that is being retried.
                Err(Refusal::OutOfOrderSequenceNumber) if txn.parts[*at].is_early => txn.parts[*at].step = Step::Todo,
                Err(Refusal::UnknownTopicOrPartition) => {
                    txn.parts[*at].step = Step::Done;
                    txn.must_abort = true;
                }
                Err(refusal) => self.fatal(world, &Request::DeleteTopics(Vec::new()), *refusal),
            }
        }
    }

    fn added(&mut self, world: &mut World, results: &[Result<(), Refusal>]) {
        let Some(txn) = &mut self.txn else { return };
        txn.added = Step::Done;
        match results.iter().find_map(|part| part.err()) {
            None => {}
            Some(Refusal::UnknownTopicOrPartition) => txn.must_abort = true,
            Some(refusal) => self.fatal(world, &Request::DeleteTopics(Vec::new()), refusal),
        }
    }

    fn offsets_refused(&mut self, world: &mut World, refusal: Refusal) {
        match refusal {
            Refusal::IllegalGeneration
            | Refusal::GenerationForgotten
            | Refusal::UnknownMemberId
            | Refusal::UnknownTopicOrPartition => {
                self.member_refused = true;
                if let Some(txn) = &mut self.txn {
                    txn.offsets = Step::Done;
                    txn.must_abort = true;
                }
            }
            other => self.fatal(world, &Request::DeleteTopics(Vec::new()), other),
        }
    }

    fn ended(&mut self, world: &mut World, commit: bool, pair: ProducerIdAndEpoch) -> Option<Finished> {
        let txn = self.txn.take()?;
        world.oracle.ended(txn.number, if commit { End::Committed } else { End::Nothing });
        let bumped = self.pair != Some(pair);
        self.pair = Some(pair);
        if bumped {
            self.sequences.clear();
        }
        let unsure = txn.parts.iter().any(|part| part.step == Step::Sent);
        if !commit && !self.tv2 {
            match self.style.after_abort {
                AfterAbort::Rewinds if !unsure => self.sequences = txn.before,
                AfterAbort::GoesOn if !unsure => {
                    // Continue after the batches that were sent, and reuse the sequence numbers of the unsent ones.
                    self.sequences = txn.before;
                    for part in txn.parts.iter().filter(|part| part.step == Step::Done) {
                        self.sequences.insert(part.to, sequence_plus(part.sequence, part.count));
                    }
                }
                AfterAbort::Bumps | AfterAbort::Rewinds | AfterAbort::GoesOn => {
                    self.given = Some(pair);
                    self.pair = None;
                }
            }
        }
        if self.style.protocol == Protocol::Turns {
            self.tv2 = true;
        }
        Some(if commit { Finished::Committed } else { Finished::Aborted })
    }

    /// Handles a fatal error. The oracle checks that it has a cause.
    fn fatal(&mut self, world: &mut World, request: &Request, refusal: Refusal) {
        self.must_restart |=
            world.oracle.fatal((&self.id, self.style.is_librdkafka), self.born, &format!("{refusal:?} to {request:?}"));
        self.dead = true;
        self.txn = None;
    }

    /// Simulates a crash and restart of the process.
    pub fn restart(&mut self) {
        *self = Self::new(self.id.clone(), self.style);
    }

    /// Describes the producer's state for a failure report.
    pub fn describe(&self) -> String {
        format!("{} pair {:?} dead {} txn {:?}", self.id, self.pair, self.dead, self.txn)
    }
}
