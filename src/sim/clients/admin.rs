//! An admin client. It creates the topics of a run, and repeatedly deletes and recreates the topic `temp`.
//!
//! `out` has commit order. `sent` begins in send order and is switched now and then, and `temp` has either.

use katomic::leader::request::{Request, Response};
use katomic::state::command::{ConfigChange, ConfigResource, NewTopic};
use katomic::types::{Refusal, TopicId};

use super::super::store;
use super::super::world::World;
use super::{Class, Client, Session, Tag};

/// The names and partition counts of the topics.
const TOPICS: [(&str, i32); 4] = [("in", 3), ("out", 3), ("sent", 3), ("temp", 2)];

fn order(is_send: bool) -> (String, String) {
    ("katomic.txn.order".to_owned(), if is_send { "send" } else { "commit" }.to_owned())
}

/// The state of the admin client.
#[derive(Debug, Default)]
pub struct Admin {
    created: u8,
    stopped: bool,
    waits_until_us: u64,
}

impl Admin {
    fn create(&mut self, world: &mut World, session: &mut Session, name: &str, partitions: i32) {
        self.created += 1;
        let mut id = [0; 16];
        (id[0], id[15]) = (name.len() as u8, self.created);
        let mut configs = if world.setup.has_store { store::topic_settings(name) } else { Vec::new() };
        configs.push(order(name == "sent" || name == "temp" && world.rng.chance(500)));
        let topic = NewTopic { id: TopicId(id), name: name.to_owned(), partitions, configs };
        session.ask(world, Class::Coordinator, Tag::Create, Request::CreateTopics(vec![topic]));
    }
}

impl Client for Admin {
    fn turn(&mut self, world: &mut World, session: &mut Session) {
        if !session.is_quiet() {
            return;
        }
        for (name, partitions) in TOPICS.into_iter().take(3) {
            if !world.topics.contains_key(name) {
                return self.create(world, session, name, partitions);
            }
        }
        if self.stopped || world.now_us < self.waits_until_us {
            return;
        }
        self.waits_until_us = world.now_us + world.rng.between(200_000, 2_000_000);
        if world.rng.chance(250) {
            let ((name, value), resource) =
                (order(world.rng.chance(500)), ConfigResource::Topic(world.topics["sent"].0));
            let request = Request::AlterConfigs(vec![ConfigChange { resource, name, value: Some(value) }]);
            return session.ask(world, Class::Coordinator, Tag::Alter, request);
        }
        match world.topics.get("temp") {
            None => self.create(world, session, TOPICS[3].0, TOPICS[3].1),
            Some((id, _)) => {
                let request = Request::DeleteTopics(vec![*id]);
                session.ask(world, Class::Coordinator, Tag::Delete, request);
            }
        }
    }

    fn answer(&mut self, world: &mut World, _: &mut Session, tag: Tag, request: Request, response: Response) {
        match (tag, request, response) {
            (Tag::Create, Request::CreateTopics(topics), Response::Topics(results)) => {
                let (name, partitions) = TOPICS.into_iter().find(|(name, _)| *name == topics[0].name).expect("ours");
                let id = match results[0] {
                    Ok(id) => Some(id),
                    // A retried CreateTopics finds the topic that its first attempt created.
                    Err(Refusal::TopicAlreadyExists) => world.topic_id(name),
                    Err(refusal) => panic!("CreateTopics was answered with {refusal:?}"),
                };
                world.topics.extend(id.map(|id| (name, (id, partitions))));
            }
            (Tag::Delete, _, Response::Topics(_)) => {
                world.topics.remove("temp");
            }
            (Tag::Alter, _, response) if !matches!(response, Response::Refused(_)) => {
                world.oracle.counts.switches_while_open += u64::from(world.oracle.send_order.has_open());
            }
            (tag, _, response) => panic!("{tag:?} was answered with {response:?}"),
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
