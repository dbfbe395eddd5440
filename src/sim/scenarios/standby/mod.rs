//! Scenarios of the standby. `rules` has a schedule for each of its rules, and `events` lets recovered transactions
//! meet the rest of the broker. `recovery` has faults during a recovery, `one_entry` the rules for transactions without
//! a begin marker, and `wide` transactions over many partitions.

mod events;
mod one_entry;
mod recovery;
mod rules;
mod wide;

use katomic::log::simulation::{self, StandbyFacts};

use super::super::network::{Hold, Lane};
use super::super::world::{JAVA, LIBRDKAFKA, RESTARTABLE};
use super::*;

/// How a producer's in-memory transactions are known to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Tv2,
    /// WaterDrop, which is librdkafka with begin markers.
    Tv1,
    /// Java with a listed id.
    Restartable,
    /// librdkafka, with an offset of group `worker` in each commit.
    Worker,
}

const KINDS: [Kind; 4] = [Kind::Tv2, Kind::Tv1, Kind::Restartable, Kind::Worker];

/// A producer that writes to both partitions of topic `a`, and remembers what they must hold.
struct Client {
    id: String,
    kind: Kind,
    tv2: bool,
    pair: Pair,
    conn: ConnId,
    sequences: [i32; 2],
    /// The batches of its open transaction, with their partitions.
    open: Vec<(usize, BatchNumber)>,
    committed: [Vec<BatchNumber>; 2],
}

impl Client {
    /// Returns a new producer at node 0.
    fn new(stage: &mut Stage, kind: Kind) -> Self {
        let id = if kind == Kind::Restartable { format!("{RESTARTABLE}x") } else { "x".to_owned() };
        stage.world.software.insert(PROBE, if matches!(kind, Kind::Tv1 | Kind::Worker) { LIBRDKAFKA } else { JAVA });
        stage.world.client_ids.insert(PROBE, if kind == Kind::Tv1 { "waterdrop" } else { "" }.into());
        let conn = stage.open(0);
        let (pair, tv2) = (stage.init(conn, &id, None), kind == Kind::Tv2);
        Self { id, kind, tv2, pair, conn, sequences: [0; 2], open: Vec::new(), committed: Default::default() }
    }

    /// Returns a producer at node 0 whose next transaction is kept in memory.
    fn busy(stage: &mut Stage, kind: Kind) -> Self {
        let mut client = Self::new(stage, kind);
        client.become_busy(stage);
        client
    }

    /// Commits until the producer is busy, and checks that its last transaction took no step.
    fn become_busy(&mut self, stage: &mut Stage) {
        self.commit_some(stage);
        self.write(stage, 0);
        assert!(!stage.is_logged(&self.id), "a busy producer's transaction is logged");
        self.commit(stage);
    }

    fn commit_some(&mut self, stage: &mut Stage) {
        for _ in 0..3 {
            self.write(stage, 0);
            self.commit(stage);
        }
    }

    /// Returns the Produce for the next batch, which the transaction must then contain.
    fn next(&mut self, stage: &mut Stage, partition: usize) -> Request {
        let at = stage.at(partition as i32);
        if !self.tv2 {
            stage.must(self.conn, add(&self.id, self.pair, &[at]));
        }
        let (request, number) = stage.batch(&self.id, self.pair, at, (self.sequences[partition], 1), self.tv2);
        self.sequences[partition] += 1;
        self.open.push((partition, number));
        request
    }

    fn write(&mut self, stage: &mut Stage, partition: usize) {
        let request = self.next(stage, partition);
        stage.must(self.conn, request);
    }

    /// Stages an offset for partition 0.
    fn offset(&mut self, stage: &mut Stage, member: MemberRef, offset: i64) {
        if !self.tv2 {
            stage.must(self.conn, add_group(&self.id, self.pair, &member.group));
        }
        stage.must(self.conn, txn_offsets(&self.id, self.pair, member, stage.at(0), offset, self.tv2));
    }

    fn ending(&self) -> Request {
        end(&self.id, self.pair, true, self.tv2)
    }

    fn commit(&mut self, stage: &mut Stage) {
        if self.kind == Kind::Worker {
            self.offset(stage, nobody("worker"), self.sequences[0].into());
        }
        self.send_commit(stage);
    }

