//! Reads and writes the YAML files of Redpanda and rpk. Writing sorts the keys and keeps no comments.

use std::path::Path;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::DuplicateKeyPolicy::{FirstWins, LastWins};

use crate::cli::output::counted;
use crate::config::{blanks, file};

/// The most parts of a key, which bounds the nesting of the file.
const KEY_PARTS_MAX: usize = 16;

/// Reads a file that holds a mapping. Returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Map<String, Value>>, String> {
    let mut repeated = Vec::new();
    let all = examine_file(path, &mut repeated).and_then(|all| repeated.pop().map_or(Ok(all), Err));
    all.map_err(|why| format!("{}: {why}", path.display()))
}

/// Does what [`read`] does, and adds a message to `repeated` for each key that has two values.
pub(super) fn examine_file(path: &Path, repeated: &mut Vec<String>) -> Result<Option<Map<String, Value>>, String> {
    let text = match file::read_text(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| error.to_string())?,
    };
    match examine(&text, repeated)? {
        Value::Null => Ok(Some(Map::new())),
        Value::Object(all) => Ok(Some(all)),
        _ => Err("not a mapping of names to values".to_owned()),
    }
}

/// Parses YAML. A scalar is a number or a boolean only if that keeps its text, so `010`, `1.10` and `no` are strings.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut repeated = Vec::new();
    examine(text, &mut repeated).and_then(|value| repeated.pop().map_or(Ok(value), Err))
}

fn examine(text: &str, repeated: &mut Vec<String>) -> Result<Value, String> {
    blanks::check(text, |text| parse_syntax(text, &mut Vec::new())).map_err(|why| format!("not valid YAML: {why}"))?;
    parse_syntax(text, repeated)
}

/// Describes an error. The parser's message quotes the text, which may hold secrets.
fn describe(text: &str, error: &serde_saphyr::Error) -> String {
    let Some(number) = error.location().map(|at| at.line() as usize) else { return "not valid YAML".to_owned() };
    // Such a tab is wrong even if no number of spaces is right. JSON may have it.
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    if text.lines().nth(number.saturating_sub(1)).is_some_and(has_tab) && !text.trim_start().starts_with(['[', '{']) {
        return format!("not valid YAML: {}", blanks::complaint(number, '\t'));
    }
    format!("not valid YAML in line {number}")
}

fn parse_syntax(text: &str, repeated: &mut Vec<String>) -> Result<Value, String> {
    let invalid = |error: serde_saphyr::Error| describe(text, &error);
    let options = |policy| serde_saphyr::options! { strict_booleans: true, duplicate_keys: policy };
    let [first, last] = [FirstWins, LastWins].map(|it| serde_saphyr::from_str_with_options(text, options(it)));
    let mut value: Value = first.map_err(invalid)?;
    find_repeated("", &value, &last.map_err(invalid)?, repeated);
    if !value.is_null() {
        let restored = AsWritten(&mut value);
        serde_saphyr::with_deserializer_from_str_with_options(text, options(FirstWins), |it| restored.deserialize(it))
            .map_err(invalid)?;
    }
    Ok(value)
}

fn find_repeated(key: &str, first: &Value, last: &Value, found: &mut Vec<String>) {
    match (first, last) {
        _ if first == last => {}
        (Value::Object(first), Value::Object(last)) if first.keys().eq(last.keys()) => {
            first.iter().for_each(|(key, value)| find_repeated(key, value, &last[key], found));
        }
        (Value::Array(first), Value::Array(last)) if first.len() == last.len() => {
            first.iter().zip(last).for_each(|(first, last)| find_repeated(key, first, last, found));
        }
        _ => found.push(format!("ambiguous: {key} is given twice, with different values")),
    }
}

/// Reads a text for the second time, and gives the scalars of its value their spelling back.
struct AsWritten<'a>(&'a mut Value);

impl<'de> DeserializeSeed<'de> for AsWritten<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self.0 {
            Value::Object(_) => from.deserialize_map(self),
            Value::Array(_) => from.deserialize_seq(self),
            Value::Null | Value::String(_) => IgnoredAny::deserialize(from).map(drop),
            scalar => {
                // With a tag such as `!!int`, it has no text.
                let (Ok(written), read) = (String::deserialize(from), scalar.to_string()) else { return Ok(()) };
                match read.strip_suffix(".0").and_then(|whole| whole.parse::<i64>().ok()) {
                    // Helm writes large whole numbers with an exponent.
                    Some(whole) if written.contains("e+") => *scalar = whole.into(),
                    _ if written != read => *scalar = written.into(),
                    _ => {}
                }
                Ok(())
            }
        }
    }
}

impl<'de> Visitor<'de> for AsWritten<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a mapping or a list")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            map.next_value_seed(AsWritten(self.0.get_mut(key).unwrap_or(&mut Value::Null)))?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let mut items = self.0.as_array_mut().into_iter().flatten();
        while list.next_element_seed(AsWritten(items.next().unwrap_or(&mut Value::Null)))?.is_some() {}
        Ok(())
    }
}

