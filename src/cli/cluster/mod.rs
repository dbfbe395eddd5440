//! `katomic cluster`: shows the cluster's status, adds and removes nodes, and moves leadership. It calls the admin API
//! of any node, which forwards changes to the leader.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::http;
use super::output::{Output, end, write_stderr};
pub(super) use status::full_disk;
pub use status::table;
use status::{progress, status};

mod status;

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
    /// Answers as JSON.
    #[arg(long, global = true)]
    json: bool,
    /// What to do.
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// What can be done.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows the leader and the members. Exits with 1 if there is no leader, a voter is down, behind or has a full
    /// disk, a node is unfit, the backup is behind, or the store lacks records.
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
    let as_json = args.json;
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
            Some(member) if member["voter"] == true && overview["changing"] != true => return Ok(done(id, "votes")),
            // Joint consensus lists the node as a voter already, and no other change can begin before its end.
            Some(member) if member["voter"] == true => {}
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

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Answers one request on each connection with the next of `bodies`. Returns its address, and the requests so far.
    fn admin_api(bodies: Vec<Value>) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        std::thread::spawn(move || {
            for body in bodies.iter().map(Value::to_string) {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let head: Vec<String> =
                    (&mut stream).lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
                let length =
                    head.iter().find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
                counted.fetch_add(1, Ordering::SeqCst);
                let response =
                    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.get_mut().write_all(response.as_bytes()).unwrap();
            }
        });
        (address, requests)
    }

    #[test]
    fn cluster_add_says_that_a_node_votes_only_after_joint_consensus_has_ended() {
        let status = |changing| json!({ "changing": changing, "members": [{ "node_id": 4, "voter": true }] });
        let (address, requests) = admin_api(vec![json!({ "node_id": 4 }), status(true), status(false)]);
        let added = add(&address, "new:33145", None, true);
        assert!(matches!(added, Ok(Output::Document(text, _)) if text == "node 4 votes\n"));
        assert_eq!(requests.load(Ordering::SeqCst), 3);
    }
}
