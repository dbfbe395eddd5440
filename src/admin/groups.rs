//! Reports retention windows: how long a group's unconsumed records will still be kept. `retention_window` computes
//! them.
//!
//! `GET /v1/groups/retention` can be filtered with `?group=` and `?topic=`. For each committed offset, it returns the
//! minimum time and bytes until retention deletes the oldest unconsumed record. It also lists partitions without an
//! offset if the group has offsets elsewhere in the topic; metrics and alerts omit those. The most urgent rows come
//! first, and those beyond [`RETENTION_WINDOWS_MAX`] are counted in `left_out`.
//!
//! Only the leader answers, because its settings and clock decide retention. Other nodes return 503 with `leader_id`.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cluster::{refused, starting};
use super::{AdminState, Modules};
use crate::config::limits::RETENTION_WINDOWS_MAX;
use crate::leader::RetentionLimits;
use crate::leader::cleanup::retention_window::{Found, Only};

type Reply = (StatusCode, Json<Value>);

/// The query parameters, which filter by group and topic.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupParams {
    group: Option<String>,
    topic: Option<String>,
}

/// One group and partition. A field is `null` if there is no limit, no unconsumed record, or no committed offset.
#[derive(Debug, PartialEq, Serialize)]
struct Row {
    group: String,
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    log_start_offset: i64,
    high_watermark: i64,
    lag_records: i64,
    lost_records: i64,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    newest_timestamp_ms: Option<i64>,
    expires_at_ms: Option<i64>,
    seconds_left: Option<f64>,
    bytes_left: Option<i64>,
    left_ratio: Option<f64>,
}

impl Row {
    fn of(found: &Found<'_>) -> Self {
        let (window, RetentionLimits { ms, bytes }) = (&found.window, found.window.kept);
        let limit = |limit: i64| (limit >= 0).then_some(limit);
        Self {
            group: found.group.to_owned(),
            topic: found.topic.name.clone(),
            partition: found.partition,
            committed_offset: found.committed.map(|offset| offset.0),
            log_start_offset: found.log_start_offset.0,
            high_watermark: found.high_watermark.0,
            lag_records: window.lag_records,
            lost_records: window.lost_records,
            retention_ms: limit(ms),
            retention_bytes: limit(bytes),
            newest_timestamp_ms: window.newest_ms,
            expires_at_ms: window.newest_ms.zip(limit(ms)).map(|(newest, ms)| newest.saturating_add(ms)),
            seconds_left: window.left_ms.map(|left| left as f64 / 1000.0),
            bytes_left: window.left_bytes,
            left_ratio: window.left_ratio(),
        }
    }

    /// Orders rows by most records lost, then by least retention left. Rows without a committed offset follow the
    /// committed ones that can expire, because their oldest record is always about to expire and may not be wanted.
    fn before(&self, other: &Self) -> std::cmp::Ordering {
        let kind = |row: &Self| (row.left_ratio.is_none(), row.committed_offset.is_none());
        let ratio = |row: &Self| row.left_ratio.unwrap_or(f64::INFINITY);
        let place = |row: &Self| (row.group.clone(), row.topic.clone(), row.partition);
        let by_loss = other.lost_records.cmp(&self.lost_records).then(kind(self).cmp(&kind(other)));
        by_loss.then(ratio(self).total_cmp(&ratio(other))).then_with(|| place(self).cmp(&place(other)))
    }
}

/// Collects the most urgent rows in bounded memory.
#[derive(Debug, Default)]
struct Rows {
    rows: Vec<Row>,
    seen: usize,
}

impl Rows {
    fn push(&mut self, row: Row) {
        self.rows.push(row);
        self.seen += 1;
        if self.rows.len() >= 2 * RETENTION_WINDOWS_MAX {
            self.cut();
        }
    }

    fn cut(&mut self) {
        self.rows.sort_unstable_by(Row::before);
        self.rows.truncate(RETENTION_WINDOWS_MAX);
    }

    /// Returns the rows in order, and the number left out.
    fn end(mut self) -> (Vec<Row>, usize) {
        self.cut();
        let left_out = self.seen - self.rows.len();
        (self.rows, left_out)
    }
}

