pub(super) mod hostile;
pub(super) mod standing;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Encodable};

use super::catalog::CATALOG;
use super::frame::decode_header;
use super::schema::{Field, Kind, Schema};
use super::*;
use crate::types::schema::SchemaError;

/// Builds a request from a schema, with two elements in every array and an unknown tagged field in every struct.
fn sample(shape: &Schema, version: i16) -> BytesMut {
    let mut out = BytesMut::new();
    put_struct(&mut out, shape.fields, version, version >= shape.flexible_since);
    out
}

fn put_struct(out: &mut BytesMut, fields: &[Field], version: i16, flexible: bool) {
    for field in fields.iter().filter(|field| (field.since..=field.until).contains(&version)) {
        put_field(out, &field.kind, version, flexible);
    }
    if flexible {
        out.put_slice(&[1, 0x88, 0x27, 3, b'x', b'y', b'z']); // one field: tag 5000, three bytes
    }
}

fn put_field(out: &mut BytesMut, kind: &Kind, version: i16, flexible: bool) {
    match kind {
        Kind::I8 => out.put_i8(1),
        Kind::I16 => out.put_i16(258),
        Kind::I32 => out.put_i32(16_909_060),
        Kind::I64 => out.put_i64(72_623_859_790_382_856),
        Kind::Uuid => out.put_slice(&[9; 16]),
        Kind::Str if flexible => out.put_slice(b"\x03ab"),
        Kind::Str => out.put_slice(b"\0\x02ab"),
        Kind::Bytes if flexible => out.put_slice(b"\x04\x01\x02\x03"),
        Kind::Bytes => out.put_slice(b"\0\0\0\x03\x01\x02\x03"),
        Kind::Structs(fields) => {
            put_count(out, 2, flexible);
            put_struct(out, fields, version, flexible);
            put_struct(out, fields, version, flexible);
        }
        Kind::Plain(kind) => {
            put_count(out, 2, flexible);
            put_field(out, kind, version, flexible);
            put_field(out, kind, version, flexible);
        }
        Kind::Nullable(fields) => {
            out.put_i8(1);
            put_struct(out, fields, version, flexible);
        }
    }
}

fn put_count(out: &mut BytesMut, count: i32, flexible: bool) {
    if flexible { out.put_u8(count as u8 + 1) } else { out.put_i32(count) }
}

/// What the generated decoder reads, encoded again, and how many bytes it left; None if it refuses them.
fn round_trip<R: Decodable + Encodable>(bytes: &Bytes, version: i16) -> Option<(Bytes, usize)> {
    let mut left = bytes.clone();
    let request = R::decode(&mut left, version).ok()?;
    let mut again = BytesMut::new();
    request.encode(&mut again, version).ok()?;
    Some((again.freeze(), left.len()))
}

