//! `katomic group`: lists, describes, configures and deletes groups, and resets their offsets.

mod config;
pub(super) mod share;

use std::collections::BTreeMap;
use std::process::ExitCode;

use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest, GroupId,
    ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::Decodable;
use serde_json::{Value, json};

use super::Broker;
use super::client::{Client, End, LATEST, Outcome, check, offsets, offsets_until, refusal, text, topic_name};
use super::output::{Output, distinct, end, summary, warn};
use super::records::position::{Found, Position};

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
    /// Shows the offsets, lag and assignments of groups, and the locks and owed letters of share groups.
    Describe {
        /// The groups.
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Resets the committed offsets of a group, or the start offsets of a share group. It must have no members.
    Reset(ResetArgs),
    /// Shows the settings of a group, and changes them.
    #[command(visible_alias = "configs", alias = "alter-config")]
    Config(config::ConfigArgs),
    /// Deletes empty groups and their committed offsets.
    Delete {
        /// The groups.
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
}

/// The arguments of `group reset`.
#[derive(Debug, Args)]
pub(super) struct ResetArgs {
    /// The group.
    pub group: String,
    /// The topics, separated by commas.
    #[arg(long, short, visible_alias = "topics", value_delimiter = ',', required_unless_present = "all_topics")]
    pub topic: Vec<String>,
    /// All topics in which the group has committed offsets.
    #[arg(long, conflicts_with = "topic")]
    pub all_topics: bool,
    /// Only these partitions, separated by commas.
    #[arg(long, short, visible_alias = "partitions", value_delimiter = ',')]
    pub partition: Vec<i32>,
    /// Where to: start (earliest), end (latest), an offset, +N after the start, -N before the end, or the first record
    /// from a time on: a date such as 2030-01-31T08:00:00+01:00 (UTC if it has no zone), @MILLISECONDS, or @-90m.
    #[arg(long, value_name = "POSITION", value_parser = Position::parse, allow_hyphen_values = true)]
    pub to: Position,
    /// Creates the group if it does not exist.
    #[arg(long)]
    pub create: bool,
    /// Creates it as a share group.
    #[arg(long, requires = "create")]
    pub share: bool,
    /// Commits the new offsets. Without this flag, the command only prints them.
    #[arg(long)]
    pub execute: bool,
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &GroupArgs) -> ExitCode {
    let result = Client::leader(&args.broker.bootstrap).and_then(|mut client| match &args.command {
        GroupCommand::List => Ok(Output::Rows(&["group", "state", "type"], list(&mut client)?)),
        GroupCommand::Describe { groups } => describe(&mut client, groups),
        GroupCommand::Reset(args) => {
            Ok(Output::Rows(&["topic", "partition", "before", "after", "done"], reset(&mut client, args)?))
        }
        GroupCommand::Config(args) => args.run(&mut client),
        GroupCommand::Delete { groups } => summary(distinct(groups).map(|group| {
            delete_one(&mut client, group)?.check(group)?;
            Ok(format!("group {group} is deleted"))
        })),
    });
    end(result, args.broker.json)
}

/// Returns a row for each group, by name.
pub(super) fn list(client: &mut Client) -> Result<Vec<Value>, String> {
    let response = client.request(&ListGroupsRequest::default(), 5)?;
    check(response.error_code, None)?;
    let mut groups = response.groups;
    groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    let rows = groups
        .iter()
        .map(|group| json!({ "group": &**group.group_id, "state": &*group.group_state, "type": &*group.group_type }));
    Ok(rows.collect())
}

/// Committed offsets by topic and partition.
pub(super) type Committed = BTreeMap<(String, i32), i64>;

/// Fetches the committed offsets of a group.
pub(super) fn committed(client: &mut Client, group: &str) -> Result<Committed, String> {
    // Version 7 takes one group, and a null topic list means all topics.
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None);
    let response = client.request(&request, 7)?;
    check(response.error_code, Some(group))?;
    let mut found = Committed::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            found.insert((topic.name.to_string(), partition.partition_index), partition.committed_offset);
        }
    }
    Ok(found)
}

/// Fetches those, or the start offsets of a share group.
pub(super) fn positions(client: &mut Client, group: &str) -> Result<Committed, String> {
    if share::find(client, group)?.is_some() {
        Ok(share::queues(client, group)?.starts)
    } else {
        committed(client, group)
    }
}

/// Changes what [`positions`] returns.
pub(super) fn seek(client: &mut Client, group: &str, offsets: &Committed) -> Result<(), String> {
    let change = if share::find(client, group)?.is_some() { share::set_starts } else { commit };
    change(client, group, offsets)
}

/// The group's state, and the member assigned to each partition.
pub(super) type Readers = (String, BTreeMap<(String, i32), String>);

/// Fetches the state and assignments of a group, whichever protocol it uses.
pub(super) fn readers(client: &mut Client, group: &str) -> Result<Readers, String> {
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

fn no_such_group(group: &str) -> String {
    format!("there is no group {group}; `katomic group list` shows the groups")
}

fn describe(client: &mut Client, groups: &[String]) -> Result<Output, String> {
    const COLUMNS: &[&str] = &["group", "topic", "partition", "committed", "log_end", "lag", "reader", "state"];
    // Each kind of group has its own table.
    let mut tables: BTreeMap<&'static [&'static str], Vec<Value>> = BTreeMap::new();
    for group in distinct(groups) {
        let (columns, rows) = match share::find(client, group)? {
            Some(found) => (share::COLUMNS, share::rows(client, &found)?),
            None => (COLUMNS, partition_rows(client, group)?),
        };
        tables.entry(if groups.len() > 1 { columns } else { &columns[1..] }).or_default().extend(rows);
    }
    let all: Value = tables.values().flatten().cloned().collect();
    let texts: Vec<_> = tables.into_iter().map(|(columns, rows)| Output::Rows(columns, rows).render(false)).collect();
    Ok(Output::Document(texts.join("\n"), all))
}

