//! The link (`docs/reference/link.md`), with a mock or with Katomic as its source. `security/link.rs` has a secured
//! source.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod evidence;
mod faults;
mod groups;
pub mod mock;
mod moving;
mod progress;
mod records;
mod settings;
mod slow;

use std::time::Instant;

use bytes::{Buf, Bytes};
use kafka_protocol::messages as m;
use serde_json::Value;

use crate::client::{Client, batches_of, records_of};
use crate::fetching::fetch_bytes;
use crate::harness::http::json_page;
use crate::harness::{Broker, Cluster, is_foreign, katomic, port, until};
use crate::offsets::list;
use crate::requests::{TOPIC, name, new_topic};
use mock::{Data, Mock};

pub const CREATE: &str = "create --topics [a-z].* --groups g.*";

fn group(group: &str) -> m::GroupId {
    m::GroupId(group.to_owned().into())
}

/// Runs `katomic link`. Returns all its output, as an error if it fails.
pub fn command(admin: &str, words: &str) -> Result<String, String> {
    let output = katomic(&format!("link --admin-addr {admin} {words}")).run();
    if output.is_ok { Ok(output.text()) } else { Err(output.text()) }
}

pub fn status(admin: &str) -> Value {
    json_page(admin, "/v1/link").unwrap_or_default()
}

/// Waits until a round has ended that began after this call.
pub fn await_round(admin: &str) {
    let began = Instant::now();
    until("a round of the link ends", || {
        let waited = began.elapsed().as_millis() as u64;
        status(admin)["round_age_ms"].as_u64().is_some_and(|age| age + 20 < waited)
    });
}

/// Waits until a field of the status contains a text.
pub fn await_status(admin: &str, field: &str, text: &str) {
    until(&format!("{field} has {text}"), || status(admin)[field].to_string().contains(text));
}

/// Returns the log start offset and the high watermark of a first partition.
fn bounds(client: &mut Client, topic: &str) -> (i64, i64) {
    (list(client, &name(topic), 0, -2, 4).2, list(client, &name(topic), 0, -1, 4).2)
}

/// Returns the batches of a first partition from an offset to its end. None may be without records.
fn batches_from(client: &mut Client, topic: &str, mut from: i64) -> Vec<Bytes> {
    let (end, mut batches) = (bounds(client, topic).1, Vec::new());
    while from < end {
        let bytes = fetch_bytes(client, &name(topic), 0, from);
        assert!(!bytes.is_empty(), "a consumer does not get beyond offset {from}, and the end is {end}");
        for (next, batch) in batches_of(bytes) {
            assert!((&batch[57..]).get_i32() > 0, "a batch without records was served");
            batches.push(batch);
            from = next;
        }
    }
    batches
}

/// Returns the records of a first partition as `offset:value`.
fn read(client: &mut Client, topic: &str) -> Vec<String> {
    let start = bounds(client, topic).0;
    let records = records_of(batches_from(client, topic, start).concat().into());
    records.iter().filter(|(offset, _)| *offset >= start).map(|(offset, value)| format!("{offset}:{value}")).collect()
}

/// A node whose link copies from a mock.
struct Linked {
    node: Broker,
    source: Mock,
}

impl Linked {
    /// Fills the source, and creates the link.
    fn start(settings: &[&str], fill: impl FnOnce(&mut Data)) -> Option<Self> {
        let source = (!is_foreign()).then(Mock::start)?;
        fill(&mut source.data());
        let linked = Self { node: Broker::start_with(&[&[&*source.setting()], settings].concat()), source };
        assert!(linked.run(CREATE).unwrap().contains("ACLs"));
        Some(linked)
    }

    fn admin(&self) -> &str {
        self.node.admin().unwrap()
    }

    fn run(&self, words: &str) -> Result<String, String> {
        command(self.admin(), words)
    }

    fn verify(&self) -> Result<String, String> {
        self.run(&format!("verify --source {} --bootstrap {}", self.source.address, self.node.addr()))
    }

    fn await_round(&self) {
        await_round(self.admin());
    }

    fn await_status(&self, field: &str, text: &str) {
        await_status(self.admin(), field, text);
    }

    fn read(&self, topic: &str) -> Vec<String> {
        read(&mut self.node.connect(), topic)
    }

    fn committed(&self, of: &str, topic: &str) -> i64 {
        crate::members::committed(&mut self.node.connect(), &group(of), &name(topic)).1
    }
}
