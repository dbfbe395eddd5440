//! Logins, ACLs and quotas of the HTTP proxy.

use std::time::{Duration, Instant};

use serde_json::json;

use super::atomic::login;
use super::*;
use crate::atomic::LISTENER;
use crate::http_proxy::{JSON, Proxy, receive, values};

fn as_user(address: &str, user: &str) -> Proxy {
    let proxy = Proxy { login: Some(login(user, PASSWORD)), ..Proxy::at(address) };
    until("the node knows the user", || proxy.get("/brokers").status == 200);
    proxy
}

#[test]
fn every_node_applies_the_acls_of_the_user_and_hides_the_instances_of_others() {
    let mut cluster = Secured::new(3, &[LISTENER, "num.partitions=1"]);
    cluster.restart();
    cluster.run(
        "topic create in; topic create out; topic create closed; \
         acl create --allow-principal ann --operation write --topic out; \
         acl create --allow-principal ann --operation read --topic in --group g; user create ann",
    );
    let denied = (403, "TOPIC_AUTHORIZATION_FAILED");
    for (node, Machine { http: address, .. }) in (0..).zip(&cluster.nodes) {
        let (ann, admin) = (as_user(address, "ann"), as_user(address, "admin"));
        assert_eq!(Proxy::at(address).get("/topics").status, 401);
        assert_eq!(ann.get("/topics").ok(), json!(["in", "out"]));
        assert_eq!(ann.produce("out", values(0..1))[0]["offset"], node);
        for topic in ["closed", "missing"] {
            assert_eq!(ann.produce(topic, values(0..1)), json!([{ "partition": -1, "offset": -1, "error_code": 29 }]));
            assert_eq!(ann.fetch(topic, "offset=0", JSON).error(), denied);
        }
        assert_eq!(ann.post("/consumers/other", json!({})).error(), (403, "GROUP_AUTHORIZATION_FAILED"));
        let instance = ann.consumer("in", json!({}));
        let subscribe = |topic| ann.post(&format!("{instance}/subscription"), json!({ "topics": [topic] }));
        assert_eq!(subscribe("closed").error(), denied);
        admin.produce("in", values(node..node + 1));
        assert_eq!(admin.get(&format!("{instance}/records")).body["error_code"], 40403);
        assert_eq!(ann.poll(&instance, ""), json!([node]));
        ann.change(&format!("POST {instance}/offsets"));
        let commit = json!({ "partitions": [{ "topic": "out", "partition": 0, "offset": 1 }] });
        assert_eq!(ann.post(&format!("{instance}/offsets"), commit).error(), denied);
        assert_eq!(subscribe("out").status, 204);
        assert_eq!(ann.get(&format!("{instance}/records")).error(), denied);
        ann.change(&format!("DELETE {instance}"));
    }
}

#[test]
fn a_deleted_user_or_a_new_password_ends_a_waiting_fetch_and_a_deleted_users_instance_leaves() {
    let node = Secured::start(&[LISTENER, "num.partitions=1", "group.consumer.heartbeat.interval.ms=100"]);
    node.run("topic create t; user create ann; user create bob; acl create --allow-principal * --operation read --topic t --group g");
    let [ann, bob, admin] = ["ann", "bob", "admin"].map(|user| as_user(&node.nodes[0].http, user));
    ann.consumer("t", json!({}));
    let waiting =
        [&ann, &bob].map(|it| it.begin("GET /topics/t/partitions/0/records?offset=0&timeout=60000", JSON, ""));
    let instance = admin.consumer("t", json!({}));
    node.run("user delete ann; user delete bob");
    node.try_run("user create bob", "another-password").unwrap();
    assert_eq!(waiting.map(|stream| receive(stream).status), [401, 401]);
    admin.produce("t", values(0..1));
    assert_eq!(admin.poll(&instance, ""), json!([0]));
}

#[test]
fn a_quota_slows_down_fetches_also_on_new_connections() {
    let node = Secured::start(&[LISTENER, "num.partitions=1"]);
    node.run("topic create t; quota set --for-user admin consumer_byte_rate=40_000");
    let admin = as_user(&node.nodes[0].http, "admin");
    admin.produce("t", json!([{ "value": "v".repeat(20_000) }]));
    let began = Instant::now();
    // Two responses are the burst, and each further one costs half a second.
    (0..6).for_each(|_| assert_eq!(admin.fetch("t", "offset=0", JSON).ok()[0]["offset"], 0));
    assert!(began.elapsed() >= Duration::from_millis(1_400), "{:?}", began.elapsed());
}
