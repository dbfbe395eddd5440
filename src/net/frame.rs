//! Reads frames from a socket: a four-byte length, then that many bytes, into a buffer of exactly that size.
//!
//! The length is not trusted. It is checked before any allocation, and a large frame's buffer grows only as bytes
//! arrive. Nothing is allocated until the frame is complete or the read-ahead buffer is full. The frame's buffer then
//! starts small and grows by a factor of [`FRAME_GROWS_BY`].
//!
//! Each allocation is charged to a budget that all connections share. While that is exhausted, the socket is not read.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::stream::Io;
use crate::config::limits::{FRAME_EAGER_BYTES, FRAME_GROWS_BY, REQUEST_BYTES_MAX, SOCKET_READ_BYTES};

/// Why the bytes on a connection are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameFault {
    /// Negative, or over [`REQUEST_BYTES_MAX`].
    #[error("a frame length of {0} is out of range")]
    Length(i32),
    /// The first bytes of a TLS handshake.
    #[error("a TLS handshake on a plaintext port")]
    Tls,
    /// The first bytes of an HTTP request.
    #[error("an HTTP request on the Kafka port")]
    Http,
}

/// A complete frame with its share of the budget, which is released when the request has been answered.
#[derive(Debug)]
pub struct Received {
    /// The frame without its length prefix.
    pub bytes: Bytes,
    /// The frame's share of the budget.
    pub share: OwnedSemaphorePermit,
}

/// The result of one read from the socket.
#[derive(Debug)]
pub enum Event {
    /// This many bytes arrived.
    Bytes(usize),
    /// The peer closed its side of the connection.
    End,
}

/// A frame that has arrived in part.
#[derive(Debug)]
struct Partial {
    length: usize,
    buffer: Vec<u8>,
    share: OwnedSemaphorePermit,
}

type Waiting = Pin<Box<dyn Future<Output = OwnedSemaphorePermit> + Send>>;

/// Reads frames.
pub struct FrameReader {
    budget: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    /// The read-ahead buffer. It holds length prefixes and small frames.
    ahead: BytesMut,
    partial: Option<Partial>,
    /// The pending acquisition, while the budget is exhausted.
    waiting: Option<Waiting>,
}

impl FrameReader {
    pub fn new(budget: Arc<Semaphore>, reserve: Arc<Semaphore>) -> Self {
        Self { budget, reserve, ahead: BytesMut::new(), partial: None, waiting: None }
    }

    /// Returns whether a frame has started but is not complete.
    pub fn is_inside_a_frame(&self) -> bool {
        self.partial.is_some() || !self.ahead.is_empty()
    }

    /// Returns whether the reader is blocked on the budget.
    pub fn waits_for_budget(&self) -> bool {
        self.waiting.is_some()
    }

