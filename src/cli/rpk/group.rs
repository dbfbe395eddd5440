//! `rpk group`, on `katomic group`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::offsets::{Delete, Seek};
use super::print::{Format, Reply, plain, respelled, statuses, table};
use super::{Flags, matching, sorted};
use crate::cli::client::{Client, EARLIEST, offsets};
use crate::cli::group::members::{Member, Members};
use crate::cli::group::{self, share};
use crate::cli::lists::Unquoted;
use crate::cli::output::warn;

const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Stable", "Dead", "Empty"];
/// That topic's only partition shows the offsets of all groups.
const COORDINATOR_PARTITION: &str = "__consumer_offsets/0";

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists the groups.
    #[command(alias = "ls")]
    List {
        /// Only groups in these states.
        #[arg(long, short, value_delimiter = ',', value_parser = Unquoted(PossibleValuesParser::new(STATES)),
            ignore_case = true)]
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
        #[command(flatten)]
        format: Format,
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
    /// Print the summary, and the lag in each topic.
    #[arg(long, short = 't', conflicts_with = "print_commits")]
    print_lag_per_topic: bool,
    /// Print the column INSTANCE-ID even if no member is static.
    #[arg(long = "instance-ID", short)]
    instance_id: bool,
    #[command(flatten)]
    format: Format,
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
        Command::Describe(args) => return args.run(client),
        // This is rpk's name for the refusal of a group with members.
        Command::Seek(args) => args.run(client).map_err(|why| why.replace("UnknownMemberId:", "INVALID_OPERATION:"))?,
        Command::OffsetDelete(args) => return args.run(client),
        Command::Delete { groups, format } => {
            return Ok(statuses((format, "group"), &groups, false, |name| group::delete_one(client, name)));
        }
    };
    Ok(text.into())
}

/// Returns the id of the node that coordinates every group.
pub(super) fn coordinator(client: &mut Client) -> Result<i32, String> {
    Ok(client.metadata(Some(Vec::new()))?.controller_id.0)
}

/// A group in one partition. An offset or a lag that is not known is -1.
struct Row {
    place: (String, i32),
    current: i64,
    log_start: i64,
    log_end: i64,
    lag: i64,
    error: String,
}

struct Described {
    name: String,
    members: Members,
    /// Ordered by topic and partition.
    rows: Vec<Row>,
}

impl Describe {
    fn run(&self, client: &mut Client) -> Result<Reply, String> {
        let names = match self.regex {
            true => matching(&self.groups, group::list(client)?.iter().map(|of| plain(&of["group"])))?,
            false => sorted(self.groups.clone()),
        };
        if names.is_empty() {
            warn("no group matches");
        }
        let node = coordinator(client)?;
        let groups = names.into_iter().map(|name| Described::fetch(client, name)).collect::<Result<Vec<_>, _>>()?;
        let (mut tables, mut code) = (Vec::new(), 0);
        for group in &groups {
            if group.members.state == "Dead" && group.rows.is_empty() {
                warn(&format!("there is no group {}", group.name));
                code = u8::from(self.format.is_text());
            }
            let has_commits = !(self.print_summary || self.print_lag_per_topic || group.rows.is_empty());
            tables.extend((!self.print_commits).then(|| group.summary(node)));
            tables.extend(has_commits.then(|| group.commits(self.instance_id)));
        }
        if self.print_lag_per_topic {
            let topics = groups.iter().flat_map(|group| group.rows.chunk_by(|one, next| one.place.0 == next.place.0));
            tables.push(table("TOPIC LAG", topics.map(|rows| json!([rows[0].place.0, total_lag(rows)]))));
        }
        let data = groups.iter().map(|group| group.data(node)).collect();
        Ok(Reply { text: self.format.choose(tables.join("\n"), &data), code })
    }
}

fn total_lag(rows: &[Row]) -> i64 {
    rows.iter().map(|row| row.lag.max(0)).sum()
}

