//! A cluster of three nodes.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{self as m, TopicName};
use serde_json::Value;

use super::http::{has_status, json_page, page_of, series};
use super::{Machine, Node, found, is_foreign, katomic, port, until};
use crate::client::{Client, fresh};
use crate::requests::{creation_of, init_of, new_topic};

const TIMED_OUT: i16 = 7;
const ALREADY_EXISTS: i16 = 36;
const NOT_CONTROLLER: i16 = 41;

fn has_latest_level(node: &Machine) -> bool {
    let page = page_of(&node.admin, "/metrics").unwrap_or_default().1;
    series(&page, "katomic_feature_level")
        .is_some_and(|it| Some(it) == series(&page, "katomic_feature_level_supported"))
}

/// Three nodes with ids 1 to 3, in racks r1 to r3.
pub struct Cluster {
    pub nodes: [Machine; 3],
    template: Node,
    _dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts the nodes and waits until each serves. Returns `None` if `BOOTSTRAP` is set.
    pub fn start(settings: &[&str]) -> Option<Self> {
        Self::start_from(|_| Node::serve(), settings)
    }

    /// Starts nodes on which [`Machine::hang_disk`] works. Returns `None` if `BOOTSTRAP` is set.
    pub fn start_hangable(settings: &[&str]) -> Option<Self> {
        Self::start_from(|dir| Node::serve().env("LD_PRELOAD", super::sickness::hanging_library(dir)), settings)
    }

