//! A small Kafka client for the CLI, with one blocking connection.

mod secure;
pub(super) mod topics;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse,
    RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes, encode_request_header_into_buffer};

use super::output::warn;
use crate::config::address::Address;
use crate::state::topics::RESTORE_STATE;
use crate::types::records::aborted::END_OF_RECORDS_TAG;

/// The default Kafka port.
const PORT: u16 = 9092;
/// How long a broker may take to accept the connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Timeout of a response. A request on a topic with thousands of partitions takes a few seconds.
const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// How long to keep retrying while the cluster has no leader.
pub const LEADER_WITHIN: Duration = Duration::from_secs(30);
/// The pause between two attempts.
pub const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Delay before the reason for the retries is printed. A normal election ends sooner.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// Size limit of a response, larger than any that the CLI expects.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A connection to one broker.
#[derive(Debug)]
pub struct Client {
    stream: Box<dyn secure::Stream>,
    /// When to log in again, before the login ends.
    renew_at: Option<Instant>,
    address: String,
    /// Lowest and highest version of each API that the broker serves.
    served: BTreeMap<i16, (i16, i16)>,
    /// The correlation id of the last request.
    next: i32,
    /// The correlation id of the last response.
    answered: i32,
}

/// A request whose response has not been read.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    id: i32,
    version: i16,
}

/// Returns whether a request that failed with this code may succeed later, or at another node.
pub fn is_transient(code: i16) -> bool {
    // Kafka retries these, because a topic may be being created or another replica may be intact. Here the leader
    // answers about a topic that existed, so they are final.
    let permanent =
        [ResponseError::UnknownTopicOrPartition, ResponseError::KafkaStorageError, ResponseError::CorruptMessage];
    ResponseError::try_from_code(code).is_some_and(|error| error.is_retriable() && !permanent.contains(&error))
}

/// Formats a Kafka error code and message. Returns `None` for code 0.
pub fn refusal(code: i16, message: Option<&str>) -> Option<String> {
    let error = (code != 0)
        .then(|| ResponseError::try_from_code(code).map_or(code.to_string(), |error| format!("{error:?}")))?;
    Some(message.map_or(error.clone(), |message| format!("{error}: {message}")))
}

/// Turns a Kafka error code into a `Result`.
///
/// # Errors
/// The text from [`refusal`], unless the code is 0.
pub fn check(code: i16, message: Option<&str>) -> Result<(), String> {
    refusal(code, message).map_or(Ok(()), Err)
}

