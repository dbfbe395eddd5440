//! Registers and looks up schemas. An equal schema has one id in all subjects of a context.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::answer::Answer;
use super::decider::{Decider, Plan};
use super::error::{Code, Error};
use super::names::context_of;
use super::parser::{self, Parser};
use super::records::Record;
use super::request::{RECORD_BYTES_MAX, Submitted, too_large};
use super::values::{Content, Identities, Mode, Name, Origin, Scope, Version};
use super::view::View;
use crate::schemas::{Checks, Format, Identity, Likeness, Schema};
use crate::types::acl::Operation::{Describe, Write};

const OTHER_POSITIONS: &str = "Schema not found. A version differs only in how or where it declares a map, which \
                               changes the indexes of nested messages. Register this schema too.";

/// A schema that is searched among the stored ones.
struct Wanted {
    content: Content,
    normalize: bool,
    /// `None` if it cannot be parsed. Then only the same text matches, which another registry may have stored.
    identities: Option<Identities>,
}

impl Wanted {
    fn set_parsed(&mut self, schema: Option<Arc<Schema>>) {
        self.identities = schema.as_deref().map(Identities::from);
    }

    fn identity(&self) -> Option<Identity> {
        self.identities.as_ref().map(|own| own.exact[usize::from(self.normalize)])
    }

    /// Returns whether a stored schema has all that the request has given beside the text.
    fn has_same_fields(&self, stored: &Content) -> bool {
        let own = &self.content;
        let has_references = own.references == stored.references
            || self.normalize
                && own.references.len() == stored.references.len()
                && BTreeSet::from_iter(&own.references) == BTreeSet::from_iter(&stored.references);
        has_references && self.has_same_annotations(stored)
    }

    fn has_same_annotations(&self, stored: &Content) -> bool {
        let own = &self.content;
        own.format == stored.format
            && (own.metadata.is_none() || own.metadata == stored.metadata)
            && (own.rule_set.is_none() || own.rule_set == stored.rule_set)
    }

    /// Returns whether a stored schema is this one, in all that the request has given.
    fn matches(&self, view: &View, stored: &Content) -> bool {
        self.has_same_fields(stored) && (self.content.text == stored.text || self.has_identity_of(view, stored))
    }

    fn has_identity_of(&self, view: &View, stored: &Content) -> bool {
        self.identity().is_some_and(|own| parser::identity(view, stored, self.normalize) == Some(own))
    }

    /// Returns the first of some equal versions that is also spelled alike, or else the first. An earlier release or
    /// another registry may have given them several ids.
    fn closest<'a>(&self, view: &View, equal: impl Iterator<Item = &'a Arc<Version>>) -> Option<&'a Arc<Version>> {
        let spelling = |of: Option<&Identities>| of.map(|it| it.spellings[usize::from(self.normalize)]);
        let is_alike = |stored: &Content| {
            self.content.text == stored.text
                || spelling(parser::identities(view, stored)) == spelling(self.identities.as_ref())
        };
        let mut equal = equal.peekable();
        let first = equal.peek().copied();
        equal.find(|it| is_alike(&it.content)).or(first)
    }

    /// Returns the likenesses of this schema and a stored one, if both are Protobuf.
    fn likenesses<'a>(&'a self, view: &View, stored: &'a Content) -> Option<[&'a Likeness; 2]> {
        let own = self.identities.as_ref()?.likeness.as_deref().filter(|_| self.has_same_fields(stored))?;
        Some([own, parser::identities(view, stored)?.likeness.as_deref()?])
    }

    /// Returns whether the clients of this schema expect the id of a version that is not equal.
    ///
    /// Katomic 0.2 ignored how a map is spelled, which is followed only for a client that cannot get a new version.
    fn resembles(&self, view: &View, version: &Version, may_add: bool) -> bool {
        let (form, stored) = (usize::from(self.normalize), &*version.content);
        // A generated Avro class has the referenced types in its own schema.
        if self.content.format == Format::Avro && self.content.references.is_empty() {
            return self.has_same_annotations(stored) && self.has_identity_of(view, stored);
        }
        self.likenesses(view, stored).is_some_and(|[own, stored]| match version.origin {
            _ if own.is_descriptor_of(stored) => true,
            Some(Origin::Here) => false,
            Some(Origin::Elsewhere) => own.is_stored_as(stored, self.normalize, may_add),
            None if may_add => false,
            None => own.any_spelling[form] == stored.any_spelling[form] || own.is_printed_by_confluent_as(stored),
        })
    }

    /// Returns the newest version that is this schema, or else one that resembles it.
    fn find<'a>(&self, view: &View, among: &[&'a Arc<Version>], may_add: bool) -> Option<&'a Arc<Version>> {
        let holds_id = |version: &Version| {
            view.with_id(version.schema_id())
                .next()
                .is_some_and(|it| parser::reads_alike(view, &it.content, &version.content))
        };
        let newest = || among.iter().copied().rev();
        self.closest(view, newest().filter(|it| self.matches(view, &it.content) && holds_id(it)))
            .or_else(|| newest().find(|it| self.resembles(view, it, may_add) && holds_id(it)))
    }

    /// Returns whether it can have the id of a stored schema.
    fn equals(&self, view: &View, stored: &Content) -> bool {
        (&self.content.metadata, &self.content.rule_set) == (&stored.metadata, &stored.rule_set)
            && self.matches(view, stored)
    }
}

