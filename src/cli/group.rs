//! `katomic group`: lists, describes and deletes groups, and resets their offsets.

use std::collections::BTreeMap;
use std::process::ExitCode;

use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest, GroupId,
    ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::Decodable;
use serde_json::{Value, json};

use super::Broker;
use super::client::{Client, check, refusal, text, topic_name};
use super::output::{Output, end, write_stderr};
use super::topic::{EARLIEST, LATEST, offsets};

/// Where to ask, and what.
#[derive(Debug, Args)]
pub struct GroupArgs {
    #[command(flatten)]
    broker: Broker,
    /// What to do.
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// Shows all groups.
    List,
    /// Shows what a group has committed, how far behind it is, and who reads what.
    Describe { group: String },
    /// Moves what a group has committed in a topic; it must have no members.
    Reset {
        group: String,
        #[arg(long, short)]
        topic: String,
        /// Only this partition.
        #[arg(long, short)]
        partition: Option<i32>,
        /// Where to: earliest, latest, an offset, or @MILLISECONDS for the first record from that time on.
        #[arg(long, value_parser = place)]
        to: Place,
        /// Does it; without this it only shows what would be done.
        #[arg(long)]
        execute: bool,
    },
    /// Deletes a group without members, and what it has committed.
    Delete { group: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Offset(i64),
    /// A ListOffsets timestamp: a time, `EARLIEST` or `LATEST`.
    Found(i64),
}

fn place(typed: &str) -> Result<Place, String> {
    let number = |digits: &str| digits.parse().ok().filter(|number: &i64| *number >= 0);
    let found = match (typed, typed.strip_prefix('@')) {
        ("earliest", _) => Some(Place::Found(EARLIEST)),
        ("latest", _) => Some(Place::Found(LATEST)),
        (_, Some(time)) => number(time).map(Place::Found),
        (offset, None) => number(offset).map(Place::Offset),
    };
    found.ok_or("earliest, latest, an offset, or @MILLISECONDS".to_owned())
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &GroupArgs) -> ExitCode {
    let at = args.broker.bootstrap.as_str();
    let result = match &args.command {
        GroupCommand::List => list(at),
        GroupCommand::Describe { group } => describe(at, group),
        GroupCommand::Reset { group, topic, partition, to, execute } => {
            reset(at, group, (topic, *partition), *to, *execute)
        }
        GroupCommand::Delete { group } => delete(at, group),
    };
    end(result, args.broker.json)
}

fn list(at: &str) -> Result<Output, String> {
    let response = Client::leader(at)?.request(&ListGroupsRequest::default(), 5)?;
    check(response.error_code, None)?;
    let mut groups = response.groups;
    groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    let row = |group: &kafka_protocol::messages::list_groups_response::ListedGroup| json!({ "group": group.group_id.to_string(), "state": group.group_state.to_string(), "type": group.group_type.to_string() });
    Ok(Output::Rows(&["group", "state", "type"], groups.iter().map(row).collect()))
}

/// Committed offsets by topic and partition.
type Committed = BTreeMap<(String, i32), i64>;

fn committed(client: &mut Client, group: &str) -> Result<Committed, String> {
    // Version 7 takes one group, and a null topic list means all topics.
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None);
    let response = client.request(&request, 7)?;
    check(response.error_code, None)?;
    let mut found = Committed::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            found.insert((topic.name.to_string(), partition.partition_index), partition.committed_offset);
        }
    }
    Ok(found)
}

/// The group's state, and the member assigned to each partition.
type Readers = (String, BTreeMap<(String, i32), String>);

/// Fetches the state and assignments of a group, whichever protocol it uses.
fn readers(client: &mut Client, group: &str) -> Result<Readers, String> {
    let newer = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group))]);
    let mut readers = BTreeMap::new();
    if let Some(group) = client.request(&newer, 0)?.groups.into_iter().next().filter(|group| group.error_code == 0) {
        for member in &group.members {
            for topic in &member.assignment.topic_partitions {
                let who = format!("{}{}", member.client_id, member.client_host);
                readers.extend(topic.partitions.iter().map(|at| ((topic.topic_name.to_string(), *at), who.clone())));
            }
        }
        return Ok((group.group_state.to_string(), readers));
    }
    let classic = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
    let response = client.request(&classic, 5)?;
    let group = response.groups.first().ok_or("the answer names no group")?;
    check(group.error_code, group.error_message.as_deref())?;
    for member in &group.members {
        let who = format!("{}{}", member.client_id, member.client_host);
        let assigned = assignment(member.member_assignment.clone());
        readers.extend(assigned.into_iter().map(|at| (at, who.clone())));
    }
    Ok((group.group_state.to_string(), readers))
}

/// Decodes a classic member's assignment. Returns nothing if it is not in the `consumer` protocol's format.
fn assignment(mut bytes: Bytes) -> Vec<(String, i32)> {
    let Ok(version) = bytes.try_get_i16() else { return Vec::new() };
    let Ok(assigned) = ConsumerProtocolAssignment::decode(&mut bytes, version.clamp(0, 3)) else { return Vec::new() };
    let of = |topic: &kafka_protocol::messages::consumer_protocol_assignment::TopicPartition| {
        topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)).collect::<Vec<_>>()
    };
    assigned.assigned_partitions.iter().flat_map(of).collect()
}

