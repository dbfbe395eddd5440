//! The command line: `katomic topic`, `group`, `txn` and `bench` against a running node, and `check` and `dump` on the
//! data of a stopped one.

mod bench;
mod decoding;
mod output;
mod piping;
mod reading;
mod refusals;
mod relays;

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::client::{batch, fresh};
use super::harness::{BUILT_BINARY, Broker, Cluster, Node, Output, found, katomic, until};
use super::requests::text;
use super::transactions::Producer;

/// Runs a command that must fail, and returns its standard error.
fn refused(broker: &Broker, args: &[&str], input: &str) -> String {
    broker.cli(args).run_with(input).failed().err
}

fn rows(broker: &Broker, args: &[&str]) -> Vec<Value> {
    output::document(broker, args).as_array().expect("rows").clone()
}

fn done(broker: &Broker, args: &[&str], input: &str) -> String {
    broker.cli(args).run_with(input).ok()
}

#[test]
fn the_cli_creates_produces_to_consumes_and_deletes_a_topic() {
    let broker = Broker::start();
    let name = fresh("cli").to_string();
    done(&broker, &["topic", "create", &name, "--partitions", "3", "--config", "retention.ms=3600000"], "");
    assert!(
        rows(&broker, &["topic", "list"]).iter().any(|row| row["topic"] == name.as_str() && row["partitions"] == 3)
    );
    let err = refused(&broker, &["topic", "create", &name], "");
    assert!(err.contains("TopicAlreadyExists"), "{err}");

    let said =
        done(&broker, &["topic", "produce", &name, "--partition", "1", "--key-separator", ":"], "a:1\nb:2\nc:3\n");
    assert_eq!(said, format!("3 records written to {name}\n"));
    assert_eq!(done(&broker, &["topic", "consume", &name], ""), "1\n2\n3\n");
    let last = done(&broker, &["topic", "consume", &name, "--partition", "1", "--offset", "2", "--json"], "");
    let last: Value = serde_json::from_str(&last).expect("one line");
    assert_eq!((&last["key"], &last["value"], &last["offset"]), (&json!("c"), &json!("3"), &json!(2)));
    let partitions = rows(&broker, &["topic", "describe", &name]);
    let ends: Vec<&Value> = partitions.iter().map(|row| &row["log_end"]).collect();
    assert_eq!(ends, [&json!(0), &json!(3), &json!(0)]);

    let of = |rows: &[Value], name: &str| rows.iter().find(|row| row["name"] == name).expect("it is listed").clone();
    let configs = rows(&broker, &["topic", "configs", &name]);
    assert_eq!(of(&configs, "retention.ms"), json!({ "name": "retention.ms", "value": "3600000", "set_here": true }));
    let configs = rows(&broker, &["topic", "configs", &name, "--reset", "retention.ms", "--set", "segment.ms=60000"]);
    assert_eq!(of(&configs, "retention.ms")["set_here"], false);
    assert_eq!(of(&configs, "segment.ms")["value"], "60000");
    for (command, value) in [("config", "120000"), ("configs", "180000")] {
        let (plain, flagged) = (format!("segment.ms={value}"), format!("retention.ms={value}"));
        let configs = rows(&broker, &["topic", command, &name, &plain, "--set", &flagged]);
        assert_eq!(of(&configs, "segment.ms")["value"], value);
        assert_eq!(of(&configs, "retention.ms")["value"], value);
    }
    assert!(refused(&broker, &["topic", "config", &name, "segment.ms=soon"], "").contains("segment.ms"));

    done(&broker, &["topic", "delete", &name], "");
    let err = refused(&broker, &["topic", "describe", &name], "");
    assert!(err.contains("UnknownTopicOrPartition"), "{err}");
}

