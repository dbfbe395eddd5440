//! `katomic bench --transactions` on one node, on two, and through faults.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::ApiKey;
use rustix::process::{Pid, kill_process};
use serde_json::Value;

use super::{refused, rows};
use crate::harness::{Broker, Cluster, Node, Signal, found, katomic};

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is no number"))
}

/// Reads the progress of a run until it reports commits after the warm-up.
fn await_commits(child: &mut Child) {
    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let has_commits =
        |line: String| line.ends_with("a second") && !line.contains("warming") && !line.contains(" 0 transactions");
    assert!(lines.any(has_commits), "the run has ended");
}

#[test]
fn bench_runs_transactions_with_either_protocol_counts_their_entries_and_deletes_its_topics() {
    let Some(broker) = Broker::own(&[]) else { return };
    for (flags, protocol, entries) in [("", 2, 1.0), ("--protocol 1 --records 3 --size 0", 1, 2.0)] {
        let command = katomic(&format!("bench --transactions --producers 2 --seconds 1 --json {flags}"));
        // A stall of the machine makes a node log transactions, which takes more entries.
        let row = found("a run has the usual entries", || {
            let result: Value = serde_json::from_str(&command.clone().bootstrap(broker.addr()).run().ok()).unwrap();
            Some(result["brokers"][0].clone()).filter(|row| (number(&row["entries"]) - entries).abs() < 0.3)
        });
        assert_eq!((&row["protocol"], &row["failed"]), (&protocol.into(), &0.into()), "{row}");
        assert!(number(&row["committed"]) >= number(&row["per_second"]).floor(), "{row}");
        assert!(number(&row["p50_ms"]) > 0.0 && number(&row["p50_ms"]) <= number(&row["p99.9_ms"]), "{row}");
        assert!(rows(&broker, &["topic", "list"]).is_empty());
    }
    assert!(broker.metric("katomic_sequencer_lock_held_seconds_total").unwrap() > 0.0);
    broker.cli(&["topic", "create", "katomic-bench-b"]).run().ok();
    assert!(refused(&broker, &["bench", "--transactions"], "").contains("katomic-bench-b: CreateTopics: TopicAlready"));
    let topics = rows(&broker, &["topic", "list"]);
    assert!(topics.len() == 1 && topics[0]["topic"] == "katomic-bench-b", "only its own are deleted: {topics:?}");
    assert!(refused(&broker, &["bench", "--vs", "other:9092"], "").contains("--transactions"));
    assert!(refused(&broker, &["bench", "--transactions", "-r", "100000", "-s", "900000"], "").contains("1 GiB"));
}

#[test]
fn bench_compares_two_brokers_in_turns() {
    let (Some(first), Some(second)) = (Broker::own(&[]), Broker::own(&[])) else { return };
    let words = format!("bench --transactions --seconds 1 --warmup 0 --rounds 2 --vs {}", second.addr());
    let output = katomic(&words).bootstrap(first.addr()).run();
    let turns = output.err.lines().filter(|line| line.contains("round") && !line.contains("warming"));
    assert_eq!(Vec::from_iter(turns.map(|line| line.contains(first.addr()))), [true, false, true, false]);
    let table = output.ok();
    let title = format!("{} ÷ {}, median and range of 2 rounds:\n  per second", first.addr(), second.addr());
    assert!(table.contains(&title) && table.ends_with("Every commit is stored once.\n"), "{table}");
    assert!(rows(&second, &["topic", "list"]).is_empty());
}

#[test]
fn bench_deletes_its_topics_after_ctrl_c() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut child = katomic("bench --transactions --clients 3 --seconds 19").bootstrap(broker.addr()).spawn();
    await_commits(&mut child);
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("interrupted"), "{output:?}");
    assert!(rows(&broker, &["topic", "list"]).is_empty());
}

#[test]
fn bench_goes_on_after_the_death_of_the_only_node_that_it_was_given() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let mut child =
        katomic("bench --transactions --clients 3 --seconds 5").bootstrap(&cluster.node(leader).kafka).spawn();
    await_commits(&mut child);
    cluster.kill(leader);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success() && output.stdout.ends_with(b"Every commit is stored once.\n"), "{output:?}");
}

/// Passes requests on, but turns the first commit of all connections into an abort.
fn drop_a_commit(mut client: TcpStream, mut node: TcpStream, commits: &AtomicUsize) -> std::io::Result<()> {
    loop {
        let mut size = [0; 4];
        client.read_exact(&mut size)?;
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        client.read_exact(&mut frame)?;
        if frame[..2] == (ApiKey::EndTxn as i16).to_be_bytes() && commits.fetch_add(1, Ordering::Relaxed) == 0 {
            // Only the number of tagged fields follows this flag.
            *frame.iter_mut().nth_back(1).unwrap() = 0;
        }
        node.write_all(&[&size[..], &frame].concat())?;
    }
}

#[test]
fn bench_fails_if_a_broker_acknowledges_a_commit_and_drops_it() {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap().to_string();
    let Some(broker) = Node::serve().flags(&format!("--advertise-kafka-addr {address}")).start_own() else { return };
    let upstream = broker.addr().to_owned();
    std::thread::spawn(move || {
        let commits = Arc::new(AtomicUsize::new(0));
        for client in relay.incoming().map(Result::unwrap) {
            let node = TcpStream::connect(&upstream).unwrap();
            let (mut from, mut to) = (node.try_clone().unwrap(), client.try_clone().unwrap());
            let commits = commits.clone();
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || drop_a_commit(client, node, &commits));
        }
    });
    let output = katomic("bench --transactions --seconds 1 --warmup 0").bootstrap(&address).run().failed();
    assert!(output.err.contains("the check has failed: 1 transaction committed, but missing"), "{}", output.err);
    assert!(output.out.is_empty() && rows(&broker, &["topic", "list"]).is_empty());
}
