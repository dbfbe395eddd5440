//! Dead letters: their headers, their copies, and why they wait.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::records::{Compression, Record};

use super::worker::{ACCEPT, REJECT, RELEASE, offsets};
use super::{COPIES, LETTERS_TO, Queue, TAKES_LETTERS, group_id};
use crate::client::{CODECS, Client, NO_PID, batch, encode, noise, record};
use crate::harness::{Broker, found};
use crate::requests::{BROKER, TOPIC, name};
use crate::retention::delete;

/// The tagged field of DescribeShareGroupOffsets that asks why letters wait.
const DETAILS_TAG: i32 = 0x4b48;

/// Creates a dead-letter topic, and a group that names it.
pub(super) fn with_letters<'a>(
    broker: &'a Broker,
    topic: m::TopicName,
    to: &str,
    settings: &[(&str, &str)],
) -> Queue<'a> {
    broker.connect().create_with(to, &[TAKES_LETTERS]);
    Queue::on(broker, topic, &[&[(LETTERS_TO, to)], settings].concat())
}

#[track_caller]
pub(super) fn await_letters(client: &mut Client, topic: &str, count: usize) -> Vec<Record> {
    let letters = found("the letters arrive", || Some(client.stored(topic)).filter(|letters| letters.len() >= count));
    assert_eq!(letters.len(), count);
    letters
}

/// Returns the offsets that letters are about.
pub fn origins(letters: &[Record]) -> Vec<i64> {
    letters.iter().flat_map(headers).filter_map(|it| it.strip_prefix("__dlq.errors.offset=")?.parse().ok()).collect()
}

pub(super) fn headers(letter: &Record) -> Vec<String> {
    let all = letter.headers.iter();
    all.map(|(name, value)| format!("{name}={}", value.clone().unwrap_or_default().escape_ascii())).collect()
}

pub(super) fn reject(queue: &Queue<'_>, count: usize) {
    let mut worker = queue.worker();
    let jobs = worker.take(count);
    worker.ack(jobs[0].offset..=jobs[count - 1].offset, REJECT);
}

pub(super) fn job(at: i32, value: Option<&str>) -> Record {
    let mut job = Record { key: Some("key".into()), ..record(NO_PID, 0, at, value) };
    job.headers.insert("id".into(), Some("same".into()));
    job
}

#[test]
fn a_rejection_and_a_last_failure_each_give_a_letter_of_six_headers() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = with_letters(&broker, broker.topic(3), "dlq.six", &[("share.delivery.count.limit", "2")]);
    queue.write(2, encode((0..3).map(|at| job(at, Some("secret"))), Compression::None));
    let mut worker = queue.worker();
    worker.partitions = vec![2];
    worker.take(3);
    assert_eq!(worker.acknowledge(&[(0..=2, &[ACCEPT, REJECT, RELEASE])]), 0);
    worker.take(1);
    worker.ack(2..=2, RELEASE);
    assert_eq!(queue.client.queue_offsets(&queue.group, &queue.topic, 2), Ok((3, 0)));
    let expected =
        [("1", "1", "Offset rejected by client."), ("2", "2", "Offset delivery count exceeded the threshold.")];
    for (letter, (offset, deliveries, message)) in await_letters(&mut queue.client, "dlq.six", 2).iter().zip(expected) {
        let names = ["topic", "partition", "offset", "group", "delivery.count", "message"];
        let six = names.iter().zip([queue.topic.as_str(), "2", offset, &queue.group, deliveries, message]);
        assert_eq!(headers(letter), Vec::from_iter(six.map(|(name, value)| format!("__dlq.errors.{name}={value}"))));
        assert_eq!((&letter.key, &letter.value), (&None, &None));
    }
}

