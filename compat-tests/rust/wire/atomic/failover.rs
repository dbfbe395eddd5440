//! Receipts and conditions on three nodes, and across the loss of a leader or of the whole cluster.

use serde_json::json;

use super::*;

/// Repeats a request with a key, as a client must, until it is decided.
fn decided(addresses: &[String], key: &str, body: &Value) -> Reply {
    let (header, mut nodes) = (format!("Idempotency-Key: {key}"), addresses.iter().cycle());
    found("the request is decided", || {
        post(nodes.next().unwrap(), &[&header], &body.to_string()).filter(|reply| ![503, 504].contains(&reply.status))
    })
}

#[test]
fn an_atomic_write_sent_nine_times_to_three_nodes_is_stored_once_also_after_failover() {
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let topic = cluster.topic_by(1).to_string();
    let body = json!({ "records": [{ "topic": topic, "value": "once" }] });
    let http = cluster.http_addresses();
    let replies: Vec<Value> = std::thread::scope(|scope| {
        let (http, body) = (&http, &body);
        let copies: Vec<_> = (0..9).map(|at| scope.spawn(move || decided(&http[at % 3..][..1], "k", body))).collect();
        copies.into_iter().map(|copy| copy.join().unwrap().ok()).collect()
    });
    assert!(replies.iter().all(|reply| *reply == replies[0]), "{replies:?}");
    cluster.kill(cluster.await_leader());
    let again = decided(&http, "k", &body);
    assert!(again.is_replayed() && again.ok() == replies[0]);
    assert_eq!(decided(&http, "another", &body).ok()["records"][0]["offset"], 1);
}

#[test]
fn racing_conditional_atomic_writes_store_each_output_once_across_a_leader_kill() {
    const INPUTS: i64 = 150;
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let (topic, http) = (cluster.topic_by(1).to_string(), cluster.http_addresses());
    let work = |worker: usize| {
        let (mut nodes, mut committed) = (http.clone(), -1);
        nodes.rotate_left(worker);
        while committed < INPUTS {
            let input = committed.max(0);
            let offset =
                json!({ "group": "g", "topic": topic, "partition": 0, "offset": input + 1, "expected": committed });
            let body = json!({ "records": [{ "topic": topic, "value_json": input }], "offsets": [offset] });
            let reply = decided(&nodes, &format!("{worker}-{input}"), &body);
            committed = match reply.error() {
                (200, _) => input + 1,
                (409, "CONDITION_FAILED") => reply.body["offsets"][0]["actual"].as_i64().unwrap(),
                _ => panic!("{reply:?}"),
            };
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|worker| drop(scope.spawn(move || work(worker))));
        until("the workers have begun", || {
            let reply = send(&http[0], "GET /v1/groups/g/offsets", &[], "");
            reply.is_some_and(|reply| reply.body["offsets"][0]["offset"].as_i64() > Some(10))
        });
        cluster.kill(cluster.await_leader());
    });
    let expected: String = (0..INPUTS).map(|input| format!("{input}\n")).collect();
    let leader = cluster.node(cluster.await_leader());
    assert_eq!(katomic("topic consume").arg(&topic).bootstrap(&leader.kafka).until_ok(), expected);
}

#[test]
fn an_atomic_write_retry_gets_its_first_response_after_topic_changes_a_checkpoint_and_a_restore() {
    let store = tempfile::tempdir().unwrap();
    let backup = format!("katomic.store.url={}", store.path().display());
    let Some(mut node) = Endpoint::start(&[&backup, "katomic.backup.retention.ms=86400000"]) else { return };
    node.broker.await_backup(store.path().to_str().unwrap());
    let topic = node.topic(3, &[]);
    let records = [Some("a"), Some("b"), Some("c"), Some("d"), None].map(|key| json!({ "topic": topic, "key": key }));
    let body = json!({ "records": records });
    let written = node.post_keyed("k", &body).ok();
    for words in [format!("topic add-partitions {topic} --total 7"), format!("topic delete {topic}")] {
        katomic(&words).bootstrap(node.broker.addr()).until_ok();
        assert_eq!(node.post_keyed("k", &body).ok(), written, "{words}");
    }
    node.broker.terminate();
    node.broker.restart();
    assert_eq!(node.post_keyed("k", &body).ok(), written);
    until("the receipt is counted", || {
        page_of(node.broker.admin().unwrap(), "/metrics").unwrap().1.contains("\nkatomic_atomic_receipts 1\n")
    });

    let data = node.broker.data_dir().unwrap();
    let (from, to) = (store.path().display(), data.display());
    node.broker.await_backup(store.path().to_str().unwrap());
    katomic(&format!("backup verify --from {from}")).until_ok();
    node.broker.terminate();
    std::fs::remove_dir_all(&data).unwrap();
    katomic(&format!("restore --from {from} --data-dir {to}")).until_ok();
    node.broker.restart();
    assert_eq!(node.post_keyed("k", &body).ok(), written);
}
