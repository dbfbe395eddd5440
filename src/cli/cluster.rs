//! `katomic cluster`: shows the cluster's status, adds and removes nodes, and moves leadership. It calls the admin API
//! of any node, which forwards changes to the leader.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::output::{Output, counted, end, size, table as aligned, write_stderr};
use super::{http, login};
use crate::log::peers::store_report::StoreReport;

/// How often the status is polled while waiting for a change.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// Polls of a node in maintenance before the command reports that it still leads.
const DRAIN_POLLS_MAX: usize = 60;
/// Polls in which an added node may be missing from the members, for example while there is no leader.
const POLLS_WITHOUT_LEADER_MAX: usize = 60;

/// Where to ask, and what.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// The admin address of any node.
    #[arg(long, global = true, env = "KATOMIC_ADMIN_ADDR", default_value = "127.0.0.1:9644")]
    pub admin_addr: String,
    /// What to do.
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// What can be done.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows the leader and the members. Exits with 1 if there is no leader, a voter is down or has a full disk, the
    /// backup is behind, or the store lacks records.
    Status {
        /// Prints the result as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Adds a node to the cluster, and waits until it is a Raft voter.
    Add {
        /// The node's RPC address, as host:port.
        address: String,
        /// The node id expected at that address.
        #[arg(long)]
        node_id: Option<u64>,
        /// Returns as soon as the node is a learner. It becomes a voter once it has caught up.
        #[arg(long)]
        no_wait: bool,
    },
    /// Removes a node from the cluster. If it is the leader, it transfers leadership first.
    Remove {
        /// The node's id.
        id: u64,
    },
    /// Turns maintenance mode on or off. It keeps a node from leading, for example during a restart.
    #[command(subcommand)]
    Maintenance(Maintenance),
    /// Transfers leadership to the most caught-up follower, or to a chosen node.
    Transfer {
        /// The id of the new leader.
        #[arg(long)]
        to: Option<u64>,
    },
}

/// A node's maintenance.
#[derive(Debug, Subcommand)]
pub enum Maintenance {
    /// Puts a node in maintenance mode, and waits until another node is the leader.
    Enable {
        /// The node's id.
        id: u64,
    },
    /// Ends a node's maintenance mode, so that it can become the leader again.
    Disable {
        /// The node's id.
        id: u64,
    },
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &ClusterArgs) -> ExitCode {
    let admin = args.admin_addr.as_str();
    let as_json = login::get().wants_json;
    let result = match &args.command {
        ClusterCommand::Status { json } => return status(admin, *json || as_json),
        ClusterCommand::Add { address, node_id, no_wait } => add(admin, address, *node_id, !no_wait),
        ClusterCommand::Remove { id } => remove(admin, *id, as_json),
        ClusterCommand::Maintenance(Maintenance::Enable { id }) => drain(admin, *id),
        ClusterCommand::Maintenance(Maintenance::Disable { id }) => {
            request(admin, "DELETE", &format!("/v1/brokers/{id}/maintenance"), None).map(|_| done(*id, "may lead"))
        }
        ClusterCommand::Transfer { to } => {
            request(admin, "POST", "/v1/cluster/transfer_leadership", Some(&json!({ "to": to })))
                .map(|response| done(response["node_id"].clone(), "leads"))
        }
    };
    end(result, as_json)
}

/// Confirms a change of a node.
fn done(id: impl Into<Value>, state: &str) -> Output {
    let id = id.into();
    let message = format!("node {id} {state}");
    Output::Document(format!("{message}\n"), json!({ "node_id": id, "done": message }))
}

fn request(admin: &str, method: &str, path: &str, body: Option<&Value>) -> Result<Value, String> {
    let (status, response) =
        http::ask(admin, method, path, body).map_err(|error| format!("the node at {admin} (admin): {error}"))?;
    if (200..300).contains(&status) {
        return Ok(response);
    }
    Err(response["message"].as_str().map_or_else(|| format!("{status} {response}"), str::to_owned))
}

