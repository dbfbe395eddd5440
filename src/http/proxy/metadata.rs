//! `GET /brokers` and `GET /topics`, and what a producer must know of its topic.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use serde_json::json;

use super::errors::settled;
use super::{Call, media};
use crate::api::Api;
use crate::http::body;
use crate::http::leader::Tries;
use crate::http::reply::{Failure, Reply};

const VERSION: i16 = 9;
/// About the memory of one partition in a Metadata response, encoded and decoded.
const PARTITION_BYTES: usize = 256;

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(name.to_owned().into())
}

pub(super) fn brokers(api: &Api) -> Reply {
    let ids: Vec<u64> = api.cluster.view().brokers.iter().map(|broker| broker.node_id).collect();
    media::ok(&json!({ "brokers": ids }))
}

/// Lists the topics that the user may describe.
pub(super) async fn topics(call: &mut Call<'_>) -> Result<Reply, Failure> {
    let known = call.api.log.read(|machine| machine.topics().clone());
    let bytes = known.iter().map(|topic| 2 * topic.name.len() + topic.partitions.len() * PARTITION_BYTES).sum();
    drop(known);
    body::reserve(call.share, bytes).await?;
    let response = settled(call.session, (MetadataRequest::default().with_topics(None), VERSION), |_| 0).await?;
    let listed = response.topics.iter().filter(|topic| !topic.is_internal);
    let mut names: Vec<&str> = listed.filter_map(|topic| Some(topic.name.as_ref()?.as_str())).collect();
    names.sort_unstable();
    Ok(media::ok(&names))
}

/// What decides how a topic's records are put into batches.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub partitions: usize,
    pub batch_bytes_max: usize,
}

impl Layout {
    fn applied(api: &Api, name: &str) -> Option<Self> {
        api.log.read(|machine| {
            let topic = machine.topics().readable_named(name)?;
            let bytes = topic.message_bytes_max(machine.configs(), api.settings.message_max_bytes) as usize;
            Some(Self { partitions: topic.partitions.len(), batch_bytes_max: bytes.min(machine.batch_bytes_max()) })
        })
    }

    /// Returns a topic's layout, or the error for its records. If this node lacks the topic, it asks the leader as a
    /// producer does, which may create it.
    pub async fn of(call: &mut Call<'_>, name: &str) -> Result<Result<Self, E>, Failure> {
        let tries = Tries::of(call.session);
        loop {
            if let Some(layout) = Self::applied(call.api, name) {
                return Ok(Ok(layout));
            }
            let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
            let request =
                MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
            let code = |response: &MetadataResponse| response.topics.first().map_or(0, |topic| topic.error_code);
            if let Some(error) = E::try_from_code(code(&settled(call.session, (request, VERSION), code).await?)) {
                return Ok(Err(error));
            }
            if !tries.again().await {
                return Err(Failure::unavailable("this node lags, and does not know the topic yet; try another"));
            }
        }
    }
}