fn describe(at: &str, group: &str) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let (state, readers) = readers(&mut client, group)?;
    let committed = committed(&mut client, group)?;
    if state == "Dead" && committed.is_empty() {
        return Err(format!("there is no group {group}"));
    }
    let mut places: Vec<&(String, i32)> = committed.keys().chain(readers.keys()).collect();
    places.sort_unstable();
    places.dedup();
    let mut rows = Vec::new();
    for place in places {
        let log_end = offsets(&mut client, &place.0, &[place.1], LATEST)?.remove(0);
        let committed = committed.get(place).copied();
        let lag = committed.zip(log_end.ok()).map(|(committed, end)| (end - committed).max(0));
        let log_end = log_end.map_or_else(|code| json!(refusal(code, None)), |end| json!(end));
        rows.push(json!({
            "topic": place.0, "partition": place.1, "committed": committed, "log_end": log_end, "lag": lag,
            "reader": readers.get(place), "state": state,
        }));
    }
    Ok(Output::Rows(&["topic", "partition", "committed", "log_end", "lag", "reader", "state"], rows))
}

fn reset(at: &str, group: &str, of: (&str, Option<i32>), to: Place, execute: bool) -> Result<Output, String> {
    let (topic, only) = of;
    let mut client = Client::leader(at)?;
    let metadata = client.metadata(Some(vec![topic]))?;
    let found = metadata.topics.first().ok_or("the answer names no topic")?;
    check(found.error_code, Some(topic))?;
    let mut partitions: Vec<i32> = found.partitions.iter().map(|partition| partition.partition_index).collect();
    partitions.retain(|partition| only.is_none_or(|only| only == *partition));
    partitions.sort_unstable();
    if let Some(only) = only.filter(|_| partitions.is_empty()) {
        return Err(format!("{topic} has no partition {only}"));
    }
    let before = committed(&mut client, group)?;
    let wanted = match to {
        Place::Offset(offset) => vec![Ok(offset); partitions.len()],
        Place::Found(what) => offsets(&mut client, topic, &partitions, what)?,
    };
    // Fetch the bounds last, because the log end keeps advancing.
    let (begins, ends) =
        (offsets(&mut client, topic, &partitions, EARLIEST)?, offsets(&mut client, topic, &partitions, LATEST)?);
    let mut moves = Vec::new();
    for (partition, (wanted, (begin, end))) in
        partitions.iter().zip(wanted.into_iter().zip(begins.into_iter().zip(ends)))
    {
        let message = |code: i16| refusal(code, Some(topic)).unwrap_or_default();
        let (wanted, begin, end) = (wanted.map_err(message)?, begin.map_err(message)?, end.map_err(message)?);
        // No record is at or after that time, so use the log end.
        let wanted = if wanted < 0 { end } else { wanted };
        let there = wanted.clamp(begin, end.max(begin));
        if there != wanted {
            write_stderr(&format!(
                "katomic: {topic}-{partition} has offsets from {begin} to {end}: {there} is taken for {wanted}\n"
            ));
        }
        moves.push((*partition, there));
    }
    if execute {
        commit(&mut client, group, topic, &moves)?;
    }
    let row = |(partition, offset): &(i32, i64)| -> Value {
        let before = before.get(&(topic.to_owned(), *partition));
        json!({ "topic": topic, "partition": partition, "before": before, "after": offset, "done": execute })
    };
    Ok(Output::Rows(&["topic", "partition", "before", "after", "done"], moves.iter().map(row).collect()))
}

fn commit(client: &mut Client, group: &str, topic: &str, moves: &[(i32, i64)]) -> Result<(), String> {
    let partition = |(partition, offset): &(i32, i64)| {
        OffsetCommitRequestPartition::default().with_partition_index(*partition).with_committed_offset(*offset)
    };
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(moves.iter().map(partition).collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let response = client.request(&request, 8)?;
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    // A commit from outside the group succeeds only if the group has no members.
    results.try_for_each(|result| check(result.error_code, Some("does the group still have members?")))
}

fn delete(at: &str, group: &str) -> Result<Output, String> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
    let response = Client::leader(at)?.request(&request, 2)?;
    response.results.iter().try_for_each(|result| check(result.error_code, Some(group)))?;
    Ok(Output::Done(format!("group {group} is deleted")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_an_end_an_offset_or_a_time() {
        assert_eq!(place("earliest"), Ok(Place::Found(-2)));
        assert_eq!(place("12"), Ok(Place::Offset(12)));
        assert_eq!(place("@1700000000000"), Ok(Place::Found(1_700_000_000_000)));
        assert!(place("-1").is_err() && place("@x").is_err() && place("first").is_err());
    }

    #[test]
    fn what_is_no_assignment_is_none() {
        assert!(assignment(Bytes::new()).is_empty());
        assert!(assignment(Bytes::from_static(&[0, 1, 255, 255, 255, 255])).is_empty());
        // Version 0, one topic "t" with partitions 3 and 4, no user data.
        let one = [&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4][..], &[255; 4]].concat();
        assert_eq!(assignment(one.into()), [("t".to_owned(), 3), ("t".to_owned(), 4)]);
    }
}
