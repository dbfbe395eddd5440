use kafka_protocol::messages as m;
use kafka_protocol::messages::ApiKey;

use super::*;
use crate::api::Api;
use crate::api::cluster::metadata::sample;
use crate::api::tests::standing::{ask, name, node};

async fn create(api: &Api, topics: &[(&'static str, i32)]) -> Vec<i16> {
    let one = |(topic, partitions): &(&'static str, i32)| {
        let topic = m::create_topics_request::CreatableTopic::default().with_name(name(topic));
        topic.with_num_partitions(*partitions).with_replication_factor(1)
    };
    let request = m::CreateTopicsRequest::default().with_topics(topics.iter().map(one).collect());
    let response: m::CreateTopicsResponse = ask(api, ApiKey::CreateTopics, &request, 7).await;
    response.topics.iter().map(|topic| topic.error_code).collect()
}

async fn auto_create(api: &Api, topics: &[&'static str]) -> Vec<i16> {
    let one = |topic: &&'static str| m::metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = m::MetadataRequest::default().with_topics(Some(topics.iter().map(one).collect()));
    let response: m::MetadataResponse = ask(api, ApiKey::Metadata, &request, 12).await;
    response.topics.iter().map(|topic| topic.error_code).collect()
}

const TOPIC: i16 = 17;
const PARTITIONS: i16 = 37;

#[test]
fn folder_name_length_limits_the_partition_count_only_for_the_longest_topic_name() {
    let check = |bytes, partitions| Folders::default().check_length(&"x".repeat(bytes), partitions).is_ok();
    assert_eq!(
        [check(249, 100_000), check(249, 100_001), check(248, 200_000), check(1, i32::MAX)],
        [true, false, true, true]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_differ_in_case_collide_only_where_the_file_system_ignores_case() {
    for (ignores_case, twin) in [(false, 0), (true, TOPIC)] {
        let api = node(sample::settings()).await.with_folders(Folders::new(NAME_BYTES_MAX, ignores_case));
        assert_eq!(create(&api, &[("T", 1), ("Orders", 1), ("orders", 1)]).await, [twin, 0, twin]);
        assert_eq!(auto_create(&api, &["ORDERS", "New", "new"]).await, [twin, 0, twin]);
        assert_eq!(auto_create(&api, &["oRDERS"]).await, [twin]);
        assert_eq!(api.log.read(|machine| machine.topics().len()), if ignores_case { 3 } else { 8 });
    }
}

#[test]
fn a_topic_being_created_blocks_names_that_differ_only_in_case() {
    let (folders, machine) = (Folders::new(NAME_BYTES_MAX, true), sample::machine(&[]));
    let mut first = folders.for_request();
    assert_eq!(first.claim(&machine, "Orders", 1), Ok(()));
    assert!(folders.for_request().claim(&machine, "orders", 1).is_err());
    assert_eq!(folders.for_request().claim(&machine, "Orders", 1), Ok(()), "apply reports that it exists");
    drop(first);
    assert_eq!(folders.for_request().claim(&machine, "orders", 1), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_api_creates_or_writes_a_partition_whose_folder_name_is_too_long() {
    let api = node(sample::settings()).await;
    assert_eq!(create(&api, &[("past", 11)]).await, [0]);
    let api = api.with_folders(Folders::new(6, false));
    assert_eq!(create(&api, &[("fits", 10), ("many", 11), ("large", 1)]).await, [0, PARTITIONS, TOPIC]);
    assert_eq!(auto_create(&api, &["auto", "large"]).await, [0, TOPIC]);

    let grow = |(topic, count)| {
        let topic = m::create_partitions_request::CreatePartitionsTopic::default().with_name(name(topic));
        topic.with_count(count).with_assignments(None)
    };
    let request = m::CreatePartitionsRequest::default().with_topics([("fits", 11), ("auto", 10)].map(grow).into());
    let grown: m::CreatePartitionsResponse = ask(&api, ApiKey::CreatePartitions, &request, 3).await;
    assert_eq!([grown.results[0].error_code, grown.results[1].error_code], [PARTITIONS, 0]);

    let records = crate::types::records::sample::batch(0, 0, &[(None, Some("v"))]).bytes().clone();
    let part = |index| {
        m::produce_request::PartitionProduceData::default().with_index(index).with_records(Some(records.clone()))
    };
    let data = m::produce_request::TopicProduceData::default().with_name(name("past"));
    let data = data.with_partition_data(vec![part(9), part(10)]);
    let request = m::ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![data]);
    let produced: m::ProduceResponse = ask(&api, ApiKey::Produce, &request, 9).await;
    let codes: Vec<_> = produced.responses[0].partition_responses.iter().map(|part| part.error_code).collect();
    assert_eq!(codes, [0, TOPIC], "the partition exists from before the check");
}
