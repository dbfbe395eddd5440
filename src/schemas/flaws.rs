//! The flaws that another registry may have admitted, such as invalid names and defaults.

use std::collections::BTreeSet;

use super::{Checks, Error, printable};

const MAX_LISTED: usize = 10_000;

/// Refuses, ignores or lists the flaws of one schema.
#[derive(Default)]
pub(super) struct Flaws {
    pub(super) checks: Checks,
    pub(super) listed: BTreeSet<String>,
}

impl Flaws {
    pub(super) fn new(checks: Checks) -> Self {
        Self { checks, listed: BTreeSet::new() }
    }

    pub(super) fn are_sought(&self) -> bool {
        self.checks != Checks::Lenient
    }

    /// Reports a flaw. The message has no line number, so that it is the same in the next version.
    pub(super) fn add(&mut self, message: impl AsRef<str>) -> Result<(), Error> {
        match self.checks {
            Checks::Lenient => {}
            Checks::Listing if self.listed.len() < MAX_LISTED => _ = self.listed.insert(printable(message.as_ref())),
            Checks::Listing | Checks::Strict => return Err(Error::invalid(message)),
        }
        Ok(())
    }

    pub(super) fn ensure(&mut self, condition: bool, name: &str, problem: &str) -> Result<(), Error> {
        if condition { Ok(()) } else { self.add(format!("{name:?} {problem}")) }
    }
}
