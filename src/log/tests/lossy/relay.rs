//! The network between the nodes: a relay in front of each, through which all connections to it go.
//!
//! ```text
//!  node 1 ── connect to node 2's address ─▶ relay of 2 ── the hello says «from 1» ─▶ node 2's own port
//! ```
//!
//! A node advertises its relay's address and listens elsewhere, at another port after each start. The relay reads who
//! calls from the hello, so each direction between two nodes can be troubled by itself: bytes late, bytes held (nothing
//! passes until it heals, as a cable that is out), connections cut within a frame, reset, or lost: open, and nothing
//! ever arrives.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::rng::Rng;
use crate::log::peers::message::{self, Hello};

/// Nodes of a seeded run.
pub(super) const NODES_MAX: usize = 4;
const RELAYS_MAX: usize = 5;
/// A message's head, its kind and its id stand before the body; see `peers::frame`.
const BODY_AT: usize = 17;
/// How long a machine without power leaves a caller waiting.
const SILENCE: Duration = Duration::from_secs(3);

/// What becomes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalResult {
    /// It works.
    Live,
    /// The next bytes on it arrive in part, then it ends.
    Cut,
    /// It ends at once, with a reset.
    Reset,
    /// It ends at once, in peace.
    Ended,
    /// It stays open, and nothing arrives any more.
    Lost,
}

/// Who answers at a node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Door {
    /// The node, at this port.
    Open(u16),
    /// Nobody: refused at once.
    Closed,
    /// No machine: no answer at all.
    Silent,
}

#[derive(Clone, Copy, Debug, Default)]
struct Way {
    /// By how many troubles that are not over.
    held: u32,
    delay_ms: u64,
}

struct Connection {
    from: usize,
    to: usize,
    fate: watch::Sender<ProposalResult>,
}

struct State {
    ways: [[Way; RELAYS_MAX]; RELAYS_MAX],
    doors: [Door; RELAYS_MAX],
    connections: Vec<Weak<Connection>>,
    /// How many chunks of a thousand are cut.
    cuts_per_mille: u64,
    rng: Rng,
}

/// All relays of a cluster.
pub(super) struct Net {
    state: Mutex<State>,
    changed: watch::Sender<()>,
    /// Connections that did not end by themselves, and connections at all.
    pub(super) troubled: AtomicU64,
    pub(super) opened: AtomicU64,
}

