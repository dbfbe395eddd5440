//! `rpk cluster quotas`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Args, Subcommand};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde_json::{Value, json};

use super::print::{Format, check, plain, table};
use super::{confirm, key_and_value, list, yaml};
use crate::cli::client::{Client, text};
use crate::cli::lists::{Unquoted, unquoted};
use crate::cli::security::quota::parse_quota;
use crate::types::trees::CollectTree;

const DEFAULT: &str = "<default>";
/// Kafka's `MatchType` for any name. An exact name is 0, and the default is 1.
const ANY: i8 = 2;

/// The names of an entity by their types. `None` is the default.
type Entity = BTreeMap<String, Option<String>>;
type Quotas = BTreeMap<Entity, BTreeMap<String, f64>>;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Sets and deletes the quotas of an entity.
    Alter {
        #[command(flatten)]
        names: Names,
        /// Quotas to set.
        #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = Unquoted(parse_quota),
            required_unless_present = "delete")]
        add: Vec<(String, f64)>,
        /// Quotas to delete.
        #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = unquoted())]
        delete: Vec<String>,
        /// Only validate the change.
        #[arg(long)]
        dry: bool,
    },
    /// Shows the quotas that match the flags, or all.
    Describe {
        #[command(flatten)]
        names: Names,
        /// Entity types to match with any name.
        #[arg(long, value_name = "TYPE", value_delimiter = ',', value_parser = unquoted())]
        any: Vec<String>,
        /// Leave out entities that also have a type that the flags do not name.
        #[arg(long)]
        strict: bool,
    },
    /// Sets the quotas that `describe --format json` or `yaml` has printed, and deletes all others.
    Import {
        /// The quotas as JSON or YAML, or a file that contains them.
        #[arg(long)]
        from: String,
        /// Do not ask before the change.
        #[arg(long)]
        no_confirm: bool,
    },
}

#[derive(Args)]
pub(super) struct Names {
    /// A user, client-id or client-id-prefix.
    #[arg(long, value_name = "TYPE=NAME")]
    name: Vec<String>,
    /// The default for user or client-id.
    #[arg(long, value_name = "TYPE", value_delimiter = ',', value_parser = unquoted())]
    default: Vec<String>,
}

impl Names {
    fn entity(&self) -> Result<Entity, String> {
        let mut entity: Entity = self.default.iter().map(|kind| (kind.to_lowercase(), None)).collect_tree();
        for item in list(&self.name)? {
            let (kind, name) = key_and_value(&item).map_err(|why| format!("--name {item}: {why}"))?;
            if entity.insert(kind.to_lowercase(), Some(name)).is_some() {
                return Err(format!("--name {item}: that type is given twice"));
            }
        }
        Ok(entity)
    }
}

fn as_text(entity: &Entity) -> String {
    entity
        .iter()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or(DEFAULT)))
        .collect::<Vec<_>>()
        .join(",")
}

fn as_data(entity: &Entity) -> Value {
    entity.iter().map(|(kind, name)| json!({ "type": kind, "name": name.as_deref().unwrap_or(DEFAULT) })).collect()
}

fn describe(client: &mut Client, request: &DescribeClientQuotasRequest) -> Result<Quotas, String> {
    let response = client.request(request, 1)?;
    check(response.error_code, response.error_message.as_deref())?;
    let all = response.entries.iter().flatten().map(|entry| {
        let entity =
            entry.entity.iter().map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
        (entity.collect_tree(), entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect_tree())
    });
    Ok(all.collect_tree())
}

/// Sets or deletes quotas.
fn alter(client: &mut Client, changes: &[(&Entity, &String, Option<f64>)], is_dry: bool) -> Result<(), String> {
    let entries = changes.chunk_by(|one, next| one.0 == next.0).map(|own| {
        let entity = own[0].0.iter().map(|(kind, name)| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
        });
        let ops = own.iter().map(|(_, key, value)| {
            OpData::default().with_key(text(key)).with_value(value.unwrap_or_default()).with_remove(value.is_none())
        });
        EntryData::default().with_entity(entity.collect()).with_ops(ops.collect())
    });
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect()).with_validate_only(is_dry);
    client.request(&request, 1)?.entries.iter().try_for_each(|it| check(it.error_code, it.error_message.as_deref()))
}

