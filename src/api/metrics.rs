//! The metrics of the Kafka APIs. Handles for the hot paths are looked up once.
//!
//! - `redpanda_kafka_handler_latency_seconds{handler}` for every API.
//! - `redpanda_kafka_request_latency_seconds{redpanda_request}` for produce and consume, without a fetch's long poll.
//! - Bytes and records per topic.
//! - `katomic_api_errors_total{api,error}` and `katomic_api_unsupported_total{api}`.
//! - `katomic_fetch_holds_total{result}`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use metrics::{Counter, Histogram, Unit, counter, describe_counter, describe_histogram, histogram};
use parking_lot::RwLock;

use super::catalog::CATALOG;
use crate::config::limits::TOPIC_METRICS_MAX;
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::TopicId;
use crate::types::trees::CollectTree;

static HANDLERS: LazyLock<Vec<Histogram>> = LazyLock::new(|| {
    CATALOG
        .iter()
        .map(|row| histogram!("redpanda_kafka_handler_latency_seconds", "handler" => snake(row.name)))
        .collect()
});
static PRODUCE: LazyLock<Histogram> =
    LazyLock::new(|| histogram!("redpanda_kafka_request_latency_seconds", "redpanda_request" => "produce"));
static CONSUME: LazyLock<Histogram> =
    LazyLock::new(|| histogram!("redpanda_kafka_request_latency_seconds", "redpanda_request" => "consume"));
static HOLDS: LazyLock<[Counter; 2]> =
    LazyLock::new(|| ["timed_out", "released"].map(|result| counter!("katomic_fetch_holds_total", "result" => result)));
static TOPICS: LazyLock<RwLock<BTreeMap<TopicId, Arc<TopicMetrics>>>> = LazyLock::new(RwLock::default);

/// Converts an API name to Redpanda's spelling, such as `list_offsets`.
fn snake(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// Records the latency of a request of the API at index `row`, measured from its last byte. Fetch uses
/// [`fetch_answered`] instead, because only its handler knows how long it waited for data.
pub fn answered(row: usize, took: Duration) {
    match CATALOG[row].key {
        ApiKey::Produce => {
            PRODUCE.record(took);
            HANDLERS[row].record(took);
        }
        ApiKey::Fetch => {}
        _ => HANDLERS[row].record(took),
    }
}

/// Records the latency of a fetch, without its wait for data.
pub fn fetch_answered(took: Duration) {
    CONSUME.record(took);
    if let Some(row) = CATALOG.iter().position(|row| row.key == ApiKey::Fetch) {
        HANDLERS[row].record(took);
    }
}

/// Counts a fetch that was held for its client's commit. `in_time` is false if the hold timed out.
pub fn hold_ended(in_time: bool) {
    HOLDS[usize::from(in_time)].increment(1);
}

/// Counts an error that was returned to a client.
pub fn count_error(api: ApiKey, error: ResponseError) {
    let name = CATALOG.iter().find(|row| row.key == api).map_or("other", |row| row.name);
    counter!("katomic_api_errors_total", "api" => name, "error" => format!("{error:?}")).increment(1);
    counter!("redpanda_rpc_request_errors_total", "redpanda_server" => "kafka").increment(1);
}

/// Counts a request of an API or a version that is not served.
pub(super) fn count_unsupported(api: String) {
    counter!("katomic_api_unsupported_total", "api" => api).increment(1);
}

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    /// Adds `by` to the counter.
    pub fn increment(&self, by: u64) {
        self.0.fetch_add(by, Ordering::Relaxed);
    }
}

/// One topic's counters. They are kept here because the exporter would keep the series of deleted topics forever.
#[derive(Debug, Default)]
pub struct TopicMetrics {
    name: String,
    /// Bytes of batches that producers sent.
    pub produced_bytes: Count,
    /// Records in them.
    pub produced_records: Count,
    /// Bytes of batches that were sent to consumers.
    pub fetched_bytes: Count,
    /// Records in them.
    pub fetched_records: Count,
}

