//! Contexts across nodes, compaction and an upgrade. The golden scripts have their routes.

use super::topic::{COMPACTS_AT_ONCE, await_compaction};
use super::*;

#[test]
fn no_context_gives_an_id_again_after_its_deletion_compaction_or_the_loss_of_the_topic() {
    let settings = [UNPROTECTED, "log.cleaner.backoff.ms=50", "katomic.checkpoint.interval.ms=1000"];
    let Some(mut node) = Registry::start(&settings) else { return };
    katomic(COMPACTS_AT_ONCE).bootstrap(node.broker.addr()).until_ok();
    // Another registry leaves no note of the ids that it erases.
    node.produce_version((":.copied:gone", 1), 1_500, json!({ "schema": schema(0) }));
    node.produce(r#"{"keytype":"SCHEMA","subject":":.copied:gone","version":1,"magic":1}"#, None);
    for (subject, count) in [("gone", 3), (":.own:gone", 2)] {
        (1..=count).for_each(|id| assert_eq!(register(&node.http, subject, id), id));
        erase(&node.http, subject);
    }
    assert_eq!(node.send("DELETE /contexts/.own", "").status, 204);
    await_compaction(&node.http, &node.broker.data_dir().unwrap(), "gone");
    node.broker.restart();
    assert_eq!(node.send("GET /contexts", "").ok(), json!(["."]));
    let ids = || ["s", ":.own:s", ":.copied:s", ":.new:s"].map(|subject| register(&node.http, subject, "new"));
    assert_eq!(ids(), [4, 3, 1_501, 1]);
    katomic("topic delete _schemas --erase-registry").bootstrap(node.broker.addr()).until_ok();
    assert_eq!(ids(), [2_001; 4]);
}

#[test]
fn no_node_serves_the_default_contexts_schema_for_an_id_that_another_context_has_just_given() {
    let Some(cluster) = Cluster::start(&[LISTENER]) else { return };
    register(&cluster.node(1).http, "s", "default");
    for at in 0..30 {
        assert_eq!(register(&cluster.nodes[at % 3].http, &format!(":.{at}:s{at}"), at), 1);
        let found = decided(&cluster.nodes[(at + 1) % 3].http, &format!("GET /schemas/ids/1?subject=s{at}"), &[], "");
        assert_eq!(found.ok()["schema"], schema(at));
    }
}

#[test]
fn stored_contexts_are_served_at_feature_level_2_where_only_the_new_kinds_of_writes_wait() {
    let Some(node) = Registry::start(&["katomic.feature.level.max=2"]) else { return };
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    node.produce_version((":.eu:s", 1), 7, json!({ "schema": schema(1) }));
    assert_eq!([":.eu:s", ":.:s"].map(|subject| register(&node.http, subject, 1)), [7, 1]);
    let user = json!({ "schema": "[\"R\"]", "references": [{ "name": "R", "subject": ":.eu:s", "version": 1 }] });
    let http = &node.http;
    std::thread::scope(|threads| {
        for (line, body) in [
            ("POST /contexts/eu/subjects/s/versions", body(2)),
            ("POST /subjects/user/versions", user.to_string()),
            ("PUT /mode/:.__GLOBAL:", r#"{"mode":"READONLY"}"#.to_owned()),
            ("PUT /config", r#"{"validateNewSchemas":false}"#.to_owned()),
            ("DELETE /subjects/:.eu:s", String::new()),
        ] {
            threads.spawn(move || {
                let reply = send(http, line, &[], &body).unwrap();
                assert!(reply.code() == UNAVAILABLE && reply.text.contains("feature level 3"), "{line}: {reply:?}");
            });
        }
    });
    assert_eq!(records(&mut node.broker.connect(), 0).len(), 2);
}

#[test]
fn a_context_and_its_subject_may_each_have_255_bytes() {
    const INVALID_SUBJECT: u64 = 42208;
    let Some(node) = Registry::start(&[]) else { return };
    for (context, subject, code) in [(255, 255, 200), (256, 1, INVALID_SUBJECT), (1, 256, INVALID_SUBJECT)] {
        let path = format!("/contexts/{}/subjects/{}/versions", "%22".repeat(context), "%22".repeat(subject));
        assert_eq!(node.send(&format!("POST {path}"), &body(1)).code(), code);
        assert_eq!(node.send(&format!("GET {path}"), "").code(), code);
    }
}
