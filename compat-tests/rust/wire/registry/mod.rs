//! The schema registry (`docs/schema-registry.md`). `security/registry.rs` has its logins and rights, and
//! `operator/schemas.rs` its restore.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod api;
mod contexts;
mod failover;
#[path = "../../../../src/testing/golden.rs"]
mod golden;
mod limits;
mod listeners;
mod maps;
mod moved;
mod protection;
mod topic;

use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::records::{Compression, RecordBatchDecoder};
use serde_json::{Value, json};

use super::client::{Client, now_ms};
use super::fetching::fetch_bytes;
use super::harness::http::{Reply, page_of};
use super::harness::{Broker, Cluster, Node, Signal, found, http, is_foreign, katomic, port, until};
pub use protection::{join_as_registry, write_tombstone};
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

/// Sends a request with the registry's content type.
pub fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Option<Reply> {
    http::send(address, line, &[headers, &[CONTENT_TYPE]].concat(), body)
}

/// Repeats a request, as a client must, until it is decided.
pub fn decided(address: &str, line: &str, headers: &[&str], body: &str) -> Reply {
    found(line, || send(address, line, headers, body).filter(|reply| reply.status < 500))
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

/// Returns the offsets, keys and values of one fetch from the registry's topic.
fn records(client: &mut Client, from: i64) -> Vec<(i64, String, String)> {
    let text =
        |bytes: Option<bytes::Bytes>| bytes.map_or("null".into(), |it| String::from_utf8_lossy(&it).into_owned());
    let batches = RecordBatchDecoder::decode_all(&mut fetch_bytes(client, &topic(), 0, from)).unwrap();
    batches.into_iter().flat_map(|batch| batch.records).map(|it| (it.offset, text(it.key), text(it.value))).collect()
}

/// One node with the listener.
struct Registry {
    broker: Broker,
    http: String,
}

impl Registry {
    fn start(settings: &[&str]) -> Option<Self> {
        let broker = Broker::own(&[&[LISTENER], settings].concat())?;
        Some(Self { http: broker.machine()?.http.clone(), broker })
    }

    fn send(&self, line: &str, body: &str) -> Reply {
        send(&self.http, line, &[], body).unwrap()
    }

    /// Writes a record to the topic, as another registry does.
    fn produce(&self, key: &str, value: Option<&str>) {
        let batch = crate::compacting::keyed(now_ms(), Compression::Zstd, &[(Some(key), value)]);
        assert_eq!(self.broker.connect().produce(&topic(), batch).error_code, 0);
    }

    /// Writes a version of a subject in that way.
    fn produce_version(&self, (subject, version): (&str, u64), id: u64, mut value: Value) {
        (value["subject"], value["version"], value["id"]) = (subject.into(), version.into(), id.into());
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
        self.produce(&key, Some(&value.to_string()));
    }
}
