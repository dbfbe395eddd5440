//! Builds the body of a request from a schema's file, its references and its metadata.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Map, Value, json};

use crate::cli::rpk::key_and_value;
use crate::cli::rpk::print::plain;
use crate::cli::yaml;
use crate::config::{blanks, file};

#[derive(Args)]
pub(in crate::cli::rpk) struct Source {
    /// The schema's file.
    #[arg(long, value_name = "FILE")]
    pub schema: Option<PathBuf>,
    /// avro, protobuf or json [default: by the file's ending, .avro, .avsc, .proto or .json]
    #[arg(long = "type", value_name = "TYPE", requires = "schema")]
    kind: Option<String>,
    /// NAME:SUBJECT:VERSION, separated by commas; or a file with these as lines of words, or as a list in JSON or YAML.
    #[arg(long, requires = "schema")]
    references: Option<String>,
}

fn read(path: &Path) -> Result<String, String> {
    file::read_text(path).map_err(|error| format!("{}: {error}", path.display()))
}

impl Source {
    pub fn body(&self) -> Result<Value, String> {
        let path = self.schema.as_ref().ok_or("--schema must name the schema's file")?;
        let kind = self.kind.as_deref().or_else(|| path.extension()?.to_str()).unwrap_or_default();
        let kind = match &*kind.to_ascii_lowercase() {
            "avro" | "avsc" => "AVRO",
            "proto" | "protobuf" => "PROTOBUF",
            "json" => "JSON",
            _ => return Err(format!("{}: give --type avro, protobuf or json", path.display())),
        };
        let references = references(self.references.as_deref().unwrap_or_default())?;
        let schema = read(path)?;
        blanks::check_schema(&schema).map_err(|why| format!("{}: {why}", path.display()))?;
        Ok(json!({ "schema": schema, "schemaType": kind, "references": references }))
    }
}

fn references(given: &str) -> Result<Vec<Value>, String> {
    let path = Path::new(given);
    if given.is_empty() || given.contains(':') && !path.exists() {
        return given.split_terminator(',').map(|item| reference(parts(item.trim()).into_iter())).collect();
    }
    let text = read(path)?;
    if !file::has_extension(path, &["json", "yaml", "yml"]) {
        blanks::check_words(&text).map_err(|why| format!("{given}: {why}"))?;
        return text.lines().filter(|it| !it.trim().is_empty()).map(|it| reference(it.split_whitespace())).collect();
    }
    let Value::Array(items) = yaml::parse(&text).map_err(|why| format!("{given}: {why}"))? else {
        return Err(format!("{given}: expected a list of references"));
    };
    let item = |item: &Value| reference(["name", "subject", "version"].iter().filter_map(|it| item.get(it)).map(plain));
    items.iter().map(item).collect()
}

/// Splits NAME:SUBJECT:VERSION. A name may be a URL, so the colons count from the end, and a subject may be qualified.
fn parts(item: &str) -> Vec<&str> {
    let Some((rest, version)) = item.rsplit_once(':') else { return vec![item] };
    let colon = rest.find("::.").or(rest.rfind(':'));
    colon.map_or(vec![rest, version], |at| vec![&rest[..at], &rest[at + 1..], version])
}

fn reference(parts: impl Iterator<Item = impl Into<String>>) -> Result<Value, String> {
    let parts: Vec<String> = parts.map(Into::into).collect();
    if let [name, subject, version] = &parts[..]
        && let Ok(version) = version.parse::<i32>()
    {
        return Ok(json!({ "name": name, "subject": subject, "version": version }));
    }
    Err(format!("the reference `{}` needs a name, a subject and a version number", parts.join(":")))
}

/// Parses one value of `--metadata-properties`.
pub(super) fn properties(typed: &str) -> Result<Map<String, Value>, String> {
    if typed.trim_start().starts_with('{') {
        return serde_json::from_str(typed).map_err(|error| error.to_string());
    }
    key_and_value(typed).map(|(key, value)| Map::from_iter([(key, value.into())]))
}
