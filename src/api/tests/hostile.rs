//! Sends hostile requests to every API in every version: well-formed ones with arbitrary values, and damaged ones.
//!
//! The requests are generated from the schemas in `APIS`, so a new API is covered as soon as it has a row there.

use std::task::{Context, Waker};

use kafka_protocol::protocol::StrBytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::TestRunner;

use super::standing::{ask, name, node};
use super::*;
use crate::api::cluster::metadata::sample;
use crate::testing::fuzz::{cases, damage, damaged, held_by};
use crate::types::keys::sample as keyed;
use crate::types::records::message_sets::tests::{message, wrapped};
use crate::types::{ConnectionId, TopicId};

/// What a request of some KiB may take: the largest pattern that is compiled, and serving threads' buffers.
const HELD_MAX: usize = 8 << 20;

/// Stands for the id of the topic `t`, which differs from run to run.
const TOPIC_T: [u8; 16] = [0xee; 16];

/// Their answers may wait for data or for other members.
const MAY_WAIT: [&str; 4] = ["Fetch", "ShareFetch", "JoinGroup", "SyncGroup"];

/// Decides what a request says. A failure shrinks to zeros: to the first of everything.
struct Choices<'a>(std::slice::Iter<'a, u8>);

impl Choices<'_> {
    fn next(&mut self) -> usize {
        self.0.next().map_or(0, |choice| usize::from(*choice))
    }

    fn of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.next() % values.len()]
    }

    fn string(&mut self) -> Option<&'static [u8]> {
        const LONG: [u8; 300] = [b'n'; 300];
        // Names that meet, settings and their values, and what a request may not say.
        self.of(&[
            Some(b"t"),
            Some(b"g"),
            Some(b"x"),
            Some(b""),
            None,
            Some(b"u"),
            Some(b"consumer"),
            Some(b"range"),
            Some(b"uniform"),
            Some(b"cleanup.policy"),
            Some(b"compact"),
            Some(b"retention.ms"),
            Some(b"katomic.dedupe.header"),
            Some(b"id"),
            Some(b"1"),
            Some(b"-1"),
            Some(b"1.*"),
            Some(b"(((a{99}){99}){99}"),
            Some(b"\xff\xfe"),
            Some(b"\xc3\xa9 \0"),
            Some(&LONG),
        ])
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let batch = |producer, sequence, transactional| {
            keyed::batch(producer, sequence, transactional, 0, &["-", "-"]).bytes().clone()
        };
        let codec = self.of(&[0_i16, 1, 2, 3, 4]);
        match self.next() % 10 {
            0 => Some(batch((-1, -1), -1, false)),
            1 => None,
            2 => Some(Bytes::new()),
            3 => Some(batch(
                (self.of(&[0, 1, 2, i64::MAX]), self.of(&[0, 1, i16::MAX])),
                self.of(&[0, 2, i32::MAX]),
                false,
            )),
            4 => Some(batch((self.of(&[0, 1, 2]), self.of(&[0, 1])), self.of(&[0, 2]), true)),
            5 => Some(keyed::batch((-1, -1), -1, false, codec, &["a", "b", "a"]).bytes().clone()),
            // What a consumer says of itself: version 0, the topic `t`, no user data.
            6 => Some(Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff")),
            7 => Some(message(self.of(&[0, 1]), codec, b"v").into()),
            8 => Some(wrapped(self.of(&[0, 1]), codec, &message(self.of(&[0, 1]), 0, b"v")).into()),
            _ => Some(Bytes::from_static(b"\x7f\xff\xff\xff")),
        }
    }
}

/// Writes a request of any shape.
struct Writer<'a> {
    out: BytesMut,
    version: i16,
    flexible: bool,
    choices: Choices<'a>,
}

