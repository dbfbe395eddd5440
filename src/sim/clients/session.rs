//! A client's connections and its unanswered requests.
//!
//! A request is resent unchanged until it gets a final response. It is retried after a retriable error, a connection
//! reset or a timeout. A timeout closes the connection, as in the Java client and librdkafka. Before a retry the client
//! asks a random node for the leader, and that answer may be stale.

use std::collections::BTreeMap;

use katomic::leader::request::{Request, Response};
use katomic::types::Refusal;

use super::super::network::{ConnId, RequestId};
use super::super::node::NodeId;
use super::super::records::BatchNumber;
use super::super::world::World;

/// The connection that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Coordinator,
    Produce,
    Group,
}

/// The purpose of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tag {
    Init,
    Add,
    /// Holds indexes into the transaction's batches, or the batch numbers of a non-transactional producer.
    Produce(Vec<usize>),
    AddOffsets,
    Offsets,
    End(bool),
    Join,
    Sync,
    Heartbeat,
    Fetch(u64),
    Commit,
    Create,
    Delete,
    Alter,
    Link,
    Share,
    /// Holds the output of the jobs.
    Post(BatchNumber),
}

#[derive(Debug)]
struct Waiting {
    tag: Tag,
    class: Class,
    request: Request,
    conn: ConnId,
    due_us: u64,
    /// The request's position in the order of first sends.
    order: u64,
}

/// The connections and unanswered requests of one client.
#[derive(Debug)]
pub struct Session {
    /// The client's number.
    pub client: usize,
    /// Whether all requests share one connection, as librdkafka's requests to one broker do.
    pub shared: bool,
    /// How long the client waits for a response before it closes the connection.
    pub timeout_ms: u64,
    leader: NodeId,
    conns: [Option<ConnId>; 3],
    waiting: BTreeMap<RequestId, Waiting>,
    /// The requests to retry, each with its due time, in the order of their first sends.
    again: Vec<(u64, Waiting)>,
    last_order: u64,
    /// The `order` of the request that was answered last.
    taken_order: u64,
}

impl Session {
    /// Creates a session without connections.
    pub fn new(client: usize) -> Self {
        Self {
            client,
            shared: false,
            timeout_ms: 700,
            leader: 0,
            conns: [None; 3],
            waiting: BTreeMap::new(),
            again: Vec::new(),
            last_order: 0,
            taken_order: 0,
        }
    }

    fn conn(&mut self, world: &mut World, class: Class) -> ConnId {
        let slot = if self.shared { 0 } else { class as usize };
        let usable = |conn: &ConnId| world.conns.get(conn).is_some_and(|found| found.open_at_client);
        match self.conns[slot].filter(usable) {
            Some(conn) => conn,
            None => {
                let conn = world.open(self.client, self.leader);
                self.conns[slot] = Some(conn);
                conn
            }
        }
    }

    /// Sends a request, and retries it until it gets a final response.
    pub fn ask(&mut self, world: &mut World, class: Class, tag: Tag, request: Request) {
        self.last_order += 1;
        self.send(world, class, tag, request, self.last_order);
    }

    fn send(&mut self, world: &mut World, class: Class, tag: Tag, request: Request, order: u64) {
        let conn = self.conn(world, class);
        let timeout_ms = match tag {
            // Both may wait for other members.
            Tag::Join | Tag::Sync => 4 * self.timeout_ms,
            _ => self.timeout_ms,
        };
        let id = world.send(conn, request.clone());
        let due_us = world.now_us + timeout_ms * 1_000;
        self.waiting.insert(id, Waiting { tag, class, request, conn, due_us, order });
    }

    /// Returns whether a request with a matching tag is unanswered.
    pub fn has(&self, wanted: impl Fn(&Tag) -> bool) -> bool {
        self.waiting.values().chain(self.again.iter().map(|(_, waiting)| waiting)).any(|waiting| wanted(&waiting.tag))
    }

    /// Returns whether a request with this tag waits for its retry.
    pub fn will_retry(&self, tag: &Tag) -> bool {
        self.again.iter().any(|(_, waiting)| waiting.tag == *tag)
    }

    /// Counts the unanswered requests with a matching tag.
    pub fn count(&self, wanted: impl Fn(&Tag) -> bool) -> usize {
        let all = self.waiting.values().chain(self.again.iter().map(|(_, waiting)| waiting));
        all.filter(|waiting| wanted(&waiting.tag)).count()
    }

