//! What a worker reads before its atomic writes: `GET /v1/groups/{group}/offsets` and `GET /v1/queues/{group}`.

use hyper::StatusCode;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, GroupId, OffsetFetchRequest};
use kafka_protocol::protocol::Request;
use serde_json::{Value, json};

use super::leader::{NO_LEADER, Tries};
use super::reply::{self, Failure, Reply};
use crate::api::{Api, Session};
use crate::state::command::FeatureLevel;
use crate::types::queue_details::{GroupDetails, TAG};

/// The last version of OffsetFetch that names one group.
const VERSION: i16 = 7;

/// Decodes the group of a path.
fn group_of(encoded: &str) -> Result<GroupId, Failure> {
    let group = percent_encoding::percent_decode_str(encoded).decode_utf8().ok();
    let group = group.filter(|group| group.len() <= i16::MAX as usize).map(|group| GroupId(group.into_owned().into()));
    group.ok_or_else(|| Failure::invalid(format!("a group must be UTF-8 of at most {} bytes", i16::MAX)))
}

/// Asks the leader, again after a retriable error.
async fn ask<R: Request>(
    session: &mut Session,
    (request, version): (R, i16),
    code: fn(&R::Response) -> i16,
) -> Result<R::Response, Failure> {
    let (frame, tries) = (session.frame(&request, version), Tries::of(session));
    loop {
        match session.ask::<R>(&frame).await.map(|it| (E::try_from_code(code(&it)), it)) {
            Ok((None, response)) => return Ok(response),
            Ok((Some(error), _)) if !error.is_retriable() => {
                return Err(Failure::of_kafka(error.code(), error.to_string()));
            }
            _ if tries.again().await => {}
            _ => return Err(Failure::unavailable(NO_LEADER)),
        }
    }
}

/// Answers with the epoch that `acks` must name, and whether the group takes `acks` at all.
pub(super) async fn epoch(api: &Api, session: &mut Session, encoded: &str) -> Result<Reply, Failure> {
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_of(encoded)?);
    if api.log.read(|machine| machine.feature_level()) < FeatureLevel::QUEUES {
        return Err(Failure::unavailable("queues need feature level 3: upgrade every node"));
    }
    let request = DescribeShareGroupOffsetsRequest::default()
        .with_groups(vec![group.with_topics(Some(Vec::new()))])
        .with_unknown_tagged_field(TAG, Default::default());
    let response = ask(session, (request, 0), |it| it.groups.first().map_or(0, |group| group.error_code)).await?;
    let field = response.groups.first().and_then(|group| group.unknown_tagged_fields.get(&TAG));
    let details: GroupDetails = field.and_then(|json| serde_json::from_slice(json).ok()).ok_or_else(|| {
        Failure::of_kafka(E::GroupIdNotFound.code(), "there is no such group; give it katomic.share.acks=atomic first")
    })?;
    Ok(reply::json(StatusCode::OK, &json!({ "epoch": details.epoch, "atomic": details.is_atomic })))
}

/// Answers with the offsets of all partitions whose topics the user may describe.
pub(super) async fn list(session: &mut Session, encoded: &str) -> Result<Reply, Failure> {
    let request = OffsetFetchRequest::default().with_group_id(group_of(encoded)?).with_topics(None);
    let response = ask(session, (request, VERSION), |it| it.error_code).await?;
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
