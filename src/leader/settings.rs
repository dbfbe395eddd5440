//! The leader's settings, and how they follow from the broker's.

use std::sync::Arc;

use super::StagingSettings;
use super::outbox::OutboxSettings;
use crate::config::Mode;
use crate::config::settings::{Settings, bytes};
use crate::types::acl::Policy;

/// The broker settings that the leader uses.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderSettings {
    /// `transaction.max.timeout.ms`.
    pub transaction_max_timeout_ms: i32,
    /// The entry size limit. A transaction that stages more bytes than this is logged.
    pub entry_bytes_max: usize,
    /// The memory budget of all in-memory transactions. A transaction that grows beyond it is logged.
    pub staged_bytes_max: usize,
    /// Every open transaction is logged: `katomic.txn.staging=replicated`.
    pub replicated_staging: bool,
    /// `group.min.session.timeout.ms`.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub group_max_size: usize,
    /// `group.consumer.session.timeout.ms`.
    pub group_consumer_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`.
    pub group_consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`.
    pub group_consumer_max_size: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `transactional.id.expiration.ms`.
    pub transactional_id_expiration_ms: i64,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `log.retention.ms` (or `.minutes`, or `.hours`) for topics that set none; −1 means unlimited.
    pub log_retention_ms: i64,
    /// `log.retention.bytes` for topics that set none; −1 means unlimited.
    pub log_retention_bytes: i64,
    /// `message.max.bytes` for topics that set no limit of their own.
    pub message_max_bytes: u32,
    /// Settings of the fused outbox.
    pub outbox: OutboxSettings,
    /// `katomic.txn.principal.bytes.max`.
    pub principal_bytes_max: Option<usize>,
    /// Present if ACLs are checked. A pattern then matches only the topics that its member may describe.
    pub policy: Option<Arc<Policy>>,
}

impl From<&Settings> for LeaderSettings {
    fn from(settings: &Settings) -> Self {
        Self {
            transaction_max_timeout_ms: settings.transaction_max_timeout_ms,
            entry_bytes_max: bytes(settings.txn_entry_bytes_max),
            staged_bytes_max: bytes(settings.txn_staged_bytes_max),
            replicated_staging: settings.txn_staging == "replicated",
            group_min_session_timeout_ms: settings.group_min_session_timeout_ms,
            group_max_session_timeout_ms: settings.group_max_session_timeout_ms,
            group_initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            group_max_size: bytes(settings.group_max_size),
            group_consumer_session_timeout_ms: settings.group_consumer_session_timeout_ms,
            group_consumer_heartbeat_interval_ms: settings.group_consumer_heartbeat_interval_ms,
            group_consumer_max_size: bytes(settings.group_consumer_max_size),
            offset_metadata_max_bytes: bytes(settings.offset_metadata_max_bytes),
            producer_id_expiration_ms: settings.producer_id_expiration_ms,
            transactional_id_expiration_ms: settings.transactional_id_expiration_ms,
            offsets_retention_ms: settings.offsets_retention_minutes.saturating_mul(60_000),
            log_retention_ms: settings.retention_ms(),
            log_retention_bytes: settings.log_retention_bytes,
            message_max_bytes: settings.message_max_bytes.unsigned_abs(),
            principal_bytes_max: settings.txn_principal_bytes_max.map(bytes),
            policy: settings.security.policy(),
            outbox: OutboxSettings {
                fused: settings.outbox_fused_enabled,
                prefix: settings.outbox_fused_prefix.as_str().into(),
                flush_ms: settings.outbox_fused_flush_ms.unsigned_abs(),
            },
        }
    }
}

impl From<&Settings> for StagingSettings {
    fn from(settings: &Settings) -> Self {
        let prefixes = settings.txn_logged_id_prefixes.split(',').map(str::trim).filter(|prefix| !prefix.is_empty());
        Self {
            auto: settings.txn_staging == "auto",
            logged_id_prefixes: prefixes.map(str::to_owned).collect(),
            txn_bytes_max: bytes(settings.txn_bytes_max),
        }
    }
}

impl Default for LeaderSettings {
    /// Returns the settings of a node in development mode.
    fn default() -> Self {
        Self::from(&Settings::for_mode(Mode::Dev))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staging_is_auto_by_default_and_prefixes_may_have_spaces() {
        let settings = Settings { txn_logged_id_prefixes: " etl- ,, flink ".into(), ..Settings::for_mode(Mode::Dev) };
        let staging = StagingSettings::from(&settings);
        assert!(staging.auto && !LeaderSettings::from(&settings).replicated_staging);
        assert_eq!(staging.logged_id_prefixes, ["etl-", "flink"]);
    }
}
