//! The sockets on which a node accepts Kafka clients.
//!
//! A node that cannot serve for long does not listen. It must not accept connections and close them: KafkaJS and
//! franz-go's coordinators leave a node only after a refused connection.

use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};

use super::end;
use crate::api::Close;

/// How long early clients are kept waiting. A cluster forms within this time, and waiting is faster than reconnecting.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Listens with the longest backlog that the kernel allows.
pub(crate) async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address).await?;
    // tokio listens with a backlog of 128. A second call raises it, and the kernel caps it at `somaxconn`.
    rustix::net::listen(&listener, i32::MAX)?;
    Ok(listener)
}

/// Accepts the next client of any listener, and returns that listener's index with it.
pub(super) async fn accept(listeners: &[TcpListener]) -> (usize, io::Result<(TcpStream, SocketAddr)>) {
    std::future::poll_fn(|context| {
        let accepted = listeners.iter().enumerate().find_map(|(at, listener)| match listener.poll_accept(context) {
            Poll::Ready(accepted) => Some((at, accepted)),
            Poll::Pending => None,
        });
        accepted.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// Runs `ready` to its end without serving clients. For the first few seconds, clients wait in the listen backlog.
/// After that they are refused, so that they try another node instead of waiting for their own timeout.
pub(crate) async fn hold<T>(listeners: &mut Vec<TcpListener>, ready: impl Future<Output = T>) -> io::Result<T> {
    tokio::pin!(ready);
    if let Ok(ended) = tokio::time::timeout(HOLD_MAX, &mut ready).await {
        return Ok(ended);
    }
    tracing::info!("clients are turned away until this node can serve");
    refuse(listeners, Close::Starting, ready).await
}

/// Stops listening, runs `until` to its end, and listens again. Clients in the backlog are closed for `reason`.
pub(super) async fn refuse<T>(
    listeners: &mut Vec<TcpListener>,
    reason: Close,
    until: impl Future<Output = T>,
) -> io::Result<T> {
    while let Some((_, Ok((socket, peer)))) = accept(listeners).now_or_never() {
        reason.record(&peer, "", None);
        end::reset(&socket);
    }
    let addresses: Vec<SocketAddr> = listeners.drain(..).map(|it| it.local_addr()).collect::<io::Result<_>>()?;
    let ended = until.await;
    for address in addresses {
        let failed = |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
        listeners.push(listen(address).await.map_err(failed)?);
    }
    Ok(ended)
}
