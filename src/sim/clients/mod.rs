//! Simulated clients. They react to responses, errors and timeouts as real Kafka clients do.
//!
//! All of them use a [`Session`], which holds the connections, detects timeouts, and retries a request until it gets a
//! final response. The other modules implement the individual clients.
//!
//! The clients produce, run transactions, commit offsets, send atomic writes, and retry as real clients do. They also
//! abort commits whose responses they have missed, and some behave like librdkafka. Half of the transactions go to a
//! topic in send order, which changes its order while they are open. Two clients submit the entries of a link, many of
//! them repeated or late.

pub mod admin;
pub mod atomic;
pub mod committed;
pub mod copier;
pub mod core;
pub mod membership;
pub mod pipeline;
pub mod plain;
pub mod producer;
pub mod queue_admin;
pub mod queue_worker;
pub mod session;
pub mod stopwatch;
pub mod style;

use katomic::leader::request::{Request, Response};

use super::network::{ConnId, RequestId};
use super::world::{Event, World};
pub use session::{Class, Session, Tag};

/// The behaviour of one simulated client.
pub trait Client {
    /// Sends the requests that are due.
    fn turn(&mut self, world: &mut World, session: &mut Session);
    /// Handles the final response to a request.
    fn answer(&mut self, world: &mut World, session: &mut Session, tag: Tag, request: Request, response: Response);
    /// Stops the client from starting new work.
    fn stop(&mut self);
    /// Returns whether the client has no work in progress.
    fn is_idle(&self) -> bool;
    /// Simulates a crash and restart of the client's process.
    fn restart(&mut self, world: &mut World, session: &mut Session);
    /// Describes the client's state for a failure report.
    fn describe(&self) -> String;
}

/// A client with its session.
pub struct Actor {
    /// Its connections and requests.
    pub session: Session,
    logic: Option<Box<dyn Client>>,
}

impl Actor {
    /// Creates a client that has sent nothing yet.
    pub fn new(number: usize, logic: Box<dyn Client>) -> Self {
        Self { session: Session::new(number), logic: Some(logic) }
    }

    /// Returns a placeholder, which takes an actor's slot in the world while that actor runs.
    pub fn away() -> Self {
        Self { session: Session::new(usize::MAX), logic: None }
    }

    fn logic(&mut self) -> (&mut Session, &mut dyn Client) {
        (&mut self.session, self.logic.as_mut().expect("an actor acts once at a time").as_mut())
    }

    /// Handles the client's timer: runs retries and due work, then schedules the next wake-up.
    pub fn wake(&mut self, world: &mut World) {
        self.session.pump(world);
        let (session, logic) = self.logic();
        logic.turn(world, session);
        let delay_us = world.rng.between(8_000, 40_000);
        world.after(delay_us, Event::Wake(session.client));
    }

    /// Handles a response. The client sees it only if it is final.
    pub fn answered(&mut self, world: &mut World, id: RequestId, response: Response) {
        if let Some((tag, request, response)) = self.session.take(world, id, response) {
            let (session, logic) = self.logic();
            logic.answer(world, session, tag, request, response);
            logic.turn(world, session);
        }
    }

    /// Handles the loss of a connection.
    pub fn lost(&mut self, world: &mut World, conn: ConnId) {
        self.session.lost(world, conn);
    }

    /// See [`Client::restart`].
    pub fn restart(&mut self, world: &mut World) {
        let (session, logic) = self.logic();
        logic.restart(world, session);
    }

    /// See [`Client::stop`].
    pub fn stop(&mut self) {
        self.logic().1.stop();
    }

    /// Returns whether the client has no work in progress.
    pub fn is_idle(&self) -> bool {
        self.logic.as_ref().is_none_or(|logic| logic.is_idle())
    }

    /// See [`Client::describe`].
    pub fn describe(&self) -> String {
        self.logic.as_ref().map_or_else(String::new, |logic| logic.describe())
    }
}
