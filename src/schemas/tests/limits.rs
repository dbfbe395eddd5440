//! Schemas at and beyond the limits of size, depth and work, and schemas that name files or URLs.

use base64::prelude::*;
use prost_reflect::prost::encoding::bytes;

use super::Format::{Avro, Json, Protobuf};
use super::*;
use crate::testing::fuzz::held_by;

const OPTION: &str = "import 'google/protobuf/descriptor.proto'; message O { optional O o = 1; optional string s = 2; }
    extend google.protobuf.FileOptions { optional O o = 5000; }";

/// Repeats a text, with its number for `@` and the next number for `+`.
fn numbered(numbers: impl Iterator<Item = usize>, text: &str, separator: &str) -> String {
    let one = |at: usize| text.replace('@', &at.to_string()).replace('+', &(at + 1).to_string());
    numbers.map(one).collect::<Vec<_>>().join(separator)
}

fn json_chain(length: usize, link: &str, last: &str) -> String {
    let links = numbered(0..length, &format!("'@':{}", link.replace("NEXT", "{'$ref':'#/$defs/+'}")), ",");
    format!("{{'$ref':'#/$defs/0','$defs':{{{links},'{length}':{last}}}}}")
}

fn comparison_error(format: Format, reader: &str, writer: &str) -> String {
    let (reader, writer) = (valid(format, reader), valid(format, writer));
    let (result, held) = held_by(|| reader.incompatibilities(&writer, &mut Budget::default()));
    assert!(held < 100 << 20, "{held}");
    result.unwrap_err().to_string()
}

/// Encodes bytes as a field, inside fields with the further numbers.
fn wrapped(inner: &[u8], numbers: impl IntoIterator<Item = u32>) -> Vec<u8> {
    numbers.into_iter().fold(inner.to_vec(), |inner, number| {
        let mut outer = Vec::new();
        bytes::encode(number, &inner, &mut outer);
        outer
    })
}

#[test]
fn json_beyond_100_levels_is_invalid() {
    on_parser_stack(|| {
        let nested =
            |depth: usize| "{'type':'array','items':".repeat(depth - 1) + "{'type':'null'" + &"}".repeat(depth);
        for format in [Avro, Json] {
            assert_eq!(check_forms(&valid(format, &nested(100)), &[]), Ok(()));
            assert_invalid(format, &nested(101), "100 levels");
            assert_invalid(format, &("[".repeat(500_000) + &"]".repeat(500_000)), "100 levels");
        }
    });
}

#[test]
fn deep_or_long_protobuf_options_are_invalid() {
    on_parser_stack(|| {
        let nested = |dots, brackets| {
            format!(
                "{OPTION} option (o){} = {{ {}{} }};",
                " . o".repeat(dots),
                "o <".repeat(brackets),
                ">".repeat(brackets)
            )
        };
        assert_eq!(check_forms(&valid(Protobuf, &nested(19, 20)), &[]), Ok(()));
        for (dots, brackets) in [(100_000, 0), (0, 100_000), (40, 39)] {
            assert_invalid(Protobuf, &nested(dots, brackets), "40 levels");
        }
        valid(Protobuf, &format!("{OPTION} option (o) = {{ s: '{}' }};", "é".repeat(32_000)));
        assert_invalid(Protobuf, &format!("{OPTION} option (o).s = '{}';", "é".repeat(33_000)), "65536 bytes");
        assert_invalid(Protobuf, &"message M {".repeat(50_000), "40 levels");
    });
}

#[test]
fn deep_descriptors_are_invalid() {
    on_parser_stack(|| {
        let file = BASE64_STANDARD.decode(valid(Protobuf, OPTION).serialized().unwrap()).unwrap();
        let with = |more: Vec<u8>| BASE64_STANDARD.encode([&file[..], &more].concat());
        assert_invalid(Protobuf, &with(wrapped(&[], [3; 5000].into_iter().chain([4]))), "40 levels");
        for (depth, reason) in [(60, "40 levels"), (99, "40 levels"), (5000, "decode")] {
            assert_invalid(Protobuf, &with(wrapped(&[], std::iter::repeat_n(1, depth).chain([5000, 8]))), reason);
        }
        assert_invalid(Protobuf, &with(wrapped(&b"o{".repeat(100_000), [8, 999, 8])), "uninterpreted");
    });
}

#[test]
fn chains_of_names_beyond_1000_levels_are_invalid() {
    on_parser_stack(|| {
        let chains = |length: usize| {
            let records =
                numbered((0..length).rev(), "{'type':'record','name':'R@','fields':[{'name':'a','type':'R+'}]}", ",");
            [
                (Avro, format!("[{{'type':'fixed','name':'R{length}','size':1}},{records}]")),
                (Json, json_chain(length, "NEXT", "false")),
                (
                    Protobuf,
                    numbered(0..length, "message M@ { optional M+ m = 1; }", "") + &format!("message M{length} {{}}"),
                ),
            ]
        };
        for (format, text) in chains(990) {
            let schema = valid(format, &text);
            assert_eq!(findings(&schema, &schema), "");
        }
        for (format, text) in chains(1001) {
            assert_invalid(format, &text, "1000 levels");
        }
    });
}

#[test]
fn cycles_of_different_lengths_stop_at_the_depth_limit() {
    on_parser_stack(|| {
        let [reader, writer] = [100, 101]
            .map(|length| json_chain(length, "{'anyOf':[{'type':'object','properties':{'a':NEXT}}]}", "{'$ref':'#'}"));
        assert!(comparison_error(Json, &reader, &writer).contains("3000 levels"));
    });
}

