//! Answers the `GET` requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;

use super::answer::{Answer, Shown};
use super::context::Context;
use super::error::{Code, Error};
use super::request::{Read, Shape};
use super::values::Version;
use crate::schemas::Format;
use crate::types::acl::Operation::Describe;
use crate::types::trees::CollectTree;

impl<'a> Context<'a> {
    /// Answers a read, with every schema as text.
    pub fn read(&self, read: &Read) -> Result<Answer, Error> {
        let (view, options) = (self.view, self.options);
        if let Read::Versions(subject) | Read::Version(subject, ..) | Read::ReferencedBy(subject, _) = read {
            self.need(Describe, Some(subject))?;
        }
        let is_wanted = |subject: &str| subject.starts_with(&options.subject_prefix) && self.sees(subject);
        Ok(match read {
            Read::Formats => Answer::Json(json!(Format::ALL.map(Format::name))),
            Read::Schemas => {
                let subjects = view.subjects().keys().filter(|subject| is_wanted(subject));
                let all = subjects.flat_map(|subject| {
                    let mut own = view.versions(subject).filter(|it| self.lists(it.is_deleted));
                    let latest = own.next_back();
                    own.take_while(|_| !options.latest_only).chain(latest)
                });
                Answer::Many(self.page(all.map(|version| Shown::new(version, Shape::Version))))
            }
            Read::Id(id, shape) => Answer::One(Shown::new(self.by_id(*id)?, *shape)),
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
                Answer::One(Shown::new(self.select(subject, *which, options.deleted)?, *shape))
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

    /// Returns the version that has an id's schema, if the client may read one subject with that id.
    fn by_id(&self, id: i32) -> Result<&'a Arc<Version>, Error> {
        let first = self.view.with_id(id).next();
        let first = first.ok_or_else(|| Code::SchemaNotFound.with(format!("Schema {id} not found")))?;
        // Deserializers send their subject. It only decides between schemas that claim one id.
        let own = self.options.subject.as_ref().and_then(|name| self.view.with_id(id).find(|it| it.subject == *name));
        let found = own.unwrap_or(first);
        if !self.view.with_id(id).any(|it| self.sees(&it.subject) && it.content == found.content) {
            let message = format!("This needs the right `describe` on the topic of a subject with schema {id}.");
            self.need(Describe, Some(&found.subject)).map_err(|_| Code::Forbidden.with(message))?;
        }
        Ok(found)
    }

    /// Returns the versions with an id that a list shows, by subject and number.
    fn users(&self, id: i32) -> Result<Vec<&'a Arc<Version>>, Error> {
        self.by_id(id)?;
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
