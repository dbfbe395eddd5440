//! Finds the offsets and the empty groups that have expired (Kafka's `cleanupExpiredOffsets`).
//!
//! A group is *abandoned* if it has had neither members nor commits for the retention time. The replicated state shows
//! that, so any leader removes its offsets. A single old offset of another group may belong to a quiet partition of a
//! running worker, which only the leader's memory shows. It therefore expires only in a term that has lasted as long.
//!
//! An offset whose metadata declares it as kept never expires.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use super::{ExpiryHandler, Page, Present};
use crate::leader::EventContext;
use crate::leader::groups::Reads;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::group_offsets::GroupOffsetsState;

/// The work of removing a group, which takes an entry of its own.
const GROUP_REMOVAL_WORK: usize = 15;

impl ExpiryHandler<'_> {
    /// Lists the expired offsets, and those that the deletion of their topic has left.
    pub(super) fn idle_offsets(&mut self, cx: &EventContext<'_>, present: Present, last: &mut Option<String>) -> Page {
        let (cutoff_ms, mut page) = (present.cutoff_ms(self.settings.offsets_retention_ms), Page::default());
        let (table, from, mut finished) = (cx.machine.group_offsets(), last.clone(), None);
        page.expire.idle_since_ms = cutoff_ms;
        'page: for (group, state) in table.after(from.clone()) {
            if !page.visits(state.offsets.len()) {
                break;
            }
            let (kept, mut topic) = (self.kept_topics(cx, group, state, cutoff_ms), (None, None));
            for (of, offset) in &state.offsets {
                if topic.0 != Some(of.topic) {
                    topic = (Some(of.topic), cx.machine.topics().readable(of.topic));
                }
                let goes = |name| offset.committed_ms < cutoff_ms && kept.as_ref().is_some_and(|kept| !kept(name));
                if topic.1.is_none_or(|topic| goes(&topic.name) && !offset.is_kept()) {
                    if !page.has_room() {
                        break 'page;
                    }
                    page.name_bytes += group.len();
                    page.expire.offsets.push((group.to_owned(), *of));
                }
            }
            finished = Some(group);
        }
        if finished.is_some() || !page.is_cut {
            let until = finished.filter(|_| page.is_cut).map_or(Unbounded, |group| Included(Arc::<str>::from(group)));
            let visited = (from.map_or(Unbounded, |group| Excluded(group.into())), until);
            let is_stale = |group: &Arc<str>, at_ms: &mut i64| *at_ms < cutoff_ms || table.group(group).is_none();
            self.expiry.active_ms.extract_if(visited, is_stale).for_each(drop);
            *last = finished.map(str::to_owned);
        }
        page
    }

    /// Returns a test for the topics whose old offsets the group keeps, or `None` if it keeps all.
    fn kept_topics(
        &self,
        cx: &EventContext<'_>,
        group: &str,
        state: &GroupOffsetsState,
        cutoff_ms: i64,
    ) -> Option<Reads<'_>> {
        let old = state.offsets.values().filter(|offset| offset.committed_ms < cutoff_ms).count();
        if old == 0
            || self.expiry.active_ms.get(group).is_some_and(|at_ms| *at_ms >= cutoff_ms)
            || self.transactions.has_offsets_of(group)
            || cx.machine.is_linked_group(group)
            || cx.machine.groups().was_promoted_since(group, cutoff_ms)
        {
            return None;
        }
        let is_long_term = cx.now.mono_ms - self.expiry.began_ms >= self.settings.offsets_retention_ms.unsigned_abs();
        if self.groups.has_members(group) {
            // At feature level 0, some members may not have rejoined yet after a leader change.
            let is_known = self.groups.get(group).is_none_or(|group| group.is_stable() && group.is_of_consumers());
            return if is_long_term && is_known { self.groups.reads(group) } else { None };
        }
        let is_abandoned = cx.machine.feature_level() >= FeatureLevel::AGEING && old == state.offsets.len();
        let expires = (is_long_term || is_abandoned) && is_empty_since(cx.machine, group, cutoff_ms);
        expires.then(|| Box::new(|_: &str| false) as Reads<'_>)
    }

    /// Removes the groups that have been empty for the retention time, under whichever leaders.
    pub(super) fn forget_empty_groups(
        &mut self,
        machine: &Machine,
        present: Present,
        last: &mut Option<Arc<str>>,
    ) -> Page {
        let (cutoff_ms, mut page) = (present.cutoff_ms(self.settings.offsets_retention_ms), Page::default());
        for id in machine.groups().ids_after(last.clone()) {
            if machine.feature_level() < FeatureLevel::AGEING || !page.visits(0) {
                break;
            }
            *last = Some(id.clone());
            if is_empty_since(machine, id, cutoff_ms) && self.groups.delete(id).is_ok() {
                page.work += GROUP_REMOVAL_WORK;
            }
        }
        page
    }
}

fn is_empty_since(machine: &Machine, group: &str, cutoff_ms: i64) -> bool {
    machine.groups().last_member_ms(group, i64::MAX).unwrap_or(i64::MIN) < cutoff_ms
}
