//! Removes unused ids and offsets from the replicated state. The leader proposes each removal, so replicas agree.
//!
//! - `ids`: sequences expire after `producer.id.expiration.ms`, and transactional ids after
//!   `transactional.id.expiration.ms`. Both go earlier if their budget is nearly used (`budgets`).
//! - `groups`: offsets and empty groups expire after `offsets.retention.minutes`.
//! - Receipts of atomic writes expire at the time that each names.
//! - Every `Expire` entry also removes some of the archived rows that a large deletion has left.
//!
//! A *pass* begins every minute. It takes one [`Page`] of each table at a time, and requests are served in between.
//! The entry carries the cutoff time, so anything used before the entry is applied stays. While
//! `katomic.retention.paused` is true nothing expires by age, but the budgets still hold.

pub(crate) mod budgets;
mod groups;
mod ids;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::clock_guard::DeletionTime;
use crate::config::limits;
use crate::leader::groups::Groups;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::settings::NodeSettings;
use crate::leader::transactions::Transactions;
use crate::leader::{EventContext, LeaderSettings, earliest};
use crate::state::ages::Age;
use crate::state::command::{Command, Expire};
use budgets::Pressure;

/// The pause after a page that had nothing to remove.
const PAUSE_MS: u64 = 10;
/// The work of one page, in units of about one lookup in a table.
const PAGE_WORK: usize = 1_000;
/// The partitions of a producer or a group that count as one such unit.
const PARTITIONS_PER_UNIT: usize = 16;

/// The state of expiry in one term.
#[derive(Debug, Default)]
pub(in crate::leader) struct Expiry {
    /// When the next pass begins (monotonic ms); `None` outside a term.
    check_ms: Option<u64>,
    /// When the pass takes its next pages.
    step_ms: Option<u64>,
    /// Where the pass is in each table that it has not finished.
    cursors: Vec<Cursor>,
    /// Expiry entries in flight. The pass waits for them.
    in_flight: usize,
    /// When the term began (monotonic ms).
    began_ms: u64,
    /// How far the wall clock was ahead of the time for deletions at the last step.
    clock_ahead_ms: i64,
    /// When a group with offsets last lost its members, or got offsets from a worker that is no member (wall clock).
    active_ms: BTreeMap<Arc<str>, i64>,
    /// Transactional ids in an expiry entry in flight. They get a retriable error instead of a new stage, because an
    /// in-memory TV2 stage writes nothing that would stop the entry from removing the id.
    pub expiring: BTreeSet<Arc<str>>,
    /// The producers and transactional ids that those entries remove before their time.
    evicting_producers: Vec<i64>,
    evicting_ids: Vec<String>,
    /// Outlasts the term.
    pub pressure: Pressure,
}

/// A table, and the last key that the pass has visited in it.
#[derive(Debug)]
enum Cursor {
    Producers(Option<Age>),
    EarlierProducerIds(Option<(String, i64)>),
    TransactionalIds(Option<Age>),
    Offsets(Option<String>),
    EmptyGroups(Option<Arc<str>>),
    Receipts,
    ArchivedRows,
}

/// What one step visits of a table, and the entry that removes the expired part of it.
#[derive(Debug, Default)]
struct Page {
    expire: Expire,
    work: usize,
    name_bytes: usize,
    /// The table goes on after this page.
    is_cut: bool,
}

impl Page {
    fn len(&self) -> usize {
        self.expire.producers.len() + self.expire.transactional_ids.len() + self.expire.offsets.len()
    }

    /// Returns whether the entry can list another item. Otherwise the page ends.
    fn has_room(&mut self) -> bool {
        self.is_cut |= self.len() >= limits::EXPIRED_PER_ENTRY_MAX || self.name_bytes >= limits::EXPIRED_NAME_BYTES_MAX;
        !self.is_cut
    }

    /// Counts the visit of an item with this many partitions. Returns false if it belongs to the next page.
    fn visits(&mut self, partitions: usize) -> bool {
        self.is_cut |= self.work >= PAGE_WORK;
        self.work += 1 + partitions / PARTITIONS_PER_UNIT;
        self.has_room()
    }
}

/// The time of one step.
#[derive(Clone, Copy, Debug)]
struct Present {
    now_ms: i64,
    is_paused: bool,
}

impl Present {
    /// Returns the time before which something with this lifetime has expired.
    fn cutoff_ms(self, lifetime_ms: i64) -> i64 {
        if self.is_paused { i64::MIN } else { self.now_ms.saturating_sub(lifetime_ms) }
    }
}

impl Expiry {
    pub fn start_term(&mut self, now_ms: u64, every_ms: u64) {
        (self.began_ms, self.check_ms) = (now_ms, Some(now_ms + every_ms));
    }

    pub fn end_term(&mut self) {
        *self = Self { pressure: self.pressure, ..Self::default() };
    }

    /// Returns when the next pass or step is due (monotonic ms).
    pub fn next_deadline_ms(&self) -> Option<u64> {
        earliest([self.check_ms, self.step_ms])
    }

