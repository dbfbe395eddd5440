//! Reads and writes the YAML files of rpk's commands. Writing sorts the keys and keeps no comments.

use std::io::Read;
use std::path::Path;

use serde_json::{Map, Value};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a file that holds a mapping. Returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Map<String, Value>>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let mut text = String::new();
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(&error)),
        Ok(bytes) if bytes as u64 == FILE_BYTES_MAX => return Err(failed(&"larger than 1 MiB")),
        Ok(_) => {}
    }
    match parse(text.trim_start_matches('\u{feff}')).map_err(|why| failed(&why))? {
        Value::Null => Ok(Some(Map::new())),
        Value::Object(all) => Ok(Some(all)),
        _ => Err(failed(&"not a mapping of names to values")),
    }
}

/// Parses YAML. The error does not quote the text, which may hold secrets.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    serde_saphyr::from_str(text).map_err(|error| {
        format!("not valid YAML{}", error.location().map_or(String::new(), |at| format!(" in line {}", at.line())))
    })
}

/// Overwrites a file in place, so that it keeps its owner and mode, and may be a mount point.
pub(super) fn write(path: &Path, all: Map<String, Value>) -> Result<(), String> {
    std::fs::write(path, format(&all.into())).map_err(|error| format!("{}: {error}", path.display()))
}

/// Formats a value in block style.
pub(super) fn format(value: &Value) -> String {
    lines(value).into_iter().map(|line| line + "\n").collect()
}

fn lines(value: &Value) -> Vec<String> {
    let mut out = Vec::new();
    match value {
        Value::Object(all) if !all.is_empty() => {
            for (key, value) in all {
                let (key, inner) = (string(key), lines(value));
                if value.as_object().map(Map::len).or(value.as_array().map(Vec::len)).is_some_and(|len| len > 0) {
                    out.push(format!("{key}:"));
                    out.extend(inner.iter().map(|line| format!("  {line}")));
                } else {
                    out.push(format!("{key}: {}", inner.concat()));
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            let indented = |(at, line)| format!("{} {line}", if at == 0 { '-' } else { ' ' });
            out.extend(items.iter().flat_map(|item| lines(item).into_iter().enumerate().map(indented)));
        }
        Value::String(text) => out.push(string(text)),
        other => out.push(other.to_string()),
    }
    out
}

/// Quotes a string, unless it would be read back unchanged without quotes.
fn string(text: &str) -> String {
    let is_simple = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '/')
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./,".contains(letter));
    if is_simple && parse(text).is_ok_and(|read| read == text) {
        text.to_owned()
    } else {
        Value::from(text).to_string()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let value = json!({
            "strings": ["true", "no", "12", "1e3", "null", "", "a: b", "x\ny", "#", "é", "0.0.0.0", "compact,delete"],
            "nested": [{ "host": { "port": 1 }, "list": [[1, 2], []] }, {}], "none": null, "a key": -1,
        });
        assert_eq!(parse(&format(&value)), Ok(value));
    }
}
