//! Answers the `GET` requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use uuid::Uuid;

use super::answer::{Answer, Shown};
use super::decider::Decider;
use super::error::{Code, Error};
use super::names::{is_in, listed, split};
use super::request::{Read, Shape};
use super::values::{Content, Scope, Version};
use crate::schemas::Format;
use crate::types::acl::Operation::Describe;
use crate::types::trees::CollectTree;

impl<'a> Decider<'a> {
    /// Answers a read, with every schema as text.
    pub fn read(&self, read: &Read) -> Result<Answer, Error> {
        let (view, options) = (self.view, self.options);
        if let Read::Versions(subject) | Read::Version(subject, ..) | Read::ReferencedBy(subject, _) = read {
            self.need(Describe, Some(subject))?;
        }
        let is_wanted = |subject: &str| options.subject_prefix.is_prefix_of(subject) && self.sees(subject);
        Ok(match read {
            Read::Formats => Answer::Json(json!(Format::ALL.map(Format::name))),
            Read::Acls => Answer::Json(json!([])),
            Read::Schemas => {
                let subjects = view.subjects().keys().filter(|subject| is_wanted(subject));
                let all = subjects.flat_map(|subject| {
                    let mut own = view.versions(subject).filter(|it| self.lists(it.is_deleted));
                    let latest = own.next_back();
                    own.take_while(|_| !options.latest_only).chain(latest)
                });
                Answer::Many(self.page(all.map(|version| Shown::new(version, Shape::Version))))
            }
            Read::Contexts => Answer::Names(self.page(self.list_contexts())),
            Read::Id(id, shape) => self.found(self.by_id(*id)?, *shape),
            Read::Guid(guid) => self.found(self.by_guid(*guid)?[0], Shape::Schema),
            Read::IdsOfGuid(guid) => {
                let ids = self.by_guid(*guid)?.iter().map(|it| it.schema_id()).collect_tree::<BTreeSet<_>>();
                let rows = ids.iter().map(|(context, id)| json!({ "context": listed(context), "id": id }));
                Answer::Json(self.page(rows).into())
            }
            Read::SubjectsOfId(id) => Answer::Names(
                self.page(self.users(*id)?.iter().map(|it| it.subject.clone()).collect_tree::<BTreeSet<_>>()),
            ),
            Read::VersionsOfId(id) => {
                Answer::Many(self.page(self.users(*id)?.iter().map(|it| Shown::new(it, Shape::Place))))
            }
            Read::Subjects => {
                let found = view.subjects().iter().filter(|(name, live)| self.lists(**live == 0) && is_wanted(name));
                Answer::Names(self.page(found.map(|(name, _)| name.clone())))
            }
            Read::Versions(subject) => {
                self.latest(subject, options.deleted || options.deleted_only)?;
                let found = view.versions(subject).filter(|it| self.lists(it.is_deleted));
                Answer::Numbers(self.page(found.map(|version| version.number)))
            }
            Read::Version(subject, which, shape) => {
                self.one(self.select(subject, *which, options.deleted)?, *shape, false)
            }
            Read::ReferencedBy(subject, which) => {
                let found =
                    self.select(subject, *which, options.deleted).or_else(|_| self.select(subject, *which, true))?;
                let users = self.referrers(subject, Some(found.number));
                let users = users.filter(|it| self.lists(it.is_deleted) && self.sees(&it.subject));
                Answer::Numbers(self.page(users.map(|version| version.id).collect_tree::<BTreeSet<_>>()))
            }
            Read::Config(scope) => self.get_config(scope)?,
            Read::Mode(scope) => self.get_mode(scope)?,
        })
    }

    fn lists(&self, is_deleted: bool) -> bool {
        if self.options.deleted_only { is_deleted } else { self.options.deleted || !is_deleted }
    }

    fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        items.into_iter().skip(self.options.offset).take(self.options.limit.unwrap_or(usize::MAX)).collect()
    }

    /// Returns the context in which the client looks for an id or a GUID first.
    fn own_context(&self) -> &'a Scope {
        self.options.subject.context.as_ref().unwrap_or(&None)
    }

    fn found(&self, version: &Arc<Version>, shape: Shape) -> Answer {
        self.one(version, shape, !is_in(&version.subject, self.own_context()))
    }

    /// Shows a version. A client that does not know its context needs the references qualified.
    fn one(&self, version: &Arc<Version>, shape: Shape, is_elsewhere: bool) -> Answer {
        if version.content.references.is_empty() || !(is_elsewhere || self.options.qualifies_references) {
            return Answer::One(Shown::new(version, shape));
        }
        let mut content = Content { given_guid: Some(version.content.guid()), ..Content::clone(&version.content) };
        let names_default = is_elsewhere || !is_in(&version.subject, &None);
        content.references.iter_mut().for_each(|reference| reference.qualify(names_default));
        Answer::One(Shown::new(&Arc::new(Version { content: Arc::new(content), ..Version::clone(version) }), shape))
    }

    /// Returns whether a read by id or GUID has found its first choice, so that no newer schema can take its place.
    pub fn is_settled(&self, answer: &Answer) -> bool {
        let Answer::One(Shown { version, .. }) = answer else { return true };
        let wanted = &self.options.subject;
        is_in(&version.subject, self.own_context())
            && (wanted.context.is_some() || wanted.subject.is_empty() || *version.subject == *wanted.subject)
    }

    /// Returns the versions with a GUID that the client may read, and at least one. Those of its context are first.
    pub(super) fn by_guid(&self, guid: Uuid) -> Result<Vec<&'a Arc<Version>>, Error> {
        let mut all = self.view.with_guid(guid);
        all.sort_by_key(|it| !is_in(&it.subject, self.own_context()));
        let first = *all.first().ok_or_else(|| Code::SchemaNotFound.with(format!("Schema {guid} not found")))?;
        all.retain(|it| self.sees(&it.subject));
        if all.is_empty() {
            self.need_schema(first, guid)?;
            all.push(first);
        }
        Ok(all)
    }

    /// Returns the version of the client's subject that has an id.
    fn of_own_subject(&self, id: i32) -> Option<&'a Arc<Version>> {
        let (view, wanted) = (self.view, &self.options.subject);
        let of_subject =
            |context: &Scope| view.with_id((context.clone(), id)).find(|it| split(&it.subject).1 == wanted.subject);
        match &wanted.context {
            _ if wanted.subject.is_empty() => None,
            Some(context) => of_subject(context),
            None => view.contexts().find_map(of_subject),
        }
    }

    /// Returns whether the client's subject has an id.
    pub fn subject_has(&self, id: i32) -> bool {
        self.of_own_subject(id).is_some()
    }

    /// Returns the version that has an id's schema, if the client may read one subject with that id.
    pub(super) fn by_id(&self, id: i32) -> Result<&'a Arc<Version>, Error> {
        // Deserializers send their subject. It decides between contexts, and between schemas that claim one id.
        let (view, own) = (self.view, self.of_own_subject(id));
        let found = own.or_else(|| view.with_id((self.own_context().clone(), id)).next());
        let found = found.ok_or_else(|| Code::SchemaNotFound.with(format!("Schema {id} not found")))?;
        if !view.with_id(found.schema_id()).any(|it| self.sees(&it.subject) && it.content == found.content) {
            self.need_schema(found, id)?;
        }
        Ok(found)
    }

    /// Checks the right to read a version, without naming its subject.
    fn need_schema(&self, found: &Version, id: impl std::fmt::Display) -> Result<(), Error> {
        let message =
            format!("This needs an ACL with the right `describe` on the topic of a subject with schema {id}.");
        self.need(Describe, Some(&found.subject)).map_err(|_| Code::Forbidden.with(message))
    }

    /// Returns the versions with an id that a list shows, by subject and number.
    fn users(&self, id: i32) -> Result<Vec<&'a Arc<Version>>, Error> {
        let id = self.by_id(id)?.schema_id();
        let mut all: Vec<_> =
            self.view.with_id(id).filter(|it| self.lists(it.is_deleted) && self.sees(&it.subject)).collect();
        all.sort_by_key(|version| (&version.subject, version.number));
        Ok(all)
    }

    /// Returns the versions that reference one version of a subject, or any.
    pub(super) fn referrers(&self, subject: &str, number: Option<i32>) -> impl Iterator<Item = &'a Arc<Version>> {
        self.view.all().filter(move |version| {
            let mut references = version.content.references.iter();
            references.any(|it| *it.subject == *subject && number.is_none_or(|number| number == it.version))
        })
    }
}
