//! The names of subjects and contexts. Each has one spelling inside the registry.
//!
//! A subject of the default context is bare, and any other begins with its context's *qualifier*, as in
//! `:.eu:orders-value`. A context is the [`Scope`] that has only the qualifier, and the default context is `None`.

use super::error::{Code, Error};
use super::values::{Name, Scope};

/// The qualifier of the default context.
pub(super) const DEFAULT: &str = ":.:";
/// The scope from which all contexts inherit. It has no subjects.
pub(super) const GLOBAL: &str = ":.__GLOBAL:";
/// Stands for every context in a query.
const ANY: &str = ":*:";
const NAME_BYTES_MAX: usize = 255;

/// Returns a name's qualifier, which may be empty, and the rest. A qualifier alone may lack its last colon.
pub(super) fn split(name: &str) -> (&str, &str) {
    if !name.starts_with(":.") && !name.starts_with(ANY) {
        return ("", name);
    }
    name.split_at(name[1..].find(':').map_or(name.len(), |at| at + 2))
}

pub(super) fn context_of(name: &str) -> Scope {
    Some(split(name).0).filter(|qualifier| !qualifier.is_empty()).map(Name::from)
}

pub(super) fn is_in(name: &str, context: &Scope) -> bool {
    split(name).0 == context.as_deref().unwrap_or_default()
}

/// Returns a context's name as lists show it, such as `.eu`.
pub(super) fn listed(context: &Scope) -> &str {
    context.as_deref().unwrap_or(DEFAULT).trim_matches(':')
}

/// Returns a scope's subject, unless it is a context.
pub(super) fn as_subject(scope: &Scope) -> Option<&Name> {
    scope.as_ref().filter(|name| !split(name).1.is_empty())
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && !text.contains(char::is_control)
}

fn invalid(reason: &str) -> Error {
    Code::InvalidSubject.with(format!("Invalid subject: {reason}."))
}

fn invalid_subject() -> Error {
    invalid(&format!("a subject has 1 to {NAME_BYTES_MAX} bytes, and no control characters"))
}

/// Parses a context, which may be spelled `eu`, `.eu` or `:.eu:`.
pub(crate) fn parse_context(given: &str) -> Result<Scope, Error> {
    let name = given.strip_prefix(':').unwrap_or(given);
    let name = name.strip_suffix(':').unwrap_or(name);
    if name == "*" {
        return Err(invalid("only a query can name all contexts"));
    }
    let name = name.strip_prefix('.').unwrap_or(name);
    if !is_name(name) || name.contains(':') {
        let rule = format!("a context has at most {NAME_BYTES_MAX} bytes, and no colons or control characters");
        return Err(invalid(&rule));
    }
    Ok((!name.is_empty()).then(|| format!(":.{name}:").into()))
}

/// Parses a subject or a qualifier. A bare subject is in the context `base`.
pub(crate) fn parse_scope(base: &Scope, given: &str) -> Result<Scope, Error> {
    let (qualifier, subject) = split(given);
    let context = if qualifier.is_empty() { base.clone() } else { parse_context(qualifier)? };
    match context.as_deref() {
        _ if given.is_empty() || !is_name(subject) => Err(invalid_subject()),
        _ if subject.is_empty() => Ok(context),
        _ if !split(subject).0.is_empty() => Err(invalid("it names two contexts")),
        Some(GLOBAL) => Err(invalid("the context .__GLOBAL has only a level and a mode")),
        Some(qualifier) => Ok(Some([qualifier, subject].concat().into())),
        None => Ok(Some(subject.into())),
    }
}

/// Parses a subject. A bare one is in the context `base`.
pub(crate) fn parse_subject(base: &Scope, given: &str) -> Result<Name, Error> {
    as_subject(&parse_scope(base, given)?).cloned().ok_or_else(invalid_subject)
}

/// A subject or the start of one, as a query gives it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pattern {
    /// `None` for every context.
    pub context: Option<Scope>,
    pub subject: String,
}

impl Pattern {
    /// Parses a pattern. One without a qualifier gets `context`.
    pub fn parse(context: Option<Scope>, given: &str) -> Result<Self, Error> {
        let (qualifier, subject) = split(given);
        let context = match qualifier {
            "" => context,
            ANY => None,
            _ => Some(parse_context(qualifier)?),
        };
        Ok(Self { context, subject: subject.to_owned() })
    }

    pub(super) fn is_prefix_of(&self, name: &str) -> bool {
        self.context.as_ref().is_none_or(|context| is_in(name, context)) && split(name).1.starts_with(&self.subject)
    }
}
