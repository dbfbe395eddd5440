//! What operators see of share groups: the command line, the metrics and the data of the status page.

use std::io::{BufRead, BufReader};

use kafka_protocol::records::Compression;
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};

use super::worker::{ACCEPT, REJECT, RELEASE, Worker};
use super::{ATOMIC, FROM_EARLIEST, LETTERS_TO, TAKES_LETTERS};
use crate::client::{NO_PID, batch_of, now_ms};
use crate::harness::http::{json_page, page_of, series};
use crate::harness::{Broker, Cluster, Output, Signal, katomic, until};
use crate::requests::name;

fn run(broker: &Broker, words: &str) -> Output {
    let brokers = if words.starts_with("rpk") { "--brokers" } else { "--bootstrap" };
    katomic(words).args([brokers, broker.addr()]).run()
}

/// Each command must succeed or fail, and print the text. Any white space counts as one space.
fn play(broker: &Broker, commands: &[(&str, Result<&str, &str>)]) {
    for (words, expected) in commands {
        let (output, Ok(part) | Err(part)) = (run(broker, words), expected);
        let text = output.text().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.is_ok == expected.is_ok() && text.contains(part), "{words}: {text}");
    }
}

fn check_metrics(broker: &Broker, expected: &[(&str, &str, u32)]) {
    let page = broker.page("/metrics").unwrap().1;
    for (metric, cause, value) in expected {
        let cause = if cause.is_empty() { String::new() } else { format!(",cause=\"{cause}\"") };
        let metric = format!("katomic_share_{metric}{{group=\"g\"{cause}}}");
        assert_eq!(series(&page, &metric), Some(f64::from(*value)), "{metric}");
    }
}

/// Of 20 records in `t`, the group `g` has lost 5, locked 4, released 3, accepted 2 and rejected 1. Its letter waits.
fn busy_group() -> Option<(Broker, Worker)> {
    let broker = Broker::own(&[])?;
    let mut client = broker.connect();
    client.create_with("t", &[]);
    client.create_with("dlq.t", &[TAKES_LETTERS]);
    client.configure_group("g", &[FROM_EARLIEST, (LETTERS_TO, "dlq.t"), ("katomic.share.retry.backoff.ms", "200000")]);
    run(&broker, "topic delete dlq.t").ok();
    client.enqueue("t", &["secret"; 20]);
    assert_eq!(client.reset_queue("g", "t", 0, 0), 0);
    assert_eq!(crate::retention::delete(&mut client, &name("t"), 0, 5, 2), (0, 5));
    let mut worker = Worker::join(client, "g", "t");
    worker.take(10);
    assert_eq!(worker.acknowledge(&[(9..=11, &[RELEASE]), (12..=13, &[ACCEPT]), (14..=14, &[REJECT])]), 0);
    Some((broker, worker))
}

