//! A schema's reference to a version. A bare subject in it means one of the schema's own context.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::{Deserialize, Serialize, Serializer};

use super::names::{DEFAULT, is_in, parse_subject, split};
use super::values::{Name, Scope};

/// A version that a schema uses under `name`. How its subject was spelled makes no other reference.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Reference {
    pub name: String,
    pub subject: Name,
    pub version: i32,
    #[serde(skip)]
    spelling: Spelling,
}

/// How records and responses spell the subject.
#[derive(Clone, Copy, Debug, Default)]
enum Spelling {
    #[default]
    Whole,
    Bare,
    WithDefaultQualifier,
}

impl Reference {
    /// Replaces the subject as it was given by the one that it means in a context. An invalid one is never found.
    pub(super) fn resolve(&mut self, context: &Scope) {
        let Ok(subject) = parse_subject(context, &self.subject) else { return };
        let is_bare = split(&self.subject).0.is_empty();
        self.subject = subject;
        if is_bare { self.spelling = Spelling::Bare } else { self.qualify(context.is_some()) }
    }

    /// Spells the subject with its context, and the default context only if `names_default`.
    pub(super) fn qualify(&mut self, names_default: bool) {
        let is_added = names_default && is_in(&self.subject, &None);
        self.spelling = if is_added { Spelling::WithDefaultQualifier } else { Spelling::Whole };
    }

    pub(super) fn spelled(&self) -> Cow<'_, str> {
        match self.spelling {
            Spelling::Whole => Cow::Borrowed(&*self.subject),
            Spelling::Bare => Cow::Borrowed(split(&self.subject).1),
            Spelling::WithDefaultQualifier => Cow::Owned(format!("{DEFAULT}{}", self.subject)),
        }
    }
}

impl Serialize for Reference {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Fields<'a> {
            name: &'a str,
            subject: &'a str,
            version: i32,
        }
        Fields { name: &self.name, subject: &self.spelled(), version: self.version }.serialize(to)
    }
}

impl Ord for Reference {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.name, &self.subject, self.version).cmp(&(&other.name, &other.subject, other.version))
    }
}

impl PartialOrd for Reference {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Reference {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Reference {}
