//! A source for the link that a test controls: one broker that stands in for Redpanda.
//!
//! It follows Redpanda's source of December 2024, and was not compared with a running one. It has the same API
//! versions, so no topic ids. It hides an offset before each transaction, and reports `delete.retention.ms` as -1.
//! It charges a Fetch the whole limit of each partition that is behind, before it reads any.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::ResponseError as E;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::{Encodable, Request, StrBytes, decode_request_header_from_buffer};
use kafka_protocol::records::{Compression, Record};
use parking_lot::{Mutex, MutexGuard};

use crate::client::{NO_PID, Writer, batch, encode, record};
use crate::harness::port;
use crate::requests::text;

const VERSIONS: [(ApiKey, i16); 9] = [
    (ApiKey::ApiVersions, 3),
    (ApiKey::Metadata, 8),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 4),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::ListGroups, 4),
    (ApiKey::DescribeGroups, 4),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::DescribeConfigs, 4),
];

/// A partition.
#[derive(Clone, Default)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    pub epoch: i32,
    /// Each with the offset after it.
    pub batches: Vec<(i64, Bytes)>,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, i64>,
    /// The producer, first offset and marker of each aborted transaction.
    aborted: Vec<(i64, i64, i64)>,
}

impl Log {
    /// Appends a batch, and returns its base offset.
    pub fn push(&mut self, batch: &[u8]) -> i64 {
        let base = self.end;
        self.end += i64::from((&batch[23..]).get_i32()) + 1;
        self.batches.push((self.end, [&base.to_be_bytes(), &batch[8..]].concat().into()));
        base
    }

    pub fn write(&mut self, values: &[&str]) -> i64 {
        self.push(&batch(NO_PID, -1, values))
    }

    /// Writes a record in a producer's transaction.
    pub fn send(&mut self, producer: i64, value: &str) -> i64 {
        if !self.open.contains_key(&producer) {
            self.open.insert(producer, self.end);
            self.end += 1;
        }
        self.push(&batch(Writer { id: producer, epoch: 0, transactional: true }, 0, &[value]))
    }

    pub fn finish(&mut self, producer: i64, is_commit: bool) {
        let marker = Record {
            control: true,
            partition_leader_epoch: 57,
            key: Some(vec![0, 0, 0, u8::from(is_commit)].into()),
            value: Some(vec![0; 6].into()),
            ..record(Writer { id: producer, epoch: 0, transactional: true }, -1, 0, None)
        };
        let bytes = encode([marker], Compression::None);
        let (offset, first) = (self.push(&bytes), self.open.remove(&producer));
        self.aborted.extend(first.filter(|_| !is_commit).map(|first| (producer, first, offset)));
    }

    fn fetch(&self, from: i64, batches_max: usize) -> m::fetch_response::PartitionData {
        let stable = self.open.values().copied().min().unwrap_or(self.end);
        let data = m::fetch_response::PartitionData::default().with_high_watermark(self.end);
        if !(self.start..=self.end).contains(&from) {
            return data.with_error_code(E::OffsetOutOfRange.code());
        }
        let found = self.batches.iter().filter(|(next, _)| (from + 1..=stable).contains(next)).take(batches_max);
        let until = found.clone().last().map_or(from, |(next, _)| *next);
        let aborted = self.aborted.iter().filter(|(_, first, marker)| *first < until && *marker >= from);
        let aborted = aborted.map(|(producer, first, _)| {
            m::fetch_response::AbortedTransaction::default()
                .with_producer_id((*producer).into())
                .with_first_offset(*first)
        });
        let records = found.map(|(_, batch)| &batch[..]).collect::<Vec<_>>().concat();
        let data = data.with_last_stable_offset(stable).with_log_start_offset(self.start);
        data.with_aborted_transactions(Some(aborted.collect())).with_records(Some(records.into()))
    }
}

#[derive(Default)]
pub struct Topic {
    pub partitions: Vec<Log>,
    pub configs: BTreeMap<&'static str, &'static str>,
    pub is_denied: bool,
}

#[derive(Default)]
pub struct Group {
    /// The offset in the first partition of each topic.
    pub offsets: BTreeMap<&'static str, i64>,
    pub has_members: bool,
    pub is_unstable: bool,
    pub is_share: bool,
}

impl Group {
    fn state(&self) -> StrBytes {
        text(if self.has_members { "Stable" } else { "Empty" })
    }
}

/// Is called with each request's API, after the response is built. It may change the source, and the response.
pub type Hook = Box<dyn FnMut(&mut Data, ApiKey, &mut Vec<u8>) + Send>;

#[derive(Default)]
pub struct Data {
    pub cluster_id: &'static str,
    pub topics: BTreeMap<String, Topic>,
    pub groups: BTreeMap<String, Group>,
    /// The batches of a partition in one Fetch response, if they are limited.
    pub batches_max: Option<usize>,
    /// Closes every connection at its next request.
    pub is_down: bool,
    /// The APIs that it serves only up to an older version.
    pub versions: Vec<(ApiKey, i16)>,
    pub hook: Option<Hook>,
}

