//! Outbox workers whose leader acknowledges records before they are in the log (outbox.md, «Fused»): who is armed, and
//! what became of what was acknowledged early.
//!
//! The arming entry is what a later leader knows of it: whoever was armed in another term may have been acknowledged
//! records that are in no log. Every entry of an armed worker names the arming and how many such entries it builds on, and is
//! applied only if exactly those were: one that was lost or refused takes all behind it along, so that no offset is
//! committed whose records are not there.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Batch, Effects, Fused, FusedArm, FusedForget, WorkerId};
use super::produce::by_producer;
use super::producers::{PartitionProducer, Verdict, WrittenBatch, judge_behind};
use super::snapshot::ordered;
use super::{At, Machine};
use crate::types::{LogIndex, Offset, Refusal, Term, TopicPartition};

/// Workers that are remembered: more than clusters have, and some hundred bytes each. A new one beyond is not armed. Part of what entries mean:
/// replicas with different bounds would diverge.
pub const WORKERS_MAX: usize = 10_000;

/// A worker that was armed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Armed {
    /// The arming entry's own index: the name of this arming.
    pub index: LogIndex,
    /// The term whose leader may acknowledge early. What it acknowledged in another one may be lost.
    pub term: Term,
    /// The group of its member.
    pub group: String,
    /// The member.
    pub member: String,
    /// The member's address.
    pub host: String,
    /// The member's session timeout.
    pub session_timeout_ms: u64,
    /// Entries of this arming that were applied.
    pub next: u64,
    /// Wall clock of the last entry about it, for expiry.
    pub last_used_ms: i64,
}

/// All workers that were armed and are not forgotten yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    #[serde(deserialize_with = "ordered")]
    armed: imbl::OrdMap<WorkerId, Arc<Armed>>,
}

impl Outbox {
    /// A worker's last arming.
    pub fn get(&self, worker: &WorkerId) -> Option<&Armed> {
        self.armed.get(worker).map(|armed| &**armed)
    }

    /// All, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&WorkerId, &Armed)> {
        self.armed.iter().map(|(worker, armed)| (worker, &**armed))
    }

    pub(super) fn apply_arm(&mut self, at: At, arm: &FusedArm) -> Result<(), Refusal> {
        if self.armed.len() >= WORKERS_MAX && !self.armed.contains_key(&arm.worker) {
            return Err(Refusal::Overloaded);
        }
        let armed = Armed {
            index: at.index,
            term: at.term,
            group: arm.group.clone(),
            member: arm.member.clone(),
            host: arm.host.clone(),
            session_timeout_ms: arm.session_timeout_ms,
            next: 0,
            last_used_ms: at.now_ms,
        };
        self.armed.insert(arm.worker.clone(), Arc::new(armed));
        Ok(())
    }

    pub(super) fn apply_forget(&mut self, forget: &FusedForget) {
        for worker in &forget.workers {
            if self.get(worker).is_some_and(|armed| armed.last_used_ms < forget.idle_since_ms) {
                self.armed.remove(worker);
            }
        }
    }
}

impl Machine {
    /// A flush, or a worker's OffsetCommit with its records. 25 where it may not be applied: the worker starts anew from
    /// the offsets that are committed.
    pub(super) fn apply_fused(
        &mut self,
        at: At,
        stamp: LogIndex,
        fused: &Fused,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let builds_on = |armed: &&Armed| armed.index == fused.armed && armed.next == fused.number;
        self.outbox.get(&fused.worker).filter(builds_on).ok_or(Refusal::UnknownMemberId)?;
        self.check_fused(fused)?;
        if !self.have_originals(at, fused.batches.iter()) {
            return Err(Refusal::UnknownMemberId);
        }
        let mut written = fused.offsets.iter().flat_map(|group| &group.offsets);
        if written.any(|offset| self.topics.partition(offset.of).is_none()) {
            return Err(Refusal::UnknownMemberId);
        }
        // Nothing below can fail: from here on it is all or all.
        for batch in &fused.batches {
            self.append(at, batch, effects);
        }
        if let Some(offsets) = &fused.offsets {
            self.group_offsets.apply_commit(at, stamp, offsets, &self.topics);
        }
        let armed = self.outbox.armed.get_mut(&fused.worker).expect("it was just found");
        let armed = Arc::make_mut(armed);
        armed.next += 1;
        armed.last_used_ms = armed.last_used_ms.max(at.now_ms);
        Ok(())
    }

    /// Whether every batch may be written, in this order.
    fn check_fused(&self, fused: &Fused) -> Result<(), Refusal> {
        let gaps = by_producer(&fused.gaps);
        let mut written: BTreeMap<(i64, TopicPartition), PartitionProducer> = BTreeMap::new();
        let mut refused = |batch: &Batch| {
            let view = batch.as_sent();
            let transactional = view.is_transactional() || self.transactions.owner_of(view.producer_id()).is_some();
            if transactional || self.topics.partition(batch.to).is_none() {
                return true;
            }
            let Some(producer) = view.producer() else { return false };
            let key = (producer.producer_id, batch.to);
            let last = written.get(&key).or(self.producers.at(producer.producer_id, batch.to));
            if judge_behind(last, gaps.get(&key).copied(), &view) != Verdict::New {
                return true;
            }
            let mut state = last.cloned().unwrap_or_else(|| PartitionProducer::starting(producer.epoch));
            let (first_sequence, last_sequence) = (view.base_sequence(), view.last_sequence());
            let (crc, timestamp_ms) = (view.crc(), view.max_timestamp());
            let base_offset = Offset(0);
            state.write(producer.epoch, WrittenBatch { first_sequence, last_sequence, crc, base_offset, timestamp_ms });
            written.insert(key, state);
            false
        };
        if fused.batches.iter().any(&mut refused) { Err(Refusal::UnknownMemberId) } else { Ok(()) }
    }
}