fn round_trip_of(key: ApiKey, bytes: &Bytes, version: i16) -> Option<(Bytes, usize)> {
    match key {
        ApiKey::Produce => round_trip::<m::ProduceRequest>(bytes, version),
        ApiKey::Fetch => round_trip::<m::FetchRequest>(bytes, version),
        ApiKey::ListOffsets => round_trip::<m::ListOffsetsRequest>(bytes, version),
        ApiKey::Metadata => round_trip::<m::MetadataRequest>(bytes, version),
        ApiKey::OffsetCommit => round_trip::<m::OffsetCommitRequest>(bytes, version),
        ApiKey::OffsetFetch => round_trip::<m::OffsetFetchRequest>(bytes, version),
        ApiKey::FindCoordinator => round_trip::<m::FindCoordinatorRequest>(bytes, version),
        ApiKey::JoinGroup => round_trip::<m::JoinGroupRequest>(bytes, version),
        ApiKey::Heartbeat => round_trip::<m::HeartbeatRequest>(bytes, version),
        ApiKey::LeaveGroup => round_trip::<m::LeaveGroupRequest>(bytes, version),
        ApiKey::SyncGroup => round_trip::<m::SyncGroupRequest>(bytes, version),
        ApiKey::DescribeGroups => round_trip::<m::DescribeGroupsRequest>(bytes, version),
        ApiKey::ListGroups => round_trip::<m::ListGroupsRequest>(bytes, version),
        ApiKey::ApiVersions => round_trip::<m::ApiVersionsRequest>(bytes, version),
        ApiKey::CreateTopics => round_trip::<m::CreateTopicsRequest>(bytes, version),
        ApiKey::DeleteTopics => round_trip::<m::DeleteTopicsRequest>(bytes, version),
        ApiKey::DeleteRecords => round_trip::<m::DeleteRecordsRequest>(bytes, version),
        ApiKey::InitProducerId => round_trip::<m::InitProducerIdRequest>(bytes, version),
        ApiKey::OffsetForLeaderEpoch => round_trip::<m::OffsetForLeaderEpochRequest>(bytes, version),
        ApiKey::AddPartitionsToTxn => round_trip::<m::AddPartitionsToTxnRequest>(bytes, version),
        ApiKey::AddOffsetsToTxn => round_trip::<m::AddOffsetsToTxnRequest>(bytes, version),
        ApiKey::EndTxn => round_trip::<m::EndTxnRequest>(bytes, version),
        ApiKey::TxnOffsetCommit => round_trip::<m::TxnOffsetCommitRequest>(bytes, version),
        ApiKey::DescribeAcls => round_trip::<m::DescribeAclsRequest>(bytes, version),
        ApiKey::CreateAcls => round_trip::<m::CreateAclsRequest>(bytes, version),
        ApiKey::DeleteAcls => round_trip::<m::DeleteAclsRequest>(bytes, version),
        ApiKey::DescribeConfigs => round_trip::<m::DescribeConfigsRequest>(bytes, version),
        ApiKey::AlterConfigs => round_trip::<m::AlterConfigsRequest>(bytes, version),
        ApiKey::DescribeLogDirs => round_trip::<m::DescribeLogDirsRequest>(bytes, version),
        ApiKey::CreatePartitions => round_trip::<m::CreatePartitionsRequest>(bytes, version),
        ApiKey::DeleteGroups => round_trip::<m::DeleteGroupsRequest>(bytes, version),
        ApiKey::IncrementalAlterConfigs => round_trip::<m::IncrementalAlterConfigsRequest>(bytes, version),
        ApiKey::AlterPartitionReassignments => round_trip::<m::AlterPartitionReassignmentsRequest>(bytes, version),
        ApiKey::ListPartitionReassignments => round_trip::<m::ListPartitionReassignmentsRequest>(bytes, version),
        ApiKey::ElectLeaders => round_trip::<m::ElectLeadersRequest>(bytes, version),
        ApiKey::OffsetDelete => round_trip::<m::OffsetDeleteRequest>(bytes, version),
        ApiKey::DescribeQuorum => round_trip::<m::DescribeQuorumRequest>(bytes, version),
        ApiKey::AddRaftVoter => round_trip::<m::AddRaftVoterRequest>(bytes, version),
        ApiKey::RemoveRaftVoter => round_trip::<m::RemoveRaftVoterRequest>(bytes, version),
        ApiKey::DescribeCluster => round_trip::<m::DescribeClusterRequest>(bytes, version),
        ApiKey::DescribeProducers => round_trip::<m::DescribeProducersRequest>(bytes, version),
        ApiKey::DescribeTransactions => round_trip::<m::DescribeTransactionsRequest>(bytes, version),
        ApiKey::ListTransactions => round_trip::<m::ListTransactionsRequest>(bytes, version),
        ApiKey::ListConfigResources => round_trip::<m::ListConfigResourcesRequest>(bytes, version),
        ApiKey::DescribeTopicPartitions => round_trip::<m::DescribeTopicPartitionsRequest>(bytes, version),
        ApiKey::ConsumerGroupHeartbeat => round_trip::<m::ConsumerGroupHeartbeatRequest>(bytes, version),
        ApiKey::ConsumerGroupDescribe => round_trip::<m::ConsumerGroupDescribeRequest>(bytes, version),
        ApiKey::SaslHandshake => round_trip::<m::SaslHandshakeRequest>(bytes, version),
        ApiKey::SaslAuthenticate => round_trip::<m::SaslAuthenticateRequest>(bytes, version),
        ApiKey::DescribeClientQuotas => round_trip::<m::DescribeClientQuotasRequest>(bytes, version),
        ApiKey::AlterClientQuotas => round_trip::<m::AlterClientQuotasRequest>(bytes, version),
        ApiKey::DescribeUserScramCredentials => round_trip::<m::DescribeUserScramCredentialsRequest>(bytes, version),
        ApiKey::AlterUserScramCredentials => round_trip::<m::AlterUserScramCredentialsRequest>(bytes, version),
        ApiKey::ShareGroupHeartbeat => round_trip::<m::ShareGroupHeartbeatRequest>(bytes, version),
        ApiKey::ShareGroupDescribe => round_trip::<m::ShareGroupDescribeRequest>(bytes, version),
        ApiKey::ShareFetch => round_trip::<m::ShareFetchRequest>(bytes, version),
        ApiKey::ShareAcknowledge => round_trip::<m::ShareAcknowledgeRequest>(bytes, version),
        ApiKey::DescribeShareGroupOffsets => round_trip::<m::DescribeShareGroupOffsetsRequest>(bytes, version),
        ApiKey::AlterShareGroupOffsets => round_trip::<m::AlterShareGroupOffsetsRequest>(bytes, version),
        ApiKey::DeleteShareGroupOffsets => round_trip::<m::DeleteShareGroupOffsetsRequest>(bytes, version),
        other => panic!("{other:?} needs a line here"),
    }
}

