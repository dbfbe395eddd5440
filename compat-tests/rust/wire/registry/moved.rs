//! What a client has sent to another registry or an earlier release works here: the same id, and a next version.

use super::*;

const INCOMPATIBLE: u64 = 409;

/// Starts a node whose topic has these versions of the subject `s`, with the ids from 1 on.
fn copied(format: &str, texts: &[&str]) -> Option<Registry> {
    let node = Registry::start(&[])?;
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    for (id, text) in (1..).zip(texts) {
        node.produce_version(("s", id), id, json!({ "schemaType": format, "schema": text }));
    }
    Some(node)
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','fields':[{fields}]}}").replace('\'', "\"")
}

/// Returns the id or the error code.
fn avro_id(node: &Registry, path: &str, text: &str) -> u64 {
    let reply = node.send(&format!("POST /subjects/{path}"), &json!({ "schema": text }).to_string());
    if reply.status == 200 { reply.ok()["id"].as_u64().unwrap() } else { reply.code() }
}

#[test]
fn equal_avro_versions_keep_their_ids_and_a_third_spelling_gets_the_newest() {
    let texts =
        [",'doc':'a'", ",'doc':'b'", ""].map(|doc| record(&format!("{{'name':'a','type':{{'type':'long'{doc}}}}}")));
    let Some(node) = copied("AVRO", &[&texts[0], &texts[1]]) else { return };
    for (text, id) in texts.iter().zip([1, 2, 2]) {
        for path in ["s", "s?normalize=true", "s/versions", &format!("t{id}/versions")] {
            assert_eq!(avro_id(&node, path, &format!(" {text}")), id, "{path}: {text}");
        }
    }
    let references = json!([{ "name": "R", "subject": "s", "version": 1 }]);
    node.send("POST /subjects/u/versions", &json!({ "schema": r#"["R"]"#, "references": references }).to_string()).ok();
    let inlined = [&texts[2], &record("")].map(|text| avro_id(&node, "u", &format!("[{text}]")));
    assert_eq!(inlined, [3, SCHEMA_NOT_FOUND]);
}

#[test]
fn the_next_version_may_keep_an_invalid_default_but_add_none() {
    let old = "{'name':'a','type':'string','default':null}";
    let Some(node) = copied("AVRO", &[&record(old)]) else { return };
    let with = |rest: &str| record(&format!("{old},{{'name':'b','type':{rest}}}"));
    let next = with("['null','int'],'default':null");
    let verdict = node.send("POST /compatibility/subjects/s/versions/latest", &json!({ "schema": next }).to_string());
    assert_eq!(verdict.ok()["is_compatible"], true);
    let ids = [&with("'int','default':null"), &with("'int'"), &next].map(|text| avro_id(&node, "s/versions", text));
    assert_eq!((ids, avro_id(&node, "t/versions", &next)), ([INVALID_SCHEMA, INCOMPATIBLE, 2], INVALID_SCHEMA));
}

#[test]
fn a_file_with_rules_of_protovalidate_is_found_served_and_continued() {
    let file =
        |fields: &str| format!("syntax = 'proto3'; import 'buf/validate/validate.proto'; message M {{ {fields} }}");
    let stored = file("oneof k { bool b = 2; } string a = 1 [(.buf.validate.field) = { string { len: 1 } }];");
    let Some(node) = copied("PROTOBUF", &[&stored]) else { return };
    let sent =
        |len| file(&format!("string a = 1 [(buf.validate.field).string.len = {len}]; oneof k {{ bool b = 2; }}"));
    let texts = [sent(1), sent(2), file("bool a = 1;"), node.text(1, "serialized")];
    assert_eq!(texts.map(|text| node.id("s/versions", &text)), [1, 2, INCOMPATIBLE, 3]);
}

#[test]
fn a_descriptor_keeps_the_id_of_the_text_from_which_confluent_has_dropped_its_options() {
    let bare =
        "import 'google/protobuf/descriptor.proto'; extend google.protobuf.FileOptions { optional bool o = 5000; }";
    let Some(node) = copied("PROTOBUF", &[bare]) else { return };
    let text = format!("{bare} option (o) = true;");
    assert_eq!(
        [node.id("own/versions", bare), node.id("t/versions", &text), node.id("s", &text)],
        [1, 2, SCHEMA_NOT_FOUND]
    );
    let descriptor = node.text(2, "serialized");
    assert_eq!(["s", "s/versions", "own"].map(|path| node.id(path, &descriptor)), [1, 1, SCHEMA_NOT_FOUND]);
}
