//! Prometheus metrics. Modules record events through the `metrics` crate. Views of the state, such as offsets, lag and
//! sizes, are computed at each scrape, so that deleted topics and groups disappear. Each file here covers one subject.
//!
//! Metrics have Redpanda's names where its dashboards and alerts query them, and `katomic_*` names otherwise.
//!
//! # Add a metric
//!
//! 1. Record it with the `counter!`, `gauge!` or `histogram!` macro of the `metrics` crate. Start its name with
//!    `katomic_`, unless Redpanda's dashboards query it under a `redpanda_` name. End the name of a latency histogram
//!    with `_seconds`, which gives it the latency buckets.
//! 2. Give it a help text with the matching `describe_` macro in the same file's `describe_metrics`. If the file has no
//!    such function yet, add one and call it from the module's.
//! 3. Run `scripts/fix.sh --golden`.
//!
//! `leader` and `state` may not use the `metrics` crate. They count in plain fields, which `log` publishes at each
//! scrape; see `src/log/metrics.rs`.
//!
//! Do not use the macros for a metric with a topic or group label, because its series would outlive the topic or group.
//! Build it from the state at each scrape, as `src/admin/metrics/groups.rs` does.

mod cluster;
mod family;
mod groups;
mod last_known;
mod link;
pub(crate) mod process;
mod queues;
mod retention;
mod sessions;
mod storage;

pub(super) use queues::share_lag;
pub(super) use storage::bytes_by_topic;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use metrics::{Unit, describe_gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use super::AdminState;
use crate::config::Config;
use last_known::LastKnown;

/// Buckets in seconds, from 50 µs (a fast fdatasync) to 10 s.
const LATENCY_BUCKETS: &[f64] = &[
    0.000_05, 0.000_1, 0.000_2, 0.000_3, 0.000_5, 0.000_75, 0.001, 0.001_5, 0.002, 0.003, 0.005, 0.007_5, 0.01, 0.02,
    0.03, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0,
];

/// How often samples of histograms are drained.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);

/// Renders what was recorded.
pub struct Exporter {
    handle: PrometheusHandle,
    started: Instant,
    data_dir: PathBuf,
    space: LastKnown<Option<storage::Space>>,
    fsync_disabled: bool,
    free_bytes_min: u64,
}

impl Exporter {
    /// Installs the recorder of this process, and a task on this runtime that drains its histograms.
    ///
    /// # Errors
    /// If another recorder is installed already.
    pub fn install(data_dir: PathBuf, config: &Config) -> Result<Arc<Self>, metrics_exporter_prometheus::BuildError> {
        let handle = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), LATENCY_BUCKETS)?
            .set_buckets_for_metric(
                Matcher::Full("katomic_aggregator_batch_requests".into()),
                &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0],
            )?
            .install_recorder()?;
        describe();
        let fsync_disabled = config.unsafe_bypass_fsync;
        let free_bytes_min = config.settings.disk_free_bytes_min.unsigned_abs();
        // Histograms collect samples until they are drained, so a node that is never scraped would grow without this.
        let drained = handle.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(UPKEEP_EVERY).await;
                // Upkeep visits every new sample, and this may be the only thread that serves clients.
                let drained = drained.clone();
                let _ = tokio::task::spawn_blocking(move || drained.run_upkeep()).await;
            }
        });
        let space = LastKnown::default();
        Ok(Arc::new(Self { handle, started: Instant::now(), data_dir, space, fsync_disabled, free_bytes_min }))
    }

    fn record_build(&self) {
        metrics::gauge!("katomic_fsync_disabled").set(if self.fsync_disabled { 1.0 } else { 0.0 });
        metrics::gauge!(
            "redpanda_application_build",
            "redpanda_version" => env!("CARGO_PKG_VERSION"),
            "redpanda_revision" => "katomic"
        )
        .set(1.0);
        metrics::gauge!("redpanda_application_uptime_seconds_total").set(self.started.elapsed().as_secs_f64());
    }
}

