//! `rpk registry`: the contexts, subjects, schemas, compatibility levels and modes of a schema registry.

mod context;
mod schema;
mod source;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::Flags;
use super::admin::{Admin, escaped};
use super::print::{Format, Reply, table};
use crate::cli::output::distinct;
pub(super) use context::Context;

/// How a table names the level or mode of the whole context.
const GLOBAL: &str = "{GLOBAL}";

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists and deletes subjects.
    #[command(subcommand)]
    Subject(Subject),
    /// Registers, finds, checks and deletes schemas.
    #[command(subcommand)]
    Schema(schema::Command),
    /// Shows and sets which changes of a schema are accepted.
    #[command(subcommand)]
    CompatibilityLevel(Level),
    /// Shows and sets whether schemas can be registered or imported.
    #[command(subcommand)]
    Mode(Mode),
    /// Lists and deletes contexts, which have their own subjects and ids.
    #[command(subcommand)]
    Context(context::Command),
}

#[derive(Subcommand)]
pub(super) enum Subject {
    /// Lists the subjects.
    #[command(alias = "ls")]
    List {
        /// Include soft-deleted ones.
        #[arg(long)]
        deleted: bool,
    },
    /// Soft-deletes subjects. Their schemas can still be read by id.
    Delete {
        /// The subjects.
        #[arg(required = true, value_parser = subject_name)]
        subjects: Vec<String>,
        /// Delete them for good.
        #[arg(long)]
        permanent: bool,
    },
}

#[derive(Args)]
pub(super) struct Scope {
    /// The subjects [default: the whole context]
    #[arg(value_parser = subject_name)]
    subjects: Vec<String>,
    /// The whole context as well as the subjects.
    #[arg(long)]
    global: bool,
}

#[derive(Subcommand)]
pub(super) enum Level {
    /// Shows the levels that apply.
    Get(Scope),
    /// Sets levels.
    Set {
        #[command(flatten)]
        scope: Scope,
        /// NONE, BACKWARD, FORWARD or FULL, the last three also with _TRANSITIVE.
        #[arg(long)]
        level: String,
    },
}

#[derive(Subcommand)]
pub(super) enum Mode {
    /// Shows the modes that apply.
    Get(Scope),
    /// Sets modes.
    Set {
        #[command(flatten)]
        scope: Scope,
        /// READWRITE, READONLY or IMPORT.
        #[arg(long)]
        mode: String,
        /// Set IMPORT although there are schemas.
        #[arg(long)]
        force: bool,
    },
    /// Removes the subjects' own modes, and prints them.
    Reset {
        /// The subjects.
        #[arg(required = true, value_parser = subject_name)]
        subjects: Vec<String>,
    },
}

/// Refuses an empty subject, as from a variable that is not set. Its path would name the whole registry.
fn subject_name(typed: &str) -> Result<String, &'static str> {
    if typed.is_empty() { Err("a subject cannot be empty") } else { Ok(typed.to_owned()) }
}

pub(super) fn run(flags: &Flags, format: Format, context: &Context, command: Command) -> Result<Reply, String> {
    const EFFECTIVE: &str = "?defaultToGlobal=true";
    let registry = Admin::of_registry(flags)?;
    let (route, column) = if matches!(command, Command::Mode(_)) { ("/mode", "mode") } else { ("/config", "level") };
    let (scope, method, query, body) = match command {
        Command::Subject(command) => return subjects(&registry, format, context, command),
        Command::Context(command) => return context::run(&registry, format, command),
        Command::Schema(command) => return schema::run(&registry, format, context, command),
        Command::CompatibilityLevel(Level::Get(scope)) | Command::Mode(Mode::Get(scope)) => {
            (scope, "GET", EFFECTIVE, None)
        }
        Command::CompatibilityLevel(Level::Set { scope, level }) => {
            (scope, "PUT", "", Some(json!({ "compatibility": level.to_uppercase().replace('-', "_") })))
        }
        Command::Mode(Mode::Set { scope, mode, force }) => (
            scope,
            "PUT",
            if force { "?force=true" } else { "" },
            Some(json!({ "mode": mode.to_uppercase().replace(['-', '_', '.'], "") })),
        ),
        Command::Mode(Mode::Reset { subjects }) => (Scope { subjects, global: false }, "DELETE", "", None),
    };
    let path = |name: &str| format!("{route}/{}", escaped(&context.qualified(name))).trim_end_matches('/').to_owned();
    let global = (scope.global || scope.subjects.is_empty()).then(|| (GLOBAL, path("")));
    let named = distinct(&scope.subjects).map(|name| (name.as_str(), path(name)));
    let rows = global.into_iter().chain(named).map(|(subject, path)| {
        let value = |found: Value| {
            ["mode", "compatibilityLevel", "compatibility"].iter().find_map(|field| found.get(field).cloned()).into()
        };
        row(subject, column, registry.request(method, &(path + query), body.as_ref()).map(value))
    });
    Ok(report(format, &["subject", column, "error"], rows.collect()))
}

fn subjects(registry: &Admin, format: Format, context: &Context, command: Subject) -> Result<Reply, String> {
    match command {
        Subject::List { deleted } => {
            let names = context.subjects(registry, deleted)?;
            Ok(format.choose(table("", names.iter().map(|name| json!([name]))), &names.into()).into())
        }
        Subject::Delete { subjects, permanent } => {
            let one =
                |name: &String| row(name, "versions_deleted", delete(registry, &context.subject_path(name), permanent));
            Ok(report(format, &["subject", "versions_deleted", "error"], distinct(&subjects).map(one).collect()))
        }
    }
}

/// Deletes a subject or a version. A hard delete needs a soft one before it, which may have been made already.
fn delete(registry: &Admin, path: &str, is_permanent: bool) -> Result<Value, String> {
    match registry.exchange("DELETE", path, None)? {
        Ok(_) | Err((404, _)) if is_permanent => registry.request("DELETE", &format!("{path}?permanent=true"), None),
        soft => soft.map_err(|(_, reason)| reason),
    }
}

fn row(subject: &str, field: &str, result: Result<Value, String>) -> Value {
    match result {
        Ok(value) => json!({ "subject": subject, field: value }),
        Err(error) => json!({ "subject": subject, "error": error }),
    }
}

/// Prints a list of objects, or a single one, with a column for each field. The exit code is 1 if any has an error.
fn report(format: Format, fields: &[&str], data: Value) -> Reply {
    let rows = data.as_array().map_or(std::slice::from_ref(&data), Vec::as_slice);
    let cells = |row: &Value| fields.iter().map(|field| row.get(field).cloned().unwrap_or("".into())).collect();
    let text = table(&fields.join(" ").replace('_', "-").to_uppercase(), rows.iter().map(cells));
    Reply { text: format.choose(text, &data), code: rows.iter().any(|row| row.get("error").is_some()).into() }
}