#[test]
fn a_copy_keeps_its_record_unless_that_is_too_large_and_is_never_deduplicated() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = with_letters(&broker, broker.topic(1), "dlq.copies", &[COPIES]);
    let target = [("max.message.bytes", "2000"), ("katomic.dedupe.header", "id"), ("compression.type", "lz4")];
    assert_eq!(queue.client.try_configure(TOPIC, "dlq.copies", &target).0, 0);
    let (fitting, large) = (noise(1_400), noise(1_900));
    let values = [Some(&*fitting), Some(&*large), None, Some("")];
    for codec in CODECS {
        queue.write(0, encode((0..).zip(values).map(|(at, value)| job(at, value)), codec));
    }
    reject(&queue, 20);
    let letters = await_letters(&mut queue.client, "dlq.copies", 20);
    assert_eq!(origins(&letters), Vec::from_iter(0..20));
    for (letter, value) in letters.iter().zip(values.into_iter().cycle()) {
        let copy = (Some(Bytes::from("key")), value.map(str::as_bytes), 7);
        let expected = if value == Some(&*large) { (None, None, 7) } else { copy };
        assert_eq!((letter.key.clone(), letter.value.as_deref(), letter.headers.len()), expected);
    }

    // A letter about a letter keeps the record's own headers, and replaces the six.
    let mut second = with_letters(&broker, name("dlq.copies"), "dlq.again", &[COPIES]);
    reject(&second, 1);
    let letter = await_letters(&mut second.client, "dlq.again", 1).remove(0);
    assert_eq!(headers(&letter)[..2], ["__dlq.original.id=same", "__dlq.errors.topic=dlq.copies"]);
}

#[test]
fn letters_wait_with_a_reason_until_their_topic_takes_them() {
    const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    let Some(broker) = Broker::own(&[]) else { return };
    let mut control = with_letters(&broker, broker.topic(1), "dlq.control", &[]);
    let mut queue = with_letters(&broker, broker.topic(1), "dlq.waits", &[]);
    queue.worker().leave();
    let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(&queue.group));
    let describe = m::DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
    let describe = describe.with_unknown_tagged_field(DETAILS_TAG, Bytes::new());
    let cases = [
        (TOPIC, "dlq.waits", TAKES_LETTERS.0, ["false", "true"], TAKES_LETTERS.0),
        (TOPIC, "dlq.waits", "cleanup.policy", ["compact", "delete"], "is compacted"),
        (BROKER, "", PREFIX, ["dlq.c", ""], PREFIX),
    ];
    for (written, (kind, resource, setting, [bad, good], reason)) in cases.into_iter().enumerate() {
        assert_eq!(queue.client.try_configure(kind, resource, &[(setting, bad)]), (0, String::new()));
        found(reason, || {
            let details = queue.client.ask(&describe, 0)?.groups[0].unknown_tagged_fields.remove(&DETAILS_TAG)?;
            String::from_utf8_lossy(&details).find(reason)
        });
        // The other group's later letter shows that the leader has looked at this debt.
        for each in [&mut queue, &mut control] {
            each.add(1);
            reject(each, 1);
        }
        await_letters(&mut control.client, "dlq.control", written + 1);
        assert_eq!(queue.client.stored("dlq.waits").len(), written, "{reason}");
        assert_eq!(queue.client.try_configure(kind, resource, &[(setting, good)]).0, 0);
        await_letters(&mut queue.client, "dlq.waits", written + 1);
    }
    assert!(broker.log().contains("dead letters wait"));
}

#[test]
fn letters_outlive_their_deleted_records_but_not_the_groups_setting() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = with_letters(&broker, broker.topic(1), "dlq.late", &[COPIES]);
    assert_eq!(queue.client.delete_topic("dlq.late"), 0);
    queue.write(0, batch(NO_PID, 0, &["dropped", "owed", "locked", "locked", "kept", "next"]));
    reject(&queue, 1);
    for topic in ["", "dlq.late"] {
        queue.client.configure_group(&queue.group, &[(LETTERS_TO, topic)]);
    }
    let mut worker = queue.worker();
    worker.take(4);
    worker.ack(1..=1, REJECT);
    assert_eq!(delete(&mut queue.client, &queue.topic, 0, 4, 2), (0, 4));
    assert_eq!(queue.start_and_lag(), (4, 2));
    assert_eq!(worker.acknowledge(&[(2..=4, &[ACCEPT, RELEASE, REJECT])]), 0);
    assert_eq!(offsets(&worker.take(1)), [5]);
    queue.client.create_with("dlq.late", &[TAKES_LETTERS]);
    let letters = await_letters(&mut queue.client, "dlq.late", 2);
    assert_eq!((origins(&letters), &letters[0].value, &letters[1].value), (vec![1, 4], &None, &Some("kept".into())));
    assert_eq!(headers(&letters[0])[6..], ["__dlq.errors.copy.missing=The record was deleted."]);
}
