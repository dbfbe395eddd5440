//! Wakes a librdkafka producer that hangs between AddOffsetsToTxn and TxnOffsetCommit.
//!
//! The producer caches its group's coordinator. Since version 2.10, it also drops a broker that Metadata no longer
//! lists, and 2.16 drops all brokers when none answers. `send_offsets_to_transaction` then waits for the dropped
//! coordinator without a timeout (librdkafka's issue 5511).
//!
//! The producer looks for the coordinator again when any of its connections changes state. The node therefore closes
//! the connection of an AddOffsetsToTxn that no TxnOffsetCommit follows. The transaction stays open.
//!
//! If an earlier leader answered that request, the producer connects to the new one and sends nothing after the
//! handshake. The leader cannot tell whose connection that is. So while a transaction of an earlier term has had no
//! offsets and no EndTxn, it closes every unused connection of librdkafka. Other clients just connect again.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::leader::request::Caller;
use crate::leader::request::habits::HANGS_BEFORE_ITS_OFFSETS;
use crate::log::Log;
use crate::types::ConnectionId;

/// librdkafka ignores a change of state in the first second of its wait.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// For how long a new leader closes unused connections. librdkafka waits up to 10 s before it connects.
const NEW_LEADER_MS: u64 = 20_000;

/// By producer id: the connection and the time of an AddOffsetsToTxn that no TxnOffsetCommit has followed.
type Awaited = HashMap<i64, (ConnectionId, Instant)>;

/// One connection's handle to the node's table. The two requests arrive on different connections.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct StuckOffsets {
    awaited: Arc<Mutex<Awaited>>,
    own: Arc<OnceLock<Watch>>,
    unused: Arc<Unused>,
}

/// Whether a connection has had nothing but its handshake.
#[derive(Debug, Default)]
struct Unused {
    /// When librdkafka sent ApiVersions, if this node was a new leader then, or could become one.
    since: OnceLock<Instant>,
    is_used: AtomicBool,
}

impl Unused {
    fn since(&self) -> Option<Instant> {
        self.since.get().copied().filter(|_| !self.is_used.load(Ordering::Relaxed))
    }
}

/// The producer of a connection's latest AddOffsetsToTxn. A connection has at most one row in the table.
#[derive(Debug)]
struct Watch {
    awaited: Arc<Mutex<Awaited>>,
    connection: ConnectionId,
    producer_id: Mutex<i64>,
}

impl Watch {
    /// Returns since when the offsets are awaited, unless the producer has moved to another connection.
    fn since(&self, awaited: &Awaited) -> Option<Instant> {
        let &(connection, since) = awaited.get(&self.producer_id.lock())?;
        (connection == self.connection).then_some(since)
    }

    fn remove_row(&self, awaited: &mut Awaited) {
        if self.since(awaited).is_some() {
            awaited.remove(&self.producer_id.lock());
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.remove_row(&mut self.awaited.lock());
    }
}

impl StuckOffsets {
    /// Returns a handle for a new connection.
    pub(in crate::api) fn for_connection(&self) -> Self {
        Self { awaited: Arc::clone(&self.awaited), own: Arc::default(), unused: Arc::default() }
    }

    /// Records a request of this connection, once this node has handled it.
    pub(in crate::api) fn note_request(&self, log: &Log, caller: &Caller, key: ApiKey) {
        match key {
            ApiKey::ApiVersions if caller.has(HANGS_BEFORE_ITS_OFFSETS) => {
                let may_matter = match log.serving() {
                    Some(_) => log.is_new_leader(NEW_LEADER_MS),
                    None => super::link::leader(&log.status()).is_none(),
                };
                if may_matter {
                    self.unused.since.get_or_init(Instant::now);
                }
            }
            // The producer may still add the partitions of its last records.
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate | ApiKey::AddPartitionsToTxn => {}
            _ => self.unused.is_used.store(true, Ordering::Relaxed),
        }
    }

    /// Returns whether this connection is to be closed, because it may belong to a producer that hangs since an earlier
    /// term.
    pub(in crate::api) fn is_stuck_unused(&self, log: &Log, now: Instant) -> bool {
        self.unused.since().is_some_and(|since| now.saturating_duration_since(since) >= WAIT_MAX)
            && log.is_new_leader(NEW_LEADER_MS)
            && log.awaits_producers()
    }

    /// Records that an AddOffsetsToTxn of this connection has succeeded.
    pub(in crate::api) fn added(&self, caller: &Caller, producer_id: i64, now: Instant) {
        if !caller.has(HANGS_BEFORE_ITS_OFFSETS) {
            return;
        }
        let connection = caller.connection;
        let new = || Watch { awaited: Arc::clone(&self.awaited), connection, producer_id: Mutex::new(producer_id) };
        let watch = self.own.get_or_init(new);
        let mut awaited = self.awaited.lock();
        watch.remove_row(&mut awaited);
        *watch.producer_id.lock() = producer_id;
        awaited.insert(producer_id, (connection, now));
    }

    /// Records a TxnOffsetCommit or an EndTxn, on any connection: the producer does not hang.
    pub(in crate::api) fn went_on(&self, producer_id: i64) {
        self.awaited.lock().remove(&producer_id);
    }

    /// Returns whether this connection's producer can get stuck.
    pub(in crate::api) fn is_watched(&self) -> bool {
        self.own.get().is_some() || self.unused.since().is_some()
    }

    /// Returns whether this connection is to be closed.
    pub(in crate::api) fn is_stuck(&self, now: Instant) -> bool {
        let since = self.own.get().and_then(|watch| watch.since(&self.awaited.lock()));
        since.is_some_and(|since| now.saturating_duration_since(since) >= WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn librdkafka(connection: u64) -> Caller {
        Caller { connection: ConnectionId(connection), software: "librdkafka".into(), ..Caller::this_node() }
    }

    #[test]
    fn a_closed_connection_does_not_remove_the_row_of_its_producers_new_connection() {
        let (node, now) = (StuckOffsets::default(), Instant::now());
        let (old, new) = (node.for_connection(), node.for_connection());
        old.added(&librdkafka(1), 7, now);
        new.added(&librdkafka(2), 7, now);
        assert!(!old.is_stuck(now + WAIT_MAX));
        drop(old);
        assert!(!new.is_stuck(now + WAIT_MAX / 2));
        assert!(new.is_stuck(now + WAIT_MAX));
    }

    #[test]
    fn a_connection_has_one_row_until_it_is_closed() {
        let node = StuckOffsets::default();
        let connection = node.for_connection();
        for producer_id in 0..100 {
            connection.added(&librdkafka(1), producer_id, Instant::now());
        }
        assert_eq!(node.awaited.lock().len(), 1);
        drop(connection);
        assert!(node.awaited.lock().is_empty());
    }
}
