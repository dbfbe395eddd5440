//! A promoted topic behaves as it did on the source: its settings, and its retention.

use kafka_protocol::records::Compression;

use super::*;
use crate::changing::{SET, change};
use crate::client::{NO_PID, batch_of, now_ms};
use crate::settings::described;

const DAY_MS: i64 = 86_400_000;

#[test]
fn records_that_are_overdue_at_a_promotion_stay_until_the_retention_is_lowered() {
    let old = batch_of(NO_PID, -1, &["v"; 100], Compression::None, now_ms() - 30 * DAY_MS);
    let prepare = |source: &mut Data| {
        source.log("in", 0).push(&old);
        source.set("in", "retention.ms", "604800000");
        source.group("g").offsets.insert("in", 10);
    };
    let Some(mut linked) = Linked::start(&["log.retention.check.interval.ms=100"], prepare) else { return };
    let advice = linked.run("promote").unwrap();
    linked.run("delete").unwrap();
    linked.node.terminate();
    linked.node.restart();
    let (own, mut client) = (linked.node.topic_with(1, &[]), linked.node.connect());
    assert_eq!(client.produce(&own, old).error_code, 0);
    until("retention has run", || bounds(&mut client, &own) == (100, 100));
    assert_eq!(bounds(&mut client, "in"), (0, 100));
    assert!(advice.contains("the oldest records of in are older than retention.ms"), "{advice}");
    assert_eq!(change(&mut client, TOPIC, "in", &[("retention.ms", SET, Some("86400000"))], 1), 0);
    until("the records expire", || bounds(&mut client, "in") == (100, 100));
}

#[test]
fn unread_records_beyond_the_size_limit_block_a_promotion() {
    let prepare = |source: &mut Data| {
        (0..5).for_each(|_| _ = source.log("in", 0).write(&[&"v".repeat(1_000)]));
        source.set("in", "segment.bytes", "1024");
        source.set("in", "retention.bytes", "1024");
        source.group("g").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", "the oldest records of in would be deleted here");
    linked.source.data().group("g").offsets.insert("in", 5);
    assert!(linked.run("promote").unwrap().contains("exceed retention.bytes"));
}

#[test]
fn each_setting_of_the_source_is_followed_or_named() {
    let followed = [("compression.type", "zstd"), ("segment.ms", "123456"), ("min.cleanable.dirty.ratio", "0.125")];
    let named = [("redpanda.iceberg.mode", "key_value"), ("remote.storage.enable", "true"), ("flush.ms", "7")];
    let prepare = |source: &mut Data| {
        source.log("in", 0);
        followed.iter().chain(&named).for_each(|(name, value)| source.set("in", name, value));
        source.set("in", "message.timestamp.difference.max.ms", "172800000");
        source.set("in", "segment.ms", "999999");
        source.set("in", "segment.bytes", "5000000");
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    assert_eq!(change(&mut linked.node.connect(), TOPIC, "in", &[("segment.bytes", SET, Some("7000000"))], 1), 0);
    linked.source.data().set("in", "segment.ms", "123456");
    let (advice, mut client) = (linked.run("promote").unwrap(), linked.node.connect());
    for (days, is_accepted) in [(1, true), (3, false)] {
        let ahead = batch_of(NO_PID, -1, &["v"], Compression::None, now_ms() + days * DAY_MS);
        assert_eq!(client.produce(&name("in"), ahead).error_code == 0, is_accepted);
    }
    for (setting, value) in followed.into_iter().chain([("segment.bytes", "7000000")]) {
        assert!(described(&mut client, TOPIC, "in", setting).contains(value), "{setting}");
    }
    for (setting, value) in named.into_iter().chain([("segment.bytes", "5000000")]) {
        assert!(advice.contains(&format!("{setting}={value} of in")), "{advice}");
    }
}

#[test]
fn a_limit_above_this_clusters_is_lowered_with_a_note() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a"]);
        source.set("in", "max.message.bytes", "2147483647");
        source.set("in", "segment.bytes", "4294967296");
        source.group("g").offsets.insert("in", 1);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_round();
    assert_eq!(linked.committed("g", "in"), 1);
    linked.await_status("notes", "max.message.bytes=2147483647 of in: it is 104857600 here");
    linked.await_status("notes", "segment.bytes=4294967296 of in: it is 2147483647 here");
}
