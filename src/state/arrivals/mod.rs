//! Protects clients that keep running through a promotion, a restore or a recovery (`docs/reference/migration.md`).
//!
//! Such a client comes with ids and epochs that another log gave it. Each keeps its meaning here, or is refused:
//!
//! | the client has | this cluster |
//! |---|---|
//! | a producer id | takes its own from a range that it draws |
//! | a batch without a response | recognises it among the copied batches (`retries`) |
//! | a leader epoch | goes to a higher term; all earlier epochs end where the copied records end |
//! | a schema id | skips the ids of the registrations that it may lack |
//! | a topic id | shows that id for the copy (`state/public_ids.rs`) |

mod retries;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::command::{Effects, FeatureLevel};
use super::link::{Phase, SCHEMAS};
use super::{At, Machine};
use crate::types::{Term, TopicId};

/// How far a restore or a recovery raises the term, at least. The old cluster may have held further elections, and
/// given out further producer ids. So such a step also draws a new range of those.
pub(crate) const RECOVERY_TERM_STEP: u64 = 1_000;
/// How far the term of a promotion is above the source's leader epochs, at least. The source may hold further elections
/// until its last client has moved.
const SOURCE_EPOCH_MARGIN: u64 = 10_000;
/// The lowest term of a cluster with a link. It is high enough for most sources, so their promotion needs no election.
const LINKED_TERM_MIN: u64 = 2 * SOURCE_EPOCH_MARGIN;
/// The highest leader epoch of another cluster that the term follows. The rest of Kafka's range is left for elections.
pub(crate) const FOREIGN_EPOCH_MAX: i32 = 1 << 30;

/// A link whose last round began this long ago may lack schemas of its source.
const CURRENT_ROUND_MS_MAX: i64 = 5_000;

/// Kafka, Redpanda and earlier releases count producer ids from 0, and stay below this.
const PRODUCER_ID_STEP_MIN: i64 = 1 << 40;
/// The spread of a drawn step. Ids stay below 2⁵³, which JavaScript counts exactly, for more than a hundred draws.
const PRODUCER_ID_STEP_SPREAD: i64 = 1 << 46;
/// Where the ranges wrap around, so that no number of draws exhausts the ids.
const PRODUCER_ID_WRAP: i64 = 1 << 62;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Arrivals {
    /// The term that the leader must reach before the link copies, or its topics take writes.
    term_min: Term,
    pub(super) copied: retries::CopiedBatches,
}

impl Machine {
    /// Returns the term that the leader must go to, unless the log has reached it.
    pub(crate) fn awaited_term(&self) -> Option<Term> {
        Some(self.arrivals.term_min).filter(|wanted| self.applied.is_some_and(|(_, term)| term < *wanted))
    }

    /// Returns whether a write to this topic could still get a leader epoch that its source has used.
    pub(crate) fn awaits_term(&self, topic: TopicId) -> bool {
        self.awaited_term().is_some() && self.link().is_some_and(|link| link.mirrors.contains_key(&topic))
    }

    /// Returns whether two producers may write to a topic with this id: it is from no drawn range, and the topic came
    /// from a link. A link that an earlier release has deleted shows only in the settings that it gave every mirror.
    pub(crate) fn may_be_shared(&self, producer_id: i64, topic: TopicId) -> bool {
        let copied =
            ["cleanup.policy", "max.message.bytes", "message.timestamp.type", "retention.bytes", "retention.ms"];
        let was_mirror = self.link().is_some_and(|link| link.mirrors.contains_key(&topic))
            || self.topics.get(topic).is_some_and(|it| copied.iter().all(|name| it.configs.contains_key(*name)));
        producer_id < PRODUCER_ID_STEP_MIN && was_mirror
    }

    pub(super) fn protects_moves(&self) -> bool {
        self.feature_level >= FeatureLevel::MOVES
    }

