//! Lends each handler the fields of the [`Leader`] that it needs.
//!
//! A handler lives for one call. It may build a lower handler from its own fields, and never calls a higher one:
//!
//! ```text
//! StagingHandler     ──► TransactionHandler
//! TransactionHandler ──► StageHandler, FlushHandler
//! FusedCommitHandler ──► OutboxHandler, FlushHandler
//! ProduceHandler     ──► OutboxHandler
//! OutboxHandler      ──► FlushHandler
//! ```
//!
//! A handler returns the changes that other subjects must know of. `follow.rs` delivers those changes at once, so
//! replies and entries keep their order.

use super::Leader;
use super::cleanup::expiry::ExpiryHandler;
use super::cleanup::retention::RetentionHandler;
use super::groups::handler::GroupHandler;
use super::groups::offset_fetch::OffsetFetchHandler;
use super::outbox::arming::OutboxHandler;
use super::outbox::commit::FusedCommitHandler;
use super::outbox::flush::FlushHandler;
use super::produce::ProduceHandler;
use super::produce::atomic::AtomicHandler;
use super::staging::StagingHandler;
use super::transactions::queue::TransactionHandler;
use super::transactions::stages::StageHandler;

impl Leader {
    pub(super) fn stage_handler(&mut self) -> StageHandler<'_> {
        StageHandler {
            transactions: &mut self.transactions,
            proposals: &mut self.proposals,
            admission: &mut self.produces.admission,
            stats: &mut self.stats,
            settings: &self.settings,
        }
    }

    pub(super) fn transaction_handler(&mut self) -> TransactionHandler<'_> {
        TransactionHandler {
            transactions: &mut self.transactions,
            proposals: &mut self.proposals,
            produces: &mut self.produces,
            groups: &mut self.groups,
            outbox: &mut self.outbox,
            expiry: &mut self.expiry,
            stats: &mut self.stats,
            queues: &self.queues,
            settings: &self.settings,
        }
    }

    pub(crate) fn staging_handler(&mut self) -> StagingHandler<'_> {
        StagingHandler { role: self.role, handler: self.transaction_handler() }
    }

    pub(super) fn produce_handler(&mut self) -> ProduceHandler<'_> {
        ProduceHandler {
            produces: &mut self.produces,
            proposals: &mut self.proposals,
            outbox: &mut self.outbox,
            earlier_terms: &mut self.earlier_terms,
            stats: &mut self.stats,
            transactions: &self.transactions,
            groups: &self.groups,
            settings: &self.settings,
        }
    }

    pub(super) fn atomic_handler(&mut self) -> AtomicHandler<'_> {
        AtomicHandler {
            produces: &mut self.produces,
            proposals: &mut self.proposals,
            commits: &mut self.offsets.commits,
            expiry: &mut self.expiry,
            deletion_time: &mut self.deletion_time,
            stats: &mut self.stats,
            transactions: &self.transactions,
            groups: &self.groups,
            queues: &self.queues,
            settings: &self.settings,
        }
    }

    pub(super) fn group_handler(&mut self) -> GroupHandler<'_> {
        GroupHandler {
            groups: &mut self.groups,
            proposals: &mut self.proposals,
            commits: &mut self.offsets.commits,
            queues: &self.queues,
            transactions: &self.transactions,
            settings: &self.settings,
        }
    }

    pub(super) fn offset_fetch_handler(&mut self) -> OffsetFetchHandler<'_> {
        OffsetFetchHandler {
            offsets: &mut self.offsets,
            transactions: &self.transactions,
            outbox: &self.outbox,
            groups: &self.groups,
        }
    }

    pub(super) fn flush_handler(&mut self) -> FlushHandler<'_> {
        FlushHandler {
            outbox: &mut self.outbox,
            proposals: &mut self.proposals,
            dedupe: &mut self.produces.dedupe,
            stats: &mut self.stats,
        }
    }

    pub(super) fn outbox_handler(&mut self) -> OutboxHandler<'_> {
        OutboxHandler {
            outbox: &mut self.outbox,
            proposals: &mut self.proposals,
            admission: &mut self.produces.admission,
            dedupe: &mut self.produces.dedupe,
            earlier_terms: &mut self.earlier_terms,
            stats: &mut self.stats,
            groups: &self.groups,
            settings: &self.settings,
        }
    }

    pub(super) fn fused_commit_handler(&mut self) -> FusedCommitHandler<'_> {
        FusedCommitHandler {
            outbox: &mut self.outbox,
            proposals: &mut self.proposals,
            produces: &mut self.produces,
            groups: &mut self.groups,
            commits: &mut self.offsets.commits,
            earlier_terms: &mut self.earlier_terms,
            stats: &mut self.stats,
            queues: &self.queues,
            transactions: &self.transactions,
            settings: &self.settings,
        }
    }

    pub(super) fn expiry_handler(&mut self) -> ExpiryHandler<'_> {
        ExpiryHandler {
            expiry: &mut self.expiry,
            proposals: &mut self.proposals,
            deletion_time: &mut self.deletion_time,
            transactions: &self.transactions,
            groups: &mut self.groups,
            node: &self.node,
            settings: &self.settings,
        }
    }

    pub(super) fn retention_handler(&mut self) -> RetentionHandler<'_> {
        RetentionHandler {
            proposals: &mut self.proposals,
            deletion_time: &mut self.deletion_time,
            node: &self.node,
            settings: &self.settings,
        }
    }
}
