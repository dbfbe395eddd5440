//! The schemas of the responses that are checked, from Kafka's message definitions.
//!
//! The versions are those that Kafka from 2.8 on or Redpanda serves.

use kafka_protocol::messages::ApiKey;

use crate::types::schema::Kind::{Bytes, I8, I16, I32, I64, Plain, Str, Structs, Uuid};
use crate::types::schema::{Field, Schema, all, between, since};

const NEVER: i16 = i16::MAX;

const API_VERSIONS: &[Field] = &[all(I16), all(Structs(&[all(I16), all(I16), all(I16)])), all(I32)];
const SASL_HANDSHAKE: &[Field] = &[all(I16), all(Plain(&Str))];
const SASL_AUTHENTICATE: &[Field] = &[all(I16), all(Str), all(Bytes), since(1, I64)];
const NODES: Field = all(Plain(&I32));
const METADATA: &[Field] = &[
    all(I32),
    all(Structs(&[all(I32), all(Str), all(I32), all(Str)])),
    all(Str),
    all(I32),
    all(Structs(&[
        all(I16),
        all(Str),
        since(10, Uuid),
        all(I8),
        all(Structs(&[all(I16), all(I32), all(I32), since(7, I32), NODES, NODES, NODES])),
        since(8, I32),
    ])),
    between(8, 10, I32),
];
const ABORTED: Field = all(Structs(&[all(I64), all(I64)]));
const FETCHED: Field = all(Structs(&[all(I32), all(I16), all(I64), all(I64), all(I64), ABORTED, all(I32), all(Bytes)]));
const FETCH: &[Field] = &[all(I32), all(I16), all(I32), all(Structs(&[all(Str), FETCHED]))];
const LIST_OFFSETS: &[Field] =
    &[all(I32), all(Structs(&[all(Str), all(Structs(&[all(I32), all(I16), all(I64), all(I64), all(I32)]))]))];
const OFFSET_FETCH: &[Field] =
    &[all(I32), all(Structs(&[all(Str), all(Structs(&[all(I32), all(I64), all(I32), all(Str), all(I16)]))])), all(I16)];
const LIST_GROUPS: &[Field] = &[since(1, I32), all(I16), all(Structs(&[all(Str), all(Str), since(4, Str)]))];
const MEMBERS: Field = all(Structs(&[all(Str), since(4, Str), all(Str), all(Str), all(Bytes), all(Bytes)]));
const DESCRIBE_GROUPS: &[Field] =
    &[since(1, I32), all(Structs(&[all(I16), all(Str), all(Str), all(Str), all(Str), MEMBERS, since(3, I32)]))];
const FIND_COORDINATOR: &[Field] = &[all(I32), all(I16), all(Str), all(I32), all(Str), all(I32)];
const SYNONYMS: Field = all(Structs(&[all(Str), all(Str), all(I8)]));
const CONFIGS: Field =
    all(Structs(&[all(Str), all(Str), all(I8), all(I8), all(I8), SYNONYMS, since(3, I8), since(3, Str)]));
const DESCRIBE_CONFIGS: &[Field] = &[all(I32), all(Structs(&[all(I16), all(Str), all(I8), all(Str), CONFIGS]))];
const RULES: Field = all(Structs(&[all(Str), all(Str), all(I8), all(I8)]));
const DESCRIBE_ACLS: &[Field] = &[all(I32), all(I16), all(Str), all(Structs(&[all(I8), all(Str), all(I8), RULES]))];
/// A rate is a float of 8 bytes.
const QUOTA: &[Field] = &[all(Structs(&[all(Str), all(Str)])), all(Structs(&[all(Str), all(I64)]))];
const DESCRIBE_QUOTAS: &[Field] = &[all(I32), all(I16), all(Str), all(Structs(QUOTA))];
const USER: &[Field] = &[all(Str), all(I16), all(Str), all(Structs(&[all(I8), all(I32)]))];
const DESCRIBE_USERS: &[Field] = &[all(I32), all(I16), all(Str), all(Structs(USER))];
const LIST_TRANSACTIONS: &[Field] =
    &[all(I32), all(I16), all(Plain(&Str)), all(Structs(&[all(Str), all(I64), all(Str)]))];
const WRITTEN: Field = all(Structs(&[all(Str), all(Plain(&I32))]));
const DESCRIBE_TRANSACTIONS: &[Field] =
    &[all(I32), all(Structs(&[all(I16), all(Str), all(Str), all(I32), all(I64), all(I64), all(I16), WRITTEN]))];
const QUEUES: Field = all(Structs(&[all(I32), all(I64), all(I32), since(1, I64), all(I16), all(Str)]));
const SHARE_OFFSETS: &[Field] =
    &[all(I32), all(Structs(&[all(Str), all(Structs(&[all(Str), all(Uuid), QUEUES])), all(I16), all(Str)]))];

