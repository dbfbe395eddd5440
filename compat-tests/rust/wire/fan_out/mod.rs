//! Many readers on one link: the size of responses, the node's limit, and readers that move to followers.
//!
//! The fixed limit stands for a slow link. These tests start their own nodes, so they return early if `BOOTSTRAP` is
//! set.

mod followers;
mod libraries;
mod limit;
mod moves;
pub mod reader;
mod returns;
mod sizes;
mod slow;

use std::sync::mpsc::{TryRecvError, channel};
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;

use crate::client::{Client, LONG_POLL_MS, NO_PID, batch, fresh};
use crate::harness::http::{page_of, series};
use crate::harness::{Broker, Cluster, found, katomic, until};
use crate::requests::{BROKER, new_topic};
use crate::{fetching, producing};
use reader::{JAVA, Polled, Reader};

const LIMIT: &str = "katomic.network.out.bytes.per.second";
const SPREAD: &str = "katomic.reads.spread";
const SLOW_LINK: &str = "katomic.network.out.bytes.per.second=200000";
const BY_RACK: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
const SENT_BACK: Polled = Polled::Refused(E::NotLeaderOrFollower);

/// Long enough for a leader to find its link full, and for a round of moves.
const ROUND: Duration = Duration::from_secs(6);

/// Appends batches of one record, which has this many bytes.
fn fill(client: &mut Client, topic: &m::TopicName, partition: i32, batches: usize, bytes: usize) {
    let batch = batch(NO_PID, -1, &[&"v".repeat(bytes)]);
    for _ in 0..batches {
        assert_eq!(producing::produce(client, topic, vec![(partition, batch.clone())], 9)[0].error_code, 0);
    }
}

/// Fetches, and returns the bytes of records in the response.
fn fetched_bytes(client: &mut Client, request: &m::FetchRequest) -> usize {
    let parts = client.ask(request, 12).expect("an answer").responses.remove(0).partitions;
    assert!(parts.iter().all(|part| part.error_code == 0));
    parts.iter().flat_map(|part| &part.records).map(|records| records.len()).sum()
}

/// Changes a setting of the cluster. An empty value deletes it.
fn set(client: &mut Client, setting: &str, value: &str) {
    until(setting, || client.try_configure(BROKER, "", &[(setting, value)]).0 == 0);
}

/// Returns a topic of three partitions that every node has. Only the first has records: three batches of 20 kB.
fn backlog(cluster: &Cluster, leader: usize, factor: i16) -> m::TopicName {
    // A leader that stalls refuses writes for a moment, also without an election.
    let topic = found("a topic is filled", || {
        assert_eq!(cluster.await_leader(), leader);
        let (topic, mut client) = (m::TopicName(fresh("backlog")), cluster.connect(leader)?);
        let is_created = client.create_topic(new_topic(&topic, 3).with_replication_factor(factor)) == 0;
        let batch = batch(NO_PID, -1, &[&"v".repeat(20_000)]);
        (is_created && (0..3).all(|_| client.produce(&topic, batch.clone()).error_code == 0)).then_some(topic)
    });
    cluster.await_applied();
    topic
}

fn metric(cluster: &Cluster, node: usize, name: &str) -> f64 {
    series(&page_of(&cluster.node(node).admin, "/metrics").expect("it runs").1, name).unwrap_or(0.0)
}

fn moves(cluster: &Cluster, node: usize, reason: &str) -> f64 {
    metric(cluster, node, &format!(r#"katomic_reader_moves_total{{reason="{reason}"}}"#))
}

/// Calls `work` while three readers that cannot be moved keep the leader's link full.
fn while_full<T>(cluster: &Cluster, leader: usize, work: impl FnOnce() -> T) -> T {
    let request = &fetching::request(&backlog(cluster, leader, 3), &[(0, 0)]);
    std::thread::scope(|scope| {
        let _running = [(); 3].map(|()| {
            let ((running, ended), mut client) = (channel::<()>(), cluster.connect(leader).unwrap());
            scope.spawn(move || {
                while ended.try_recv() == Err(TryRecvError::Empty) {
                    if client.fetch(request, 12).error_code != 0 {
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
            });
            running
        });
        until("the link is full", || metric(cluster, leader, "katomic_network_full") == 1.0);
        work()
    })
}

/// Checks that these readers get records from their node for a whole [`ROUND`].
#[track_caller]
fn assert_served(readers: &mut [Reader]) {
    let began = Instant::now();
    while began.elapsed() < ROUND {
        for reader in readers.iter_mut() {
            assert_eq!(reader.poll_leader(), Polled::Records, "{:?}", reader.profile);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
