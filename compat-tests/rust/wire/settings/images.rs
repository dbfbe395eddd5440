//! How the defaults of the small image and rpk's variables rank among the sources.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

use crate::harness::http::{has_status, page_of};
use crate::harness::{Katomic, Machine, Node, katomic, port, until};

const SASL: &str = "listeners=SASL_PLAINTEXT://:9092\n";
pub(super) const IMAGE: &str = "KATOMIC_DEFAULT_MODE=dev-container KATOMIC_DEFAULT_KAFKA_ADDR=0.0.0.0:9092 \
                     KATOMIC_DEFAULT_RPC_ADDR=0.0.0.0:33145 KATOMIC_DEFAULT_ADMIN_ADDR=0.0.0.0:9644 \
                     KATOMIC_DEFAULT_DATA_DIR=volume";

/// A working directory and its variables.
pub(super) struct Container {
    dir: tempfile::TempDir,
    variables: BTreeMap<String, String>,
}

/// The output of `config check`, and its log.
pub(super) struct Report(pub Value, pub String);

impl Report {
    #[track_caller]
    pub(super) fn value(&self, name: &str) -> &str {
        let row = self.0["settings"].as_array().unwrap().iter().find(|row| row["name"] == name);
        row.and_then(|row| row["value"].as_str()).expect(&self.1)
    }

    pub(super) fn needs_login(&self) -> bool {
        self.0["ports"][0]["login"].as_str().expect(&self.1) != "none"
    }

    pub(super) fn refuses(&self, reason: &str) -> bool {
        self.0["problems"].to_string().contains(reason)
    }
}

impl Container {
    pub(super) fn of(variables: &str) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), variables: BTreeMap::new() }.with(variables)
    }

    pub(super) fn with(mut self, variables: &str) -> Self {
        let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        self.variables.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        self
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn mount(self, name: &str, text: &str) -> Self {
        std::fs::write(self.path(name), text).unwrap();
        self.with(&format!("KATOMIC_CONFIG={name}"))
    }

    /// Gives the node the identity file of a release, and a file of the log that it records.
    fn upgraded(self) -> Self {
        let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/src/log/tests/samples/940c7345/tiered/node.json");
        std::fs::create_dir_all(self.path("volume/log")).unwrap();
        std::fs::write(self.path("volume/log/0.wal"), "").unwrap();
        std::fs::copy(sample, self.path("volume/node.json")).unwrap();
        self
    }

    pub(super) fn command(&self, words: &str) -> Katomic {
        katomic(words).current_dir(&self.dir).envs(&self.variables)
    }

    pub(super) fn check(&self, words: &str) -> Report {
        let output = self.command(&format!("config check --json {words}")).run();
        Report(output.out.parse().unwrap(), output.err)
    }

    /// Starts a node without these flags, and waits until it is ready.
    fn run(&self, words: &str, omitted: &'static [&str]) -> Machine {
        let machine = Node::of(self.command(words)).without(omitted).spawn();
        until("the node is ready", || has_status(&machine.admin, "ready"));
        machine
    }

    pub(super) fn run_once(&self) {
        self.run("serve", &["--data-dir"]);
    }
}

#[test]
fn every_kind_of_source_overrides_the_defaults_of_the_image() {
    let yaml = "redpanda: {kafka_api: [{name: a, address: 0.0.0.0, port: 1, authentication_method: sasl}]}";
    let new = || Container::of(IMAGE);
    assert!(new().mount("a.properties", SASL).check("").needs_login());
    assert!(new().mount("a.yaml", yaml).check("").needs_login());
    assert!(new().check(&format!("--set {SASL}")).needs_login());
    let toml = "mode = 'production'\nkafka_addr = 'a:1'\nrpc_addr = 'a:2'\nadmin_addr = 'a:3'";
    let (report, names) = (new().mount("a.toml", toml).check(""), ["mode", "kafka_addr", "rpc_addr", "admin_addr"]);
    assert_eq!(names.map(|name| report.value(name)), ["production", "a:1", "a:2", "a:3"]);
    assert!(!report.1.contains("overrides") && !report.1.contains("is not read"), "{}", report.1);
    let bare = new().check("");
    assert_eq!(names.map(|it| bare.value(it)), ["dev-container", "0.0.0.0:9092", "0.0.0.0:33145", "0.0.0.0:9644"]);
    assert_eq!(bare.value("auto.create.topics.enable"), "true");
    assert_eq!(new().with("KATOMIC_KAFKA_ADDR=").check("").value("kafka_addr"), "127.0.0.1:9092");
    let typed = Container::of(IMAGE).with("KATOMIC_KAFKA_ADDR=0.0.0.0:9092").mount("a.toml", "kafka_addr = 'a:1'");
    assert_eq!(typed.check("").value("kafka_addr"), "0.0.0.0:9092");
}

#[test]
fn a_source_that_drops_a_secured_listener_stops_the_start() {
    for (name, text) in [("a.properties", SASL), ("a.toml", "kafka_addr = 'sasl_plaintext://a:1'")] {
        let node = Container::of("").mount(name, text);
        for flags in ["--kafka-addr a:1", "--set listeners=PLAINTEXT://a:1"] {
            assert!(node.check(flags).refuses(&format!("{name} secures")), "{flags}");
        }
        assert!(
            node.check("--kafka-addr in://a:1 --set listener.security.protocol.map=in:SASL_PLAINTEXT").needs_login()
        );
        assert!(!node.check("--kafka-addr a:1 --set listener.security.protocol.map=PLAINTEXT").needs_login());
        assert!(node.with("KATOMIC_KAFKA_ADDR=a:1").check("").refuses("KATOMIC_KAFKA_ADDR"));
    }
    assert!(Container::of("KATOMIC_KAFKA_ADDR=SSL://a:1").check("--kafka-addr a:1").refuses("listener SSL"));
    assert!(Container::of(IMAGE).check("--set advertised.listeners=SSL://a:1").refuses("listener SSL"));
}

