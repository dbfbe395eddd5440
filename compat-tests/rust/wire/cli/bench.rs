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
fn bench_deletes_its_topics_after_ctrl_c_and_after_the_end_of_its_terminal() {
    let Some(broker) = Broker::own(&[]) else { return };
    for signal in [Signal::INT, Signal::HUP] {
        let bench = katomic("bench --transactions --clients 3 --seconds 19").wrapper(&["env", "--default-signal=HUP"]);
        let mut child = bench.bootstrap(broker.addr()).spawn();
        await_commits(&mut child);
        kill_process(Pid::from_child(&child), signal).unwrap();
        let output = child.wait_with_output().unwrap();
        let is_interrupted = String::from_utf8_lossy(&output.stderr).contains("interrupted");
        assert!(!output.status.success() && is_interrupted, "{output:?}");
        assert!(rows(&broker, &["topic", "list"]).is_empty());
    }
}

#[test]
fn bench_ignores_sighup_under_nohup_and_names_the_remedy_for_topics_that_exist() {
    let Some(broker) = Broker::own(&[]) else { return };
    let bench = || katomic("bench --transactions --seconds 4").bootstrap(broker.addr());
    let mut child = bench().wrapper(&["nohup"]).spawn();
    await_commits(&mut child);
    kill_process(Pid::from_child(&child), Signal::HUP).unwrap();
    let second = bench().run().failed();
    assert!(second.err.contains("TopicAlreadyExists") && second.err.contains("--topic"), "{}", second.err);
    assert!(child.wait_with_output().unwrap().status.success());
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

/// Changes a request, or the client's connection, before the request goes on to the node.
type Fault = fn(&mut [u8], &TcpStream);

/// Starts a node behind a relay that applies `fault` to the first request of one API. Returns the relay's address too.
fn with_first(api: ApiKey, fault: Fault) -> Option<(Broker, String)> {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap().to_string();
    let broker = Node::serve().flags(&format!("--advertise-kafka-addr {address}")).start_own()?;
    let upstream = broker.addr().to_owned();
    let pass_on = move |mut client: TcpStream, mut node: TcpStream, seen: &AtomicUsize| -> std::io::Result<()> {
        loop {
            let mut size = [0; 4];
            client.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            client.read_exact(&mut frame)?;
            if frame[..2] == (api as i16).to_be_bytes() && seen.fetch_add(1, Ordering::Relaxed) == 0 {
                fault(&mut frame, &client);
            }
            node.write_all(&[&size[..], &frame].concat())?;
        }
    };
    std::thread::spawn(move || {
        let seen = Arc::new(AtomicUsize::new(0));
        for client in relay.incoming().map(Result::unwrap) {
            let node = TcpStream::connect(&upstream).unwrap();
            let (mut from, mut to) = (node.try_clone().unwrap(), client.try_clone().unwrap());
            let seen = seen.clone();
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || pass_on(client, node, &seen));
        }
    });
    Some((broker, address))
}

#[test]
fn bench_deletes_a_topic_whose_creation_got_no_response() {
    let lose_response: Fault = |_, client| client.shutdown(std::net::Shutdown::Both).unwrap();
    let Some((broker, address)) = with_first(ApiKey::CreateTopics, lose_response) else { return };
    katomic("bench --transactions --seconds 1 --warmup 0").bootstrap(&address).run().ok();
    assert!(rows(&broker, &["topic", "list"]).is_empty());
}

#[test]
fn bench_fails_if_a_broker_acknowledges_a_commit_and_drops_it() {
    // Only the number of tagged fields follows the flag for a commit.
    let abort: Fault = |frame, _| *frame.iter_mut().nth_back(1).unwrap() = 0;
    let Some((broker, address)) = with_first(ApiKey::EndTxn, abort) else { return };
    let output = katomic("bench --transactions --seconds 1 --warmup 0").bootstrap(&address).run().failed();
    assert!(output.err.contains("the check has failed: 1 transaction committed, but missing"), "{}", output.err);
    assert!(output.out.is_empty() && rows(&broker, &["topic", "list"]).is_empty());
}
