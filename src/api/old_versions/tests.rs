use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::*;
use crate::api::cluster::metadata::sample;
use crate::api::tests::standing::{frame, name, node};
use crate::types::records::message_sets::tests::{message, wrapped};

/// Returns a Produce v0 with this set for each of so many partitions.
fn producing(set: Vec<u8>, partitions: i32) -> Frame {
    let part = PartitionProduceData::default().with_records(Some(set.into()));
    let parts = (0..partitions).map(|index| part.clone().with_index(index)).collect();
    let data = TopicProduceData::default().with_name(name("t")).with_partition_data(parts);
    let new = frame(ApiKey::Produce, &ProduceRequest::default().with_acks(1).with_topic_data(vec![data]), 3).bytes;
    Frame::parse([&[0; 4][..], &new[4..10], &new[12..]].concat().into()).unwrap()
}

/// Returns the request that the handler would get.
fn handed_on(api: &Api, frame: &Frame) -> ProduceRequest {
    let mut request = None;
    let served = produce::serve(api, None, &OldRequest::of(frame).unwrap(), |new| {
        request = ProduceRequest::decode(&mut new.body().unwrap(), new.version).ok();
        Ok(Reply::silent(true))
    });
    assert!(served.is_ok());
    request.unwrap()
}

#[test]
fn exactly_the_apis_with_old_versions_have_a_layout() {
    for row in APIS {
        assert_eq!(layouts::of(row.key).is_some(), row.min < row.served_from, "{}", row.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_request_share_one_limit_on_decompression() {
    let api = node(sample::settings()).await;
    // The limit is 512 KiB under test.
    let frame = producing(wrapped(0, 3, &message(0, 0, &vec![0; 200_000])), 10);
    assert_eq!(handed_on(&api, &frame).topic_data[0].partition_data.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_conversion_leaves_its_thread_to_other_tasks() {
    let api = node(sample::settings()).await;
    let checked = tokio::task::spawn_blocking(move || {
        let large = message(0, 0, &vec![0; 200_000]);
        for set in [wrapped(0, 3, &large), large] {
            // The runtime starts a second thread only to take over the tasks of its one worker.
            let (started, threads) = std::sync::mpsc::channel();
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(1).on_thread_start(move || started.send(()).unwrap_or_default());
            let (runtime, api) = (builder.build().unwrap(), api.clone());
            drop(runtime.spawn(async move { handed_on(&api, &producing(set, 1)) }));
            assert_eq!([(); 2].map(|()| threads.recv_timeout(Duration::from_secs(60))), [Ok(()); 2]);
        }
    });
    checked.await.unwrap();
}