impl Writer<'_> {
    fn structure(&mut self, fields: &[Field]) {
        let version = self.version;
        for field in fields.iter().filter(|field| (field.since..=field.until).contains(&version)) {
            self.field(&field.kind);
        }
        if self.flexible {
            self.out.put_u8(0);
        }
    }

    fn field(&mut self, kind: &Kind) {
        match kind {
            Kind::I8 => self.out.put_i8(self.choices.of(&[0, 1, 2, 3, 4, 8, -1, i8::MAX, i8::MIN])),
            Kind::I16 => self.out.put_i16(self.choices.of(&[0, 1, -1, 2, i16::MAX, i16::MIN])),
            Kind::I32 => self.out.put_i32(self.choices.of(&[0, 1, -1, 2, 5, 100, 10_000, 45_000, i32::MAX, i32::MIN])),
            Kind::I64 => self.out.put_i64(self.choices.of(&[0, 1, -1, -2, -3, 2, 1_000, i64::MAX, i64::MIN])),
            Kind::Uuid => self.out.put_slice(&self.choices.of(&[TOPIC_T, [0; 16], [9; 16]])),
            Kind::Str => {
                let string = self.choices.string();
                match (string, self.flexible) {
                    (string, true) => self.compact(string.map(<[u8]>::len)),
                    (Some(string), false) => self.out.put_i16(string.len() as i16),
                    (None, false) => self.out.put_i16(-1),
                }
                self.out.put_slice(string.unwrap_or_default());
            }
            Kind::Bytes => {
                let bytes = self.choices.bytes();
                self.length(bytes.as_ref().map(Bytes::len));
                self.out.put_slice(&bytes.unwrap_or_default());
            }
            Kind::Structs(fields) => (0..self.count()).for_each(|_| self.structure(fields)),
            Kind::Plain(kind) => (0..self.count()).for_each(|_| self.field(kind)),
            Kind::Nullable(fields) => {
                let is_there = self.choices.next().is_multiple_of(2);
                self.out.put_i8(if is_there { 1 } else { -1 });
                if is_there {
                    self.structure(fields);
                }
            }
        }
    }

    fn count(&mut self) -> usize {
        let count = self.choices.of(&[Some(1), Some(0), Some(2), Some(3), None]);
        self.length(count);
        count.unwrap_or(0)
    }

    fn length(&mut self, length: Option<usize>) {
        match self.flexible {
            true => self.compact(length),
            false => self.out.put_i32(length.map_or(-1, |length| length as i32)),
        }
    }

    fn compact(&mut self, length: Option<usize>) {
        put_varint(&mut self.out, length.map_or(0, |length| length + 1));
    }
}

/// A request as it comes from a socket.
#[derive(Clone)]
pub(in crate::api) struct Hostile {
    row: &'static ApiRow,
    version: i16,
    body_at: usize,
    pub(in crate::api) frame: Vec<u8>,
}

impl std::fmt::Debug for Hostile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let body = self.frame[self.body_at.min(self.frame.len())..].escape_ascii();
        write!(f, "{} v{} {body}", self.row.name, self.version)
    }
}

pub(in crate::api) fn hostile() -> impl Strategy<Value = Hostile> {
    let damage = prop::option::weighted(0.4, damage());
    (any::<Index>(), any::<Index>(), vec(any::<u8>(), 0..60), damage).prop_map(|(row, version, choices, damage)| {
        let row = &APIS[row.index(APIS.len())];
        let versions: Vec<i16> = (row.min..=row.max).collect();
        let version = versions[version.index(versions.len())];
        let mut out = BytesMut::from(&frame(row.key as i16, version)[..]);
        out.put_slice(b"\0\x02me");
        if row.key.request_header_version(version) >= 2 {
            out.put_u8(0);
        }
        let body_at = out.len();
        let (flexible, choices) = (version >= row.shape.flexible_since, Choices(choices.iter()));
        let mut writer = Writer { out, version, flexible, choices };
        writer.structure(row.shape.fields);
        // What names the API stays.
        let (head, rest) = writer.out.split_at(8);
        let rest = damage.map_or_else(|| rest.to_vec(), |damage| damaged(rest, &damage));
        Hostile { row, version, body_at, frame: [head, &rest].concat() }
    })
}