#[test]
fn cli_produce_partitions_keys_like_the_java_client() {
    let broker = Broker::start();
    let topic = broker.topic(6);
    let produce = ["topic", "produce", topic.as_str(), "-k", ":"];
    done(&broker, &produce, "alice:a1\nbob:b1\ndave:d1\nalice:a2\ncarol:c1\n");
    done(&broker, &produce, "dave:d2\n");
    done(&broker, &[&produce[..], &["-p", "5"]].concat(), "alice:a3\n");
    let values =
        ["0", "1", "2", "3", "4", "5"].map(|at| done(&broker, &["topic", "consume", topic.as_str(), "-p", at], ""));
    assert_eq!(values, ["b1\n", "", "c1\n", "a1\na2\n", "d1\nd2\n", "a3\n"]);
}

#[test]
fn cli_produce_reports_what_other_partitions_stored_when_one_refuses_a_batch() {
    let broker = Broker::start();
    let topic = broker.topic_with(6, &[("max.message.bytes", "1000")]);
    let input = format!("bob:{}\nalice:small\n", "x".repeat(2_000));
    let err = refused(&broker, &["topic", "produce", topic.as_str(), "-k", ":"], &input);
    assert!(err.contains("line 1 exceeds max.message.bytes") && err.contains("MessageTooLarge"), "{err}");
    assert!(err.contains("the 0 records before line 1, and 1 later record in other partitions"), "{err}");
    assert_eq!(done(&broker, &["topic", "consume", topic.as_str()], ""), "small\n");
}

#[test]
fn cli_tables_escape_and_truncate_group_ids_and_transactional_ids() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let ids = [format!("{}\x1b[2J\nforged\u{9b}", fresh("cli")), format!("{}{}", fresh("cli"), "x".repeat(30_000))];
    for id in &ids {
        let commit = super::members::commit_of(&m::GroupId(text(id)), &topic, 0);
        assert_eq!(broker.connect().ask(&commit, 8).expect("an answer").topics[0].partitions[0].error_code, 0);
        open_transaction(&broker, &topic, &StrBytes::from_string(id.clone()));
    }
    for (command, column) in [("group", "group"), ("txn", "transactional_id")] {
        let table = done(&broker, &[command, "list"], "");
        assert!(table.contains(r"\u001b[2J\nforged\u009b") && !table.contains(['\x1b', '\u{9b}']), "{table:?}");
        assert!(table.lines().all(|line| line.len() < 400), "{table:?}");
        let rows = rows(&broker, &[command, "list"]);
        assert!(ids.iter().all(|id| rows.iter().any(|row| row[column] == id.as_str())), "JSON has the whole ids");
    }
}

/// Runs a node that cannot start, because its data directory is below a file.
fn failed_start(variable: &str, value: &str) -> Output {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    Node::serve().data_dir(file.path().join("data")).env(variable, value).refusal()
}

#[test]
fn a_non_boolean_bypass_fsync_value_fails_startup() {
    for value in ["\"false\"", "disabled", "fasle"] {
        let Output { code, err, .. } = failed_start("KATOMIC_UNSAFE_BYPASS_FSYNC", value);
        assert!(code == Some(2) && err.contains("KATOMIC_UNSAFE_BYPASS_FSYNC take true or false"), "{value}: {err}");
    }
}

#[test]
fn only_an_unoptimised_node_warns_of_its_build_and_only_once() {
    let Some(broker) = Broker::own(&[]) else { return };
    // Cargo's directory names the profile. `fast` has debug assertions too, but is optimised.
    let is_unoptimised = BUILT_BINARY.ends_with("/debug/katomic");
    let log = broker.log();
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("unoptimised build")).collect();
    assert_eq!(warnings.len(), usize::from(is_unoptimised), "{log}");
    let words = ["WARN", "measuring", "production", "without --debug"];
    assert!(warnings.iter().all(|line| words.iter().all(|word| line.contains(word))), "{log}");
}

#[test]
fn a_fatal_error_is_printed_under_every_log_filter() {
    for filter in ["warning", "off", "katomic::log=debug", "katomic=off", "katomic::fatal=off"] {
        let Output { code, err, .. } = failed_start("KATOMIC_LOG", filter);
        assert!(code == Some(1) && err.contains("the node stopped error=data directory"), "{filter}: {err}");
    }
    let Output { code, err, .. } = failed_start("KATOMIC_LOG", "verbose");
    assert!(code == Some(2) && err.contains("verbose is no level"), "{err}");
}

