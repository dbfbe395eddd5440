//! A small Kafka client with one blocking connection, for the command line and the link.
//!
//! Begin reading at `Client::connect_with`, and then `Client::request`.

mod error;
mod responses;
mod secure;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, MetadataRequest, MetadataResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes, encode_request_header_into_buffer};

use crate::config::address::Address;
use crate::config::security::client::Credentials;
use crate::types::settings::BATCH_BYTES_MAX;
use crate::types::trees::CollectTree;
pub(crate) use error::{Error, ErrorKind};

/// The default Kafka port.
const PORT: u16 = 9092;
/// How long a broker may take to accept the connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Size limit of a response.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Size limit of a response that is checked. A Fetch response may have the largest batch on top.
const CHECKED_BYTES_MAX: usize = 32 << 20;
/// A response that arrives more slowly than this counts as lost.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;

/// What a node means that refuses ApiVersions with LEADER_NOT_AVAILABLE.
const NO_LEADER: &str = "the cluster has no leader, or this node cannot reach it: a majority of the voters is down or cut \
                         off; see `katomic cluster status`";

/// How a client connects.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The client id.
    pub name: &'static str,
    pub credentials: Credentials,
    /// How long the broker may be silent while a response is due.
    pub timeout: Duration,
    /// Whether each response is checked before it is decoded. Only the APIs of `responses.rs` can then be used.
    pub checks_responses: bool,
    /// What an error message advises for a listener with TLS, and for one with TLS or SASL.
    pub advice: (&'static str, &'static str),
}

/// A connection to one broker.
#[derive(Debug)]
pub struct Client {
    options: Arc<Options>,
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

/// Formats a Kafka error code and message. Returns `None` for code 0.
pub fn refusal(code: i16, message: Option<&str>) -> Option<String> {
    let error = (code != 0)
        .then(|| ResponseError::try_from_code(code).map_or(code.to_string(), |error| format!("{error:?}")))?;
    Some(message.map_or(error.clone(), |message| format!("{error}: {message}")))
}

/// Turns a Kafka error code into a `Result`.
///
/// # Errors
/// Unless the code is 0. The message is that of [`refusal`].
pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Error> {
    let Some((error, text)) = ResponseError::try_from_code(code).zip(refusal(code, message)) else { return Ok(()) };
    Err(Error::new(Error::from(error).kind(), text))
}

impl Client {
    /// Connects to the first broker in a comma-separated list that responds.
    ///
    /// # Errors
    /// If none responds. The message is about the first one that has no leader, or else about the last one.
    pub(crate) fn connect_with(bootstrap: &str, options: &Arc<Options>) -> Result<Self, Error> {
        let mut last = Error::refused("address", "none was given");
        for address in bootstrap.split(',').map(str::trim).filter(|address| !address.is_empty()) {
            match Self::open(address, options) {
                Ok(client) => return Ok(client),
                Err(_) if last.kind() == ErrorKind::NoLeader => {}
                Err(error) => last = error.within(format!("the broker at {address}")),
            }
        }
        Err(last)
    }

    /// Returns the broker's address.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the broker has an API.
    pub(crate) fn serves(&self, key: ApiKey) -> bool {
        self.served.contains_key(&(key as i16))
    }

    /// Returns whether the broker has the transaction protocol of KIP-890.
    pub(crate) fn has_second_transaction_protocol(&mut self) -> Result<bool, Error> {
        let features = self.request(&hello(self.options.name), 3)?.finalized_features;
        Ok(features.iter().any(|it| &*it.name == "transaction.version" && it.max_version_level >= 2))
    }

    fn open(address: &str, options: &Arc<Options>) -> Result<Self, Error> {
        let address = &Address::parse_or(address, Some(PORT))
            .map_err(|expected| Error::refused("address", format!("expected {expected}")))?
            .to_string();
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no such address");
        let targets = address.to_socket_addrs()?;
        for target in targets {
            match TcpStream::connect_timeout(&target, CONNECT_WITHIN) {
                Ok(stream) => return Self::greet(stream, address, options.clone()),
                Err(error) => last = error,
            }
        }
        Err(last.into())
    }

