//! Finds out whether the readers' queue is on this node's own network: it is if packets to every other node wait too.
//!
//! The readers' sockets cannot tell, because a branch office's slow line looks the same to them. A *probe* opens a TCP
//! connection to another node's peer port, takes the round trip of the handshake, and closes it. Both kernels do that
//! alone, so a paused or busy process does not look like a queue, as it would to a heartbeat.

use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::control::TICK;
use super::socket::round_trip;

/// The time between two probes while readers meet no queue. They keep each node's distance current.
const QUIET_EVERY: Duration = Duration::from_secs(10);
/// While a queue turns out to be elsewhere, the pause between probes grows up to this length.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
/// A distance is the shortest round trip of one to two such periods, because routes change.
const PERIOD: Duration = Duration::from_secs(300);
/// A probe has met the queue if it took this much longer than the distance, and a quarter of the readers' wait.
const RISE_MIN: Duration = Duration::from_millis(1);

/// The paths to the other nodes.
#[derive(Debug, Default)]
pub(super) struct Probes(Vec<Path>);

#[derive(Debug)]
struct Path {
    address: SocketAddr,
    /// The probe that is underway, and the readers' wait when it began.
    probe: Option<(Socket, Option<Duration>)>,
    began: Option<Instant>,
    pause: Duration,
    /// The shortest round trips of the last period and of this one.
    shortest: [Duration; 2],
    period_began: Instant,
    /// Whether the last probe beside a queue has met it. None if there is no such answer.
    has_met: Option<bool>,
}

impl Probes {
    pub fn set_addresses(&mut self, addresses: &[SocketAddr], now: Instant) {
        self.0.retain(|path| addresses.contains(&path.address));
        for address in addresses {
            if self.0.iter().all(|path| path.address != *address) {
                self.0.push(Path::new(*address, now));
            }
        }
    }

    /// Ends and begins probes, without blocking. `wait` is that of the readers, if the network holds them back.
    pub fn advance(&mut self, wait: Option<Duration>, now: Instant) {
        self.0.iter_mut().for_each(|path| path.advance(wait, now));
    }

    /// Returns whether every node that answers is behind the readers' queue. A single node can never tell.
    pub fn is_queue_own(&self) -> bool {
        self.0.iter().filter_map(|path| path.has_met).min() == Some(true)
    }
}

impl Path {
    fn new(address: SocketAddr, now: Instant) -> Self {
        let (pause, shortest) = (Duration::ZERO, [Duration::MAX; 2]);
        Self { address, probe: None, began: None, pause, shortest, period_began: now, has_met: None }
    }

    fn distance(&self) -> Duration {
        self.shortest[0].min(self.shortest[1])
    }

    fn advance(&mut self, wait: Option<Duration>, now: Instant) {
        let age = self.began.map_or(Duration::MAX, |began| now - began);
        if let Some((socket, wait)) = &self.probe {
            let took = round_trip(socket.as_raw_fd());
            if took.is_none() && age < ANSWERED_WITHIN && matches!(socket.take_error(), Ok(None)) {
                return;
            }
            self.note(took, *wait, now);
            self.probe = None;
        }
        let is_needed = wait.is_some() || self.distance() == Duration::MAX;
        if age >= if is_needed { self.pause } else { QUIET_EVERY } {
            (self.probe, self.began) = (connect(self.address).map(|socket| (socket, wait)), Some(now));
            if self.probe.is_none() {
                self.note(None, wait, now);
            }
        }
    }

    /// Takes the result of a probe.
    fn note(&mut self, took: Option<Duration>, wait: Option<Duration>, now: Instant) {
        if now - self.period_began >= PERIOD {
            (self.shortest, self.period_began) = ([self.shortest[1], Duration::MAX], now);
        }
        self.shortest[1] = self.shortest[1].min(took.unwrap_or(Duration::MAX));
        self.has_met = took.zip(wait).map(|(took, wait)| took - self.distance() >= RISE_MIN.max(wait / 4));
        let is_in_vain = took.is_none() || self.has_met == Some(false);
        self.pause = if is_in_vain { (self.pause + TICK / 2).min(PAUSE_MAX) } else { Duration::ZERO };
    }
}

fn connect(address: SocketAddr) -> Option<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).ok()?;
    socket.set_nonblocking(true).ok()?;
    let error = socket.connect(&address.into()).err();
    error.is_none_or(|error| error.raw_os_error() == Some(libc::EINPROGRESS)).then_some(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Option<Duration> = Some(Duration::from_millis(100));

    /// A path of this distance, whose probe beside a queue took so long. Both are in milliseconds.
    fn path((distance, took): (u64, Option<u64>)) -> Path {
        let now = Instant::now();
        let mut path = Path::new(([127, 0, 0, 1], 0).into(), now);
        path.note(Some(Duration::from_millis(distance)), None, now);
        path.note(took.map(Duration::from_millis), WAIT, now);
        path
    }

    #[test]
    fn a_queue_is_the_nodes_own_only_if_every_answering_node_is_behind_it() {
        for (case, paths, expected) in [
            ("a single node", vec![], false),
            ("both are behind it", vec![(1, Some(90)), (40, Some(130))], true),
            ("one is down", vec![(1, Some(90)), (1, None)], true),
            ("both are down", vec![(1, None), (1, None)], false),
            ("one has a full network of its own", vec![(1, Some(90)), (1, Some(1))], false),
            ("both are distant", vec![(80, Some(80)), (90, Some(90))], false),
            ("their round trips vary", vec![(30, Some(40)), (30, Some(45))], false),
        ] {
            assert_eq!(Probes(paths.into_iter().map(path).collect()).is_queue_own(), expected, "{case}");
        }
    }

    #[test]
    fn a_longer_route_becomes_the_distance() {
        let mut path = path((1, Some(60)));
        for expected in [true, false] {
            path.note(Some(Duration::from_millis(60)), WAIT, path.period_began + PERIOD);
            assert_eq!(path.has_met, Some(expected));
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_node_that_accepts_no_connection_still_shows_that_the_network_is_free() {
        let (paused, mut probes) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Probes::default());
        probes.set_addresses(&[paused.local_addr().unwrap()], Instant::now());
        crate::testing::until("a probe is answered", || {
            probes.advance(WAIT, Instant::now());
            probes.0[0].has_met == Some(false)
        });
    }
}
