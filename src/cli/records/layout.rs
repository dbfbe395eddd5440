//! Reads records by an input format of rpk, such as `%t %k{hex} %v{json}\n` or `%V{big32}%v`.
//!
//! A text ends after the size that came before it, at the end of its JSON value, at the next literal, or else with the
//! input. Bytes are kept as they are. The last record may lack its last literal.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::sync::mpsc::{Receiver, sync_channel};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, STANDARD_NO_PAD as BASE64_RAW};

use super::format::{NumberStyle, Token, tokens};
use super::modifiers::unsigned;

/// Records that are read ahead while the producer waits for the broker.
const RECORDS_AHEAD_MAX: usize = 64;
const HEADERS_MAX: u64 = 100_000;

/// A record of the input.
#[derive(Default)]
pub(super) struct Parsed {
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Vec<u8>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// An input format.
pub(in crate::cli) struct Layout(Vec<Step>);

/// The characters are the letters of the escapes.
enum Step {
    Literal(Vec<u8>),
    Number(char, NumberStyle),
    Fixed(char, i64),
    /// With the literal that ends it, if it has no size.
    Text(char, Encoding, Vec<u8>),
    Headers(Layout),
}

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Plain,
    Hex,
    Base64,
    Base64Raw,
    Json,
}

impl Layout {
    pub fn parse(typed: &str) -> Result<Self, String> {
        Self::with_escapes(typed, "tTkKvVhHpodexy")
    }

    fn with_escapes(typed: &str, allowed: &str) -> Result<Self, String> {
        let (mut steps, mut seen, mut rest) = (Vec::new(), String::new(), tokens(typed)?.into_iter());
        while let Some(token) = rest.next() {
            let (letter, modifier) = match token {
                Token::Escape(letter, modifier) => (letter, modifier),
                Token::Literal(bytes) => {
                    steps.push(Step::Literal(bytes));
                    continue;
                }
            };
            let unknown = || format!("%{letter}{{{}}} is not supported", modifier.unwrap_or_default());
            let has_size = seen.contains(letter.to_ascii_uppercase());
            steps.push(match letter {
                _ if !allowed.contains(letter) => return Err(format!("%{letter} is not supported here")),
                'h' if !has_size => return Err("%h needs %H before it".to_owned()),
                'h' => Step::Headers(Self::with_escapes(modifier.unwrap_or_default(), "kKvV")?),
                't' | 'k' | 'v' => {
                    let encoding = Encoding::parse(modifier).ok_or_else(unknown)?;
                    match if has_size || encoding == Encoding::Json { None } else { rest.next() } {
                        Some(Token::Escape(..)) => return Err(format!("%{letter} needs a size or a delimiter")),
                        Some(Token::Literal(end)) => Step::Text(letter, encoding, end),
                        None => Step::Text(letter, encoding, Vec::new()),
                    }
                }
                _ => match modifier.and_then(|digits| digits.parse::<i64>().ok()) {
                    Some(fixed) => Step::Fixed(letter, fixed),
                    None => Step::Number(letter, NumberStyle::parse(modifier).ok_or_else(unknown)?),
                },
            });
            seen.push(letter);
        }
        if seen.is_empty() { Err("it has no escape such as %v".to_owned()) } else { Ok(Self(steps)) }
    }

    pub fn has_topic(&self) -> bool {
        self.0.iter().any(|step| matches!(step, Step::Text('t', ..)))
    }

    /// Reads standard input on a thread of its own, up to the first error.
    pub(super) fn read_stdin(self, bytes_max: usize) -> Receiver<Result<Parsed, String>> {
        let (sender, receiver) = sync_channel(RECORDS_AHEAD_MAX);
        std::thread::spawn(move || {
            let mut input = io::stdin().lock();
            while let Some(record) = self.next_record(&mut input, bytes_max as u64).transpose() {
                let has_failed = record.is_err();
                if sender.send(record.map_err(|error| error.to_string())).is_err() || has_failed {
                    break;
                }
            }
        });
        receiver
    }

    fn next_record(&self, input: &mut dyn BufRead, bytes_max: u64) -> io::Result<Option<Parsed>> {
        let mut input = Read::take(input, bytes_max);
        if matches!(self.0.first(), Some(Step::Text(_, Encoding::Json, _))) {
            read_while(&mut input, |byte| byte.is_ascii_whitespace())?;
        }
        if input.limit() > 0 && input.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let record = self.read(&mut input);
        match input.limit() {
            0 => Err(io::Error::other(format!("it has {bytes_max} bytes or more"))),
            left if left == bytes_max && record.is_ok() => Err(io::Error::other("the format reads no input")),
            _ => record.map(Some),
        }
    }

