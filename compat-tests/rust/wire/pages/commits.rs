//! The inputs and outputs of commits, in the status page's list of log entries.

use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use serde_json::{Value, json};

use super::columns;
use super::entries::{NO_CHECKPOINT, entries, stage_offset};
use crate::atomic::{LISTENER, post};
use crate::client::{NO_PID, batch};
use crate::harness::http::Reply;
use crate::harness::{Broker, found, katomic, until};
use crate::members;
use crate::queues::worker::{REJECT, Worker};
use crate::queues::{ATOMIC, LETTERS_TO, TAKES_LETTERS, acks, epoch_of, post_job};
use crate::requests::name;
use crate::send_order::SEND;
use crate::transactions::{Producer, transactional_id};

const ON: &str = "katomic.page.records=true";

/// Starts a node with five records in `in`, and the topic `out` with these settings.
fn start(settings: &[&str], out: &[(&str, &str)]) -> Option<Broker> {
    let broker = Broker::own(&[&[ON, LISTENER], settings].concat())?;
    let mut client = broker.connect();
    client.create_with("in", &[]);
    client.create_with("out", out);
    client.enqueue("in", &["order"; 5]);
    Some(broker)
}

fn commits_of(broker: &Broker, topic: &str, offset: i64) -> Value {
    entries(broker, &format!("topic={topic}&partition=0&offset={offset}"))
}

/// Returns the kind, the inputs and the outputs of each commit of a record.
fn flows(broker: &Broker, topic: &str, offset: i64) -> Value {
    let fields = ["topic", "first_offset", "last_offset", "previous_offset", "offset"];
    let flow =
        |row: &Value| json!([row["kind"], columns(&row["inputs"], &fields), columns(&row["outputs"], &fields[..3])]);
    commits_of(broker, topic, offset)["rows"].as_array().unwrap().iter().map(flow).collect()
}

fn status(broker: &Broker, query: &str) -> u16 {
    broker.page(&format!("/v1/overview/entries?{query}")).unwrap().0
}

fn write(broker: &Broker, headers: &[&str], body: &Value) -> Reply {
    post(&broker.machine().unwrap().http, headers, &body.to_string()).unwrap()
}

fn send(producer: &mut Producer, sequence: i32, value: &str) {
    assert_eq!(producer.add(&[&name("out")], 3), [0]);
    assert_eq!(producer.produce(&name("out"), batch(producer.writer, sequence, &[value]), 11).0, 0);
}

#[test]
fn a_transaction_links_its_inputs_and_outputs_in_memory_logged_and_spilled() {
    for (staging, bytes) in [("memory", 1), ("replicated", 1), ("replicated", 2_200_000)] {
        let staging = format!("katomic.txn.staging={staging}");
        let Some(broker) = start(&[&staging], &[("max.message.bytes", "3000000")]) else { return };
        let (mut producer, group) = (Producer::new(&broker, "librdkafka", &transactional_id()), members::group());
        for (round, (offset, commits)) in (0..).zip([(2, true), (3, true), (5, false)]) {
            (2 * round..2 * round + 2).for_each(|sequence| send(&mut producer, sequence, &"x".repeat(bytes)));
            stage_offset(&mut producer, &group, &name("in"), offset);
            assert_eq!(producer.end(commits, 3).error_code, 0);
        }
        assert_eq!(flows(&broker, "in", 0), json!([["transaction", [["in", 0, 1, null, 2]], [["out", 0, 1]]]]));
        assert_eq!(flows(&broker, "out", 3), json!([["transaction", [["in", 2, 2, 2, 3]], [["out", 2, 3]]]]));
        assert_eq!([flows(&broker, "in", 3), flows(&broker, "out", 4)], [json!([]), json!([])]);
        let roles = |topic| columns(&commits_of(&broker, topic, 2), &["wrote", "consumed", "transactional_id"]);
        let id = producer.id.as_str();
        assert_eq!(["in", "out"].map(roles), [json!([[false, true, id]]), json!([[true, false, id]])]);
    }
}

