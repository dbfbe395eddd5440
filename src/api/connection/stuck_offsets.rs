//! Wakes a librdkafka producer that hangs between AddOffsetsToTxn and TxnOffsetCommit.
//!
//! The producer caches its group's coordinator. Since version 2.10, it also drops a broker that Metadata no longer
//! lists, and 2.16 drops all brokers when none answers. `send_offsets_to_transaction` then waits for the dropped
//! coordinator without a timeout (librdkafka's issue 5511).
//!
//! It looks for the coordinator again only when one of its connections opens or closes, and at most once a second. The
//! attempt is wasted unless it has a connection besides the one to its transaction coordinator. So that one is the one
//! to close. The producer always opens it again, and the transaction stays open.
//!
//! **A node closes an idle connection on which such a producer may be waiting.** That is so after AddOffsetsToTxn,
//! until the offsets arrive. It is also so from the handshake of a *reopened* connection until the client uses it,
//! because no log need show what the producer asked on the connection before. Every node does this, whether it leads,
//! follows or is a proxy.
//!
//! librdkafka numbers the requests to each broker, and continues after a lost connection. The correlation ids thus show
//! which connection is a reopened one, and which one it replaces. A client that is merely idle looks like one that
//! hangs, so it is left alone after [`WAITS`].

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::api::Reply;
use crate::leader::request::Caller;
use crate::leader::request::habits::{DROPS_ALL_BROKERS, DROPS_UNLISTED_BROKERS, HANGS_BEFORE_ITS_OFFSETS};
use crate::types::{ConnectionId, Term};

/// How long each connection in a row stays open. One close is usually enough, but its attempt can be wasted.
const WAITS: [Duration; 3] = [Duration::from_secs(2), Duration::from_secs(2), Duration::from_secs(4)];
/// A producer that hangs has sent at least ApiVersions, InitProducerId and AddOffsetsToTxn.
const REQUESTS_MIN: i32 = 3;
/// How many requests may go to other nodes before a load balancer returns the client to this one.
const REQUESTS_ELSEWHERE_MAX: i32 = 64;
/// A connection that ends after such a silence was closed for being idle.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// How long an ended connection is remembered. librdkafka waits up to 10 s before it connects again.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);
const REMEMBERED_MAX: usize = 4_096;
/// How long a producer gets to send its offsets before a Produce closes their connection.
const CLOSED_AFTER: Duration = Duration::from_millis(100);

/// Returns whether this client can drop a coordinator in a cluster of so many nodes.
pub(in crate::api) fn drops_brokers(caller: &Caller, nodes: usize) -> bool {
    caller.has(if nodes > 1 { DROPS_UNLISTED_BROKERS } else { DROPS_ALL_BROKERS })
}

/// One connection's handle to what the node knows about its producers.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct StuckOffsets(Arc<Connection>);

#[derive(Debug, Default)]
struct Connection {
    /// Locked after `own`.
    node: Arc<Mutex<Producers>>,
    own: Mutex<Own>,
}

#[derive(Debug, Default)]
struct Producers {
    /// By producer id: the connection of an AddOffsetsToTxn that no TxnOffsetCommit has followed. The two requests
    /// arrive on different connections.
    awaited: HashMap<i64, ConnectionId>,
    /// The ended connections whose successors inherit their closes, by client and last correlation id.
    ended: BTreeMap<(u64, i32, ConnectionId), Ended>,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    at: Instant,
    /// How many of [`WAITS`] are used up.
    closes: usize,
    /// By how much the successor's first correlation id may exceed the last one.
    reach: i32,
}

#[derive(Debug, Default)]
struct Own {
    /// The correlation id and the time of the latest request.
    latest: Option<(i32, Instant)>,
    /// For a client that can hang: a hash of its client id and of the term at its handshake, and this connection. The
    /// host is left out, because a load balancer has several.
    client: Option<(u64, ConnectionId)>,
    wait: Option<Wait>,
}

