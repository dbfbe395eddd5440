//! The binary under the name `rpk`: the flags, output and exit codes that scripts for Redpanda depend on.
//! `compat-tests/deploy/setups/run.sh` runs whole set-ups.

mod lag;
mod operations;
mod records;
mod registry;
mod scripts;
mod setups;

use serde_json::{Value, json};

use crate::harness::{BUILT_BINARY, Broker, Cluster, katomic, port, until};

/// A directory with a link named `rpk`, and the variables of its commands.
struct Rpk {
    dir: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Rpk {
    fn new(variables: &[(&'static str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(BUILT_BINARY, dir.path().join("rpk")).unwrap();
        Self { dir, variables: variables.iter().map(|(name, value)| (*name, value.to_string())).collect() }
    }

    /// Returns `None` if the tests run against another broker.
    fn with_node(settings: &[&str]) -> Option<(Self, Broker)> {
        let broker = Broker::start_with(settings);
        Some((Self::new(&[("REDPANDA_BROKERS", broker.addr()), ("RPK_ADMIN_HOSTS", broker.admin()?)]), broker))
    }

    /// Runs a shell's line after `rpk`. Returns the exit code and all output, with single spaces between columns.
    fn run(&self, line: &str, input: &str) -> (i32, String) {
        let script = format!("exec \"$0\" {line} 2>&1");
        let rpk = katomic("").binary("./rpk").wrapper(&["sh", "-c", &script]).current_dir(&self.dir);
        let output =
            rpk.env("XDG_CONFIG_HOME", self.dir.path().join("home")).envs(self.variables.clone()).run_with(input);
        let lines = output.out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n");
        (output.code.unwrap(), lines.collect())
    }

    fn ok(&self, line: &str) -> String {
        let (code, output) = self.run(line, "");
        assert_eq!(code, 0, "{line}: {output}");
        output
    }

    /// Returns the JSON that follows any warnings.
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(self.ok(&format!("{line} --format json")).lines().last().unwrap()).unwrap()
    }

    fn produce(&self, words: &str, input: &str) {
        let (code, output) = self.run(&format!("topic produce {words}"), input);
        assert_eq!(code, 0, "{words}: {output}");
    }

    fn shows(&self, line: &str, part: &str) {
        let output = self.ok(line);
        assert!(output.contains(part), "{line}: {output}");
    }

    fn fails(&self, line: &str, part: &str) {
        let (code, output) = self.run(line, "");
        assert!(code == 1 && output.contains(part), "{line}: {code} {output}");
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> Value {
        serde_saphyr::from_str(&std::fs::read_to_string(self.dir.path().join(name)).unwrap()).unwrap()
    }
}

#[test]
fn unsupported_rpk_commands_and_flags_fail_with_an_explanation() {
    let rpk = Rpk::new(&[]);
    for line in ["cloud login", "cluster license set x", "topic analyze a", "topic create a --wet", "profile edit a"] {
        rpk.fails(line, "is not supported by Katomic's rpk");
    }
    rpk.fails("registry exporter list", "`exporter` is not supported");
    rpk.fails("topic produce a --schema-id 1", "does not encode records");
    rpk.fails("topic consume a --use-schema-registry=both", "expected key, value or key,value");
    rpk.fails("topic list -X colour=red", "-X colour is not supported");
    rpk.fails("topic list -X tls.insecure_skip_verify=true", "insecure_skip_verify is not supported");
    rpk.fails("topic produce a -f '%v{re[a]}'", "is not supported");
    rpk.shows("--help", "Usage: rpk");
    rpk.shows("version", "Katomic");
    rpk.shows("redpanda tune all", "Nothing was tuned");
    rpk.shows("--config absent.yaml redpanda start --help", "--advertise-kafka-addr");
}

#[test]
fn rpk_cluster_health_reports_a_down_node_in_its_output_and_exit_code() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let follower = leader % 3 + 1;
    let hosts = format!("{},{}", cluster.node(follower).admin, cluster.node(leader).admin);
    let rpk = Rpk::new(&[("RPK_ADMIN_HOSTS", &hosts), ("RPK_BROKERS", &cluster.node(1).kafka)]);
    rpk.shows("cluster health --watch --exit-when-healthy", "Healthy: true\nUnhealthy reasons: []\n");
    rpk.shows("cluster health -e --format json", "\"all_nodes\":[1,2,3]");
    rpk.shows("cluster info", "BROKERS\n=======\nID HOST PORT RACK\n1");
    cluster.kill(follower);
    until("the second address reports the node as down", || {
        let (code, output) = rpk.run("cluster health", "");
        code == 10 && output.contains("Healthy: false") && output.contains(&format!("Nodes down: [{follower}]"))
    });
    rpk.fails(&format!("cluster health --api-urls {}", cluster.node(follower).admin), "(admin)");
}

#[test]
fn rpk_flags_override_environment_variables_which_override_the_config_file() {
    let Some((_, broker)) = Rpk::with_node(&[]) else { return };
    let (good, closed) = (broker.addr(), port());
    let rpk = Rpk::new(&[("RPK_SASL_MECHANISM", "")]);
    rpk.write("rpk.yaml", &format!("rpk:\n  kafka_api:\n    brokers: ['{good}']\n"));
    rpk.ok("topic list --config rpk.yaml");
    let port = good.rsplit(':').next().unwrap();
    rpk.write("node.yaml", &format!("redpanda:\n  kafka_api:\n  - {{address: 0.0.0.0, port: {port}}}\n"));
    rpk.shows("-v topic list --config node.yaml", &format!("brokers=127.0.0.1:{port}"));
    let rpk = Rpk { variables: vec![("RPK_BROKERS", closed.clone())], ..rpk };
    rpk.fails("topic list --config rpk.yaml", &closed);
    rpk.ok(&format!("topic list --brokers {good}"));
    rpk.ok(&format!("-X brokers={good} topic -X tls.enabled=false list --brokers {closed} -X admin.tls.enabled=true"));
}

#[test]
fn rpk_topic_commands_print_a_status_per_topic() {
    let Some((rpk, _broker)) = Rpk::with_node(&[]) else { return };
    assert_eq!(rpk.ok("topic create a b -p 2 -r 1 -c retention.ms=5000"), "TOPIC STATUS\na OK\nb OK\n");
    rpk.fails("topic create a ab", "a TOPIC_ALREADY_EXISTS");
    rpk.ok("topic create a --if-not-exists");
    rpk.ok("topic add-partitions b --num 3");
    assert_eq!(rpk.ok("topic list"), "NAME PARTITIONS REPLICAS\na 2 1\nab 1 1\nb 5 1\n");
    assert_eq!(rpk.ok("topic ls b --format json"), "[{\"name\":\"b\",\"partitions\":5,\"replicas\":1}]\n");
    rpk.shows("topic describe a", "SUMMARY\n=======\nNAME a\nPARTITIONS 2\nREPLICAS 1\n\nCONFIGS\n");
    rpk.shows("topic describe a -c", "\nretention.ms 5000 DYNAMIC_TOPIC_CONFIG\n");
    rpk.shows("topic describe a -p", "LOG-START-OFFSET HIGH-WATERMARK\n0 0 ");
    rpk.ok("topic alter-config a --delete retention.ms --set cleanup.policy=compact");
    let configs = rpk.ok("topic describe a -c");
    assert!(configs.contains("cleanup.policy compact DYNAMIC") && !configs.contains("retention.ms 5000"), "{configs}");
    rpk.fails("topic alter-config a --set retention.mss=1", "INVALID_CONFIG");
    assert_eq!(rpk.ok("topic delete -r a"), "TOPIC STATUS\na OK\n");
    rpk.fails("topic delete nope b", "nope UNKNOWN_TOPIC_OR_PARTITION");
    rpk.fails("topic describe b", "UNKNOWN_TOPIC_OR_PARTITION");
}

#[test]
fn rpk_produce_consume_and_group_commands_accept_redpandas_flags() {
    let Some((rpk, _broker)) = Rpk::with_node(&["auto.create.topics.enable=true"]) else { return };
    let (code, output) = rpk.run("topic produce t -k fixed -H a:1 --allow-auto-topic-creation", "one\ntwo\n");
    assert!(code == 0 && output.contains("\nProduced to partition 0 at offset 1 with timestamp 1"), "{output}");
    assert_eq!(rpk.run(r"topic produce t -f '%k=%v;' -o '%o\n' -Z", "k=three;gone=;"), (0, "2\n3\n".to_owned()));
    let mut first: Value = serde_json::from_str(&rpk.ok("topic consume t -n 1")).unwrap();
    assert!(first["timestamp"].take().is_i64());
    let headers = json!([{ "key": "a", "value": "1" }]);
    let expected = json!({
        "topic": "t", "key": "fixed", "value": "one", "headers": headers, "timestamp": null,
        "partition": 0, "offset": 0,
    });
    assert_eq!(first, expected);
    let last = rpk.ok("topic consume t -o -1 -n 1 --pretty-print=false");
    assert!(last.starts_with(r#"{"topic":"t","key":"gone","timestamp":"#), "{last}");
    assert_eq!(rpk.ok(r"topic consume t -o 1:end -f '%k %v\n'"), "fixed two\nk three\ngone\n");
    assert_eq!(rpk.ok(r"topic consume t -o @4000000000:end -f '%v\n'"), "", "ten digits are seconds");

    assert_eq!(rpk.ok(r"topic consume t -g readers -n 1 -f '%v\n'"), "one\n");
    assert_eq!(rpk.ok("group list"), "BROKER GROUP STATE\n0 readers Empty\n");
    rpk.shows("group describe readers", "MEMBERS 0\nTOTAL-LAG 3\n\nTOPIC PARTITION CURRENT-OFFSET");
    rpk.shows("group describe readers -c", "\nt 0 1 0 4 3\n");
    assert_eq!(rpk.ok("group seek readers --to end"), "TOPIC PARTITION PRIOR-OFFSET CURRENT-OFFSET\nt 0 1 4\n");
    rpk.shows("group seek readers --to 1000000000", "t 0 4 0\n");
    rpk.fails("group seek typo --to start --topics t", "--allow-new-topics");
    rpk.fails("group delete readers typo", "readers OK\ntypo GROUP_ID_NOT_FOUND");
}

#[test]
fn rpk_acl_and_rpk_security_both_manage_users_and_acls() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS;User:root"];
    let Some((rpk, _broker)) = Rpk::with_node(&settings) else { return };
    assert_eq!(rpk.ok("acl user create 'a/b' --password pw"), "Created user \"a/b\".\n");
    rpk.shows("security user create made-up", "Automatically generated password:\n");
    rpk.ok("security user create root -p -secret --mechanism scram-sha-512");
    rpk.fails("security user list", "superuser");
    rpk.ok("security user update root --new-password new --user root --password -secret");
    rpk.ok("security user delete a/b -X user=root -X pass=new");
    assert_eq!(rpk.ok("security user ls -X user=root -X pass=new"), "USERNAME\nmade-up\nroot\n");

    let rules =
        "--allow-principal ann,User:bob --deny-principal eve --deny-host 127.0.0.2 --operation describe_configs";
    rpk.shows(
        &format!("acl create {rules} --topic t --resource-pattern-type prefixed"),
        "PRINCIPAL HOST RESOURCE-TYPE",
    );
    rpk.shows("security acl list", "User:bob * TOPIC t PREFIXED DESCRIBE_CONFIGS ALLOW\n");
    rpk.shows("security acl list", "User:eve 127.0.0.2 TOPIC t PREFIXED DESCRIBE_CONFIGS DENY\n");
    rpk.fails("security acl delete --allow-principal ann", "nothing was deleted");
    rpk.shows("security acl delete --allow-principal ann --dry", "User:ann");
    assert_eq!(rpk.run("security acl delete --allow-principal ann", "y\n").0, 0);
    rpk.ok("security acl delete --allow-principal ann --deny-principal eve --no-confirm");
    let left: Value = serde_json::from_str(&rpk.ok("security acl list --format json")).unwrap();
    assert_eq!(
        left["matches"].as_array().unwrap().iter().map(|acl| &acl["principal"]).collect::<Vec<_>>(),
        ["User:bob"]
    );
}

#[test]
fn rpk_sets_exports_and_imports_cluster_configs() {
    let Some((rpk, _broker)) = Rpk::with_node(&[]) else { return };
    rpk.shows("cluster config set default_topic_partitions 3", "Successfully updated configuration.");
    rpk.ok("cluster config set log_retention_ms -1");
    assert_eq!(rpk.ok("cluster config get default_topic_partitions"), "3\n");
    rpk.fails("cluster config set default_topic_partitions=many", "default_topic_partitions");
    rpk.fails("cluster config get no_such_thing", "no_such_thing");
    rpk.shows("cluster config status", "NODE CONFIG-VERSION NEEDS-RESTART INVALID UNKNOWN\n0 ");
    rpk.ok("cluster config export -f all.yml");
    assert_eq!(rpk.ok("cluster config import -f all.yml"), "No changes were made.\n");
    rpk.ok("redpanda config set --config all.yml default_topic_partitions 5");
    rpk.shows("cluster config import -f all.yml", "PROPERTY PRIOR NEW\ndefault_topic_partitions 3 5\n\n");
    rpk.ok("topic create five");
    rpk.shows("topic list", "five 5 1");
    rpk.write("few.yml", "log_retention_ms: -1\n");
    rpk.shows("cluster config import -f few.yml", "default_topic_partitions 5 1\n");
    rpk.ok("cluster config set log_retention_ms ''");
    assert_eq!(rpk.ok("cluster config get log_retention_ms"), "604800000\n");
}

#[test]
fn rpk_redpanda_config_set_edits_the_nodes_yaml_by_key() {
    let rpk = Rpk::new(&[]);
    rpk.write("r.yaml", "\u{feff}redpanda:\r\n  admin: {address: 0.0.0.0, port: 1}\r\n  rack: 'true'\r\n");
    rpk.ok(r#"redpanda config --config r.yaml set 'redpanda.kafka_api[0]' '{"name":"in","address":"h.","port":2}'"#);
    rpk.ok("redpanda config set --config r.yaml redpanda.kafka_api.port=3 'redpanda.kafka_api[1].port=4'");
    rpk.fails("redpanda config set --config r.yaml 'redpanda.kafka_api[9].port' 1", "the next is [2]");
    rpk.fails("redpanda config set --config r.yaml redpanda.rack.name 1", "not a mapping");
    rpk.ok("redpanda config bootstrap --config r.yaml --self 127.0.0.5 --ips a,b:6 --advertised-kafka k:7");
    let at = |address: &str, port: u16| json!({ "address": address, "port": port });
    let expected = json!({
        "rack": "true", "admin": [at("127.0.0.5", 1)],
        "kafka_api": [{ "name": "in", "address": "h.", "port": 3 }, { "port": 4 }],
        "advertised_kafka_api": [at("k", 7)],
        "rpc_server": at("127.0.0.5", 33145), "advertised_rpc_api": at("127.0.0.5", 33145),
        "seed_servers": [{ "host": at("a", 33145) }, { "host": at("b", 6) }],
    });
    assert_eq!(rpk.read("r.yaml"), json!({ "redpanda": expected }));
}