impl Described {
    fn fetch(client: &mut Client, name: String) -> Result<Self, String> {
        let (partitions, members, current) = match share::find(client, &name)? {
            // No member of a share group owns a partition.
            Some(found) => {
                let (state, assignor) = (found.group_state.to_string(), "share".to_owned());
                let all =
                    found.members.iter().map(|it| Member::new([&it.member_id, &it.client_id, &it.client_host], None));
                let members = Members { state, assignor, all: all.collect(), ..Members::default() };
                (share::rows(client, &found)?, members, "start")
            }
            None => {
                let members = Members::fetch(client, &name)?;
                (group::partition_rows(client, &name, &members)?, members, "committed")
            }
        };
        let mut rows = Vec::new();
        for own in partitions.chunk_by(|one, next| one["topic"] == next["topic"]) {
            let topic = plain(&own[0]["topic"]);
            let indexes: Vec<i32> = own.iter().map(|of| of["partition"].as_i64().unwrap_or(-1) as i32).collect();
            for ((of, index), start) in own.iter().zip(&indexes).zip(offsets(client, &topic, &indexes, EARLIEST)?) {
                let [current, log_end, lag] = [current, "log_end", "lag"].map(|field| of[field].as_i64().unwrap_or(-1));
                let (place, error) = ((topic.clone(), *index), respelled(of["log_end"].as_str().unwrap_or_default()));
                rows.push(Row { place, current, log_start: start.unwrap_or(-1), log_end, lag, error });
            }
        }
        Ok(Self { name, members, rows })
    }

    fn summary(&self, node: i32) -> String {
        let rows = [
            json!(["GROUP", self.name]),
            json!(["COORDINATOR", node]),
            json!(["STATE", self.members.state]),
            json!(["BALANCER", self.members.assignor]),
            json!(["MEMBERS", self.members.all.len()]),
            json!(["TOTAL-LAG", total_lag(&self.rows)]),
        ];
        table("", rows)
    }

    fn commits(&self, wants_instances: bool) -> String {
        let has_instances = wants_instances || self.members.all.iter().any(|member| member.instance_id.is_some());
        let (has_errors, none) = (self.rows.iter().any(|row| !row.error.is_empty()), Member::default());
        let rows = self.rows.iter().map(|row| {
            let member = self.members.owner(&row.place).unwrap_or(&none);
            let (current, lag) = ((row.current != -1).then_some(row.current), (row.log_end != 0).then_some(row.lag));
            let mut cells = vec![json!(row.place.0), json!(row.place.1), json!(current), json!(row.log_start)];
            cells.extend([json!(row.log_end), json!(lag), json!(member.id)]);
            cells.extend(has_instances.then(|| json!(member.instance_id.as_deref().unwrap_or_default())));
            cells.extend([json!(member.client_id), json!(member.host)]);
            cells.extend(has_errors.then(|| json!(row.error)));
            Value::from(cells)
        });
        let head = format!(
            "TOPIC PARTITION CURRENT-OFFSET LOG-START-OFFSET LOG-END-OFFSET LAG MEMBER-ID{} CLIENT-ID HOST{}",
            if has_instances { " INSTANCE-ID" } else { "" },
            if has_errors { " ERROR" } else { "" },
        );
        table(&head, rows)
    }

    fn data(&self, node: i32) -> Value {
        let (Members { state, assignor, all, owners, .. }, none) = (&self.members, Member::default());
        let partitions = self.rows.iter().map(|row| {
            let member = self.members.owner(&row.place).unwrap_or(&none);
            json!({
                "topic": row.place.0, "partition": row.place.1, "current_offset": row.current,
                "log_start_offset": row.log_start, "log_end_offset": row.log_end, "lag": row.lag,
                "member_id": member.id, "client_id": member.client_id, "host": member.host,
            })
        });
        let details = all.iter().enumerate().map(|(at, it)| {
            let owned = owners.iter().filter(|(_, owner)| **owner == at);
            let owned: Value = owned.map(|(of, _)| json!({ "topic": of.0, "partition": of.1 })).collect();
            json!({ "member_id": it.id, "client_id": it.client_id, "host": it.host, "topic_partitions": owned })
        });
        json!({
            "group_name": self.name, "coordinator_node": node, "coordinator_partition": COORDINATOR_PARTITION,
            "state": state, "balancer": assignor, "members": all.len(), "total_lag": total_lag(&self.rows),
            "partitions": partitions.collect::<Value>(), "members_details": details.collect::<Value>(),
        })
    }
}