/// Finds or creates the place of a key such as `a.b[1].c`. As in rpk, a list stands for its first item, and a single
/// value for a list of one.
pub(super) fn place<'a>(mut place: &'a mut Value, key: &str) -> Result<&'a mut Value, String> {
    let parts: Vec<&str> = key.split(['.', '[', ']']).filter(|part| !part.is_empty()).collect();
    if !(1..=KEY_PARTS_MAX).contains(&parts.len()) || parts[0].parse::<usize>().is_ok() {
        return Err(format!("`{key}` is no key; an example is redpanda.kafka_api[0].port"));
    }
    for part in parts {
        let index = part.parse::<usize>().ok();
        if index.is_some() || place.is_array() {
            let mut list = match place.take() {
                Value::Null => Vec::new(),
                Value::Array(list) => list,
                one => vec![one],
            };
            let (at, len) = (index.unwrap_or(0), list.len());
            list.extend((at == len).then_some(Value::Null));
            *place = list.into();
            place = place
                .get_mut(at)
                .ok_or(format!("{key}: the list has {}, so the next is [{len}]", counted(len, "item")))?;
        }
        if index.is_none() {
            if !place.is_object() && !place.is_null() {
                return Err(format!("{key}: the value before `{part}` is not a mapping"));
            }
            place = &mut place[part];
        }
    }
    Ok(place)
}

/// Overwrites a file in place, so that it keeps its owner and mode, and may be a mount point.
pub(super) fn write(path: &Path, all: Map<String, Value>) -> Result<(), String> {
    std::fs::write(path, format(&all.into())).map_err(|error| format!("{}: {error}", path.display()))
}

/// Formats a value in block style.
pub(super) fn format(value: &Value) -> String {
    lines(value).into_iter().map(|line| line + "\n").collect()
}

fn lines(value: &Value) -> Vec<String> {
    let mut out = Vec::new();
    match value {
        Value::Object(all) if !all.is_empty() => {
            for (key, value) in all {
                let (key, inner) = (string(key), lines(value));
                if value.as_object().map(Map::len).or(value.as_array().map(Vec::len)).is_some_and(|len| len > 0) {
                    out.push(format!("{key}:"));
                    out.extend(inner.iter().map(|line| format!("  {line}")));
                } else {
                    out.push(format!("{key}: {}", inner.concat()));
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            let indented = |(at, line)| format!("{} {line}", if at == 0 { '-' } else { ' ' });
            out.extend(items.iter().flat_map(|item| lines(item).into_iter().enumerate().map(indented)));
        }
        Value::String(text) => out.push(string(text)),
        other => out.push(other.to_string()),
    }
    out
}

/// Quotes a string, unless any parser reads it back unchanged without quotes.
fn string(text: &str) -> String {
    let is_simple = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '/')
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./,".contains(letter));
    if is_simple && serde_saphyr::from_str(text).is_ok_and(|read: Value| read == text) {
        text.to_owned()
    } else {
        blanks::escaped(&Value::from(text).to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_scalars_keep_their_spelling_and_conflicting_duplicate_keys_are_refused() {
        let text = "a: &x [010, 1.10, 1e3, 0x1F, no, True, 7, true, ~]\nb: {c: *x}\nd: 1\nd: 1";
        let list = json!(["010", "1.10", "1e3", "0x1F", "no", "True", 7, true, null]);
        assert_eq!(parse(text), Ok(json!({ "a": list, "b": { "c": list }, "d": 1 })));
        assert_eq!(parse("a: &x {b: 01}\nc: {<<: *x, d: !!int 2}").unwrap()["c"]["b"], "01");
        assert!(parse("a:\n- {port: 1, port: 2}").unwrap_err().contains("port is given twice"));
    }

    #[test]
    fn written_yaml_parses_to_the_same_value() {
        let value = json!({
            "strings": ["true", "no", "12", "1e3", "null", "", "a: b", "x\ny", "#", "é", "0.0.0.0", "compact,delete"],
            "nested": [{ "host": { "port": 1 }, "list": [[1, 2], []] }, {}], "none": null, "a key": -1,
            "a\u{a0}key": "a\u{200b}b",
        });
        assert_eq!(parse(&format(&value)), Ok(value));
    }

    #[test]
    fn a_misleading_blank_in_yaml_is_read_or_named() {
        let text =
            "# a\u{a0}b\nredpanda:\n  rack: secret # c\n  api:\n    - name: 'a'\n      port: 1\n  b: [c, d]\ne: f\n";
        blanks::try_everywhere(text, |text| parse(text).map(|value| value.to_string()));
        let kept = parse("a: b\u{a0}c\nd: \"\u{a0}\\u200b\"\t# e\nf: |\n  \tg\u{a0}h\n");
        assert_eq!(kept, Ok(json!({ "a": "b\u{a0}c", "d": "\u{a0}\u{200b}", "f": "\tg\u{a0}h\n" })));
    }

    #[test]
    fn a_tab_that_indents_yaml_is_named_with_its_line() {
        for (text, line) in [
            ("a:\n\tb: secret\n\tc:\n\t\td: 1\n", 2),
            ("#\ta\na:\n  b: \"\t\"\n\tc: 1\n", 4),
            ("a:\n   b: 1\n\tc: 1\n", 3),
            ("a:\n    b: x\n\n\tc: 1\nd: 2\n", 4),
            ("a:\n\t- b\n\t- c\n", 2),
        ] {
            let expected = format!("not valid YAML: line {line} has a tab (U+0009); replace it with spaces");
            assert_eq!(parse(text), Err(expected), "{text:?}");
        }
        assert_eq!(parse("{\n\t\"a\": 1\n}"), Ok(json!({ "a": 1 })));
        assert_eq!(parse("a: 1 #\t\u{a0}\nb: c: d\n"), Err("not valid YAML in line 2".to_owned()));
    }
}
