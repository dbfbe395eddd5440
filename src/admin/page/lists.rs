//! The lists of the front page: the largest topics, the groups with the most lag, the oldest open transactions, the
//! stuck producers and the heaviest writers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};

use super::names::{Search, short};
use super::{Params, Reply, Schemas, list, params, read_blocking, share_group, subjects};
use crate::admin::cluster::starting;
use crate::admin::group_lag::{Lags, with_relay_time};
use crate::admin::metrics::{bytes_by_topic, share_lag};
use crate::admin::{AdminState, Modules};
use crate::leader::request::{Caller, Request, Response};
use crate::log::Log;
use crate::registry::View;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::transactions::Phase;
use crate::types::TopicId;
use crate::types::trees::CollectTree;

/// A leader that has lost its quorum delays its replies, and the page must not wait for them.
const LEADER_WITHIN: Duration = Duration::from_secs(1);

/// The parameters of a search.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchParams {
    #[serde(default)]
    q: Search,
}

/// Which rows are listed, and how. The default lists all, with their full names.
#[derive(Default)]
pub(super) struct Selection {
    search: Search,
    shortens: bool,
    /// The registry whose subjects are listed too.
    registry: Option<Arc<View>>,
}

impl Selection {
    fn name(&self, name: &str) -> Value {
        if self.shortens { json!(short(name)) } else { json!(name) }
    }
}

/// `GET /v1/overview/search`
pub(super) async fn search(
    State(state): State<AdminState>,
    Extension(schemas): Extension<Schemas>,
    query: Params<SearchParams>,
) -> Result<Reply, Reply> {
    let Query(SearchParams { q }) = params(query)?;
    let registry = schemas.borrow().clone();
    Ok(lists(state, Selection { search: q, shortens: true, registry }).await)
}

/// Returns the selected topics, groups and open transactions.
pub(super) async fn lists(state: AdminState, selection: Selection) -> Reply {
    let Some(modules) = state.rooms.get() else { return starting() };
    let transactions = transactions(modules, &selection).await;
    read_blocking(state, move |modules| {
        let machine = modules.log.state();
        let topics = topics(&machine, &bytes_by_topic(&modules.reader), &selection);
        let sharing = |id: &str| share_group::member_count(&modules.log, &machine, id);
        let groups = groups(&machine, member_counts(&modules.log, &machine).as_ref(), sharing, &selection);
        let mut body = json!({ "topics": topics, "groups": groups, "transactions": transactions });
        body["writers"] = writers(&modules.log, &selection);
        if let Some(stuck) = stuck_producers(&modules.log, &selection) {
            body["stuck_producers"] = stuck;
        }
        if let Some(view) = &selection.registry {
            body["subjects"] = subjects::search(view, &selection.search);
        }
        (StatusCode::OK, Json(body))
    })
    .await
}

fn topics(machine: &Machine, bytes: &BTreeMap<TopicId, u64>, selection: &Selection) -> Value {
    let found = machine.topics().iter().filter(|topic| selection.search.matches(&topic.name));
    let mut rows: Vec<_> = found.map(|topic| (topic, bytes.get(&topic.id).copied().unwrap_or(0))).collect();
    rows.sort_by_key(|(_, bytes)| Reverse(*bytes));
    list(rows, 0, |(topic, bytes)| {
        let records: i64 = topic.partitions.iter().map(|part| part.next_offset.0 - part.log_start_offset.0).sum();
        json!({ "topic": topic.name, "partitions": topic.partitions.len(), "records": records, "bytes": bytes })
    })
}

/// Returns each group's number of members. Below feature level 1, only the leader knows them.
fn member_counts(log: &Log, machine: &Machine) -> Option<BTreeMap<Arc<str>, usize>> {
    if log.serving().is_some() {
        return Some(log.group_counts().into_iter().map(|of| (of.id, of.members)).collect_tree());
    }
    let replicated = || machine.groups().iter().map(|(id, group)| (id.clone(), group.members.len())).collect_tree();
    (machine.feature_level() >= FeatureLevel::RESTARTS).then(replicated)
}

fn groups(
    machine: &Machine,
    members: Option<&BTreeMap<Arc<str>, usize>>,
    share_members: impl Fn(&str) -> Option<usize>,
    selection: &Selection,
) -> Value {
    let mut lags: BTreeMap<&str, i64> = members.into_iter().flatten().map(|(group, _)| (&**group, 0)).collect_tree();
    lags.extend(machine.group_offsets().iter().map(|(group, _)| (group, 0)));
    let mut sums = Lags::new(machine);
    for (group, lag) in &mut lags {
        *lag = sums.of_group(group);
    }
    lags.extend(machine.share_groups().iter().map(|(id, group)| (&**id, share_lag(machine, group) as i64)));
    let mut rows: Vec<_> = lags.into_iter().filter(|(group, _)| selection.search.matches(group)).collect();
    rows.sort_by_key(|(_, lag)| Reverse(*lag));
    list(rows, 0, |(group, lag)| {
        if machine.share_groups().get(group).is_some() {
            let members = share_members(group);
            return json!({ "group": selection.name(group), "type": "share", "members": members, "lag": lag });
        }
        let members = members.map(|members| members.get(group).copied().unwrap_or(0));
        with_relay_time(machine, group, json!({ "group": selection.name(group), "members": members, "lag": lag }))
    })
}

