//! The status page's list of the latest log entries.

use kafka_protocol::messages as m;
use serde_json::{Value, json};

use super::columns;
use crate::changing::{SET, change};
use crate::client::{NO_PID, batch};
use crate::harness::{Broker, katomic, until};
use crate::members;
use crate::requests::TOPIC;
use crate::transactions::{Producer, transactional_id};

/// A checkpoint would purge the log.
pub(super) const NO_CHECKPOINT: &str = "katomic.checkpoint.interval.ms=3600000";
const WRITTEN: [&str; 4] = ["topic", "records", "first_offset", "last_offset"];

pub(super) fn entries(broker: &Broker, query: &str) -> Value {
    broker.json(&format!("/v1/overview/entries?{query}"))
}

pub(super) fn stage_offset(producer: &mut Producer, group: &m::GroupId, topic: &m::TopicName, offset: i64) {
    producer.add_group(group);
    let mut request = producer.offset_of(group, topic, offset);
    request.topics[0].partitions[0].committed_metadata = Some("secret note".into());
    assert_eq!(producer.commit_offsets(&request, 3), 0);
}

#[test]
fn the_status_page_shows_a_transaction_as_one_entry_in_every_staging_mode() {
    for staging in ["memory", "replicated", "auto"] {
        let Some(broker) = Broker::own(&[NO_CHECKPOINT, &format!("katomic.txn.staging={staging}")]) else { return };
        let mut topics = [broker.topic(1), broker.topic(1)];
        topics.sort();
        let ([first, second], group) = (&topics, members::group());
        let mut producer = Producer::new(&broker, "librdkafka", &transactional_id());
        let by_id = format!("q={}", producer.id.as_str());
        for (round, commits) in (0..).zip([true, true, false]) {
            assert_eq!(producer.add(&[first, second], 3), [0, 0]);
            for (topic, sequence) in [(first, 4 * round), (second, 2 * round), (first, 4 * round + 2)] {
                assert_eq!(producer.produce(topic, batch(producer.writer, sequence, &["secret"; 2]), 11).0, 0);
            }
            // This record is written before the transaction's, though it is sent after them.
            broker.connect().produce(second, batch(NO_PID, -1, &["secret"]));
            stage_offset(&mut producer, &group, first, 7 + i64::from(round));
            assert_eq!(producer.end(commits, 3).error_code, 0);
        }
        let seen = entries(&broker, &by_id);
        let kinds = json!([["transaction_abort"], ["transaction"], ["transaction"], ["init_producer_id"]]);
        assert_eq!(columns(&seen, &["kind"]), kinds, "{staging}");
        let (commit, first, second) = (&seen["rows"][1], first.as_str(), second.as_str());
        assert_eq!(columns(&commit["partitions"], &WRITTEN), json!([[first, 4, 4, 7], [second, 2, 4, 5]]), "{staging}");
        let offsets = columns(&commit["group_offsets"], &["group", "topic", "partition", "offset"]);
        assert_eq!(offsets, json!([[group.as_str(), first, 0, 8]]), "{staging}");
        assert_eq!(commit["steps_missing"], 0);
        assert!(staging == "auto" || (commit["steps"] == 0) == (staging == "memory"), "{staging}: {commit}");
        let of_second = entries(&broker, &format!("q={second}"));
        assert_eq!(of_second["rows"][1], *commit, "the search finds a topic that only the steps name");
        assert!(!entries(&broker, "").to_string().contains("secret"));
    }
}

