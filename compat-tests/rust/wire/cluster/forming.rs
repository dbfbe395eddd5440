//! How clusters form: a first node and others that name it, or founders that all name each other, with ids that are
//! given or assigned. These tests start their own nodes, also if `BOOTSTRAP` is set.

mod hazards;
mod secured;

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use kafka_protocol::messages as m;
use serde_json::Value;

use crate::client::{Client, asked, port, until};

const REDPANDA: &str = "redpanda start";
const READY_LINES: [&str; 2] = ["Started Kafka API server", "Successfully started Redpanda!"];

struct Node {
    kafka: String,
    admin: String,
    rpc: String,
    process: Option<Child>,
}

/// Addresses and directories for nodes, which a test starts one by one. They are named by their position.
struct Nodes {
    all: Vec<Node>,
    dir: tempfile::TempDir,
}

impl Nodes {
    fn new(count: usize) -> Self {
        let node = |_| Node { kafka: port(), admin: port(), rpc: port(), process: None };
        Self { all: (0..count).map(node).collect(), dir: tempfile::tempdir().unwrap() }
    }

    /// Starts a first node and others that name it, without ids, and waits until all vote.
    fn formed(count: usize, spare: usize) -> Self {
        let mut nodes = Self::new(count + spare);
        nodes.start(0, "serve", &[]);
        (1..count).for_each(|at| nodes.start(at, "serve", &[0]));
        nodes.await_voters(&(0..count).collect::<Vec<_>>());
        nodes
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_katomic"));
        command.current_dir(&self.dir).args(words.split_whitespace()).stdin(Stdio::null());
        command
    }

    /// Starts a node with these words, its addresses and these seeds. Its earlier output is discarded.
    fn start(&mut self, at: usize, words: &str, seeds: &[usize]) {
        self.kill(at);
        let Node { kafka, admin, rpc, .. } = &self.all[at];
        let mut command = self.command(words);
        command.args(["--kafka-addr", kafka, "--admin-addr", admin, "--rpc-addr", rpc]);
        command.arg("--data-dir").arg(self.data_dir(at));
        if !seeds.is_empty() {
            let seeds: Vec<&str> = seeds.iter().map(|seed| self.all[*seed].rpc.as_str()).collect();
            command.args(["--seeds", &seeds.join(",")]);
        }
        let log = std::fs::File::create(self.dir.path().join(format!("log-{at}"))).unwrap();
        self.all[at].process = Some(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.all[at].process.take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    fn wipe(&mut self, at: usize) {
        self.kill(at);
        std::fs::remove_dir_all(self.data_dir(at)).unwrap();
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("data-{at}"))
    }

    fn log(&self, at: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("log-{at}"))).unwrap_or_default()
    }

    fn await_log(&self, at: usize, text: &str) {
        until(&format!("node {at} logs `{text}`"), || self.log(at).contains(text));
    }

    fn has_failed(&mut self, at: usize) -> bool {
        self.all[at].process.as_mut().unwrap().try_wait().unwrap().is_some_and(|status| !status.success())
    }

    /// Waits until a node exits with an error, and checks its reason.
    fn await_failure(&mut self, at: usize, reason: &str) {
        until(&format!("node {at} stops"), || self.has_failed(at));
        assert!(self.log(at).contains(reason), "{}", self.log(at));
    }

    /// Returns the id in a node's `node.json`.
    fn id(&self, at: usize) -> Option<u64> {
        let stored = std::fs::read(self.data_dir(at).join("node.json")).ok()?;
        serde_json::from_slice::<Value>(&stored).unwrap()["node_id"].as_u64()
    }

    fn status(&self, at: usize) -> Option<Value> {
        let (_, page) = asked(&self.all[at].admin, "GET", "/v1/cluster/status").filter(|(code, _)| *code == 200)?;
        serde_json::from_str(&page).ok()
    }

    /// Returns the ids of the members that a node knows, and whether each votes.
    fn members(&self, at: usize) -> Vec<(u64, bool)> {
        let members = self.status(at).and_then(|status| status["members"].as_array().cloned()).unwrap_or_default();
        members.iter().map(|member| (member["node_id"].as_u64().unwrap(), member["voter"] == true)).collect()
    }

    /// Waits until these nodes are ready, and are all the members of one cluster, and vote. Returns their ids.
    fn await_voters(&self, nodes: &[usize]) -> Vec<u64> {
        let mut ids = Vec::new();
        until(&format!("nodes {nodes:?} are one cluster"), || {
            ids = nodes.iter().filter_map(|at| self.id(*at)).collect();
            let mut voters: Vec<_> = ids.iter().map(|id| (*id, true)).collect();
            voters.sort_unstable();
            let is_ready =
                |at: usize| asked(&self.all[at].admin, "GET", "/v1/status/ready").is_some_and(|it| it.0 == 200);
            ids.len() == nodes.len() && nodes.iter().all(|at| is_ready(*at) && self.members(*at) == voters)
        });
        ids
    }

    /// Runs `katomic cluster` with these words against a node, until it succeeds.
    fn operate(&self, at: usize, words: &str) {
        until(&format!("`cluster {words}` works"), || {
            let mut command = self.command(&format!("cluster {words} --admin-addr {}", self.all[at].admin));
            command.output().unwrap().status.success()
        });
    }

    fn metadata(&self, at: usize) -> Option<m::MetadataResponse> {
        Client::over(TcpStream::connect(&self.all[at].kafka).ok()?).ask(&m::MetadataRequest::default(), 12)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for at in 0..self.all.len() {
            self.kill(at);
            if std::thread::panicking() {
                eprintln!("--- the log of node {at}\n{}", self.log(at));
            }
        }
    }
}

