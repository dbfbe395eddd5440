//! `rpk security acl`, on `katomic acl`.

use std::io::{BufRead, Read};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::Flags;
use super::print::{Format, Reply, plain, table};
use crate::cli::output::write_stderr;
use crate::cli::security::acl::{AclCommand, Selection, rows};
use crate::cli::security::named;
use crate::types::acl::{Operation, PatternType};

const HEAD: &str = "PRINCIPAL HOST RESOURCE-TYPE RESOURCE-NAME RESOURCE-PATTERN-TYPE OPERATION PERMISSION ERROR";
const FIELDS: [&str; 7] =
    ["principal", "host", "resource_type", "resource_name", "resource_pattern_type", "operation", "permission"];
const ANSWER_BYTES_MAX: u64 = 64;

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
        format: Format,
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
    },
}

#[derive(Args)]
pub(super) struct Filter {
    /// Principals to allow, such as User:ann or ann.
    #[arg(long, value_delimiter = ',')]
    allow_principal: Vec<String>,
    /// The hosts from which they are allowed [default: all]
    #[arg(long, value_delimiter = ',', requires = "allow_principal")]
    allow_host: Vec<String>,
    /// Principals to deny.
    #[arg(long, value_delimiter = ',')]
    deny_principal: Vec<String>,
    /// The hosts from which they are denied [default: all]
    #[arg(long, value_delimiter = ',', requires = "deny_principal")]
    deny_host: Vec<String>,
    /// Operations, such as all, read, write or describe_configs.
    #[arg(long, value_delimiter = ',')]
    operation: Vec<String>,
    /// Topics; * is every topic.
    #[arg(long, value_delimiter = ',')]
    topic: Vec<String>,
    /// Consumer groups.
    #[arg(long, value_delimiter = ',')]
    group: Vec<String>,
    /// Transactional ids.
    #[arg(long, value_delimiter = ',')]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long)]
    cluster: bool,
    /// literal, prefixed or any. An ACL is created as literal unless this says prefixed.
    #[arg(long, default_value = "any")]
    resource_pattern_type: String,
}

impl Filter {
    /// Returns one selection for the allowed and one for the denied principals, because each has its own hosts.
    fn selections(&self) -> Result<Vec<Selection>, String> {
        let is_named = |word: &&String| !word.eq_ignore_ascii_case("any");
        let operation =
            |word: &String| named(word, Operation::ALL, Operation::name).map_err(|why| format!("{word}: {why}"));
        let operation = self.operation.iter().filter(is_named).map(operation).collect::<Result<Vec<_>, _>>()?;
        let pattern = Some(&self.resource_pattern_type).filter(is_named).map(|word| {
            named(word, PatternType::ALL, PatternType::name)
                .map_err(|why| format!("--resource-pattern-type: {why}, any"))
        });
        let resource_pattern_type = pattern.transpose()?;
        let selection = |allow: &[String], deny: &[String], host: &[String]| Selection {
            allow_principal: allow.to_vec(),
            deny_principal: deny.to_vec(),
            host: host.to_vec(),
            operation: operation.clone(),
            topic: self.topic.clone(),
            group: self.group.clone(),
            transactional_id: self.transactional_id.clone(),
            cluster: self.cluster,
            resource_pattern_type,
        };
        let denied = (!self.deny_principal.is_empty()).then(|| selection(&[], &self.deny_principal, &self.deny_host));
        let allowed = (!self.allow_principal.is_empty() || denied.is_none())
            .then(|| selection(&self.allow_principal, &[], &self.allow_host));
        // Denials come first, so that no client is let in between the two requests.
        Ok(denied.into_iter().chain(allowed).collect())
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

fn text(acls: &[[String; 7]]) -> String {
    table(HEAD, acls.iter().map(|acl| acl.iter().map(String::as_str).chain([""]).collect()))
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let at = flags.kafka()?;
    let list = |selection| rows(&at, &AclCommand::List(selection));
    let text = match command {
        Command::Create(filter) => text(&filter.each(|selection| rows(&at, &AclCommand::Create(selection)))?),
        Command::List { filter, format } => {
            let acls = filter.each(list)?;
            let object = |acl: &[String; 7]| FIELDS.into_iter().zip(acl.iter().map(String::as_str)).collect::<Value>();
            format.choose(text(&acls), &json!({ "matches": acls.iter().map(object).collect::<Value>() }))
        }
        Command::Delete { filter, dry: true, .. } => text(&filter.each(list)?),
        Command::Delete { filter, no_confirm, .. } => {
            if !no_confirm {
                confirm(&text(&filter.each(list)?))?;
            }
            // As in rpk, it is no error if nothing matches.
            let delete = |selection: Selection| match list(selection.clone())?.is_empty() {
                true => Ok(Vec::new()),
                false => rows(&at, &AclCommand::Delete(selection)),
            };
            text(&filter.each(delete)?)
        }
    };
    Ok(text.into())
}

fn confirm(matches: &str) -> Result<(), String> {
    write_stderr(&format!("{matches}\nDelete these ACLs? [y/N] "));
    let mut answer = String::new();
    std::io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map_err(|error| error.to_string())?;
    let is_yes = matches!(&*answer.trim().to_ascii_lowercase(), "y" | "yes");
    is_yes.then_some(()).ok_or("nothing was deleted; --no-confirm deletes without asking".to_owned())
}
