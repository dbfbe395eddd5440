//! Converts a message set of format 0 or 1 (Kafka's `LegacyRecord`) to one batch of format 2.
//!
//! ```text
//! offset i64, size i32, CRC-32 of the rest, magic, attributes, timestamp i64 (format 1), key, value
//! ```
//!
//! The value of a compressed message is a set of uncompressed messages of the same format. The batch gets the codec
//! of the last compressed message. The producer's offsets and timestamp type are ignored, as in Kafka.

use std::io::{self, Read};

use bytes::{Buf, Bytes};

use super::writer::{Builder, Content, Origin};
use crate::types::RecordBatch;
use crate::types::codec::{self, LZ4};

/// Where every format has its magic byte.
const MAGIC_AT: usize = 16;
/// The least that a compressed message counts, because starting its decoder costs more than a small content.
const WRAPPER_BYTES_MIN: usize = 1 << 10;

/// Why a message set is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MessageFault {
    #[error("the checksum of a message does not match")]
    Crc,
    #[error("a message is cut short, or its size differs from the size of its fields")]
    Length,
    #[error("a message has an unknown format, or not that of the compressed message around it")]
    Magic,
    #[error("a compressed message holds another compressed message")]
    Nested,
    #[error("a message set is empty")]
    Empty,
    #[error("a message cannot be decompressed with gzip, snappy or lz4")]
    Codec,
    #[error("the messages decompress to more bytes than the broker converts")]
    TooLarge,
}

/// Returns whether the records of a Produce begin with a batch of format 2, which needs no conversion.
pub(crate) fn is_batch(records: &[u8]) -> bool {
    records.get(MAGIC_AT) == Some(&2)
}

/// Converts a message set. A message without a timestamp gets `now_ms`: otherwise retention would judge it by the
/// older records of its segment.
///
/// `bytes_left` limits decompression. It is reduced by the bytes decompressed, whatever the result.
///
/// # Errors
/// The first fault found.
pub(crate) fn to_batch(set: &[u8], now_ms: i64, bytes_left: &mut usize) -> Result<RecordBatch, MessageFault> {
    let (mut builder, mut first_ms, mut codec) = (Builder::default(), None, 0);
    let mut push = |message: &Message<'_>| {
        let time = if message.timestamp < 0 { now_ms } else { message.timestamp };
        let content = Content { key: message.key, value: message.value, ..Content::of_value(&[]) };
        builder.push_after(time - *first_ms.get_or_insert(time), content);
    };
    each_message(set, |outer| {
        if outer.codec == 0 {
            push(outer);
            return Ok(());
        }
        codec = outer.codec;
        each_message(&outer.decompress(bytes_left)?, |inner| {
            if inner.codec != 0 {
                return Err(MessageFault::Nested);
            }
            if inner.magic != outer.magic {
                return Err(MessageFault::Magic);
            }
            push(inner);
            Ok(())
        })
    })?;
    builder.finish(Origin { codec, ..Origin::anonymous(first_ms.unwrap_or(now_ms)) }).map_err(|_| MessageFault::Codec)
}

fn each_message(
    mut set: &[u8],
    mut visit: impl FnMut(&Message<'_>) -> Result<(), MessageFault>,
) -> Result<(), MessageFault> {
    if set.is_empty() {
        return Err(MessageFault::Empty);
    }
    while !set.is_empty() {
        visit(&Message::take(&mut set)?)?;
    }
    Ok(())
}

struct Message<'a> {
    magic: u8,
    codec: i16,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl From<bytes::TryGetError> for MessageFault {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Length
    }
}

impl<'a> Message<'a> {
    fn take(set: &mut &'a [u8]) -> Result<Self, MessageFault> {
        let _offset = set.try_get_i64()?;
        let mut fields = take_sized(set)?.ok_or(MessageFault::Length)?;
        let crc = fields.try_get_u32()?;
        if crc != crc_fast::crc32_iso_hdlc(fields) {
            return Err(MessageFault::Crc);
        }
        let (magic, codec) = (fields.try_get_u8()?, i16::from(fields.try_get_u8()? & 7));
        let timestamp = match magic {
            0 => -1,
            1 => fields.try_get_i64()?,
            _ => return Err(MessageFault::Magic),
        };
        let (key, value) = (take_sized(&mut fields)?, take_sized(&mut fields)?);
        if fields.is_empty() { Ok(Self { magic, codec, timestamp, key, value }) } else { Err(MessageFault::Length) }
    }

    /// Returns the message set inside a compressed message.
    fn decompress(&self, bytes_left: &mut usize) -> Result<Vec<u8>, MessageFault> {
        let allowed = *bytes_left;
        if allowed == 0 {
            return Err(MessageFault::TooLarge);
        }
        let mut compressed = self.value.filter(|_| self.codec <= LZ4).ok_or(MessageFault::Codec)?.to_vec();
        if (self.magic, self.codec) == (0, LZ4) {
            repair_lz4_header(&mut compressed).ok_or(MessageFault::Codec)?;
        }
        let mut set = Vec::new();
        let read = codec::strict_decoder(self.codec, Bytes::from(compressed), allowed)
            .and_then(|decoder| decoder.take(allowed as u64 + 1).read_to_end(&mut set));
        *bytes_left = allowed.saturating_sub(set.len().max(WRAPPER_BYTES_MIN));
        match read {
            Ok(count) if count <= allowed => Ok(set),
            Err(error) if error.kind() != io::ErrorKind::FileTooLarge => Err(MessageFault::Codec),
            _ => Err(MessageFault::TooLarge),
        }
    }
}

/// Takes bytes behind an int32 length, which is -1 for null.
fn take_sized<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, MessageFault> {
    let length = rest.try_get_i32()?;
    if length == -1 {
        return Ok(None);
    }
    let whole: &'a [u8] = rest;
    let split = usize::try_from(length).ok().and_then(|length| whole.split_at_checked(length));
    let (taken, left) = split.ok_or(MessageFault::Length)?;
    *rest = left;
    Ok(Some(taken))
}

/// Sets the checksum of an LZ4 frame's descriptor. In format 0, Kafka's clients compute it over the wrong bytes, and
/// brokers ignore it (KIP-57). The message's CRC covers the frame anyway.
fn repair_lz4_header(frame: &mut [u8]) -> Option<()> {
    const CONTENT_SIZE: u8 = 0x08;
    let end = if frame.get(4)? & CONTENT_SIZE == 0 { 6 } else { 14 };
    let checksum = short_xxh32(frame.get(4..end)?).to_le_bytes()[1];
    *frame.get_mut(end)? = checksum;
    Some(())
}

/// Returns XXH32 with seed 0 for fewer than 16 bytes. The LZ4 crate does not export its own.
fn short_xxh32(bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [0x9E37_79B1, 0x85EB_CA77, 0xC2B2_AE3D, 0x27D4_EB2F, 0x1656_67B1];
    let mut hash = PRIMES[4] + bytes.len() as u32;
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        hash = hash.wrapping_add(u32::from_le_bytes(*word).wrapping_mul(PRIMES[2]));
        hash = hash.rotate_left(17).wrapping_mul(PRIMES[3]);
    }
    for byte in rest {
        hash = hash.wrapping_add(u32::from(*byte).wrapping_mul(PRIMES[4]));
        hash = hash.rotate_left(11).wrapping_mul(PRIMES[0]);
    }
    hash = (hash ^ (hash >> 15)).wrapping_mul(PRIMES[1]);
    hash = (hash ^ (hash >> 13)).wrapping_mul(PRIMES[2]);
    hash ^ (hash >> 16)
}

#[cfg(test)]
pub(crate) mod tests;
