//! The JSON, the dry runs and the edge cases that scripts for Redpanda's rpk meet.

use super::*;

#[test]
fn rpk_describes_topics_and_the_cluster_as_json() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create t -c retention.ms=1 -c 'retention.ms: 900000'");
    rpk.produce("t", "a\n");
    let mut all = rpk.json("topic describe t absent -s --stable");
    let summary = json!({ "name": "t", "internal": false, "partitions": 1, "replicas": 1, "error": "" });
    assert_eq!(all[0]["summary"], summary);
    let setting = json!({ "key": "retention.ms", "value": "900000", "source": "DYNAMIC_TOPIC_CONFIG" });
    assert!(all[0]["configs"].as_array().unwrap().contains(&setting), "{all}");
    assert!(all[0]["partitions"][0]["epoch"].take().is_i64());
    let partition = json!({
        "partition": 0, "leader": 0, "epoch": null, "replicas": [0], "log_start_offset": 0, "high_watermark": 1,
    });
    assert_eq!(all[0]["partitions"], json!([partition]));
    assert!(all[1]["summary"]["error"].as_str().unwrap().starts_with("UNKNOWN_TOPIC_OR_PARTITION"));
    for (line, pointer, expected) in [
        ("topic list -d", "/0/partition_list/0/load_error", json!("")),
        ("cluster info t", "/topics/0/partition_count", json!(1)),
        ("cluster info -c", "/brokers/0/id", json!(0)),
        ("cluster health -e", "/high_disk_usage_nodes", json!([])),
        ("cluster logdirs describe --topics t", "/0/topic", json!("t")),
        ("cluster maintenance status", "/0/enabled", json!(false)),
        ("cluster config status", "/0/needs_restart", json!(false)),
        ("cluster config list --filter ^default_topic_part", "", json!({ "default_topic_partitions": 1 })),
        ("group seek g --to end --topics t --allow-new-topics", "/0/current_offset", json!(1)),
        ("group seek h --to-group g", "/0/prior_offset", json!(-1)),
        ("group offset-delete g -t t", "/0/status", json!("OK")),
        ("group delete h", "", json!([{ "group": "h", "status": "OK" }])),
        ("topic add-partitions t -n 1 -f", "/0/status", json!("OK")),
        ("topic delete t", "", json!([{ "topic": "t", "status": "OK" }])),
    ] {
        assert_eq!(rpk.json(line).pointer(pointer), Some(&expected), "{line}");
    }
}

#[test]
fn rpk_dry_runs_change_nothing_and_incomplete_commands_say_what_they_lack() {
    let Some((rpk, _node)) = Rpk::with_node(&[]) else { return };
    rpk.shows("topic create t -d", "t OK\n");
    rpk.shows("topic create t --dry --dry=false", "t OK\n");
    rpk.fails("topic create t --dry=true", "TOPIC_ALREADY_EXISTS");
    rpk.fails("topic create t --dry=perhaps", "perhaps");
    rpk.shows("topic create t --if-not-exists", "t OK (topic already exists)\n");
    rpk.shows("topic alter-config -r 't.*' --set retention.ms=123456 --dry", "t OK\n");
    assert!(!rpk.ok("topic describe t --format wide").contains("123456"));
    rpk.fails("topic alter-config t", "give --set");
    rpk.fails("topic add-partitions absent -n 1", "absent UNKNOWN_TOPIC_OR_PARTITION");
    rpk.fails("group seek new --to start", "group new has no offsets; --topics with --allow-new-topics");
    rpk.shows("group seek new --to 0 --topics t --allow-new-topics", "t 0 -1 0\n");
    rpk.fails("group seek new --to 1700000000000000", "seconds, milliseconds or nanoseconds");
    rpk.produce("t", "a\nb\n");
    rpk.write("offsets", "0 1\n");
    rpk.shows("topic trim-prefix t -f offsets --no-confirm", "t 0 1 -\n");
    rpk.write("offsets", "t 0 2\n");
    rpk.fails("topic trim-prefix other -f offsets --no-confirm", "names the topic t");
    rpk.shows("cluster quotas describe", "no quotas matched");
    rpk.shows("cluster brokers list", "IS-ALIVE");
    rpk.shows("redpanda tune all --timeout 5s -r /data", "Nothing was tuned");
}