    fn greet(stream: TcpStream, address: &str, options: Arc<Options>) -> Result<Self, Error> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(options.timeout))?;
        stream.set_write_timeout(Some(options.timeout))?;
        let stream = secure::wrap(stream, address, options.credentials.tls.as_ref())?;
        // Version 3 has arrays in tagged fields, which the check does not enter.
        let (request, version) = match options.checks_responses {
            true => (ApiVersionsRequest::default(), 2),
            false => (hello(options.name), 3),
        };
        let (address, served) = (address.to_owned(), [(ApiKey::ApiVersions as i16, (0, 3))].into());
        let mut client = Self { options, stream, renew_at: None, address, served, next: 0, answered: 0 };
        let response = client.request(&request, version)?;
        if response.error_code == ResponseError::LeaderNotAvailable.code() {
            return Err(Error::new(ErrorKind::NoLeader, NO_LEADER.to_owned()));
        }
        check(response.error_code, None)?;
        client.served =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect_tree();
        client.renew_login()?;
        Ok(client)
    }

    fn renew_login(&mut self) -> Result<(), Error> {
        self.renew_at = None;
        let lasts_ms = u64::try_from(self.log_in()?).ok().filter(|ms| *ms > 0);
        self.renew_at = lasts_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms / 2)));
        Ok(())
    }

    /// Fetches the metadata of all topics for `None`, or else of the listed ones.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub(crate) fn metadata(&mut self, topics: Option<Vec<&str>>) -> Result<MetadataResponse, Error> {
        let named = |name: &str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let topics = topics.map(|topics| topics.into_iter().map(named).collect());
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        self.request(&request, 12)
    }

    /// Sends a request in the highest version up to `newest` that the broker supports, and waits for the response.
    ///
    /// # Errors
    /// If the broker does not support the API, closes the connection, or sends a malformed response.
    pub(crate) fn request<R: Request>(&mut self, request: &R, newest: i16) -> Result<R::Response, Error> {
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
    pub(crate) fn send<R: Request>(&mut self, request: &R, newest: i16) -> Result<Sent, Error> {
        if self.is_login_ending() && self.answered == self.next {
            // The broker closes an idle connection when its login ends, so the old one may be gone.
            *self = Self::open(&self.address, &self.options)?;
        }
        self.send_here(request, newest)
    }

    /// Does what [`Client::request`] does, but never replaces the connection, which would end a share session.
    pub(crate) fn request_in_session<R: Request>(&mut self, request: &R, newest: i16) -> Result<R::Response, Error> {
        let sent = self.send_here(request, newest)?;
        self.receive::<R>(sent)
    }

    fn send_here<R: Request>(&mut self, request: &R, newest: i16) -> Result<Sent, Error> {
        let name = api_name(R::KEY);
        let (least, most) = *self.served.get(&R::KEY).ok_or(format!("{} does not serve {name}", self.address))?;
        let version = newest.min(most);
        if version < least {
            return Err(format!("{} serves {name} from version {least} on only", self.address).into());
        }
        if self.options.checks_responses && responses::schema(R::KEY, version).is_none() {
            let message = format!("{} serves {name} only up to version {most}, which is too old", self.address);
            return Err(Error::new(ErrorKind::TooOld, message));
        }
        let frame = frame(request, version, (self.next.wrapping_add(1), self.options.name));
        let frame = frame.map_err(|error| format!("{name}: {error}"))?;
        self.next = self.next.wrapping_add(1);
        let written = self.stream.write_all(&frame).and_then(|()| self.stream.flush());
        written.map_err(|error| Error::from(error).within(&self.address).within(name))?;
        Ok(Sent { id: self.next, version })
    }

    /// Waits for the response to the oldest request that has none yet.
    ///
    /// # Errors
    /// If the broker closes the connection, or sends a malformed response.
    pub(crate) fn receive<R: Request>(&mut self, sent: Sent) -> Result<R::Response, Error> {
        let mut body = self.receive_body::<R>(sent)?;
        R::Response::decode(&mut body, sent.version).map_err(|error| unreadable(R::KEY, error))
    }

    fn receive_body<R: Request>(&mut self, sent: Sent) -> Result<Bytes, Error> {
        let name = api_name(R::KEY);
        let bytes_max = match self.options.checks_responses {
            true if R::KEY == ApiKey::Fetch as i16 => CHECKED_BYTES_MAX + BATCH_BYTES_MAX,
            true => CHECKED_BYTES_MAX,
            false => RESPONSE_BYTES_MAX,
        };
        let mut response = self.read_frame(bytes_max).map_err(|error| error.within(&self.address).within(&name))?;
        let header_version = R::Response::header_version(sent.version);
        if let Some(schema) = responses::schema(R::KEY, sent.version).filter(|_| self.options.checks_responses) {
            let checked = schema.check_response(sent.version, header_version, &response);
            checked.map_err(|error| format!("{name}: {}: the response is malformed: {error}", self.address))?;
        }
        let header = ResponseHeader::decode(&mut response, header_version);
        self.answered = header.map_err(|error| unreadable(R::KEY, error))?.correlation_id;
        if self.answered != sent.id {
            let why = format!("an answer to request {}, not {}", self.answered, sent.id);
            return Err(Error::from(why).within(&self.address).within(name));
        }
        Ok(response)
    }

    fn read_frame(&mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let (mut size, (for_tls, for_security)) = ([0; 4], self.options.advice);
        self.fill(&mut size).map_err(|error| match error.kind() {
            // A listener with TLS or SASL closes the connection at one of the first two requests.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if (1..=2).contains(&self.next) => {
                io::Error::other(format!(
                    "the connection was closed; if the listener is secured, give {for_security}, and if it is for \
                     other nodes, give the Kafka port"
                ))
            }
            _ => error,
        })?;
        let length = u32::from_be_bytes(size) as usize;
        let wrong_port = |speaks: &str| {
            Err(Error::refused("address", format!("this port {speaks}; the Kafka port is {PORT} by default")))
        };
        match &size {
            [0x15, 0x03, ..] => {
                return Err(Error::refused("plaintext", format!("this listener needs {for_tls}")));
            }
            b"HTTP" => return wrong_port("speaks HTTP, as the admin port does"),
            _ if (4..=bytes_max).contains(&length) => {}
            _ if self.answered == 0 => return wrong_port("does not speak Kafka's protocol"),
            _ => return Err(format!("an answer of {length} bytes").into()),
        }
        let mut response = vec![0; length];
        self.fill(&mut response)?;
        Ok(response.into())
    }

    /// Reads until the buffer is full, within a time that depends on its length.
    fn fill(&mut self, mut buffer: &mut [u8]) -> io::Result<()> {
        let timeout = self.options.timeout;
        let deadline = Instant::now() + timeout + Duration::from_secs((buffer.len() / BYTES_PER_SECOND_MIN) as u64);
        while !buffer.is_empty() {
            match self.stream.read(buffer) {
                Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
                Ok(count) if count < buffer.len() && Instant::now() > deadline => {
                    return Err(io::Error::other("the response arrives too slowly"));
                }
                Ok(count) => buffer = &mut buffer[count..],
                Err(error) => match error.kind() {
                    io::ErrorKind::Interrupted => {}
                    io::ErrorKind::UnexpectedEof => {
                        return Err(io::Error::new(error.kind(), "the connection was closed"));
                    }
                    io::ErrorKind::WouldBlock => {
                        return Err(io::Error::other(format!("no answer within {} s", timeout.as_secs())));
                    }
                    _ => return Err(error),
                },
            }
        }
        Ok(())
    }
}

