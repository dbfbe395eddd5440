//! AlterShareGroupOffsets (key 91, version 0) and DeleteShareGroupOffsets (92, 0). Both need a group without members.
//!
//! A start offset below the log start becomes the log start. A negative one removes the queue, as in Kafka.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition, AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ApiKey, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::{explain, public_id};
use crate::api::context::refused;
use crate::api::errors::WithError;
use crate::api::reply::wire;
use crate::api::{Call, Malformed, Reply, encode, errors};
use crate::leader::request::Response;
use crate::leader::request::queues::{QueueRequest, ShareRequest};
use crate::types::{Refusal, TopicPartition};

/// Answers AlterShareGroupOffsets when its entry is applied.
pub fn alter(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::AlterShareGroupOffsets;
    let request: AlterShareGroupOffsetsRequest = call.decode("AlterShareGroupOffsets")?;
    let (topics, mut starts, mut results) =
        (call.api.log.read(|machine| machine.topics().clone()), Vec::new(), Vec::new());
    for asked in request.topics {
        let id = topics.named(&asked.topic_name).map(|topic| topic.id).unwrap_or_default();
        let mut result =
            AlteredTopic::default().with_topic_name(asked.topic_name).with_topic_id(public_id(&topics, id));
        for part in asked.partitions {
            let of = TopicPartition { topic: id, partition: part.partition_index };
            let exists = topics.partition(of).is_some();
            starts.extend(exists.then_some((of, Some(part.start_offset).filter(|start| *start >= 0))));
            let code = if exists { 0 } else { errors::told(E::UnknownTopicOrPartition, API) };
            result.partitions.push(AlteredPartition::default().with_partition_index(of.partition).with_error(code));
        }
        results.push(result);
    }
    let done = AlterShareGroupOffsetsResponse::default().with_responses(results);
    Ok(reset(&call, API, (&request.group_id, starts), done, |code, message| {
        AlterShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message)
    }))
}

/// Answers DeleteShareGroupOffsets when its entry is applied.
pub fn delete(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::DeleteShareGroupOffsets;
    let request: DeleteShareGroupOffsetsRequest = call.decode("DeleteShareGroupOffsets")?;
    let (topics, group) =
        call.api.log.read(|it| (it.topics().clone(), it.share_groups().get(&request.group_id).cloned()));
    let (mut seen, mut removed, mut results) = (BTreeSet::new(), Vec::new(), Vec::new());
    for name in request.topics.into_iter().map(|it| it.topic_name).filter(|name| seen.insert(name.clone())) {
        let (topic, before) = (topics.named(&name).map(|topic| topic.id).unwrap_or_default(), removed.len());
        let all = TopicPartition { topic, partition: 0 }..TopicPartition { topic, partition: i32::MAX };
        removed.extend(group.iter().flat_map(|group| group.queues.range(all.clone())).map(|(of, _)| (*of, None)));
        let mut result = DeletedTopic::default().with_topic_name(name).with_topic_id(public_id(&topics, topic));
        if removed.len() == before {
            result.error_code = errors::told(E::UnknownTopicOrPartition, API);
            result.error_message = Some(wire("The share group has no offsets for this topic."));
        }
        results.push(result);
    }
    let done = DeleteShareGroupOffsetsResponse::default().with_responses(results);
    Ok(reset(&call, API, (&request.group_id, removed), done, |code, message| {
        DeleteShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message)
    }))
}

fn reset<R: Encodable + Send + 'static>(
    call: &Call<'_>,
    key: ApiKey,
    (group, starts): (&str, Vec<(TopicPartition, Option<i64>)>),
    done: R,
    failed: fn(i16, Option<StrBytes>) -> R,
) -> Reply {
    let (version, caller) = (call.version, Arc::clone(call.caller));
    // Any known partition would have created the group, so the fault is with the partitions.
    let knows_no_partition = key == ApiKey::AlterShareGroupOffsets && starts.is_empty();
    let response = match group {
        "" => refused(Refusal::InvalidGroupId),
        _ => call.submit(QueueRequest::Group(group.into(), ShareRequest::Reset(starts)).into()),
    };
    Call::answer_of(response, move |response| match response {
        Response::Done => Some(encode(&done, version)),
        Response::Refused(Refusal::GroupIdNotFound) if knows_no_partition => Some(encode(&done, version)),
        Response::Refused(why) => {
            Some(encode(&failed(errors::code(why, key, version, &caller), explain(why)), version))
        }
        _ => None,
    })
}
