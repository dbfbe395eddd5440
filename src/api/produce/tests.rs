use super::*;
use crate::config::limits::ENTRY_BYTES_MAX;
use crate::state::topics::Topic;
use crate::types::record_batch::sample;
use crate::types::records::sample as real;
use crate::types::settings::{TopicSettings, topic_setting};
use crate::types::{ConnectionId, Offset, Refusal};

fn topic(max_message_bytes: u32, log_append_time: bool) -> Topic {
    let mut settings = crate::types::settings::TopicSettings { log_append_time, ..Default::default() };
    settings.max_message_bytes = max_message_bytes;
    Topic {
        id: TopicId([7; 16]),
        name: "t".into(),
        partitions: vec![Default::default()],
        configs: Default::default(),
        settings,
    }
}

fn caller(software: &str) -> Caller {
    Caller {
        connection: ConnectionId(1),
        software: software.into(),
        client_id: "c".into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    }
}

/// The sample batch with other bytes at `at`, and the CRC made right again.
fn patched(batch: &RecordBatch, at: usize, with: &[u8]) -> Bytes {
    let mut bytes = batch.bytes().to_vec();
    bytes[at..at + with.len()].copy_from_slice(with);
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Bytes::from(bytes)
}

fn judged(version: i16, transactional_id: Option<&str>, records: Bytes) -> Result<RecordBatch, E> {
    let asked = ProduceParams { version, transactional_id };
    asked.validate(&topic(1_000, false).settings, Some(records)).map_err(|rejected| rejected.error)
}

#[test]
fn each_kind_of_invalid_produce_batch_gets_kafkas_error_code() {
    let good = sample::batch((-1, -1), -1, 2, false, b"records");
    let idempotent = sample::batch((5, 0), 0, 2, false, b"records");
    let mut bad_crc = good.bytes().to_vec();
    *bad_crc.last_mut().unwrap() ^= 1;
    let doubled = Bytes::from([&good.bytes()[..], &good.bytes()[..]].concat());
    let big = sample::batch((-1, -1), -1, 1, false, &[0; 1_000]);
    let cases: Vec<(&str, Bytes, E)> = vec![
        ("empty", Bytes::new(), E::InvalidRecord),
        ("cut", good.bytes().slice(..good.size_bytes() - 1), E::InvalidRecord),
        ("two batches", doubled, E::InvalidRecord),
        ("crc", bad_crc.into(), E::CorruptMessage),
        ("impossible length", patched(&good, 8, &5i32.to_be_bytes()), E::CorruptMessage),
        ("magic 1", patched(&good, 16, &[1]), E::InvalidRecord),
        ("magic 3", patched(&good, 16, &[3]), E::CorruptMessage),
        ("base offset", patched(&good, 0, &9i64.to_be_bytes()), E::InvalidRecord),
        ("count", patched(&good, 57, &3i32.to_be_bytes()), E::InvalidRecord),
        ("control", patched(&good, 21, &0x20i16.to_be_bytes()), E::InvalidRecord),
        ("append time", patched(&good, 21, &0x08i16.to_be_bytes()), E::InvalidTimestamp),
        ("no sequence", patched(&idempotent, 53, &(-1i32).to_be_bytes()), E::InvalidRecord),
        ("transactional, no id", patched(&good, 21, &0x10i16.to_be_bytes()), E::InvalidRecord),
        ("too large", big.bytes().clone(), E::MessageTooLarge),
    ];
    for (name, records, expected) in cases {
        assert_eq!(judged(9, None, records).unwrap_err(), expected, "{name}");
    }
    assert_eq!(judged(9, None, good.bytes().clone()).unwrap(), good);
    assert_eq!(judged(9, None, idempotent.bytes().clone()).unwrap(), idempotent);
}

