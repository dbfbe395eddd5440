//! A group's lag over the last hour, its rates, its time to catch up, and the places of its next records.
//!
//! Each node samples its own replica, into memory. Samples have the monotonic time, so clock jumps change no rate.

mod reading;
mod series;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use super::names::short;
use super::{Params, Reply, group, params, read_blocking};
use crate::admin::AdminState;
use crate::admin::cluster::refused;
use crate::admin::group_lag::Lags;
use crate::admin::live_groups::ranked;
use crate::log::Log;
use crate::state::Machine;
use crate::state::security::Viewer;
use reading::{Place, places, total, unstarted_places, whole_lag};
use series::{INTERVAL_MS, Rates, Series};

/// How many groups have samples.
const GROUPS_MAX: usize = 1_000;
/// How many partitions a response gives the next offset of.
const NEXT_MAX: usize = 3;
/// A node that takes longer to apply the entries that it has is catching up.
const APPLIES_WITHIN: Duration = Duration::from_secs(1);

/// The samples of the groups with most lag.
pub(crate) struct History {
    began: Instant,
    /// By the hash of the group id, which can have 32 KiB. Only blocking threads lock it.
    groups: Mutex<HashMap<blake3::Hash, Series>>,
}

impl Default for History {
    fn default() -> Self {
        Self { began: Instant::now(), groups: Mutex::default() }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LagParams {
    name: String,
}

/// Takes samples until the future is dropped.
pub(crate) async fn sample(state: AdminState, history: Arc<History>) {
    let mut ticks = tokio::time::interval(Duration::from_millis(INTERVAL_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(modules) = state.rooms.get() else { continue };
        if !is_up_to_date(&modules.log).await {
            continue;
        }
        let (log, history) = (modules.log.clone(), history.clone());
        let task = tokio::task::spawn_blocking(move || {
            let machine = log.state();
            history.add(history.now_ms(), log.now().wall_ms, &machine);
        });
        // An error means that the node is stopping.
        drop(task.await);
    }
}

async fn is_up_to_date(log: &Log) -> bool {
    log.serving().is_some() || (log.readable(log.written(), APPLIES_WITHIN).await && log.is_led() && log.is_current())
}

/// `GET /v1/overview/lag`
pub(crate) async fn lag(
    State(state): State<AdminState>,
    Extension(history): Extension<Arc<History>>,
    Extension(viewer): Extension<Viewer>,
    query: Params<LagParams>,
) -> Result<Reply, Reply> {
    let Query(LagParams { name }) = params(query)?;
    let read = read_blocking(state, move |modules| {
        let machine = modules.log.state();
        let id = group::find(&machine, &name);
        if !viewer.reads_group(&machine, id.unwrap_or(&name)) {
            return refused(StatusCode::FORBIDDEN, "this needs the Read right on the group");
        }
        let Some(id) = id else { return refused(StatusCode::NOT_FOUND, "there is no group of this name") };
        let clocks = (history.now_ms(), UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
        (StatusCode::OK, Json(history.describe(clocks, &machine, id, &|topic| viewer.reads_topic(&machine, topic))))
    });
    Ok(read.await)
}

impl History {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Samples the live groups with most lag, and forgets all others. At equal lag, a group that has samples stays.
    fn add(&self, now_ms: u64, wall_ms: i64, machine: &Machine) {
        let shared = machine.share_groups();
        let room = GROUPS_MAX.saturating_sub(shared.iter().count());
        let live =
            ranked(machine).into_iter().enumerate().take_while(|(rank, group)| group.is_live(wall_ms) || *rank < room);
        let consumers = live.map(|(_, group)| group.id).filter(|id| shared.get(id).is_none());
        let mut ids: Vec<&str> = consumers.chain(shared.iter().map(|(id, _)| &**id)).collect();
        let mut lags = Lags::new(machine);
        if ids.len() > GROUPS_MAX {
            ids.sort_by_cached_key(|id| {
                let (lag, key) = (whole_lag(&mut lags, id), blake3::hash(id.as_bytes()));
                Reverse((lag, self.groups.lock().contains_key(&key)))
            });
        }
        let mut groups = self.groups.lock();
        let mut before = std::mem::take(&mut *groups);
        for id in ids.into_iter().take(GROUPS_MAX) {
            let key = blake3::hash(id.as_bytes());
            groups.entry(key).or_insert(before.remove(&key).unwrap_or_default()).add(now_ms, &mut lags, id);
        }
    }

    /// Builds the response. Samples and rates are sums, so they need the right to read every topic in them.
    fn describe(&self, clocks: (u64, u64), machine: &Machine, id: &str, reads: &dyn Fn(&str) -> bool) -> Value {
        let (now_ms, wall_ms) = clocks;
        let (history, line, rates) = match self.groups.lock().get(&blake3::hash(id.as_bytes())) {
            Some(series) if series.topics().all(reads) => ("shown", series.line(now_ms), series.rates(now_ms)),
            Some(_) => ("forbidden", Vec::new(), None),
            None => ("none", Vec::new(), None),
        };
        let mut all = places(machine, id);
        all.extend(unstarted_places(machine, id));
        let by_topic = all.chunk_by(|one, next| one.of.topic == next.of.topic);
        let mut readable: Vec<&Place<'_>> = by_topic.filter(|places| reads(places[0].topic)).flatten().collect();
        readable.sort_unstable_by_key(|it| (Reverse(it.lag), it.topic, it.of.partition));
        let backlog = total(readable.iter().map(|it| it.backlog()));
        let (trend, catch_up_ms) = if readable.is_empty() { ("unknown", None) } else { trend(backlog, rates) };
        let next = readable.iter().filter(|it| it.backlog() > 0).take(NEXT_MAX);
        let next = next
            .map(|it| json!({ "topic": it.topic, "partition": it.of.partition, "offset": it.next(), "lag": it.lag }));
        let samples =
            line.iter().map(|(age_ms, lag)| json!({ "time_ms": wall_ms.saturating_sub(*age_ms), "lag": lag }));
        json!({
            "group": short(id), "lag": total(readable.iter().map(|it| it.lag)), "next": next.collect::<Value>(),
            "now_ms": wall_ms, "interval_ms": INTERVAL_MS, "history": history, "samples": samples.collect::<Value>(),
            "produced_per_second": rates.map(|it| it.produced), "consumed_per_second": rates.map(|it| it.consumed),
            "rates_window_ms": rates.map(|it| it.window_ms), "trend": trend, "catch_up_ms": catch_up_ms,
        })
    }
}

/// Returns whether a group catches up, and in how many milliseconds.
fn trend(backlog: u64, rates: Option<Rates>) -> (&'static str, Option<u64>) {
    match rates.map(|rates| rates.consumed - rates.produced) {
        _ if backlog == 0 => ("caught_up", None),
        Some(gain) if gain > 0.0 => ("catching_up", Some((backlog as f64 * 1000.0 / gain).ceil() as u64)),
        Some(_) => ("not_catching_up", None),
        None => ("unknown", None),
    }
}