/// Returns the connections that wrote in the last seconds, or null if this node is not the leader.
fn writers(log: &Log, selection: &Selection) -> Value {
    let Some(mut rows) = log.writers() else { return Value::Null };
    rows.retain(|writer| selection.search.matches(&writer.client.client_id));
    rows.sort_by_key(|writer| Reverse(writer.bytes_per_second));
    list(rows, 0, |writer| {
        json!({
            "client_id": selection.name(&writer.client.client_id), "host": writer.client.host,
            "is_link": writer.connection.0 == 0, "class": if writer.is_small { "small" } else { "bulk" },
            "bytes_per_second": writer.bytes_per_second, "queued_bytes": writer.queued_bytes,
        })
    })
}

/// Returns the producers that ignore the abortable error, if there are any.
fn stuck_producers(log: &Log, selection: &Selection) -> Option<Value> {
    let mut rows = log.stuck_producers();
    rows.retain(|stuck| selection.search.matches(&stuck.commit.transactional_id));
    if rows.is_empty() {
        return None;
    }
    Some(list(rows, 0, |stuck| {
        let mut row = stuck.to_json();
        row["transactional_id"] = selection.name(&stuck.commit.transactional_id);
        row["client_id"] = selection.name(&stuck.commit.client.client_id);
        row
    }))
}

/// Returns the open transactions, or null if this node is not the leader.
async fn transactions(modules: &Modules, selection: &Selection) -> Value {
    let answer = modules.log.submit(Arc::new(Caller::this_node()), Request::ListTransactions);
    let answer = tokio::time::timeout(LEADER_WITHIN, answer).await;
    let Ok(Ok(Response::Transactions(listed))) = answer else { return Value::Null };
    let mut rows: Vec<_> =
        listed.iter().filter(|(id, status)| status.phase == Phase::Ongoing && selection.search.matches(id)).collect();
    rows.sort_by(|(a, of_a), (b, of_b)| (of_a.since_ms, a).cmp(&(of_b.since_ms, b)));
    list(rows, 0, |(id, status)| {
        json!({
            "transactional_id": selection.name(id), "producer_id": status.producer.producer_id,
            "epoch": status.producer.epoch, "since_ms": status.since_ms,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::page::ROWS_MAX;
    use crate::state::command::{Command, Entry, GroupOffsets, NewTopic, OffsetWrite};
    use crate::types::{LogIndex, Offset, Term, TopicPartition};

    #[test]
    fn the_status_page_sorts_topics_by_size_and_groups_by_lag_and_counts_them_all() {
        let (mut machine, all) = (Machine::default(), Selection::default());
        let id = |number: u8| TopicId([number; 16]);
        let new = |number: u8| NewTopic { id: id(number), name: format!("t{number}"), partitions: 1, configs: vec![] };
        let create = Command::CreateTopics((1..=130).map(new).collect());
        machine.apply(LogIndex(1), Term(1), &Entry { now_ms: 0, command: create });
        let shown = topics(&machine, &[(id(7), 70), (id(9), 90)].into(), &all);
        assert_eq!((&shown["count"], shown["rows"].as_array().map(Vec::len)), (&json!(130), Some(ROWS_MAX)));
        assert_eq!((&shown["rows"][0]["topic"], &shown["rows"][1]["topic"]), (&json!("t9"), &json!("t7")));
        let of = TopicPartition { topic: id(1), partition: 0 };
        let write = OffsetWrite { of, offset: Offset(0), leader_epoch: -1, metadata: String::new() };
        let commit = Command::OffsetCommit(GroupOffsets { group: "idle".into(), offsets: vec![write] });
        machine.apply(LogIndex(2), Term(1), &Entry { now_ms: 0, command: commit });
        let shown = groups(&machine, Some(&[("busy".into(), 3)].into()), |_| None, &all);
        let expected =
            [json!({ "group": "busy", "members": 3, "lag": 0 }), json!({ "group": "idle", "members": 0, "lag": 0 })];
        assert_eq!(shown["rows"], json!(expected), "also those that never committed");
        let shown = groups(&machine, None, |_| None, &all);
        assert_eq!(shown["rows"], json!([{ "group": "idle", "members": null, "lag": 0 }]), "the members are unknown");
    }
}
