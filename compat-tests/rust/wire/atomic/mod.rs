//! `POST /v1/atomic` and its listener (`docs/http.md`). `security/atomic.rs` has its logins, ACLs and quotas.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod failover;
mod limits;
mod writes;

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::records::{Record, RecordBatchDecoder};
use serde_json::Value;

use super::fetching::fetch_bytes;
use super::harness::http::{Reply, page_of};
use super::harness::{Broker, Cluster, found, http, katomic, until};

/// The setting that opens the listener at the address that the test's cluster has chosen for each node.
pub const LISTENER: &str = "katomic.http.proxy.addr={http}";

/// Sends a request, whose response must be JSON.
pub fn send(address: &str, line: &str, headers: &[&str], body: &str) -> Option<Reply> {
    http::send(address, line, headers, body).map(Reply::expect_json)
}

/// Sends an atomic write with these further headers.
pub fn post(address: &str, headers: &[&str], body: &str) -> Option<Reply> {
    send(address, "POST /v1/atomic", &[&["Content-Type: application/json"], headers].concat(), body)
}

/// One node with the listener.
struct Endpoint {
    broker: Broker,
    http: String,
}

impl Endpoint {
    fn start(settings: &[&str]) -> Option<Self> {
        let broker = Broker::own(&[&[LISTENER], settings].concat())?;
        Some(Self { http: broker.machine()?.http.clone(), broker })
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
