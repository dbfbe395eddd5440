//! Detects a Produce that arrives after its sender has given up on it.
//!
//! TCP can deliver such a request seconds later, on a connection that the client has closed. By then the worker has
//! rewound and produced the records again, so staging the request would store them twice. The leader closes an outdated
//! connection without executing its request. A producer that still wants the request sends it again.
//!
//! If a new producer appears in the first batch after a rewind, the leader closes all older connections, and flushes. A
//! new epoch in that batch taints the worker if records are staged.

use std::collections::BTreeMap;

use crate::config::limits;
use crate::types::{ConnectionId, ProducerIdAndEpoch};

/// What the sender of a Produce reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    /// Nothing.
    Current,
    /// A producer began a new epoch after a rewind. So it failed a batch, which may have been staged since the rewind.
    NewEpoch,
    /// A producer appeared after a rewind. It either replaces one that failed a batch, or works beside the others.
    NewProducer,
}

/// The producers of one worker.
#[derive(Debug, Default)]
pub(super) struct Producers {
    /// The newest connection and the highest epoch of each producer id; −1 stands for producers without idempotence.
    newest: BTreeMap<i64, (ConnectionId, i16)>,
    /// Connections before this one may belong to a producer that was replaced.
    oldest_served: ConnectionId,
    /// The worker has fetched its offsets again, and committed no staged records since.
    pub may_have_rewound: bool,
}

impl Producers {
    /// Returns whether the producer has used a newer connection, or may have been replaced.
    pub fn is_outdated(&self, producer: Option<ProducerIdAndEpoch>, connection: ConnectionId) -> bool {
        let known = self.newest.get(&producer.map_or(-1, |producer| producer.producer_id));
        connection < self.oldest_served || known.is_some_and(|(newest, _)| connection < *newest)
    }

    /// Records a Produce whose connection is not outdated.
    pub fn note(&mut self, producer: Option<ProducerIdAndEpoch>, connection: ConnectionId) -> Sender {
        let (id, epoch) = producer.map_or((-1, -1), |producer| (producer.producer_id, producer.epoch));
        let known = self.newest.get(&id).copied();
        if known.is_none() && self.newest.len() >= limits::OUTBOX_PRODUCERS_PER_WORKER_MAX {
            // Forget the oldest idempotent producer. Its sequences still reveal retried requests.
            let oldest = self.newest.range(0..).min_by_key(|(_, newest)| **newest).map(|(id, _)| *id);
            oldest.and_then(|oldest| self.newest.remove(&oldest));
        }
        self.newest.insert(id, (connection, known.map_or(epoch, |(_, highest)| highest.max(epoch))));
        match known {
            None if self.may_have_rewound => {
                self.oldest_served = connection;
                Sender::NewProducer
            }
            Some((_, highest)) if self.may_have_rewound && epoch > highest => Sender::NewEpoch,
            _ => Sender::Current,
        }
    }
}
