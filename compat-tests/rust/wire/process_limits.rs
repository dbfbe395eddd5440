//! The limits of a process hold from its start, and on every port.

use std::io::ErrorKind;
use std::net::TcpStream;

use super::client::{Client, NO_PID, batch};
use super::harness::http::{begin, has_status, page_of, send, series};
use super::harness::{Broker, Machine, Node, is_foreign, katomic, port, until};

/// The node's `ulimit -n`. A flood has as many connections.
const OPEN_FILES: usize = 300;

fn with_few_files() -> Node {
    let script = format!(r#"ulimit -n {OPEN_FILES} && exec "$0" "$@""#);
    Node::of(katomic("serve").wrapper(&["sh", "-c", &script])).settings(&["katomic.http.proxy.addr={http}"])
}

/// Opens more connections than the node can have, and keeps those that it has not closed yet.
fn flood_with(connect: impl Fn() -> TcpStream) -> Vec<TcpStream> {
    let is_open = |stream: &TcpStream| match stream.peek(&mut [0]) {
        Ok(count) => count > 0,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    };
    let mut streams = Vec::new();
    for _ in 0..OPEN_FILES {
        let stream = connect();
        stream.set_nonblocking(true).unwrap();
        streams.push(stream);
        streams.retain(is_open);
    }
    streams
}

fn flood(address: &str) -> Vec<TcpStream> {
    flood_with(|| TcpStream::connect(address).unwrap())
}

/// Waits until the admin port and the log show that a port has refused connections.
fn await_refusals(node: &Machine, port: &str) {
    let name = format!("katomic_connections_refused_total{{port=\"{port}\"}}");
    until(&name, || page_of(&node.admin, "/metrics").and_then(|(_, page)| series(&page, &name)) > Some(0.0));
    let is_refusal = |line: &str| line.contains("connection refused") && line.contains(&format!("\"{port}\""));
    until("the refusal is logged", || node.log().lines().any(is_refusal));
}

/// Produces a record, and waits until the node has opened a segment for it.
fn assert_writes_a_segment(broker: &Broker, client: &mut Client, topic: &kafka_protocol::messages::TopicName) {
    assert_eq!(client.produce(topic, batch(NO_PID, -1, &["kept"])).error_code, 0);
    until("it is in a segment", || broker.segment_sizes(topic).iter().sum::<u64>() > 0);
}

#[test]
fn a_flood_on_any_port_is_refused_and_leaves_the_node_and_its_other_ports_working() {
    let registry = port();
    let node = with_few_files().settings(&[format!("katomic.registry.addr={registry}")]);
    let Some(broker) = node.start_own() else { return };
    let machine = broker.machine().unwrap();
    let ports = [
        ("http-proxy", &machine.http),
        ("schema-registry", &registry),
        ("rpc", &machine.rpc),
        ("admin", &machine.admin),
        ("kafka", &machine.kafka),
    ];
    let mut floods = Vec::new();
    for (name, address) in ports {
        // A new client gets in, although the earlier ports are full.
        let topic = broker.topic(1);
        let mut client = broker.connect();
        if name == "schema-registry" {
            until("the registry answers", || {
                send(address, "GET /subjects", &[], "").is_some_and(|it| it.status == 200)
            });
        }
        floods.push(flood(address));
        await_refusals(machine, name);
        assert_writes_a_segment(&broker, &mut client, &topic);
    }
    assert!(!broker.log().contains("Too many open files"));
    drop(floods);
    until("the proxy answers again", || send(&machine.http, "GET /topics", &[], "").is_some_and(|it| it.status == 200));
}

#[test]
fn clients_that_fill_every_node_do_not_keep_a_restarted_node_out() {
    if is_foreign() {
        return;
    }
    let mut nodes = [(); 3].map(|()| Machine::new());
    let commands = [1, 2, 3].map(|id| with_few_files().flags(&format!("--node-id {id}")).seeds(&nodes));
    nodes.iter_mut().zip(&commands).for_each(|(node, command)| node.start(command));
    until("every node serves", || nodes.iter().all(|node| has_status(&node.admin, "ready")));
    let mut floods = Vec::new();
    for node in &nodes {
        // On a follower, each of these also takes a connection to the leader.
        floods.push(flood_with(|| {
            begin(&node.http, "GET /v1/groups/g/offsets", "HTTP/1.1", &["Host: node"], "").unwrap()
        }));
        floods.push(flood(&node.kafka));
        await_refusals(node, "kafka");
    }
    nodes[2].start(&commands[2]);
    until("it has caught up", || has_status(&nodes[2].admin, "ready"));
    for node in &mut nodes {
        assert_eq!(node.exit_status(), None);
        assert!(!node.log().contains("Too many open files"));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_memory_limit_applies_before_the_log_is_replayed() {
    // No machine has eight times as much, so the node always lowers it.
    let unwritten = format!("katomic.segment.unwritten.bytes.max={}", 1_u64 << 40);
    let Some(broker) = Node::serve().settings(&[unwritten]).start_own() else { return };
    let log = broker.log();
    let fitted = log.find("fitted these settings to the memory limit").expect("the limit is read");
    let replayed = log.find("the log is replayed").expect("every start replays the log");
    assert!(fitted < replayed, "{log}");
}
