//! The HTTP proxy (`docs/http-proxy.md`). `security/http_proxy.rs` has its logins, ACLs and quotas.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod consumers;
mod limits;
mod records;

use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use crate::atomic::LISTENER;
use crate::harness::http::Reply;
use crate::harness::{Broker, Cluster, http, until};

pub const JSON: &str = "application/vnd.kafka.json.v2+json";
const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const V2: &str = "application/vnd.kafka.v2+json";

/// A client of one node's proxy.
#[derive(Clone)]
pub struct Proxy {
    pub address: String,
    /// The `Authorization` header of every request.
    pub login: Option<String>,
}

pub fn start(settings: &[&str]) -> Option<(Broker, Proxy)> {
    let broker = Broker::own(&[&[LISTENER], settings].concat())?;
    let proxy = Proxy::at(&broker.machine()?.http);
    Some((broker, proxy))
}

/// Reads a response up to the end of its connection.
pub fn receive(stream: TcpStream) -> Reply {
    Reply::read(stream).expect("a response").expect_json()
}

/// Returns one field of each item of a list.
pub fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

impl Proxy {
    pub fn at(address: &str) -> Self {
        Self { address: address.to_owned(), login: None }
    }

    /// Sends a request. `kind` is the type of its body, or else the one that it accepts.
    pub fn begin(&self, line: &str, kind: &str, body: &str) -> TcpStream {
        let name = if body.is_empty() { "Accept" } else { "Content-Type" };
        let (host, kind) = (format!("Host: {}", self.address), format!("{name}: {kind}"));
        let headers = [&[&*host, "Connection: close", &kind], self.login.as_deref().as_slice()].concat();
        http::begin(&self.address, line, "HTTP/1.1", &headers, body).unwrap()
    }

    pub fn send(&self, line: &str, kind: &str, body: &str) -> Reply {
        receive(self.begin(line, kind, body))
    }

    pub fn get(&self, path: &str) -> Reply {
        self.send(&format!("GET {path}"), "*/*", "")
    }

    pub fn post(&self, path: &str, body: Value) -> Reply {
        self.send(&format!("POST {path}"), V2, &body.to_string())
    }

    /// Sends a request without a body, which must get 204.
    #[track_caller]
    pub fn change(&self, line: &str) {
        let reply = self.send(line, V2, "");
        assert_eq!(reply.status, 204, "{reply:?}");
    }

    /// Produces in the JSON format, and returns the result of each record.
    pub fn produce(&self, topic: &str, records: Value) -> Value {
        self.send(&format!("POST /topics/{topic}"), JSON, &json!({ "records": records }).to_string()).ok()["offsets"]
            .take()
    }

    pub fn fetch(&self, topic: &str, query: &str, kind: &str) -> Reply {
        self.send(&format!("GET /topics/{topic}/partitions/0/records?{query}"), kind, "")
    }

    /// Creates an instance in the group `g`, subscribes it, and returns its path.
    pub fn consumer(&self, topic: &str, mut settings: Value) -> String {
        settings["format"] = "json".into();
        let created = self.post("/consumers/g", settings).ok();
        let path = created["base_uri"].as_str().unwrap().strip_prefix(&format!("http://{}", self.address)).unwrap();
        let subscribed = self.post(&format!("{path}/subscription"), json!({ "topics": [topic] }));
        assert_eq!(subscribed.status, 204, "{subscribed:?}");
        path.to_owned()
    }

    /// Waits for an instance's next records, and returns their values.
    pub fn poll(&self, instance: &str, query: &str) -> Value {
        column(&self.get(&format!("{instance}/records?timeout=60000&{query}")).ok(), "value")
    }

    /// Returns the committed offset of each partition that an instance has.
    pub fn committed(&self, instance: &str) -> Value {
        column(&self.get(&format!("{instance}/offsets")).ok()["offsets"], "offset")
    }
}

/// Returns records with these values.
pub fn values(range: std::ops::Range<i32>) -> Value {
    range.map(|value| json!({ "value": value })).collect()
}
