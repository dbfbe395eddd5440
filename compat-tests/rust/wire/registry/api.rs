//! Plays the golden scripts in `scripts/`, which specify the registry's API. Each gets a node of its own.
//!
//! | command | does |
//! |---|---|
//! | `METHOD PATH [BODY]` | sends a request. A `schema` that is written as an object is sent as text. |
//! | `produce KEY VALUE` | writes to `_schemas` as another registry would |
//! | `unprotect` | allows that after the built-in registry has written |
//! | `records OFFSET` | shows that topic from an offset on |
//! | `page PATH`, `metric NAME` | asks the admin port |
//! | `katomic WORDS`, `restart` | runs a command; kills the node and starts it again |

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::*;

fn with_schema_as_text(body: &str) -> String {
    let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(body).unwrap_or_default();
    let inline = fields.get("schema").map(|raw| raw.get()).filter(|json| json.starts_with('{'));
    inline.map_or(body.to_owned(), |json| body.replacen(json, &json!(json).to_string(), 1))
}

fn play(node: &mut Registry, command: &str) -> String {
    let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
    let (first, second) = rest.split_once(' ').unwrap_or((rest, ""));
    match verb {
        "produce" => node.produce(first, Some(second).filter(|value| *value != "null")),
        "katomic" => _ = katomic(rest).bootstrap(node.broker.addr()).until_ok(),
        "unprotect" => protection::set_for_cluster(&mut node.broker.connect(), UNPROTECTED),
        "restart" => assert!(node.broker.restart()),
        "page" => return node.broker.page(rest).unwrap().1,
        "metric" => return node.broker.metric(rest).unwrap().to_string(),
        "records" => {
            let all = records(&mut node.broker.connect(), rest.parse().unwrap());
            return all.iter().map(|(offset, key, value)| format!("{offset} {key} {value}\n")).collect();
        }
        _ => {
            let reply = node.send(&format!("{verb} {first}"), &with_schema_as_text(second));
            return format!("{} {}", reply.status, reply.text.trim_end());
        }
    }
    String::new()
}

#[test]
fn responses_match_the_golden_scripts() {
    if !is_foreign() {
        golden::run("compat-tests/rust/wire/registry/scripts", || {
            let mut node = Registry::start(&[]).unwrap();
            Box::new(move |command| play(&mut node, command))
        });
    }
}

#[test]
fn media_types_are_negotiated_and_a_web_page_cannot_write() {
    let Some(node) = Registry::start(&[]) else { return };
    let post =
        |header| send(&node.http, "POST /subjects/s/versions", &[header], &format!("\u{feff}{}\r\n", body(1))).unwrap();
    assert_eq!([post("Origin: null").code(), post("Content-Type: text/plain").code()], [FORBIDDEN, 415]);
    for (header, answered) in [
        ("Content-Type: application/json; charset=utf-8", "application/vnd.schemaregistry.v1+json"),
        ("Content-Type: application/vnd.schemaregistry+json", "application/vnd.schemaregistry.v1+json"),
        ("Accept: application/json", "application/json"),
    ] {
        let reply = post(header);
        assert!(reply.ok()["id"] == 1 && reply.head.contains(&format!("content-type: {answered}")), "{reply:?}");
    }
}

#[test]
fn old_java_clients_get_only_the_fields_that_they_know() {
    let Some(node) = Registry::start(&[]) else { return };
    let java = ["User-Agent: Java/17.0.15", "Confluent-Accept-Unknown-Properties: true"];
    for (line, headers, fields) in [
        ("POST /subjects/s/versions", &java[..1], "id"),
        ("POST /subjects/s?deleted=false", &java[..1], "id schema subject version"),
        ("GET /schemas/ids/1", &java[..1], "schema"),
        ("GET /schemas/ids/1", &java[..], "guid schema schemaType"),
        ("POST /subjects/s/versions?normalize=false", &java[..1], "guid id schema schemaType subject version"),
    ] {
        let found = decided(&node.http, line, headers, &body(1)).ok();
        assert_eq!(found.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" "), fields, "{line}");
    }
}
