//! What the simulator observes and controls inside a node. Built with the `simulation` feature only.

use std::ops::Range;
use std::time::Duration;

pub use super::archive::backup::catalog::Restorable;
use super::archive::backup::outline::Outline;
use super::archive::{ArchiveOptions, ArchiveTimes};
pub use super::offline::restore::{RestoreError, RestoreOptions, RestoreReport, Tiered, Until, restore};
pub use super::peers::store_report::StoreReport;
pub use super::raft::applied::{Applied, take_applied};
pub use super::raft::commits::codec::{Commit, Input, Span};
use super::{Archiving, Log};
use crate::segments::{Segments, Stable};
use crate::state::Machine;
pub use crate::state::offsets_topic::follower::OffsetsFollower;
use crate::state::queues::ShareGroup;
use crate::store::{BLOCK_BYTES, Store, StoreError};
use crate::types::{Offset, TopicPartition};

/// The requests, responses and entries of share groups.
pub mod queues {
    pub use crate::leader::request::queues::*;
    pub use crate::state::command::queue::{Epoch, GroupConfigChange, JobAck, Mark, QueueChange, ShareChange};
    pub use crate::types::offset_map::push_merged;
}

/// Returns options for a backup and tiered storage, with times so short that a run of some seconds meets them all.
pub fn archiving(store: Store, backup_retention: Duration) -> Archiving {
    archiving_with(store, true, Some(backup_retention))
}

/// Like [`archiving`], but tiered storage and the backup can each be off.
pub fn archiving_with(store: Store, is_tiering: bool, backup_retention: Option<Duration>) -> Archiving {
    let ms = Duration::from_millis;
    let times = ArchiveTimes {
        round: ms(250),
        log_every: ms(200),
        report_every: ms(1_000),
        base_every: ms(4_000),
        base_log_bytes_min: 128 << 10,
        watch_every: ms(350),
        audit_pause_per_request: ms(200),
        first_sweep_after: ms(300),
        sweep_every: ms(700),
        retired_for: ms(1_000),
        orphans_for: ms(5_000),
        tenure_max: ms(9_000),
    };
    Archiving(Some(ArchiveOptions {
        is_tiering,
        backup_retention,
        cache_bytes: BLOCK_BYTES,
        times,
        ..ArchiveOptions::new(store)
    }))
}

/// Returns whether a read of a partition from this offset to its end would need the store.
pub fn is_cold(segments: &Segments, of: TopicPartition, from: Offset) -> bool {
    let offsets = segments.visible().and_then(|visible| segments.tiered_offsets(of, visible).ok());
    offsets.is_some_and(|(first_local, _)| from < first_local)
}

/// What a `read_committed` fetch learns of a partition before it reads.
#[derive(Debug)]
pub struct Stability {
    /// The first offset.
    pub log_start_offset: i64,
    /// The offset below which every transaction has ended.
    pub last_stable_offset: i64,
    /// The offset after the last batch.
    pub high_watermark: i64,
    stable: Stable,
}

impl Stability {
    /// Returns the producer ids and first offsets that a fetch of these offsets lists as aborted.
    pub fn aborted(&self, offsets: Range<i64>) -> Vec<(i64, i64)> {
        let listed = self.stable.aborted.iter().flat_map(|list| list.within(offsets.start, offsets.end));
        listed.map(|aborted| (aborted.producer_id, aborted.first_offset)).collect()
    }
}

/// Returns None if the node does not have the partition.
pub fn stability(segments: &Segments, of: TopicPartition) -> Option<Stability> {
    let stable = segments.stable(of, segments.visible()?, true).ok()?;
    Some(Stability {
        log_start_offset: stable.bounds.log_start_offset.0,
        last_stable_offset: stable.last_stable_offset.0,
        high_watermark: stable.bounds.high_watermark.0,
        stable,
    })
}

/// Lists the entries that the backup in `store` can restore. Blocks, so call it from a simulated thread.
///
/// # Errors
/// If the store fails.
pub fn restorable(store: &Store) -> Result<Vec<Restorable>, StoreError> {
    let ranges = async { Outline::read(store).await?.ranges(store).await };
    crate::os::block_on(&tokio::runtime::Handle::current(), ranges)
}

impl Machine {
    /// Returns a group's settings and queues.
    pub fn share_group(&self, id: &str) -> Option<&ShareGroup> {
        self.share_groups().entry(id).map(|group| &**group)
    }
}

impl Log {
    /// Returns what this node reports of the store.
    pub fn store_report(&self) -> StoreReport {
        self.node.peers.store_report.lock().clone()
    }