#[test]
fn doubling_unions_stop_at_the_step_limit_and_doubling_properties_compare() {
    on_parser_stack(|| {
        let pair = |link| ["{'type':'null'}", "{'type':'string'}"].map(|last| json_chain(40, link, last));
        let [reader, writer] = pair("{'anyOf':[NEXT,NEXT]}");
        assert!(comparison_error(Json, &reader, &writer).contains("10000000 steps"));
        let [reader, writer] = pair("{'properties':{'a':NEXT,'b':NEXT}}").map(|text| valid(Json, &text));
        assert_eq!(findings(&reader, &reader), "");
        assert!(findings(&reader, &writer).starts_with("TYPE_NARROWED /properties/a/properties/a"));
    });
}

#[test]
fn wide_unions_and_objects_that_all_refer_to_each_other_stay_within_the_limits() {
    on_parser_stack(|| {
        let events = numbered(0..1000, "{'type':'object','properties':{'kind':{'const':@}}}", ",");
        let links = numbered(0..50, "'p@':{'oneOf':[{'type':'null'},{'$ref':'#/$defs/@'}]}", ",");
        let objects = json_chain(50, &format!("{{'type':'object','properties':{{{links}}}}}"), "true");
        for text in [format!("{{'oneOf':[{events}]}}"), objects] {
            assert_eq!(findings(&valid(Json, &text), &valid(Json, &text)), "");
        }
    });
}

#[test]
fn the_comparisons_of_a_request_share_one_budget() {
    for (format, text) in Format::ALL.into_iter().zip(["['int','null']", "{'type':'null'}", "message M {}"]) {
        let (schema, mut budget) = (valid(format, text), Budget::default());
        budget.spend(9_999_900).unwrap();
        let passed = (0..100).take_while(|_| schema.incompatibilities(&schema, &mut budget).is_ok()).count();
        assert!((1..100).contains(&passed), "{passed}");
    }
}

#[test]
fn too_many_bytes_or_references_are_too_large_and_1000_imports_link() {
    on_parser_stack(|| {
        let is_too_large =
            |text, references: &[_]| matches!(parse(Protobuf, text, references), Err(Error::TooLarge(_)));
        let mut files: Vec<_> = (0..=1000).map(|at| (at.to_string(), format!("import '{}';", at + 1))).collect();
        files[999].1 = "message M {}".into();
        let files: Vec<_> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        assert!(parse(Protobuf, "import '0';", &files[..1000]).is_ok());
        assert!(is_too_large("import '0';", &files));
        let large = " ".repeat((2 << 20) + 1);
        assert!(is_too_large(&large, &[]));
        assert!(is_too_large(";", &["a", "b", "c", "d"].map(|name| (name, &large[1..]))));
    });
}

#[test]
fn schemas_that_would_multiply_in_memory_are_invalid() {
    let long = "n".repeat(500);
    let fields = numbered(0..25_000, "{'name':'f@','type':'R'}", ",");
    let ranges = numbered(1..1000, "@", ",");
    for (format, text, reason) in [
        (Json, format!("{{'enum':[{}1]}}", "1,".repeat(300_000)), "250000 elements"),
        (Avro, format!("{{'type':'record','name':'{long}.R','fields':[{fields}]}}"), "steps"),
        (Protobuf, "message M{}".repeat(70_000), "250000 elements"),
        (Protobuf, BASE64_STANDARD.encode(wrapped(&[], [4]).repeat(100_000)), "250000 elements"),
        (Protobuf, format!("package {long}; message {long} {{}}"), "512 bytes"),
        (
            Protobuf,
            format!("message M {{ extensions {ranges} [{}]; }}", numbered(0..2000, "a=1", ",")),
            "250000 elements",
        ),
    ] {
        let ((), held) = held_by(|| assert_invalid(format, &text, reason));
        assert!(held < 64 << 20, "{held} bytes for {text:.50}");
    }
}

#[test]
fn unresolved_options_and_flaws_take_little_memory() {
    on_parser_stack(|| {
        let long = "n".repeat(500);
        for (text, checks, reason) in [
            (format!("option (o) = {{ {long}: [{}1] }};", "1,".repeat(100_000)), Checks::Lenient, None),
            (format!("option (o) = {{ {} }};", "a { ] ".repeat(50_000) + &"}".repeat(50_000)), Checks::Lenient, None),
            (numbered(0..20_000, "option (o@) = 1;", ""), Checks::Listing, Some("not defined")),
            (numbered(0..2000, "import public '@';", ""), Checks::Lenient, Some("250000 elements")),
        ] {
            let (error, held) = held_by(|| Schema::parse(Protobuf, &text, &[], checks).err().map(|it| it.to_string()));
            assert!(held < 64 << 20, "{held} bytes for {text:.50}");
            assert_eq!(
                error.as_ref().map(|it| reason.is_some_and(|reason| it.contains(reason))),
                reason.map(|_| true),
                "{error:?}"
            );
        }
    });
}

#[test]
fn a_url_or_a_path_in_a_schema_is_never_opened() {
    let (folder, listener) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    listener.set_nonblocking(true).unwrap();
    for (format, content, text, reason) in [
        (Json, "{}", "{'$ref':'@'}", "not found"),
        (Json, "{}", "{'$id':'@-beside','items':{'$ref':'file'}}", "not found"),
        (Json, "{}", "{'$schema':'@'}", "none of the drafts"),
        (Protobuf, "message M {}", "import '@';", "import"),
    ] {
        // Reading the file would make the schema valid.
        let path = folder.path().join("file").display().to_string();
        std::fs::write(&path, content).unwrap();
        for place in [format!("http://{}/file", listener.local_addr().unwrap()), format!("file://{path}"), path] {
            assert_invalid(format, &text.replace('@', &place), reason);
        }
    }
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