#[test]
fn the_cli_describes_resets_and_deletes_a_group() {
    let broker = Broker::start();
    let name = fresh("cli").to_string();
    done(&broker, &["topic", "create", &name, "--partitions", "1"], "");
    done(&broker, &["topic", "produce", &name], "a\nb\nc\nd\n");
    let group = fresh("cli").to_string();
    let reset = ["group", "reset", &group, "--create", "--topic", &name, "--to"];
    let would = rows(&broker, &[&reset[..], &["3"]].concat());
    assert_eq!((&would[0]["after"], &would[0]["done"]), (&json!(3), &json!(false)));
    let Output { is_ok, err, .. } = broker.cli(&["group", "describe", &group]).run();
    assert!(!is_ok, "nothing was done, so there is no group: {err}");

    rows(&broker, &[&reset[..], &["3", "--execute"]].concat());
    let described = rows(&broker, &["group", "describe", &group]);
    assert_eq!(
        (&described[0]["committed"], &described[0]["log_end"], &described[0]["lag"]),
        (&json!(3), &json!(4), &json!(1))
    );
    assert!(rows(&broker, &["group", "list"]).iter().any(|row| row["group"] == group.as_str()));
    let moved = rows(&broker, &[&reset[..], &["earliest", "--execute"]].concat());
    assert_eq!((&moved[0]["before"], &moved[0]["after"]), (&json!(3), &json!(0)));
    // No record is as late: behind the last one.
    let moved = rows(&broker, &[&reset[..], &["@99999999999999"]].concat());
    assert_eq!(moved[0]["after"], 4);
    done(&broker, &["group", "delete", &group], "");
    assert!(rows(&broker, &["group", "list"]).iter().all(|row| row["group"] != group.as_str()));
}

/// Leaves a transaction open that has one record in the topic.
pub fn open_transaction(broker: &Broker, topic: &m::TopicName, id: &StrBytes) {
    let mut producer = Producer::over(broker.connect(), &m::TransactionalId(id.clone()));
    assert_eq!(producer.produce(topic, batch(producer.writer, 0, &["x"]), 12).0, 0);
}

#[test]
fn the_cli_lists_describes_and_aborts_an_open_transaction() {
    let broker = Broker::start();
    let topic = broker.topic(1);
    let id = fresh("cli");
    open_transaction(&broker, &topic, &id);

    let of =
        |rows: Vec<Value>| rows.into_iter().find(|row| row["transactional_id"] == id.as_str()).expect("it is listed");
    assert_eq!(of(rows(&broker, &["txn", "list"]))["state"], "Ongoing");
    let described = of(rows(&broker, &["txn", "describe", &id]));
    assert_eq!(described["topics"], json!([format!("{}[0]", topic.as_str())]));
    done(&broker, &["txn", "abort", &id], "");
    let err = refused(&broker, &["txn", "abort", &id], "");
    assert!(err.contains("no open transaction"), "{err}");
    assert_eq!(done(&broker, &["topic", "consume", topic.as_str()], ""), "");
}

