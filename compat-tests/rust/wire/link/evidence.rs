//! What a promotion must have compared: readers, topics that were created again, tombstones, offsets and schemas.

use kafka_protocol::records::Compression;
use serde_json::json;

use super::*;
use crate::client::now_ms;
use crate::compacting::keyed;
use crate::send_order::Sender;
use crate::{members, registry};

/// Writes a record to the compacted topic `in`.
fn put(source: &mut Data, key: &str, value: Option<&str>) {
    source.log("in", 0).push(&keyed(now_ms(), Compression::None, &[(Some(key), value)]));
    source.set("in", "cleanup.policy", "compact");
}

fn fill(source: &mut Data, count: usize, value: &str) {
    (0..count).for_each(|key| put(source, &format!("{value}{key}"), Some(value)));
}

/// Removes the batches at these offsets, as compaction does.
fn compact(source: &mut Data, offsets: &[i64]) {
    source.log("in", 0).batches.retain(|(next, _)| !offsets.contains(&(next - 1)));
}

#[test]
fn a_reader_outside_the_pattern_blocks_a_promotion_until_it_is_linked_or_ignored() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a", "b"]);
        source.log("out", 0);
        for name in ["g", "billing", "console\x1b[2J"] {
            source.group(name).offsets.insert("in", 1);
        }
        source.group("queue").is_share = true;
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", "billing");
    assert!(linked.verify().unwrap_err().contains(r#""billing" reads in, and is not linked"#));
    assert!(linked.run("promote --timeout 8").unwrap_err().contains("billing"));
    assert!(linked.run("promote --dry-run --timeout 1").unwrap_err().contains("Blocked by:"));
    linked.run("update --groups g|billing --ignore-groups console.*").unwrap();
    let report = linked.run("promote --dry-run --timeout 60").unwrap();
    let mut rest = &*report;
    for part in ["Equal:", "of 2 groups", "Not compared:", "readers of out", "Stays behind:", "console", "share group"]
    {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part}: {report}")).1;
    }
    assert!(!report.contains('\x1b') && status(linked.admin())["state"] == "copying");
    assert!(linked.run("status").unwrap().contains("2 groups"));
    linked.source.data().group("late").offsets.insert("in", 1);
    assert!(linked.run("promote --timeout 5").unwrap_err().contains("late"));
    linked.node.connect().ask(&members::commit_of(&group("late"), &name("in"), 1), 8).unwrap();
    linked.run("promote").unwrap();
    assert!(linked.verify().unwrap().contains("and 2 groups"));
    linked.source.data().group("billing").offsets.insert("in", 2);
    assert!(linked.verify().unwrap_err().contains(r#""billing" has offset 2 in partition 0 of in, and 1 here"#));
}

#[test]
fn a_topic_without_an_id_that_is_created_again_stops_its_mirror_whether_or_not_the_deletion_was_seen() {
    for is_seen in [true, false] {
        let Some(mut linked) = Linked::start(&[], |source| fill(source, 50, "old")) else { return };
        linked.await_round();
        if is_seen {
            linked.source.data().topics.clear();
            linked.await_status("notes", "no longer has the topic in");
            linked.await_round();
        }
        linked.node.kill();
        linked.source.data().topics.clear();
        fill(&mut linked.source.data(), 80, "new");
        linked.node.restart();
        linked.await_status("stopped", if is_seen { "created again" } else { "other records at offset 0" });
        assert!(linked.run("promote --timeout 0").unwrap_err().contains("delete the mirror"));
        assert_eq!(linked.read("in").len(), 50);
        assert_eq!(linked.node.connect().delete_topic("in"), 0);
        until("it is copied again", || linked.verify().is_ok_and(|it| it.contains("Compared 80 records")));
    }
}

#[test]
fn a_promotion_finds_a_topic_without_an_id_that_was_created_again_between_two_fetches() {
    // The new topic is longer, as long, or compacted up to the mirror's end.
    for (policy, count, compacted) in [("compact", 80, 0), ("delete", 50, 0), ("compact", 80, 50)] {
        let create = |source: &mut Data, count: usize, value: &str| {
            source.topics.clear();
            fill(source, count, value);
            source.set("in", "cleanup.policy", policy);
        };
        let Some(linked) = Linked::start(&[], |source| create(source, 50, "old")) else { return };
        linked.run("promote --dry-run --timeout 60").unwrap();
        let mut source = linked.source.data();
        create(&mut source, count, "new");
        compact(&mut source, &Vec::from_iter(0..compacted));
        drop(source);
        linked.run("promote --timeout 12").unwrap_err();
        linked.await_status("stopped", "at offset 0");
        assert_eq!(linked.node.connect().delete_topic("in"), 0);
        linked.await_round();
        linked.run("promote --timeout 60").unwrap();
        assert_eq!(linked.read("in"), Vec::from_iter((compacted..count as i64).map(|offset| format!("{offset}:new"))));
    }
}

#[test]
fn a_topic_without_an_id_that_is_gone_for_a_moment_is_not_promoted_with_its_old_records() {
    for gone_ms in [30, 300, 900] {
        let Some(linked) = Linked::start(&[], |source| fill(source, 50, "old")) else { return };
        linked.await_round();
        linked.source.data().topics.clear();
        std::thread::sleep(std::time::Duration::from_millis(gone_ms));
        fill(&mut linked.source.data(), 80, "new");
        assert!(linked.run("promote --timeout 12").is_err(), "it was gone for {gone_ms} ms");
        linked.await_status("stopped", "delete the mirror");
    }
}

#[test]
fn a_leader_epoch_or_a_log_start_that_falls_stops_a_mirror_that_has_no_batch_to_compare() {
    let prepare = |source: &mut Data| {
        source.log("elected", 0).epoch = 1;
        let trimmed = source.log("trimmed", 0);
        (trimmed.start, trimmed.end) = (2, 2);
    };
    let Some(mut linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    linked.node.kill();
    linked.source.data().topics.clear();
    for topic in ["elected", "trimmed"] {
        (0..3).for_each(|_| _ = linked.source.data().log(topic, 0).write(&["new"]));
    }
    linked.node.restart();
    linked.await_status("stopped", "a leader epoch has fallen");
    linked.await_status("stopped", "its log start has fallen from 2 to 0");
    assert!(linked.read("elected").is_empty() && linked.read("trimmed").is_empty());
}

#[test]
fn a_gap_that_may_have_been_a_tombstone_stops_the_mirror_only_if_its_keys_differ() {
    let prepare = |source: &mut Data| {
        fill(source, 3, "k");
        source.set("in", "delete.retention.ms", "100");
    };
    let Some(mut linked) = Linked::start(&[], prepare) else { return };
    // The first change also removes the last batch that was copied.
    for (key, value, removed) in [("k2", Some("again"), &[2, 3][..]), ("k0", None, &[0, 6, 7])] {
        linked.await_round();
        until("nothing blocks a promotion", || status(linked.admin())["blockers"] == json!([]));
        linked.node.kill();
        std::thread::sleep(std::time::Duration::from_millis(200));
        let mut source = linked.source.data();
        (0..2).for_each(|_| put(&mut source, key, value));
        put(&mut source, "last", Some("v"));
        compact(&mut source, removed);
        drop(source);
        linked.node.restart();
    }
    linked.await_status("stopped", "the key at offset 0, so the mirror has missed a tombstone");
    assert!(linked.run("promote --timeout 0").unwrap_err().contains("delete the mirror"));
}

#[test]
fn an_offset_that_the_source_deletes_is_deleted_here_and_a_whole_group_at_the_promotion() {
    let prepare = |source: &mut Data| {
        for topic in ["in", "again"] {
            source.log(topic, 0).write(&["a"]);
            source.group("g").offsets.insert(topic, 1);
        }
        source.group("gone").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    linked.run("pause").unwrap();
    linked.source.data().group("g").offsets.remove("again");
    linked.source.data().groups.remove("gone");
    assert!(linked.verify().unwrap_err().contains(r#""g" has no offset in partition 0 of again, and 1 here"#));
    linked.run("resume").unwrap();
    linked.await_round();
    let offsets = || [("g", "in"), ("g", "again"), ("gone", "in")].map(|(of, topic)| linked.committed(of, topic));
    assert_eq!(offsets(), [1, -1, 1]);
    linked.run("promote").unwrap();
    assert_eq!(offsets(), [1, -1, -1]);
}

#[test]
fn schemas_that_the_registry_skips_or_cannot_parse_are_named_and_need_force() {
    let write = |source: &mut Data, subject: &str, seq: i64, schema: Option<&str>| {
        let key = json!({ "keytype": "SCHEMA", "seq": seq, "node": 0, "subject": subject, "version": 1, "magic": 1 });
        let value =
            schema.map(|it| json!({ "subject": subject, "version": 1, "id": seq + 1, "schema": it }).to_string());
        source.log("_schemas", 0).push(&keyed(
            now_ms(),
            Compression::None,
            &[(Some(&key.to_string()), value.as_deref())],
        ));
    };
    let prepare = |source: &mut Data| {
        for (subject, seq) in [("good", 0), ("outrun", 0), (":*:users-value", 2), (":*:erased", 3)] {
            write(source, subject, seq, Some(&registry::schema("a")));
        }
        write(source, ":*:erased", 3, None);
        write(source, "broken", 5, Some("{"));
        for (subject, schema) in [("good-again", format!(" {}", registry::schema("a"))), ("rival", r#""long""#.into())]
        {
            let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 }).to_string();
            let value = json!({ "subject": subject, "version": 1, "id": 1, "schema": schema }).to_string();
            source.log("_schemas", 0).push(&keyed(now_ms(), Compression::None, &[(Some(&key), Some(&value))]));
        }
        write(source, ":.eu:broken", 8, Some("{"));
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", ":*:users-value");
    let refusals = [linked.verify().unwrap_err(), linked.run("promote --timeout 8").unwrap_err()];
    for text in refusals.into_iter().chain(["status", "promote --force"].map(|words| linked.run(words).unwrap())) {
        assert!(text.contains(":*:users-value") && text.contains(r#"cannot parse version 1 of "broken""#), "{text}");
        assert!(text.contains(r#"cannot parse version 1 of ":.eu:broken""#), "{text}");
        assert!(text.contains(r#""rival" at offset 7: another schema has the id 1"#), "{text}");
        assert!(!["good", "outrun", "erased"].iter().any(|subject| text.contains(subject)), "{text}");
    }
}

#[test]
fn a_transaction_in_commit_order_blocks_a_promotion_while_it_is_open_on_the_source() {
    let Some(source) = Broker::own(&[]) else { return };
    let topic = source.topic_with(1, &[]);
    let node = Broker::start_with(&[&format!("katomic.link.bootstrap.servers={}", source.addr())]);
    let (admin, mut sender) = (node.admin().unwrap(), Sender::new(&source, true));
    sender.send(&topic, &["undecided"]);
    command(admin, CREATE).unwrap();
    await_status(admin, "blockers", "a transaction is open on the source");
    sender.end(true);
    command(admin, "promote").unwrap();
    assert_eq!(read(&mut node.connect(), &topic), ["0:undecided"]);
}

#[test]
fn a_link_of_feature_level_2_blocks_on_what_it_cannot_store_and_goes_on_through_the_upgrade() {
    let source = Mock::start();
    let Some(mut cluster) = Cluster::start(&[&source.setting(), "katomic.feature.level.max=2"]) else { return };
    fill(&mut source.data(), 3, "k");
    source.data().group("g").offsets.insert("in", 1);
    let admin = cluster.node(cluster.await_leader()).admin.clone();
    assert!(command(&admin, &format!("{CREATE} --acls")).unwrap_err().contains("feature level 3"));
    command(&admin, CREATE).unwrap();
    assert!(command(&admin, "promote --dry-run --timeout 60").unwrap().contains("Stays behind:"));
    source.data().group("g").offsets.clear();
    await_status(&admin, "blockers", "the source has deleted the offset");
    for node in 1..=3 {
        cluster.restart(node, &["katomic.feature.level.max=3"]);
        put(&mut source.data(), "k0", Some("new"));
        await_round(&admin);
    }
    let follower = &cluster.nodes[cluster.await_leader() % 3].admin;
    until("the level has risen", || command(follower, "update --ignore-groups x").is_ok());
    command(follower, "promote").unwrap();
    let mut client = cluster.connect(cluster.await_leader()).unwrap();
    assert_eq!((read(&mut client, "in").len(), members::committed(&mut client, &group("g"), &name("in")).1), (6, -1));
}
