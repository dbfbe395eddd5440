//! Rights that change during a share session, and those of `acks` and the epoch.

use kafka_protocol::ResponseError as E;
use serde_json::json;

use super::atomic::login;
use super::*;
use crate::atomic::{LISTENER, post, send};
use crate::queues::worker::{ACCEPT, Worker, offsets};
use crate::queues::{ATOMIC, FROM_EARLIEST, acks};

fn with_jobs(settings: &[(&str, &str)]) -> (Secured, Client) {
    let node = Secured::start(&[LISTENER]);
    node.run("user create ann; topic create jobs out");
    let mut admin = node.log_in("admin");
    admin.configure_group("g", settings);
    admin.enqueue("jobs", &["a", "b"]);
    (node, admin)
}

#[test]
fn a_share_session_is_checked_at_every_request() {
    let (node, mut admin) = with_jobs(&[FROM_EARLIEST]);
    let allow = "acl create --allow-principal ann --operation read --topic jobs --group g";
    node.run(allow);
    let mut ann = Worker::join(node.log_in("ann"), "g", "jobs");
    assert_eq!(offsets(&ann.take(1)), [0]);
    for (resource, error) in [("--topic jobs", E::TopicAuthorizationFailed), ("--group g", E::GroupAuthorizationFailed)]
    {
        node.run(&format!("acl delete --allow-principal ann {resource}"));
        let response = ann.fetch(&ann.request(&[]).with_topics(Vec::new()));
        let part = response.responses.first().map(|topic| &topic.partitions[0]);
        assert_eq!(part.map_or(response.error_code, |part| part.error_code), error.code());
        assert!(part.and_then(|part| part.records.as_ref()).is_none_or(|records| records.is_empty()));
        assert_eq!(ann.acknowledge(&[(0..=0, &[ACCEPT])]), error.code());
        node.run(allow);
    }
    assert_eq!(admin.start_and_lag("g", "jobs"), (0, 2));
    assert_eq!(offsets(&ann.take(1)), [1]);
    ann.ack(0..=1, ACCEPT);
}

#[test]
fn acks_need_read_on_the_group_and_the_topic_and_the_epoch_needs_describe() {
    const GROUP: (u16, &str) = (403, "GROUP_AUTHORIZATION_FAILED");
    const TOPIC: (u16, &str) = (403, "TOPIC_AUTHORIZATION_FAILED");
    let (node, mut admin) = with_jobs(&[ATOMIC]);
    assert_eq!(admin.reset_queue("g", "jobs", 0, 0), 0);
    let (http, ann) = (&node.nodes[0].http, login("ann", PASSWORD));
    let get = |group: &str, headers: &[&str]| send(http, &format!("GET /v1/queues/{group}"), headers, "").unwrap();
    assert_eq!((get("g", &[]).status, get("g", &[&ann]).error(), get("none", &[&ann]).error()), (401, GROUP, GROUP));
    for (rights, expected) in [
        (&["describe --group g", "read --topic jobs", "write --topic out"], GROUP),
        (&["read --group g", "write --topic jobs", "write --topic out"], TOPIC),
        (&["read --group g", "read --topic jobs", "read --topic out"], TOPIC),
        (&["read --group g", "read --topic jobs", "write --topic out"], (200, "")),
    ] {
        rights.iter().for_each(|right| _ = node.run(&format!("acl create --allow-principal ann --operation {right}")));
        let acks = acks("g", get("g", &[&ann]).ok()["epoch"].as_str().unwrap(), "jobs", &[0]);
        let body = json!({ "records": [{ "topic": "out" }], "acks": acks }).to_string();
        assert_eq!(post(http, &[&ann], &body).unwrap().error(), expected, "{rights:?}");
        node.run("acl delete --allow-principal ann --topic jobs,out --group g");
    }
    assert_eq!((admin.start_and_lag("g", "jobs"), admin.stored("out").len()), ((1, 1), 1));
}
