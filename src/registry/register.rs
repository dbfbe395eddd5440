//! Registers and looks up schemas. An equal schema has one id in all subjects.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::answer::Answer;
use super::context::{Context, Plan};
use super::error::{Code, Error};
use super::parser::{self, Parser};
use super::request::{RECORD_BYTES_MAX, Submitted, too_large};
use super::values::{Content, Mode, Name, Origin, Version};
use super::view::View;
use crate::schemas::{Checks, Identity, Likeness, Schema};
use crate::types::acl::Operation::{Describe, Write};

const OTHER_POSITIONS: &str = "Schema not found. A version differs only in how or where it declares a map, which \
                               changes the indexes of nested messages. Register this schema too.";

/// A schema that is searched among the stored ones.
struct Wanted {
    content: Content,
    normalize: bool,
    /// `None` if it cannot be parsed. Then only the same text matches, which another registry may have stored.
    identity: Option<Identity>,
    likeness: Option<Box<Likeness>>,
}

impl Wanted {
    fn set_parsed(&mut self, schema: Option<Arc<Schema>>) {
        self.identity = schema.as_ref().map(|schema| schema.identity(self.normalize));
        self.likeness = schema.and_then(|schema| schema.likeness());
    }

    /// Returns whether a stored schema has all that the request has given beside the text.
    fn has_same_fields(&self, stored: &Content) -> bool {
        let own = &self.content;
        let has_references = own.references == stored.references
            || self.normalize
                && own.references.len() == stored.references.len()
                && BTreeSet::from_iter(&own.references) == BTreeSet::from_iter(&stored.references);
        own.format == stored.format
            && has_references
            && (own.metadata.is_none() || own.metadata == stored.metadata)
            && (own.rule_set.is_none() || own.rule_set == stored.rule_set)
    }

    /// Returns whether a stored schema is this one, in all that the request has given.
    fn matches(&self, view: &View, stored: &Content) -> bool {
        let is_equal = |identity| parser::identity(view, stored, self.normalize) == Some(identity);
        self.has_same_fields(stored) && (self.content.text == stored.text || self.identity.is_some_and(is_equal))
    }

    /// Returns the likenesses of this schema and a stored one, if only their maps and the order of fields differ.
    fn resembles<'a>(&'a self, view: &View, stored: &'a Content) -> Option<[&'a Likeness; 2]> {
        let own = self.likeness.as_deref().filter(|_| self.has_same_fields(stored))?;
        let other = parser::identities(view, stored)?.likeness.as_deref()?;
        (own.any_position == other.any_position).then_some([own, other])
    }

    /// Returns the newest version that is this schema, or else one whose id its clients have had before.
    ///
    /// Redpanda ignores where a map stands. Katomic 0.2 ignored how it is spelled, which is followed only for a client
    /// that cannot get a new version.
    fn find<'a>(&self, view: &View, among: &[&'a Arc<Version>], may_add: bool) -> Option<&'a Arc<Version>> {
        let form = usize::from(self.normalize);
        let had_id = |version: &Version| {
            self.resembles(view, &version.content).is_some_and(|[own, stored]| match version.origin {
                Some(Origin::Here) => false,
                Some(Origin::Elsewhere) if stored.has_maps_last => true,
                Some(Origin::Elsewhere) | None => !may_add && own.any_spelling[form] == stored.any_spelling[form],
            })
        };
        let holds_id = |version: &Version| {
            view.with_id(version.id).next().is_some_and(|it| parser::reads_alike(view, &it.content, &version.content))
        };
        let newest = |fits: &dyn Fn(&Version) -> bool| among.iter().copied().rfind(|it| fits(it) && holds_id(it));
        newest(&|version| self.matches(view, &version.content)).or_else(|| newest(&had_id))
    }

    /// Returns whether it can have the id of a stored schema.
    fn equals(&self, view: &View, stored: &Content) -> bool {
        (&self.content.metadata, &self.content.rule_set) == (&stored.metadata, &stored.rule_set)
            && self.matches(view, stored)
    }
}

