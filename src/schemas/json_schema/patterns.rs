//! The regular expressions of JSON Schema. Only those of `patternProperties` are ever run, on the names of properties.

use std::collections::BTreeMap;

use regex::bytes::{Regex, RegexBuilder};

use crate::schemas::{Budget, Error};

const MAX_PATTERN_BYTES: usize = 1000;
/// The limits under which a pattern is compiled, in turn. The price of a match grows with the one that it needs.
const PROGRAM_BYTES: [usize; 2] = [4 << 10, 64 << 10];

/// Whether every group, class and escape ends. Clients' dialects differ too much for a stricter check.
pub(super) fn is_balanced(pattern: &str) -> bool {
    let (mut bytes, mut groups, mut in_class) = (pattern.bytes(), 0usize, false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if bytes.next().is_none() => return false,
            b'[' | b']' => in_class = byte == b'[',
            b'(' if !in_class => groups += 1,
            b')' if !in_class && groups == 0 => return false,
            b')' if !in_class => groups -= 1,
            _ => {}
        }
    }
    groups == 0 && !in_class
}

/// Whether two patterns ask for different beginnings, so that no name matches both.
pub(super) fn are_disjoint(one: &str, other: &str) -> bool {
    fn prefix(pattern: &str) -> &[u8] {
        let rest = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or("").as_bytes();
        let length = rest.iter().take_while(|c| c.is_ascii_alphanumeric() || b"_-".contains(c)).count();
        let last_is_optional = matches!(rest.get(length), Some(b'?' | b'*' | b'{'));
        &rest[..length.saturating_sub(last_is_optional.into())]
    }
    prefix(one).iter().zip(prefix(other)).any(|(one, other)| one != other)
}

/// The patterns that one comparison has compiled, each with its steps for a byte.
#[derive(Default)]
pub(super) struct Patterns<'a>(BTreeMap<&'a str, Option<(Regex, usize)>>);

impl<'a> Patterns<'a> {
    /// Whether a name matches, or `None` if that cannot be decided in linear time or depends on the dialect.
    pub(super) fn matches(&mut self, pattern: &'a str, name: &str, budget: &mut Budget) -> Result<Option<bool>, Error> {
        budget.read(pattern)?;
        budget.read(name)?;
        if pattern.len() > MAX_PATTERN_BYTES || !name.is_ascii() {
            return Ok(None);
        }
        if !self.0.contains_key(pattern) {
            self.0.insert(pattern, compile(pattern, budget)?);
        }
        let Some((regex, steps)) = &self.0[pattern] else { return Ok(None) };
        budget.spend(steps * (1 + name.len()))?;
        Ok(Some(regex.is_match(name.as_bytes())))
    }
}

fn compile(pattern: &str, budget: &mut Budget) -> Result<Option<(Regex, usize)>, Error> {
    // Inline flags could turn on Unicode's case folding, whose work no size limit bounds.
    if pattern.split("(?").skip(1).any(|group| !group.starts_with(':')) {
        return Ok(None);
    }
    for limit in PROGRAM_BYTES {
        budget.spend(limit)?;
        if let Ok(regex) = RegexBuilder::new(pattern).unicode(false).size_limit(limit).dfa_size_limit(limit).build() {
            return Ok(Some((regex, limit / 512)));
        }
    }
    Ok(None)
}
