//! Test helpers for the requests that many subjects need: records, topics, settings and producer ids.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, Writer};

// The resource types of settings.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;

// The special timestamps of ListOffsets.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn name(topic: &str) -> m::TopicName {
    m::TopicName(text(topic))
}

pub fn new_topic(topic: &str, partitions: i32) -> CreatableTopic {
    CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions).with_replication_factor(1)
}

pub fn creation_of(topic: CreatableTopic) -> m::CreateTopicsRequest {
    m::CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)
}

pub fn config_resource(kind: i8, name: &str) -> DescribeConfigsResource {
    DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None)
}

pub fn init_of(id: &m::TransactionalId, timeout_ms: i32) -> m::InitProducerIdRequest {
    m::InitProducerIdRequest::default().with_transactional_id(Some(id.clone())).with_transaction_timeout_ms(timeout_ms)
}

impl Client {
    /// Writes a batch to the first partition.
    pub fn produce(&mut self, topic: &m::TopicName, batch: Bytes) -> m::produce_response::PartitionProduceResponse {
        crate::producing::produce(self, topic, vec![(0, batch)], 9).remove(0)
    }

    /// Returns the first partition of the response.
    pub fn fetch(&mut self, request: &m::FetchRequest, version: i16) -> m::fetch_response::PartitionData {
        self.ask(request, version).expect("an answer").responses.remove(0).partitions.remove(0)
    }

    /// Returns the error code.
    pub fn create_topic(&mut self, topic: CreatableTopic) -> i16 {
        self.ask(&creation_of(topic), 7).expect("an answer").topics[0].error_code
    }

    /// Returns the error code.
    pub fn delete_topic(&mut self, topic: &str) -> i16 {
        let request = m::DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(10_000);
        self.ask(&request, 5).expect("an answer").responses[0].error_code
    }

    pub fn describe_config(&mut self, kind: i8, name: &str, setting: &str) -> DescribeConfigsResourceResult {
        let resource = config_resource(kind, name).with_configuration_keys(Some(vec![text(setting)]));
        let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]);
        self.ask(&request, 4).expect("an answer").results.remove(0).configs.into_iter().next().expect(setting)
    }

    /// Returns a new idempotent producer.
    pub fn new_writer(&mut self) -> Option<Writer> {
        let init = m::InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1_000);
        let pair = self.ask(&init, 4).filter(|answer| answer.error_code == 0)?;
        assert_eq!(pair.producer_epoch, 0);
        Some(Writer { id: pair.producer_id.0, epoch: 0, transactional: false })
    }
}
