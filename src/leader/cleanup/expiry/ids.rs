//! Finds the producer ids and transactional ids that have expired, or must yield to newer ones.
//!
//! A live stage keeps its transactional id. A begin marker or an aborted stage does not, or the ids of crashed
//! producers would stay forever.

use super::budgets::{Budgets, Usage};
use super::{Cursor, Expiry, ExpiryHandler, PAGE_WORK, Page, Present};
use crate::leader::EventContext;
use crate::leader::transactions::Transactions;
use crate::state::Machine;
use crate::state::ages::Age;

impl Expiry {
    /// Returns whether InitProducerId may use this id. Beyond a budget, a new id takes the place of an idle one.
    pub fn admits_id(
        &mut self,
        cx: &EventContext<'_>,
        transactions: &Transactions,
        budgets: &Budgets,
        id: &str,
    ) -> bool {
        let known = cx.machine.transactions();
        let [ids, names] = budgets.of_transactional_ids(cx.machine);
        if (ids.used < ids.limit && names.used + id.len() <= names.limit) || known.get(id).is_some() {
            return true;
        }
        let cutoff_ms = cx.now.wall_ms - self.clock_ahead_ms - budgets.transactional_id_kept_ms;
        let mut old = known.oldest(None).take(PAGE_WORK).take_while(|(age, ..)| age.from_ms < cutoff_ms);
        let has_idle = old.any(|(_, id, state)| state.last_used_ms < cutoff_ms && !transactions.is_in_use(id));
        match has_idle {
            true => self.begin(cx.now.mono_ms, Cursor::TransactionalIds(None)),
            false => self.pressure.refused_transactional_ids += 1,
        }
        has_idle
    }

    /// Counts the evictions that took effect. Apply keeps what was used after the entry was proposed.
    pub(super) fn count_evictions(&mut self, machine: &Machine) {
        let is_gone = |id: &i64| machine.producers().get(*id).is_none_or(|producer| producer.partitions.is_empty());
        self.pressure.evicted_producers += self.evicting_producers.drain(..).filter(is_gone).count() as u64;
        let ids = self.evicting_ids.drain(..).filter(|id| machine.transactions().get(id).is_none());
        self.pressure.evicted_transactional_ids += ids.count() as u64;
    }
}

impl ExpiryHandler<'_> {
    /// Lists the producers whose sequences go.
    pub(super) fn idle_producers(&mut self, machine: &Machine, present: Present, last: &mut Option<Age>) -> Page {
        let (budgets, mut page) = (&self.settings.budgets, Page::default());
        let expired_ms = present.cutoff_ms(self.settings.producer_id_expiration_ms);
        let evictable_ms = expired_ms.max(present.now_ms - budgets.producer_kept_ms);
        let mut excess = budgets.of_producers(machine).excess();
        page.expire.idle_since_ms = evictable_ms;
        for (age, producer) in machine.producers().oldest(*last) {
            let cutoff_ms = if excess > 0 { evictable_ms } else { expired_ms };
            if age.from_ms >= cutoff_ms || !page.visits(producer.partitions.len()) {
                break;
            }
            *last = Some(age);
            let writer = machine.transactions().writer(age.producer_id);
            let has_stage = writer.is_some_and(|(id, _)| self.transactions.has_stage(id));
            if producer.last_used_ms < cutoff_ms && !has_stage && machine.may_expire_sequences(age.producer_id) {
                excess = excess.saturating_sub(producer.bytes());
                self.expiry.evicting_producers.extend((producer.last_used_ms >= expired_ms).then_some(age.producer_id));
                page.expire.producers.push(age.producer_id);
            }
        }
        page
    }

    /// Lists the producer ids without sequences that can no longer write. Exhausted epochs can leave thousands a day.
    pub(super) fn earlier_producer_ids(
        &self,
        machine: &Machine,
        present: Present,
        last: &mut Option<(String, i64)>,
    ) -> Page {
        let (cutoff_ms, mut page) = (present.cutoff_ms(self.settings.producer_id_expiration_ms), Page::default());
        page.expire.idle_since_ms = cutoff_ms;
        for key @ (_, producer_id) in machine.transactions().earlier_producer_ids(last.clone()) {
            if present.is_paused || !page.visits(0) {
                break;
            }
            *last = Some(key.clone());
            let state = machine.producers().get(*producer_id);
            let is_idle = state.is_none_or(|state| state.partitions.is_empty() && state.last_used_ms < cutoff_ms);
            if is_idle && !machine.transactions().may_still_write(*producer_id) {
                page.expire.producers.push(*producer_id);
            }
        }
        page
    }

    pub(super) fn idle_transactional_ids(
        &mut self,
        machine: &Machine,
        present: Present,
        last: &mut Option<Age>,
    ) -> Page {
        let (budgets, mut page) = (&self.settings.budgets, Page::default());
        let expired_ms = present.cutoff_ms(self.settings.transactional_id_expiration_ms);
        let evictable_ms = expired_ms.max(present.now_ms - budgets.transactional_id_kept_ms);
        let [excess_ids, excess_bytes] = budgets.of_transactional_ids(machine).map(Usage::excess);
        page.expire.idle_since_ms = evictable_ms;
        for (age, id, state) in machine.transactions().oldest(*last) {
            // The state has each name twice.
            let is_tight = page.len() < excess_ids || 2 * page.name_bytes < excess_bytes;
            let cutoff_ms = if is_tight { evictable_ms } else { expired_ms };
            let partitions = machine.producers().get(age.producer_id).map_or(0, |it| it.partitions.len());
            if age.from_ms >= cutoff_ms || !page.visits(partitions) {
                break;
            }
            *last = Some(age);
            if state.last_used_ms < cutoff_ms && !self.transactions.is_in_use(id) {
                self.expiry.evicting_ids.extend((state.last_used_ms >= expired_ms).then(|| id.to_owned()));
                page.name_bytes += id.len();
                page.expire.transactional_ids.push(id.to_owned());
            }
        }
        page
    }
}
