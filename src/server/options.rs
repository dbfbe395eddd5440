//! Turns the node's settings into the options of its parts.

mod probe;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::CLOSE_WITHIN;
use crate::api::{Api, ApiSettings};
use crate::config::Config;
use crate::config::settings::{Settings, bytes};
use crate::log::Log;
use crate::net::NetSettings;
use crate::read::Reader;
use crate::segments::{SegmentOptions, Segments};

pub(super) fn segment_options(settings: &Settings, dir: PathBuf) -> SegmentOptions {
    SegmentOptions {
        dir,
        unwritten_bytes_max: bytes(settings.segment_unwritten_bytes_max),
        tail_bytes_max: bytes(settings.segment_tail_bytes),
        open_files_max: bytes(settings.segment_open_files_max),
        free_bytes_min: settings.disk_free_bytes_min.unsigned_abs(),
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