/// Returns the schema of a response, if this version of it can be checked.
pub(super) fn schema(key: i16, version: i16) -> Option<Schema> {
    let (flexible_since, fields) = match (ApiKey::try_from(key).ok()?, version) {
        (ApiKey::ApiVersions, 2) => (NEVER, API_VERSIONS),
        (ApiKey::SaslHandshake, 1) => (NEVER, SASL_HANDSHAKE),
        (ApiKey::SaslAuthenticate, 0..=2) => (2, SASL_AUTHENTICATE),
        (ApiKey::Metadata, 5..=12) => (9, METADATA),
        (ApiKey::Fetch, 11) => (NEVER, FETCH),
        (ApiKey::ListOffsets, 4) => (NEVER, LIST_OFFSETS),
        (ApiKey::OffsetFetch, 7) => (6, OFFSET_FETCH),
        (ApiKey::ListGroups, 0..=4) => (3, LIST_GROUPS),
        (ApiKey::FindCoordinator, 1..=3) => (3, FIND_COORDINATOR),
        (ApiKey::DescribeConfigs, 1..=4) => (4, DESCRIBE_CONFIGS),
        (ApiKey::DescribeGroups, 0..=4) => (NEVER, DESCRIBE_GROUPS),
        (ApiKey::DescribeAcls, 1..=2) => (2, DESCRIBE_ACLS),
        (ApiKey::DescribeClientQuotas, 0..=1) => (1, DESCRIBE_QUOTAS),
        (ApiKey::DescribeUserScramCredentials, 0) => (0, DESCRIBE_USERS),
        (ApiKey::ListTransactions, 0) => (0, LIST_TRANSACTIONS),
        (ApiKey::DescribeTransactions, 0) => (0, DESCRIBE_TRANSACTIONS),
        (ApiKey::DescribeShareGroupOffsets, 0..=1) => (0, SHARE_OFFSETS),
        _ => return None,
    };
    Some(Schema { flexible_since, fields })
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use kafka_protocol::messages as m;
    use kafka_protocol::protocol::{Decodable, Encodable, Message};

    use super::*;
    use crate::types::schema::Kind;

    /// Writes a structure in which every array has one element, and every string one letter.
    fn sample(fields: &[Field], (version, is_flexible): (i16, bool), out: &mut BytesMut) {
        for field in fields.iter().filter(|field| (field.since..=field.until).contains(&version)) {
            value(field.kind, (version, is_flexible), out);
        }
        out.put_bytes(0, usize::from(is_flexible));
    }

    fn value(kind: Kind, form: (i16, bool), out: &mut BytesMut) {
        let mut length = |bytes| if form.1 { out.put_u8(2) } else { out.put_uint(1, bytes) };
        match kind {
            Str => length(2),
            Bytes | Structs(_) | Plain(_) => length(4),
            _ => {}
        }
        match kind {
            I8 | Str | Bytes => out.put_u8(1),
            I16 => out.put_i16(1),
            I32 => out.put_i32(1),
            I64 => out.put_i64(1),
            Uuid => out.put_bytes(1, 16),
            Structs(fields) | Kind::Nullable(fields) => sample(fields, form, out),
            Plain(kind) => value(*kind, form, out),
        }
    }

    fn agrees<R: Decodable + Encodable + Message>(key: ApiKey) {
        let versions: Vec<i16> =
            (0..=R::VERSIONS.max).filter(|version| schema(key as i16, *version).is_some()).collect();
        assert!(!versions.is_empty());
        for version in versions {
            let (schema, mut body) = (schema(key as i16, version).unwrap(), BytesMut::new());
            sample(schema.fields, (version, version >= schema.flexible_since), &mut body);
            let mut again = BytesMut::new();
            R::decode(&mut body.clone().freeze(), version).unwrap().encode(&mut again, version).unwrap();
            assert_eq!(again, body, "{key:?} {version}");
            let frame = [&[0; 4][..], &body].concat();
            assert_eq!(schema.check_response(version, 0, &frame), Ok(()));
            assert!((0..frame.len()).all(|cut| schema.check_response(version, 0, &frame[..cut]).is_err()));
        }
    }

    #[test]
    fn every_response_schema_has_the_fields_that_the_decoder_reads() {
        agrees::<m::ApiVersionsResponse>(ApiKey::ApiVersions);
        agrees::<m::SaslHandshakeResponse>(ApiKey::SaslHandshake);
        agrees::<m::SaslAuthenticateResponse>(ApiKey::SaslAuthenticate);
        agrees::<m::MetadataResponse>(ApiKey::Metadata);
        agrees::<m::FetchResponse>(ApiKey::Fetch);
        agrees::<m::ListOffsetsResponse>(ApiKey::ListOffsets);
        agrees::<m::OffsetFetchResponse>(ApiKey::OffsetFetch);
        agrees::<m::ListGroupsResponse>(ApiKey::ListGroups);
        agrees::<m::FindCoordinatorResponse>(ApiKey::FindCoordinator);
        agrees::<m::DescribeConfigsResponse>(ApiKey::DescribeConfigs);
        agrees::<m::DescribeGroupsResponse>(ApiKey::DescribeGroups);
        agrees::<m::DescribeAclsResponse>(ApiKey::DescribeAcls);
        agrees::<m::DescribeClientQuotasResponse>(ApiKey::DescribeClientQuotas);
        agrees::<m::DescribeUserScramCredentialsResponse>(ApiKey::DescribeUserScramCredentials);
        agrees::<m::ListTransactionsResponse>(ApiKey::ListTransactions);
        agrees::<m::DescribeTransactionsResponse>(ApiKey::DescribeTransactions);
        agrees::<m::DescribeShareGroupOffsetsResponse>(ApiKey::DescribeShareGroupOffsets);
    }
}
