//! rpk's ways to print: tables, sections, lists, error names and `--format json`.

use clap::{Args, ValueEnum};
use kafka_protocol::error::ResponseError;
use serde_json::{Value, json};

use crate::cli::client::Outcome;
use crate::cli::output;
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
    #[arg(long, default_value = "text", global = true, ignore_case = true)]
    format: Kind,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Kind {
    #[value(aliases = ["short", "wide", "long"])]
    Text,
    Json,
    Yaml,
}

impl Format {
    pub fn is_text(self) -> bool {
        self.format == Kind::Text
    }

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

/// Spells the names of Kafka's errors as rpk does, in a message of the code that it shares with Katomic's commands.
pub(super) fn respelled(message: &str) -> String {
    const CODE_MAX: i16 = 200;
    let word = |word: &str| {
        let name = word.trim_end_matches([' ', ':', ';', ',']);
        let is_it = |code: &i16| ResponseError::try_from_code(*code).is_some_and(|error| format!("{error:?}") == name);
        let found = (-1..=CODE_MAX).find(is_it).and_then(|code| check(code, None).err());
        found.map_or(word.to_owned(), |spelled| spelled + &word[name.len()..])
    };
    message.split_inclusive(' ').map(word).collect()
}

/// Changes each topic or group, and lists the results. The exit code is 1 if any failed.
pub(super) fn statuses(
    (format, noun): (Format, &str),
    names: &[String],
    may_exist: bool,
    mut change: impl FnMut(&str) -> Result<Outcome, String>,
) -> Reply {
    let (mut rows, mut code) = (Vec::new(), 0);
    for name in output::distinct(names) {
        let result = change(name).map_err(|why| respelled(&why)).and_then(|outcome| {
            match may_exist && outcome.code == ResponseError::TopicAlreadyExists.code() {
                true => Ok("OK (topic already exists)"),
                false => check(outcome.code, outcome.message.as_deref()).map(|()| "OK"),
            }
        });
        code |= u8::from(result.is_err());
        let status = result.map_or_else(|why| why, str::to_owned);
        rows.push(json!([name, status]));
    }
    let fields = format!("{noun} status");
    Reply { text: format.table(&fields.to_ascii_uppercase(), &fields, rows), code }
}
