//! Which records a ShareFetch returns: where a queue starts, the limits in bytes, codecs and segment files.

use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;

use super::worker::{ACCEPT, RELEASE, Worker, attempts, jobs_of, offsets};
use super::{FROM_EARLIEST, Queue};
use crate::client::{CODECS, NO_PID, batch, batch_at, batch_of, now_ms, records_of};
use crate::harness::Broker;
use crate::retention::{HOUR_MS, delete};

#[test]
fn a_queue_starts_where_the_groups_offset_reset_says() {
    let Some(broker) = Broker::own(&[]) else { return };
    let aged = [4, 3, 2, 1].map(|hours| ("old", now_ms() - hours * HOUR_MS));
    let cases = [
        ("", 4),
        ("latest", 4),
        ("earliest", 1),
        ("by_duration:PT150M", 2),
        ("by_duration:PT1M", 4),
        ("by_duration:P36500D", 1),
    ];
    for (reset, start) in cases {
        let mut queue = Queue::new(&broker, &[]);
        queue.client.configure_group(&queue.group, &[(FROM_EARLIEST.0, reset)]);
        queue.write(0, batch_at(NO_PID, 0, &aged, Compression::None));
        assert_eq!(delete(&mut queue.client, &queue.topic, 0, 1, 2), (0, 1));
        let mut worker = queue.worker();
        assert_eq!(offsets(&worker.poll(10, 0)), Vec::from_iter(start..4), "{reset}");
        queue.add(1);
        assert_eq!(offsets(&worker.take(1)), [4], "{reset}");
        assert_eq!(queue.start_and_lag(), (start, 5 - start), "{reset}");
    }
}

#[test]
fn a_fetch_waits_for_min_bytes_and_locks_nothing_meanwhile() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::new(&broker, &[]);
    let (mut worker, mut other) = (queue.worker(), queue.worker());
    queue.add(1);
    let (began, request) = (Instant::now(), worker.request(&[]).with_min_bytes(5_000).with_max_wait_ms(200));
    assert_eq!(offsets(&jobs_of(&worker.fetch(&request))), [0]);
    assert!(began.elapsed() >= Duration::from_millis(190));

    queue.add(2);
    worker.begin_long_poll(broker.admin().unwrap(), 5_000);
    assert_eq!(offsets(&other.take(1)), [1]);
    queue.client.enqueue(&queue.topic, &[&"v".repeat(5_000)]);
    assert_eq!(offsets(&jobs_of(&worker.end_fetch())), [2, 3]);

    queue.add(1);
    let request = worker.request(&[]).with_min_bytes(5_000).with_max_wait_ms(100_000).with_max_records(1);
    assert_eq!(offsets(&jobs_of(&worker.fetch(&request))), [4], "more bytes would need more records");
}

#[test]
fn max_bytes_admits_one_batch_of_any_size_and_partitions_take_turns() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::on(&broker, broker.topic(2), &[]);
    let one = batch(NO_PID, 0, &[&"v".repeat(1_000)]);
    (0..8).for_each(|at| queue.write(at % 2, one.clone()));
    let (mut worker, size) = (queue.worker(), one.len() as i32);
    let cases: [(i32, &[(i32, i64)]); 6] = [
        (0, &[]),
        (1, &[(0, 0)]),
        (1, &[(1, 0)]),
        (2 * size - 1, &[(0, 1)]),
        (4 * size, &[(0, 2), (1, 1), (1, 2), (1, 3)]),
        (size, &[(0, 3)]),
    ];
    for (bytes_max, expected) in cases {
        let request = worker.request(&[]).with_max_bytes(bytes_max).with_min_bytes(i32::MAX).with_max_wait_ms(100_000);
        let jobs = jobs_of(&worker.fetch(&request));
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| (job.partition, job.offset))), expected, "{bytes_max}");
    }
}

#[test]
fn every_codec_is_read_from_memory_and_after_a_restart_from_segment_files() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let values = Vec::from_iter((0..30).map(|offset| format!("{offset:0100}")));
    let queues = CODECS.map(|codec| {
        let mut queue = Queue::on(&broker, broker.topic_with(1, &[("segment.bytes", "1500")]), &[]);
        for ten in Vec::from_iter(values.iter().map(String::as_str)).chunks(10) {
            queue.write(0, batch_of(NO_PID, 0, ten, codec, now_ms()));
        }
        let mut worker = queue.worker();
        let mut response = worker.fetch(&worker.request(&[]).with_max_records(2));
        let sent = records_of(response.responses[0].partitions.remove(0).records.unwrap());
        assert_eq!(sent.len(), if codec == Compression::None { 2 } else { 10 }, "only a plain batch is cut down");
        assert!(worker.take(11).iter().map(|job| &job.value).eq(&values[2..13]), "{codec:?}");
        assert_eq!(worker.acknowledge(&[(0..=3, &[ACCEPT]), (4..=4, &[RELEASE]), (5..=12, &[ACCEPT])]), 0);
        (queue.group, queue.topic)
    });
    broker.terminate();
    broker.restart();
    for (group, topic) in queues {
        assert!(broker.segment_sizes(&topic).iter().sum::<u64>() > 0);
        let jobs = Worker::join(broker.connect(), &group, &topic).take(18);
        assert_eq!(attempts(&jobs), Vec::from_iter([(4, 2)].into_iter().chain((13..30).map(|offset| (offset, 1)))));
        assert!(jobs.iter().all(|job| job.value == values[job.offset as usize]));
    }
}
