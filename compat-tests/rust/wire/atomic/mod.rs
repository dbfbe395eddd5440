//! `POST /v1/atomic` and its listener (`docs/http.md`). `security/atomic.rs` has its logins, ACLs and quotas.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod failover;
mod limits;
mod writes;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::records::{Record, RecordBatchDecoder};
use serde_json::Value;

use super::client::{Broker, port};
use super::fetching::fetch_bytes;

/// The setting that opens the listener at the address that the test's cluster has chosen for each node.
pub const LISTENER: &str = "katomic.http.proxy.addr={http}";

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub body: Value,
}

impl Reply {
    /// Reads a response up to the end of its connection.
    fn read(mut stream: TcpStream) -> Option<Self> {
        let mut text = String::new();
        stream.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
        stream.read_to_string(&mut text).ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        let body = serde_json::from_str(body).unwrap_or_else(|_| panic!("every response is JSON: {text}"));
        Some(Self { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body })
    }

    /// Returns the status and the error's name.
    pub fn error(&self) -> (u16, &str) {
        (self.status, self.body["error"].as_str().unwrap_or_default())
    }

    pub fn is_replayed(&self) -> bool {
        self.head.contains("idempotent-replayed: true")
    }

    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.body
    }
}

/// Sends a request on a new connection. Returns `None` if the node is down, or dies meanwhile.
pub fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Option<Reply> {
    let mut stream = TcpStream::connect(address).ok()?;
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).ok()?;
    Reply::read(stream)
}

/// Sends an atomic write with these further headers.
pub fn post(address: &str, headers: &[&str], body: &str) -> Option<Reply> {
    send(address, "POST /v1/atomic", &[&["Content-Type: application/json"], headers].concat(), body)
}

/// One node with the listener.
struct Node {
    broker: Broker,
    http: String,
}

impl Node {
    fn start(settings: &[&str]) -> Option<Self> {
        let http = port();
        let listener = LISTENER.replace("{http}", &http);
        let is_ours = std::env::var("BOOTSTRAP").is_err();
        is_ours.then(|| Self { broker: Broker::start_with(&[&[listener.as_str()], settings].concat()), http })
    }

    fn post(&self, body: &Value) -> Reply {
        post(&self.http, &[], &body.to_string()).unwrap()
    }

    fn post_keyed(&self, key: &str, body: &Value) -> Reply {
        post(&self.http, &[&format!("Idempotency-Key: {key}")], &body.to_string()).unwrap()
    }

    fn topic(&self, partitions: i32, settings: &[(&str, &str)]) -> String {
        self.broker.topic_with(partitions, settings).to_string()
    }

    fn records(&self, topic: &str, partition: i32) -> Vec<Record> {
        let mut bytes = fetch_bytes(&mut self.broker.connect(), &TopicName(topic.to_owned().into()), partition, 0);
        RecordBatchDecoder::decode_all(&mut bytes).unwrap().into_iter().flat_map(|batch| batch.records).collect()
    }

    fn offsets(&self, group: &str) -> Value {
        send(&self.http, &format!("GET /v1/groups/{group}/offsets"), &[], "").unwrap().ok()["offsets"].take()
    }
}