#[test]
fn a_commit_in_send_order_has_only_its_own_batches_and_no_overtaken_offset() {
    let Some(broker) = start(&[], &[SEND]) else { return };
    let [mut one, mut other] = [(); 2].map(|()| Producer::new(&broker, "librdkafka", &transactional_id()));
    for sequence in 0..2 {
        send(&mut one, sequence, "kept");
        send(&mut other, sequence, "aborted");
    }
    send(&mut one, 1, "kept");
    assert_eq!(flows(&broker, "out", 0), json!([]), "it is still open");
    let group = members::group();
    stage_offset(&mut one, &group, &name("in"), 2);
    let later = broker.connect().ask(&members::commit_of(&group, &name("in"), 4), 8).unwrap();
    assert_eq!([later.topics[0].partitions[0].error_code, other.end(false, 3).error_code], [0, 0]);
    send(&mut other, 2, "kept");
    assert_eq!([one.end(true, 3).error_code, other.end(true, 3).error_code], [0, 0]);
    assert_eq!(flows(&broker, "out", 2), json!([["transaction", [], [["out", 0, 0], ["out", 2, 2]]]]));
    assert_eq!(flows(&broker, "out", 5), json!([["transaction", [], [["out", 5, 5]]]]));
    [1, 3, 4, 6, 7].into_iter().for_each(|offset| assert_eq!(flows(&broker, "out", offset), json!([])));
    assert_eq!(entries(&broker, "q=out")["rows"][0]["is_partial"], false, "the search finds outputs");
}

#[test]
fn a_fused_commit_has_the_workers_offsets_and_records() {
    let Some(broker) = start(&["outbox.fused.enabled=true", "outbox.fused.flush.ms=60000"], &[]) else { return };
    let (mut client, group, source) = (broker.connect().named("outbox.w"), members::group(), name("in"));
    let join = members::join(&group, "consumer", &Default::default(), &Default::default());
    let joined = client.ask(&join.with_session_timeout_ms(300_000), 3).unwrap();
    let (generation, member) = (joined.generation_id, joined.member_id);
    let sync = members::sync_of(&group, generation, &member, &members::assignment_of(&source, &[0]));
    assert_eq!(client.ask(&sync, 3).unwrap().error_code, 0);
    let topic = OffsetFetchRequestTopic::default().with_name(source.clone()).with_partition_indexes(vec![0]);
    client.ask(&m::OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(Some(vec![topic])), 7);
    let mut producer = broker.connect().named("outbox.w").introduced("apache-kafka-java");
    assert_eq!(producer.produce(&name("out"), batch(NO_PID, -1, &["a", "b"])).base_offset, -1);
    let commit = members::commit_of(&group, &source, 3).with_generation_id_or_member_epoch(generation);
    assert_eq!(client.ask(&commit.with_member_id(member), 8).unwrap().topics[0].partitions[0].error_code, 0);
    assert_eq!(flows(&broker, "in", 2), json!([["outbox_commit", [["in", 0, 2, null, 3]], [["out", 0, 1]]]]));
}

#[test]
fn atomic_writes_leave_out_replays_refusals_duplicates_and_recreated_topics() {
    let Some(broker) = start(&[], &[("katomic.dedupe.header", "id")]) else { return };
    let body = |ids: &[&str], expected: i64| {
        let record = |id| json!({"topic": "out", "value": "v", "headers": [{"name": "id", "value": id}]});
        let offset = json!({"group": "g", "topic": "in", "partition": 0, "offset": expected + 2, "expected": expected});
        json!({"records": Vec::from_iter(ids.iter().map(record)), "offsets": [offset]})
    };
    let first = || write(&broker, &["Idempotency-Key: first"], &body(&["a"], -1));
    assert_eq!([first().is_replayed(), first().is_replayed()], [false, true]);
    assert_eq!(write(&broker, &[], &body(&["refused"], 0)).status, 409);
    write(&broker, &[], &body(&["a"], 1)).ok();
    let last = write(&broker, &[], &body(&["b", "a", "c"], 3)).ok()["records"][2]["offset"].clone();
    assert_eq!(flows(&broker, "in", 0), json!([["atomic_write", [["in", 0, 0, null, 1]], [["out", 0, 0]]]]));
    assert_eq!(flows(&broker, "in", 1), json!([["atomic_write", [["in", 1, 2, 1, 3]], []]]));
    assert_eq!(flows(&broker, "in", 4)[0][2], json!([["out", 1, last]]));
    assert!(katomic("topic delete out").args(["--bootstrap", broker.addr()]).run().is_ok);
    broker.connect().create_with("out", &[]);
    assert_eq!(flows(&broker, "out", 0), json!([]));
    assert_eq!(flows(&broker, "in", 0)[0][2], json!([[null, 0, 0]]));
}

