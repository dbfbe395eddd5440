//! `katomic group`: lists, describes, configures and deletes groups, and resets their offsets.

mod config;
pub(super) mod members;
pub(super) mod relay;
pub(super) mod share;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    DeleteGroupsRequest, GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use serde_json::{Value, json};

use super::Broker;
use super::client::{Client, EARLIEST, End, LATEST, Outcome, check, offsets, offsets_until, refusal, text, topic_name};
use super::output::{Output, distinct, end, summary, warn};
use super::records::position::{Found, Position};
use members::Members;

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

fn no_such_group(group: &str) -> String {
    format!("there is no group {group}; `katomic group list` shows the groups")
}

fn describe(client: &mut Client, groups: &[String]) -> Result<Output, String> {
    const COLUMNS: &[&str] = &["group", "topic", "partition", "committed", "log_end", "lag", "reader", "state"];
    const RELAY_COLUMNS: &[&str] =
        &["group", "topic", "partition", "committed", "delay_seconds", "relay_state", "cause"];
    // Each kind of group has its own table.
    let mut tables: BTreeMap<&'static [&'static str], Vec<Value>> = BTreeMap::new();
    for group in distinct(groups) {
        let (columns, rows) = match share::find(client, group)? {
            Some(found) => (share::COLUMNS, share::rows(client, &found)?),
            None => {
                let members = Members::fetch(client, group)?;
                let mut rows = partition_rows(client, group, &members)?;
                if members.state == "Dead" && rows.is_empty() {
                    return Err(no_such_group(group));
                }
                (if relay::describe(client, group, &mut rows)? { RELAY_COLUMNS } else { COLUMNS }, rows)
            }
        };
        tables.entry(if groups.len() > 1 { columns } else { &columns[1..] }).or_default().extend(rows);
    }
    let all: Value = tables.values().flatten().cloned().collect();
    let texts: Vec<_> = tables.into_iter().map(|(columns, rows)| Output::Rows(columns, rows).render(false)).collect();
    Ok(Output::Document(texts.join("\n"), all))
}

/// Returns a row for each partition of the topics that a group has an offset in, or that a member reads. Without an
/// offset, the whole partition is lag. `admin::group_lag` counts in the same way.
pub(super) fn partition_rows(client: &mut Client, group: &str, members: &Members) -> Result<Vec<Value>, String> {
    let committed = committed(client, group)?;
    let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    topics.extend(members.subscribed.iter().map(|topic| (topic.as_str(), BTreeSet::new())));
    for (topic, partition) in committed.keys().chain(members.owners.keys()) {
        topics.entry(topic).or_default().insert(*partition);
    }
    let mut rows = Vec::new();
    for (topic, mut partitions) in topics {
        for found in client.metadata(Some(vec![topic]))?.topics {
            partitions.extend(found.partitions.iter().map(|it| it.partition_index));
            if let Some(why) = refusal(found.error_code, None) {
                warn(&format!("the lag of group {group} leaves out topic {topic}: {why}"));
            }
        }
        let partitions = Vec::from_iter(partitions);
        let starts = offsets(client, topic, &partitions, EARLIEST)?;
        let ends = offsets(client, topic, &partitions, LATEST)?;
        let ends_of_records = offsets_until(client, topic, &partitions, (LATEST, End::OfRecords))?;
        for (at, partition) in partitions.into_iter().enumerate() {
            let place = (topic.to_owned(), partition);
            let committed = committed.get(&place).copied();
            let from = committed.filter(|offset| *offset >= 0).or(starts[at].ok());
            let is_done = ends_of_records[at].is_ok_and(|end| from >= Some(end));
            let lag = from.zip(ends[at].ok()).map(|(from, end)| if is_done { 0 } else { (end - from).max(0) });
            let log_end = ends[at].map_or_else(|code| json!(refusal(code, None)), |end| json!(end));
            let reader = members.owner(&place).map(|member| format!("{}{}", member.client_id, member.host));
            rows.push(json!({
                "group": group, "topic": topic, "partition": partition, "committed": committed, "log_end": log_end,
                "lag": lag, "reader": reader, "state": members.state,
            }));
        }
    }
    Ok(rows)
}

/// Fails if the group has members, or is a share group or a relay's, so that no offsets can be committed from outside.
pub(super) fn check_has_no_members(client: &mut Client, group: &str) -> Result<(), String> {
    relay::check_may_change(client, group)?;
    if share::find(client, group)?.is_some() {
        return Err(format!("{group} is a share group; read it with `katomic topic consume --share`"));
    }
    match Members::fetch(client, group)?.state.as_str() {
        "Dead" | "Empty" => Ok(()),
        state => Err(format!("group {group} has members (it is {state}); stop them first")),
    }
}

/// Finds the new offsets of a group, and commits them if the arguments say so. Returns a row for each partition.
pub(super) fn reset(client: &mut Client, args: &ResetArgs) -> Result<Vec<Value>, String> {
    let group = &args.group;
    relay::check_may_change(client, group)?;
    let is_share = args.share || share::find(client, group)?.is_some();
    let before = if is_share { share::queues(client, group)?.starts } else { committed(client, group)? };
    if !args.create && !is_share && before.is_empty() && Members::fetch(client, group)?.state == "Dead" {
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
