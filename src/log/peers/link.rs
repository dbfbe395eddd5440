//! One connection to a peer: a hello, then requests and their responses.
//!
//! The response to a cancelled call stays in the stream, and the next call skips it. A partly written frame makes the
//! connection unusable.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use super::detours::Detour;
use super::frame::{self, Frame, FrameReader};
use super::handshake::{Agreement, Capabilities};
use super::message::{self, Answer, Class, Hello, PeerRequest};
use super::{CONNECT_WITHIN, Counted, Peers, WRITE_WITHIN};
use crate::log::entry::Node;
use crate::os::net::{OwnedReadHalf, OwnedWriteHalf, TcpStream};
use crate::tls::{PeerTransport, ReadHalf, WriteHalf};

/// One open connection to a peer.
pub struct Link {
    pub(super) peers: Arc<Peers>,
    reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
    agreement: Agreement,
    next_id: u64,
    /// A write was started and not finished, so the peer could not parse another frame.
    pub(super) torn: bool,
    detour: Option<Arc<Detour>>,
    _counted: Counted,
}

impl Link {
    /// Connects to `address`. The node there must belong to this cluster, and have the id `target` if one is given.
    ///
    /// # Errors
    /// If the peer cannot be reached in time or refuses. The error then carries the peer's reason.
    pub async fn open(peers: Arc<Peers>, target: Option<u64>, address: &str, class: Class) -> io::Result<Self> {
        Self::connect(peers, (target, [0; 16]), address, class).await
    }

    /// Connects to a member at its current address. `node` is the fallback if the membership does not list it.
    ///
    /// # Errors
    /// As for [`Link::open`].
    pub async fn to(peers: Arc<Peers>, target: u64, node: &Node, class: Class) -> io::Result<Self> {
        let node = peers.current_addresses(target, node);
        let detour = peers.detours.of(target, &node.rpc);
        let address = detour.as_ref().map_or(&node.rpc, |detour| &detour.address);
        let link = Self::connect(peers.clone(), (Some(target), node.directory), address, class).await;
        Ok(Self { detour, ..link.inspect_err(|_| peers.detours.note_unreached(target))? })
    }

    async fn connect(
        peers: Arc<Peers>,
        (to, directory): (Option<u64>, [u8; 16]),
        address: &str,
        class: Class,
    ) -> io::Result<Self> {
        let cluster_id = Some(peers.identity.cluster_id);
        let from = peers.identity.node_id;
        let mine = peers.features.capabilities();
        let hello = Hello { version: mine.version_min(), class, cluster_id, from, to, directory };
        let (reader, writer, agreement) = open(peers.transport(), address, &hello, mine).await?;
        let counted = Counted::new(&peers);
        Ok(Self { peers, reader, writer, agreement, next_id: 0, torn: false, detour: None, _counted: counted })
    }

    /// Returns the protocol version of this connection, and what the peer can do.
    pub(crate) fn agreement(&self) -> Agreement {
        self.agreement
    }

    /// Returns whether the connection is intact, and the peer can read the cluster's present feature level.
    pub(super) fn is_usable(&self) -> bool {
        !self.torn && self.agreement.peer.supported >= self.peers.features.capabilities().current
    }

    pub(super) fn into_halves(self) -> (ReadHalf, WriteHalf) {
        (self.reader.into_inner(), self.writer)
    }

