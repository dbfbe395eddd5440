//! Accepts the admin port's connections, and finds the principal of a client's certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;

use crate::tls::Tls;

const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The most TLS handshakes in progress. Further clients wait in the listen backlog.
const HANDSHAKES_MAX: usize = 256;

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub address: SocketAddr,
    /// That of its certificate.
    pub principal: Option<String>,
}

impl Connected<IncomingStream<'_, TcpListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, TcpListener>) -> Self {
        Self { address: *stream.remote_addr(), principal: None }
    }
}

/// Accepts TLS connections. Handshakes run concurrently, so that a slow client delays no other.
pub(super) struct TlsListener {
    listener: TcpListener,
    tls: Arc<Tls>,
    handshakes: JoinSet<Option<(TlsStream<TcpStream>, Peer)>>,
}

impl TlsListener {
    pub fn new(listener: TcpListener, tls: Arc<Tls>) -> Self {
        Self { listener, tls, handshakes: JoinSet::new() }
    }
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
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
                    let tls = self.tls.clone();
                    self.handshakes.spawn(async move {
                        let accepted = tokio::time::timeout(HANDSHAKE_WITHIN, tls.accept(socket)).await.ok()?;
                        let (stream, principal) = accepted.inspect_err(|error| tls.report(&peer, error)).ok()?;
                        Some((stream, Peer { address: peer, principal }))
                    });
                }
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        Ok(Peer { address: self.listener.local_addr()?, principal: None })
    }
}
