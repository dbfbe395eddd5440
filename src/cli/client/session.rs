//! The connections of one thread to a cluster, and the retries of its requests.
//!
//! `bench --transactions` and `relay` use it. Unlike the other commands, it also serves brokers whose partitions have
//! different leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::{Request, StrBytes};

use super::{Client, Sent, refusal, topic_name};
use crate::cli::signals::is_interrupted;
use crate::client::{Error, ErrorKind, Options};

/// How long a request is repeated.
pub(in crate::cli) const RETRY_FOR: Duration = Duration::from_secs(60);
/// The pause before a retry.
pub(in crate::cli) const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The pause while the coordinator still ends the previous transaction. A longer one would understate that broker.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(1);
pub(in crate::cli) const INTERRUPTED: &str = "interrupted";

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum Failure {
    /// The same node will soon accept it.
    #[error("{0}")]
    Busy(String),
    /// It may succeed later, or at another node.
    #[error("{0}")]
    Transient(String),
    /// The producer's transaction cannot go on.
    #[error("{0}")]
    Aborted(String),
    /// The address, TLS or the login was refused.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Final(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.kind() == ErrorKind::Refused { Self::Refused(error.into()) } else { Self::Transient(error.into()) }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.to_string()
    }
}

/// A request, and what it needs from the ACLs.
#[derive(Clone, Copy)]
pub(in crate::cli) struct Action<'a> {
    pub api: &'static str,
    pub right: &'static str,
    pub topic: &'a str,
    /// A relay's group has the same name.
    pub transactional_id: &'a str,
}

impl<'a> Action<'a> {
    pub fn on_topic(api: &'static str, right: &'static str, topic: &'a str) -> Self {
        Self { api, right, topic, transactional_id: "" }
    }

    /// Turns the error code of its response into a `Result`.
    pub fn check(self, code: i16, message: Option<&str>) -> Result<(), Failure> {
        let Some(refusal) = refusal(code, message.filter(|message| !message.is_empty())) else { return Ok(()) };
        let text = format!("{}: {refusal}", self.api);
        Err(match E::try_from_code(code) {
            Some(E::ConcurrentTransactions) => Failure::Busy(text),
            Some(E::TopicAuthorizationFailed) => {
                Failure::Final(format!("{text}; the user needs the right {} on the topic {}", self.right, self.topic))
            }
            Some(E::GroupAuthorizationFailed) => {
                Failure::Final(format!("{text}; the user needs the right Read on the group {}", self.transactional_id))
            }
            Some(E::TransactionalIdAuthorizationFailed) => Failure::Final(format!(
                "{text}; the user needs the right Write on the transactional id {}",
                self.transactional_id
            )),
            Some(
                E::TransactionAbortable
                | E::InvalidTxnState
                | E::InvalidProducerEpoch
                | E::ProducerFenced
                | E::OutOfOrderSequenceNumber
                | E::UnknownProducerId
                | E::InvalidProducerIdMapping,
            ) => Failure::Aborted(text),
            // Redpanda sends it when a partition rejects a begin, or a commit fails with an unknown outcome.
            Some(E::UnknownServerError) if matches!(self.api, "Produce" | "AddPartitionsToTxn") => {
                Failure::Aborted(text)
            }
            Some(E::UnknownServerError) if !self.transactional_id.is_empty() => Failure::Transient(text),
            Some(E::UnknownTopicOrPartition) => {
                Failure::Transient(format!("{text}: the topic {} does not exist", self.topic))
            }
            Some(error) if error.is_retriable() => Failure::Transient(text),
            _ if self.topic.is_empty() => Failure::Final(text),
            _ => Failure::Final(format!("{}: {text}", self.topic)),
        })
    }
}

/// How to reach a cluster.
pub(in crate::cli) struct Seeds {
    /// The address of every node.
    pub addresses: Vec<String>,
    pub options: Arc<Options>,
}

/// A node of a [`Session`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cli) struct Node(usize);