impl Net {
    /// One relay per listener; every door is closed.
    pub(super) fn start(rng: Rng, listeners: Vec<std::net::TcpListener>) -> Arc<Self> {
        let state = State {
            ways: Default::default(),
            doors: [Door::Closed; RELAYS_MAX],
            connections: Vec::new(),
            cuts_per_mille: 0,
            rng,
        };
        let (changed, _) = watch::channel(());
        let (troubled, opened) = Default::default();
        let net = Arc::new(Self { state: Mutex::new(state), changed, troubled, opened });
        for (to, listener) in listeners.into_iter().enumerate() {
            listener.set_nonblocking(true).unwrap();
            let (net, listener) = (net.clone(), TcpListener::from_std(listener).unwrap());
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(net.clone().connection(stream, to));
                }
            });
        }
        net
    }

    // === What happens to it ===

    /// Who answers for a node from now on.
    pub(super) fn door(&self, at: usize, door: Door) {
        self.state.lock().doors[at] = door;
    }

    /// Nothing passes in that direction, until as many [`Net::release`]s.
    pub(super) fn hold(&self, from: usize, to: usize) {
        self.state.lock().ways[from][to].held += 1;
    }

    /// One trouble of that direction is over.
    pub(super) fn release(&self, from: usize, to: usize) {
        let mut state = self.state.lock();
        let way = &mut state.ways[from][to];
        way.held = way.held.saturating_sub(1);
        self.changed.send_replace(());
    }

    /// Bytes in that direction take as long.
    pub(super) fn delay(&self, from: usize, to: usize, ms: u64) {
        self.state.lock().ways[from][to].delay_ms = ms;
    }

    /// So many chunks of a thousand are cut, anywhere.
    pub(super) fn cut_some(&self, per_mille: u64) {
        self.state.lock().cuts_per_mille = per_mille;
    }

    /// What becomes of the connections between two nodes, or of all of one if it is named twice.
    pub(super) fn doom(&self, a: usize, b: usize, fate: ProposalResult) {
        let mut state = self.state.lock();
        state.connections.retain(|connection| connection.strong_count() > 0);
        for connection in state.connections.iter().filter_map(Weak::upgrade) {
            let (from, to) = (connection.from, connection.to);
            let meant = if a == b { from == a || to == a } else { (from, to) == (a, b) || (from, to) == (b, a) };
            if meant {
                let live = |now: &mut ProposalResult| {
                    *now == ProposalResult::Live && std::mem::replace(now, fate) == ProposalResult::Live
                };
                if connection.fate.send_if_modified(live) {
                    self.troubled.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    /// Everything passes from now on, at once. What was lost stays lost.
    pub(super) fn heal(&self) {
        let mut state = self.state.lock();
        state.ways = Default::default();
        state.cuts_per_mille = 0;
        self.changed.send_replace(());
    }

    // === What it does ===

    async fn connection(self: Arc<Self>, mut stream: TcpStream, to: usize) {
        let _ = stream.set_nodelay(true);
        let Some((from, hello)) = hello(&mut stream).await else { return };
        self.passes(from, to).await;
        let door = self.state.lock().doors[to];
        let port = match door {
            Door::Open(port) => port,
            Door::Closed => return,
            Door::Silent => return tokio::time::sleep(SILENCE).await,
        };
        let Ok(mut target) = TcpStream::connect(("127.0.0.1", port)).await else { return };
        let _ = target.set_nodelay(true);
        if target.write_all(&hello).await.is_err() {
            return;
        }
        self.opened.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(Connection { from, to, fate: watch::Sender::new(ProposalResult::Live) });
        self.state.lock().connections.push(Arc::downgrade(&connection));
        let ((near_in, near_out), (far_in, far_out)) = (stream.into_split(), target.into_split());
        let there = self.carry(&connection, (from, to), near_in, far_out);
        let back = self.carry(&connection, (to, from), far_in, near_out);
        tokio::join!(there, back);
    }

    /// Carries one direction, until it ends or its fate is met.
    async fn carry(
        &self,
        connection: &Connection,
        (from, to): (usize, usize),
        mut reader: OwnedReadHalf,
        mut writer: OwnedWriteHalf,
    ) {
        let mut fate = connection.fate.subscribe();
        let mut over = connection.fate.subscribe();
        let over = over.wait_for(|fate| matches!(fate, ProposalResult::Reset | ProposalResult::Ended));
        let carrying = async {
            let mut buffer = vec![0; 16 << 10];
            loop {
                let read = reader.read(&mut buffer).await.unwrap_or(0);
                self.passes(from, to).await;
                let now = *fate.borrow_and_update();
                if read == 0 {
                    if now != ProposalResult::Lost {
                        let _ = writer.shutdown().await;
                    }
                    return;
                }
                if now == ProposalResult::Lost {
                    continue;
                }
                if let Some(part) = self.cuts(now, read) {
                    let _ = writer.write_all(&buffer[..part]).await;
                    connection.fate.send_replace(ProposalResult::Ended);
                    return;
                }
                if writer.write_all(&buffer[..read]).await.is_err() {
                    connection.fate.send_replace(ProposalResult::Ended);
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            fate = over => {
                if fate.is_ok_and(|fate| *fate == ProposalResult::Reset) {
                    let _ = writer.as_ref().set_zero_linger();
                }
            }
            () = carrying => {}
        }
    }

    /// How much of a chunk still arrives, if it is cut.
    fn cuts(&self, fate: ProposalResult, read: usize) -> Option<usize> {
        let mut state = self.state.lock();
        let per_mille = state.cuts_per_mille;
        let by_chance = fate == ProposalResult::Live && state.rng.chance(per_mille);
        if by_chance {
            self.troubled.fetch_add(1, Ordering::Relaxed);
        }
        (by_chance || fate == ProposalResult::Cut).then(|| state.rng.index(read))
    }

    /// Waits for as long as bytes take in that direction now.
    async fn passes(&self, from: usize, to: usize) {
        let delay_ms = self.state.lock().ways[from][to].delay_ms;
        if delay_ms > 0 {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
        let mut changed = self.changed.subscribe();
        while self.state.lock().ways[from][to].held > 0 {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Who calls, and the bytes that said so.
async fn hello(stream: &mut TcpStream) -> Option<(usize, Vec<u8>)> {
    let mut bytes = vec![0; BODY_AT];
    stream.read_exact(&mut bytes).await.ok()?;
    let len = u32::from_le_bytes(bytes[..4].try_into().ok()?) as usize + 8;
    bytes.resize(len, 0);
    stream.read_exact(&mut bytes[BODY_AT..]).await.ok()?;
    let (hello, _) = message::decode::<Hello>(Bytes::copy_from_slice(&bytes[BODY_AT..])).ok()?;
    Some((hello.from as usize - 1, bytes))
}
