//! The framing of peer messages on a TCP stream, in both directions.
//!
//! ```text
//! 0   len    u32  length of everything after the checksum
//! 4   crc    u32  CRC-32C of everything after it
//! 8   kind   u8
//! 9   id     u64  request id, repeated in the response
//! 17  body
//! ```
//!
//! Integers are little endian. The CRC is needed because TCP's checksum can miss corruption by a faulty switch or
//! memory, and the received bytes become the log.

use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::config::limits::PEER_FRAME_BYTES_MAX;
use crate::types::checksum::{crc32c, crc32c_append};

const HEAD_BYTES: usize = 8;
const KIND_AND_ID_BYTES: usize = 9;
/// The read-ahead size. The buffer grows for larger frames.
const READ_BYTES: usize = 64 << 10;
/// The most that is reserved ahead of the received data, because the length field is not verified yet.
const EAGER_BYTES: usize = 1 << 20;
/// Frames up to this size are copied into one buffer, which is cheaper than a vectored write.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// The most slices in one system call. IOV_MAX is 1024 on Linux.
const SLICES_MAX: usize = 512;

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The kind of [`message`](super::message).
    pub kind: u8,
    /// The request id.
    pub id: u64,
    /// Its content.
    pub body: Bytes,
}

/// Reads frames. Dropping a pending [`FrameReader::next`] loses nothing.
#[derive(Debug)]
pub struct FrameReader<R> {
    from: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader at the start of a stream.
    pub fn new(from: R) -> Self {
        Self { from, buffer: BytesMut::new() }
    }

    /// Returns the stream. The other side must not have sent more than the frames that were read.
    pub(super) fn into_inner(self) -> R {
        self.from
    }