    /// Draws the first range of ids, and gives a link of the level before [`FeatureLevel::MOVES`] what it lacks.
    pub(super) fn begin_protecting_moves(&mut self, at: At) {
        self.draw_producer_ids(at);
        let Some(link) = &self.link else { return };
        for (of, mirrored) in &link.partitions {
            if let Some(partition) = self.topics.partition_mut(*of) {
                partition.forget_epochs_below(mirrored.promoted_end.unwrap_or(partition.next_offset));
            }
        }
        self.await_term_above_source();
    }

    /// Makes the leader go to a term far above the source's leader epochs, as far as the link knows them.
    pub(super) fn await_term_above_source(&mut self) {
        if self.protects_moves() {
            let highest = self.moves.link.epochs.values().filter(|epoch| **epoch <= FOREIGN_EPOCH_MAX).max();
            let wanted = highest.map_or(0, |epoch| u64::from(epoch.unsigned_abs())) + SOURCE_EPOCH_MARGIN;
            self.arrivals.term_min = Term(wanted.max(LINKED_TERM_MIN));
        }
    }

    /// Prepares a link that is being promoted for the clients of its source.
    pub(super) fn expect_source_clients(&mut self, at: At) {
        let Some(link) = self.link.as_ref().filter(|_| self.protects_moves()) else { return };
        // A mirror from before this feature level has shown its own id until now.
        for (id, source_id) in &link.mirrors {
            self.topics.show_as(*id, *source_id);
        }
        let is_copying = link.phase == Phase::Copying && link.report.error.is_none() && link.round.is_some();
        let is_current =
            link.blockers().is_empty() || (is_copying && link.round_age_ms(at.now_ms) <= CURRENT_ROUND_MS_MAX);
        if link.scope.patterns.has_schemas && !is_current {
            self.skip_schema_ids(at);
        }
        self.await_term_above_source();
        self.draw_producer_ids(at);
    }

    /// Lets the new topics that are being restored take the place of their originals.
    pub(super) fn expect_clients_of_originals(&mut self, effects: &mut Effects) {
        let created =
            effects.created.iter().filter_map(|(id, ..)| self.topics.get(*id)).filter(|_| self.protects_moves());
        let restored: Vec<_> = created.filter_map(|topic| Some((topic.restore_state()?, topic.clone()))).collect();
        for (state, topic) in restored {
            self.topics.show_as(topic.id, state.is_whole.then_some(state.original));
            if topic.name == SCHEMAS && self.configs.has_claimed_any() {
                self.apply_alter_configs(&self.configs.claim_registry_topic(&topic), effects);
            }
        }
    }

    /// Skips the ids that lost entries may have given out. A recovery shows in the log only as a step of the term.
    pub(super) fn skip_lost_ids(&mut self, at: At) {
        self.draw_producer_ids(at);
        // The steps of a link lose nothing.
        let has_own_schemas = self.topics.named(SCHEMAS).is_some_and(|topic| !self.is_mirror(topic.id));
        if self.protects_moves() && has_own_schemas && self.awaited_term().is_none() {
            self.skip_schema_ids(at);
        }
    }

    fn skip_schema_ids(&mut self, at: At) {
        // These hidden settings have no effect on any topic.
        self.apply_alter_configs(&self.configs.skip_schema_ids(at.now_ms), &mut Effects::default());
    }

    /// Moves on to producer ids that no other cluster is likely to use. Apply has no randomness, so the step is a hash
    /// of what tells clusters apart: the entry's place and time, the last draw, and the topics' random ids.
    pub(super) fn draw_producer_ids(&mut self, at: At) {
        if !self.protects_moves() {
            return;
        }
        let (next, mut hasher, mut hash) = (self.producers.next_producer_id, blake3::Hasher::new(), [0; 8]);
        hasher.update([at.index.0, at.term.0, at.now_ms as u64, next as u64].map(u64::to_le_bytes).as_flattened());
        for id in self.topics.by_id.keys() {
            hasher.update(&id.0);
        }
        hasher.finalize_xof().fill(&mut hash);
        let step = PRODUCER_ID_STEP_MIN + i64::from_le_bytes(hash).rem_euclid(PRODUCER_ID_STEP_SPREAD);
        self.producers.next_producer_id = next % PRODUCER_ID_WRAP + step;
    }
}
