//! A response holds about what its connection takes in a second.

use std::collections::BTreeSet;

use super::*;
use crate::queues::worker::{Worker, offsets};

const MIB: usize = 1 << 20;
const BATCH_BYTES: usize = 200_000;

/// Returns a fetch without a session for four partitions of 2 MB.
fn fetch_of_backlog(broker: &Broker) -> m::FetchRequest {
    let (topic, mut client) = (broker.topic(4), broker.connect());
    (0..4).for_each(|partition| fill(&mut client, &topic, partition, 10, BATCH_BYTES));
    let mut request = fetching::request(&topic, &[(0, 0), (1, 0), (2, 0), (3, 0)]);
    request.topics[0].partitions.iter_mut().for_each(|part| part.partition_max_bytes = 50 << 20);
    request
}

#[test]
fn responses_start_at_one_mib_on_each_connection_and_grow_at_most_fourfold() {
    let Some(broker) = Broker::own(&[]) else { return };
    let request = fetch_of_backlog(&broker);
    for _ in 0..2 {
        let mut client = broker.connect();
        let mut last = fetched_bytes(&mut client, &request);
        assert!((MIB - BATCH_BYTES..=MIB).contains(&last), "{last}");
        until("a response has the whole backlog", || {
            let before = std::mem::replace(&mut last, fetched_bytes(&mut client, &request));
            assert!((MIB - BATCH_BYTES..4 * before + BATCH_BYTES).contains(&last), "{last} after {before}");
            last > 40 * BATCH_BYTES
        });
    }
}

#[test]
fn a_first_response_exceeds_one_mib_only_for_min_bytes_or_one_large_batch() {
    let Some(broker) = Broker::own(&[]) else { return };
    let request = fetch_of_backlog(&broker).with_min_bytes(3 << 20).with_max_wait_ms(LONG_POLL_MS);
    let bytes = fetched_bytes(&mut broker.connect(), &request);
    assert!(bytes.abs_diff(3 * MIB) < BATCH_BYTES, "{bytes}");

    let topic = broker.topic_with(1, &[("max.message.bytes", "3000000")]);
    fill(&mut broker.connect(), &topic, 0, 2, 2 * MIB);
    let mut request = fetching::request(&topic, &[(0, 0)]);
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    assert_eq!(fetched_bytes(&mut broker.connect(), &request) / MIB, 2);
}

#[test]
fn every_partition_of_a_slow_reader_gets_a_turn_without_a_session() {
    let Some(broker) = Broker::own(&[&format!("{LIMIT}=1200000")]) else { return };
    let (request, mut client, mut served) = (fetch_of_backlog(&broker), broker.connect(), BTreeSet::new());
    for _ in 0..4 {
        let mut parts =
            Vec::from_iter(client.ask(&request, 12).unwrap().responses.into_iter().flat_map(|it| it.partitions));
        assert_eq!(parts.len(), 4);
        parts.retain(|part| part.records.as_ref().is_some_and(|records| !records.is_empty()));
        assert!(parts.len() < 4, "the response is not cut");
        served.extend(parts.iter().map(|part| part.partition_index));
    }
    assert_eq!(served, [0, 1, 2, 3].into());
}

#[test]
fn a_first_share_fetch_acquires_one_mib_and_leaves_the_other_records_undelivered() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    fill(&mut client, &topic, 0, 20, BATCH_BYTES);
    let mut worker = Worker::join(broker.connect(), &client.new_share_group(&[]), &topic);
    let mut jobs = worker.poll(500, LONG_POLL_MS);
    assert!((1..=MIB / BATCH_BYTES).contains(&jobs.len()), "{}", jobs.len());
    jobs.extend(worker.take(20 - jobs.len()));
    assert_eq!(offsets(&jobs), Vec::from_iter(0..20));
    assert!(jobs.iter().all(|job| job.deliveries == 1));
}
