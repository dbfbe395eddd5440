//! Prints records as JSON, or by a format string with the escapes of rpk and kcat.
//!
//! The two disagree on `%T`, which is kcat's timestamp except in `rpk`, and on `%K` of a null key, which is rpk's 0.

use std::io::{ErrorKind, IsTerminal, Write};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, STANDARD_NO_PAD as BASE64_RAW};
use serde_json::{Map, Value, json};

use super::decoding::Parts;
use super::modifiers::{Calendar, Unpacking};
use super::position::date;
use crate::cli::output::write_stdout;
use crate::config::escape;
use crate::types::records::reader::Record;
use crate::types::records::writer::Content;

/// How records are printed.
#[derive(Clone, Debug)]
pub enum Format {
    /// One object on a line.
    Json,
    Pieces(Vec<Piece>),
}

/// What a format can print besides the record.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    /// The record's number in the output, from 1.
    pub number: u64,
    /// The log start offset, last stable offset and high watermark of its fetch, or -1.
    pub bounds: [i64; 3],
}

/// A part of a format string.
#[derive(Clone, Debug)]
pub enum Piece {
    Literal(Vec<u8>),
    Text(for<'a> fn(&Record<'a>) -> Option<&'a [u8]>, TextStyle),
    Number(fn(&Record<'_>, Seen) -> i64, NumberStyle),
    Timestamp(Calendar),
    /// Prints each header as if it were a record's key and value.
    EachHeader(Vec<Piece>),
    /// `name=value`, separated by commas.
    Headers,
}

#[derive(Clone, Debug)]
pub enum TextStyle {
    Plain,
    Hex,
    Base64,
    Base64Raw,
    Unpacked(Unpacking),
}

#[derive(Clone, Copy, Debug)]
pub enum NumberStyle {
    Decimal,
    Date,
    /// This many bytes.
    BigEndian(usize),
    LittleEndian(usize),
    /// This many digits, or with 0 as many as needed.
    Hex(usize),
    Bool,
}

impl NumberStyle {
    pub(super) fn parse(modifier: Option<&str>) -> Option<Self> {
        let name = modifier.unwrap_or("ascii");
        let (kind, bits) = name.split_at(name.find(|it: char| it.is_ascii_digit()).unwrap_or(name.len()));
        match (kind, if bits.is_empty() { 0 } else { bits.parse::<usize>().ok()? }) {
            ("ascii" | "number", 0) => Some(Self::Decimal),
            ("bool", 0) => Some(Self::Bool),
            ("byte", 0) => Some(Self::BigEndian(1)),
            ("big", bits @ (8 | 16 | 32 | 64)) => Some(Self::BigEndian(bits / 8)),
            ("little", bits @ (8 | 16 | 32 | 64)) => Some(Self::LittleEndian(bits / 8)),
            ("hex", bits @ (0 | 4 | 8 | 16 | 32 | 64)) => Some(Self::Hex(bits / 4)),
            _ => None,
        }
    }
}

/// A part of a format string, before its escapes get their meaning for input or output.
pub(super) enum Token<'a> {
    Literal(Vec<u8>),
    /// The letter, and what follows it in braces.
    Escape(char, Option<&'a str>),
}

impl Format {
    /// Parses a format string, or the word `json`.
    ///
    /// # Errors
    /// Names the escape that is unknown.
    pub fn parse(typed: &str) -> Result<Self, String> {
        match typed {
            "json" => Ok(Self::Json),
            // Printing one word for each record is not what `-F csv` asks for.
            _ if typed.len() > 1 && typed.bytes().all(|letter| letter.is_ascii_alphabetic()) => {
                Err(r"expected json, or text with escapes such as '%k %v\n'".to_owned())
            }
            _ => pieces(typed, false).map(Self::Pieces),
        }
    }

    /// Parses a format string of rpk, in which `%T` is the length of the topic's name. `%T{date}` stays the timestamp.
    pub(in crate::cli) fn of_rpk(typed: &str) -> Result<Self, String> {
        let Self::Pieces(mut all) = Self::parse(typed)? else { return Ok(Self::Json) };
        for (piece, token) in all.iter_mut().zip(tokens(typed)?) {
            if let (Piece::Number(field, _), Token::Escape('T', modifier)) = (piece, token)
                && modifier != Some("date")
            {
                *field = |record, _| record.topic.len() as i64;
            }
        }
        Ok(Self::Pieces(all))
    }

    /// Appends a record, which is the `number`th of the output.
    pub fn write(&self, record: &Record<'_>, number: u64, out: &mut Vec<u8>) {
        self.write_decoded(record, &Parts::default(), Seen { number, bounds: [-1; 3] }, out);
    }

    /// Appends a record. In JSON, it also says how the record was decoded.
    pub(super) fn write_decoded(&self, record: &Record<'_>, parts: &Parts, seen: Seen, out: &mut Vec<u8>) {
        match self {
            Self::Json => {
                let mut shown = as_json(record);
                parts.describe(&mut shown);
                out.extend_from_slice(format!("{shown}\n").as_bytes());
            }
            Self::Pieces(pieces) => pieces.iter().for_each(|piece| piece.write(record, seen, out)),
        }
    }
}

fn pieces(typed: &str, is_in_headers: bool) -> Result<Vec<Piece>, String> {
    let all = tokens(typed)?.into_iter().map(|token| match token {
        Token::Literal(bytes) => Ok(Piece::Literal(bytes)),
        Token::Escape('h', _) if is_in_headers => Err("%h cannot be used inside %h".to_owned()),
        Token::Escape(letter, modifier) => piece(letter, modifier),
    });
    all.collect()
}

/// Splits a format string. No literal is empty or follows another.
pub(super) fn tokens(mut rest: &str) -> Result<Vec<Token<'_>>, String> {
    let (mut found, mut literal) = (Vec::new(), Vec::new());
    while let Some((before, after)) = rest.split_once('%') {
        literal.extend(unescape(before)?);
        let mut after = after.chars();
        let letter = after.next().ok_or("it ends with %; write %% for a percent sign")?;
        rest = after.as_str();
        if "%{}".contains(letter) {
            literal.push(letter as u8);
            continue;
        }
        let mut modifier = None;
        if let Some(inside) = rest.strip_prefix('{') {
            let end =
                closing_brace(inside).ok_or_else(|| format!("%{letter}{{ is not closed; write %{{ for a brace"))?;
            (modifier, rest) = (Some(&inside[..end]), &inside[end + 1..]);
        }
        found.extend([Token::Literal(std::mem::take(&mut literal)), Token::Escape(letter, modifier)]);
    }
    literal.extend(unescape(rest)?);
    found.push(Token::Literal(literal));
    found.retain(|token| !matches!(token, Token::Literal(bytes) if bytes.is_empty()));
    Ok(found)
}

fn closing_brace(inside: &str) -> Option<usize> {
    let (mut depth, mut bytes) = (0, inside.bytes().enumerate());
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'%' => _ = bytes.next(),
            b'{' => depth += 1,
            b'}' if depth == 0 => return Some(at),
            b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

fn piece(letter: char, modifier: Option<&str>) -> Result<Piece, String> {
    let unknown = |known: &str| format!("%{letter} takes {known} in braces, not {}", modifier.unwrap_or_default());
    let text = || match modifier {
        None => Ok(TextStyle::Plain),
        Some("hex") => Ok(TextStyle::Hex),
        Some("base64") => Ok(TextStyle::Base64),
        Some("base64raw") => Ok(TextStyle::Base64Raw),
        Some(other) => Unpacking::parse(other)
            .map(TextStyle::Unpacked)
            .ok_or_else(|| unknown("hex, base64, base64raw or unpack[…]")),
    };
    let number = || match modifier {
        Some("date") if "dT".contains(letter) => Ok(NumberStyle::Date),
        _ => NumberStyle::parse(modifier).ok_or_else(|| {
            unknown("ascii, hex, bool, byte, a size as in big32 or little16, or for %d date, go[…] or strftime[…]")
        }),
    };
    if let Some(calendar) = modifier.filter(|_| letter == 'd').and_then(Calendar::parse) {
        return Ok(Piece::Timestamp(calendar));
    }
    fn length(bytes: Option<&[u8]>, of_null: i64) -> i64 {
        bytes.map_or(of_null, |bytes| bytes.len() as i64)
    }
    Ok(match letter {
        't' => Piece::Text(|record| Some(record.topic.as_bytes()), text()?),
        'k' => Piece::Text(|record| record.content.key, text()?),
        'v' | 's' => Piece::Text(|record| record.content.value, text()?),
        'K' => Piece::Number(|record, _| length(record.content.key, 0), number()?),
        'V' => Piece::Number(|record, _| length(record.content.value, 0), number()?),
        'S' => Piece::Number(|record, _| length(record.content.value, -1), number()?),
        'H' => Piece::Number(|record, _| record.content.headers().count() as i64, number()?),
        'p' => Piece::Number(|record, _| record.partition.into(), number()?),
        'o' => Piece::Number(|record, _| record.offset, number()?),
        'd' | 'T' => Piece::Number(|record, _| record.timestamp, number()?),
        'e' => Piece::Number(|record, _| record.batch.leader_epoch().into(), number()?),
        'x' => Piece::Number(|record, _| record.batch.producer_id(), number()?),
        'y' => Piece::Number(|record, _| record.batch.producer_epoch().into(), number()?),
        'i' => Piece::Number(|_, seen| seen.number as i64, number()?),
        '[' => Piece::Number(|_, seen| seen.bounds[0], number()?),
        '|' => Piece::Number(|_, seen| seen.bounds[1], number()?),
        ']' => Piece::Number(|_, seen| seen.bounds[2], number()?),
        'a' => modifier
            .and_then(attribute)
            .ok_or_else(|| unknown("compression, timestamp-type, transactional-bit or control-bit"))?,
        'h' => modifier.map_or(Ok(Piece::Headers), |each| pieces(each, true).map(Piece::EachHeader))?,
        _ => return Err(format!("%{letter} is not supported; --help lists the escapes")),
    })
}

/// Parses the modifier of `%a`: an attribute of the batch, and perhaps a semicolon and a style.
fn attribute(modifier: &str) -> Option<Piece> {
    const CODECS: [&[u8]; 5] = [b"none", b"gzip", b"snappy", b"lz4", b"zstd"];
    let (name, style) = modifier.split_once(';').map_or((modifier, None), |(name, style)| (name, Some(style)));
    let number = NumberStyle::parse(style)?;
    Some(match name {
        "compression" if style.is_none() => {
            Piece::Text(|record| CODECS.get(record.batch.codec() as usize).copied(), TextStyle::Plain)
        }
        "compression" => Piece::Number(|record, _| record.batch.codec().into(), number),
        "timestamp-type" => Piece::Number(|record, _| record.batch.is_log_append_time().into(), number),
        "transactional-bit" => Piece::Number(|record, _| record.batch.is_transactional().into(), number),
        "control-bit" => Piece::Number(|record, _| record.batch.is_control().into(), number),
        _ => return None,
    })
}

impl Piece {
    fn write(&self, record: &Record<'_>, seen: Seen, out: &mut Vec<u8>) {
        // Writing to a vector cannot fail.
        match self {
            Self::Literal(bytes) => out.extend_from_slice(bytes),
            Self::Text(field, style) => match (field(record).unwrap_or_default(), style) {
                (bytes, TextStyle::Plain) => out.extend_from_slice(bytes),
                (bytes, TextStyle::Unpacked(layout)) => layout.write(bytes, out),
                (bytes, TextStyle::Hex) => bytes.iter().for_each(|byte| drop(write!(out, "{byte:02x}"))),
                (bytes, TextStyle::Base64) => out.extend_from_slice(BASE64.encode(bytes).as_bytes()),
                (bytes, TextStyle::Base64Raw) => out.extend_from_slice(BASE64_RAW.encode(bytes).as_bytes()),
            },
            Self::Number(field, style) => match (field(record, seen), *style) {
                (value, NumberStyle::Decimal) => drop(write!(out, "{value}")),
                (value, NumberStyle::Bool) => drop(write!(out, "{}", value != 0)),
                (value, NumberStyle::Hex(0)) => drop(write!(out, "{value:x}")),
                (value, NumberStyle::Hex(digits)) => out.extend(format!("{value:016x}").bytes().skip(16 - digits)),
                (value, NumberStyle::Date) => out.extend_from_slice(date(value).as_bytes()),
                (value, NumberStyle::BigEndian(bytes)) => out.extend_from_slice(&value.to_be_bytes()[8 - bytes..]),
                (value, NumberStyle::LittleEndian(bytes)) => out.extend_from_slice(&value.to_le_bytes()[..bytes]),
            },
            Self::Timestamp(calendar) => calendar.write(record.timestamp, out),
            Self::EachHeader(pieces) => {
                for (name, value) in record.content.headers() {
                    let header = Record { content: Content { key: Some(name), value, ..record.content }, ..*record };
                    pieces.iter().for_each(|piece| piece.write(&header, seen, out));
                }
            }
            Self::Headers => {
                for (at, (name, value)) in record.content.headers().enumerate() {
                    out.extend([if at > 0 { b"," } else { &b""[..] }, name, b"=", value.unwrap_or(b"NULL")].concat());
                }
            }
        }
    }
}

/// Replaces `\n`, `\r`, `\t`, `\0`, `\\` and `\xNN`.
pub(super) fn unescape(mut rest: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        out.extend_from_slice(plain.as_bytes());
        let hex = escape.get(1..3).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let (byte, length) = match (escape.bytes().next(), hex.and_then(|hex| u8::from_str_radix(hex, 16).ok())) {
            (Some(b'n'), _) => (b'\n', 1),
            (Some(b'r'), _) => (b'\r', 1),
            (Some(b't'), _) => (b'\t', 1),
            (Some(b'0'), _) => (0, 1),
            (Some(b'\\'), _) => (b'\\', 1),
            (Some(b'x'), Some(byte)) => (byte, 3),
            _ => return Err(r"a backslash must begin \n, \r, \t, \0, \\ or \xNN".to_owned()),
        };
        out.push(byte);
        rest = &escape[length..];
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Returns a record as JSON. `header_list` and the `…_base64` fields hold what `headers` and the strings cannot.
fn as_json(record: &Record<'_>) -> Value {
    fn pair(key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
        let mut pair = json!({});
        for (name, bytes) in [("key", key), ("value", value)] {
            pair[name] = json!(bytes.map(String::from_utf8_lossy));
            if let Some(bytes) = bytes.filter(|bytes| std::str::from_utf8(bytes).is_err()) {
                pair[format!("{name}_base64")] = BASE64.encode(bytes).into();
            }
        }
        pair
    }
    let by_name = record
        .content
        .headers()
        .map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), json!(value.map(String::from_utf8_lossy))));
    let mut shown = pair(record.content.key, record.content.value);
    shown["topic"] = record.topic.into();
    shown["partition"] = record.partition.into();
    shown["offset"] = record.offset.into();
    shown["timestamp"] = record.timestamp.into();
    shown["headers"] = by_name.collect::<Map<_, _>>().into();
    shown["header_list"] = record.content.headers().map(|(name, value)| pair(Some(name), value)).collect();
    shown
}

/// Writes formatted records to standard output. Returns false if the reader has closed the pipe.
pub(super) fn print(bytes: &[u8]) -> Result<bool, String> {
    let written = if std::io::stdout().is_terminal() { write_stdout(for_terminal(bytes)) } else { write_stdout(bytes) };
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("a record cannot be written: {error}")),
    }
}

/// Writes a formatted record to standard error.
pub(super) fn print_to_stderr(bytes: &[u8]) -> Result<(), String> {
    let mut err = std::io::stderr();
    let written = if err.is_terminal() { err.write_all(for_terminal(bytes).as_bytes()) } else { err.write_all(bytes) };
    written.map_err(|error| format!("a record cannot be written: {error}"))
}

/// Escapes control characters and bytes that are not UTF-8. A pipe or a file gets the bytes unchanged.
fn for_terminal(bytes: &[u8]) -> String {
    bytes
        .utf8_chunks()
        .map(|chunk| escape::lines(chunk.valid()) + &chunk.invalid().escape_ascii().to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_no_control_characters_from_a_record() {
        assert_eq!(for_terminal(b"a\x1b]0;x\x07\xff\x9b\t\xc3\xa9\n"), "a\\u001b]0;x\\u0007\\xff\\x9b\té\n");
    }
}
