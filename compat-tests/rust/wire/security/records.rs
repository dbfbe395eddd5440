//! Who sees records, commits and lag history on the admin port.

use serde_json::{Value, json};

use super::atomic::{agent, login};
use super::*;
use crate::atomic::{LISTENER, post};
use crate::harness::http::Reply;
use crate::registry;

const RECORDS: &str = "records?topic=in";
const GUARDED: [&str; 7] = [
    RECORDS,
    "record?topic=in&partition=0&offset=0",
    "schema?id=1&topic=in",
    "lag?name=g",
    "entries?index=1",
    "entries?topic=in&partition=0&offset=0",
    "login",
];

fn get(node: &Secured, path: &str, headers: &[&str]) -> Reply {
    let send = || http::send(&node.nodes[0].admin, &format!("GET /v1/overview/{path}"), headers, "");
    found("the node decides", || send().filter(|reply| reply.status != 503))
}

/// Follows the cursor of a request for records until a response has the text.
fn await_text(node: &Secured, headers: &[&str], text: &str) {
    let mut cursor = String::new();
    until("the record is shown", || {
        let page = get(node, &format!("{RECORDS}&cursor={cursor}"), headers).ok();
        cursor = page["cursor"].as_str().unwrap_or_default().to_owned();
        page["records"][0]["value"]["text"] == text
    });
}

fn assert_refused(node: &Secured, headers: &[&str], status: u16) {
    for path in GUARDED {
        let reply = get(node, path, headers);
        assert_eq!((reply.status, reply.head.contains("www-authenticate")), (status, status == 401), "{reply:?}");
    }
    assert_eq!(get(node, "access", headers).ok()["records"], if status == 401 { "login" } else { "off" });
    assert!(!get(node, "entries", headers).ok().to_string().contains("outputs"));
}

fn unsecured(settings: &[&str]) -> Secured {
    let mut node = Secured::new(1, &[]);
    node.variables.retain(|(name, _)| *name == "KATOMIC_BOOTSTRAP");
    node.settings = settings.iter().map(ToString::to_string).collect();
    node
}

fn start_with_record(node: &mut Secured) {
    node.restart();
    node.run("topic create in");
    node.try_run("topic produce in", "order").unwrap();
}

fn set(node: &Secured, settings: &Value) {
    let body = json!({ "upsert": settings, "remove": [] }).to_string();
    until("the settings are stored", || ports::http(node, 0, "PUT /v1/cluster_config", None, &body).0 == 200);
}

#[test]
fn a_secured_node_shows_each_user_only_what_it_may_read_although_its_admin_port_is_open() {
    let mut node = Secured::new(1, &[LISTENER, "katomic.page.records=true"]);
    start_with_record(&mut node);
    node.run(
        "topic create out; topic create secret-topic; user create ann; \
         acl create --allow-principal ann --operation read --topic in --topic out --group g; \
         acl create --allow-principal ann --operation describe --topic secret-topic --group secret-group",
    );
    let (admin, ann) = ([&*login("admin", PASSWORD)], [&*login("ann", PASSWORD)]);
    let offsets = ["g", "secret-group"].map(|it| json!({ "group": it, "topic": "in", "partition": 0, "offset": 1 }));
    let commit = json!({ "records": [{ "topic": "out" }, { "topic": "secret-topic" }], "offsets": offsets });
    post(&node.nodes[0].http, &admin, &commit.to_string()).unwrap().ok();

    assert_refused(&node, &[], 401);
    assert_refused(&node, &[&login("ann", "wrong")], 401);
    assert_refused(&node, &[ann[0], "Sec-Fetch-Site: cross-site"], 403);
    await_text(&node, &[ann[0], "Host: any.example"], "order");
    assert_eq!(get(&node, "login", &ann).ok()["principal"], "User:ann");
    assert!(get(&node, RECORDS, &ann).head.contains("cache-control: no-store"));
    assert_eq!(get(&node, "lag?name=g", &ann).ok()["lag"], 0);
    let download = "record?topic=secret-topic&partition=0&offset=0";
    for path in ["records?topic=in,secret-topic", "records?topic=missing", download, "lag?name=secret-group"] {
        assert_eq!(get(&node, path, &ann).status, 403, "{path}");
    }
    for (user, count) in [(&admin, 2), (&ann, 1)] {
        let row = &get(&node, "entries?topic=in&partition=0&offset=0", user).ok()["rows"][0];
        assert_eq!([&row["inputs"]["count"], &row["outputs"]["count"]], [count; 2], "{row}");
        assert_eq!(get(&node, "entries", user).ok().to_string().contains("secret"), count == 2);
    }
    assert_eq!(get(&node, "entries?q=secret", &ann).ok()["rows"], json!([]));
    assert_eq!(get(&node, "entries?topic=secret-topic&partition=0&offset=0", &ann).status, 404);

    let tail = get(&node, "records?topic=in&tail=true", &ann).ok();
    let poll = format!("records?topic=in&tail=true&cursor={}", tail["cursor"].as_str().unwrap());
    assert_eq!(get(&node, &poll, &admin).status, 410, "a cursor serves only its user");
    node.run("acl create --deny-principal ann --operation read --topic in");
    assert_eq!(get(&node, &poll, &ann).status, 403, "a cursor keeps no right");

    node.settings.push("katomic.admin.require.auth=true".into());
    node.restart();
    assert_eq!(get(&node, "records?topic=out", &ann).status, 403, "a closed port admits only superusers");
    await_text(&node, &admin, "order");
}

