//! A connection to another node, over which a client's frames are relayed. With security settings it goes to the peer
//! port and carries the client's principal. Otherwise it goes to the node's first Kafka listener.
//!
//! - Frames are written in the order of the calls to [`Upstream::send`]. A response is read only when its caller awaits
//!   it, so a client that stops reading pushes back on the other node.
//! - The first frame identifies the client and marks the connection as relayed. Without the mark, two nodes that each
//!   take the other for the leader would relay a request back and forth forever.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::config::limits::{
    FORWARD_MS_MAX, FORWARDED_REQUESTS_MAX, PIPELINE_REQUESTS_MAX, RELAYED_ANSWER_BYTES_MAX, RELAYED_BYTES_MAX,
    UPSTREAM_CONNECT_MS_MAX,
};
use crate::config::open_files::Port;
use crate::leader::request::Caller;
use crate::log::{Log, Member};
use crate::tls::{ReadHalf, WriteHalf};
use crate::types::trees::CollectTree;

/// The request header tag that marks a connection as relayed. No KIP uses a header tag above 1.
pub const RELAYED_TAG: i32 = 0x4b41;

/// Responses up to this size are not charged to [`BUDGET`]. The clients' open requests bound their number.
const SMALL_ANSWER_BYTES: usize = 64 << 10;
static BUDGET: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(RELAYED_BYTES_MAX)));
static FORWARDS: Semaphore = Semaphore::const_new(FORWARDED_REQUESTS_MAX);

/// A frame on its way out.
struct Outgoing {
    frame: Bytes,
    /// Notified when the kernel has accepted the last byte.
    written: oneshot::Sender<()>,
}

/// The connection. It closes when all clones and all pending response futures are dropped.
#[derive(Clone)]
pub struct Upstream {
    frames: mpsc::Sender<Outgoing>,
    answers: Arc<Mutex<Answers>>,
}

enum Answers {
    Connecting(oneshot::Receiver<ReadHalf>),
    Connected(ReadHalf),
    Lost,
}

