//! Decides whether a record matches a query, and writes its row.

use std::fmt::Display;
use std::ops::Range;

use memchr::memmem::Finder;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::cursors::Lane;
use super::decoder::{Decoder, bytes_of};
use super::query::{Query, folded};
use crate::schemas::decode::{Choice, Decoded, Format, Part, decode};
use crate::types::records::owned::OwnedRecord;
use crate::types::records::writer::Content;

/// What a row shows of a key, of a value, and of all headers together.
const SHOWN_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 100;
/// How much decoded text of a key or a value is searched.
const SEARCHED_BYTES_MAX: usize = 32 << 20;

pub(super) struct Row {
    pub offsets: Range<i64>,
    pub timestamp: Option<i64>,
    pub json: Box<RawValue>,
}

/// Text to search for, without regard to case.
struct Needle<'a> {
    finder: Finder<'a>,
    is_ascii: bool,
    /// It has a character that common writers of JSON escape.
    may_be_escaped: bool,
}

impl<'a> Needle<'a> {
    fn new(text: &'a str) -> Self {
        let may_be_escaped = !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" -_.,:@".contains(&byte));
        Self { finder: Finder::new(text), is_ascii: text.is_ascii(), may_be_escaped }
    }

    fn is_in(&self, bytes: &[u8]) -> bool {
        /// Pieces are converted one by one. They overlap by more than any match is long.
        const PIECE_BYTES: usize = 256 << 10;
        let overlap = 4 * self.finder.needle().len();
        (0..bytes.len()).step_by(PIECE_BYTES).any(|start| {
            let piece = &bytes[start..bytes.len().min(start + PIECE_BYTES + overlap)];
            let lower = match self.is_ascii {
                true => piece.to_ascii_lowercase(),
                false => folded(&String::from_utf8_lossy(piece)).into_bytes(),
            };
            self.finder.find(&lower).is_some()
        })
    }

    fn is_in_part(&self, decoded: &Decoded, bytes: &[u8]) -> bool {
        self.is_in(decoded.text.as_bytes())
            || match decoded.format {
                Format::Hex => self.is_in(bytes),
                Format::Text => false,
                _ => self.may_be_escaped && decoded.text.contains('\\') && self.is_in_strings(&decoded.text),
            }
    }

    fn is_in_strings(&self, mut json: &str) -> bool {
        while let Some(start) = json.find('"') {
            let mut strings = serde_json::Deserializer::from_str(&json[start..]).into_iter::<String>();
            match strings.next() {
                Some(Ok(text)) if self.is_in(text.as_bytes()) => return true,
                Some(Ok(_)) => json = &json[start + strings.byte_offset()..],
                Some(Err(_)) | None => break,
            }
        }
        false
    }
}

enum Verdict {
    Match,
    Miss,
    /// The text is not in the part that was searched.
    Unknown,
}

pub(super) struct Rows<'a> {
    query: &'a Query,
    needle: Option<Needle<'a>>,
    pub decoder: Decoder<'a>,
    /// Why a search could not decode a part, the first time that happened.
    pub undecoded: Option<String>,
}

impl<'a> Rows<'a> {
    pub fn new(query: &'a Query, decoder: Decoder<'a>) -> Self {
        Self { query, needle: query.text.as_deref().map(Needle::new), decoder, undecoded: None }
    }

    /// Returns a record's row, unless it is known not to match.
    pub fn of(&mut self, lane: &Lane, record: &OwnedRecord) -> Option<Row> {
        let content = match record.content() {
            Ok(content) => content,
            Err(why) => return Some(self.failed(lane, record.offsets.clone(), record.timestamp, &why)),
        };
        let error = match self.judge(lane, &content) {
            Verdict::Miss => return None,
            Verdict::Match => None,
            Verdict::Unknown => Some(format!("only {} MiB of its text were searched", SEARCHED_BYTES_MAX >> 20)),
        };
        let [key, value] = [Part::Key, Part::Value].map(|part| {
            let Decoded { format, text, is_cut, schema, error } = self.decode(lane, &content, part, SHOWN_BYTES_MAX)?;
            let original = schema.and_then(|key| self.decoder.original_topic(&content, part, key));
            let (format, bytes, schema) =
                (format.name(), bytes_of(&content, part)?.len(), schema.map(|it| it.to_string()));
            let mut shown = json!({
                "format": format, "text": text, "bytes": bytes, "is_cut": is_cut, "schema": schema, "error": error,
            });
            if let Some(topic) = original {
                shown["schema_topic"] = topic.into();
            }
            Some(shown)
        });
        let headers = headers(&content);
        let left_out = content.headers().count() - headers.len();
        let row =
            json!({ "key": key, "value": value, "headers": headers, "headers_left_out": left_out, "error": error });
        Some(self.finish(lane, record.offsets.clone(), record.timestamp, row))
    }

