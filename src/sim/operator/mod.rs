//! Plays the operator's walk on simulated nodes. The oracle checks its invariants meanwhile.

mod limits;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use katomic::disk::FaultyDisk;
use katomic::leader::request::{Request, Response};
use katomic::log::cluster::membership::Changed;
use katomic::log::simulation::{self, Until};
use katomic::log::{Log, LogOptions};
use katomic::state::command::link::{LinkAction, LinkChange};
use katomic::state::command::{ConfigChange, ConfigResource, FeatureLevel, NewPartitions, NewTopic, Trim};
use katomic::store::faulty::FaultyStore;
use katomic::types::{Offset, TopicId};

use super::clients::atomic::AtomicWriter;
use super::clients::committed::CommittedReader;
use super::clients::copier::{self, MIRROR, SOURCE_NUMBERS};
use super::clients::pipeline::Worker;
use super::clients::plain::Plain;
use super::clients::producer::Producer;
use super::clients::queue_admin::{self, CLIENT, COPIES, LETTERS};
use super::clients::style::{Protocol, Style};
use super::faults::{Fault, strike};
use super::invariants::{everything_ends, restores, settled_once};
use super::lasting::change_members;
use super::mutants::Mutant;
use super::node::NodeId;
use super::records::{BatchNumber, Record};
use super::run::{Summary, kept_ms, style};
use super::trace;
use super::walk::steps::{Plan, Step};
use super::walk::{
    self, Batch, Cluster, Contents, Health, Limits, LinkStep, MACHINES, NO_RECORD, NodeSettings, Partition, pairs,
};
use super::world::{PROBE, RESTARTABLE, Setup, Staging, World, address, settings};

/// What the keys of the security settings that change at run time begin with.
const RULES: &str = "katomic.leader.default.security.";
/// Where a topic stores its replication factor.
const REPLICAS: &str = "katomic.declared.replicas";

const WITHIN_MS: u64 = 60_000;
/// A leader needs up to this long to miss a follower, and to log its transactions.
const OVERLAP_US: u64 = 2_000_000;

struct Simulated {
    world: World,
    store: FaultyStore,
    copy: Option<FaultyStore>,
    /// When a node was last stopped.
    stopped_us: Option<u64>,
    /// Nodes have gone down at about the same time, or the leader has while it was not protected.
    may_lose: bool,
    /// Most nodes keep enough log that a node can get the ballast from it, and not only from a checkpoint.
    keeps_log: bool,
    longest_pause_ms: Rc<Cell<u64>>,
}

/// Plays a walk, with the delays and the load of a seed. Panics if it fails.
pub fn run(seed: u64, plan: &Plan, is_verbose: bool) -> Summary {
    trace::set_verbose(is_verbose);
    let (staging, mutant) = (vec![Staging::Auto; MACHINES.max(plan.nodes + 1)], Mutant::None);
    let (rough, has_store, upgraded_ms, proposal_timeout_ms) = (true, false, 0, 1_500);
    let mut world = World::stopped(Setup {
        seed,
        mutant,
        rough,
        settings: settings(),
        staging,
        upgraded_ms,
        proposal_timeout_ms,
        has_store,
        kept_ms: kept_ms(seed),
    });
    (world.voters, world.restarts_nodes) = (plan.nodes, false);
    let mut cluster = Simulated {
        world,
        store: FaultyStore::new(),
        copy: None,
        stopped_us: None,
        may_lose: false,
        keeps_log: plan.steps.iter().any(|step| matches!(step, Step::Replace(_) | Step::ComeBack(_))),
        longest_pause_ms: Rc::default(),
    };
    cluster.note(&format!("{plan:?}"));
    walk::play(&mut cluster, plan);
    Summary::of(&cluster.world)
}

fn batches(records: &[Record]) -> Vec<Batch> {
    let content = |number: BatchNumber| if number == BatchNumber::ABORT { NO_RECORD } else { number.0 };
    records.iter().map(|record| (record.base..record.next, content(record.number))).collect()
}

impl Simulated {
    fn until(&mut self, what: &str, holds: impl FnMut(&mut World) -> bool) {
        assert!(self.world.poll_until(WITHIN_MS, holds), "not in time: {what}; {}", self.world.describe());
    }

    fn leader(&mut self) -> NodeId {
        self.until("a node leads", |world| world.serving().is_some());
        self.world.serving().expect("just checked").1
    }

    fn at_leader<T>(&mut self, work: impl FnOnce(&Log) -> T) -> T {
        let leader = self.leader();
        self.world.with(leader, work).expect("it serves")
    }