impl Answers {
    /// Takes the stream, once the other node has answered the greeting. If the caller is dropped in mid-read, the
    /// stream is left inside a frame. So it counts as lost until the caller puts it back.
    async fn take(&mut self) -> io::Result<ReadHalf> {
        match std::mem::replace(self, Self::Lost) {
            Self::Connected(stream) => Ok(stream),
            Self::Connecting(connecting) => {
                let mut stream = connecting.await.map_err(|_| io::ErrorKind::NotConnected)?;
                read(&mut stream).await?;
                Ok(stream)
            }
            Self::Lost => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl Upstream {
    /// Starts connecting to the node `to` on behalf of `caller`, over the peer port of `route` if there is one.
    pub(super) fn open(route: Option<&Log>, to: &Member, caller: &Caller) -> Self {
        let (frames, outgoing) = mpsc::channel(PIPELINE_REQUESTS_MAX);
        let (connected, connecting) = oneshot::channel();
        let (route, to, caller) = (route.cloned(), to.clone(), caller.clone());
        tokio::spawn(async move {
            let Some(_permit) = Port::Relay.admit() else { return Port::Relay.note_full(&caller.host) };
            if let Err(error) = write(route, &to, &caller, connected, outgoing).await {
                tracing::info!(node = to.node_id, host = to.host, port = to.port, %error, "cannot relay requests");
            }
        });
        Self { frames, answers: Arc::new(Mutex::new(Answers::Connecting(connecting))) }
    }

    /// Queues a frame, given without its length prefix. Returns a receiver that is notified when the frame is written,
    /// or None if the connection is lost or its queue is full.
    pub fn send(&self, frame: Bytes) -> Option<oneshot::Receiver<()>> {
        let (written, receiver) = oneshot::channel();
        self.frames.try_send(Outgoing { frame, written }).ok()?;
        Some(receiver)
    }

    /// Waits until the other node has answered the greeting. Fails if it has since closed the connection. No response
    /// may be outstanding.
    pub(super) async fn connected(&self) -> io::Result<()> {
        let mut answers = self.answers.lock().await;
        let mut stream = tokio::time::timeout(Duration::from_millis(UPSTREAM_CONNECT_MS_MAX), answers.take()).await??;
        if futures_util::FutureExt::now_or_never(stream.read_u8()).is_some() {
            return Err(io::ErrorKind::NotConnected.into());
        }
        *answers = Answers::Connected(stream);
        Ok(())
    }

    /// Reads the next response, without its length and correlation id. Await the calls in request order.
    ///
    /// # Errors
    /// If the connection is lost or the correlation id does not match. The connection is unusable afterwards.
    pub async fn answer(&self, correlation_id: i32) -> io::Result<Bytes> {
        let mut answers = self.answers.lock().await;
        let mut stream = answers.take().await?;
        let mut answer = read(&mut stream).await?;
        if answer.try_get_i32().ok() != Some(correlation_id) {
            return Err(io::Error::other("the response has the wrong correlation id"));
        }
        *answers = Answers::Connected(stream);
        Ok(answer)
    }
}

/// Sends one request to another node over a new connection, and returns the response.
///
/// # Errors
/// If no response arrives in time. `NotConnected` means that the request was not sent.
pub(super) async fn forward(
    route: Option<&Log>,
    to: &Member,
    caller: &Caller,
    frame: Bytes,
    correlation_id: i32,
) -> io::Result<Bytes> {
    let exchange = async {
        let _permit = FORWARDS.acquire().await.map_err(io::Error::other)?;
        let upstream = Upstream::open(route, to, caller);
        upstream.send(frame).ok_or(io::ErrorKind::NotConnected)?;
        upstream.answer(correlation_id).await
    };
    tokio::time::timeout(Duration::from_millis(FORWARD_MS_MAX), exchange).await?
}

/// Connects, then writes frames until all senders are dropped.
async fn write(
    route: Option<Log>,
    to: &Member,
    caller: &Caller,
    connected: oneshot::Sender<ReadHalf>,
    mut outgoing: mpsc::Receiver<Outgoing>,
) -> io::Result<()> {
    let connecting = async move {
        if let Some(log) = route {
            return log.relay(to, caller).await;
        }
        let stream = TcpStream::connect((to.host.as_str(), to.port)).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok((Box::new(reader) as ReadHalf, Box::new(writer) as WriteHalf))
    };
    let (reader, mut writer) =
        tokio::time::timeout(Duration::from_millis(UPSTREAM_CONNECT_MS_MAX), connecting).await??;
    write_frame(&mut writer, &greeting(caller)).await?;
    // If the receiver is gone, so are the senders of frames, and the loop below ends.
    let _ = connected.send(reader);
    while let Some(Outgoing { frame, written }) = outgoing.recv().await {
        write_frame(&mut writer, &frame).await?;
        let _ = written.send(());
    }
    Ok(())
}

async fn write_frame(writer: &mut WriteHalf, frame: &Bytes) -> io::Result<()> {
    let length = i32::try_from(frame.len()).map_err(io::Error::other)?.to_be_bytes();
    let mut whole = Buf::chain(&length[..], &frame[..]);
    writer.write_all_buf(&mut whole).await?;
    writer.flush().await
}

/// Reads one frame and returns it without its length. It holds its share of [`BUDGET`] until the bytes are dropped.
async fn read(stream: &mut ReadHalf) -> io::Result<Bytes> {
    struct Held {
        bytes: Vec<u8>,
        _share: Option<OwnedSemaphorePermit>,
    }
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    let length = stream.read_i32().await?;
    let length = usize::try_from(length).ok().filter(|length| *length <= RELAYED_ANSWER_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::other("the response's length is out of range"))?;
    // Acknowledgements and heartbeats must not wait behind slow consumers' large responses.
    let share = if length <= SMALL_ANSWER_BYTES {
        None
    } else {
        let permits = u32::try_from(length).map_err(io::Error::other)?;
        Some(BUDGET.clone().acquire_many_owned(permits).await.map_err(io::Error::other)?)
    };
    // Reading into spare capacity saves zeroing a large response first.
    let (mut bytes, mut rest) = (Vec::with_capacity(length), stream.take(length as u64));
    while bytes.len() < length {
        if rest.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Bytes::from_owner(Held { bytes, _share: share }))
}

/// Builds an ApiVersions request in the client's name, because some error codes depend on the client's software.
fn greeting(caller: &Caller) -> Bytes {
    let [name, version] = caller.software.sent().unwrap_or(["unknown"; 2]);
    let body = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_string(name.to_owned()))
        .with_client_software_version(StrBytes::from_string(version.to_owned()));
    frame(ApiKey::ApiVersions, 3, 0, caller, &[(RELAYED_TAG, Bytes::new())], |out| {
        body.encode(out, 3).expect("version 3 has these fields");
    })
}

/// Builds a request frame without its length prefix.
pub(super) fn frame(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    caller: &Caller,
    tags: &[(i32, Bytes)],
    body: impl FnOnce(&mut BytesMut),
) -> Bytes {
    let mut out = BytesMut::new();
    let header = RequestHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_string(caller.client_id.to_string())))
        .with_unknown_tagged_fields(tags.iter().cloned().collect_tree::<BTreeMap<_, _>>());
    header.encode(&mut out, key.request_header_version(version)).expect("headers have these fields");
    body(&mut out);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use tokio::net::TcpListener;

