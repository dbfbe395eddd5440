//! Describes share groups, and moves the start offsets of their queues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as NewStart, AlterShareGroupOffsetsRequestTopic as NewStarts,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Committed;
use crate::cli::client::{Client, LATEST, Outcome, RETRY_AFTER, check, offsets, refusal, text, topic_name};
use crate::cli::output::warn;
use crate::types::queue_details::{GroupDetails, QueueDetails, TAG};

/// The columns of [`rows`].
pub(super) const COLUMNS: &[&str] = &[
    "group",
    "topic",
    "partition",
    "start",
    "log_end",
    "lag",
    "locked",
    "backing_off",
    "owed_letters",
    "members",
    "state",
];
/// More than two heartbeat intervals, which are at most 15 seconds by default.
const REJOINED_WITHIN: Duration = Duration::from_secs(45);

/// The queues of a share group. Only Katomic reports details.
pub(in crate::cli) struct Queues {
    pub starts: Committed,
    pub counts: BTreeMap<(String, i32), QueueDetails>,
    pub details: GroupDetails,
}

/// Returns the share group of this name, if the client can see one.
pub(in crate::cli) fn find(client: &mut Client, group: &str) -> Result<Option<DescribedGroup>, String> {
    if !client.serves(ApiKey::ShareGroupDescribe) {
        return Ok(None);
    }
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text(group).into()]);
    let found = client.request(&request, 1)?.groups.pop().ok_or("the answer names no group")?;
    match E::try_from_code(found.error_code) {
        Some(E::GroupIdNotFound | E::InvalidGroupId | E::GroupAuthorizationFailed | E::UnsupportedVersion) => Ok(None),
        _ => check(found.error_code, Some(group)).map(|()| Some(found)),
    }
}

/// Fetches the queues of a group. One that does not exist has none.
pub(in crate::cli) fn queues(client: &mut Client, group: &str) -> Result<Queues, String> {
    let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(group).into()).with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
    let mut response = client.request(&request.with_unknown_tagged_field(TAG, Bytes::new()), 0)?;
    let found = response.groups.pop().ok_or("the answer names no group")?;
    check(found.error_code, Some(group))?;
    let (mut starts, mut counts) = (Committed::new(), BTreeMap::new());
    for topic in &found.topics {
        for queue in topic.partitions.iter().filter(|queue| queue.start_offset >= 0) {
            let place = (topic.topic_name.to_string(), queue.partition_index);
            counts.extend(tagged::<QueueDetails>(&queue.unknown_tagged_fields).map(|it| (place.clone(), it)));
            starts.insert(place, queue.start_offset);
        }
    }
    Ok(Queues { starts, counts, details: tagged(&found.unknown_tagged_fields).unwrap_or_default() })
}

fn tagged<T: DeserializeOwned>(fields: &BTreeMap<i32, Bytes>) -> Option<T> {
    serde_json::from_slice(fields.get(&TAG)?).ok()
}

/// Returns a row for each partition that has a queue or is assigned. Warns of letters that wait, and of compaction.
pub(in crate::cli) fn rows(client: &mut Client, group: &DescribedGroup) -> Result<Vec<Value>, String> {
    let id = group.group_id.as_str();
    let Queues { starts, counts, details } = queues(client, id)?;
    if let Some(why) = &details.letters_wait {
        warn(&format!("group {id} cannot write dead letters: {why}"));
    }
    for topic in &details.compacted_topics {
        warn(&format!(
            "topic {topic} is compacted: a job can be removed by a later one with its key before {id} runs it"
        ));
    }
    let mut members: BTreeMap<(String, i32), usize> = BTreeMap::new();
    for topic in group.members.iter().flat_map(|member| &member.assignment.topic_partitions) {
        topic.partitions.iter().for_each(|at| *members.entry((topic.topic_name.to_string(), *at)).or_default() += 1);
    }
    let (mut places, mut rows) = (BTreeSet::<&(String, i32)>::new(), Vec::new());
    places.extend(starts.keys().chain(members.keys()));
    for of_topic in Vec::from_iter(places).chunk_by(|one, next| one.0 == next.0) {
        let partitions: Vec<i32> = of_topic.iter().map(|place| place.1).collect();
        for (&place, log_end) in of_topic.iter().zip(offsets(client, &of_topic[0].0, &partitions, LATEST)?) {
            let log_end = log_end.map_or_else(|code| json!(refusal(code, None)), |end| json!(end));
            let counts = counts.get(place);
            rows.push(json!({
                "group": id, "type": "share", "state": group.group_state.as_str(), "letters_wait": details.letters_wait,
                "topic": place.0, "partition": place.1, "start": starts.get(place), "log_end": log_end,
                "lag": counts.map(|it| it.lag), "locked": counts.map(|it| it.locked),
                "backing_off": counts.map(|it| it.backing_off), "owed_letters": counts.map(|it| it.owed),
                "members": members.get(place).unwrap_or(&0), "is_compacted": details.compacted_topics.contains(&place.0),
            }));
        }
    }
    Ok(rows)
}

/// Makes queues start again at these offsets. A negative one removes its queue.
pub(in crate::cli) fn set_starts(client: &mut Client, group: &str, starts: &Committed) -> Result<(), String> {
    let mut request = AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into());
    for own in Vec::from_iter(starts).chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let all =
            own.iter().map(|(of, start)| NewStart::default().with_partition_index(of.1).with_start_offset(**start));
        request
            .topics
            .push(NewStarts::default().with_topic_name(topic_name(&own[0].0.0)).with_partitions(all.collect()));
    }
    let outcome = once_rejoined(client, group, |client| {
        let response = client.request(&request, 0)?;
        for topic in &response.responses {
            for it in topic.partitions.iter().filter(|it| it.error_code != response.error_code) {
                check(it.error_code, Some(&format!("{}-{}", topic.topic_name.as_str(), it.partition_index)))?;
            }
        }
        Ok(Outcome::new(response.error_code, response.error_message.as_deref()))
    })?;
    if outcome.code == E::NonEmptyGroup.code() {
        return check(outcome.code, Some(&format!("group {group} still has members; stop them first")));
    }
    outcome.check(group)
}

/// Repeats a change of a share group until a new leader can tell whether the group has members.
pub(super) fn once_rejoined(
    client: &mut Client,
    group: &str,
    change: impl Fn(&mut Client) -> Result<Outcome, String>,
) -> Result<Outcome, String> {
    let is_loading = |outcome: &Outcome| outcome.code == E::CoordinatorLoadInProgress.code();
    let (began, mut outcome) = (Instant::now(), change(client)?);
    if is_loading(&outcome) && find(client, group)?.is_some() {
        warn(&format!("the leader is new; waiting two heartbeat intervals for members of {group} to join again"));
        while is_loading(&outcome) && began.elapsed() < REJOINED_WITHIN {
            std::thread::sleep(RETRY_AFTER);
            outcome = change(client)?;
        }
    }
    Ok(outcome)
}
