//! Removes unused ids and offsets from the replicated state. The leader proposes each removal, so replicas agree.
//!
//! - Producer ids expire after `producer.id.expiration.ms`.
//! - Transactional ids expire after `transactional.id.expiration.ms`, unless they have a live stage. A begin marker or
//!   an aborted stage does not keep an id, or the ids of crashed producers would stay forever. Outbox workers without
//!   members expire after the same time.
//! - Offsets expire after `offsets.retention.minutes` if their group is empty or does not subscribe to their topic.
//!   A worker that is no member, and commits by atomic writes or in transactions, keeps all offsets of its group.
//! - Receipts of atomic writes expire at the time that each names.
//!
//! The entry carries the cutoff time, so anything used before the entry is applied stays. While
//! `katomic.retention.paused` is true nothing expires by age, but the limits on the number of producer ids still hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::clock_guard::DeletionTime;
use crate::config::limits;
use crate::leader::groups::Groups;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::settings::NodeSettings;
use crate::leader::transactions::Transactions;
use crate::leader::{EventContext, LeaderSettings};
use crate::state::command::{Command, Expire};
use crate::types::TopicPartition;

/// The state of the periodic expiry check.
#[derive(Debug, Default)]
pub(in crate::leader) struct Expiry {
    /// When the next check is due (monotonic ms); `None` outside a term.
    pub next_ms: Option<u64>,
    /// No committed offset expires before this time. KIP-211 counts from when a group became empty, but that time is
    /// not replicated. A new leader counts from the start of its term, so offsets may expire late but never early.
    offsets_from_ms: u64,
    /// When a group that has offsets last had members (wall clock). Bounded by the groups that have offsets.
    last_members_ms: BTreeMap<Arc<str>, i64>,
    /// When a worker that is no member last sent offsets for a group (wall clock). Bounded in the same way.
    last_worker_ms: BTreeMap<Arc<str>, i64>,
    /// Expiry entries in flight. The next check waits for them.
    in_flight: usize,
    /// The kinds that did not fit into one entry.
    more: BTreeSet<Kind>,
    /// The kinds that the next check covers, each with a full scan; `None` means all.
    due: Option<BTreeSet<Kind>>,
    /// Transactional ids in an expiry entry in flight. They get a retriable error instead of a new stage, because an
    /// in-memory TV2 stage writes nothing that would stop the entry from removing the id.
    pub expiring: BTreeSet<Arc<str>>,
}

/// What expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Producers,
    TransactionalIds,
    Offsets,
    /// Producer ids over the limit.
    Excess,
}

/// The size of the list in one expiry entry.
#[derive(Debug, Default)]
struct List {
    len: usize,
    name_bytes: usize,
    full: bool,
}

impl List {
    /// Counts one more item with a name of this length. Returns false if it does not fit.
    fn takes(&mut self, name_bytes: usize) -> bool {
        let fits =
            self.len < limits::EXPIRED_PER_ENTRY_MAX && self.name_bytes + name_bytes <= limits::EXPIRED_NAME_BYTES_MAX;
        self.full |= !fits;
        self.len += 1;
        self.name_bytes += name_bytes;
        fits
    }
}

impl Expiry {
    /// Returns the state for a new term.
    pub fn start(now_ms: u64, offsets_retention_ms: i64) -> Self {
        let next_ms = Some(now_ms + limits::EXPIRY_INTERVAL_MS);
        let offsets_from_ms = now_ms.saturating_add(u64::try_from(offsets_retention_ms).unwrap_or(0));
        Self { next_ms, offsets_from_ms, ..Self::default() }
    }

    /// Records that a group had members at this time. The next check forgets groups without offsets.
    pub fn saw_members(&mut self, group: &Arc<str>, now_ms: i64) {
        self.last_members_ms.insert(group.clone(), now_ms);
    }

    /// Records that a worker runs. It commits nothing for a quiet partition, and would process that again from the
    /// start if the offset expired.
    pub fn saw_worker(&mut self, cx: &EventContext<'_>, group: &Arc<str>) {
        if cx.machine.group_offsets().group(group).is_some() {
            self.last_worker_ms.insert(group.clone(), cx.now.wall_ms);
        }
    }

    /// Returns whether the check is due, and if so schedules the next.
    pub fn begin_check(&mut self, now_ms: u64) -> bool {
        let is_due = self.next_ms.is_some_and(|next_ms| next_ms <= now_ms);
        if is_due {
            self.next_ms = Some(now_ms + limits::EXPIRY_INTERVAL_MS);
        }
        is_due
    }

