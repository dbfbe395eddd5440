//! Turns an inserted row into a record, or into a dead letter. It is pure.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::value::RawValue;

use super::failure::{Cost, Fault};
use super::mapping::{Header, Mapping};
use super::position::Lsn;
use super::postgres::pgoutput::{Column, Kind};
use crate::cli::output::size;
use crate::config::topic_name;
use crate::types::records::writer::{Content, encode_headers};
use crate::types::settings::BATCH_BYTES_MAX;

/// What a record takes in memory beside its bytes.
const OVERHEAD_BYTES: usize = 200;
/// With the other records of its piece, a larger one could exceed what a node reads of a request.
const RECORD_BYTES_MAX: usize = BATCH_BYTES_MAX - (2 << 20);
/// A message shows at most this much of a row's text.
const SHOWN_CHARS_MAX: usize = 100;
/// The column by which messages name a row.
const ID: &str = "id";
/// How applications write "no headers". PHP gives an empty map as an array, also in its own serialization.
const NO_HEADERS: [&str; 5] = ["", "null", "[]", "a:0:{}", "N;"];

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

    /// Recognises a refused record in the next attempt.
    pub fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.key, &self.value, &self.encoded_headers).hash(&mut hasher);
        hasher.finish()
    }

    #[cfg(test)]
    pub fn of_value(value: Vec<u8>) -> Self {
        Self { topic: "t".to_owned(), value: Some(value), ..Self::default() }
    }
}

/// PostgreSQL's text of each column, or None for NULL.
#[derive(Clone, Copy, Default)]
pub(super) struct Row<'a> {
    pub columns: &'a [Column],
    pub texts: &'a [Option<&'a [u8]>],
}

impl Row<'_> {
    /// Returns None for NULL, and if there is no such column.
    fn get(&self, name: &str) -> Option<Vec<u8>> {
        let (column, text) = self.columns.iter().zip(self.texts).find(|(column, _)| column.name == name)?;
        let text = (*text)?;
        let digit = |byte: u8| (byte as char).to_digit(16).unwrap_or(0) as u8;
        Some(match text.strip_prefix(b"\\x").filter(|_| column.kind == Kind::Bytea) {
            Some(hex) => hex.as_chunks().0.iter().map(|[high, low]| digit(*high) << 4 | digit(*low)).collect(),
            None => text.to_vec(),
        })
    }

    fn id(&self) -> Option<String> {
        self.get(ID).map(|id| shown(&id))
    }

    /// Returns the fault of a row whose table was in the publication for a while.
    pub fn of_other_table(&self, table: u32) -> Fault {
        Fault {
            cause: format!("{} is of another table, with the OID {table}", row_with(self.id().as_deref())),
            remedy: "Keep other tables out of the publication. Their rows count as bad rows.".to_owned(),
            cost: Cost::Nothing,
        }
    }

    /// Returns its record.
    pub fn record(&self, mapping: &Mapping) -> Result<Record, Fault> {
        mapping.check_columns(self.columns)?;
        let id = self.id();
        let fault = |flag: &str, why: String| Fault {
            cause: format!("{} {why}", row_with(id.as_deref())),
            remedy: format!("Start the relay with a {flag} that suits this row."),
            cost: Cost::Nothing,
        };
        let topic = self.topic(mapping).map_err(|why| fault("--topic", why))?;
        let header =
            |it: &Header| (!it.column.is_empty()).then(|| (it.name.clone().into_bytes(), self.get(&it.column)));
        let mut headers = Vec::from_iter(mapping.header.iter().filter_map(header));
        if let Some(json) = self.get(&mapping.headers) {
            let why = || format!("for the topic {topic} has no JSON object in the column {}", mapping.headers);
            headers.extend(members(&json).ok_or_else(|| fault("--headers", why()))?);
        }
        let (key, value) = (self.get(&mapping.key), self.get(&mapping.value));
        let record = Record { topic, key, value, encoded_headers: encode_headers(&headers), id };
        if record.size_bytes() > RECORD_BYTES_MAX {
            let [has, limit] = [record.size_bytes(), RECORD_BYTES_MAX].map(|bytes| size(bytes as u64));
            let cause = format!("{} has {has}, and a record at most {limit}", row_with(record.id.as_deref()));
            return Err(Fault::unreadable(cause, Cost::Row));
        }
        Ok(record)
    }

    fn topic(&self, mapping: &Mapping) -> Result<String, String> {
        let mut topic = Vec::new();
        for (at, part) in mapping.topic.0.iter().enumerate() {
            match at % 2 {
                0 => topic.extend(part.as_bytes()),
                _ => topic.extend(self.get(part).ok_or_else(|| format!("has NULL in the column {part} of its topic"))?),
            }
        }
        let valid = str::from_utf8(&topic).ok().filter(|name| topic_name::check(name).is_ok());
        valid.map(str::to_owned).ok_or_else(|| format!("has `{}` as its topic, which is no valid name", shown(&topic)))
    }

    /// Returns its dead letter, which has the key, the value, and each other column as a header.
    pub fn dead_letter(&self, mapping: &Mapping, topic: String, fault: &Fault, commit: Lsn) -> Result<Record, Fault> {
        let ours = [("katomic.cause", fault.cause.clone()), ("katomic.lsn", commit.to_string())];
        let mut headers = Vec::from(ours.map(|(name, text)| (name.as_bytes().to_vec(), Some(text.into_bytes()))));
        let mut letter = Record { topic, id: self.id(), ..Record::default() };
        if fault.cost == Cost::Nothing {
            let others = self.columns.iter().filter(|it| it.name != mapping.value);
            headers.extend(others.map(|it| (it.name.clone().into_bytes(), self.get(&it.name))));
            (letter.key, letter.value) = (self.get(&mapping.key), self.get(&mapping.value));
        }
        letter.encoded_headers = encode_headers(&headers);
        if letter.size_bytes() > RECORD_BYTES_MAX {
            return Err(Fault::unreadable(format!("{}, and is too large for a dead letter", fault.cause), Cost::Row));
        }
        Ok(letter)
    }
}