    fn read(&self, input: &mut dyn BufRead) -> io::Result<Parsed> {
        let (mut record, mut numbers) = (Parsed::default(), BTreeMap::<char, i64>::new());
        for (at, step) in self.0.iter().enumerate() {
            let is_last = at + 1 == self.0.len();
            match step {
                Step::Literal(bytes) => {
                    let is_left_out = is_last && input.fill_buf()?.is_empty();
                    if !is_left_out && read_sized(input, bytes.len() as u64)? != *bytes {
                        return Err(io::Error::other(format!("expected \"{}\"", bytes.escape_ascii())));
                    }
                }
                Step::Number(letter, style) => _ = numbers.insert(*letter, read_number(input, *style)?),
                Step::Fixed(letter, number) => _ = numbers.insert(*letter, *number),
                Step::Text(letter, encoding, end) => {
                    let text = encoding.decode(match numbers.get(&letter.to_ascii_uppercase()) {
                        Some(size) => read_sized(input, u64::try_from(*size).map_err(io::Error::other)?)?,
                        None if *encoding == Encoding::Json => read_json(input)?,
                        None => read_delimited(input, end, is_last)?,
                    })?;
                    match letter {
                        't' => record.topic = Some(String::from_utf8(text).map_err(io::Error::other)?),
                        'k' => record.key = Some(text),
                        _ => record.value = text,
                    }
                }
                Step::Headers(each) => {
                    let count = numbers.get(&'H').map_or(0, |count| count.cast_unsigned());
                    if count > HEADERS_MAX {
                        return Err(io::Error::other(format!("expected 0 to {HEADERS_MAX} headers")));
                    }
                    for _ in 0..count {
                        let header = each.read(input)?;
                        record.headers.push((header.key.unwrap_or_default(), Some(header.value)));
                    }
                }
            }
        }
        record.topic = record.topic.filter(|topic| !topic.is_empty());
        record.partition = numbers.get(&'p').map(|it| i32::try_from(*it)).transpose().map_err(io::Error::other)?;
        record.timestamp = numbers.get(&'d').copied();
        Ok(record)
    }
}

impl Encoding {
    fn parse(modifier: Option<&str>) -> Option<Self> {
        match modifier {
            None => Some(Self::Plain),
            Some("hex") => Some(Self::Hex),
            Some("base64") => Some(Self::Base64),
            Some("base64raw") => Some(Self::Base64Raw),
            Some("json") => Some(Self::Json),
            Some(_) => None,
        }
    }

    fn decode(self, mut text: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::Plain => Ok(text),
            Self::Base64 | Self::Base64Raw => {
                text.retain(|byte| !b"\r\n".contains(byte));
                let decoded = if self == Self::Base64 { BASE64.decode(text) } else { BASE64_RAW.decode(text) };
                decoded.map_err(|error| io::Error::other(format!("expected Base64: {error}")))
            }
            Self::Hex => {
                let digit = |byte: Option<&u8>| char::from(*byte?).to_digit(16);
                let bytes = text.chunks(2).map(|pair| Some((digit(pair.first())? * 16 + digit(pair.get(1))?) as u8));
                bytes.collect::<Option<Vec<u8>>>().ok_or_else(|| io::Error::other("expected pairs of hex digits"))
            }
            Self::Json => {
                let checked = serde_json::from_slice::<serde::de::IgnoredAny>(&text);
                checked.map_err(|error| io::Error::other(format!("expected JSON: {error}")))?;
                let mut strings = JsonStrings::default();
                text.retain(|byte| strings.includes(*byte) || !byte.is_ascii_whitespace());
                Ok(text)
            }
        }
    }
}

/// Follows the strings of a JSON text, so that its spacing can change while its numbers and its order stay.
#[derive(Default)]
pub(in crate::cli) struct JsonStrings {
    is_inside: bool,
    is_escaped: bool,
}

impl JsonStrings {
    /// Takes the next byte, and returns whether it belongs to a string or its quotes.
    pub fn includes(&mut self, byte: u8) -> bool {
        self.is_inside ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = byte == b'\\' && !self.is_escaped;
        self.is_inside || byte == b'"'
    }
}

fn cut_short() -> io::Error {
    io::Error::other("the input ends inside it")
}

fn read_while(input: &mut dyn BufRead, wants: fn(u8) -> bool) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    while let Some(byte) = input.fill_buf()?.first().copied().filter(|byte| wants(*byte)) {
        text.push(byte);
        input.consume(1);
    }
    Ok(text)
}

fn read_sized(input: &mut dyn BufRead, size: u64) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    if Read::take(input, size).read_to_end(&mut text)? as u64 == size { Ok(text) } else { Err(cut_short()) }
}

