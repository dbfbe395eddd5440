//! `GET /v1/groups/{group}/offsets`: an OffsetFetch for all partitions whose topics the user may describe.

use hyper::StatusCode;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};
use serde_json::{Value, json};

use super::leader::{NO_LEADER, Tries};
use super::reply::{self, Failure, Reply};
use crate::api::Session;

/// The last version that names one group.
const VERSION: i16 = 7;

/// Answers the request for a group, as the path encodes it.
pub(super) async fn list(session: &mut Session, encoded: &str) -> Result<Reply, Failure> {
    let group = percent_encoding::percent_decode_str(encoded).decode_utf8().ok();
    let group = group.filter(|group| group.len() <= i16::MAX as usize);
    let group =
        group.ok_or_else(|| Failure::invalid(format!("a group must be UTF-8 of at most {} bytes", i16::MAX)))?;
    let request = OffsetFetchRequest::default().with_group_id(GroupId(group.into_owned().into())).with_topics(None);
    let (frame, tries) = (session.frame(&request, VERSION), Tries::new());
    let response = loop {
        match session.ask::<OffsetFetchRequest>(&frame).await.map(|it| (E::try_from_code(it.error_code), it)) {
            Ok((None, response)) => break response,
            Ok((Some(error), _)) if !error.is_retriable() => {
                return Err(Failure::of_kafka(error.code(), error.to_string()));
            }
            _ if tries.again().await => {}
            _ => return Err(Failure::unavailable(NO_LEADER)),
        }
    };
    let mut topics = response.topics;
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let offsets = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let (topic, metadata) = (topic.name.as_str(), it.metadata.as_deref().unwrap_or_default());
            json!({ "topic": topic, "partition": it.partition_index, "offset": it.committed_offset, "metadata": metadata })
        })
    });
    Ok(reply::json(StatusCode::OK, &json!({ "offsets": offsets.collect::<Value>() })))
}
