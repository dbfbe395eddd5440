//! `topic consume` and `group reset`: offsets, dates, formats and groups.

use kafka_protocol::records::Compression;

use super::*;
use crate::client::{NO_PID, batch_at, now_ms};
use crate::producing;

/// 2023-11-14T22:13:20Z.
const THEN: i64 = 1_700_000_000_000;

/// Returns a topic with a, b and c a minute apart from [`THEN`] on, and d from now.
fn timed_topic(broker: &Broker) -> m::TopicName {
    let topic = broker.topic_with(1, &[("retention.ms", "-1")]);
    let timed = [("a", THEN), ("b", THEN + 60_000), ("c", THEN + 120_000), ("d", now_ms())];
    for record in timed {
        let request = producing::request(&topic, vec![(0, batch_at(NO_PID, 0, &[record], Compression::None))]);
        assert_eq!(broker.connect().ask(&request, 12).unwrap().responses[0].partition_responses[0].error_code, 0);
    }
    topic
}

#[test]
fn cli_consume_starts_and_stops_at_the_given_offsets_or_dates() {
    let broker = Broker::start();
    let topic = timed_topic(&broker);
    for (flags, expected) in [
        ("-o start", "abcd"),
        ("-o beginning -e -c 1", "a"),
        ("-o end", ""),
        ("-o 4", ""),
        ("-o -1", "d"),
        ("-o -99 --num 2", "ab"),
        ("-o +2", "cd"),
        ("-o 1:3", "bc"),
        ("-o 2:99", "cd"),
        ("-o :end --follow", "abcd"),
        ("-o @1700000060000", "bcd"),
        ("-o s@1700000000001 -o e@1700000120000", "b"),
        ("-o 2023-11-14T23:15+01:00", "cd"),
        ("-o @2023-11-14:2023-11-15", "abc"),
        ("-o @2023-11-14T22:13:20Z:90s", "ab"),
        ("-o @-1h", "d"),
        ("-o 9000-01-01", ""),
    ] {
        let args = ["topic", "consume", topic.as_str(), "-F", "%v"].into_iter().chain(flags.split(' '));
        assert_eq!(done(&broker, &args.collect::<Vec<_>>(), ""), expected, "{flags}");
    }
    let consume = |offset| broker.cli(&["topic", "consume", topic.as_str(), "-o", offset]).run();
    assert!(consume("@1700000060").err.contains("for seconds, write @1700000060000"));
    for (offset, cause) in [("14/11/2023", "a date such as 2030-01-31"), ("3:1", "ends before it begins")] {
        let err = consume(offset).failed().err;
        assert!(err.contains(cause), "{err}");
    }
}

#[test]
fn cli_group_reset_moves_offsets_of_several_topics_to_a_date() {
    let broker = Broker::start();
    let (one, other, group) = (timed_topic(&broker), timed_topic(&broker), fresh("cli"));
    let both = format!("{},{}", one.as_str(), other.as_str());
    let reset = |flags: &[&str]| {
        let rows = rows(&broker, &[&["group", "reset", &group, "--execute"], flags].concat());
        rows.iter().map(|row| (row["before"].as_i64(), row["after"].as_i64().unwrap())).collect::<Vec<_>>()
    };
    assert_eq!(reset(&["--topics", &both, "--to", "2023-11-14 22:14", "--create"]), [(None, 1); 2]);
    assert_eq!(reset(&["--all-topics", "--to", "@-1h"]), [(Some(1), 3); 2]);
    assert_eq!(reset(&["--topic", one.as_str(), "--to", "-2"]), [(Some(3), 2)]);
}

#[test]
fn cli_consume_prints_each_record_field_of_a_format_string() {
    let broker = Broker::start();
    let (topic, other) = (timed_topic(&broker), broker.topic(3));
    done(&broker, &["topic", "produce", other.as_str(), "-p", "2", "--key", "ke", "-H", "a=1", "-H", "b=2"], "val\n");
    let shown = |topic: &str, format| done(&broker, &["topic", "consume", topic, "-n", "1", "--format", format], "");
    assert_eq!(shown(&topic, "%d %T %d{date} %K %x"), format!("{THEN} {THEN} 2023-11-14T22:13:20.000Z 0 -1"));
    assert_eq!(shown(&other, r"%t[%p]@%o %k=%s %i\n"), format!("{}[2]@0 ke=val 1\n", other.as_str()));
    assert_eq!(shown(&other, r"%V{big16}%v{hex}\t%k{base64}\x21%%%{%}"), "\0\x0376616c\ta2U=!%{}");
    assert_eq!(shown(&other, "%H%h{ %k:%v{hex}}"), "2 a:31 b:32");
    let both = done(&broker, &["topic", "consume", topic.as_str(), other.as_str(), "-F", "%v"], "");
    assert_eq!((both.replace("val", "").as_str(), both.len()), ("abcd", 7));
    assert_eq!(done(&broker, &["topic", "consume", other.as_str(), "-p", "0,1"], ""), "");
    for (flags, cause) in [
        (&["-F", "%q"][..], "%q is not supported"),
        (&["-F", "csv"], "expected json"),
        (&["-F", "%v{hex"], "is not closed"),
        (&["-F", "%v{rot13}"], "takes hex"),
        (&["-F", r"\q"], "a backslash"),
        (&["-F", "%v", "--json"], "exclude each other"),
        (&["-f", r"%v\n"], "-f is --follow"),
    ] {
        let err = refused(&broker, &[&["topic", "consume", topic.as_str()], flags].concat(), "");
        assert!(err.contains(cause), "{err}");
    }
}

#[test]
fn cli_consume_as_json_preserves_binary_data_and_repeated_headers() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let produce = ["topic", "produce", topic.as_str(), "--raw", "-k", ":", "-H", "h=1", "-H", "h=2", "-H", "null"];
    assert!(broker.cli(&produce).run_with(b"\xff:\xfe\0\nk:v\n").is_ok);
    let read = done(&broker, &["topic", "consume", topic.as_str(), "-J"], "");
    let records: Vec<Value> = read.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&records[0]["key_base64"], &records[0]["value_base64"]), (&json!("/w=="), &json!("/gA=")));
    assert_eq!((&records[1]["value"], records[1].get("value_base64")), (&json!("v"), None));
    let list = json!([{ "key": "h", "value": "1" }, { "key": "h", "value": "2" }, { "key": "null", "value": null }]);
    assert_eq!((&records[1]["header_list"], &records[1]["headers"]), (&list, &json!({ "h": "2", "null": null })));
    assert_eq!(broker.cli(&["topic", "consume", topic.as_str()]).run().bytes, b"\xfe\0\nv\n");
}

#[test]
fn cli_consume_with_a_group_resumes_after_the_last_printed_record() {
    let broker = Broker::start();
    let (topic, group) = (broker.topic(1), fresh("cli"));
    done(&broker, &["topic", "produce", topic.as_str()], "a\nb\nc\nd\n");
    let consume = ["topic", "consume", topic.as_str(), "-g", &group, "-o", "1", "-n", "2"];
    assert_eq!([(); 3].map(|()| done(&broker, &consume, "")), ["b\nc\n", "d\n", ""]);
    assert_eq!(rows(&broker, &["group", "describe", &group])[0]["committed"], 4);
}
