//! The text of one key or value, and the limits on its size, depth and work.

use std::fmt::{self, Debug, Display, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;

pub(super) const MAX_DEPTH: usize = 64;
pub(super) const MAX_ITEMS: usize = 100_000;
/// The text that a schema's names may add to a record, however short that is.
const MAX_ADDED_BYTES: usize = 16 << 20;
/// The most text for one byte of a string: `\u0000`.
const ESCAPE_BYTES: usize = 6;

/// Returns the depth inside one more container.
pub(super) fn deeper(depth: usize) -> Result<usize, String> {
    if depth < MAX_DEPTH { Ok(depth + 1) } else { Err(format!("it is nested more than {MAX_DEPTH} levels deep")) }
}

pub(super) fn too_many_items() -> String {
    format!("it has more than {MAX_ITEMS} items")
}

/// Drops what exceeds its size. Decoding goes on then, so that the format and the error do not depend on that size.
pub(super) struct Output {
    pub(super) text: String,
    pub(super) is_cut: bool,
    bytes_max: usize,
    items: usize,
}

impl Output {
    pub(super) fn new(input_bytes: usize, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(MAX_ADDED_BYTES + ESCAPE_BYTES * input_bytes);
        Self { text: String::with_capacity(input_bytes.min(bytes_max)), is_cut: false, bytes_max, items: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.is_cut = false;
    }

    pub(super) fn count_item(&mut self) -> Result<(), String> {
        self.items += 1;
        if self.items > MAX_ITEMS { Err(too_many_items()) } else { Ok(()) }
    }

    pub(super) fn push(&mut self, text: &str) {
        if !self.is_cut {
            let room = self.bytes_max - self.text.len();
            self.is_cut = text.len() > room;
            self.text += if self.is_cut { &text[..text.floor_char_boundary(room)] } else { text };
        }
    }

    pub(super) fn plain(&mut self, value: impl Display) {
        self.is_cut = self.is_cut || write!(self, "{value}").is_err();
    }

    /// Writes a string that needs no escapes.
    pub(super) fn quoted(&mut self, value: impl Display) {
        self.plain(format_args!("\"{value}\""));
    }

    /// Begins an item of an array.
    pub(super) fn comma(&mut self) {
        if !matches!(self.text.as_bytes().last(), Some(b'[' | b'{')) {
            self.push(",");
        }
    }

    /// Begins a member of an object.
    pub(super) fn key(&mut self, name: &str) {
        self.comma();
        self.string(name);
        self.push(":");
    }

    pub(super) fn string(&mut self, mut text: &str) {
        self.push("\"");
        while !self.is_cut
            && let Some(at) = text.bytes().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\'))
        {
            self.push(&text[..at]);
            self.character(text.as_bytes()[at].into());
            text = &text[at + 1..];
        }
        self.push(text);
        self.push("\"");
    }

    /// Writes a character inside a string.
    pub(super) fn character(&mut self, character: char) {
        match character {
            '"' => self.push("\\\""),
            '\\' => self.push("\\\\"),
            '\n' => self.push("\\n"),
            '\r' => self.push("\\r"),
            '\t' => self.push("\\t"),
            _ if character.is_control() => {
                self.push("\\u00");
                self.hex(&[character as u8]);
            }
            _ => self.push(character.encode_utf8(&mut [0; 4])),
        }
    }

    /// Writes a string with one character for each byte, as Avro's JSON encoding does.
    pub(super) fn latin1(&mut self, bytes: &[u8]) {
        self.push("\"");
        for byte in bytes {
            if self.is_cut {
                return;
            }
            self.character((*byte).into());
        }
        self.push("\"");
    }

    pub(super) fn base64(&mut self, bytes: &[u8]) {
        self.quoted(Base64Display::new(bytes, &BASE64_STANDARD));
    }

    pub(super) fn hex(&mut self, bytes: &[u8]) {
        let room = if self.is_cut { 0 } else { (self.bytes_max - self.text.len()) / 2 };
        self.is_cut |= bytes.len() > room;
        self.text.reserve(2 * bytes.len().min(room));
        for byte in bytes.iter().take(room) {
            for digit in [byte >> 4, byte & 15] {
                self.text.push(b"0123456789abcdef"[usize::from(digit)].into());
            }
        }
    }

    /// Writes text, with U+FFFD for what is not UTF-8.
    pub(super) fn lossy(&mut self, bytes: &[u8]) {
        for chunk in bytes.utf8_chunks() {
            self.push(chunk.valid());
            self.push(if chunk.invalid().is_empty() { "" } else { "\u{fffd}" });
            if self.is_cut {
                return;
            }
        }
    }

    /// Writes the fewest digits that identify the value, or a string where JSON has no number.
    pub(super) fn float(&mut self, value: impl Into<f64> + Debug + Copy) {
        match value.into() {
            f64::INFINITY => self.quoted("Infinity"),
            f64::NEG_INFINITY => self.quoted("-Infinity"),
            wide if wide.is_nan() => self.quoted("NaN"),
            _ => self.plain(format_args!("{value:?}")),
        }
    }
}

impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text);
        if self.is_cut { Err(fmt::Error) } else { Ok(()) }
    }
}