impl Context<'_> {
    /// Checks the rights on a schema's references, and replaces their version −1 by the latest.
    pub(super) fn resolved(&self, submitted: &Content) -> Result<Content, Error> {
        let mut content = submitted.clone();
        for reference in &mut content.references {
            self.need(Describe, Some(&reference.subject))?;
            if reference.version == -1 {
                reference.version =
                    self.latest(&reference.subject, false).map_err(|_| parser::missing(reference))?.number;
            }
        }
        Ok(content)
    }

    fn wanted(&self, subject: &Name, submitted: &Submitted, parser: &mut Parser) -> Result<Wanted, Error> {
        let normalize = self.options.normalize || self.view.config(&Some(subject.clone())).normalize == Some(true);
        let mut content = self.resolved(&submitted.content)?;
        // With `normalize.schemas`, Java's serializer spells out map entries, but leaves them out of its indexes
        // (`ProtobufSchema.toMessageIndexes`). A descriptor in base64 cannot contain the option's name.
        if self.options.normalize
            && submitted.id.is_none_or(|id| id <= 0)
            && content.text.contains("map_entry")
            && let Ok(schema) = parser.parse(self.view, &content, Checks::Strict)
            && let Some(text) = schema.with_short_maps()
        {
            content.text = text.into();
        }
        Ok(Wanted { content, normalize, identity: None, likeness: None })
    }

    pub(super) fn look_up(&self, subject: &Name, submitted: &Submitted, parser: &mut Parser) -> Result<Answer, Error> {
        self.need(Describe, Some(subject))?;
        self.latest(subject, self.options.deleted)?;
        let mut wanted = self.wanted(subject, submitted, parser)?;
        let parsed = parser.parse(self.view, &wanted.content, Checks::Lenient);
        wanted.set_parsed(parsed.clone().ok());
        let versions: Vec<_> =
            self.view.versions(subject).filter(|it| self.options.deleted || !it.is_deleted).collect();
        if let Some(found) = wanted.find(self.view, &versions, false) {
            return Ok(Answer::version(found));
        }
        let normal = Some(parsed?.identity(true));
        let has_other_positions = versions.iter().any(|it| {
            wanted.resembles(self.view, &it.content).is_some()
                && parser::identity(self.view, &it.content, true) != normal
        });
        Err(Code::SchemaNotFound.with(if has_other_positions { OTHER_POSITIONS } else { "Schema not found" }))
    }

    pub(super) fn register(&self, subject: &Name, submitted: &Submitted, parser: &mut Parser) -> Result<Plan, Error> {
        self.need(Write, Some(subject))?;
        let (view, scope) = (self.view, Some(subject.clone()));
        let (is_import, latest) = (view.mode(&scope) == Mode::Import, view.live(subject).next_back());
        let id = submitted.id.filter(|id| is_import || *id > 0);
        let mut wanted = self.wanted(subject, submitted, parser)?;
        let parsed = parser.parse(view, &wanted.content, if is_import { Checks::Lenient } else { Checks::Strict });
        // An imported schema may fail the strict checks, and its producers still register it at every start.
        let leniently = || latest.and_then(|_| parser.parse(view, &wanted.content, Checks::Lenient).ok());
        let searched = parsed.clone().ok().or_else(leniently);
        wanted.set_parsed(searched);
        let is_meant = |it: &&Arc<Version>| {
            id.is_none_or(|id| id == it.id) && submitted.version.is_none_or(|number| number == it.number)
        };
        let meant: Vec<_> = view.live(subject).filter(is_meant).collect();
        if let Some(known) = wanted.find(view, &meant, view.mode(&scope) == Mode::ReadWrite) {
            return Ok(Answer::version(known).into());
        }
        self.need_writable(&scope)?;
        if is_import != id.is_some() {
            let why =
                if is_import { "is in import mode, which needs an id" } else { "takes an id only in import mode" };
            return Err(Code::NotPermitted.with(format!("Subject '{subject}' {why}.")));
        }
        let (schema, number) = (parsed?, self.number(subject, submitted.version, id)?);
        let content = &mut wanted.content;
        if !is_import {
            let mut references = content.references.iter();
            let gone = references.find(|it| view.version(&it.subject, it.version).is_none_or(|it| it.is_deleted));
            gone.map_or(Ok(()), |reference| Err(parser::missing(reference)))?;
            let reasons = self.incompatibilities(subject, None, &schema, parser)?.join("; ");
            if !reasons.is_empty() {
                let level = self.level(subject);
                let message = format!("The schema is incompatible with subject '{subject}' under {level}: {reasons}");
                return Err(Code::IncompatibleSchema.with(message));
            }
            content.metadata = content.metadata.take().or_else(|| latest?.content.metadata.clone());
            content.rule_set = content.rule_set.take().or_else(|| latest?.content.rule_set.clone());
        }
        content.text = schema.text(wanted.normalize).into();
        if wanted.normalize && !content.references.is_sorted() {
            let mut sorted = content.clone();
            sorted.references.sort();
            // An Avro reference may use the types of one before it.
            if parser::identity(view, &sorted, true) == wanted.identity {
                *content = sorted;
            }
        }
        let (id, content) = self.identify(wanted, id, parser)?;
        self.need_room(content.bytes())?;
        let origin = content.may_have_maps().then_some(if is_import { Origin::Elsewhere } else { Origin::Here });
        let version =
            Version { subject: subject.clone(), number, id, is_deleted: false, content, origin, offset: view.end };
        let record = Some(version.record()).filter(|it| it.bytes() <= RECORD_BYTES_MAX).ok_or_else(too_large)?;
        Ok(Plan::new(Answer::version(&Arc::new(version)), vec![record]))
    }

    /// Returns the number of a new version. An import, which has an id, may choose it.
    fn number(&self, subject: &Name, given: Option<i32>, id: Option<i32>) -> Result<i32, Error> {
        if let Some((number, id)) = given.zip(id) {
            return match self.view.version(subject, number).filter(|other| other.id != id) {
                Some(other) => Err(Code::NotPermitted.with(format!("Version {number} exists, with id {}.", other.id))),
                None => Ok(number),
            };
        }
        let last = self.latest(subject, true).map_or(0, |version| version.number);
        let next = last.checked_add(1).filter(|next| given.is_none_or(|given| given == *next));
        next.ok_or_else(|| {
            Code::InvalidVersion.with(format!("The new version must be {}, and below 2^31.", i64::from(last) + 1))
        })
    }

    /// Returns a schema's id and the content to store. An id that exists keeps its text.
    fn identify(&self, wanted: Wanted, given: Option<i32>, parser: &mut Parser) -> Result<(i32, Arc<Content>), Error> {
        let is_equal = |version: &&Arc<Version>| wanted.equals(self.view, &version.content);
        let mut is_new = |identity| !parser.seen.may_have(self.view, &wanted.content, &identity, parser::identity);
        let holder = match given {
            Some(id) => self.view.with_id(id).next(),
            None if wanted.identity.is_some_and(&mut is_new) => None,
            None => self.view.schemas().find(is_equal),
        };
        match (holder, given.or(self.view.last_id.checked_add(1))) {
            (Some(holder), _) if is_equal(&holder) => Ok((holder.id, holder.content.clone())),
            (Some(holder), _) => Err(Code::NotPermitted.with(format!("Another schema has the id {}.", holder.id))),
            (None, Some(id)) => Ok((id, Arc::new(wanted.content))),
            (None, None) => Err(Code::StoreError.with(format!("No id is left: {} has been used.", i32::MAX))),
        }
    }
}