fn parse(data: &Value) -> Option<Quotas> {
    let part = |it: &Value| Some((plain(it.get("type")?), Some(plain(it.get("name")?)).filter(|name| name != DEFAULT)));
    let quota = |it: &Value| Some((plain(it.get("key")?), plain(&it["value"]).parse().ok()?));
    let one = |of: &Value| {
        let entity = of["entity"].as_array()?.iter().map(part).collect::<Option<_>>()?;
        Some((entity, of["values"].as_array()?.iter().map(quota).collect::<Option<_>>()?))
    };
    data["quotas"].as_array()?.iter().map(one).collect()
}

fn import(client: &mut Client, format: Format, from: &str, no_confirm: bool) -> Result<String, String> {
    let data = if Path::new(from).is_file() { yaml::read(Path::new(from))?.into() } else { yaml::parse(from)? };
    let new = parse(&data).ok_or("--from must be what `quotas describe --format json` prints, or a file with that")?;
    let old = describe(client, &DescribeClientQuotasRequest::default())?;
    let value = |all: &Quotas, entity: &Entity, key: &String| all.get(entity)?.get(key).copied();
    let keys = old.iter().chain(&new).flat_map(|(entity, quotas)| quotas.keys().map(move |key| (entity, key)));
    let changes =
        std::collections::BTreeSet::from_iter(keys).into_iter().map(|(of, key)| (of, key, value(&new, of, key)));
    let changes: Vec<_> = changes.filter(|(of, key, new)| value(&old, of, key) != *new).collect();
    let cell = |quota: Option<f64>| quota.map_or("-".to_owned(), |quota| quota.to_string());
    let rows = changes.iter().map(|(of, key, new)| json!([as_text(of), key, cell(value(&old, of, key)), cell(*new)]));
    let head = "ENTITY QUOTA-TYPE OLD-VALUE NEW-VALUE";
    let shown = format.table(head, &head.to_ascii_lowercase(), rows.collect());
    alter(client, &changes, true)?;
    if !no_confirm && !changes.is_empty() {
        confirm(&format!("{shown}\nChange these quotas?"), "nothing was changed; --no-confirm changes without asking")?;
    }
    alter(client, &changes, false).map(|()| shown)
}

pub(super) fn run(client: &mut Client, format: Format, command: Command) -> Result<String, String> {
    match command {
        Command::Import { from, no_confirm } => import(client, format, &from, no_confirm),
        Command::Alter { names, add, delete, dry } => {
            let entity =
                &Some(names.entity()?).filter(|entity| !entity.is_empty()).ok_or("give --name or --default")?;
            let added = add.iter().map(|(key, value)| (entity, key, Some(*value)));
            alter(client, &added.chain(delete.iter().map(|key| (entity, key, None))).collect::<Vec<_>>(), dry)?;
            let data = json!({ "entity": as_data(entity), "status": "OK" });
            Ok(format.choose(table("ENTITY STATUS", [json!([as_text(entity), "OK"])]), &data))
        }
        Command::Describe { names, any, strict } => {
            let of = |kind: &str, how, name: Option<&str>| {
                ComponentData::default().with_entity_type(text(kind)).with_match_type(how).with_match(name.map(text))
            };
            let named =
                names.entity()?.into_iter().map(|(kind, name)| of(&kind, name.is_none().into(), name.as_deref()));
            let components = named.chain(any.iter().map(|kind| of(&kind.to_lowercase(), ANY, None))).collect();
            let request = DescribeClientQuotasRequest::default().with_components(components).with_strict(strict);
            let (mut lines, mut data) = (String::new(), Vec::new());
            for (entity, quotas) in describe(client, &request)? {
                lines.extend((!data.is_empty()).then_some('\n'));
                lines += &format!("{}\n", crate::config::escape::line(&as_text(&entity)));
                lines.extend(quotas.iter().map(|(key, value)| format!("\t{key}={value}\n")));
                let values: Value =
                    quotas.iter().map(|(key, value)| json!({ "key": key, "value": value.to_string() })).collect();
                data.push(json!({ "entity": as_data(&entity), "values": values }));
            }
            Ok(format.choose(
                if data.is_empty() { "no quotas matched to describe\n".to_owned() } else { lines },
                &json!({ "quotas": data }),
            ))
        }
    }
}