#[test]
fn a_files_data_directory_is_followed_unless_the_node_has_data_in_that_of_the_image() {
    let node = Container::of(IMAGE);
    node.run_once();
    let node = node.mount("a.properties", "log.dirs=mounted");
    node.run_once();
    assert!(!node.path("mounted").exists() && node.check("").1.contains("KATOMIC_DATA_DIR"));
    assert_eq!(node.check("--data-dir mounted").value("data_dir"), "mounted");
    std::fs::rename(node.path("volume"), node.path("mounted")).unwrap();
    assert_eq!(node.check("").value("data_dir"), "mounted");

    let new = Container::of(IMAGE).mount("a.properties", "log.dirs=mounted");
    new.run_once();
    assert!(new.path("mounted/node.json").exists() && !new.path("volume").exists());
}

#[test]
fn an_upgraded_node_keeps_its_directory_and_follows_its_file_with_a_warning() {
    let file = "log.dirs=mounted\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:1,C://:2";
    let node = Container::of(IMAGE).upgraded().with("REDPANDA_SEEDS=a:1").mount("a.properties", file);
    let (report, names) = (node.check("redpanda start"), ["data_dir", "rpc_addr", "seeds", "kafka_addr"]);
    assert_eq!(names.map(|name| report.value(name)), ["volume", "0.0.0.0:2", "a:1", "PLAINTEXT://0.0.0.0:1"]);
    for warning in ["KATOMIC_DATA_DIR", "from before Katomic 0.3"] {
        assert!(report.1.contains(warning), "{}", report.1);
    }
    assert!(!Container::of(IMAGE).upgraded().check("").1.contains("from before Katomic 0.3"));
}

#[test]
fn rpks_variables_rank_between_the_flags_and_the_file() {
    let yaml = "redpanda: {kafka_api: {address: f, port: 1}, advertised_rpc_api: {address: f, port: 2}}";
    for (variable, flag, name) in [
        ("SEEDS", "seeds", "seeds"),
        ("KAFKA_ADDRESS", "kafka-addr", "kafka_addr"),
        ("ADVERTISE_KAFKA_ADDRESS", "advertise-kafka-addr", "advertise_kafka_addr"),
        ("RPC_ADDRESS", "rpc-addr", "rpc_addr"),
        ("ADVERTISE_RPC_ADDRESS", "advertise-rpc-addr", "advertise_rpc_addr"),
        ("SCHEMA_REGISTRY_ADDRESS", "schema-registry-addr", "katomic.registry.addr"),
        ("PANDAPROXY_ADDRESS", "pandaproxy-addr", "katomic.http.proxy.addr"),
        ("ADVERTISE_PANDAPROXY_ADDRESS", "advertise-pandaproxy-addr", "katomic.http.proxy.advertised.addr"),
    ] {
        let node = Container::of(IMAGE).with(&format!("REDPANDA_{variable}=ci:7"));
        let node = node.mount("a.yaml", &format!("{yaml}\npandaproxy: {{}}"));
        assert_eq!(node.check("redpanda start").value(name), "ci:7");
        assert_eq!(node.check(&format!("redpanda start --{flag} typed:8")).value(name), "typed:8");
        assert!(node.check("serve").1.contains(&format!("REDPANDA_{variable}")), "`serve` warns");
    }
}

#[test]
fn two_nodes_form_one_cluster_by_rpks_variables_and_follow_them_after_a_restart() {
    let (seed, start) = (port(), "redpanda start --mode production");
    let node = |rpc: &str| Container::of(&format!("REDPANDA_KAFKA_ADDRESS={} REDPANDA_RPC_ADDRESS={rpc}", port()));
    let (first, second) = (node(&seed), node(&port()).with(&format!("REDPANDA_SEEDS={seed}")));
    assert_eq!(second.check(start).value("seeds"), seed);
    let running = [&first, &second].map(|node| node.run(start, &["--kafka-addr", "--rpc-addr", "--data-dir"]));
    let brokers = || serde_json::from_str::<Vec<Value>>(&page_of(&running[0].admin, "/v1/brokers")?.1).ok();
    until("the first knows both", || brokers().is_some_and(|all| all.len() == 2));
    assert_eq!(second.check(start).value("seeds"), seed);
}

#[test]
fn a_file_names_the_controller_and_the_protocols_of_a_variables_listeners() {
    let file = "controller.listener.names=CONTROLLER\n";
    for (name, map) in [("SASL_PLAINTEXT", ""), ("IN", "listener.security.protocol.map=IN:SASL_PLAINTEXT")] {
        let node = Container::of(IMAGE).with(&format!("KAFKA_LISTENERS={name}://:9092,CONTROLLER://:9093"));
        let report = node.mount("a.properties", &[file, map].concat()).check("");
        assert_eq!(report.value("kafka_addr"), format!("{name}://0.0.0.0:9092"));
        assert!(report.needs_login() && report.value("rpc_addr") == "0.0.0.0:9093");
    }
}