/// See the module.
pub(in crate::cli) struct Session {
    seeds: Arc<Seeds>,
    /// The seed that answers Metadata. Each failure moves it on.
    seed: usize,
    /// The address of each [`Node`], and the connection to it.
    nodes: Vec<(String, Option<Client>)>,
    leaders: BTreeMap<String, Vec<Node>>,
    /// Those of the one group and the one transactional id that use this session, by their key types.
    coordinators: [Option<Node>; 2],
    /// Whether Metadata lets the cluster create a missing topic.
    creates_topics: bool,
    /// Whether requests are repeated after a signal too.
    pub is_cleaning_up: bool,
}

impl Session {
    pub fn new(seeds: Arc<Seeds>) -> Self {
        Self {
            seeds,
            seed: 0,
            nodes: Vec::new(),
            leaders: BTreeMap::new(),
            coordinators: [None; 2],
            creates_topics: false,
            is_cleaning_up: false,
        }
    }

    /// Uses an open connection for its node.
    pub fn beginning_with(mut self, client: Client) -> Self {
        self.nodes.push((client.address().to_owned(), Some(client)));
        self
    }

    /// Lets the cluster create a missing topic, as for any producer.
    pub fn creating_topics(self) -> Self {
        Self { creates_topics: true, ..self }
    }