impl Client {
    /// Connects to the first broker in a comma-separated list that responds.
    ///
    /// # Errors
    /// If none responds. The message is about the last one.
    pub fn connect(bootstrap: &str) -> Result<Self, String> {
        let mut last = format!("address {}: none was given", secure::REFUSED);
        for address in bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            match Self::open(address) {
                Ok(client) => return Ok(client),
                Err(error) => last = format!("the broker at {address}: {error}"),
            }
        }
        Err(last)
    }

    /// Connects to the leader, which leads all partitions and coordinates all groups and transactions.
    ///
    /// # Errors
    /// If no leader can be reached within 30 seconds.
    pub fn leader(bootstrap: &str) -> Result<Self, String> {
        let (began, mut reported) = (Instant::now(), false);
        loop {
            let found = Self::connect(bootstrap).and_then(|mut client| {
                let address = client.leader_address()?;
                if address == client.address { Ok(client) } else { Self::connect(&address) }
            });
            if found.as_ref().err().is_none_or(|error| is_final(error)) || began.elapsed() > LEADER_WITHIN {
                return found;
            }
            if let Err(error) = &found
                && began.elapsed() > REPORT_AFTER
                && !std::mem::replace(&mut reported, true)
            {
                warn(&format!("{error}; asking again for {} s", LEADER_WITHIN.as_secs()));
            }
            std::thread::sleep(RETRY_AFTER);
        }
    }

    fn leader_address(&mut self) -> Result<String, String> {
        // Any group id works, because one node coordinates them all. A client with an identity does not try one,
        // because the ACLs would probably deny it, and that would be logged and counted.
        if !super::login::get().has_identity() {
            let leader = self.request(&FindCoordinatorRequest::default().with_key(text("katomic-cli")), 3)?;
            if leader.error_code != ResponseError::GroupAuthorizationFailed.code() {
                check(leader.error_code, Some("the cluster has no leader"))?;
                return Ok(format!("{}:{}", leader.host.as_str(), leader.port));
            }
        }
        // A partition's leader is the Raft leader too. So is the controller, while there is a leader.
        let metadata = self.metadata(None)?;
        let leaders = metadata.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id);
        // A topic that is being restored shows no leader, although there is one.
        let mut is_being_restored = || {
            let settings = metadata.topics[0].name.as_ref().and_then(|name| topics::settings(self, name).ok());
            settings
                .into_iter()
                .flatten()
                .any(|it| &*it.name == RESTORE_STATE && it.value.is_some_and(|value| !value.is_empty()))
        };
        let id = leaders.max().filter(|id| id.0 >= 0 || !is_being_restored()).unwrap_or(metadata.controller_id);
        let leader = metadata.brokers.iter().find(|broker| broker.node_id == id).ok_or("the cluster has no leader")?;
        Ok(format!("{}:{}", leader.host.as_str(), leader.port))
    }

    fn open(address: &str) -> Result<Self, String> {
        let address = &Address::parse_or(address, Some(PORT))
            .map_err(|expected| format!("address {}: expected {expected}", secure::REFUSED))?
            .to_string();
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no such address");
        let targets = address.to_socket_addrs().map_err(|error| error.to_string())?;
        for target in targets {
            match TcpStream::connect_timeout(&target, CONNECT_WITHIN) {
                Ok(stream) => return Self::greet(stream, address),
                Err(error) => last = error,
            }
        }
        Err(last.to_string())
    }

    fn greet(stream: TcpStream, address: &str) -> Result<Self, String> {
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_read_timeout(Some(RESPONSE_WITHIN)))
            .and_then(|()| stream.set_write_timeout(Some(RESPONSE_WITHIN)))
            .map_err(|e| e.to_string())?;
        let version = [(ApiKey::ApiVersions as i16, (0, 3))];
        let stream = secure::wrap(stream, address)?;
        let mut client =
            Self { stream, renew_at: None, address: address.to_owned(), served: version.into(), next: 0, answered: 0 };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("katomic-cli"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let response = client.request(&request, 3)?;
        check(response.error_code, None)?;
        client.served = response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        client.renew_login()?;
        Ok(client)
    }

    fn renew_login(&mut self) -> Result<(), String> {
        self.renew_at = None;
        let lasts_ms = u64::try_from(self.log_in()?).ok().filter(|ms| *ms > 0);
        self.renew_at = lasts_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms / 2)));
        Ok(())
    }

    /// Fetches the metadata of all topics for `None`, or else of the listed ones.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn metadata(&mut self, topics: Option<Vec<&str>>) -> Result<MetadataResponse, String> {
        use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
        let named = |name: &str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let topics = topics.map(|topics| topics.into_iter().map(named).collect());
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        self.request(&request, 12)
    }

    /// Returns the partitions of a topic in order: those in `only`, or all if that is empty.
    ///
    /// # Errors
    /// If there is no such topic or partition.
    pub fn partitions(&mut self, topic: &str, only: &[i32]) -> Result<Vec<i32>, String> {
        let metadata = self.metadata(Some(vec![topic]))?;
        let found = metadata.topics.first().ok_or("the answer names no topic")?;
        check(found.error_code, Some(topic))?;
        let mut all: Vec<i32> = found.partitions.iter().map(|partition| partition.partition_index).collect();
        all.sort_unstable();
        let last = *all.last().ok_or_else(|| format!("{topic} has no partitions"))?;
        if let Some(missing) = only.iter().find(|partition| !all.contains(partition)) {
            return Err(format!("{topic} has no partition {missing}; its partitions are 0 to {last}"));
        }
        all.retain(|partition| only.is_empty() || only.contains(partition));
        Ok(all)
    }

    /// Sends a request in the highest version up to `newest` that the broker supports, and waits for the response.
    ///
    /// # Errors
    /// If the broker does not support the API, closes the connection, or sends a malformed response.
    pub fn request<R: Request>(&mut self, request: &R, newest: i16) -> Result<R::Response, String> {
        let sent = self.send(request, newest)?;
        self.receive::<R>(sent)
    }

    /// Returns whether the login is due to be renewed, which happens once all responses have been read.
    pub fn is_login_ending(&self) -> bool {
        self.renew_at.is_some_and(|at| Instant::now() >= at)
    }

    /// Sends a request like [`Client::request`], but does not wait. Responses must be received in the same order.
    ///
    /// # Errors
    /// If the broker does not support the API, or has closed the connection.
    pub fn send<R: Request>(&mut self, request: &R, newest: i16) -> Result<Sent, String> {
        if self.is_login_ending() && self.answered == self.next {
            // The broker closes an idle connection when its login ends, so the old one may be gone.
            *self = Self::open(&self.address)?;
        }
        let name = api_name(R::KEY);
        let (least, most) = *self.served.get(&R::KEY).ok_or(format!("{} does not serve {name}", self.address))?;
        let version = newest.min(most);
        if version < least {
            return Err(format!("{} serves {name} from version {least} on only", self.address));
        }
        let frame = frame(request, version, self.next + 1).map_err(|error| format!("{name}: {error}"))?;
        self.next += 1;
        let written = self.stream.write_all(&frame).and_then(|()| self.stream.flush());
        written.map_err(|error| format!("{name}: {}: {error}", self.address))?;
        Ok(Sent { id: self.next, version })
    }

    /// Waits for the response to the oldest request that has none yet.
    ///
    /// # Errors
    /// If the broker closes the connection, or sends a malformed response.
    pub fn receive<R: Request>(&mut self, sent: Sent) -> Result<R::Response, String> {
        let name = api_name(R::KEY);
        let mut response = self.read_frame().map_err(|error| format!("{name}: {}: {error}", self.address))?;
        let unreadable = |error| format!("the answer to {name} cannot be read: {error}");
        let header = ResponseHeader::decode(&mut response, R::Response::header_version(sent.version));
        self.answered = header.map_err(unreadable)?.correlation_id;
        if self.answered != sent.id {
            return Err(format!("{name}: {}: an answer to request {}, not {}", self.address, self.answered, sent.id));
        }
        R::Response::decode(&mut response, sent.version).map_err(unreadable)
    }

    fn read_frame(&mut self) -> io::Result<Bytes> {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).map_err(|error| match error.kind() {
            // A listener with TLS or SASL closes the connection at one of the first two requests.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if self.next <= 2 => io::Error::other(
                "the connection was closed; if the listener is secured, give --tls or --user, and if it is for other \
                 nodes, give the Kafka port",
            ),
            io::ErrorKind::UnexpectedEof => io::Error::other("the connection was closed"),
            io::ErrorKind::WouldBlock => io::Error::other(format!("no answer within {} s", RESPONSE_WITHIN.as_secs())),
            _ => error,
        })?;
        let length = u32::from_be_bytes(size) as usize;
        let wrong_port = |speaks: &str| {
            let refused = secure::REFUSED;
            Err(io::Error::other(format!("address {refused}: this port {speaks}; the Kafka port is {PORT} by default")))
        };
        match &size {
            [0x15, 0x03, ..] => {
                return Err(io::Error::other(format!("plaintext {}: this listener needs --tls", secure::REFUSED)));
            }
            b"HTTP" => return wrong_port("speaks HTTP, as the admin port does"),
            _ if (4..=RESPONSE_BYTES_MAX).contains(&length) => {}
            _ if self.answered == 0 => return wrong_port("does not speak Kafka's protocol"),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, format!("an answer of {length} bytes"))),
        }
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response)?;
        Ok(response.into())
    }
}