#[test]
fn producing_zstd_before_v7_gets_unsupported_compression_type() {
    let zstd = patched(&sample::batch((-1, -1), -1, 1, false, b"x"), 21, &4i16.to_be_bytes());
    assert_eq!(judged(6, None, zstd.clone()).unwrap_err(), E::UnsupportedCompressionType);
    assert!(judged(7, None, zstd).is_ok());
}

#[test]
fn a_transactional_produce_refuses_non_transactional_batches() {
    let plain = sample::batch((5, 0), 0, 1, false, b"x");
    let transactional = sample::batch((5, 0), 0, 1, true, b"x");
    assert_eq!(judged(9, Some("t"), plain.bytes().clone()).unwrap_err(), E::InvalidRecord);
    assert!(judged(9, Some("t"), transactional.bytes().clone()).is_ok());
}

#[test]
fn a_refused_transactional_batch_yields_its_producer_id_and_epoch() {
    let asked = |transactional_id| ProduceParams { version: 12, transactional_id };
    let transactional = sample::batch((5, 3), 0, 1, true, b"x");
    let mut bad_crc = transactional.bytes().to_vec();
    *bad_crc.last_mut().unwrap() ^= 1;
    let pair = Some(ProducerIdAndEpoch { producer_id: 5, epoch: 3 });
    assert_eq!(asked(Some("t")).producer_of(&bad_crc.clone().into()), pair);
    assert_eq!(asked(None).producer_of(&bad_crc.into()), None);
    assert_eq!(asked(Some("t")).producer_of(&patched(&transactional, 16, &[1])), None, "not even framed");
    let plain = sample::batch((5, 3), 0, 1, false, b"x");
    assert_eq!(asked(Some("t")).producer_of(plain.bytes()), None);
}

#[test]
fn record_timestamps_beyond_the_topics_before_and_after_limits_are_refused() {
    let mut settings = topic(1_000, false).settings;
    (settings.timestamp_before_max_ms, settings.timestamp_after_max_ms) = (10, 20);
    // Two records, one millisecond apart.
    let judged = |settings: &TopicSettings, first: i64| {
        let batch = real::batch(first, 0, &[(None, None); 2]);
        let by_header = records::check_header(&batch, settings, 100_000).err().map(|rejected| rejected.error);
        let by_record = records::check(&batch, settings, 100_000, &mut Budget::full());
        assert_eq!(by_header, by_record.as_ref().err().map(|rejected| rejected.error));
        by_record.map_err(|rejected| (rejected.error, rejected.records.iter().map(|(at, _)| *at).collect::<Vec<_>>()))
    };
    let refused = |at| Err((E::InvalidTimestamp, vec![at]));
    assert_eq!([judged(&settings, 99_990), judged(&settings, 100_019)], [Ok(99_991), Ok(100_020)]);
    assert_eq!([judged(&settings, 99_989), judged(&settings, 100_020)], [refused(0), refused(1)]);
    let no_time = real::batch(-1, 0, &[(None, None)]);
    assert_eq!(records::check(&no_time, &settings, 100_000, &mut Budget::full()), Ok(-1));
    settings.log_append_time = true;
    assert!(judged(&settings, 0).is_ok() && judged(&settings, i64::MAX - 2).is_ok());
    let unlimited = TopicSettings { timestamp_after_max_ms: i64::MAX, ..Default::default() };
    assert!(judged(&unlimited, i64::MIN).is_ok(), "the past has no limit by default");
    let far_ahead = 100_000 + TopicSettings::default().timestamp_after_max_ms;
    assert_eq!(judged(&TopicSettings::default(), far_ahead), refused(1));
}

