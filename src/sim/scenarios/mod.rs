//! Scenarios: fixed schedules of events, each of which breaks a build that lacks one rule. Delays are constant, only
//! one node may stand for election, and the scenario cuts links and holds connections itself.

mod budgets;
mod bulk;
mod duplicates;
mod epochs;
mod freshness;
mod fused;
mod groups;
mod lag;
mod latency;
mod outbox;
mod releases;
mod requests;
mod standby;
mod succession;
mod terms;
mod unfit;

use std::sync::Arc;

use katomic::leader::LeaderSettings;
use katomic::leader::request::{
    Acked, AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, MemberRef, OffsetCommit, OffsetFetch, Produce,
    Request, Response, TxnOffsetCommit,
};
use katomic::log::LogOptions;
use katomic::state::Machine;
use katomic::state::command::{NewTopic, OffsetWrite};
use katomic::types::{Offset, ProducerIdAndEpoch, Refusal, TopicId, TopicPartition};

use super::faults::{Fault, strike};
use super::invariants::everything_ends;
use super::mutants::Mutant;
use super::network::{ConnId, RequestId};
use super::node::NodeId;
use super::records::{BatchNumber, batch};
use super::world::{PROBE, Setup, Staging, World, settings};

/// How long a request is waited for.
const WITHIN_MS: u64 = 400;

/// How many nodes a scenario has.
const NODES: usize = 3;

type Pair = ProducerIdAndEpoch;

/// A world in which a scenario decides what happens.
struct Stage {
    world: World,
}

impl Stage {
    /// Node 0 serves, topic `a` has two partitions.
    fn new() -> Self {
        Self::staging([Staging::Memory; NODES])
    }

    /// Builds the stage of [`Stage::new`], where each node stages in its own way.
    fn staging(staging: [Staging; NODES]) -> Self {
        Self::build(settings(), staging, None)
    }

    /// Builds the stage of [`Stage::new`], where ids that are unused for `after_ms` expire.
    fn forgetting(after_ms: i64) -> Self {
        let settings = LeaderSettings {
            producer_id_expiration_ms: after_ms,
            transactional_id_expiration_ms: after_ms,
            ..settings()
        };
        Self::build(settings, [Staging::Memory; NODES], None)
    }

    fn build(settings: LeaderSettings, staging: [Staging; NODES], kept_ms: Option<i64>) -> Self {
        Self::build_with(settings, &staging, kept_ms, |_| ())
    }

    /// Builds a stage with any number of nodes. `change` edits the options of their first processes.
    fn build_with(
        settings: LeaderSettings,
        staging: &[Staging],
        kept_ms: Option<i64>,
        change: impl Fn(&mut LogOptions),
    ) -> Self {
        let (mutant, staging) = (Mutant::None, staging.to_vec());
        let (rough, has_store, upgraded_ms, proposal_timeout_ms) = (false, false, 0, 1_500);
        let setup =
            Setup { seed: 1, mutant, rough, settings, staging, upgraded_ms, proposal_timeout_ms, has_store, kept_ms };
        let mut stage = Self { world: World::stopped(setup) };
        stage.world.nodes().for_each(|node| stage.world.start_with(node, &change));
        stage.elect(0);
        // The feature level is raised, and the leader declares how it stages.
        stage.world.run_ms(2_000);
        let conn = stage.open(0);
        stage.create(conn, "a", 2);
        stage.world.run_ms(100);
        stage
    }

    /// Lets only `node` stand for election, and waits until it leads. The old leader must be out of the way.
    fn elect(&mut self, node: NodeId) {
        self.world.nodes().for_each(|other| self.world.places[other].may_stand = other == node);
        let served = self.world.run_until(10_000, |world| world.serving().is_some_and(|(_, serving)| serving == node));
        assert!(served, "node {node} is not elected: {}", self.world.describe());
    }

    fn fault(&mut self, fault: Fault) {
        strike(&mut self.world, fault);
    }

    fn open(&mut self, node: NodeId) -> ConnId {
        let conn = self.world.open(PROBE, node);
        self.world.run_ms(5);
        conn
    }

