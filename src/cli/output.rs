//! Prints the output of commands, as a table or as JSON.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

use serde_json::Value;

use crate::config::escape;

/// Characters of a table cell beyond which it is cut. Every topic name fits.
const CELL_CHARS_MAX: usize = 256;
/// Characters beyond which a row's last cell is cut. It holds lists and explanations, and displaces no other.
const LAST_CELL_CHARS_MAX: usize = 2_000;
/// A wider cell shifts the rest of its own row, and does not widen its column.
const COLUMN_CHARS_MAX: usize = 100;

/// The output of a command.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// Rows with these columns, in this order; each row is a JSON object that has them.
    Rows(&'static [&'static str], Vec<Value>),
    /// A confirmation message.
    Done(String),
    /// One result, as lines of text and as JSON.
    Document(String, Value),
    /// Lines of text.
    Text(String),
    /// Nothing more, because the command printed its output as it ran.
    Nothing,
}

impl Output {
    /// Returns the text to print, with control characters escaped.
    pub fn render(&self, json: bool) -> String {
        match (self, json) {
            (Output::Nothing, _) => String::new(),
            (Output::Text(text), _) | (Output::Document(text, _), false) => escape::lines(text),
            (Output::Document(_, value), true) => escape::lines(&format!("{value:#}\n")),
            (Output::Rows(_, rows), true) => escape::lines(&format!("{:#}\n", Value::from(rows.clone()))),
            (Output::Done(message), true) => escape::lines(&format!("{:#}\n", serde_json::json!({ "done": message }))),
            (Output::Done(message), false) => format!("{}\n", escape::message(message)),
            (Output::Rows(columns, rows), false) => {
                let head = columns.iter().map(|column| column.to_uppercase().replace('_', " ")).collect();
                let cells = |row: &Value| columns.iter().map(|column| cell(&row[column])).collect();
                table(std::iter::once(head).chain(rows.iter().map(cells)).collect())
            }
        }
    }
}

/// Formats a value as Go does: a string without quotes, and a list as `[a b]`. Null is a dash.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(plain).collect::<Vec<_>>().join(" ")),
        other => other.to_string(),
    }
}

/// Writes a count with its noun.
pub(super) fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    match noun.strip_suffix("ry") {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ries"),
        None if noun.ends_with("ch") || noun.ends_with('s') => format!("{count} {noun}es"),
        None => format!("{count} {noun}s"),
    }
}