pub(super) fn row_with(id: Option<&str>) -> String {
    id.map_or("a row".to_owned(), |id| format!("the row with the id {id}"))
}

fn shown(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * SHOWN_CHARS_MAX)]);
    text.chars().take(SHOWN_CHARS_MAX).flat_map(char::escape_debug).collect()
}

type Member = (Vec<u8>, Option<Vec<u8>>);

/// Returns a header for each member of a JSON object. A string loses its quotes, and other values stay JSON.
fn members(json: &[u8]) -> Option<Vec<Member>> {
    let header = |(name, value): (String, &RawValue)| {
        let text = serde_json::from_str::<Option<String>>(value.get()).unwrap_or_else(|_| Some(value.get().to_owned()));
        (name.into_bytes(), text.map(String::into_bytes))
    };
    if let Ok(members) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json) {
        return Some(members.into_iter().map(header).collect());
    }
    // An application that encodes the object itself, for a JSON column, stores it as a string.
    if let Ok(inner) = serde_json::from_slice::<String>(json) {
        return members(inner.as_bytes());
    }
    let bare = Vec::from_iter(json.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    NO_HEADERS.iter().any(|none| bare.eq_ignore_ascii_case(none.as_bytes())).then(Vec::new)
}

#[cfg(test)]
mod tests {
    use super::super::mapping::Template;
    use super::*;

    fn with_row<T>(topic: &str, texts: [Option<&str>; 4], then: impl Fn(Row<'_>, &Mapping) -> T) -> T {
        let kind = |name| if name == "body" { Kind::Bytea } else { Kind::Text };
        let columns = ["id", "kind", "body", "extra"].map(|it| Column { name: it.to_owned(), kind: kind(it) });
        let mapping = Mapping {
            topic: Template::parse(topic).unwrap(),
            key: String::new(),
            value: "body".to_owned(),
            header: vec![Header::parse("id:event-id").unwrap(), Header::parse("").unwrap()],
            headers: "extra".to_owned(),
        };
        then(Row { columns: &columns, texts: &texts.map(|text| text.map(str::as_bytes)) }, &mapping)
    }

    fn record(topic: &str, texts: [Option<&str>; 4]) -> Result<Record, Fault> {
        with_row(topic, texts, |row, mapping| row.record(mapping))
    }

    fn headers(record: &Record) -> Vec<(&str, Option<&str>)> {
        let text = |bytes| str::from_utf8(bytes).unwrap();
        Vec::from_iter(record.content().headers().map(|(name, value)| (text(name), value.map(text))))
    }

    #[test]
    fn bytea_is_raw_and_each_member_of_an_object_is_a_header() {
        let extra = r#"{"a": "x\ny", "b": null, "c": [1.50, true]}"#;
        let record = record("a.{kind}-{id}", [Some("7"), Some("order"), Some(r"\x00ff"), Some(extra)]).unwrap();
        assert_eq!((&*record.topic, &record.key, record.value.as_deref()), ("a.order-7", &None, Some(&[0, 255][..])));
        let expected = [("event-id", Some("7")), ("a", Some("x\ny")), ("b", None), ("c", Some("[1.50, true]"))];
        assert_eq!(headers(&record), expected);
    }

    #[test]
    fn each_usual_spelling_of_no_headers_gives_none() {
        for none in ["[]", "[ ]", "{}", "null", "NULL", "", " \n", r#""""#, r#""[]""#, r#""{}""#, "a:0:{}", "N;"] {
            let record = record("a", [Some("7"), None, None, Some(none)]).unwrap();
            assert_eq!(headers(&record), [("event-id", Some("7"))], "{none}");
        }
        let encoded_twice = record("a", [None, None, None, Some(r#""{\"a\":1}""#)]).unwrap();
        assert_eq!(headers(&encoded_twice)[1], ("a", Some("1")));
    }

    #[test]
    fn a_fault_names_the_row_and_keeps_its_text_on_one_short_line() {
        let long = "\n\u{1b}".repeat(1_000);
        for (topic, kind, extra, expected) in [
            ("{kind}", None, None, "the row with the id 7 has NULL in the column kind"),
            ("{kind}", Some(&*long), None, r"the row with the id 7 has `\n\u{1b}\n"),
            ("a", None, Some("[1]"), "the row with the id 7 for the topic a has no JSON object"),
            ("{type}", None, None, "the table has no published column type (for --topic)"),
        ] {
            let cause = record(topic, [Some("7"), kind, None, extra]).unwrap_err().cause;
            assert!(cause.starts_with(expected) && cause.len() < 1_000 && !cause.contains('\n'), "{cause}");
        }
    }

    #[test]
    fn a_dead_letter_has_the_whole_row_and_the_cause() {
        let letter = with_row("{kind}", [Some("7"), Some("a b"), Some(r"\x41"), None], |row, mapping| {
            row.dead_letter(mapping, "dead".to_owned(), &row.record(mapping).unwrap_err(), Lsn(16)).unwrap()
        });
        let cause = "the row with the id 7 has `a b` as its topic, which is no valid name";
        let columns = [("id", Some("7")), ("kind", Some("a b")), ("extra", None)];
        assert_eq!(headers(&letter)[..2], [("katomic.cause", Some(cause)), ("katomic.lsn", Some("0/10"))]);
        assert_eq!((&headers(&letter)[2..], letter.value.as_deref()), (&columns[..], Some(&b"A"[..])));
    }
}