    /// Returns whether no request is unanswered.
    pub fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.again.is_empty()
    }

    /// Describes the unanswered requests for a failure report.
    pub fn describe(&self) -> String {
        let tags: Vec<_> = self.waiting.values().map(|waiting| &waiting.tag).collect();
        let again: Vec<_> = self.again.iter().map(|(_, waiting)| &waiting.tag).collect();
        format!("leader {} waiting {tags:?} again {again:?}", self.leader)
    }

    /// Abandons the requests with a matching tag: they are not retried, and their responses are ignored.
    pub fn forget(&mut self, unwanted: impl Fn(&Tag) -> bool) {
        self.waiting.retain(|_, waiting| !unwanted(&waiting.tag));
        self.again.retain(|(_, waiting)| !unwanted(&waiting.tag));
    }

    /// Closes the connections of timed-out requests, and sends the retries that are due.
    pub fn pump(&mut self, world: &mut World) {
        while let Some(conn) = self.waiting.values().find(|waiting| waiting.due_us <= world.now_us).map(|w| w.conn) {
            world.close(conn);
            self.lost(world, conn);
        }
        let now_us = world.now_us;
        let (due, later) = std::mem::take(&mut self.again).into_iter().partition(|(at_us, _)| *at_us <= now_us);
        self.again = later;
        let due: Vec<(u64, Waiting)> = due;
        for (at_us, waiting) in due {
            if self.is_behind_another(&waiting) {
                self.again.push((at_us, waiting));
            } else {
                self.send(world, waiting.class, waiting.tag, waiting.request, waiting.order);
            }
        }
    }

    /// Returns whether this is a non-transactional batch and an earlier one is still in flight, possibly to another
    /// node. The retry then waits for the earlier batch, as in Java's `RecordAccumulator`.
    fn is_behind_another(&self, waiting: &Waiting) -> bool {
        let is_plain = |request: &Request| matches!(request, Request::Produce(of) if of.transactional_id.is_none());
        let mut earlier = self.waiting.values().filter(|other| other.order < waiting.order);
        is_plain(&waiting.request) && earlier.any(|other| is_plain(&other.request))
    }

    /// Handles the loss of a connection by scheduling its requests for a retry on another one.
    pub fn lost(&mut self, world: &mut World, conn: ConnId) {
        for slot in &mut self.conns {
            slot.take_if(|open| *open == conn);
        }
        let ids: Vec<RequestId> = self.waiting.iter().filter(|(_, w)| w.conn == conn).map(|(id, _)| *id).collect();
        for id in ids {
            if let Some(waiting) = self.waiting.remove(&id) {
                self.send_again(world, waiting);
            }
        }
    }

    fn send_again(&mut self, world: &mut World, waiting: Waiting) {
        self.find_leader(world);
        let delay_us = world.rng.between(0, 60_000);
        // All retries are sent together, in the order of their first sends.
        let at_us = self.again.iter().map(|(at_us, _)| *at_us).max().unwrap_or(0).max(world.now_us + delay_us);
        self.again.push((at_us, waiting));
        self.again.iter_mut().for_each(|(due_us, _)| *due_us = at_us);
        self.again.sort_by_key(|(_, waiting)| waiting.order);
    }

    fn find_leader(&mut self, world: &mut World) {
        let asked = world.rng.index(world.places.len());
        let leader = world.leader_hint(asked).unwrap_or_else(|| world.rng.index(world.places.len()));
        if leader != self.leader {
            self.leader = leader;
            // The old connections stay open, so requests in flight on them still arrive.
            self.conns = [None; 3];
        }
    }

    /// Handles a response. Returns it with its request if it is final, and `None` if the request is retried or was
    /// abandoned.
    pub fn take(&mut self, world: &mut World, id: RequestId, response: Response) -> Option<(Tag, Request, Response)> {
        let waiting = self.waiting.remove(&id)?;
        self.taken_order = waiting.order;
        if settles(&response) {
            return Some((waiting.tag, waiting.request, response));
        }
        self.send_again(world, waiting);
        None
    }

    /// Simulates the death of the process. It drops all requests, but those already sent can still arrive.
    pub fn die(&mut self, world: &mut World) {
        for (_, waiting) in std::mem::take(&mut self.waiting) {
            world.close(waiting.conn);
        }
        self.conns.iter().flatten().for_each(|conn| world.close(*conn));
        self.conns = [None; 3];
        self.again.clear();
    }

    /// Retries the request that was answered last, because its response turned out not to be final.
    pub fn once_more(&mut self, world: &mut World, class: Class, tag: Tag, request: Request) {
        let waiting = Waiting { tag, class, request, conn: ConnId(0), due_us: 0, order: self.taken_order };
        self.send_again(world, waiting);
    }
}

fn settles(response: &Response) -> bool {
    let again = |part: &Refusal| {
        matches!(part, Refusal::NotLeader | Refusal::FateUnknown | Refusal::Loading | Refusal::Overloaded)
    };
    match response {
        Response::Produced(parts) => !parts.iter().any(|part| part.as_ref().is_err_and(again)),
        Response::Parts(parts) => !parts.iter().any(|part| part.as_ref().is_err_and(again)),
        other => !other.claims_nothing(),
    }
}
