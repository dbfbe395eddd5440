//! rpk's ways to print: tables, sections, lists, error names and `--format json`.

use clap::{Args, ValueEnum};
use kafka_protocol::error::ResponseError;
use serde_json::{Value, json};

use crate::cli::client::Outcome;
use crate::cli::output;
use crate::cli::output::distinct;
pub(super) use crate::cli::output::plain;

/// What a command prints, and its exit code.
pub(super) struct Reply {
    pub text: String,
    pub code: u8,
}

impl From<String> for Reply {
    fn from(text: String) -> Self {
        Self { text, code: 0 }
    }
}

#[derive(Args, Clone, Copy)]
pub(super) struct Format {
    /// How to print the result.
    #[arg(long, default_value = "text")]
    format: Kind,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Kind {
    Text,
    Json,
    Yaml,
}

impl Format {
    /// Returns a [`table`], or its rows as objects with these space-separated fields.
    pub fn table(self, head: &str, fields: &str, rows: Vec<Value>) -> String {
        let object =
            |row: &Value| fields.split(' ').zip(row.as_array().cloned().unwrap_or_default()).collect::<Value>();
        let data = rows.iter().map(object).collect();
        self.choose(table(head, rows), &data)
    }

    /// Returns `text`, or `data` in the format that the flag names.
    pub fn choose(self, text: String, data: &Value) -> String {
        match self.format {
            Kind::Text => text,
            Kind::Json => format!("{data}\n"),
            Kind::Yaml => super::yaml::format(data),
        }
    }
}

/// Lays out rows, each a JSON list, below the headers in `head`, which spaces separate. There may be no headers.
pub(super) fn table(head: &str, rows: impl IntoIterator<Item = Value>) -> String {
    let head = (!head.is_empty()).then(|| head.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let cells = |row: Value| row.as_array().into_iter().flatten().map(plain).collect();
    output::table(head.into_iter().chain(rows.into_iter().map(cells)).collect())
}

pub(super) fn section(title: &str, body: &str) -> String {
    format!("{title}\n{}\n{body}", "=".repeat(title.len()))
}

/// Joins the sections that have a body. A single one gets no title.
pub(super) fn sections(all: &[(&str, Option<String>)]) -> String {
    let shown: Vec<_> = all.iter().filter_map(|(title, body)| Some((*title, body.as_deref()?))).collect();
    match shown[..] {
        [(_, body)] => body.to_owned(),
        _ => shown.iter().map(|(title, body)| section(title, body)).collect::<Vec<_>>().join("\n"),
    }
}

/// Turns a Kafka error code into a `Result` whose error begins with a name such as `TOPIC_ALREADY_EXISTS`.
pub(super) fn check(code: i16, message: Option<&str>) -> Result<(), String> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_uppercase());
    }
    Err(message.filter(|message| !message.is_empty()).map_or(name.clone(), |message| format!("{name}: {message}")))
}

/// Changes each topic or group, and lists the results. The exit code is 1 if any failed.
pub(super) fn statuses(noun: &str, names: &[String], mut change: impl FnMut(&str) -> Result<Outcome, String>) -> Reply {
    let (mut rows, mut code) = (Vec::new(), 0);
    for name in distinct(names) {
        let result = change(name).and_then(|outcome| check(outcome.code, outcome.message.as_deref()));
        code |= u8::from(result.is_err());
        rows.push(json!([name, result.err().unwrap_or("OK".to_owned())]));
    }
    Reply { text: table(&format!("{noun} STATUS"), rows), code }
}
