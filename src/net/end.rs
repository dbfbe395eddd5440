//! How a connection ends: by its client, or by this node with a [`Close`].

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::SockRef;

use super::frame::FrameFault;
use crate::api::{Close, Fault};

/// Why a connection ends.
#[derive(Debug)]
pub enum End {
    /// The client has closed it.
    ByClient,
    Lost(io::Error),
    /// This node closes it. The text tells the log more than the reason does.
    Closed(Close, Option<String>),
}

impl End {
    pub fn closed(reason: Close, detail: impl ToString) -> Self {
        Self::Closed(reason, Some(detail.to_string()))
    }

    /// Returns the close at a time limit.
    pub fn after(reason: Close, limit: Duration) -> Self {
        Self::closed(reason, format_args!("for {} s", limit.as_secs()))
    }

    pub fn resets(&self) -> bool {
        matches!(self, Self::Closed(reason, _) if reason.resets())
    }

    /// Logs the end, and counts it if this node has caused it.
    pub fn record(&self, peer: SocketAddr, client_id: &str) {
        match self {
            Self::ByClient => tracing::debug!(%peer, client_id, "connection closed by its client"),
            Self::Lost(error) => tracing::debug!(%peer, client_id, %error, "connection lost"),
            Self::Closed(reason, detail) => reason.record(&peer, client_id, detail.as_deref()),
        }
    }
}

impl From<Close> for End {
    fn from(reason: Close) -> Self {
        Self::Closed(reason, None)
    }
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> Self {
        Self::Lost(error)
    }
}

impl From<FrameFault> for End {
    fn from(fault: FrameFault) -> Self {
        Self::closed(Close::Malformed, fault)
    }
}

impl From<Fault> for End {
    fn from(fault: Fault) -> Self {
        Self::closed(fault.reason(), fault)
    }
}

/// Has the socket reset when it is closed.
pub fn reset(socket: &impl AsFd) {
    // It fails only if the client is gone already.
    let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
}
