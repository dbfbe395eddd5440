//! Logins and rights at the schema registry.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use serde_json::json;

use super::atomic::{https_status, login};
use super::*;
use crate::harness::http::Reply;
use crate::registry::{FORBIDDEN, LISTENER, UNAUTHORIZED, body, decided, join_as_registry, write_tombstone};

const LEVEL: &str = r#"{"compatibility":"FULL"}"#;
const MODE: &str = r#"{"mode":"READWRITE"}"#;

fn ask(address: &str, user: &str, line: &str, body: &str) -> Reply {
    decided(address, line, &[&login(user, PASSWORD)], body)
}

#[test]
fn without_authorization_every_user_may_register_at_every_node_but_modes_and_hard_deletes_need_a_superuser() {
    let mut cluster = Secured::new(3, &[LISTENER, "katomic.registry.authorization=false"]);
    cluster.restart();
    cluster.run("acl create --deny-principal * --operation all --topic _schemas; user create ann");
    for (id, Machine { http, .. }) in (1..).zip(&cluster.nodes) {
        until("the node knows the user", || ask(http, "ann", "GET /subjects", "").status == 200);
        decided(http, "GET /status/ready", &[], "").ok();
        assert_eq!(ask(http, "ann", "POST /subjects/s/versions", &body(id)).ok()["id"], id);
        for headers in [&[][..], &[&*login("ann", "wrong")]] {
            let reply = decided(http, &format!("GET /schemas/ids/{id}"), headers, "");
            assert!(reply.code() == UNAUTHORIZED && reply.head.contains("www-authenticate: basic"), "{reply:?}");
        }
        ask(http, "ann", "PUT /config", LEVEL).ok();
        ask(http, "ann", "DELETE /subjects/s", "").ok();
        for (line, body) in [("PUT /mode", MODE), ("DELETE /mode", ""), ("DELETE /subjects/s?permanent=true", "")] {
            assert_eq!(["ann", "admin"].map(|user| ask(http, user, line, body).code()), [FORBIDDEN, 200], "{line}");
        }
    }
}

#[test]
fn with_authorization_the_acls_of_a_subjects_topic_decide_and_lists_are_filtered() {
    let node = Secured::start(&[LISTENER, "schema_registry_enable_authorization=true"]);
    let ann = |line: &str, body: &str| ask(&node.nodes[0].http, "ann", line, body);
    node.run("user create ann");
    for (subject, mark) in [("t-value", 1), ("secret-value", 1), ("secret-value", 2)] {
        ask(&node.nodes[0].http, "admin", &format!("POST /subjects/{subject}/versions"), &body(mark)).ok();
    }
    let known = body(1);
    let reads = ["GET /schemas/ids/1", "GET /subjects/t-value/versions/1", "POST /subjects/t-value"];
    for (right, lines, body) in [
        ("describe --topic t", &[&reads[..], &["POST /compatibility/subjects/t-value/versions"]].concat()[..], &*known),
        ("write --topic t", &["POST /subjects/t-key/versions"], &known),
        ("delete --topic t", &["DELETE /subjects/t-key/versions/1", "DELETE /subjects/t-key?permanent=true"], ""),
        ("describe-configs --topic t", &["GET /config/t?defaultToGlobal=true", "GET /mode/t?defaultToGlobal=true"], ""),
        ("alter-configs --topic t", &["PUT /mode/t-value", "DELETE /mode/t-value"], MODE),
        ("describe-configs --cluster", &["GET /config", "GET /mode"], ""),
        ("alter-configs --cluster", &["PUT /config"], LEVEL),
    ] {
        lines.iter().for_each(|line| assert_eq!(ann(line, body).code(), FORBIDDEN, "{line}"));
        node.run(&format!("acl create --allow-principal ann --operation {right}"));
        lines.iter().for_each(|line| assert_eq!(ann(line, body).code(), 200, "{line}"));
    }
    for path in ["subjects", "schemas", "schemas/ids/1/subjects", "schemas/ids/1/versions"] {
        let text = ann(&format!("GET /{path}"), "").text;
        assert!(text.contains("t-value") && !text.contains("secret"), "{text}");
    }
    let hidden = ann("GET /schemas/ids/2?subject=t-value", "");
    assert!(hidden.code() == FORBIDDEN && !hidden.text.contains("secret"), "{hidden:?}");
    let user = json!({ "schema": "\"R\"", "references": [{ "name": "R", "subject": "secret-value", "version": 2 }] });
    assert_eq!(ann("POST /subjects/t-key/versions", &user.to_string()).code(), FORBIDDEN);
    assert!(node.log().contains("SchemaRegistry"), "a denial is logged");

    for (is_on, code) in [(false, 200), (true, FORBIDDEN)] {
        let change = json!({ "upsert": { "schema_registry_enable_authorization": is_on } }).to_string();
        assert_eq!(ports::http(&node, 0, "PUT /v1/cluster_config", Some("admin"), &change).0, 200);
        assert_eq!(ann("GET /schemas/ids/2", "").code(), code);
    }
}

