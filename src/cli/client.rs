//! A small Kafka client for the CLI, with one connection and one request at a time.

mod secure;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse,
    RequestHeader,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes, encode_request_header_into_buffer};

use super::output::write_stderr;

/// How long a broker may take to accept the connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Timeout of a response. A request on a topic with thousands of partitions takes a few seconds.
const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// How long to keep retrying while the cluster has no leader.
const LEADER_WITHIN: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(200);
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
    next: i32,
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
        let mut last = "no address was given".to_owned();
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
                write_stderr(&format!("katomic: {error}; asking again for {} s\n", LEADER_WITHIN.as_secs()));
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
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let id = partitions.next().map_or(metadata.controller_id, |partition| partition.leader_id);
        let leader = metadata.brokers.iter().find(|broker| broker.node_id == id).ok_or("the cluster has no leader")?;
        Ok(format!("{}:{}", leader.host.as_str(), leader.port))
    }

    fn open(address: &str) -> Result<Self, String> {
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
            .map_err(|e| e.to_string())?;
        let version = [(ApiKey::ApiVersions as i16, (0, 3))];
        let stream = secure::wrap(stream, address)?;
        let mut client = Self { stream, renew_at: None, address: address.to_owned(), served: version.into(), next: 0 };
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

    /// Sends a request in the highest version up to `newest` that the broker supports, and waits for the response.
    ///
    /// # Errors
    /// If the broker does not support the API, closes the connection, or sends a malformed response.
    pub fn request<R: Request>(&mut self, request: &R, newest: i16) -> Result<R::Response, String> {
        if self.renew_at.is_some_and(|at| Instant::now() >= at) {
            // The broker closes an idle connection when its login ends, so the old one may be gone.
            *self = Self::open(&self.address)?;
        }
        let name = ApiKey::try_from(R::KEY).map_or_else(|()| R::KEY.to_string(), |key| format!("{key:?}"));
        let (least, most) = *self.served.get(&R::KEY).ok_or(format!("{} does not serve {name}", self.address))?;
        let version = newest.min(most);
        if version < least {
            return Err(format!("{} serves {name} from version {least} on only", self.address));
        }
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(|error| format!("{name}: {error}"))?;
        let response =
            self.exchange(R::KEY, version, &body).map_err(|error| format!("{name}: {}: {error}", self.address))?;
        decode::<R>(response, version).map_err(|error| format!("the answer to {name} cannot be read: {error}"))
    }

    fn exchange(&mut self, key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        self.next += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(self.next)
            .with_client_id(Some(StrBytes::from_static_str("katomic-cli")));
        let mut frame = BytesMut::from(&[0; 4][..]);
        encode_request_header_into_buffer(&mut frame, &header).map_err(io::Error::other)?;
        frame.extend_from_slice(body);
        let length = u32::try_from(frame.len() - 4).map_err(io::Error::other)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.stream.write_all(&frame).and_then(|()| self.stream.flush())?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).map_err(|error| match error.kind() {
            // A listener with TLS or SASL closes the connection at one of the first two requests.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if self.next <= 2 => {
                io::Error::other("the connection was closed; if the listener is secured, give --tls or --user")
            }
            _ => error,
        })?;
        if size[..2] == [0x15, 0x03] {
            return Err(io::Error::other(format!("plaintext {}: this listener needs --tls", secure::REFUSED)));
        }
        let size = u32::from_be_bytes(size) as usize;
        if !(4..=RESPONSE_BYTES_MAX).contains(&size) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("an answer of {size} bytes")));
        }
        let mut response = vec![0; size];
        self.stream.read_exact(&mut response)?;
        let mut response = Bytes::from(response);
        match response.get_i32() {
            id if id == self.next => Ok(response),
            id => {
                Err(io::Error::new(io::ErrorKind::InvalidData, format!("an answer to request {id}, not {}", self.next)))
            }
        }
    }
}

fn decode<R: Request>(mut response: Bytes, version: i16) -> Result<R::Response, String> {
    use kafka_protocol::messages::ResponseHeader;
    // The correlation id has been read. Only the tagged fields of a flexible header remain.
    if R::Response::header_version(version) >= 1 {
        let mut header = BytesMut::from(&[0; 4][..]);
        header.extend_from_slice(&response);
        let mut header = header.freeze();
        ResponseHeader::decode(&mut header, 1).map_err(|error| error.to_string())?;
        response = header;
    }
    R::Response::decode(&mut response, version).map_err(|error| error.to_string())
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

/// Sends ListOffsets with the timestamp `of`. Returns each partition's offset or error code.
pub fn offsets(client: &mut Client, topic: &str, partitions: &[i32], of: i64) -> Result<Vec<Result<i64, i16>>, String> {
    let partition = |index: &i32| ListOffsetsPartition::default().with_partition_index(*index).with_timestamp(of);
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.iter().map(partition).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let response = client.request(&request, 7)?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions);
    let offset = |index: &i32| {
        let partition = found.clone().find(|partition| partition.partition_index == *index);
        partition.map_or(Err(-1), |found| if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) })
    };
    Ok(partitions.iter().map(offset).collect())
}

/// Returns whether the broker has refused this client's TLS or login, which no retry changes.
fn is_final(error: &str) -> bool {
    ["TLS", "login", "plaintext"].iter().any(|what| error.contains(&format!("{what} {}:", secure::REFUSED)))
        || error.contains("received fatal alert")
}
