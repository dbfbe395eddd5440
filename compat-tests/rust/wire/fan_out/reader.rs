//! One connection of a consumer, with a fetch session. It asks for the same offsets until a test changes them.

use kafka_protocol::messages::fetch_response::PartitionData;

use super::*;
use crate::client::hello;
use crate::requests::text;

/// What a node knows of a consumer.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub client_id: &'static str,
    /// The name and the version.
    pub software: (&'static str, &'static str),
    pub fetch_version: i16,
    /// The node whose rack it names.
    pub rack_of: Option<usize>,
}

pub const JAVA: Profile =
    Profile { client_id: "reader", software: ("apache-kafka-java", "4.1.0"), fetch_version: 12, rack_of: None };

impl Profile {
    /// Returns this profile with a client id of which the leader remembers nothing.
    pub fn unique(self) -> Self {
        Self { client_id: fresh(self.client_id).to_string().leak(), ..self }
    }

    pub fn connect(self, address: &str) -> Option<Client> {
        let (mut client, (name, version)) = (Client::connect(address)?.named(self.client_id), self.software);
        assert_eq!(client.ask(&hello(name).with_client_software_version(version.into()), 3)?.error_code, 0);
        Some(client)
    }

    /// Returns a reader of a topic's three partitions, from their start.
    pub fn reading(self, cluster: &Cluster, node: usize, topic: &m::TopicName) -> Reader {
        let request = fetching::request(topic, &[(0, 0), (1, 0), (2, 0)]).with_session_epoch(0).with_max_bytes(30_000);
        let request = request.with_rack_id(self.rack_of.map(|node| text(&format!("r{node}"))).unwrap_or_default());
        Reader { profile: self, client: self.connect(&cluster.node(node).kafka).unwrap(), request, last: Vec::new() }
    }
}

/// What a response means to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    Records,
    Nothing,
    Redirected(usize),
    Refused(E),
}

pub struct Reader {
    pub profile: Profile,
    client: Client,
    /// The session's next request.
    pub request: m::FetchRequest,
    /// The partitions of the last response.
    pub last: Vec<PartitionData>,
}

impl Reader {
    /// Sets the offset of a topic's first partition, and adds it to the session if it is new.
    pub fn seek(&mut self, topic: &m::TopicName, offset: i64) {
        match self.request.topics.iter_mut().find(|named| named.topic == *topic) {
            Some(named) => named.partitions[0].fetch_offset = offset,
            None => self.request.topics.extend(fetching::request(topic, &[(0, offset)]).topics),
        }
    }

    pub fn poll(&mut self) -> Polled {
        self.begin_poll(0);
        self.end_poll()
    }

    /// Polls again while a leader that has stalled renews its lease.
    pub fn poll_leader(&mut self) -> Polled {
        let began = Instant::now();
        found("the leader answers", || Some(self.poll()).filter(|it| *it != SENT_BACK || began.elapsed() > ROUND))
    }

    pub fn begin_poll(&mut self, wait_ms: i32) {
        self.request.max_wait_ms = wait_ms;
        self.client.send(&self.request, self.profile.fetch_version);
    }

    pub fn end_poll(&mut self) -> Polled {
        let (_, response) = self.client.receive::<m::FetchRequest>(self.profile.fetch_version).expect("an answer");
        assert!(response.error_code == 0 && response.session_id != 0, "{response:?}");
        self.request.topics.clear();
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;
        self.last = response.responses.into_iter().flat_map(|topic| topic.partitions).collect();
        if let Some(error) = self.last.iter().find_map(|part| E::try_from_code(part.error_code)) {
            Polled::Refused(error)
        } else if let Some(node) = self.redirects().first() {
            Polled::Redirected(*node)
        } else if self.last.iter().flat_map(|part| &part.records).any(|records| !records.is_empty()) {
            Polled::Records
        } else {
            Polled::Nothing
        }
    }

    /// Returns the preferred read replica of each partition that had one in the last response.
    pub fn redirects(&self) -> Vec<usize> {
        self.last.iter().filter_map(|part| usize::try_from(part.preferred_read_replica.0).ok()).collect()
    }

    /// Reads until it is redirected, and returns the node. After a stall of the machine, that takes over a minute.
    #[track_caller]
    pub fn await_redirect(&mut self) -> usize {
        let began = Instant::now();
        loop {
            match self.poll_leader() {
                Polled::Redirected(node) => return node,
                polled => assert_eq!(polled, Polled::Records),
            }
            assert!(began.elapsed() < Duration::from_secs(100), "{:?} is not redirected", self.profile);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn poll_until(&mut self, expected: Polled) {
        until(&format!("{:?} gets {expected:?}", self.profile), || self.poll() == expected);
    }
}
