//! The records of a mirror: their offsets and bytes, gaps, aborted transactions, log starts and compaction.

use kafka_protocol::records::Compression;

use super::mock::Mock;
use super::*;
use crate::client::{NO_PID, batch, batch_of, now_ms, patched};
use crate::compacting::keyed;
use crate::send_order::Sender;

/// Leaves out the leader epoch.
fn comparable(batch: &Bytes) -> Vec<u8> {
    [&batch[..12], &batch[16..]].concat()
}

#[test]
fn batches_keep_their_offsets_and_bytes_and_no_filler_is_served_from_memory_or_from_files() {
    let large = "x".repeat(70_000);
    let prepare = |source: &mut Data| {
        let log = source.log("in", 0);
        for value in ["a", &large, "b", &large] {
            log.send(1, value);
            log.finish(1, true);
        }
        // It has LogAppendTime, and a time that is long ago.
        log.push(&patched(&batch_of(NO_PID, -1, &["c"], Compression::Gzip, 5), 22, &[1 | 8]));
        log.end += 1_000;
        log.write(&["d", "e"]);
        source.set("in", "message.timestamp.type", "LogAppendTime");
        source.set("in", "retention.ms", "1");
    };
    let Some(mut linked) = Linked::start(&["message.max.bytes=2000"], prepare) else { return };
    linked.await_round();
    let all = linked.source.data().log("in", 0).batches.clone();
    for is_in_files in [false, true] {
        if is_in_files {
            linked.node.terminate();
            katomic("check").arg(linked.node.data_dir().unwrap()).run().ok();
            linked.node.restart();
        }
        let mut client = linked.node.connect();
        for from in [0, 1, 3, 9, 12, 13, 500, 1_014] {
            let wanted = all.iter().filter(|(next, _)| *next > from).map(|(_, batch)| comparable(batch));
            assert!(batches_from(&mut client, "in", from).iter().map(comparable).eq(wanted), "from offset {from}");
        }
        assert_eq!(list(&mut client, &name("in"), 0, 6, 4).2, 1, "a search by time passes the first gap");
    }
    assert!(linked.verify().unwrap().contains("Compared 7 records in 1 partition,"));
}

#[test]
fn an_aborted_transaction_does_not_arrive_although_the_leader_changes_while_it_is_passed() {
    let source = Mock::start();
    let Some(mut cluster) = Cluster::start(&[&source.setting()]) else { return };
    {
        let mut data = source.data();
        let log = data.log("in", 0);
        log.write(&["first"]);
        (0..3).for_each(|_| _ = log.send(1, "aborted"));
        log.send(2, "open");
        log.finish(1, false);
        data.batches_max = Some(1);
    }
    let leader = cluster.await_leader();
    let admin = cluster.nodes[leader % 3].admin.clone();
    command(&admin, CREATE).unwrap();
    await_status(&admin, "blockers", "a transaction that is open on the source at offset 5");
    assert_eq!(bounds(&mut cluster.connect(cluster.await_leader()).unwrap(), "in"), (0, 1), "no log ends with a gap");
    cluster.restart(leader, &[]);
    {
        let mut data = source.data();
        let log = data.log("in", 0);
        log.finish(2, false);
        log.send(1, "committed");
        log.finish(1, true);
    }
    await_round(&admin);
    assert_eq!(read(&mut cluster.connect(cluster.await_leader()).unwrap(), "in"), ["0:first", "10:committed"]);
}

#[test]
fn a_mirror_starts_where_its_source_does_also_inside_a_batch_and_after_a_restart() {
    const START: i64 = 1 << 33;
    let source = Mock::start();
    let settings = [&*source.setting(), "katomic.checkpoint.interval.ms=1000"];
    let Some(mut cluster) = Cluster::start(&settings) else { return };
    {
        let mut data = source.data();
        let log = data.log("in", 0);
        (log.start, log.end) = (START, START - 1);
        log.write(&["deleted", "kept"]);
        let empty = data.log("empty", 0);
        (empty.start, empty.end) = (7, 7);
    }
    let leader = cluster.await_leader();
    command(&cluster.node(leader).admin, CREATE).unwrap();
    await_round(&cluster.node(leader).admin);
    let other = leader % 3 + 1;
    cluster.restart(other, &[]);
    cluster.transfer(leader, other);
    let mut client = cluster.connect(other).unwrap();
    assert_eq!((bounds(&mut client, "in"), bounds(&mut client, "empty")), ((START, START + 1), (7, 7)));
    assert_eq!(read(&mut client, "in"), [format!("{START}:kept")]);
    assert_eq!(status(&cluster.node(other).admin)["missed_records"], 0);
}