/// Writes a size in the largest unit that it reaches.
pub(super) fn size(bytes: u64) -> String {
    match [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => counted(bytes, "byte"),
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Escapes a cell, and cuts it after `max` characters.
fn fitted(cell: &str, max: usize) -> String {
    match cell.char_indices().nth(max) {
        Some((end, _)) => format!("{}… ({} characters)", escape::line(&cell[..end]), cell.chars().count()),
        None => escape::line(cell),
    }
}

/// Lays out rows of cells in aligned columns. Escapes the cells and cuts very long ones.
pub fn table(mut rows: Vec<Vec<String>>) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    for (at, cell) in rows.iter_mut().flat_map(|row| row.iter_mut().enumerate()) {
        *cell = fitted(cell, if at + 1 == columns { LAST_CELL_CHARS_MAX } else { CELL_CHARS_MAX });
    }
    let width = |at: usize| {
        let widths = rows.iter().map(|row| row[at].chars().count());
        widths.filter(|width| *width <= COLUMN_CHARS_MAX).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in &rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        out.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        out.push('\n');
    }
    out
}

/// Prints the output or the error, and returns the exit code.
pub fn end(result: Result<Output, String>, json: bool) -> ExitCode {
    match result {
        Ok(shown) => match write_stdout(shown.render(json)) {
            Ok(()) => ExitCode::SUCCESS,
            // The reader has closed the pipe.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            Err(error) => end(Err(format!("the answer cannot be written: {error}")), json),
        },
        Err(error) => {
            warn(&error);
            ExitCode::FAILURE
        }
    }
}

/// Writes to standard output.
///
/// # Errors
/// If the write fails, with [`ErrorKind::BrokenPipe`] if the reader has closed the pipe.
pub fn write_stdout(text: impl AsRef<[u8]>) -> io::Result<()> {
    let mut out = io::stdout();
    out.write_all(text.as_ref()).and_then(|()| out.flush())
}

/// Writes to standard error. A failure is ignored, because it cannot be reported anywhere.
pub fn write_stderr(text: &str) {
    let _ = io::stderr().write_all(escape::lines(text).as_bytes());
}

/// Writes a warning or a note on progress to standard error.
pub fn warn(message: &str) {
    write_stderr(&format!("katomic: {}\n", escape::message(message)));
}

/// Returns the names in order, without repetitions.
pub(super) fn distinct(names: &[String]) -> impl Iterator<Item = &String> {
    let mut seen = BTreeSet::new();
    names.iter().filter(move |name| seen.insert(*name))
}

/// Joins the results for several names. An error also says what was done.
pub(super) fn summary(results: impl Iterator<Item = Result<String, String>>) -> Result<Output, String> {
    let (mut done, mut errors) = (Vec::new(), Vec::new());
    results.for_each(|result| result.map_or_else(|error| errors.push(error), |message| done.push(message)));
    match (errors.join("; "), done.join("; ")) {
        (errors, done) if errors.is_empty() => Ok(Output::Done(done)),
        (errors, done) if done.is_empty() => Err(errors),
        (errors, done) => Err(format!("{errors} ({done})")),
    }
}

/// Describes a cause of unfitness from its fields in the admin API.
pub(super) fn why_unfit(unfit: &Value) -> String {
    let field = |name: &str| escape::line(unfit[name].as_str().unwrap_or_default());
    format!("{} ({})", field("message"), field("cause"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_noun_is_singular_only_after_a_count_of_one() {
        assert_eq!([0, 1, 21].map(|count| counted(count, "record")), ["0 records", "1 record", "21 records"]);
        assert_eq!(
            ["entry", "batch", "address"].map(|noun| counted(2, noun)),
            ["2 entries", "2 batches", "2 addresses"]
        );
    }

    #[test]
    fn a_size_has_the_largest_unit_that_it_reaches() {
        assert_eq!(
            [0, 1_023, 3_584, 1 << 20, 5 << 30].map(size),
            ["0 bytes", "1023 bytes", "3.5 KiB", "1.0 MiB", "5.0 GiB"]
        );
    }

    #[test]
    fn cli_rows_render_as_a_table_or_as_json() {
        let rows = vec![
            json!({ "topic": "a", "log_end": 7, "isr": [1, 2] }),
            json!({ "topic": "longer", "log_end": null, "isr": [] }),
        ];
        let shown = Output::Rows(&["topic", "log_end", "isr"], rows.clone());
        assert_eq!(shown.render(false), "TOPIC   LOG END  ISR\na       7        1,2\nlonger  -\n");
        assert_eq!(serde_json::from_str::<Value>(&shown.render(true)).expect("it is JSON"), Value::from(rows));
    }

    #[test]
    fn a_long_cli_table_cell_is_truncated_and_does_not_widen_other_rows() {
        let row = |name: &str| vec![name.to_owned(), "x".to_owned()];
        let (topic, long) = ("t".repeat(249), "é".repeat(70_000));
        let expected = format!("a\\n  x\n{topic}  x\n{}… (70000 characters)  x\nb    x\n", "é".repeat(256));
        assert_eq!(table(vec![row("a\n"), row(&topic), row(&long), row("b")]), expected);
    }

    #[test]
    fn all_cli_output_escapes_control_characters() {
        let name = "a\x1b[2J\u{9b}\r";
        let rows = Output::Rows(&["id", "ids"], vec![json!({ "id": name, "ids": [name] })]);
        for shown in [rows, Output::Done(name.to_owned()), Output::Text(name.to_owned())] {
            for text in [shown.render(false), shown.render(true)] {
                assert!(text.contains(r"a\u001b[2J\u009b\r") && !text.contains(['\x1b', '\u{9b}', '\r']), "{text:?}");
            }
        }
    }
}
