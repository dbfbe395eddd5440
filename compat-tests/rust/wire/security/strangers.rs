//! No port is an easier way in than the Kafka port, on default settings.
//!
//! These tests stay on loopback, so a caller from another machine comes through a proxy, which says so in a header. The
//! stage `ports` has real other hosts.

use serde_json::json;

use super::atomic::login;
use super::*;
use crate::harness::http::Reply;
use crate::registry::{FORBIDDEN, body, decided};

const STRANGER: &str = "X-Forwarded-For: 192.0.2.7";
const PROBES: [&str; 4] = ["GET /metrics", "GET /public_metrics", "GET /v1/status/ready", "GET /v1/status/live"];
const SHORTEN: &str = r#"{"upsert":{"log.retention.ms":1}}"#;
const NO_ACLS: &str = "authorizer.class.name=";

fn user(name: &str) -> String {
    json!({ "username": name, "password": PASSWORD }).to_string()
}

fn ask(address: &str, line: &str, headers: &[&str], body: &str) -> Reply {
    found(line, || http::send(address, line, headers, body).filter(|reply| reply.status != 503))
}

fn listens(address: &str) -> bool {
    TcpStream::connect(address).is_ok()
}

/// Starts `redpanda start` with SASL, the superuser `admin` and these lines in `.bootstrap.yaml`.
fn with_redpandas_files(first_line: &str, more: &str) -> Machine {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("redpanda.yaml"), format!("{first_line}\nredpanda: {{}}\n")).unwrap();
    std::fs::write(dir.path().join(".bootstrap.yaml"), format!("enable_sasl: true\nsuperusers: [admin]\n{more}"))
        .unwrap();
    let node = Node::redpanda().flags("--mode dev-container").config(dir.path().join("redpanda.yaml"));
    let mut machine = Machine::owning(dir);
    machine.start(&node.settings(&[crate::registry::LISTENER]));
    machine
}

#[test]
fn a_stranger_creates_no_user_where_kafka_needs_a_login_but_loopback_does() {
    for mode in ["dev-container", "production"] {
        let node = Node::serve().flags(&format!("--mode {mode}")).settings(&SASL[..3]).spawn();
        let create = |headers: &[&str]| ask(&node.admin, "POST /v1/security/users", headers, &user("ann"));
        let refusal = create(&[STRANGER]);
        assert_eq!(refusal.status, 401);
        assert!(["super.users", "katomic.unsecured.ports=admin"].iter().all(|it| refusal.text.contains(it)));
        assert_eq!(ask(&node.admin, "GET /v1/security/users", &[], "").ok(), json!([]));
        create(&[]).ok();
        PROBES.iter().for_each(|line| assert_eq!(ask(&node.admin, line, &[STRANGER], "").status, 200, "{line}"));
    }
}

#[test]
fn only_a_superuser_administers_from_another_machine_and_a_user_sees_no_more_than_at_kafka() {
    for (settings, page_for_ann) in [(&[][..], 403), (&[NO_ACLS], 200)] {
        let node = Secured::start(settings);
        node.run("topic create t; user create ann");
        let (ann, admin) = (login("ann", PASSWORD), login("admin", PASSWORD));
        let callers = [&[STRANGER][..], &[STRANGER, &login("ann", "wrong")], &[STRANGER, &ann], &[STRANGER, &admin]];
        for (line, body, for_ann, for_admin) in [
            ("PUT /v1/cluster_config?dry_run=true", SHORTEN, 403, 200),
            ("POST /v1/cluster/nodes", "{}", 403, 415),
            ("GET /v1/cluster/status", "", 403, 200),
            ("GET /v1/overview", "", page_for_ann, 200),
            ("GET /v1/overview/records?topic=t", "", page_for_ann, 200),
            ("GET /v1/overview/login", "", 200, 200),
        ] {
            let statuses = callers.map(|headers| ask(&node.nodes[0].admin, line, headers, body).status);
            assert_eq!(statuses, [401, 401, for_ann, for_admin], "{line} with {settings:?}");
        }
    }
}

