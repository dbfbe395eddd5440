//! A response holds about what its network carries in a second.

use std::collections::BTreeSet;

use super::*;
use crate::queues::worker::{Worker, offsets};

const MIB: usize = 1 << 20;
/// The limit until a response has measured the network.
const FIRST_BYTES: usize = 256 << 10;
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
fn a_busy_application_gets_a_small_first_response_and_then_all_that_it_asks_for() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (request, mut client) = (fetch_of_backlog(&broker), broker.connect());
    assert!((BATCH_BYTES..=FIRST_BYTES).contains(&fetched_bytes(&mut client, &request)));
    // It works before it reads a response, as a Java consumer does, and so also fetches late.
    let mut poll = || {
        client.send(&request, 12);
        std::thread::sleep(Duration::from_millis(1_200));
        client.receive_raw().unwrap().1.len()
    };
    until("a response has the whole backlog", || poll() > 40 * BATCH_BYTES);
    assert!(poll() > 40 * BATCH_BYTES);
}

#[test]
fn a_relayed_fetch_of_the_http_proxy_is_not_limited_like_a_first_response() {
    const RELAYED_TAG: &[u8] = &[1, 0xc1, 0x96, 0x01, 0];
    let Some(broker) = Broker::own(&[]) else { return };
    let request = fetch_of_backlog(&broker);
    for (client_id, is_limited) in [("http-proxy", false), ("other", true)] {
        let mut client = broker.connect().named(client_id);
        // ApiVersions v3 without a client id, whose header has the tag of a node that relays.
        let greeting = [&[0, 18, 0, 3, 0, 0, 0, 0, 0, 0], RELAYED_TAG, b"\x05wire\x021\0"].concat();
        client.write(&[&(greeting.len() as u32).to_be_bytes()[..], &greeting].concat());
        client.receive_raw().expect("an answer");
        assert_eq!(fetched_bytes(&mut client, &request) <= FIRST_BYTES, is_limited, "{client_id}");
    }
}

#[test]
fn clients_that_leave_their_responses_unread_take_no_share_of_the_limit() {
    let Some(broker) = Broker::own(&[&format!("{LIMIT}=20000000")]) else { return };
    let request = fetch_of_backlog(&broker);
    let _stalled = [(); 2].map(|()| {
        let mut client = broker.connect();
        (0..3).for_each(|_| _ = client.send(&request.clone().with_min_bytes(8_000_000), 12));
        client
    });
    let mut client = broker.connect();
    until("a response has the whole backlog", || fetched_bytes(&mut client, &request) > 40 * BATCH_BYTES);
}

#[test]
fn a_first_response_exceeds_its_limit_only_for_min_bytes_or_one_large_batch() {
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
fn a_first_share_fetch_acquires_only_what_fits_and_leaves_the_other_records_undelivered() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    fill(&mut client, &topic, 0, 20, BATCH_BYTES);
    let mut worker = Worker::join(broker.connect(), &client.new_share_group(&[]), &topic);
    let mut jobs = worker.poll(500, LONG_POLL_MS);
    assert!((1..=FIRST_BYTES / BATCH_BYTES).contains(&jobs.len()), "{}", jobs.len());
    jobs.extend(worker.take(20 - jobs.len()));
    assert_eq!(offsets(&jobs), Vec::from_iter(0..20));
    assert!(jobs.iter().all(|job| job.deliveries == 1));
}
