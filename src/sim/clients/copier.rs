//! Stands in for the link's threads and its operator, which need sockets. It submits their entries.
//!
//! It takes the mirror's end from any replica, and two such clients race. So many entries are repeated or late, as are
//! those of a deposed leader. The source has a record at every odd offset.

use std::ops::Range;

use katomic::leader::request::{Request, Response};
use katomic::state::command::link::{CopiedRecords, LinkAction, LinkChange, LinkOptions, LinkUpdate, Patterns};
use katomic::state::command::{Batch, DeletedOffsets, GroupOffsets, NewTopic, OffsetWrite};
use katomic::state::security::{Entity, Name, QuotaKind, SecurityChange};
use katomic::types::{LogIndex, Offset, RecordBatch, TopicId, TopicPartition};

use super::super::invariants::mirrors::Phase;
use super::super::records::{BatchNumber, batch};
use super::super::store;
use super::super::world::World;
use super::{Class, Client, Session, Tag};

pub const MIRROR: &str = "mirror";
const GROUP: &str = "linked";
/// The numbers of the source's batches begin here, above those of the other clients.
pub const SOURCE_NUMBERS: u64 = 1 << 31;

/// Returns the number of the source's batch at an offset, unless that is a gap.
pub fn source_number(offset: i64) -> Option<BatchNumber> {
    (offset % 2 == 1).then_some(BatchNumber(SOURCE_NUMBERS + offset as u64))
}

pub fn create_link() -> LinkChange {
    LinkChange::Create(Patterns { topics: MIRROR.to_owned(), groups: GROUP.to_owned(), has_schemas: false })
}

pub fn create_mirror(world: &mut World) -> LinkAction {
    let mut configs = if world.setup.has_store { store::topic_settings(MIRROR) } else { Vec::new() };
    configs.extend(["retention.ms", "retention.bytes"].map(|name| (name.to_owned(), "-1".to_owned())));
    let id = TopicId(u128::from(world.rng.next()).to_be_bytes());
    let mirror = NewTopic { id, name: MIRROR.to_owned(), partitions: 1, configs };
    LinkAction::Topics { source_id: "source".to_owned(), mirrors: vec![(mirror, None)] }
}

/// Copies these offsets to a mirror that must end where they begin.
pub fn copy(to: TopicPartition, offsets: Range<i64>) -> LinkAction {
    let stored = |offset: i64| {
        let sent = batch(None, -1, 1, false, source_number(offset)?);
        Some(Batch::new(to, &RecordBatch::stored([&offset.to_be_bytes(), &sent.bytes()[8..]].concat().into())))
    };
    let ends = vec![(to, Offset(offsets.start))];
    LinkAction::Copy(CopiedRecords { ends, batches: offsets.filter_map(stored).collect(), starts: Vec::new() })
}

/// Returns one of the entries that change no records. The replicas and their checkpoints must agree on them.
fn update(world: &mut World, of: TopicPartition) -> LinkUpdate {
    match world.rng.index(8) {
        0 => LinkUpdate::DeleteOffsets(vec![DeletedOffsets { group: GROUP.to_owned(), partitions: Some(vec![of]) }]),
        1 => LinkUpdate::GoneGroups(vec![GROUP.to_owned()]),
        2 => LinkUpdate::Doubt(vec![of]),
        3 => LinkUpdate::Compared(of, LogIndex(world.rng.between(0, 2_000))),
        4 => LinkUpdate::Epochs(vec![(of, world.rng.between(1, 100) as i32)]),
        5 => LinkUpdate::Review(Box::default()),
        6 => {
            let entity = Entity { user: Some(Name::Exact(GROUP.to_owned())), client: None };
            LinkUpdate::Access(SecurityChange::Quotas(vec![(entity, vec![(QuotaKind::Produce, Some(1e6))])]))
        }
        _ => {
            let groups = Some(if world.rng.chance(800) { GROUP } else { "" }.to_owned());
            let options = LinkOptions { groups, quotas: Some(world.rng.chance(800)), ..LinkOptions::default() };
            LinkUpdate::Options(Box::new(options))
        }
    }
}

/// The state of the client.
#[derive(Debug, Default)]
pub struct Copier {
    /// The link as it last saw it.
    link: Option<(LogIndex, Phase)>,
    stopped: bool,
    waits_until_us: u64,
}

impl Copier {
    fn next_request(&mut self, world: &mut World) -> Option<Request> {
        if world.rng.chance(600) {
            self.link = world.oracle.link;
        }
        let node = world.rng.index(world.places.len());
        let mirror = world.with(node, |log| {
            log.read(|machine| machine.topics().named(MIRROR).map(|it| (it.id, it.partitions[0].next_offset)))
        })?;
        let mirror = mirror.map(|(topic, end)| (TopicPartition { topic, partition: 0 }, end));
        let Some((id, phase)) = self.link else {
            return Some(mirror.map_or(Request::Link(create_link()), |(of, _)| Request::DeleteTopics(vec![of.topic])));
        };
        let action = match (phase, mirror, world.rng.index(50)) {
            (Phase::Promoted, ..) => LinkAction::Delete { with_topics: false },
            (_, _, 0) => LinkAction::Delete { with_topics: true },
            (_, _, 1) => LinkAction::Promote { force: true },
            (_, Some((of, _)), 10..15) => return Some(Request::LinkUpdate(id, update(world, of))),
            (Phase::Paused, ..) => LinkAction::Pause(false),
            (_, _, 2 | 3) => LinkAction::Pause(true),
            (_, None, _) => create_mirror(world),
            (_, Some((of, offset)), 4..10) => {
                let offsets = vec![OffsetWrite { of, offset, leader_epoch: -1, metadata: String::new() }];
                LinkAction::Offsets(LogIndex(0), vec![GroupOffsets { group: GROUP.to_owned(), offsets }])
            }
            (_, Some((of, Offset(end))), _) => copy(of, end..end + world.rng.between(2, 8) as i64),
        };
        Some(Request::Link(LinkChange::Of(id, action)))
    }
}

impl Client for Copier {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if self.stopped || !session.is_quiet() || world.now_us < self.waits_until_us {
            return;
        }
        self.waits_until_us = world.now_us + world.rng.between(0, 300_000);
        if let Some(request) = self.next_request(world) {
            session.ask(world, Class::Coordinator, Tag::Link, request);
        }
    }

    /// The oracle judges each entry.
    fn answer(&mut self, _: &mut World, _: &mut Session, _: Tag, _: Request, _: Response) {}

    fn stop(&mut self) {
        self.stopped = true;
    }

    fn is_idle(&self) -> bool {
        true
    }

    fn restart(&mut self, world: &mut World, session: &mut Session) {
        session.die(world);
    }

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
