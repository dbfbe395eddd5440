//! What takes minutes to show: long delays of compacted mirrors, and the expiry of offsets.

use std::thread::sleep;
use std::time::Duration;

use kafka_protocol::records::Compression;

use super::*;
use crate::client::now_ms;
use crate::compacting::keyed;
use crate::members;
use crate::open_transactions::stage_offset;
use crate::send_order::Sender;

#[test]
#[ignore = "scripts/test.sh --full"]
fn a_tombstone_that_comes_and_goes_while_the_link_is_paused_stops_the_partition() {
    let record = |key, value| keyed(now_ms(), Compression::None, &[(Some(key), value)]);
    let prepare = |source: &mut Data| {
        source.log("in", 0).push(&record("deleted", Some("old")));
        source.set("in", "cleanup.policy", "compact");
        source.set("in", "delete.retention.ms", "1000");
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    linked.run("pause").unwrap();
    linked.source.data().log("in", 0).push(&record("deleted", None));
    sleep(Duration::from_secs(65));
    linked.source.data().log("in", 0).batches.clear();
    linked.source.data().log("in", 0).push(&record("other", Some("new")));
    linked.run("resume").unwrap();
    linked.await_status("stopped", "tombstone");
    assert!(linked.run("promote --timeout 1").unwrap_err().contains("delete the mirror"));
    assert_eq!(linked.read("in"), ["0:old"]);
}

/// The leader looks for expired offsets once a minute, which the groups `first` and `second` show.
#[test]
#[ignore = "scripts/test.sh --full"]
fn offsets_older_than_their_retention_survive_the_promotion_and_a_transaction_replaces_them() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a", "b"]);
        source.group("g").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&["offsets.retention.minutes=1"], prepare) else { return };
    linked.await_round();
    let commit = |of| assert_eq!(members::commit(&mut linked.node.connect(), &group(of), &name("in"), 0), 0);
    let await_expiry = |of| {
        sleep(Duration::from_secs(40));
        until("an own group's offset expires", || linked.committed(of, "in") == -1);
        assert_eq!(linked.committed("g", "in"), 1);
    };
    commit("first");
    sleep(Duration::from_secs(70));
    commit("second");
    // Otherwise the link would copy an expired offset again.
    linked.run("pause").unwrap();
    await_expiry("first");
    sleep(Duration::from_secs(5));
    linked.run("promote --force").unwrap();
    await_expiry("second");
    let mut sender = Sender::new(&linked.node, true);
    stage_offset(&mut sender.producer, (&group("g"), &name("in")), None, 2);
    sender.end(true);
    assert_eq!(linked.committed("g", "in"), 2);
}

#[test]
#[ignore = "scripts/test.sh --full"]
fn a_first_copy_that_takes_longer_than_the_source_keeps_tombstones_is_compared_and_promoted() {
    let prepare = |source: &mut Data| {
        for key in 0..70 {
            source.log("in", 0).end += 1;
            source.log("in", 0).push(&keyed(now_ms(), Compression::None, &[(Some(&key.to_string()), Some("v"))]));
        }
        source.set("in", "cleanup.policy", "compact");
        source.set("in", "delete.retention.ms", "1000");
        source.batches_max = Some(1);
        source.hook = Some(Box::new(|source, key, _| {
            source.batches_max = source.batches_max.map(|most| if key == m::ApiKey::Fetch { 0 } else { most })
        }));
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    sleep(Duration::from_secs(65));
    linked.source.data().batches_max = None;
    linked.run("promote").unwrap();
    assert_eq!(linked.read("in").len(), 70);
}