    pub fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// Repeats `attempt` until it succeeds, fails for good, or has failed for [`RETRY_FOR`].
    pub fn persist<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut failing_since = None;
        loop {
            let (text, pause) = match attempt(self) {
                Err(Failure::Busy(text)) => (text, BUSY_RETRY_AFTER),
                Err(Failure::Transient(text)) => {
                    self.leaders.clear();
                    self.coordinators = [None; 2];
                    self.seed += 1;
                    (text, RETRY_AFTER)
                }
                result => return result,
            };
            if is_interrupted() && !self.is_cleaning_up {
                return Err(Failure::Final(INTERRUPTED.to_owned()));
            }
            if failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_FOR {
                return Err(Failure::Final(format!("{text}; no retry succeeded for {} s", RETRY_FOR.as_secs())));
            }
            std::thread::sleep(pause);
        }
    }

    /// Sends a request in the highest version up to `newest`, and waits for the response.
    pub fn request<R: Request>(&mut self, node: Node, request: &R, newest: i16) -> Result<R::Response, Failure> {
        let sent = self.send(node, request, newest)?;
        self.receive::<R>(node, sent)
    }

    /// Sends a request without waiting. A failure closes all connections, because others may have unread responses.
    pub fn send<R: Request>(&mut self, node: Node, request: &R, newest: i16) -> Result<Sent, Failure> {
        let sent = self.client(node).and_then(|client| client.send(request, newest));
        sent.map_err(|error| self.disconnect(error))
    }

    pub fn receive<R: Request>(&mut self, node: Node, sent: Sent) -> Result<R::Response, Failure> {
        let response = self.client(node).and_then(|client| client.receive::<R>(sent));
        response.map_err(|error| self.disconnect(error))
    }

    fn client(&mut self, node: Node) -> Result<&mut Client, Error> {
        match &mut self.nodes[node.0] {
            (_, Some(client)) => Ok(client),
            (address, closed) => Ok(closed.insert(Client::connect_with(address, &self.seeds.options)?)),
        }
    }

    fn disconnect(&mut self, error: Error) -> Failure {
        self.nodes.iter_mut().for_each(|(_, client)| *client = None);
        error.into()
    }

    fn node_at(&mut self, address: String) -> Node {
        Node(self.nodes.iter().position(|(known, _)| *known == address).unwrap_or_else(|| {
            self.nodes.push((address, None));
            self.nodes.len() - 1
        }))
    }

    pub fn any_node(&mut self) -> Node {
        self.node_at(self.seeds.addresses[self.seed % self.seeds.addresses.len()].clone())
    }

    fn metadata(&mut self, topics: Vec<&str>) -> Result<MetadataResponse, Failure> {
        let named = |name| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default().with_topics(Some(topics.into_iter().map(named).collect()));
        let node = self.any_node();
        self.request(node, &request.with_allow_auto_topic_creation(self.creates_topics), 12)
    }

    fn named(&mut self, metadata: &MetadataResponse, id: BrokerId) -> Result<Node, Failure> {
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == id);
        let broker = broker.ok_or_else(|| Failure::Transient("there is no leader".to_owned()))?;
        Ok(self.node_at(address(&broker.host, broker.port)))
    }

    /// Returns the node that creates and deletes topics.
    pub fn controller(&mut self) -> Result<Node, Failure> {
        let metadata = self.metadata(Vec::new())?;
        self.named(&metadata, metadata.controller_id)
    }

    /// Returns the leader of each partition. There is at least one.
    pub fn leaders(&mut self, topic: &str) -> Result<&[Node], Failure> {
        if !self.leaders.contains_key(topic) {
            let metadata = self.metadata(vec![topic])?;
            let found = first(&metadata.topics)?;
            Action::on_topic("Metadata", "Describe", topic).check(found.error_code, None)?;
            let mut partitions = Vec::from_iter(found.partitions.iter().map(|it| (it.partition_index, it.leader_id)));
            first(&partitions)?;
            partitions.sort_unstable();
            let leaders = partitions.into_iter().map(|(_, id)| self.named(&metadata, id)).collect::<Result<_, _>>()?;
            self.leaders.insert(topic.to_owned(), leaders);
        }
        Ok(&self.leaders[topic])
    }

    /// Returns the error code that Metadata has for a topic now.
    pub fn topic_error(&mut self, topic: &str) -> Result<i16, Failure> {
        Ok(first(&self.metadata(vec![topic])?.topics)?.error_code)
    }

    pub fn leader(&mut self, topic: &str, partition: i32) -> Result<Node, Failure> {
        let leader = self.leaders(topic)?.get(partition as usize).copied();
        leader.ok_or_else(|| Failure::Transient(format!("{topic} has no partition {partition}")))
    }

    pub fn coordinator(&mut self, transactional_id: &StrBytes) -> Result<Node, Failure> {
        self.find_coordinator(transactional_id, 1)
    }

    pub fn group_coordinator(&mut self, group: &StrBytes) -> Result<Node, Failure> {
        self.find_coordinator(group, 0)
    }

    fn find_coordinator(&mut self, key: &StrBytes, key_type: u8) -> Result<Node, Failure> {
        if let Some(node) = self.coordinators[usize::from(key_type)] {
            return Ok(node);
        }
        let request = FindCoordinatorRequest::default().with_key(key.clone()).with_key_type(key_type as i8);
        let node = self.any_node();
        let found = self.request(node, &request, 3)?;
        Action { api: "FindCoordinator", right: "", topic: "", transactional_id: key }.check(found.error_code, None)?;
        let node = self.node_at(address(&found.host, found.port));
        Ok(*self.coordinators[usize::from(key_type)].insert(node))
    }
}

/// Joins a host and a port. An IPv6 address gets brackets.
pub(in crate::cli) fn address(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the result for the one topic or partition that a request has named.
pub(in crate::cli) fn first<T>(results: &[T]) -> Result<&T, Failure> {
    results.first().ok_or_else(|| Failure::Transient("the response has no result".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_server_error_repeats_a_commit_and_aborts_a_produce() {
        let checked = |api, transactional_id| {
            Action { api, right: "", topic: "t", transactional_id }.check(E::UnknownServerError.code(), None)
        };
        assert!(matches!(checked("EndTxn", "id"), Err(Failure::Transient(_))));
        assert!(matches!(checked("Produce", "id"), Err(Failure::Aborted(_))));
        assert!(matches!(checked("CreateTopics", ""), Err(Failure::Final(_))));
    }
}
