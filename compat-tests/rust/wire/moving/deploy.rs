//! What Redpanda's Helm chart, Testcontainers and entry scripts ask of a node.
//! `compat-tests/deploy/setups/run.sh` runs them whole.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::http::{asked, has_status, json_page, send};
use crate::harness::{Broker, Cluster, Katomic, Node, issue_certificates, katomic, port, until};
use crate::settings::put;

const START: &str = "redpanda start --config redpanda.yaml";
const CREATES_TOPICS: &str = "auto.create.topics.enable";

/// A folder like `/etc/redpanda`.
struct Folder(TempDir);

impl Folder {
    fn with(node_file: &str) -> Self {
        Self(tempfile::tempdir().unwrap()).and("redpanda.yaml", node_file)
    }

    fn and(self, name: &str, text: &str) -> Self {
        std::fs::write(self.0.path().join(name), text).unwrap();
        self
    }

    /// Adds the data directory of a node of Katomic 0.2.
    fn upgraded(self) -> Self {
        let identity = include_str!("../../../../src/log/tests/samples/940c7345/tiered/node.json");
        std::fs::create_dir_all(self.0.path().join("katomic-data/log")).unwrap();
        self.and("katomic-data/node.json", identity).and("katomic-data/log/0.wal", "")
    }

    fn command(&self, words: &str) -> Katomic {
        katomic(words).current_dir(&self.0)
    }

    /// Returns a value of `config check`, and whether it warns that the node may have had another.
    fn value(&self, words: &str, name: &str) -> (String, bool) {
        let output = self.command(&format!("config check --json {words}")).run();
        let is_old = output.err.contains("from before Katomic 0.3");
        let report: Value = output.ok().parse().unwrap();
        let row = report["settings"].as_array().unwrap().iter().find(|row| row["name"] == name);
        (row.and_then(|row| row["value"].as_str()).unwrap_or_default().to_owned(), is_old)
    }

    fn start(&self, words: &str) -> Option<Broker> {
        Node::of(self.command(words)).env("RP_BOOTSTRAP_USER", "chief:pw").start_own()
    }
}

#[test]
fn under_redpanda_start_the_status_page_needs_an_accept_header() {
    for (words, file, expected) in [
        ("serve", "", [200, 200, 200]),
        (START, "rack: a", [404, 200, 200]),
        (START, "{admin_api_require_auth: true, superusers: [chief]}", [404, 401, 401]),
    ] {
        let folder = Folder::with(file);
        let Some(broker) = folder.start(words) else { return };
        let status = |header| send(broker.admin().unwrap(), "GET /", &[header], "").unwrap().status;
        until(file, || ["Accept-Encoding: gzip", "Accept: */*", "Accept: text/html"].map(status) == expected);
    }
}

#[test]
fn a_node_file_without_developer_mode_creates_no_topics() {
    for (file, flags, expected) in [
        ("redpanda: {rack: a}", "", "false"),
        ("redpanda: {rack: a}", "--mode dev-container", "true"),
        ("redpanda: {rack: a}", "--set redpanda.auto_create_topics_enabled=true", "true"),
        ("redpanda: {auto_create_topics_enabled: true}", "", "true"),
        ("redpanda: {developer_mode: true}", "", "true"),
        (include_str!("../../../../docker/redpanda/redpanda.yaml"), "--data-dir katomic-data", "true"),
    ] {
        let (folder, words) = (Folder::with(file), format!("{START} {flags}"));
        assert_eq!(folder.value(&words, CREATES_TOPICS), (expected.into(), false), "{file} {flags}");
        assert_eq!(folder.upgraded().value(&words, CREATES_TOPICS), (expected.into(), true), "{file}");
    }
    let folder = Folder::with("redpanda: {rack: a}");
    for (mode, expected) in [("dev", "true"), ("production", "false")] {
        folder.command(&format!("rpk redpanda mode {mode} --config redpanda.yaml")).run().ok();
        assert_eq!(folder.value(START, CREATES_TOPICS).0, expected);
    }
}

