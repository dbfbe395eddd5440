//! Aborts transactions whose staged offsets are invalidated by a change in their group (KIP-447).
//!
//! Offsets staged by a valid member stay valid when it leaves or loses the partition. As in Kafka, the next owner gets
//! UNSTABLE_OFFSET_COMMIT until the transaction ends. The transaction is aborted in two cases: the group expels the
//! member, or the next owner reads the offset without `require_stable`. So two members never commit the same partition.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::queue::TransactionHandler;
use super::stage::StagedOffset;
use super::stages::StageHandler;
use crate::leader::EventContext;
use crate::leader::request::{Caller, OffsetFetch};

impl TransactionHandler<'_> {
    /// Aborts the transactions in which former owners staged offsets that a member is about to fetch. Returns the ids
    /// that could not be aborted because their EndTxn or InitProducerId is in flight.
    ///
    /// A client that is not a member of the group, such as a lag monitor, aborts nothing.
    pub fn abort_former_owners(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        request: &OffsetFetch,
    ) -> Vec<Arc<str>> {
        if request.require_stable || !self.transactions.by_group.contains_key(&request.group) {
            return Vec::new();
        }
        let client = (caller.principal.clone(), caller.client_id.clone());
        if request.member.is_none() && !self.groups.live(&client).any(|(group, _)| *group == request.group) {
            return Vec::new();
        }
        let mut requested = request.partitions.clone();
        requested.iter_mut().for_each(|requested| requested.sort_unstable());
        let mut ids = self.transactions.ids_with_offset(&request.group, |StagedOffset { write, member, .. }| {
            requested.as_ref().is_none_or(|requested| requested.binary_search(&write.of).is_ok())
                && !self.groups.still_owns(cx.machine, member, &[write.of])
        });
        ids.iter().for_each(|id| self.stage_handler().abort_stage(cx, id, AbortCause::OffsetsRead));
        ids.retain(|id| self.transactions.live(id).is_some());
        ids
    }
}

impl StageHandler<'_> {
    /// Aborts the transactions in which an expelled member staged offsets. One whose EndTxn is in flight is only
    /// marked.
    pub fn abort_stages_of_member(&mut self, cx: &mut EventContext<'_>, group: &str, member_id: &str) {
        for id in self.transactions.ids_with_offset(group, |offset| *offset.member.member_id == *member_id) {
            self.transactions.update(&id, |stage| stage.member_expelled = true);
            self.abort_stage(cx, &id, AbortCause::MemberExpelled);
        }
    }

    /// Resumes a stage that an EndTxn or InitProducerId left unchanged. Aborts it if its member was expelled meanwhile.
    pub(super) fn resume_stage(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        self.transactions.start_clock(id);
        if self.transactions.live(id).is_some_and(|stage| stage.member_expelled) {
            self.abort_stage(cx, id, AbortCause::MemberExpelled);
        }
    }
}

impl Transactions {
    /// Returns the ids whose live stage has an offset of the group that matches the predicate.
    fn ids_with_offset(&self, group: &str, matches: impl Fn(&StagedOffset) -> bool) -> Vec<Arc<str>> {
        let ids = self.by_group.get(group).into_iter().flatten();
        let has_one = |id: &&Arc<str>| {
            let offsets = self.live(id).and_then(|stage| stage.offsets.get(group));
            offsets.is_some_and(|offsets| offsets.values().any(&matches))
        };
        ids.filter(has_one).cloned().collect()
    }
}
