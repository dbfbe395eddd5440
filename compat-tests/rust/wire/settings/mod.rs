//! Settings as people write them for Kafka and Redpanda: at start, for topics, and for the whole cluster at run time.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod cluster_wide;
mod images;
mod start;
mod topics;

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, NOBODY, batch};
use super::producing::produce;
pub use cluster_wide::put;
pub use start::redpanda;

pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;

pub fn is_foreign() -> bool {
    std::env::var("BOOTSTRAP").is_ok()
}

/// Returns the value that DescribeConfigs reports.
pub fn described(client: &mut Client, kind: i8, name: &str, setting: &str) -> String {
    let resource = m::describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(Some(vec![StrBytes::from_string(setting.to_owned())]));
    let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = client.ask(&request, 4).unwrap().results.remove(0);
    result.configs.first().and_then(|config| config.value.as_ref()).expect(setting).to_string()
}

/// Produces one record without a key.
fn produced(client: &mut Client, topic: &m::TopicName, value: &str) -> m::produce_response::PartitionProduceResponse {
    produce(client, topic, vec![(0, batch(NOBODY, -1, &[value]))], 9).remove(0)
}

/// Returns the error code for a producer that asks for this transaction timeout.
fn init(client: &mut Client, timeout_ms: i32) -> i16 {
    let request = m::InitProducerIdRequest::default()
        .with_transactional_id(Some(super::transactions::transactional_id()))
        .with_transaction_timeout_ms(timeout_ms);
    client.ask(&request, 4).unwrap().error_code
}

fn delete(client: &mut Client, topic: &m::TopicName) -> i16 {
    let request = m::DeleteTopicsRequest::default().with_topic_names(vec![topic.clone()]);
    client.ask(&request, 4).unwrap().responses[0].error_code
}
