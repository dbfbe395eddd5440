//! The cluster's commits a second and their latency over the last ten minutes, and its leader changes.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

use super::Reply;
use crate::admin::AdminState;
use crate::admin::cluster::log;
use crate::log::clock;
use crate::log::raft::commits::history::{KEPT_MS, Sample};
use crate::types::Now;

/// The time that one point of the chart covers.
const INTERVAL_MS: i64 = 5_000;
const STARTED_POLL: Duration = Duration::from_millis(100);

/// The sum of the samples in one interval. A sample that spans two intervals counts in each by its share.
#[derive(Default)]
struct Point {
    commits: f64,
    total_micros: f64,
    slowest_micros: u64,
}

/// Takes and copies samples from the node's start on, until the future is dropped.
pub(in crate::admin) async fn sample(state: AdminState) {
    loop {
        match state.rooms.get() {
            Some(modules) => return modules.log.sample_commits().await,
            None => tokio::time::sleep(STARTED_POLL).await,
        }
    }
}

/// `GET /v1/overview/activity`
pub(super) async fn activity(State(state): State<AdminState>) -> Result<Json<Value>, Reply> {
    let now = clock::now();
    Ok(Json(describe(now, &log(&state)?.commit_samples(now.mono_ms))))
}

/// Builds the response. Intervals lie on the monotonic clock, so a point does not change once it is complete.
fn describe(now: Now, samples: &[Sample]) -> Value {
    let now_ms = now.mono_ms as i64;
    let wall = |mono_ms: i64| now.wall_ms - (now_ms - mono_ms);
    let oldest_ms = now_ms - KEPT_MS as i64;
    let span = |sample: &Sample| {
        let end_ms = now_ms - sample.age_ms.min(KEPT_MS) as i64;
        (end_ms - sample.length_ms.clamp(1, KEPT_MS) as i64, end_ms)
    };
    let mut points: BTreeMap<i64, Point> = BTreeMap::new();
    for sample in samples {
        let (begin_ms, end_ms) = span(sample);
        for number in begin_ms.max(oldest_ms).div_euclid(INTERVAL_MS)..=(end_ms - 1).div_euclid(INTERVAL_MS) {
            let inside_ms = end_ms.min((number + 1) * INTERVAL_MS) - begin_ms.max(oldest_ms).max(number * INTERVAL_MS);
            let share = inside_ms as f64 / (end_ms - begin_ms) as f64;
            let point = points.entry(number).or_default();
            point.commits += share * sample.tally.commits as f64;
            point.total_micros += share * sample.tally.total_micros as f64;
            point.slowest_micros = point.slowest_micros.max(sample.tally.slowest_micros);
        }
    }
    // The first and the last interval are known only in part. In the others, time without a leader lowers the rate.
    let first_ms = samples.iter().map(|sample| span(sample).0).min().unwrap_or(now_ms).max(oldest_ms);
    let last_ms = samples.iter().map(|sample| span(sample).1).max().unwrap_or(now_ms);
    let points = points.iter().map(|(number, point)| {
        let end_ms = last_ms.min((number + 1) * INTERVAL_MS);
        let length_ms = (end_ms - first_ms.max(number * INTERVAL_MS)).max(1);
        let has_commits = point.commits > 0.0;
        json!({
            "time_ms": wall(end_ms), "length_ms": length_ms,
            "commits_per_second": rounded(1000.0 * point.commits / length_ms as f64),
            "mean_ms": has_commits.then(|| rounded(point.total_micros / point.commits / 1000.0)),
            "slowest_ms": has_commits.then(|| point.slowest_micros as f64 / 1000.0),
        })
    });
    let changes = samples.windows(2).filter(|pair| pair[0].node_id != pair[1].node_id).map(|pair| {
        let (begin_ms, end_ms) = span(&pair[1]);
        let time_ms = wall(begin_ms.midpoint(end_ms));
        json!({ "time_ms": time_ms, "from": pair[0].node_id, "to": pair[1].node_id, "term": pair[1].term })
    });
    json!({
        "now_ms": now.wall_ms, "span_ms": KEPT_MS, "interval_ms": INTERVAL_MS, "points": points.collect::<Value>(),
        "leader_changes": changes.collect::<Value>(),
    })
}

fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::raft::commits::history::Tally;

    const NOW: Now = Now { wall_ms: 9_000_000, mono_ms: 100_000 };

    /// A second with 100 commits, each of which took as many milliseconds as the leader's id says.
    fn second(node_id: u64, term: u64, age_ms: u64) -> Sample {
        let tally = Tally { commits: 100, total_micros: 100_000 * node_id, slowest_micros: 1_000 * node_id };
        Sample { node_id, term, serial: 0, length_ms: 1_000, age_ms, tally }
    }

    fn column(seen: &Value, name: &str) -> Value {
        seen["points"].as_array().unwrap().iter().map(|point| point[name].clone()).collect()
    }

    #[test]
    fn a_steady_rate_is_drawn_flat_to_both_ends_and_across_a_handover() {
        let old = (7..12).rev().map(|age| second(1, 1, 1_000 * age + 300));
        let samples: Vec<Sample> = old.chain((1..7).rev().map(|age| second(3, 2, 1_000 * age + 300))).collect();
        let seen = describe(NOW, &samples);
        assert_eq!(column(&seen, "commits_per_second"), json!([100.0, 100.0, 100.0]));
        assert_eq!(column(&seen, "length_ms"), json!([2_300, 5_000, 3_700]));
        assert_eq!(column(&seen, "time_ms"), json!([8_990_000, 8_995_000, 8_998_700]));
        assert_eq!(column(&seen, "mean_ms"), json!([1.0, 1.92, 3.0]));
        assert_eq!(column(&seen, "slowest_ms"), json!([1.0, 3.0, 3.0]));
        assert_eq!(seen["leader_changes"], json!([{ "time_ms": 8_993_200, "from": 1, "to": 3, "term": 2 }]));
    }

    #[test]
    fn time_without_a_leader_lowers_the_rate_and_a_new_term_of_the_same_leader_is_no_change() {
        let idle = Sample { tally: Tally::default(), ..second(1, 2, 0) };
        let seen = describe(NOW, &[second(1, 1, 19_000), second(1, 1, 18_000), idle]);
        assert_eq!(column(&seen, "time_ms"), json!([8_985_000, 9_000_000]), "intervals without samples have no point");
        assert_eq!(column(&seen, "commits_per_second"), json!([40.0, 0.0]));
        assert_eq!(column(&seen, "mean_ms"), json!([1.0, null]));
        assert_eq!(seen["leader_changes"], json!([]));
        assert_eq!(describe(NOW, &[])["points"], json!([]));
    }
}
