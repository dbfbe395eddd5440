//! Soft and hard deletes. A soft-deleted version leaves its subject, and is still served by id.

use std::sync::Arc;

use serde_json::json;

use super::answer::Answer;
use super::context::{Context, Plan};
use super::error::{Code, Error};
use super::records::{Key, Record};
use super::request::Selector;
use super::values::{Name, Version};
use crate::types::acl::Operation::Delete;

/// A hard delete ends its batch after this many bytes of tombstones. They are also fewer than one write may have.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

impl Context<'_> {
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
            Err(Code::Referenced.with(format!("The {state}schema with id {} references '{subject}'.", user.id)))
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
            return Ok(self.erase(subject, &all, Answer::Numbers(all.iter().map(|it| it.number).collect())));
        }
        // It replaces any earlier record with this key, so it must cover that one's versions too.
        let record = Key::DeleteSubject(subject.clone()).with(&json!({ "subject": subject, "version": last }));
        Ok(Plan::new(Answer::Numbers(live), vec![record]))
    }

    pub(super) fn delete_version(&self, subject: &Name, which: Selector) -> Result<Plan, Error> {
        self.may_delete(subject)?;
        let version = self.select(subject, which, self.options.permanent || which != Selector::Latest)?;
        let codes = [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted];
        self.need_order(&format!("Version {} of subject '{subject}'", version.number), version.is_deleted, codes)?;
        self.need_unreferenced(subject, Some(version.number))?;
        let answer = Answer::Json(version.number.into());
        if self.options.permanent {
            return Ok(self.erase(subject, &[version], answer));
        }
        Ok(Plan::new(answer, vec![Version { is_deleted: true, ..Version::clone(version) }.record()]))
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
    fn erase(&self, subject: &Name, versions: &[&Arc<Version>], answer: Answer) -> Plan {
        // Compaction may remove the record with the highest id.
        let mut records = vec![Key::Noop.with(&json!({ "nextId": i64::from(self.view.last_id) + 1 }))];
        let mut bytes = 0;
        // The newest go first, because they may reference older ones.
        for version in versions.iter().rev() {
            if bytes > TOMBSTONE_BYTES_MAX {
                return Plan { answer, records, is_partial: true };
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
        Plan::new(answer, records)
    }
}
