//! The flags that say which columns become which parts of a record, and whether a table suits them. It is pure.

use clap::{Args, FromArgMatches};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::failure::{Cost, Fault};
use super::postgres::pgoutput::{Column, Kind};
use crate::config::topic_name;

/// The second part of each entry in Debezium's `table.fields.additional.placement`.
const PLACEMENTS: [&str; 3] = ["header", "envelope", "partition"];

/// A topic's name with `{COLUMN}` in it. Texts and columns alternate, beginning and ending with a text.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Template(pub Vec<String>);

impl Template {
    pub fn parse(text: &str) -> Result<Self, String> {
        let parts = Vec::from_iter(text.split(['{', '}']).map(str::to_owned));
        let braces = String::from_iter(text.matches(['{', '}']));
        if braces != "{}".repeat(parts.len() / 2) || parts.iter().skip(1).step_by(2).any(String::is_empty) {
            return Err("expected a topic's name, in which {COLUMN} stands for a column's value".to_owned());
        }
        let template = Self(parts);
        topic_name::check(&template.parts(str::to_owned, |_| "x".to_owned()).concat()).map(|()| template)
    }

    fn parts(&self, text: fn(&str) -> String, column: fn(&str) -> String) -> Vec<String> {
        Vec::from_iter(self.0.iter().enumerate().map(|(at, it)| if at % 2 == 0 { text(it) } else { column(it) }))
    }

    fn columns(&self) -> impl Iterator<Item = &String> {
        self.0.iter().skip(1).step_by(2)
    }

    /// Returns the advice to refuse rows without a valid topic, if the template takes texts from these columns.
    pub fn constraint(&self, table: &str, columns: &[Column]) -> Option<String> {
        let is_text = |name: &String| columns.iter().any(|it| it.name == *name && it.kind == Kind::Text);
        let topic = self.parts(escape_literal, |it| format!("{}::text", escape_identifier(it))).join(" || ");
        (self.0.len() > 1 && self.columns().all(is_text)).then(|| {
            format!(
                "With --topic {}, a row without a valid topic stops the relay. This refuses such a row at its \
                 INSERT:\n    ALTER TABLE {table} ADD CONSTRAINT katomic_relay_topic CHECK (({topic}) ~ \
                 '^(?![.][.]?$)[a-zA-Z0-9._-]{{1,249}}$' IS TRUE) NOT VALID;\n",
                self.parts(str::to_owned, |it| format!("{{{it}}}")).concat()
            )
        })
    }
}

/// A column with its header's name.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Header {
    pub column: String,
    pub name: String,
}

impl Header {
    pub fn parse(text: &str) -> Result<Self, String> {
        let entries = Vec::from_iter(text.split(',').map(|entry| Vec::from_iter(entry.split(':').map(str::trim))));
        let is_placed = |entry: &Vec<&str>, place: &str| entry.get(1).is_some_and(|it| it.eq_ignore_ascii_case(place));
        if entries.iter().any(|entry| PLACEMENTS.iter().any(|place| is_placed(entry, place))) {
            let (headers, others): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| is_placed(entry, "header"));
            let flag = |entry: &&Vec<&str>| match entry.get(2).filter(|name| !name.is_empty()) {
                Some(name) => format!(" --header {}:{name}", entry[0]),
                None => format!(" --header {}", entry[0]),
            };
            let flags = String::from_iter(headers.iter().map(flag));
            let lacking = if others.is_empty() { "" } else { " The relay places a column only in a header." };
            return Err(format!("this is Debezium's form.{lacking} To keep its headers, write `--header id{flags}`"));
        }
        let (column, name) = text.split_once(':').unwrap_or((text, text));
        Ok(Self { column: column.to_owned(), name: name.to_owned() })
    }
}

