//! Schemas as other registries and their clients spell them, and with the flaws that those admit.

use base64::prelude::*;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::Format::{Avro, Json, Protobuf};
use super::*;

const VALIDATE: &str = "import 'buf/validate/validate.proto';";

fn with(checks: Checks, format: Format, text: &str) -> Schema {
    Schema::parse(format, &text.replace('\'', "\""), &[], checks).unwrap_or_else(|error| panic!("{error} in {text}"))
}

fn descriptor(schema: &Schema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap()[..]).unwrap()
}

/// Checks lines of two sides, each put for `@`. They are equal (`==`), only in normal form (`~~`), or not (`!=`).
fn assert_identities(format: Format, frame: &str, table: &str) {
    for line in table.replace("\n            ", " ").trim().lines() {
        let signs = [(" == ", [true, true]), (" ~~ ", [false, true]), (" != ", [false, false])];
        let (sign, expected) = signs.into_iter().find(|(sign, _)| line.contains(sign)).unwrap();
        let sides: Vec<_> = line.split(sign).map(|side| valid(format, &frame.replace('@', side))).collect();
        assert_eq!([false, true].map(|form| sides[0].identity(form) == sides[1].identity(form)), expected, "{line}");
    }
}

#[test]
fn what_java_drops_or_respells_in_avro_changes_no_identity() {
    let table = "
        {'type':'long','logicalType':'time-micros','doc':'when'} == {'type':'long','logicalType':'time-micros'}
        {'type':'long','logicalType':'time-micros'} != 'long'
        ['null',{'type':'string','name':'s','size':9}] == ['null','string']
        {'type':'array','items':'int','name':'l','aliases':['m'],'values':1} == {'type':'array','items':'int'}
        {'type':'enum','name':'E','symbols':[],'default':null,'size':1} == {'type':'enum','name':'E','symbols':[]}
        {'type':'fixed','name':'F','size':1,'doc':'d'} != {'type':'fixed','name':'F','size':1}
        {'type':'fixed','name':'a.F','size':1} != {'type':'fixed','name':'F','size':1}
        ['double'],'default':1e3,'x':{'y':[1.50]},'doc':1 == ['double'],'default':1000.0,'x':{'y':[1.5]}
        'int','items':{'type':'int','doc':'d'} != 'int','items':'int'
        {'type':'fixed','name':'F','size':1}},{'name':'b','type':'n.F'
            == {'type':'fixed','name':'F','size':1}},{'name':'b','type':{'type':'fixed','name':'F','size':1}
        {'type':'fixed','name':'F','size':1}},{'name':'b','type':'F'
            == 'F'},{'name':'b','type':{'type':'fixed','name':'F','size':1}";
    assert_identities(Avro, "{'type':'record','name':'n.R','fields':[{'name':'a','type':@}]}", table);
}

#[test]
fn the_spelling_of_a_fraction_changes_no_identity_in_json_schema() {
    let table = "
        [1.50,-1e3,0.0000001,'é'] == [1.5,-1000.0,1E-7,'é']
        '1.50' != '1.5'
        0.10000000000000000001 != 0.1";
    assert_identities(Json, "{'const':@}", table);
}

#[test]
fn what_java_reorders_in_protobuf_changes_no_identity() {
    let table = "
        oneof k { bool a = 1; } optional bool b = 2; == optional bool b = 2; oneof k { bool a = 1; }
        oneof k { bool a = 1; } oneof l { bool b = 2; } ~~ oneof l { bool b = 2; } oneof k { bool a = 1; }
        oneof k { group A = 1 {} } optional group B = 2 {} != optional group B = 2 {} oneof k { group A = 1 {} }
        reserved 9, 2; reserved 'b', 'a'; extensions 7, 5; ~~ reserved 2, 9; reserved 'a', 'b'; extensions 5, 7;
        enum E { A = 0; C = 2; B = 1; } ~~ enum E { A = 0; B = 1; C = 2; }
        enum E { B = 1; A = 0; } != enum E { A = 0; B = 1; }
        extend X { optional X a = 1; } extend Y { optional X b = 1; } extend X { optional X c = 2; }
            == extend X { optional X a = 1; optional X c = 2; } extend Y { optional X b = 1; }
        message A {} message B {} != message B {} message A {}";
    assert_identities(Protobuf, "message M { @ } message X { extensions 1, 2; } message Y { extensions 1; }", table);
    let alone = "
        reserved 9, 2; ~~ reserved 2, 9;
        extensions 7, 5; ~~ extensions 5, 7;
        enum E { A = 0; C = 2; B = 1; } ~~ enum E { A = 0; B = 1; C = 2; }
        optional M b = 2; optional M a = 1; ~~ optional M a = 1; optional M b = 2;
        oneof k { M a = 1; } optional M b = 2; == optional M b = 2; oneof k { M a = 1; }
        map<bool, M> a = 1; message N {} != message N {} map<bool, M> a = 1;";
    assert_identities(Protobuf, "message M { @ }", alone);
    let (public, plain) = ("import public 'google/type/date.proto';", "import 'google/type/money.proto';");
    assert_identities(Protobuf, "@", &format!("{public} {plain} == {plain} {public}"));
}

