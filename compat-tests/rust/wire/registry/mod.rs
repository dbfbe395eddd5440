//! The schema registry (`docs/schema-registry.md`). `security/registry.rs` has its logins and rights, and
//! `operator/schemas.rs` its restore.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod api;
mod failover;
#[path = "../../../../src/testing/golden.rs"]
mod golden;
mod limits;
mod listeners;
mod maps;
mod protection;
mod topic;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::records::{Compression, RecordBatchDecoder};
use serde_json::{Value, json};

use super::client::{Broker, Client, now_ms, port, until};
use super::fetching::fetch_bytes;
pub use protection::{delete_topic, join_as_registry, write_tombstone};
pub use topic::erase;

/// The setting that opens the listener at the address that the test's cluster has chosen for each node.
pub const LISTENER: &str = "katomic.registry.addr={http}";
/// Lets a test write the topic after the built-in registry has.
const UNPROTECTED: &str = "katomic.registry.topic.protected=false";
const CONTENT_TYPE: &str = "Content-Type: application/vnd.schemaregistry.v1+json";

pub const UNAUTHORIZED: u64 = 40101;
pub const FORBIDDEN: u64 = 40301;
pub const SCHEMA_NOT_FOUND: u64 = 40403;
pub const INVALID_SCHEMA: u64 = 42201;
pub const NOT_PERMITTED: u64 = 42205;
pub const TOO_LARGE: u64 = 42209;
pub const UNAVAILABLE: u64 = 50003;

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub text: String,
}

impl Reply {
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.text.parse().unwrap()
    }

    /// Returns the `error_code`, or 200.
    pub fn code(&self) -> u64 {
        if self.status == 200 { 200 } else { self.text.parse::<Value>().unwrap()["error_code"].as_u64().unwrap() }
    }
}

/// Sends a request on a new connection. Returns `None` if the node is down, or dies meanwhile.
pub fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Option<Reply> {
    let (mut stream, mut text) = (TcpStream::connect(address).ok()?, String::new());
    let headers: String = headers.iter().chain([&CONTENT_TYPE]).map(|header| format!("{header}\r\n")).collect();
    let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
    stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut text)).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some(Reply { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), text: body.trim_end().to_owned() })
}

/// Repeats a request, as a client must, until it is decided.
pub fn decided(address: &str, line: &str, headers: &[&str], body: &str) -> Reply {
    let mut reply = None;
    until(line, || {
        reply = send(address, line, headers, body);
        reply.as_ref().is_some_and(|reply| reply.status < 500)
    });
    reply.unwrap()
}

/// Returns one of many Avro schemas that differ, and are compatible.
pub fn schema(mark: impl std::fmt::Display) -> String {
    format!(r#"{{"type":"record","name":"R","doc":"{mark}","fields":[]}}"#)
}

/// Returns the body that submits [`schema`].
pub fn body(mark: impl std::fmt::Display) -> String {
    json!({ "schema": schema(mark) }).to_string()
}

/// Registers [`schema`], and returns its id.
#[track_caller]
pub fn register(address: &str, subject: &str, mark: impl std::fmt::Display) -> u64 {
    decided(address, &format!("POST /subjects/{subject}/versions"), &[], &body(mark)).ok()["id"].as_u64().unwrap()
}

fn topic() -> TopicName {
    TopicName("_schemas".into())
}

fn katomic(bootstrap: &str, words: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_katomic"));
    command.args(words.split(' ')).env("KATOMIC_BOOTSTRAP", bootstrap);
    until(words, || command.output().unwrap().status.success());
}

/// Returns the offsets, keys and values of one fetch from the registry's topic.
fn records(client: &mut Client, from: i64) -> Vec<(i64, String, String)> {
    let text =
        |bytes: Option<bytes::Bytes>| bytes.map_or("null".into(), |it| String::from_utf8_lossy(&it).into_owned());
    let batches = RecordBatchDecoder::decode_all(&mut fetch_bytes(client, &topic(), 0, from)).unwrap();
    batches.into_iter().flat_map(|batch| batch.records).map(|it| (it.offset, text(it.key), text(it.value))).collect()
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
        let is_ours = !crate::settings::is_foreign();
        is_ours.then(|| Self { broker: Broker::start_with(&[&[listener.as_str()], settings].concat()), http })
    }

    fn send(&self, line: &str, body: &str) -> Reply {
        send(&self.http, line, &[], body).unwrap()
    }

    /// Writes a record to the topic, as another registry does.
    fn produce(&self, key: &str, value: Option<&str>) {
        let batch = crate::compacting::keyed(now_ms(), Compression::Zstd, &[(Some(key), value)]);
        assert_eq!(
            crate::producing::produce(&mut self.broker.connect(), &topic(), vec![(0, batch)], 9)[0].error_code,
            0
        );
    }

    /// Writes a version of a subject in that way.
    fn produce_version(&self, (subject, version): (&str, u64), id: u64, mut value: Value) {
        (value["subject"], value["version"], value["id"]) = (subject.into(), version.into(), id.into());
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
        self.produce(&key, Some(&value.to_string()));
    }
}
