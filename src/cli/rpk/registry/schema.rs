//! `rpk registry schema`.

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Map, Value, json};

use super::context::{Context, qualifier_of};
use super::source::{Source, properties};
use super::{delete, report, subject_name};
use crate::cli::records::layout::JsonStrings;
use crate::cli::rpk::admin::{Admin, escaped};
use crate::cli::rpk::print::{Format, Reply, plain, table};

const COLUMNS: [&str; 4] = ["subject", "version", "id", "type"];
const LATEST: &str = "latest";

#[derive(Subcommand)]
pub(in crate::cli::rpk) enum Command {
    /// Registers a schema, unless the subject has it already.
    Create(Create),
    /// Finds a schema by its version, its id or its text.
    Get(Get),
    /// Lists the versions of subjects.
    #[command(alias = "ls")]
    List {
        /// The subjects [default: all]
        #[arg(value_parser = subject_name)]
        subjects: Vec<String>,
        /// Include soft-deleted versions.
        #[arg(long)]
        deleted: bool,
    },
    /// Prints whether a schema may follow a version, and if not, why. The exit code is 0 in both cases.
    CheckCompatibility {
        #[command(flatten)]
        version: Version,
        #[command(flatten)]
        source: Source,
    },
    /// Lists the schemas that reference a version.
    References {
        #[command(flatten)]
        version: Version,
        /// Include soft-deleted versions.
        #[arg(long)]
        deleted: bool,
    },
    /// Soft-deletes a version. Its schema can still be read by id.
    Delete {
        #[command(flatten)]
        version: Version,
        /// Delete it for good.
        #[arg(long)]
        permanent: bool,
    },
}

#[derive(Args)]
pub(in crate::cli::rpk) struct Version {
    /// The subject.
    #[arg(value_parser = subject_name)]
    subject: String,
    /// A number, or latest.
    #[arg(long, value_name = "VERSION", value_parser = version, allow_negative_numbers = true)]
    schema_version: String,
}

#[derive(Args)]
pub(in crate::cli::rpk) struct Create {
    /// The subject.
    #[arg(value_parser = subject_name)]
    subject: String,
    #[command(flatten)]
    source: Source,
    /// The id that it must get, in the mode IMPORT.
    #[arg(long)]
    id: Option<i32>,
    /// The version that it must get, in the mode IMPORT.
    #[arg(long, value_name = "VERSION", requires = "id")]
    schema_version: Option<i32>,
    /// KEY=VALUE, or a JSON object. May be repeated.
    #[arg(long, short = 'p', value_name = "PROPERTY", value_parser = properties)]
    metadata_properties: Vec<Map<String, Value>>,
}

#[derive(Args)]
#[command(group = ArgGroup::new("by").required(true).args(["schema_version", "id", "schema"]))]
pub(in crate::cli::rpk) struct Get {
    /// The subject.
    #[arg(value_parser = subject_name, required_unless_present = "id")]
    subject: Option<String>,
    /// A number, or latest.
    #[arg(long, value_name = "VERSION", value_parser = version, allow_negative_numbers = true)]
    schema_version: Option<String>,
    /// The schema's id.
    #[arg(long)]
    id: Option<i32>,
    #[command(flatten)]
    source: Source,
    /// Include soft-deleted versions.
    #[arg(long)]
    deleted: bool,
    /// Print the schema's text.
    #[arg(long)]
    print_schema: bool,
    /// Print the properties of its metadata.
    #[arg(long, conflicts_with = "print_schema")]
    print_metadata: bool,
}

fn version(typed: &str) -> Result<String, &'static str> {
    match typed {
        LATEST | "-1" => Ok(LATEST.to_owned()),
        _ => typed.parse::<u32>().map(|number| number.to_string()).map_err(|_| "expected a number, or latest"),
    }
}

fn version_path(context: &Context, subject: &str, version: impl std::fmt::Display) -> String {
    format!("{}/versions/{version}", context.subject_path(subject))
}

/// Returns the [`COLUMNS`] of one of the registry's versions.
fn summary(context: &Context, found: &Value) -> Value {
    let kind = found["schemaType"].as_str().unwrap_or("AVRO");
    let subject = found["subject"].as_str().map(|subject| context.shown(subject));
    json!({ "subject": subject, "version": found["version"], "id": found["id"], "type": kind })
}

