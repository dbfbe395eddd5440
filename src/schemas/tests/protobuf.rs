//! Protobuf's validity, identity, printing and compatibility.

use base64::prelude::*;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::Format::Protobuf;
use super::*;

pub(super) const ORDER: &str = include_str!("order.proto");
pub(super) const ORDER_FROM_PROTOC: &str = include_str!("order.base64");

fn message(fields: &str) -> String {
    let syntax = if fields.contains("required") { 2 } else { 3 };
    format!("syntax = 'proto{syntax}'; message M {{ {fields} }} message N {{}} enum E {{ Z = 0; }}")
}

fn nested_names(text: &str) -> Vec<String> {
    let bytes = BASE64_STANDARD.decode(valid(Protobuf, text).serialized().unwrap()).unwrap();
    let file = FileDescriptorProto::decode(&bytes[..]).unwrap();
    file.message_type[0].nested_type.iter().map(|message| message.name().into()).collect()
}

#[test]
fn a_text_its_descriptor_and_the_printed_text_differ_only_in_the_spelling_of_maps() {
    let (text, descriptor) = (valid(Protobuf, ORDER), valid(Protobuf, ORDER_FROM_PROTOC));
    assert_eq!(check_forms(&descriptor, &[]), Ok(()));
    let descriptor = valid(Protobuf, descriptor.with_short_maps().unwrap());
    assert_eq!(text.text(false), ORDER);
    assert_eq!((text.text(true), text.identity(false)), (descriptor.text(true), descriptor.identity(false)));
    assert_eq!(check_forms(&text, &[]), Ok(()));
    for kept in [
        r#"option (shop.note) = { text: "é\n\"", limits: { key: "a", value: 1 }, limits: { key: "b", value: 2 } };"#,
        r#"required int64 order_id = 1 [json_name = "ID", (shop.tags) = "a", (shop.tags) = "b"];"#,
        r#"extensions 100 to 536870911 [(shop.owner) = "x"];"#,
        "map<string, .shop.Order.First> by_name = 9;",
    ] {
        assert!(descriptor.text(false).contains(kept), "{}", descriptor.text(false));
    }
    assert_eq!(nested_names(text.text(true)), ["First", "ByNameEntry", "Second", "Card", "Extra", "Third"]);
}

#[test]
fn the_normal_form_sorts_fields_and_moves_no_message() {
    let one = valid(Protobuf, &message("map<bool, E> z = 3; message Y {} map<bool, E> x = 2; optional E w = 1;"));
    let other = valid(Protobuf, &message("optional E w = 1; map<bool, E> x = 2; message Y {} map<bool, .E> z = 3;"));
    assert_ne!(one.identity(false), other.identity(false));
    assert_eq!(one.identity(true), other.identity(true));
    assert_eq!(nested_names(one.text(true)), ["XEntry", "Y", "ZEntry"]);
    assert!(one.text(true).contains("optional .E w = 1;"));
    assert_eq!(check_forms(&one, &[]), Ok(()));
}

#[test]
fn a_spelled_out_map_and_a_default_json_name_change_no_identity() {
    let long = "repeated ABEntry a_b = 1 [json_name = 'aB'];
        message ABEntry { option map_entry = true; string key = 1; N value = 2; }";
    let short = "map<string, N> a_b = 1;";
    assert_eq!(valid(Protobuf, &message(long)).identity(false), valid(Protobuf, &message(short)).identity(false));
}