    /// Repeats a request until a leader has decided it.
    fn ask(&mut self, request: &Request) {
        self.until(&format!("{request:?}"), |world| {
            let Some((_, leader)) = world.serving() else { return false };
            let conn = world.open(PROBE, leader);
            let id = world.send(conn, request.clone());
            world.run_until(WITHIN_MS, |world| world.probed.contains_key(&id));
            world.close(conn);
            world.probed.get(&id).is_some_and(|it| !it.claims_nothing() && !matches!(it, Response::Refused(_)))
        });
    }

    fn ask_link(&mut self, action: LinkAction) {
        let (id, _) = self.world.oracle.link.expect("the link was created");
        self.ask(&Request::Link(LinkChange::Of(id, action)));
    }
}

impl Cluster for Simulated {
    fn note(&mut self, text: &str) {
        trace::note(|| format!("walk: {text}"));
    }

    fn wait(&mut self, ms: u64) {
        self.world.run_ms(ms);
    }

    fn set_load(&mut self, is_on: bool) {
        let world = &mut self.world;
        if world.clients.is_empty() {
            let style = style(world, if world.setup.seed.is_multiple_of(2) { Protocol::Tv1 } else { Protocol::Tv2 });
            world.add(Box::new(Producer::new("t".into(), style)));
            world.add(Box::new(Producer::new("steady".into(), Style { idles_per_mille: 0, ..style })));
            let tv1 = Style { protocol: Protocol::Tv1, idles_per_mille: 0, ..style };
            world.add(Box::new(Producer::new(format!("{RESTARTABLE}t").into(), tv1)));
            world.add(Box::new(AtomicWriter::new(None)));
            world.add(Box::new(Plain::new()));
            world.add(Box::new(CommittedReader));
            let worker = world.add(Box::new(Worker::fused("fused", "f".into()).reading_oracle()));
            world.client_ids.insert(worker, "outbox.f".into());
            queue_admin::populate(world);
        }
        world.are_clients_paused = !is_on;
        world.run_ms(300);
        self.until("the delayed requests are decided", |world| {
            let have_arrived = world.conns.values().all(|conn| !conn.open_at_server || conn.to_server.is_empty());
            is_on || (have_arrived && world.places.iter().flat_map(|it| &it.node).all(|it| it.pending.is_empty()))
        });
    }

    fn written(&mut self, (topic, partition): Partition) -> Vec<Batch> {
        self.world.oracle.logs.get(&self.world.partition(topic, partition)).map(|log| batches(log)).unwrap_or_default()
    }

    fn start(&mut self, node: usize, settings: NodeSettings, seeds: &[usize]) {
        let (store, retention) = (self.store.view().store(), settings.backup_seconds.map(Duration::from_secs));
        let keeps_log = self.keeps_log && node != 2;
        self.world.start_with(node, |options: &mut LogOptions| {
            if keeps_log {
                options.log_retained_bytes = 32 << 20;
            }
            options.me.rack = Some(format!("r{node}"));
            options.seeds = seeds.iter().copied().map(address).collect();
            options.archive = simulation::archiving_with(store, settings.is_tiering, retention);
            options.feature_level_max =
                if settings.is_upgraded { FeatureLevel::LATEST } else { FeatureLevel::RESTARTS };
            options.retention_check_every = Duration::from_millis(400);
        });
    }

    fn await_ready(&mut self, node: usize) {
        let committed = self.world.oracle.canon.len() as u64;
        let is_current =
            |log: &Log| log.read(|machine| machine.applied()).is_some_and(|(index, _)| index.0 + 1 >= committed);
        self.until("a node is ready", |world| world.serving().is_some() && world.with(node, is_current) == Some(true));
        let standby = self.at_leader(simulation::standby);
        assert!(self.may_lose || standby.lost + standby.aborts == 0, "one fault lost a transaction: {standby:?}");
    }

    fn stop(&mut self, node: usize, is_clean: bool) {
        let overlaps = self.stopped_us.replace(self.world.now_us).is_some_and(|at| self.world.now_us < at + OVERLAP_US);
        let is_exposed = |log: &Log| log.serving().is_some() && !simulation::standby(log).is_protected;
        self.may_lose |= overlaps || self.world.with(node, is_exposed) == Some(true);
        if is_clean {
            strike(&mut self.world, Fault::Stop(node));
            self.until("a node stops", |world| world.places[node].node.is_none());
        } else {
            self.world.crash(node);
        }
    }