/// Returns a row for each partition that a group reads or has an offset in.
pub(super) fn partition_rows(client: &mut Client, group: &str) -> Result<Vec<Value>, String> {
    let (state, readers) = readers(client, group)?;
    let committed = committed(client, group)?;
    if state == "Dead" && committed.is_empty() {
        return Err(no_such_group(group));
    }
    let mut places: Vec<&(String, i32)> = committed.keys().chain(readers.keys()).collect();
    places.sort_unstable();
    places.dedup();
    let mut rows = Vec::new();
    for place in places {
        let log_end = offsets(client, &place.0, &[place.1], LATEST)?.remove(0);
        let committed = committed.get(place).copied();
        let mut lag = committed.zip(log_end.ok()).map(|(committed, end)| (end - committed).max(0));
        if lag > Some(0) {
            let end_of_records = offsets_until(client, &place.0, &[place.1], (LATEST, End::OfRecords))?.remove(0);
            lag = if end_of_records.is_ok_and(|end| committed >= Some(end)) { Some(0) } else { lag };
        }
        let log_end = log_end.map_or_else(|code| json!(refusal(code, None)), |end| json!(end));
        rows.push(json!({
            "group": group, "topic": place.0, "partition": place.1, "committed": committed, "log_end": log_end,
            "lag": lag, "reader": readers.get(place), "state": state,
        }));
    }
    Ok(rows)
}

/// Fails if the group has members or is a share group, so that no offsets can be committed from outside.
pub(super) fn check_has_no_members(client: &mut Client, group: &str) -> Result<(), String> {
    if share::find(client, group)?.is_some() {
        return Err(format!("{group} is a share group; read it with `katomic topic consume --share`"));
    }
    match readers(client, group)?.0.as_str() {
        "Dead" | "Empty" => Ok(()),
        state => Err(format!("group {group} has members (it is {state}); stop them first")),
    }
}

/// Finds the new offsets of a group, and commits them if the arguments say so. Returns a row for each partition.
pub(super) fn reset(client: &mut Client, args: &ResetArgs) -> Result<Vec<Value>, String> {
    let group = &args.group;
    let is_share = args.share || share::find(client, group)?.is_some();
    let before = if is_share { share::queues(client, group)?.starts } else { committed(client, group)? };
    if !args.create && !is_share && before.is_empty() && readers(client, group)?.0 == "Dead" {
        return Err(format!("{}, and --create makes a new one (with --share, a share group)", no_such_group(group)));
    }
    let topics =
        if args.all_topics { before.keys().map(|place| place.0.clone()).collect() } else { args.topic.clone() };
    if topics.is_empty() {
        return Err(format!("group {group} has no committed offsets; name the topics with --topic"));
    }
    args.to.warn_of_seconds();
    let mut after = Committed::new();
    for topic in distinct(&topics) {
        let partitions = client.partitions(topic, &args.partition)?;
        for (partition, found) in partitions.iter().zip(args.to.find(client, topic, &partitions)?) {
            let Found { offset: wanted, log_start: start, log_end: end } = found;
            let there = wanted.clamp(start, end.max(start));
            if there != wanted {
                warn(&format!("{topic}-{partition} has offsets from {start} to {end}: {there} is taken for {wanted}"));
            }
            after.insert((topic.clone(), *partition), there);
        }
    }
    if args.execute && is_share {
        share::set_starts(client, group, &after)?;
    } else if args.execute {
        commit(client, group, &after)?;
    }
    let rows = after.iter().map(|(place, offset)| {
        let before = before.get(place);
        json!({ "topic": place.0, "partition": place.1, "before": before, "after": offset, "done": args.execute })
    });
    Ok(rows.collect())
}

/// Commits offsets from outside a group, which succeeds only if the group has no members.
pub(super) fn commit(client: &mut Client, group: &str, offsets: &Committed) -> Result<(), String> {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let partition = OffsetCommitRequestPartition::default().with_partition_index(*partition);
        topics.entry(topic).or_default().push(partition.with_committed_offset(*offset));
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect());
    for topic in client.request(&request, 8)?.topics {
        for result in topic.partitions.iter().filter(|result| result.error_code != 0) {
            let about = if result.error_code == ResponseError::UnknownMemberId.code() {
                format!("group {group} still has members; stop them first")
            } else {
                format!("group {group}, partition {}-{}", topic.name.as_str(), result.partition_index)
            };
            check(result.error_code, Some(&about))?;
        }
    }
    Ok(())
}

/// Deletes a group.
pub(super) fn delete_one(client: &mut Client, group: &str) -> Result<Outcome, String> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
    share::once_rejoined(client, group, |client| {
        let response = client.request(&request, 2)?;
        Ok(Outcome::new(response.results.first().ok_or("the answer names no group")?.error_code, None))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cli_decodes_a_member_assignment_and_treats_a_malformed_one_as_empty() {
        assert!(assignment(Bytes::new()).is_empty());
        assert!(assignment(Bytes::from_static(&[0, 1, 255, 255, 255, 255])).is_empty());
        // Version 0, one topic "t" with partitions 3 and 4, no user data.
        let one = [&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 4][..], &[255; 4]].concat();
        assert_eq!(assignment(one.into()), [("t".to_owned(), 3), ("t".to_owned(), 4)]);
    }
}
