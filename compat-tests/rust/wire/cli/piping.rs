//! `topic produce`: files as people save them, long lines, and order under load and failures.

use std::io::{BufRead, BufReader, Write};

use super::*;

/// Pipes the input into a new topic. Returns what the topic then holds as `key=value;`, and the standard error.
fn stored(broker: &Broker, flags: &[&str], input: &[u8]) -> (bool, Vec<u8>, String) {
    let topic = broker.topic(1);
    let Output { is_ok, err, .. } =
        broker.cli(&[&["topic", "produce", topic.as_str()], flags].concat()).run_with(input);
    (is_ok, broker.cli(&["topic", "consume", topic.as_str(), "-F", "%k=%v;"]).run().bytes, err)
}

fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes_of).collect()
}

fn numbered(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("k{}:{number:0>100}\n", number % 7)).collect()
}

#[test]
fn cli_produce_stores_the_same_records_for_any_unicode_encoding_and_line_ending() {
    let broker = Broker::start();
    let windows = "\u{feff}a:Zoë\r\nb:\u{10a}😀\r\n";
    for input in [
        "a:Zoë\nb:\u{10a}😀\n".into(),
        "a:Zoë\nb:\u{10a}😀".into(),
        "\u{feff}a:Zoë\n\u{feff}b:\u{10a}😀\n".into(),
        windows.into(),
        utf16(windows, u16::to_le_bytes),
        utf16(windows.trim_end(), u16::to_be_bytes),
    ] {
        let expected = (true, "a=Zoë;b=\u{10a}😀;".into(), String::new());
        assert_eq!(stored(&broker, &["-k", ":"], &input), expected, "{input:?}");
    }
    assert_eq!(stored(&broker, &[], "\u{feff}".as_bytes()), (true, Vec::new(), String::new()));
}

#[test]
fn cli_produce_in_raw_mode_stores_input_bytes_unchanged() {
    let broker = Broker::start();
    let input = b"\xff\xfea\0\r\n\xef\xbb\xbf\x80";
    assert_eq!(stored(&broker, &["--raw"], input), (true, b"=\xff\xfea\0\r;=\xef\xbb\xbf\x80;".into(), String::new()));
    assert_eq!(stored(&broker, &["--whole"], input), (true, [b"=", &input[..], b";"].concat(), String::new()));
    assert_eq!(stored(&broker, &["-D", r"\0"], b"a\0b\0c\n\0"), (true, b"=a;=b;=c\n;".into(), String::new()));
}

#[test]
fn cli_produce_reports_badly_encoded_input_with_the_line_and_the_cause() {
    let broker = Broker::start();
    let check = |flags: &[&str], input: &[u8], (succeeds, records): (bool, &[u8]), words: &[&str]| {
        let (ok, found, err) = stored(&broker, flags, input);
        assert!(ok == succeeds && found == records, "{input:?}: {found:?} {err}");
        assert!(words.iter().all(|words| err.contains(words)), "{input:?}: {err}");
    };
    check(&["-k", ":"], b"a:1\nb\nc\n", (true, b"a=1;=b;=c;"), &["line 2 has no key separator", "2 lines in all"]);
    check(&[], b"a\nZo\xeb\n", (true, b"=a;=Zo\xeb;"), &["line 2 is not UTF-8", "--raw"]);
    check(&[], b"a\rb\r", (true, b"=a\rb;"), &["line 1 contains a carriage return", "--delimiter"]);
    check(&[], &utf16("a\n", u16::to_be_bytes), (true, b"=\0a\0;"), &["line 1 contains a zero byte", "iconv"]);
    check(&[], b"\xff\xfe\0\0a\0\0\0", (false, b""), &["it is UTF-32", "iconv"]);
}

#[test]
fn cli_produce_refuses_an_oversized_line_without_reading_all_of_it() {
    let broker = Broker::start();
    // With compression the topic's limit does not apply to the line, but that of a request does.
    for (codec, mib_max, cause) in [("none", 16, "max.message.bytes"), ("lz4", 116, "fits a request")] {
        let topic = broker.topic(1);
        let mut child = broker.cli(&["topic", "produce", topic.as_str(), "-z", codec]).spawn();
        let (mut input, mib) = (child.stdin.take().unwrap(), vec![b'x'; 1 << 20]);
        input.write_all(b"first\n").unwrap();
        let taken = (0..200).take_while(|_| input.write_all(&mib).is_ok()).count();
        drop(input);
        let output = child.wait_with_output().unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && err.contains("line 2: it has more than") && err.contains(cause), "{err}");
        assert!(taken <= mib_max, "{taken} MiB were read");
        assert_eq!(done(&broker, &["topic", "consume", topic.as_str()], ""), "first\n");
    }
}