fn api_name(key: i16) -> String {
    ApiKey::try_from(key).map_or_else(|()| key.to_string(), |key| format!("{key:?}"))
}

/// Encodes a request with its length and header.
fn frame<R: Request>(request: &R, version: i16, id: i32) -> Result<BytesMut, Box<dyn std::error::Error>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(id)
        .with_client_id(Some(StrBytes::from_static_str("katomic-cli")));
    let mut frame = BytesMut::from(&[0; 4][..]);
    encode_request_header_into_buffer(&mut frame, &header)?;
    frame.reserve(request.compute_size(version)?);
    request.encode(&mut frame, version)?;
    let length = u32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Converts a topic name to the protocol's type.
pub fn topic_name(name: &str) -> kafka_protocol::messages::TopicName {
    kafka_protocol::messages::TopicName(text(name))
}

/// Converts a string to the protocol's type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The ListOffsets timestamp for the log start offset.
pub const EARLIEST: i64 = -2;

/// The ListOffsets timestamp for the log end offset.
pub const LATEST: i64 = -1;

/// Which offset counts as the latest one of a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    HighWatermark,
    /// What a `read_committed` consumer can reach. A search by time finds nothing from there on.
    LastStableOffset,
    /// The offset from which there are only markers and aborted records.
    OfRecords,
}

