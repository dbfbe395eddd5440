//! Soft and hard deletes. A soft-deleted version leaves its subject, and is still served by id.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;

use super::answer::Answer;
use super::decider::{Decider, Plan};
use super::error::{Code, Error};
use super::names::{context_of, is_in, listed};
use super::parser::reads_alike;
use super::records::{Key, Record};
use super::request::Selector;
use super::values::{Mode, Name, SchemaId, Version};
use crate::types::acl::Operation::Delete;

/// A hard delete ends its batch after this many bytes of tombstones. They are also fewer than one write may have.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

impl Decider<'_> {
    fn may_delete(&self, subject: &Name) -> Result<(), Error> {
        self.need(Delete, Some(subject))?;
        if self.options.permanent {
            self.need_trust()?;
        }
        self.need_writable(&Some(subject.clone()))
    }

    /// Fails if a version that stays references this version, or with `None` this subject.
    fn need_unreferenced(&self, subject: &Name, number: Option<i32>) -> Result<(), Error> {
        let stays = |it: &&Arc<Version>| it.subject != *subject || number.is_some_and(|number| number != it.number);
        let user = self.referrers(subject, number).filter(stays).find(|it| self.options.permanent || !it.is_deleted);
        user.map_or(Ok(()), |user| {
            let state = if user.is_deleted { "soft-deleted " } else { "" };
            let (context, id) = user.schema_id();
            let place = if is_in(subject, &context) { String::new() } else { format!(" in '{}'", listed(&context)) };
            Err(Code::Referenced.with(format!("The {state}schema with id {id}{place} references '{subject}'.")))
        })
    }

    pub(super) fn delete_subject(&self, subject: &Name) -> Result<Plan, Error> {
        self.may_delete(subject)?;
        let last = self.latest(subject, true)?.number;
        let live: Vec<i32> = self.view.live(subject).map(|version| version.number).collect();
        let codes = [Code::SubjectSoftDeleted, Code::SubjectNotSoftDeleted];
        self.need_order(&format!("Subject '{subject}'"), live.is_empty(), codes)?;
        self.need_unreferenced(subject, None)?;
        if self.options.permanent {
            let all: Vec<_> = self.view.versions(subject).collect();
            return self.erase(subject, &all, Answer::Numbers(all.iter().map(|it| it.number).collect()));
        }
        // It replaces any earlier record with this key, so it must cover that one's versions too.
        let record = Key::DeleteSubject(subject.clone()).with(&json!({ "subject": subject, "version": last }));
        let mut records = vec![record];
        records.extend(self.view.unset(&Key::Config(Some(subject.clone()))));
        // In a read-only context, the hard delete needs the subject's own mode.
        if self.view.mode(&context_of(subject)) != Mode::ReadOnly {
            records.extend(self.view.unset(&Key::Mode(Some(subject.clone()))));
        }
        Ok(Plan::new(Answer::Numbers(live), records))
    }

    pub(super) fn delete_version(&self, subject: &Name, which: Selector) -> Result<Plan, Error> {
        self.may_delete(subject)?;
        let version = self.select(subject, which, self.options.permanent || which != Selector::Latest)?;
        let codes = [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted];
        self.need_order(&format!("Version {} of subject '{subject}'", version.number), version.is_deleted, codes)?;
        self.need_unreferenced(subject, Some(version.number))?;
        let answer = Answer::Json(version.number.into());
        if self.options.permanent {
            return self.erase(subject, &[version], answer);
        }
        let mut records = vec![Version { is_deleted: true, ..Version::clone(version) }.record()];
        // Compaction removes the version's earlier record, and no rival may then come first.
        let rivals = self.view.rivals(version.schema_id()).filter(|it| it.key() != version.key());
        records.extend(rivals.map(|it| it.record()));
        // As in Redpanda, the mode stays, so that an import can go on after a deleted version.
        if self.view.live(subject).nth(1).is_none() {
            records.extend(self.view.unset(&Key::Config(Some(subject.clone()))));
        }
        Ok(Plan::new(answer, records))
    }

    /// Returns the records that keep the ids of erased versions from passing to other schemas that have claimed them.
    fn keep_ids(&self, erased: &[&Arc<Version>]) -> Result<Vec<Record>, Error> {
        let (view, mut records) = (self.view, Vec::new());
        let (ids, keys): (BTreeSet<SchemaId>, BTreeSet<Key>) =
            erased.iter().map(|it| (it.schema_id(), it.key())).unzip();
        for holder in ids.iter().filter_map(|id| view.with_id(id.clone()).next()) {
            let staying = view.with_id(holder.schema_id()).filter(|it| !keys.contains(&it.key()));
            let (heirs, rivals): (Vec<_>, Vec<_>) =
                staying.partition(|it| reads_alike(view, &it.content, &holder.content));
            if let ([], [rival, ..]) = (&heirs[..], &rivals[..]) {
                let name =
                    if self.sees(&rival.subject) { format!("'{}'", rival.subject) } else { "a subject".to_owned() };
                let claim = format!("Version {} of {name} claims the id {} for another schema", rival.number, rival.id);
                return Err(Code::NotPermitted.with(format!("{claim}. Delete that permanently first.")));
            }
            records.extend(rivals.iter().map(|it| it.record()));
        }
        for (key, _) in view.lost.iter().filter(|(_, id)| ids.contains(*id)) {
            if matches!(key, Key::Schema(subject, number) if view.version(subject, *number).is_none()) {
                records.extend(view.tombstones(key));
            }
        }
        Ok(records)
    }

    /// Fails unless this is the first soft delete, or a hard delete after that.
    fn need_order(&self, what: &str, is_deleted: bool, [already, not_yet]: [Code; 2]) -> Result<(), Error> {
        match (is_deleted, self.options.permanent) {
            (true, false) => Err(already.with(format!("{what} is soft-deleted already; permanent=true removes it."))),
            (false, true) => Err(not_yet.with(format!("{what} must first be deleted without permanent=true."))),
            _ => Ok(()),
        }
    }

    /// Deletes versions for good, and with a subject's last ones its level and its mode.
    fn erase(&self, subject: &Name, versions: &[&Arc<Version>], answer: Answer) -> Result<Plan, Error> {
        // Compaction may remove the record with the highest id.
        let next_id = i64::from(self.last_id(&context_of(subject))) + 1;
        let mut records = vec![Key::Noop(context_of(subject)).with(&json!({ "nextId": next_id }))];
        records.extend(self.keep_ids(versions)?);
        let mut bytes = 0;
        // The newest go first, because they may reference older ones.
        for version in versions.iter().rev() {
            if bytes > TOMBSTONE_BYTES_MAX {
                return Ok(Plan { is_partial: true, ..Plan::new(answer, records) });
            }
            let own = self.view.tombstones(&version.key());
            bytes += own.iter().map(Record::bytes).sum::<usize>();
            records.extend(own);
        }
        if self.view.versions(subject).nth(versions.len()).is_none() {
            let scope = Some(subject.clone());
            let keys = [Key::DeleteSubject(subject.clone()), Key::Config(scope.clone()), Key::Mode(scope)];
            records.extend(keys.iter().flat_map(|key| self.view.tombstones(key)));
        }
        Ok(Plan::new(answer, records))
    }
}