fn status(admin: &str, json: bool) -> ExitCode {
    let overview = match request(admin, "GET", "/v1/cluster/status", None) {
        Ok(overview) => overview,
        Err(error) => return end(Err(error), false),
    };
    let code = end(Ok(Output::Text(if json { format!("{overview:#}\n") } else { table(&overview) })), false);
    let problems = problems(&overview);
    if problems.is_empty() { code } else { end(Err(problems.join("; ")), false) }
}

/// Lists what makes `cluster status` fail.
fn problems(overview: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    let voters = || overview["members"].as_array().into_iter().flatten().filter(|member| member["voter"] == true);
    for voter in voters() {
        if voter["is_down"] == true {
            problems.push(format!("node {} is down", voter["node_id"]));
        } else if voter["disk"]["is_full"] == true {
            problems.push(format!("node {} has a full disk", voter["node_id"]));
        }
    }
    if overview["leader"].is_null() {
        problems.insert(0, "the cluster has no leader".to_owned());
        let down = voters().filter(|voter| voter["is_down"] == true).count();
        if down > 0 && 2 * down >= voters().count() {
            problems.push("bring them back, or see `katomic unsafe-recover --help` if their disks are lost".to_owned());
        }
    }
    problems.extend(store(overview).problems().into_iter().map(|(_, message)| message));
    problems.extend(overview["link_problem"].as_str().map(crate::config::escape::line));
    problems
}

fn store(overview: &Value) -> StoreReport {
    serde_json::from_value(overview["store"].clone()).unwrap_or_default()
}

/// Describes the backup, and what is wrong with the store.
fn store_lines(store: &StoreReport) -> String {
    let backup = store.backup.map(|backup| {
        format!("backup: age {:.1} s{}\n", backup.age_seconds, if backup.has_base { "" } else { ", no base is known" })
    });
    let blocked = store
        .blocked
        .iter()
        .map(|it| format!("node {}: archiving is blocked ({}): {}\n", it.node_id, it.reason, it.why));
    let missing = store.missing.iter().map(|range| format!("missing from the store: {range}\n"));
    let lost = store.backup.filter(|backup| backup.lost_bases > 0);
    let lost = lost.map(|it| format!("missing from the store: parts of {} of the backup's bases\n", it.lost_bases));
    backup.into_iter().chain(lost).chain(blocked).chain(missing).collect()
}

/// Describes a full disk from its figures in the admin API.
pub(super) fn full_disk(disk: &Value) -> String {
    let mib = |name: &str| disk[name].as_u64().map_or("?".to_owned(), |bytes| (bytes >> 20).to_string());
    let (free, total, least) = (mib("free_bytes"), mib("total_bytes"), mib("min_free_bytes"));
    format!("the disk is full: {free} of {total} MiB are free, and {least} MiB must stay free")
}

fn add(admin: &str, address: &str, node_id: Option<u64>, wait: bool) -> Result<Output, String> {
    let added = request(admin, "POST", "/v1/cluster/nodes", Some(&json!({ "address": address, "node_id": node_id })))?;
    let id = added["node_id"].clone();
    if !wait {
        return Ok(done(id, "follows, and votes when it has caught up"));
    }
    let mut without_leader = 0;
    let mut printed = String::new();
    loop {
        let overview = request(admin, "GET", "/v1/cluster/status", None)?;
        let members = overview["members"].as_array().cloned().unwrap_or_default();
        match members.iter().find(|member| member["node_id"] == id) {
            Some(member) if member["voter"] == true => return Ok(done(id, "votes")),
            Some(member) => {
                let now = format!("node {id} catches up: {}\n", progress(member));
                if now != printed {
                    write_stderr(&now);
                    printed = now;
                }
            }
            None if without_leader < POLLS_WITHOUT_LEADER_MAX => without_leader += 1,
            None => return Err(format!("node {id} is not a member")),
        }
        std::thread::sleep(POLL_EVERY);
    }
}

/// Removes a node. That also succeeds for an id that is not a member, and the JSON is the same in both cases.
fn remove(admin: &str, id: u64, as_json: bool) -> Result<Output, String> {
    let lacks_it = |(_, overview): (u16, Value)| {
        overview["members"].as_array().is_some_and(|all| all.iter().all(|member| member["node_id"] != id))
    };
    let state = if as_json {
        "is not a member"
    } else if http::look(admin, "/v1/cluster/status").is_ok_and(lacks_it) {
        "was not a member"
    } else {
        "is removed"
    };
    request(admin, "DELETE", &format!("/v1/cluster/nodes/{id}"), None).map(|_| done(id, state))
}