    fn hold(&mut self, conn: ConnId, held: bool) {
        self.world.conns.get_mut(&conn).expect("it was opened").held = held;
    }

    fn send(&mut self, conn: ConnId, request: Request) -> RequestId {
        self.world.send(conn, request)
    }

    /// The answer, if it is there by then; `Close` if the connection was closed instead.
    fn answer(&mut self, id: RequestId) -> Option<Response> {
        self.world.run_until(WITHIN_MS, |world| world.probed.contains_key(&id));
        self.world.probed.get(&id).cloned()
    }

    fn ask(&mut self, conn: ConnId, request: Request) -> Option<Response> {
        let id = self.send(conn, request);
        self.answer(id)
    }

    /// Asks for what must succeed.
    fn must(&mut self, conn: ConnId, request: Request) -> Response {
        let asked = format!("{request:?}");
        let answer = self.ask(conn, request);
        let good = answer.as_ref().is_some_and(|answer| match answer {
            Response::Refused(_) | Response::Close => false,
            Response::Produced(parts) => parts.iter().all(Result::is_ok),
            Response::Parts(parts) => parts.iter().all(Result::is_ok),
            _ => true,
        });
        assert!(good, "{asked} was answered with {answer:?}");
        answer.expect("looked at")
    }

    fn create(&mut self, conn: ConnId, name: &'static str, partitions: i32) {
        self.create_with(conn, name, partitions, Vec::new());
    }

    fn create_with(&mut self, conn: ConnId, name: &'static str, partitions: i32, configs: Vec<(String, String)>) {
        let mut id = [0; 16];
        (id[0], id[15]) = (name.as_bytes()[0], self.world.topics.len() as u8 + 1);
        let new = NewTopic { id: TopicId(id), name: name.to_owned(), partitions, configs };
        self.must(conn, Request::CreateTopics(vec![new]));
        self.world.topics.insert(name, (TopicId(id), partitions));
    }

    fn at(&self, partition: i32) -> TopicPartition {
        self.world.partition("a", partition)
    }

    /// A new producer id for a transactional id.
    fn init(&mut self, conn: ConnId, id: &str, given: Option<Pair>) -> Pair {
        match self.must(conn, init(id, given)) {
            Response::ProducerId(pair) => pair,
            other => panic!("{other:?}"),
        }
    }

    /// A transactional Produce of one batch of `count` records, and the batch's number. TV2 if `tv2`.
    fn batch(&mut self, id: &str, pair: Pair, to: TopicPartition, at: (i32, i32), tv2: bool) -> (Request, BatchNumber) {
        let number = self.number();
        let version = if tv2 { 12 } else { 9 };
        let batches = vec![(to, batch(Some(pair), at.0, at.1, true, number))];
        (
            Request::Produce(Produce {
                version,
                transactional_id: Some(id.into()),
                batches,
                keys: Default::default(),
                refused: None,
            }),
            number,
        )
    }

    /// A plain Produce of one batch.
    fn plain(&mut self, pair: Pair, to: TopicPartition, at: (i32, i32)) -> (Request, BatchNumber) {
        let number = self.number();
        let batches = vec![(to, batch(Some(pair), at.0, at.1, false, number))];
        (
            Request::Produce(Produce {
                version: 9,
                transactional_id: None,
                batches,
                keys: Default::default(),
                refused: None,
            }),
            number,
        )
    }

    fn number(&mut self) -> BatchNumber {
        let number = self.world.batch_number();
        self.world.oracle.sent(number, None, None);
        number
    }

    /// Stages a batch that must be acknowledged.
    fn stage(
        &mut self,
        conn: ConnId,
        id: &str,
        pair: Pair,
        to: TopicPartition,
        at: (i32, i32),
        tv2: bool,
    ) -> BatchNumber {
        let (request, number) = self.batch(id, pair, to, at, tv2);
        self.must(conn, request);
        number
    }

