//! Checks JSON and copies it, so that its numbers stay exact. Needless escapes go, so that a search finds their text.

use super::output::{MAX_DEPTH, Output, deeper};
use crate::schemas::json::string_length;
use crate::schemas::without_bom;

pub(super) fn write(bytes: &[u8], out: &mut Output) -> Result<(), String> {
    let mut rest = without_bom(str::from_utf8(bytes).map_err(|_| "not JSON: it is not UTF-8")?);
    check_depth(bytes)?;
    serde_json::from_str::<serde::de::IgnoredAny>(rest).map_err(|error| format!("not JSON: {error}"))?;
    while !out.is_cut
        && let Some(at) = memchr::memchr(b'\\', rest.as_bytes())
    {
        let (character, length) = escape(&rest[at..]);
        out.push(&rest[..at]);
        match character {
            Some(character) => out.character(character),
            None => out.push(&rest[at..at + length]),
        }
        rest = &rest[at + length..];
    }
    out.push(rest);
    Ok(())
}

/// Reads a valid escape. Returns its character unless it must stay, as half a surrogate pair must, and its length.
fn escape(text: &str) -> (Option<char>, usize) {
    let unit = |at| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    match char::decode_utf16([0, 6].into_iter().map_while(unit)).next() {
        Some(Ok(character)) => (Some(character), 6 * character.len_utf16()),
        _ => (text.starts_with("\\/").then_some('/'), 2),
    }
}

fn check_depth(mut rest: &[u8]) -> Result<(), String> {
    if memchr::memchr2_iter(b'[', b'{', rest).nth(MAX_DEPTH).is_none() {
        return Ok(());
    }
    let mut depth = 0;
    while let Some(&first) = rest.first() {
        match first {
            b'[' | b'{' => depth = deeper(depth)?,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        rest = &rest[if first == b'"' { string_length(rest) } else { 1 }..];
    }
    Ok(())
}