#[test]
fn a_new_node_without_developer_mode_is_not_taken_for_an_upgraded_one_at_its_second_start() {
    let folder = Folder::with("redpanda: {rack: a}");
    let Some(mut broker) = folder.start(START) else { return };
    broker.start_again();
    until("the node is ready", || has_status(broker.admin().unwrap(), "ready"));
    assert_eq!(broker.json("/v1/cluster_config")["auto_create_topics_enabled"], false);
    assert!(!broker.log().contains("from before Katomic 0.3"));
}

#[test]
fn the_brokers_own_command_line_reads_a_node_file_of_any_name() {
    let folder = Folder::with("redpanda: {rack: a}").and("node.conf", "# Generated\nredpanda:\n  rack: b\n");
    for (words, rack) in [
        ("--redpanda-cfg redpanda.yaml", "a"),
        ("redpanda -c 1 --redpanda-cfg=node.conf --overprovisioned --memory 1G", "b"),
        ("redpanda start --config node.conf", "b"),
    ] {
        assert_eq!(folder.value(words, "rack").0, rack, "{words}");
    }
    assert!(folder.command("--redpanda-cfg gone.yaml").run().failed().text().contains("gone.yaml"));
}

#[test]
fn a_node_waits_for_the_second_file_of_testcontainers() {
    let marked = "# Injected by testcontainers\n";
    let folder = Folder::with("rack: of-image").and(".bootstrap.yaml", marked);
    std::thread::scope(|scope| {
        let rack = scope.spawn(|| folder.value(START, "rack").0);
        // Commands that begin later, and have nothing to wait for, end first.
        for bootstrap in ["", "# Of another tool\n"] {
            assert_eq!(Folder::with("rack: own").and(".bootstrap.yaml", bootstrap).value(START, "rack").0, "own");
        }
        assert!(!rack.is_finished());
        std::fs::write(folder.0.path().join("redpanda.yaml"), format!("{marked}rack: of-test")).unwrap();
        assert_eq!(rack.join().unwrap(), "of-test");
    });
}

#[test]
fn the_admin_port_has_the_tls_of_the_first_admin_listener() {
    let (key, asks) = ("ssl.keystore.location", "ssl.client.auth");
    let listeners =
        [("in", 1), ("out", 2)].map(|(name, port)| json!({ "name": name, "address": "127.0.0.1", "port": port }));
    for (entries, setting, expected) in [
        (&[("in", "a.pem", false), ("out", "b.pem", false)][..], key, "a.pem"),
        (&[("in", "a.pem", false), ("out", "a.pem", true)], asks, ""),
        (&[("out", "b.pem", false)], key, ""),
        (&[("mistyped", "b.pem", false)], key, "b.pem"),
    ] {
        let entry = |(name, file, asks): &(&str, &str, bool)| {
            let mut entry = json!({ "name": name, "enabled": true, "cert_file": file, "truststore_file": "ca.pem" });
            entry["require_client_auth"] = json!(asks);
            entry
        };
        let tls: Value = entries.iter().map(entry).collect();
        let folder =
            Folder::with(&json!({ "developer_mode": true, "admin": listeners, "admin_api_tls": tls }).to_string());
        issue_certificates(folder.0.path(), &["localhost"], &["a", "b"]);
        let name = format!("listener.name.admin.{setting}");
        assert_eq!(folder.value(START, &name).0, expected, "{entries:?}");
    }
}

