//! Offsets without records: of transactions, of compaction, and those that only seem so because a read is cold.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::records::Compression;

use super::letters::{await_letters, with_letters};
use super::worker::{ACCEPT, REJECT, RELEASE, Worker, attempts, jobs_of, offsets};
use super::{ATOMIC, COPIES, Queue};
use crate::client::{NO_PID, batch, noise, now_ms};
use crate::compacting::keyed;
use crate::harness::{Broker, found, paths, until};
use crate::offsets::list;
use crate::requests::{EARLIEST_LOCAL, TOPIC};
use crate::send_order::SEND;
use crate::transactions::{Producer, transactional_id};

#[test]
fn aborted_records_are_skipped_and_a_commit_wakes_a_fetch() {
    let Some(broker) = Broker::own(&[]) else { return };
    for setting in [("share.isolation.level", "read_committed"), ATOMIC] {
        let mut queue = Queue::on(&broker, broker.topic_with(1, &[SEND]), &[setting]);
        let [mut aborted, mut open] = [(); 2].map(|()| Producer::new(&broker, "wire", &transactional_id()));
        for sequence in (0..5_000).step_by(500) {
            assert_eq!(aborted.produce(&queue.topic, batch(aborted.writer, sequence, &["aborted"; 500]), 12).0, 0);
        }
        assert_eq!(aborted.end(false, 5).error_code, 0);
        assert_eq!(open.produce(&queue.topic, batch(open.writer, 0, &["committed"]), 12), (0, 5_001));
        queue.add(1);
        let mut uncommitted = Queue::on(&broker, queue.topic.clone(), &[]).worker();
        assert_eq!(uncommitted.take(1)[0].value, "aborted");

        let mut worker = queue.worker();
        worker.begin_long_poll(broker.admin().unwrap(), 1);
        until("the aborted records are settled", || queue.start_and_lag() == (5_001, 2));
        assert_eq!(open.end(true, 5).error_code, 0);
        assert_eq!(offsets(&jobs_of(&worker.end_fetch())), [5_001, 5_002]);
        worker.ack(5_001..=5_002, REJECT);
        until("the marker is settled", || queue.start_and_lag() == (5_004, 0));
    }
}

#[test]
fn lag_reaches_zero_after_compaction_also_on_a_leader_that_has_not_compacted() {
    let Some(mut broker) = Broker::own(&["log.cleaner.backoff.ms=50"]) else { return };
    let topic = broker.topic_with(1, &[("segment.bytes", "6000"), ("min.cleanable.dirty.ratio", "0")]);
    // The first and the last batch each fill a segment. Two others lose their heads and tails, and two go whole.
    for (at, keys) in ["first", "x a x b x", "x", "y", "y c y", "x y", "last"].into_iter().enumerate() {
        let value = noise(if at % 6 == 0 { 5_900 } else { 100 });
        let records = Vec::from_iter(keys.split(' ').map(|key| (Some(key), Some(&*value))));
        let codec = if at == 1 { Compression::Zstd } else { Compression::None };
        assert_eq!(broker.connect().produce(&topic, keyed(now_ms(), codec, &records)).error_code, 0);
    }
    broker.terminate();
    broker.restart();
    let mut client = broker.connect();
    let [mut whole, mut half] = [(); 2].map(|()| Queue::on(&broker, topic.clone(), &[]).worker());
    for worker in [&mut whole, &mut half] {
        worker.take(2);
        assert_eq!(worker.acknowledge(&[(0..=1, &[ACCEPT, RELEASE])]), 0);
    }
    assert_eq!(client.try_configure(TOPIC, &topic, &[("cleanup.policy", "compact")]).0, 0);
    until("it is compacted", || client.stored(&topic).len() == 7);
    let accept = |worker: &mut Worker, expected: &[i64]| {
        for &offset in expected {
            assert_eq!(offsets(&worker.take(1)), [offset]);
            worker.ack(offset..=offset, ACCEPT);
        }
        worker.client.start_and_lag(&worker.group, &topic)
    };
    assert_eq!(accept(&mut whole, &[2, 4, 9, 11, 12, 13]), (14, 0));
    assert_eq!(accept(&mut half, &[2]), (4, 9));

    // No checkpoint has the compaction, and damage to the first segment keeps the node from repeating it.
    broker.kill();
    for file in paths(&broker.data_dir().unwrap().join(format!("topics/{}-0", topic.0))) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(5).position(|it| it == b"first") {
            bytes[at] ^= 1;
            std::fs::write(file, bytes).unwrap();
        }
    }
    broker.restart();
    let mut worker = Worker::join(broker.connect(), &half.group, &topic);
    assert_eq!(accept(&mut worker, &[4, 6, 7, 8, 9, 10, 11, 12, 13]), (14, 0));
}

#[test]
fn a_cold_read_skips_no_offset_and_delays_no_other_partition() {
    let tiering = ["remote.log.storage.system.enable=true", "katomic.checkpoint.interval.ms=200"];
    let Some(mut broker) = Broker::own(&tiering) else { return };
    let tiered = [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", "40000")];
    let mut queue = with_letters(&broker, broker.topic_with(2, &tiered), "dlq.cold", &[COPIES]);
    let value = |offset: i64| offset.to_string().repeat(15_000);
    (0..3).for_each(|at| queue.client.enqueue(&queue.topic, &[&value(2 * at), &value(2 * at + 1)]));
    until("only the active segment is local", || {
        list(&mut queue.client, &queue.topic, 0, EARLIEST_LOCAL, 10).2 == 4
            && broker.segment_sizes(&queue.topic).len() == 1
    });
    // A restart empties the cache of recent batches.
    let Queue { group, topic, .. } = queue;
    broker.terminate();
    broker.restart();
    let mut queue = Queue { broker: &broker, client: broker.connect(), group, topic };
    let [store, away] = ["store", "away"].map(|name| broker.data_dir().unwrap().join(name));
    std::fs::rename(&store, &away).unwrap();
    std::fs::write(&store, "").unwrap();
    let mut worker = queue.worker();
    for offset in 0..3 {
        queue.write(1, batch(NO_PID, 0, &["warm"]));
        let acquired = found("the other partition is served", || {
            let mut parts = worker.fetch(&worker.request(&[]).with_max_wait_ms(1_000)).responses.remove(0).partitions;
            assert!(
                parts[0].acquired_records.is_empty() && [0, E::KafkaStorageError.code()].contains(&parts[0].error_code)
            );
            parts[1].acquired_records.pop()
        });
        assert_eq!((acquired.first_offset, queue.start_and_lag()), (offset, (0, 6)));
    }

    std::fs::remove_file(&store).unwrap();
    std::fs::rename(&away, &store).unwrap();
    let mut jobs = Vec::new();
    until("the cold records are acquired", || {
        let response = worker.fetch(&worker.request(&[]).with_max_records(1).with_max_wait_ms(1_000));
        if response.responses[0].partitions[0].error_code == 0 {
            jobs.extend(jobs_of(&response));
        }
        jobs.len() == 6
    });
    assert_eq!(attempts(&jobs), Vec::from_iter((0..6).map(|offset| (offset, 1))));
    assert!(jobs.iter().all(|job| job.value == value(job.offset)));
    worker.ack(0..=5, REJECT);
    let letters = await_letters(&mut queue.client, "dlq.cold", 6);
    assert!(letters.into_iter().map(|letter| letter.value.unwrap()).eq((0..6).map(value)), "letters copy cold records");
}
