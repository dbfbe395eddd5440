//! ListTransactions, DescribeTransactions and DescribeProducers.

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_producers_response::PartitionResponse;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, NO_PID, Writer, batch, batch_of, fresh, now_ms};
use super::harness::{Broker, Cluster, until};
use super::producing;
use super::transactions::{Producer, transactional_id};

fn describe(client: &mut Client, id: &m::TransactionalId) -> TransactionState {
    let request = m::DescribeTransactionsRequest::default().with_transactional_ids(vec![id.clone()]);
    let mut response = client.ask(&request, 0).expect("an answer");
    assert_eq!(response.transaction_states.len(), 1);
    response.transaction_states.remove(0)
}

/// Kafka answers EndTxn before the transaction is over.
fn until_it_is(client: &mut Client, id: &m::TransactionalId, state: &str) -> TransactionState {
    until("the transaction is over", || describe(client, id).transaction_state.as_str() == state);
    describe(client, id)
}

fn list(client: &mut Client, request: &m::ListTransactionsRequest, version: i16) -> m::ListTransactionsResponse {
    client.ask(request, version).expect("an answer")
}

/// Of the ids listed, those that this test made, each with its state.
fn states(response: &m::ListTransactionsResponse, made: &[&m::TransactionalId]) -> Vec<(usize, String)> {
    assert_eq!(response.error_code, 0);
    let one = |at: usize| {
        let listed = response.transaction_states.iter().find(|listed| listed.transactional_id == *made[at])?;
        Some((at, listed.transaction_state.to_string()))
    };
    (0..made.len()).filter_map(one).collect()
}

#[test]
fn describe_transactions_follows_a_transaction_through_its_states() {
    let broker = Broker::start();
    let (first, second) = (broker.topic(3), broker.topic(1));
    let id = transactional_id();
    let mut operator = broker.connect();
    assert_eq!(describe(&mut operator, &id).error_code, 105, "nobody knows it");
    let mut producer = Producer::new(&broker, "wire", &id);
    let empty = describe(&mut operator, &id);
    assert_eq!((empty.error_code, empty.transaction_state.as_str()), (0, "Empty"));
    assert_eq!((empty.transaction_start_time_ms, empty.topics.len()), (-1, 0));
    assert_eq!(empty.transaction_timeout_ms, 60_000);
    assert_eq!((empty.producer_id.0, empty.producer_epoch), (producer.writer.id, producer.writer.epoch));
    let before = now_ms();
    for topic in [&first, &second] {
        assert_eq!(producer.produce(topic, batch(producer.writer, 0, &["a"]), 12).0, 0);
    }
    let open = describe(&mut operator, &id);
    assert_eq!(open.transaction_state.as_str(), "Ongoing");
    assert!((before..=now_ms()).contains(&open.transaction_start_time_ms), "{}", open.transaction_start_time_ms);
    let mut written: Vec<_> = open.topics.iter().map(|topic| (&topic.topic, &topic.partitions[..])).collect();
    written.sort();
    let mut expected = [(&first, &[0][..]), (&second, &[0][..])];
    expected.sort();
    assert_eq!(written, expected);
    let end = producer.end(true, 5);
    assert_eq!(end.error_code, 0);
    let committed = until_it_is(&mut operator, &id, "CompleteCommit");
    assert_eq!((committed.topics.len(), committed.producer_epoch), (0, end.producer_epoch));
    producer.writer.epoch = end.producer_epoch;
    assert_eq!(producer.produce(&first, batch(producer.writer, 0, &["b"]), 12).0, 0);
    assert_eq!(producer.end(false, 5).error_code, 0);
    until_it_is(&mut operator, &id, "CompleteAbort");
}

#[test]
fn a_tv1_transaction_is_ongoing_after_add_partitions_to_txn() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let id = transactional_id();
    let mut producer = Producer::new(&broker, "librdkafka", &id);
    assert_eq!(producer.add(&[&topic], 3), [0]);
    let open = describe(&mut broker.connect(), &id);
    assert_eq!((open.transaction_state.as_str(), &open.topics[0].topic), ("Ongoing", &topic));
    assert_eq!(producer.end(false, 3).error_code, 0);
    until_it_is(&mut broker.connect(), &id, "CompleteAbort");
}

#[test]
fn describe_transactions_reports_errors_per_transactional_id() {
    let broker = Broker::start();
    let known = transactional_id();
    Producer::new(&broker, "wire", &known);
    let ids = [m::TransactionalId(StrBytes::from_static_str("")), transactional_id(), known];
    let request = m::DescribeTransactionsRequest::default().with_transactional_ids(ids.to_vec());
    let response = broker.connect().ask(&request, 0).expect("an answer");
    let codes = ids.each_ref().map(|id| {
        let found = response.transaction_states.iter().find(|state| state.transactional_id == *id);
        found.expect("every id is answered").error_code
    });
    assert_eq!(codes, [42, 105, 0]);
}

