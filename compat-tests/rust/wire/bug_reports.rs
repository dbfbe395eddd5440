//! Cases from public bug reports that no other file covers. `compat-tests/cases-log.md` lists the reports.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::Compression;

use super::client::{CODECS, Client, NO_PID, Writer, batch, batch_at, batch_of, noise, now_ms, records_of};
use super::fetching::{self, fetch_bytes, read_all};
use super::harness::{Broker, until};
use super::members;
use super::offsets::{self, list};
use super::producing::{self, produce};
use super::requests::{BROKER, TOPIC, config_resource};
use super::transactions::{Producer, transactional_id};

fn fetch(client: &mut Client, topic: &m::TopicName, from: i64, isolation: i8) -> PartitionData {
    let request = fetching::request(topic, &[(0, from)]).with_isolation_level(isolation);
    client.fetch(&request, 11)
}

/// What a read_committed client is told of a time: (error, timestamp, offset).
fn listed(client: &mut Client, topic: &m::TopicName, timestamp: i64) -> (i16, i64, i64) {
    let part = offsets::listed(client, &offsets::request(topic, 0, timestamp).with_isolation_level(1), 7);
    (part.error_code, part.timestamp, part.offset)
}

/// Every end offset in a response respects the isolation level. Only `read_committed` gets the list of
/// aborted transactions. Katomic's list is empty; Kafka's is in the order in which they ended.
#[test]
fn open_and_aborted_transactions_are_invisible_to_read_committed() {
    let mut broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let before = batch_of(NO_PID, -1, &["before"], Compression::None, 1_000);
    assert_eq!(client.produce(&topic, before).error_code, 0);
    let mut producers = [0; 3].map(|_| Producer::new(&broker, "wire", &transactional_id()));
    for producer in &mut producers {
        let open = batch_at(producer.writer, 0, &[("open", 5_000); 5], Compression::None);
        assert_eq!(producer.produce(&topic, open, 12).0, 0);
    }
    assert_eq!(fetch(&mut client, &topic, 0, 1).last_stable_offset, 1);
    assert!(records_of(fetch(&mut client, &topic, 1, 1).records.unwrap_or_default()).is_empty());
    assert_eq!(listed(&mut client, &topic, -1), (0, -1, 1));
    assert_eq!(listed(&mut client, &topic, 2_000), (0, -1, -1), "found by its time");
    for at in [2, 0, 1] {
        assert_eq!(producers[at].end(false, 5).error_code, 0);
    }
    let kafka = broker.is_kafka();
    let check = |client: &mut Client| {
        // Kafka answers before its markers are written.
        until("the transactions are over", || {
            let part = fetch(client, &topic, 0, 1);
            part.last_stable_offset == part.high_watermark
        });
        let aborted = fetch(client, &topic, 0, 1).aborted_transactions.expect("a list, if an empty one");
        assert_eq!(aborted.len(), if kafka { 3 } else { 0 });
        assert_eq!(fetch(client, &topic, 0, 0).aborted_transactions, None);
        assert_eq!(read_all(client, &topic, 0), [(0, "before".to_owned())]);
    };
    check(&mut client);
    if broker.restart() {
        check(&mut broker.connect());
    }
}

