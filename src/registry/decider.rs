//! What every request is decided with, and the checks that requests share.

use std::sync::Arc;

use super::answer::Answer;
use super::error::{Code, Error};
use super::names::{as_subject, listed, split};
use super::records::Record;
use super::request::{Options, Selector};
use super::values::{Mode, Name, Scope, Version};
use super::view::{BYTES_MAX, ITEMS_MAX, View};
use crate::schemas::Checks;
use crate::types::acl::Operation;

/// What a request's client may do.
pub(crate) trait Rights {
    /// Returns whether it may do this to a topic, or with `None` to the cluster. A denial is logged.
    fn allows(&self, operation: Operation, topic: Option<&str>) -> bool;
    /// Returns whether lists show it the subjects of a topic.
    fn sees(&self, topic: &str) -> bool;
    /// Returns whether it may change modes and delete for good, where it has the other rights for that.
    fn is_trusted(&self) -> bool;
}

/// A decided request.
#[derive(Debug)]
pub(crate) struct Plan {
    pub answer: Answer,
    /// They must be appended at the view's end before the answer is sent.
    pub records: Vec<Record>,
    /// One batch cannot hold all records. Deciding the request again gives the next ones.
    pub is_partial: bool,
    /// The answer if another registry or the link writes the topic.
    pub fallback: Option<Answer>,
}

impl Plan {
    pub(super) fn new(answer: Answer, records: Vec<Record>) -> Self {
        Self { answer, records, is_partial: false, fallback: None }
    }
}

impl From<Answer> for Plan {
    fn from(answer: Answer) -> Self {
        Self::new(answer, Vec::new())
    }
}

pub(crate) struct Decider<'a> {
    pub view: &'a View,
    pub rights: &'a dyn Rights,
    pub options: &'a Options,
    /// The highest id of the changed context that the records may not show.
    pub id_floor: i32,
}

/// Returns the topic whose ACLs decide about a subject. It is the same in every context.
fn topic_of(name: &str) -> &str {
    let subject = split(name).1;
    subject.strip_suffix("-value").or(subject.strip_suffix("-key")).unwrap_or(subject)
}

/// Names a scope at the start of a message.
pub(super) fn titled(scope: &Scope) -> String {
    match as_subject(scope) {
        Some(subject) => format!("Subject '{subject}'"),
        None if scope.is_none() => "The registry".to_owned(),
        None => format!("Context '{}'", listed(scope)),
    }
}

impl<'a> Decider<'a> {
    pub(super) fn need(&self, operation: Operation, subject: Option<&Name>) -> Result<(), Error> {
        let topic = subject.map(|subject| topic_of(subject));
        if self.rights.allows(operation, topic) {
            return Ok(());
        }
        let resource = topic.map_or("the cluster".to_owned(), |topic| format!("the topic '{topic}'"));
        Err(Code::Forbidden.with(format!("This needs an ACL with the right `{}` on {resource}.", operation.name())))
    }

    pub(super) fn need_trust(&self) -> Result<(), Error> {
        let message = "Only a superuser can change a mode or delete permanently.";
        if self.rights.is_trusted() { Ok(()) } else { Err(Code::Forbidden.with(message)) }
    }

    pub(super) fn sees(&self, subject: &str) -> bool {
        self.rights.sees(topic_of(subject))
    }

    pub(super) fn need_writable(&self, scope: &Scope) -> Result<(), Error> {
        match self.view.mode(scope) {
            Mode::ReadOnly => Err(Code::NotPermitted.with(format!("{} is in read-only mode.", titled(scope)))),
            Mode::ReadWrite | Mode::Import => Ok(()),
        }
    }

    /// Returns how much of a subject's new schemas is checked.
    pub(super) fn checks(&self, subject: &Name) -> Checks {
        if self.view.config(&Some(subject.clone())).validate == Some(false) { Checks::Lenient } else { Checks::Strict }
    }

    /// Fails unless one more item of this size fits.
    pub(super) fn need_room(&self, bytes: usize) -> Result<(), Error> {
        if self.view.items() < ITEMS_MAX && self.view.bytes() + bytes <= BYTES_MAX && !self.view.is_incomplete {
            return Ok(());
        }
        let limits = format!("{ITEMS_MAX} versions, levels, modes and contexts, and {} MiB", BYTES_MAX >> 20);
        Err(Code::TooLarge.with(format!("The registry is full: it holds {limits}. Delete some permanently.")))
    }

    /// Returns a subject's highest version. Soft-deleted ones count only with `deleted`.
    pub(super) fn latest(&self, subject: &Name, deleted: bool) -> Result<&'a Arc<Version>, Error> {
        let found = self.view.versions(subject).rfind(|version| deleted || !version.is_deleted);
        found.ok_or_else(|| Code::SubjectNotFound.with(format!("Subject '{subject}' not found.")))
    }

    pub(super) fn select(&self, subject: &Name, which: Selector, deleted: bool) -> Result<&'a Arc<Version>, Error> {
        let latest = self.latest(subject, deleted)?;
        let Selector::Number(number) = which else { return Ok(latest) };
        let found = self.view.version(subject, number).filter(|version| deleted || !version.is_deleted);
        found.ok_or_else(|| Code::VersionNotFound.with(format!("Version {number} not found.")))
    }
}
