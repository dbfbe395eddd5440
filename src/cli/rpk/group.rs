//! `rpk group`, on `katomic group`.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DescribeGroupsRequest, GroupId,
};
use kafka_protocol::protocol::Decodable;
use serde_json::json;

use super::offsets::{Delete, Seek};
use super::print::{Format, Reply, plain, statuses, table};
use super::{Flags, matching};
use crate::cli::client::{Client, EARLIEST, offsets, text};
use crate::cli::group::{self, share};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists the groups.
    #[command(alias = "ls")]
    List {
        /// Only groups in these states, such as stable or empty.
        #[arg(long, short, value_delimiter = ',')]
        states: Vec<String>,
        #[command(flatten)]
        format: Format,
    },
    /// Shows the state of groups, their offsets and their lag.
    Describe(Describe),
    /// Moves the offsets of a group without members.
    Seek(Seek),
    /// Deletes the offsets of a group in topics that none of its members reads.
    OffsetDelete(Delete),
    /// Deletes groups without members.
    Delete {
        /// The groups.
        #[arg(required = true)]
        groups: Vec<String>,
    },
}

#[derive(Args)]
pub(super) struct Describe {
    /// The groups.
    #[arg(required = true)]
    groups: Vec<String>,
    /// Treat the names as regular expressions.
    #[arg(long, short)]
    regex: bool,
    /// Print only the summary.
    #[arg(long, short = 's')]
    print_summary: bool,
    /// Print only the offsets.
    #[arg(long, short = 'c', conflicts_with = "print_summary")]
    print_commits: bool,
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let client = &mut Client::leader(&flags.kafka()?)?;
    let text = match command {
        Command::List { states, format } => {
            let (broker, mut groups) = (coordinator(client)?, group::list(client)?);
            groups.retain(|of| {
                states.is_empty() || states.iter().any(|it| it.eq_ignore_ascii_case(&plain(&of["state"])))
            });
            let data = groups.iter().map(|of| json!({ "broker": broker, "group": of["group"], "state": of["state"] }));
            let rows = groups.iter().map(|of| json!([broker, of["group"], of["state"]]));
            format.choose(table("BROKER GROUP STATE", rows), &data.collect())
        }
        Command::Describe(args) => {
            let names = match args.regex {
                true => matching(&args.groups, group::list(client)?.iter().map(|of| plain(&of["group"])))?,
                false => args.groups.clone(),
            };
            names.iter().map(|name| describe(client, name, &args)).collect::<Result<Vec<_>, _>>()?.join("\n")
        }
        Command::Seek(args) => args.run(client)?,
        Command::OffsetDelete(args) => return args.run(client),
        Command::Delete { groups } => return Ok(statuses("GROUP", &groups, |name| group::delete_one(client, name))),
    };
    Ok(text.into())
}

/// Returns the id of the node that coordinates every group.
pub(super) fn coordinator(client: &mut Client) -> Result<i32, String> {
    Ok(client.metadata(Some(Vec::new()))?.controller_id.0)
}

#[derive(Default)]
struct Members {
    state: String,
    balancer: String,
    count: usize,
    /// The member id, client id and host for each assigned partition.
    by_partition: BTreeMap<(String, i32), [String; 3]>,
}

/// Fetches the members of a group, whichever protocol it uses.
fn members(client: &mut Client, name: &str) -> Result<Members, String> {
    let mut all = Members::default();
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(name))]);
    if let Some(group) = client.request(&request, 0)?.groups.pop().filter(|group| group.error_code == 0) {
        (all.state, all.balancer) = (group.group_state.to_string(), group.assignor_name.to_string());
        all.count = group.members.len();
        for member in &group.members {
            let who = [&member.member_id, &member.client_id, &member.client_host].map(ToString::to_string);
            for of in &member.assignment.topic_partitions {
                all.by_partition.extend(of.partitions.iter().map(|at| ((of.topic_name.to_string(), *at), who.clone())));
            }
        }
    } else if let Some(group) =
        client.request(&DescribeGroupsRequest::default().with_groups(vec![GroupId(text(name))]), 5)?.groups.pop()
    {
        (all.state, all.balancer) = (group.group_state.to_string(), group.protocol_data.to_string());
        all.count = group.members.len();
        for member in &group.members {
            let who = [&member.member_id, &member.client_id, &member.client_host].map(ToString::to_string);
            for of in assignment(member.member_assignment.clone()).unwrap_or_default().assigned_partitions {
                all.by_partition.extend(of.partitions.iter().map(|at| ((of.topic.to_string(), *at), who.clone())));
            }
        }
    }
    Ok(all)
}

fn assignment(mut bytes: Bytes) -> Option<ConsumerProtocolAssignment> {
    let version = bytes.try_get_i16().ok()?;
    ConsumerProtocolAssignment::decode(&mut bytes, version.clamp(0, 3)).ok()
}

fn describe(client: &mut Client, name: &str, args: &Describe) -> Result<String, String> {
    const HEAD: &str = "TOPIC PARTITION CURRENT-OFFSET LOG-START-OFFSET LOG-END-OFFSET LAG MEMBER-ID CLIENT-ID HOST";
    let shared = share::find(client, name)?;
    let (partitions, members, current) = match &shared {
        // No member of a share group owns a partition.
        Some(found) => {
            let (state, balancer) = (found.group_state.to_string(), "share".to_owned());
            (
                share::rows(client, found)?,
                Members { state, balancer, count: found.members.len(), ..Members::default() },
                "start",
            )
        }
        None => (group::partition_rows(client, name)?, members(client, name)?, "committed"),
    };
    let (mut rows, mut total_lag) = (Vec::new(), 0);
    for of in &partitions {
        let index = of["partition"].as_i64().and_then(|index| i32::try_from(index).ok()).unwrap_or_default();
        let place = (plain(&of["topic"]), index);
        let start = offsets(client, &place.0, &[index], EARLIEST)?.remove(0).ok();
        // Without a committed offset, the whole partition is still to be read.
        let whole = of["log_end"].as_i64().zip(start).map(|(end, start)| end - start);
        let lag = of["lag"].as_i64().or(whole.filter(|_| shared.is_none()));
        total_lag += lag.unwrap_or_default();
        let [member, client_id, host] = members.by_partition.get(&place).cloned().unwrap_or_default();
        rows.push(json!([place.0, index, of[current], start, of["log_end"], lag, member, client_id, host]));
    }
    let summary = [
        json!(["GROUP", name]),
        json!(["COORDINATOR", coordinator(client)?]),
        json!(["STATE", members.state]),
        json!(["BALANCER", members.balancer]),
        json!(["MEMBERS", members.count]),
        json!(["TOTAL-LAG", total_lag]),
    ];
    let summary = (!args.print_commits).then(|| table("", summary));
    let commits = (!args.print_summary && !rows.is_empty()).then(|| table(HEAD, rows));
    Ok(summary.into_iter().chain(commits).collect::<Vec<_>>().join("\n"))
}
