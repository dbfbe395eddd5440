//! ListConfigResources (key 74, versions 0–1): lists the resources that DescribeConfigs can describe.
//!
//! - v0 lists client metrics subscriptions (KIP-1000). v1 lists the requested resource types, or all (KIP-1142).
//! - Brokers, topics and the groups that have settings are listed. Loggers and client metrics have no settings here.
//!   Kafka also lists each broker as a logger.
//! - A type that the version does not define fails the whole request with UNSUPPORTED_VERSION, as in Kafka.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ApiKey, ListConfigResourcesRequest, ListConfigResourcesResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::errors::told;
use crate::api::resources::{BROKER, GROUP, TOPIC};
use crate::api::view::id;
use crate::api::{Call, Malformed, Reply};

/// The values of Kafka's `ConfigResource.Type` that have no settings here.
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

/// Answers ListConfigResources.
///
/// # Errors
/// If the request cannot be decoded.
pub fn list(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ListConfigResourcesRequest = call.decode("ListConfigResources")?;
    let known: &[i8] =
        if call.version == 0 { &[CLIENT_METRICS] } else { &[TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP] };
    let requested = if request.resource_types.is_empty() { known } else { &request.resource_types };
    if requested.iter().any(|kind| !known.contains(kind)) {
        let error = told(E::UnsupportedVersion, ApiKey::ListConfigResources);
        return Ok(Reply::now(&ListConfigResourcesResponse::default().with_error_code(error), call.version));
    }
    let resource = |kind, name: String| {
        ConfigResource::default().with_resource_type(kind).with_resource_name(StrBytes::from_string(name))
    };
    let mut resources = Vec::new();
    if requested.contains(&BROKER) {
        let brokers = call.api.cluster.view().brokers;
        resources.extend(brokers.iter().map(|broker| resource(BROKER, id(broker.node_id).0.to_string())));
    }
    if requested.contains(&TOPIC) {
        let topics = call.api.log.read(|machine| machine.topics().clone());
        resources.extend(topics.all_readable().map(|topic| resource(TOPIC, topic.name.clone())));
    }
    if requested.contains(&GROUP) {
        let groups = call.api.log.read(|machine| machine.share_groups().clone());
        let configured = groups.entries().filter(|(_, group)| !group.configs.is_empty());
        resources.extend(configured.map(|(id, _)| resource(GROUP, id.to_string())));
    }
    Ok(Reply::now(&ListConfigResourcesResponse::default().with_config_resources(resources), call.version))
}