#[test]
fn decompression_is_bounded_for_each_batch_and_for_the_request() {
    let limit = crate::config::limits::UNPACKED_BYTES_MAX as usize;
    let of = |bytes: usize, codec| real::batch(0, codec, &[(None, Some(&"x".repeat(bytes)))]);
    let mut budget = Budget::full();
    let mut check = |batch: &RecordBatch| {
        records::check(batch, &TopicSettings::default(), 0, &mut budget).err().map(|rejected| rejected.error)
    };
    let (over, under, too_large) = (of(limit, 4), of(limit - 100, 4), Some(E::MessageTooLarge));
    assert_eq!([&over, &under, &under, &under, &under].map(&mut check), [too_large, None, None, None, too_large]);
    assert_eq!(check(&of(2 * limit, 0)), None, "uncompressed records need no budget");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_batch_that_was_stored_without_max_timestamp_is_a_duplicate() {
    use crate::api::tests::standing::{ask, name, node};
    let api = node(crate::api::cluster::metadata::sample::settings()).await;
    let to = TopicPartition { topic: api.log.read(|machine| machine.topics().named("t").unwrap().id), partition: 0 };
    let sent = |sequence| crate::types::keys::sample::batch((5, 0), sequence, false, 0, &["a"]).with_max_timestamp(-1);
    // As a leader without validation proposes it.
    let batches = vec![(to, sent(0))];
    let unchecked = Produce { version: 7, transactional_id: None, batches, keys: BTreeMap::new(), refused: None };
    let stored = api.log.submit(Arc::new(caller("")), Request::Produce(unchecked)).await.unwrap();
    assert!(matches!(&stored, Response::Produced(results) if results[0].is_ok()), "{stored:?}");
    for sequence in [0, 1, 1, 0] {
        let part = kafka_protocol::messages::produce_request::PartitionProduceData::default();
        let parts = vec![part.with_records(Some(sent(sequence).bytes().clone()))];
        let data = TopicProduceData::default().with_name(name("t")).with_partition_data(parts);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![data]);
        let response: ProduceResponse = ask(&api, ApiKey::Produce, &request, 7).await;
        let part = &response.responses[0].partition_responses[0];
        assert_eq!((part.error_code, part.base_offset), (0, i64::from(sequence)));
    }
}

#[test]
fn timestamp_limits_survive_a_checkpoint() {
    use crate::state::Machine;
    let limits = [("message.timestamp.before.max.ms", "5"), ("message.timestamp.after.max.ms", "6")];
    let machine = crate::api::cluster::metadata::sample::machine(&[("limited", 1, &limits), ("free", 1, &[])]);
    let again = Machine::from_bytes(&machine.to_bytes().into()).expect("own bytes are read");
    let of = |name| again.topics().named(name).map(|topic| &topic.settings).expect("it was made");
    assert_eq!((of("limited").timestamp_before_max_ms, of("limited").timestamp_after_max_ms), (5, 6));
    assert_eq!(of("free"), &TopicSettings::default());
}

#[test]
fn the_max_message_bytes_description_states_the_limit_at_feature_level_0() {
    let told = topic_setting("max.message.bytes").expect("a known setting").documentation;
    assert!(told.contains(&format!("above {} MiB", ENTRY_BYTES_MAX >> 20)), "{told}");
}

#[test]
fn the_placeholder_base_offset_of_a_staged_batch_depends_on_the_client_software() {
    for software in ["apache-kafka-java", "kgo", "kafka-python"] {
        assert_eq!(staged_base_offset(&caller(software), 5), -1, "{software}");
    }
    for software in ["librdkafka", "", "sarama"] {
        assert_eq!(staged_base_offset(&caller(software), 5), -5, "{software}");
        assert_eq!(staged_base_offset(&caller(software), 1), -1, "{software}");
    }
}