#[test]
fn a_schema_is_shown_and_decodes_a_record_only_with_the_registrys_right() {
    let node = Secured::start(&[registry::LISTENER]);
    node.run("topic create in; user create ann; acl create --allow-principal ann --operation read --topic in");
    let (admin, ann) = ([&*login("admin", PASSWORD)], [&*login("ann", PASSWORD)]);
    registry::decided(&node.nodes[0].http, "POST /subjects/other-value/versions", &admin, r#"{"schema":"\"int\""}"#)
        .ok();
    node.try_run("topic produce in", "\0\0\0\0\x01T").unwrap();
    for (user, status, text) in [(&admin, 200, "42"), (&ann, 403, "000000000154")] {
        assert_eq!(get(&node, "schema?id=1&topic=in", user).status, status);
        await_text(&node, user, text);
    }
}

#[test]
fn a_dead_letter_is_decoded_in_the_context_of_its_job_and_its_header_gives_no_right() {
    let node = Secured::start(&[registry::LISTENER]);
    node.run("topic create in; user create ann; acl create --allow-principal ann --operation read --topic in");
    let (admin, ann, at) = ([&*login("admin", PASSWORD)], [&*login("ann", PASSWORD)], &node.nodes[0].http);
    for (subject, field) in [("users-value", "age"), (":.billing:jobs-value", "cents"), (":.eu:in-value", "own")] {
        let schema = json!({ "type": "record", "name": "R", "fields": [{ "name": field, "type": "int" }] });
        let body = json!({ "schema": schema.to_string() }).to_string();
        assert_eq!(registry::decided(at, &format!("POST /subjects/{subject}/versions"), &admin, &body).ok()["id"], 1);
    }
    let letters = [("jobs", "cents"), ("users", "age"), ("unknown", "own"), (":.billing:jobs", "own")];
    for (topic, _) in letters {
        node.try_run(&format!("topic produce in -H __dlq.errors.topic={topic}"), "\0\0\0\0\x01T").unwrap();
    }
    let value = |offset: usize, user: &[&str]| {
        let path = format!("{RECORDS}&from={offset}:{}", offset + 1);
        found("the row is shown", || Some(get(&node, &path, user).ok()["records"].get(0)?["value"].clone()))
    };
    let expected = letters.map(|(_, field)| format!(r#"{{"{field}":42}}"#));
    for (offset, text) in expected.iter().enumerate() {
        assert_eq!(value(offset, &admin)["text"], *text);
    }
    assert_eq!(value(0, &admin)["schema_topic"], "jobs");
    let download = "record?topic=in&partition=0&offset=0&format=schema";
    assert_eq!(get(&node, download, &admin).text, expected[0]);
    let consume = format!("topic consume in --decode --registry {at}");
    assert_eq!(Vec::from_iter(node.run(&consume).lines()), expected);

    assert_eq!(value(0, &ann)["text"], "000000000154");
    assert_eq!(value(2, &ann)["text"], expected[2]);
    assert!(!get(&node, download, &ann).text.contains("cents"));
    assert!(node.try_run(&format!("{consume} --user ann"), "").unwrap_err().contains("stopped before offset 0"));
}

#[test]
fn a_new_development_node_shows_records_under_its_own_names_until_logins_are_turned_on() {
    let mut node = unsecured(&["katomic.page.hosts=one.example, https://Two.example:8443/"]);
    start_with_record(&mut node);
    node.restart();
    for host in ["localhost:9644", "127.0.0.1", "[::1]:9644", "ONE.example.", "two.example:8443"] {
        await_text(&node, &[&format!("Host: {host}")], "order");
    }
    for host in ["other.example", "localhost.other.example", "127.0.0.1.other.example:9644"] {
        for path in GUARDED.into_iter().chain(["access", "entries"]) {
            assert_eq!(get(&node, path, &[&format!("Host: {host}")]).status, 403, "{path}");
        }
    }
    set(&node, &json!({ "superusers": ["admin"] }));
    node.run("user create admin");
    let body = json!({ "upsert": { "enable_sasl": true }, "remove": [] }).to_string();
    assert_eq!(ports::http(&node, 0, "PUT /v1/cluster_config", Some("admin"), &body).0, 200);
    assert_refused(&node, &[], 401);
    await_text(&node, &[&login("admin", PASSWORD)], "order");
}

#[test]
fn a_directory_from_production_shows_records_only_with_the_setting_and_false_always_wins() {
    let mut node = unsecured(&[]);
    node.variables.push(("KATOMIC_MODE", "production".into()));
    start_with_record(&mut node);
    assert_refused(&node, &[], 403);
    node.variables.pop();
    node.restart();
    assert_refused(&node, &[], 403);
    assert!(get(&node, RECORDS, &[]).text.contains("katomic.page.records"));
    for is_on in [true, false, true] {
        set(&node, &json!({ "katomic.page.records": is_on }));
        assert_eq!(get(&node, RECORDS, &[]).status, if is_on { 200 } else { 403 });
    }
    until("commits are kept", || get(&node, "entries", &[]).ok()["ring"].is_object());
    node.settings.push("katomic.page.records=False".into());
    node.restart();
    assert_refused(&node, &[], 403);
}

#[test]
fn only_a_certificate_is_a_login_where_every_kafka_client_needs_one() {
    let settings = [
        "listener.security.protocol.map=SSL,admin:SSL",
        "sasl.enabled.mechanisms=",
        "katomic.sasl.plain.without.tls=false",
        "listener.name.default.ssl.client.auth=required",
        "listener.name.admin.ssl.client.auth=requested",
    ];
    let mut node = ports::with_tls(1, &settings);
    node.variables.retain(|(name, _)| !["KATOMIC_USER", "KATOMIC_PASSWORD"].contains(name));
    node.variables.extend([("KATOMIC_TLS_CERT", "ann.pem".into()), ("KATOMIC_ADMIN_TLS_CA", "ca.pem".into())]);
    node.restart();
    let password = login("admin", PASSWORD);
    let (header, value) = password.split_once(": ").unwrap();
    for (name, status, text) in [(None, 403, "client certificate"), (Some("ann"), 200, "User:CN=ann")] {
        let url = format!("https://{}/v1/overview/login", node.nodes[0].admin);
        let mut response = agent(&node, name).get(url).header(header, value).call().unwrap();
        let body = response.body_mut().read_to_string().unwrap();
        assert!(response.status() == status && body.contains(text), "{body}");
    }
}