/// `GET /v1/groups/retention`
pub async fn retention(State(state): State<AdminState>, query: Result<Query<GroupParams>, QueryRejection>) -> Reply {
    let only = match query {
        Ok(Query(GroupParams { group, topic })) => Only { group, topic },
        Err(rejection) => return refused(rejection.status(), &rejection.body_text()),
    };
    if state.rooms.get().is_none() {
        return starting();
    }
    let scan = tokio::task::spawn_blocking(move || state.rooms.get().map(|rooms| scan_windows(rooms, &only)));
    match scan.await {
        Ok(Some(answer)) => answer,
        Ok(None) => starting(),
        Err(error) => refused(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn scan_windows(rooms: &Modules, only: &Only) -> Reply {
    let machine = rooms.log.state();
    let mut rows = Rows::default();
    let Some(now_ms) = rooms.log.windows(&machine, only, |found| rows.push(Row::of(&found))) else {
        return not_leader(rooms.log.status().leader);
    };
    let others = rooms.log.unstarted_windows(&machine, now_ms, only, |found| rows.push(Row::of(&found)));
    rows.seen += others;
    let (windows, left_out) = rows.end();
    let answer = json!({
        "now_ms": now_ms,
        "retention_check_interval_ms": rooms.log.retention_check_every().as_millis() as u64,
        "windows": windows,
        "left_out": left_out,
    });
    (StatusCode::OK, Json(answer))
}

fn not_leader(leader: Option<u64>) -> Reply {
    let (code, message) = match leader {
        Some(id) => (StatusCode::SERVICE_UNAVAILABLE, format!("node {id} leads: only the leader can tell")),
        None => (StatusCode::SERVICE_UNAVAILABLE, "no node leads: only the leader can tell".to_owned()),
    };
    (code, Json(json!({ "code": code.as_u16(), "message": message, "leader_id": leader })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::cleanup::retention_window::Window;
    use crate::state::topics::Topic;
    use crate::types::settings::TopicSettings;
    use crate::types::{Offset, TopicId};

    fn row(partition: i32, window: Window) -> Row {
        let topic = Topic {
            id: TopicId([1; 16]),
            name: "t".to_owned(),
            partitions: Vec::new(),
            configs: Default::default(),
            settings: TopicSettings::default(),
        };
        Row::of(&Found {
            group: "g",
            topic: &topic,
            partition,
            committed: Some(Offset(3)),
            log_start_offset: Offset(1),
            high_watermark: Offset(9),
            window,
        })
    }

    const NOTHING: Window = Window {
        lag_records: 0,
        lost_records: 0,
        kept: RetentionLimits::ALL,
        newest_ms: None,
        left_ms: None,
        left_bytes: None,
    };

    fn by_age(left_ms: i64, lost_records: i64) -> Window {
        let kept = RetentionLimits { ms: 10_000, bytes: -1 };
        Window { kept, lost_records, newest_ms: Some(500), left_ms: Some(left_ms), ..NOTHING }
    }

    #[test]
    fn a_retention_window_row_includes_the_offsets_and_limits_it_is_computed_from() {
        let json = serde_json::to_value(row(2, Window { lag_records: 6, ..by_age(2_500, 0) })).unwrap();
        let expected = json!({
            "group": "g", "topic": "t", "partition": 2, "committed_offset": 3, "log_start_offset": 1, "high_watermark": 9,
            "lag_records": 6, "lost_records": 0, "retention_ms": 10_000, "retention_bytes": null,
            "newest_timestamp_ms": 500, "expires_at_ms": 10_500, "seconds_left": 2.5, "bytes_left": null,
            "left_ratio": 0.25,
        });
        assert_eq!(json, expected);
    }

    #[test]
    fn a_truncated_retention_report_keeps_the_most_urgent_rows_and_counts_the_rest() {
        let mut rows = Rows::default();
        let windows =
            [NOTHING, by_age(9_000, 0), by_age(0, 2), by_age(4_000, 0), NOTHING, by_age(0, 7), by_age(0, 0), NOTHING];
        for (partition, window) in (0..).zip(windows) {
            rows.push(row(partition, window));
        }
        assert!(rows.rows.len() < 2 * RETENTION_WINDOWS_MAX);
        let (rows, left_out) = rows.end();
        let order: Vec<i32> = rows.iter().map(|row| row.partition).collect();
        assert_eq!((order, left_out), (vec![5, 2, 6], 5), "by what is lost, then by what is left");
    }

    #[test]
    fn the_retention_report_sorts_uncommitted_partitions_between_expiring_and_safe_offsets() {
        let unstarted = |row: Row| Row { committed_offset: None, ..row };
        let mut rows = [
            row(0, NOTHING),
            unstarted(row(1, NOTHING)),
            unstarted(row(2, by_age(9, 0))),
            unstarted(row(3, by_age(0, 0))),
            row(4, by_age(9_000, 0)),
        ];
        rows.sort_unstable_by(Row::before);
        assert_eq!(rows.each_ref().map(|row| row.partition), [4, 3, 2, 0, 1]);
        assert_eq!(serde_json::to_value(&rows[1]).unwrap()["committed_offset"], Value::Null);
    }

    #[test]
    fn a_follower_refuses_the_retention_report_and_names_the_leader() {
        let (code, Json(said)) = not_leader(Some(2));
        assert_eq!((code, &said["leader_id"]), (StatusCode::SERVICE_UNAVAILABLE, &json!(2)));
        assert_eq!(not_leader(None).1.0["leader_id"], Value::Null);
    }
}
