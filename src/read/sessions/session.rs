//! One session's partitions: what the client knows of each, and which of them a fetch must read.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashlink::LinkedHashMap;

use super::{Checked, Named, PartitionSummary, SessionError, TopicKey, Wanted, Watched};
use crate::read::waiters::Watch;
use crate::types::{TopicId, TopicPartition};

/// A watch is built again once it has this many more blocks than twice the session's partitions.
const SPARE_BLOCKS: usize = 64;

/// One client's fetch session on this node.
#[derive(Debug)]
pub struct Session {
    /// The principal that created it.
    pub(super) owner: Box<str>,
    /// The epoch that the next fetch must carry.
    pub(super) epoch: i32,
    by_id: bool,
    /// Its nodes take less memory than the half-empty table of a plain map.
    partitions: LinkedHashMap<Named, CachedPartition>,
    /// The partitions that are not idle, in the order of the running fetch.
    active: Vec<Named>,
    last_turn: u64,
    /// Watches every idle partition.
    pub(super) watch: Option<Arc<Watch>>,
    /// How the client names the topics of idle partitions.
    topics: BTreeMap<TopicId, TopicKey>,
    /// The conditions under which the idle partitions may be read.
    pub(super) checked: Option<Checked>,
}

/// What a session remembers of a partition.
#[derive(Debug)]
struct CachedPartition {
    wanted: Wanted,
    /// The high watermark and the log start offset that were last sent to the client, or −1 before the first response.
    bounds: (i64, i64),
    /// Partitions are read in ascending order of this.
    turn: u64,
    is_idle: bool,
}

impl Session {
    pub(super) fn new(owner: &str, epoch: i32, by_id: bool) -> Self {
        let (partitions, active, watch, topics, checked) = Default::default();
        Self { owner: owner.into(), epoch, by_id, partitions, active, last_turn: 0, watch, topics, checked }
    }

    pub(super) fn size(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn has_idle(&self) -> bool {
        self.active.len() < self.partitions.len()
    }

    pub(super) fn admits(&self, epoch: i32, by_id: bool) -> Result<(), SessionError> {
        if self.epoch != epoch {
            Err(SessionError::Epoch)
        } else if self.by_id != by_id {
            Err(SessionError::TopicId)
        } else {
            Ok(())
        }
    }

    /// Appends new partitions, updates known ones in place, and removes the forgotten ones.
    pub(super) fn update(&mut self, partitions: &[(Named, Wanted)], forgotten: &[Named]) {
        for (named, wanted) in partitions {
            self.last_turn += 1;
            let new = CachedPartition { wanted: *wanted, bounds: (-1, -1), turn: self.last_turn, is_idle: true };
            let cached = self.partitions.entry(named.clone()).or_insert(new);
            cached.wanted = *wanted;
            self.active.extend(std::mem::take(&mut cached.is_idle).then(|| named.clone()));
        }
        for named in forgotten {
            self.partitions.remove(named);
        }
    }

    /// Returns the active partitions in their order, with those that have changed since the last fetch.
    pub(super) fn begin_fetch(&mut self) -> Vec<(Named, Wanted)> {
        if self.watch.take_if(|watch| watch.blocks() > 2 * self.partitions.len() + SPARE_BLOCKS).is_some() {
            self.topics.clear();
            self.update(&self.idle(), &[]);
        }
        for partition in self.watch.as_ref().map(|watch| watch.take()).unwrap_or_default() {
            self.resume(partition);
        }
        let known = |named: Named| self.partitions.get(&named).map(|cached| (cached.turn, (named, cached.wanted)));
        let mut active: Vec<_> = self.active.drain(..).filter_map(known).collect();
        active.sort_unstable_by_key(|(turn, _)| *turn);
        self.active.extend(active.iter().map(|(_, (named, _))| named.clone()));
        active.into_iter().map(|(_, partition)| partition).collect()
    }

    /// Appends a partition to the active ones, and returns it, if it was idle.
    pub(super) fn resume(&mut self, of: TopicPartition) -> Option<(Named, Wanted)> {
        let named = (self.topics.get(&of.topic)?.clone(), of.partition);
        let Some(cached) = self.partitions.get_mut(&named) else {
            self.watch.as_ref()?.remove(of);
            return None;
        };
        std::mem::take(&mut cached.is_idle).then(|| {
            self.active.push(named.clone());
            (named, cached.wanted)
        })
    }

    pub(super) fn idle(&self) -> Vec<(Named, Wanted)> {
        let idle = self.partitions.iter().filter(|(_, cached)| cached.is_idle);
        idle.map(|(named, cached)| (named.clone(), cached.wanted)).collect()
    }

    /// Takes the results of the active partitions, in their order. Returns for each whether the response must include
    /// it. Those that returned records move to the back, and those at their end become idle.
    pub(super) fn end_fetch(&mut self, summaries: impl Iterator<Item = PartitionSummary>, read: Watched) -> Vec<bool> {
        (self.watch, self.checked) = (read.watch.or(self.watch.take()), read.checked);
        let (mut at_end, mut active) = (read.at_end.into_iter(), std::mem::take(&mut self.active).into_iter());
        let mut is_new = Vec::with_capacity(active.len());
        for (summary, named) in summaries.zip(&mut active) {
            let cached = self.partitions.get_mut(&named).expect("an active partition is in the session");
            let bounds = (summary.high_watermark, summary.log_start_offset);
            is_new.push(std::mem::replace(&mut cached.bounds, bounds) != bounds || summary.records || summary.insists);
            if summary.records {
                self.last_turn += 1;
                cached.turn = self.last_turn;
            }
            match at_end.next().flatten().filter(|_| !summary.insists) {
                Some(topic) => {
                    cached.is_idle = true;
                    self.topics.entry(topic).or_insert(named.0);
                }
                None => self.active.push(named),
            }
        }
        self.active.extend(active);
        is_new
    }
}