    /// Returns the next complete frame, or None if more must be read first. Pending while the budget is exhausted.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Received>, FrameFault>> {
        if self.partial.is_none() {
            let Some(length) = self.peek_length()? else { return Poll::Ready(Ok(None)) };
            // Take no budget for a length alone: thousands of silent connections could exhaust it.
            if self.ahead.len() < (4 + length).min(SOCKET_READ_BYTES) {
                return Poll::Ready(Ok(None));
            }
            let share = match self.reserved_share(length) {
                Some(share) => share,
                None => std::task::ready!(self.poll_share(length.min(FRAME_EAGER_BYTES), cx)),
            };
            self.ahead.advance(4);
            let buffer = Vec::with_capacity(length.min(FRAME_EAGER_BYTES));
            self.partial = Some(Partial { length, buffer, share });
        }
        loop {
            let Some(partial) = &mut self.partial else { return Poll::Ready(Ok(None)) };
            let free = partial.buffer.capacity().min(partial.length) - partial.buffer.len();
            let ready = self.ahead.len().min(free);
            partial.buffer.extend_from_slice(&self.ahead[..ready]);
            self.ahead.advance(ready);
            if partial.buffer.len() == partial.length {
                let partial = self.partial.take();
                return Poll::Ready(Ok(
                    partial.map(|Partial { buffer, share, .. }| Received { bytes: Bytes::from(buffer), share })
                ));
            }
            if ready < free {
                return Poll::Ready(Ok(None));
            }
            std::task::ready!(self.poll_grow(cx));
        }
    }

    /// Makes the buffer of the partial frame [`FRAME_GROWS_BY`] times as large, at most as large as the frame.
    fn poll_grow(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(partial) = &self.partial else { return Poll::Ready(()) };
        let (have, length) = (partial.buffer.len(), partial.length);
        let more = (have * (FRAME_GROWS_BY - 1)).max(FRAME_EAGER_BYTES).min(length - have);
        let share = std::task::ready!(self.poll_share(more, cx));
        if let Some(partial) = &mut self.partial {
            partial.buffer.reserve_exact(more);
            partial.share.merge(share);
        }
        Poll::Ready(())
    }

    /// Charges a small frame to the reserve if the budget is exhausted. Such a frame never grows.
    fn reserved_share(&self, length: usize) -> Option<OwnedSemaphorePermit> {
        let is_short = self.waiting.is_none() && self.budget.available_permits() < length;
        let length = u32::try_from(length).ok().filter(|_| is_short && length <= FRAME_EAGER_BYTES / 2)?;
        Arc::clone(&self.reserve).try_acquire_many_owned(length).ok()
    }

    fn poll_share(&mut self, bytes: usize, cx: &mut Context<'_>) -> Poll<OwnedSemaphorePermit> {
        let count = u32::try_from(bytes).expect("a frame is at most 100 MiB");
        if self.waiting.is_none() {
            match Arc::clone(&self.budget).try_acquire_many_owned(count) {
                Ok(share) => return Poll::Ready(share),
                Err(_) => {
                    let budget = Arc::clone(&self.budget);
                    self.waiting = Some(Box::pin(async move {
                        budget.acquire_many_owned(count).await.expect("the budget is never closed")
                    }));
                }
            }
        }
        let waiting = self.waiting.as_mut().expect("it was put there a moment ago");
        let share = std::task::ready!(waiting.as_mut().poll(cx));
        self.waiting = None;
        Poll::Ready(share)
    }

    fn peek_length(&self) -> Result<Option<usize>, FrameFault> {
        let Some(head) = self.ahead.first_chunk::<4>() else { return Ok(None) };
        let length = i32::from_be_bytes(*head);
        match usize::try_from(length) {
            Ok(length) if length <= REQUEST_BYTES_MAX => Ok(Some(length)),
            _ => Err(fault_of(length)),
        }
    }

    /// Reads from the socket into the partial frame if there is one, otherwise into the read-ahead buffer.
    pub fn poll_read(&mut self, mut stream: &mut dyn Io, cx: &mut Context<'_>) -> Poll<io::Result<Event>> {
        let count = match &mut self.partial {
            Some(partial) => {
                let free = partial.buffer.capacity().min(partial.length) - partial.buffer.len();
                let mut buffer = (&mut partial.buffer).limit(free);
                std::task::ready!(pin!((&mut stream).read_buf(&mut buffer)).poll(cx))?
            }
            None => {
                self.ahead.reserve(SOCKET_READ_BYTES - self.ahead.len());
                let free = SOCKET_READ_BYTES - self.ahead.len();
                let mut buffer = (&mut self.ahead).limit(free);
                std::task::ready!(pin!((&mut stream).read_buf(&mut buffer)).poll(cx))?
            }
        };
        Poll::Ready(Ok(if count == 0 { Event::End } else { Event::Bytes(count) }))
    }
}

/// Returns the fault for a length that is out of range.
pub fn fault_of(length: i32) -> FrameFault {
    other_protocol(length.to_be_bytes()).unwrap_or(FrameFault::Length(length))
}