#[test]
fn a_descriptor_spells_out_exactly_the_maps_that_precede_a_nested_message() {
    let inner = "map<bool, E> a = 1; message X {} map<bool, N> b = 2; message Y {} map<bool, X> c = 3;";
    for fields in [inner.to_owned(), format!("message Deep {{ {inner} }}")] {
        let text = valid(Protobuf, &(message(&fields) + "package p.q;"));
        let descriptor = valid(Protobuf, &text.serialized().unwrap());
        for normalize in [false, true] {
            let counts = |of: &Schema| ["map_entry", "map<"].map(|word| of.text(normalize).matches(word).count());
            assert_eq!([counts(&text), counts(&descriptor)], [[0, 3], [2, 1]]);
            assert_ne!(text.identity(normalize), descriptor.identity(normalize));
        }
        assert_eq!([findings(&text, &descriptor), findings(&descriptor, &text)], ["", ""]);
        assert_eq!(check_forms(&descriptor, &[]), Ok(()));
    }
}

#[test]
fn an_option_whose_package_is_hidden_is_printed_with_a_leading_dot() {
    let text = "package io.confluent; import 'confluent/meta.proto'; option (.confluent.file_meta).doc = 'd';";
    assert_eq!(check_forms(&valid(Protobuf, text), &[]), Ok(()));
}

#[test]
fn a_member_with_the_name_of_the_package_does_not_hide_an_option() {
    for package in ["Shop", "Watch", "state", "payment", "OPEN"] {
        let schema = valid(Protobuf, &ORDER.replace("package shop", &format!("package {package}")));
        assert_eq!(check_forms(&schema, &[]), Ok(()), "{package}");
    }
}

#[test]
fn a_descriptor_with_a_badly_escaped_default_is_invalid() {
    let text = "syntax = 'proto2'; message M { optional bytes b = 1 [default = 'é']; }";
    let bytes = BASE64_STANDARD.decode(&*valid(Protobuf, text).serialized().unwrap()).unwrap();
    let with_default = |default: &str| {
        let mut file = FileDescriptorProto::decode(&bytes[..]).unwrap();
        file.message_type[0].field[0].default_value = Some(default.to_owned());
        BASE64_STANDARD.encode(file.encode_to_vec())
    };
    for default in [r"\400", r"\\\777", r"\x0é"] {
        assert_invalid(Protobuf, &with_default(default), "is not escaped");
    }
    for default in [r"\377", r"\\400", r"\40"] {
        assert_eq!(check_forms(&valid(Protobuf, &with_default(default)), &[]), Ok(()));
    }
}