#[test]
fn the_internal_topic_is_listed_on_request_and_no_pattern_changes_it() {
    const NAME: &str = "__consumer_offsets";
    let Some((rpk, node)) = Rpk::with_node(&[]) else { return };
    rpk.ok("topic create t");
    rpk.ok("group seek g --to start --topics t --allow-new-topics");
    for line in ["topic list -i", "cluster info", "cluster info -t -i"] {
        rpk.shows(line, NAME);
    }
    rpk.shows("topic list -id", "__consumer_offsets (internal), 1 partitions");
    rpk.shows("topic describe __consumer_offsets", "INTERNAL true\n");
    assert!(node.cli(&["topic", "list", "--internal"]).run().ok().contains(NAME));
    assert!(!node.cli(&["topic", "list"]).run().ok().contains(NAME));
    for line in [
        "topic list",
        "topic list -r '.*'",
        "topic describe -r '.*'",
        "cluster info -t",
        "topic consume -r '.*' -o :end",
        "topic alter-config -r '.*' -s retention.ms=-1",
        "topic delete -r '.*'",
    ] {
        assert!(!rpk.ok(line).contains(NAME), "{line}");
    }
}

#[test]
fn rpk_selects_acls_by_host_and_coverage_and_prints_users_as_json() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS;User:root"];
    let Some((rpk, _node)) = Rpk::with_node(&settings) else { return };
    rpk.ok("acl create --allow-principal ann --operation read --topic ord --resource-pattern-type prefixed");
    rpk.ok("acl create --deny-principal eve --deny-host 127.0.0.2 --operation read --topic other");
    let count = |flags: &str| rpk.json(&format!("acl list {flags}"))["matches"].as_array().unwrap().len();
    assert_eq!(["--topic orders", "--topic orders --resource-pattern-type match"].map(count), [0, 1]);
    assert_eq!(["--deny-host 127.0.0.2", "--allow-host 127.0.0.2", "--subsystem registry"].map(count), [1, 0, 0]);
    rpk.shows("acl list -f --topic other", "TOPIC other ANY ANY ANY\n\nMATCHES\n");
    rpk.fails("acl delete --allow-principal ann --deny-host 127.0.0.2 --topic other --no-confirm", "--deny-principal");
    assert_eq!(rpk.json("acl delete --topic other --no-confirm")["deletions"][0]["principal"], "User:eve");
    let created = rpk.json("security user create --new-username ann");
    assert!(created["user"] == "ann" && created["mechanism"] == "SCRAM-SHA-256" && created["password"].is_string());
    assert_eq!(rpk.ok("security user --format json delete ann"), "{\"user\":\"ann\"}\n");
}

#[test]
fn rpk_makes_a_profile_from_redpanda_yaml_and_can_ignore_profiles() {
    let Some((_, node)) = Rpk::with_node(&[]) else { return };
    let rpk = Rpk::new(&[]);
    rpk.fails("profile current -n", "profile");
    rpk.write("r.yaml", &format!("rpk:\n  kafka_api:\n    brokers: ['{}']\n", node.addr()));
    rpk.ok("profile create own --from-redpanda r.yaml");
    rpk.shows("profile current -n", "own");
    rpk.shows("profile print", node.addr());
    assert_eq!(rpk.json("profile list"), json!([{ "name": "own", "description": "", "current": true }]));
    rpk.write("home/rpk/rpk.yaml", "current_profile: gone");
    rpk.ok(&format!("topic list --ignore-profile --brokers {}", node.addr()));
}