    /// Sends only EndTxn.
    fn send_commit(&mut self, stage: &mut Stage) {
        self.pair = stage.end(self.conn, &self.id, self.pair, true, self.tv2);
        self.open.drain(..).for_each(|(partition, number)| self.committed[partition].push(number));
        if self.tv2 {
            self.sequences = [0; 2];
        }
    }

    /// Lets `node` lead, and connects to it.
    fn follow(&mut self, stage: &mut Stage, node: NodeId) {
        stage.elect(node);
        self.conn = stage.open(node);
    }

    /// Adds a batch to partition 1, commits, and checks that every record is stored once.
    fn must_finish(mut self, stage: &mut Stage) {
        self.write(stage, 1);
        self.commit(stage);
        self.check(stage);
    }

    /// Adds a batch to partition 1, and checks that the commit fails and stores nothing.
    fn must_fail(mut self, stage: &mut Stage) {
        self.write(stage, 1);
        assert_eq!(refused(stage.ask(self.conn, self.ending())), Some(Refusal::TransactionLost));
        stage.end(self.conn, &self.id, self.pair, false, self.tv2);
        self.check(stage);
    }

    fn check(&self, stage: &mut Stage) {
        assert_eq!([stage.log(stage.at(0)), stage.log(stage.at(1))], self.committed);
    }
}

impl Stage {
    /// Three nodes with `auto` staging and a complete standby.
    fn auto() -> Self {
        Self::staging([Staging::Auto; NODES])
    }

    fn standby(&self, node: NodeId) -> StandbyFacts {
        self.world.with(node, simulation::standby).expect("it runs")
    }

    fn await_standby(&mut self, leader: NodeId) {
        let is_ready = |world: &mut World| world.with(leader, simulation::standby).is_some_and(|it| it.is_ready);
        assert!(self.world.poll_until(10_000, is_ready), "the standby stays incomplete: {}", self.world.describe());
    }

    fn is_logged(&self, id: &str) -> bool {
        self.state(|machine| machine.transactions().replicated_stage(id).is_some())
    }

    /// Holds what `from` sends on a lane to these nodes.
    fn hold_lane(&mut self, lane: Lane, from: NodeId, to: &[NodeId]) {
        self.world.links.holds.extend(to.iter().map(|to| Hold { lane, hosts: (from, *to), below: usize::MAX }));
    }

    fn free_lane(&mut self, lane: Lane) {
        self.world.links.holds.retain(|hold| hold.lane != lane);
    }

    /// Kills a node. Nothing that it has sent arrives any more.
    fn kill(&mut self, node: NodeId) {
        self.world.kill(node);
        self.world.network.reset(node);
    }

    /// Cuts node 0 off before it can log its transactions.
    fn depose_first(&mut self) {
        self.hold_lane(Lane::Entries, 0, &Vec::from_iter(self.world.nodes()));
        self.fault(Fault::Isolate(0, true));
    }

    /// Waits until `node` is elected and has applied its first entry. It may not serve yet.
    fn elect_unserved(&mut self, node: NodeId) {
        self.world.nodes().for_each(|other| self.world.places[other].may_stand = other == node);
        let leads = |log: &katomic::log::Log| {
            let status = log.status();
            status.leader == Some(node as u64 + 1) && log.read(Machine::applied).is_some_and(|it| it.1 == status.term)
        };
        let is_elected = self.world.run_until(10_000, |world| world.with(node, leads) == Some(true));
        assert!(is_elected, "node {node} is not elected: {}", self.world.describe());
    }

    /// Waits until a new leader has logged so many transactions of the standby, and checks that it has lost none.
    fn await_recovered(&mut self, node: NodeId, count: u64) {
        let recovered = |world: &mut World| world.with(node, simulation::standby).map(|it| (it.recovered, it.lost));
        self.world.run_until(WITHIN_MS, |world| recovered(world) == Some((count, 0)));
        assert_eq!(recovered(&mut self.world), Some((count, 0)), "the transactions recovered, and those lost");
    }

    /// Cuts the power of all nodes, and starts them again.
    fn cut_power(&mut self) {
        self.world.nodes().for_each(|node| self.world.crash(node));
        self.world.nodes().for_each(|node| self.world.start(node));
    }

    fn serves(&self, node: NodeId) -> bool {
        self.world.with(node, |log| log.serving().is_some()) == Some(true)
    }
}
