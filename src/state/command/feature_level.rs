//! The feature level: which kinds of entries the log may contain.
//!
//! The leader raises the level by an entry once every member can read the new kinds. It never goes down. Until then
//! the leader proposes only what the oldest member understands, so a cluster upgrades node by node.
//!
//! # What the levels add to the stored formats
//!
//! `docs/internals/storage.md` lists the versions of the formats.
//!
//! From level 1 on, segments can have holes, and a logged transaction's later entries need not name its first. A
//! mirror's segments may hold fillers.
//!
//! Two fields need no new version, because the first release ignores them. One is `log_started` in `node.json`. The
//! other is the log's running hash, which follows the membership in the manifest as three postcard varints: the first
//! index, the hash, and the time of the last command.
//!
//! Some values are stored as cluster-wide broker settings, which every release replicates. `katomic.node.id.next` is
//! the lowest node id above those of all removed members. From level 1 on, `katomic.leader.default.NAME` holds the
//! leader's default for the topic setting `NAME`.
//!
//! From level 1 on, a frame can exceed the first release's 64 MiB.
//!
//! From level 3 on, a topic's settings include hidden names that begin with `katomic.declared.`: its replication
//! factor, a checksum of its last reassignment, and Redpanda's spellings `none` and `-1`.
//!
//! From level 4 on, the entry that adds a partition also creates its queues, and the entry that raises the level
//! creates the missing ones. A `Compact` entry, or an unfinished compaction in the manifest, stands for a merge if its
//! field for `delete.retention.ms` holds −2⁶³ plus the first offset.
//!
//! From level 5 on, a full follower's manifest can list an empty segment beyond its partition's end.
//!
//! # Add a kind of entry
//!
//! 1. Append a variant to `Command` in `src/state/command/mod.rs`. Never reorder the variants or change a released one:
//!    the log stores their numbers and fields.
//! 2. Assign its level in `Command::feature_level` in `src/state/command/feature_level.rs`. If `FeatureLevel::LATEST`
//!    has been released, add a new level, and raise the default of `katomic.feature.level.max`.
//! 3. Handle it in `Machine::apply` in `src/state/mod.rs`. Applying must be deterministic, and cannot fail or wait. A
//!    command that must not take effect changes nothing, and has a refusal as its outcome.
//! 4. Add it to the matches in `src/state/command/batch.rs`, which list the record batches that a command carries.
//! 5. If it adds replicated state, add a checkpoint format in `src/state/snapshot/mod.rs`. Write that format only from
//!    the new level on.
//! 6. Propose it from `leader`, and only when the cluster has reached its level. Keep the old behaviour below that
//!    level.
//! 7. Add golden scripts, and describe the new formats in their modules' headers and in `docs/internals/storage.md`.
//!    Run the stage `upgrade`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Command;
use super::link::LinkChange;

/// A set of entry kinds and apply rules. Each level includes the levels below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// The entry kinds that builds without feature levels can read.
    pub const INITIAL: Self = Self(0);
    /// Replicated group membership, staging grants, moves, offset stamps, logged batches on disk, users, ACLs,
    /// quotas, cluster-wide defaults for topic settings, batches above 16 MiB, and the object store.
    pub const RESTARTS: Self = Self(1);
    /// A replicated offset below which nodes may evict, and segments that are archived again.
    pub const TIERED_OFFSETS: Self = Self(2);
    /// Atomic writes with their receipts, and grants for TV1.
    pub(crate) const ATOMIC: Self = Self(2);
    /// Transactions in send order.
    pub(crate) const SEND_ORDER: Self = Self(2);
    /// The link to another cluster.
    pub(crate) const LINK: Self = Self(2);
    /// What keeps ids, epochs and offsets valid for clients that run through a promotion or a restore.
    pub(crate) const MOVES: Self = Self(3);
    /// The notes on how a topic was declared.
    pub(crate) const DECLARED: Self = Self(3);
    /// Share groups, and the settings of one group.
    pub(crate) const QUEUES: Self = Self(3);
    /// Queues that begin with their partitions, and the topics that share groups await.
    pub(crate) const EARLY_QUEUES: Self = Self(4);
    /// Sequences that expire before their transactional id, the times at which groups became empty, deletions of topics
    /// that leave work to expiry, and merges of compacted segments.
    pub(crate) const AGEING: Self = Self(4);
    /// The view `__consumer_offsets`, and offsets that groups commit for it.
    pub(crate) const OFFSETS_TOPIC: Self = Self(4);
    /// Followers serve consumers without a rack.
    pub(crate) const SPREAD: Self = Self(4);
    /// The standby, from which a new leader recovers in-memory transactions.
    pub(crate) const STANDBY: Self = Self(5);
    /// The highest level that this build reads.
    pub const LATEST: Self = Self::STANDBY;
}

impl From<u16> for FeatureLevel {
    fn from(level: u16) -> Self {
        Self(level)
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Command {
    /// Returns the level that the cluster must have reached before this command is proposed.
    ///
    /// [`Command::RaiseFeatureLevel`] is the exception: it needs every member to support the level that it names.
    pub fn feature_level(&self) -> FeatureLevel {
        match self {
            Command::Compact(list) if list.iter().any(super::Compact::is_merge) => FeatureLevel::AGEING,
            Command::Produce(_)
            | Command::OffsetCommit(_)
            | Command::InitProducerId(_)
            | Command::TxnBegin(_)
            | Command::TxnChunk(_)
            | Command::TxnCommit(_)
            | Command::TxnAbort(_)
            | Command::CreateTopics(_)
            | Command::DeleteTopics(_)
            | Command::AlterConfigs(_)
            | Command::Expire(_)
            | Command::DropStages(_)
            | Command::TrimPartitions(_)
            | Command::HandOver(_)
            | Command::CreatePartitions(_)
            | Command::ProduceBehind(_)
            | Command::FusedArm(_)
            | Command::Fused(_)
            | Command::FusedForget(_)
            | Command::DeleteRecords(_)
            | Command::DeleteOffsets(_)
            | Command::Compact(_)
            | Command::TxnStep(_)
            | Command::TxnStaging { .. }
            | Command::RaiseFeatureLevel(_) => FeatureLevel::INITIAL,
            Command::StampedStep(_)
            | Command::TxnCommitAndGrant(_)
            | Command::RevokeGrants(_)
            | Command::StampedOffsetCommit(..)
            | Command::StampedFused(..)
            | Command::Security(_)
            | Command::Archive(_)
            | Command::Group(_) => FeatureLevel::RESTARTS,
            Command::RaiseTieredOffsets(_) => FeatureLevel::TIERED_OFFSETS,
            Command::Atomic(_) | Command::ExpireReceipts(_) => FeatureLevel::ATOMIC,
            Command::AppendStep(_) => FeatureLevel::SEND_ORDER,
            Command::Link(LinkChange::Of(LinkChange::RESTORE, _)) => FeatureLevel::MOVES,
            Command::Link(_) => FeatureLevel::LINK,
            Command::LinkUpdate(..) => FeatureLevel::MOVES,
            Command::AwaitTopics(..) => FeatureLevel::EARLY_QUEUES,
            Command::TxnRecovered => FeatureLevel::STANDBY,
            Command::Queue(_) => FeatureLevel::QUEUES,
        }
    }
}
