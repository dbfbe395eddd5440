//! Escapes text that clients control before it reaches a terminal or a log.
//!
//! Escapes have JSON's form (`\n`, `\u001b`), so escaping a JSON document does not change its meaning.

use std::fmt::Write;

/// Returns whether a character can control a terminal, break a line, or reorder the text around it.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape_except(kept: &[char], text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !is_unsafe(character) || kept.contains(&character) => out.push(character),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => write!(out, "\\u{:04x}", u32::from(character)).expect("writing to a String cannot fail"),
        }
    }
    out
}

/// Escapes text that must stay on one line.
pub(crate) fn line(text: &str) -> String {
    escape_except(&[], text)
}

/// Escapes text but keeps its line feeds and tabs.
pub(crate) fn lines(text: &str) -> String {
    escape_except(&['\n', '\t'], text)
}

/// Escapes a message that may have several lines. Later lines are indented, so that none can pass for a new message.
pub(crate) fn message(text: &str) -> String {
    lines(text).replace('\n', "\n    ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_ordinary_text_is_kept() {
        assert_eq!(line("a\x1b[2J\n\r\t\0\x7f\u{9b}\u{202e}"), r"a\u001b[2J\n\r\t\u0000\u007f\u009b\u202e");
        assert_eq!(line(r#"Zoë 注文 שלום "a\b" 👩‍💻"#), r#"Zoë 注文 שלום "a\b" 👩‍💻"#);
        assert_eq!(lines("a\tb\nc\r"), "a\tb\nc\\r");
        assert_eq!(message("a\nERROR b"), "a\n    ERROR b");
    }

    #[test]
    fn escaping_control_characters_preserves_a_json_value() {
        let value = serde_json::json!({ "id": "\\\u{9b}2J\x1b\n\x7f\u{2028}" });
        let escaped = lines(&format!("{value:#}"));
        assert!(escaped.is_ascii() && !escaped.contains('\x7f'), "{escaped:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