    fn add(&mut self, node: usize) {
        let id = node as u64 + 1;
        change_members(&mut self.world, Changed::Votes(id), |log| async move {
            log.add_node(Some(id), &address(node)).await.ok()
        });
        // An open transaction's batches may have reached it in a checkpoint, whose syncs are not recorded.
        let earlier: Vec<_> =
            self.world.places.iter().flat_map(|place| place.behaviour.lock().synced.clone()).collect();
        self.world.places[node].behaviour.lock().synced.extend(earlier);
        self.world.voters += 1;
    }

    fn remove(&mut self, node: usize) {
        let world = &mut self.world;
        (world.voters, world.places[node].may_fail) = (world.voters - 1, true);
        change_members(world, Changed::Gone, |log| async move { log.remove_node(node as u64 + 1).await.ok() });
        world.crash(node);
        world.places[node].disk = FaultyDisk::new(world.rng.next());
    }

    fn lead(&mut self, node: usize) {
        self.until("a transfer of leadership", |world| {
            let leader = world.serving().map(|(_, leader)| leader);
            if let Some(other) = leader.filter(|leader| *leader != node) {
                let task =
                    world.spawn(other, |log| async move { log.transfer_leadership(Some(node as u64 + 1)).await });
                world.run_until(WITHIN_MS, |_| task.iter().all(|task| task.is_finished()));
            }
            leader == Some(node)
        });
    }

    fn limits(&mut self) -> Option<&mut dyn Limits> {
        Some(self)
    }

    fn create_topic(&mut self, topic: &'static str, settings: &str) {
        let id = TopicId(u128::from(self.world.rng.next()).to_be_bytes());
        let settings = format!("segment.bytes={} {settings}", if topic == "temp" { 200 } else { 1_000 });
        let configs = pairs(&settings).filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect();
        self.ask(&Request::CreateTopics(vec![NewTopic { id, name: topic.to_owned(), partitions: 1, configs }]));
        self.world.topics.insert(topic, (id, 1));
    }

    fn delete_topic(&mut self, topic: &'static str) {
        self.ask(&Request::DeleteTopics(vec![self.world.topics[topic].0]));
        self.world.topics.remove(topic);
    }

    fn grow_topic(&mut self, name: &'static str, count: i32) {
        let topic = self.world.topics[name].0;
        self.ask(&Request::CreatePartitions(vec![NewPartitions { topic, count }]));
        self.world.topics.insert(name, (topic, count));
    }

    fn delete_records(&mut self, (topic, partition): Partition, below: i64) {
        self.ask(&Request::DeleteRecords(vec![Trim { of: self.world.partition(topic, partition), to: Offset(below) }]));
    }