#[test]
fn a_single_extension_number_takes_options() {
    let schema = valid(Protobuf, &ORDER.replace("100 to max", "99, 100"));
    assert!(schema.text(true).contains(r#"extensions 99 [(shop.owner) = "x"];"#));
    assert_eq!(check_forms(&schema, &[]), Ok(()));
}

#[test]
fn two_options_with_one_number_are_invalid() {
    let text = ORDER.replace("google.protobuf.MessageOptions", ".google.protobuf.FieldOptions");
    assert_invalid(Protobuf, &text, "the number of another extension");
}

#[test]
fn files_that_protoc_refuses_are_invalid() {
    assert_invalid(Protobuf, "edition = '2023';", "editions are not supported");
    assert_invalid(Protobuf, "import 'src/schemas/tests/order.proto';", "neither a reference nor built in");
    assert_invalid(Protobuf, "AAAA", "neither a .proto text");
    for (fields, reason) in [
        ("\nint32 a = ;", ":2:11: expected"),
        ("\nOther a = 1;", ":2:1: name 'Other' is not defined"),
        ("reserved 'a'; int32 a = 1;", "reserved name"),
        ("reserved 1 to 5, 5;", "overlap"),
        ("enum F { A = 1; }", "must be 0"),
        ("option map_entry = true;", "map entry"),
    ] {
        assert_invalid(Protobuf, &message(fields), reason);
    }
}

#[test]
fn changes_get_their_rule_and_path() {
    let table = "
        int32 a = 1; string b = 2; M c = 3; => E x = 1; repeated bytes y = 2; M c = 3; N z = 4; => ok
        int32 a = 1; => sint32 a = 1; => FIELD_SCALAR_KIND_CHANGED /M/a
        bytes a = 1; => N a = 1; => FIELD_KIND_CHANGED /M/a
        M a = 1; => N a = 1; => FIELD_NAMED_TYPE_CHANGED /M/a
        message A {} map<bool, N> a = 1; => ; => MESSAGE_REMOVED /M.A
        map<int32, N> a = 1; => map<int64, N> b = 1; => ok
        map<int32, N> a = 1; => map<string, N> a = 1; => FIELD_SCALAR_KIND_CHANGED /M/a/key
        repeated bool a = 1; => optional bool a = 1; => FIELD_NUMERIC_LABEL_CHANGED /M/a
        required N a = 1; => required N b = 2; => REQUIRED_FIELD_ADDED /M/b, REQUIRED_FIELD_REMOVED /M/a
        optional N a = 1; => oneof o { N a = 1; N b = 2; } => ok
        oneof o { N a = 1; N b = 2; } => N a = 1; => ok
        oneof o { N a = 1; N b = 2; } => oneof o { N a = 1; } => ONEOF_FIELD_REMOVED /M/b
        N a = 1; N b = 2; => oneof o { N a = 1; N b = 2; } => MULTIPLE_FIELDS_MOVED_TO_ONEOF /M/b";
    assert_changes(Protobuf, message, table);
    assert_changes(Protobuf, str::to_owned, "package a; => package b; => PACKAGE_CHANGED /");
}

#[test]
fn a_recursive_message_that_two_references_share_is_compared() {
    let [old, new] = ["int32", "string"].map(|kind| {
        let shared = format!("message S {{ optional S s = 1; optional {kind} n = 2; }}");
        let [a, b] = ["A", "B"].map(|name| format!("import 's'; message {name} {{ optional S s = 1; }}"));
        let text = "import 'a'; import 'b'; message M { optional A a = 1; optional B b = 2; }";
        parse(Protobuf, text, &[("s", &shared), ("a", &a), ("b", &b)]).unwrap()
    });
    assert_eq!(findings(&old, &old), "");
    assert_eq!(findings(&new, &old), "FIELD_SCALAR_KIND_CHANGED /M/a/s/n");
}

#[test]
fn a_moved_message_is_paired_by_its_short_name_and_then_by_its_fields() {
    let with = |(package, name, kind)| {
        let import = format!("package {package}; message {name} {{ optional {kind} n = 1; optional {name} m = 2; }}");
        let text = format!("import 'i'; message M {{ map<bool, {package}.{name}> a = 1; }}");
        parse(Protobuf, &text, &[("i", &import)]).unwrap()
    };
    for (new, expected) in [
        (("b", "Money", "int64"), ""),
        (("b", "Money", "string"), "FIELD_SCALAR_KIND_CHANGED /M/a/value/n"),
        (("a", "Cash", "int32"), "FIELD_NAMED_TYPE_CHANGED /M/a/value"),
    ] {
        assert_eq!(findings(&with(new), &with(("a", "Money", "int32"))), expected);
    }
    let table = "
        M.N a = 1; message N {} => .N a = 1; message N {} => ok
        M a = 1; message M { bool b = 1; } => .M a = 1; message M {} => FIELD_KIND_CHANGED /M/a/a";
    assert_changes(Protobuf, message, table);
    let split = parse(Protobuf, "import 'i'; message M { optional N a = 1; }", &[("i", "message N {}")]).unwrap();
    assert_eq!(findings(&split, &valid(Protobuf, &message("N a = 1;"))), "");
}

#[test]
fn only_public_imports_are_passed_on_and_a_cycle_is_invalid() {
    let text = "import 'a'; message M { optional S s = 1; }";
    let through = |b| parse(Protobuf, text, &[("s", "message S {}"), ("b", b), ("a", "import public 'b';")]);
    assert!(through("import public 's';").is_ok());
    assert!(through("import 's';").is_err());
    assert_eq!(through("import 'a';").unwrap_err().to_string(), "\"a\" imports itself");
}
