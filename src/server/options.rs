//! Turns the node's settings into the options of its parts.

mod probe;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::CLOSE_WITHIN;
use crate::api::{Api, ApiSettings};
use crate::config::Config;
use crate::config::settings::Settings;
use crate::leader::{LeaderSettings, OutboxSettings, StagingSettings};
use crate::log::Log;
use crate::net::NetSettings;
use crate::read::Reader;
use crate::segments::{SegmentOptions, Segments};

/// Converts a setting to `usize`. Parsing has checked that it is not negative.
pub(super) fn bytes(setting: i64) -> usize {
    usize::try_from(setting).unwrap_or(usize::MAX)
}

pub(super) fn segment_options(settings: &Settings, dir: PathBuf) -> SegmentOptions {
    SegmentOptions {
        dir,
        unwritten_bytes_max: bytes(settings.segment_unwritten_bytes_max),
        tail_bytes_max: bytes(settings.segment_tail_bytes),
        open_files_max: bytes(settings.segment_open_files_max),
        free_bytes_min: settings.disk_free_bytes_min.unsigned_abs(),
    }
}

pub(crate) fn leader_settings(settings: &Settings) -> LeaderSettings {
    LeaderSettings {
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
        outbox: OutboxSettings {
            fused: settings.outbox_fused_enabled,
            prefix: settings.outbox_fused_prefix.as_str().into(),
            flush_ms: settings.outbox_fused_flush_ms.unsigned_abs(),
        },
    }
}

pub(super) fn staging_settings(settings: &Settings) -> StagingSettings {
    let prefixes = settings.txn_logged_id_prefixes.split(',').map(str::trim).filter(|prefix| !prefix.is_empty());
    StagingSettings {
        auto: settings.txn_staging == "auto",
        logged_id_prefixes: prefixes.map(str::to_owned).collect(),
        txn_bytes_max: bytes(settings.txn_bytes_max),
    }
}

/// Builds the Kafka APIs. Probes the file system of the segments.
pub(super) fn api(config: &Config, log: &Log, reader: Reader, segments: &Segments) -> Api {
    Api::new(log.clone(), reader, api_settings(config, log))
        .with_folders(probe::folders(segments.dir()))
        .validating_compressed(config.settings.produce_validation != "uncompressed")
}

fn api_settings(config: &Config, log: &Log) -> ApiSettings {
    let settings = &config.settings;
    ApiSettings {
        cluster_id: log.cluster_id(),
        auto_create_topics: settings.auto_create_topics_enable,
        default_partitions: settings.num_partitions,
        running: Arc::new(parking_lot::RwLock::new(settings.all())),
        transaction_version: i16::try_from(settings.transaction_version).unwrap_or(2),
        rack_aware_reads: settings.rack_aware_reads(),
        proxy: settings.proxy,
        fetch_lockstep: settings.fetch_lockstep,
        message_max_bytes: settings.message_max_bytes.unsigned_abs(),
    }
}

pub(super) fn net_settings(settings: &Settings) -> NetSettings {
    NetSettings {
        connections_max: bytes(settings.max_connections),
        idle_timeout: Duration::from_millis(settings.connections_max_idle_ms.unsigned_abs()),
        requests_bytes_max: bytes(settings.queued_max_request_bytes),
        close_timeout: CLOSE_WITHIN,
        ..NetSettings::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Mode;

    #[test]
    fn staging_is_auto_by_default_and_prefixes_may_have_spaces() {
        let settings = Settings { txn_logged_id_prefixes: " etl- ,, flink ".into(), ..Settings::for_mode(Mode::Dev) };
        let staging = staging_settings(&settings);
        assert!(staging.auto && !leader_settings(&settings).replicated_staging);
        assert_eq!(staging.logged_id_prefixes, ["etl-", "flink"]);
    }
}