    fn set(&mut self, topic: Option<&'static str>, settings: &str) -> bool {
        // A simulated batch has no records whose keys could be read.
        if settings.contains("policy=compact") {
            return false;
        }
        let resource = topic.map_or(ConfigResource::Broker, |topic| ConfigResource::Topic(self.world.topics[topic].0));
        let change = |(name, value): (&str, Option<&str>)| ConfigChange {
            resource: resource.clone(),
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        self.ask(&Request::AlterConfigs(pairs(settings).map(change).collect()));
        true
    }

    fn declare_one_replica(&mut self, topic: &'static str) {
        self.set(Some(topic), &format!("{REPLICAS}=1"));
    }

    fn has_one_replica(&mut self, topic: &'static str) -> bool {
        let factor = self.at_leader(|log| log.read(|it| it.topics().named(topic)?.configs.get(REPLICAS).cloned()));
        factor.as_deref() == Some("1")
    }

    fn set_acls(&mut self, is_on: bool) {
        self.set(None, &format!("{RULES}superusers=ANONYMOUS {RULES}kafka_enable_authorization={is_on}"));
    }

    fn has_acls(&mut self) -> bool {
        self.at_leader(|log| {
            log.read(|it| it.configs().get(&format!("{RULES}kafka_enable_authorization")) == Some("true"))
        })
    }

    fn rehearse_abort(&mut self) {
        self.at_leader(|log| ["t", "steady"].map(|id| simulation::abort_next_commit(log, id)));
    }

    fn empty_queues(&mut self) {
        if !self.world.queue_clients.is_empty() {
            self.until("the queues are set up", |world| world.topic_id(LETTERS).is_some());
            // A letter would wait for ever for a record that the store has lost.
            self.ask(&queue_admin::configure(&[(CLIENT, &format!("{COPIES}=false"))]));
            settled_once::finish(&mut self.world);
        }
    }

    fn check_queues(&mut self) {
        let (leader, machine) = (self.leader(), self.at_leader(|log| log.read(Clone::clone)));
        let (index, _) = machine.applied().expect("it leads");
        let read = |of| self.world.read(leader, of, 0, usize::MAX).expect("the letters are on its disk");
        settled_once::stored(&self.world.oracle, index.0, &machine, read);
    }

    fn change_link(&mut self, state: Option<LinkStep>, step: LinkStep) {
        match (state, step) {
            (None, _) => {
                self.ask(&Request::Link(copier::create_link()));
                let action = copier::create_mirror(&mut self.world);
                self.ask_link(action);
                let id = self.at_leader(|log| log.read(|it| it.topics().named(MIRROR).expect("it was created").id));
                self.world.topics.insert(MIRROR, (id, 1));
                // The model does not follow what the store may lose of the mirror.
                self.set(Some(MIRROR), "remote.storage.enable=false");
            }
            (_, LinkStep::Copy | LinkStep::Pause) => self.ask_link(LinkAction::Pause(step == LinkStep::Pause)),
            (_, LinkStep::Promote) => self.ask_link(LinkAction::Promote { force: true }),
            (Some(state), LinkStep::Delete) => {
                self.ask_link(LinkAction::Delete { with_topics: state != LinkStep::Promote });
                self.delete_topic(MIRROR);
            }
        }
    }

    fn grow_source(&mut self, batches: &[Batch], is_copying: bool) {
        if let Some((last, _)) = batches.last().filter(|_| is_copying) {
            let end = self.written((MIRROR, 0)).last().map_or(0, |(offsets, _)| offsets.end);
            self.ask_link(copier::copy(self.world.partition(MIRROR, 0), end..last.end));
        }
    }

    fn read_mirror(&mut self) -> Vec<Batch> {
        let mut all: Vec<Batch> = Vec::new();
        for (offsets, number) in self.read((MIRROR, 0), 0) {
            let gap = all.last().map_or(0, |(last, _)| last.end)..offsets.start;
            all.extend([(gap, NO_RECORD), (offsets, number - SOURCE_NUMBERS)]);
        }
        all
    }

    fn set_mounted(&mut self, is_mounted: bool) {
        if is_mounted { drop(self.store.mount()) } else { self.store.unmount() }
    }

    fn objects(&mut self) -> Vec<String> {
        self.store.keys()
    }

    fn lose(&mut self, key: &str) {
        self.store.remove(key);
    }

    fn copy_store(&mut self) {
        self.copy = Some(self.store.snapshot().at(&format!("memory://copy-{}", self.world.now_us)));
    }

    fn switch_store(&mut self) {
        self.store = self.copy.take().expect("the store was copied");
    }

    fn health(&mut self) -> Health {
        let report = self.at_leader(Log::store_report);
        Health {
            is_healthy: report.problems().is_empty(),
            is_backed_up: report.backup.is_some_and(|backup| backup.age_seconds == 0.0),
            missing: report
                .missing
                .into_iter()
                .map(|it| (it.topic, it.partition, it.first_offset..it.last_offset + 1))
                .collect(),
        }
    }

    fn log_start(&mut self, (topic, partition): Partition) -> i64 {
        let of = self.world.partition(topic, partition);
        self.at_leader(|log| log.read(|machine| machine.topics().partition(of).expect("it exists").log_start_offset.0))
    }

    fn read(&mut self, (topic, partition): Partition, from: i64) -> Vec<Batch> {
        let (leader, of) = (self.leader(), self.world.partition(topic, partition));
        everything_ends::read_committed(&mut self.world, leader);
        // A read that needs the store has its result a moment later.
        let records = self.world.read(leader, of, from, 10_000).or_else(|| {
            self.world.run_ms(2);
            self.world.read(leader, of, from, 10_000)
        });
        batches(&records.unwrap_or_default())
    }

    fn restore(&mut self, partitions: &[Partition]) -> Result<Contents, String> {
        let source = self.store.direct().below(&self.at_leader(Log::cluster_id));
        let restored = restores::read(&source, Until::Latest).map_err(|error| error.to_string())?;
        simulation::take_applied();
        settled_once::stored(&self.world.oracle, restored.index, &restored.machine, |of| restored.logs[&of].clone());
        self.world.oracle.counts.restores += 1;
        let content = |of: &Partition| {
            let at = self.world.partition(of.0, of.1);
            let found = restored.machine.topics().partition(at).ok_or(format!("{of:?} is missing"))?;
            Ok((*of, (found.log_start_offset.0, batches(&restored.logs[&at]))))
        };
        partitions.iter().map(content).collect()
    }

    /// The oracle follows one cluster's log.
    fn recover(&mut self) -> bool {
        false
    }

    /// The command needs the Kafka port.
    fn undelete(&mut self, _: &'static str) -> bool {
        false
    }
}