proptest! {
    #![proptest_config(cases(20_000))]

    #[test]
    fn decoding_a_damaged_request_takes_memory_bounded_by_its_size(hostile in hostile()) {
        let Hostile { row, frame, .. } = hostile;
        let mut body = Bytes::from(frame);
        let (_, held) = held_by(|| {
            let Frame { version, bytes, .. } = old_versions::decodable(&Frame::parse(body.clone()).ok()?)?;
            body = bytes;
            decode_header(CATALOG.iter().find(|spec| spec.key == row.key)?, version, &mut body).ok()?;
            row.shape.check(version, &body).ok()?;
            round_trip_of(row.key, &body, version)
        });
        prop_assert!(held < 20_000 + 200 * body.len(), "{held} bytes held for {}", body.len());
    }
}

/// A request of one client; the answer, as far as it is not there at once.
fn send(api: &Api, frame: Vec<u8>) -> Option<Reply> {
    let mut caller = Arc::new(Caller {
        connection: ConnectionId(1),
        software: "".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    });
    let mut reply = api.call(&mut caller, Frame::parse(frame.into()).ok()?).ok()?.reply;
    let mut context = Context::from_waker(Waker::noop());
    let is_ready = match &mut reply {
        Reply::Now(_) | Reply::Last(..) => true,
        Reply::Later(answer) => answer.as_mut().poll(&mut context).is_ready(),
        Reply::Silent(done) => done.as_mut().poll(&mut context).is_ready(),
    };
    (!is_ready).then_some(reply)
}

