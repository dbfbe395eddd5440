//! Logins, ACLs and quotas at the listener of atomic writes.

use std::time::{Duration, Instant};

use base64::Engine;
use serde_json::{Value, json};

use super::*;
use crate::atomic::{LISTENER, post, send};
use crate::harness::http::Reply;

pub fn login(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}")))
}

/// Sends a write with a key, and repeats it while the node has no leader or lags.
fn write(address: &str, user: &str, key: &str, body: &Value) -> Reply {
    let headers = [&*login(user, PASSWORD), &format!("Idempotency-Key: {key}")];
    found("the request is decided", || post(address, &headers, &body.to_string()).filter(|reply| reply.status < 500))
}

#[test]
fn an_atomic_write_to_a_secured_node_needs_currently_valid_credentials() {
    let node = Secured::start(&[LISTENER]);
    node.run("topic create t; user create ann; acl create --allow-principal ann --operation write --topic t");
    let body = json!({ "records": [{ "topic": "t" }] }).to_string();
    let status = |headers: &[&str]| post(&node.nodes[0].http, headers, &body).unwrap().status;
    send(&node.nodes[0].http, "GET /status/ready", &[], "").unwrap().ok();
    assert_eq!(send(&node.nodes[0].http, "GET /v1/groups/g/offsets", &[], "").unwrap().status, 401);
    let (right, wrong) = (login("ann", PASSWORD), login("ann", "wrong"));
    assert_eq!([status(&[]), status(&[&right]), status(&[&wrong]), status(&[&right])], [401, 200, 401, 200]);
    node.run("user delete ann");
    assert_eq!(status(&[&right]), 401);
    node.try_run("user create ann", "another-password").unwrap();
    assert_eq!([status(&[&right]), status(&[&login("ann", "another-password")])], [401, 200]);
    assert!(!node.log().contains(PASSWORD));
}

#[test]
fn every_node_checks_acls_for_atomic_writes_and_scopes_idempotency_keys_by_user() {
    let mut cluster = Secured::new(3, &[LISTENER]);
    cluster.restart();
    cluster.run(
        "topic create out; topic create in; topic create closed; user create ann; user create bob; \
         acl create --allow-principal * --operation write --topic out; \
         acl create --allow-principal ann --operation read --topic in --group g",
    );
    let offset = |group: &str, topic: &str| json!({ "group": group, "topic": topic, "partition": 0, "offset": 1 });
    let condition = |topic: &str| json!([{ "topic": topic, "partition": 0, "end_offset": 0 }]);
    let out = json!([{ "topic": "out" }]);
    let allowed = json!({ "records": out, "offsets": [offset("g", "in")], "conditions": condition("in") });
    for (node, Machine { http, .. }) in (0..).zip(&cluster.nodes) {
        until("the node knows the users", || write(http, "bob", "none", &json!({})).status == 400);
        for (body, error) in [
            (json!({ "records": [{ "topic": "out" }, { "topic": "closed" }] }), "TOPIC_AUTHORIZATION_FAILED"),
            (json!({ "records": [{ "topic": "missing" }] }), "TOPIC_AUTHORIZATION_FAILED"),
            (json!({ "records": out, "conditions": condition("closed") }), "TOPIC_AUTHORIZATION_FAILED"),
            (json!({ "records": out, "offsets": [offset("g", "out")] }), "TOPIC_AUTHORIZATION_FAILED"),
            (json!({ "records": out, "offsets": [offset("h", "in")] }), "GROUP_AUTHORIZATION_FAILED"),
        ] {
            assert_eq!(write(http, "ann", "denied", &body).error(), (403, error), "{body}");
        }
        let key = format!("key-{node}");
        assert_eq!(write(http, "ann", &key, &allowed).ok()["records"][0]["offset"], 2 * node);
        assert_eq!(write(http, "bob", &key, &allowed).status, 403, "the receipt of another user is not replayed");
        assert_eq!(write(http, "bob", &key, &json!({ "records": out })).ok()["records"][0]["offset"], 2 * node + 1);
        let offsets = |user| send(http, "GET /v1/groups/g/offsets", &[&login(user, PASSWORD)], "").unwrap();
        assert_eq!(offsets("ann").ok()["offsets"][0]["offset"], 1);
        assert_eq!(offsets("bob").error(), (403, "GROUP_AUTHORIZATION_FAILED"));
    }
}

#[test]
fn a_quota_slows_down_atomic_writes_also_on_new_connections() {
    let node = Secured::start(&[LISTENER]);
    node.run("topic create t; quota set --for-user admin producer_byte_rate=40_000");
    let (body, began) = (json!({ "records": [{ "topic": "t", "value": "v".repeat(20_000) }] }), Instant::now());
    // Two requests are the burst, and each further one costs half a second.
    (0..8).for_each(|key| drop(write(&node.nodes[0].http, "admin", &key.to_string(), &body).ok()));
    assert!(began.elapsed() >= Duration::from_millis(1_900), "{:?}", began.elapsed());
}

#[test]
fn an_unauthenticated_http_listener_stays_closed_in_production_unless_listed_as_unsecured() {
    let mut node = Secured::new(1, &[LISTENER, "listener.name.http-proxy.katomic.http.login=false"]);
    node.variables.push(("KATOMIC_MODE", "production".into()));
    node.restart();
    assert!(TcpStream::connect(&node.nodes[0].http).is_err() && node.log().contains("stays closed"));
    node.settings.push("katomic.unsecured.ports=http-proxy".into());
    node.restart();
    node.run(
        "topic create t; topic create open; acl create --allow-principal ANONYMOUS --operation write --topic open",
    );
    let status =
        |topic| post(&node.nodes[0].http, &[], &json!({ "records": [{ "topic": topic }] }).to_string()).unwrap().status;
    assert_eq!([status("t"), status("open")], [403, 200]);
}

#[test]
fn https_takes_the_principal_from_a_client_certificate() {
    let map = "listener.security.protocol.map=SASL_SSL,http-proxy:SSL";
    let mut node = ports::with_tls(1, &[LISTENER, map, "listener.name.http-proxy.ssl.client.auth=required"]);
    node.restart();
    node.run("topic create t; acl create --allow-principal User:CN=ann --operation write --topic t");
    let status = |name| https_status(&node, name, "/v1/atomic", r#"{"records": [{"topic": "t"}]}"#);
    assert_eq!([status(Some("ann")), status(Some("node")), status(None)], [Some(200), Some(403), None]);
}

/// Posts with the certificate of this name. Returns `None` if the handshake fails.
pub fn https_status(node: &Secured, name: Option<&str>, path: &str, body: &str) -> Option<u16> {
    let request = agent(node, name).post(format!("https://{}{path}", node.nodes[0].http));
    request.content_type("application/json").send(body).ok().map(|response| response.status().as_u16())
}

/// Returns an HTTPS client with the certificate of this name.
pub fn agent(node: &Secured, name: Option<&str>) -> ureq::Agent {
    use ureq::tls::{Certificate, ClientCert, PrivateKey, TlsConfig};
    let read = |name: &str| std::fs::read(node.path(&format!("{name}.pem"))).unwrap();
    let certificate = |name: &str| Certificate::from_pem(&read(name)).unwrap();
    let own = |name| ClientCert::new_with_certs(&[certificate(name)], PrivateKey::from_pem(&read(name)).unwrap());
    let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = TlsConfig::builder().root_certs([certificate("ca")].into()).client_cert(name.map(own));
    let config = ureq::config::Config::builder().tls_config(tls.unversioned_rustls_crypto_provider(provider).build());
    config.proxy(None).http_status_as_error(false).build().new_agent()
}
