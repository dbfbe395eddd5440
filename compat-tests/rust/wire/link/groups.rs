//! The offsets of linked groups, and what a promotion waits for.

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages::ApiKey;

use super::*;
use crate::members;

#[test]
fn a_workers_offset_waits_for_its_output_also_in_a_partition_that_was_created_during_the_round() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a", "b"]);
        source.group("g").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    assert_eq!(linked.committed("g", "in"), 1);
    // During a round, the worker writes to a new topic behind an open transaction, and commits.
    linked.source.data().hook = Some(Box::new(|source, key, _| {
        if key == ApiKey::ListGroups && source.group("g").offsets.insert("in", 2) == Some(1) {
            source.log("out", 1).send(9, "open");
            source.log("out", 1).write(&["B"]);
        }
    }));
    linked.await_status("blockers", "partition 1 of out waits for a transaction");
    assert!(linked.run("promote --timeout 1").unwrap_err().contains("waits for a transaction"));
    linked.source.data().is_down = true;
    let forced = linked.run("promote --force").unwrap();
    assert!(forced.contains("The last cycle began") && !forced.contains("schema registry"), "{forced}");
    assert_eq!(linked.committed("g", "in"), 1);
}

#[test]
fn a_groups_offset_is_never_below_the_mirrors_start_if_the_source_deletes_up_to_a_later_commit() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["v"; 100]);
        source.group("g").offsets.insert("in", 0);
        source.hook = Some(Box::new(|source, key, _| {
            if key == ApiKey::OffsetFetch {
                source.log("in", 0).start += 1;
                *source.group("g").offsets.get_mut("in").unwrap() += 1;
            }
        }));
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    let mut client = linked.node.connect();
    // The first copy may begin at a later start than the first round has seen.
    linked.await_round();
    let first = bounds(&mut client, "in").0;
    until("the start has moved twice", || {
        let start = bounds(&mut client, "in").0;
        assert!(linked.committed("g", "in") >= start);
        start >= first + 2
    });
}

#[test]
fn clients_of_a_linked_group_wait_until_the_promotion_and_its_offsets_have_no_leader_epoch() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a", "b"]);
        source.group("g").offsets.insert("in", 1);
        source.group("other").offsets.insert("in", 2);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    let (mut client, topic, linked_group) = (linked.node.connect(), name("in"), group("g"));
    let request = m::OffsetFetchRequest::default().with_group_id(linked_group.clone()).with_topics(None);
    let found = client.ask(&request, 7).unwrap().topics.remove(0).partitions.remove(0);
    assert_eq!((found.committed_offset, found.committed_leader_epoch, found.metadata.as_deref()), (1, -1, Some("m")));
    let loading = E::CoordinatorLoadInProgress.code();
    let join = m::JoinGroupRequest::default().with_group_id(linked_group.clone()).with_session_timeout_ms(10_000);
    let protocol = m::join_group_request::JoinGroupRequestProtocol::default().with_name("range".into());
    let join = join.with_protocol_type("consumer".into()).with_protocols(vec![protocol]);
    assert_eq!(client.ask(&join, 5).unwrap().error_code, loading);
    assert_eq!(members::commit(&mut client, &linked_group, &topic, 0), loading);
    assert_eq!((linked.committed("other", "in"), members::commit(&mut client, &group("other"), &topic, 0)), (-1, 0));
    linked.source.data().groups.remove("g");
    linked.await_status("notes", "no longer has the group");
    linked.run("promote --force").unwrap();
    assert_eq!(linked.committed("g", "in"), 1);
    assert_eq!(client.ask(&join, 5).unwrap().error_code, E::MemberIdRequired.code());
}

#[test]
fn promote_names_what_is_missing_and_verify_finds_a_write_that_comes_later() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a"]);
        source.log("UNLINKED", 0);
        for name in ["g-member", "g-outside", "g-unstable"] {
            source.group(name).offsets.insert("in", 1);
        }
        source.group("g-member").has_members = true;
        source.group("g-outside").offsets.insert("UNLINKED", 0);
        source.group("g-unstable").is_unstable = true;
        source.group("g-without-offsets").has_members = true;
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    let refusal = linked.run("promote --timeout 0").unwrap_err();
    for why in [r#""g-member" has members"#, "offsets in UNLINKED", r#""g-unstable" has offsets in an open"#] {
        assert!(refusal.contains(why) && !refusal.contains("g-without"), "{refusal}");
    }
    assert_eq!(linked.committed("g-unstable", "in"), 1);
    linked.run("pause").unwrap();
    linked.source.data().groups.retain(|name, _| name == "g-without-offsets");
    linked.source.data().group("g-new").offsets.insert("in", 1);
    assert!(linked.verify().unwrap_err().contains(r#""g-new" has offset 1 in partition 0 of in, and none here"#));
    linked.run("resume").unwrap();
    linked.await_status("blockers", "have been for 1 s");
    linked.source.data().log("in", 0).write(&["b"]);
    let written = Instant::now();
    let advice = linked.run("promote").unwrap();
    assert!(written.elapsed().as_secs() >= 5 && advice.contains("kafka_noproduce_topics"), "{advice}");
    assert_eq!(linked.read("in"), ["0:a", "1:b"]);
    linked.verify().unwrap();
    linked.source.data().log("in", 0).write(&["late"]);
    assert!(linked.verify().unwrap_err().contains("offset 2: the source has grown to offset 3"));
}