pub(super) fn run(registry: &Admin, format: Format, context: &Context, command: Command) -> Result<Reply, String> {
    match command {
        Command::Create(args) => Ok(report(format, &COLUMNS, summary(context, &create(registry, context, args)?))),
        Command::Get(args) => get(registry, format, context, &args),
        Command::List { subjects, deleted } => list(registry, format, context, subjects, deleted),
        Command::CheckCompatibility { version, source } => {
            let path = format!(
                "/compatibility{}?verbose=true",
                version_path(context, &version.subject, version.schema_version)
            );
            let verdict = registry.request("POST", &path, Some(&source.body()?))?;
            let is_compatible = verdict["is_compatible"] == true;
            let mut text = format!("Schema is {}compatible.\n", if is_compatible { "" } else { "not " });
            text += &table("", verdict["messages"].as_array().into_iter().flatten().map(|message| json!([message])));
            let mut data = json!({ "compatible": is_compatible });
            if verdict["messages"].get(0).is_some() {
                data["messages"] = verdict["messages"].clone();
            }
            Ok(format.choose(text, &data).into())
        }
        Command::References { version, deleted } => {
            Ok(report(format, &COLUMNS, referrers(registry, context, &version, deleted)?.into()))
        }
        Command::Delete { version: Version { subject, schema_version }, permanent } => {
            let mut path = version_path(context, &subject, &schema_version);
            // A second request for the latest would delete another version.
            if schema_version == LATEST {
                path =
                    version_path(context, &subject, &registry.get(&format!("{path}?deleted={permanent}"))?["version"]);
            }
            delete(registry, &path, permanent)?;
            let text = format!("Successfully deleted schema. Subject: {subject:?}, version: {schema_version:?}\n");
            Ok(format.choose(text, &json!({ "subject": subject, "version": schema_version })).into())
        }
    }
}

fn create(registry: &Admin, context: &Context, args: Create) -> Result<Value, String> {
    let (path, mut body) = (context.subject_path(&args.subject), args.source.body()?);
    for (field, number) in [("id", args.id), ("version", args.schema_version)] {
        if let Some(number) = number {
            body[field] = number.into();
        }
    }
    for (key, value) in args.metadata_properties.into_iter().flatten() {
        body["metadata"]["properties"][key] = value;
    }
    let created = registry.request("POST", &format!("{path}/versions"), Some(&body))?;
    // Other registries return only the id.
    if created.get("subject").is_some() { Ok(created) } else { registry.request("POST", &path, Some(&body)) }
}

/// Returns the versions that reference one. The registry lists their ids without contexts, so each context is asked.
fn referrers(registry: &Admin, context: &Context, of: &Version, deleted: bool) -> Result<Vec<Value>, String> {
    let path = version_path(context, &of.subject, &of.schema_version);
    let ids = registry.list(&format!("{path}/referencedby?deleted={deleted}"))?;
    let (names, mut rows) = (registry.list("/contexts").unwrap_or_default(), Vec::new());
    if names.len() <= 1 {
        for id in &ids {
            rows.extend(with_id(registry, context, ("", id), deleted)?.1);
        }
        return Ok(rows);
    }
    let target = registry
        .get(&format!("{path}?deleted={deleted}"))
        .or_else(|_| registry.get(&format!("{path}?deleted=true")))?;
    let is_target = |reference: &Value| {
        target["subject"] == plain(&reference["subject"]).trim_start_matches(":.:")
            && target["version"] == reference["version"]
    };
    for qualifier in names.iter().map(|name| format!(":{}:", plain(name))) {
        for id in &ids {
            let path = format!("/schemas/ids/{id}?referenceFormat=qualified&subject={}", escaped(&qualifier));
            let schema = registry.exchange("GET", &path, None)?.unwrap_or_default();
            if schema["references"].as_array().into_iter().flatten().any(is_target) {
                rows.extend(with_id(registry, context, (&qualifier, id), deleted)?.1);
            }
        }
    }
    Ok(rows)
}

