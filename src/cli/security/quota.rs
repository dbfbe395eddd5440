//! `katomic quota`.

use clap::{Args, Subcommand};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde_json::json;

use crate::cli::client::{Client, check, text};
use crate::cli::output::Output;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum QuotaCommand {
    /// Lists all quotas.
    List,
    /// Sets quotas. Each node applies them to its own clients.
    Set {
        #[command(flatten)]
        entity: Entity,
        /// producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate, with its value.
        #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = parse_quota)]
        quotas: Vec<(String, f64)>,
    },
    /// Deletes quotas.
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// The quotas' names.
        #[arg(required = true, value_name = "QUOTA")]
        quotas: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[group(required = true)]
pub(in crate::cli) struct Entity {
    /// For this user; * is each user without a quota of its own.
    #[arg(long, value_name = "NAME")]
    for_user: Option<String>,
    /// For this client id; * is each client id without a quota of its own.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// For all client ids with this prefix together.
    #[arg(long, value_name = "PREFIX", conflicts_with = "client_id")]
    client_id_prefix: Option<String>,
}

pub(in crate::cli) fn parse_quota(pair: &str) -> Result<(String, f64), &'static str> {
    let (name, value) = pair.split_once('=').ok_or("expected QUOTA=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().replace('_', "").parse().map_err(|_| "the value must be a number")?))
}

pub(super) fn run(at: &str, command: &QuotaCommand) -> Result<Output, String> {
    let op = |name: &str| OpData::default().with_key(text(name));
    let (entity, ops, done): (_, Vec<_>, _) = match command {
        QuotaCommand::List => return list(at),
        QuotaCommand::Set { entity, quotas } => {
            (entity, quotas.iter().map(|(name, value)| op(name).with_value(*value)).collect(), "set")
        }
        QuotaCommand::Delete { entity, quotas } => {
            (entity, quotas.iter().map(|name| op(name).with_remove(true)).collect(), "deleted")
        }
    };
    let parts =
        [("user", &entity.for_user), ("client-id", &entity.client_id), ("client-id-prefix", &entity.client_id_prefix)];
    let parts = parts.into_iter().filter_map(|(kind, name)| {
        let name = name.as_deref()?;
        Some(EntityData::default().with_entity_type(text(kind)).with_entity_name((name != "*").then(|| text(name))))
    });
    let entry = EntryData::default().with_entity(parts.collect()).with_ops(ops);
    for result in
        Client::leader(at)?.request(&AlterClientQuotasRequest::default().with_entries(vec![entry]), 1)?.entries
    {
        check(result.error_code, result.error_message.as_deref().filter(|message| !message.is_empty()))?;
    }
    Ok(Output::Done(format!("the quotas are {done}")))
}

fn list(at: &str) -> Result<Output, String> {
    let response = Client::leader(at)?.request(&DescribeClientQuotasRequest::default(), 1)?;
    check(response.error_code, None)?;
    let mut rows = Vec::new();
    for entry in response.entries.iter().flatten() {
        let part = |kind: &str| {
            let found = entry.entity.iter().find(|part| part.entity_type.as_str() == kind);
            found.map(|part| part.entity_name.as_deref().unwrap_or("*"))
        };
        rows.extend(entry.values.iter().map(|quota| {
            let value = if quota.value.fract() == 0.0 { json!(quota.value as i64) } else { json!(quota.value) };
            json!({
                "user": part("user"), "client_id": part("client-id"), "client_id_prefix": part("client-id-prefix"),
                "quota": quota.key.as_str(), "value": value,
            })
        }));
    }
    Ok(Output::Rows(&["user", "client_id", "client_id_prefix", "quota", "value"], rows))
}