    /// Sends a frame and returns its id.
    pub(super) async fn send(&mut self, kind: u8, pieces: &[Bytes]) -> io::Result<u64> {
        if std::mem::replace(&mut self.torn, true) {
            return Err(io::Error::new(io::ErrorKind::BrokenPipe, "an earlier message was cut short"));
        }
        if self.detour.as_deref().is_some_and(Detour::is_withdrawn) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the member's name leads to another process"));
        }
        self.next_id += 1;
        let bytes = frame::write_steadily(&mut self.writer, kind, self.next_id, pieces, WRITE_WITHIN).await?;
        self.peers.count_sent(bytes);
        self.torn = false;
        Ok(self.next_id)
    }

    /// Receives the next frame. Dropping the future loses no data.
    pub(super) async fn receive(&mut self) -> io::Result<Frame> {
        let frame = self.reader.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.peers.meters.received.increment(frame.body.len() as u64);
        Ok(frame)
    }

    /// Returns how much of the next frame has arrived.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.reader.buffered_bytes()
    }

    /// Sends a frame and waits for its response. Skips the responses to cancelled calls.
    pub(super) async fn exchange(&mut self, kind: u8, pieces: &[Bytes], within: Duration) -> io::Result<Frame> {
        let id = self.send(kind, pieces).await?;
        let answered = async {
            loop {
                let frame = self.receive().await?;
                if frame.id >= id {
                    return Ok(frame);
                }
            }
        };
        tokio::time::timeout(within, answered).await.map_err(|_| slow("does not answer"))?
    }

    /// Sends a request, and returns the response with its attachment.
    ///
    /// # Errors
    /// If the peer does not respond in time, or the response is invalid.
    pub async fn ask(
        &mut self,
        ask: &PeerRequest,
        attached: Option<Bytes>,
        within: Duration,
    ) -> io::Result<(Answer, Bytes)> {
        let frame = self.exchange(message::ASK, &message::encode(ask, attached), within).await?;
        expect(&frame, message::ANSWER)?;
        message::decode(frame.body).map_err(io::Error::other)
    }
}

/// Opens a connection without TLS for a node that has no log yet. If `hello` names a cluster, the peer must belong to
/// it.
///
/// # Errors
/// If the peer cannot be reached in time or refuses. The error then carries the peer's reason.
#[cfg(test)]
pub async fn greet(address: &str, hello: &Hello) -> io::Result<(FrameReader<OwnedReadHalf>, OwnedWriteHalf)> {
    let connecting = async { handshake(dial(address).await?, hello, Capabilities::WITHOUT_LOG).await };
    let (reader, writer, _) = in_time(connecting).await?;
    Ok((reader, writer))
}

/// Opens a connection, secures it, and negotiates its protocol version.
pub(in crate::log) async fn open(
    transport: &PeerTransport,
    address: &str,
    hello: &Hello,
    mine: Capabilities,
) -> io::Result<(FrameReader<ReadHalf>, WriteHalf, Agreement)> {
    in_time(async {
        let (reader, writer) = dial(address).await?;
        handshake(transport.connect((Box::new(reader), Box::new(writer))).await?, hello, mine).await
    })
    .await
}

async fn in_time<T>(connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(CONNECT_WITHIN, connecting).await.map_err(|_| slow("does not accept a connection"))?
}

async fn dial(address: &str) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream.into_split())
}

async fn handshake<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    (reader, mut writer): (R, W),
    hello: &Hello,
    mine: Capabilities,
) -> io::Result<(FrameReader<R>, W, Agreement)> {
    let refused = |why: String| io::Error::new(io::ErrorKind::PermissionDenied, why);
    let mut reader = FrameReader::new(reader);
    frame::write(&mut writer, message::HELLO, 0, &message::encode(hello, Some(mine.encode()))).await?;
    let answer = reader.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    match answer.kind {
        message::WELCOME => {
            let peer = Capabilities::decode(&answer.body).map_err(io::Error::other)?;
            Ok((reader, writer, mine.agree(peer, hello.version).map_err(refused)?))
        }
        message::REFUSED => {
            let why = String::from_utf8_lossy(&answer.body).into_owned();
            // The refusal of a version 2 build does not name the remedy, so prefer this build's message.
            if why.starts_with("this node speaks version 2 ") {
                mine.agree(Capabilities::VERSION_2, hello.version).map_err(refused)?;
            }
            Err(refused(why))
        }
        other => Err(io::Error::new(io::ErrorKind::InvalidData, format!("a greeting of kind {other}"))),
    }
}

pub(super) fn slow(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the peer {what}"))
}

pub(super) fn expect(frame: &Frame, kind: u8) -> io::Result<()> {
    if frame.kind == kind {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&frame.body[..frame.body.len().min(200)]).into_owned();
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("an answer of kind {}: {why}", frame.kind)))
}