fn read_delimited(input: &mut dyn BufRead, end: &[u8], may_lack_end: bool) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    let Some(last) = end.last() else { return input.read_to_end(&mut text).map(|_| text) };
    while !text.ends_with(end) {
        if input.read_until(*last, &mut text)? == 0 {
            return if may_lack_end && !text.is_empty() { Ok(text) } else { Err(cut_short()) };
        }
    }
    text.truncate(text.len() - end.len());
    Ok(text)
}

fn read_json(input: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    read_while(input, |byte| byte.is_ascii_whitespace())?;
    let mut text = read_while(input, |byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))?;
    let (mut strings, mut depth) = (JsonStrings::default(), 0);
    while text.is_empty() || depth > 0 || strings.is_inside {
        let byte = *input.fill_buf()?.first().ok_or_else(cut_short)?;
        input.consume(1);
        text.push(byte);
        if !strings.includes(byte) {
            depth += i32::from(b"{[".contains(&byte)) - i32::from(b"}]".contains(&byte));
        }
    }
    Ok(text)
}

fn read_number(input: &mut dyn BufRead, style: NumberStyle) -> io::Result<i64> {
    let parse = |digits: Vec<u8>, radix: u32| i64::from_str_radix(std::str::from_utf8(&digits).ok()?, radix).ok();
    let number = match style {
        NumberStyle::BigEndian(size) => Some(unsigned(&read_sized(input, size as u64)?, true).cast_signed()),
        NumberStyle::LittleEndian(size) => Some(unsigned(&read_sized(input, size as u64)?, false).cast_signed()),
        NumberStyle::Hex(0) => parse(read_while(input, |byte| byte.is_ascii_hexdigit())?, 16),
        NumberStyle::Hex(digits) => parse(read_sized(input, digits as u64)?, 16),
        NumberStyle::Bool => match &read_sized(input, 4)?[..] {
            b"true" => Some(1),
            b"fals" => (read_sized(input, 1)? == b"e").then_some(0),
            _ => None,
        },
        NumberStyle::Decimal | NumberStyle::Date => {
            let sign = read_while(input, |byte| byte == b'-')?;
            parse([sign, read_while(input, |byte| byte.is_ascii_digit())?].concat(), 10)
        }
    };
    number.ok_or_else(|| io::Error::other("expected a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the keys and values of the input, which arrives byte by byte, and the error that ends them.
    fn read_all(format: &str, input: &str) -> String {
        let (layout, mut all) = (Layout::parse(format).unwrap(), String::new());
        let mut input = io::BufReader::with_capacity(1, input.as_bytes());
        loop {
            match layout.next_record(&mut input, 40) {
                Ok(Some(record)) => {
                    let text = [record.key.unwrap_or_default(), record.value].join(&b'=');
                    all += &format!("{};", String::from_utf8(text).unwrap());
                }
                Ok(None) => return all,
                Err(error) => return format!("{all}{error}"),
            }
        }
    }

    #[test]
    fn an_input_format_ends_a_text_by_size_delimiter_or_json() {
        for (format, input, expected) in [
            ("%v{json}", "{ \"b\" : 1.50,\n \"a\": \"} \\\"\" }\n[ ] 7\n", r#"={"b":1.50,"a":"} \""};=[];=7;"#),
            (r"%v{base64}||%k{hex}\n", "dg==||6b\ndw==||6C", "k=v;l=w;"),
            ("%K{2}%V{big16}%k%v", "\0\x03ab\r\n!", "ab=\r\n!;"),
            ("%V{hex8}%%%v", "02%ab00%", "=ab;=;"),
        ] {
            assert_eq!(read_all(format, input), expected, "{format}");
        }
    }

    #[test]
    fn input_that_does_not_fit_its_format_is_an_error_after_the_whole_records() {
        for (format, input, expected) in [
            ("%v{json}", "{} {", "={};the input ends inside it"),
            ("%v{json}", "[1 2]", "expected JSON"),
            (r"%v{hex}\n", "abc\n", "expected pairs"),
            ("%V %v", "999999999999999 a", "the input ends inside it"),
            ("%V %v", "x", "expected a number"),
            ("%V{0}%v", "x", "the format reads no input"),
            ("%H %h{%k}", "999999999 ", "expected 0 to"),
            (r"%v\n", "x".repeat(50).as_str(), "it has 40 bytes or more"),
        ] {
            assert!(read_all(format, input).starts_with(expected), "{format}: {}", read_all(format, input));
        }
        for format in ["", "json", "%k%v", "%h{%k }", "%H%h{%t }", "%v{re[a]}", "%i"] {
            assert!(Layout::parse(format).is_err(), "{format}");
        }
    }
}
