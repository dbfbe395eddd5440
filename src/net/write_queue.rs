//! A connection's write queue. Pieces in memory go out in vectored writes, and file ranges directly from their file.
//! Under TLS a file range is read in parts on the blocking pool instead. A large fetch response waits for its turns
//! while the node paces its readers.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::stream::Stream;
use crate::api::{Encoded, FileRange, ReadPiece};
use crate::config::limits::{OUTBOX_BYTES_MAX, UNTAKEN_BYTES_MAX};
use crate::egress::{ResponseKind, Sender};

/// The most pieces per vectored write: far below the kernel's limit of 1024, and enough to amortise the system call.
const PIECES_PER_WRITE: usize = 64;

/// A socket takes no further write while it holds this much that TCP has not sent yet. The bytes in flight do not
/// count, so a distant client still gets its whole window. With a longer queue, large responses go more slowly and
/// cost more CPU time, and every slow reader holds megabytes of the kernel's memory.
#[cfg(target_os = "linux")]
pub(super) const UNSENT_BYTES_MAX: u32 = 16 << 10;

/// How much of a file range is in memory at a time under TLS.
const LOADED_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub struct WriteQueue {
    pieces: VecDeque<ReadPiece>,
    bytes: usize,
    /// For each response, its unwritten bytes, those that it holds in memory until it is fully written, and its kind.
    answers: VecDeque<(usize, usize, ResponseKind)>,
    sender: Sender,
    /// The bytes that the responses of all connections hold in memory.
    all_held: Arc<AtomicUsize>,
    /// The read of the part that comes before all of `pieces`.
    loading: Option<JoinHandle<io::Result<Bytes>>>,
    /// What this queue has added to `all_held` for such parts.
    loaded_bytes: usize,
    /// The stream may still hold written bytes.
    needs_flush: bool,
}

impl Drop for WriteQueue {
    fn drop(&mut self) {
        let held = self.answers.iter().map(|(_, held, _)| held).sum::<usize>();
        self.all_held.fetch_sub(held + self.loaded_bytes, Ordering::Relaxed);
    }
}

impl WriteQueue {
    /// Creates an empty queue that accounts for its memory in `all_held`.
    pub fn new(all_held: Arc<AtomicUsize>, sender: Sender) -> Self {
        Self {
            pieces: VecDeque::new(),
            bytes: 0,
            answers: VecDeque::new(),
            sender,
            all_held,
            loading: None,
            loaded_bytes: 0,
            needs_flush: false,
        }
    }

    /// Returns whether the unread responses of all connections together exceed their memory limit.
    pub fn is_memory_short(&self) -> bool {
        self.all_held.load(Ordering::Relaxed) > UNTAKEN_BYTES_MAX
    }

    /// Returns whether another response may be added.
    pub fn takes_more(&self) -> bool {
        self.bytes == 0 || (self.bytes < OUTBOX_BYTES_MAX && !self.is_memory_short())
    }

    /// Returns the number of unwritten bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether everything has been passed to the socket.
    pub fn is_done(&self) -> bool {
        self.bytes == 0 && !self.needs_flush
    }

    /// Adds a response: size, header and body.
    pub fn push(&mut self, correlation_id: i32, header_version: i16, is_fetch: bool, body: Encoded) {
        let header_bytes = if header_version >= 1 { 5 } else { 4 };
        let size = header_bytes + body.iter().map(ReadPiece::len).sum::<usize>();
        let mut head = BytesMut::with_capacity(4 + header_bytes);
        head.put_u32(u32::try_from(size).expect("a response is smaller than 4 GiB"));
        head.put_i32(correlation_id);
        if header_version >= 1 {
            head.put_u8(0); // no tagged fields
        }
        let held = head.len() + body.iter().map(ReadPiece::bytes_held).sum::<usize>();
        let kind = if is_fetch { ResponseKind::of_fetch(size) } else { ResponseKind::Other };
        self.answers.push_back((4 + size, held, kind));
        self.all_held.fetch_add(held, Ordering::Relaxed);
        self.pieces.push_back(head.freeze().into());
        self.pieces.extend(body.into_iter().filter(|piece| !piece.is_empty()));
        self.bytes += 4 + size;
    }

    /// Writes as much as the socket accepts, and returns the number of bytes.
    pub fn poll_write(&mut self, stream: &mut Stream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Stream::Buffered(stream) = stream {
            if self.bytes == 0 {
                std::task::ready!(Pin::new(stream).poll_flush(cx))?;
                self.all_held.fetch_sub(std::mem::take(&mut self.loaded_bytes), Ordering::Relaxed);
                self.needs_flush = false;
                return Poll::Ready(Ok(0));
            }
            self.needs_flush = true;
            std::task::ready!(self.poll_load(cx))?;
        }
        let Some(&(rest, _, kind)) = self.answers.front() else { return Poll::Ready(Ok(0)) };
        let mut allowed = std::task::ready!(self.sender.poll_allowed(kind, rest, cx));
        if let (Some(ReadPiece::File(range)), Stream::Plain(socket)) = (self.pieces.front_mut(), &*stream) {
            let sent = std::task::ready!(poll_send(range, allowed, socket, cx))?;
            self.account_written(sent);
            self.drop_written();
            return Poll::Ready(Ok(sent));
        }
        let in_memory = self.pieces.iter().map_while(|piece| match piece {
            ReadPiece::Memory(bytes) if allowed > 0 => {
                let part = &bytes[..bytes.len().min(allowed)];
                allowed -= part.len();
                Some(IoSlice::new(part))
            }
            ReadPiece::Memory(_) | ReadPiece::File(_) => None,
        });
        let slices: Vec<IoSlice<'_>> = in_memory.take(PIECES_PER_WRITE).collect();
        let written = std::task::ready!(Pin::new(stream.io()).poll_write_vectored(cx, &slices))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.advance(written);
        Poll::Ready(Ok(written))
    }

