//! One broker for a test: a node that the test starts, or the broker that `BOOTSTRAP` names.

use std::path::PathBuf;

use kafka_protocol::messages as m;

use super::http::{page_of, series};
use super::{Katomic, Machine, Node, Signal, found, katomic, paths, port, until};
use crate::client::{Client, fresh, now_ms};
use crate::requests::{creation_of, init_of, new_topic, text};

/// Returns whether the tests run against a broker that they have not started.
pub fn is_foreign() -> bool {
    std::env::var("BOOTSTRAP").is_ok()
}

/// The methods that need the node's process, files or admin port return `None` or do nothing for a foreign broker.
pub struct Broker {
    addr: String,
    started: Option<(Machine, Node)>,
}

impl Broker {
    pub fn start() -> Self {
        Node::serve().start()
    }

    /// A foreign broker keeps its own settings.
    pub fn start_with(settings: &[&str]) -> Self {
        Node::serve().settings(settings).start()
    }

    /// For a test that must control its node. Returns `None` if `BOOTSTRAP` is set.
    pub fn own(settings: &[&str]) -> Option<Self> {
        Node::serve().settings(settings).start_own()
    }

    /// For a test of what Apache Kafka lacks.
    pub fn unless_kafka(settings: &[&str]) -> Option<Self> {
        Some(Self::start_with(settings)).filter(|broker| !broker.is_kafka())
    }

    pub fn start_on(machine: Machine, node: Node) -> Self {
        let broker = Self::launch(machine, node);
        broker.wait_until_it_serves();
        broker
    }

    /// The same, without waiting for it.
    pub fn launch(mut machine: Machine, node: Node) -> Self {
        machine.start(&node);
        Self { addr: machine.kafka.clone(), started: Some((machine, node)) }
    }

    pub(super) fn foreign() -> Option<Self> {
        let broker = Self { addr: std::env::var("BOOTSTRAP").ok()?, started: None };
        broker.wait_for_its_coordinators();
        Some(broker)
    }

    /// Kills the node and starts it again with its data and settings. Returns false for a foreign broker.
    pub fn restart(&mut self) -> bool {
        let is_ours = self.start_again();
        if is_ours {
            self.wait_until_it_serves();
        }
        is_ours
    }

    /// The same, without waiting for it.
    pub fn start_again(&mut self) -> bool {
        let Some((machine, node)) = &mut self.started else { return false };
        (machine.admin, machine.rpc) = (port(), port());
        machine.start_with_new_log(node);
        true
    }

    pub fn terminate(&mut self) {
        self.started.iter_mut().for_each(|(machine, _)| machine.terminate());
    }

    pub fn kill(&mut self) {
        self.started.iter_mut().for_each(|(machine, _)| machine.kill());
    }

    pub fn machine(&self) -> Option<&Machine> {
        self.started.as_ref().map(|(machine, _)| machine)
    }

    pub fn signal(&self, signal: Signal) {
        self.machine().into_iter().for_each(|machine| machine.signal(signal));
    }

    pub fn addr(&self) -> &str {
        &self.addr
    }

    pub fn admin(&self) -> Option<&str> {
        Some(&self.machine()?.admin)
    }

    pub fn data_dir(&self) -> Option<PathBuf> {
        Some(self.machine()?.data_dir.clone())
    }

    pub fn connect(&self) -> Client {
        Client::connect(&self.addr).expect("the broker accepts")
    }

    /// Returns a command that talks to this broker.
    pub fn cli(&self, args: &[&str]) -> Katomic {
        katomic("").args(args).bootstrap(&self.addr)
    }

    /// Returns the status and the text of a page of the admin port.
    pub fn page(&self, path: &str) -> Option<(u16, String)> {
        Some(page_of(self.admin()?, path).expect("the node's pages are served"))
    }

    /// Returns the JSON of a page that must have the status 200.
    pub fn json(&self, path: &str) -> serde_json::Value {
        let (status, text) = self.page(path).expect("this test started the node");
        assert_eq!(status, 200, "{text}");
        text.parse().expect("JSON")
    }

