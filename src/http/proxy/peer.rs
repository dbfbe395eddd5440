//! Notices that a client has closed its connection while its request waits. hyper reads nothing during that time.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncRead, BufReader, ReadBuf};

type Stream = Pin<Box<dyn AsyncRead + Send>>;

/// The reading half of a connection, which hyper and the route share. Both run in the connection's task.
#[derive(Clone)]
pub(in crate::http) struct Peer(Arc<Mutex<BufReader<Stream>>>);

impl Peer {
    pub fn new(stream: impl AsyncRead + Send + 'static) -> Self {
        // One byte is enough to look ahead, and hyper's larger reads bypass it.
        Self(Arc::new(Mutex::new(BufReader::with_capacity(1, Box::pin(stream)))))
    }

    /// Completes when the stream has ended or failed. A client that has sent a further request counts as present.
    pub async fn left(&self) {
        let look = |cx: &mut Context<'_>| match ready!(Pin::new(&mut *self.0.lock()).poll_fill_buf(cx)) {
            Ok([_, ..]) => Poll::Pending,
            Ok([]) | Err(_) => Poll::Ready(()),
        };
        std::future::poll_fn(look).await;
    }

    pub async fn has_left(&self) -> bool {
        tokio::select! {
            biased;
            () = tokio::task::unconstrained(self.left()) => true,
            () = std::future::ready(()) => false,
        }
    }
}

impl AsyncRead for Peer {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}
