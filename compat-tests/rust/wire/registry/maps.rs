//! A Protobuf map before a nested message changes the index by which records name that message.

use super::*;
use crate::members;

const MAP: &str = "map<string, string> tags = 1;";
const NESTED: &str = "message Paid { int64 cents = 1; } message Refunded { int64 cents = 1; }";
/// As Confluent's Java client prints the map of a generated class.
const ENTRY: &str = "repeated .M.TagsEntry tags = 1;
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";

fn file(first: &str, second: &str) -> String {
    format!("syntax = 'proto3'; message M {{ {first} {second} }}")
}

impl Registry {
    /// Returns the id or the error code.
    pub(super) fn id(&self, path: &str, text: &str) -> u64 {
        let body = json!({ "schemaType": "PROTOBUF", "schema": text }).to_string();
        let reply = self.send(&format!("POST /subjects/{path}"), &body);
        if reply.status == 200 { reply.ok()["id"].as_u64().unwrap() } else { reply.code() }
    }

    pub(super) fn text(&self, id: u64, format: &str) -> String {
        self.send(&format!("GET /schemas/ids/{id}?format={format}"), "").ok()["schema"].as_str().unwrap().to_owned()
    }
}

#[test]
fn schemas_whose_nested_messages_have_other_indexes_get_other_ids() {
    let Some(mut node) = Registry::start(&[]) else { return };
    let (short, java) = (file(MAP, NESTED), file(ENTRY, NESTED));
    assert_eq!([&file(NESTED, MAP), &short].map(|text| node.id("s/versions", text)), [1, 2]);
    node.broker.restart();
    let descriptor = node.text(2, "serialized");
    assert_eq!([&descriptor, &java].map(|text| node.id("s", text)), [SCHEMA_NOT_FOUND; 2]);
    assert_eq!([&descriptor, &java, &short].map(|text| node.id("s/versions", text)), [3, 3, 2]);
    let text = node.text(3, "");
    let names: Vec<_> = text.split("message ").skip(1).filter_map(|rest| rest.split(' ').next()).collect();
    assert_eq!(names, ["M", "TagsEntry", "Paid", "Refunded"]);
    // Java's serializer counts no entries if it asks for normalization itself.
    assert_eq!([&descriptor, &java].map(|text| node.id("t/versions?normalize=true", text)), [3, 1]);
    assert_eq!(["s", "t"].map(|subject| node.id(&format!("{subject}?normalize=true"), &java)), [2, 1]);
    node.send("PUT /config", r#"{"normalize":true}"#).ok();
    assert_eq!(node.id("t", &java), 3);
}

/// Starts a node whose subjects have the file as Redpanda stores it, with the id 7.
fn from_redpanda(subjects: &[&str]) -> Option<Registry> {
    let node = Registry::start(&[])?;
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    let stored = json!({ "id": 7, "schemaType": "PROTOBUF", "schema": file(NESTED, MAP) }).to_string();
    for (seq, subject) in subjects.iter().enumerate() {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1, "seq": seq, "node": 0 });
        node.produce(&key.to_string(), Some(&stored));
    }
    Some(node)
}

#[test]
fn a_client_that_counts_entries_keeps_redpandas_id_where_a_new_version_would_fail_or_do_harm() {
    let subjects = ["outdated", "referenced", "frozen", "plain"];
    let Some(node) = from_redpanda(&subjects) else { return };
    let register = |subject| node.id(&format!("{subject}/versions"), &file(ENTRY, NESTED));
    assert_eq!(node.id("outdated/versions", &file(NESTED, &format!("{MAP} bool more = 2;"))), 8);
    let references = json!([{ "name": "m", "subject": "referenced", "version": 1 }]);
    let user = json!({ "schemaType": "PROTOBUF", "schema": "import 'm';", "references": references });
    node.send("POST /subjects/user/versions", &user.to_string()).ok();
    node.send("PUT /mode/frozen", r#"{"mode":"READONLY"}"#).ok();
    let (external, group) = (&mut node.broker.connect(), members::group());
    let member = members::first_member(external, &group, "sr", &"{}".into(), None);
    members::sync(external, &group, "sr", &member);
    assert_eq!(register("plain"), 7);
    members::leave(external, &group, &member);
    until("the built-in registry takes over", || register("plain") != 7);
    assert_eq!(subjects.map(register), [7, 7, 7, 10]);
}

#[test]
fn a_file_that_redpanda_has_reordered_is_found_in_every_form_until_one_with_other_indexes_is_registered() {
    let Some(node) = from_redpanda(&["copied"]) else { return };
    node.send("PUT /mode/imported", r#"{"mode":"IMPORT"}"#).ok();
    node.send("POST /subjects/imported/versions", &node.send("GET /subjects/copied/versions/1", "").text).ok();
    node.send("DELETE /mode/imported", "").ok();
    assert_eq!(node.id("new/versions", &file(MAP, NESTED)), 8);
    let texts = [file(MAP, NESTED), file(ENTRY, NESTED), node.text(8, "serialized")];
    for subject in ["copied", "imported"] {
        for (path, ids) in [("", [7; 3]), ("?normalize=true", [7; 3]), ("/versions", [7, 9, 9]), ("", [7, 9, 9])] {
            assert_eq!(texts.each_ref().map(|text| node.id(&format!("{subject}{path}"), text)), ids, "{subject}{path}");
        }
    }
    assert_eq!(node.text(7, ""), file(NESTED, MAP));
    let swapped = "message Refunded { int64 cents = 1; } message Paid { int64 cents = 1; }";
    assert_eq!(node.id("copied", &file(MAP, swapped)), SCHEMA_NOT_FOUND);
}

#[test]
fn a_text_that_confluent_has_reordered_keeps_its_id_and_its_indexes() {
    let Some(node) = Registry::start(&[]) else { return };
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    node.produce_version(("s", 1), 7, json!({ "schemaType": "PROTOBUF", "schema": file(MAP, NESTED) }));
    assert_eq!(["s", "s/versions", "t/versions"].map(|path| node.id(path, &file(NESTED, MAP))), [7, 7, 8]);
    assert_eq!(node.text(7, "serialized"), node.text(8, "serialized"));
    assert_eq!(["s", "s/versions"].map(|path| node.id(path, &file(ENTRY, NESTED))), [SCHEMA_NOT_FOUND, 9]);
}

#[test]
fn a_version_of_an_earlier_release_keeps_its_text_and_is_found_until_the_exact_one_is_registered() {
    let Some(node) = Registry::start(&[]) else { return };
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    for (id, text) in [(1, file(MAP, NESTED)), (2, file(NESTED, MAP))] {
        let place = format!(r#""subject":"s{id}","version":1"#);
        let value = format!(r#"{{{place},"id":{id},"schemaType":"PROTOBUF","schema":"{text}","deleted":false}}"#);
        node.produce(&format!(r#"{{"keytype":"SCHEMA",{place},"magic":1}}"#), Some(&value));
    }
    let descriptor = node.text(1, "serialized");
    assert_eq!(["s2", "s1", "s1/versions", "s1"].map(|path| node.id(path, &descriptor)), [SCHEMA_NOT_FOUND, 1, 3, 3]);
    assert_eq!(node.text(1, ""), file(MAP, NESTED));
}
