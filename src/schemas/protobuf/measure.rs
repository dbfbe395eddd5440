//! Bounds the depth and the size of a text or a descriptor before a library reads it.

use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor};

use super::not_a_descriptor;
use crate::schemas::Error;
use crate::schemas::limits::{Elements, MAX_NAME_BYTES};

/// Open brackets, and dots in a name. Both nest an option's value, and their sum must stay below prost's limit of 100.
const MAX_DEPTH: usize = 40;
/// Without optimization, the lexer recurses for each character of a string that is not ASCII.
const MAX_STRING_BYTES: usize = 64 << 10;

fn too_deep() -> Error {
    Error::invalid(format!("a message, an option or a name is nested more than {MAX_DEPTH} levels deep"))
}

/// Counts the tokens of a text. Returns it with spaces for comments, so that the parser sees only what was measured.
pub(super) fn text(source: &str, elements: &mut Elements) -> Result<String, Error> {
    let (mut rest, mut result) = (source, String::with_capacity(source.len()));
    let (mut brackets, mut dots) = (0usize, 0);
    // The parser copies the options of `extensions 1, 2 [...]` for each range, so they count as often.
    let (mut ranges, mut ranges_depth) = (1, None);
    let mut previous = [""; 2];
    // The parser takes a list or `-inf` as an option's value only in braces. They end at this depth.
    let mut braced = None;
    while !rest.is_empty() {
        let line = || 1 + result.matches('\n').count();
        let length = token_length(rest).map_err(|problem| Error::invalid(format!("line {}: {problem}", line())))?;
        let token;
        (token, rest) = rest.split_at(length);
        match token.as_bytes() {
            [b'/', _, ..] | [b' ' | b'\t' | b'\r' | b'\n', ..] => {
                result.extend(token.chars().map(|c| if c == '\n' { c } else { ' ' }));
                continue;
            }
            b"{" | b"[" | b"<" => (brackets, dots) = (brackets + 1, 0),
            b"}" | b"]" | b">" => (brackets, dots) = (brackets.saturating_sub(1), 0),
            b"=" | b";" | b"," | b":" => dots = 0,
            [b'"' | b'\'' | b'#', ..] => {}
            word => dots += word.iter().filter(|c| **c == b'.').count(),
        }
        if brackets.max(dots) > MAX_DEPTH {
            return Err(too_deep());
        }
        let in_options = ranges_depth.is_some_and(|depth| brackets > depth);
        match token {
            "extensions" if !in_options => ranges_depth = Some(brackets),
            // The parser takes options only after a range with an end.
            "[" if ranges_depth == Some(brackets - 1) && ["extensions", ","].contains(&previous[0]) => {
                result.extend([" to ", previous[1]]);
            }
            "," if ranges_depth == Some(brackets) => ranges += 1,
            ";" | "=" | ":" | "}" if !in_options => (ranges, ranges_depth) = (1, None),
            "{" if ranges_depth == Some(brackets - 1) => (ranges, ranges_depth) = (1, None),
            _ => {}
        }
        elements.add((1 + dots / 8 + token.len() / 64) * if in_options { ranges } else { 1 })?;
        let is_negative_word = token == "-" && previous[0] != "default" && rest.starts_with(char::is_alphabetic);
        if previous[1] == "=" && braced.is_none() && (token == "[" || is_negative_word) {
            braced = Some(brackets - usize::from(token == "["));
            result.extend(["{", token]);
        } else {
            result.extend([token, braced.take_if(|depth| *depth == brackets).map_or("", |_| "}")]);
        }
        previous = [previous[1], token];
    }
    Ok(result)
}

pub(super) fn token_length(text: &str) -> Result<usize, String> {
    let is_word = |c: &u8| c.is_ascii_alphanumeric() || b"_.".contains(c);
    let bytes = text.as_bytes();
    let line = || text.find('\n').unwrap_or(text.len());
    let (length, limit) = match bytes {
        [b'/', b'/', ..] => return Ok(line()),
        [b'/', b'*', ..] => return Ok(4 + text[2..].find("*/").ok_or("a comment does not end")?),
        [b'#', ..] => (line(), MAX_STRING_BYTES),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while bytes.get(at) != Some(quote) {
                at += 1 + usize::from(bytes.get(at) == Some(&b'\\'));
                if bytes.get(at - 1).is_none_or(|c| *c == b'\n') {
                    return Err("a string does not end".into());
                }
            }
            (at + 1, MAX_STRING_BYTES)
        }
        [first, ..] if is_word(first) => (bytes.iter().take_while(|c| is_word(c)).count(), MAX_NAME_BYTES),
        _ => return Ok(text.ceil_char_boundary(1)),
    };
    if length > limit { Err(format!("a name or a value has more than {limit} bytes")) } else { Ok(length) }
}

/// Counts the fields of an encoded message.
pub(super) fn encoded(
    mut bytes: &[u8],
    message: &MessageDescriptor,
    depth: usize,
    elements: &mut Elements,
) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(too_deep());
    }
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).map_err(not_a_descriptor)?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0).map_err(not_a_descriptor)?,
            WireType::LengthDelimited => decode_varint(&mut bytes).map_err(not_a_descriptor)?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::StartGroup | WireType::EndGroup => 0,
        };
        let value;
        (value, bytes) = bytes.split_at_checked(length as usize).ok_or_else(|| not_a_descriptor("it is cut short"))?;
        match message.get_field(number).map(|field| field.kind()) {
            // Its text would escape the limits of `text`, and no compiler leaves one in a descriptor.
            Some(Kind::Message(inner)) if inner.name() == "UninterpretedOption" => {
                return Err(not_a_descriptor("it has an uninterpreted option"));
            }
            Some(Kind::Message(inner)) => {
                elements.add(3)?;
                encoded(value, &inner, depth + 1, elements)?;
            }
            Some(Kind::String) => elements.add(1)?,
            // A packed list, or a custom option, which may be full of messages.
            _ => elements.add(1 + value.len())?,
        }
    }
    Ok(())
}
