//! `rpk redpanda`, apart from `start`: the commands that prepare a node, such as in the Helm chart's init containers.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::print::Reply;
use super::yaml::{self, place};
use super::{Flags, assignments, brokers};
use crate::cli::lists::unquoted;
use crate::config::address::Address;

const KAFKA_PORT: u16 = 9092;
const RPC_PORT: u16 = 33145;
const ADMIN_PORT: u16 = 9644;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Runs a node, with Redpanda's flags and files.
    Start,
    /// Edits redpanda.yaml. The file loses its comments.
    #[command(subcommand)]
    Config(Edit),
    /// Lists and decommissions nodes, and changes their log levels.
    #[command(subcommand)]
    Admin(brokers::Command),
    /// Sets `developer_mode` in redpanda.yaml.
    Mode {
        /// Production turns the automatic creation of topics off.
        #[arg(value_parser = ["dev", "development", "prod", "production"])]
        mode: String,
    },
    /// Changes nothing, because Katomic needs no tuning of the machine.
    Tune {
        /// The tuners, or all, and their flags.
        #[arg(required = true, allow_hyphen_values = true)]
        tuners: Vec<String>,
    },
}

#[derive(Subcommand)]
pub(super) enum Edit {
    /// Sets a key, such as `redpanda.kafka_api[0].port`, to a value in YAML or JSON.
    Set {
        /// KEY VALUE, or one or more KEY=VALUE.
        #[arg(required = true, allow_negative_numbers = true)]
        words: Vec<String>,
        /// The syntax of the value. Both are always understood.
        #[arg(long, value_parser = ["yaml", "json"])]
        format: Option<String>,
    },
    /// Sets this node's addresses and its seeds.
    Bootstrap(Bootstrap),
}

#[derive(Args)]
pub(super) struct Bootstrap {
    /// This node's IP address. It replaces 0.0.0.0 in the listeners.
    #[arg(long = "self", value_name = "IP")]
    own: IpAddr,
    /// The addresses of the seed nodes.
    #[arg(long, value_delimiter = ',', value_parser = unquoted(), value_name = "HOST[:PORT],…")]
    ips: Vec<String>,
    /// This node's id.
    #[arg(long)]
    id: Option<u64>,
    /// The address advertised to Kafka clients [default: --self]
    #[arg(long, value_name = "HOST[:PORT]")]
    advertised_kafka: Option<String>,
    /// The address advertised to other nodes [default: --self]
    #[arg(long, value_name = "HOST[:PORT]")]
    advertised_rpc: Option<String>,
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let edit = match command {
        Command::Start => return Err("put the flags after `rpk redpanda start`".to_owned()),
        Command::Tune { .. } => return Ok("Nothing was tuned: Katomic has no tuners.\n".to_owned().into()),
        Command::Admin(command) => return brokers::run(flags, command).map(Reply::from),
        Command::Config(edit) => edit,
        Command::Mode { mode } => {
            Edit::Set { words: vec![format!("redpanda.developer_mode={}", mode.starts_with("dev"))], format: None }
        }
    };
    let mut file = Value::from(yaml::read(flags.file())?.unwrap_or_default());
    match edit {
        Edit::Set { words, .. } => {
            for (key, value) in assignments(&words)? {
                *place(&mut file, &key)? = yaml::parse(&value).map_err(|why| format!("the value of {key} is {why}"))?;
            }
        }
        Edit::Bootstrap(args) => bootstrap(&mut file, &args)?,
    }
    yaml::write(flags.file(), file.as_object().cloned().unwrap_or_default())?;
    Ok(String::new().into())
}

fn endpoint(text: &str, port: u16) -> Result<Value, String> {
    let address =
        Address::parse_or(text.trim(), Some(port)).map_err(|expected| format!("{text}: expected {expected}"))?;
    Ok(json!({ "address": address.host, "port": address.port }))
}

/// Sets the seeds and addresses. An address that the file has chosen stays, unless a flag names another.
fn bootstrap(file: &mut Value, args: &Bootstrap) -> Result<(), String> {
    let seeds = args.ips.iter().map(|seed| Ok(json!({ "host": endpoint(seed, RPC_PORT)? })));
    *place(file, "redpanda.seed_servers")? = seeds.collect::<Result<Value, String>>()?;
    if let Some(id) = args.id {
        *place(file, "redpanda.node_id")? = id.into();
    }
    let endpoints = [
        ("rpc_server", RPC_PORT, &None, "0.0.0.0"),
        ("kafka_api[0]", KAFKA_PORT, &None, "0.0.0.0"),
        ("admin[0]", ADMIN_PORT, &None, "0.0.0.0"),
        ("advertised_rpc_api", RPC_PORT, &args.advertised_rpc, "127.0.0.1"),
        ("advertised_kafka_api[0]", KAFKA_PORT, &args.advertised_kafka, "127.0.0.1"),
    ];
    for (key, port, given, default_host) in endpoints {
        let given = given.as_deref().map(|given| endpoint(given, port)).transpose()?;
        let host = place(file, &format!("redpanda.{key}.address"))?;
        if given.is_some() || host.is_null() || *host == default_host {
            *host = given.as_ref().map_or(args.own.to_string().into(), |given| given["address"].clone());
        }
        let old_port = place(file, &format!("redpanda.{key}.port"))?;
        if given.is_some() || old_port.is_null() {
            *old_port = given.map_or(port.into(), |given| given["port"].clone());
        }
    }
    Ok(())
}
