//! Encodes a response by hand: to send records without copying them, or in a version that `kafka-protocol` lacks.

use bytes::{BufMut, BytesMut};

use super::Encoded;
use crate::read::ReadPiece;
use crate::types::varint;

/// Smaller pieces are copied into the surrounding buffer, which costs about as much as an entry in a vectored write.
pub(super) const PIECE_BYTES_MIN: usize = 512;
/// Room for a response with a few partitions, so that its buffer need not grow field by field.
const FIRST_BYTES: usize = 256;

pub(super) struct Pieces {
    pub flexible: bool,
    /// The bytes behind the last whole piece.
    pub head: BytesMut,
    done: Encoded,
}

impl Pieces {
    pub fn new(flexible: bool) -> Self {
        Self { flexible, head: BytesMut::with_capacity(FIRST_BYTES), done: Vec::new() }
    }

    /// Writes an array of structs. `write` writes one with its tagged fields.
    pub fn array<T>(&mut self, items: impl Iterator<Item = T> + Clone, mut write: impl FnMut(&mut Self, T)) {
        self.count(items.clone().count());
        items.for_each(|item| write(self, item));
    }

    /// Writes a nullable string of a flexible version.
    pub fn nullable(&mut self, string: Option<&str>) {
        match string {
            Some(string) => self.string(string),
            None => self.head.put_u8(0),
        }
    }

    pub fn piece(&mut self, piece: &ReadPiece) {
        match piece {
            ReadPiece::Memory(bytes) if bytes.len() < PIECE_BYTES_MIN => self.head.put_slice(bytes),
            _ => {
                if !self.head.is_empty() {
                    self.done.push(self.head.split().freeze().into());
                }
                self.done.push(piece.clone());
            }
        }
    }

    /// Writes the length of an array or a byte string.
    pub fn count(&mut self, count: usize) {
        let count = u32::try_from(count).expect("a response is smaller than 2 GiB");
        if self.flexible { self.varint(count + 1) } else { self.head.put_u32(count) }
    }

    pub fn string(&mut self, string: &str) {
        let length = u16::try_from(string.len()).expect("a topic's name came in a string or is at most 249 bytes");
        if self.flexible {
            self.varint(u32::from(length) + 1)
        } else {
            self.head.put_u16(length)
        }
        self.head.put_slice(string.as_bytes());
    }

    pub fn no_tagged_fields(&mut self) {
        if self.flexible {
            self.head.put_u8(0);
        }
    }

    pub fn varint(&mut self, value: u32) {
        varint::write(value.into(), |byte| self.head.put_u8(byte));
    }

    pub fn finish(mut self) -> Encoded {
        if !self.head.is_empty() {
            self.done.push(self.head.freeze().into());
        }
        self.done
    }
}
