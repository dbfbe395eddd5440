//! `topic consume` with `--decode` and the formats, and rpk's `--use-schema-registry`.

use kafka_protocol::records::{Compression, Record};

use super::*;
use crate::client::{NO_PID, encode, record};
use crate::harness::{Machine, issue_certificates, port};
use crate::registry::{LISTENER, decided};
use crate::requests::name;

/// A node with a registry and the topic `t`.
struct Shop {
    broker: Broker,
    registry: String,
}

impl Shop {
    fn start() -> Option<Self> {
        let registry = port();
        let broker = Broker::own(&[&format!("katomic.registry.addr={registry}")])?;
        broker.connect().create_with("t", &[]);
        Some(Self { broker, registry })
    }

    /// Registers a schema, and returns its version.
    fn register(&self, subject: &str, body: &Value) -> Value {
        decided(&self.registry, &format!("POST /subjects/{subject}/versions"), &[], &body.to_string()).ok();
        decided(&self.registry, &format!("GET /subjects/{subject}/versions/1"), &[], "").ok()
    }

    /// Writes a record. An empty part is left out.
    fn write(&self, key: &[u8], value: &[u8], schema_header: &[u8]) {
        let given = |bytes: &[u8]| (!bytes.is_empty()).then(|| bytes::Bytes::copy_from_slice(bytes));
        let mut record = Record { key: given(key), value: given(value), ..record(NO_PID, 0, 0, None) };
        record.headers.extend(given(schema_header).map(|it| (text("__value_schema_id"), Some(it))));
        let batch = encode(std::iter::once(record), Compression::None);
        assert_eq!(self.broker.connect().produce(&name("t"), batch).error_code, 0);
    }

    fn run(&self, words: &str) -> Output {
        let command = katomic(&words.replace("REGISTRY", &self.registry));
        command.env("KATOMIC_BOOTSTRAP", self.broker.addr()).env("RPK_REGISTRY_HOSTS", &self.registry).run()
    }
}

fn framed(version: &Value, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &(version["id"].as_i64().unwrap() as i32).to_be_bytes(), payload].concat()
}

/// Returns an Avro record with one field, whose type may be that of the subject with its name.
fn avro(name: &str, of: &str) -> Value {
    let schema = json!({ "type": "record", "name": name, "fields": [{ "name": "a", "type": of }] });
    let reference = of.starts_with(char::is_uppercase).then(|| json!({ "name": of, "subject": of, "version": 1 }));
    json!({ "schema": schema.to_string(), "references": reference.as_slice() })
}

#[test]
fn cli_consume_decodes_each_schema_type_through_references_contexts_and_guids() {
    let Some(shop) = Shop::start() else { return };
    let proto = "syntax = \"proto3\"; message A {} message B { string b = 1; }";
    let proto = shop.register("p", &json!({ "schemaType": "PROTOBUF", "schema": proto }));
    let object = shop.register("j", &json!({ "schemaType": "JSON", "schema": "{}" }));
    let key = shop.register("t-key", &json!({ "schema": "\"int\"" }));
    shop.register(":.eu:Inner", &avro("Inner", "long"));
    let middle = shop.register(":.eu:Middle", &avro("Middle", "Inner"));
    let outer = shop.register(":.eu:t-value", &avro("Outer", "Middle"));
    assert_eq!(key["id"], outer["id"]);
    let guid = uuid::Uuid::parse_str(middle["guid"].as_str().unwrap()).unwrap();
    shop.write(&framed(&key, &[2]), &framed(&outer, &[4]), b"");
    shop.write(b"plain", &framed(&proto, b"\x02\x02\x0a\x01x"), b"");
    shop.write(&[0, 0, 0, 0, 99, 7], &[6], &[&[1][..], guid.as_bytes()].concat());
    shop.write(b"", &framed(&object, b"8"), b"");
    shop.write(b"gone", b"", b"");

    let consume = |flags: &str| shop.run(&format!("topic consume t --decode --registry http://REGISTRY/ {flags}")).ok();
    let all = r#"1={"a":{"a":{"a":2}}};plain={"b":"x"};000000006307={"a":{"a":3}};=8;gone=;"#;
    assert_eq!(consume("-F %k=%v;"), all);
    assert_eq!(consume("-o 3:4 --schema-context eu"), "{\"a\":{\"a\":28}}\n");
    let rows: Vec<Value> = consume("--json").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&rows[1]["value_format"], &rows[1]["value_schema_id"]), (&json!("protobuf"), &proto["id"]));
    assert_eq!((&rows[2]["value_schema_guid"], &rows[4]["value"]), (&middle["guid"], &Value::Null));
    assert_eq!(shop.run("topic consume t -n 1").bytes, framed(&outer, b"\x04\n"));
}

