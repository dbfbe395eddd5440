//! `config check` and a node's start agree on what can start.

use tempfile::TempDir;

use crate::harness::http::has_status;
use crate::harness::{Katomic, Machine, Node, katomic, until};

/// A directory and addresses. In words and files, `{kafka}`, `{rpc}` and `{http}` stand for ports.
struct Trial(Machine, TempDir);

impl Trial {
    fn new(file: &str, text: &str) -> Self {
        let trial = Self(Machine::new(), tempfile::tempdir().unwrap());
        let path = trial.1.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, trial.filled(text)).unwrap();
        trial
    }

    fn filled(&self, text: &str) -> String {
        let ports = [("{kafka}", &self.0.kafka), ("{rpc}", &self.0.rpc), ("{http}", &self.0.http)];
        ports.iter().fold(text.to_owned(), |text, (name, it)| text.replace(name, it.rsplit(':').next().unwrap()))
    }

    fn command(&self, words: &str) -> Katomic {
        let defaults = [("KATOMIC_ADMIN_ADDR", &self.0.admin), ("KATOMIC_DEFAULT_KAFKA_ADDR", &self.0.kafka)];
        katomic(&self.filled(words)).current_dir(&self.1).envs(defaults)
    }

    fn start(&mut self, words: &str) {
        let node = Node::of(self.command(words)).without(&["--kafka-addr", "--admin-addr", "--rpc-addr", "--data-dir"]);
        self.0.start(&node);
    }

    fn fails(mut self, flags: &str, reason: &str) {
        let checked = self.command(&format!("config check {flags}")).run();
        assert!(checked.code == Some(2) && checked.err.contains(reason), "{flags}: {}", checked.err);
        self.start(&format!("serve {flags}"));
        until(&format!("the node stops for `{reason}`"), || self.0.has_failed());
        assert!(self.0.log().contains(reason));
    }

    /// Checks before the start and beside the node. Returns the output and the warnings.
    fn starts(mut self, words: &str) -> String {
        let check = self.command(&format!("config check {words}"));
        let before = check.run();
        assert!(before.is_ok && self.1.path().read_dir().unwrap().count() == 1, "{words}: {}", before.err);
        self.start(words);
        until("the node is ready", || has_status(&self.0.admin, "ready"));
        check.run().ok() + &before.err
    }
}

#[test]
fn config_check_refuses_addresses_directories_and_stores_that_stop_the_start() {
    for (flags, reason) in [
        ("--kafka-addr 127.0.0.1:{kafka} --admin-addr 127.0.0.1:{kafka}", "kafka address"),
        ("--kafka-addr a://127.0.0.1:{kafka},b://127.0.0.1:{kafka}", "kafka address"),
        ("--rpc-addr 0.0.0.0:{kafka}", "rpc address"),
        ("--schema-registry-addr 127.0.0.1:{http} --pandaproxy-addr 127.0.0.1:{http}", "http-proxy address"),
        ("--admin-addr 203.0.113.77:{http}", "admin address"),
        ("--data-dir file", "data directory"),
        ("--data-dir file/below", "data directory"),
        ("--data-dir /proc/katomic", "data directory"),
        ("--set katomic.store.url=/dev/null/store", "not a folder"),
    ] {
        Trial::new("file", "").fails(flags, reason);
    }
    let identity = include_str!("../../../../src/log/tests/samples/940c7345/tiered/node.json");
    for (file, text, flags, reason) in [
        ("node.json", identity, "--node-id 2", "belongs to node 1"),
        ("node.json", identity, "", "its files are missing"),
        ("node.json", "{", "", "cannot be read"),
        ("subjects.json", "{", "", "subjects.json"),
    ] {
        Trial::new(&format!("katomic-data/{file}"), text).fails(flags, reason);
    }
}

#[test]
fn config_check_writes_nothing_and_accepts_what_can_start() {
    let two_hosts = "--kafka-addr 127.0.0.1:{kafka} --rpc-addr 127.0.0.2:{kafka}";
    Trial::new("file", "").starts(&format!("serve {two_hosts} --set remote.log.storage.system.enable=true"));
    let one_port = "--schema-registry-addr 127.0.0.1:{http} --pandaproxy-addr 127.0.0.1:{http}";
    assert!(Trial::new("file", "").starts(&format!("redpanda start {one_port}")).contains("stays closed"));
    Trial::new("file", "").command("config check --rpc-addr not-yet.invalid:1").run().ok();
}

#[test]
fn listeners_may_be_named_after_hosts() {
    let yaml = "redpanda:\n  kafka_api:\n  \
                - {name: kafka.test, address: 127.0.0.1, port: {kafka}, authentication_method: none}\n  \
                - {name: B.controller.ssl, address: 127.0.0.1, port: {rpc}, authentication_method: sasl}\n  \
                sasl_mechanisms_overrides: [{listener: B.controller.ssl, sasl_mechanisms: [PLAIN]}]\n\
                pandaproxy:\n  pandaproxy_api:\n  \
                - {name: 10.0.0.1, address: 127.0.0.1, port: {http}, authentication_method: none}";
    let shown = Trial::new("r.yaml", yaml).starts("redpanda start --config r.yaml");
    for (port, login) in [("kafka kafka.test", " none "), ("kafka B.", " PLAIN "), ("http-proxy-10.0.0.1", " none ")] {
        assert!(shown.lines().any(|line| line.starts_with(port) && line.contains(login)), "{port}: {shown}");
    }
}

#[test]
fn a_file_for_confluent_starts_with_warnings_unless_it_asks_for_a_missing_protection() {
    let unfollowed = [
        "confluent.metrics.reporter.topic.replicas=1",
        "confluent.metrics.reporter.sasl.jaas.config=hunter2",
        "confluent.balancer.enable=true",
        "cruise.control.metrics.topic.auto.create=true",
        "kafka.rest.bootstrap.servers=a:1",
    ];
    let others = "\nlisteners=In://127.0.0.1:{kafka}\nadvertised.listeners=IN://a:1\nzookeeper.connect=zk:2181\n\
                  authorizer.class.name=io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer";
    let trial = Trial::new("s.properties", &(unfollowed.join("\n") + others));
    let shown = trial.starts("serve --config s.properties --seeds=");
    assert!(shown.contains("In://a:1") && shown.contains("by ACLs") && !shown.contains("hunter2"), "{shown}");
    for (name, _) in unfollowed.map(|line| line.split_once('=').unwrap()) {
        assert!(shown.lines().any(|line| line.contains("WARN") && line.contains(name)), "{name}: {shown}");
    }
    for (line, reason) in [
        ("confluent.authorizer.access.rule.providers=CONFLUENT,KRAFT_ACL", "no roles"),
        ("confluent.value.schema.validation=true", "not validated"),
        ("confluent.security.event.logger.enable=true", "no audit topic"),
    ] {
        Trial::new("s.properties", line).fails("--config s.properties --mode production", reason);
    }
}