#[test]
fn a_job_may_repeat_what_a_node_has_but_not_change_what_needs_a_start() {
    let all = json!({
        "cloud_storage_enabled": false, "cloud_storage_cache_size": 5_368_709_120_u64, "enable_sasl": false,
        "kafka_connection_rate_limit": 1000, "storage_min_free_bytes": 1024, "compacted_log_segment_size": 7,
        "cloud_storage_api_endpoint": port(), "cloud_storage_access_key": "hunter1", "license_key": "hunter3",
        "cloud_storage_secret_key": "hunter2", "tls_min_version": "v1.3", "data_transforms_enabled": true,
        "of_a_later_redpanda": 1, "iceberg_rest_catalog_token": "hunter6",
        "iceberg_rest_catalog_endpoint": "http://ann:hunter7@localhost",
    });
    let folder = Folder::with("rpk: {kafka_api: {sasl: {password: hunter4}}}").and(".bootstrap.yaml", &all.to_string());
    let Some(broker) = folder.start(START) else { return };
    let (admin, shown) = (broker.admin().unwrap(), broker.json("/v1/cluster_config"));
    for name in ["cloud_storage_cache_size", "kafka_connection_rate_limit", "compacted_log_segment_size"] {
        assert_eq!(shown[name], all[name], "{name}");
    }
    assert_eq!(shown["schema_registry_enable_qualified_subjects"], true);
    assert!(shown["data_transforms_enabled"].is_null() && !shown.to_string().contains("hunter"), "{shown}");
    for (name, value, status) in [
        ("log_retention_ms", json!(5), 200),
        ("storage_min_free_bytes", json!("1KiB"), 200),
        ("cloud_storage_disable_tls", json!(false), 200),
        ("storage_min_free_bytes", json!(2048), 400),
        ("kafka_connection_rate_limit", json!(999), 400),
        ("cloud_storage_secret_key", json!("hunter8"), 200),
        ("tls_min_version", json!("v1.2"), 400),
        ("of_a_later_redpanda", json!(2), 400),
    ] {
        let mut upsert = all.clone();
        upsert[name] = value;
        let (code, body) = put(admin, &json!({ "upsert": upsert, "remove": [] }));
        let only = if status == 200 { "config_version" } else { name };
        assert!(code == status && body.as_object().unwrap().keys().eq([only]), "{name}: {body}");
    }
    for name in ["cloud_storage_access_key", "cloud_storage_secret_key", "license_key"] {
        let [right, wrong] = [&all[name], &json!("guess")].map(|it| put(admin, &json!({ "upsert": { name: it } })));
        assert!(right.0 == 400 && right == wrong, "{right:?}, {wrong:?}");
    }
    assert!(
        broker.log().contains("secret is skipped") && !broker.json("/v1/cluster_config").to_string().contains("hunter")
    );
    let stored = broker.json("/v1/cluster_config?include_defaults=false");
    assert!(stored["log_retention_ms"] == 5 && stored["storage_min_free_bytes"].is_null(), "{stored}");
    for (query, status) in
        [("?service=schema-registry", 200), ("?service=http-proxy", 200), ("?service=x", 404), ("", 404)]
    {
        assert_eq!(asked(admin, "PUT", &format!("/v1/debug/restart_service{query}")).unwrap().0, status, "{query}");
    }
    send(admin, "PUT /v1/features/license", &[], "hunter5").unwrap().ok();
    assert!(!broker.log().contains("hunter"));
}

#[test]
fn a_job_may_repeat_that_sasl_is_off_after_a_listener_has_got_its_own_login() {
    let (folder, job) = (Folder::with("enable_sasl: false"), json!({ "upsert": { "enable_sasl": false } }));
    let Some(mut broker) = folder.start(START) else { return };
    until("it is stored", || {
        assert_eq!(put(broker.admin().unwrap(), &job).0, 200);
        broker.json("/v1/cluster_config?include_defaults=false") == job["upsert"]
    });
    let _folder = folder.and("redpanda.yaml", "{enable_sasl: false, kafka_api: [{authentication_method: sasl}]}");
    broker.start_again();
    until("the node is ready", || has_status(broker.admin().unwrap(), "ready"));
    assert_eq!(put(broker.admin().unwrap(), &job).0, 200);
    assert_eq!(broker.json("/v1/cluster_config")["enable_sasl"], true);
}

#[test]
fn a_nodes_partitions_are_healthy_while_a_majority_runs() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    cluster.topic_by(1);
    let summary =
        |cluster: &Cluster, node| json_page(&cluster.node(node).admin, "/v1/partitions/local_summary").unwrap();
    cluster.kill(3);
    until("node 3 is missed", || {
        json_page(&cluster.node(1).admin, "/v1/cluster/health_overview").unwrap()["nodes_down"] == json!([3])
    });
    for node in [1, 2] {
        until("it is healthy", || {
            summary(&cluster, node) == json!({ "count": 1, "leaderless": 0, "under_replicated": 0 })
        });
    }
    let leader = cluster.await_leader();
    cluster.kill(leader);
    until("there is no leader", || summary(&cluster, 3 - leader)["leaderless"] == 1);
}
