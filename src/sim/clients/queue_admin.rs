//! Sets up two share groups and their dead-letter topic. Now and then it disables that topic, so that debts last
//! through restarts, checkpoints and backups.

use katomic::leader::request::{Request, Response};
use katomic::log::simulation::queues::{GroupConfigChange, QueueRequest};
use katomic::state::Machine;
use katomic::state::command::{ConfigChange, ConfigResource, NewTopic};
use katomic::types::{Refusal, TopicId};

use super::super::walk::pairs;
use super::super::world::World;
use super::queue_worker::QueueWorker;
use super::{Class, Client, Session, Tag};

/// The group whose workers post each job with an output to `in`, and the group whose workers accept those of `in`.
pub const ATOMIC: &str = "posting";
pub const CLIENT: &str = "accepting";
pub const GROUPS: [&str; 2] = [ATOMIC, CLIENT];
pub const LETTERS: &str = "dlq.jobs";
pub const DELIVERIES_MAX: u16 = 4;
pub const LOCK_MS: u64 = 1_000;
pub const COPIES: &str = "errors.deadletterqueue.copy.record.enable";
const ENABLED: &str = "errors.deadletterqueue.group.enable";

/// Adds the admin and the workers to six of seventeen seeds. No other choice depends on that remainder.
pub fn populate(world: &mut World) {
    let first = world.clients.len();
    if (world.setup.seed % 17).is_multiple_of(3) {
        world.add(Box::new(QueueAdmin::default()));
        for group in GROUPS.repeat(2) {
            world.add(Box::new(QueueWorker::new(group)));
        }
    }
    world.queue_clients = first..world.clients.len();
}

/// Returns the topics that a group subscribes to.
pub fn topics(group: &str) -> &'static [&'static str] {
    if group == ATOMIC { &["out", "sent", "temp"] } else { &["in", "temp"] }
}

/// Returns the request that gives groups settings such as `a=1 b=`.
pub fn configure(settings: &[(&str, &str)]) -> Request {
    let changes = settings.iter().flat_map(|&(group, settings)| {
        pairs(settings).map(move |(name, value)| GroupConfigChange {
            group: group.into(),
            name: name.to_owned(),
            value: value.map(str::to_owned),
        })
    });
    QueueRequest::Configure(changes.collect()).into()
}

fn configure_groups() -> Request {
    let common = format!(
        "share.auto.offset.reset=earliest share.delivery.count.limit={DELIVERIES_MAX} \
         share.record.lock.duration.ms={LOCK_MS} errors.deadletterqueue.topic.name={LETTERS}"
    );
    configure(&[
        (ATOMIC, &format!("{common} katomic.share.acks=atomic katomic.share.retry.backoff.ms=20")),
        (CLIENT, &format!("{common} share.partition.max.record.locks=200 {COPIES}=true")),
    ])
}

/// The topic keeps all letters on the disks and uncompressed, whatever the cluster's settings are.
fn create_topic() -> Request {
    let configs = [
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("remote.storage.enable", "false"),
        ("compression.type", "uncompressed"),
    ];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Request::CreateTopics(vec![NewTopic { id: TopicId([0xdd; 16]), name: LETTERS.to_owned(), partitions: 1, configs }])
}

#[derive(Debug, Default)]
struct QueueAdmin {
    stopped: bool,
    waits_until_us: u64,
}

impl Client for QueueAdmin {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if !session.is_quiet() || world.now_us < self.waits_until_us && !self.stopped {
            return;
        }
        self.waits_until_us = world.now_us + world.rng.between(200_000, 1_000_000);
        let wanted = (self.stopped || world.rng.chance(700)).to_string();
        let next = |machine: &Machine| {
            if machine.share_group(ATOMIC).is_none() {
                return Some(configure_groups());
            }
            let Some(topic) = machine.topics().named(LETTERS) else { return Some(create_topic()) };
            let (resource, name) = (ConfigResource::Topic(topic.id), ENABLED.to_owned());
            (topic.configs.get(ENABLED) != Some(&wanted))
                .then(|| Request::AlterConfigs(vec![ConfigChange { resource, name, value: Some(wanted) }]))
        };
        if let Some(request) = world.ask_state(next) {
            session.ask(world, Class::Coordinator, Tag::Alter, request);
        }
    }

    fn answer(&mut self, _: &mut World, _: &mut Session, _: Tag, request: Request, response: Response) {
        if let Response::Refused(refusal) = response {
            assert_eq!(refusal, Refusal::PolicyViolation, "only a low feature level refuses {request:?}");
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        true
    }

    fn restart(&mut self, _: &mut World, _: &mut Session) {}

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