#[test]
fn jobs_link_to_their_outputs_and_dead_letters() {
    let Some(broker) = start(&[], &[]) else { return };
    let (mut client, http) = (broker.connect(), &broker.machine().unwrap().http);
    client.create_with("dlq.in", &[TAKES_LETTERS]);
    let group = client.new_share_group(&[ATOMIC, (LETTERS_TO, "dlq.in")]);
    let mut worker = Worker::join(client, &group, "in");
    worker.take(5);
    worker.ack(2..=2, REJECT);
    post_job(http, &acks(&group, &epoch_of(http, &group), "in", &[3, 0, 1]), "out").ok();
    let jobs = json!([["in", 0, 1, null, null], ["in", 3, 3, null, null]]);
    assert_eq!(flows(&broker, "out", 0), json!([["atomic_write", jobs, [["out", 0, 0]]]]));
    let letters = found("the letter is written", || flows(&broker, "in", 2).get(0).cloned());
    assert_eq!(letters, json!(["dead_letters", [["in", 2, 2, null, null]], [["dlq.in", 0, 0]]]));
    assert_eq!(commits_of(&broker, "dlq.in", 0)["rows"][0]["inputs"]["rows"][0]["group"], group);
}

#[test]
fn commits_outlive_the_log_and_are_paged_by_row_and_by_item() {
    let Some(broker) = start(&["katomic.checkpoint.interval.ms=1000"], &[]) else { return };
    let commit = |groups| {
        let offset = |number| json!({"group": format!("g{number:03}"), "topic": "in", "partition": 0, "offset": 1});
        write(&broker, &[], &json!({"offsets": Vec::from_iter((0..groups).map(offset))})).ok()["log_index"].clone()
    };
    let mut indexes = Vec::from_iter([130].into_iter().chain([1; 55]).map(commit));
    let wide = format!("index={}", indexes[0]);
    until("the log is purged", || entries(&broker, &wide)["rows"][0]["bytes"].is_null());
    assert_eq!(entries(&broker, "q=g129")["rows"], json!([]), "purged commits are listed only on request");
    indexes.push(commit(1));
    let last_items =
        [("q=g129&purged=true", 19, "g019"), (&wide, 99, "g099"), (&format!("{wide}&skip=100"), 29, "g129")];
    for (query, last, group) in last_items {
        let inputs = &entries(&broker, query)["rows"][0]["inputs"];
        assert_eq!(
            json!([inputs["count"], inputs["rows"][last]["group"], inputs["rows"][last + 1]]),
            json!([130, group, null])
        );
    }
    let ring = &entries(&broker, "")["ring"];
    assert!(ring["first_index"].as_u64() <= indexes[0].as_u64() && ring["last_index"].as_u64() >= indexes[56].as_u64());
    let mut older = Some(u64::MAX);
    while let Some(before) = older {
        let page = entries(&broker, &format!("q=atomic&purged=true&before={before}"));
        assert!(page["rows"][50].is_null());
        page["rows"].as_array().unwrap().iter().for_each(|row| assert_eq!(row["index"], indexes.pop().unwrap()));
        older = page["older"].as_u64();
    }
    assert!(indexes.is_empty(), "not listed: {indexes:?}");
}

#[test]
fn bad_queries_for_commits_are_refused() {
    let Some(broker) = start(&[], &[]) else { return };
    let record = "topic=in&partition=0&offset";
    for query in
        ["index=x", "skip=1", "index=1&q=a", "topic=in", &format!("{record}=-1"), &format!("{record}=0&index=1")]
    {
        assert_eq!(status(&broker, query), 400, "{query}");
    }
    for query in [&format!("index={}", u64::MAX), "topic=no&partition=0&offset=0", "topic=in&partition=1&offset=0"] {
        assert_eq!(status(&broker, query), 404, "{query}");
    }
}

#[test]
fn a_node_that_shows_no_records_adds_nothing_to_its_entries() {
    let Some(broker) = Broker::own(&[NO_CHECKPOINT, LISTENER, "katomic.page.records=false"]) else { return };
    write(&broker, &[], &json!({"records": [{"topic": broker.topic(1).as_str(), "value": "v"}]})).ok();
    let seen = entries(&broker, "q=atomic");
    assert_eq!(seen["rows"][0]["kind"], "atomic_write");
    assert_eq!([seen.get("ring"), seen["rows"][0].get("inputs"), seen["rows"][0].get("outputs")], [None; 3]);
    assert_eq!(["index=1", "topic=in&partition=0&offset=0"].map(|query| status(&broker, query)), [403; 2]);
}
