//! `rpk security acl`, on `katomic acl`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::print::{Format, Reply, plain, sections, table};
use super::{Flags, NOT_DELETED, confirm, list};
use crate::cli::lists::Unquoted;
use crate::cli::output::warn;
use crate::cli::security::acl::{AclCommand, Selection, rows};
use crate::cli::security::named;
use crate::types::acl::{Operation, PatternType, Permission};

const HEAD: &str = "PRINCIPAL HOST RESOURCE-TYPE RESOURCE-NAME RESOURCE-PATTERN-TYPE OPERATION PERMISSION ERROR";
const FIELDS: [&str; 7] =
    ["principal", "host", "resource_type", "resource_name", "resource_pattern_type", "operation", "permission"];

#[derive(Subcommand)]
pub(super) enum Command {
    /// Creates an ACL for each combination of the values.
    Create(Filter),
    /// Lists the ACLs that match the flags, or all.
    #[command(aliases = ["ls", "describe"])]
    List {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        report: Report,
        /// All ACLs are those of kafka; the registry has none of its own.
        #[arg(long, value_delimiter = ',', value_parser = Unquoted(PossibleValuesParser::new(["kafka", "registry"])),
            default_value = "kafka")]
        subsystem: Vec<String>,
    },
    /// Deletes the ACLs that match the flags. It needs a principal or a resource.
    Delete {
        #[command(flatten)]
        filter: Filter,
        /// Only show what would be deleted.
        #[arg(long, short)]
        dry: bool,
        /// Do not ask before deleting.
        #[arg(long)]
        no_confirm: bool,
        #[command(flatten)]
        report: Report,
    },
}

#[derive(Args)]
pub(super) struct Report {
    /// Print the filters that the flags stand for too.
    #[arg(long, short = 'f')]
    print_filters: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
pub(super) struct Filter {
    /// Principals to allow, such as User:ann or ann. One with commas needs double quotes: '"User:O=a,CN=b"'.
    #[arg(long)]
    allow_principal: Vec<String>,
    /// The hosts from which --allow-principal is allowed [default: all]
    #[arg(long)]
    allow_host: Vec<String>,
    /// Principals to deny.
    #[arg(long)]
    deny_principal: Vec<String>,
    /// The hosts from which --deny-principal is denied [default: all]
    #[arg(long)]
    deny_host: Vec<String>,
    /// Operations, such as all, read, write or describe_configs.
    #[arg(long)]
    operation: Vec<String>,
    /// Topics; * is every topic.
    #[arg(long)]
    topic: Vec<String>,
    /// Consumer groups.
    #[arg(long)]
    group: Vec<String>,
    /// Transactional ids.
    #[arg(long)]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// literal, prefixed, any, or match for all that cover the names. A new ACL is literal unless this says prefixed.
    #[arg(long, alias = "name-pattern", default_value = "any")]
    resource_pattern_type: String,
}

impl Filter {
    fn is_covering(&self) -> bool {
        self.resource_pattern_type.eq_ignore_ascii_case("match")
    }

    /// Returns one selection for the allowed and one for the denied principals, because each has its own hosts.
    fn selections(&self) -> Result<Vec<Selection>, String> {
        let is_named = |word: &&String| !word.eq_ignore_ascii_case("any");
        let operation =
            |word: &String| named(word, Operation::ALL, Operation::name).map_err(|why| format!("{word}: {why}"));
        let operation = list(&self.operation)?.iter().filter(is_named).map(operation).collect::<Result<Vec<_>, _>>()?;
        let pattern = Some(&self.resource_pattern_type).filter(is_named).filter(|_| !self.is_covering()).map(|word| {
            named(word, PatternType::ALL, PatternType::name)
                .map_err(|why| format!("--resource-pattern-type: {why}, any, match"))
        });
        let resource_pattern_type = pattern.transpose()?;
        let has_principals = !(self.allow_principal.is_empty() && self.deny_principal.is_empty());
        let selection = |allow: &[String], deny: &[String], host: &[String], permission: Permission| {
            if has_principals && allow.is_empty() && deny.is_empty() {
                return Err(format!("--{0}-host needs --{0}-principal", permission.name()));
            }
            Ok(Selection {
                allow_principal: principals(allow)?,
                deny_principal: principals(deny)?,
                host: list(host)?,
                operation: operation.clone(),
                topic: list(&self.topic)?,
                group: list(&self.group)?,
                transactional_id: list(&self.transactional_id)?,
                cluster: self.cluster,
                resource_pattern_type,
                is_covering: self.is_covering(),
                permission: (!host.is_empty()).then_some(permission),
            })
        };
        let denied = (!self.deny_principal.is_empty() || !self.deny_host.is_empty())
            .then(|| selection(&[], &self.deny_principal, &self.deny_host, Permission::Deny));
        let allowed = (!self.allow_principal.is_empty() || !self.allow_host.is_empty() || denied.is_none())
            .then(|| selection(&self.allow_principal, &[], &self.allow_host, Permission::Allow));
        // Denials come first, so that no client is let in between the two requests.
        denied.into_iter().chain(allowed).collect()
    }

