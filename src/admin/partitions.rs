//! The routes by which Redpanda's rpk finds the leader and lists partitions. The replicas are those of Metadata.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::AdminState;
use super::cluster::{log, refused};
use super::limits::compute;
use crate::log::{Log, LogStatus};
use crate::state::topics::Topic;
use crate::types::trees::CollectTree;

type Reply = Result<Response, (StatusCode, Json<Value>)>;

/// The Raft log, as Redpanda names its controller's.
const CONTROLLER: (&str, &str) = ("redpanda", "controller");

#[derive(Serialize)]
struct Partition<'a> {
    ns: &'a str,
    topic: &'a str,
    partition_id: usize,
    #[serde(flatten)]
    shared: &'a Value,
}

#[derive(Deserialize)]
pub(super) struct Filter {
    #[serde(default)]
    disabled: bool,
}

/// A topic's number of partitions, and its replication factor.
type Counts = (usize, Option<usize>);

fn counts_of(topic: &Topic) -> Counts {
    (topic.partitions.len(), topic.replication_factor())
}

fn shared(status: &LogStatus, factor: Option<usize>) -> Value {
    let listed: Vec<_> = match factor {
        Some(factor) => status.ranked_voters(status.leader_there()).into_iter().take(factor).collect(),
        None => status.members.iter().filter(|member| member.voter).collect(),
    };
    let replicas: Vec<Value> = listed.iter().map(|of| json!({ "node_id": of.node_id, "core": 0 })).collect();
    let leader = status.leader.map_or(-1, u64::cast_signed);
    json!({ "status": "done", "raft_group_id": 0, "leader_id": leader, "replicas": replicas, "disabled": false })
}

fn counts(log: &Log, ns: &str, topic: &str) -> Result<Counts, (StatusCode, Json<Value>)> {
    let found = log.read(|machine| Some(counts_of(machine.topics().named(topic)?))).filter(|_| ns == "kafka");
    let found = found.or(((ns, topic) == CONTROLLER).then_some((1, None)));
    found.ok_or_else(|| refused(StatusCode::NOT_FOUND, &format!("there is no topic {ns}/{topic}")))
}

async fn list(log: &Log, ns: String, topics: Vec<(String, Counts)>, filter: Filter) -> Reply {
    let status = log.status();
    let render = move || {
        let factors: BTreeSet<_> = topics.iter().map(|(_, (_, factor))| *factor).collect_tree();
        let by_factor: BTreeMap<_, _> = factors.into_iter().map(|it| (it, shared(&status, it))).collect_tree();
        let all = topics.iter().filter(|_| !filter.disabled).flat_map(|(topic, (count, factor))| {
            let (ns, shared) = (&ns, &by_factor[factor]);
            (0..*count).map(move |partition_id| Partition { ns, topic, partition_id, shared })
        });
        Json(all.collect::<Vec<_>>()).into_response()
    };
    compute(render).await
}

/// `GET /v1/node_config`
pub(super) async fn node_config(State(state): State<AdminState>) -> Reply {
    Ok(Json(json!({ "node_id": log(&state)?.status().node_id })).into_response())
}

/// `GET /v1/cluster/partitions`
pub(super) async fn all(State(state): State<AdminState>, Query(filter): Query<Filter>) -> Reply {
    let topics = log(&state)?.read(|machine| machine.topics().clone());
    let topics = topics.iter().map(|topic| (topic.name.clone(), counts_of(topic))).collect();
    list(log(&state)?, "kafka".to_owned(), topics, filter).await
}

/// `GET /v1/cluster/partitions/{ns}/{topic}` and `GET /v1/partitions/{ns}/{topic}`
pub(super) async fn of_topic(
    State(state): State<AdminState>,
    Path((ns, topic)): Path<(String, String)>,
    Query(filter): Query<Filter>,
) -> Reply {
    let counts = counts(log(&state)?, &ns, &topic)?;
    list(log(&state)?, ns, vec![(topic, counts)], filter).await
}

/// `GET /v1/partitions/{ns}/{topic}/{id}`
pub(super) async fn one(
    State(state): State<AdminState>,
    Path((ns, topic, id)): Path<(String, String, usize)>,
) -> Reply {
    let (count, factor) = counts(log(&state)?, &ns, &topic)?;
    if id >= count {
        return Err(refused(StatusCode::NOT_FOUND, &format!("{topic} has no partition {id}")));
    }
    let shared = &shared(&log(&state)?.status(), factor);
    Ok(Json(Partition { ns: &ns, topic: &topic, partition_id: id, shared }).into_response())
}