    /// Keeps all offsets of a group for the retention time. A worker commits nothing for a quiet partition, and would
    /// process that again from the start if the offset expired.
    pub fn saw_worker(&mut self, cx: &EventContext<'_>, group: &Arc<str>) {
        if cx.machine.group_offsets().group(group).is_some() {
            self.active_ms.insert(group.clone(), cx.now.wall_ms);
        }
    }

    /// Returns whether the periodic check is due. If so, begins a pass and schedules the next check.
    pub fn begin_check(&mut self, now_ms: u64, every_ms: u64) -> bool {
        let is_due = self.check_ms.is_some_and(|check_ms| check_ms <= now_ms);
        if is_due {
            self.check_ms = Some(now_ms + every_ms);
            let ids = [Cursor::Producers(None), Cursor::EarlierProducerIds(None), Cursor::TransactionalIds(None)];
            let others = [Cursor::Offsets(None), Cursor::EmptyGroups(None), Cursor::Receipts, Cursor::ArchivedRows];
            ids.into_iter().chain(others).for_each(|cursor| self.begin(now_ms, cursor));
        }
        is_due
    }

    /// Begins a table, unless the pass is still in it.
    fn begin(&mut self, now_ms: u64, cursor: Cursor) {
        if self.cursors.iter().all(|other| std::mem::discriminant(other) != std::mem::discriminant(&cursor)) {
            self.cursors.push(cursor);
        }
        self.step_ms = (self.in_flight == 0).then_some(now_ms);
    }

    /// Handles an expiry entry that was applied or discarded. The latter ends the pass, and the next one repeats it.
    pub fn expired(&mut self, cx: &EventContext<'_>, transactions: &mut Transactions, is_applied: bool) {
        if !is_applied {
            self.cursors.clear();
        }
        self.in_flight -= 1;
        if self.in_flight > 0 {
            return;
        }
        self.step_ms = (!self.cursors.is_empty()).then_some(cx.now.mono_ms);
        self.count_evictions(cx.machine);
        for id in std::mem::take(&mut self.expiring) {
            if cx.machine.transactions().get(&id).is_none() {
                transactions.forget_if_idle(&id);
            }
        }
    }
}

/// Proposes the removal of expired state.
pub(in crate::leader) struct ExpiryHandler<'a> {
    pub expiry: &'a mut Expiry,
    pub proposals: &'a mut Proposals,
    pub deletion_time: &'a mut DeletionTime,
    pub transactions: &'a Transactions,
    pub groups: &'a mut Groups,
    pub node: &'a NodeSettings,
    pub settings: &'a LeaderSettings,
}

impl ExpiryHandler<'_> {
    /// Takes the next page of each table, if that is due. Returns whether it was.
    pub fn step(&mut self, cx: &mut EventContext<'_>) -> bool {
        if self.expiry.step_ms.take_if(|step_ms| *step_ms <= cx.now.mono_ms).is_none() {
            return false;
        }
        let (now_ms, is_paused) = (self.deletion_time.at(cx.now), self.node.is_retention_paused(cx.machine));
        self.expiry.clock_ahead_ms = cx.now.wall_ms - now_ms;
        let mut cursors = std::mem::take(&mut self.expiry.cursors);
        cursors.retain_mut(|cursor| self.take_page(cx, Present { now_ms, is_paused }, cursor));
        self.expiry.step_ms = (self.expiry.in_flight == 0 && !cursors.is_empty()).then_some(cx.now.mono_ms + PAUSE_MS);
        self.expiry.cursors = cursors;
        true
    }

    /// Returns whether the table has another page.
    fn take_page(&mut self, cx: &mut EventContext<'_>, present: Present, cursor: &mut Cursor) -> bool {
        let page = match cursor {
            Cursor::Producers(last) => self.idle_producers(cx.machine, present, last),
            Cursor::EarlierProducerIds(last) => self.earlier_producer_ids(cx.machine, present, last),
            Cursor::TransactionalIds(last) => self.idle_transactional_ids(cx.machine, present, last),
            Cursor::Offsets(last) => self.idle_offsets(cx, present, last),
            Cursor::EmptyGroups(last) => self.forget_empty_groups(cx.machine, present, last),
            Cursor::Receipts => {
                let due = cx.machine.receipts().next_expiry(present.cutoff_ms(0), limits::EXPIRED_PER_ENTRY_MAX);
                let Some((until_ms, has_more)) = due else { return false };
                self.propose(cx, Command::ExpireReceipts(until_ms));
                return has_more;
            }
            Cursor::ArchivedRows => {
                let has_rows = cx.machine.archive().has_obsolete_rows();
                if has_rows {
                    self.propose(cx, Command::Expire(Expire::default()));
                }
                return has_rows;
            }
        };
        if page.len() > 0 {
            self.expiry.expiring.extend(page.expire.transactional_ids.iter().map(|id| Arc::from(id.as_str())));
            self.propose(cx, Command::Expire(page.expire));
        }
        page.is_cut
    }

    fn propose(&mut self, cx: &mut EventContext<'_>, command: Command) {
        self.expiry.in_flight += 1;
        self.proposals.propose(cx, command, Purpose::Expire);
    }
}