/// `/metrics` and `/public_metrics`
pub async fn page(State(state): State<AdminState>) -> impl IntoResponse {
    let data_dir = state.metrics.data_dir.clone();
    if let Some(space) = state.metrics.space.refresh(move || storage::measure(&data_dir)).await.flatten() {
        storage::record(space, state.metrics.free_bytes_min);
    }
    // Render on a blocking thread, because 200,000 partitions take some tenths of a second.
    let page = tokio::task::spawn_blocking(move || render_all(&state));
    // The task is cancelled only when the node stops.
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page.await.unwrap_or_default())
}

/// The counters of the `metrics` crate hold only whole numbers, so this one is rendered here.
fn lock_page(held: Duration) -> String {
    let help = "Time for which the lock that orders all writes was held; a rate of 1 is the leader's ceiling";
    let mut counter = family::Family::counter("katomic_sequencer_lock_held_seconds_total", help);
    counter.add("", held.as_secs_f64());
    family::page(&[counter])
}

fn render_all(state: &AdminState) -> String {
    let exporter = &state.metrics;
    exporter.record_build();
    let connections = (state.connections)() as f64;
    metrics::gauge!("redpanda_rpc_active_connections", "redpanda_server" => "kafka").set(connections);
    // Concatenate once at the end: with 10,000 partitions the text is 8 MB, so copies are expensive.
    let mut pages = vec![process::record()];
    if let Some(rooms) = state.rooms.get() {
        rooms.log.publish_metrics();
        let peers = rooms.log.peer_connections() as f64;
        metrics::gauge!("redpanda_rpc_active_connections", "redpanda_server" => "internal").set(peers);
        // One copy of the state for all families. Cloning is O(1), and reading the copy does not block apply.
        let machine = rooms.log.state();
        let status = rooms.log.status();
        pages.push((state.topics_page)(&machine));
        cluster::record(&machine, &status);
        pages.push(cluster::page(&machine, &status));
        pages.push(lock_page(rooms.log.lock_held()));
        pages.push(cluster::lags_page(&rooms.log.lags()));
        pages.push(cluster::lag_times_page(&rooms.log.lag_times()));
        if status.leader == Some(status.node_id) {
            let reported = groups::Reported::of(&machine, groups::GROUPS_MAX, groups::SERIES_MAX);
            pages.push(groups::page(&reported, &rooms.log.group_counts()));
            pages.push(groups::relays_page(&reported, rooms.log.now().wall_ms));
            pages.push(retention::page(&rooms.log, &reported));
            pages.push(queues::page(&rooms.log, &machine));
        }
        pages.push(link::page(&machine, rooms.log.now().wall_ms));
        sessions::record(&rooms.reader);
        pages.push(gathered(|| storage::record_sizes(&rooms.reader, &machine)));
    } else {
        // The node is still starting. The alert for a missing leader needs this series even if all nodes restart.
        metrics::gauge!("katomic_raft_is_leader").set(0.0);
    }
    pages.push(exporter.handle.render());
    pages.concat()
}

/// Renders only what `record` sets, with a fresh recorder. These families must not be recorded elsewhere, because a
/// page may contain each family only once.
fn gathered(record: impl FnOnce()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        storage::describe_sizes();
        record();
    });
    recorder.handle().render()
}

/// Registers the help texts of the metrics that a scrape computes. Other modules register their own.
fn describe() {
    cluster::describe();
    process::describe();
    sessions::describe();
    storage::describe();
    describe_gauge!("redpanda_application_uptime_seconds_total", Unit::Seconds, "Time since this process started");
    describe_gauge!("redpanda_application_build", "Always 1; the labels name the build");
    describe_gauge!("katomic_fsync_disabled", "1 if this node acknowledges writes without fsync");

    describe_gauge!("redpanda_rpc_active_connections", "Open connections");

    describe_gauge!("katomic_raft_is_leader", "1 if this node is the Raft leader and serves requests");
}