#[test]
fn a_mirror_follows_the_sources_retention_and_counts_what_a_paused_link_has_missed() {
    let Some(linked) = Linked::start(&[], |source| _ = source.log("in", 0).write(&["a", "b"])) else { return };
    linked.await_round();
    linked.source.data().log("in", 0).start = 1;
    linked.await_round();
    assert_eq!(linked.read("in"), ["1:b"]);
    linked.run("pause").unwrap();
    {
        let mut data = linked.source.data();
        let log = data.log("in", 0);
        log.write(&["c", "d", "e"]);
        log.start = log.write(&["f"]);
    }
    assert!(linked.run("promote").unwrap_err().contains("the link is paused"));
    linked.run("resume").unwrap();
    linked.await_round();
    assert_eq!(linked.read("in"), ["5:f"]);
    assert_eq!(linked.node.metric("katomic_link_missed_records_total"), Some(3.0));
}

#[test]
fn a_throttled_source_makes_the_link_wait_and_an_empty_batch_at_the_end_becomes_a_marker() {
    let prepare = |source: &mut Data| {
        source.log("in", 0).write(&["a"]);
        let emptied = &batch(NO_PID, -1, &["gone", "gone"])[..61];
        let emptied = patched(&[&emptied[..8], &49_i32.to_be_bytes(), &emptied[12..]].concat().into(), 57, &[0; 4]);
        source.log("in", 0).push(&emptied);
        source.batches_max = Some(0);
    };
    let Some(linked) = Linked::start(&[], prepare) else { return };
    linked.await_status("blockers", "has not got the offsets 0 to 2 yet");
    assert_eq!((status(linked.admin())["lag_records"].as_i64(), linked.read("in").len()), (Some(3), 0));
    assert_eq!(linked.node.metric("katomic_link_lag_records"), Some(3.0));
    linked.source.data().batches_max = None;
    linked.await_round();
    assert_eq!((bounds(&mut linked.node.connect(), "in"), linked.read("in")), ((0, 3), vec!["0:a".to_owned()]));
    linked.verify().unwrap();
}

#[test]
fn a_local_producer_with_the_id_of_a_copied_one_is_no_retry_and_its_abort_hides_no_copied_record() {
    let Some(linked) = Linked::start(&["katomic.default.txn.order=send"], |_| {}) else { return };
    let mut sender = Sender::new(&linked.node, false);
    let id = sender.producer.writer.id;
    linked.source.data().log("in", 0).send(id, "copied");
    linked.source.data().log("in", 0).finish(id, true);
    linked.await_round();
    linked.run("promote --force").unwrap();
    assert_eq!(sender.send(&name("in"), &["copied"]), 3);
    sender.end(false);
    sender.transact(&name("in"), "own", true);
    let committed = crate::fetching::read_all(&mut linked.node.connect(), &name("in"), 0);
    assert_eq!(committed, [(1, "copied".to_owned()), (5, "own".to_owned())]);
}

#[test]
fn compaction_of_a_mirror_keeps_keys_that_equal_those_of_markers_and_verify_compares_each_keys_last_record() {
    let record = |key, value| keyed(now_ms(), Compression::None, &[(Some(key), Some(value))]);
    let prepare = |source: &mut Data| {
        source.log("in", 0);
        source.set("in", "cleanup.policy", "compact");
    };
    let settings = ["log.cleaner.backoff.ms=100", "log.cleaner.min.cleanable.ratio=0"];
    let Some(linked) = Linked::start(&settings, prepare) else { return };
    linked.await_round();
    let small = [("segment.bytes", crate::changing::SET, Some("100"))];
    assert_eq!(crate::changing::change(&mut linked.node.connect(), TOPIC, "in", &small, 1), 0);
    {
        let mut data = linked.source.data();
        let log = data.log("in", 0);
        for (key, value) in [("\0\0\0\0", "zero"), ("\0\0\0\x01", "one"), ("k", "old"), ("k", "new"), ("z", "last")] {
            log.end += 1;
            log.push(&record(key, value));
            log.finish(1, key == "k");
        }
    }
    until("the mirror is compacted", || linked.read("in") == ["1:zero", "4:one", "10:new", "13:last"]);
    assert!(linked.verify().unwrap().contains("Compared 4 records"));
    linked.run("promote --force").unwrap();
    assert_eq!(linked.node.connect().produce(&name("in"), record("k", "own")).base_offset, 15);
    linked.verify().unwrap();
}
