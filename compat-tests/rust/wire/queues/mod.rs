//! Queues (`docs/queues.md`): share groups, dead letters, and `acks` in atomic writes.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod failover;
mod gaps;
mod groups;
mod jobs;
pub mod letters;
mod limits;
mod losses;
mod moves;
mod reading;
mod sessions;
mod settings;
mod tools;
pub mod worker;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::records::{Record, RecordBatchDecoder};
use serde_json::{Value, json};

use crate::atomic::{post, send};
use crate::client::{Client, NO_PID, batch, fresh};
use crate::fetching::fetch_bytes;
use crate::harness::http::Reply;
use crate::harness::{Broker, found};
use crate::requests::{name, new_topic, text};
use worker::Worker;

/// The resource type of a group's settings.
pub const GROUP: i8 = 32;

pub const FROM_EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
pub const ATOMIC: (&str, &str) = ("katomic.share.acks", "atomic");
pub const NO_BACKOFF: (&str, &str) = ("katomic.share.retry.backoff.ms", "0");
/// The name of the group's setting for its dead-letter topic.
pub const LETTERS_TO: &str = "errors.deadletterqueue.topic.name";
pub const COPIES: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
/// The topic's setting that lets it take dead letters.
pub const TAKES_LETTERS: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

pub fn group_id(group: &str) -> m::GroupId {
    m::GroupId(text(group))
}

/// A new topic, and a new group that reads it from its start.
struct Queue<'a> {
    broker: &'a Broker,
    client: Client,
    topic: m::TopicName,
    group: String,
}

impl<'a> Queue<'a> {
    /// The topic has one partition. The settings are the group's.
    fn new(broker: &'a Broker, settings: &[(&str, &str)]) -> Self {
        Self::on(broker, broker.topic(1), settings)
    }

    fn on(broker: &'a Broker, topic: m::TopicName, settings: &[(&str, &str)]) -> Self {
        let mut client = broker.connect();
        Self { broker, group: client.new_share_group(settings), client, topic }
    }

    fn worker(&self) -> Worker {
        Worker::join(self.broker.connect(), &self.group, &self.topic)
    }

    /// Writes one batch of so many records.
    fn add(&mut self, count: usize) {
        self.client.enqueue(&self.topic, &vec!["job"; count]);
    }

    fn write(&mut self, partition: i32, batch: bytes::Bytes) {
        assert_eq!(
            crate::producing::produce(&mut self.client, &self.topic, vec![(partition, batch)], 9)[0].error_code,
            0
        );
    }

    fn start_and_lag(&mut self) -> (i64, i64) {
        self.client.start_and_lag(&self.group, &self.topic)
    }
}

impl Client {
    /// Changes settings of a resource, and returns the error code and the message. An empty value deletes a setting.
    pub fn try_configure(&mut self, kind: i8, resource: &str, settings: &[(&str, &str)]) -> (i16, String) {
        let configs = settings.iter().map(|(name, value)| {
            let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
            config.with_config_operation(value.is_empty().into())
        });
        let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(resource));
        let resources = vec![resource.with_configs(configs.collect())];
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(resources);
        let result = self.ask(&request, 1).expect("an answer").responses.remove(0);
        (result.error_code, result.error_message.unwrap_or_default().to_string())
    }

    #[track_caller]
    pub fn configure_group(&mut self, group: &str, settings: &[(&str, &str)]) {
        let (code, message) = self.try_configure(GROUP, group, settings);
        assert_eq!(code, 0, "{message}");
    }

    /// Returns the name of a new group that starts at the earliest offsets, and has these further settings.
    #[track_caller]
    pub fn new_share_group(&mut self, settings: &[(&str, &str)]) -> String {
        let group = fresh("queue").to_string();
        self.configure_group(&group, &[&[FROM_EARLIEST], settings].concat());
        group
    }

    /// Creates a topic of one partition. A dead-letter topic needs the prefix `dlq.` and [`TAKES_LETTERS`].
    #[track_caller]
    pub fn create_with(&mut self, topic: &str, settings: &[(&str, &str)]) {
        use m::create_topics_request::CreatableTopicConfig as Config;
        let configs =
            settings.iter().map(|(name, value)| Config::default().with_name(text(name)).with_value(Some(text(value))));
        let topic = new_topic(topic, 1).with_replication_factor(-1).with_configs(configs.collect());
        assert_eq!(self.create_topic(topic), 0);
    }

    /// Writes one batch to the first partition.
    #[track_caller]
    pub fn enqueue(&mut self, topic: &str, values: &[&str]) {
        assert_eq!(self.produce(&name(topic), batch(NO_PID, 0, values)).error_code, 0);
    }

    /// Returns the records of the first partition, such as outputs or dead letters.
    pub fn stored(&mut self, topic: &str) -> Vec<Record> {
        let batches = RecordBatchDecoder::decode_all(&mut fetch_bytes(self, &name(topic), 0, 0)).unwrap();
        batches.into_iter().flat_map(|batch| batch.records).collect()
    }

    /// Returns the start offset and the lag of the first partition's queue. Both are -1 if there is none.
    #[track_caller]
    pub fn start_and_lag(&mut self, group: &str, topic: &str) -> (i64, i64) {
        self.queue_offsets(group, topic, 0).expect("no error code")
    }

    /// The same for any partition, or the error code.
    pub fn queue_offsets(&mut self, group: &str, topic: &str, partition: i32) -> Result<(i64, i64), i16> {
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic));
        let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group));
        let asked = asked.with_topics(Some(vec![topic.with_partitions(vec![partition])]));
        let response = self.ask(&m::DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]), 1).unwrap();
        if response.groups[0].error_code != 0 {
            return Err(response.groups[0].error_code);
        }
        let queue = &response.groups[0].topics[0].partitions[0];
        if queue.error_code == 0 { Ok((queue.start_offset, queue.lag)) } else { Err(queue.error_code) }
    }

    /// Sets a queue's start offset, and returns the error code. It waits while the leader is new.
    pub fn reset_queue(&mut self, group: &str, topic: &str, partition: i32, start: i64) -> i16 {
        use m::alter_share_group_offsets_request::{
            AlterShareGroupOffsetsRequestPartition as Part, AlterShareGroupOffsetsRequestTopic as Topic,
        };
        let part = Part::default().with_partition_index(partition).with_start_offset(start);
        let topic = Topic::default().with_topic_name(name(topic)).with_partitions(vec![part]);
        let request =
            m::AlterShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);
        let loading = kafka_protocol::error::ResponseError::CoordinatorLoadInProgress.code();
        let response = found("the leader resets", || self.ask(&request, 0).filter(|it| it.error_code != loading));
        response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
    }
}

/// Returns the epoch that `acks` must name.
#[track_caller]
pub fn epoch_of(http: &str, group: &str) -> String {
    let reply = send(http, &format!("GET /v1/queues/{group}"), &[], "").expect("an answer");
    reply.ok()["epoch"].as_str().expect("an epoch").to_owned()
}

/// Returns the `acks` for offsets of the first partition.
pub fn acks(group: &str, epoch: &str, topic: &str, offsets: &[i64]) -> Value {
    let one = |offset| json!({"group": group, "epoch": epoch, "topic": topic, "partition": 0, "offset": offset});
    offsets.iter().map(one).collect()
}

/// Posts `acks` with one record for the topic `outputs`.
pub fn post_job(http: &str, acks: &Value, outputs: &str) -> Reply {
    let body = json!({"records": [{"topic": outputs, "value": "done"}], "acks": acks});
    post(http, &[], &body.to_string()).expect("an answer")
}