#[test]
fn list_transactions_filters_by_state_producer_id_and_duration() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let mut client = broker.connect();
    let (open, idle) = (transactional_id(), transactional_id());
    let made = [&open, &idle];
    let mut writes = Producer::new(&broker, "wire", &open);
    Producer::new(&broker, "wire", &idle);
    assert_eq!(writes.produce(&topic, batch(writes.writer, 0, &["a"]), 12).0, 0);
    let all = [(0, "Ongoing".to_owned()), (1, "Empty".to_owned())];
    let asking = m::ListTransactionsRequest::default;
    for version in 0..=2 {
        assert_eq!(states(&list(&mut client, &asking(), version), &made), all, "v{version}");
    }
    let by_state = |names: &[&str]| {
        asking().with_state_filters(names.iter().map(|name| StrBytes::from_string((*name).into())).collect())
    };
    assert_eq!(states(&list(&mut client, &by_state(&["Empty"]), 2), &made), all[1..]);
    assert_eq!(states(&list(&mut client, &by_state(&["Empty", "Ongoing", "PrepareCommit"]), 2), &made), all);
    let unknown = list(&mut client, &by_state(&["Asleep", "PrepareEpochFence", "ongoing", "Asleep"]), 2);
    assert_eq!(states(&unknown, &made), []);
    let mut told: Vec<&str> = unknown.unknown_state_filters.iter().map(|name| name.as_str()).collect();
    told.sort_unstable();
    assert_eq!(told, ["Asleep", "ongoing"]);
    let by_producer = asking().with_producer_id_filters(vec![m::ProducerId(writes.writer.id), m::ProducerId(-9)]);
    assert_eq!(states(&list(&mut client, &by_producer, 2), &made), all[..1]);
    // What never began counts as begun at −1.
    let of_an_hour = asking().with_duration_filter(3_600_000);
    assert_eq!(states(&list(&mut client, &of_an_hour, 1), &made), all[1..]);
    until("it is a millisecond old", || states(&list(&mut client, &asking().with_duration_filter(0), 2), &made) == all);
    assert_eq!(writes.end(false, 5).error_code, 0);
}

#[test]
fn a_list_transactions_pattern_must_match_the_whole_transactional_id() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let id = transactional_id();
    Producer::new(&broker, "wire", &id);
    let mut matched = |pattern: Option<&str>| {
        let pattern = pattern.map(|pattern| StrBytes::from_string(pattern.into()));
        let response =
            list(&mut client, &m::ListTransactionsRequest::default().with_transactional_id_pattern(pattern), 2);
        if response.error_code == 0 { Ok(states(&response, &[&id]).len()) } else { Err(response.error_code) }
    };
    let whole = id.to_string();
    assert_eq!([matched(None), matched(Some("")), matched(Some(&whole))], [Ok(1); 3]);
    assert_eq!(matched(Some(&whole[1..])), Ok(0), "not a part of it");
    assert_eq!(matched(Some(r"txn-\d+-\d+")), Ok(1));
    assert_eq!(matched(Some("t|txn-.*")), Ok(1), "the whole, whichever way");
    assert_eq!(matched(Some("(?i)TXN.*")), Ok(1));
    for wrong in ["(", "a)(b", "[z-a]", "*", "(?<=x)y"] {
        assert_eq!(matched(Some(wrong)), Err(128), "{wrong}");
    }
}

#[test]
fn a_list_transactions_pattern_has_re2j_syntax_and_semantics() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let prefix = transactional_id().to_string();
    let id = m::TransactionalId(StrBytes::from_string(format!("{prefix}<é&{{")));
    Producer::new(&broker, "wire", &id);
    for (suffix, expected) in [
        (r"\Q<é&{\E", Ok(1)),
        (r"\<\351[a&&b]{", Ok(1)),
        (r"[[:punct:]]\p{Latin}\W{2}", Ok(1)),
        (r"(?i)(?P<1st><É).*", Ok(1)),
        (r"<\w.*", Ok(0)),
        (r".{1001}", Err(128)),
        (r"(?x).*", Err(128)),
        (r"<\p{Letter}.*", Err(128)),
    ] {
        let pattern = Some(StrBytes::from_string(format!("{prefix}{suffix}")));
        let response =
            list(&mut client, &m::ListTransactionsRequest::default().with_transactional_id_pattern(pattern), 2);
        let listed =
            if response.error_code == 0 { Ok(states(&response, &[&id]).len()) } else { Err(response.error_code) };
        assert_eq!(listed, expected, "{suffix}");
    }
}