impl TopicMetrics {
    /// Returns the topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// Returns a topic's counters.
pub fn of_topic(topic: &Topic) -> Arc<TopicMetrics> {
    of(topic.id, &topic.name)
}

fn of(id: TopicId, name: &str) -> Arc<TopicMetrics> {
    if let Some(known) = TOPICS.read().get(&id) {
        return Arc::clone(known);
    }
    let mut topics = TOPICS.write();
    if topics.len() >= TOPIC_METRICS_MAX {
        topics.clear();
    }
    let fresh = || Arc::new(TopicMetrics { name: name.to_owned(), ..TopicMetrics::default() });
    Arc::clone(topics.entry(id).or_insert_with(fresh))
}

/// Renders the counters of existing topics in Prometheus text format, and drops those of deleted topics.
pub fn topics_page(machine: &Machine) -> String {
    page_of(|id| machine.topics().readable(id).is_some())
}

fn page_of(exists: impl Fn(TopicId) -> bool) -> String {
    let topics: Vec<_> = {
        let mut topics: BTreeMap<TopicId, Arc<TopicMetrics>> =
            TOPICS.read().iter().map(|(id, topic)| (*id, Arc::clone(topic))).collect_tree();
        let gone: Vec<TopicId> = topics.keys().filter(|id| !exists(**id)).copied().collect();
        if !gone.is_empty() {
            // Keep this write lock short: Fetch and Produce take the same lock while they hold the state's lock.
            let mut counted = TOPICS.write();
            for id in gone {
                counted.remove(&id);
                topics.remove(&id);
            }
        }
        topics.into_values().collect()
    };
    type Of = fn(&TopicMetrics) -> &Count;
    /// A metric's name and help text, and for each series its extra label and its counter.
    type Family<'a> = (&'a str, &'a str, &'a [(&'a str, Of)]);
    let families: [Family; 3] = [
        (
            "redpanda_kafka_request_bytes_total",
            "Record bytes produced and consumed",
            &[
                (",redpanda_request=\"produce\"", |of| &of.produced_bytes),
                (",redpanda_request=\"consume\"", |of| &of.fetched_bytes),
            ],
        ),
        ("redpanda_kafka_records_produced_total", "Records produced", &[("", |of| &of.produced_records)]),
        ("redpanda_kafka_records_fetched_total", "Records fetched", &[("", |of| &of.fetched_records)]),
    ];
    let mut page = String::new();
    for (family, help, series) in families {
        page += &format!("# HELP {family} {help}\n# TYPE {family} counter\n");
        for topic in &topics {
            for (label, count) in series {
                // A topic name needs no escaping: it has only letters, digits, dots, underscores and dashes.
                let (name, count) = (&topic.name, count(topic).0.load(Ordering::Relaxed));
                page += &format!("{family}{{redpanda_namespace=\"kafka\",redpanda_topic=\"{name}\"{label}}} {count}\n");
            }
        }
    }
    page
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    super::close::describe_metrics();
    describe_counter!("redpanda_rpc_request_errors_total", "Requests that got an error or no response");
    describe_histogram!("redpanda_kafka_handler_latency_seconds", Unit::Seconds, "Time in a handler, by Kafka API");
    describe_histogram!(
        "redpanda_kafka_request_latency_seconds",
        Unit::Seconds,
        "Latency of Produce and Fetch requests, without the wait of a long poll"
    );
    describe_counter!("katomic_api_errors_total", "Errors returned to clients, by API and Kafka error");
    describe_counter!("katomic_api_unsupported_total", "Requests of an API or a version that is not served, by API");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returned_error_increments_both_error_counters() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let page = recorder.handle();
        metrics::with_local_recorder(&recorder, || count_error(ApiKey::Fetch, ResponseError::OffsetOutOfRange));
        let page = page.render();
        assert!(page.contains("redpanda_rpc_request_errors_total{redpanda_server=\"kafka\"} 1\n"), "{page}");
        assert!(page.contains("katomic_api_errors_total{api=\"Fetch\",error=\"OffsetOutOfRange\"} 1\n"), "{page}");
    }

    #[test]
    fn metrics_of_a_deleted_topic_are_removed() {
        let (kept, gone) = (TopicId([0xa1; 16]), TopicId([0xa2; 16]));
        of(kept, "kept").produced_bytes.increment(7);
        of(gone, "gone").fetched_records.increment(8);
        // Other tests' topics stay.
        let page = page_of(|id| id != gone);
        let series = "redpanda_kafka_request_bytes_total{redpanda_namespace=\"kafka\",redpanda_topic=\"kept\",\
                      redpanda_request=\"produce\"} 7\n";
        assert!(page.contains(series), "{page}");
        assert!(!page.contains("gone"), "{page}");
        assert!(!page_of(|_| true).contains("gone"));
    }
}