#[test]
fn produce_results_stay_with_their_partitions_when_one_is_invalid() {
    use kafka_protocol::protocol::Decodable;
    let part = |index, verdict| Part { index, verdict, metrics: None, batch_id: None };
    for version in 3..=13 {
        let topics = vec![Parts {
            name: TopicName(StrBytes::from_static_str("t")),
            id: Uuid::from_bytes([7; 16]),
            parts: vec![
                part(0, Ok((1, 1))),
                part(1, Err(Rejected::new(E::CorruptMessage, "crc"))),
                part(2, Ok((1, 4))),
                part(3, Ok((1, 1))),
            ],
        }];
        let results = vec![
            Ok(Acked::Written(crate::state::command::ProduceOutcome {
                base_offset: Offset(11),
                log_append_time_ms: -1,
                log_start_offset: Offset(3),
            })),
            Ok(Acked::Staged { log_start_offset: Offset(3), record_count: 4, least_offset: Some(Offset(9)) }),
            Err(Refusal::OutOfOrderSequenceNumber),
        ];
        let encoded = respond(topics, results, version, &caller("librdkafka"), &Gaps::default(), || panic!("it leads"));
        let mut body = crate::api::whole(&encoded);
        let response = ProduceResponse::decode(&mut body as &mut Bytes, version).unwrap();
        let parts: Vec<_> = response.responses[0]
            .partition_responses
            .iter()
            .map(|part| (part.index, part.error_code, part.base_offset))
            .collect();
        assert_eq!(parts, [(0, 0, 11), (1, 2, -1), (2, 0, -4), (3, 45, -1)], "v{version}");
        if version >= 5 {
            let starts: Vec<_> =
                response.responses[0].partition_responses.iter().map(|part| part.log_start_offset).collect();
            assert_eq!(starts, [3, -1, 3, -1]);
        }
    }
}

#[test]
fn small_batches_are_copied_so_they_do_not_pin_a_large_request_buffer() {
    let frame = Bytes::from([&sample::batch((-1, -1), -1, 1, false, b"x").bytes()[..], &[0; 500]].concat());
    let records = frame.slice(..62);
    let to = TopicPartition { topic: TopicId([7; 16]), partition: 0 };
    let mut batches = vec![(to, RecordBatch::check(records.clone()).unwrap())];
    keep_no_more_than_needed(&mut batches, records.len() + 10);
    assert_eq!(batches[0].1.bytes().as_ptr(), frame.as_ptr());
    keep_no_more_than_needed(&mut batches, frame.len());
    assert_ne!(batches[0].1.bytes().as_ptr(), frame.as_ptr());
}

#[test]
fn a_not_leader_response_names_the_current_leader_if_known() {
    use crate::api::cluster::metadata::sample::{status, view};
    use kafka_protocol::protocol::Decodable;
    for (leader, version) in
        [Some(2), None].into_iter().flat_map(|leader| (3..=13).map(move |version| (leader, version)))
    {
        let part = |index| Part { index, verdict: Ok((0, 1)), metrics: None, batch_id: None };
        let topics = vec![Parts { name: TopicName::default(), id: Uuid::nil(), parts: vec![part(0), part(1)] }];
        let results = vec![Err(Refusal::NotLeader), Err(Refusal::MessageTooLarge)];
        let encoded =
            respond(topics, results, version, &caller("kgo"), &Gaps::default(), || Some(view(&status(3, leader))));
        let mut body = crate::api::whole(&encoded);
        let response = ProduceResponse::decode(&mut body, version).unwrap();
        let parts = &response.responses[0].partition_responses;
        assert_eq!((parts[0].error_code, parts[0].base_offset, parts[1].error_code), (6, -1, 10));
        let told =
            |part: &PartitionProduceResponse| (part.current_leader.leader_id.0, part.current_leader.leader_epoch);
        let known = leader.is_some() && version >= LEADER_HINTS;
        assert_eq!([told(&parts[0]), told(&parts[1])], [if known { (2, 5) } else { (-1, -1) }, (-1, -1)], "v{version}");
        let endpoints: Vec<_> =
            response.node_endpoints.iter().map(|node| (node.node_id.0, node.host.as_str())).collect();
        assert_eq!(endpoints, if known { vec![(2, "host-2")] } else { vec![] }, "v{version}");
    }
}