/// Recognises TLS and HTTP by their first four bytes, which are not a valid frame length.
fn other_protocol(head: [u8; 4]) -> Option<FrameFault> {
    match &head {
        [0x16, 0x03, ..] => Some(FrameFault::Tls),
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"DELE" | b"PATC" | b"PRI " | b"CONN" => {
            Some(FrameFault::Http)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(budget: usize) -> FrameReader {
        FrameReader::new(Arc::new(Semaphore::new(budget)), Arc::new(Semaphore::new(0)))
    }

    fn poll(reader: &mut FrameReader) -> Poll<Result<Option<Received>, FrameFault>> {
        reader.poll_frame(&mut Context::from_waker(std::task::Waker::noop()))
    }

    #[test]
    fn request_frames_are_reassembled_from_reads_of_any_size() {
        let sent = b"\0\0\0\x03abc\0\0\0\0\0\0\0\x01d";
        for step in 1..=sent.len() {
            let mut reader = reader(1_000_000);
            let mut frames = Vec::new();
            for piece in sent.chunks(step) {
                reader.ahead.extend_from_slice(piece);
                while let Poll::Ready(Ok(Some(frame))) = poll(&mut reader) {
                    frames.push(frame.bytes);
                }
            }
            assert_eq!(frames, [&b"abc"[..], b"", b"d"], "in steps of {step}");
            assert!(!reader.is_inside_a_frame());
        }
    }

    #[test]
    fn the_request_reader_identifies_invalid_lengths_tls_and_http() {
        let max = REQUEST_BYTES_MAX as i32;
        let cases = [
            ((-1i32).to_be_bytes(), Some(FrameFault::Length(-1))),
            (i32::MIN.to_be_bytes(), Some(FrameFault::Length(i32::MIN))),
            ((max + 1).to_be_bytes(), Some(FrameFault::Length(max + 1))),
            (max.to_be_bytes(), None),
            ([0x16, 3, 1, 2], Some(FrameFault::Tls)),
            (*b"GET ", Some(FrameFault::Http)),
        ];
        for (head, expected) in cases {
            let mut reader = reader(1_000_000);
            reader.ahead.extend_from_slice(&head);
            assert_eq!(reader.peek_length().err(), expected, "{head:?}");
        }
    }

    #[test]
    fn a_request_buffer_grows_with_the_bytes_received_and_not_the_claimed_length() {
        let mut reader = reader(usize::MAX >> 3);
        reader.ahead.extend_from_slice(&(REQUEST_BYTES_MAX as i32).to_be_bytes());
        let mut arrived = 0;
        for _ in 0..100 {
            assert!(matches!(poll(&mut reader), Poll::Ready(Ok(None))));
            let capacity = reader.partial.as_ref().map_or(0, |partial| partial.buffer.capacity());
            assert_eq!(reader.partial.is_some(), arrived > 0, "a length alone holds nothing of the budget");
            assert!(capacity <= FRAME_EAGER_BYTES.max(FRAME_GROWS_BY * arrived), "{capacity} for {arrived}");
            reader.ahead.extend_from_slice(&[7; SOCKET_READ_BYTES]);
            arrived += SOCKET_READ_BYTES;
        }
    }

    #[test]
    fn a_large_request_frame_is_charged_exactly_its_size_in_memory() {
        let mut reader = reader(usize::MAX >> 3);
        let length = 3 * FRAME_EAGER_BYTES + 5;
        reader.ahead.extend_from_slice(&(length as i32).to_be_bytes());
        reader.ahead.extend_from_slice(&vec![7; length]);
        let Poll::Ready(Ok(Some(frame))) = poll(&mut reader) else { panic!("it is whole") };
        assert_eq!((frame.bytes.len(), frame.share.num_permits()), (length, length));
    }

    #[test]
    fn only_a_small_frame_uses_the_reserve_while_the_budget_is_exhausted() {
        for (length, is_read) in [(1_000, true), (FRAME_EAGER_BYTES, false)] {
            let mut reader = reader(0);
            reader.reserve.add_permits(1 << 20);
            reader.ahead.extend_from_slice(&[&(length as i32).to_be_bytes()[..], &vec![7; length]].concat());
            assert_eq!(poll(&mut reader).is_ready(), is_read);
        }
    }

    #[test]
    fn a_request_frame_waits_while_the_request_memory_budget_is_exhausted() {
        let mut reader = reader(10);
        let held = Arc::clone(&reader.budget).try_acquire_many_owned(8).unwrap();
        reader.ahead.extend_from_slice(b"\0\0\0\x03abc");
        assert!(poll(&mut reader).is_pending() && reader.waits_for_budget());
        drop(held);
        assert!(matches!(poll(&mut reader), Poll::Ready(Ok(Some(_)))));
        assert_eq!(reader.budget.available_permits(), 10);
    }
}
