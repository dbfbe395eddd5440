//! Compresses and decompresses the records of a batch.
//!
//! Decompression is a stream, because a small batch may expand to gigabytes, and the caller sets the limit. Every
//! client can read what is compressed here: snappy keeps the framing of the original batch, and lz4 uses independent
//! blocks, the only kind that Kafka's `Lz4BlockInputStream` reads.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};

use super::RecordBatch;
use super::record_batch::HEADER_BYTES;

const NONE: i16 = 0;
const GZIP: i16 = 1;
const SNAPPY: i16 = 2;
pub(super) const LZ4: i16 = 3;
pub(crate) const ZSTD: i16 = 4;

/// A compression codec and level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodecChoice {
    /// The codec's number in a batch's attributes.
    pub codec: i16,
    /// The level on the codec's own scale, or `None` for its default.
    pub level: Option<i32>,
}

impl CodecChoice {
    /// Returns the codec and level that a topic's settings select, or `None` for `compression.type=producer`.
    pub fn asked_for<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let level = |name| setting(name).and_then(|value| value.trim().parse().ok());
        let (codec, level) = match setting("compression.type")?.trim() {
            "uncompressed" => (NONE, None),
            // Kafka's −1 is the codec's default.
            "gzip" => (GZIP, level("compression.gzip.level").filter(|level| *level > 0)),
            "snappy" => (SNAPPY, None),
            "lz4" => (LZ4, Some(level("compression.lz4.level").unwrap_or(LZ4_LEVEL))),
            "zstd" => (ZSTD, level("compression.zstd.level")),
            _ => return None,
        };
        Some(Self { codec, level })
    }
}

/// The default of `compression.lz4.level`.
const LZ4_LEVEL: i32 = 9;

/// Returns the error for records that do not match their header or the record format.
pub fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "records do not follow Kafka's record format")
}

/// Returns a stream of the batch's decompressed records.
///
/// A snappy block can only be decompressed whole, and most clients send all records as one block. Reading a block
/// larger than `block_bytes_max` fails with [`FileTooLarge`](io::ErrorKind::FileTooLarge). The other codecs are
/// incremental.
///
/// # Errors
/// If the codec is unknown or the stream's header is invalid.
pub fn unpacked(batch: &RecordBatch, block_bytes_max: usize) -> io::Result<Box<dyn Read>> {
    decoder(batch.codec(), batch.bytes().slice(HEADER_BYTES..), block_bytes_max)
}

fn decoder(codec: i16, records: Bytes, block_bytes_max: usize) -> io::Result<Box<dyn Read>> {
    Ok(match codec {
        NONE => Box::new(records.reader()),
        GZIP => Box::new(flate2::read::MultiGzDecoder::new(records.reader())),
        SNAPPY => Box::new(Snappy::new(records, block_bytes_max)),
        LZ4 => Box::new(lz4::Decoder::new(records.reader())?),
        ZSTD => Box::new(zstd::stream::read::Decoder::new(records.reader())?),
        _ => return Err(malformed()),
    })
}

/// Returns a stream like [`unpacked`], but refuses LZ4 frames that consumers cannot read. The LZ4 library accepts
/// linked blocks and a truncated frame, and ignores what follows the frame. Stored batches are still read that
/// leniently.
///
/// # Errors
/// As [`unpacked`].
pub(crate) fn decompress_strictly(batch: &RecordBatch, block_bytes_max: usize) -> io::Result<Box<dyn Read>> {
    strict_decoder(batch.codec(), batch.bytes().slice(HEADER_BYTES..), block_bytes_max)
}

/// Returns a stream of compressed bytes outside a batch. It refuses LZ4 frames that consumers cannot read.
pub(super) fn strict_decoder(codec: i16, frame: Bytes, block_bytes_max: usize) -> io::Result<Box<dyn Read>> {
    const MAGIC: [u8; 4] = 0x184D_2204u32.to_le_bytes();
    const INDEPENDENT_BLOCKS: u8 = 0x20;
    const DICTIONARY: u8 = 0x01;
    if codec != LZ4 {
        return decoder(codec, frame, block_bytes_max);
    }
    let flags = frame.strip_prefix(&MAGIC).and_then(|rest| rest.first());
    if flags.is_none_or(|flags| flags & (INDEPENDENT_BLOCKS | DICTIONARY) != INDEPENDENT_BLOCKS) {
        return Err(malformed());
    }
    Ok(Box::new(WholeLz4Frame(Some(lz4::Decoder::new(frame.reader())?))))
}

/// Fails at the end of its input unless that was exactly one complete frame.
struct WholeLz4Frame(Option<lz4::Decoder<bytes::buf::Reader<Bytes>>>);

impl Read for WholeLz4Frame {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.0.as_mut().map_or(Ok(0), |decoder| decoder.read(buf))?;
        if let Some(decoder) = self.0.take_if(|_| count == 0 && !buf.is_empty()) {
            let (rest, finished) = decoder.finish();
            if finished.is_err() || rest.get_ref().has_remaining() {
                return Err(malformed());
            }
        }
        Ok(count)
    }
}

