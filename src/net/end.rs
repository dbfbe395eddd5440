//! Why a connection ends, and how that is logged.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::METRICS;
use super::frame::FrameFault;
use crate::api::Fault;
use crate::config::log_throttle::LogThrottle;

/// Why a connection ends.
#[derive(Debug, thiserror::Error)]
pub enum End {
    #[error("the client closed it")]
    ByClient,
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameFault),
    #[error(transparent)]
    Request(#[from] Fault),
    #[error("the {api} request cannot be answered")]
    Unanswerable { api: &'static str },
    #[error("a handler panicked: {0}")]
    Panic(String),
    #[error("no request for {} s", .0.as_secs())]
    Idle(Duration),
    #[error("an incomplete frame made no progress for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("the client read no response bytes for {} s", .0.as_secs())]
    NotReading(Duration),
    #[error("no memory for an incomplete frame: queued.max.request.bytes is reached")]
    Overloaded,
    #[error("{0}")]
    Login(&'static str),
    #[error("librdkafka sent no offsets after AddOffsetsToTxn; it will now look for its group coordinator again")]
    ClientStuck,
}

impl End {
    pub fn log(&self, peer: SocketAddr, client_id: &str) {
        let end = self;
        match end {
            End::ByClient | End::Stopping | End::Socket(_) | End::Idle(_) => {
                tracing::debug!(%peer, client_id, reason = %end, "connection closed");
            }
            End::Unanswerable { .. } | End::Login(_) | End::ClientStuck => {
                tracing::info!(%peer, client_id, reason = %end, "connection closed")
            }
            End::Frame(_) | End::Request(_) | End::Stalled(_) | End::NotReading(_) | End::Overloaded => {
                METRICS.errors.increment(1);
                // A client can cause this as often as it likes, so throttle the warning.
                static THROTTLE: LogThrottle = LogThrottle::new();
                match THROTTLE.allow() {
                    Some(left_out) => {
                        tracing::warn!(%peer, client_id, reason = %end, left_out, "connection closed");
                    }
                    None => tracing::debug!(%peer, client_id, reason = %end, "connection closed"),
                }
            }
            End::Panic(_) => {
                METRICS.errors.increment(1);
                tracing::error!(%peer, client_id, reason = %end, "connection closed");
            }
        }
    }
}
