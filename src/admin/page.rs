//! A read-only status page at `/`, and its data as JSON at `/v1/overview`.
//!
//! It lists up to 100 each of the largest topics, the groups with the most lag and the oldest open transactions, with
//! their total counts. Only the leader knows the open transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use serde_json::{Value, json};

use super::cluster::{self, refused, starting};
use super::metrics::{bytes_by_topic, lag};
use super::{AdminState, Modules};
use crate::leader::request::{Caller, Request, Response};
use crate::state::Machine;
use crate::state::transactions::Phase;
use crate::types::TopicId;

/// The number of rows in each list.
const ROWS_MAX: usize = 100;

/// A leader that has lost its quorum delays its replies, and the page must not wait for them.
const LEADER_WITHIN: Duration = Duration::from_secs(1);

/// The Content-Security-Policy: only the page's inline script and style run, and it connects only to this node.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'";

/// `GET /`
pub async fn html() -> impl IntoResponse {
    let headers = [(header::CONTENT_TYPE, "text/html; charset=utf-8"), (header::CONTENT_SECURITY_POLICY, POLICY)];
    (headers, include_str!("page.html"))
}

/// `GET /v1/overview`
pub async fn overview(State(state): State<AdminState>) -> (StatusCode, Json<Value>) {
    let Some(rooms) = state.rooms.get() else { return starting() };
    let (cluster, transactions) = (cluster::overview(rooms).await, transactions(rooms).await);
    let clients = (state.connections)();
    let node_id = rooms.log.status().node_id;
    let counted = tokio::task::spawn_blocking(move || {
        let rooms = state.rooms.get()?;
        let machine = rooms.log.read(Clone::clone);
        let status = rooms.log.status();
        let counts = || rooms.log.group_counts().into_iter().map(|of| (of.id, of.members)).collect();
        let members: Option<BTreeMap<Arc<str>, usize>> = (status.leader == Some(status.node_id)).then(counts);
        Some((topics(&machine, &bytes_by_topic(&rooms.reader)), groups(&machine, members.as_ref())))
    });
    let Ok(Some((topics, groups))) = counted.await else {
        return refused(StatusCode::INTERNAL_SERVER_ERROR, "the state cannot be read");
    };
    let answer = json!({
        "node_id": node_id, "version": env!("CARGO_PKG_VERSION"), "clients": clients, "cluster": cluster,
        "topics": topics, "groups": groups, "transactions": transactions,
    });
    (StatusCode::OK, Json(answer))
}

/// Returns the first rows by `order`, and the total count.
fn first<K: Ord>(mut rows: Vec<Value>, order: impl Fn(&Value) -> K) -> Value {
    let count = rows.len();
    rows.sort_by_key(order);
    rows.truncate(ROWS_MAX);
    json!({ "count": count, "rows": rows })
}

fn number(row: &Value, name: &str) -> i64 {
    row[name].as_i64().unwrap_or(0)
}

fn topics(machine: &Machine, bytes: &BTreeMap<TopicId, u64>) -> Value {
    let rows = machine.topics().iter().map(|topic| {
        let records: i64 = topic.partitions.iter().map(|part| part.next_offset.0 - part.log_start_offset.0).sum();
        let bytes = bytes.get(&topic.id).copied().unwrap_or(0);
        json!({ "topic": topic.name, "partitions": topic.partitions.len(), "records": records, "bytes": bytes })
    });
    first(rows.collect(), |row| (-number(row, "bytes"), row["topic"].to_string()))
}

/// Lists groups by lag. Member counts are null unless this node is the leader.
fn groups(machine: &Machine, members: Option<&BTreeMap<Arc<str>, usize>>) -> Value {
    let mut lags: BTreeMap<&str, i64> = members.into_iter().flatten().map(|(group, _)| (&**group, 0)).collect();
    for (group, state) in machine.group_offsets().iter() {
        let lag = state.offsets.iter().filter_map(|(of, committed)| lag(machine, *of, committed.offset));
        *lags.entry(group).or_default() += lag.sum::<i64>();
    }
    let of = |group| members.map(|members| members.get(group).copied().unwrap_or(0));
    let rows = lags.into_iter().map(|(group, lag)| json!({ "group": group, "members": of(group), "lag": lag }));
    first(rows.collect(), |row| (-number(row, "lag"), row["group"].to_string()))
}

/// Returns the open transactions, or null if this node is not the leader.
async fn transactions(rooms: &Modules) -> Value {
    let answer = rooms.log.submit(Arc::new(Caller::this_node()), Request::ListTransactions);
    let answer = tokio::time::timeout(LEADER_WITHIN, answer).await;
    let Ok(Ok(Response::Transactions(listed))) = answer else { return Value::Null };
    let open = listed.iter().filter(|(_, status)| status.phase == Phase::Ongoing);
    let rows = open.map(|(id, status)| {
        let producer = status.producer;
        json!({ "transactional_id": id, "producer_id": producer.producer_id, "epoch": producer.epoch, "since_ms": status.since_ms })
    });
    first(rows.collect(), |row| (number(row, "since_ms"), row["transactional_id"].to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::{Command, Entry, GroupOffsets, NewTopic, OffsetWrite};
    use crate::types::{LogIndex, Offset, Term, TopicPartition};

    #[test]
    fn the_largest_topics_and_the_groups_furthest_behind_come_first_and_all_are_counted() {
        let mut machine = Machine::default();
        let id = |number: u8| TopicId([number; 16]);
        let new = |number: u8| NewTopic { id: id(number), name: format!("t{number}"), partitions: 1, configs: vec![] };
        let create = Command::CreateTopics((1..=130).map(new).collect());
        machine.apply(LogIndex(1), Term(1), &Entry { now_ms: 0, command: create });
        let shown = topics(&machine, &[(id(7), 70), (id(9), 90)].into());
        assert_eq!((&shown["count"], shown["rows"].as_array().map(Vec::len)), (&json!(130), Some(ROWS_MAX)));
        assert_eq!((&shown["rows"][0]["topic"], &shown["rows"][1]["topic"]), (&json!("t9"), &json!("t7")));
        let of = TopicPartition { topic: id(1), partition: 0 };
        let write = OffsetWrite { of, offset: Offset(0), leader_epoch: -1, metadata: String::new() };
        let commit = Command::OffsetCommit(GroupOffsets { group: "idle".into(), offsets: vec![write] });
        machine.apply(LogIndex(2), Term(1), &Entry { now_ms: 0, command: commit });
        let shown = groups(&machine, Some(&[("busy".into(), 3)].into()));
        let expected =
            [json!({ "group": "busy", "members": 3, "lag": 0 }), json!({ "group": "idle", "members": 0, "lag": 0 })];
        assert_eq!(shown["rows"], json!(expected), "also those that never committed");
        let shown = groups(&machine, None);
        assert_eq!(
            shown["rows"],
            json!([{ "group": "idle", "members": null, "lag": 0 }]),
            "only the leader knows them"
        );
    }
}
