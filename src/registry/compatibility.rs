//! Compares a new schema with a subject's versions, as its compatibility level asks.

use std::sync::Arc;

use serde_json::json;

use super::answer::Answer;
use super::decider::Decider;
use super::error::Error;
use super::parser::Parser;
use super::request::{Selector, Submitted};
use super::values::{Content, Level, Name, Version};
use crate::schemas::{Budget, Checks, Schema};
use crate::types::acl::Operation::Describe;

impl Decider<'_> {
    pub(super) fn level(&self, subject: &Name) -> Level {
        self.view.config(&Some(subject.clone())).level.unwrap_or_default()
    }

    /// Parses the next version of a subject. It may keep the flaws of the latest.
    pub(super) fn parse_next(&self, subject: &Name, new: &Content, parser: &mut Parser) -> Result<Arc<Schema>, Error> {
        parser.parse(self.view, new, self.checks(subject)).or_else(|error| {
            let latest = self.view.live(subject).next_back();
            let old = latest.and_then(|it| parser.parse(self.view, &it.content, Checks::Listing).ok());
            let old = old.filter(|old| old.has_flaws()).ok_or(error)?;
            let new = parser.parse(self.view, new, Checks::Listing)?;
            new.new_flaw(&old).map_or(Ok(new), |flaw| Err(flaw.into()))
        })
    }

    /// Answers `POST /compatibility`.
    pub(super) fn compare(
        &self,
        subject: &Name,
        with: Option<Selector>,
        submitted: &Submitted,
        parser: &mut Parser,
    ) -> Result<Answer, Error> {
        self.need(Describe, Some(subject))?;
        let only = match with {
            Some(Selector::Latest) => self.latest(subject, false).ok(),
            Some(number) => Some(self.select(subject, number, false)?),
            None => None,
        };
        let new = self.parse_next(subject, &self.resolved(subject, &submitted.content)?, parser)?;
        let messages = self.incompatibilities(subject, only, &new, parser)?;
        let mut answer = json!({ "is_compatible": messages.is_empty() });
        if self.options.verbose {
            answer["messages"] = messages.into();
        }
        Ok(Answer::Json(answer))
    }

    /// Returns why `new` does not fit the version `only`, or else the newest version that it must fit and does not.
    pub(super) fn incompatibilities(
        &self,
        subject: &Name,
        only: Option<&Arc<Version>>,
        new: &Schema,
        parser: &mut Parser,
    ) -> Result<Vec<String>, Error> {
        let (backward, forward, count) = match self.level(subject) {
            Level::None => return Ok(Vec::new()),
            Level::Backward => (true, false, 1),
            Level::Forward => (false, true, 1),
            Level::Full => (true, true, 1),
            Level::BackwardTransitive => (true, false, usize::MAX),
            Level::ForwardTransitive => (false, true, usize::MAX),
            Level::FullTransitive => (true, true, usize::MAX),
        };
        let (mut budget, mut messages) = (Budget::default(), Vec::new());
        for version in
            self.view.live(subject).rev().filter(|it| only.is_none_or(|only| only.number == it.number)).take(count)
        {
            parser.check_work()?;
            let name = format!("version {}", version.number);
            let old = match parser.parse(self.view, &version.content, Checks::Lenient) {
                Ok(old) => old,
                Err(Error { message, .. }) => return Ok(vec![format!("{name} cannot be compared. {message}")]),
            };
            let (new, old) = ((new, "the new schema"), (&*old, &*name));
            for (reader, writer) in backward.then_some((new, old)).into_iter().chain(forward.then_some((old, new))) {
                let found = reader.0.incompatibilities(writer.0, &mut budget)?;
                let sides = format!("{} (reader) cannot read {} (writer)", reader.1, writer.1);
                messages.extend(found.iter().map(|why| format!("{sides}: {why}")));
            }
            if !messages.is_empty() {
                break;
            }
        }
        Ok(messages)
    }
}
