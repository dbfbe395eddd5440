//! Schemas that are too large, too deep or too much work, and schemas that name files and URLs.
//!
//! The registry gives up on a request after 10 s. On a busy machine, a debug build needs longer for large schemas.

use std::net::TcpListener;
use std::time::Instant;

use base64::Engine;

use super::*;
use crate::client::{NO_PID, batch};

fn typed(format: &str, schema: &str) -> Value {
    json!({ "schemaType": format, "schema": schema })
}

fn nested(open: &str, core: &str, close: &str, depth: usize) -> String {
    [open.repeat(depth), core.to_owned(), close.repeat(depth)].concat()
}

fn listed(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Returns a file's descriptor with messages inside each other, in base64.
fn deep_descriptor(depth: usize) -> String {
    let field = |tag: u8, content: Vec<u8>| {
        let mut bytes = vec![0x0a, 1, b'M', tag];
        prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
        [bytes, content].concat()
    };
    base64::engine::general_purpose::STANDARD
        .encode(field(0x22, (0..depth).fold(vec![0x0a, 1, b'M'], |inner, _| field(0x1a, inner))))
}

fn too_deep() -> Vec<Value> {
    let reference = |at| format!(r##""d{at}":{{"$ref":"#/definitions/d{}"}}"##, at + 1);
    let chain =
        format!(r##"{{"$ref":"#/definitions/d0","definitions":{{{},"d9000":{{}}}}}}"##, listed(9_000, reference));
    let named = |at: usize| {
        let inner = at.checked_sub(1).map_or("int".to_owned(), |before| format!("R{before}"));
        format!(r#"{{"type":"record","name":"R{at}","fields":[{{"name":"f","type":"{inner}"}}]}}"#)
    };
    vec![
        typed("AVRO", &nested(r#"{"type":"array","items":"#, r#""int""#, "}", 20_000)),
        typed("AVRO", &"[".repeat(900_000)),
        typed("AVRO", &format!("[{}]", listed(5_000, named))),
        typed("JSON", &nested(r#"{"not":"#, "{}", "}", 50_000)),
        typed("JSON", &chain),
        typed("PROTOBUF", &nested("message M {", "", "}", 50_000)),
        typed("PROTOBUF", &format!("option (o) = {};", nested("{a:", "1", "}", 100_000))),
        typed("PROTOBUF", &format!("option (o){} = 1;", ".a".repeat(300_000))),
        typed("PROTOBUF", &deep_descriptor(5_000)),
    ]
}

impl Registry {
    /// Returns the code for a registration. One that takes 10 s is unavailable.
    fn code(&self, subject: &str, body: &Value) -> u64 {
        self.send(&format!("POST /subjects/{subject}/versions"), &body.to_string()).code()
    }

    fn assert_small(&self) {
        assert!(
            self.broker.resident_bytes().is_none_or(|bytes| bytes < 400 << 20),
            "{:?}",
            self.broker.resident_bytes()
        );
    }
}

#[test]
#[ignore = "needs an idle machine; the stage registry-limits of scripts/test.sh runs it"]
fn deep_schemas_are_invalid_and_as_records_of_the_topic_are_still_served() {
    let Some(node) = Registry::start(&[UNPROTECTED]) else { return };
    register(&node.http, "first", 1);
    for (id, deep) in (100..).step_by(10).zip(too_deep()) {
        let subject = format!("s{id}");
        assert_eq!(node.code(&subject, &deep), INVALID_SCHEMA, "{:.80}", deep.to_string());
        node.produce_version((&subject, 1), id, deep.clone());
        assert!(node.send(&format!("GET /schemas/ids/{id}?format=serialized"), "").ok()["schema"] == deep["schema"]);
        let format = deep["schemaType"].as_str().unwrap();
        let plain = typed(format, if format == "PROTOBUF" { "message M {}" } else { r#"{"type":"string"}"# });
        assert_eq!([node.code(&subject, &plain), node.code(&format!("other{id}"), &plain)], [409, 200]);
        node.assert_small();
    }
    let deep = nested("[", "", "]", 400_000);
    node.send("POST /subjects/s/versions", &format!(r#"{{"schema":"\"int\"","metadata":{deep},"other":{deep}}}"#));
    node.produce(&deep, Some(&deep));
    assert_eq!(register(&node.http, "first", 1), 1);
}

#[test]
#[ignore = "needs an idle machine; the stage registry-limits of scripts/test.sh runs it"]
fn schemas_beyond_the_limits_of_size_and_references_are_too_large() {
    let Some(node) = Registry::start(&[]) else { return };
    let sized = |bytes| json!({ "schema": schema("x".repeat(bytes)) });
    assert_eq!([999_000, 999_900, 4_000_000].map(|bytes| node.code("s", &sized(bytes))), [200, TOO_LARGE, TOO_LARGE]);
    for count in [9, 1_001] {
        let references: Value =
            (0..count).map(|at| json!({ "name": at.to_string(), "subject": "s", "version": 1 })).collect();
        assert_eq!(node.code("user", &json!({ "schema": "\"int\"", "references": references })), TOO_LARGE);
    }
    assert_eq!(node.send("POST /subjects/s/versions", &" ".repeat(17 << 20)).status, 413);
    node.assert_small();
}

#[test]
#[ignore = "needs an idle machine; the stage registry-limits of scripts/test.sh runs it"]
fn a_comparison_that_needs_too_many_steps_is_invalid_and_delays_neither_produce_nor_reads() {
    let Some(node) = Registry::start(&[]) else { return };
    let doubling = |leaf: &str| {
        let level =
            |at| format!(r#""d{at}":{{"anyOf":[{0},{0}]}}"#, json!({ "$ref": format!("#/definitions/d{}", at + 1) }));
        let definitions = format!(r#"{},"d40":{{"type":"{leaf}"}}"#, listed(40, level));
        typed("JSON", &format!(r##"{{"$ref":"#/definitions/d0","definitions":{{{definitions}}}}}"##)).to_string()
    };
    decided(&node.http, "POST /subjects/s/versions", &[], &doubling("string")).ok();
    let (topic, mut client, mut times) = (node.broker.topic(1), node.broker.connect(), Vec::new());
    let began = Instant::now();
    let reply = std::thread::scope(|scope| {
        let costly = scope.spawn(|| node.send("POST /subjects/s/versions", &doubling("integer")));
        until("the comparison ends", || {
            let sent = Instant::now();
            assert_eq!(client.produce(&topic, batch(NO_PID, -1, &["v"])).error_code, 0);
            assert_eq!(node.send("GET /subjects", "").ok(), json!(["s"]));
            times.push(sent.elapsed());
            costly.is_finished()
        });
        costly.join().unwrap()
    });
    assert!(reply.code() == INVALID_SCHEMA && reply.text.contains("steps"), "{:.300}", reply.text);
    times.sort();
    assert!(times[times.len() - 1] < began.elapsed() / 2, "one has waited for the comparison: {times:?}");
    node.assert_small();
}

#[test]
fn recursive_schemas_of_each_format_get_a_verdict() {
    let Some(node) = Registry::start(&[]) else { return };
    let object = |value: &str| {
        typed("JSON", &json!({ "properties": { "next": { "$ref": "#" }, "value": { "type": value } } }).to_string())
    };
    assert_eq!(["integer", "number", "string"].map(|value| node.code("json", &object(value))), [200, 200, 409]);
    let list = |value: &str| {
        let fields = json!([{ "name": "next", "type": ["null", "L"] }, { "name": "value", "type": value }]);
        typed("AVRO", &json!({ "type": "record", "name": "L", "fields": fields }).to_string())
    };
    assert_eq!(["int", "long", "string"].map(|value| node.code("avro", &list(value))), [200, 200, 409]);
    let tree = |value: &str| typed("PROTOBUF", &format!("message T {{ repeated T t = 1; optional {value} v = 2; }}"));
    assert_eq!(["int32", "int64", "string"].map(|value| node.code("proto", &tree(value))), [200, 200, 409]);
}

#[test]
fn a_schema_that_names_a_url_or_a_file_is_invalid_and_reaches_neither() {
    let Some(node) = Registry::start(&[]) else { return };
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    // With these files the schemas would be valid.
    std::fs::write(dir.path().join("a.json"), r#"{"$schema":"http://json-schema.org/draft-07/schema#"}"#).unwrap();
    std::fs::write(dir.path().join("a.proto"), "message A {}").unwrap();
    let folder = dir.path().display();
    for place in [format!("http://{}", listener.local_addr().unwrap()), format!("file://{folder}"), folder.to_string()]
    {
        for schema in [
            typed("JSON", &format!(r#"{{"$ref":"{place}/a.json"}}"#)),
            typed("JSON", &format!(r#"{{"$id":"{place}/b.json","items":{{"$ref":"a.json"}}}}"#)),
            typed("JSON", &format!(r#"{{"$schema":"{place}/a.json"}}"#)),
            typed("PROTOBUF", &format!(r#"import "{place}/a.proto"; message B {{ optional A a = 1; }}"#)),
        ] {
            assert_eq!(node.code("s", &schema), INVALID_SCHEMA, "{schema}");
        }
    }
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
