//! The partitions of a connection's share sessions. They are kept here, so that every fetch checks its rights to all of
//! them. The leader has the sessions' epochs, and learns of the connection's end from here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::leader::request::Caller;
use crate::leader::request::queues::QueueRequest;
use crate::log::Log;
use crate::types::{ConnectionId, TopicPartition};

/// Beyond this many sessions and partitions, a connection forgets its other sessions. Their clients open them again.
const SESSIONS_MAX: usize = 512;
const PARTITIONS_MAX: usize = crate::state::topics::PARTITIONS_MAX;

/// A group id and a member id.
pub(in crate::api) type SessionKey = (Arc<str>, Arc<str>);

#[derive(Clone, Default)]
pub(in crate::api) struct ShareSessions(Arc<Mutex<Option<Opened>>>);

struct Opened {
    log: Log,
    connection: ConnectionId,
    /// With the topic ids that clients see.
    partitions: BTreeMap<SessionKey, BTreeSet<TopicPartition>>,
}

impl Drop for Opened {
    fn drop(&mut self) {
        drop(self.log.submit(Caller::this_node().into(), QueueRequest::Disconnected(self.connection).into()));
    }
}

impl ShareSessions {
    /// Forgets a session, and returns its partitions.
    pub fn take(&self, key: &SessionKey) -> Option<BTreeSet<TopicPartition>> {
        self.0.lock().as_mut()?.partitions.remove(key)
    }

    pub fn keep(&self, log: &Log, connection: ConnectionId, key: SessionKey, partitions: BTreeSet<TopicPartition>) {
        let mut opened = self.0.lock();
        let known = &mut opened
            .get_or_insert_with(|| Opened { log: log.clone(), connection, partitions: BTreeMap::new() })
            .partitions;
        if known.len() >= SESSIONS_MAX || known.values().map(BTreeSet::len).sum::<usize>() > PARTITIONS_MAX {
            known.clear();
        }
        known.insert(key, partitions);
    }
}
