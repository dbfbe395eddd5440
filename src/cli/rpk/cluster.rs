//! `rpk cluster health`, from the admin API, and `rpk cluster info`, from Kafka's Metadata.

use std::time::Duration;

use clap::{Args, Subcommand};
use kafka_protocol::messages::MetadataResponse;
use serde_json::{Value, json};

use super::admin::Admin;
use super::print::{Format, Reply, check, plain, section, sections, table};
use super::topic_views::{self, name_of, node_ids, replica_count};
use super::{Flags, Formatted, brokers, cluster_config, partitions, quotas, txn};
use crate::cli::client::Client;
use crate::cli::output::write_stdout;
use crate::config::escape;

/// rpk's exit code for a cluster that answers, but is not healthy.
const UNHEALTHY: u8 = 10;
const WATCH_EVERY: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(super) enum Command {
    /// Shows whether there is a leader and every node follows it. Exits with 10 if not.
    Health(Health),
    /// Shows the cluster's id, brokers and topics.
    #[command(aliases = ["status", "metadata"])]
    Info(Info),
    /// Shows and changes the settings of the whole cluster.
    #[command(subcommand)]
    Config(cluster_config::Command),
    /// Keeps a node from leading while it is restarted.
    #[command(subcommand)]
    Maintenance(brokers::Maintenance),
    /// Lists and decommissions nodes.
    #[command(subcommand)]
    Brokers(brokers::Brokers),
    /// Lists partitions.
    #[command(subcommand)]
    Partitions(partitions::Command),
    /// Shows the sizes of partitions.
    #[command(subcommand)]
    Logdirs(partitions::LogDirs),
    /// Shows and changes client quotas.
    #[command(alias = "quota")]
    Quotas(Formatted<quotas::Command>),
    /// Shows transactions and producers.
    #[command(alias = "transaction")]
    Txn(Formatted<txn::Command>),
}