/// Why a producer may be waiting on a connection.
#[derive(Clone, Copy, Debug)]
enum Wait {
    /// It has sent AddOffsetsToTxn, which this node has not accepted. Behind a proxy, the leader decides.
    Asked,
    /// This node has accepted that request.
    Added { producer_id: i64, connection: ConnectionId, since: Instant },
    /// The connection replaces another, and is unused. This node has closed so many before it.
    Reopened { closes: usize, since: Instant },
}

/// What [`StuckOffsets::gives_up`] may ask about a connection's surroundings.
pub(in crate::api) trait Surroundings {
    /// Returns whether the cluster has a leader and a transactional id, so that there can be a producer to wake.
    fn can_wake(&self) -> bool;
    /// Returns whether this proxy's connection to the leader has ended.
    fn is_relay_cut(&self) -> bool;
}

impl Producers {
    fn remember(&mut self, own: &Own, ended: Ended) {
        let Some(((client, connection), (last_id, _))) = own.client.zip(own.latest) else { return };
        if self.ended.len() >= REMEMBERED_MAX {
            self.ended.retain(|_, other| ended.at.saturating_duration_since(other.at) < REMEMBERED_FOR);
        }
        if self.ended.len() >= REMEMBERED_MAX {
            self.ended.pop_first();
        }
        self.ended.insert((client, last_id, connection), ended);
    }

    /// Returns the closes of the connection that one with this first correlation id replaces, and forgets that one.
    fn inherit(&mut self, client: u64, first_id: i32, now: Instant) -> usize {
        let near = (client, first_id - REQUESTS_ELSEWHERE_MAX, ConnectionId(0))
            ..=(client, first_id - 1, ConnectionId(u64::MAX));
        let nearest = self.ended.range(near).rev().find(|((_, last_id, _), ended)| {
            first_id - last_id <= ended.reach && now.saturating_duration_since(ended.at) < REMEMBERED_FOR
        });
        let key = nearest.map(|(key, _)| *key);
        key.and_then(|key| self.ended.remove(&key)).map_or(0, |ended| ended.closes)
    }
}