    use super::*;
    use crate::types::ConnectionId;

    fn caller() -> Caller {
        Caller {
            connection: ConnectionId(1),
            software: "kgo".into(),
            client_id: "me".into(),
            principal: "User:ANONYMOUS".into(),
            host: "".into(),
        }
    }

    /// Answers the greeting, then each frame of `count` with its correlation id and its length.
    async fn echo(listener: TcpListener, count: usize) {
        let (mut stream, _) = listener.accept().await.unwrap();
        for _ in 0..=count {
            let mut frame = vec![0; stream.read_i32().await.unwrap() as usize];
            stream.read_exact(&mut frame).await.unwrap();
            let mut answer = BytesMut::new();
            answer.put_i32(8);
            answer.put_slice(&frame[4..8]);
            answer.put_i32(frame.len() as i32);
            stream.write_all(&answer).await.unwrap();
        }
    }

    async fn listen() -> (TcpListener, Member) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, Member { host: "127.0.0.1".into(), port, ..Member::default() })
    }

    fn request(correlation_id: i32, body_bytes: usize) -> Bytes {
        frame(ApiKey::Metadata, 1, correlation_id, &caller(), &[], |out| out.put_bytes(0, body_bytes))
    }

    #[tokio::test]
    async fn forwarded_requests_get_their_responses_in_order() {
        let (listener, node) = listen().await;
        let echoing = tokio::spawn(echo(listener, 3));
        let upstream = Upstream::open(None, &node, &caller());
        let frames = [7, 1_000_000, 0].map(|bytes| request(bytes, bytes as usize));
        for frame in &frames {
            upstream.send(frame.clone()).unwrap().await.unwrap();
        }
        for (sent, id) in frames.iter().zip([7, 1_000_000, 0]) {
            assert_eq!(upstream.answer(id).await.unwrap(), (sent.len() as i32).to_be_bytes()[..]);
        }
        echoing.await.unwrap();
        assert!(upstream.answer(0).await.is_err(), "it was closed");
        assert!(upstream.answer(0).await.is_err(), "and stays so");
    }

    #[tokio::test]
    async fn a_wrong_correlation_id_closes_the_forwarding_connection() {
        let (listener, node) = listen().await;
        let _echoing = tokio::spawn(echo(listener, 2));
        let upstream = Upstream::open(None, &node, &caller());
        upstream.send(request(1, 0)).unwrap();
        upstream.send(request(2, 0)).unwrap();
        assert!(upstream.answer(2).await.is_err());
        assert!(upstream.answer(2).await.is_err());
    }

    #[tokio::test]
    async fn forwarding_to_an_unreachable_node_fails() {
        let (listener, node) = listen().await;
        drop(listener);
        assert!(forward(None, &node, &caller(), request(1, 0), 1).await.is_err());
        let upstream = Upstream::open(None, &node, &caller());
        let written = upstream.send(request(1, 0)).unwrap();
        assert!(upstream.answer(1).await.is_err());
        assert!(written.await.is_err());
    }
}
