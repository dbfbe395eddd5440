//! Reads standard input on a thread of its own, converts text files to UTF-8, and splits the result into lines.

use std::io::{ErrorKind, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use memchr::memmem::Finder;

const CHUNK_BYTES: usize = 128 << 10;
/// Chunks that are read ahead while the producer waits for the broker.
const CHUNKS_MAX: usize = 64;
/// The byte order marks of UTF-32 and UTF-16. The first begins like the third, so the order matters.
const MARKS: [(&[u8], Wide); 4] = [
    (b"\xff\xfe\0\0", Wide { unit_bytes: 4, is_big_endian: false }),
    (b"\0\0\xfe\xff", Wide { unit_bytes: 4, is_big_endian: true }),
    (b"\xff\xfe", Wide { unit_bytes: 2, is_big_endian: false }),
    (b"\xfe\xff", Wide { unit_bytes: 2, is_big_endian: true }),
];

/// A piece of the input, or the reason why there is no more.
pub(super) type Chunk = Result<Vec<u8>, String>;

/// Starts reading standard input. If it `is_text`, UTF-16 and UTF-32 with a byte order mark are converted.
pub(super) fn read_stdin(is_text: bool) -> Receiver<Chunk> {
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    std::thread::spawn(move || {
        if let Err(error) = forward(std::io::stdin().lock(), is_text, &sender) {
            let _ = sender.send(Err(error));
        }
    });
    receiver
}

fn forward(mut input: impl Read, is_text: bool, chunks: &SyncSender<Chunk>) -> Result<(), String> {
    let (mut buffer, mut unsent) = (vec![0; CHUNK_BYTES], Vec::new());
    let (mut is_decided, mut wide) = (!is_text, None);
    loop {
        let count = match input.read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            read => read.map_err(|error| format!("standard input cannot be read: {error}"))?,
        };
        unsent.extend_from_slice(&buffer[..count]);
        if !is_decided {
            if count > 0 && MARKS.iter().any(|(mark, _)| mark.len() > unsent.len() && mark.starts_with(&unsent)) {
                continue;
            }
            wide = MARKS.iter().find(|(mark, _)| unsent.starts_with(mark)).map(|(_, wide)| *wide);
            is_decided = true;
        }
        let (chunk, is_valid) = match wide {
            Some(wide) => wide.convert(&mut unsent),
            None => (std::mem::take(&mut unsent), true),
        };
        if chunks.send(Ok(chunk)).is_err() {
            return Ok(());
        }
        if let Some(wide) = wide.filter(|_| !is_valid || count == 0 && !unsent.is_empty()) {
            let bits = 8 * wide.unit_bytes;
            return Err(format!("the input begins as UTF-{bits}, but this line is not; --raw keeps bytes as they are"));
        }
        if count == 0 {
            return Ok(());
        }
    }
}

/// UTF-16 or UTF-32.
#[derive(Clone, Copy)]
struct Wide {
    unit_bytes: usize,
    is_big_endian: bool,
}

impl Wide {
    /// Takes the whole characters from `bytes`. Returns them as UTF-8, and false if an invalid one follows.
    fn convert(self, bytes: &mut Vec<u8>) -> (Vec<u8>, bool) {
        let append = |unit: u32, byte: &u8| (unit << 8) | u32::from(*byte);
        let mut units = bytes.chunks_exact(self.unit_bytes).map(|unit| match self.is_big_endian {
            true => unit.iter().fold(0, append),
            false => unit.iter().rev().fold(0, append),
        });
        let (mut text, mut taken, mut is_valid) = (String::with_capacity(bytes.len()), 0, true);
        while let Some(unit) = units.next() {
            let (character, count) = if self.unit_bytes == 2 && (0xd800..0xdc00).contains(&unit) {
                let Some(low) = units.next() else { break };
                (char::decode_utf16([unit as u16, low as u16]).next().and_then(Result::ok), 2)
            } else {
                (char::from_u32(unit), 1)
            };
            is_valid = character.is_some();
            let Some(character) = character else { break };
            text.push(character);
            taken += count * self.unit_bytes;
        }
        bytes.drain(..taken);
        (text.into_bytes(), is_valid)
    }
}

/// Returns whether the start of the input is mostly ASCII characters that each have a zero byte beside them.
pub(super) fn looks_like_utf16(start: &[u8]) -> bool {
    let pairs = start[..start.len().min(256)].as_chunks::<2>().0;
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let count = |zero: usize| pairs.iter().filter(|pair| pair[zero] == 0 && is_text(pair[1 - zero])).count();
    let found = count(0).max(count(1));
    found >= 2 && 2 * found > pairs.len()
}

/// Splits chunks at a delimiter.
pub(super) struct Lines {
    /// `None` makes the whole input one line.
    delimiter: Option<Finder<'static>>,
    bytes: Vec<u8>,
    /// Where the next line begins in `bytes`.
    start: usize,
    /// No delimiter begins between `start` and this position.
    searched: usize,
}

impl Lines {
    pub fn new(delimiter: Option<&[u8]>) -> Self {
        let delimiter = delimiter.map(|delimiter| Finder::new(delimiter).into_owned());
        Self { delimiter, bytes: Vec::new(), start: 0, searched: 0 }
    }

    pub fn extend(&mut self, chunk: &[u8]) {
        self.bytes.drain(..self.start);
        (self.searched, self.start) = (self.searched - self.start, 0);
        self.bytes.extend_from_slice(chunk);
    }

    /// Takes the next complete line, without its delimiter.
    pub fn take(&mut self) -> Option<&[u8]> {
        let delimiter = self.delimiter.as_ref()?;
        let Some(found) = delimiter.find(&self.bytes[self.searched..]) else {
            self.searched = self.start.max((self.bytes.len() + 1).saturating_sub(delimiter.needle().len()));
            return None;
        };
        let line = self.start..self.searched + found;
        self.start = line.end + delimiter.needle().len();
        self.searched = self.start;
        Some(&self.bytes[line])
    }

    /// Returns what follows the last delimiter.
    pub fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Yields one byte for each read.
    struct Drip<'a>(&'a [u8]);

    impl Read for Drip<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    #[test]
    fn cli_input_splits_into_the_same_lines_when_it_arrives_in_fragments() {
        let text = "\u{feff}é||😀|x||||z";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf32: Vec<u8> = text.chars().flat_map(|character| u32::from(character).to_le_bytes()).collect();
        for bytes in [text.as_bytes(), &utf16, &utf32] {
            let (sender, chunks) = sync_channel(100);
            forward(Drip(bytes), true, &sender).unwrap();
            let (mut lines, mut found) = (Lines::new(Some(b"||")), Vec::new());
            for chunk in chunks.try_iter() {
                lines.extend(&chunk.unwrap());
                while let Some(line) = lines.take() {
                    found.push(String::from_utf8(line.to_vec()).unwrap());
                }
            }
            assert_eq!(found, ["\u{feff}é", "😀|x", ""]);
            assert_eq!(lines.rest(), b"z");
        }
    }
}
