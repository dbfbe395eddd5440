//! Sources that change their history, deny the link, or send malformed responses.

use kafka_protocol::messages::ApiKey;

use super::mock::Hook;
use super::*;
use crate::client::{NO_PID, batch};

#[test]
fn a_source_that_was_truncated_and_has_grown_again_stops_the_partition_until_its_mirror_is_deleted() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a"]);
        source.log("in", 0).write(&["lost"]);
        source.log("other", 0);
    };
    let Some(mut linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    linked.node.kill();
    {
        let mut data = linked.source.data();
        let log = data.log("in", 0);
        (log.end, _) = (1, log.batches.pop());
        log.write(&["b"]);
        log.write(&["c"]);
        data.log("other", 0).write(&["goes on"]);
        data.group("g").offsets.insert("other", 1);
    }
    linked.node.restart();
    linked.await_status("stopped", "other records at offset 1");
    assert!(linked.run("status").unwrap_err().contains("partition 0 of in is stopped"));
    assert!(linked.run("promote --timeout 0").unwrap_err().contains("delete the mirror"));
    assert!(linked.verify().unwrap_err().contains("partition 0 of in, offset 1: the "));
    assert_eq!(linked.node.metric("katomic_link_stopped_partitions"), Some(1.0));
    until("the other topic is copied", || linked.read("other") == ["0:goes on"]);
    assert_eq!(linked.committed("g", "other"), -1, "no round ends while a partition is stopped");
    assert_eq!(linked.node.connect().delete_topic("in"), 0);
    linked.await_round();
    assert_eq!((linked.read("in").join(" "), linked.committed("g", "other")), ("0:a 1:b 2:c".to_owned(), 1));
    linked.run("status").unwrap();
}

#[test]
fn a_denial_another_cluster_or_a_topic_that_cannot_be_stored_stops_the_link_for_as_long_as_it_lasts() {
    let Some(linked) = Linked::start(&[], |source| _ = source.log("in", 0).write(&["a"])) else { return };
    linked.await_round();
    type Cause = fn(&mut Data);
    let cases: [(Cause, &str); 5] = [
        (|source| source.topics.get_mut("in").unwrap().is_denied = true, "the source denies it"),
        (|source| source.topics.entry("_schemas".into()).or_default().is_denied = true, "--no-schemas"),
        (|source| source.cluster_id = "other", "cluster id has changed"),
        (|source| _ = source.log("a/../b", 0), "Topic name is invalid"),
        (
            |source| {
                source.log("odd", 0);
                source.set("odd", "cleanup.policy", "shred");
            },
            "shred",
        ),
    ];
    for (cause, reason) in cases {
        cause(&mut linked.source.data());
        linked.await_status("stopped", reason);
        let mut data = linked.source.data();
        data.topics.retain(|name, _| name == "in");
        (data.cluster_id, data.topics.get_mut("in").unwrap().is_denied) = ("", false);
    }
    linked.source.data().log("in", 0).write(&["b"]);
    linked.await_round();
    linked.source.data().topics.clear();
    linked.await_status("notes", "no longer has the topic in");
    linked.await_round();
    assert_eq!(linked.read("in"), ["0:a", "1:b"]);
}

#[test]
fn malformed_responses_show_in_the_status_and_harm_neither_the_node_nor_its_other_topics() {
    let Some(linked) = Linked::start(&[], |source| _ = source.log("in", 0).write(&["a"])) else { return };
    linked.await_round();
    assert_eq!(linked.node.connect().create_topic(new_topic("OWN", 1)), 0);
    let on = |api: ApiKey, change: fn(&mut Vec<u8>)| -> Hook {
        Box::new(move |_, key, response| {
            if key == api {
                change(response)
            }
        })
    };
    let flip_last = |response: &mut Vec<u8>| {
        if response.ends_with(b"new\0") {
            *response.iter_mut().nth_back(1).unwrap() ^= 1;
        }
    };
    for (hook, reason) in [
        (on(ApiKey::Fetch, flip_last), "the checksum of a batch does not match"),
        (
            on(ApiKey::Fetch, |it| it[10..14].copy_from_slice(&i32::MAX.to_be_bytes())),
            "an array of 2147483647 elements",
        ),
        (on(ApiKey::Metadata, |it| it.truncate(it.len() - 5)), "cut short"),
        (on(ApiKey::ListGroups, |it| drop(it.splice(6..7, [0xff, 0xff, 0xff, 0xff, 0x07]))), "ListGroups"),
    ] {
        let mut data = linked.source.data();
        data.hook = Some(hook);
        data.log("in", 0).write(&["new"]);
        drop(data);
        linked.await_status("blockers", reason);
        assert_eq!(linked.node.connect().produce(&name("OWN"), batch(NO_PID, -1, &["v"])).error_code, 0);
    }
    linked.source.data().hook = None;
    linked.await_round();
    assert_eq!(linked.read("in"), ["0:a", "1:new", "2:new", "3:new", "4:new"]);
    assert!(!linked.node.log().contains("panic") && linked.node.resident_bytes().unwrap() < 300 << 20);
}

#[test]
fn an_update_of_the_link_succeeds_while_the_leader_changes() {
    let source = Mock::start();
    let Some(cluster) = Cluster::start(&[&source.setting()]) else { return };
    let admin = &cluster.node(cluster.await_leader()).admin;
    command(admin, &format!("{CREATE} --ignore-groups old")).unwrap();
    assert_eq!(status(admin)["ignored_groups"], "old");
    std::thread::scope(|scope| {
        let transfers = scope.spawn(|| {
            for to in ["1", "2", "3", "1", "2", "3"] {
                katomic("cluster").admin(admin).args(["transfer", "--to", to]).until_ok();
            }
        });
        while !transfers.is_finished() {
            command(admin, "update --ignore-groups new").unwrap();
        }
    });
    await_status(admin, "ignored_groups", "new");
}