fn producers(client: &mut Client, topic: &m::TopicName, partition: i32) -> PartitionResponse {
    let of = m::describe_producers_request::TopicRequest::default()
        .with_name(topic.clone())
        .with_partition_indexes(vec![partition]);
    let response = client.ask(&m::DescribeProducersRequest::default().with_topics(vec![of]), 0).expect("an answer");
    response.topics.into_iter().next().expect("the topic").partitions.remove(0)
}

#[test]
fn describe_producers_reports_the_last_sequence_and_timestamp() {
    let broker = Broker::start();
    let topic = broker.topic(2);
    let mut client = broker.connect();
    let writer = client.new_writer().unwrap();
    let at = now_ms() - 1_000;
    let parts = vec![(0, batch_of(writer, 0, &["a", "b"], kafka_protocol::records::Compression::None, at))];
    assert_eq!(producing::produce(&mut client, &topic, parts, 11)[0].error_code, 0);
    let parts = vec![(0, batch(NO_PID, -1, &["without an id"]))];
    assert_eq!(producing::produce(&mut client, &topic, parts, 11)[0].error_code, 0);
    let told = producers(&mut client, &topic, 0);
    assert_eq!((told.error_code, told.active_producers.len()), (0, 1));
    let one = &told.active_producers[0];
    assert_eq!((one.producer_id.0, one.producer_epoch, one.last_sequence), (writer.id, 0, 1));
    assert_eq!((one.last_timestamp, one.coordinator_epoch, one.current_txn_start_offset), (at, -1, -1));
    assert_eq!(producers(&mut client, &topic, 1).active_producers.len(), 0);
}

#[test]
fn describe_producers_lists_a_transactional_producer_once_it_has_committed() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let mut client = broker.connect();
    let mut producer = Producer::new(&broker, "wire", &transactional_id());
    assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &["a", "b"]), 12).0, 0);
    let open = producers(&mut client, &topic, 0).active_producers;
    if broker.is_kafka() {
        assert_eq!((open[0].last_sequence, open[0].current_txn_start_offset), (1, 0));
    } else {
        assert_eq!(open.len(), 0, "it has no place in the log yet");
    }
    let end = producer.end(true, 5);
    until("nothing is open", || {
        let told = producers(&mut client, &topic, 0).active_producers;
        told.len() == 1 && told[0].current_txn_start_offset == -1
    });
    let told = producers(&mut client, &topic, 0).active_producers.remove(0);
    assert_eq!((told.producer_id.0, end.error_code), (producer.writer.id, 0));
    if !broker.is_kafka() {
        // Kafka's marker moves the producer to the epoch of its next transaction, which has written nothing.
        assert_eq!((told.producer_epoch, told.last_sequence), (i32::from(producer.writer.epoch), 1));
    }
}

#[test]
fn describe_producers_refuses_unknown_partitions_and_invalid_topics() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let mut client = broker.connect();
    assert_eq!(producers(&mut client, &topic, 7).error_code, 3);
    assert_eq!(producers(&mut client, &topic, -1).error_code, 3);
    assert_eq!(producers(&mut client, &m::TopicName(fresh("nobody-made-this")), 0).error_code, 3);
    assert_eq!(producers(&mut client, &m::TopicName(StrBytes::from_static_str("not allowed")), 0).error_code, 17);
    assert_eq!(producers(&mut client, &topic, 0).error_code, 0);
}

#[test]
fn only_the_leader_has_transactions_and_in_sync_nodes_describe_producers() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    cluster.while_led(|leader| told_beside(&cluster, leader));
}

fn told_beside(cluster: &Cluster, leader: usize) {
    let topic = cluster.topic_by(leader);
    let mut client = cluster.connect(leader).expect("it serves");
    let id = transactional_id();
    let init = m::InitProducerIdRequest::default().with_transaction_timeout_ms(60_000);
    let known = client.ask(&init.clone().with_transactional_id(Some(id.clone())), 4).expect("an answer");
    assert_eq!(known.error_code, 0);
    let pair = client.ask(&init.with_transactional_id(None), 4).expect("an answer");
    let writer = Writer { id: pair.producer_id.0, epoch: pair.producer_epoch, transactional: false };
    let parts = vec![(0, batch(writer, 0, &["a"]))];
    assert_eq!(producing::produce(&mut client, &topic, parts, 11)[0].error_code, 0);
    cluster.await_applied();
    for node in 1..=3 {
        let mut client = cluster.connect(node).expect("it serves");
        let listed = states(&list(&mut client, &m::ListTransactionsRequest::default(), 2), &[&id]).len();
        let code = describe(&mut client, &id).error_code;
        assert_eq!((listed, code), if node == leader { (1, 0) } else { (0, 16) }, "node {node}");
        until("every node has the record", || {
            let told = producers(&mut client, &topic, 0);
            told.active_producers.iter().any(|one| (one.producer_id.0, one.last_sequence) == (writer.id, 0))
        });
    }
}