#[test]
fn every_damaged_request_gets_a_response_or_closes_its_connection() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let api = runtime.block_on(node(sample::settings()));
    let _entered = runtime.enter();
    let mut waiting = Vec::new();
    let waits = std::cell::RefCell::new(&mut waiting);
    let asked = TestRunner::new(cases(3_000)).run(&hostile(), |mut hostile| {
        let row = hostile.row;
        if row.key == ApiKey::AddRaftVoter {
            // It would look for a node of any name.
            return Ok(());
        }
        let id = api.log.read(|machine| machine.topics().named("t").map(|topic| topic.id));
        let TopicId(id) = id.unwrap_or(TopicId([9; 16]));
        while let Some(at) = memchr::memmem::find(&hostile.frame, &TOPIC_T) {
            hostile.frame[at..at + id.len()].copy_from_slice(&id);
        }
        let (reply, held) = held_by(|| send(&api, hostile.frame));
        prop_assert!(held < HELD_MAX, "{held} bytes held");
        let answered = async move {
            match reply {
                Some(Reply::Later(answer)) => answer.await.is_ok(),
                Some(Reply::Silent(done)) => done.await.is_ok(),
                Some(Reply::Now(_) | Reply::Last(..)) | None => true,
            }
        };
        waits.borrow_mut().push((row.name, runtime.spawn(answered)));
        prop_assert!(api.log.status().serving, "the node serves no more");
        Ok(())
    });
    asked.unwrap();
    runtime.block_on(async {
        for (name, mut answer) in waiting {
            if MAY_WAIT.contains(&name) && !answer.is_finished() {
                answer.abort();
                continue;
            }
            let answered = tokio::time::timeout(std::time::Duration::from_secs(30), &mut answer).await;
            answered
                .unwrap_or_else(|_| panic!("{name} is never answered"))
                .unwrap_or_else(|panic| panic!("{name}: {panic}"));
        }
        use m::create_topics_request::CreatableTopic;
        let topic =
            CreatableTopic::default().with_name(name("after")).with_num_partitions(1).with_replication_factor(1);
        let create = m::CreateTopicsRequest::default().with_topics(vec![topic]);
        let created: m::CreateTopicsResponse = ask(&api, ApiKey::CreateTopics, &create, 7).await;
        assert_eq!(created.topics[0].error_code, 0, "it still writes");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_fetch_answers_duplicate_groups_and_partitions_once() {
    use m::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    let api = node(sample::settings()).await;
    let id = |id| m::GroupId(StrBytes::from_static_str(id));

    let topic = |numbers| OffsetFetchRequestTopic::default().with_name(name("t")).with_partition_indexes(numbers);
    let topics = Some(vec![topic(vec![0, 7, 0]), topic(vec![7, 1])]);
    let request = m::OffsetFetchRequest::default().with_group_id(id("g")).with_topics(topics);
    let response: m::OffsetFetchResponse = ask(&api, ApiKey::OffsetFetch, &request, 7).await;
    let told = response.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.partition_index);
    assert_eq!(told.collect::<Vec<_>>(), [0, 7, 1]);

    let topic = OffsetFetchRequestTopics::default().with_name(name("t")).with_partition_indexes(vec![0, 0]);
    let group = |of, topics| OffsetFetchRequestGroup::default().with_group_id(id(of)).with_topics(topics);
    let groups = vec![group("g", Some(vec![topic])), group("h", None), group("g", None), group("h", None)];
    let request = m::OffsetFetchRequest::default().with_groups(groups);
    let response: m::OffsetFetchResponse = ask(&api, ApiKey::OffsetFetch, &request, 9).await;
    let parts = |group: &m::offset_fetch_response::OffsetFetchResponseGroup| {
        group.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>()
    };
    let told: Vec<_> = response.groups.iter().map(|group| (&**group.group_id, parts(group))).collect();
    assert_eq!(told, [("g", 1), ("h", 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_partition_in_list_offsets_gets_invalid_request() {
    use m::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let api = node(sample::settings()).await;
    let part = |(index, at)| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(at);
    let topic = |parts: &[(i32, i64)]| {
        ListOffsetsTopic::default().with_name(name("t")).with_partitions(parts.iter().copied().map(part).collect())
    };
    let request = m::ListOffsetsRequest::default().with_topics(vec![topic(&[(0, 5), (1, 5)]), topic(&[(0, -1)])]);
    for version in 1..=10 {
        let response: m::ListOffsetsResponse = ask(&api, ApiKey::ListOffsets, &request, version).await;
        let told = response.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.error_code);
        assert_eq!(told.collect::<Vec<_>>(), [42, 3, 42], "v{version}");
    }
}

/// Sends records without keys to each partition of a compacted topic. Returns the error codes and the number of record
/// errors.
async fn keyless(partitions: &[i32], records: usize) -> Vec<(i16, usize)> {
    use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let api = node(sample::settings()).await;
    let text = StrBytes::from_static_str;
    let compact = CreatableTopicConfig::default().with_name(text("cleanup.policy")).with_value(Some(text("compact")));
    let topic = CreatableTopic::default().with_name(name("c")).with_num_partitions(3).with_replication_factor(1);
    let create = m::CreateTopicsRequest::default().with_topics(vec![topic.with_configs(vec![compact])]);
    let created: m::CreateTopicsResponse = ask(&api, ApiKey::CreateTopics, &create, 7).await;
    assert_eq!(created.topics[0].error_code, 0);

    let batch = crate::types::records::sample::batch(0, 1, &vec![(None, Some("x")); records]);
    let part =
        |index: &i32| PartitionProduceData::default().with_index(*index).with_records(Some(batch.bytes().clone()));
    let data = TopicProduceData::default().with_name(name("c"));
    let data = data.with_partition_data(partitions.iter().map(part).collect());
    let request = m::ProduceRequest::default().with_acks(-1).with_topic_data(vec![data]);
    let response: m::ProduceResponse = ask(&api, ApiKey::Produce, &request, 9).await;
    let told = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    told.map(|part| (part.error_code, part.record_errors.len())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_partition_in_a_produce_gets_invalid_request() {
    assert_eq!(keyless(&[0, 0, 1], 5).await, [(87, 5), (42, 0), (87, 5)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn record_errors_are_bounded_over_all_partitions_of_a_request() {
    assert_eq!(keyless(&[0, 1, 2], 400).await, [(87, 400), (87, 400), (87, 200)]);
}
