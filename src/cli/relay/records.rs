//! Turns an inserted row into a record, as the flags of `relay run` say. It is pure.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::postgres::pgoutput::Column;
use crate::config::topic_name;
use crate::types::records::writer::{Content, encode_headers};

/// What a record takes in memory beside its bytes.
const OVERHEAD_BYTES: usize = 200;
/// A message shows at most this much of a row's text.
const SHOWN_CHARS_MAX: usize = 100;
/// The column by which messages name a row.
const ID: &str = "id";

/// What is sent for one row.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Record {
    pub topic: String,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub encoded_headers: Vec<u8>,
    /// The beginning of the row's id, for messages.
    pub id: Option<String>,
}

impl Record {
    pub fn content(&self) -> Content<'_> {
        Content { key: self.key.as_deref(), value: self.value.as_deref(), encoded_headers: &self.encoded_headers }
    }

    pub fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.content().size_bytes()
    }

    #[cfg(test)]
    pub fn of_value(value: Vec<u8>) -> Self {
        Self { value: Some(value), ..Self::default() }
    }
}

/// A topic's name with `{COLUMN}` in it. Texts and columns alternate, beginning and ending with a text.
#[derive(Clone, Debug)]
pub(super) struct Template(Vec<String>);

impl Template {
    pub fn parse(text: &str) -> Result<Self, String> {
        let parts = Vec::from_iter(text.split(['{', '}']).map(str::to_owned));
        let braces = String::from_iter(text.matches(['{', '}']));
        if braces != "{}".repeat(parts.len() / 2) || parts.iter().skip(1).step_by(2).any(String::is_empty) {
            return Err("expected a topic's name, in which {COLUMN} stands for a column's value".to_owned());
        }
        let example: String = parts.iter().enumerate().map(|(at, it)| if at % 2 == 0 { it } else { "x" }).collect();
        topic_name::check(&example).map(|()| Self(parts))
    }
}

/// Which columns become which parts of a record. An empty name stands for no column.
#[derive(Clone, Debug)]
pub(super) struct Mapping {
    pub topic: Template,
    pub key: String,
    pub value: String,
    /// Each column with its header's name.
    pub headers: Vec<(String, String)>,
    pub json_headers: String,
}

/// Why a row cannot become a record, and the remedy.
pub(super) type Fault = (String, String);

struct Row<'a> {
    columns: &'a [Column],
    texts: &'a [Option<&'a [u8]>],
}

impl Row<'_> {
    /// Returns None for NULL, and if there is no such column.
    fn get(&self, name: &str) -> Option<Vec<u8>> {
        let (column, text) = self.columns.iter().zip(self.texts).find(|(column, _)| column.name == name)?;
        let text = (*text)?;
        let digit = |byte: u8| (byte as char).to_digit(16).unwrap_or(0) as u8;
        Some(match text.strip_prefix(b"\\x").filter(|_| column.is_bytea) {
            Some(hex) => hex.as_chunks().0.iter().map(|[high, low]| digit(*high) << 4 | digit(*low)).collect(),
            None => text.to_vec(),
        })
    }
}

fn shown(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * SHOWN_CHARS_MAX)]);
    text.chars().take(SHOWN_CHARS_MAX).flat_map(char::escape_debug).collect()
}

