//! `rpk registry context`, and the flag that puts the subjects of the other commands into a context.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::records::registry::context_name;
use crate::cli::rpk::admin::{Admin, escaped};
use crate::cli::rpk::print::{Format, Reply, plain, table};
use crate::cli::rpk::{NOT_DELETED, confirm};

#[derive(Args)]
pub(in crate::cli::rpk) struct Context {
    /// The context of the subjects, such as .staging.
    #[arg(long, global = true, value_name = "CONTEXT", value_parser = context_name)]
    schema_context: Option<String>,
    /// Do not ask the admin port whether contexts are on, which these commands never do.
    #[arg(long, global = true)]
    skip_context_check: bool,
}

#[derive(Subcommand)]
pub(in crate::cli::rpk) enum Command {
    /// Lists the contexts, with the mode and the level that apply.
    #[command(alias = "ls")]
    List,
    /// Deletes a context whose subjects are all deleted permanently.
    Delete {
        /// The context, such as .staging.
        #[arg(value_parser = context_name)]
        context: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        no_confirm: bool,
    },
}

/// Returns the start of a subject that names its context, such as `:.eu:`, or nothing.
pub(super) fn qualifier_of(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or("", |at| &subject[..at + 3])
}

impl Context {
    /// Returns a subject as the registry must be asked for it.
    pub(super) fn qualified(&self, subject: &str) -> String {
        let context = self.schema_context.as_ref().filter(|_| qualifier_of(subject).is_empty());
        context.map_or(subject.to_owned(), |context| format!(":{context}:{subject}"))
    }

    /// Returns a subject as it is printed.
    pub(super) fn shown<'a>(&self, subject: &'a str) -> &'a str {
        let subject = subject.strip_prefix(":.:").unwrap_or(subject);
        subject.strip_prefix(&self.qualified("")).unwrap_or(subject)
    }

    pub(super) fn subject_path(&self, subject: &str) -> String {
        format!("/subjects/{}", escaped(&self.qualified(subject)))
    }

    /// Returns its subjects, or without the flag those of all contexts.
    pub(super) fn subjects(&self, registry: &Admin, deleted: bool) -> Result<Vec<String>, String> {
        let prefix = self.schema_context.as_ref().map(|_| format!("&subjectPrefix={}", escaped(&self.qualified(""))));
        let names = registry.list(&format!("/subjects?deleted={deleted}{}", prefix.unwrap_or_default()))?;
        Ok(names.iter().map(|name| self.shown(&plain(name)).to_owned()).collect())
    }
}

pub(super) fn run(registry: &Admin, format: Format, command: Command) -> Result<Reply, String> {
    let names = registry.list("/contexts")?;
    match command {
        Command::List => {
            let row = |name: &Value| {
                let scope = escaped(&format!(":{}:", plain(name)));
                let [mode, level] = [("mode", "mode"), ("config", "compatibilityLevel")].map(|(route, field)| {
                    let found = registry.get(&format!("/{route}/{scope}?defaultToGlobal=true"));
                    found.map_or(json!("-"), |found| found[field].clone())
                });
                json!({ "name": name, "mode": mode, "compatibility": level })
            };
            let rows: Vec<Value> = names.iter().map(row).collect();
            let cells = rows.iter().map(|row| json!([row["name"], row["mode"], row["compatibility"]]));
            let text = table("CONTEXT MODE COMPATIBILITY", cells);
            Ok(format.choose(text, &rows.into()).into())
        }
        Command::Delete { context, no_confirm } => {
            if !names.contains(&json!(context)) {
                return Err(format!("there is no context {context:?}"));
            }
            if !no_confirm {
                confirm(&format!("Delete the context {context:?}?"), NOT_DELETED)?;
            }
            registry.request("DELETE", &format!("/contexts/{}", escaped(&context)), None)?;
            Ok(format
                .choose(format!("Successfully deleted context {context:?}.\n"), &json!({ "name": context }))
                .into())
        }
    }
}
