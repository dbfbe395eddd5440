//! The proxy's errors, with Redpanda's codes, and the repetition of requests that a change of leader has failed.

use hyper::StatusCode;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::protocol::Request;

use crate::api::Session;
use crate::http::leader::{NO_LEADER, Tries};
use crate::http::reply::Failure;

/// Returns an error whose status is the first three digits of its code.
fn coded(code: u16, name: &str, message: impl AsRef<str>) -> Failure {
    let status = StatusCode::from_u16(code / 100).expect("a code has five digits");
    Failure::new(status, name, message).with_field("error_code", code.into())
}

pub(super) fn bad_parameter(message: impl AsRef<str>) -> Failure {
    coded(40002, "INVALID_REQUEST", message)
}

pub(super) fn bad_body(message: impl AsRef<str>) -> Failure {
    Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "INVALID_REQUEST", message)
}

pub(super) fn no_instance() -> Failure {
    let message =
        "this node has no such consumer instance of this user; one ends after 5 idle minutes or with its node";
    coded(40403, "UNKNOWN_CONSUMER_INSTANCE", message)
}

pub(super) fn name_in_use() -> Failure {
    coded(40902, "CONSUMER_INSTANCE_EXISTS", "the group has a consumer instance with this name on this node")
}

/// Returns the error for a stored record that cannot be part of a response.
pub(super) fn unreadable((topic, partition): (&str, i32), offset: i64, why: &str) -> Failure {
    coded(40801, "UNREADABLE_RECORD", format!("offset {offset} of {topic}-{partition}: {why}"))
        .with_field("topic", topic.into())
        .with_field("partition", partition.into())
        .with_field("offset", offset.into())
}

/// Returns the error for what Kafka's protocol has said about `subject`.
pub(super) fn of_kafka(error: E, subject: &str) -> Failure {
    let conflict = |name, why| Failure::new(StatusCode::CONFLICT, name, format!("{subject}: {why}"));
    match error {
        E::UnknownTopicOrPartition => coded(40402, "UNKNOWN_TOPIC_OR_PARTITION", format!("{subject} does not exist")),
        E::OffsetOutOfRange => coded(40002, "OFFSET_OUT_OF_RANGE", format!("{subject}: the offset is out of range")),
        E::UnknownMemberId => conflict("UNKNOWN_MEMBER_ID", "the instance is not a member of the group"),
        E::StaleMemberEpoch => conflict("STALE_MEMBER_EPOCH", "the group has rebalanced; poll again"),
        E::GroupMaxSizeReached => conflict("GROUP_MAX_SIZE_REACHED", "the group is full"),
        E::GroupIdNotFound => conflict("GROUP_ID_NOT_FOUND", "its members cannot share it with a KIP-848 consumer"),
        _ => Failure::of_kafka(error.code(), format!("{subject}: {error}")),
    }
}

/// Returns whether the same request may succeed in a moment.
pub(super) fn is_transient(error: E) -> bool {
    error.is_retriable() && !matches!(error, E::UnknownTopicOrPartition | E::UnstableOffsetCommit)
}

/// Sends a request that is safe to repeat, until the error code that `code` finds in the response is not transient.
pub(super) async fn settled<R: Request>(
    session: &mut Session,
    (request, version): (R, i16),
    code: impl Fn(&R::Response) -> i16,
) -> Result<R::Response, Failure> {
    let (frame, tries) = (session.frame(&request, version), Tries::of(session));
    loop {
        let error = match session.ask::<R>(&frame).await {
            Ok(response) => match E::try_from_code(code(&response)).filter(|error| is_transient(*error)) {
                None => return Ok(response),
                error => error,
            },
            Err(_) => None,
        };
        if !tries.again().await {
            return Err(error.map_or_else(|| Failure::unavailable(NO_LEADER), |it| of_kafka(it, "the leader")));
        }
    }
}
