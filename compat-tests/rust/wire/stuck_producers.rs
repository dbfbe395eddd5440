//! Applications that cannot repeat a transaction: logged ids, the report of stuck producers, and the rehearsal.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use serde_json::{Value, json};

use super::client::batch;
use super::harness::http::{self, json_page};
use super::harness::{Broker, Cluster, katomic, until};
use super::open_transactions::{commit, make_busy, send, values};
use super::transactions::Producer;

const JAVA: &str = "apache-kafka-java";
const PREFIXES: &str = "katomic.txn.logged.id.prefixes";
const GAUGE: &str = "katomic_txn_stuck_producers";

fn id(name: &'static str) -> m::TransactionalId {
    m::TransactionalId(name.into())
}

fn configure(broker: &Broker, body: &Value) -> http::Reply {
    http::send(broker.admin().unwrap(), "PUT /v1/cluster_config", &[], &body.to_string()).unwrap()
}

/// Returns the ids that `txn list` names as stuck.
fn stuck(bootstrap: &str) -> Vec<String> {
    let rows: Vec<Value> = serde_json::from_str(&katomic("txn list --json").bootstrap(bootstrap).until_ok()).unwrap();
    let stuck = rows.iter().filter(|row| row["stuck"].is_object());
    stuck.map(|row| row["transactional_id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_crash_aborts_no_transaction_of_an_id_that_camel_generated() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let topic = broker.topic(1);
    let mut camel = Producer::new(&broker, JAVA, &id("endpoint12-copy-orders"));
    for number in 0..30 {
        send(&mut camel, &topic, "order");
        if number == 29 {
            broker.restart();
            camel.client = broker.connect().introduced(JAVA);
        }
        commit(&mut camel);
    }
    assert_eq!(values(&mut broker.connect(), &topic).len(), 30);
    assert!(broker.cli(&["txn", "describe", camel.id.as_str()]).run().ok().contains("id_prefix"));
}

#[test]
fn the_clusters_logged_prefixes_protect_a_running_producer_until_they_are_removed() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let (warm, topic) = (broker.topic(1), broker.topic(1));
    let mut producer = Producer::new(&broker, JAVA, &id("etl-1"));
    for off in [json!({ "remove": [PREFIXES] }), json!({ "upsert": { PREFIXES: "" } })] {
        make_busy(&broker, &mut producer, &warm);
        assert_eq!(configure(&broker, &json!({ "upsert": { PREFIXES: "other, etl-" } })).status, 200);
        send(&mut producer, &topic, "kept");
        broker.restart();
        producer.client = broker.connect().introduced(JAVA);
        commit(&mut producer);
        assert!(broker.cli(&["txn", "describe", "etl-1"]).run().ok().contains("id_prefix"));
        assert_eq!(configure(&broker, &off).status, 200);
    }
    make_busy(&broker, &mut producer, &warm);
    assert_eq!(values(&mut broker.connect(), &topic), ["kept", "kept"]);
}

#[test]
fn the_clusters_logged_prefixes_are_refused_while_a_node_might_ignore_them() {
    let Some(broker) = Broker::own(&["katomic.feature.level.max=3"]) else { return };
    let reply = configure(&broker, &json!({ "upsert": { PREFIXES: "etl-" } }));
    assert!(reply.status == 400 && reply.text.contains("feature level 4"), "{}", reply.text);
}

#[test]
fn a_producer_that_ignores_the_abortable_error_is_named_until_it_recovers_or_leaves() {
    let Some(mut broker) = Broker::own(&["katomic.txn.staging=memory"]) else { return };
    let topic = broker.topic(1);
    let kinds = [("careful", 3), ("aborts", 5), ("initialises", 3), ("leaves", 5), ("tv1", 4)];
    let mut producers = kinds.map(|(name, version)| {
        let mut producer = Producer::new(&broker, JAVA, &id(name));
        if version < 5 {
            // The later abort is then the second in a row.
            assert_eq!((producer.add(&[&topic], 3), producer.end(false, version).error_code), (vec![0], 0));
            assert_eq!(producer.add(&[&topic], 3), [0]);
        }
        assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &["lost"]), version + 7).0, 0);
        producer
    });
    broker.restart();
    for (producer, (name, version)) in producers.iter_mut().zip(kinds) {
        producer.client = broker.connect().introduced(JAVA);
        let abortable = if version == 3 { E::InvalidProducerIdMapping } else { E::TransactionAbortable };
        assert_eq!(producer.end(true, version).error_code, abortable.code(), "{name}");
    }
    let [mut careful, mut aborts, initialises, leaves, mut tv1] = producers;
    assert_eq!(careful.end(false, 3).error_code, 0);
    let names = ["aborts", "initialises", "leaves", "tv1"];
    let warnings = |name: &str| {
        let words = ["a producer is stuck", &format!("{name:?}"), PREFIXES];
        broker.log().lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
    };
    until("each is logged with the remedy", || names.map(warnings) == [1; 4]);
    assert_eq!((warnings("careful"), broker.metric(GAUGE)), (0, Some(4.0)));
    assert_eq!(stuck(broker.addr()), names);
    assert_eq!(broker.cli(&["txn", "list"]).run().ok().matches(PREFIXES).count(), 4);
    let rpk = katomic("rpk cluster txn list --brokers").arg(broker.addr()).run();
    assert_eq!((rpk.out.matches(PREFIXES).count(), rpk.err.matches(PREFIXES).count()), (0, 4), "{}", rpk.err);
    let page = &broker.json("/v1/overview/search?q=tv1")["stuck_producers"];
    assert_eq!((&page["count"], &page["rows"][0]["transactional_id"]), (&json!(1), &json!("tv1")));
    assert!(page["rows"][0]["remedy"].as_str().unwrap().contains(PREFIXES));

    assert_eq!((aborts.end(false, 5).error_code, tv1.end(false, 4).error_code), (0, 0));
    Producer::new(&broker, JAVA, &initialises.id);
    assert_eq!(stuck(broker.addr()), ["leaves"]);
    drop(leaves);
    until("none is left", || broker.metric(GAUGE) == Some(0.0));
    assert!(broker.json("/v1/overview/search")["stuck_producers"].is_null());
}

