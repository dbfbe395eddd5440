//! Finds the characters in a file that look like a space or like nothing, as in a line copied from a web page.
//!
//! The file's own parser is the judge. It reads the text as it is, and as it looks. If the results differ, one of those
//! characters is to blame, and a bisection finds the first. So any of them may stand in a comment, and an unusual space
//! may stand inside a value. Bytes that are not UTF-8 count as invisible. No message quotes the text, which may hold
//! secrets.

use serde_json::Value;

/// Returns what a character looks like, unless it is visible or an ordinary blank.
fn look(character: char) -> Option<&'static str> {
    match character {
        ' ' | '\t' | '\n' | '\r' => None,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{feff}' => Some(""),
        '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | char::REPLACEMENT_CHARACTER => Some(""),
        '\u{115f}' | '\u{1160}' | '\u{2800}' | '\u{3164}' | '\u{ffa0}' => Some(" "),
        _ => character.is_whitespace().then_some(" "),
    }
}

/// Does the same, and takes a tab for one level of indentation.
fn look_with_tabs(character: char) -> Option<&'static str> {
    if character == '\t' { Some("  ") } else { look(character) }
}

fn replaced(text: &str, mut by: impl FnMut(usize, char) -> Option<&'static str>) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        out.push_str(by(at, character).unwrap_or(character.encode_utf8(&mut [0; 4])));
    }
    out
}

/// Returns a text as it looks.
pub(crate) fn plain(text: &str) -> String {
    replaced(text, |_, character| look(character))
}

/// Escapes these characters in a JSON text, so that [`check`] accepts it.
pub(crate) fn escaped(json: &str) -> String {
    let one = |it: char| if look(it).is_some() { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() };
    json.chars().map(one).collect()
}

/// Replaces the unusual spaces in all strings but the keys.
fn with_plain_spaces(value: Value) -> Value {
    match value {
        Value::String(text) => replaced(&text, |_, it| look_with_tabs(it).filter(|look| !look.is_empty())).into(),
        Value::Array(items) => items.into_iter().map(with_plain_spaces).collect(),
        Value::Object(all) => all.into_iter().map(|(key, value)| (key, with_plain_spaces(value))).collect(),
        other => other,
    }
}

/// Names a character and its line, and says what to do.
pub(crate) fn complaint(line: usize, character: char) -> String {
    let (name, remedy) = match character {
        char::REPLACEMENT_CHARACTER => return format!("line {line} is not UTF-8; convert the file with iconv"),
        '\t' => ("a tab", "replace it with spaces"),
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with an ordinary space"),
        _ if look(character) == Some("") => ("an invisible character", "delete it"),
        _ => ("an unusual space", "replace it with an ordinary space"),
    };
    format!("line {line} has {name} (U+{:04X}); {remedy}", u32::from(character))
}

/// Fails if such a character changes what `parse` makes of a text. Other faults of the text are left to the caller.
/// The errors of `parse` are compared too, so they must not have a column.
pub(crate) fn check(text: &str, parse: impl Fn(&str) -> Result<Value, String>) -> Result<(), String> {
    // Some scripts and emoji need joiners and marks of direction.
    let is_spelling = |at: usize, character: char| {
        let before = text[..at].chars().next_back();
        ('\u{200c}'..='\u{200f}').contains(&character) && before.is_some_and(|it| !it.is_ascii() && look(it).is_none())
    };
    let mut suspects: Vec<_> =
        text.char_indices().filter(|&(at, it)| look_with_tabs(it).is_some() && !is_spelling(at, it)).collect();
    if suspects.is_empty() {
        return Ok(());
    }
    let as_written = parse(text).map(with_plain_spaces);
    suspects.retain(|(_, character)| *character != '\t' || as_written.is_err());
    let with_plain_from = |from: usize| {
        let is_replaced = |at, it| at >= from && suspects.binary_search(&(at, it)).is_ok();
        parse(&replaced(text, |at, it| look_with_tabs(it).filter(|_| is_replaced(at, it)))).map(with_plain_spaces)
    };
    let as_seen = with_plain_from(0);
    if as_written == as_seen || (as_written.is_ok() && as_seen.is_err()) {
        return Ok(());
    }
    let first = suspects.get(suspects.partition_point(|(at, _)| with_plain_from(at + 1) == as_seen));
    first.map_or(Ok(()), |(at, character)| Err(complaint(text[..*at].split('\n').count(), *character)))
}