/// Sends ListOffsets with the timestamp `of`. Returns each partition's offset or error code.
pub fn offsets(client: &mut Client, topic: &str, partitions: &[i32], of: i64) -> Result<Vec<Result<i64, i16>>, String> {
    offsets_until(client, topic, partitions, (of, End::HighWatermark))
}

/// Does the same for a log that has this end.
pub fn offsets_until(
    client: &mut Client,
    topic: &str,
    partitions: &[i32],
    (of, end): (i64, End),
) -> Result<Vec<Result<i64, i16>>, String> {
    let tags = || (end == End::OfRecords).then(|| (END_OF_RECORDS_TAG, Bytes::new())).into_iter().collect();
    let partition = |index: &i32| {
        let partition = ListOffsetsPartition::default().with_partition_index(*index);
        partition.with_timestamp(of).with_unknown_tagged_fields(tags())
    };
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.iter().map(partition).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let request = request.with_isolation_level(i8::from(end == End::LastStableOffset));
    let response = client.request(&request, 7)?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions);
    let offset = |index: &i32| {
        let partition = found.clone().find(|partition| partition.partition_index == *index);
        partition.map_or(Err(-1), |found| if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) })
    };
    Ok(partitions.iter().map(offset).collect())
}

/// Returns whether the broker has refused this client's TLS or login, or the address is wrong. No retry changes that.
fn is_final(error: &str) -> bool {
    ["TLS", "login", "plaintext", "address"].iter().any(|what| error.contains(&format!("{what} {}:", secure::REFUSED)))
        || error.contains("received fatal alert")
}

/// The broker's result for one topic or group.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// Kafka's error code, or 0.
    pub code: i16,
    pub message: Option<String>,
}

impl Outcome {
    pub fn new(code: i16, message: Option<&str>) -> Self {
        Self { code, message: message.filter(|message| !message.is_empty()).map(str::to_owned) }
    }

    /// Returns the error with the name of what it is about, if there is one.
    pub fn check(&self, name: &str) -> Result<(), String> {
        check(self.code, self.message.as_deref()).map_err(|error| format!("{name}: {error}"))
    }
}
