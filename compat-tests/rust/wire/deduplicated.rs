//! Deduplicated topics: a record is dropped if its id header was seen before, in batches of every codec.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::client::{Broker, Client, NOBODY, Writer, now_ms, until};
use super::fetching::fetch_bytes;
use super::producing::produce;

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// A batch whose records have these ids, `-` for none, and their place in the batch as value.
fn with_ids(writer: Writer, sequence: i32, ids: &[&str], compression: Compression) -> Bytes {
    let records: Vec<Record> = ids
        .iter()
        .enumerate()
        .map(|(at, id)| Record {
            transactional: writer.transactional,
            control: false,
            partition_leader_epoch: -1,
            producer_id: writer.id,
            producer_epoch: writer.epoch,
            timestamp_type: TimestampType::Creation,
            offset: at as i64,
            sequence: sequence + at as i32,
            timestamp: now_ms(),
            key: Some(Bytes::from_static(b"k")),
            value: Some(Bytes::from(format!("{id} {}", "payload ".repeat(20)))),
            headers: match *id {
                "-" => Default::default(),
                id => [
                    (StrBytes::from_static_str("digest"), Some(Bytes::from_static(b"x"))),
                    (StrBytes::from_static_str("dispatch_id"), Some(Bytes::from(id.to_owned()))),
                ]
                .into_iter()
                .collect(),
            },
            delete_horizon: false,
        })
        .collect();
    let mut out = BytesMut::new();
    RecordBatchEncoder::encode(&mut out, &records, &RecordEncodeOptions { version: 2, compression }).unwrap();
    out.freeze()
}

fn topic(broker: &Broker) -> m::TopicName {
    broker.topic_with(1, &[("katomic.dedupe.header", "dispatch_id")])
}

/// (error, base offset) of one batch.
fn send(client: &mut Client, topic: &m::TopicName, batch: &Bytes) -> (i16, i64) {
    let part = produce(client, topic, vec![(0, batch.clone())], 9).remove(0);
    (part.error_code, part.base_offset)
}

/// (offset, id) of all that is stored. A batch may end with a hole: as clients do, this goes on behind its last offset.
pub fn stored(client: &mut Client, topic: &m::TopicName) -> Vec<(i64, String)> {
    let (mut all, mut from) = (Vec::new(), 0);
    loop {
        let mut fetched = fetch_bytes(client, topic, 0, from);
        let mut batches = fetched.clone();
        if batches.is_empty() {
            return all;
        }
        while let Some(header) = batches.get(..61) {
            let number = |at: usize| i32::from_be_bytes(header[at..at + 4].try_into().unwrap());
            from = i64::from_be_bytes(header[..8].try_into().unwrap()) + i64::from(number(23)) + 1;
            batches = batches.slice(12 + number(8) as usize..);
        }
        let sets = RecordBatchDecoder::decode_all(&mut fetched).expect("whole batches");
        for record in sets.into_iter().flat_map(|set| set.records) {
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).expect("text");
            all.push((record.offset, value.split(' ').next().unwrap_or_default().to_owned()));
        }
    }
}

fn expected(of: &[(i64, &str)]) -> Vec<(i64, String)> {
    of.iter().map(|(offset, id)| (*offset, (*id).to_owned())).collect()
}

#[test]
fn a_deduplicated_topic_drops_repeated_ids_and_stores_new_ones_in_every_codec() {
    let mut broker = Broker::start();
    if broker.is_kafka() {
        return;
    }
    let mut topics = Vec::new();
    for codec in CODECS {
        let (topic, mut client) = (topic(&broker), broker.connect());
        let first = with_ids(NOBODY, -1, &["a", "b", "-", "c"], codec);
        assert_eq!(send(&mut client, &topic, &first), (0, 0));
        assert_eq!(fetch_bytes(&mut client, &topic, 0, 0).slice(16..), first.slice(16..), "{codec:?}: as it was sent");
        let all_but_one = with_ids(NOBODY, -1, &["a", "b", "c"], codec);
        assert_eq!(send(&mut client, &topic, &all_but_one), (0, 0), "the original's offset");
        assert_eq!(send(&mut client, &topic, &with_ids(NOBODY, -1, &["c"], codec)), (0, 3));
        let mixed = with_ids(NOBODY, -1, &["b", "d", "-", "d", "e", "a"], codec);
        assert_eq!(send(&mut client, &topic, &mixed), (0, 4));
        let all = expected(&[(0, "a"), (1, "b"), (2, "-"), (3, "c"), (5, "d"), (6, "-"), (8, "e")]);
        assert_eq!(stored(&mut client, &topic), all, "{codec:?}");
        let mut rest = fetch_bytes(&mut client, &topic, 0, 4);
        let sets = RecordBatchDecoder::decode_all(&mut rest).expect("whole batches");
        assert_eq!(sets[sets.len() - 1].compression, codec, "packed as it was");
        assert_eq!(send(&mut client, &topic, &with_ids(NOBODY, -1, &["f"], codec)), (0, 10), "holes are taken");
        topics.push(topic);
    }
    if !broker.restart() {
        // Somebody else started it.
        return;
    }
    for (topic, codec) in topics.iter().zip(CODECS) {
        let mut client = broker.connect();
        let before = stored(&mut client, topic).len();
        assert_eq!(
            send(&mut client, topic, &with_ids(NOBODY, -1, &["e"], codec)),
            (0, 8),
            "{codec:?}: a crash changes nothing"
        );
        assert_eq!(stored(&mut client, topic).len(), before);
    }
}