#[test]
fn a_rehearsal_and_the_report_of_a_stuck_producer_work_through_a_follower() {
    for is_proxy in [false, true] {
        let Some(cluster) = Cluster::start(&[&format!("katomic.proxy={is_proxy}")]) else { return };
        let topic = cluster.topic_by(cluster.await_leader());
        let leader = cluster.await_leader();
        let follower = leader % 3 + 1;
        let bootstrap = &cluster.node(follower).kafka;
        let rehearse = || katomic("txn abort tried --next-commit").bootstrap(bootstrap).run();
        let unknown = rehearse().failed().err;
        assert!(unknown.contains("tried") && !unknown.contains("0.4.0"), "{unknown}");
        let client = cluster.connect(if is_proxy { follower } else { leader }).unwrap();
        let mut producer = Producer::over(client, &id("tried"));
        cluster.await_applied();
        rehearse().ok();
        send(&mut producer, &topic, "lost");
        assert_eq!(producer.end(true, 5).error_code, E::TransactionAbortable.code());
        let is_shown =
            || json_page(&cluster.node(leader).admin, "/v1/overview").unwrap()["stuck_producers"].is_object();
        until("the leader names it", is_shown);
        assert_eq!(stuck(bootstrap), ["tried"]);
        if is_proxy {
            drop(producer);
        } else {
            cluster.transfer(leader, follower);
            assert!(is_shown(), "the report outlasts the term");
            let client = cluster.connect(cluster.await_leader()).unwrap();
            let _still_open = std::mem::replace(&mut producer.client, client);
            producer.writer.epoch = producer.end(false, 5).producer_epoch;
            send(&mut producer, &topic, "again");
            commit(&mut producer);
            assert_eq!(values(&mut producer.client, &topic), ["again"]);
            until("an abort under the next leader clears it", || !is_shown());
        }
        until("it is cleared", || !is_shown());
    }
}
