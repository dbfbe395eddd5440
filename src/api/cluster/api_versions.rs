//! ApiVersions (key 18), versions 0–5.
//!
//! - Versions add: v1 the throttle time, v3 the client's software name and version (KIP-511), flexible encoding and
//!   features, v4 features with a minimum version of 0 (KAFKA-17011), v5 the cluster and the node that the client means
//!   (KIP-1242). Another one answers REBOOTSTRAP_REQUIRED and closes the connection. As in Kafka, nothing is checked
//!   before a login.
//! - An unknown version gets UNSUPPORTED_VERSION in a v0 body that lists only this API.
//!   The client then asks again (KIP-511). Given all APIs, franz-go would not, and would never send its software name.
//!   The response header is always v0.
//! - `transaction.version` is finalized at 2 (or 0), `group.version` at 1 (KIP-848) and `share.version` at 2. The
//!   features epoch is always 0, so it never decreases. `kraft.version` is not advertised.
//! - The software name decides how batches in a transaction are acknowledged, and which error reports a lost
//!   transaction. An invalid name gets INVALID_REQUEST, as in Kafka.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::catalog::CATALOG;
use crate::api::connection::stuck_offsets::drops_brokers;
use crate::api::errors::told;
use crate::api::view::id;
use crate::api::{Api, Call, Close, Encoded, Malformed, Reply, encode};
use crate::leader::request::software::Software;

/// The feature that advertises the consumer group protocol (KIP-848).
const GROUP_VERSION: &str = "group.version";
/// The feature that advertises share groups (KIP-932), from version 2 on with dead letters (KIP-1191).
const SHARE_VERSION: &str = "share.version";
/// The feature that advertises version 2 of the transaction protocol (KIP-890).
const TRANSACTION_VERSION: &str = "transaction.version";

/// Answers ApiVersions.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let (request, version) = (call.decode::<ApiVersionsRequest>("ApiVersions")?, call.version);
    let mut response = ApiVersionsResponse::default().with_api_keys(advertised());
    if call.version >= 3 {
        let (name, release) = (&request.client_software_name, &request.client_software_version);
        if !is_software_word(name)
            || !is_software_word(release)
            || request.cluster_id.is_some() != (request.node_id != -1)
        {
            return Ok(Reply::Now(refusal(ResponseError::InvalidRequest, version)));
        }
        if means_another(&request, call.api) {
            // Java 4.4 would leave its coordinator's connection in the handshake until it is idle (KAFKA-19608).
            return Ok(Reply::Last(refusal(ResponseError::RebootstrapRequired, version), Close::Rebootstrap));
        }
        Arc::make_mut(call.caller).software = Software::new(name, release);
        let status = call.api.cluster.status();
        if drops_brokers(call.caller, status.members.len()) {
            call.api.stuck_offsets.greeted(call.caller, status.term);
        }
        let levels = [
            (GROUP_VERSION, 1, 1),
            (SHARE_VERSION, 2, 2),
            (TRANSACTION_VERSION, 2, call.api.settings.transaction_version),
        ];
        // KAFKA-17011: clients of v3 cannot parse a feature whose minimum is 0.
        let min = i16::from(call.version == 3);
        let supported = levels.iter().map(|(name, max, _)| {
            let feature = SupportedFeatureKey::default().with_name(StrBytes::from_static_str(name));
            feature.with_min_version(min).with_max_version(*max)
        });
        let finalized = levels.iter().filter(|(_, _, level)| *level > 0).map(|(name, _, level)| {
            let feature = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str(name));
            feature.with_min_version_level(*level).with_max_version_level(*level)
        });
        response = response
            .with_supported_features(supported.collect())
            .with_finalized_features_epoch(0)
            .with_finalized_features(finalized.collect());
    }
    Ok(Reply::now(&response, version))
}

/// Returns whether the client names the cluster and the node that it has dialled, and has reached another.
fn means_another(request: &ApiVersionsRequest, api: &Api) -> bool {
    let Some(cluster_id) = request.cluster_id.as_deref().filter(|_| !api.needs_login()) else { return false };
    // A load balancer takes a proxy's clients to any node.
    let is_other_node = || !api.settings.proxy && request.node_id != id(api.cluster.status().node_id).0;
    cluster_id.as_bytes() != api.settings.cluster_id.as_bytes() || is_other_node()
}

fn refusal(error: ResponseError, version: i16) -> Encoded {
    let response = ApiVersionsResponse::default().with_error_code(told(error, ApiKey::ApiVersions));
    encode(&response, version)
}

/// Returns the response of a node that has no leader, for clients that then try another node.
pub(in crate::api) fn without_leader(version: i16) -> Reply {
    Reply::Last(refusal(ResponseError::LeaderNotAvailable, version), Close::NoLeader)
}

/// Returns the response to an unknown version: a v0 body with UNSUPPORTED_VERSION and the versions of this API.
pub fn unsupported() -> Reply {
    let response = ApiVersionsResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_api_keys(advertised().into_iter().filter(|api| api.api_key == ApiKey::ApiVersions as i16).collect());
    Reply::now(&response, 0)
}

fn advertised() -> Vec<ApiVersion> {
    CATALOG
        .iter()
        .map(|row| {
            ApiVersion::default().with_api_key(row.key as i16).with_min_version(row.min).with_max_version(row.max)
        })
        .collect()
}

/// Kafka's `ApiVersionsRequest.SOFTWARE_NAME_VERSION_PATTERN`: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_software_word(word: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let bytes = word.as_bytes();
    bytes.iter().copied().all(inner)
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
}
