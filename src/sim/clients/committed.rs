//! A `read_committed` consumer. It asks any replica for any offsets of the topics that transactions write to.

use katomic::leader::request::{Request, Response};
use katomic::types::TopicPartition;

use super::super::invariants::aborted_read;
use super::super::world::World;
use super::{Client, Session, Tag};

/// The consumer has no state.
#[derive(Debug)]
pub struct CommittedReader;

impl Client for CommittedReader {
    fn turn(&mut self, world: &mut World, _: &mut Session) {
        let name = ["out", "sent", "temp"][world.rng.index(3)];
        let Some(&(topic, count)) = world.topics.get(name) else { return };
        let at = TopicPartition { topic, partition: world.rng.index(count as usize) as i32 };
        let node = world.places[world.rng.index(world.places.len())].node.as_ref();
        let Some(told) = node.and_then(|node| node.stability(at)) else { return };
        let (start, stable) = (told.log_start_offset as u64, told.last_stable_offset as u64);
        let from = world.rng.between(start, stable);
        let until = if world.rng.chance(500) { stable } else { stable.min(from + world.rng.between(1, 20)) };
        aborted_read::read(&mut world.oracle, at, from as i64..until as i64, &told);
    }

    fn answer(&mut self, _: &mut World, _: &mut Session, tag: Tag, _: Request, _: Response) {
        panic!("{tag:?} was never sent");
    }

    fn stop(&mut self) {}

    fn is_idle(&self) -> bool {
        true
    }

    fn restart(&mut self, _: &mut World, _: &mut Session) {}

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}
