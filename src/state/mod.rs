//! The replicated state machine. Committed entries alone determine it, so it is the same on every replica.
//!
//! [`Machine::apply`] takes the next committed entry and returns its [`Effects`] and [`Outcome`]. The contract (compare
//! toydb's Raft state):
//!
//! 1. It is deterministic: it uses only the state and the entry, and no clock, randomness, unordered map or I/O.
//! 2. It cannot fail or wait. A command that must not take effect changes nothing and has a refusal as its outcome.
//! 3. Entries are applied in log order, each exactly once, and each one raises the applied index.
//! 4. A command is atomic where Kafka's semantics require it: a TxnCommit changes everything or nothing.
//!
//! Other modules may read the machine, but only applying an entry changes it.
//!
//! A *stage* is the batches and offsets of an open transaction. *TV1* and *TV2* are the transaction protocols before
//! and after KIP-890. `docs/reference/transactions.md` describes them.
//!
//! Begin reading at `Command` in `command/mod.rs`, which lists what an entry can do, and then `Machine::apply`.

pub(crate) mod ages;
pub mod archive;
pub(crate) mod arrivals;
mod atomic;
pub mod command;
mod compact;
pub mod configs;
pub mod dedupe;
mod end_txn;
mod expiry;
mod grants;
pub mod group_offsets;
pub mod groups;
pub mod handover;
pub(crate) mod link;
mod numbering;
pub(crate) mod offsets_topic;
pub(crate) mod open;
mod ordered;
pub mod outbox;
pub mod partitions;
mod produce;
pub mod producers;
mod public_ids;
pub(crate) mod queues;
mod recovery;
mod restored;
pub mod security;
pub mod snapshot;
pub(crate) mod stage_storage;
pub mod stages;
pub(crate) mod tiering;
pub mod topics;
pub mod transactions;
mod trim;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::types::settings::{BATCH_BYTES_MAX, FIRST_RELEASE_BATCH_BYTES_MAX};
use crate::types::{LogIndex, Term};
use command::link::{LinkAction, LinkChange};
use command::{Command, Effects, Entry, FeatureLevel, Outcome};

/// The whole replicated state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Machine {
    /// The last entry applied, None before the first.
    pub(crate) applied: Option<(LogIndex, Term)>,
    /// Topics, their partitions and settings.
    pub(crate) topics: topics::Topics,
    /// Idempotence state per producer and partition.
    pub(crate) producers: producers::Producers,
    /// Transactional ids and the chunks of open transactions.
    pub(crate) transactions: transactions::Transactions,
    /// Committed offsets per group.
    pub(crate) group_offsets: group_offsets::GroupOffsetsTable,
    /// Cluster-wide broker settings that differ from the defaults.
    pub(crate) configs: configs::Configs,
    /// Outbox workers whose records the leader may acknowledge before they are in the log.
    pub(crate) outbox: outbox::Outbox,
    /// The keys that deduplicated topics have stored within their window.
    pub(crate) dedupe: dedupe::Dedupe,
    /// Which kinds of entries the log may contain. State format 6 stores it.
    #[serde(skip)]
    pub(crate) feature_level: FeatureLevel,
    /// Members of groups. State format 6 stores them.
    #[serde(skip)]
    pub(crate) groups: groups::GroupsTable,
    /// Users, ACLs and quotas. State format 7 stores them.
    #[serde(skip)]
    pub(crate) security: Arc<security::Security>,
    /// What the object store has. State format 8 stores it.
    #[serde(skip)]
    pub(crate) archive: Arc<archive::Archive>,
    /// The results of atomic writes that may be repeated. State format 10 stores them.
    #[serde(skip)]
    pub(crate) receipts: atomic::Receipts,
    /// What protects clients that come from another log. State format 13 stores it.
    #[serde(skip)]
    pub(crate) arrivals: arrivals::Arrivals,
    /// The link to another cluster. State format 12 stores it.
    #[serde(skip)]
    pub(crate) link: Option<link::Link>,
    /// What feature level 3 adds to the link, and what outlasts it. State format 13 stores it.
    #[serde(skip)]
    pub(crate) moves: link::Moves,
    /// Share groups, and the settings of groups. State formats 13 and 14 store them.
    #[serde(skip)]
    pub(crate) share_groups: queues::ShareGroups,
}

/// The index, term and time of an entry. A command may depend only on these, on its own fields and on the state.
#[derive(Clone, Copy, Debug)]
struct At {
    index: LogIndex,
    term: Term,
    now_ms: i64,
}

