//! Records are decoded by their schemas, or else shown as they are. The stage `decoding` compares with other libraries.

use std::sync::Arc;

use proptest::prelude::*;

use super::{Format, Schema, parse, valid};
use crate::schemas::decode::{Choice, Decoded, Part, SchemaKey, decode, schema_header};
use crate::testing::fuzz::{cases, damage, damaged, held_by};

const PROTO: &str = "syntax = 'proto3'; import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto';
    import 'google/protobuf/wrappers.proto'; import 'google/protobuf/field_mask.proto';
    message M {
        int32 an_int = 1; uint64 big = 2 [json_name = 'B']; repeated sint32 list = 3; M m = 4; E e = 5;
        oneof one { string s = 6; M o = 7; }
        map<int32, bytes> tags = 8;
        google.protobuf.Timestamp at = 9; google.protobuf.Duration span = 10; google.protobuf.Any any = 11;
        google.protobuf.Value value = 12; google.protobuf.Int64Value count = 13; google.protobuf.FieldMask mask = 14;
        message Inner { bool inner = 1; }
    }
    message A { bool second = 1; }
    enum E { option allow_alias = true; Z = 0; Y = 1; X = 1; }";
const GROUPS: &str = "message M { repeated group G = 1 { optional int32 a = 2; } }";
const LIST: &str = "{'type':'record','name':'n.L','fields':[{'name':'next','type':['null','L']}]}";
const NULLS: &str = "{'type':'array','items':'null'}";

/// A payload, and its text or, after `!`, a part of its error.
type Case = (&'static [u8], &'static str);

const AVRO_CASES: &[(&str, &[Case])] = &[
    ("'long'", &[(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808"), (&[0xff; 10], "!64 bits")]),
    ("'int'", &[(b"\x80\x80\x80\x80\x10", "!32 bits"), (b"\0\0", "!1 byte is left"), (b"", "!ends too early")]),
    ("'float'", &[(b"\xcd\xcc\xcc\x3d", "0.1"), (&[0xff; 4], "'NaN'"), (b"\0\0\x80\xff", "'-Infinity'")]),
    ("'string'", &[(b"\x08\"\x1b\xc3\xa9", r"'\'\u001bé'"), (b"\x02\xff", "!UTF-8"), (b"\x01", "!negative")]),
    ("'bytes'", &[(b"\x04a\xff", "'aÿ'"), (b"raw", "'raw'")]),
    ("{'type':'enum','name':'E','symbols':['Z','A']}", &[(b"\0", "'Z'"), (b"\x04", "!no symbol 2")]),
    (
        "{'type':'map','values':'boolean'}",
        &[(b"\x01\x06\x02a\x01\x02\x02{\0\0", "{'a':true,'{':false}"), (b"\x01\x08\x02a\x01\0", "!size")],
    ),
    (
        "['null','int',{'type':'record','name':'shop.Paid','fields':[{'name':'order','type':'string'}]},
          {'type':'record','name':'Cancelled','fields':[{'name':'order','type':'string'}]}]",
        &[
            (b"\x04\x027", "{'shop.Paid':{'order':'7'}}"),
            (b"\x06\x027", "{'Cancelled':{'order':'7'}}"),
            (b"\x02\x02", "{'int':1}"),
            (b"\0", "null"),
        ],
    ),
    (
        "{'type':'record','name':'n.R','fields':[{'name':'r','type':['R',{'type':'map','values':'int'}]}]}",
        &[(b"\0\x02\0", "{'r':{'n.R':{'r':{'map':{}}}}}")],
    ),
    (
        "{'type':'array','items':[{'type':'enum','name':'A','symbols':['X']},
          {'type':'enum','name':'B','symbols':['X']}]}",
        &[(b"\x04\0\0\x02\0\0", "[{'A':'X'},{'B':'X'}]")],
    ),
    ("[{'type':'fixed','name':'A','size':1},{'type':'fixed','name':'B','size':1}]", &[(b"\x02x", "{'B':'x'}")]),
    ("['null','int',{'type':'record','name':'R','fields':[]}]", &[(b"\x02\x02", "1"), (b"\x04", "{}")]),
    (NULLS, &[(b"\x04\0", "[null,null]")]),
    (LIST, &[(b"\x02\0", "{'next':{'next':null}}"), (b"\x01", "!no branch -1")]),
    ("{'type':'record','name':'R','fields':[{'name':'r','type':'R'}]}", &[(b"", "!64 levels")]),
    ("{'type':'bytes','logicalType':'decimal','scale':3}", &[(b"\x02\xfb", "-0.005"), (b"\x04\x30\x3e", "12.350")]),
    ("{'type':'bytes','logicalType':'decimal','scale':2000000000}", &[(b"\x02\x07", "7e-2000000000")]),
    ("{'type':'bytes','logicalType':'big-decimal'}", &[(b"\x06\x02\x07\x03", "7e2")]),
    ("{'type':'int','logicalType':'date'}", &[(b"\x01", "'1969-12-31'"), (b"\xfe\xff\xff\xff\x0f", "2147483647")]),
    ("{'type':'int','logicalType':'time-millis'}", &[(b"\x02", "'00:00:00.001'"), (b"\x01", "-1")]),
    ("{'type':'long','logicalType':'timestamp-nanos'}", &[(b"\x01", "'1969-12-31T23:59:59.999999999Z'")]),
    ("{'type':'long','logicalType':'local-timestamp-millis'}", &[(&[0], "'1970-01-01T00:00:00'")]),
    ("{'type':'long','logicalType':'date'}", &[(b"\x02", "1")]),
    (
        "[{'type':'fixed','name':'U','size':16,'logicalType':'uuid'},
          {'type':'fixed','name':'D','size':12,'logicalType':'duration'}]",
        &[
            (&[0; 17], "'00000000-0000-0000-0000-000000000000'"),
            (b"\x02\x01\0\0\0\x02\0\0\0\x03\0\0\0", "{'months':1,'days':2,'milliseconds':3}"),
        ],
    ),
];

