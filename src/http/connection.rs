//! One HTTP connection: its TLS handshake, its time limits, and its end.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Listener;
use super::proxy::Peer;
use super::routes::{self, Client, Shared};

/// The time for a TLS handshake, and for a request's headers from their first byte on.
const HEAD_WITHIN: Duration = Duration::from_secs(10);
/// The time in which a client must read a response and begin its next request.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The most bytes of a request's line and headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a closing connection still reads. A client that is sending would otherwise see a reset, and not the reason.
const LINGER: Duration = Duration::from_secs(2);

/// What a connection waits for, and since when.
#[derive(Clone, Copy)]
enum Phase {
    Idle(Instant),
    Head(Instant),
    /// The route has its own time limits.
    Serving,
}

/// A stream that notes when a request's first byte arrives.
struct Watched<S>(S, Arc<Mutex<Phase>>);

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.0).poll_read(cx, buffer);
        let mut phase = self.1.lock();
        if buffer.filled().len() > before && matches!(*phase, Phase::Idle(_)) {
            *phase = Phase::Head(Instant::now());
        }
        read
    }
}

/// Completes when the client has taken too long.
async fn overdue(phase: &Mutex<Phase>) {
    loop {
        let (now, current) = (Instant::now(), *phase.lock());
        let deadline = match current {
            Phase::Idle(since) => since + IDLE_MAX,
            Phase::Head(since) => since + HEAD_WITHIN,
            Phase::Serving => now + HEAD_WITHIN,
        };
        if deadline <= now {
            return;
        }
        // No other phase can begin and run out before this.
        tokio::time::sleep_until(deadline.min(now + HEAD_WITHIN)).await;
    }
}

/// Serves a connection until it ends.
pub(super) async fn serve(
    (socket, peer): (TcpStream, SocketAddr),
    listener: Arc<Listener>,
    node: Arc<Shared>,
    stop: watch::Receiver<bool>,
) {
    // It fails only if the client is gone already.
    let _ = socket.set_nodelay(true);
    let releases = node.api.get().map(|api| api.log.client_releases());
    let end = end_of(stop, releases);
    let client = |certificate| Arc::new(Client::new(listener.clone(), node, peer, certificate));
    let Some(tls) = &listener.tls else { return exchange(socket, client(None), end).await };
    match timeout(HEAD_WITHIN, tls.accept(socket)).await {
        Ok(Ok((stream, principal))) => exchange(stream, client(principal), end).await,
        Ok(Err(error)) => tls.report(&peer, &error),
        Err(_) => {}
    }
}

/// Completes when the node stops, or sends all its clients away.
async fn end_of(mut stop: watch::Receiver<bool>, releases: Option<watch::Receiver<()>>) {
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        Some(()) = async { releases?.changed().await.ok() } => {}
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    client: Arc<Client>,
    end: impl Future<Output = ()>,
) {
    let phase = Arc::new(Mutex::new(Phase::Idle(Instant::now())));
    let (reader, writer) = tokio::io::split(stream);
    let peer = Peer::new(reader);
    let mut stream = tokio::io::join(Watched(peer.clone(), phase.clone()), writer);
    let service = service_fn(|request| {
        let (client, peer, phase) = (client.clone(), peer.clone(), phase.clone());
        async move {
            *phase.lock() = Phase::Serving;
            let response = routes::respond(&client, &peer, request).await;
            *phase.lock() = Phase::Idle(Instant::now());
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    // A request whose client has left runs to its end, so its memory stays counted until then.
    builder.half_close(true).max_buf_size(HEAD_BYTES_MAX).header_read_timeout(None);
    {
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(&mut stream), service));
        tokio::select! {
            // hyper has answered a malformed request itself.
            _ = connection.as_mut() => {}
            () = overdue(&phase) => return,
            () = end => {
                connection.as_mut().graceful_shutdown();
                return drop(connection.await);
            }
        }
    }
    drop(timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await);
}