/// Deleting a topic must not block a transaction that writes to it.
#[test]
fn a_transaction_whose_topic_is_deleted_ends_atomically_and_its_producer_can_continue() {
    let broker = Broker::start();
    let (gone, kept, mut client) = (broker.topic(1), broker.topic(1), broker.connect());
    let mut producer = Producer::new(&broker, "wire", &transactional_id());
    for topic in [&gone, &kept] {
        let records = batch(producer.writer, 0, &["half"]);
        assert_eq!(producer.produce(topic, records, 12).0, 0);
    }
    assert_eq!(client.delete_topic(&gone), 0);
    let transaction_abortable = 120;
    let mut ended = producer.end(true, 5);
    let mut committed = vec!["half"];
    if ended.error_code != 0 {
        // Kafka commits what is left.
        assert_eq!((ended.error_code, broker.is_kafka()), (transaction_abortable, false));
        committed.clear();
        ended = producer.end(false, 5);
        assert_eq!(ended.error_code, 0);
    }
    producer.writer = Writer { id: ended.producer_id.0, epoch: ended.producer_epoch, transactional: true };
    let records = batch(producer.writer, 0, &["next"]);
    assert_eq!(producer.produce(&kept, records, 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    committed.push("next");
    until("it is there", || {
        let read: Vec<_> = read_all(&mut client, &kept, 0).into_iter().map(|(_, value)| value).collect();
        read == committed
    });
}

/// Clients match responses to requests by their order.
#[test]
fn responses_keep_request_order_behind_any_waiting_request() {
    let broker = Broker::start();
    let (quiet, topic, mut client) = (broker.topic(1), broker.topic(1), broker.connect());
    let metadata = m::MetadataRequest::default().with_topics(Some(vec![]));
    let commit = members::commit_of(&members::group(), &topic, 0);
    let write = |values: &[&str]| producing::request(&topic, vec![(0, batch(NO_PID, -1, values))]);
    let first = client.send(&fetching::request(&quiet, &[(0, 0)]).with_max_wait_ms(700), 11);
    client.send(&write(&["a"]), 9);
    client.send(&metadata, 9);
    let silent = client.send(&write(&["b", "c"]).with_acks(0), 9);
    client.send(&write(&["d"]), 9);
    client.send(&commit, 8);
    let base = |answer: Option<(i32, m::ProduceResponse)>| {
        let (id, answer) = answer.expect("an answer");
        (id, answer.responses[0].partition_responses[0].base_offset)
    };
    assert_eq!(client.receive::<m::FetchRequest>(11).expect("an answer").0, first);
    assert_eq!(base(client.receive::<m::ProduceRequest>(9)), (first + 1, 0));
    assert_eq!(client.receive::<m::MetadataRequest>(9).expect("an answer").0, first + 2);
    assert_eq!(base(client.receive::<m::ProduceRequest>(9)), (silent + 1, 3), "nothing for acks=0");
    assert_eq!(client.receive::<m::OffsetCommitRequest>(8).expect("an answer").0, silent + 2);
    // A small one does not overtake a large one.
    let sizes = [400_000, 1, 90_000, 10, 700_000, 1_000, 5, 300_000];
    let sent = sizes.map(|size| client.send(&write(&[&"x".repeat(size)]), 9));
    for (id, offset) in sent.into_iter().zip(4..) {
        assert_eq!(base(client.receive::<m::ProduceRequest>(9)), (id, offset));
    }
}

/// The Java producer splits a batch only on MESSAGE_TOO_LARGE.
#[test]
fn an_oversized_batch_gets_message_too_large_and_blocks_no_other_partition_or_later_transaction() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic_with(2, &[("max.message.bytes", "2000")]), broker.connect());
    let (large, small) = (batch(NO_PID, -1, &[&noise(3_000)]), batch(NO_PID, -1, &["small"]));
    let parts = produce(&mut client, &topic, vec![(0, large), (1, small)], 9);
    let mut codes: Vec<_> = parts.iter().map(|part| (part.index, part.error_code)).collect();
    codes.sort_unstable();
    assert_eq!(codes, [(0, 10), (1, 0)]);
    let packed = |value: &str| batch_of(NO_PID, -1, &[value], Compression::Gzip, now_ms());
    let mut code = |value: &str| client.produce(&topic, packed(value)).error_code;
    assert_eq!([code(&"x".repeat(30_000)), code(&noise(3_000))], [0, 10], "the limit is for what is sent");

    let mut producer = Producer::new(&broker, "wire", &transactional_id());
    let large = batch(producer.writer, 0, &[&noise(3_000)]);
    assert_eq!(producer.produce(&topic, large, 12).0, 10);
    let ended = producer.end(false, 5);
    assert_eq!(ended.error_code, 0);
    producer.writer = Writer { id: ended.producer_id.0, epoch: ended.producer_epoch, transactional: true };
    let small = batch(producer.writer, 0, &["small"]);
    assert_eq!(producer.produce(&topic, small, 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    until("it is committed", || read_all(&mut client, &topic, 0).len() == 2);
}

/// The broker recompresses a batch only if the topic requires it, and the result is readable.
#[test]
fn batches_are_stored_in_the_topics_compression_type() {
    let broker = Broker::start();
    let mut client = broker.connect();
    for (codec, name) in (0..).zip(["uncompressed", "gzip", "snappy", "lz4", "zstd"]) {
        let topic = broker.topic_with(1, &[("compression.type", name)]);
        let writer = client.new_writer().unwrap();
        for (sent, sequence) in CODECS.into_iter().zip([0, 2, 4, 6, 8]) {
            let records = batch_of(writer, sequence, &["one", "two"], sent, now_ms());
            for _ in 0..2 {
                let part = client.produce(&topic, records.clone());
                assert_eq!((part.error_code, part.base_offset), (0, i64::from(sequence)), "{sent:?} to {name}");
            }
            let stored = fetch_bytes(&mut client, &topic, 0, i64::from(sequence));
            assert_eq!(stored[22] & 7, codec, "{sent:?} to {name}");
            let values: Vec<_> = records_of(stored).into_iter().map(|(_, value)| value).collect();
            assert_eq!(values, ["one", "two"], "{sent:?} to {name}");
        }
    }
}

/// A consumer that gets OFFSET_OUT_OF_RANGE for its saved end offset reads everything again.
#[test]
fn a_restarting_node_never_reports_a_lower_end_offset() {
    const END: i64 = 2_000;
    let mut broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), members::group(), broker.connect());
    for _ in 0..END / 2 {
        client.send(&producing::request(&topic, vec![(0, batch(NO_PID, -1, &["plain"]))]), 9);
    }
    for _ in 0..END / 2 {
        client.receive::<m::ProduceRequest>(9).expect("an answer");
    }
    let mut producer = Producer::new(&broker, "wire", &transactional_id());
    let values = vec!["committed"; END as usize / 2];
    let records = batch(producer.writer, 0, &values);
    assert_eq!(producer.produce(&topic, records, 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    assert_eq!(client.ask(&members::commit_of(&group, &topic, END), 8).unwrap().topics[0].partitions[0].error_code, 0);
    if !broker.start_again() {
        return; // an external broker cannot be restarted
    }
    let (not_leader, refused) = (6, [14, 15, 16]);
    let mut told = [false; 3];
    until("it tells all offsets again", || {
        let Some(mut client) = Client::connect(broker.addr()) else { return false };
        // A node that takes seconds to start closes its clients' connections meanwhile.
        let request = fetching::request(&topic, &[(0, END)]).with_isolation_level(1);
        let Some(mut response) = client.ask(&request, 11) else { return false };
        let part = response.responses.remove(0).partitions.remove(0);
        assert!((part.error_code, part.high_watermark) == (0, END) || part.error_code == not_leader, "{part:?}");
        told[0] |= part.error_code == 0;
        let (code, _, end) = list(&mut client, &topic, 0, -1, 5);
        assert!((code, end) == (0, END) || code == not_leader, "ListOffsets {code} {end}");
        told[1] |= code == 0;
        let (code, offset) = members::committed(&mut client, &group, &topic);
        assert!((code, offset) == (0, END) || refused.contains(&code), "OffsetFetch {code} {offset}");
        told[2] |= code == 0;
        told == [true; 3]
    });
}

/// Clients may request more data than fits in memory, and read it arbitrarily slowly.
#[test]
fn consumers_that_do_not_read_their_fetch_responses_take_bounded_memory() {
    const PARTITIONS: i32 = 64;
    const READERS: usize = 60;
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(PARTITIONS), broker.connect());
    let value = noise(900_000);
    let mut fill = |partition| produce(&mut client, &topic, vec![(partition, batch(NO_PID, -1, &[&value]))], 9);
    assert!((0..PARTITIONS).all(|partition| fill(partition)[0].error_code == 0));
    let all: Vec<(i32, i64)> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
    let ask = |client: &mut Client| client.send(&fetching::request(&topic, &all).with_max_bytes(i32::MAX), 11);
    let readers: Vec<Client> = (0..READERS)
        .map(|_| {
            let mut reader = broker.connect();
            ask(&mut reader);
            reader
        })
        .collect();
    // Whoever reads is served beside them, and so all of them have been taken on.
    for _ in 0..3 {
        ask(&mut client);
        let (_, answer) = client.receive::<m::FetchRequest>(11).expect("an answer");
        let bytes = answer.responses[0].partitions.iter().filter_map(|part| part.records.as_ref()).map(Bytes::len);
        assert!(bytes.sum::<usize>() >= value.len(), "a batch at least");
    }
    if let Some(resident) = broker.resident_bytes() {
        assert!(resident < 1 << 30, "{resident} bytes for {READERS} answers of 57 MB");
    }
    drop(readers);
}

/// Deleting a topic releases its files and file descriptors.
#[test]
fn creating_and_deleting_topics_leaks_no_files_or_descriptors() {
    const PARTITIONS: i32 = 20;
    let mut broker = Broker::start_with(&["katomic.checkpoint.interval.ms=500"]);
    let Some(dir) = broker.data_dir() else { return };
    let folders = || {
        let entries = std::fs::read_dir(dir.join("topics")).expect("topics have a folder");
        entries.filter(|entry| entry.as_ref().unwrap().file_type().unwrap().is_dir()).count()
    };
    // A partition has a folder once it has records.
    let kept = broker.topic(1);
    broker.connect().produce(&kept, batch(NO_PID, -1, &["kept"]));
    let round = |broker: &Broker| {
        let (topic, mut client) = (broker.topic(PARTITIONS), broker.connect());
        let parts = (0..PARTITIONS).map(|partition| (partition, batch(NO_PID, -1, &["x"]))).collect();
        assert!(produce(&mut client, &topic, parts, 9).iter().all(|part| part.error_code == 0));
        topic
    };
    let delete = |broker: &Broker, names: Vec<m::TopicName>| {
        let request = m::DeleteTopicsRequest::default().with_topic_names(names).with_timeout_ms(30_000);
        let answer = broker.connect().ask(&request, 5).expect("an answer");
        assert!(answer.responses.iter().all(|of| of.error_code == 0));
    };
    delete(&broker, vec![round(&broker)]);
    until("the first is gone", || folders() == 1);
    let (files, memory) = (broker.open_files().expect("ours"), broker.resident_bytes().expect("ours"));
    for _ in 0..10 {
        delete(&broker, vec![round(&broker)]);
    }
    let many = (0..10).map(|_| round(&broker)).collect();
    delete(&broker, many);
    until("all are gone", || folders() == 1);
    until("their files are closed", || broker.open_files().expect("ours") <= files + 20);
    let resident = broker.resident_bytes().expect("ours");
    assert!(resident < memory + (64 << 20), "{memory} bytes were taken, {resident} are");
    let torn = round(&broker);
    delete(&broker, vec![torn]);
    broker.restart();
    until("a kill in the middle leaves nothing", || folders() == 1);
    assert_eq!(read_all(&mut broker.connect(), &kept, 0).len(), 1);
}

/// Tools describe many resources in one request, and each resource gets its own result.
#[test]
fn describe_configs_reports_errors_per_resource() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let cluster = m::DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let cluster = client.ask(&cluster, 1).expect("an answer");
    assert_ne!(cluster.cluster_authorized_operations, i32::MIN, "they were asked for");
    let this = cluster.brokers[0].broker_id.0.to_string();
    let mut asked = vec![
        (BROKER, &*this, 0),
        (TOPIC, &*topic.0, 0),
        (TOPIC, "nobody-made-this", 3),
        (BROKER, "77", 42),
        (BROKER, "x", 42),
        (99, "x", 42),
    ];
    if broker.is_kafka() {
        asked.pop(); // it refuses the whole request for that one
    }
    let resource = |(kind, name, _): &(i8, &str, i16)| config_resource(*kind, name);
    let request = m::DescribeConfigsRequest::default().with_resources(asked.iter().map(resource).collect());
    let answer = client.ask(&request, 4).expect("an answer");
    for (kind, name, code) in asked {
        let of = |result: &&m::describe_configs_response::DescribeConfigsResult| {
            (result.resource_type, &*result.resource_name) == (kind, name)
        };
        let result = answer.results.iter().find(of).expect("each is answered");
        let told = (result.error_code, result.configs.is_empty());
        assert_eq!(told, (code, code != 0), "{kind} {name}: {:?}", result.error_message);
        if kind == BROKER && code == 0 {
            // Flink's default timeout of an hour exceeds this limit, so its users look it up by name.
            let limit =
                result.configs.iter().find(|of| &*of.name == "transaction.max.timeout.ms").expect("Kafka's name");
            assert_eq!(limit.value.as_deref(), Some("900000"));
        }
    }
}