    /// Reads the next part of a file range into memory, if such a range is next.
    fn poll_load(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let (None, Some(ReadPiece::File(range))) = (&self.loading, self.pieces.front_mut()) {
            let part = range.split_to(LOADED_BYTES_MAX);
            self.loading = Some(tokio::task::spawn_blocking(move || part.load()));
            self.all_held.fetch_add(LOADED_BYTES_MAX - self.loaded_bytes, Ordering::Relaxed);
            self.loaded_bytes = LOADED_BYTES_MAX;
            self.drop_written();
        }
        let Some(loading) = &mut self.loading else { return Poll::Ready(Ok(())) };
        let loaded = std::task::ready!(Pin::new(loading).poll(cx));
        self.loading = None;
        let part = loaded?.inspect_err(|error| tracing::error!(%error, "cannot read a segment to send it"))?;
        self.pieces.push_front(part.into());
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        self.account_written(written);
        while let Some(front) = self.pieces.front_mut() {
            let of_it = written.min(front.len());
            front.advance(of_it);
            written -= of_it;
            if !front.is_empty() {
                return;
            }
            self.pieces.pop_front();
        }
    }

    /// Accounts for written bytes. A response's memory is released only when all of it is written, because until then
    /// it holds its share of the fetch memory and its partly written buffers.
    fn account_written(&mut self, mut written: usize) {
        self.bytes -= written;
        while let Some((rest, held, kind)) = self.answers.front_mut() {
            let of_it = written.min(*rest);
            *rest -= of_it;
            written -= of_it;
            self.sender.wrote(*kind, of_it);
            if *rest > 0 {
                return;
            }
            self.all_held.fetch_sub(*held, Ordering::Relaxed);
            self.answers.pop_front();
        }
    }

    fn drop_written(&mut self) {
        if self.pieces.front().is_some_and(ReadPiece::is_empty) {
            self.pieces.pop_front();
        }
    }
}

/// Sends as much of a file range as the socket accepts.
fn poll_send(
    range: &mut FileRange,
    bytes_max: usize,
    stream: &TcpStream,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    loop {
        std::task::ready!(stream.poll_write_ready(cx))?;
        match stream.try_io(Interest::WRITABLE, || range.send(stream.as_fd(), bytes_max)) {
            // Readiness was cleared, so the next poll registers the waker.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return Poll::Ready(done),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, FaultyDisk, File, RealDisk};

    #[tokio::test]
    async fn a_response_sends_file_ranges_and_memory_buffers_in_order() {
        use tokio::io::AsyncReadExt;
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..9_000_000_u32).map(|at| (at / 3) as u8).collect();
        let path = dir.path().join("file");
        std::fs::write(&path, &content).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = Stream::Plain(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let (mut client, _) = listener.accept().await.unwrap();
        for disk in [true, false] {
            let file: Arc<dyn File> = if disk {
                RealDisk::default().open(&path, false).unwrap()
            } else {
                let file = FaultyDisk::new(1).open(Path::new("/file"), true).unwrap();
                file.write_all_at(&[&content], 0).unwrap();
                file
            };
            let mut queue = WriteQueue::default();
            let range = FileRange::new(file.clone(), 1_000, 8_500_000, Arc::default());
            queue.push(7, 0, true, vec![Bytes::from_static(b"ab").into(), ReadPiece::File(range)]);
            queue.push(8, 0, true, vec![Bytes::from_static(b"cd").into()]);
            let size = queue.bytes();
            let reading = tokio::spawn(async move {
                let mut all = vec![0; size];
                client.read_exact(&mut all).await.map(|_| (all, client))
            });
            while queue.bytes() > 0 {
                std::future::poll_fn(|cx| queue.poll_write(&mut stream, cx)).await.unwrap();
            }
            let (all, back) = reading.await.unwrap().unwrap();
            client = back;
            assert!(all[8..10] == *b"ab" && all[10..8_500_010] == content[1_000..8_501_000]);
            assert_eq!(&all[8_500_010..], b"\0\0\0\x06\0\0\0\x08cd");
            // A truncated file must close the connection, or the response would never end.
            queue.push(9, 0, true, vec![ReadPiece::File(FileRange::new(file, 9_000_000, 1, Arc::default()))]);
            let sent = std::future::poll_fn(|cx| queue.poll_write(&mut stream, cx)).await;
            assert_eq!(sent.unwrap(), 8, "the header");
            let sent = std::future::poll_fn(|cx| queue.poll_write(&mut stream, cx)).await;
            assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            client.read_exact(&mut [0; 8]).await.unwrap();
        }
    }

    #[test]
    fn a_partial_write_leaves_exactly_the_unwritten_bytes_queued() {
        let fill = || {
            let mut queue = WriteQueue::default();
            queue.push(7, 1, true, [&b"abc"[..], b"", b"de"].map(|piece| Bytes::from_static(piece).into()).into());
            queue.push(8, 0, true, vec![Bytes::from_static(b"f").into()]);
            queue
        };
        let all: Vec<u8> = fill().pieces.iter().flat_map(|piece| piece.load().unwrap()).collect();
        assert_eq!(all, b"\0\0\0\x0a\0\0\0\x07\0abcde\0\0\0\x05\0\0\0\x08f");
        for written in 0..=all.len() {
            let mut queue = fill();
            queue.advance(written);
            let left: Vec<u8> = queue.pieces.iter().flat_map(|piece| piece.load().unwrap()).collect();
            assert_eq!((left.as_slice(), queue.bytes()), (&all[written..], all.len() - written));
        }
    }
}