    /// A series that is not exported counts as 0.
    pub fn metric(&self, name: &str) -> Option<f64> {
        Some(series(&self.page("/metrics")?.1, name).unwrap_or(0.0))
    }

    /// Returns the sizes of the segment files of a topic's first partition.
    pub fn segment_sizes(&self, topic: &str) -> Vec<u64> {
        let files = paths(&self.data_dir().unwrap().join(format!("topics/{topic}-0"))).into_iter();
        let logs = files.filter(|file| file.extension().is_some_and(|end| end == "log"));
        logs.filter_map(|file| Some(file.metadata().ok()?.len())).collect()
    }

    pub fn resident_bytes(&self) -> Option<u64> {
        self.machine()?.memory_bytes("VmRSS")
    }

    pub fn open_files(&self) -> Option<usize> {
        Some(std::fs::read_dir(self.machine()?.proc_file("fd")).expect("it runs").count())
    }

    /// Returns what the node has logged since its last start.
    pub fn log(&self) -> String {
        self.machine().expect("this test started the node").log()
    }

    /// Some of Apache Kafka's responses differ on purpose.
    pub fn is_kafka(&self) -> bool {
        self.started.is_none() && std::env::var("TARGET").is_ok_and(|target| target == "kafka")
    }

    /// Waits until the backup in `store` has a base, and all that was acknowledged.
    pub fn await_backup(&self, store: &str) {
        let time = now_ms();
        until("the backup has a later entry", || {
            self.connect().new_writer();
            let ranges = katomic("backup list --json --from").arg(store).run().out.parse::<serde_json::Value>();
            ranges.is_ok_and(|ranges| ranges[0]["to_ms"].as_i64() > Some(time))
        });
    }

    fn wait_until_it_serves(&self) {
        let request = m::InitProducerIdRequest::default().with_transactional_id(None);
        found("the node serves", || Client::connect(&self.addr)?.ask(&request, 4).filter(|pair| pair.error_code == 0));
    }

    /// Apache Kafka makes the topics behind its coordinators when they are first asked for.
    fn wait_for_its_coordinators(&self) {
        static READY: std::sync::Once = std::sync::Once::new();
        READY.call_once(|| {
            let find = m::FindCoordinatorRequest::default().with_key(fresh("any")).with_key_type(1);
            let find_group = m::FindCoordinatorRequest::default().with_key(fresh("any")).with_key_type(0);
            let init = init_of(&m::TransactionalId(fresh("any")), 1_000);
            until("the coordinators serve", || {
                let mut client = self.connect();
                [&find, &find_group].iter().all(|find| client.ask(*find, 3).expect("an answer").error_code == 0)
                    && client.ask(&init, 4).expect("an answer").error_code == 0
            });
        });
    }

    /// A topic that no other test has.
    pub fn topic(&self, partitions: i32) -> m::TopicName {
        self.topic_with(partitions, &[])
    }

    pub fn topic_with(&self, partitions: i32, configs: &[(&str, &str)]) -> m::TopicName {
        use m::create_topics_request::CreatableTopicConfig;
        let name = m::TopicName(fresh("wire"));
        let configs = configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
        let request = creation_of(new_topic(&name, partitions).with_configs(configs.collect()));
        let response = self.connect().ask(&request, 7).expect("an answer");
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
        // Apache Kafka answers before the partitions have leaders.
        until("the topic's partitions serve", || {
            let mut client = self.connect();
            (0..partitions).all(|partition| crate::offsets::list(&mut client, &name, partition, -1, 5).0 == 0)
        });
        name
    }

    pub fn topic_id(&self, name: &m::TopicName) -> uuid::Uuid {
        use m::metadata_request::MetadataRequestTopic;
        let topic = MetadataRequestTopic::default().with_name(Some(name.clone()));
        let request = m::MetadataRequest::default().with_topics(Some(vec![topic]));
        self.connect().ask(&request, 12).expect("an answer").topics[0].topic_id
    }
}
