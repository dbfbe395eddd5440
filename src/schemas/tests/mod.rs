//! Tests of the three formats through the module's interface.

mod avro;
mod decode;
mod foreign;
mod hostile;
mod json_schema;
mod judged;
mod limits;
mod protobuf;

use super::{Budget, Checks, Error, Format, Referenced, STACK_BYTES, Schema};

/// Parses strictly. The tests write JSON with single quotes.
fn parse(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, Error> {
    let texts: Vec<_> = references.iter().map(|(name, text)| (name, text.replace('\'', "\""))).collect();
    let references: Vec<_> = texts.iter().map(|(name, text)| Referenced { name, text }).collect();
    Schema::parse(format, &text.replace('\'', "\""), &references, Checks::Strict)
}

#[track_caller]
fn valid(format: Format, text: &str) -> Schema {
    parse(format, text, &[]).unwrap_or_else(|error| panic!("{error} in {text:.300}"))
}

#[track_caller]
fn assert_invalid(format: Format, text: &str, reason: &str) {
    let error = parse(format, text, &[]).err();
    assert!(matches!(&error, Some(Error::Invalid(message)) if message.contains(reason)), "{error:?} for {text:.300}");
}

/// Returns the rule and the path of each finding.
fn findings(reader: &Schema, writer: &Schema) -> String {
    let found = reader.incompatibilities(writer, &mut Budget::default()).unwrap();
    found.iter().map(|one| format!("{} {}", one.rule, one.path)).collect::<Vec<_>>().join(", ")
}

/// Checks lines of the form `writer => reader => findings`, where `ok` means none. `expand` makes a side a schema.
fn assert_changes(format: Format, expand: impl Fn(&str) -> String, table: &str) {
    for line in table.replace("\n            ", " ").trim().lines() {
        let [writer, reader, expected] = line.trim().split(" => ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (writer, reader) = (valid(format, &expand(writer)), valid(format, &expand(reader)));
        assert_eq!(findings(&reader, &writer), if expected == "ok" { "" } else { expected }, "{line}");
        assert_eq!(findings(&reader, &reader), "", "{line}");
    }
}

/// Returns both identities, apart from the spelling of maps.
fn in_any_spelling(schema: &Schema) -> [super::Identity; 2] {
    schema.likeness().map_or([false, true].map(|normalize| schema.identity(normalize)), |it| it.any_spelling)
}

/// Checks that every form in which a schema is stored or served is the same schema. A descriptor has no `map<,>`.
fn check_forms(schema: &Schema, references: &[Referenced<'_>]) -> Result<(), String> {
    let serialized = schema.serialized();
    let texts = [false, true].map(|normalize| (schema.text(normalize), normalize));
    for (text, normalize) in texts.into_iter().chain(serialized.as_deref().map(|text| (text, false))) {
        let again = Schema::parse(schema.format(), text, references, Checks::Lenient)
            .map_err(|error| format!("{error} in {text}"))?;
        let is_same = if Some(text) == serialized.as_deref() {
            // It lacks what could not be resolved.
            let flawed = || Schema::parse(schema.format(), schema.text(false), references, Checks::Strict).is_err();
            in_any_spelling(&again) == in_any_spelling(schema) || flawed()
        } else {
            let normalize = normalize && text != schema.text(false);
            (again.spelling(false), again.identity(true)) == (schema.spelling(normalize), schema.identity(true))
        };
        if !is_same {
            return Err(format!("another identity for {text}"));
        }
        match again.incompatibilities(schema, &mut Budget::default()) {
            Ok(found) if found.is_empty() => {}
            found => return Err(format!("{found:?} for {text}")),
        }
    }
    Ok(())
}

fn on_parser_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(test).unwrap().join().unwrap();
}

#[test]
fn another_format_is_incompatible_and_has_another_identity() {
    let [avro, json] = [Format::Avro, Format::Json].map(|format| valid(format, "{'a':1,'type':'string'}"));
    assert_eq!(avro.text(true), json.text(true));
    assert_ne!(avro.identity(true), json.identity(true));
    assert_eq!(findings(&avro, &json), "SCHEMA_TYPE_CHANGED /");
}

#[test]
fn byte_order_marks_comments_and_crlf_change_no_identity() {
    for (format, text) in Format::ALL.into_iter().zip(["['int', 'null']", "{'title': '//'}", "message M {}"]) {
        let saved = format!("\u{feff}// it's é\r\n{}\r\n", text.replace(' ', "/* { */\r\n\t"));
        assert_eq!(valid(format, &saved).identity(false), valid(format, text).identity(false));
        assert_invalid(format, " \r\n", "empty");
    }
}

#[test]
fn messages_about_long_names_with_control_characters_are_short_and_printable() {
    let name = "\\u001b\\né".repeat(5000);
    let error = parse(Format::Avro, &format!("'{name}'"), &[]).unwrap_err();
    let reader = valid(Format::Json, &format!("{{'properties':{{'{name}':false}}}}"));
    let found = reader.incompatibilities(&valid(Format::Json, "{}"), &mut Budget::default()).unwrap();
    for message in [error.to_string(), found[0].to_string()] {
        assert!(message.len() < 1000 && !message.contains(char::is_control), "{message}");
    }
}