#[test]
fn the_metrics_and_the_status_page_show_a_share_group_until_it_is_deleted() {
    let Some((broker, worker)) = busy_group() else { return };
    check_metrics(&broker, &[("lag", "", 12), ("members", "", 1), ("locked_records", "", 4)]);
    check_metrics(&broker, &[("backoff_records", "", 3), ("failures_total", "", 3), ("lost_records_total", "", 5)]);
    check_metrics(&broker, &[("settled_total", "accepted", 2), ("settled_total", "rejected", 1)]);
    check_metrics(&broker, &[("owed_letters", "", 1), ("letters_total", "", 0)]);
    for part in ["state", "leader"] {
        assert!(broker.metric(&format!("katomic_share_memory_bytes{{part=\"{part}\"}}")) > Some(0.0));
    }
    assert!(katomic("top -n 1").admin(broker.admin().unwrap()).run().ok().contains("groups behind 12 records"));
    let queue = json!({
        "topic": "t", "partition": 0, "start_offset": 5, "high_watermark": 20, "lag": 12,
        "locked": 4, "backing_off": 3, "owed_letters": 1,
    });
    for (route, pointer, expected) in [
        ("search", "/groups/rows", json!([{ "group": "g", "type": "share", "members": 1, "lag": 12 }])),
        ("topic?name=t", "/groups/rows", json!([{ "group": "g", "type": "share", "lag": 12 }])),
        ("group?name=g", "/partitions/rows/0", queue),
        ("group?name=g", "/members/rows/0/member_id", json!(worker.member.as_str())),
        ("group?name=g", "/letters_wait", json!("the dead-letter topic does not exist")),
        ("group?name=g", "/settings/rows/0", json!({ "name": LETTERS_TO, "value": "dlq.t" })),
        ("entries?q=share_acknowledge", "/rows/0/names/rows", json!(["g"])),
        ("entries?q=share_reset", "/rows/0/topics/rows", json!(["t"])),
        ("entries?q=group_configs", "/rows/0/names/count", json!(4)),
    ] {
        let page = broker.json(&format!("/v1/overview/{route}"));
        assert_eq!(page.pointer(pointer), Some(&expected), "{route}: {page}");
        assert!(!page.to_string().contains("secret"));
    }
    broker.connect().create_with("dlq.t", &[TAKES_LETTERS]);
    until("the letter is written", || broker.json("/v1/overview/entries?q=dead_letters")["rows"] != json!([]));
    check_metrics(&broker, &[("owed_letters", "", 0), ("letters_total", "", 1)]);
    worker.leave();
    run(&broker, "group delete g").ok();
    assert!(!broker.page("/metrics").unwrap().1.contains("group=\"g\""));
    assert_eq!(broker.page("/v1/overview/group?name=g").unwrap().0, 404);
}

