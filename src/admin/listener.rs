//! Accepts the admin port's connections within its share of the open files, and finds the principal of a client's
//! certificate.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;

use crate::config::open_files::{Permit, Port};
use crate::tls::Tls;

const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The most TLS handshakes in progress. Further clients wait in the listen backlog.
const HANDSHAKES_MAX: usize = 256;
/// How long a connection must have been silent before it is closed to make room for a new one.
const IDLE_MIN: Duration = Duration::from_millis(100);
/// How long a connection that may await a response must have been silent before it is closed to make room.
const AWAITING_MIN: Duration = Duration::from_secs(60);
/// How long a new connection waits for room, and how often it looks.
const ROOM_WITHIN: Duration = Duration::from_millis(250);
const ROOM_POLL: Duration = Duration::from_millis(1);

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub address: SocketAddr,
    /// The address that it has connected to.
    pub local: Option<IpAddr>,
    /// That of its certificate.
    pub principal: Option<String>,
}

impl Connected<IncomingStream<'_, Bounded>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Bounded>) -> Self {
        Self { address: *stream.remote_addr(), local: stream.io().local_ip(), principal: None }
    }
}

/// What the listener knows of an open connection.
struct Activity {
    peer: SocketAddr,
    /// From when it may be closed to make room.
    expendable_at: Instant,
    is_closed: bool,
    /// Its task, once that has waited for the socket.
    waker: Option<Waker>,
}

/// An accepted socket, which fails once the listener has closed it.
pub(super) struct Stream {
    socket: TcpStream,
    activity: Arc<Mutex<Activity>>,
    _permit: Permit,
}

impl Stream {
    fn local_ip(&self) -> Option<IpAddr> {
        self.socket.local_addr().ok().map(|address| address.ip())
    }

    /// Polls a read or a write that returns its number of bytes. Progress keeps the connection for `kept_for`.
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        kept_for: Duration,
        io: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let mut activity = self.activity.lock();
        if activity.is_closed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let result = io(Pin::new(&mut self.socket), cx);
        match result {
            Poll::Ready(Ok(1..)) => activity.expendable_at = Instant::now() + kept_for,
            Poll::Ready(_) => {}
            Poll::Pending => activity.waker = Some(cx.waker().clone()),
        }
        result
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.poll_io(cx, AWAITING_MIN, |socket, cx| {
            socket.poll_read(cx, buffer).map_ok(|()| buffer.filled().len() - before)
        });
        read.map_ok(drop)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_io(cx, IDLE_MIN, |socket, cx| socket.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Accepts connections within the admin port's share of the open files. At the limit, the connection that has been idle
/// longest makes room, so that a program that leaks connections does not lock the operator out.
pub(super) struct Bounded {
    listener: TcpListener,
    open: Vec<Weak<Mutex<Activity>>>,
    /// The connection that waits for room. It is kept here, because a caller may drop the future of `accept`.
    waiting: Option<(TcpStream, SocketAddr, Instant)>,
}

impl Bounded {
    pub fn new(listener: TcpListener) -> Self {
        Self { listener, open: Vec::new(), waiting: None }
    }

    /// Closes the connection that has been expendable longest, unless one is still closing.
    fn make_room(&self) {
        let open = self.open.iter().filter_map(Weak::upgrade);
        let Some(oldest) = open.min_by_key(|activity| activity.lock().expendable_at) else { return };
        let mut oldest = oldest.lock();
        if !oldest.is_closed && oldest.expendable_at <= Instant::now() {
            oldest.is_closed = true;
            oldest.waker.take().into_iter().for_each(Waker::wake);
            Port::Admin.note_full(&oldest.peer);
        }
    }

    fn track(&mut self, socket: TcpStream, peer: SocketAddr, permit: Permit) -> Stream {
        let expendable_at = Instant::now() + IDLE_MIN;
        let activity = Arc::new(Mutex::new(Activity { peer, expendable_at, is_closed: false, waker: None }));
        self.open.retain(|activity| activity.strong_count() > 0);
        self.open.push(Arc::downgrade(&activity));
        Stream { socket, activity, _permit: permit }
    }
}

impl axum::serve::Listener for Bounded {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let Some((socket, peer, since)) = self.waiting.take() else {
                let (socket, peer) = axum::serve::Listener::accept(&mut self.listener).await;
                self.waiting = Some((socket, peer, Instant::now()));
                continue;
            };
            if let Some(permit) = Port::Admin.admit() {
                return (self.track(socket, peer, permit), peer);
            }
            if since.elapsed() >= ROOM_WITHIN {
                Port::Admin.note_full(&peer);
                continue;
            }
            self.waiting = Some((socket, peer, since));
            self.make_room();
            tokio::time::sleep(ROOM_POLL).await;
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}

/// Accepts TLS connections. Handshakes run concurrently, so that a slow client delays no other.
pub(super) struct TlsListener {
    listener: Bounded,
    tls: Arc<Tls>,
    handshakes: JoinSet<Option<(TlsStream<Stream>, Peer)>>,
}

impl TlsListener {
    pub fn new(listener: TcpListener, tls: Arc<Tls>) -> Self {
        Self { listener: Bounded::new(listener), tls, handshakes: JoinSet::new() }
    }
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<Stream>;
    type Addr = Peer;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            tokio::select! {
                Some(ended) = self.handshakes.join_next() => if let Ok(Some(accepted)) = ended {
                    return accepted;
                },
                (socket, peer) = axum::serve::Listener::accept(&mut self.listener),
                    if self.handshakes.len() < HANDSHAKES_MAX =>
                {
                    let (tls, local) = (self.tls.clone(), socket.local_ip());
                    self.handshakes.spawn(async move {
                        let accepted = tokio::time::timeout(HANDSHAKE_WITHIN, tls.accept(socket)).await.ok()?;
                        let (stream, principal) = accepted.inspect_err(|error| tls.report(&peer, error)).ok()?;
                        Some((stream, Peer { address: peer, local, principal }))
                    });
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(Peer { address: self.listener.listener.local_addr()?, local: None, principal: None })
    }
}