// An empty name stands for no column. A doc comment here would replace the help text of each command.
#[derive(Args, Clone, Debug, PartialEq)]
pub(super) struct Mapping {
    /// The record's topic. {COLUMN} stands for that column's value.
    #[arg(long, default_value = "outbox.event.{aggregatetype}", value_name = "TEMPLATE")]
    #[arg(value_parser = Template::parse)]
    pub topic: Template,
    /// The column with the record's key, or '' for none.
    #[arg(long, default_value = "aggregateid", value_name = "COLUMN")]
    pub key: String,
    /// The column with the record's value.
    #[arg(long, default_value = "payload", value_name = "COLUMN")]
    pub value: String,
    /// A column that becomes a header, or '' for none. The flag may be repeated.
    #[arg(long, default_value = "id", value_name = "COLUMN[:NAME]", value_parser = Header::parse)]
    pub header: Vec<Header>,
    /// A column with a JSON object, each of whose members becomes a header.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "COLUMN")]
    pub headers: String,
}

impl Default for Mapping {
    fn default() -> Self {
        let no_flags = Self::augment_args(clap::Command::new("run")).get_matches_from(["run"]);
        Self::from_arg_matches(&no_flags).expect("every flag has a default")
    }
}

impl Mapping {
    /// Returns each flag with the column that it names.
    fn named(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let single = [("--key", &self.key), ("--value", &self.value), ("--headers", &self.headers)];
        let named = self.topic.columns().map(|column| ("--topic", column)).chain(single);
        named.chain(self.header.iter().map(|it| ("--header", &it.column))).filter(|(_, name)| !name.is_empty())
    }

    /// Checks that no flag names a column that can never be sent. A missing one may still be in the slot's rows.
    pub fn check_kinds(&self, columns: &[Column]) -> Result<(), Fault> {
        for (flag, name) in self.named() {
            let (why, remedy) = match columns.iter().find(|it| it.name == *name).map(|it| it.kind) {
                Some(Kind::Reference) => (
                    "has a type that only refers to its content, as `oid` does to a large object",
                    "Have the application store the content itself, in a column of the type text or bytea.",
                ),
                Some(Kind::Unpublished) => (
                    "is not published: it is generated, or the publication's column list lacks it",
                    "Give that flag a column that the application writes, and that the publication has.",
                ),
                _ => continue,
            };
            let cause = format!("the column {name} (for {flag}) {why}");
            return Err(Fault { cause, remedy: remedy.to_owned(), cost: Cost::Nothing });
        }
        Ok(())
    }

    /// Checks that a table with these columns has all that the flags name.
    pub fn check_columns(&self, columns: &[Column]) -> Result<(), Fault> {
        self.check_kinds(columns)?;
        let missing = self.named().filter(|(_, name)| !columns.iter().any(|it| it.name == **name));
        let missing = Vec::from_iter(missing.map(|(flag, name)| format!("{name} (for {flag})")));
        if missing.is_empty() {
            return Ok(());
        }
        let all = Vec::from_iter(columns.iter().filter(|it| it.kind != Kind::Unpublished).map(|it| &*it.name));
        Err(Fault {
            cause: format!("the table has no published column {}", missing.join(", ")),
            remedy: format!("Give those flags the right columns. The table has: {}.", all.join(", ")),
            cost: Cost::Nothing,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_needs_matching_braces_and_valid_text() {
        for wrong in ["", "{", "a}", "{}", "{a{b}}", "}a{", "a b{c}", "${routedByValue}"] {
            assert!(Template::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_form_of_debeziums_placement_is_refused_with_ours() {
        for (pasted, ours) in [
            ("type:header:eventType", "`--header id --header type:eventType`"),
            ("type:header", "`--header id --header type`"),
            ("type:HEADER:eventType:false", "`--header id --header type:eventType`"),
            ("a:header:x, b:header", "`--header id --header a:x --header b`"),
            ("a:envelope:x,b:header", "only in a header. To keep its headers, write `--header id --header b`"),
            ("a:partition", "only in a header"),
        ] {
            assert!(Header::parse(pasted).unwrap_err().contains(ours), "{pasted}");
        }
        assert_eq!(Header::parse("header:urn:header").unwrap().name, "urn:header");
    }
}
