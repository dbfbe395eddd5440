//! The routes of consumer instances. An instance is a group [`member`] that lives on the node that created it.

mod bodies;
mod instances;
mod member;
mod offsets;

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use hyper::header::HOST;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::GroupId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::errors::{bad_parameter, no_instance, of_kafka};
use super::fetch::{Found, LongPoll, ROUND};
use super::{Call, InstancePath, media, segment};
use crate::api::Session;
use crate::http::body;
use crate::http::reply::{Failure, Reply};
pub(in crate::http) use instances::Instances;
use instances::{Instance, Key};
use member::{Member, Reset};

/// How soon a poll looks again for a position that it could not find.
const POSITION_RETRY: Duration = Duration::from_millis(50);

fn find(call: &Call<'_>, (group, name): InstancePath<'_>) -> Result<Arc<Instance>, Failure> {
    let principal = call.session.principal().into();
    let key = Key { principal, group: segment("group", group)?, name: segment("instance", name)? };
    call.instances.get(&key).ok_or_else(no_instance)
}

fn base_uri(call: &Call<'_>, key: &Key) -> Result<String, Failure> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    let asked = || Some(call.head.headers.get(HOST)?.to_str().ok()?.to_owned());
    let host = call.listener.advertised.as_ref().map(ToString::to_string).or_else(asked);
    let host = host.ok_or_else(|| bad_parameter("the request needs the header Host"))?;
    let scheme = if call.listener.tls.is_some() { "https" } else { "http" };
    let [group, name] = [&key.group, &key.name].map(|text| utf8_percent_encode(text, RESERVED));
    Ok(format!("{scheme}://{host}/consumers/{group}/instances/{name}"))
}

pub(super) async fn create(call: &mut Call<'_>, group: String) -> Result<Reply, Failure> {
    let (name, defaults, reset) = call.object::<bodies::Creation>().await?.checked()?;
    let group_id = GroupId(group.clone().into());
    let key = Key { principal: call.session.principal().into(), group, name };
    let reply = media::ok(&json!({ "instance_id": key.name, "base_uri": base_uri(call, &key)? }));
    // A user without a right to the group must not use up the node's instances.
    offsets::committed(call.session, &group_id, &[], false).await?;
    let session = Session::new(call.api, key.principal.clone(), call.proof.0.into());
    let member = Member::new(call.api, session, group_id, &key.name, reset);
    call.instances.add(call.api, key, defaults, member).map(|()| reply)
}

pub(super) async fn delete(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    call.instances.end(&instance).await;
    Ok(media::no_content())
}

pub(super) async fn subscription(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    let member = instance.member().await?;
    Ok(media::ok(&json!({ "topics": member.topics().iter().map(|name| name.as_str()).collect::<Value>() })))
}

/// Replaces or deletes the subscription.
pub(super) async fn subscribe(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    let topics = match call.head.method {
        Method::DELETE => Vec::new(),
        _ => call.object::<bodies::Subscription>().await?.checked()?,
    };
    instance.member().await?.subscribe(topics).await?;
    Ok(media::no_content())
}

/// Returns records from the instance's positions on. The member is not locked during the wait, so its heartbeats go on.
/// The records count only if nothing has changed its partitions or positions meanwhile.
pub(super) async fn poll(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    let mut poll = LongPoll::new(call, instance.defaults)?;
    // An unread body would hide the end of the connection.
    call.body().await?;
    loop {
        let mut reading = instance.member().await?.begin_reading().await?;
        let wait = if reading.is_complete { ROUND } else { POSITION_RETRY };
        let found = poll.round(call, &mut reading.cursors, wait).await?;
        let mut member = instance.member().await?;
        if !call.peer.has_left().await {
            if !member.finish_reading(&reading) {
                continue;
            }
            match found {
                Found::Records(page) => return Ok(page.into_reply(call.share)),
                Found::Nothing => {}
                // This node is about to apply the topic's deletion.
                Found::Refused(at, E::UnknownTopicOrPartition) => {
                    member.read_last(&reading, at);
                    tokio::time::sleep(POSITION_RETRY).await;
                }
                Found::Refused(at, error) => {
                    member.read_last(&reading, at);
                    if error == E::OffsetOutOfRange && member.lose_position(&reading, at) != Reset::None {
                        continue;
                    }
                    return Err(reading.cursors[at].failure(error));
                }
                Found::Unreadable(at, failure) => {
                    member.read_last(&reading, at);
                    return Err(failure);
                }
            }
        }
        if let Some(empty) = poll.ended(call).await {
            return Ok(empty);
        }
    }
}

/// Returns the committed offsets of the named partitions, or else of the instance's own.
pub(super) async fn committed(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    let places = match call.object::<bodies::Partitions>().await?.checked()? {
        Some(places) => places,
        None => instance.member().await?.places(),
    };
    let (group, mut list) = (GroupId(instance.key.group.clone().into()), Vec::new());
    for ((topic, partition), found) in offsets::committed(call.session, &group, &places, false).await? {
        let (offset, metadata) = found.map_err(|error| of_kafka(error, &topic))?;
        list.push(json!({ "topic": topic.as_str(), "partition": partition, "offset": offset, "metadata": &*metadata }));
    }
    let reply = media::ok(&json!({ "offsets": list }));
    body::try_reserve(call.share, reply.body().len()).then_some(reply).ok_or_else(body::busy)
}

pub(super) async fn commit(call: &mut Call<'_>, path: InstancePath<'_>) -> Result<Reply, Failure> {
    let instance = find(call, path)?;
    let given = call.object::<bodies::Commit>().await?.checked()?;
    instance.member().await?.commit(given).await?;
    Ok(media::no_content())
}
