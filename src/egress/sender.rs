//! One connection's use of the network: it counts the bytes written, and gets the turns of its large responses.

use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::time::Sleep;

use super::socket::Socket;
use super::{Egress, ResponseSize};

pub(super) const PACED_ABOVE: usize = 16 << 10;
/// A smaller response has too few segments to say anything about the network.
const WATCHED_ABOVE: usize = 4 << 10;

/// How a response is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseKind {
    /// It answers no fetch.
    Other,
    Small,
    /// Its socket is sampled. It waits for the bucket only if such responses fill the network.
    Watched,
    /// Its socket is sampled, and it waits for the bucket.
    Large,
}

impl ResponseKind {
    pub fn of_fetch(bytes: usize) -> Self {
        match bytes {
            _ if bytes > PACED_ABOVE => Self::Large,
            _ if bytes > WATCHED_ABOVE => Self::Watched,
            _ => Self::Small,
        }
    }
}

/// A connection's access to the node's outgoing bandwidth. The default shares it with no other, and has no limit.
#[derive(Debug, Default)]
pub struct Sender {
    egress: Arc<Egress>,
    size: Arc<ResponseSize>,
    socket: Option<Arc<Socket>>,
    /// It counts among the connections that wait for their turn. One that waits for its client does not.
    is_counted: bool,
    /// The unwritten bytes of its turn, and the wait for that turn's start.
    turn_bytes: usize,
    turn: Option<Pin<Box<Sleep>>>,
}

impl Sender {
    pub(crate) fn new(egress: Arc<Egress>, size: Arc<ResponseSize>) -> Self {
        Self { egress, size, socket: None, is_counted: false, turn_bytes: 0, turn: None }
    }

    /// Lets the node sample the connection's socket, for as long as this sender lives.
    pub(crate) fn watch(&mut self, socket: RawFd) {
        self.socket = Socket::new(socket, self.size.clone()).map(Arc::new);
    }

    /// Returns how many bytes may be written now. The next response has this kind, and `rest` unwritten bytes.
    pub(crate) fn poll_allowed(&mut self, kind: ResponseKind, rest: usize, cx: &mut Context<'_>) -> Poll<usize> {
        let allowed = self.poll_turn(kind, rest, cx);
        self.set_counted(allowed.is_pending());
        allowed
    }

    fn poll_turn(&mut self, kind: ResponseKind, rest: usize, cx: &mut Context<'_>) -> Poll<usize> {
        if self.egress.bucket.rate().is_none() {
            (self.turn, self.turn_bytes) = (None, 0);
            return Poll::Ready(usize::MAX);
        }
        let is_in_crowd = kind == ResponseKind::Watched && self.egress.paces_watched.load(Relaxed);
        if kind != ResponseKind::Large && !is_in_crowd {
            (self.turn, self.turn_bytes) = (None, 0);
            return Poll::Ready(rest);
        }
        if self.turn_bytes == 0 {
            let now = Instant::now();
            let (start, bytes) = self.egress.bucket.reserve(rest, now).unwrap_or((now, rest));
            self.turn_bytes = bytes;
            self.size.add(0, start.saturating_duration_since(now));
            self.turn = (start > now).then(|| Box::pin(tokio::time::sleep_until(start.into())));
        }
        if let Some(turn) = &mut self.turn {
            ready!(turn.as_mut().poll(cx));
            self.turn = None;
        }
        Poll::Ready(self.turn_bytes)
    }

    /// Counts written bytes of one response.
    pub(crate) fn wrote(&mut self, kind: ResponseKind, bytes: usize) {
        self.egress.written[kind as usize].fetch_add(bytes as u64, Relaxed);
        if matches!(kind, ResponseKind::Other | ResponseKind::Small) {
            return;
        }
        self.turn_bytes = self.turn_bytes.saturating_sub(bytes);
        self.size.add(bytes, Duration::ZERO);
        match &self.socket {
            Some(socket) if socket.enlist() => self.egress.sockets.lock().push(socket.clone()),
            Some(_) => {}
            None => _ = self.egress.unobserved.fetch_add(bytes as u64, Relaxed),
        }
    }

    fn set_counted(&mut self, is_counted: bool) {
        match (std::mem::replace(&mut self.is_counted, is_counted), is_counted) {
            (false, true) => _ = self.egress.senders.fetch_add(1, Relaxed),
            (true, false) => _ = self.egress.senders.fetch_sub(1, Relaxed),
            (false, false) | (true, true) => {}
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.set_counted(false);
        if let Some(socket) = &self.socket
            && socket.close()
        {
            self.egress.sockets.lock().retain(|listed| !Arc::ptr_eq(listed, socket));
        }
    }
}