/// Returns the schema with an id in the context of a qualifier, and the summary of each version that has it.
fn with_id(
    registry: &Admin,
    context: &Context,
    (qualifier, id): (&str, &Value),
    deleted: bool,
) -> Result<(Value, Vec<Value>), String> {
    let subject = if qualifier.is_empty() { String::new() } else { format!("&subject={}", escaped(qualifier)) };
    let schema = registry.get(&format!("/schemas/ids/{id}?deleted={deleted}{subject}"))?;
    let versions = registry.list(&format!("/schemas/ids/{id}/versions?deleted={deleted}{subject}"))?;
    let kind = &schema["schemaType"];
    let row = |it: &Value| json!({ "subject": it["subject"], "version": it["version"], "id": id, "schemaType": kind });
    let rows = versions.iter().map(|version| summary(context, &row(version))).collect();
    Ok((schema, rows))
}

/// Puts each element of a JSON text on its own line, in the same order. Returns any other text unchanged.
fn indented(text: String) -> String {
    if serde_json::from_str::<Value>(&text).is_err() {
        return text;
    }
    let (mut out, mut strings, mut depth, mut last) = (Vec::new(), JsonStrings::default(), 0_usize, b'"');
    for byte in text.bytes() {
        let sign = if strings.includes(byte) { b'"' } else { byte };
        if sign.is_ascii_whitespace() {
            continue;
        }
        let (has_opened, closes) = (b"{[".contains(&last), b"}]".contains(&sign));
        depth = depth + usize::from(has_opened) - usize::from(closes);
        if has_opened != closes || last == b',' {
            out.extend(format!("\n{}", "  ".repeat(depth)).bytes());
        }
        out.push(byte);
        out.extend((sign == b':').then_some(b' '));
        last = sign;
    }
    String::from_utf8(out).unwrap_or(text)
}

fn get(registry: &Admin, format: Format, context: &Context, args: &Get) -> Result<Reply, String> {
    let (subject, query) = (args.subject.as_deref().unwrap_or_default(), format!("?deleted={}", args.deleted));
    let single = |found: Value| (found.clone(), vec![summary(context, &found)]);
    let (schema, mut rows) = match (args.id, &args.schema_version) {
        (Some(id), _) => {
            with_id(registry, context, (qualifier_of(&context.qualified(subject)), &id.into()), args.deleted)?
        }
        (None, Some(version)) => single(registry.get(&(version_path(context, subject, version) + &query))?),
        (None, None) => {
            single(registry.request("POST", &(context.subject_path(subject) + &query), Some(&args.source.body()?))?)
        }
    };
    if let Some(id) = args.id.filter(|_| args.subject.is_some()) {
        rows.retain(|row| row["subject"] == context.shown(subject));
        if rows.is_empty() {
            return Err(format!("the subject {subject:?} has no version with the id {id}"));
        }
    }
    if args.print_schema {
        // A carriage return would be printed as an escape, which no parser of schemas reads.
        return Ok(indented(plain(&schema["schema"])).lines().flat_map(|line| [line, "\n"]).collect::<String>().into());
    }
    if args.print_metadata {
        let all = schema["metadata"]["properties"].as_object().cloned().unwrap_or_default();
        return Ok(format.choose(table("KEY VALUE", all.iter().map(|pair| json!(pair))), &all.into()).into());
    }
    Ok(report(format, &COLUMNS, rows.into()))
}

fn list(
    registry: &Admin,
    format: Format,
    context: &Context,
    mut subjects: Vec<String>,
    deleted: bool,
) -> Result<Reply, String> {
    let query = format!("?deleted={deleted}");
    if subjects.is_empty() {
        subjects = context.subjects(registry, deleted)?;
    }
    subjects.sort();
    subjects.dedup();
    let versions = |subject: &str| -> Result<Vec<Value>, String> {
        let numbers = registry.list(&format!("{}/versions{query}", context.subject_path(subject)))?;
        numbers
            .iter()
            .map(|number| Ok(summary(context, &registry.get(&(version_path(context, subject, number) + &query))?)))
            .collect()
    };
    let rows = |name: &String| versions(name).unwrap_or_else(|error| vec![json!({ "subject": name, "error": error })]);
    Ok(report(format, &[&COLUMNS[..], &["error"]].concat(), subjects.iter().flat_map(rows).collect()))
}