/// Every shape with the versions it stands for.
fn shapes() -> Vec<(ApiKey, i16, i16, &'static Schema)> {
    APIS.iter().map(|row| (row.key, row.served_from, row.max, row.shape)).collect()
}

#[test]
fn request_schemas_match_the_generated_decoder_in_every_version() {
    for (key, min, max, shape) in shapes() {
        for version in min..=max {
            let bytes = sample(shape, version).freeze();
            assert_eq!(shape.check(version, &bytes), Ok(()), "{key:?} v{version}");
            assert_eq!(round_trip_of(key, &bytes, version), Some((bytes, 0)), "{key:?} v{version}");
        }
    }
}

#[test]
fn every_old_request_is_rewritten_to_one_that_the_generated_decoder_reads_whole() {
    for row in APIS {
        for version in row.min..row.served_from {
            let old = [&frame(row.key as i16, version)[..], b"\0\x02me", &sample(row.shape, version)[..]].concat();
            let rewritten = |bytes: &[u8]| old_versions::decodable(&Frame::parse(bytes.to_vec().into()).ok()?);
            let new = rewritten(&old).unwrap();
            assert_eq!((new.version, new.client_id()), (row.served_from, "me"));
            let body = new.body().unwrap();
            assert_eq!(round_trip_of(row.key, &body, new.version), Some((body, 0)), "{} v{version}", row.name);
            assert!((0..old.len()).all(|cut| rewritten(&old[..cut]).is_none()), "{} v{version}", row.name);
        }
    }
}

#[test]
fn a_request_truncated_at_any_byte_fails_the_schema_check() {
    for (key, min, max, shape) in shapes() {
        for version in min..=max {
            let bytes = sample(shape, version);
            for cut in 0..bytes.len() {
                assert!(shape.check(version, &bytes[..cut]).is_err(), "{key:?} v{version} cut at {cut}");
            }
        }
    }
}

#[test]
fn stray_bytes_behind_a_request_are_ignored_as_kafka_does() {
    // What librdkafka 2.16 sends as Metadata v13 for all topics: a null array in one byte of the four it had reserved.
    let body = Bytes::from_static(&[0, 0, 0, 0, 1, 0, 0]);
    assert_eq!(schema::requests::METADATA.check(13, &body), Ok(()));
    let mut left = body;
    let request = m::MetadataRequest::decode(&mut left, 13).expect("decodes");
    assert!(request.topics.is_none(), "all topics");
}

#[test]
fn an_array_length_beyond_the_request_size_is_refused_before_allocating() {
    let mut request = BytesMut::new();
    request.put_i32(i32::MAX); // Metadata v0: two thousand million topics
    assert_eq!(schema::requests::METADATA.check(0, &request), Err(SchemaError::Array(i32::MAX as u64, 0)));
    let compact = [0xff, 0xff, 0xff, 0xff, 0x0f, 1, 1];
    assert_eq!(schema::requests::METADATA.check(12, &compact), Err(SchemaError::Array(u64::from(u32::MAX - 1), 2)));
    assert_eq!(schema::requests::METADATA.check(0, &(-2i32).to_be_bytes()), Err(SchemaError::Negative(-2)));
    assert_eq!(schema::requests::METADATA.check(12, &[0xff; 6]), Err(SchemaError::Varint));
}

#[test]
fn elements_and_tagged_fields_of_a_request_are_bounded() {
    use crate::types::schema::{REQUEST_ELEMENTS_MAX, REQUEST_TAGGED_FIELDS_MAX};
    let metadata = |topics: usize| {
        let mut request = BytesMut::new();
        request.put_i32(topics as i32);
        request.put_bytes(0, 2 * topics);
        request
    };
    assert_eq!(schema::requests::METADATA.check(0, &metadata(REQUEST_ELEMENTS_MAX)), Ok(()));
    assert_eq!(schema::requests::METADATA.check(0, &metadata(REQUEST_ELEMENTS_MAX + 1)), Err(SchemaError::Elements));
    let mut tagged = BytesMut::from(&[0u8, 1, 1][..]);
    let mut count = REQUEST_TAGGED_FIELDS_MAX + 1;
    while count >= 0x80 {
        tagged.put_u8(count as u8 | 0x80);
        count >>= 7;
    }
    tagged.put_u8(count as u8);
    tagged.put_bytes(0, 2 * (REQUEST_TAGGED_FIELDS_MAX + 1));
    assert_eq!(schema::requests::METADATA.check(12, &tagged), Err(SchemaError::Elements));
}

