//! ShareFetch and ShareAcknowledge in both versions: share sessions, acknowledgements and their errors.

use std::ops::RangeInclusive;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::share_fetch_request::ForgottenTopic;
use kafka_protocol::messages::{self as m, ShareFetchRequest};
use uuid::Uuid;

use super::worker::{ACCEPT, Ack, REJECT, RELEASE, RENEW, attempts, jobs_of, offsets};
use super::{Queue, group_id};
use crate::harness::Broker;

#[test]
fn workers_share_a_partition_and_only_released_records_return() {
    let Some(broker) = Broker::own(&[]) else { return };
    for version in 1..=2 {
        let mut queue = Queue::new(&broker, &[]);
        let (mut first, mut second) = (queue.worker(), queue.worker());
        (first.version, second.version) = (version, version);
        queue.add(4);
        queue.add(2);
        assert_eq!(offsets(&first.take(4)), [0, 1, 2, 3]);
        assert_eq!(offsets(&second.take(2)), [4, 5]);
        assert_eq!(first.acknowledge(&[(0..=2, &[ACCEPT, RELEASE, REJECT])]), 0);
        assert_eq!(queue.start_and_lag(), (1, 4));

        let response = second.fetch(&second.request(&[(4..=5, &[ACCEPT])]));
        assert_eq!((attempts(&jobs_of(&response)), response.acquisition_lock_timeout_ms), (vec![(1, 2)], 30_000));
        first.leave();
        assert_eq!(attempts(&second.take(1)), [(3, 2)]);

        // The fetch that closes a session acknowledges, releases the rest, and acquires nothing.
        queue.add(1);
        let closing = second.request(&[(1..=1, &[ACCEPT])]).with_share_session_epoch(-1);
        assert_eq!(jobs_of(&second.fetch(&closing)), []);
        assert_eq!(second.acknowledge(&[]), E::ShareSessionNotFound.code());
        assert_eq!(attempts(&queue.worker().take(2)), [(3, 3), (6, 1)]);
    }
}

#[test]
fn a_bad_acknowledgement_changes_nothing_in_its_partition() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::new(&broker, &[]);
    let (mut worker, mut other) = (queue.worker(), queue.worker());
    queue.add(5);
    worker.take(4);
    other.take(1);
    worker.ack(3..=3, ACCEPT);
    let cases: &[(&str, &[Ack<'_>], E)] = &[
        ("reversed", &[(RangeInclusive::new(1, 0), &[ACCEPT])], E::InvalidRequest),
        ("negative", &[(-1..=0, &[ACCEPT])], E::InvalidRequest),
        ("overlapping", &[(0..=1, &[ACCEPT]), (1..=2, &[ACCEPT])], E::InvalidRequest),
        ("descending", &[(2..=2, &[ACCEPT]), (0..=0, &[ACCEPT])], E::InvalidRequest),
        ("no type", &[(0..=0, &[])], E::InvalidRequest),
        ("too few types", &[(0..=2, &[ACCEPT, ACCEPT])], E::InvalidRequest),
        ("an unknown type", &[(0..=1, &[ACCEPT, 5])], E::InvalidRequest),
        ("a negative type", &[(0..=0, &[-1])], E::InvalidRequest),
        ("a renewal without its flag", &[(0..=0, &[RENEW])], E::InvalidRequest),
        ("up to the last offset", &[(0..=i64::MAX, &[ACCEPT])], E::InvalidRequest),
        ("never delivered", &[(0..=i64::MAX - 1, &[ACCEPT])], E::InvalidRequest),
        ("settled", &[(0..=3, &[ACCEPT])], E::InvalidRecordState),
        ("another member's", &[(0..=0, &[ACCEPT]), (4..=4, &[ACCEPT])], E::InvalidRecordState),
    ];
    for version in 1..=2 {
        worker.version = version;
        for (case, acks, error) in cases {
            assert_eq!(worker.acknowledge(acks), error.code(), "{case}, v{version}");
            let part = worker.fetch(&worker.request(acks)).responses.remove(0).partitions.remove(0);
            assert_eq!((part.error_code, part.acknowledge_error_code), (0, error.code()), "{case}, v{version}");
        }
    }
    assert_eq!(queue.start_and_lag(), (0, 4));
    worker.ack(0..=2, ACCEPT);
}

#[test]
fn a_bad_session_request_is_refused_and_the_session_goes_on() {
    type Change = fn(ShareFetchRequest) -> ShareFetchRequest;
    let Some(broker) = Broker::own(&[]) else { return };
    let cases: [(Change, E); 8] = [
        (|it| it.with_group_id(None), E::InvalidRequest),
        (|it| it.with_group_id(Some(group_id(""))), E::InvalidRequest),
        (|it| it.with_member_id(None), E::InvalidRequest),
        (|it| it.with_share_session_epoch(0), E::InvalidRequest),
        (|it| it.with_share_session_epoch(7), E::InvalidShareSessionEpoch),
        (|it| it.with_share_session_epoch(i32::MIN), E::InvalidShareSessionEpoch),
        (|it| it.with_member_id(Some("other".into())), E::ShareSessionNotFound),
        (|it| it.with_group_id(Some(group_id("other"))).with_share_session_epoch(-1), E::ShareSessionNotFound),
    ];
    for version in 1..=2 {
        let mut queue = Queue::new(&broker, &[]);
        let mut worker = queue.worker();
        worker.version = version;
        assert_eq!(worker.acknowledge(&[]), E::InvalidShareSessionEpoch.code(), "only a fetch opens a session");
        queue.add(1);
        worker.take(1);
        for (at, (change, error)) in cases.iter().enumerate() {
            let response = worker.fetch(&change(worker.request(&[(0..=0, &[ACCEPT])])));
            assert_eq!((response.error_code, response.responses.len()), (error.code(), 0), "case {at}, v{version}");
        }
        worker.ack(0..=0, RELEASE);
        let negative = worker.request(&[]).with_max_wait_ms(-1).with_min_bytes(-1).with_max_bytes(-1);
        assert_eq!(jobs_of(&worker.fetch(&negative.with_max_records(-1))), []);
        assert_eq!(attempts(&worker.poll(i32::MAX, i32::MAX)), [(0, 2)]);

        let known = worker.topic_id;
        for (id, index, error) in [
            (known, 1, E::UnknownTopicOrPartition),
            (known, -1, E::UnknownTopicOrPartition),
            (Uuid::nil(), 0, E::UnknownTopicId),
        ] {
            (worker.topic_id, worker.partitions, worker.session_epoch) = (id, vec![index], 0);
            let response = worker.fetch(&worker.request(&[]).with_max_wait_ms(100_000));
            assert_eq!(response.responses[0].partitions[0].error_code, error.code());
            assert_eq!(worker.acknowledge(&[(0..=0, &[ACCEPT])]), error.code());
        }
    }
}

#[test]
fn a_session_remembers_its_partitions_until_they_are_forgotten_or_deleted() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::new(&broker, &[]);
    let mut worker = queue.worker();
    queue.add(3);
    worker.take(1);
    let forgotten = ForgottenTopic::default().with_topic_id(worker.topic_id).with_partitions(vec![0]);
    for (forgets, expected) in [(vec![], &[1][..]), (vec![forgotten], &[]), (vec![], &[])] {
        let request = worker.request(&[]).with_topics(Vec::new()).with_forgotten_topics_data(forgets);
        assert_eq!(offsets(&jobs_of(&worker.fetch(&request.with_max_records(1)))), expected);
    }
    assert_eq!(offsets(&worker.take(1)), [2]);
    assert_eq!(queue.client.delete_topic(&queue.topic), 0);
    let response = worker.fetch(&worker.request(&[]).with_topics(Vec::new()));
    assert_eq!(response.responses[0].partitions[0].error_code, E::UnknownTopicId.code());
}

