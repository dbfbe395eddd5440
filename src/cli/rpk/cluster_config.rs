//! `rpk cluster config`, on the admin API's `/v1/cluster_config`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use serde_json::{Map, Value, json};

use super::admin::{Admin, escaped};
use super::print::{Format, plain, table};
use super::{assignments, duration, yaml};

const PATH: &str = "/v1/cluster_config";
/// Belongs to one cluster, so it is neither exported nor imported.
const CLUSTER_ID: &str = "cluster_id";
const UNCHANGED: &str = "No changes were made.\n";

#[derive(Subcommand)]
pub(super) enum Command {
    /// Prints the value of a property.
    Get {
        /// The property's name.
        key: String,
    },
    /// Prints the properties with their values.
    List {
        /// Only those whose names contain a match of this regular expression.
        #[arg(long, value_parser = regex::Regex::new)]
        filter: Option<regex::Regex>,
        #[command(flatten)]
        format: Format,
    },
    /// Sets properties. An empty value restores the default.
    Set {
        /// KEY VALUE, or one or more KEY=VALUE.
        #[arg(required = true, allow_negative_numbers = true)]
        words: Vec<String>,
        /// Do not ask for confirmation, which this command never does.
        #[arg(long)]
        no_confirm: bool,
        /// Has no effect: rpk uses it only for Redpanda Cloud.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
    },
    /// Shows which version of the settings each node has.
    Status(Format),
    /// Writes all properties to a YAML file.
    Export {
        /// The file.
        #[arg(long, short)]
        filename: PathBuf,
        /// Include every property, which this command always does.
        #[arg(long)]
        all: bool,
    },
    /// Sets the properties of a YAML file, and restores the default of all others.
    Import {
        /// The file.
        #[arg(long, short)]
        filename: PathBuf,
        /// Include every property, which this command always does.
        #[arg(long)]
        all: bool,
    },
}

pub(super) fn run(admin: &Admin, command: Command) -> Result<String, String> {
    match command {
        Command::Get { key } => get(admin, &key).map(|value| yaml::format(&value)),
        Command::Set { words, .. } => set(admin, &words),
        Command::List { filter, format } => {
            let mut all = properties(admin, true)?;
            all.retain(|key, _| filter.as_ref().is_none_or(|filter| filter.is_match(key)));
            Ok(format.choose(table("PROPERTY VALUE", all.iter().map(|pair| json!(pair))), &all.into()))
        }
        Command::Status(format) => {
            let row =
                |of: &Value| json!([of["node_id"], of["config_version"], of["restart"], of["invalid"], of["unknown"]]);
            let (fields, rows) = ("node config_version needs_restart invalid unknown", status(admin)?);
            Ok(format.table(
                "NODE CONFIG-VERSION NEEDS-RESTART INVALID UNKNOWN",
                fields,
                rows.iter().map(row).collect(),
            ))
        }
        Command::Export { filename, .. } => {
            yaml::write(&filename, properties(admin, true)?)?;
            Ok(format!("Wrote configuration to file {filename:?}.\n"))
        }
        Command::Import { filename, .. } => import(admin, &filename),
    }
}

fn get(admin: &Admin, key: &str) -> Result<Value, String> {
    let found = admin.get(&format!("{PATH}?key={}", escaped(key)))?;
    // The response may have the property under its current name, if `key` is an older one.
    let value = found.as_object().and_then(|found| found.values().next());
    value.cloned().ok_or(format!("there is no property {key}"))
}

fn status(admin: &Admin) -> Result<Vec<Value>, String> {
    admin.list(&format!("{PATH}/status"))
}

fn properties(admin: &Admin, include_defaults: bool) -> Result<Map<String, Value>, String> {
    let Value::Object(mut all) = admin.get(&format!("{PATH}?include_defaults={include_defaults}"))? else {
        return Err("the node did not answer with its properties".to_owned());
    };
    all.remove(CLUSTER_ID);
    Ok(all)
}

fn set(admin: &Admin, words: &[String]) -> Result<String, String> {
    let (mut upsert, mut remove) = (Map::new(), Vec::new());
    for (key, value) in assignments(words)? {
        let value = match value.trim() {
            "" => {
                remove.push(key);
                continue;
            }
            "null" => Value::Null,
            list if list.starts_with('[') || list.starts_with("- ") => {
                yaml::parse(list).map_err(|why| format!("{key}: {why}"))?
            }
            _ => value.into(),
        };
        upsert.insert(key, value);
    }
    update(admin, &upsert, &remove).or_else(|refusal| {
        // Some properties are fixed when a node starts. Jobs repeat those of `.bootstrap.yaml`, which is no error.
        let holds = |(key, value): (&String, &Value)| get(admin, key).is_ok_and(|now| plain(&now) == plain(value));
        if remove.is_empty() && upsert.iter().all(holds) { Ok(UNCHANGED.to_owned()) } else { Err(refusal) }
    })
}

fn import(admin: &Admin, path: &Path) -> Result<String, String> {
    let mut upsert = yaml::read(path)?.ok_or(format!("{}: no such file", path.display()))?;
    let (current, mut dropped) = (properties(admin, true)?, properties(admin, false)?);
    dropped.retain(|key, _| !upsert.contains_key(key));
    upsert.retain(|key, value| key != CLUSTER_ID && current.get(key).is_none_or(|old| plain(old) != plain(value)));
    if upsert.is_empty() && dropped.is_empty() {
        return Ok(UNCHANGED.to_owned());
    }
    let done = update(admin, &upsert, &dropped.keys().cloned().collect::<Vec<_>>())?;
    // Read the values back, because the node hides secrets.
    let new = properties(admin, true)?;
    let changes = upsert.keys().chain(dropped.keys()).map(|key| json!([key, current.get(key), new.get(key)]));
    Ok(format!("{}\n{done}", table("PROPERTY PRIOR NEW", changes)))
}

fn update(admin: &Admin, upsert: &Map<String, Value>, remove: &[String]) -> Result<String, String> {
    let response = admin.request("PUT", PATH, Some(&json!({ "upsert": upsert, "remove": remove })))?;
    let version = &response["config_version"];
    // The change may have turned logins on, so a failure here is not the command's.
    let needs_restart = status(admin).is_ok_and(|nodes| nodes.iter().any(|node| node["restart"] == true));
    let restart = if needs_restart { "\nThe change takes effect when the nodes are restarted.\n" } else { "" };
    Ok(format!("Successfully updated configuration. New configuration version is {version}.\n{restart}"))
}
