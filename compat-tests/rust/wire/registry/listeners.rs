//! Which HTTP ports a command line opens.

use std::net::TcpListener;

use super::*;

/// Returns the HTTP ports that `config check` finds, with their logins, and its warnings.
fn checked(words: &str, yaml: &str) -> (String, String) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("r.yaml"), yaml).unwrap();
    let command = katomic(&format!("config check --json {words}")).current_dir(&dir);
    let output = command.args((!yaml.is_empty()).then_some("--config=r.yaml")).run();
    let warnings = output.err.clone();
    let report: Value = output.ok().parse().unwrap();
    let row = |port: &Value| ["port", "address", "login"].map(|field| port[field].as_str().unwrap()).join(" ");
    let rows = report["ports"].as_array().unwrap().iter().map(row);
    (rows.filter(|row| row.starts_with("schema-") || row.starts_with("http-")).collect::<Vec<_>>().join(", "), warnings)
}

#[test]
fn default_ports_open_only_for_start_in_development_without_security() {
    let (registry, proxy) = ("schema-registry 127.0.0.1:8081 none", "http-proxy 127.0.0.1:8082 none");
    let sections = "schema_registry: {}\npandaproxy:\n";
    for (words, yaml, expected) in [
        ("", "", ""),
        ("", "schema_registry: {schema_registry_api: [{address: 127.0.0.1, port: 1}]}", ""),
        ("redpanda start", "", &*format!("{registry}, {proxy}")),
        ("redpanda start", sections, &format!("{registry}, {proxy}")),
        ("redpanda start --kafka-addr [::1]:1", "schema_registry: {}", "schema-registry [::1]:8081 none"),
        ("redpanda start --set katomic.registry.addr=", "", proxy),
        ("redpanda start", "redpanda: {rack: r}", ""),
        ("redpanda start", "redpanda: {developer_mode: false}\nschema_registry: {}", ""),
        ("redpanda start", "schema_registry: {schema_registry_api: [{authentication_method: http_basic}]}", ""),
        ("redpanda start --mode production", sections, ""),
        ("redpanda start --set redpanda.enable_sasl=true", sections, ""),
        ("redpanda start --set redpanda.kafka_enable_authorization=true", "", ""),
        ("redpanda start --set redpanda.superusers=[admin]", "", ""),
    ] {
        let (ports, warnings) = checked(words, yaml);
        assert_eq!(ports, expected, "{words} {yaml}");
        assert_eq!(
            warnings.contains("opens no port"),
            yaml.contains("schema_registry") && ports.is_empty(),
            "{words} {yaml}"
        );
    }
}

#[test]
fn named_ports_of_a_secured_start_need_a_login_or_stay_closed() {
    let yaml = "redpanda: {enable_sasl: true}\nschema_registry:\n  mode_mutability: false\n  schema_registry_api:\n  \
                - {name: a, address: 127.0.0.1, port: 1}\n  \
                - {name: b, address: 127.0.0.1, port: 2, authentication_method: none}";
    for (words, login) in [
        ("", "none"),
        ("--mode production", "closed"),
        ("--mode production --set katomic.unsecured.ports=schema-registry-b", "none"),
        ("--set schema_registry.schema_registry_api[1].authentication_method=http_basic", "password"),
    ] {
        let (ports, warnings) = checked(&format!("redpanda start {words}"), yaml);
        assert_eq!(ports, format!("schema-registry-a 127.0.0.1:1 password, schema-registry-b 127.0.0.1:2 {login}"));
        assert!(warnings.contains("mode_mutability"), "{warnings}");
    }
    assert_eq!(
        checked("redpanda start --schema-registry-addr localhost", yaml).0,
        "schema-registry localhost:8081 password"
    );
}

#[test]
fn an_advertised_address_without_its_listener_is_a_warning() {
    let warns = |name| {
        let words = format!("--pandaproxy-addr a://localhost:1,b://localhost:2 --advertise-pandaproxy-addr {name}://h");
        checked(&words, "").1.contains("no such listener")
    };
    assert_eq!([warns("b"), warns("c")], [false, true]);
}

#[test]
fn three_nodes_of_start_come_up_on_one_host_and_a_taken_port_stops_only_serve() {
    if is_foreign() {
        return;
    }
    let nodes = [(); 3].map(|()| Node::redpanda().start());
    let is_refused = |node: &&Broker| node.log().contains("schema-registry address 127.0.0.1:8081");
    // Another test's node may hold the port, and release it at any time.
    assert!(nodes.iter().filter(is_refused).count() >= 2);

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::serve().env("KATOMIC_SCHEMA_REGISTRY_ADDR", taken.local_addr().unwrap().to_string());
    assert!(node.refusal().err.contains("schema-registry address"));
}
