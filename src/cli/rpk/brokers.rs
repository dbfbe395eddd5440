//! `rpk redpanda admin` and `rpk cluster maintenance`, on the admin API.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};

use super::Flags;
use super::admin::{Admin, escaped};
use super::print::{Format, table};
use crate::cli::output::warn;

const DRAINS_WITHIN: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists and decommissions nodes.
    #[command(subcommand)]
    Brokers(Brokers),
    /// Lists the partitions of a node.
    #[command(subcommand)]
    Partitions(Partitions),
    /// Prints a node's settings, and changes what it logs.
    #[command(subcommand)]
    Config(Config),
}

#[derive(Subcommand)]
pub(super) enum Brokers {
    /// Lists the nodes.
    #[command(alias = "ls")]
    List,
    /// Removes a node from the cluster. No data has to move.
    Decommission {
        /// The node's id.
        id: u64,
        /// Has no effect: a removal that would lose the quorum is always refused.
        #[arg(long, alias = "skip-liveness-check")]
        force: bool,
    },
    /// Succeeds if a node has left the cluster.
    DecommissionStatus {
        /// The node's id.
        id: u64,
        /// Has no effect, because no partition has to move.
        #[arg(long, short)]
        detailed: bool,
        /// Has no effect either.
        #[arg(long, short = 'H')]
        human_readable: bool,
    },
}

#[derive(Subcommand)]
pub(super) enum Partitions {
    /// Lists the partitions of a node, which are all of the cluster's.
    #[command(alias = "ls")]
    List {
        /// The node's id.
        id: u64,
        /// Only the partitions that the node leads.
        #[arg(long, short)]
        leader_only: bool,
    },
}

#[derive(Subcommand)]
pub(super) enum Config {
    /// Changes what a node logs.
    #[command(subcommand)]
    LogLevel(LogLevel),
    /// Prints the cluster-wide settings that a node uses, as JSON.
    #[command(aliases = ["dump", "list", "ls", "display"])]
    Print {
        /// The node's admin address, or its index among the admin addresses [default: the first that answers]
        #[arg(long)]
        host: Option<String>,
    },
}

#[derive(Subcommand)]
pub(super) enum LogLevel {
    /// Sets the log level of modules temporarily.
    Set {
        /// Modules, such as katomic::log, or all.
        #[arg(required = true)]
        loggers: Vec<String>,
        /// error, warn, info, debug or trace.
        #[arg(long, short, default_value = "debug")]
        level: String,
        /// Seconds until the log level reverts; 0 keeps it until the node stops.
        #[arg(long, short, default_value_t = 300)]
        expiry_seconds: u64,
        /// The node's admin address, or its index among the admin addresses [default: the first that answers]
        #[arg(long)]
        host: Option<String>,
    },
}

#[derive(Subcommand)]
pub(super) enum Maintenance {
    /// Makes a node give up leadership, and not take it again.
    Enable {
        /// The node's id.
        id: u64,
        /// Wait until another node leads.
        #[arg(long, short)]
        wait: bool,
    },
    /// Lets a node lead again.
    Disable {
        /// The node's id.
        id: u64,
    },
    /// Shows which node is in maintenance.
    Status(Format),
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<String, String> {
    let admin = Admin::new(flags)?;
    let gone = |id: u64, method| {
        let response = admin.request(method, &format!("/v1/brokers/{id}/decommission"), None);
        response.map(|_| format!("Node {id} is decommissioned successfully.\n"))
    };
    match command {
        Command::Brokers(Brokers::List) => {
            let fields =
                "node_id internal_rpc_address internal_rpc_port rack num_cores membership_status is_alive version";
            let row = |of: Value| fields.split(' ').map(|field| of[field].clone()).collect();
            Ok(table(
                "ID HOST PORT RACK CORES MEMBERSHIP IS-ALIVE VERSION",
                admin.list("/v1/brokers")?.into_iter().map(row),
            ))
        }
        // The removal of a mistyped id would succeed too.
        Command::Brokers(Brokers::Decommission { id, .. }) => {
            admin.get(&format!("/v1/brokers/{id}")).and_then(|_| gone(id, "PUT"))
        }
        Command::Brokers(Brokers::DecommissionStatus { id, .. }) => gone(id, "GET"),
        Command::Partitions(Partitions::List { id, leader_only }) => {
            admin.get(&format!("/v1/brokers/{id}"))?;
            let all =
                admin.list("/v1/cluster/partitions")?.into_iter().filter(|of| !leader_only || of["leader_id"] == id);
            let row = |of: Value| json!([of["topic"], of["partition_id"], of["leader_id"] == id]);
            Ok(table("TOPIC PARTITION IS-LEADER", all.map(row)))
        }
        Command::Config(Config::Print { host }) => Ok(format!("{:#}\n", admin.only(host)?.get("/v1/cluster_config")?)),
        Command::Config(Config::LogLevel(LogLevel::Set { loggers, level, expiry_seconds, host })) => {
            let (admin, query) = (admin.only(host)?, format!("level={}&expires={expiry_seconds}", escaped(&level)));
            for logger in &loggers {
                let module = escaped(if logger == "all" { "katomic" } else { logger });
                admin.request("PUT", &format!("/v1/config/log_level/{module}?{query}"), None)?;
            }
            Ok(format!("The level of {} is {level}.\n", loggers.join(", ")))
        }
    }
}

pub(super) fn maintenance(admin: &Admin, command: &Maintenance) -> Result<String, String> {
    let (id, method, done, wait) = match *command {
        Maintenance::Enable { id, wait } => (id, "PUT", "enabled", wait),
        Maintenance::Disable { id } => (id, "DELETE", "disabled", false),
        Maintenance::Status(format) => {
            let fields = ["draining", "finished", "errors", "partitions", "eligible", "transferring", "failed"];
            let row = |of: Value| {
                [&of["node_id"]].into_iter().chain(fields.map(|it| &of["maintenance_status"][it])).cloned().collect()
            };
            let head = "NODE-ID ENABLED FINISHED ERRORS PARTITIONS ELIGIBLE TRANSFERRING FAILED";
            let rows = admin.list("/v1/brokers")?.into_iter().map(row).collect();
            return Ok(format.table(head, &head.to_ascii_lowercase().replace('-', "_"), rows));
        }
    };
    admin.request(method, &format!("/v1/brokers/{id}/maintenance"), None)?;
    if wait {
        warn(&format!("waiting until another node than {id} leads"));
    }
    let began = Instant::now();
    while wait && admin.get(&format!("/v1/brokers/{id}"))?["maintenance_status"]["finished"] != true {
        if began.elapsed() > DRAINS_WITHIN {
            return Err(format!("node {id} is in maintenance and still leads, because no other voter is in sync"));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(format!("Successfully {done} maintenance mode for node {id}.\n"))
}