impl Machine {
    /// Applies one committed entry at `index` of `term`.
    ///
    /// # Panics
    /// If entries come out of order: replicas would diverge.
    pub fn apply(&mut self, index: LogIndex, term: Term, entry: &Entry) -> (Effects, Outcome) {
        self.advance(index, term);
        let at = At { index, term, now_ms: entry.now_ms };
        let mut effects = Effects { now_ms: entry.now_ms, ..Effects::default() };
        let outcome = self.apply_command(at, &entry.command, &mut effects);
        self.append_markers(at, &mut effects);
        self.add_tombstones(at.now_ms);
        let moves_rows = !(effects.trimmed.is_empty() && effects.deleted.is_empty() && effects.reconfigured.is_empty());
        if moves_rows && !self.archive.is_unused() {
            self.follow_in_archive(at, &mut effects);
        }
        if !(effects.trimmed.is_empty() && effects.deleted.is_empty()) {
            self.share_groups.follow_deletions(at, &effects);
        }
        if self.feature_level >= FeatureLevel::EARLY_QUEUES {
            for topic in effects.created.iter().filter_map(|(id, ..)| self.topics.get(*id)) {
                self.share_groups.follow_creation(topic, self.is_mirror(topic.id));
            }
        }
        self.transactions.stages.extension.storage.drain_effects(&mut effects.stages);
        (effects, outcome)
    }

    #[allow(clippy::unit_arg, reason = "`done` keeps each command without a result to one line")]
    fn apply_command(&mut self, at: At, command: &Command, effects: &mut Effects) -> Outcome {
        let done = |()| Outcome::Done;
        match command {
            Command::Produce(batches) => self.apply_produce(at, batches, &[], effects),
            Command::ProduceBehind(behind) => self.apply_produce(at, &behind.batches, &behind.gaps, effects),
            Command::OffsetCommit(commit) => {
                Outcome::Offsets(self.group_offsets.apply_commit(at, at.index, commit, &self.topics))
            }
            Command::StampedOffsetCommit(stamp, commit) => {
                Outcome::Offsets(self.group_offsets.apply_commit(at, *stamp, commit, &self.topics))
            }
            Command::InitProducerId(init) => {
                Outcome::ProducerId(self.transactions.apply_init(at, init, &mut self.producers))
            }
            Command::TxnBegin(begin) => Outcome::Staged(self.transactions.apply_begin(at, begin)),
            Command::TxnChunk(chunk) => Outcome::Staged(self.transactions.apply_chunk(at, chunk)),
            Command::TxnStep(step) => Outcome::Staged(self.transactions.apply_step(at, step)),
            Command::StampedStep(step) => {
                Outcome::Staged(self.transactions.apply_stamped_step(at, step, &step.step.batches, self.feature_level))
            }
            Command::AppendStep(step) => self.apply_append_step(at, step, effects),
            Command::TxnCommit(commit) => Outcome::Ended(self.apply_txn_commit(at, commit, effects)),
            Command::TxnCommitAndGrant(commit) => Outcome::Ended(self.apply_txn_commit_and_grant(at, commit, effects)),
            Command::TxnAbort(abort) => Outcome::Ended(self.apply_txn_abort(at, abort)),
            Command::TxnStaging { replicated } => done(self.transactions.apply_staging(at, *replicated)),
            Command::RevokeGrants(ids) => done(self.transactions.apply_revoke_grants(at, ids)),
            Command::TxnRecovered => done(self.transactions.apply_recovered(at)),
            Command::DropStages(stages) => done(self.transactions.apply_drop_stages(stages)),
            Command::HandOver(list) => done(self.transactions.apply_hand_over(at, list, self.feature_level)),
            Command::CreateTopics(topics) => self.apply_create_topics(topics, effects),
            Command::CreatePartitions(more) => {
                let results = self.topics.apply_grow(more, effects);
                self.follow_partitions(effects);
                Outcome::Topics(results)
            }
            Command::DeleteTopics(ids) => {
                let awaited = ids.iter().filter(|_| self.feature_level >= FeatureLevel::EARLY_QUEUES);
                awaited.filter_map(|id| self.topics.get(*id)).for_each(|it| self.share_groups.await_again(at, it));
                self.apply_delete_topics(ids, effects)
            }
            Command::AlterConfigs(changes) => done(self.apply_alter_configs(changes, effects)),
            Command::Expire(expire) => done(self.apply_expire(at, expire)),
            Command::TrimPartitions(trims) => self.apply_trim(trims, effects),
            Command::DeleteRecords(trims) => self.apply_delete_records(trims, effects),
            Command::DeleteOffsets(gone) => done(self.apply_delete_offsets(at, gone)),
            Command::Compact(list) => done(self.apply_compact(list, effects)),
            Command::FusedArm(arm) => Outcome::Fused(self.outbox.apply_arm(at, arm)),
            Command::Fused(fused) => Outcome::Fused(self.apply_fused(at, at.index, fused, effects)),
            Command::StampedFused(stamp, fused) => Outcome::Fused(self.apply_fused(at, *stamp, fused, effects)),
            Command::FusedForget(forget) => done(self.outbox.apply_forget(forget)),
            Command::RaiseFeatureLevel(level) => done(self.apply_feature_level(at, *level)),
            Command::Group(change) => done(self.apply_group_change(at.now_ms, change)),
            Command::Security(change) => done(Arc::make_mut(&mut self.security).apply(at.index, change)),
            Command::Archive(change) => done(self.apply_archive(at, change, effects)),
            Command::RaiseTieredOffsets(offsets) => done(self.apply_tiered_offsets(offsets)),
            Command::Atomic(atomic) => Outcome::Atomic(self.apply_atomic(at, atomic, effects)),
            Command::ExpireReceipts(present_ms) => done(self.receipts.apply_expire(*present_ms)),
            Command::Link(LinkChange::Of(LinkChange::RESTORE, LinkAction::Copy(copied))) => {
                self.apply_restored_copy(at, copied, effects)
            }
            Command::Link(change) => self.apply_link(at, change, effects),
            Command::LinkUpdate(id, update) => self.apply_link_update(at, (*id, update), effects),
            Command::Queue(change) => self.apply_queue(at, change, effects),
            Command::AwaitTopics(id, all) => Outcome::Queue(self.share_groups.apply_await(at, id, all, &self.topics)),
        }
    }

