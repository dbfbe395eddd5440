//! Detects stale transactional requests by the connection on which they arrive.
//!
//! In TV1, consecutive transactions share one epoch. A request can sit unread on an old connection while the client
//! retries on a new one, and would then be taken for part of the next transaction. So the leader remembers each
//! producer's newest connections, in accept order. It closes an older one without executing its request.
//!
//! This is tracked per producer id and epoch. Requests with an older epoch are fenced anyway.

use crate::types::{ConnectionId, ProducerIdAndEpoch};

/// A class of requests that a client sends on one connection. Clients may use one connection for the coordinator and
/// another for records. TxnOffsetCommit is a class of its own: librdkafka sends it with its records, and aiokafka with
/// its EndTxn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum Class {
    /// AddPartitionsToTxn, AddOffsetsToTxn, EndTxn.
    Coordinator,
    /// TxnOffsetCommit.
    Offsets,
    /// Produce.
    Produce,
}

/// The newest connection of each class for one producer id and epoch.
#[derive(Debug, Default)]
pub(in crate::leader) struct Newest {
    producer: Option<ProducerIdAndEpoch>,
    coordinator: ConnectionId,
    offsets: ConnectionId,
    produce: ConnectionId,
}

impl Newest {
    /// Records a request of the current producer id and epoch. Returns false if its connection is outdated.
    pub fn note(&mut self, producer: ProducerIdAndEpoch, class: Class, connection: ConnectionId) -> bool {
        if self.producer != Some(producer) {
            *self = Self { producer: Some(producer), ..Self::default() };
        }
        let newest = match class {
            Class::Coordinator => &mut self.coordinator,
            Class::Offsets => &mut self.offsets,
            Class::Produce => &mut self.produce,
        };
        *newest = (*newest).max(connection);
        let is_newest = *newest == connection;
        // A connection older than both others in use has been abandoned by the client.
        let given_up = class == Class::Offsets && connection < self.coordinator.min(self.produce);
        is_newest && !given_up
    }
}

/// Detects connections from earlier terms, whose requests may belong to stages that were lost.
///
/// Connections are numbered in accept order, so one number is enough: every connection accepted before the term began
/// counts as outdated. Some are closed needlessly, but reconnecting is cheap.
#[derive(Debug, Default)]
pub(in crate::leader) struct EarlierTerms {
    newest_ever: Option<ConnectionId>,
    closed_up_to: Option<ConnectionId>,
}

impl EarlierTerms {
    /// Marks as outdated all connections up to the newest that carried a transactional request.
    pub fn term_ended(&mut self) {
        self.closed_up_to = self.newest_ever;
    }

    /// Marks as outdated all connections up to `newest`, which were accepted before the term began.
    pub fn term_started(&mut self, newest: ConnectionId) {
        self.closed_up_to = self.closed_up_to.max(Some(newest));
    }

    /// Records a transactional request. Returns false if its connection is from an earlier term.
    pub fn note(&mut self, connection: ConnectionId) -> bool {
        let current = self.closed_up_to.is_none_or(|closed| connection > closed);
        if current {
            self.newest_ever = self.newest_ever.max(Some(connection));
        }
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { producer_id: 1, epoch: 0 };

    #[test]
    fn an_older_connection_is_stale_only_for_the_same_request_class_and_producer_epoch() {
        let mut newest = Newest::default();
        assert!(newest.note(PRODUCER, Class::Coordinator, ConnectionId(2)));
        assert!(newest.note(PRODUCER, Class::Produce, ConnectionId(1)), "another class");
        assert!(newest.note(PRODUCER, Class::Offsets, ConnectionId(1)), "another class");
        assert!(newest.note(PRODUCER, Class::Coordinator, ConnectionId(5)));
        assert!(!newest.note(PRODUCER, Class::Coordinator, ConnectionId(2)));
        let bumped = ProducerIdAndEpoch { epoch: 1, ..PRODUCER };
        assert!(newest.note(bumped, Class::Coordinator, ConnectionId(2)), "another epoch");
    }

    #[test]
    fn txn_offset_commit_may_use_the_produce_or_coordinator_connection_but_no_older_one() {
        let mut newest = Newest::default();
        assert!(newest.note(PRODUCER, Class::Produce, ConnectionId(3)));
        assert!(newest.note(PRODUCER, Class::Coordinator, ConnectionId(4)));
        assert!(!newest.note(PRODUCER, Class::Offsets, ConnectionId(2)), "given up");
        assert!(newest.note(PRODUCER, Class::Offsets, ConnectionId(3)), "as librdkafka");
        assert!(newest.note(PRODUCER, Class::Offsets, ConnectionId(4)), "as aiokafka");
        assert!(!newest.note(PRODUCER, Class::Offsets, ConnectionId(3)), "not the newest of its class");
    }

    #[test]
    fn connections_opened_in_an_earlier_term_cannot_carry_transactional_requests() {
        let mut earlier = EarlierTerms::default();
        assert!(earlier.note(ConnectionId(3)));
        earlier.term_ended();
        assert!(!earlier.note(ConnectionId(3)));
        assert!(!earlier.note(ConnectionId(2)), "it may have carried one");
        assert!(earlier.note(ConnectionId(4)));
        earlier.term_started(ConnectionId(6));
        assert!(!earlier.note(ConnectionId(5)), "it may have been sent before, and not been read");
        assert!(earlier.note(ConnectionId(7)));
    }
}
