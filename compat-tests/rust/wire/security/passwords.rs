//! The page, the proxy, atomic writes and the registry take the same passwords as the Kafka listeners.

use serde_json::json;

use super::atomic::login;
use super::*;
use crate::atomic::LISTENER;

const ACLS: &str = "authorizer.class.name=StandardAuthorizer";
const MUTUAL: &str = "listener.name.one.ssl.client.auth=required";
const PLAIN: &str = "sasl.enabled.mechanisms=PLAIN";
const ALL: [&str; 4] = ["page", "proxy", "atomic", "registry"];
const NONE: [&str; 0] = [];

/// A production node with two Kafka listeners. It stores a SCRAM-SHA-256 password for the superuser `CN=chief`.
struct Site {
    machine: Machine,
    node: Node,
    registry: String,
    _dir: tempfile::TempDir,
}

impl Site {
    /// Starts the node, and creates the user at its open admin port.
    fn start([one, two]: [&str; 2], settings: &[&str]) -> Self {
        let (dir, registry) = (tempfile::tempdir().unwrap(), port());
        issue_certificates(dir.path(), &["127.0.0.1"], &["node"]);
        let files = ["ssl.keystore.location=node.pem", "ssl.truststore.location=ca.pem"];
        let node = Node::of(katomic("serve").current_dir(&dir))
            .env("KATOMIC_MODE", "production")
            .without(&["--kafka-addr", "--rpc-addr"])
            .flags(&format!("--kafka-addr one://{},two://{}", port(), port()))
            .settings(&[format!("listener.security.protocol.map=one:{one},two:{two}")])
            .settings(&[LISTENER, "super.users=User:CN=chief", &format!("katomic.registry.addr={registry}")])
            .settings(&files[..if one.ends_with("SSL") { 2 } else { 0 }])
            .settings(settings);
        let site = Self { machine: node.spawn(), node, registry, _dir: dir };
        site.administer("POST /v1/security/users", &json!({ "username": "CN=chief", "password": PASSWORD }));
        site
    }

    fn administer(&self, line: &str, body: &serde_json::Value) {
        assert_eq!(status(&self.machine.admin, line, &[], &body.to_string()), 200);
    }

    fn turn_on(&self, property: &str) {
        self.administer("PUT /v1/cluster_config", &json!({ "upsert": { property: true }, "remove": [] }));
    }

    fn restart_with(&mut self, setting: &str) {
        self.machine.start(&self.node.clone().settings(&[setting]));
    }

    /// Returns the services that take a user's password.
    fn admitting(&self, user: &str) -> Vec<&'static str> {
        let requests = [
            (&self.machine.admin, "GET /v1/overview/records?topic=missing", "", 404),
            (&self.machine.http, "GET /topics", "", 200),
            (&self.machine.http, "POST /v1/atomic", "{", 400),
            (&self.registry, "GET /subjects", "", 200),
        ];
        let admits = requests.map(|(at, line, body, admitted)| {
            let status = status(at, line, &[&login(user, PASSWORD), "Content-Type: application/json"], body);
            assert!([admitted, 401, 403].contains(&status), "{line}: {status}");
            status == admitted
        });
        ALL.into_iter().zip(admits).filter(|(_, admits)| *admits).map(|(name, _)| name).collect()
    }
}

fn status(at: &str, line: &str, headers: &[&str], body: &str) -> u16 {
    found(line, || http::send(at, line, headers, body).filter(|reply| reply.status != 503)).status
}

/// Returns the setting that lists the user `ann`.
fn jaas(prefix: &str) -> String {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    format!(r#"{prefix}sasl.jaas.config={module} required user_ann="{PASSWORD}";"#)
}

#[test]
fn a_listener_without_sasl_makes_no_password_count_until_sasl_is_turned_on() {
    for (one, settings) in [("SSL", &[ACLS, MUTUAL][..]), ("PLAINTEXT", &[ACLS][..])] {
        let site = Site::start([one, "PLAINTEXT"], settings);
        assert_eq!(site.admitting("CN=chief"), NONE);
        site.turn_on("enable_sasl");
        assert_eq!(site.admitting("CN=chief"), ALL);
    }
}

#[test]
fn where_plain_lists_its_users_a_stored_user_counts_only_beside_scram() {
    for prefix in ["", "listener.name.one.plain."] {
        let two = if prefix.is_empty() { "SASL_PLAINTEXT" } else { "PLAINTEXT" };
        let mut site = Site::start(["SASL_PLAINTEXT", two], &[PLAIN, &jaas(prefix)]);
        assert_eq!(site.admitting("CN=chief"), NONE);
        assert_eq!(site.admitting("ann"), ALL);
        site.restart_with("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256");
        assert_eq!(site.admitting("CN=chief"), ALL);
    }
}

#[test]
fn a_password_does_not_count_without_the_certificate_or_the_hash_that_its_listener_needs() {
    for setting in [MUTUAL, "sasl.enabled.mechanisms=SCRAM-SHA-512"] {
        assert_eq!(Site::start(["SASL_SSL", "PLAINTEXT"], &[ACLS, setting]).admitting("CN=chief"), NONE, "{setting}");
    }
}

#[test]
fn only_the_nodes_own_settings_add_passwords_that_no_kafka_listener_takes() {
    let mut site = Site::start(["SSL", "PLAINTEXT"], &[ACLS, MUTUAL, "listener.name.two.katomic.sasl.exempt=true"]);
    site.turn_on("enable_sasl");
    site.turn_on("admin_api_require_auth");
    assert_eq!(site.admitting("CN=chief"), NONE);
    assert_eq!(status(&site.machine.admin, "GET /v1/security/users", &[&login("CN=chief", PASSWORD)], ""), 200);
    site.restart_with("listener.name.schema-registry.katomic.http.login=true");
    assert_eq!(site.admitting("CN=chief"), ["registry"]);
    site.restart_with("katomic.admin.require.auth=true");
    assert_eq!(site.admitting("CN=chief"), ALL);
}

#[test]
fn a_node_with_tls_alone_takes_its_stored_users() {
    let site = Site::start(["SSL", "SSL"], &[]);
    assert_eq!(site.admitting("CN=chief"), ALL);
    assert_eq!(site.admitting("unknown"), NONE);
}

#[test]
fn commands_take_the_password_from_a_file_on_the_kafka_port_and_the_admin_port() {
    let node = Secured::start(&["katomic.admin.require.auth=true"]);
    std::fs::write(node.path("password"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    let with_file = |words: &str| node.command(words).env("KATOMIC_PASSWORD_FILE", "password");
    assert!(with_file("topic list").run().failed().err.contains("not both"));
    let alone = |words: &str| with_file(words).env("KATOMIC_PASSWORD", "");
    let commands = [alone("user list"), alone("cluster status").admin(&node.nodes[0].admin)];
    for command in &commands {
        command.until_ok();
    }
    std::fs::write(node.path("password"), "wrong\n").unwrap();
    for command in &commands {
        command.run().failed();
    }
    let piped = node.command("user list --password-file /dev/stdin").env("KATOMIC_PASSWORD", "");
    piped.run_with(PASSWORD).ok();
}
