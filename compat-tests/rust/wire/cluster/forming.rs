//! How clusters form: a first node and others that name it, or founders that all name each other, with ids that are
//! given or assigned. These tests start their own nodes, also if `BOOTSTRAP` is set.

mod hazards;
mod secured;

use kafka_protocol::messages as m;
use serde_json::Value;

use crate::client::Client;
use crate::harness::http::{has_status, page_of};
use crate::harness::{Machine, Node, issue_certificates, katomic, port, until};

const REDPANDA: &str = "redpanda start";
const READY_LINES: [&str; 2] = ["Started Kafka API server", "Successfully started Redpanda!"];

/// Addresses and directories for nodes, which a test starts one by one. They are named by their position.
struct Nodes {
    all: Vec<Machine>,
    dir: tempfile::TempDir,
}

impl Nodes {
    fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { all: (0..count).map(|at| Machine::within(&dir, at)).collect(), dir }
    }

    /// Starts a first node and others that name it, without ids, and waits until all vote.
    fn formed(count: usize, spare: usize) -> Self {
        let mut nodes = Self::new(count + spare);
        nodes.start(0, "serve", &[]);
        (1..count).for_each(|at| nodes.start(at, "serve", &[0]));
        nodes.await_voters(&(0..count).collect::<Vec<_>>());
        nodes
    }

    /// Starts a node with these words, its addresses and these seeds. Its earlier output is discarded.
    fn start(&mut self, at: usize, words: &str, seeds: &[usize]) {
        let node = Node::of(katomic(words).current_dir(&self.dir)).seeds(seeds.iter().map(|seed| &self.all[*seed]));
        self.all[at].start_with_new_log(&node);
    }

    fn await_log(&self, at: usize, text: &str) {
        until(&format!("node {at} logs `{text}`"), || self.all[at].log().contains(text));
    }

    /// Waits until a node exits with an error, and checks its reason.
    fn await_failure(&mut self, at: usize, reason: &str) {
        until(&format!("node {at} stops"), || self.all[at].has_failed());
        assert!(self.all[at].log().contains(reason), "{}", self.all[at].log());
    }

    /// Returns the id in a node's `node.json`.
    fn id(&self, at: usize) -> Option<u64> {
        let stored = std::fs::read(self.all[at].data_dir.join("node.json")).ok()?;
        serde_json::from_slice::<Value>(&stored).unwrap()["node_id"].as_u64()
    }

    fn status(&self, at: usize) -> Option<Value> {
        let (_, page) = page_of(&self.all[at].admin, "/v1/cluster/status").filter(|(code, _)| *code == 200)?;
        serde_json::from_str(&page).ok()
    }

    /// Returns the ids of the members that a node knows, and whether each votes.
    fn members(&self, at: usize) -> Vec<(u64, bool)> {
        let members = self.status(at).and_then(|status| status["members"].as_array().cloned()).unwrap_or_default();
        members.iter().map(|member| (member["node_id"].as_u64().unwrap(), member["voter"] == true)).collect()
    }

    /// Returns whether every membership change is committed. During joint consensus the new voters are listed already,
    /// but an election still needs a majority of the old ones.
    fn is_settled(&self, at: usize) -> bool {
        self.status(at).is_some_and(|status| status["changing"] == false && status["committed"] == status["last"])
    }

    /// Waits until these nodes are ready, and are all the members of one cluster, and vote. Returns their ids.
    fn await_voters(&self, nodes: &[usize]) -> Vec<u64> {
        let mut ids = Vec::new();
        until(&format!("nodes {nodes:?} are one cluster"), || {
            ids = nodes.iter().filter_map(|at| self.id(*at)).collect();
            let mut voters: Vec<_> = ids.iter().map(|id| (*id, true)).collect();
            voters.sort_unstable();
            let is_ready = |at: usize| has_status(&self.all[at].admin, "ready");
            ids.len() == nodes.len()
                && nodes.iter().all(|at| is_ready(*at) && self.members(*at) == voters && self.is_settled(*at))
        });
        ids
    }

    /// Runs `katomic cluster` with these words against a node, until it succeeds.
    fn operate(&self, at: usize, words: &str) {
        katomic(&format!("cluster {words}")).admin(&self.all[at].admin).until_ok();
    }

    fn metadata(&self, at: usize) -> Option<m::MetadataResponse> {
        Client::connect(&self.all[at].kafka)?.ask(&m::MetadataRequest::default(), 12)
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
    assert!(!nodes.all[1].data_dir.join("joining").exists());

    (0..3).for_each(|at| nodes.all[at].kill());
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
        let log = nodes.all[at].log();
        assert!(READY_LINES.iter().all(|ready| log.lines().filter(|line| line.ends_with(ready)).count() == 1), "{log}");
        assert_eq!(nodes.metadata(at).unwrap().controller_id.0, 0);
    }
    nodes.await_voters(&[2]);
    for at in [2, 3] {
        assert!(!READY_LINES.iter().any(|ready| nodes.all[at].log().contains(ready)), "{}", nodes.all[at].log());
    }
}
