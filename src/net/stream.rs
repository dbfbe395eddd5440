//! A client's stream: a plain socket, which file ranges can be sent to directly, or anything else.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A stream in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub enum Stream {
    Plain(TcpStream),
    /// TLS, or a connection that another node relays. It buffers writes until it is flushed.
    Buffered(Box<dyn Io>),
}

impl Stream {
    pub fn io(&mut self) -> &mut dyn Io {
        match self {
            Self::Plain(socket) => socket,
            Self::Buffered(stream) => stream,
        }
    }
}
