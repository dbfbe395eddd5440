//! `rpk registry`.

use super::*;

fn with_registry() -> Option<(Rpk, Broker)> {
    let address = port();
    let (mut rpk, broker) = Rpk::with_node(&[&format!("katomic.registry.addr={address}")])?;
    rpk.variables.push(("RPK_REGISTRY_HOSTS", address));
    for (name, fields) in [
        ("one.avsc", json!([])),
        ("two.avro", json!([{ "name": "a", "type": "int", "default": 0 }])),
        ("breaking.txt", json!([{ "name": "b", "type": "int" }])),
    ] {
        rpk.write(name, &format!("\u{feff}{:#}\r\n", json!({ "type": "record", "name": "R", "fields": fields })));
    }
    Some((rpk, broker))
}

#[test]
fn schemas_are_registered_found_checked_and_deleted() {
    let Some((rpk, _broker)) = with_registry() else { return };
    assert_eq!(rpk.ok("registry schema create a/b --schema one.avsc"), "SUBJECT VERSION ID TYPE\na/b 1 1 AVRO\n");
    let created: Value = serde_json::from_str(&rpk.ok("sr schema create a/b --schema two.avro --format json")).unwrap();
    assert_eq!(created, json!({ "subject": "a/b", "version": 2, "id": 2, "type": "AVRO" }));
    for by in ["--id 2", "a/b --id 2", "a/b --schema-version latest", "a/b --schema two.avro"] {
        rpk.shows(&format!("registry schema get {by}"), "\na/b 2 2 AVRO\n");
    }
    rpk.fails("registry schema get other --id 2", "no version with the id 2");
    let check = "registry schema check-compatibility a/b --schema-version latest --schema";
    assert_eq!(rpk.ok(&format!("{check} one.avsc")), "Schema is compatible.\n");
    let verdict = rpk.ok(&format!("{check} breaking.txt --type avro"));
    assert!(verdict.starts_with("Schema is not compatible.\n") && verdict.contains("/fields/0"), "{verdict}");
    assert!(rpk.json(&format!("{check} breaking.txt --type avro"))["messages"].to_string().contains("/fields/0"));
    rpk.shows("registry schema get --id 1 --print-schema", "{\n\"fields\": [],\n\"name\": \"R\",\n");
    rpk.shows("registry mode set --mode read-write", "READWRITE");
    rpk.fails("registry schema create a/b --schema breaking.txt", "give --type");
    rpk.fails("registry schema create a/b --schema breaking.txt --type AVRO", "/fields/0");
    rpk.ok("registry schema delete a/b --schema-version latest --permanent");
    assert_eq!(rpk.ok("registry schema list --deleted"), "SUBJECT VERSION ID TYPE ERROR\na/b 1 1 AVRO\n");
    rpk.fails("registry subject delete a/b missing", "SUBJECT VERSIONS-DELETED ERROR\na/b [1]\nmissing ");
    assert_eq!([rpk.ok("registry subject list"), rpk.ok("registry subject ls --deleted")], ["", "a/b\n"]);
    rpk.shows("registry subject delete a/b --permanent", "a/b [1]");
    assert_eq!(rpk.ok("registry subject --format json list --deleted"), "[]\n");
}

#[test]
fn references_come_from_the_flag_or_a_file_and_a_printed_schema_has_the_same_id() {
    let Some((rpk, _broker)) = with_registry() else { return };
    rpk.write("a.proto", "syntax = \"proto3\";\r\nmessage A {}\r\n");
    rpk.write("b.proto", "syntax = \"proto3\"; import \"a.proto\"; message B { A a = 1; }");
    rpk.write("lines", "a.proto\ta 1\r\n\r\n");
    rpk.write("list.yaml", "- {name: a.proto, subject: a, version: 1}");
    rpk.ok("registry schema create a --schema a.proto");
    for references in ["a.proto:a:1", "lines", "list.yaml"] {
        rpk.shows(&format!("registry schema create b --schema b.proto --references {references}"), "b 1 2 PROTOBUF");
    }
    rpk.fails("registry schema create b --schema b.proto --references a.proto:a", "a version number");
    rpk.shows("registry schema references a --schema-version 1", "\nb 1 2 PROTOBUF\n");
    rpk.fails("registry subject delete a --permanent", "referenc");
    rpk.write("printed.proto", &rpk.ok("registry schema get --id 1 --print-schema"));
    rpk.shows("registry schema create c --schema printed.proto", "c 1 1 PROTOBUF");
}

#[test]
fn levels_and_modes_are_set_through_a_profile_and_an_import_keeps_its_id() {
    let Some((mut rpk, _broker)) = with_registry() else { return };
    let (_, address) = rpk.variables.pop().unwrap();
    rpk.ok(&format!("profile create local --set registry.hosts=http://{address}"));
    rpk.shows("registry compatibility-level set s --level full", "s FULL");
    let levels = rpk.ok("registry compatibility-level get s t --global");
    assert_eq!(levels, "SUBJECT LEVEL ERROR\n{GLOBAL} BACKWARD\ns FULL\nt BACKWARD\n");
    rpk.fails("registry compatibility-level set --level sideways", "{GLOBAL} ");
    rpk.fails("registry mode set '' --mode readonly", "cannot be empty");
    rpk.shows("registry mode set s --mode import", "s IMPORT");
    rpk.shows("registry schema create s --schema one.avsc --id 42 --schema-version 3 -p owner=shop", "s 3 42 AVRO");
    rpk.shows("registry schema get --id 42 --print-metadata", "owner shop");
    rpk.shows("registry mode reset s", "s IMPORT");
    rpk.shows("registry mode get s", "s READWRITE");
    rpk.fails("registry mode set --mode IMPORT", "force");
    rpk.shows(&format!("registry mode set --mode IMPORT --force -X registry.hosts={address}"), "{GLOBAL} IMPORT");
}

#[test]
fn a_context_is_chosen_by_the_flag_or_the_subject_and_is_listed_and_deleted() {
    let Some((rpk, _broker)) = with_registry() else { return };
    rpk.write("user.avsc", r#"["R"]"#);
    for (words, shown) in [
        ("--schema-context .eu schema create s --schema one.avsc", "\ns 1 1 AVRO\n"),
        ("schema create u --schema user.avsc --references R::.eu:s:1", "\nu 1 1 AVRO\n"),
        ("schema references :.eu:s --schema-version 1", "TYPE\nu 1 1 AVRO\n"),
        ("schema get :.eu:s --id 1", "TYPE\n:.eu:s 1 1 AVRO\n"),
        ("schema get --id 1 --schema-context eu --skip-context-check", "TYPE\ns 1 1 AVRO\n"),
        ("schema list --schema-context .eu", "ERROR\ns 1 1 AVRO\n"),
        ("subject list", ":.eu:s\nu\n"),
        ("compatibility-level set --level full --schema-context .eu", "{GLOBAL} FULL\n"),
        ("context list", "CONTEXT MODE COMPATIBILITY\n. READWRITE BACKWARD\n.eu READWRITE FULL\n"),
    ] {
        let text = rpk.ok(&format!("registry {words}"));
        assert!(text.ends_with(shown), "{words}: {text}");
    }
    rpk.fails("registry subject delete u --schema-context ''", "such as .staging");
    rpk.fails("registry context delete .eu --no-confirm", "not empty");
    rpk.ok("registry subject delete :.:u s --permanent --schema-context .eu");
    rpk.shows("registry context delete .eu --no-confirm", "Successfully deleted");
    rpk.fails("registry context delete .eu --no-confirm", "no context");
}