    /// Keeps this node from starting elections until the result is dropped.
    pub fn hold_elections(&self) -> Box<dyn Send> {
        Box::new(self.node.peers.elections().open_ballot())
    }

    /// Turns the commit ring on.
    pub fn start_commit_ring(&self, bytes: usize) {
        self.keep_commits(bytes);
    }

    /// Returns the index from which the ring claims to have every commit, and those below `before`, newest first.
    pub fn commit_ring(&self, before: u64) -> Option<(u64, impl Iterator<Item = Commit>)> {
        Some((self.commits().reach()?.first_index, self.commits().below(before)))
    }

    /// Starts the scrub of the segments at this many bytes per second.
    pub fn scrub(&self, bytes_per_second: u64) {
        self.set_scrub_rate(bytes_per_second);
    }

    /// Returns the reasons for which health reports this node's replica, and how many of its segments are damaged.
    pub fn problems(&self) -> (Vec<&'static str>, usize) {
        (self.replica_problems(), self.damaged_segments())
    }
}

/// Returns whether a follower would serve consumers.
pub fn is_fresh(log: &Log) -> bool {
    log.is_fresh()
}

/// Returns the ids of the followers to which a leader would send consumers.
pub fn fresh_followers(log: &Log) -> Vec<u64> {
    log.fresh_followers()
}

/// Returns the ids and causes of the nodes that this one knows to be unfit.
pub fn unfit_nodes(log: &Log) -> Vec<(u64, &'static str)> {
    log.node.peers.report().unfit.iter().map(|node| (node.node_id, node.cause.label())).collect()
}

/// Returns whether this node leads although it is unfit, because its predecessor had the same cause.
pub fn is_overloaded(log: &Log) -> bool {
    log.node.peers.report().overloaded.is_some()
}

/// Returns whether this node sends its clients away, because it has no leader.
pub fn lacks_leader(log: &Log) -> bool {
    log.lacks_leader()
}

/// Returns how many aborts this node has logged and counted.
pub fn reported_aborts(log: &Log) -> u64 {
    log.node.sequencer.reported_aborts().iter().sum()
}

/// The kind of the frame that begins a standby's stream.
pub const STANDBY_COPY: u8 = super::peers::message::STANDBY_COPY;
/// The kind of the frame that asks for a standby.
pub const STANDBY_COLLECT: u8 = super::peers::message::STANDBY_COLLECT;

/// What a node's metrics say of the standby.
#[derive(Clone, Copy, Debug)]
pub struct StandbyFacts {
    /// It leads, and keeps busy producers' transactions in a complete standby.
    pub is_ready: bool,
    /// It leads, and its crash would abort no transaction.
    pub is_protected: bool,
    /// The size of its standby.
    pub bytes: usize,
    /// The transactions that it has recovered.
    pub recovered: u64,
    /// The transactions that it could not recover.
    pub lost: u64,
    /// How often it has told a producer that an earlier leader lost its transaction.
    pub aborts: u64,
}

/// Returns what a node's metrics say of the standby.
pub fn standby(log: &Log) -> StandbyFacts {
    use crate::leader::{AbortCause, Exposure};
    let (status, aborts) = (log.standby_status(), log.node.sequencer.staging_stats().aborts);
    StandbyFacts {
        is_ready: status.exposure == Some(Exposure::Standby),
        is_protected: status.is_protected(),
        bytes: status.bytes,
        recovered: status.recovered,
        lost: status.lost,
        aborts: aborts[AbortCause::LeaderLost as usize] + aborts[AbortCause::RestartableFenced as usize],
    }
}

/// Makes a leader go on in a later term, as a link does. Returns whether it did.
pub async fn raise_term(log: Log, wanted: u64) -> bool {
    log.node.membership.transfer.raise_term(crate::types::Term(wanted)).await.is_ok()
}

/// Does what `katomic txn abort --next-commit` does. Returns whether the leader knows the id.
pub fn abort_next_commit(log: &Log, transactional_id: &str) -> bool {
    log.abort_next_commit(transactional_id).is_ok()
}

/// Sets budgets that any producer and 30 transactional ids use up. Sequences are safe from eviction for `kept_ms`, and
/// transactional ids for twice as long.
pub fn use_tiny_budgets(options: &mut super::LogOptions, kept_ms: i64) {
    options.leader.budgets = crate::leader::cleanup::expiry::budgets::Budgets {
        producer_bytes: 1,
        transactional_ids: 30,
        producer_kept_ms: kept_ms,
        transactional_id_kept_ms: 2 * kept_ms,
        check_every_ms: 300,
    };
}
