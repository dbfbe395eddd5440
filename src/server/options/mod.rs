//! Turns the node's settings into the options of its parts.

mod archive;
mod probe;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::CLOSE_WITHIN;
use crate::api::{Api, ApiSettings};
use crate::config::settings::{Settings, bytes};
use crate::config::{Config, Mode};
use crate::leader::StagingSettings;
use crate::log::{Log, LogOptions, Member};
use crate::net::NetSettings;
use crate::read::Reader;
use crate::segments::{SegmentOptions, Segments};
pub(super) use archive::archiving;

pub(super) fn segment_options(settings: &Settings, dir: PathBuf) -> SegmentOptions {
    SegmentOptions {
        dir,
        unwritten_bytes_max: bytes(settings.segment_unwritten_bytes_max),
        tail_bytes_max: bytes(settings.segment_tail_bytes),
        open_files_max: bytes(settings.segment_open_files_max),
        free_bytes_min: settings.disk_free_bytes_min.unsigned_abs(),
    }
}

pub(super) fn log_options(config: &Config, data_dir: PathBuf, me: Member) -> LogOptions {
    let settings = &config.settings;
    LogOptions {
        seeds: config.seeds.iter().map(ToString::to_string).collect(),
        tail_cache_bytes_max: bytes(settings.log_cache_bytes),
        log_file_bytes_max: settings.wal_file_bytes.unsigned_abs(),
        log_retained_bytes: settings.log_retained_bytes.unsigned_abs(),
        catch_up_bytes_per_second: settings.recovery_bytes_per_second.unsigned_abs(),
        checkpoint_log_bytes: settings.checkpoint_bytes.unsigned_abs(),
        retention_check_every: Duration::from_millis(settings.log_retention_check_interval_ms.unsigned_abs()),
        compaction_check_every: Duration::from_millis(settings.log_cleaner_backoff_ms.unsigned_abs()),
        proposal_timeout: Duration::from_millis(settings.proposal_timeout_ms.unsigned_abs()),
        transfer_drain: Duration::from_millis(settings.transfer_drain_ms.unsigned_abs()),
        checkpoint_every: Duration::from_millis(settings.checkpoint_interval_ms.unsigned_abs()),
        runs_first: settings.threads_realtime,
        feature_level_max: settings.feature_level_max().into(),
        staging: StagingSettings { logs_when_alone: config.mode == Mode::Production, ..settings.into() },
        raft_timing: crate::log::RaftTiming {
            heartbeat_interval: Duration::from_millis(settings.raft_heartbeat_interval_ms.unsigned_abs()),
            election_timeout: Duration::from_millis(settings.raft_election_timeout_ms.unsigned_abs()),
        },
        ..LogOptions::new(data_dir, me, settings.into())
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