/// Returns all decompressed records of a batch, or `None` if decompressing would take more than `bytes_max`.
///
/// # Errors
/// If they cannot be decompressed.
pub fn unpacked_whole(batch: &RecordBatch, bytes_max: usize) -> io::Result<Option<Bytes>> {
    if batch.codec() == NONE {
        return Ok(Some(batch.bytes().slice(HEADER_BYTES..)));
    }
    let mut whole = Vec::new();
    match unpacked(batch, bytes_max)?.take(bytes_max as u64 + 1).read_to_end(&mut whole) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(None),
        Err(error) => Err(error),
        Ok(_) => Ok((whole.len() <= bytes_max).then(|| whole.into())),
    }
}

/// Compresses records with the codec and framing of `like`, so that they can replace its records.
///
/// # Errors
/// If the codec is unknown.
pub fn packed_like(like: &RecordBatch, records: &[u8]) -> io::Result<Vec<u8>> {
    match like.codec() {
        SNAPPY => compress_snappy(records, is_framed(&like.bytes()[HEADER_BYTES..])),
        codec => packed(CodecChoice { codec, level: None }, records),
    }
}

/// Compresses records. Snappy uses snappy-java's framing, as Kafka's brokers do.
///
/// # Errors
/// If the codec is unknown.
pub fn packed(how: CodecChoice, records: &[u8]) -> io::Result<Vec<u8>> {
    match how.codec {
        NONE => Ok(records.to_vec()),
        GZIP => {
            let level = how.level.and_then(|level| u32::try_from(level).ok()).map(flate2::Compression::new);
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), level.unwrap_or_default());
            gzip.write_all(records)?;
            gzip.finish()
        }
        SNAPPY => compress_snappy(records, true),
        LZ4 => {
            let mut lz4 = lz4::EncoderBuilder::new();
            lz4.block_mode(lz4::BlockMode::Independent);
            lz4.level(how.level.and_then(|level| u32::try_from(level).ok()).unwrap_or(0));
            let mut lz4 = lz4.checksum(lz4::ContentChecksum::NoChecksum).build(Vec::new())?;
            lz4.write_all(records)?;
            let (out, result) = lz4.finish();
            result.map(|()| out)
        }
        ZSTD => zstd::stream::encode_all(records, how.level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL)),
        _ => Err(malformed()),
    }
}

/// What every stream of snappy-java's `SnappyOutputStream` starts with: magic, then two versions of 4 bytes.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;
/// Uncompressed bytes in one block (snappy-java's default).
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;
/// Snappy's best case is three bytes that copy 64. A block that claims a higher ratio is refused before any allocation.
const SNAPPY_RATIO_MAX: usize = 64 / 3 + 1;

fn is_framed(compressed: &[u8]) -> bool {
    compressed.starts_with(SNAPPY_MAGIC) && compressed.len() >= SNAPPY_HEADER_BYTES
}

fn compress_snappy(records: &[u8], framed: bool) -> io::Result<Vec<u8>> {
    let mut snappy = snap::raw::Encoder::new();
    if !framed {
        return snappy.compress_vec(records).map_err(io::Error::other);
    }
    let mut out = SNAPPY_MAGIC.to_vec();
    out.extend([0, 0, 0, 1, 0, 0, 0, 1]);
    for block in records.chunks(SNAPPY_BLOCK_BYTES) {
        let compressed = snappy.compress_vec(block).map_err(io::Error::other)?;
        out.extend(u32::try_from(compressed.len()).map_err(|_| malformed())?.to_be_bytes());
        out.extend(compressed);
    }
    Ok(out)
}

/// Decompresses snappy-java's blocks (each a u32 length and the data), or one bare block as other clients send it.
struct Snappy {
    compressed: Bytes,
    framed: bool,
    block: Bytes,
    block_bytes_max: usize,
}

impl Snappy {
    fn new(mut compressed: Bytes, block_bytes_max: usize) -> Self {
        let framed = is_framed(&compressed);
        if framed {
            compressed.advance(SNAPPY_HEADER_BYTES);
        }
        Self { compressed, framed, block: Bytes::new(), block_bytes_max }
    }

    fn next_block(&mut self) -> io::Result<Bytes> {
        let len = if self.framed {
            self.compressed.try_get_u32().map_err(|_| malformed())? as usize
        } else {
            self.compressed.len()
        };
        if len > self.compressed.len() {
            return Err(malformed());
        }
        let compressed = self.compressed.split_to(len);
        let claimed = snap::raw::decompress_len(&compressed).map_err(io::Error::other)?;
        if claimed > compressed.len().saturating_mul(SNAPPY_RATIO_MAX) {
            return Err(malformed());
        }
        if claimed > self.block_bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(snap::raw::Decoder::new().decompress_vec(&compressed).map_err(io::Error::other)?.into())
    }
}

impl Read for Snappy {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.block.is_empty() {
            if self.compressed.is_empty() {
                return Ok(0);
            }
            self.block = self.next_block()?;
        }
        let count = buf.len().min(self.block.len());
        self.block.copy_to_slice(&mut buf[..count]);
        Ok(count)
    }
}
