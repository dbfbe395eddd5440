//! The connections of clients: in order, late if a link is cut, and numbered by the node as it accepts them.

use std::sync::Arc;

use katomic::leader::request::{Acked, Caller, Request, Response};
use katomic::log::simulation::queues::QueueRequest;
use katomic::state::command::ProduceOutcome;
use katomic::state::command::link::{LinkAction, LinkChange};
use katomic::types::{ConnectionId, Offset, Refusal};
use tokio::sync::oneshot::error::TryRecvError;

use super::super::mutants::Mutant;
use super::super::network::{Conn, ConnId, RequestId};
use super::super::node::{NodeId, Pending};
use super::super::trace;
use super::{Event, JAVA, PROBE, RETRANSMIT_US, World};

impl World {
    /// A client opens a connection.
    pub fn open(&mut self, client: usize, node: NodeId) -> ConnId {
        self.last_conn += 1;
        let id = ConnId(self.last_conn);
        let client_id = self.client_ids.get(&client).cloned().unwrap_or_default();
        let software = self.software.get(&client).copied().unwrap_or(JAVA);
        self.conns.insert(id, Conn::new(client, (client_id, software), node));
        self.push_up(id);
        id
    }

    /// A client closes a connection. What it has sent arrives all the same; but before the server has accepted there is
    /// no connection, and nothing was sent.
    pub fn close(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(&conn) {
            let was_open = std::mem::take(&mut found.open_at_client);
            found.open_at_server &= found.accepted.is_some();
            if let Some((_, number)) = found.accepted.filter(|_| found.has_queues && was_open) {
                self.send(conn, QueueRequest::Disconnected(number).into());
            }
        }
    }

    /// A client sends a request.
    pub fn send(&mut self, conn: ConnId, request: Request) -> RequestId {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        if let Some(found) = self.conns.get_mut(&conn) {
            found.unanswered.insert(id);
            found.has_queues |= matches!(request, Request::Queue(_));
            found.to_server.push_back(Some((id, request)));
            self.push_up(conn);
        }
        id
    }

    /// One more of the connection's queue will arrive, behind what is on its way.
    fn push_up(&mut self, conn: ConnId) {
        let delay_us = self.links.client_delay_us();
        let found = self.conns.get_mut(&conn).expect("it was just found");
        found.arrives_us = found.arrives_us.max(self.now_us + delay_us);
        let delay_us = found.arrives_us - self.now_us;
        self.after(delay_us, Event::Arrive(conn));
    }

    pub(super) fn arrive(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(&conn) else { return };
        let node = found.node;
        if !found.open_at_server {
            return;
        }
        if found.held || self.links.cut_up[node] {
            let delay_us = self.rng.between(RETRANSMIT_US.0, RETRANSMIT_US.1);
            return self.after(delay_us, Event::Arrive(conn));
        }
        let life = self.places[node].life;
        let is_open = self.places[node].node.as_ref().is_some_and(|running| running.open.is_some());
        if !is_open || found.accepted.is_some_and(|(accepted, _)| accepted != life) {
            return self.reset(conn);
        }
        match found.to_server.pop_front() {
            None => {}
            Some(None) => {
                self.places[node].accepted += 1;
                let number = ConnectionId(self.places[node].accepted);
                found.accepted = Some((life, number));
                self.with(node, |log| log.accepted(number));
            }
            Some(Some((id, request))) => {
                let Some((_, mut number)) = found.accepted else { return self.reset(conn) };
                if self.setup.mutant == Mutant::ConnectionsUnordered {
                    self.places[node].accepted += 1;
                    number = ConnectionId(self.places[node].accepted);
                }
                let caller = Caller {
                    connection: number,
                    software: found.software.into(),
                    client_id: found.client_id.clone(),
                    principal: "User:ANONYMOUS".into(),
                    host: "/127.0.0.1".into(),
                };
                self.submit(node, (conn, id), caller, request);
            }
        }
    }