fn answer<R: Request>(mut body: Bytes, version: i16, respond: impl FnOnce(R) -> R::Response) -> BytesMut {
    let mut out = BytesMut::new();
    respond(R::decode(&mut body, version).unwrap()).encode(&mut out, version).unwrap();
    out
}

impl Data {
    /// Returns a partition, and creates it if necessary.
    pub fn log(&mut self, topic: &str, partition: usize) -> &mut Log {
        let partitions = &mut self.topics.entry(topic.to_owned()).or_default().partitions;
        partitions.resize(partitions.len().max(partition + 1), Log::default());
        &mut partitions[partition]
    }

    pub fn set(&mut self, topic: &str, name: &'static str, value: &'static str) {
        self.topics.get_mut(topic).unwrap().configs.insert(name, value);
    }

    pub fn group(&mut self, name: &str) -> &mut Group {
        self.groups.entry(name.to_owned()).or_default()
    }

    fn topic(&self, name: &str) -> Result<&Topic, i16> {
        let topic = self.topics.get(name).ok_or(E::UnknownTopicOrPartition.code())?;
        if topic.is_denied { Err(E::TopicAuthorizationFailed.code()) } else { Ok(topic) }
    }

    fn partition(&self, topic: &str, partition: i32) -> Result<&Log, i16> {
        self.topic(topic)?.partitions.get(partition as usize).ok_or(E::UnknownTopicOrPartition.code())
    }

    fn respond(&self, (key, version): (ApiKey, i16), body: Bytes, port: i32) -> BytesMut {
        match key {
            ApiKey::ApiVersions => answer(body, version, |_: m::ApiVersionsRequest| {
                let api = |(key, most): (ApiKey, i16)| {
                    let most = self.versions.iter().find(|it| it.0 == key).map_or(most, |it| it.1);
                    m::api_versions_response::ApiVersion::default().with_api_key(key as i16).with_max_version(most)
                };
                m::ApiVersionsResponse::default().with_api_keys(VERSIONS.map(api).into())
            }),
            ApiKey::Metadata => answer(body, version, |request| self.metadata(request, port)),
            ApiKey::Fetch => answer(body, version, |request| self.fetch(&request)),
            ApiKey::ListOffsets => answer(body, version, |request| self.list_offsets(&request)),
            ApiKey::OffsetFetch => answer(body, version, |request| self.offset_fetch(&request)),
            ApiKey::DescribeConfigs => answer(body, version, |request| self.describe_configs(&request)),
            ApiKey::ListGroups => answer(body, version, |_: m::ListGroupsRequest| {
                let group = |(name, group): (&String, &Group)| {
                    let listed = m::list_groups_response::ListedGroup::default().with_group_id(text(name).into());
                    listed.with_group_state(group.state()).with_protocol_type(text(if group.is_share {
                        "share"
                    } else {
                        "consumer"
                    }))
                };
                m::ListGroupsResponse::default().with_groups(self.groups.iter().map(group).collect())
            }),
            ApiKey::DescribeGroups => answer(body, version, |request: m::DescribeGroupsRequest| {
                let groups = request.groups.into_iter().map(|name| {
                    let state = self.groups.get(name.as_str()).map_or(text("Dead"), Group::state);
                    m::describe_groups_response::DescribedGroup::default().with_group_id(name).with_group_state(state)
                });
                m::DescribeGroupsResponse::default().with_groups(groups.collect())
            }),
            ApiKey::FindCoordinator => answer(body, version, |_: m::FindCoordinatorRequest| {
                m::FindCoordinatorResponse::default().with_host(text("127.0.0.1")).with_port(port)
            }),
            other => panic!("the link has sent {other:?}"),
        }
    }

    fn metadata(&self, request: m::MetadataRequest, port: i32) -> m::MetadataResponse {
        use m::metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
        assert!(!request.allow_auto_topic_creation);
        let names: Vec<String> = match request.topics {
            Some(topics) => topics.iter().map(|topic| topic.name.as_ref().unwrap().to_string()).collect(),
            None => self.topics.keys().filter(|name| self.topic(name).is_ok()).cloned().collect(),
        };
        let topic = |name: &String| {
            let count = self.topic(name).map_or(0, |topic| topic.partitions.len() as i32);
            let partitions = (0..count).map(|at| {
                MetadataResponsePartition::default()
                    .with_partition_index(at)
                    .with_leader_epoch(self.partition(name, at).unwrap().epoch)
            });
            let topic = MetadataResponseTopic::default().with_name(Some(text(name).into()));
            topic.with_error_code(self.topic(name).err().unwrap_or(0)).with_partitions(partitions.collect())
        };
        m::MetadataResponse::default()
            .with_cluster_id(Some(text(&format!("redpanda.{}", self.cluster_id))))
            .with_brokers(vec![MetadataResponseBroker::default().with_host(text("127.0.0.1")).with_port(port)])
            .with_topics(names.iter().map(topic).collect())
    }

