//! Settings as people write them for Kafka and Redpanda: at start, for topics, and for the whole cluster at run time.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod checking;
mod cluster_wide;
mod images;
mod start;
mod topics;
mod variables;

use kafka_protocol::messages as m;

use super::client::{Client, NO_PID, batch};
use super::requests::init_of;
pub use cluster_wide::put;

/// Returns the value that DescribeConfigs reports.
pub fn described(client: &mut Client, kind: i8, name: &str, setting: &str) -> String {
    client.describe_config(kind, name, setting).value.expect(setting).to_string()
}

/// Produces one record without a key.
fn produced(client: &mut Client, topic: &m::TopicName, value: &str) -> m::produce_response::PartitionProduceResponse {
    client.produce(topic, batch(NO_PID, -1, &[value]))
}

/// Returns the error code for a producer that asks for this transaction timeout.
pub fn init(client: &mut Client, timeout_ms: i32) -> i16 {
    client.ask(&init_of(&super::transactions::transactional_id(), timeout_ms), 4).unwrap().error_code
}

fn delete(client: &mut Client, topic: &m::TopicName) -> i16 {
    let request = m::DeleteTopicsRequest::default().with_topic_names(vec![topic.clone()]);
    client.ask(&request, 4).unwrap().responses[0].error_code
}