#[test]
fn the_data_of_a_stopped_node_is_checked_and_damage_is_found() {
    let mut broker = Broker::start_with(&["katomic.checkpoint.interval.ms=200"]);
    let Some(dir) = broker.data_dir() else { return };
    let name = fresh("cli").to_string();
    done(&broker, &["topic", "create", &name, "--partitions", "1"], "");
    done(&broker, &["topic", "produce", &name], &"a line of some length\n".repeat(5_000));
    let directory = dir.to_str().expect("text").to_owned();
    let err = refused(&broker, &["check", &directory], "");
    assert!(err.contains("in use by another process"), "{err}");

    let index = |name: &str| broker.json("/v1/cluster/status")[name].as_u64().unwrap_or(0);
    let written = index("committed");
    // One may have been taken of all that was there: without anything new there is no other.
    done(&broker, &["topic", "produce", &name], "the last\n");
    until("a checkpoint covers the records", || index("checkpoint") >= written);
    broker.kill();
    let found = rows(&broker, &["check", &directory]);
    assert!(found.iter().all(|row| row["ok"] == true), "{found:?}");
    let partitions = found.iter().find(|row| row["what"] == "partitions").expect("it is listed")["found"].to_string();
    assert!(partitions.starts_with("\"1 with "), "{partitions}");

    let wal = std::fs::read_dir(dir.join("log")).expect("it is there").map(|file| file.expect("it is there").path());
    let wal = wal.filter(|path| path.extension().is_some_and(|kind| kind == "wal")).min().expect("a log has a file");
    let dumped = done(&broker, &["dump", wal.to_str().expect("text")], "");
    assert!(dumped.starts_with("file 1 cluster ") && dumped.contains("entry "), "{dumped}");

    let frames = &output::document(&broker, &["dump", wal.to_str().expect("text")])["frames"];
    assert_eq!(frames.as_array().expect("a list").len(), dumped.lines().count() - 2);
    assert!(frames.as_array().expect("a list").iter().any(|frame| frame["kind"] == "entry"), "{frames}");

    let segment = dir.join("topics").join(format!("{name}-0")).join(format!("{:020}.log", 0));
    let mut bytes = std::fs::read(&segment).expect("it is there");
    bytes[1_000] ^= 1;
    std::fs::write(&segment, bytes).expect("it is ours");
    let Output { is_ok, out, .. } = broker.cli(&["check", &directory]).run();
    assert!(!is_ok && out.contains("the checksum does not match"), "{out}");
}

#[test]
fn bench_measures_writes_and_deletes_only_its_own_topic() {
    let broker = Broker::start();
    let name = fresh("bench").to_string();
    let args = ["bench", "--topic", &name, "--clients", "3", "--records", "10", "--size", "100", "--seconds", "1"];
    // If the machine stalls for that second, each client sends only one request.
    let measured = found("clients ask more than once", || {
        Some(rows(&broker, &args)).filter(|measured| measured[0]["requests"].as_f64().expect("a number") > 3.0)
    });
    let number = |column: &str| measured[0][column].as_f64().expect("a number");
    assert!(number("p50_ms") > 0.0 && number("p99_ms") <= number("max_ms"), "{measured:?}");
    // The last requests begin within the second and may end after it.
    let most = 10.0 * number("requests");
    assert!(number("records_per_s") <= most && number("records_per_s") > 0.1 * most, "{measured:?}");
    assert!(rows(&broker, &["topic", "list"]).iter().all(|row| row["topic"] != name.as_str()));
    done(&broker, &["topic", "create", &name], "");
    let err = refused(&broker, &args, "");
    assert!(err.contains("TopicAlreadyExists"), "somebody's topic is not written to, nor deleted: {err}");
    assert!(rows(&broker, &["topic", "list"]).iter().any(|row| row["topic"] == name.as_str()));
}

#[test]
fn the_top_completions_and_man_commands_print_their_output() {
    let broker = Broker::start();
    if let Some(admin) = broker.admin() {
        let shown = done(&broker, &["top", "--admin-addr", admin, "--count", "2", "--every", "1"], "");
        assert!(shown.contains("leader") && shown.contains("transactions 0 committed/s"), "{shown}");
    }
    assert!(done(&broker, &["completions", "bash"], "").contains("complete -F _katomic"));
    assert!(done(&broker, &["man"], "").contains(".TH katomic 1"));
}

#[test]
fn the_version_flag_prints_the_highest_supported_feature_level() {
    let broker = Broker::start();
    let Some(level) = broker.metric("katomic_feature_level_supported") else { return };
    let expected = format!("katomic {} (feature level {level})\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(done(&broker, &["--version"], ""), expected);
}

#[test]
fn every_command_gets_a_manual_page() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("man1");
    assert_eq!(done(&Broker::start(), &["man", "--dir", dir.to_str().unwrap()], ""), "");
    for (page, word) in [("katomic.1", "serve"), ("katomic-serve.1", "seeds"), ("katomic-backup-verify.1", "scratch")] {
        assert!(std::fs::read_to_string(dir.join(page)).unwrap().contains(word), "{page}");
    }
}