#[test]
fn a_request_string_over_kafkas_length_limit_is_refused() {
    let mut request = BytesMut::new();
    request.put_slice(&[0x81, 0x80, 0x02]); // 32,768 bytes
    request.put_bytes(b'x', 32_768);
    assert_eq!(schema::requests::API_VERSIONS.check(3, &request), Err(SchemaError::String(32_768)));
}

#[test]
fn the_api_table_is_sorted_by_key_without_duplicates() {
    let keys: Vec<i16> = APIS.iter().map(|row| row.key as i16).collect();
    let sorted: Vec<i16> = keys.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
    assert_eq!(keys, sorted);
    for row in APIS {
        assert_eq!(format!("{:?}", row.key), row.name);
        assert!(row.min <= row.served_from && row.served_from <= row.max);
    }
}

fn frame(key: i16, version: i16) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(77);
    frame.freeze()
}

#[test]
fn unknown_api_keys_and_versions_fail_frame_parsing_except_for_api_versions() {
    assert!(matches!(Frame::parse(Bytes::from_static(&[0; 7])), Err(Fault::Short(7))));
    assert!(matches!(Frame::parse(frame(4, 0)), Err(Fault::UnknownApi(4))));
    assert!(matches!(Frame::parse(frame(-1, 0)), Err(Fault::UnknownApi(-1))));
    assert!(matches!(Frame::parse(frame(1, 3)), Err(Fault::UnsupportedVersion { version: 3, .. })));
    assert!(matches!(Frame::parse(frame(0, 14)), Err(Fault::UnsupportedVersion { .. })));
    assert!(matches!(Frame::parse(frame(0, -1)), Err(Fault::UnsupportedVersion { .. })));
    for (key, version) in [(0, 0), (0, 13), (1, 4), (18, 5), (18, 30_000), (18, -1)] {
        assert_eq!(Frame::parse(frame(key, version)).expect("it is answered").correlation_id(), 77);
    }
}

#[test]
fn an_unknown_version_of_api_versions_gets_only_that_apis_range_in_version_0() {
    let Reply::Now(encoded) = cluster::api_versions::unsupported() else { panic!("at once") };
    let mut body = crate::api::whole(&encoded);
    let response = m::ApiVersionsResponse::decode(&mut body, 0).unwrap();
    assert!(body.is_empty());
    assert_eq!(response.error_code, 35);
    let served: Vec<_> = response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
    let table: Vec<_> = APIS.iter().map(|row| (row.key as i16, row.min, row.max)).collect();
    assert!(matches!(served[..], [own] if own.0 == ApiKey::ApiVersions as i16 && table.contains(&own)), "{served:?}");
    assert!(table.contains(&(0, 0, 13)), "Produce is advertised from 0 (KAFKA-18659)");
}

#[test]
fn a_header_with_more_tagged_fields_than_a_request_may_have_is_refused_before_it_is_decoded() {
    use crate::types::schema::REQUEST_TAGGED_FIELDS_MAX;
    let spec = CATALOG.iter().find(|spec| spec.key == ApiKey::Metadata).unwrap();
    let frame = |fields: usize| {
        let mut frame = BytesMut::from(&b"\0\x03\0\x0c\0\0\0\x07\0\x02me"[..]);
        put_varint(&mut frame, fields);
        for tag in 0..fields {
            put_varint(&mut frame, tag);
            frame.put_u8(0);
        }
        frame.put_slice(b"body");
        frame.freeze()
    };
    let mut most = frame(REQUEST_TAGGED_FIELDS_MAX);
    let header = decode_header(spec, 12, &mut most).unwrap();
    assert_eq!((header.correlation_id, header.client_id.as_deref(), &most[..]), (7, Some("me"), &b"body"[..]));
    let more = decode_header(spec, 12, &mut frame(REQUEST_TAGGED_FIELDS_MAX + 1));
    assert!(matches!(more, Err(Fault::Header { .. })), "{more:?}");
}

#[test]
fn a_truncated_request_header_is_refused() {
    let whole = b"\0\x03\0\x0c\0\0\0\x07\0\x02me\x01\x05\x01x";
    assert_eq!(schema::check_header(2, whole), Ok(&b""[..]));
    assert_eq!(schema::check_header(1, whole), Ok(&b"\x01\x05\x01x"[..]));
    for cut in 0..whole.len() {
        assert!(schema::check_header(2, &whole[..cut]).is_err(), "cut at {cut}");
    }
    assert_eq!(schema::check_header(1, b"\0\x03\0\0\0\0\0\x07\xff\xfe"), Err(SchemaError::Negative(-2)));
}

fn put_varint(out: &mut BytesMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}
