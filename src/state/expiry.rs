//! Expires idle producer ids, transactional ids and offsets. The leader lists them in an entry, so that replicas agree.
//!
//! The lists are only candidates: anything used at or after `idle_since_ms` is kept.
//!
//! A transactional id expires after `transactional.id.expiration.ms` without use, unless its transaction can still
//! commit. A leftover begin marker does not keep the id, or the ids of crashed producers would accumulate.
//!
//! From feature level 4 on, an id without an open transaction loses its sequence numbers after
//! `producer.id.expiration.ms`. Its producer can still retry its last commit, and continue, under TV1 at any sequence.
//! Ids and sequences expire earlier if their budget is nearly used.

use super::command::{DeletedOffsets, Expire, FeatureLevel};
use super::groups::{GroupAction, GroupChange};
use super::transactions::TransactionalId;
use super::{At, Machine};

impl Machine {
    pub(super) fn apply_expire(&mut self, at: At, expire: &Expire) {
        let since_ms = expire.idle_since_ms;
        for id in &expire.transactional_ids {
            // An open begin marker does not keep an id, because that of a crashed producer would then never expire.
            if self.transactions.get(id).is_some_and(|id| id.last_used_ms < since_ms) {
                self.transactions.forget(id, &mut self.producers);
            }
        }
        for producer_id in expire.producers.iter().copied() {
            let is_idle = self.producers.get(producer_id).is_none_or(|state| state.last_used_ms < since_ms);
            if !is_idle || !self.may_expire_sequences(producer_id) {
                continue;
            }
            match self.transactions.writer(producer_id) {
                Some((_, id)) if id.producer.producer_id == producer_id => self.producers.clear(id.producer),
                Some(_) => self.producers.remove(producer_id),
                None => {
                    self.producers.remove(producer_id);
                    self.transactions.disown(producer_id);
                }
            }
        }
        self.group_offsets.apply_expire(&expire.offsets, since_ms, &self.topics);
        self.expire_in_archive(at);
    }

    /// Returns whether a producer id may lose its sequences. A transactional producer must be able to go on without
    /// them, and must have no transaction that has not ended.
    pub(crate) fn may_expire_sequences(&self, producer_id: i64) -> bool {
        self.transactions.writer(producer_id).is_none_or(|(name, TransactionalId { producer, open_begin, .. })| {
            self.feature_level >= FeatureLevel::AGEING
                && open_begin.is_none()
                && self.transactions.replicated_stage(name).is_none()
                && self.producers.may_clear(*producer)
        })
    }

    /// Applies a change of a group's members, and remembers until when the group had any.
    pub(crate) fn apply_group_change(&mut self, now_ms: i64, change: &GroupChange) {
        let (id, before) = (&change.group, self.groups.last_member_ms(&change.group, now_ms));
        match change.action {
            GroupAction::Update(_) => self.group_offsets.numbering.note_members(id, now_ms),
            GroupAction::Delete if self.groups.get(id).is_some() => {
                self.group_offsets.numbering.note_group_removal(id, now_ms)
            }
            GroupAction::Delete | GroupAction::Stage => {}
        }
        self.groups.apply(change);
        if self.feature_level >= FeatureLevel::AGEING {
            self.groups.note_change(id, now_ms);
            if let Some(last_ms) = before.filter(|_| self.groups.get(id).is_none()) {
                self.group_offsets.keep_from(id, last_ms);
            }
        }
    }

    /// Applies DeleteGroups and OffsetDelete.
    pub(super) fn apply_delete_offsets(&mut self, at: At, gone: &[DeletedOffsets]) {
        for DeletedOffsets { group, partitions } in gone {
            if partitions.is_none() && self.groups.apply_delete(group) {
                self.group_offsets.numbering.note_group_removal(group, at.now_ms);
            }
        }
        gone.iter().for_each(|it| self.await_offsets_of(at, &it.group));
        self.group_offsets.apply_delete(gone);
    }

    /// Counts every group as one that has had members until now, because the state does not say otherwise.
    pub(super) fn restart_group_retention(&mut self, now_ms: i64) {
        if self.groups.iter().next().is_some() || self.group_offsets.iter().next().is_some() {
            self.groups.vacancies.known_from_ms = Some(now_ms);
        }
    }
}
