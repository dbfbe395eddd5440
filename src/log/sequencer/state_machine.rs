//! openraft's state machine: passes committed entries and snapshots to the [`Replica`], and results to the sequencer.

use std::io;
use std::sync::Arc;

use futures_util::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::SnapshotMetaOf;

use super::Sequencer;
use crate::config::limits::APPLY_ENTRIES_MAX;
use crate::log::checkpoint::{Builder, Checkpoints, Cut};
use crate::log::fatal::Fatal;
pub use crate::log::raft::replica::Replica;
use crate::log::raft::types::{LogId, StoredMembership, TypeConfig};
use crate::types::TopicPartition;

/// A callback that gets the distinct partitions with new batches, after each release of the write lock.
pub type Wake = Arc<dyn Fn(&[TopicPartition]) + Send + Sync>;

/// openraft's state machine. It applies entries to the replica, then lets the sequencer respond.
pub struct StateMachine {
    /// The state that entries are applied to.
    pub replica: Arc<Replica>,
    /// Delivers the results of proposals.
    pub sequencer: Arc<Sequencer>,
    /// Checkpoints, which are openraft's snapshots.
    pub checkpoints: Arc<Checkpoints>,
    /// The node's first fatal error. Apply fails once there is one.
    pub fatal: Fatal,
    /// Wakes the fetches that wait for new batches.
    pub wake: Wake,
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Cut;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.replica.applied())
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            if let Some(error) = self.fatal.error() {
                return Err(io::Error::other(error));
            }
            let mut items = vec![first?];
            while items.len() < APPLY_ENTRIES_MAX
                && let Some(item) = entries.next().now_or_never().flatten()
            {
                items.push(item?);
            }
            self.sequencer.date(&items);
            self.replica.apply(items, |touched| {
                self.sequencer.applied_to(touched);
                if !touched.is_empty() {
                    (self.wake)(touched);
                }
            });
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force || self.checkpoints.current().is_some() {
            Some(Builder { checkpoints: self.checkpoints.clone(), fresh: force })
        } else {
            None
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { checkpoints: self.checkpoints.clone(), fresh: true }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<TypeConfig>, cut: Cut) -> Result<(), io::Error> {
        self.checkpoints.install(meta, cut).await?;
        self.sequencer.applied();
        // Wake all waiting fetches: any partition may have new records, or may be gone.
        (self.wake)(&self.replica.partitions());
        self.replica.segments().changes().set_unannounced(&[]);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, Cut>>, io::Error> {
        Ok(self.checkpoints.current().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}
