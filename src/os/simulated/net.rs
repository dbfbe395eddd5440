//! TCP between simulated hosts: ordered, lossless streams whose segments travel only in [`Network::deliver`].
//!
//! The simulator decides the delay of each segment, and can hold one direction of a link. As with TCP's
//! retransmissions, held segments arrive once the link works again. Send buffers have no limit.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The state of the links between hosts.
pub trait Links {
    /// Returns how long the next segment from one host to another takes.
    fn delay_us(&mut self, from: usize, to: usize) -> u64;
    /// Returns when a link of limited bandwidth has sent these bytes, after those that it was given before.
    fn sent_us(&mut self, now_us: u64, _hosts: (usize, usize), _bytes: usize) -> u64 {
        now_us
    }
    /// Returns how many of these bytes a host's link, which its connections share, carries in this millisecond.
    fn carry(&mut self, _now_us: u64, _hosts: (usize, usize), bytes: usize) -> usize {
        bytes
    }
    /// Returns whether nothing gets from one host to another now.
    fn is_held(&self, from: usize, to: usize) -> bool;
    /// Returns whether what a host sends on a connection that it has opened is held. `number` counts the connections
    /// of the network, and `opening` is the start of what was sent.
    fn is_connection_held(&self, _hosts: (usize, usize), _number: usize, _opening: &[u8]) -> bool {
        false
    }
}

/// How much of a connection's data the simulator can see.
const OPENING_BYTES: usize = 128;
/// A write joins the previous one unless that has this size. A segment arrives only when all of it is sent.
const SEGMENT_BYTES: usize = 512 << 10;

#[derive(Debug)]
enum Segment {
    Syn,
    SynAck,
    Data(BytesMut),
    Fin,
    Rst,
}

/// One end of a connection.
#[derive(Debug, Default)]
struct End {
    host: usize,
    number: usize,
    /// The first bytes that it has written.
    opening: Vec<u8>,
    /// Segments on their way to the other end. The time of arrival is None until the network has seen them.
    sent: VecDeque<(Option<u64>, Segment)>,
    received: BytesMut,
    is_established: bool,
    has_fin: bool,
    is_reset: bool,
    is_reader_dropped: bool,
    waker: Option<Waker>,
}

impl End {
    fn send(&mut self, segment: Segment) {
        self.sent.push_back((None, segment));
    }

    /// Takes the next segment if it is due, or as much of its data as the link carries.
    fn next_due(&mut self, now_us: u64, hosts: (usize, usize), links: &mut dyn Links) -> Option<Segment> {
        let (_, segment) = self.sent.front_mut().filter(|(due_us, _)| *due_us <= Some(now_us + 1_000))?;
        if let Segment::Data(data) = segment {
            let carried = links.carry(now_us, hosts, data.len());
            if carried < data.len() {
                return (carried > 0).then(|| Segment::Data(data.split_to(carried)));
            }
        }
        self.sent.pop_front().map(|(_, segment)| segment)
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// The connecting end, then the accepting end.
type Connection = Arc<Mutex<[End; 2]>>;

#[derive(Debug, Default)]
struct State {
    addresses: Vec<String>,
    listeners: Vec<Option<UnboundedSender<TcpStream>>>,
    connections: Vec<Connection>,
    opened: usize,
}

/// The hosts and their connections. Clones are the same network.
#[derive(Clone, Debug)]
pub struct Network(Rc<RefCell<State>>);

impl Network {
    /// Creates a network with one host for each address. Hosts are numbered in that order.
    pub fn new(addresses: Vec<String>) -> Self {
        let listeners = vec![None; addresses.len()];
        Self(Rc::new(RefCell::new(State { addresses, listeners, connections: Vec::new(), opened: 0 })))
    }

    /// Delivers every segment that is due in the millisecond from `now_us`.
    pub fn deliver(&self, now_us: u64, links: &mut dyn Links) {
        let State { listeners, connections, .. } = &mut *self.0.borrow_mut();
        connections.retain(|connection| {
            let mut ends = connection.lock();
            for (from, to) in [(0, 1), (1, 0)] {
                let hosts = (ends[from].host, ends[to].host);
                let seen = ends[from].sent.partition_point(|(due_us, _)| due_us.is_some());
                for (due_us, segment) in ends[from].sent.range_mut(seen..) {
                    let bytes = if let Segment::Data(data) = segment { data.len() } else { 0 };
                    *due_us = Some(links.sent_us(now_us, hosts, bytes) + links.delay_us(hosts.0, hosts.1));
                }
                let is_held = from == 0 && links.is_connection_held(hosts, ends[0].number, &ends[0].opening);
                let is_open = !is_held && !links.is_held(hosts.0, hosts.1);
                while is_open && let Some(segment) = ends[from].next_due(now_us, hosts, links) {
                    let listener = listeners[hosts.1].as_ref().filter(|listener| !listener.is_closed());
                    let accept = listener.map(|listener| || drop(listener.send(TcpStream::new(connection, 1))));
                    receive(&mut ends[to], segment, accept);
                }
            }
            Arc::strong_count(connection) > 1 || ends.iter().any(|end| !end.sent.is_empty())
        });
    }

    /// Returns the number of the next connection.
    pub fn opened(&self) -> usize {
        self.0.borrow().opened
    }

    /// Resets every connection of a host, as a firewall that lost its state does.
    pub fn reset(&self, host: usize) {
        for connection in &self.0.borrow().connections {
            let mut ends = connection.lock();
            if ends.iter().any(|end| end.host == host) {
                for end in ends.iter_mut() {
                    end.sent.clear();
                    end.is_reset = true;
                    end.wake();
                }
            }
        }
    }

    pub(super) fn stop_listening(&self, host: usize) {
        self.0.borrow_mut().listeners[host] = None;
    }
}

/// Handles a segment that reached `end`. `accept` hands the connection to the host's listener, if there is one.
fn receive(end: &mut End, segment: Segment, accept: Option<impl FnOnce()>) {
    match (segment, accept) {
        (Segment::Syn, Some(accept)) => {
            end.send(Segment::SynAck);
            accept();
        }
        (Segment::Syn, None) => end.send(Segment::Rst),
        (Segment::SynAck, _) => end.is_established = true,
        (Segment::Data(_), _) if end.is_reader_dropped => end.send(Segment::Rst),
        (Segment::Data(bytes), _) => end.received.extend_from_slice(&bytes),
        (Segment::Fin, _) => end.has_fin = true,
        (Segment::Rst, _) => end.is_reset = true,
    }
    end.wake();
}

/// Stands for a socket that is bound to the host's address.
#[derive(Debug)]
pub struct StdTcpListener;

impl StdTcpListener {
    pub(crate) fn set_nonblocking(&self, _: bool) -> io::Result<()> {
        Ok(())
    }
}

/// Like tokio's `TcpListener`.
#[derive(Debug)]
pub struct TcpListener(tokio::sync::Mutex<UnboundedReceiver<TcpStream>>);

impl TcpListener {
    pub(crate) fn from_std(_: StdTcpListener) -> io::Result<Self> {
        let (context, (sender, backlog)) = (super::current(), unbounded_channel());
        context.network.0.borrow_mut().listeners[context.host] = Some(sender);
        Ok(Self(backlog.into()))
    }

    /// Returns the next connection, and the number of the host that opened it.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, usize)> {
        let stream = self.0.lock().await.recv().await.ok_or(ErrorKind::NotConnected)?;
        let host = stream.0.0.lock()[0].host;
        Ok((stream, host))
    }
}

/// Like tokio's `TcpStream`.
#[derive(Debug)]
pub struct TcpStream(OwnedReadHalf, OwnedWriteHalf);

impl TcpStream {
    fn new(connection: &Connection, end: usize) -> Self {
        Self(OwnedReadHalf(connection.clone(), end), OwnedWriteHalf(connection.clone(), end))
    }

