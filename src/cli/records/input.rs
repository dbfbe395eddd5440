//! Reads standard input on a thread of its own, converts text files to UTF-8, and splits the result into lines.

use std::io::{BufRead, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use encoding_rs_io::DecodeReaderBytesBuilder;
use memchr::memmem::Finder;

const CHUNK_BYTES: usize = 128 << 10;
/// Chunks that are read ahead while the producer waits for the broker.
const CHUNKS_MAX: usize = 64;

/// A piece of the input, or the reason why there is no more.
pub(super) type Chunk = Result<Vec<u8>, String>;

/// Starts reading standard input. If it `is_text`, UTF-16 with a byte order mark is converted.
pub(super) fn read_stdin(is_text: bool) -> Receiver<Chunk> {
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    std::thread::spawn(move || {
        if let Err(error) = forward(std::io::stdin().lock(), is_text, &sender) {
            let _ = sender.send(Err(format!("standard input cannot be read: {error}")));
        }
    });
    receiver
}

fn forward(mut input: impl BufRead, is_text: bool, chunks: &SyncSender<Chunk>) -> std::io::Result<()> {
    // The decoder would wait for three bytes, and so hold back a short first line.
    let mut input: Box<dyn Read> = match input.fill_buf()? {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] if is_text => {
            return Err(std::io::Error::other("it is UTF-32; convert it with `iconv -f UTF-32`, or give --raw"));
        }
        [0xfe | 0xff, ..] if is_text => Box::new(DecodeReaderBytesBuilder::new().strip_bom(true).build(input)),
        _ => Box::new(input),
    };
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let count = input.read(&mut buffer)?;
        if count == 0 || chunks.send(Ok(buffer[..count].to_vec())).is_err() {
            return Ok(());
        }
    }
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
        for bytes in [&text.as_bytes()[3..], &utf16] {
            let (sender, chunks) = sync_channel(100);
            forward(std::io::BufReader::new(Drip(bytes)), true, &sender).unwrap();
            let (mut lines, mut found) = (Lines::new(Some(b"||")), Vec::new());
            for chunk in chunks.try_iter() {
                lines.extend(&chunk.unwrap());
                while let Some(line) = lines.take() {
                    found.push(String::from_utf8(line.to_vec()).unwrap());
                }
            }
            assert_eq!(found, ["é", "😀|x", ""]);
            assert_eq!(lines.rest(), b"z");
        }
    }
}