/// Checks a text without comments, such as a password, for bytes that are not UTF-8.
pub(crate) fn check_utf8(text: &str) -> Result<(), String> {
    let invalid = char::REPLACEMENT_CHARACTER;
    text.lines().position(|line| line.contains(invalid)).map_or(Ok(()), |at| Err(complaint(at + 1, invalid)))
}

/// Checks JSON.
pub(crate) fn check_json(text: &str) -> Result<(), String> {
    check(text, |text| serde_json::from_str(text).map_err(|error| error.line().to_string()))
}

/// Checks lines of words.
pub(crate) fn check_words(text: &str) -> Result<(), String> {
    check(text, |text| Ok(text.split_whitespace().collect()))
}

/// Checks a schema in JSON or Protobuf, apart from its strings and comments.
pub(crate) fn check_schema(text: &str) -> Result<(), String> {
    let ignored = regex::Regex::new(r#"//.*|/\*(?s:.*?)\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'"#);
    let ignored = ignored.expect("the pattern is valid");
    // A string that is not UTF-8 would be stored with other characters.
    let blank = |found: &regex::Captures<'_>| match found[0].starts_with('/') || check_utf8(&found[0]).is_ok() {
        true => " ",
        false => " \u{fffd} ",
    };
    check(text, |text| Ok(ignored.replace_all(text, blank).split_ascii_whitespace().collect()))
}

/// Inserts each kind of character at every place of a text, or puts it for a space. `read` must give what it gives for
/// the text as it looks, or name the character and its line. Only a space inside a value may be kept.
#[cfg(test)]
pub(crate) fn try_everywhere(text: &str, read: impl Fn(&str) -> Result<String, String>) {
    let expected = read(text).unwrap();
    for character in ['\u{a0}', '\u{2003}', '\u{3000}', '\u{2028}', '\u{2800}', '\u{200b}', '\u{feff}', '\u{ad}'] {
        let is_space = look(character) == Some(" ");
        for (at, old) in text.char_indices().filter(|(_, old)| !is_space || " \n".contains(*old)) {
            let rest = &text[at + usize::from(is_space && old == ' ')..];
            let changed = format!("{}{character}{rest}", &text[..at]);
            match read(&changed) {
                Ok(found) => assert_eq!(found, expected, "{changed:?}"),
                Err(error) => {
                    let named = complaint(text[..at].split('\n').count(), character);
                    assert!(error.ends_with(&named) && !error.contains("secret"), "{changed:?}: {error}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misleading_blank_in_json_or_words_is_read_or_named() {
        try_everywhere("{\n  \"a\": [1, \"secret\"]\n}\n", |text| {
            check_json(text).map(|()| serde_json::from_str::<Value>(text).unwrap().to_string())
        });
        try_everywhere("t 0 5\nt 1 6\n", |text| {
            check_words(text).map(|()| text.split_whitespace().collect::<Vec<_>>().join(","))
        });
    }

    #[test]
    fn a_schema_may_have_any_character_in_its_strings_and_comments() {
        let schema = "// it's\u{a0}a\nmessage A {\n\t/* \u{200b} */ string b = 1 [c = \"\u{200b}\\\"\u{a0}\"];\n}";
        assert_eq!(check_schema(schema), Ok(()));
        let error = check_schema(&schema.replace("b = ", "b =\u{a0}")).unwrap_err();
        assert_eq!(error, "line 3 has a no-break space (U+00A0); replace it with an ordinary space");
        assert_eq!(check_schema(&schema.replace("it's", "\u{fffd}")), Ok(()));
        assert!(
            check_schema(&schema.replace("c = \"", "c = \"\u{fffd}")).unwrap_err().starts_with("line 3 is not UTF-8")
        );
    }
}
