//! Slow readers of small batches take a bounded amount of memory, and no files of their own.

use std::net::TcpStream;

use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;

const READERS: usize = 1_000;
const PARTITIONS: i32 = 4;
/// Each partition then has more than the MiB that a fetch asks of it.
const BATCHES: usize = 2_000;
/// The limit on the records of all responses, and half as much again for the connections and the allocator.
const GROWTH_BYTES_MAX: u64 = 384 << 20;

fn records_of_next(client: &mut Client) -> Vec<Bytes> {
    let parts = client.receive::<m::FetchRequest>(12).expect("a response").1.responses.remove(0).partitions;
    assert!(parts.iter().all(|part| part.error_code == 0));
    let of = |partition| parts.iter().find(|part| part.partition_index == partition).unwrap().records.clone();
    (0..PARTITIONS).map(|partition| of(partition).unwrap_or_default()).collect()
}

/// Returns a fetch of an outbox's backlog, and its records.
fn fetch_of_small_batches(broker: &Broker) -> (m::FetchRequest, Vec<Bytes>) {
    let (topic, mut client) = (broker.topic(PARTITIONS), broker.connect());
    let parts = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, batch(NO_PID, -1, &[&"v".repeat(512)]))));
    for _ in 0..BATCHES {
        assert!(producing::produce(&mut client, &topic, parts.clone(), 9).iter().all(|part| part.error_code == 0));
    }
    let from_the_start = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, 0)));
    // Without such a minimum, the first response of a connection is small.
    let request = fetching::request(&topic, &from_the_start).with_min_bytes(4 << 20).with_max_wait_ms(1);
    let whole = found("a response has a MiB of each partition", || {
        client.send(&request, 12);
        Some(records_of_next(&mut client)).filter(|parts| parts.iter().all(|part| part.len() > 1_000_000))
    });
    (request, whole)
}

#[test]
fn a_thousand_slow_readers_of_small_batches_stay_within_the_limits_on_memory_and_open_files() {
    let Some(broker) = Broker::own(&[]) else { return };
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let (request, whole) = fetch_of_small_batches(&broker);
    let (bytes_before, files_before) = (broker.resident_bytes().unwrap(), broker.open_files().unwrap());
    let sockets = Vec::from_iter((0..READERS).map(|_| TcpStream::connect(broker.addr()).unwrap()));
    sockets.iter().for_each(|socket| _ = Client::over(socket.try_clone().unwrap()).send(&request, 12));
    assert!(sockets.iter().all(|socket| socket.peek(&mut [0]).unwrap() == 1), "every response has begun");

    let growth = broker.resident_bytes().unwrap().saturating_sub(bytes_before);
    assert!(growth < GROWTH_BYTES_MAX, "{growth} bytes for requests of 4 GB");
    // Besides the sockets, a partition may open its log and its two indexes.
    let files = broker.open_files().unwrap() - files_before;
    assert!(files <= READERS + 3 * PARTITIONS as usize, "{files} more open files");

    let mut prompt = broker.connect();
    prompt.send(&request, 12);
    // The first responses come from files, and the later ones hold the memory. Until that is free again, the node
    // closes readers that stall.
    for mut reader in std::iter::once(prompt).chain(sockets.into_iter().rev().map(Client::over)) {
        let parts = records_of_next(&mut reader);
        assert!(parts.iter().any(|part| !part.is_empty()), "every response has at least one batch");
        assert!(parts.iter().zip(&whole).all(|(part, whole)| whole.starts_with(part)), "other records have arrived");
    }
}
