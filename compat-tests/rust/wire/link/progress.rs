//! Trouble in one partition delays only what depends on it, and what a source serves can be copied.

use kafka_protocol::messages::ApiKey;

use super::*;
use crate::members;

#[test]
fn partitions_that_are_behind_and_serve_nothing_do_not_take_the_others_share_of_a_fetch() {
    let prepare = |source: &mut Data| {
        (0..70).for_each(|partition| _ = source.log("held", partition).send(9, "open"));
        (0..5).for_each(|partition| source.log("hidden", partition).end += 1);
        source.log("in", 6);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", "waits for a transaction");
    let mut client = linked.node.connect();
    for end in [10, 20] {
        (0..7).for_each(|partition| _ = linked.source.data().log("in", partition).write(&["v"; 10]));
        until("all records arrive", || (0..7).all(|at| list(&mut client, &name("in"), at, -1, 4).2 == end));
    }
    linked.source.data().log("held", 69).finish(9, true);
    until("the transaction arrives", || list(&mut client, &name("held"), 69, -1, 4).2 == 3);
}

#[test]
fn mirrors_follow_their_log_starts_while_no_round_ends_and_a_stop_is_a_finding_in_health() {
    let prepare = |source: &mut Data| {
        for topic in ["troubled", "unread", "read"] {
            (0..6).for_each(|_| _ = source.log(topic, 0).write(&["v"]));
        }
        source.set("read", "segment.bytes", "100");
        source.group("g").offsets.insert("read", 2);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    let cluster_status = || katomic("cluster").admin(linked.admin()).arg("status").run().is_ok;
    let await_starts = |wanted: [i64; 2]| {
        until("the starts follow", || ["unread", "read"].map(|it| bounds(&mut linked.node.connect(), it).0) == wanted);
    };
    linked.source.data().log("troubled", 0).send(9, "open");
    linked.await_status("blockers", "waits for a transaction");
    linked.source.data().log("unread", 0).start = 1;
    await_starts([1, 0]);
    assert!(cluster_status());
    linked.source.data().topics.get_mut("troubled").unwrap().is_denied = true;
    linked.await_status("stopped", "denies");
    ["unread", "read"].into_iter().for_each(|topic| linked.source.data().log(topic, 0).start = 4);
    await_starts([4, 2]);
    linked.source.data().set("read", "retention.bytes", "1");
    await_starts([4, 4]);
    assert!(!cluster_status() && linked.node.page("/v1/cluster/health_overview").unwrap().1.contains("link_stopped"));
}

#[test]
fn an_older_redpanda_is_copied_and_one_that_is_too_old_stops_the_link() {
    let prepare = |source: &mut Data| {
        source.versions = vec![(ApiKey::Metadata, 7), (ApiKey::ListGroups, 3)];
        source.log("in", 0).write(&["a"]);
        source.group("g").offsets.insert("in", 1);
        source.group("g").has_members = true;
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", "has members on the source");
    linked.source.data().group("g").has_members = false;
    linked.run("promote").unwrap();
    assert!(linked.verify().unwrap().contains("Compared 1 record in 1 partition, and 1 group:"));
    linked.run("delete").unwrap();
    linked.source.data().versions = vec![(ApiKey::Metadata, 3)];
    assert!(linked.run("create --topics x --groups x").unwrap_err().contains("too old"));
    assert!(linked.run("status").unwrap_err().contains("unknown"));
}

#[test]
fn the_patterns_change_in_place_but_take_nothing_that_is_this_clusters_own() {
    let prepare = |source: &mut Data| {
        for topic in ["in", "MISSED", "unwanted"] {
            source.log(topic, 0).write(&["a"]);
        }
        source.group("g").offsets.extend([("in", 1), ("MISSED", 1)]);
        source.group("g2").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    linked.await_status("blockers", "offsets in MISSED");
    assert_eq!(members::commit(&mut linked.node.connect(), &group("own"), &name("in"), 0), 0);
    for (words, why) in
        [("--groups .*", "exists here"), ("--topics in|MISSED", "--with-topics"), ("--ignore-groups (", "not a valid")]
    {
        assert!(linked.run(&format!("update {words}")).unwrap_err().contains(why), "{words}");
    }
    linked.run("update --topics in|MISSED --with-topics --groups g --ignore-groups g2").unwrap();
    assert_eq!(linked.read("in"), ["0:a"]);
    linked.run("promote").unwrap();
    assert_eq!([linked.committed("g", "MISSED"), linked.committed("g2", "in")], [1, -1]);
    assert_eq!(status(linked.admin())["mirrors"], 2);
    assert!(linked.run("update --groups x").unwrap_err().contains("is promoted"));
}