#[test]
fn cli_produce_stores_a_long_line_within_max_message_bytes() {
    let broker = Broker::start();
    let topic = broker.topic_with(1, &[("max.message.bytes", "4000000")]);
    let input = format!("a\n{}\nb\n", "x".repeat(3_000_000));
    done(&broker, &["topic", "produce", topic.as_str()], &input);
    assert!(done(&broker, &["topic", "consume", topic.as_str()], "") == input);
}

#[test]
fn cli_produce_fits_batches_to_max_message_bytes_and_stops_at_a_refused_line() {
    let broker = Broker::start();
    let topic = broker.topic_with(1, &[("max.message.bytes", "50000")]);
    let before = numbered(0..20_000);
    let input = format!("{before}{}\n{}", "x".repeat(60_000), numbered(0..20_000));
    let err = refused(&broker, &["topic", "produce", topic.as_str()], &input);
    assert!(err.contains("line 20001 exceeds") && err.contains("the 20000 records before line 20001)"), "{err}");
    assert!(done(&broker, &["topic", "consume", topic.as_str()], "") == before);
}

#[test]
fn cli_produce_sends_a_line_without_waiting_for_more_input() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let mut child = broker.cli(&["topic", "produce", topic.as_str(), "-o", r"%o %v\n"]).spawn();
    let (mut input, mut output) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()).lines());
    for (typed, all, receipt) in [("a\n", "a\n", "0 a"), ("b\nunfinished", "a\nb\n", "1 b")] {
        input.write_all(typed.as_bytes()).unwrap();
        until("the line is stored", || done(&broker, &["topic", "consume", topic.as_str()], "") == all);
        assert_eq!(output.next().unwrap().unwrap(), receipt);
    }
    drop(input);
    assert_eq!(output.next().unwrap().unwrap(), "2 unfinished");
    assert!(child.wait().unwrap().success());
}

#[test]
fn cli_produce_stores_every_line_once_and_in_order_across_a_leader_kill() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (topic, all) = (cluster.topic_by(1), cluster.kafka_addresses().join(","));
    let mut child = katomic("topic produce").args([topic.as_str(), "-k", ":", "-p", "0"]).bootstrap(&all).spawn();
    let mut input = child.stdin.take().unwrap();
    // More than the command reads ahead, so that requests are in flight when the write returns.
    let (first, second) = (numbered(0..130_000), numbered(130_000..140_000));
    input.write_all(first.as_bytes()).unwrap();
    cluster.kill(cluster.await_leader());
    input.write_all(second.as_bytes()).unwrap();
    drop(input);
    let output = child.wait_with_output().unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && err.contains("sending again"), "{err}");
    let read = katomic("topic consume").args([topic.as_str(), "-F", r"%k:%v\n"]).bootstrap(&all).run();
    assert!(read.bytes == (first + &second).as_bytes(), "{} bytes", read.bytes.len());
}

#[test]
fn cli_produce_reports_a_full_disk_even_when_init_producer_id_fails_first() {
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let topic = broker.topic(1);
    broker.kill();
    // A minimum that no disk has free makes any disk a full one.
    let minimum = format!("katomic.disk.free.bytes.min={}", 1_u64 << 50);
    let node = Node::serve().data_dir(dir).without(&["--rpc-addr"]).settings(&[minimum]).spawn();
    let err = refused(&broker, &["topic", "produce", topic.as_str(), "-b", &node.kafka], "a\n");
    assert!(err.contains("disk is full") && err.contains("the 0 records before line 1)"), "{err}");
}

#[test]
fn cli_produce_writes_keys_headers_and_tombstones_in_every_codec() {
    let broker = Broker::start();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = broker.topic(1);
        let flags = ["--key", "fixed", "-K", r"\t", "-H", "a=x:y", "-H", "a:YQ==", "-H", "null", "-Z", "-z", codec];
        let said = broker.cli(&[&["topic", "produce", topic.as_str()], &flags[..]].concat()).run_with("one\nown\t\n");
        assert_eq!((said.is_ok, said.err.as_str()), (true, ""));
        let read = done(&broker, &["topic", "consume", topic.as_str(), "-F", r"%k %v %S %h\n"], "");
        assert_eq!(read, "fixed one 3 a=x:y,a=YQ==,null=NULL\nown  -1 a=x:y,a=YQ==,null=NULL\n");
        let fetched = broker.connect().ask(&crate::fetching::request(&topic, &[(0, 0)]), 12).unwrap();
        let mut records = fetched.responses[0].partitions[0].records.clone().unwrap();
        let set = kafka_protocol::records::RecordBatchDecoder::decode(&mut records).unwrap();
        assert_eq!(format!("{:?}", set.compression).to_lowercase(), codec);
        assert_eq!(set.records[0].key.as_deref(), Some(&b"fixed"[..]));
    }
}