#[test]
fn a_record_that_the_cli_cannot_decode_fails_only_its_row() {
    let Some(shop) = Shop::start() else { return };
    let schema = shop.register("t-value", &avro("R", "int"));
    shop.write(&i64::MAX.to_be_bytes(), &framed(&schema, &[2]), b"");
    shop.write(b"", &framed(&schema, b"\x02left"), b"");
    shop.write(b"", &framed(&schema, &[6]), b"");

    let words = "topic consume t --key-format int64 --value-format schema --registry REGISTRY -g g -F %k=%v;";
    let Output { out, err, .. } = shop.run(words).failed();
    assert_eq!(out, r#"9223372036854775807={"a":1};=0000000001026c656674;={"a":3};"#);
    assert!(err.contains("the value at offset 1 of t-0 cannot be decoded") && err.contains("1 of 3"), "{err}");
    assert_eq!(shop.run(words).ok(), "");

    let rpk = shop.run("rpk topic consume t -o :end --use-schema-registry=v -f %o%v;");
    assert!(rpk.err.contains("offset 1 of t-0") && rpk.err.ends_with("\n1\0\0\0\0\x01\x02left;"), "{}", rpk.err);
    assert_eq!(rpk.ok(), r#"0{"a":1};2{"a":3};"#);
    // Without a value the flag decodes keys too, and the first has no schema.
    let row: Value = serde_json::from_str(&shop.run("rpk topic consume --use-schema-registry t -n 3").ok()).unwrap();
    assert_eq!((&row["offset"], &row["value"]), (&json!(2), &json!(r#"{"a":3}"#)));

    for (flags, part) in [
        ("--registry REGISTRY", "need --decode"),
        ("--value-format avro2", "int64"),
        ("--decode --registry http://REGISTRY/contexts/.eu", "--schema-context"),
        (&format!("--decode --registry {}", shop.broker.admin().unwrap()), "see --registry"),
        (&format!("--decode --registry {}", port()), "see --registry"),
    ] {
        let Output { out, err, .. } = shop.run(&format!("topic consume t {flags}")).failed();
        assert!(out.is_empty() && err.contains(part), "{flags}: {out} {err}");
    }
}

#[test]
fn a_registry_with_tls_that_refuses_a_schema_leaves_its_record_to_the_group() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::within(&dir, 0);
    issue_certificates(dir.path(), &["127.0.0.1"], &["node"]);
    std::fs::write(dir.path().join("int.avsc"), "\"int\"").unwrap();
    std::fs::write(dir.path().join("long.avsc"), "\"long\"").unwrap();
    let (kafka, registry, password) = (machine.kafka.clone(), machine.http.clone(), "correct-horse-battery");
    let command = |user: &str, words: &str| {
        let login = [("KATOMIC_USER", user), ("KATOMIC_PASSWORD", password), ("KATOMIC_BOOTSTRAP", &kafka)];
        let rpk = [("RPK_REGISTRY_HOSTS", &*registry), ("RPK_REGISTRY_TLS_CA", "ca.pem")];
        katomic(words).current_dir(&dir).envs(login).envs(rpk)
    };
    let settings = [
        LISTENER,
        "listener.security.protocol.map=SASL_PLAINTEXT,schema-registry:SASL_SSL",
        "ssl.keystore.location=node.pem",
        "authorizer.class.name=StandardAuthorizer",
        "super.users=User:admin",
        "katomic.registry.authorization=true",
    ];
    let serve = katomic("serve").current_dir(&dir).env("RP_BOOTSTRAP_USER", format!("admin:{password}"));
    machine.start(&Node::of(serve).settings(&settings).without(&["--rpc-addr"]).data_dir("data"));
    for words in [
        "topic create t -p 1 --if-not-exists",
        "acl create --allow-principal ann --operation all --topic t --group *",
        "group config queue share.auto.offset.reset=earliest",
        "rpk registry schema create t-value --schema int.avsc",
        "rpk registry schema create secret-value --schema long.avsc",
    ] {
        command("admin", words).until_ok();
    }
    command("admin", "user create ann").run_with(password).ok();
    command("admin", "topic produce t --raw").run_with("\0\0\0\0\x01\x02\n\0\0\0\0\x02\x04\n\0\0\0\0\x01\x06\n").ok();

    let own = format!("topic consume t --decode --registry {registry} --registry-tls-ca ca.pem");
    let rpk = r"rpk topic consume t --use-schema-registry -f %v\n -g rpk".to_owned();
    for words in [format!("{own} --group g"), format!("{own} --share queue --follow"), rpk] {
        let Output { out, err, .. } = command("ann", &format!("{words} -n 3")).run().failed();
        assert!(out == "1\n" && err.contains("before offset 1 of t-0") && err.contains("403"), "{words}: {out} {err}");
        let rest = command("admin", &format!("{words} -n 2")).run().ok();
        assert!(rest == "2\n3\n" || rest == "3\n2\n", "{words}: {rest}");
    }
    assert!(command("nobody", &own).run().failed().err.contains("answers 401"));
}
