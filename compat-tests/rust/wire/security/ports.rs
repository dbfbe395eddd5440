//! TLS on all three ports, forwarding with a principal, and the admin port's login.

use super::atomic::login;
use super::*;

pub fn with_tls(nodes: usize, settings: &[&str]) -> Secured {
    let tls =
        ["listener.security.protocol.map=SASL_SSL", "ssl.keystore.location=node.pem", "ssl.truststore.location=ca.pem"];
    let mut secured = Secured::new(nodes, &[&tls, settings].concat());
    secured.variables.push(("KATOMIC_TLS_CA", "ca.pem".into()));
    issue_certificates(secured.dir.path(), &["127.0.0.1"], &["node", "ADMIN", "ann"]);
    secured
}

/// Sends a request to a node's plain admin port, and returns the status and the body.
pub fn http(nodes: &Secured, node: usize, line: &str, user: Option<&str>, body: &str) -> (u16, String) {
    let login = user.map(|user| login(user, PASSWORD));
    let reply = http::send(&nodes.nodes[node].admin, line, login.as_deref().as_slice(), body).unwrap();
    (reply.status, reply.text)
}

#[test]
fn records_from_segment_files_arrive_whole_over_tls_and_certificates_are_reloaded() {
    let mut node = with_tls(1, &[]);
    node.restart();
    let lines: String = (0..4_000).map(|line| format!("{line:0>1000}\n")).collect();
    node.run("topic create t");
    node.try_run("topic produce t", &lines).unwrap();
    // After a restart no record is in memory.
    node.restart();
    assert!(node.run("topic consume t") == lines);
    assert!(node.try_run("topic list --tls=false", "").unwrap_err().contains("needs --tls"));

    std::fs::copy(node.path("ca.pem"), node.path("old-ca.pem")).unwrap();
    issue_certificates(node.dir.path(), &["127.0.0.1"], &["node"]);
    until("the new certificate is used", || node.try_run("topic list", "").is_ok());
    assert!(node.try_run("topic list --tls-ca old-ca.pem", "").unwrap_err().contains("certificate"));
    std::fs::write(node.path("node.pem"), "half-written").unwrap();
    http(&node, 0, "POST /v1/config/reload", None, "");
    assert!(node.metrics().contains(r#"katomic_tls_reload_failed{listener="default"} 1"#));
    node.run("topic list");
}

#[test]
fn a_client_certificate_names_the_principal() {
    let rules = "ssl.principal.mapping.rules=RULE:CN=(ADMIN|ann)/$1/L";
    let mut node = with_tls(
        1,
        &[
            "listener.security.protocol.map=SSL,admin:SSL",
            "sasl.enabled.mechanisms=",
            "katomic.sasl.plain.without.tls=false",
            "listener.name.default.ssl.client.auth=required",
            rules,
        ],
    );
    node.variables.retain(|(name, _)| !["KATOMIC_USER", "KATOMIC_PASSWORD"].contains(name));
    node.variables.extend([("KATOMIC_TLS_CERT", "ADMIN.pem".into()), ("KATOMIC_ADMIN_TLS_CA", "ca.pem".into())]);
    node.restart();
    node.run("topic create t");
    assert!(node.try_run("topic create u --tls-cert ann.pem", "").unwrap_err().contains("TopicAuthorizationFailed"));
    assert!(node.try_run("topic list --tls-cert node.pem", "").is_err(), "no rule matches it");
    // Every try must fail, but the client may see the connection reset before it reads the TLS alert.
    until("the client reports the alert", || {
        node.try_run("topic list --tls-cert=", "").unwrap_err().contains("CertificateRequired")
    });
    assert!(node.try_run(&format!("health --tls=false --admin-addr {}", node.nodes[0].admin), "").is_err());
}

#[test]
fn followers_forward_requests_with_the_clients_principal_over_peer_tls() {
    let mut cluster =
        with_tls(3, &["katomic.rpc.tls=require", "katomic.rpc.principals=User:CN=node", "katomic.proxy=true"]);
    cluster.restart();
    cluster.run("topic create t; acl create --allow-principal * --host 127.0.0.1 --operation read,write --topic t");
    for (node, Machine { kafka, rpc, .. }) in cluster.nodes.iter().enumerate() {
        let user = format!(r#"{{"username":"u{node}","password":"{PASSWORD}","algorithm":"SCRAM-SHA-256"}}"#);
        assert_eq!(http(&cluster, node, "POST /v1/security/users", Some("admin"), &user).0, 200);
        let run = |words: &str| cluster.try_run(&format!("{words} --bootstrap {kafka} --user u{node}"), "record");
        until("the node knows the user", || run("topic list").is_ok());
        run("topic produce t").unwrap();
        assert_eq!(run("topic consume t").unwrap().lines().count(), node + 1);
        assert!(run("topic delete t").unwrap_err().contains("TopicAuthorizationFailed"));

        let mut stranger = Client::connect(rpc).unwrap();
        stranger.write(&[40, 0, 0, 0]);
        assert!(stranger.is_closed());
    }
    assert!(cluster.log().contains("katomic.rpc.tls is require"));
}

#[test]
fn the_admin_port_admits_only_superusers() {
    let ann = format!(r#"{{"username":"ann","password":"{PASSWORD}"}}"#);
    for closed in [false, true] {
        let node = Secured::start(&[&format!("katomic.admin.require.auth={closed}")]);
        let status = |line, user, body| http(&node, 0, line, user, body).0;
        assert_eq!(
            [None, Some("nobody"), Some("admin"), Some("admin"), Some("ann")].map(|user| status(
                "POST /v1/security/users",
                user,
                &ann
            )),
            [401, 401, 200, 200, 403]
        );
        for open in ["GET /metrics", "GET /public_metrics", "GET /v1/status/ready", "GET /v1/status/live"] {
            assert_eq!(status(open, None, ""), 200, "{open}");
        }
        for other in ["GET /", "GET /v1/brokers", "GET /v1/node_config", "GET /v1/partitions/redpanda/controller/0"] {
            assert_eq!(
                [None, Some("admin")].map(|user| status(other, user, "")),
                [if closed { 401 } else { 200 }, 200]
            );
        }
        let (admin, changed) = (Some("admin"), r#"{"username":"ann","password":"new"}"#);
        assert_eq!(http(&node, 0, "GET /v1/security/users", admin, "").1, r#"["admin","ann"]"#);
        assert_eq!(status("POST /v1/security/users", admin, changed), 400);
        assert_eq!(
            ["PUT /v1/security/users/ann", "PUT /v1/security/users/bob"].map(|line| status(line, admin, changed)),
            [200, 400]
        );
        assert_eq!(
            [PASSWORD, "new"].map(|password| plain(&mut node.connect(), "ann", password).unwrap().error_code),
            [58, 0]
        );
        assert_eq!(status("DELETE /v1/security/users/ann", admin, ""), 200);
        assert_eq!(plain(&mut node.connect(), "ann", "new").unwrap().error_code, 58);
    }
}