fn sorted(mut ids: Vec<u64>) -> Vec<u64> {
    ids.sort_unstable();
    ids
}

#[test]
fn nodes_without_ids_join_a_seed_that_starts_last_and_keep_their_ids_across_restarts() {
    let mut nodes = Nodes::new(3);
    for at in [2, 1] {
        nodes.start(at, REDPANDA, &[0]);
        nodes.await_log(at, "asking its seeds");
    }
    nodes.start(0, REDPANDA, &[]);
    let ids = nodes.await_voters(&[0, 1, 2]);
    assert_eq!((ids[0], sorted(ids.clone())), (0, vec![0, 1, 2]));
    let told = |at| nodes.metadata(at).map(|metadata| (metadata.cluster_id, metadata.brokers.len()));
    let cluster_id = told(0).unwrap().0;
    until("every node tells clients of three brokers", || (0..3).all(|at| told(at) == Some((cluster_id.clone(), 3))));
    assert!(!nodes.data_dir(1).join("joining").exists());

    (0..3).for_each(|at| nodes.kill(at));
    nodes.start(1, REDPANDA, &[0]);
    nodes.start(2, REDPANDA, &[0]);
    until("two nodes elect a leader", || nodes.status(1).is_some_and(|status| status["leader"].is_u64()));
    nodes.start(0, REDPANDA, &[]);
    assert_eq!(nodes.await_voters(&[0, 1, 2]), ids);
}

#[test]
fn nodes_with_configured_ids_join_a_single_seed_and_become_voters() {
    for (command, seeds_of_first) in [(REDPANDA, &[][..]), ("serve", &[]), ("serve", &[0])] {
        let mut nodes = Nodes::new(3);
        nodes.start(1, &format!("{command} --node-id 2"), &[0]);
        nodes.start(0, &format!("{command} --node-id 5"), seeds_of_first);
        nodes.start(2, &format!("{command} --node-id 9"), &[0]);
        assert_eq!(nodes.await_voters(&[0, 1, 2]), [5, 2, 9]);
    }
}

#[test]
fn different_seed_lists_that_lead_to_the_same_founding_node_form_one_cluster() {
    let mut nodes = Nodes::new(4);
    for (at, seeds) in [(3, &[2][..]), (2, &[0, 1, 2]), (1, &[0, 1]), (0, &[0])] {
        nodes.start(at, "serve", seeds);
    }
    assert_eq!(sorted(nodes.await_voters(&[0, 1, 2, 3])), [0, 1, 2, 3]);
}

#[test]
fn founding_nodes_without_ids_are_assigned_ids_and_a_later_node_joins_them() {
    let mut nodes = Nodes::new(4);
    for at in [3, 2, 0, 1] {
        nodes.start(at, "serve", &[0, 1, 2]);
    }
    let ids = nodes.await_voters(&[0, 1, 2, 3]);
    assert_eq!((sorted(ids[..3].to_vec()), ids[3]), (vec![0, 1, 2], 3));
}

#[test]
fn automatic_node_ids_skip_the_ids_configured_on_other_founding_nodes() {
    let mut nodes = Nodes::new(3);
    for (at, words) in ["serve", "serve --node-id 1", "serve"].into_iter().enumerate() {
        nodes.start(at, words, &[0, 1, 2]);
    }
    let ids = nodes.await_voters(&[0, 1, 2]);
    assert_eq!((ids[1], sorted(ids)), (1, vec![0, 1, 2]));
}

#[test]
fn a_node_restarted_without_an_id_reads_it_from_its_data_directory() {
    let mut nodes = Nodes::new(1);
    nodes.start(0, "serve --node-id 7", &[]);
    nodes.await_voters(&[0]);
    nodes.start(0, "serve", &[]);
    assert_eq!(nodes.await_voters(&[0]), [7]);
    let metadata = nodes.metadata(0).unwrap();
    assert_eq!((metadata.brokers[0].node_id.0, metadata.controller_id.0), (7, 7));
    nodes.start(0, "serve --node-id 0", &[]);
    nodes.await_failure(0, "belongs to node 7, this is node 0");
}

#[test]
fn redpanda_readiness_lines_are_logged_at_any_log_level_but_only_by_redpanda_start() {
    let mut nodes = Nodes::new(5);
    for (at, words) in [REDPANDA, "redpanda start --log off", "serve"].into_iter().enumerate() {
        nodes.start(at, words, &[]);
    }
    // Its seed never starts, so it serves no clients.
    nodes.start(3, REDPANDA, &[4]);
    for at in [0, 1] {
        nodes.await_log(at, READY_LINES[1]);
        let log = nodes.log(at);
        assert!(READY_LINES.iter().all(|ready| log.lines().filter(|line| line.ends_with(ready)).count() == 1), "{log}");
        assert_eq!(nodes.metadata(at).unwrap().controller_id.0, 0);
    }
    nodes.await_voters(&[2]);
    for at in [2, 3] {
        assert!(!READY_LINES.iter().any(|ready| nodes.log(at).contains(ready)), "{}", nodes.log(at));
    }
}