fn hello(software: &str) -> ApiVersionsRequest {
    let request = ApiVersionsRequest::default().with_client_software_name(text(software));
    request.with_client_software_version(text(env!("CARGO_PKG_VERSION")))
}

fn api_name(key: i16) -> String {
    ApiKey::try_from(key).map_or_else(|()| key.to_string(), |key| format!("{key:?}"))
}

fn unreadable(key: i16, error: impl std::fmt::Display) -> Error {
    format!("the answer to {} cannot be read: {error}", api_name(key)).into()
}

/// Encodes a request with its length and header.
fn frame<R: Request>(
    request: &R,
    version: i16,
    (id, name): (i32, &'static str),
) -> Result<BytesMut, Box<dyn std::error::Error>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(id)
        .with_client_id(Some(StrBytes::from_static_str(name)));
    let mut frame = BytesMut::from(&[0; 4][..]);
    encode_request_header_into_buffer(&mut frame, &header)?;
    frame.reserve(request.compute_size(version)?);
    request.encode(&mut frame, version)?;
    let length = u32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Converts a topic name to the protocol's type.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Converts a string to the protocol's type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The ListOffsets timestamp for the log start offset.
pub const EARLIEST: i64 = -2;

/// The ListOffsets timestamp for the log end offset.
pub const LATEST: i64 = -1;