    fn submit(&mut self, node: NodeId, (conn, id): (ConnId, RequestId), caller: Caller, mut request: Request) {
        if let (Request::CreateTopics(topics), false) = (&mut request, self.conns[&conn].client == PROBE) {
            // The API's handler draws new ids for every request, also for a retried one.
            topics.iter_mut().for_each(|topic| topic.id.0[8..].copy_from_slice(&id.0.to_be_bytes()));
        }
        if let Request::Link(LinkChange::Of(_, LinkAction::Topics { mirrors, .. })) = &mut request {
            // So does the link.
            mirrors.iter_mut().for_each(|(topic, _)| topic.id.0[..8].copy_from_slice(&id.0.to_be_bytes()));
        }
        trace::note(|| format!("{conn:?} {id:?} at node {node}: {request:?}"));
        let mut instead = None;
        match (self.setup.mutant, &request) {
            (Mutant::AcksOnArrival, Request::Produce(produce)) if produce.transactional_id.is_none() => {
                let (base_offset, log_start_offset) = (Offset(-1), Offset(0));
                let acked = Acked::Written(ProduceOutcome { base_offset, log_append_time_ms: -1, log_start_offset });
                self.send_back(conn, id, Response::Produced(vec![Ok(acked); produce.batches.len()]));
            }
            (Mutant::FailedCommitIsSuccess, Request::EndTxn(end)) => instead = Some(Response::Ended(end.producer)),
            _ => {}
        }
        let running = self.places[node].node.as_mut().expect("it accepted the connection");
        let response = running.with(|log| log.submit(Arc::new(caller), request)).expect("it is open");
        let (term, applied) = (running.serving, running.applied);
        running.pending.push(Pending { conn, id, response, instead, submitted_us: self.now_us, term, applied });
        self.observe(node);
    }

    /// Sends the responses that a node has ready.
    pub(super) fn collect_responses(&mut self, node: NodeId) {
        let Some(running) = self.places[node].node.as_mut() else { return };
        let (mut ready, serving, applied) = (Vec::new(), running.serving, running.applied);
        running.pending.retain_mut(|pending| {
            let response = match (pending.response.try_recv(), &pending.instead) {
                (Err(TryRecvError::Empty), _) => return true,
                (Err(TryRecvError::Closed), _) => Response::Close,
                (Ok(Response::Refused(Refusal::TransactionLost)), Some(instead)) => instead.clone(),
                (Ok(response), _) => response,
            };
            // Any node may report the outcome of a committed entry, or make an outbox worker join again.
            let is_safe = response.claims_nothing() || response == Response::Refused(Refusal::UnknownMemberId);
            let is_from_state = pending.applied == applied && pending.term == serving && !is_safe;
            if let Some(term) = pending.term.filter(|_| is_from_state) {
                self.oracle.answered(node, term, pending.submitted_us);
            }
            ready.push((pending.conn, pending.id, response));
            false
        });
        ready.into_iter().for_each(|(conn, id, response)| self.send_back(conn, id, response));
    }

    fn send_back(&mut self, conn: ConnId, id: RequestId, reply: Response) {
        trace::note(|| format!("{conn:?} {id:?} is answered {reply:?}"));
        let Some(found) = self.conns.get_mut(&conn) else { return };
        if !found.open_at_server {
            return;
        }
        if reply == Response::Close {
            return self.reset(conn);
        }
        found.to_client.push_back((id, reply));
        let delay_us = self.links.client_delay_us();
        found.returns_us = found.returns_us.max(self.now_us + delay_us);
        let delay_us = found.returns_us - self.now_us;
        self.after(delay_us, Event::Return(conn));
    }

    pub(super) fn give_back(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(&conn) else { return };
        if self.links.cut_down[found.node] {
            let delay_us = self.rng.between(RETRANSMIT_US.0, RETRANSMIT_US.1);
            return self.after(delay_us, Event::Return(conn));
        }
        let Some((id, response)) = found.to_client.pop_front() else { return };
        if found.open_at_client {
            let client = found.client;
            found.unanswered.remove(&id);
            if client == PROBE {
                self.probed.insert(id, response);
                return;
            }
            self.as_client(client, |actor, world| actor.answered(world, id, response));
        }
    }

    /// The server closes a connection; the client learns it if it can.
    pub(super) fn reset(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(&conn) else { return };
        if std::mem::take(&mut found.open_at_server) {
            let delay_us = self.links.client_delay_us();
            self.after(delay_us, Event::Gone(conn));
        }
    }
}