impl Mapping {
    /// Checks that a table with these columns has all that the flags name.
    pub fn check_columns<'a>(&self, columns: impl Iterator<Item = &'a str> + Clone) -> Result<(), Fault> {
        let in_topic = self.topic.0.iter().skip(1).step_by(2).map(|column| ("--topic", column));
        let single = [("--key", &self.key), ("--value", &self.value), ("--headers", &self.json_headers)];
        let named = in_topic.chain(single).chain(self.headers.iter().map(|(column, _)| ("--header", column)));
        let missing = named.filter(|(_, name)| !name.is_empty() && !columns.clone().any(|it| it == *name));
        let missing = Vec::from_iter(missing.map(|(flag, name)| format!("{name} (for {flag})")));
        if missing.is_empty() {
            return Ok(());
        }
        let all = Vec::from_iter(columns).join(", ");
        let cause = format!("the table has no published column {}", missing.join(", "));
        Err((cause, format!("Give those flags the right columns. The table has: {all}.")))
    }

    /// Returns the record for a row whose columns have passed [`Self::check_columns`].
    pub fn record(&self, columns: &[Column], texts: &[Option<&[u8]>]) -> Result<Record, Fault> {
        let row = Row { columns, texts };
        let id = row.get(ID).map(|id| shown(&id));
        let fault = |flag: &str, why: String| {
            let which = id.as_ref().map_or("a row".to_owned(), |id| format!("the row with the id {id}"));
            (format!("{which} {why}"), format!("Start the relay with a {flag} that suits this row."))
        };
        let topic = self.topic_of(&row).map_err(|why| fault("--topic", why))?;
        let header = |(column, name): &(String, String)| (name.clone().into_bytes(), row.get(column));
        let mut headers = Vec::from_iter(self.headers.iter().map(header));
        if let Some(json) = row.get(&self.json_headers) {
            let why = || format!("for the topic {topic} has no JSON object in the column {}", self.json_headers);
            headers.extend(members(&json).ok_or_else(|| fault("--headers", why()))?);
        }
        let (key, value) = (row.get(&self.key), row.get(&self.value));
        Ok(Record { topic, key, value, encoded_headers: encode_headers(&headers), id })
    }

    fn topic_of(&self, row: &Row<'_>) -> Result<String, String> {
        let mut topic = Vec::new();
        for (at, part) in self.topic.0.iter().enumerate() {
            match at % 2 {
                0 => topic.extend(part.as_bytes()),
                _ => topic.extend(row.get(part).ok_or_else(|| format!("has NULL in the column {part} of its topic"))?),
            }
        }
        let valid = str::from_utf8(&topic).ok().filter(|name| topic_name::check(name).is_ok());
        valid.map(str::to_owned).ok_or_else(|| format!("has `{}` as its topic, which is no valid name", shown(&topic)))
    }
}

type Header = (Vec<u8>, Option<Vec<u8>>);

/// Returns a header for each member of a JSON object. A string loses its quotes, and other values stay JSON.
fn members(json: &[u8]) -> Option<Vec<Header>> {
    let members: Option<BTreeMap<String, &RawValue>> = serde_json::from_slice(json).ok()?;
    let header = |(name, value): (String, &RawValue)| {
        let text = serde_json::from_str::<Option<String>>(value.get()).unwrap_or_else(|_| Some(value.get().to_owned()));
        (name.into_bytes(), text.map(String::into_bytes))
    };
    Some(members.into_iter().flatten().map(header).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(topic: &str, texts: [Option<&str>; 4]) -> Result<Record, Fault> {
        let columns = ["id", "kind", "body", "extra"].map(|it| Column { name: it.to_owned(), is_bytea: it == "body" });
        let mapping = Mapping {
            topic: Template::parse(topic).unwrap(),
            key: String::new(),
            value: "body".to_owned(),
            headers: vec![("id".to_owned(), "event-id".to_owned())],
            json_headers: "extra".to_owned(),
        };
        mapping.check_columns(columns.iter().map(|it| it.name.as_str()))?;
        mapping.record(&columns, &texts.map(|text| text.map(str::as_bytes)))
    }

    #[test]
    fn bytea_is_raw_and_each_member_of_an_object_is_a_header() {
        let extra = r#"{"a": "x\ny", "b": null, "c": [1.50, true]}"#;
        let record = record("a.{kind}-{id}", [Some("7"), Some("order"), Some(r"\x00ff"), Some(extra)]).unwrap();
        assert_eq!((&*record.topic, &record.key, record.value.as_deref()), ("a.order-7", &None, Some(&[0, 255][..])));
        let text = |bytes| str::from_utf8(bytes).unwrap();
        let headers = Vec::from_iter(record.content().headers().map(|(name, value)| (text(name), value.map(text))));
        assert_eq!(headers, [("event-id", Some("7")), ("a", Some("x\ny")), ("b", None), ("c", Some("[1.50, true]"))]);
    }

    #[test]
    fn a_fault_names_the_row_and_keeps_its_text_on_one_short_line() {
        let long = "\n\u{1b}".repeat(1_000);
        for (topic, kind, extra, expected) in [
            ("{kind}", None, None, "the row with the id 7 has NULL in the column kind"),
            ("{kind}", Some(&*long), None, r"the row with the id 7 has `\n\u{1b}\n"),
            ("a", None, Some("[]"), "the row with the id 7 for the topic a has no JSON object"),
            ("{type}", None, None, "the table has no published column type (for --topic)"),
        ] {
            let (cause, _) = record(topic, [Some("7"), kind, None, extra]).unwrap_err();
            assert!(cause.starts_with(expected) && cause.len() < 1_000 && !cause.contains('\n'), "{cause}");
        }
    }

    #[test]
    fn a_template_needs_matching_braces_and_valid_text() {
        for wrong in ["", "{", "a}", "{}", "{a{b}}", "}a{", "a b{c}", "${routedByValue}"] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }
}