fn drain(admin: &str, id: u64) -> Result<Output, String> {
    request(admin, "PUT", &format!("/v1/brokers/{id}/maintenance"), None)?;
    for _ in 0..DRAIN_POLLS_MAX {
        if request(admin, "GET", &format!("/v1/brokers/{id}"), None)?["maintenance_status"]["finished"] == true {
            return Ok(done(id, "is in maintenance, and another one leads: it can be restarted"));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Err(format!("node {id} is in maintenance and still leads: no other voter follows closely (katomic cluster status)"))
}

fn progress(member: &Value) -> String {
    match (member["pulling"].as_array(), member["lag"].as_u64()) {
        (Some(pulling), _) => match (pulling[0].as_u64(), pulling[1].as_u64()) {
            (Some(done), Some(total)) if total > 0 => format!("checkpoint {} of {}", size(done), size(total)),
            _ => "checkpoint".to_owned(),
        },
        (None, Some(lag)) => format!("{} behind", counted(lag, "entry")),
        (None, None) => String::new(),
    }
}

/// Formats the cluster status as a table.
pub fn table(overview: &Value) -> String {
    let text = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let out = format!(
        "cluster {}, leader {}, term {}, last {}, committed {}, checkpoint {}{}\n",
        text(&overview["cluster_id"]),
        text(&overview["leader"]),
        text(&overview["term"]),
        text(&overview["last"]),
        text(&overview["committed"]),
        text(&overview["checkpoint"]),
        if overview["changing"] == true { ", members are changing" } else { "" },
    );
    let mut disks = String::new();
    let mut rows =
        vec![["NODE", "ROLE", "FOLLOWS", "MATCHED", "BEHIND", "RPC", "KAFKA", "RACK"].map(str::to_owned).to_vec()];
    for member in overview["members"].as_array().into_iter().flatten() {
        let maintained = if member["maintenance_status"]["draining"] == true { ", in maintenance" } else { "" };
        let role = match (member["node_id"] == overview["leader"], member["voter"] == true) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let follows = match (member["is_down"] == true, member["in_sync"] == true) {
            (true, _) => "down",
            (false, _) if overview["leader"].is_null() => "no leader",
            (false, true) => "closely",
            (false, false) => "behind",
        };
        if member["disk"]["is_full"] == true {
            disks += &format!("node {}: {}\n", member["node_id"], full_disk(&member["disk"]));
        }
        rows.push(vec![
            text(&member["node_id"]),
            format!("{role}{maintained}"),
            follows.to_owned(),
            text(&member["matched"]),
            progress(member),
            text(&member["rpc"]),
            text(&member["kafka"]),
            text(&member["rack"]),
        ]);
    }
    out + &aligned(rows) + &disks + &store_lines(&store(overview))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_status_shows_the_role_and_replication_progress_of_each_node() {
        let member = |id: u64, voter: bool, pulling: Value, lag: u64| {
            json!({ "node_id": id, "voter": voter, "in_sync": voter, "matched": 90, "lag": lag, "pulling": pulling,
                    "rpc": "a:1", "kafka": "b:2", "rack": null })
        };
        let overview = json!({ "cluster_id": "x", "leader": 1, "term": 3, "last": 100, "committed": 99, "checkpoint": null,
            "changing": false,
            "members": [member(1, true, Value::Null, 0), member(2, true, Value::Null, 10), member(3, false, json!([1 << 20, 5 << 20]), 100)] });
        let shown = table(&overview);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines[0], "cluster x, leader 1, term 3, last 100, committed 99, checkpoint -");
        assert!(lines[2].starts_with("1     leader   closely  90"), "{shown}");
        assert!(lines[3].contains("voter") && lines[3].contains("10 entries behind"), "{shown}");
        assert!(lines[4].contains("learner") && lines[4].contains("checkpoint 1.0 MiB of 5.0 MiB"), "{shown}");
    }
}