    /// Applies a blank or membership entry. A new term frees the data that only the previous leader could commit,
    /// and the effects name the hidden partitions that this releases.
    ///
    /// # Panics
    /// If entries come out of order.
    pub fn apply_blank(&mut self, index: LogIndex, term: Term) -> Effects {
        self.advance(index, term);
        let mut effects = Effects::default();
        self.transactions.stages.extension.storage.drain_effects(&mut effects.stages);
        effects
    }

    /// Advances the applied index. The first entry of a term frees all chunks: the previous leader held the rest of
    /// their transactions in memory, so they cannot commit. Replicated stages stay, because the log holds all their
    /// data.
    fn advance(&mut self, index: LogIndex, term: Term) {
        if let Some((last_index, last_term)) = self.applied {
            assert!(index > last_index && term >= last_term, "entries are applied in log order, each once");
            if term > last_term {
                self.transactions.begin_term(term);
                self.groups.begin_term();
                if term.0 - last_term.0 >= arrivals::RECOVERY_TERM_STEP {
                    let at = At { index, term, now_ms: 0 };
                    self.skip_lost_ids(at);
                    self.share_groups.replace_epochs(at);
                    if self.feature_level >= FeatureLevel::OFFSETS_TOPIC {
                        self.inherit_offsets(term.0 - last_term.0, at.now_ms);
                    }
                }
            }
        }
        self.applied = Some((index, term));
    }

    /// Returns a copy for a reader that should hold no lock, in constant time. It lacks the keys of deduplicated
    /// topics: while a full clone exists, apply must copy a partition's whole index to add one key.
    pub(crate) fn without_keys(&self) -> Self {
        Self { dedupe: self.dedupe.counts(), ..self.clone() }
    }

    /// Returns the index and term of the last entry applied.
    pub fn applied(&self) -> Option<(LogIndex, Term)> {
        self.applied
    }

    /// Returns which kinds of entries the log may contain.
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// Returns the size of the greatest batch that every member can store.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        if self.feature_level >= FeatureLevel::RESTARTS { BATCH_BYTES_MAX } else { FIRST_RELEASE_BATCH_BYTES_MAX }
    }

    /// Returns the topics and their partitions.
    pub fn topics(&self) -> &topics::Topics {
        &self.topics
    }

    /// Returns the idempotence state of all producers.
    pub fn producers(&self) -> &producers::Producers {
        &self.producers
    }

    /// Returns the transactional ids.
    pub fn transactions(&self) -> &transactions::Transactions {
        &self.transactions
    }

    /// Returns the committed offsets.
    pub fn group_offsets(&self) -> &group_offsets::GroupOffsetsTable {
        &self.group_offsets
    }

    /// Returns the members of all groups.
    pub(crate) fn groups(&self) -> &groups::GroupsTable {
        &self.groups
    }

    /// Returns the users, ACLs and quotas.
    pub(crate) fn security(&self) -> &Arc<security::Security> {
        &self.security
    }

    /// Returns the outbox workers.
    pub fn outbox(&self) -> &outbox::Outbox {
        &self.outbox
    }

    /// Returns the keys of deduplicated topics.
    pub fn dedupe(&self) -> &dedupe::Dedupe {
        &self.dedupe
    }

    /// Returns the cluster-wide broker settings.
    pub fn configs(&self) -> &configs::Configs {
        &self.configs
    }
}
