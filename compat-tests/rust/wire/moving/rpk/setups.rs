//! Log lines, slips and spellings that set-ups for Redpanda rely on.

use super::*;
use crate::harness::Node;
use crate::harness::http::{asked, send};

#[test]
fn a_node_logs_redpandas_words_for_a_ready_cluster_and_a_created_topic() {
    let Some(node) = Node::redpanda().start_own() else { return };
    until("the cluster is announced", || node.log().contains("Initialized cluster_id to "));
    let rpk = Rpk::new(&[("RPK_BROKERS", node.addr())]);
    let log = node.log();
    let id = log.lines().find_map(|line| line.split_once("Initialized cluster_id to ")).unwrap().1;
    assert_eq!(rpk.json("cluster info")["cluster_name"], id);
    assert!(!log.contains("Create topics"), "{log}");
    rpk.ok("topic create orders -p 3");
    until("the topic is announced", || node.log().contains("Create topics"));
}

#[test]
fn rpk_warns_of_a_missing_config_file_and_applies_no_setting_from_its_name() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    let output = rpk.ok("topic create orders --config retention.ms=612345 --config segment.ms=612345");
    for part in ["retention.ms=612345 is ignored", "segment.ms=612345 is ignored", "`create -c`", "orders OK"] {
        assert!(output.contains(part), "{output}");
    }
    assert!(!rpk.ok("topic describe orders -c").contains("612345"));
    for line in ["topic list", "group list", "cluster info", "redpanda admin brokers list", "profile list"] {
        rpk.shows(&format!("{line} --config absent.yaml"), "absent.yaml is ignored, because there is no such file\n");
    }
    for line in ["redpanda mode dev --config a.yaml", "topic list --config a.yaml", "profile create p --config b.yaml"]
    {
        assert!(!rpk.ok(line).contains("ignored"), "{line}");
    }
    rpk.write("broken.yaml", "rpk: [");
    rpk.fails("topic list --config broken.yaml", "broken.yaml");
}

#[test]
fn only_a_node_for_development_starts_without_its_config_file() {
    let in_mode = |mode: &str| Node::redpanda().flags(&format!("--config absent.yaml --mode {mode}"));
    let Some(node) = in_mode("dev-container").start_own() else { return };
    assert!(node.log().contains("--config is ignored"), "{}", node.log());
    assert!(in_mode("production").refusal().text().contains("absent.yaml"));
}

#[test]
fn rpk_takes_quotes_around_the_items_of_its_lists() {
    let Some((rpk, node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create a b");
    rpk.fails("group seek g --to start", "--topics with --allow-new-topics");
    rpk.ok("group seek g --to start --topics a,b --allow-new-topics");
    for line in [
        &*format!("topic list --brokers <{0}>,<{0}>", node.addr()),
        &*format!("security user list --api-urls <{}>", node.admin().unwrap()),
        "group seek g --to start --topics <a>,<b>",
        "group list --states <empty>,stable",
        "cluster logdirs describe --topics <a>",
        "cluster txn describe-producers --topics <a> -p 0",
        "cluster quotas alter --default <client-id> --add <consumer_byte_rate=9000000>",
        "cluster quotas describe --any <client-id>",
        "cluster quotas alter --default <client-id> --delete <consumer_byte_rate>",
        "topic consume a -o :end --use-schema-registry=<value> --help",
        "security acl list --subsystem <kafka> --help",
        "redpanda config bootstrap --self 127.0.0.1 --ips <127.0.0.1>,<127.0.0.2> --config node.yaml",
    ] {
        let [plain, quoted] = ["", "'\"'"].map(|quote| rpk.ok(&line.replace(['<', '>'], quote)));
        assert_eq!(plain, quoted, "{line}");
    }
    assert_eq!(rpk.read("node.yaml")["redpanda"]["seed_servers"][1]["host"]["address"], "127.0.0.2");
}

#[test]
fn a_node_joins_the_seeds_that_it_is_given_in_quotes() {
    let Some(first) = Node::redpanda().start_own() else { return };
    let seeds = format!("--node-id 7 --seeds=\"{}\"", first.machine().unwrap().rpc);
    let _second = Node::redpanda().flags(&seeds).spawn();
    until("it has joined", || first.page("/v1/brokers/7").is_some_and(|(status, _)| status == 200));
}

#[test]
fn the_admin_port_drops_one_slash_at_the_end_of_a_path() {
    let Some((rpk, node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create a");
    let admin = node.admin().unwrap();
    assert_eq!(node.json("/v1/brokers/").as_array().unwrap().len(), 1);
    for (method, path, status) in [
        ("GET", "/", 200),
        ("GET", "/public_metrics/", 200),
        ("GET", "/v1/status/ready/", 200),
        ("GET", "/v1/cluster_config/", 200),
        ("GET", "/v1/partitions/kafka/a/0/", 200),
        ("PUT", "/v1/config/log_level/api/?level=info", 200),
        ("GET", "/v1/brokers//", 404),
    ] {
        assert_eq!(asked(admin, method, path).unwrap().0, status, "{path}");
    }
    assert_eq!(send(admin, "POST /v1/config/reload/", &["Origin: null"], "").unwrap().status, 403);
}