const PROTOBUF_CASES: &[(&str, &[Case])] = &[
    (
        PROTO,
        &[
            (b"\0\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x08\x01", "{'anInt':1,'B':'18446744073709551615'}"),
            (b"\0\x08\x01\x08\0\x1a\0\x32\0", "{'s':''}"),
            (b"\0\x1a\x02\x01\x02\x28\x01\x18\x03", "{'list':[-1,1,-2],'e':'Y'}"),
            (b"\0\x22\x02\x08\x01\x22\x02\x28\x09", "{'m':{'anInt':1,'e':9}}"),
            (b"\0\x3a\x02\x08\x01\x32\0\x3a\x02\x10\x01\x3a\0", "{'o':{'B':'1'}}"),
            (b"\0\x42\x02\x08\x01\x42\0\x42\x05\x08\x01\x12\x01a", "{'tags':{'0':'','1':'YQ=='}}"),
            (b"\0\x4a\0\x52\x03\x10\xe8\x07\x6a\0", "{'at':'1970-01-01T00:00:00Z','span':'0.000001s','count':'0'}"),
            (b"\0\x4a\x06\x10\xff\xff\xff\xff\x0f", "{'at':{'nanos':-1}}"),
            (b"\0\x5a\x08\x0a\x02/A\x12\x02\x08\x01", "{'any':{'@type':'/A','second':true}}"),
            (b"\0\x5a\x08\x0a\x02/Q\x12\x02\x08\x01", "{'any':{'@type':'/Q','value':'CAE='}}"),
            (b"\0\x62\x06\x32\x04\x0a\x02\x08\0\x72\x05\x0a\x03a_b", "{'value':[null],'mask':'aB'}"),
            (b"\0\x78\x05\x7a\x02hi", "{'#15':[5,'hi']}"),
            (b"\x02\x02\x08\x01", "{'second':true}"),
            (b"\x04\0\0\x08\x01", "{'inner':true}"),
            (b"\x04\0\x02\x08\x01", "{'inner':true}"),
            (b"\x02\x04", "!no message has the index 2"),
            (b"\0\x0a\0", "!an_int has the wire type 2"),
            (b"\0\0\0", "!the number 0"),
        ],
    ),
    (GROUPS, &[(b"\0\x0b\x10\0\x0c\x0b\x0c", "{'g':[{'a':0},{}]}"), (b"\0\x0b\x14", "!wire type 4")]),
];