#[test]
fn an_idempotent_producers_sequence_continues_after_dropped_duplicates() {
    let broker = Broker::start();
    if broker.is_kafka() {
        return;
    }
    let (topic, mut client) = (topic(&broker), broker.connect());
    let mut writer = || {
        let init = m::InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1_000);
        let id = client.ask(&init, 4).expect("an answer");
        Writer { id: id.producer_id.0, epoch: 0, transactional: false }
    };
    let (one, restarted) = (writer(), writer());
    let mut send = |batch: &Bytes| send(&mut client, &topic, batch);
    assert_eq!(send(&with_ids(one, 0, &["a", "b", "c"], Compression::Lz4)), (0, 0));
    let replay = with_ids(restarted, 0, &["a", "b", "c"], Compression::Lz4);
    let mixed = with_ids(restarted, 3, &["c", "d"], Compression::Zstd);
    for _ in 0..2 {
        assert_eq!(send(&replay), (0, 0));
        assert_eq!(send(&mixed), (0, 3), "also when it is sent again");
    }
    assert_eq!(send(&with_ids(restarted, 5, &["e"], Compression::None)), (0, 5));
    assert_eq!(send(&with_ids(restarted, 9, &["a"], Compression::None)).0, 45, "a gap is a gap");
    assert_eq!(stored(&mut client, &topic), expected(&[(0, "a"), (1, "b"), (2, "c"), (4, "d"), (5, "e")]));
}

#[test]
fn duplicate_ids_pipelined_on_several_connections_are_stored_once() {
    let broker = Broker::start();
    if broker.is_kafka() {
        return;
    }
    let topic = topic(&broker);
    let batches: Vec<Bytes> = (0..40)
        .map(|at| {
            let ids: Vec<String> = (0..10).map(|id| format!("id-{}", at * 5 + id)).collect();
            with_ids(NOBODY, -1, &ids.iter().map(String::as_str).collect::<Vec<_>>(), Compression::Snappy)
        })
        .collect();
    let mut clients: Vec<Client> = (0..4).map(|_| broker.connect()).collect();
    for batch in &batches {
        for client in &mut clients {
            client.send(&super::producing::request(&topic, vec![(0, batch.clone())]), 9);
        }
    }
    for client in &mut clients {
        for _ in &batches {
            let (_, response) = client.receive::<m::ProduceRequest>(9).expect("an answer");
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    let mut ids: Vec<String> = stored(&mut clients[0], &topic).into_iter().map(|(_, id)| id).collect();
    ids.sort();
    let mut wanted: Vec<String> = (0..205).map(|id| format!("id-{id}")).collect();
    wanted.sort();
    assert_eq!(ids, wanted);
}

#[test]
fn a_repeated_id_is_stored_again_after_the_topics_dedupe_window() {
    let broker = Broker::start();
    if broker.is_kafka() {
        return;
    }
    let short = [("katomic.dedupe.header", "dispatch_id"), ("katomic.dedupe.window.ms", "1")];
    let (topic, mut client) = (broker.topic_with(1, &short), broker.connect());
    let mut next = 0;
    until("the window has passed and the id is stored again", || {
        let (error, offset) = send(&mut client, &topic, &with_ids(NOBODY, -1, &["a"], Compression::None));
        assert_eq!(error, 0);
        let again = offset > 0;
        next = next.max(offset);
        again
    });
    assert_eq!(next, 1);
}

#[test]
fn a_deduplicated_topic_refuses_malformed_batches_and_those_with_too_many_records() {
    let broker = Broker::start();
    if broker.is_kafka() {
        return;
    }
    let (topic, mut client) = (topic(&broker), broker.connect());
    let good = with_ids(NOBODY, -1, &["a", "b"], Compression::None);
    // The first record says that it is longer than the batch.
    let bad = super::client::patched(&good, 61, &[0x7e]);
    assert_eq!(send(&mut client, &topic, &bad).0, 87);
    let many = vec!["x"; 32_769];
    assert_eq!(send(&mut client, &topic, &with_ids(NOBODY, -1, &many, Compression::Zstd)).0, 10);
    assert!(stored(&mut client, &topic).is_empty());
}
