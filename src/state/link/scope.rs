//! Which topics and groups belong to a link.

use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::state::command::link::Patterns;
use crate::types::pattern::{Alphabet, PatternError, whole_match};

/// The topic of the schema registry.
pub(crate) const SCHEMAS: &str = "_schemas";
/// The topics in which Kafka and Redpanda keep their own state.
const INTERNAL: [&str; 4] = ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];
const INTERNAL_PREFIXES: [&str; 2] = ["_redpanda.", "__redpanda."];
/// The memory for a new pattern. Apply allows much more, so that no build refuses a pattern that another has accepted.
const NEW_BYTES_MAX: usize = 1 << 20;
const STORED_BYTES_MAX: usize = 32 << 20;

impl Patterns {
    /// Checks patterns that an operator has given.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (what, pattern, alphabet) in
            [("topics", &self.topics, Alphabet::Ascii), ("groups", &self.groups, Alphabet::Unicode)]
        {
            whole_match(pattern, alphabet, NEW_BYTES_MAX).map_err(|error| {
                let is_glob = matches!(error, PatternError::Syntax(_)) && pattern.starts_with('*');
                let hint = if is_glob { "; .* stands for any text" } else { "" };
                format!("the pattern for {what} is not a valid regular expression: {error}{hint}")
            })?;
        }
        if self.topics.contains(',') && !self.topics.contains(['{', '[']) {
            return Err("no topic has a comma in its name; write several topics as one|other".to_owned());
        }
        Ok(())
    }
}

/// Compiled [`Patterns`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Patterns", into = "Patterns")]
pub(crate) struct Scope {
    pub patterns: Patterns,
    topics: Option<Regex>,
    groups: Option<Regex>,
}

impl From<Patterns> for Scope {
    fn from(patterns: Patterns) -> Self {
        let topics = whole_match(&patterns.topics, Alphabet::Ascii, STORED_BYTES_MAX).ok();
        let groups = whole_match(&patterns.groups, Alphabet::Unicode, STORED_BYTES_MAX).ok();
        Self { patterns, topics, groups }
    }
}

impl From<Scope> for Patterns {
    fn from(scope: Scope) -> Self {
        scope.patterns
    }
}

impl PartialEq for Scope {
    fn eq(&self, other: &Self) -> bool {
        self.patterns == other.patterns
    }
}

impl Scope {
    pub fn has_topic(&self, name: &str) -> bool {
        if name == SCHEMAS {
            return self.patterns.has_schemas;
        }
        let is_internal = INTERNAL.contains(&name) || INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        !is_internal && self.topics.as_ref().is_some_and(|pattern| pattern.is_match(name))
    }

    pub fn has_group(&self, name: &str) -> bool {
        self.groups.as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}