    /// Returns how much of the next frame has arrived.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Reads the next frame. Returns None if the stream ends between frames.
    ///
    /// # Errors
    /// If the stream fails, ends within a frame, or carries an invalid frame.
    pub async fn next(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(Some(frame));
            }
            if self.from.read_buf(&mut self.buffer).await? == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    /// Takes a complete frame from the buffer. Otherwise reserves space for more data and returns None.
    fn take(&mut self) -> io::Result<Option<Frame>> {
        if self.buffer.len() < HEAD_BYTES {
            // Earlier frames share the buffer, so reserving allocates a new one.
            if self.buffer.capacity() < READ_BYTES / 8 {
                self.buffer.reserve(READ_BYTES);
            }
            return Ok(None);
        }
        let len = (&self.buffer[..]).get_u32_le() as usize;
        if !(KIND_AND_ID_BYTES..=PEER_FRAME_BYTES_MAX).contains(&len) {
            return Err(malformed(format!("a frame of {len} bytes")));
        }
        let missing = (HEAD_BYTES + len).saturating_sub(self.buffer.len());
        if missing > 0 {
            self.buffer.reserve(missing.min(EAGER_BYTES));
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(HEAD_BYTES + len).freeze();
        frame.advance(4);
        let crc = frame.get_u32_le();
        if crc32c(&frame) != crc {
            return Err(malformed("a frame whose checksum is wrong".to_owned()));
        }
        let (kind, id) = (frame.get_u8(), frame.get_u64_le());
        Ok(Some(Frame { kind, id, body: frame }))
    }
}

fn malformed(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Writes one frame whose body is the concatenation of `pieces`, and returns its size. Dropping the future may leave a
/// partial frame, which makes the stream unusable.
///
/// # Errors
/// If the stream fails, or the frame exceeds the size limit.
pub async fn write<W: AsyncWrite + Unpin>(to: &mut W, kind: u8, id: u64, pieces: &[Bytes]) -> io::Result<u64> {
    write_steadily(to, kind, id, pieces, Duration::MAX).await
}

/// Writes a frame like [`write()`], but fails if the peer accepts no data for `within`. There is no deadline for a
/// whole large frame: on a slow network, every retry would miss it again.
///
/// # Errors
/// As for [`write()`], and `TimedOut`.
pub async fn write_steadily<W: AsyncWrite + Unpin>(
    to: &mut W,
    kind: u8,
    id: u64,
    pieces: &[Bytes],
    within: Duration,
) -> io::Result<u64> {
    let len = KIND_AND_ID_BYTES + pieces.iter().map(Bytes::len).sum::<usize>();
    if len > PEER_FRAME_BYTES_MAX {
        return Err(malformed(format!("a frame of {len} bytes")));
    }
    let mut head = [0; HEAD_BYTES + KIND_AND_ID_BYTES];
    head[..4].copy_from_slice(&(len as u32).to_le_bytes());
    head[8] = kind;
    head[9..].copy_from_slice(&id.to_le_bytes());
    let crc = crc32c_append(crc32c(&head[8..]), pieces);
    head[4..8].copy_from_slice(&crc.to_le_bytes());
    if len <= COPIED_BYTES_MAX {
        let mut whole = Vec::with_capacity(HEAD_BYTES + len);
        whole.extend_from_slice(&head);
        pieces.iter().for_each(|piece| whole.extend_from_slice(piece));
        timeout(within, to.write_all(&whole)).await??;
    } else {
        let mut slices: Vec<IoSlice<'_>> = Vec::with_capacity(1 + pieces.len());
        slices.push(IoSlice::new(&head));
        slices.extend(pieces.iter().filter(|piece| !piece.is_empty()).map(|piece| IoSlice::new(piece)));
        write_slices(to, &mut slices, within).await?;
    }
    // TLS keeps what the socket did not accept at once.
    timeout(within, to.flush()).await??;
    Ok((HEAD_BYTES + len) as u64)
}

async fn write_slices<W: AsyncWrite + Unpin>(
    to: &mut W,
    mut slices: &mut [IoSlice<'_>],
    within: Duration,
) -> io::Result<()> {
    while !slices.is_empty() {
        let at_once = slices.len().min(SLICES_MAX);
        let written = timeout(within, to.write_vectored(&slices[..at_once])).await??;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut slices, written);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn round(pieces: Vec<Bytes>) -> Frame {
        let (mut near, far) = tokio::io::duplex(1000);
        let body: Vec<u8> = pieces.concat();
        let writing = tokio::spawn(async move { write(&mut near, 3, 77, &pieces).await });
        let frame = FrameReader::new(far).next().await.expect("readable").expect("one frame");
        writing.await.expect("no panic").expect("written");
        assert_eq!((frame.kind, frame.id), (3, 77));
        assert_eq!(frame.body, body);
        frame
    }

    #[tokio::test]
    async fn peer_frames_round_trip_from_one_buffer_or_many() {
        round(vec![]).await;
        round(vec![Bytes::from_static(b"abc"), Bytes::new(), Bytes::from_static(b"d")]).await;
        round((0..2000u32).map(|piece| Bytes::from(vec![piece as u8; 100])).collect()).await;
        round(vec![Bytes::from(vec![9; 3 << 20])]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_write_completes_for_a_slow_peer_and_times_out_for_a_stalled_one() {
        let (mut near, mut far) = tokio::io::duplex(1_000);
        let pieces = [Bytes::from(vec![9; 30_000])];
        let within = Duration::from_millis(500);
        let reading = async {
            let mut taken = 0;
            while taken < 30_017 {
                tokio::time::sleep(Duration::from_millis(30)).await;
                taken += far.read(&mut [0; 1_000]).await.expect("readable");
            }
        };
        let (written, ()) = tokio::join!(write_steadily(&mut near, 1, 1, &pieces, within), reading);
        assert_eq!(written.expect("it takes longer than that"), 30_017);
        let stuck = write_steadily(&mut near, 1, 2, &pieces, within).await;
        assert_eq!(stuck.expect_err("nobody reads").kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_corrupt_or_truncated_peer_frame_is_an_error() {
        let mut whole = Vec::new();
        write(&mut whole, 1, 2, &[Bytes::from_static(b"content")]).await.expect("written");
        for at in 0..whole.len() {
            let mut bad = whole.clone();
            bad[at] ^= 0x40;
            assert!(FrameReader::new(&bad[..]).next().await.is_err(), "byte {at}");
        }
        assert!(FrameReader::new(&whole[..whole.len() - 1]).next().await.is_err(), "torn");
        assert_eq!(FrameReader::new(&whole[..0]).next().await.expect("clean"), None);
    }
}
