//! Mutual TLS between nodes. Nodes change their addresses, so a node is recognised by its certificate's chain and
//! subject, not by a host name.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::{ReadHalf, Tls, WriteHalf, explain};
use crate::config::security::{PeerSettings, PeerTls};

/// The first bytes of a TLS connection. A plain one starts with the length of a hello, which is far below 0x0316.
const HANDSHAKE_RECORD: [u8; 2] = [0x16, 0x03];

/// Secures the connections of the peer port. The default uses no TLS.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerTransport(Option<Arc<Secured>>);

#[derive(Debug)]
struct Secured {
    step: PeerTls,
    tls: Arc<Tls>,
    principals: BTreeSet<String>,
}

impl Secured {
    fn admit(&self, principal: Option<String>) -> io::Result<()> {
        match principal {
            Some(principal) if self.principals.contains(&principal) => Ok(()),
            other => {
                let why = format!("katomic.rpc.principals does not list {:?}", other.unwrap_or_default());
                Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
            }
        }
    }

    async fn accept(&self, (mut reader, writer): (ReadHalf, WriteHalf)) -> io::Result<(ReadHalf, WriteHalf)> {
        let mut first = [0; 2];
        reader.read_exact(&mut first).await?;
        let reader = io::Cursor::new(first).chain(reader);
        if first == HANDSHAKE_RECORD {
            let (stream, principal) = self.tls.accept(tokio::io::join(reader, writer)).await?;
            self.admit(principal)?;
            Ok(split(stream))
        } else if self.step == PeerTls::Require {
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "no TLS, and katomic.rpc.tls is require"))
        } else {
            Ok((Box::new(reader), writer))
        }
    }
}

fn split(stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static) -> (ReadHalf, WriteHalf) {
    let (reader, writer) = tokio::io::split(stream);
    (Box::new(reader), Box::new(writer))
}

impl PeerTransport {
    /// Creates the transport. `tls` holds the certificates of `settings`.
    pub fn new(settings: &PeerSettings, tls: Arc<Tls>) -> Result<Self, String> {
        let own = tls.principal(Some(std::slice::from_ref(&tls.loaded.read().certificate)));
        let own = own.map_err(|error| format!("this node's own certificate: {error}"))?;
        let mut principals = settings.principals.clone();
        if principals.is_empty() {
            principals.extend(own.clone());
        }
        let secured = Secured { step: settings.step, tls, principals };
        secured.admit(own).map_err(|error| format!("this node's own certificate: {error}"))?;
        Ok(Self(Some(Arc::new(secured))))
    }

    /// Secures a connection from `peer`.
    pub async fn accept(
        &self,
        halves: (ReadHalf, WriteHalf),
        peer: &(dyn std::fmt::Display + Sync),
    ) -> io::Result<(ReadHalf, WriteHalf)> {
        let Some(secured) = &self.0 else { return Ok(halves) };
        secured.accept(halves).await.inspect_err(|error| secured.tls.report(peer, error))
    }

    /// Secures a connection to another node.
    pub async fn connect(&self, (reader, writer): (ReadHalf, WriteHalf)) -> io::Result<(ReadHalf, WriteHalf)> {
        let Some(secured) = self.0.as_ref().filter(|secured| secured.step >= PeerTls::Use) else {
            return Ok((reader, writer));
        };
        let config = secured.tls.loaded.read().client.clone().ok_or(io::ErrorKind::InvalidInput)?;
        // An address as the name sends no SNI.
        let connecting =
            TlsConnector::from(config).connect(Ipv4Addr::UNSPECIFIED.into(), tokio::io::join(reader, writer));
        let stream =
            connecting.await.map_err(|error| io::Error::new(error.kind(), format!("TLS: {}", explain(&error))))?;
        secured.admit(secured.tls.principal(stream.get_ref().1.peer_certificates())?)?;
        Ok(split(stream))
    }
}