#[test]
fn a_topics_acls_hold_in_every_context_and_under_every_spelling() {
    let node = Secured::start(&[LISTENER]);
    let by = |user, line: &str, body: &str| ask(&node.nodes[0].http, user, line, body);
    node.run("user create ann; acl create --allow-principal ann --operation all --topic *");
    node.run("acl create --deny-principal ann --operation all --topic secret");
    node.run("user create bob; acl create --allow-principal bob --operation write --topic t");
    let guid = by("admin", "POST /subjects/:.eu:secret-value/versions", &body(1)).ok()["guid"].take();
    for base in ["", "/contexts/us"] {
        assert_eq!(by("bob", &format!("POST {base}/subjects/t-value/versions"), &body(2)).ok()["id"], 1);
    }
    let user = json!({ "schema": "[\"R\"]", "references": [{ "name": "R", "subject": "secret-value", "version": 1 }] });
    for (line, body) in [
        ("POST /subjects/:.new:secret-value/versions", &*body(3)),
        ("POST /subjects/%3A.%3Asecret-key/versions", &body(3)),
        ("POST /contexts/eu/subjects/t-value/versions", &user.to_string()),
        ("GET /contexts/us/subjects/:.eu:secret-value/versions/1", ""),
        ("GET /contexts/:.eu:/schemas/ids/1", ""),
        ("GET /schemas/ids/1?subject=secret-value", ""),
        ("GET /schemas/ids/1/versions?subject=:.eu:t-value", ""),
        (&format!("GET /schemas/guids/{}", guid.as_str().unwrap()), ""),
        (&format!("GET /schemas/guids/{}/ids", guid.as_str().unwrap()), ""),
        ("PUT /config/:.eu", LEVEL),
        ("PUT /contexts/eu/config", LEVEL),
        ("PUT /mode/:.__GLOBAL:", MODE),
        ("DELETE /contexts/.eu", ""),
    ] {
        assert_eq!(["ann", "bob"].map(|user| by(user, line, body).code()), [FORBIDDEN; 2], "{line}");
    }
    assert_eq!(by("ann", "GET /subjects", "").ok(), json!([":.us:t-value", "t-value"]));
    assert_eq!(by("bob", "GET /contexts", "").ok(), json!([".", ".us"]));
}

#[test]
fn write_on_all_topics_changes_no_schema_even_in_the_group_of_a_registry() {
    let node = Secured::start(&[LISTENER]);
    node.run("user create ann; acl create --allow-principal ann --operation read,write --topic * --group *");
    node.run("user create external; acl create --allow-principal external --operation write --topic _schemas");
    let codes = || ["ann", "external"].map(|user| write_tombstone(&mut node.log_in(user)));
    let (refused, mut member) = (kafka_protocol::ResponseError::PolicyViolation.code(), node.log_in("ann"));
    node.run("topic create _schemas -p 1 -c cleanup.policy=compact");
    let copied = (Some(r#"{"keytype":"SCHEMA","subject":"c","version":1}"#), Some(r#"{"id":1,"schema":"[]"}"#));
    let batch =
        crate::compacting::keyed(crate::client::now_ms(), kafka_protocol::records::Compression::None, &[copied]);
    node.log_in("external").produce(&name("_schemas"), batch);
    ask(&node.nodes[0].http, "ann", "GET /schemas/ids/1", "").ok();
    assert_eq!(codes(), [refused, 0], "the built-in registry has only served the topic");
    ask(&node.nodes[0].http, "ann", "POST /subjects/s/versions", &body(1)).ok();
    assert_eq!(codes(), [refused; 2]);
    join_as_registry(&mut member);
    assert_eq!(codes(), [refused, 0]);
}

#[test]
fn a_bearer_token_names_the_principal_at_both_ports_unless_it_is_expired_or_foreign() {
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let [key, other] = [(); 2].map(|()| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap());
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let keys = json!({ "keys": [{ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) }] });
    let (mut node, proxy) =
        (Secured::new(1, &[LISTENER, "sasl.enabled.mechanisms=SCRAM-SHA-256,PLAIN,OAUTHBEARER"]), port());
    std::fs::write(node.path("keys.json"), keys.to_string()).unwrap();
    node.settings.extend([
        format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", node.path("keys.json").display()),
        "sasl.oauthbearer.expected.audience=katomic".into(),
        "sasl.oauthbearer.expected.issuer=issuer".into(),
        format!("katomic.http.proxy.addr={proxy}"),
    ]);
    node.restart();
    for (signer, user, audience, seconds_left, status) in [
        (&key, "admin", "katomic", 3_600, 200),
        (&key, "ann", "katomic", 3_600, 403),
        (&key, "admin", "katomic", -3_600, 401),
        (&key, "admin", "another", 3_600, 401),
        (&other, "admin", "katomic", 3_600, 401),
    ] {
        let expiry = crate::client::now_ms() / 1_000 + seconds_left;
        let claims = json!({ "iss": "issuer", "sub": user, "aud": audience, "exp": expiry }).to_string();
        let signed = format!("{}.{}", encode(br#"{"alg":"ES256"}"#), encode(claims.as_bytes()));
        let signature = signer.sign(&aws_lc_rs::rand::SystemRandom::new(), signed.as_bytes()).unwrap();
        let header = format!("Authorization: Bearer {signed}.{}", encode(signature.as_ref()));
        assert_eq!(decided(&node.nodes[0].http, "PUT /mode", &[&header], MODE).status, status, "{claims}");
        assert_eq!(decided(&proxy, "GET /v1/groups/g/offsets", &[&header], "").status, status, "{claims}");
    }
}

#[test]
fn https_at_the_registry_takes_the_principal_from_a_client_certificate() {
    let map = "listener.security.protocol.map=SASL_SSL,schema-registry:SSL";
    let required = "listener.name.schema-registry.ssl.client.auth=required";
    let mut node = ports::with_tls(1, &[LISTENER, map, required, "katomic.registry.authorization=true"]);
    node.restart();
    node.run("acl create --allow-principal User:CN=ann --operation write --topic t");
    let status = |name| https_status(&node, name, "/subjects/t-value/versions", &body(1));
    assert_eq!([Some("ann"), Some("node"), None].map(status), [Some(200), Some(403), None]);
}