#[test]
fn the_admin_port_is_open_to_strangers_by_name_or_while_kafka_gives_them_every_right() {
    let status = |node: &Machine| ask(&node.admin, "PUT /v1/cluster_config?dry_run=true", &[STRANGER], SHORTEN).status;
    for (settings, expected) in [
        (&[SASL[0], "katomic.unsecured.ports=admin"][..], 200),
        (&[SASL[3]], 401),
        (&[SASL[3], "super.users=User:ANONYMOUS"], 200),
    ] {
        assert_eq!(status(&Node::serve().settings(settings).spawn()), expected, "{settings:?}");
    }
    let node = Node::serve().spawn();
    assert_eq!(status(&node), 200);
    ask(&node.admin, "PUT /v1/cluster_config", &[], r#"{"upsert":{"enable_sasl":true}}"#).ok();
    assert_eq!(status(&node), 401);
}

#[test]
fn under_redpandas_files_a_job_creates_the_first_superuser_and_that_closes_the_port() {
    for (first_line, more, afterwards) in
        [("", "", 401), ("", "admin_api_require_auth: false", 200), ("# Injected by testcontainers", "", 200)]
    {
        let node = with_redpandas_files(first_line, more);
        let create = |name| ask(&node.admin, "POST /v1/security/users", &[STRANGER], &user(name)).status;
        assert_eq!(["ann", "admin", "bob"].map(create), [200, 200, afterwards], "{first_line}{more}");
        assert_eq!(ask(&node.admin, "GET /v1/brokers", &[STRANGER], "").status, afterwards);
        decided(&node.http, "POST /subjects/s/versions", &[&login("ann", PASSWORD)], &body(1)).ok();
    }
}

/// Returns a node whose peer port comes from the image's default.
fn of_image(machine: &Machine) -> Node {
    Node::serve().without(&["--rpc-addr"]).env("KATOMIC_DEFAULT_RPC_ADDR", &machine.rpc)
}

fn await_closed_peer_port(machine: &Machine) {
    until("the peer port is closed", || http::has_status(&machine.admin, "ready") && !listens(&machine.rpc));
}

#[test]
fn the_images_peer_port_is_closed_on_a_secured_single_node_until_it_is_named() {
    let mut machine = Machine::new();
    let node = of_image(&machine).settings(&SASL);
    for _ in 0..2 {
        machine.start(&node);
        await_closed_peer_port(&machine);
    }
    let refusal = katomic("cluster add").arg(port()).admin(&machine.admin).run().failed();
    assert!(refusal.err.contains("--rpc-addr"), "{}", refusal.err);
    for named in [node.clone().without(&[]), node.settings(&["katomic.unsecured.ports=rpc"])] {
        machine.start(&named);
        until("the node is ready", || http::has_status(&machine.admin, "ready"));
        assert!(listens(&machine.rpc));
    }
}

#[test]
fn the_images_peer_port_closes_when_logins_are_turned_on_and_stays_closed_after_a_restart() {
    let mut machine = Machine::new();
    let node = of_image(&machine);
    machine.start(&node);
    until("the node is ready", || http::has_status(&machine.admin, "ready"));
    assert!(listens(&machine.rpc));
    ask(&machine.admin, "PUT /v1/cluster_config", &[], r#"{"upsert":{"enable_sasl":true}}"#).ok();
    await_closed_peer_port(&machine);
    machine.start(&node);
    await_closed_peer_port(&machine);
}

#[test]
fn the_first_node_of_a_cluster_keeps_the_images_peer_port_when_it_is_secured() {
    let (mut first, mut second) = (Machine::new(), Machine::new());
    let (founder, joiner) = (of_image(&first), Node::serve().flags("--node-id 1").seeds([&first]));
    for settings in [&[][..], &SASL[..1]] {
        first.start(&founder.clone().settings(settings));
        second.start(&joiner.clone().settings(settings));
        until("both nodes vote and are in sync", || {
            let status = http::json_page(&second.admin, "/v1/cluster/status").unwrap_or_default();
            let is_well =
                |at: usize| status["members"][at]["voter"] == true && status["members"][at]["in_sync"] == true;
            is_well(0) && is_well(1) && http::has_status(&first.admin, "ready")
        });
        assert!(listens(&first.rpc));
    }
}

#[test]
fn every_http_port_refuses_anonymous_requests_for_a_foreign_host_except_probes() {
    let registry = port();
    let settings =
        [crate::atomic::LISTENER, &format!("katomic.registry.addr={registry}"), "katomic.page.hosts=a.example"];
    let node = Node::serve().settings(&settings).spawn();
    katomic("topic create t").bootstrap(&node.kafka).until_ok();
    for (address, path) in [
        (&node.http, "/topics/t/partitions/0/records?offset=0&timeout=1&max_bytes=1000"),
        (&node.http, "/topics"),
        (&node.http, "/v1/groups/g/offsets"),
        (&registry, "/subjects"),
        (&node.admin, "/"),
        (&node.admin, "/v1/overview"),
        (&node.admin, "/v1/cluster_config/"),
    ] {
        let get = |target: &str, headers: &[&str]| ask(address, &format!("GET {target}{path}"), headers, "");
        for host in ["localhost:1", "[::1]", "10.0.0.1:1", "broker", "a.b.svc", "a.cluster.LOCAL.:1", "A.example.:1"] {
            assert_eq!(get("", &[&format!("Host: {host}")]).status, 200, "{path} at {host}");
        }
        for reply in [
            get("", &["Host: other.example:8082"]),
            get("", &["Host: localhost.other.example."]),
            get("", &["Host: other.example", &login("made", "up")]),
            get("http://other.example", &["Host: localhost"]),
        ] {
            assert!(reply.status == 403 && reply.text.contains("katomic.page.hosts"), "{path}: {reply:?}");
        }
    }
    let probes = PROBES.map(|line| (&node.admin, line));
    for (address, line) in probes.into_iter().chain([&node.http, &registry].map(|it| (it, "GET /status/ready"))) {
        assert_eq!(ask(address, line, &["Host: other.example"], "").status, 200, "{line}");
    }
}

#[test]
fn a_login_counts_under_any_host() {
    let node = Secured::start(&[crate::atomic::LISTENER]);
    let Machine { admin, http, .. } = &node.nodes[0];
    for (address, line, anonymous) in [(admin, "GET /v1/brokers", 403), (http, "GET /topics", 401)] {
        let status = |more: &[&str]| ask(address, line, &[&["Host: other.example"], more].concat(), "").status;
        assert_eq!([status(&[]), status(&[&login("admin", PASSWORD)])], [anonymous, 200], "{line}");
    }
}

#[test]
fn the_registry_follows_the_acls_by_default_also_when_they_are_turned_on_at_run_time() {
    for settings in [&[][..], &[NO_ACLS]] {
        let node = Secured::start(&[&[crate::registry::LISTENER], settings].concat());
        node.run("user create ann");
        let by = |name, line: &str, body: &str| decided(&node.nodes[0].http, line, &[&login(name, PASSWORD)], body);
        by("admin", "POST /subjects/t-value/versions", &body(1)).ok();
        if !settings.is_empty() {
            by("ann", "GET /schemas/ids/1", "").ok();
            let change = r#"{"upsert":{"kafka_enable_authorization":true}}"#;
            ask(&node.nodes[0].admin, "PUT /v1/cluster_config", &[], change).ok();
        }
        for line in ["GET /schemas/ids/1", "GET /subjects/t-value/versions/1", "DELETE /subjects/t-value"] {
            let refusal = by("ann", line, "");
            assert!(refusal.code() == FORBIDDEN && refusal.text.contains("ACL"), "{line}: {refusal:?}");
        }
        assert_eq!(by("ann", "GET /subjects", "").ok(), json!([]));
        node.run("acl create --allow-principal ann --operation read --topic t");
        by("ann", "GET /schemas/ids/1", "").ok();
    }
}
