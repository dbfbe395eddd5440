//! The budget of open files, which all ports of the process share.
//!
//! A node that cannot open a segment or a log file must stop, so sockets may take only what those leave. Each use of
//! sockets has a part of its own that no other can take. Clients also draw from a common part. The other nodes and the
//! operator do not, and so never compete with clients.

use std::fmt::Display;
use std::sync::OnceLock;

use parking_lot::Mutex;

use super::limits::PEER_CONNECTIONS_MAX;
use super::log_throttle::LogThrottle;

/// Files that are neither cached segments nor accepted sockets: the Raft log, checkpoints, the runtimes, and the
/// connections that this node opens to its peers, the store and a link's source.
const OWN_FILES: usize = 96;
/// The most connections of the admin port, of the HTTP proxy, and of the schema registry.
const HTTP_CONNECTIONS_MAX: usize = 1_024;

/// The budget of this process. A program that runs no server has none, and is not limited.
static BUDGET: OnceLock<Budget> = OnceLock::new();

/// What sockets are used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Kafka,
    /// The HTTP proxy, with atomic writes.
    HttpProxy,
    SchemaRegistry,
    /// The connections that this node opens to relay its clients' requests.
    Relay,
    Admin,
    /// The peer port.
    Rpc,
}

pub(crate) const PORTS: [Port; 6] =
    [Port::Kafka, Port::HttpProxy, Port::SchemaRegistry, Port::Relay, Port::Admin, Port::Rpc];

impl Port {
    /// Returns its name in logs and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::HttpProxy => "http-proxy",
            Self::SchemaRegistry => "schema-registry",
            Self::Relay => "relay",
            Self::Admin => "admin",
            Self::Rpc => "rpc",
        }
    }

    /// Counts one more socket. Returns None if there is no room for it.
    pub(crate) fn admit(self) -> Option<Permit> {
        BUDGET.get().map_or(Some(Permit(None)), |budget| budget.admit(self))
    }

    /// Counts and logs a connection that is closed for lack of room. `limit` names what would have to be raised.
    pub(crate) fn note_refusal(self, peer: &dyn Display, limit: &str) {
        static THROTTLES: [LogThrottle; PORTS.len()] = [const { LogThrottle::new() }; PORTS.len()];
        if let Some(budget) = BUDGET.get() {
            (budget.count_refusal)(self);
        }
        if let Some(left_out) = THROTTLES[self as usize].allow() {
            tracing::warn!(port = self.name(), %peer, limit, left_out, "connection refused: too many are open");
        }
    }

    /// Counts and logs a connection that [`Port::admit`] had no room for, with the limit that it has met.
    pub(crate) fn note_full(self, peer: &dyn Display) {
        let is_at_max = BUDGET.get().is_none_or(|budget| budget.open.lock()[self as usize] >= self.sockets_max());
        self.note_refusal(peer, if is_at_max { "connections of this port" } else { "ulimit -n" });
    }

    /// Returns the most sockets, however many files may be open. Kafka's listeners have `max.connections` instead.
    fn sockets_max(self) -> usize {
        match self {
            Self::Kafka | Self::Relay => usize::MAX,
            Self::HttpProxy | Self::SchemaRegistry | Self::Admin => HTTP_CONNECTIONS_MAX,
            Self::Rpc => PEER_CONNECTIONS_MAX,
        }
    }
}

/// Counts one socket until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Option<(&'static Budget, Port)>);

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some((budget, port)) = self.0 {
            budget.open.lock()[port as usize] -= 1;
        }
    }
}

/// How many sockets may be open, and how many are.
#[derive(Debug)]
pub(crate) struct Budget {
    /// By port, the part that only it can take.
    reserved: [usize; PORTS.len()],
    /// The part that clients share.
    common: usize,
    open: Mutex<[usize; PORTS.len()]>,
    /// Records the metric, which this module may not do itself.
    count_refusal: fn(Port),
}

impl Budget {
    /// Divides what the limit on open files leaves after `segment_files`. Clients get at most half of the limit, and
    /// the small parts that are reserved for HTTP and relays.
    pub(crate) fn new(limit: usize, segment_files: usize, count_refusal: fn(Port)) -> Self {
        let small = (limit / 64).clamp(4, 64);
        let admin = (limit / 32).clamp(8, HTTP_CONNECTIONS_MAX);
        let rpc = (limit / 16).clamp(32, PEER_CONNECTIONS_MAX);
        let left = limit.saturating_sub(OWN_FILES + segment_files + 3 * small + admin + rpc);
        let clients = left.min(limit / 2).max(8);
        let kafka = clients / 2;
        let reserved = PORTS.map(|port| match port {
            Port::Kafka => kafka,
            Port::HttpProxy | Port::SchemaRegistry | Port::Relay => small,
            Port::Admin => admin,
            Port::Rpc => rpc,
        });
        Self { reserved, common: clients - kafka, open: Mutex::default(), count_refusal }
    }

    /// Returns the most connections that Kafka's listeners can get.
    pub(crate) fn kafka_max(&self) -> usize {
        self.reserved[Port::Kafka as usize] + self.common
    }

    /// Makes it the budget of this process, unless that has one.
    pub(crate) fn install(self) {
        let _ = BUDGET.set(self);
    }

    fn admit(&'static self, port: Port) -> Option<Permit> {
        let mut open = self.open.lock();
        let own = open[port as usize];
        let borrowed: usize = open.iter().zip(self.reserved).map(|(open, own)| open.saturating_sub(own)).sum();
        let may_borrow = !matches!(port, Port::Admin | Port::Rpc) && borrowed < self.common;
        if own >= port.sockets_max() || !(own < self.reserved[port as usize] || may_borrow) {
            return None;
        }
        open[port as usize] += 1;
        Some(Permit(Some((self, port))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(limit: usize, segment_files: usize) -> &'static Budget {
        Box::leak(Box::new(Budget::new(limit, segment_files, drop)))
    }

    fn fill(budget: &'static Budget, port: Port) -> Vec<Permit> {
        std::iter::from_fn(|| budget.admit(port)).collect()
    }

    #[test]
    fn all_ports_together_leave_the_node_its_files_and_each_other_a_part() {
        for (limit, segment_files) in [(256, 64), (1_024, 256), (4_096, 1_024), (8_192, 3_072), (65_536, 17_408)] {
            for first in PORTS {
                let budget = budget(limit, segment_files);
                let flood = fill(budget, first);
                let others: Vec<_> = PORTS.iter().filter(|port| **port != first).map(|it| fill(budget, *it)).collect();
                assert!(others.iter().all(|permits| permits.len() >= 4), "{first:?} of {limit}");
                let sockets = flood.len() + others.iter().map(Vec::len).sum::<usize>();
                assert!(sockets + segment_files + OWN_FILES <= limit, "{sockets} sockets of {limit}");
            }
        }
    }

    #[test]
    fn a_port_gets_the_common_part_back_when_another_closes_its_connections() {
        let budget = budget(1_024, 256);
        let flood = fill(budget, Port::HttpProxy);
        assert_eq!((flood.len(), fill(budget, Port::Kafka).len()), (272, 256));
        drop(flood);
        assert_eq!(fill(budget, Port::Kafka).len(), 512);
    }

    #[test]
    fn a_high_limit_leaves_each_port_its_own_maximum() {
        let budget = budget(65_536, 17_408);
        let held = [Port::HttpProxy, Port::SchemaRegistry, Port::Admin, Port::Rpc].map(|port| fill(budget, port));
        assert_eq!(held.each_ref().map(Vec::len), [1_024, 1_024, 1_024, 256]);
    }
}
