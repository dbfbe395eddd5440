//! Deduplicated topics: a record is dropped if its id header was seen before, in batches of every codec.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::records::{Compression, RecordBatchDecoder};

use super::client::{CODECS, Client, NO_PID, Writer, batches_of, encode, record};
use super::fetching::fetch_bytes;
use super::harness::{Broker, found};
use super::transactions::{Producer, transactional_id};

/// A batch whose records have these ids, `-` for none, and their place in the batch as value.
fn with_ids(writer: Writer, sequence: i32, ids: &[&str], compression: Compression) -> Bytes {
    let records = (0..).zip(ids).map(|(at, id)| {
        let mut record = record(writer, sequence, at, Some(&format!("{id} {}", "payload ".repeat(20))));
        record.key = Some("k".into());
        if *id != "-" {
            record.headers.insert("digest".into(), Some("x".into()));
            record.headers.insert("dispatch_id".into(), Some(id.to_string().into()));
        }
        record
    });
    encode(records, compression)
}

fn topic(broker: &Broker) -> m::TopicName {
    broker.topic_with(1, &[("katomic.dedupe.header", "dispatch_id")])
}

/// (error, base offset) of one batch.
fn send(client: &mut Client, topic: &m::TopicName, batch: &Bytes) -> (i16, i64) {
    let part = client.produce(topic, batch.clone());
    (part.error_code, part.base_offset)
}

/// (offset, id) of all that is stored. A batch may end with a hole: as clients do, this goes on behind its last offset.
pub fn stored(client: &mut Client, topic: &m::TopicName) -> Vec<(i64, String)> {
    let (mut all, mut from) = (Vec::new(), 0);
    loop {
        let mut fetched = fetch_bytes(client, topic, 0, from);
        let Some((next, _)) = batches_of(fetched.clone()).pop() else { return all };
        let sets = RecordBatchDecoder::decode_all(&mut fetched).expect("whole batches");
        for record in sets.into_iter().flat_map(|set| set.records) {
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).expect("text");
            all.push((record.offset, value.split(' ').next().unwrap_or_default().to_owned()));
        }
        from = next;
    }
}

fn expected(of: &[(i64, &str)]) -> Vec<(i64, String)> {
    of.iter().map(|(offset, id)| (*offset, (*id).to_owned())).collect()
}

#[test]
fn a_deduplicated_topic_drops_repeated_ids_and_stores_new_ones_in_every_codec() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let mut topics = Vec::new();
    for codec in CODECS {
        let (topic, mut client) = (topic(&broker), broker.connect());
        let first = with_ids(NO_PID, -1, &["a", "b", "-", "c"], codec);
        assert_eq!(send(&mut client, &topic, &first), (0, 0));
        assert_eq!(fetch_bytes(&mut client, &topic, 0, 0).slice(16..), first.slice(16..), "{codec:?}: as it was sent");
        let all_but_one = with_ids(NO_PID, -1, &["a", "b", "c"], codec);
        assert_eq!(send(&mut client, &topic, &all_but_one), (0, 0), "the original's offset");
        assert_eq!(send(&mut client, &topic, &with_ids(NO_PID, -1, &["c"], codec)), (0, 3));
        let mixed = with_ids(NO_PID, -1, &["b", "d", "-", "d", "e", "a"], codec);
        assert_eq!(send(&mut client, &topic, &mixed), (0, 4));
        let all = expected(&[(0, "a"), (1, "b"), (2, "-"), (3, "c"), (5, "d"), (6, "-"), (8, "e")]);
        assert_eq!(stored(&mut client, &topic), all, "{codec:?}");
        let mut rest = fetch_bytes(&mut client, &topic, 0, 4);
        let sets = RecordBatchDecoder::decode_all(&mut rest).expect("whole batches");
        assert_eq!(sets[sets.len() - 1].compression, codec, "packed as it was");
        assert_eq!(send(&mut client, &topic, &with_ids(NO_PID, -1, &["f"], codec)), (0, 10), "holes are taken");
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
            send(&mut client, topic, &with_ids(NO_PID, -1, &["e"], codec)),
            (0, 8),
            "{codec:?}: a crash changes nothing"
        );
        assert_eq!(stored(&mut client, topic).len(), before);
    }
}