const JSON_CASES: &[(&str, &[Case])] = &[(
    "{}",
    &[
        (b"[1e400, 0.10,18446744073709551617]", "[1e400, 0.10,18446744073709551617]"),
        (br#"{"\u00e9\/":"\ud83d\ude00\u0022\\u00e9\u001b\n"}"#, r"{'é/':'😀\'\\u00e9\u001b\n'}"),
        (br#""\ud83d\u0041""#, r"'\ud83dA'"),
        (b"{} x", "!not JSON"),
    ],
)];

fn all_cases() -> Vec<(Arc<Schema>, Case)> {
    let mut all = Vec::new();
    for (format, table) in Format::ALL.into_iter().zip([AVRO_CASES, JSON_CASES, PROTOBUF_CASES]) {
        for (text, cases) in table {
            let schema = Arc::new(valid(format, text));
            all.extend(cases.iter().map(|case| (schema.clone(), *case)));
        }
    }
    all
}

fn framed(schema: &Arc<Schema>, payload: &[u8], bytes_max: usize) -> Decoded {
    decode(&[b"\0\0\0\0\x07", payload].concat(), None, Choice::Auto, bytes_max, &mut |_| Ok(Some(schema.clone())))
}

#[test]
fn a_record_decodes_by_its_schema_or_says_why_not() {
    for (schema, (payload, expected)) in all_cases() {
        let found = framed(&schema, payload, usize::MAX);
        assert_eq!((found.schema, found.is_cut), (Some(SchemaKey::Id(7)), false));
        if let Some(reason) = expected.strip_prefix('!') {
            assert!(found.error.as_ref().is_some_and(|error| error.contains(reason)), "{reason}: {found:?}");
            assert_eq!((found.format.name(), found.text.len()), ("hex", 2 * (5 + payload.len())));
        } else {
            assert_eq!((found.text, found.error), (expected.replace('\'', "\""), None));
        }
    }
}

#[test]
fn avro_names_resolve_through_references_and_before_their_definition() {
    let text = "{'type':'record','name':'n.R','fields':[{'name':'z','type':'L'},{'name':'y','type':'E'},
        {'name':'x','type':{'type':'enum','name':'E','symbols':['B','A']}}]}";
    let schema = Arc::new(parse(Format::Avro, text, &[("list", LIST)]).unwrap());
    assert_eq!(framed(&schema, b"\0\0\x02", 99).text, r#"{"z":{"next":null},"y":"B","x":"A"}"#);
}

#[test]
fn without_a_schema_the_format_is_guessed_or_chosen() {
    for (bytes, choice, format, text, error) in [
        (&b" {\"a\": 1}\n"[..], "auto", "json", " {\"a\": 1}\n", None),
        (b"[INFO] \xc3\xa9\r\n[x]", "auto", "text", "[INFO] é\r\n[x]", None),
        (b"", "auto", "text", "", None),
        (b"a\xff", "auto", "hex", "61ff", None),
        (b"a\xff", "text", "text", "a\u{fffd}", None),
        (b"\0\0\0\0\x09\0\0\0", "auto", "hex", "0000000009000000", None),
        (b"\0\0\0\0\x09\0\0\0", "INT64", "int64", "150994944", None),
        (b"\0\0\0\0\x09", "schema", "hex", "0000000009", Some("the registry has no schema 9")),
        (b"\xff\xfe", "int16", "int16", "-2", None),
        (b"\x3f\xc0\0\0", "float", "float", "1.5", None),
        (b"12", "int32", "text", "12", Some("int32 needs 4 bytes, but this has 2")),
    ] {
        let found = decode(bytes, None, choice.parse().unwrap(), 99, &mut |_| Ok(None));
        assert_eq!((found.format.name(), &*found.text, found.error.as_deref()), (format, text, error));
        assert_eq!(found.schema, None);
    }
    assert!("xml".parse::<Choice>().unwrap_err().contains("auto, schema, json"));
    let refused = decode(b"\0\0\0\0\x09", None, Choice::Auto, 99, &mut |_| Err("no right".into()));
    assert_eq!((refused.format.name(), refused.error.as_deref()), ("hex", Some("no right")));
}

#[test]
fn a_header_names_the_schema_and_the_message() {
    let schema = Arc::new(valid(Format::Protobuf, PROTO));
    let guid = [&[1; 17][..], b"\x02\x02"].concat();
    let headers: [(&[u8], Option<&[u8]>); 3] = [
        (b"__value_schema_id", Some(b"old")),
        (b"__value_schema_id", Some(&guid)),
        (b"__key_schema_id", Some(b"\0\0\0\0\x07\0")),
    ];
    let read = |header| decode(b"\x08\x01", header, Choice::Auto, 99, &mut |_| Ok(Some(schema.clone())));
    let [key, value] = [Part::Key, Part::Value].map(|part| read(schema_header(part, headers)));
    assert_eq!((key.schema, &*key.text), (Some(SchemaKey::Id(7)), r#"{"anInt":1}"#));
    assert_eq!((value.schema, &*value.text), (Some(SchemaKey::Guid([1; 16])), r#"{"second":true}"#));
    assert!(read(Some(b"old")).error.unwrap().contains("header"));
}

#[test]
fn depth_and_items_are_limited() {
    let nested = |depth| {
        let wrap = |inner: Vec<u8>, _| [&[0x22, inner.len() as u8][..], &inner].concat();
        [vec![0], (1..depth).fold(Vec::new(), wrap)].concat()
    };
    let doubled = |open, close, count| [vec![open; count], vec![close; count]].concat();
    let repeated = |field: &[u8], count| [vec![0], field.repeat(count)].concat();
    for (format, text, most, too_much, reason) in [
        (Format::Avro, LIST, [&[2; 63][..], &[0]].concat(), vec![2; 64], "64 levels"),
        (Format::Avro, NULLS, b"\xc0\x9a\x0c\0".into(), b"\xc2\x9a\x0c\0".into(), "100000 items"),
        (Format::Json, "{}", doubled(b'[', b']', 64), doubled(b'[', b']', 65), "64 levels"),
        (Format::Protobuf, PROTO, nested(64), nested(65), "64 levels"),
        (Format::Protobuf, PROTO, repeated(b"\x22\0", 100_000), repeated(b"\x22\0", 1 << 20), "100000 items"),
        (Format::Protobuf, GROUPS, vec![0], repeated(b"\x0b", 1 << 20), "64 levels"),
    ] {
        let schema = Arc::new(valid(format, text));
        assert_eq!(framed(&schema, &most, 99).error, None);
        let (found, held) = held_by(|| framed(&schema, &too_much, 99));
        assert!(found.error.unwrap().contains(reason) && held < 16 << 20, "{text}: {held}");
    }
}

#[test]
fn long_names_and_decimals_give_bounded_text() {
    let field = format!("{{'name':'{}','type':'null'}}", "n".repeat(10_000));
    let text = format!("{{'type':'array','items':{{'type':'record','name':'R','fields':[{field}]}}}}");
    let found = framed(&Arc::new(valid(Format::Avro, &text)), b"\x80\x80\x04\0", usize::MAX);
    assert!(found.is_cut && found.error.is_none() && found.text.len() < 17 << 20);
    let decimal = valid(Format::Avro, "{'type':'fixed','name':'D','size':129,'logicalType':'decimal'}");
    assert_eq!(framed(&Arc::new(decimal), &[b'a'; 129], 4).text, "\"aaa");
}

#[test]
fn hostile_records_give_json_or_an_error_wherever_they_are_cut() {
    let all = all_cases();
    let config = ProptestConfig { failure_persistence: None, ..cases(2000) };
    proptest!(config, |(at in 0..all.len(), more in 0..4usize, damage in damage(), bytes_max in 0..60usize)| {
        let (schema, (good, _)) = &all[at];
        // Protobuf merges what is appended.
        let others = all[at..].iter().take(more).filter(|_| schema.format() == Format::Protobuf);
        let good: Vec<u8> = good.iter().chain(others.flat_map(|(_, case)| &case.0[1..])).copied().collect();
        let payload = damaged(&good, &damage);
        let (whole, held) = held_by(|| framed(schema, &payload, usize::MAX));
        prop_assert!(held < 2 << 20, "{}", held);
        prop_assert!(whole.error.is_some() || serde_json::from_str::<serde::de::IgnoredAny>(&whole.text).is_ok());
        let cut = framed(schema, &payload, bytes_max);
        prop_assert!(cut.text.len() <= bytes_max && whole.text.starts_with(&cut.text));
        prop_assert_eq!((cut.format, cut.error, cut.is_cut), (whole.format, whole.error, cut.text != whole.text));
        let (header, choice) = ((more == 0).then_some(&payload[..]), Choice::ALL[bytes_max % Choice::ALL.len()].1);
        let unframed = decode(&payload, header, choice, bytes_max, &mut |_| Ok(Some(schema.clone())));
        prop_assert!(unframed.text.len() <= bytes_max);
    });
}