#[test]
fn the_group_commands_and_those_of_rpk_cover_share_groups() {
    let Some((broker, worker)) = busy_group() else { return };
    let with_a_member = [
        ("group reset c -t t --to 7 --create --execute", Ok("t 0 - 7 true")),
        ("group list", Ok("c Empty classic g Stable share")),
        ("group describe g", Ok("OWED LETTERS MEMBERS STATE t 0 5 20 12 4 3 1 1 Stable")),
        ("group describe g", Ok("cannot write dead letters: the dead-letter topic does not exist")),
        ("group describe g c", Ok("c t 0 7 20 13 - Empty GROUP TOPIC PARTITION START")),
        ("group describe g --json", Ok(r#""owed_letters": 1"#)),
        ("rpk group describe g", Ok("STATE Stable BALANCER share MEMBERS 1 TOTAL-LAG 12")),
        ("group reset g --all-topics --to end", Ok("t 0 5 20 false")),
        ("group reset g --all-topics --to end --execute", Err("still has members")),
        ("group delete g", Err("NonEmptyGroup")),
        ("topic consume t --group g", Err("g is a share group")),
        ("topic consume t --share c", Err("not a share group")),
        ("group reset c -t t --to 7 --create --share --execute", Err("not a share group")),
        ("group config new share.auto.offset.reset=earliest", Ok("share.auto.offset.reset earliest true")),
        ("group config new --reset share.auto.offset.reset", Ok("share.auto.offset.reset latest false")),
        ("group config new --set share.auto.offset.reset=soon", Err("share.auto.offset.reset")),
        ("group config new share.colour=red", Err("share.colour")),
    ];
    play(&broker, &with_a_member);
    worker.leave();
    let without = [
        ("group reset g --all-topics --to -2 --execute", Ok("t 0 5 18 true")),
        ("rpk group seek g --to start", Ok("t 0 18 5")),
        ("rpk group seek g --to-group c", Ok("t 0 5 7")),
        ("rpk group describe g -c", Ok("t 0 7 5 20 13")),
        ("rpk group offset-delete g -t t:0", Ok("t 0 OK")),
        ("group reset g -t t --to 6", Ok("t 0 - 6 false")),
        ("rpk group delete g", Ok("g OK")),
        ("group describe g", Err("there is no group g")),
        ("group reset g -t t --to 6 --create --share --execute", Ok("t 0 - 6 true")),
        ("group describe g", Ok("t 0 6 20 14 0 0 0 0 Empty")),
    ];
    play(&broker, &without);
}

#[test]
fn consuming_with_a_share_group_accepts_exactly_what_was_printed() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut client = broker.connect();
    client.create_with("t", &[]);
    client.configure_group("g", &[FROM_EARLIEST]);
    client.configure_group("atomic", &[ATOMIC]);
    // A compressed batch is delivered whole.
    let batch = batch_of(NO_PID, 0, &["a", "b", "c", "d", "e"], Compression::Gzip, now_ms());
    assert_eq!(client.produce(&name("t"), batch).error_code, 0);
    assert_eq!(run(&broker, "topic consume t --share g -n 2").ok(), "a\nb\n");
    check_metrics(&broker, &[("lag", "", 3), ("failures_total", "", 0), ("members", "", 0)]);
    let full = broker.cli(&["topic", "consume", "t", "--share", "g"]).wrapper(&["sh", "-c", "\"$@\" >/dev/full", "sh"]);
    assert!(full.run().failed().err.contains("cannot be written"));
    let mut worker = Worker::join(client, "g", "t");
    worker.take(2);
    worker.ack(2..=2, RELEASE);
    assert_eq!(run(&broker, "topic consume t --share g -F %t%o%v,").ok(), "t2c,t4e,");
    check_metrics(&broker, &[("lag", "", 1), ("settled_total", "accepted", 4)]);
    let others = [
        ("topic consume t --share new", Ok("by default the end")),
        ("topic consume t --share atomic", Err("only POST /v1/atomic")),
        ("topic consume missing --share g", Err("UnknownTopicOrPartition")),
        ("topic consume t --share g -p 1", Err("no partition 1")),
        ("topic consume t --share g -o start", Err("cannot be used with")),
    ];
    play(&broker, &others);
}

#[test]
fn the_share_commands_and_metrics_follow_a_leader_change() {
    let heartbeats = ["group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000"];
    let Some(cluster) = Cluster::start(&heartbeats) else { return };
    let cli = |words: &str| katomic(words).bootstrap(&cluster.kafka_addresses().join(","));
    cli("topic create t -p 2 --if-not-exists").until_ok();
    for group in ["g", "idle"] {
        cli(&format!("group reset {group} -t t --to start --create --share --execute")).until_ok();
    }
    let mut consumer = cli("topic consume t --share g --follow").spawn();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines().map(Result::unwrap);
    let accepted = |node| {
        let page = page_of(&cluster.node(node).admin, "/metrics").unwrap().1;
        series(&page, r#"katomic_share_settled_total{group="g",cause="accepted"}"#)
    };
    let mut pass = |partition: u8| {
        cli(&format!("topic produce t -p {partition}")).run_with(partition.to_string()).ok();
        until("the record is accepted", || accepted(cluster.await_leader()) == Some(f64::from(partition + 1)));
        assert_eq!(lines.next(), Some(partition.to_string()));
    };
    pass(0);
    let old = cluster.await_leader();
    cluster.transfer(old, old % 3 + 1);
    // The new leader refuses this for two seconds.
    cli("group reset idle --all-topics --to end --execute").run().ok();
    pass(1);
    let page = json_page(&cluster.node(old).admin, "/v1/overview/group?name=g").unwrap();
    assert_eq!((accepted(old), &page["members"], &page["partitions"]["count"]), (None, &Value::Null, &json!(2)));
    kill_process(Pid::from_child(&consumer), Signal::INT).unwrap();
    consumer.wait().unwrap();
    assert_eq!(lines.next(), None);
    cli("group delete g").run().ok();
}