#[test]
fn status_page_paging_lists_each_log_entry_once_and_reads_bounded_bytes() {
    let Some(broker) = Broker::own(&[NO_CHECKPOINT, "katomic.txn.staging=replicated"]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let mut producer = Producer::new(&broker, "librdkafka", &transactional_id());
    assert_eq!(producer.add(&[&topic], 3), [0]);
    let large = "x".repeat(1_000_000);
    for sequence in 0..20 {
        assert_eq!(producer.produce(&topic, batch(producer.writer, sequence, &[&large]), 11).0, 0);
    }
    let other = broker.topic(1);
    for _ in 0..120 {
        client.produce(&other, batch(NO_PID, -1, &["a"]));
    }
    assert_eq!(producer.end(true, 3).error_code, 0);
    let mut page = entries(&broker, "");
    let commit = page["rows"][0].clone();
    assert!(commit["steps_missing"].as_u64() > Some(0), "{commit}");
    assert_eq!(columns(&commit["partitions"], &["first_offset", "last_offset"]), json!([[null, 19]]));
    let mut offsets = Vec::new();
    loop {
        let rows = page["rows"].as_array().expect("rows");
        assert!(rows.len() <= 50);
        let produced = rows.iter().filter(|row| row["kind"] == "produce");
        offsets.extend(produced.map(|row| row["partitions"]["rows"][0]["first_offset"].as_i64().expect("an offset")));
        let Some(older) = page["older"].as_u64() else { break };
        page = entries(&broker, &format!("before={older}"));
    }
    assert_eq!(offsets, (0..120).rev().collect::<Vec<_>>());
}

#[test]
fn the_status_page_shows_null_for_entry_offsets_that_are_no_longer_in_memory() {
    let Some(broker) = Broker::own(&[NO_CHECKPOINT, "katomic.segment.tail.bytes=1048576"]) else { return };
    let (topic, mut client, value) = (broker.topic(1), broker.connect(), "x".repeat(100_000));
    let (other, mut producer) = (broker.topic(1), Producer::new(&broker, "librdkafka", &transactional_id()));
    for round in 0..2 {
        assert_eq!(producer.add(&[&other], 3), [0]);
        for sequence in 8 * round..8 * round + 8 {
            assert_eq!(producer.produce(&other, batch(producer.writer, sequence, &["a"]), 11).0, 0);
        }
        assert_eq!(producer.end(true, 3).error_code, 0);
    }
    for _ in 0..30 {
        client.produce(&topic, batch(NO_PID, -1, &[&value]));
    }
    until("the oldest batch has left the tail", || {
        let seen = entries(&broker, &format!("q={}", topic.as_str()));
        let written = |row: usize| columns(&seen["rows"][row]["partitions"], &WRITTEN[1..]);
        for row in 0..30 {
            let (known, unknown) = (json!([[1, 29 - row, 29 - row]]), json!([[1, null, null]]));
            assert!([known, unknown].contains(&written(row)), "{row}: {}", written(row));
        }
        written(29) == json!([[1, null, null]])
    });
    // Batches leave the tails in the order in which they were written, and large partitions are written first.
    until("the transactions have left the tail", || {
        client.produce(&topic, batch(NO_PID, -1, &[&value]));
        let seen = entries(&broker, "q=transaction");
        let [last, first] = [0, 1].map(|row| columns(&seen["rows"][row]["partitions"], &WRITTEN[1..]));
        assert_eq!(last, json!([[8, 8, 15]]), "the producer's state has the last one");
        assert!([json!([[8, 0, 7]]), json!([[8, null, null]])].contains(&first), "{first}");
        first == json!([[8, null, null]])
    });
}

#[test]
fn status_page_log_entries_hide_users_and_config_values_and_tolerate_deleted_topics() {
    let Some(broker) = Broker::own(&[NO_CHECKPOINT]) else { return };
    let (topic, mut client) = (broker.topic_with(1, &[("redpanda.token", "hunter2")]), broker.connect());
    assert_eq!(change(&mut client, TOPIC, &topic, &[("redpanda.token", SET, Some("hunter3"))], 1), 0);
    let user = m::alter_user_scram_credentials_request::ScramCredentialUpsertion::default().with_name("hunter".into());
    let user = user.with_mechanism(1).with_iterations(4096).with_salt(vec![1; 16].into());
    let users = vec![user.with_salted_password(vec![2; 32].into())];
    let response = client.ask(&m::AlterUserScramCredentialsRequest::default().with_upsertions(users), 0);
    assert_eq!(response.expect("an answer").results[0].error_code, 0);
    client.produce(&topic, batch(NO_PID, -1, &["hunter4"]));
    assert!(katomic("topic delete").args([&topic, "--bootstrap", broker.addr()]).run().is_ok);
    let seen = entries(&broker, "");
    let kinds: Vec<_> = (0..5).map(|row| seen["rows"][row]["kind"].clone()).collect();
    assert_eq!(kinds, ["delete_topics", "produce", "users", "alter_configs", "create_topics"]);
    assert_eq!(columns(&seen["rows"][1]["partitions"], &["topic", "records"]), json!([[null, 1]]));
    assert_eq!(seen["rows"][3]["names"]["rows"], json!(["redpanda.token"]));
    assert!(!seen.to_string().contains("hunter"), "{seen}");
}
