//! Damaged schemas cause no panic and take little memory. One that still parses keeps its identity in every form.

use base64::prelude::*;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{RngSeed, TestRunner};

use super::protobuf::{ORDER, ORDER_FROM_PROTOC};
use super::*;
use crate::testing::fuzz::{cases, damage, damaged, held_by};

const AVRO: &str = r#"{"type":"record","name":"R","namespace":"n","aliases":["m.Q",".P"],"fields":[
    {"name":"a","type":["null","R",{"type":"array","items":"n.R"}],"default":null,"order":"ignore"}, /* é */
    {"name":"b","type":{"type":"enum","name":"E","namespace":"","symbols":["A","B"],"default":"A"},"doc":"\u00e9\""},
    {"name":"c","type":{"type":"map","values":"E"},"default":{"k":"B"}}, {"name":"d","type":"float","default":-1.5e3},
    {"name":"e","type":{"type":"fixed","name":"m.F","size":16,"logicalType":"uuid"}}]}"#;

const JSON: &str = r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"urn:x","type":["object","null"],
    "properties":{"a":{"$ref":"#/$defs/n"},"b":{"anyOf":[{"$ref":"#"},{"enum":[1.0,"é",[null]]}]},"c":{"$ref":"#t"}},
    "patternProperties":{"^a+(b|c)?":{"not":{"const":0}}},"additionalProperties":false,"required":["a"],
    "dependentRequired":{"a":["b"]},"dependentSchemas":{"b":{"propertyNames":{"maxLength":3}}},
    "$defs":{"n":{"type":"integer","minimum":-1e400,"exclusiveMaximum":1e-99999999999,"multipleOf":0.25},
    "t":{"$anchor":"t","prefixItems":[true,{"oneOf":[{"pattern":"x"}]}],"unevaluatedItems":false,
    "allOf":[{"if":{"contains":{}},"then":{"maxItems":9999999999999999999999999999999999999999}}]}}}"##;

/// Damages bytes, or puts words of the text in the place of others, which more often leaves it well-formed.
fn damaged_text(good: &'static str) -> impl Strategy<Value = String> {
    let word = regex::Regex::new(r#""(\\.|[^"])*"|[\w.-]+"#).unwrap();
    let swapped = prop::collection::vec(any::<(Index, Index)>(), 1..4).prop_map(move |swaps| {
        swaps.iter().fold(good.to_owned(), |text, (to, from)| {
            let words: Vec<_> = word.find_iter(&text).collect();
            [&text[..to.get(&words).start()], from.get(&words).as_str(), &text[to.get(&words).end()..]].concat()
        })
    });
    let broken = damage().prop_map(|damage| String::from_utf8_lossy(&damaged(good.as_bytes(), &damage)).into_owned());
    prop_oneof![swapped, broken]
}

fn fuzz(format: Format, good: &str, texts: impl Strategy<Value = String>) {
    let (good, parsed) = (valid(format, good), std::cell::Cell::new(0));
    let mut config = ProptestConfig { failure_persistence: None, ..cases(300) };
    // PROPTEST_RNG_SEED chooses another seed.
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    let result = TestRunner::new(config).run(
        &(texts, prop::sample::select(&[Checks::Strict, Checks::Lenient, Checks::Listing][..])),
        |(text, checks)| {
            let (schema, held) = held_by(|| Schema::parse(format, &text, &[], checks));
            prop_assert!(held < 4 << 20, "{held}");
            if let Ok(schema) = schema {
                parsed.set(parsed.get() + 1);
                prop_assert_eq!(check_forms(&schema, &[]), Ok(()));
                prop_assert!(schema.incompatibilities(&good, &mut Budget::default()).is_ok());
                prop_assert!(good.incompatibilities(&schema, &mut Budget::default()).is_ok());
            }
            Ok(())
        },
    );
    result.unwrap();
    assert!(parsed.get() > 0, "no damaged schema reached the comparison");
}

#[test]
fn hostile_avro_is_refused_or_keeps_its_identity() {
    on_parser_stack(|| fuzz(Format::Avro, AVRO, damaged_text(AVRO)));
}

#[test]
fn hostile_json_schema_is_refused_or_keeps_its_identity() {
    on_parser_stack(|| fuzz(Format::Json, JSON, damaged_text(JSON)));
}

#[test]
fn hostile_protobuf_text_is_refused_or_keeps_its_identity() {
    on_parser_stack(|| fuzz(Format::Protobuf, ORDER, damaged_text(ORDER)));
}

#[test]
fn hostile_protobuf_descriptor_is_refused_or_keeps_its_identity() {
    on_parser_stack(|| {
        let good = BASE64_STANDARD.decode(ORDER_FROM_PROTOC.replace('\n', "")).unwrap();
        // A small change of one byte often gives another valid tag, type or label.
        let slight =
            (any::<Index>(), 0..7u8).prop_map(|(at, bit)| vec![crate::testing::fuzz::Damage::Flip(at, 1 << bit)]);
        let texts =
            prop_oneof![slight, damage()].prop_map(move |damage| BASE64_STANDARD.encode(damaged(&good, &damage)));
        fuzz(Format::Protobuf, ORDER, texts);
    });
}