impl Connection {
    fn set_wait(&self, own: &mut Own, wait: Option<Wait>) {
        if let Some(Wait::Added { producer_id, connection, .. }) = std::mem::replace(&mut own.wait, wait) {
            let awaited = &mut self.node.lock().awaited;
            if awaited.get(&producer_id) == Some(&connection) {
                awaited.remove(&producer_id);
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut own = std::mem::take(self.own.get_mut());
        let at = Instant::now();
        // An idle client opens its connection again after each `connections.max.idle.ms`.
        if own.wait.is_none() && own.latest.is_some_and(|(_, since)| at.saturating_duration_since(since) >= IDLE_AFTER)
        {
            self.node.lock().remember(&own, Ended { at, closes: WAITS.len(), reach: 1 });
        }
        self.set_wait(&mut own, None);
    }
}

impl StuckOffsets {
    /// Returns a handle for a new connection.
    pub(in crate::api) fn for_connection(&self) -> Self {
        Self(Arc::new(Connection { node: Arc::clone(&self.0.node), own: Mutex::default() }))
    }

    /// Records a request of this connection, before it is handled or relayed.
    pub(in crate::api) fn note_request(&self, caller: &Caller, key: ApiKey, correlation_id: i32, now: Instant) {
        let own = &mut *self.0.own.lock();
        own.latest = Some((correlation_id, now));
        match key {
            // A producer sends these while it hangs: Metadata on any new connection, and the rest for its last records.
            ApiKey::ApiVersions
            | ApiKey::SaslHandshake
            | ApiKey::SaslAuthenticate
            | ApiKey::Metadata
            | ApiKey::AddPartitionsToTxn => {}
            ApiKey::AddOffsetsToTxn if caller.has(HANGS_BEFORE_ITS_OFFSETS) => self.0.set_wait(own, Some(Wait::Asked)),
            _ => self.0.set_wait(own, None),
        }
    }

    /// Records that the latest request was the ApiVersions of a librdkafka that [`drops_brokers`].
    pub(in crate::api) fn greeted(&self, caller: &Caller, term: Term) {
        let own = &mut *self.0.own.lock();
        let Some((first_id, since)) = own.latest.filter(|_| own.client.is_none()) else { return };
        let mut hasher = DefaultHasher::new();
        (&caller.client_id, term.0).hash(&mut hasher);
        let client = hasher.finish();
        own.client = Some((client, caller.connection));
        if first_id > REQUESTS_MIN {
            let closes = self.0.node.lock().inherit(client, first_id, since);
            self.0.set_wait(own, (closes < WAITS.len()).then_some(Wait::Reopened { closes, since }));
        }
    }

    /// Records that this node has accepted the connection's AddOffsetsToTxn.
    pub(in crate::api) fn added(&self, connection: ConnectionId, producer_id: i64, since: Instant) {
        let own = &mut *self.0.own.lock();
        if matches!(own.wait, Some(Wait::Asked)) {
            own.wait = Some(Wait::Added { producer_id, connection, since });
            self.0.node.lock().awaited.insert(producer_id, connection);
        }
    }

    /// Records a TxnOffsetCommit on any connection: the producer has found its group's coordinator.
    pub(in crate::api) fn went_on(&self, producer_id: i64) {
        self.0.node.lock().awaited.remove(&producer_id);
    }

    /// Delays the close that may take the place of a Produce's response, as on a connection from an earlier term.
    ///
    /// The producer has just learnt of the new leader, so it is about to send its offsets on the same connection. It
    /// repeats a TxnOffsetCommit that it has sent. But the close can make it drop all brokers, and one that is still
    /// queued then fails the transaction with _DESTROY_BROKER.
    pub(in crate::api) fn closing_late(&self, key: ApiKey, reply: Reply) -> Reply {
        match reply {
            Reply::Later(pending) if key == ApiKey::Produce && self.0.own.lock().client.is_some() => {
                Reply::later(async move {
                    let response = pending.await;
                    if response.is_err() {
                        Box::pin(tokio::time::sleep(CLOSED_AFTER)).await;
                    }
                    response
                })
            }
            reply => reply,
        }
    }

    /// Returns whether a producer may be waiting on this connection.
    pub(in crate::api) fn is_watched(&self) -> bool {
        self.0.own.lock().wait.is_some()
    }

    /// Returns whether this idle connection is to be closed now, and if so counts the close.
    pub(in crate::api) fn gives_up(&self, surroundings: &impl Surroundings, now: Instant) -> bool {
        let wait = self.0.own.lock().wait;
        let has_waited = |since, closes: usize| now.saturating_duration_since(since) >= WAITS[closes];
        match wait {
            Some(Wait::Asked) => surroundings.is_relay_cut(),
            Some(Wait::Added { producer_id, connection, since }) => {
                has_waited(since, 0) && self.0.node.lock().awaited.get(&producer_id) == Some(&connection)
            }
            Some(Wait::Reopened { closes, since }) if has_waited(since, closes) && surroundings.can_wake() => {
                let own = self.0.own.lock();
                self.0.node.lock().remember(&own, Ended { at: now, closes: closes + 1, reach: REQUESTS_ELSEWHERE_MAX });
                true
            }
            Some(Wait::Reopened { .. }) | None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Api;
    use crate::leader::request::software::Software;

    const SECOND: Duration = Duration::from_secs(1);

    struct Around {
        can_wake: bool,
        is_relay_cut: bool,
    }

    const USUAL: Around = Around { can_wake: true, is_relay_cut: false };

    impl Surroundings for Around {
        fn can_wake(&self) -> bool {
            self.can_wake
        }

        fn is_relay_cut(&self) -> bool {
            self.is_relay_cut
        }
    }

    /// A connection of librdkafka. It sends all its requests at `opened`.
    struct Client {
        watch: StuckOffsets,
        caller: Caller,
        next_id: i32,
        opened: Instant,
    }

    impl Client {
        fn new(node: &StuckOffsets, first_id: i32) -> Self {
            Self::with(node, first_id, ("rdkafka", Term(1)), Instant::now())
        }

        fn with(node: &StuckOffsets, first_id: i32, (client_id, term): (&str, Term), opened: Instant) -> Self {
            let (connection, client_id) = (Api::next_connection_id(), client_id.into());
            let caller = Caller { connection, client_id, software: "librdkafka".into(), ..Caller::this_node() };
            let mut client = Self { watch: node.for_connection(), caller, next_id: first_id, opened };
            client.send(ApiKey::ApiVersions);
            client.watch.greeted(&client.caller, term);
            client
        }

        fn send(&mut self, key: ApiKey) {
            self.watch.note_request(&self.caller, key, self.next_id, self.opened);
            self.next_id += 1;
        }

        fn add_offsets(&mut self, producer_id: i64) {
            self.send(ApiKey::AddOffsetsToTxn);
            self.watch.added(self.caller.connection, producer_id, self.opened);
        }

        /// Returns after how many seconds the node closes it.
        fn closed_after(&self) -> Option<u32> {
            (0..20).find(|seconds| self.watch.gives_up(&USUAL, self.opened + SECOND * *seconds))
        }
    }

    /// Returns how long each connection of a silent client lasts, if it turns to `nodes` in rotation.
    fn closes_in_a_row(nodes: &[StuckOffsets], mut first_id: i32) -> Vec<u32> {
        let closed = |node| {
            let mut client = Client::new(node, first_id);
            client.send(ApiKey::Metadata);
            first_id = client.next_id;
            client.closed_after()
        };
        nodes.iter().cycle().take(100).map_while(closed).collect()
    }

    #[test]
    fn a_connection_is_closed_after_add_offsets_unless_the_producer_goes_on() {
        let node = StuckOffsets::default();
        let [mut stuck, mut slow, mut aborted, mut java] = [(); 4].map(|()| Client::new(&node, 1));
        java.caller.software = "apache-kafka-java".into();
        for (producer_id, client) in (0..).zip([&mut stuck, &mut slow, &mut aborted, &mut java]) {
            client.add_offsets(producer_id);
        }
        stuck.send(ApiKey::AddPartitionsToTxn);
        node.went_on(1);
        aborted.send(ApiKey::EndTxn);
        assert_eq!([stuck, slow, aborted, java].map(|client| client.closed_after()), [Some(2), None, None, None]);
    }

    #[test]
    fn only_a_reopened_connection_is_closed_without_add_offsets_and_only_until_it_is_used() {
        let closed_after = |first_id, keys: &[ApiKey]| {
            let mut client = Client::new(&StuckOffsets::default(), first_id);
            keys.iter().for_each(|key| client.send(*key));
            client.closed_after()
        };
        let while_hanging = [ApiKey::SaslHandshake, ApiKey::Metadata, ApiKey::AddPartitionsToTxn];
        assert_eq!(closed_after(4, &while_hanging), Some(2));
        for first_id in [i32::MIN, 0, 1, 3] {
            assert_eq!(closed_after(first_id, &while_hanging), None);
        }
        for key in [ApiKey::FindCoordinator, ApiKey::Produce, ApiKey::Heartbeat, ApiKey::InitProducerId, ApiKey::EndTxn]
        {
            assert_eq!(closed_after(4, &[key, ApiKey::Metadata]), None, "{key:?}");
        }
    }

    #[test]
    fn a_silent_client_loses_three_connections_at_each_node() {
        assert_eq!(closes_in_a_row(&[StuckOffsets::default()], 50), [2, 2, 4]);
        let balanced = [(); 3].map(|()| StuckOffsets::default());
        assert_eq!(closes_in_a_row(&balanced, 50), [2, 2, 2, 2, 2, 2, 4, 4, 4]);
    }

    #[test]
    fn closes_count_only_for_the_same_client_in_the_same_term_and_for_a_while() {
        let now = Instant::now();
        for (first_id, client, opened, expected) in [
            (53, ("rdkafka", Term(1)), now, None),
            (52, ("rdkafka", Term(1)), now, Some(2)),
            (500, ("rdkafka", Term(1)), now, Some(2)),
            (53, ("other", Term(1)), now, Some(2)),
            (53, ("rdkafka", Term(2)), now, Some(2)),
            (53, ("rdkafka", Term(1)), now + REMEMBERED_FOR * 2, Some(2)),
        ] {
            let node = StuckOffsets::default();
            assert!((50..53).all(|first_id| Client::new(&node, first_id).closed_after().is_some()));
            assert_eq!(Client::with(&node, first_id, client, opened).closed_after(), expected, "{first_id} {client:?}");
        }
    }

    #[test]
    fn a_close_is_saved_until_it_can_wake_a_producer() {
        let client = Client::new(&StuckOffsets::default(), 50);
        assert!(!client.watch.gives_up(&Around { can_wake: false, ..USUAL }, client.opened + SECOND * 60));
        assert_eq!(client.closed_after(), Some(2));
    }

    #[test]
    fn the_successor_of_an_idle_connection_is_kept_unless_its_producer_was_waiting() {
        let long_ago = Instant::now() - IDLE_AFTER;
        for (is_waiting, first_id, expected) in [(false, 12, None), (false, 13, Some(2)), (true, 12, Some(2))] {
            let node = StuckOffsets::default();
            let mut idle = Client::with(&node, 10, ("rdkafka", Term(1)), long_ago);
            if is_waiting {
                idle.add_offsets(7)
            } else {
                idle.send(ApiKey::EndTxn)
            }
            drop(idle);
            assert_eq!(Client::new(&node, first_id).closed_after(), expected);
        }
    }

    #[test]
    fn a_proxy_closes_the_connection_of_add_offsets_when_the_leader_has() {
        let cut = Around { is_relay_cut: true, ..USUAL };
        let mut client = Client::new(&StuckOffsets::default(), 1);
        client.send(ApiKey::AddOffsetsToTxn);
        assert_eq!(client.closed_after(), None);
        assert!(client.watch.gives_up(&cut, client.opened));
        client.send(ApiKey::EndTxn);
        assert!(!client.watch.gives_up(&cut, client.opened));
    }

    #[test]
    fn a_closed_connection_does_not_end_the_wait_of_its_producers_new_connection() {
        let node = StuckOffsets::default();
        let [mut old, mut new] = [(); 2].map(|()| Client::new(&node, 1));
        old.add_offsets(7);
        new.add_offsets(7);
        assert_eq!(old.closed_after(), None);
        drop(old);
        assert_eq!(new.closed_after(), Some(2));
    }

    #[test]
    fn the_nodes_tables_are_bounded() {
        let node = StuckOffsets::default();
        let mut client = Client::new(&node, 1);
        (0..100).for_each(|producer_id| client.add_offsets(producer_id));
        assert_eq!(node.0.node.lock().awaited.len(), 1);
        drop(client);
        assert!(node.0.node.lock().awaited.is_empty());
        assert!((0..REMEMBERED_MAX + 10).all(|_| Client::new(&node, i32::MAX - 1).closed_after().is_some()));
        assert_eq!(node.0.node.lock().ended.len(), REMEMBERED_MAX);
    }

    #[test]
    fn a_version_drops_the_only_node_later_than_one_of_several() {
        let of = |version| Caller { software: Software::new("librdkafka", version), ..Caller::this_node() };
        assert_eq!(["2.9.9", "2.10.0"].map(|version| drops_brokers(&of(version), 3)), [false, true]);
        assert_eq!(["2.15.1", "2.16.0"].map(|version| drops_brokers(&of(version), 1)), [false, true]);
    }
}
