//! The conditions in [`APIS`](crate::api::APIS) that decide from a request's body which node answers it.

use bytes::Bytes;
use kafka_protocol::messages::{DescribeConfigsRequest, InitProducerIdRequest, MetadataRequest};
use kafka_protocol::protocol::Decodable;

use crate::api::resources::BROKER;
use crate::api::view::PartitionRole;
use crate::api::{Api, Caller, Frame};
use crate::leader::request::habits::LISTS_OFFSETS_ON_ITS_FOLLOWER;

/// Returns whether an InitProducerId is of an idempotent producer, which asks any broker.
pub fn has_no_transactional_id(_: &Api, _: &Caller, version: i16, mut body: Bytes) -> bool {
    InitProducerIdRequest::decode(&mut body, version).is_ok_and(|init| init.transactional_id.is_none())
}

/// Returns whether a Metadata request would create a topic.
pub fn creates_topic(api: &Api, _: &Caller, version: i16, mut body: Bytes) -> bool {
    MetadataRequest::decode(&mut body, version).is_ok_and(|metadata| {
        let mut named = metadata.topics.iter().flatten().filter_map(|topic| topic.name.as_ref());
        let may_create = (version < 4 || metadata.allow_auto_topic_creation)
            && api.log.read(|machine| api.settings.creates_topics(machine.configs()));
        let known = |name: &str| api.log.read(|machine| machine.topics().readable_named(name).is_some());
        may_create && named.any(|name| !known(name.as_str()))
    })
}

/// Returns whether a Metadata request asks for topics, and not only for the brokers.
pub fn asks_for_topics(_: &Api, _: &Caller, version: i16, mut body: Bytes) -> bool {
    MetadataRequest::decode(&mut body, version)
        .is_ok_and(|request| version == 0 || request.topics.is_none_or(|topics| !topics.is_empty()))
}

/// Returns whether a DescribeConfigs asks for a broker's settings, which each node knows itself.
pub fn names_broker(frame: &Frame) -> bool {
    let request = frame.body().and_then(|mut body| DescribeConfigsRequest::decode(&mut body, frame.version).ok());
    request.is_some_and(|request| request.resources.iter().any(|resource| resource.resource_type == BROKER))
}

/// Returns whether a DescribeConfigs asks only for replicated settings.
pub fn names_no_broker(_: &Api, _: &Caller, version: i16, mut body: Bytes) -> bool {
    DescribeConfigsRequest::decode(&mut body, version)
        .is_ok_and(|request| request.resources.iter().all(|resource| resource.resource_type != BROKER))
}

/// Returns whether there is an authorizer. Without one, every node refuses the ACL APIs itself.
pub fn has_authorizer(api: &Api, _: &Caller, _: i16, _: Bytes) -> bool {
    api.rules().policy.is_some()
}

/// Returns whether a refused ListOffsets could stall a consumer whose rack has brought it to this follower.
pub(super) fn would_stay_on_follower(api: &Api, caller: &Caller, _: i16, _: Bytes) -> bool {
    api.settings.rack_aware_reads
        && matches!(api.cluster.standing(), PartitionRole::Follows(_))
        && caller.has(LISTS_OFFSETS_ON_ITS_FOLLOWER)
}