impl Decider<'_> {
    /// Resolves a schema's references, checks the rights on them, and replaces their version −1 by the latest.
    pub(super) fn resolved(&self, subject: &Name, submitted: &Content) -> Result<Content, Error> {
        let mut content = submitted.clone();
        for reference in &mut content.references {
            reference.resolve(&context_of(subject));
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
        let mut content = self.resolved(subject, &submitted.content)?;
        // With `normalize.schemas`, Java's serializer spells out map entries, but leaves them out of its indexes
        // (`ProtobufSchema.toMessageIndexes`). A descriptor in base64 cannot contain the option's name.
        if self.options.normalize
            && submitted.id.is_none_or(|id| id <= 0)
            && content.text.contains("map_entry")
            && let Ok(schema) = self.parse_next(subject, &content, parser)
            && let Some((short, last)) = schema.with_short_maps().zip(schema.with_maps_last())
        {
            // Readers of the descriptor agree with those indexes only if the maps are last. But an id that the
            // subject may have given to the text with `map<,>` comes first.
            content.text = short.into();
            let identity = parser.parse(self.view, &content, Checks::Lenient)?.identity(true);
            let is_short = |it: &Version| parser::identity(self.view, &it.content, true) == Some(identity);
            if !self.view.versions(subject).any(|it| it.origin.is_none() || is_short(it)) {
                content.text = last.into();
            }
        }
        Ok(Wanted { content, normalize, identities: None })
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
            wanted.likenesses(self.view, &it.content).is_some_and(|[own, stored]| own.has_other_maps(stored))
                && parser::identity(self.view, &it.content, true) != normal
        });
        Err(Code::SchemaNotFound.with(if has_other_positions { OTHER_POSITIONS } else { "Schema not found" }))
    }

    pub(super) fn register(&self, subject: &Name, submitted: &Submitted, parser: &mut Parser) -> Result<Plan, Error> {
        self.need(Write, Some(subject))?;
        let (view, scope) = (self.view, Some(subject.clone()));
        let declaration = self.declare(&context_of(subject))?;
        let (is_import, latest) = (view.mode(&scope) == Mode::Import, view.live(subject).next_back());
        let id = submitted.id.filter(|id| is_import || *id > 0);
        let mut wanted = self.wanted(subject, submitted, parser)?;
        let parsed = if is_import {
            parser.parse(view, &wanted.content, Checks::Lenient)
        } else {
            self.parse_next(subject, &wanted.content, parser)
        };
        // An imported schema may fail the strict checks, and its producers still register it at every start.
        let leniently = || latest.and_then(|_| parser.parse(view, &wanted.content, Checks::Lenient).ok());
        let searched = parsed.clone().ok().or_else(leniently);
        wanted.set_parsed(searched);
        let is_meant = |it: &&Arc<Version>| {
            id.is_none_or(|id| id == it.id) && submitted.version.is_none_or(|number| number == it.number)
        };
        let meant: Vec<_> = view.live(subject).filter(is_meant).collect();
        let known = wanted.find(view, &meant, view.mode(&scope) == Mode::ReadWrite);
        if let Some(known) = known.filter(|known| !self.needs_own_version(&wanted, known)) {
            return Ok(Answer::version(known).into());
        }
        let fallback = known.map(Answer::version);
        match self.add(subject, wanted, parsed, (submitted.version, id), parser) {
            Ok((answer, record)) => {
                Ok(Plan { fallback, ..Plan::new(answer, declaration.into_iter().chain([record]).collect()) })
            }
            Err(error) => fallback.map(Plan::from).ok_or(error),
        }
    }

    /// Returns whether readers would take a client's nested messages for others under the id that it has had.
    ///
    /// It keeps that id if a new version would make an old schema the latest: this one, or one that imports it.
    fn needs_own_version(&self, wanted: &Wanted, known: &Version) -> bool {
        let holds = |version: &Version, test: fn(&Likeness, &Likeness) -> bool| {
            wanted.likenesses(self.view, &version.content).is_some_and(|[own, stored]| test(own, stored))
        };
        known.origin == Some(Origin::Elsewhere)
            && holds(known, Likeness::is_misread_as)
            && self.latest(&known.subject, false).is_ok_and(|latest| holds(latest, Likeness::has_other_maps))
            && self.referrers(&known.subject, Some(known.number)).all(|it| it.is_deleted)
    }

    /// Returns the answer and the record for a new version. The request may have given its number and its id.
    fn add(
        &self,
        subject: &Name,
        mut wanted: Wanted,
        parsed: Result<Arc<Schema>, Error>,
        (number, id): (Option<i32>, Option<i32>),
        parser: &mut Parser,
    ) -> Result<(Answer, Record), Error> {
        let (view, scope) = (self.view, Some(subject.clone()));
        let (is_import, latest) = (view.mode(&scope) == Mode::Import, view.live(subject).next_back());
        self.need_writable(&scope)?;
        if is_import != id.is_some() {
            let why =
                if is_import { "is in import mode, which needs an id" } else { "takes an id only in import mode" };
            return Err(Code::NotPermitted.with(format!("Subject '{subject}' {why}.")));
        }
        let (schema, number) = (parsed?, self.number(subject, number, id)?);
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
            if parser::identity(view, &sorted, true) == Some(schema.identity(true)) {
                *content = sorted;
            }
        }
        let (id, content) = self.identify(&context_of(subject), wanted, id, parser)?;
        self.need_room(content.bytes())?;
        let origin = content.has_origin().then_some(if is_import { Origin::Elsewhere } else { Origin::Here });
        let version =
            Version { subject: subject.clone(), number, id, is_deleted: false, content, origin, offset: view.end };
        let record = Some(version.record()).filter(|it| it.bytes() <= RECORD_BYTES_MAX).ok_or_else(too_large)?;
        Ok((Answer::version(&Arc::new(version)), record))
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
    fn identify(
        &self,
        context: &Scope,
        wanted: Wanted,
        given: Option<i32>,
        parser: &mut Parser,
    ) -> Result<(i32, Arc<Content>), Error> {
        let is_equal = |version: &&Arc<Version>| wanted.equals(self.view, &version.content);
        let mut is_new = |identity| !parser.seen.may_have(self.view, &wanted.content, &identity, parser::identity);
        let holder = match given {
            Some(id) => self.view.with_id((context.clone(), id)).next(),
            None if wanted.identity().is_some_and(&mut is_new) => None,
            None => wanted.closest(self.view, self.view.schemas(context).filter(is_equal)),
        };
        match (holder, given.or(self.last_id(context).checked_add(1))) {
            (Some(holder), _) if is_equal(&holder) => Ok((holder.id, holder.content.clone())),
            (Some(holder), _) => Err(Code::NotPermitted.with(format!("Another schema has the id {}.", holder.id))),
            (None, Some(id)) => Ok((id, Arc::new(wanted.content.with_distinct_guid(self.view)))),
            (None, None) => Err(Code::StoreError.with(format!("No id is left: {} has been used.", i32::MAX))),
        }
    }
}