    /// Returns one row for offsets that cannot be read.
    pub fn failed(&self, lane: &Lane, offsets: Range<i64>, timestamp: Option<i64>, why: &dyn Display) -> Row {
        let (first, last) = (offsets.start, offsets.end - 1);
        let error = if first == last { why.to_string() } else { format!("offsets {first} to {last}: {why}") };
        let row = json!({ "key": null, "value": null, "headers": [], "headers_left_out": 0, "error": error });
        self.finish(lane, offsets, timestamp, row)
    }

    fn finish(&self, lane: &Lane, offsets: Range<i64>, timestamp: Option<i64>, mut row: Value) -> Row {
        row["topic"] = self.topic(lane).into();
        row["partition"] = lane.of.partition.into();
        row["offset"] = offsets.start.into();
        row["timestamp"] = timestamp.into();
        Row { offsets, timestamp, json: to_raw_value(&row).expect("a value is valid JSON") }
    }

    fn topic(&self, lane: &Lane) -> &'a str {
        &self.query.topics[usize::from(lane.topic)]
    }

    fn decode(&mut self, lane: &Lane, content: &Content<'_>, part: Part, bytes_max: usize) -> Option<Decoded> {
        let choice = if part == Part::Key { self.query.key_format } else { self.query.value_format };
        self.decoder.decode(self.topic(lane), content, (part, choice), bytes_max)
    }

    fn searched(&mut self, lane: &Lane, content: &Content<'_>, part: Part, bytes_max: usize) -> Option<Decoded> {
        let mut decoded = self.decode(lane, content, part, bytes_max)?;
        self.undecoded = self.undecoded.take().or(decoded.error.take());
        Some(decoded)
    }

    fn judge(&mut self, lane: &Lane, content: &Content<'_>) -> Verdict {
        if let Some(wanted) = self.query.key.as_deref().filter(|it| content.key != Some(it.as_bytes())) {
            // A string under a schema decodes with quotes, which a search may leave out.
            let is_quoted = |text: &str| serde_json::from_str::<String>(text).is_ok_and(|it| it == wanted);
            let key = self.searched(lane, content, Part::Key, SHOWN_BYTES_MAX);
            if !key.is_some_and(|it| it.text == wanted || it.text.starts_with('"') && is_quoted(&it.text)) {
                return Verdict::Miss;
            }
        }
        let Some(needle) = &self.needle else { return Verdict::Match };
        let is_in_value = |value: &[u8]| needle.is_in_part(&plain(value, Choice::Auto, SEARCHED_BYTES_MAX), value);
        if content.headers().any(|(name, value)| needle.is_in(name) || value.is_some_and(is_in_value)) {
            return Verdict::Match;
        }
        let mut verdict = Verdict::Miss;
        for part in [Part::Key, Part::Value] {
            let decoded = self.searched(lane, content, part, SEARCHED_BYTES_MAX);
            let Some((decoded, bytes)) = decoded.zip(bytes_of(content, part)) else { continue };
            if self.needle.as_ref().is_some_and(|needle| needle.is_in_part(&decoded, bytes)) {
                return Verdict::Match;
            } else if decoded.is_cut {
                verdict = Verdict::Unknown;
            }
        }
        verdict
    }
}

/// Decodes bytes without a schema.
fn plain(bytes: &[u8], choice: Choice, text_bytes_max: usize) -> Decoded {
    decode(bytes, None, choice, text_bytes_max, &mut |_| Ok(None))
}

/// Returns the first headers that fit into a row.
fn headers(content: &Content<'_>) -> Vec<Value> {
    let (mut shown, mut room) = (Vec::new(), SHOWN_BYTES_MAX);
    for (name, value) in content.headers().take(HEADERS_MAX) {
        let name = plain(name, Choice::Text, room);
        room = room.saturating_sub(name.text.len());
        let value = value.map(|value| plain(value, Choice::Auto, room));
        room = room.saturating_sub(value.as_ref().map_or(0, |it| it.text.len()));
        let is_cut = name.is_cut || value.as_ref().is_some_and(|it| it.is_cut);
        let (format, value) = value.map(|it| (it.format.name(), it.text)).unzip();
        shown.push(json!({ "name": name.text, "value": value, "format": format, "is_cut": is_cut }));
        if is_cut {
            break;
        }
    }
    shown
}