#[derive(Args)]
pub(super) struct Health {
    /// Keep running, and print every change.
    #[arg(long, short)]
    watch: bool,
    /// Watch until the cluster is healthy.
    #[arg(long, short)]
    exit_when_healthy: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
pub(super) struct Info {
    /// Only these topics.
    topics: Vec<String>,
    /// Print the cluster's id.
    #[arg(long, short = 'c')]
    print_cluster: bool,
    /// Print the brokers.
    #[arg(long, short = 'b')]
    print_brokers: bool,
    /// Print the topics.
    #[arg(long, short = 't')]
    print_topics: bool,
    /// Print the topics with their partitions.
    #[arg(long, short = 'd')]
    print_detailed_topics: bool,
    /// Print the topics, including the internal one.
    #[arg(long, short = 'i')]
    print_internal_topics: bool,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    match command {
        Command::Health(args) => health(&Admin::new(flags)?, &args),
        Command::Info(args) => info(&flags.kafka()?, &args).map(Reply::from),
        Command::Maintenance(command) => brokers::maintenance(&Admin::new(flags)?, &command).map(Reply::from),
        Command::Brokers(command) => brokers::run(flags, brokers::Command::Brokers(command)).map(Reply::from),
        Command::Partitions(command) => partitions::run(&Admin::new(flags)?, command).map(Reply::from),
        Command::Logdirs(command) => partitions::log_dirs(&flags.kafka()?, command),
        Command::Quotas(it) => {
            quotas::run(&mut Client::leader(&flags.kafka()?)?, it.format, it.command).map(Reply::from)
        }
        Command::Txn(it) => txn::run(&mut Client::leader(&flags.kafka()?)?, it.format, it.command).map(Reply::from),
        Command::Config(command) => cluster_config::run(&Admin::new(flags)?, command).map(Reply::from),
    }
}

fn health(admin: &Admin, args: &Health) -> Result<Reply, String> {
    let mut printed = String::new();
    loop {
        let mut overview = admin.get("/v1/cluster/health_overview")?;
        if let Some(fields) = overview.as_object_mut() {
            let full = fields.get("nodes_with_full_disk").cloned().unwrap_or(json!([]));
            fields.entry("high_disk_usage_nodes").or_insert(full);
            fields.entry("nodes_in_recovery_mode").or_insert(json!([]));
        }
        let (text, is_healthy) =
            (args.format.choose(health_text(&overview), &overview), overview["is_healthy"] == true);
        if if args.exit_when_healthy { is_healthy } else { !args.watch } {
            return Ok(Reply { text, code: if is_healthy { 0 } else { UNHEALTHY } });
        }
        if text != printed {
            write_stdout(escape::lines(&text)).map_err(|error| format!("the answer cannot be written: {error}"))?;
            printed = text;
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn health_text(overview: &Value) -> String {
    let counted = |label: &str, count: &str| format!("{label} partitions ({}):", plain(&overview[count]));
    let rows = [
        json!(["Healthy:", overview["is_healthy"]]),
        json!(["Unhealthy reasons:", overview["unhealthy_reasons"]]),
        json!(["Controller ID:", overview["controller_id"]]),
        json!(["All nodes:", overview["all_nodes"]]),
        json!(["Nodes down:", overview["nodes_down"]]),
        json!(["Nodes in recovery mode:", overview["nodes_in_recovery_mode"]]),
        json!(["Nodes with high disk usage:", overview["high_disk_usage_nodes"]]),
        json!([counted("Leaderless", "leaderless_count"), overview["leaderless_partitions"]]),
        json!([counted("Under-replicated", "under_replicated_count"), overview["under_replicated_partitions"]]),
    ];
    // These rows are not rpk's, so they appear only when they have something to say.
    let name = |node: &Value| format!("{} ({})", node["node_id"], plain(&node["cause"]));
    let unfit: Value = overview["nodes_unfit"].as_array().into_iter().flatten().map(name).collect();
    let own = [json!(["Nodes behind:", overview["nodes_behind"]]), json!(["Nodes unfit:", unfit])];
    let own = own.into_iter().filter(|row| row[1].as_array().is_some_and(|nodes| !nodes.is_empty()));
    section("CLUSTER HEALTH OVERVIEW", &table("", rows.into_iter().chain(own)))
}

fn info(at: &str, args: &Info) -> Result<String, String> {
    let names = (!args.topics.is_empty()).then(|| args.topics.iter().map(String::as_str).collect());
    let mut metadata = Client::connect(at)?.metadata(names)?;
    metadata.topics = topic_views::checked(std::mem::take(&mut metadata.topics))?;
    metadata.brokers.sort_by_key(|broker| broker.node_id.0);
    if !args.format.is_text() {
        return Ok(args.format.choose(String::new(), &info_data(&metadata)));
    }
    let has_racks = metadata.brokers.iter().any(|broker| broker.rack.is_some());
    let brokers = metadata.brokers.iter().map(|broker| {
        let id = format!("{}{}", broker.node_id.0, if broker.node_id == metadata.controller_id { "*" } else { "" });
        let mut row = vec![json!(id), json!(broker.host.as_str()), json!(broker.port)];
        row.extend(has_racks.then(|| json!(broker.rack.as_deref().unwrap_or_default())));
        row.into()
    });
    let brokers = table(if has_racks { "ID HOST PORT RACK" } else { "ID HOST PORT" }, brokers);
    let is_all = !(args.print_cluster || args.print_brokers || args.print_topics);
    let with_internal = is_all || args.print_internal_topics;
    let wants_topics = with_internal || args.print_topics || args.print_detailed_topics || !args.topics.is_empty();
    metadata.topics.retain(|topic| with_internal || !topic.is_internal);
    let topics = topic_views::overview(&metadata.topics, args.print_detailed_topics);
    let id = format!("{}\n", metadata.cluster_id.as_deref().unwrap_or_default());
    Ok(sections(&[
        ("CLUSTER", (is_all || args.print_cluster).then_some(id)),
        ("BROKERS", (is_all || args.print_brokers).then_some(brokers)),
        ("TOPICS", (wants_topics && !metadata.topics.is_empty()).then_some(topics)),
    ]))
}

fn info_data(metadata: &MetadataResponse) -> Value {
    let without_nulls = |mut object: Value| {
        object.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
        object
    };
    let brokers = metadata
        .brokers
        .iter()
        .map(|it| json!({ "id": it.node_id.0, "host": it.host.as_str(), "port": it.port, "rack": it.rack.as_deref() }));
    let topics = metadata.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|of| {
            json!({
                "partition": of.partition_index, "leader": of.leader_id.0, "leader_epoch": of.leader_epoch,
                "replicas": node_ids(&of.replica_nodes), "error": check(of.error_code, None).err(),
                "offline_replicas": Some(node_ids(&of.offline_replicas)).filter(|ids| !ids.is_empty()),
            })
        });
        json!({
            "name": name_of(topic), "is_internal": topic.is_internal, "partition_count": topic.partitions.len(),
            "replicas_count": replica_count(topic), "partitions": partitions.map(without_nulls).collect::<Value>(),
        })
    });
    json!({
        "cluster_name": metadata.cluster_id.as_deref(), "controller_id": metadata.controller_id.0,
        "brokers": brokers.map(without_nulls).collect::<Value>(), "topics": topics.collect::<Value>(),
    })
}
