//! Replicated state of the fused outbox (`leader/outbox`). A worker is *armed* when the leader may acknowledge its
//! records before they are in the log.
//!
//! The arming entry tells a later leader that the worker's acknowledged records may have been lost. Each entry of an
//! armed worker names the arming entry and the number of entries since, and is applied only if both match. After one
//! entry is lost or refused, all later ones are refused too, so no offset is committed without its records.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Batch, Effects, Fused, FusedArm, FusedForget, WorkerId};
use super::ordered::ordered;
use super::produce::by_producer;
use super::producers::{PartitionProducer, Verdict, WrittenBatch, judge_behind};
use super::{At, Machine};
use crate::types::{LogIndex, Offset, Refusal, Term, TopicPartition};

/// The limit on stored workers, which take a few hundred bytes each. At the limit, no new worker is armed. Replicas
/// with different limits would diverge.
pub const WORKERS_MAX: usize = 10_000;

/// A worker that was armed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Armed {
    /// The index of the arming entry, which identifies this arming.
    pub index: LogIndex,
    /// The only term whose leader may acknowledge early. After that term, acknowledged records may have been lost.
    pub term: Term,
    /// The group of its member.
    pub group: String,
    /// The member.
    pub member: String,
    /// The member's address.
    pub host: String,
    /// The member's session timeout.
    pub session_timeout_ms: u64,
    /// The number of entries applied since the worker was armed.
    pub next: u64,
    /// The time of the worker's last entry, for expiry.
    pub last_used_ms: i64,
}

/// All workers that were armed and have not expired.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    #[serde(deserialize_with = "ordered")]
    armed: imbl::OrdMap<WorkerId, Arc<Armed>>,
}

impl Outbox {
    /// Returns a worker's latest arming.
    pub fn get(&self, worker: &WorkerId) -> Option<&Armed> {
        self.armed.get(worker).map(|armed| &**armed)
    }

    /// Returns all workers, ordered by id.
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
    /// Applies a flush, or a worker's OffsetCommit with its records. A refusal is UNKNOWN_MEMBER_ID, which makes the
    /// worker start again from its committed offsets.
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
        if written.any(|offset| !self.topics.is_readable(offset.of)) {
            return Err(Refusal::UnknownMemberId);
        }
        // Nothing below can fail, so the entry is atomic.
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

    /// Checks that every batch may be written, in this order.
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
