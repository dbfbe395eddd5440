//! The offsets, patterns, formats and client flags of `rpk topic consume` and `produce`.

use super::*;

#[test]
fn rpk_bounds_an_offset_by_each_partition() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create t -p 2");
    rpk.produce("t -p 0", "a\nb\nc\n");
    let read = |words: &str| rpk.ok(&format!("topic consume t -f %v -o {words}")).trim().to_owned();
    let ranges = ["1 -n 1", "1:end", "1:99", ":2", "1-2", "9:end", "@-1.5h:end"];
    assert_eq!(ranges.map(read), ["b", "bc", "bc", "ab", "b", "", "abc"]);
    rpk.ok("topic trim-prefix t -p 0 -o 2 --no-confirm");
    assert_eq!(["0 -n 1", "1:end", "0:1"].map(read), ["c", "c", ""]);
}

#[test]
fn rpk_takes_the_flags_that_tune_its_client() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create t -p 2");
    rpk.produce("t -p 0 --delivery-timeout 1m30s --max-message-bytes 1000 --acks 1 -j", "a\n");
    rpk.produce("t -p 1", "b\n");
    let (code, output) = rpk.run("topic produce t -p 0 --max-message-bytes 600", &format!("c\n{}\n", "x".repeat(700)));
    assert!(code == 1 && output.contains("MESSAGE_TOO_LARGE"), "{output}");
    let read = |flags: &str| rpk.ok(&format!("topic consume t -o :end -f %v {flags}"));
    assert_eq!(read("--fetch-max-wait 1s --read-committed=true"), "acb\n");
    assert_eq!(read("--fetch-max-wait 0.5s --fetch-max-bytes 1 --fetch-max-partition-bytes 1"), "acb\n");
    assert!(read("-b range --rack a").ends_with("--rack has no effect here\nacb\n"));
    rpk.fails("topic consume t --fetch-max-wait 5", "expected a duration");
    rpk.fails("topic consume absent", "UNKNOWN_TOPIC_OR_PARTITION");
}

#[test]
fn a_pattern_of_rpk_consume_matches_a_part_of_a_name_and_later_topics() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create orders-eu");
    rpk.produce("orders-eu", "a\n");
    assert_eq!(rpk.ok("topic consume -r ders -n 1 -f %v"), "a\n");
    rpk.fails("topic consume -r absent -o :end", "no topic matches");
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| rpk.ok("topic consume -r '.*' -g g -n 2 -f %v"));
        until("the first record is committed", || rpk.ok("group list").contains(" g "));
        rpk.ok("topic create orders-us");
        rpk.produce("orders-us", "b\n");
        assert_eq!(reader.join().unwrap(), "ab\n");
    });
}

#[test]
fn rpk_reads_and_prints_records_in_the_formats_of_redpandas() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create one two json -p 2 -c retention.ms=-1");
    let format = r"-f '%t %p %d %k{hex} %H %h{%k=%v;}%v{base64}\n'";
    let (first, second) = ("one 1 1700000000120 fffe0100 2 a=1;b=2;dg==\n", "two 0 5 6b 0 dw==\ntwo 0 4 6b 0 eA==\n");
    rpk.produce(&format!("-p 0 -z lz4 {format}"), &format!("{second}{first}"));
    assert_eq!(rpk.ok(&format!("topic consume one two -o :end {format}")), format!("{first}{second}"));
    for (format, expected) in [
        ("%T %[ %| %] %K{hex8} %p{bool} %k{unpack[>h<H$]}", "3 0 1 1 04 true -21\n"),
        ("%T{date}", "2023-11-14T22:13:20.120Z\n"),
        ("%a{compression} %a{compression;number} %a{transactional-bit;bool}", "lz4 3 false\n"),
        ("%d{go[2006-01-02T15:04:05.999Z07:00]} %d{strftime##%F %H##}", "2023-11-14T22:13:20.12Z 2023-11-14 22\n"),
    ] {
        assert_eq!(rpk.ok(&format!("topic consume one -n 1 -f '{format}'")), expected);
    }
    let (code, output) = rpk.run("topic produce json -f '%v{json}' -H 'from: shop'", "{\n \"b\": 1, \"a\": 2\n}\n{");
    assert!(code == 1 && output.contains("at offset 0") && output.contains("record 2: the input ends"), "{output}");
    assert_eq!(rpk.ok("topic consume json -o :end -f '%v %h{%k=%v}'"), "{\"b\":1,\"a\":2} from=shop\n");
    rpk.fails("topic produce", "give a topic");
}

#[test]
fn rpk_batches_records_whose_topics_and_timestamps_alternate() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    // The limit makes the command split its batches.
    rpk.ok("topic create t0 t1 -c retention.ms=-1 -c max.message.bytes=2000");
    let (format, line) = (r"-f '%t %d %v\n'", |at: usize| format!("t{} {} {at}\n", at % 2, 1_000 + at * 37 % 101));
    rpk.produce(&format!("-z none -o %i {format}"), &(0..2_000).map(line).collect::<String>());
    for topic in 0..2 {
        let expected: String = (topic..2_000).step_by(2).map(line).collect();
        assert_eq!(rpk.ok(&format!("topic consume t{topic} -o :end {format}")), expected);
    }
    let bytes = rpk.json("cluster logdirs describe --topics t0")[0]["size"].as_u64().unwrap();
    assert!((1..40_000).contains(&bytes), "{bytes} bytes; a batch for each record takes 70,000");
    let (code, output) =
        rpk.run(&format!("topic produce {format}"), &format!("t1 1 kept\nt0 1 {}\n", "x".repeat(60_000)));
    assert!(code == 1 && output.contains("max.message.bytes of t0"), "{output}");
    assert_eq!(rpk.ok("topic consume t1 -o 1000:end -f %v"), "kept\n");
}