#[test]
fn an_idempotent_producers_sequence_continues_after_dropped_duplicates() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (topic, mut client) = (topic(&broker), broker.connect());
    let [one, restarted] = [(); 2].map(|()| client.new_writer().unwrap());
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
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let topic = topic(&broker);
    let batches: Vec<Bytes> = (0..40)
        .map(|at| {
            let ids: Vec<String> = (0..10).map(|id| format!("id-{}", at * 5 + id)).collect();
            with_ids(NO_PID, -1, &ids.iter().map(String::as_str).collect::<Vec<_>>(), Compression::Snappy)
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
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let short = [("katomic.dedupe.header", "dispatch_id"), ("katomic.dedupe.window.ms", "1")];
    let (topic, mut client) = (broker.topic_with(1, &short), broker.connect());
    let next = found("the window has passed and the id is stored again", || {
        let (error, offset) = send(&mut client, &topic, &with_ids(NO_PID, -1, &["a"], Compression::None));
        assert_eq!(error, 0);
        (offset > 0).then_some(offset)
    });
    assert_eq!(next, 1);
}

#[test]
fn a_deduplicated_topic_refuses_malformed_batches_and_those_with_too_many_records() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (topic, mut client) = (topic(&broker), broker.connect());
    let good = with_ids(NO_PID, -1, &["a", "b"], Compression::None);
    // The first record says that it is longer than the batch.
    let bad = super::client::patched(&good, 61, &[0x7e]);
    assert_eq!(send(&mut client, &topic, &bad).0, 87);
    let many = vec!["x"; 32_769];
    assert_eq!(send(&mut client, &topic, &with_ids(NO_PID, -1, &many, Compression::Zstd)).0, 10);
    assert!(stored(&mut client, &topic).is_empty());
}

#[test]
fn a_transaction_drops_its_duplicates_from_small_and_large_batches_in_memory_and_in_the_log() {
    for staging in ["katomic.txn.staging=memory", "katomic.txn.staging=replicated"] {
        let Some(mut broker) = Broker::unless_kafka(&[staging]) else { return };
        // Cutting the second size takes long enough to move the transaction to the log at its commit.
        let topics = [3, 4_000].map(|records| {
            let (topic, mut producer) = (topic(&broker), Producer::new(&broker, "kgo", &transactional_id()));
            assert_eq!(send(&mut producer.client, &topic, &with_ids(NO_PID, -1, &["old"], Compression::None)).0, 0);
            for first in [0, records] {
                let new = (first..first + records - 1).map(|number| number.to_string());
                let mut ids: Vec<String> = new.collect();
                // The second batch repeats an id of the first.
                ids.insert(1, if first == 0 { "old" } else { "0" }.to_owned());
                let batch =
                    with_ids(producer.writer, first, &Vec::from_iter(ids.iter().map(String::as_str)), Compression::Lz4);
                assert_eq!(producer.produce(&topic, batch, 12).0, 0);
            }
            assert_eq!(producer.end(true, 5).error_code, 0);
            (topic, records)
        });
        let moves = if staging.ends_with("memory") { 1.0 } else { 0.0 };
        assert_eq!(broker.metric("katomic_txn_promotions_total"), Some(moves));
        broker.restart();
        for (topic, records) in topics {
            let new = (0..records - 1).chain(records..2 * records - 1).map(|number| number.to_string());
            let ids = stored(&mut broker.connect(), &topic).into_iter().map(|(_, id)| id);
            assert!(ids.eq(std::iter::once("old".to_owned()).chain(new)), "{staging}, batches of {records}");
        }
    }
}