    /// Runs a command on each selection, and returns the ACLs as values of [`FIELDS`].
    fn each(
        &self,
        mut command: impl FnMut(Selection) -> Result<Vec<Value>, String>,
    ) -> Result<Vec<[String; 7]>, String> {
        let acls = self.selections()?.into_iter().map(&mut command).collect::<Result<Vec<_>, _>>()?;
        let fields = |acl: &Value| {
            let text = |field: &str| plain(&acl[field]);
            let upper = |field: &str| text(field).replace('-', "_").to_ascii_uppercase();
            let (resource, name, pattern) = (upper("resource"), text("name"), upper("pattern"));
            [text("principal"), text("host"), resource, name, pattern, upper("operation"), upper("permission")]
        };
        Ok(acls.iter().flatten().map(fields).collect())
    }
}

fn principals(values: &[String]) -> Result<Vec<String>, String> {
    let is_part = |item: &str| item.contains('=') && !item.trim().starts_with("User:");
    for value in values.iter().filter(|value| !value.contains('"') && value.split(',').skip(1).any(is_part)) {
        warn(&format!("{value} is taken as several principals; for one subject, write '\"{value}\"'"));
    }
    list(values)
}

fn text(acls: &[[String; 7]]) -> String {
    table(HEAD, acls.iter().map(|acl| acl.iter().map(String::as_str).chain([""]).collect()))
}

impl Report {
    /// Formats the `matches` or the `deletions`. All rows but the matches have a field for an error's message.
    fn of(&self, filter: &Filter, title: &str, acls: &[[String; 7]]) -> Result<String, String> {
        let objects = |acls: &[[String; 7]], has_message: bool| {
            let object = |acl: &[String; 7]| {
                let fields = FIELDS.into_iter().zip(acl.iter().map(String::as_str));
                fields.chain(has_message.then_some(("message", ""))).collect::<Value>()
            };
            acls.iter().map(object).collect::<Value>()
        };
        let filters = self.print_filters.then(|| filter.each(|selection| Ok(selection.filter_rows()))).transpose()?;
        let mut data = json!({ title: objects(acls, title != "matches") });
        if let Some(filters) = &filters {
            data["filters"] = objects(filters, true);
        }
        let title = title.to_ascii_uppercase();
        let all = sections(&[("FILTERS", filters.as_deref().map(text)), (title.as_str(), Some(text(acls)))]);
        Ok(self.format.choose(all, &data))
    }
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let at = flags.kafka()?;
    let list = |selection| rows(&at, &AclCommand::List(selection));
    let text = match command {
        Command::Create(filter) if filter.is_covering() => return Err("a new ACL is literal or prefixed".to_owned()),
        Command::Create(filter) => text(&filter.each(|selection| rows(&at, &AclCommand::Create(selection)))?),
        Command::List { filter, report, subsystem } => {
            let acls = if subsystem.iter().any(|name| name == "kafka") { filter.each(list)? } else { Vec::new() };
            report.of(&filter, "matches", &acls)?
        }
        Command::Delete { filter, dry: true, report, .. } => report.of(&filter, "matches", &filter.each(list)?)?,
        Command::Delete { filter, no_confirm, report, .. } => {
            if !no_confirm {
                confirm(&format!("{}\nDelete these ACLs?", text(&filter.each(list)?)), NOT_DELETED)?;
            }
            // As in rpk, it is no error if nothing matches.
            let delete = |selection: Selection| match list(selection.clone())?.is_empty() {
                true => Ok(Vec::new()),
                false => rows(&at, &AclCommand::Delete(selection)),
            };
            report.of(&filter, "deletions", &filter.each(delete)?)?
        }
    };
    Ok(text.into())
}
