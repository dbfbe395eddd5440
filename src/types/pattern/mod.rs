//! The patterns of subscriptions and of ListTransactions, in the syntax of RE2J, which Kafka uses.
//!
//! The `regex` crate refuses some of that syntax, such as `\Q…\E`, and gives some of it another meaning, such as `\w`
//! and `[a&&b]`. So a pattern is parsed here, and written again as explicit character ranges, groups, counted
//! repetitions and anchors. Only a match of the whole text is ever asked for, so captures and greediness are dropped.

mod characters;
mod parser;
#[cfg(test)]
mod tests;

use regex::{Regex, RegexBuilder};

/// The length of the longest pattern.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The characters of the texts that a pattern is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alphabet {
    /// For topic names. A class such as `.` or `\pL` compiles to far less without the other characters.
    Ascii,
    Unicode,
}

/// Why a pattern is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    /// RE2J refuses it too.
    #[error("{0}")]
    Syntax(&'static str),
    #[error("it is too large or too deeply nested")]
    TooLarge,
}

/// Compiles a pattern that must match a whole text, with `bytes_max` as its memory limit.
pub(crate) fn whole_match(pattern: &str, alphabet: Alphabet, bytes_max: usize) -> Result<Regex, PatternError> {
    if pattern.len() > TEXT_BYTES_MAX {
        return Err(PatternError::TooLarge);
    }
    let translated = format!(r"\A(?:{})\z", parser::translate(pattern, alphabet)?);
    // The translation is well formed, so only a limit can refuse it.
    let compiled = RegexBuilder::new(&translated).size_limit(bytes_max).dfa_size_limit(bytes_max).build();
    compiled.map_err(|_| PatternError::TooLarge)
}