    /// Ends a transaction, which must succeed. Returns the next producer id and epoch.
    fn end(&mut self, conn: ConnId, id: &str, pair: Pair, commit: bool, tv2: bool) -> Pair {
        match self.must(conn, end(id, pair, commit, tv2)) {
            Response::Ended(pair) => pair,
            other => panic!("{other:?}"),
        }
    }

    fn offset(&self, group: &str, at: TopicPartition) -> Option<i64> {
        self.state(|machine| machine.group_offsets().get(group, at).map(|found| found.offset.0))
    }

    /// Reads the leader's state.
    fn state<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        let (_, node) = self.world.serving().expect("a node leads");
        self.world.with(node, |log| log.read(read)).expect("it runs")
    }

    /// What a partition holds once everything is well again, on every node alike.
    fn log(&mut self, at: TopicPartition) -> Vec<BatchNumber> {
        self.settle();
        self.world.oracle.logs.get(&at).into_iter().flatten().map(|record| record.number).collect()
    }

    /// Everything is put right, and all replicas agree.
    fn settle(&mut self) {
        self.fault(Fault::Peace);
        everything_ends::finish(&mut self.world);
    }
}

/// Whether an answer, or none, promises nothing.
fn claims_nothing(answer: Option<&Response>) -> bool {
    answer.is_none_or(Response::claims_nothing)
}

fn refused(answer: Option<Response>) -> Option<Refusal> {
    match answer {
        Some(Response::Refused(refusal)) => Some(refusal),
        Some(Response::Produced(parts)) => parts.into_iter().find_map(Result::err),
        Some(Response::Parts(parts)) => parts.into_iter().find_map(Result::err),
        _ => None,
    }
}

fn init(id: &str, given: Option<Pair>) -> Request {
    let transactional_id = Some(id.into());
    Request::InitProducerId(InitProducerId { version: 4, transactional_id, timeout_ms: 60_000, given })
}

fn add(id: &str, producer: Pair, partitions: &[TopicPartition]) -> Request {
    let partitions = partitions.to_vec();
    Request::AddPartitionsToTxn(AddPartitionsToTxn { version: 3, transactional_id: id.into(), producer, partitions })
}

fn add_group(id: &str, producer: Pair, group: &str) -> Request {
    let group = group.into();
    Request::AddOffsetsToTxn(AddOffsetsToTxn { version: 3, transactional_id: id.into(), producer, group })
}

fn end(id: &str, producer: Pair, commit: bool, tv2: bool) -> Request {
    let version = if tv2 { 5 } else { 3 };
    Request::EndTxn(EndTxn { version, transactional_id: id.into(), producer, commit })
}

/// Returns a reference to a group without a member.
fn nobody(group: &str) -> MemberRef {
    MemberRef { group: group.into(), generation: -1, member_id: "".into(), instance_id: None }
}

fn write(of: TopicPartition, offset: i64) -> OffsetWrite {
    OffsetWrite { of, offset: Offset(offset), leader_epoch: -1, metadata: String::new() }
}

fn txn_offsets(id: &str, producer: Pair, member: MemberRef, of: TopicPartition, offset: i64, tv2: bool) -> Request {
    let version = if tv2 { 5 } else { 3 };
    let offsets = vec![write(of, offset)];
    Request::TxnOffsetCommit(TxnOffsetCommit { version, transactional_id: id.into(), producer, member, offsets })
}

fn commit(member: MemberRef, of: TopicPartition, offset: i64) -> Request {
    Request::OffsetCommit(OffsetCommit { member, offsets: vec![write(of, offset)] })
}

fn fetch(group: &str, of: TopicPartition, require_stable: bool) -> Request {
    let group: Arc<str> = group.into();
    Request::OffsetFetch(OffsetFetch { group, partitions: Some(vec![of]), require_stable, member: None })
}

/// The offset that an OffsetFetch of one partition was answered with.
fn fetched(answer: Option<Response>) -> Option<Result<Option<i64>, Refusal>> {
    match answer {
        Some(Response::Offsets(offsets)) => {
            offsets.into_iter().next().map(|(_, found)| found.map(|found| found.map(|found| found.offset.0)))
        }
        _ => None,
    }
}
