//! Reads the flags that rpk takes as CSV. Their quotes reach the program when no shell runs, as in a Compose list.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};

/// Splits the values of a flag into their items. Each is a line of CSV, so double quotes protect a comma.
pub(super) fn list(values: &[String]) -> Result<Vec<String>, String> {
    let mut items = Vec::new();
    for value in values {
        if value.is_empty() || value.matches('"').count() % 2 == 1 {
            return Err(format!("`{value}` is empty, or has a quote that is not closed"));
        }
        for line in csv::ReaderBuilder::new().has_headers(false).from_reader(value.as_bytes()).records() {
            for item in &line.map_err(|error| format!("{value}: {error}"))? {
                if item.contains('"') && !value.contains(&format!("\"{}\"", item.replace('"', "\"\""))) {
                    return Err(format!("{value}: quotes go around a whole item, as in '\"User:O=a,CN=b\"'"));
                }
                items.push(item.to_owned());
            }
        }
    }
    Ok(items)
}

/// Returns a list of addresses without its quotes. A malformed one stays as it is, for the error to show.
pub(super) fn addresses(typed: String) -> String {
    list(std::slice::from_ref(&typed)).map_or(typed, |items| items.join(","))
}

/// Parses an item without the quotes around it. It is for lists that clap splits, because no item has a comma.
#[derive(Clone)]
pub(super) struct Unquoted<P>(pub P);

pub(super) fn unquoted() -> Unquoted<StringValueParser> {
    Unquoted(StringValueParser::new())
}

impl<P: TypedValueParser> TypedValueParser for Unquoted<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &clap::Command,
        flag: Option<&clap::Arg>,
        item: &OsStr,
    ) -> Result<P::Value, clap::Error> {
        self.0.parse_ref(command, flag, item.to_str().map_or(item, |item| OsStr::new(item.trim_matches('"'))))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