    fn start_from(node: impl FnOnce(&Path) -> Node, settings: &[&str]) -> Option<Self> {
        if is_foreign() {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let nodes = [1, 2, 3].map(|node| Machine::within(&dir, node));
        let mut cluster = Self { nodes, template: node(dir.path()).settings(settings), _dir: dir };
        (1..=3).for_each(|node| cluster.restart(node, &[]));
        cluster.await_leader();
        // A node that still replays its log refuses what an operator asks of it.
        until("every node serves", || cluster.nodes.iter().all(|node| has_status(&node.admin, "ready")));
        if !settings.iter().any(|setting| setting.starts_with("katomic.feature.level.max")) {
            until("the feature level has risen", || cluster.nodes.iter().all(has_latest_level));
        }
        Some(cluster)
    }

    pub fn node(&self, id: usize) -> &Machine {
        &self.nodes[id - 1]
    }

    pub fn kafka_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.kafka.clone()).collect()
    }

    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// Kills a node and starts it again. These further settings hold for every later start.
    pub fn restart(&mut self, node: usize, settings: &[&str]) {
        self.template = self.template.clone().settings(settings);
        let own = self.template.clone().flags(&format!("--node-id {node} --rack r{node}")).seeds(&self.nodes);
        self.nodes[node - 1].start(&own);
    }

    /// Kills nodes and starts them again on other ports.
    pub fn relocate(&mut self, nodes: &[usize]) {
        for node in nodes {
            let machine = &mut self.nodes[node - 1];
            machine.kill();
            (machine.kafka, machine.admin, machine.rpc) = (port(), port(), port());
        }
        nodes.iter().for_each(|node| self.restart(*node, &[]));
    }

    /// Kills a node and starts it with an empty directory.
    pub fn empty(&mut self, node: usize) {
        self.nodes[node - 1].erase();
        self.restart(node, &[]);
    }

    /// Asks node `at` to transfer the leadership until node `to` leads.
    pub fn transfer(&self, at: usize, to: usize) {
        until(&format!("node {to} leads"), || {
            katomic(&format!("cluster transfer --to {to}")).admin(&self.node(at).admin).run();
            self.leader() == Some(to)
        });
    }

    pub fn terminate(&mut self, node: usize) {
        self.nodes[node - 1].terminate();
    }

    pub fn kill(&mut self, node: usize) {
        self.nodes[node - 1].kill();
    }

    pub fn connect(&self, node: usize) -> Option<Client> {
        Client::connect(&self.node(node).kafka)
    }

    pub fn metadata(&self, node: usize, topic: Option<&TopicName>) -> Option<m::MetadataResponse> {
        use m::metadata_request::MetadataRequestTopic;
        let topics = topic.map(|topic| vec![MetadataRequestTopic::default().with_name(Some(topic.clone()))]);
        let request = m::MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false);
        let mut client = self.connect(node)?;
        // A node without a leader would refer a client without a name, and so guess a leader.
        client.ask(&crate::client::hello("wire"), 3)?;
        client.ask(&request, 12)
    }

    /// The node that serves as the leader.
    pub fn leader(&self) -> Option<usize> {
        let init = init_of(&m::TransactionalId(fresh("any")), 1_000);
        (1..=3).find(|node| {
            self.connect(*node).and_then(|mut client| client.ask(&init, 4)).is_some_and(|answer| answer.error_code == 0)
        })
    }

    /// The same, once there is one: a machine that stands still for half a second is reason enough for an election.
    pub fn await_leader(&self) -> usize {
        found("a leader serves", || self.leader())
    }

    /// Waits until every running node has applied what any of them has applied by now. Call it between a write and a
    /// read at a follower.
    pub fn await_applied(&self) {
        let applied = |node: &Machine| series(&page_of(&node.admin, "/metrics")?.1, "katomic_raft_applied_index");
        let running: Vec<&Machine> = self.nodes.iter().filter(|node| node.is_started()).collect();
        let goal = running.iter().map(|node| found("the node has metrics", || applied(node))).fold(0.0, f64::max);
        until("every follower has applied the writes", || running.iter().all(|node| applied(node) >= Some(goal)));
    }

    /// Who leads, in which term, and who is out of step, if all nodes that run say the same. A new leader needs a
    /// moment to miss a killed node, and that must not count as a change.
    fn standing(&self) -> Option<(usize, Value, Value)> {
        let told = |node: &Machine| {
            let page = |path| json_page(&node.admin, path);
            let (health, view) = (page("/v1/cluster/health_overview")?, page("/v1/cluster_view")?);
            Some((health["controller_id"].clone(), view["version"].clone(), health["nodes_down"].clone()))
        };
        let mut told: Vec<_> = self.nodes.iter().filter_map(told).collect();
        told.dedup();
        let (leader, term, down) = told.pop().filter(|_| told.is_empty())?;
        let is_missed = |id: usize| down.as_array().is_some_and(|down| down.contains(&id.into()));
        let is_settled = (1..=3).all(|id| self.node(id).is_started() || is_missed(id));
        is_settled.then_some((usize::try_from(leader.as_i64()?).ok()?, term, down))
    }

    /// What `look` finds, which is told who leads. It looks again if another node was elected meanwhile: what it saw
    /// then proves nothing. So `look` must be safe to repeat: let it create the topics and groups that it changes.
    pub fn while_led<T>(&self, mut look: impl FnMut(usize) -> T) -> T {
        found("nobody else is elected meanwhile", || {
            let before = self.standing().filter(|_| self.leader().is_some())?;
            let looked = catch_unwind(AssertUnwindSafe(|| look(before.0)));
            (self.standing() == Some(before)).then(|| looked.unwrap_or_else(|failure| resume_unwind(failure)))
        })
    }

    /// A topic of one partition, asked for at `node`, which waits so long for somebody to lead.
    pub fn created_by(&self, node: usize, patience: Duration) -> TopicName {
        let name = TopicName(fresh("cluster"));
        let request = creation_of(new_topic(&name, 1).with_replication_factor(3));
        let began = Instant::now();
        let mut may_exist = false;
        until("the topic is created", || {
            let response = self.connect(node).and_then(|mut client| client.ask(&request, 7));
            let code = response.as_ref().map_or(TIMED_OUT, |response| response.topics[0].error_code);
            let done = code == 0 || (code == ALREADY_EXISTS && may_exist);
            // Who stops leading meanwhile does not know whether it was done.
            let again = code == TIMED_OUT || (code == NOT_CONTROLLER && began.elapsed() >= patience);
            assert!(done || again, "{response:?}");
            may_exist = true;
            done
        });
        name
    }

    /// The same, known by every node.
    pub fn topic_by(&self, node: usize) -> TopicName {
        let name = self.created_by(node, Duration::ZERO);
        until("every node has the topic", || {
            (1..=3).all(|node| self.metadata(node, Some(&name)).is_some_and(|answer| answer.topics[0].error_code == 0))
        });
        name
    }
}