    fn fetch(&self, request: &m::FetchRequest) -> m::FetchResponse {
        use m::fetch_response::{FetchableTopicResponse, PartitionData};
        assert_eq!(request.isolation_level, 1);
        let mut bytes_left = request.max_bytes;
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                let found = self.partition(&topic.topic, it.partition);
                let batches_max = if bytes_left > 0 { self.batches_max.unwrap_or(usize::MAX) } else { 0 };
                if found.is_ok_and(|log| it.fetch_offset < log.end) {
                    bytes_left -= bytes_left.min(it.partition_max_bytes);
                }
                let data = found.map(|log| log.fetch(it.fetch_offset, batches_max));
                data.unwrap_or_else(|code| PartitionData::default().with_error_code(code))
                    .with_partition_index(it.partition)
            });
            FetchableTopicResponse::default().with_topic(topic.topic.clone()).with_partitions(partitions.collect())
        });
        m::FetchResponse::default().with_responses(topics.collect())
    }

    fn list_offsets(&self, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
        use m::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                let found = ListOffsetsPartitionResponse::default().with_partition_index(it.partition_index);
                match self.partition(&topic.name, it.partition_index) {
                    Ok(log) => found.with_offset(if it.timestamp == -2 { log.start } else { log.end }),
                    Err(code) => found.with_error_code(code),
                }
            });
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
        });
        m::ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn offset_fetch(&self, request: &m::OffsetFetchRequest) -> m::OffsetFetchResponse {
        use m::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
        let Some(group) = self.groups.get(request.group_id.as_str()) else { return Default::default() };
        let topics = group.offsets.iter().map(|(topic, offset)| {
            let found = OffsetFetchResponsePartition::default().with_committed_leader_epoch(57);
            let found = match group.is_unstable && request.require_stable {
                true => found.with_committed_offset(-1).with_error_code(E::UnstableOffsetCommit.code()),
                false => found.with_committed_offset(*offset).with_metadata(Some(text("m"))),
            };
            OffsetFetchResponseTopic::default().with_name(text(topic).into()).with_partitions(vec![found])
        });
        m::OffsetFetchResponse::default().with_topics(topics.collect())
    }

    fn describe_configs(&self, request: &m::DescribeConfigsRequest) -> m::DescribeConfigsResponse {
        use m::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
        let results = request.resources.iter().map(|resource| {
            let found = self.topic(&resource.resource_name);
            let mut configs = BTreeMap::from([("cleanup.policy", "delete"), ("delete.retention.ms", "-1")]);
            configs.extend([("retention.ms", "-1"), ("retention.bytes", "-1"), ("redpanda.remote.read", "false")]);
            configs.extend(found.iter().flat_map(|topic| topic.configs.clone()));
            let configs = configs.into_iter().map(|(name, value)| {
                DescribeConfigsResourceResult::default().with_name(text(name)).with_value(Some(text(value)))
            });
            let result = DescribeConfigsResult::default().with_resource_name(resource.resource_name.clone());
            result.with_error_code(found.err().unwrap_or(0)).with_configs(configs.collect())
        });
        m::DescribeConfigsResponse::default().with_results(results.collect())
    }
}

/// A running source. Its threads end once it is dropped.
pub struct Mock {
    pub address: String,
    data: Arc<Mutex<Data>>,
}

impl Mock {
    pub fn start() -> Self {
        let (listener, data) = (TcpListener::bind(port()).unwrap(), Arc::<Mutex<Data>>::default());
        let (address, shared) = (listener.local_addr().unwrap(), Arc::downgrade(&data));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| shared.strong_count() > 0) {
                let shared = shared.clone();
                std::thread::spawn(move || serve(stream, &shared, address.port().into()));
            }
        });
        Self { address: address.to_string(), data }
    }

    pub fn data(&self) -> MutexGuard<'_, Data> {
        self.data.lock()
    }

    /// Returns the setting that makes it a node's source.
    pub fn setting(&self) -> String {
        format!("katomic.link.bootstrap.servers={}", self.address)
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.data = Arc::default();
        // This wakes the thread that accepts.
        let _ = TcpStream::connect(&self.address);
    }
}

fn serve(mut stream: TcpStream, shared: &Weak<Mutex<Data>>, port: i32) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut request).ok()?;
        let mut request = Bytes::from(request);
        let header = decode_request_header_from_buffer(&mut request).unwrap();
        let (key, version) = (ApiKey::try_from(header.request_api_key).unwrap(), header.request_api_version);
        assert!(VERSIONS.iter().any(|(known, most)| *known == key && version <= *most), "{key:?} {version}");
        let shared = shared.upgrade()?;
        let mut data = Some(shared.lock()).filter(|data| !data.is_down)?;
        let mut body = data.respond((key, version), request, port).to_vec();
        if let Some(mut hook) = data.hook.take() {
            hook(&mut data, key, &mut body);
            data.hook = Some(hook);
        }
        drop(data);
        if key == ApiKey::Fetch {
            // It stands in for the long poll.
            std::thread::sleep(Duration::from_millis(20));
        }
        let tags = &[0][..usize::from(key.response_header_version(version) > 0)];
        let frame = [&header.correlation_id.to_be_bytes(), tags, &body].concat();
        stream.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).ok()?;
    }
}