    pub(crate) async fn connect(address: &str) -> io::Result<Self> {
        let stream = Self::open(address)?;
        let established = |context: &mut Context<'_>| {
            let end = &mut stream.0.0.lock()[0];
            end.waker = Some(context.waker().clone());
            match (end.is_reset, end.is_established) {
                (true, _) => Poll::Ready(Err(ErrorKind::ConnectionRefused)),
                (_, true) => Poll::Ready(Ok(())),
                _ => Poll::Pending,
            }
        };
        std::future::poll_fn(established).await?;
        Ok(stream)
    }

    fn open(address: &str) -> io::Result<Self> {
        let context = super::current();
        let mut network = context.network.0.borrow_mut();
        let to = network.addresses.iter().position(|known| known == address).ok_or(ErrorKind::HostUnreachable)?;
        let number = network.opened;
        network.opened += 1;
        let connection = Arc::new(Mutex::new([context.host, to].map(|host| End { host, number, ..End::default() })));
        connection.lock()[0].send(Segment::Syn);
        network.connections.push(connection.clone());
        Ok(Self::new(&connection, 0))
    }

    pub(crate) fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        (self.0, self.1)
    }
}

/// Returns None: a simulated connection has no socket.
pub(crate) fn descriptor(_: &TcpStream) -> Option<std::os::fd::RawFd> {
    None
}

/// Returns None: simulated hosts have only names.
pub(crate) fn peer_ip(_: &TcpStream) -> Option<std::net::IpAddr> {
    None
}

/// Does nothing: a simulated connection is never lost without a reset.
pub(crate) fn keep_alive(_: &TcpStream) -> io::Result<()> {
    Ok(())
}

/// The reading half of one end of a connection.
#[derive(Debug)]
pub struct OwnedReadHalf(Connection, usize);

impl AsyncRead for OwnedReadHalf {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let end = &mut self.0.lock()[self.1];
        if end.received.is_empty() && end.is_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        if end.received.is_empty() && !end.has_fin {
            end.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = buf.remaining().min(end.received.len());
        buf.put_slice(&end.received[..count]);
        end.received.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl Drop for OwnedReadHalf {
    fn drop(&mut self) {
        self.0.lock()[self.1].is_reader_dropped = true;
    }
}

/// The writing half of one end of a connection.
#[derive(Debug)]
pub struct OwnedWriteHalf(Connection, usize);

impl AsyncWrite for OwnedWriteHalf {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let end = &mut self.0.lock()[self.1];
        if end.is_reset {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        end.opening.extend(bytes.iter().take(OPENING_BYTES - end.opening.len()));
        match end.sent.back_mut() {
            Some((None, Segment::Data(unsent))) if unsent.len() < SEGMENT_BYTES => unsent.extend_from_slice(bytes),
            _ => end.send(Segment::Data(bytes.into())),
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock()[self.1].send(Segment::Fin);
        Poll::Ready(Ok(()))
    }
}

impl Drop for OwnedWriteHalf {
    fn drop(&mut self) {
        self.0.lock()[self.1].send(Segment::Fin);
    }
}