#[test]
fn version_2_limits_records_strictly_and_renews_locks() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::new(&broker, &[]);
    let mut worker = queue.worker();
    (0..3).for_each(|_| queue.add(3));
    for (version, mode, expected) in [(1, 0, &[0, 1, 2][..]), (2, 0, &[3, 4, 5]), (2, 1, &[6, 7])] {
        (worker.version, worker.mode) = (version, mode);
        assert_eq!(offsets(&worker.poll(2, 10_000)), expected);
    }
    for (mode, renews) in [(2, false), (1, true)] {
        (worker.mode, worker.renews) = (mode, renews);
        assert_eq!(worker.fetch(&worker.request(&[])).error_code, E::InvalidRequest.code());
    }
    let renewal = worker.request(&[(0..=1, &[ACCEPT, RENEW])]).with_max_records(0).with_max_bytes(0);
    assert_eq!(jobs_of(&worker.fetch(&renewal)), []);
    worker.ack(1..=7, RENEW);
    assert_eq!(queue.start_and_lag(), (1, 8));
    queue.client.configure_group(&queue.group, &[("share.renew.acknowledge.enable", "false")]);
    assert_eq!(worker.acknowledge(&[(1..=1, &[RENEW])]), E::InvalidRecordState.code());
}

#[test]
fn an_unserved_version_or_a_malformed_body_closes_only_its_connection() {
    let Some(broker) = Broker::own(&[]) else { return };
    let listed = broker.connect().ask(&crate::client::hello("wire"), 4).unwrap().api_keys;
    for (key, min, max) in [(76, 1, 1), (77, 1, 1), (78, 1, 2), (79, 1, 2), (90, 0, 1), (91, 0, 0), (92, 0, 0)] {
        assert!(listed.iter().any(|it| (it.api_key, it.min_version, it.max_version) == (key, min, max)), "{key}");
        for (version, body) in
            (min - 1..=max + 1).flat_map(|it| [(it, &b"\x02g\x02m"[..]), (it, b"\xff\xff\xff\xff\x07")])
        {
            let mut client = broker.connect();
            client.send_raw(key, version, body);
            assert!(client.is_closed(), "{key} v{version}");
        }
    }
    let long = m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup::default();
    let long = vec![long.with_group_id(group_id(&"g".repeat(70_000)))];
    assert_eq!(broker.connect().ask(&m::DescribeShareGroupOffsetsRequest::default().with_groups(long), 0), None);
    assert!(!broker.log().contains("panic"), "{}", broker.log());
}