    /// Handles an expiry entry that was applied or, if `again` is false, discarded. Forgets the removed ids. If an
    /// applied entry was full, schedules the next check at once.
    pub fn expired(&mut self, cx: &EventContext<'_>, transactions: &mut Transactions, again: bool) {
        if !again {
            self.more.clear();
        }
        self.in_flight -= 1;
        if self.in_flight > 0 {
            return;
        }
        let more = std::mem::take(&mut self.more);
        if !more.is_empty() {
            self.due = Some(more);
            self.next_ms = Some(cx.now.mono_ms);
        }
        let known = cx.machine.transactions();
        for id in std::mem::take(&mut self.expiring) {
            if known.get(&id).is_none() {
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
    pub groups: &'a Groups,
    pub node: &'a NodeSettings,
    pub settings: &'a LeaderSettings,
}

impl ExpiryHandler<'_> {
    /// Proposes to remove expired ids and offsets. Returns the time by which workers and receipts expire, or `None` if
    /// they must stay for now.
    #[must_use]
    pub fn expire_ids(&mut self, cx: &mut EventContext<'_>) -> Option<i64> {
        if self.expiry.in_flight > 0 {
            return None;
        }
        let now_ms = self.deletion_time.at(cx.now);
        let due = self.expiry.due.take();
        let is_paused = self.node.is_retention_paused(cx.machine);
        let due = |kind| (kind == Kind::Excess || !is_paused) && due.as_ref().is_none_or(|due| due.contains(&kind));
        self.expiry.more.clear();
        if due(Kind::Producers) {
            let since = now_ms - self.settings.producer_id_expiration_ms;
            self.propose_expired(cx, Kind::Producers, since, |handler, cx, since, list| Expire {
                producers: handler.idle_producers(cx, since, list),
                ..Expire::default()
            });
        }
        if due(Kind::TransactionalIds) {
            let since = now_ms - self.settings.transactional_id_expiration_ms;
            self.propose_expired(cx, Kind::TransactionalIds, since, |handler, cx, since, list| Expire {
                transactional_ids: handler.idle_transactional_ids(cx, since, list),
                ..Expire::default()
            });
        }
        if due(Kind::Offsets) {
            let since = now_ms - self.settings.offsets_retention_ms;
            self.propose_expired(cx, Kind::Offsets, since, |handler, cx, since, list| Expire {
                offsets: handler.idle_offsets(cx, since, list),
                ..Expire::default()
            });
        }
        if due(Kind::Excess) {
            self.propose_excess_producers(cx);
        }
        (!is_paused).then_some(now_ms)
    }

    /// Proposes to remove the receipts that have expired by this time.
    pub fn expire_receipts(&mut self, cx: &mut EventContext<'_>, now_ms: i64) {
        if cx.machine.receipts().has_expired(now_ms) {
            self.proposals.propose(cx, Command::ExpireReceipts(now_ms), Purpose::Nothing);
        }
    }

    fn propose_expired(
        &mut self,
        cx: &mut EventContext<'_>,
        kind: Kind,
        idle_since_ms: i64,
        find: impl FnOnce(&mut Self, &EventContext<'_>, i64, &mut List) -> Expire,
    ) {
        let mut list = List::default();
        let expired = Expire { idle_since_ms, ..find(self, cx, idle_since_ms, &mut list) };
        if list.full {
            self.expiry.more.insert(kind);
        }
        if expired.producers.is_empty() && expired.transactional_ids.is_empty() && expired.offsets.is_empty() {
            return;
        }
        self.expiry.in_flight += 1;
        self.expiry.expiring.extend(expired.transactional_ids.iter().map(|id| Arc::from(id.as_str())));
        self.proposals.propose(cx, Command::Expire(expired), Purpose::Expire);
    }

    /// Returns the idle producer ids that can no longer write. Includes ids without partition state, because epoch
    /// wraparound can leave thousands of those behind each day.
    fn idle_producers(&self, cx: &EventContext<'_>, since_ms: i64, list: &mut List) -> Vec<i64> {
        let (transactions, producers) = (cx.machine.transactions(), cx.machine.producers());
        let idle = producers.iter().filter(|(_, producer)| producer.last_used_ms < since_ms).map(|(id, _)| id);
        let stateless = transactions.owned_producer_ids().map(|(id, _)| id).filter(|id| producers.get(*id).is_none());
        let gone = idle.chain(stateless).filter(|id| !transactions.may_still_write(*id));
        gone.take_while(|_| list.takes(0)).collect()
    }

    fn idle_transactional_ids(&self, cx: &EventContext<'_>, since_ms: i64, list: &mut List) -> Vec<String> {
        let ids = cx.machine.transactions().iter();
        let idle = ids.filter(|(id, state)| state.last_used_ms < since_ms && !self.transactions.is_in_use(id));
        idle.take_while(|(id, _)| list.takes(id.len())).map(|(id, _)| id.to_owned()).collect()
    }

    /// Returns the expired offsets (Kafka's `cleanupExpiredOffsets`). An offset expires if it is older than the
    /// retention time and its group either has been empty for that long or does not subscribe to its topic.
    fn idle_offsets(&mut self, cx: &EventContext<'_>, since_ms: i64, list: &mut List) -> Vec<(String, TopicPartition)> {
        let mut last_members_ms = BTreeMap::new();
        let mut idle = Vec::new();
        let offsets = cx.machine.group_offsets();
        self.expiry.last_worker_ms.retain(|group, last| *last >= since_ms && offsets.group(group).is_some());
        for (group, state) in offsets.iter().filter(|(it, _)| !cx.machine.is_linked_group(it)) {
            let name: Arc<str> = group.into();
            let may_expire = cx.now.mono_ms >= self.expiry.offsets_from_ms
                && !self.transactions.has_offsets_of(group)
                && !self.expiry.last_worker_ms.contains_key(group);
            if self.groups.has_members(group) {
                last_members_ms.insert(name, cx.now.wall_ms);
                let mut old =
                    state.offsets.iter().filter(|(_, committed)| committed.committed_ms < since_ms).peekable();
                // Subscriptions are parsed only if there are old offsets. At feature level 0, some members may not have
                // rejoined yet after a leader change.
                if old.peek().is_some()
                    && may_expire
                    && self.groups.get(group).is_none_or(|group| group.is_stable() && group.is_of_consumers())
                    && let Some(reads) = self.groups.reads(group)
                {
                    let topics = cx.machine.topics();
                    let left = old.filter(|(of, _)| topics.get(of.topic).is_some_and(|topic| !reads(&topic.name)));
                    let left = left.take_while(|_| !list.full && list.takes(group.len()));
                    idle.extend(left.map(|(partition, _)| (group.to_owned(), *partition)));
                }
                continue;
            }
            let last = self.expiry.last_members_ms.get(group).copied().filter(|last| *last >= since_ms);
            if let Some(last) = last {
                last_members_ms.insert(name, last);
            } else if may_expire && !list.full {
                let old = state.offsets.iter().filter(|(_, committed)| committed.committed_ms < since_ms);
                let old = old.take_while(|_| list.takes(group.len()));
                idle.extend(old.map(|(partition, _)| (group.to_owned(), *partition)));
            }
        }
        self.expiry.last_members_ms = last_members_ms;
        idle
    }

    /// Proposes to remove the least recently used producer ids while there are too many ids or partition states.
    fn propose_excess_producers(&mut self, cx: &mut EventContext<'_>) {
        let (transactions, producers) = (cx.machine.transactions(), cx.machine.producers());
        let partitions: usize = producers.iter().map(|(_, producer)| producer.partitions.len()).sum();
        let mut ids_over = producers.len().saturating_sub(limits::PRODUCER_IDS_MAX);
        let mut partitions_over = partitions.saturating_sub(limits::PRODUCER_PARTITIONS_MAX);
        if ids_over == 0 && partitions_over == 0 {
            return;
        }
        let removable = producers.iter().filter(|(id, _)| !transactions.may_still_write(*id));
        let by_use = removable.map(|(id, producer)| (producer.last_used_ms, id, producer.partitions.len()));
        let mut by_use: Vec<(i64, i64, usize)> = by_use.collect();
        by_use.sort_unstable();
        let leaves = |(_, _, partitions): &&(i64, i64, usize)| {
            let leaves = ids_over > 0 || partitions_over > 0;
            (ids_over, partitions_over) = (ids_over.saturating_sub(1), partitions_over.saturating_sub(*partitions));
            leaves
        };
        let count = by_use.iter().take_while(leaves).count();
        if count > limits::EXPIRED_PER_ENTRY_MAX {
            self.expiry.more.insert(Kind::Excess);
        }
        by_use.truncate(count.min(limits::EXPIRED_PER_ENTRY_MAX));
        let Some((last_ms, ..)) = by_use.last().copied() else { return };
        let producers = by_use.into_iter().map(|(_, id, _)| id).collect();
        self.propose_expired(cx, Kind::Excess, last_ms + 1, |_, _, _, _| Expire { producers, ..Expire::default() });
    }
}