#[test]
fn rules_of_protovalidate_count_in_any_spelling() {
    let table = r"
        (F).string.min_len = 0x1, (F).required = true, (F).string.prefix = 'é'
            == (.F) = { string { prefix: '\303' '\251' min_len: 1 } required: true }
        (F).double = { in: [1.0, -2.5e0] }, (F).double.gt = -inf == (F) = { double: < gt: -inf; in: 1, in: -2.5 > }
        (F).cel = { id: 'a' }, (F).cel = { id: 'b' } == (F) = { cel: [{ id: 'a' }, { id: 'b' }] }
        (F).string.(my.rule) = true == (F) = { string { [my.rule]: true } }
        (F).string.min_len = 1 != (F).string.min_len = 2
        (F).cel = { id: 'a' }, (F).cel = { message: 'b' } != (F).cel = { id: 'a', message: 'b' }";
    let frame = format!("{VALIDATE} message M {{ optional string a = 1 [@]; }}");
    assert_identities(Protobuf, &frame, &table.replace('F', "buf.validate.field"));
    assert_invalid(Protobuf, &frame.replace('@', "(buf.validate.feild).required = true"), "not defined");
    assert_invalid(Protobuf, "message M { option (buf.validate.message).cel = {}; }", "not defined");
}

#[test]
fn a_descriptor_imports_protovalidate_only_for_its_types() {
    for (rest, position) in [
        ("message M { oneof k { option (buf.validate.oneof).required = true; bool a = 1; } }", 0),
        ("message M { optional buf.validate.Violations a = 1; }", 1),
        ("extend buf.validate.StringRules { optional bool a = 1001 [(buf.validate.predefined).cel = {}]; }", 1),
    ] {
        let file = descriptor(&valid(Protobuf, &format!("{VALIDATE} import public 'google/type/date.proto'; {rest}")));
        assert_eq!((file.dependency.len() as i32, file.public_dependency), (position + 1, vec![position]), "{rest}");
    }
}

#[test]
fn confluents_options_need_no_import() {
    let field =
        "optional int32 a = 1 [(confluent.field_meta) = { params: [{ key: 'connect.type', value: 'int16' }] }];";
    for head in ["", "package io.confluent.shop;", "package io.confluent; import 'confluent/meta.proto';"] {
        let schema = valid(Protobuf, &format!("{head} message M {{ {field} }}"));
        assert!(valid(Protobuf, &schema.serialized().unwrap()).text(false).contains("int16"));
        assert_eq!(check_forms(&schema, &[]), Ok(()));
    }
}

#[test]
fn an_unresolved_option_counts_wherever_it_stands() {
    let frame = "option @; message M { option @; optional M a = 1 [@]; oneof k { option @; M b = 2; }
        extensions 8, 9 [@]; message N { option @; }
        enum E { option @; A = 0 [@]; } extend M { optional M c = 8 [@]; } }
        enum F { B = 0 [@]; } extend M { optional M d = 9 [@]; }
        service S { option @; rpc R(M) returns (M) { option @; } }";
    let texts = (0..=13).map(|count| frame.replacen('@', "(o) = 1", count).replace('@', "(o) = 2"));
    let identities: Vec<_> = texts.map(|text| with(Checks::Lenient, Protobuf, &text).identity(true)).collect();
    assert!(identities.windows(2).all(|pair| pair[0] != pair[1]));
}

#[test]
fn a_file_with_a_flaw_is_served_compared_imported_and_continued() {
    for flaw in [
        "import 'gogo.proto'; option (gogoproto.sizer_all) = true;",
        "option php_generic_servers = true;",
        "option (confluent.file_meta) = { newer: 1 };",
        "option (confluent.file_meta).tags = ['a', 'b'];",
        "option java_package = 'a'; option java_package = 'a';",
        "enum E { A = -1; B = 0; }",
        "message N { reserved 'a'; bool a = 1 [packed = true]; }",
    ] {
        let text = |fields| format!("syntax = 'proto3'; message M {{ {fields} }} {flaw}");
        let (old, new) = (text("bool a = 1;"), text("string a = 1;\n bool b = 2 [deprecated = true];"));
        assert!(parse(Protobuf, &old, &[]).is_err(), "{flaw}");
        assert!(parse(Protobuf, "import 'i'; message O { optional M m = 1; }", &[("i", &old)]).is_ok(), "{flaw}");
        let [old, new] = [old, new].map(|text| with(Checks::Listing, Protobuf, &text));
        assert_eq!((descriptor(&old).dependency.len(), check_forms(&old, &[])), (0, Ok(())), "{flaw}");
        assert_eq!((&*findings(&new, &old), new.new_flaw(&old)), ("FIELD_SCALAR_KIND_CHANGED /M/a", None), "{flaw}");
        assert!(new.new_flaw(&valid(Protobuf, "message M {}")).is_some(), "{flaw}");
    }
}

#[test]
fn only_the_flaws_of_the_previous_version_may_stay() {
    let old = "{'name':'a','type':'int','default':null},{'name':'b-c','type':['null',{'type':'R'}]}";
    let record =
        |fields: &str| with(Checks::Listing, Avro, &format!("{{'type':'record','name':'R','fields':[{fields}]}}"));
    for (new, flaw) in [
        (format!("{{'name':'z','type':'null','default':null}},{}", old.replace("int", "long")), ""),
        (format!("{old},{{'name':'z','type':'int','default':null}}"), "field \"z\": the default null"),
        (old.replace(":null", ":'x'"), "field \"a\": the default \"x\""),
        (old.replace("b-c", "b-d"), "\"b-d\" does not match"),
    ] {
        let found = record(&new).new_flaw(&record(old)).map_or(String::new(), |error| error.to_string());
        assert!(found.contains(flaw) && found.is_empty() == flaw.is_empty(), "{found} for {new}");
    }
    let [old, same, worse] = ["", ",'b':{}", ",'b':{'required':true}"].map(|more| {
        with(Checks::Listing, Json, &format!("{{'$schema':'x','properties':{{'a':{{'required':true}}{more}}}}}"))
    });
    assert_eq!((same.new_flaw(&old), worse.new_flaw(&old).is_some()), (None, true));
}
