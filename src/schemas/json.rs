//! A JSON tree that keeps numbers as they were written. `serde_json` checks the syntax, but its own tree would round
//! large and long numbers, and so change a stored schema.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use super::limits::{Elements, MAX_NESTING};
use super::{Error, without_bom};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// Sorted by key. Of two members with one key the last counts.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Returns the tree, and the text without white space. Comments count as white space, as in Java's Avro.
    pub(super) fn parse(text: &str, elements: &mut Elements) -> Result<(Self, String), Error> {
        let text = without_comments(without_bom(text));
        // Skipping a value does not recurse.
        serde_json::from_str::<serde::de::IgnoredAny>(&text).map_err(not_json)?;
        let mut reader = Reader { rest: &text, compact: String::new(), elements };
        Ok((reader.value(0)?, reader.compact))
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let members = self.members()?;
        members.binary_search_by(|(name, _)| name.as_str().cmp(key)).ok().map(|at| &members[at].1)
    }

    pub(super) fn members(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(super) fn items(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(super) fn number(&self) -> Option<&str> {
        if let Self::Number(text) = self { Some(text) } else { None }
    }

    /// Returns the items of an array that has only strings.
    pub(super) fn texts(&self) -> Option<Vec<&str>> {
        self.items()?.iter().map(Self::text).collect()
    }
}

impl fmt::Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at| if at == 0 { "" } else { "," };
        match self {
            Self::Null => out.write_str("null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Number(text) => out.write_str(text),
            Self::String(text) => write!(out, "\"{}\"", escaped(text)),
            Self::Array(items) => {
                out.write_str("[")?;
                items.iter().enumerate().try_for_each(|(at, item)| write!(out, "{}{item}", comma(at)))?;
                out.write_str("]")
            }
            Self::Object(members) => {
                out.write_str("{")?;
                for (at, (key, value)) in members.iter().enumerate() {
                    write!(out, "{}\"{}\":{value}", comma(at), escaped(key))?;
                }
                out.write_str("}")
            }
        }
    }
}

/// Returns a string literal without its quotes.
pub(super) fn escaped(text: &str) -> Cow<'_, str> {
    // Counting, unlike searching, is vectorized.
    if text.bytes().filter(|c| matches!(c, ..b' ' | b'"' | b'\\')).count() == 0 {
        return text.into();
    }
    let literal = serde_json::to_string(text).expect("every string has a JSON form");
    literal[1..literal.len() - 1].to_owned().into()
}

/// Spells each number with a fraction or an exponent as its double, if `is_same` accepts the two spellings. The JSON
/// has no white space.
pub(super) fn with_doubles(mut json: &str, is_same: fn(&str, &str) -> bool) -> String {
    let mut result = String::with_capacity(json.len());
    while let Some(first) = json.bytes().next() {
        let token;
        (token, json) = json.split_at(match first {
            b'"' => string_length(json.as_bytes()),
            b'0'..=b'9' => json.find([',', ']', '}']).unwrap_or(json.len()),
            _ => 1,
        });
        let double = (first.is_ascii_digit() && token.contains(['.', 'e', 'E'])).then(|| token.parse::<f64>().ok());
        let double = double.flatten().filter(|value| value.is_finite()).map(|value| format!("{value:?}"));
        result += double.as_deref().filter(|double| is_same(token, double)).unwrap_or(token);
    }
    result
}

fn not_json(error: serde_json::Error) -> Error {
    Error::invalid(format!("not JSON: {error}"))
}

/// Returns the length of the string literal at the start of `text`, or of all if it does not end.
pub(super) fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() && text[at] != b'"' {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    text.len().min(at + 1)
}

/// Overwrites comments with spaces, so that errors keep their lines and columns.
fn without_comments(text: &str) -> Cow<'_, str> {
    let (mut result, mut at) = (Cow::Borrowed(text), 0);
    while at < text.len() {
        let (length, is_comment) = match &text.as_bytes()[at..] {
            rest @ [b'"', ..] => (string_length(rest), false),
            rest @ [b'/', b'/', ..] => (text[at..].find('\n').unwrap_or(rest.len()), true),
            rest @ [b'/', b'*', ..] => text[at + 2..].find("*/").map_or((rest.len(), false), |end| (end + 4, true)),
            _ => (1, false),
        };
        if is_comment {
            let blank: String = text[at..at + length].bytes().map(|c| if c == b'\n' { '\n' } else { ' ' }).collect();
            result.to_mut().replace_range(at..at + length, &blank);
        }
        at += length;
    }
    result
}

/// Reads text that is known to be JSON.
struct Reader<'a> {
    rest: &'a str,
    compact: String,
    elements: &'a mut Elements,
}

impl<'a> Reader<'a> {
    fn advance(&mut self, length: usize) -> &'a str {
        let (token, rest) = self.rest.split_at(length);
        self.rest = rest;
        token
    }

    fn take(&mut self, mark: u8) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let found = self.rest.as_bytes().first() == Some(&mark);
        if found {
            self.advance(1);
            self.compact.push(mark.into());
        }
        found
    }

    fn string(&mut self) -> Result<String, Error> {
        let literal = self.advance(string_length(self.rest.as_bytes()));
        let text: String = serde_json::from_str(literal).map_err(not_json)?;
        self.compact.extend(["\"", &escaped(&text), "\""]);
        Ok(text)
    }

    fn value(&mut self, depth: usize) -> Result<Json, Error> {
        self.elements.add(1)?;
        if depth == MAX_NESTING && self.rest.trim_ascii_start().starts_with(['[', '{']) {
            return Err(Error::invalid(format!("JSON is nested more than {MAX_NESTING} levels deep")));
        }
        if self.take(b'[') {
            let mut items = Vec::new();
            while !self.take(b']') {
                items.push(self.value(depth + 1)?);
                self.take(b',');
            }
            items.shrink_to_fit();
            Ok(Json::Array(items))
        } else if self.take(b'{') {
            let mut members = BTreeMap::new();
            while !self.take(b'}') {
                let key = self.string()?;
                self.take(b':');
                members.insert(key, self.value(depth + 1)?);
                self.take(b',');
            }
            let mut sorted = Vec::with_capacity(members.len());
            sorted.extend(members);
            Ok(Json::Object(sorted))
        } else if self.rest.starts_with('"') {
            self.string().map(Json::String)
        } else {
            let word = self.advance(self.rest.find([',', ']', '}']).unwrap_or(self.rest.len())).trim_ascii_end();
            self.compact += word;
            Ok(match word {
                "null" => Json::Null,
                "true" | "false" => Json::Bool(word == "true"),
                _ => Json::Number(word.into()),
            })
        }
    }
}
