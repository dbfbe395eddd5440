//! Endpoints that show and change the cluster's membership. `log` implements the changes ([`Change`]).
//!
//! - `GET /v1/cluster/status` returns the leader, this node's feature levels, and each member with its progress,
//!   `lag_ms`, `is_down`, `unfit`, `disk` and `reads`. `store` has the state of the object store and the backup.
//! - `POST /v1/cluster/nodes` with `{"address": "host:port", "node_id": 4}` adds a node. The id is optional.
//! - `DELETE /v1/cluster/nodes/{id}`, or `PUT` or `POST /v1/brokers/{id}/decommission`, removes a node.
//! - `POST /v1/cluster/transfer_leadership` with `{"to": 2}` moves leadership. The target is optional.
//! - `PUT` and `DELETE /v1/brokers/{id}/maintenance` begin and end maintenance. A node in maintenance gives up
//!   leadership and does not take it again.
//!
//! Status codes: 200 done; 202 the node is a learner and will become a voter; 4xx refused, with a message; 503 no
//! leader; 504 the change was requested but its result is unknown.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{AdminState, Modules, fitness};
use crate::log::cluster::maintenance::Maintenance;
use crate::log::cluster::membership::{Change, Changed, MembershipError};
use crate::log::peers::store_report::StoreReport;

/// How long a member may take to answer before it counts as down.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

type Reply = (StatusCode, Json<Value>);

/// The node to add.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    address: String,
    node_id: Option<u64>,
}

/// The node that should become leader.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    to: Option<u64>,
}

/// `GET /v1/cluster/status`
pub async fn status(State(state): State<AdminState>) -> Reply {
    let Some(rooms) = state.rooms.get() else { return starting() };
    (StatusCode::OK, Json(overview(rooms).await))
}

/// Returns the status of the cluster and its members, including maintenance.
pub(super) async fn overview(rooms: &Modules) -> Value {
    let (mut overview, (reached, store)) = tokio::join!(rooms.log.overview(), rooms.log.probe(|_| true, PROBE_WITHIN));
    let is_silent = |id: &u64| !reached.contains_key(id) && !store.stopped.contains(id);
    if overview.members.iter().any(|member| member.in_sync && is_silent(&member.node_id)) {
        // The leader has had the time of the probe to miss that member.
        overview = rooms.log.overview().await;
    }
    overview.members.iter_mut().for_each(|member| member.in_sync &= !store.stopped.contains(&member.node_id));
    let is_from_leader = overview.leader == Some(overview.seen_by);
    let mut value = serde_json::to_value(overview).unwrap_or_else(|error| json!({ "error": error.to_string() }));
    let levels = rooms.log.feature_levels();
    value["feature_level"] = json!({ "current": levels.current, "supported": levels.supported, "max": levels.allowed });
    value["store"] = store_status(&store);
    value["store"]["problems"] = store.problems().into_iter().map(|(_, message)| message).collect();
    value["link_problem"] = json!(super::link::problem(&rooms.log).map(|(_, message)| message));
    value["overloaded"] = fitness::cause(store.overloaded);
    let maintenance = rooms.log.maintenance();
    for member in value["members"].as_array_mut().into_iter().flatten() {
        let own = maintenance.filter(|maintenance| member["node_id"] == maintenance.node_id);
        member["maintenance_status"] = maintenance_status(own);
        let answer = member["node_id"].as_u64().and_then(|id| reached.get(&id));
        // A member that is in sync with the leader is up, even if the probe did not reach it.
        let has_stopped = store.stopped.iter().any(|id| member["node_id"] == *id);
        member["is_down"] = json!(has_stopped || (answer.is_none() && !(is_from_leader && member["in_sync"] == true)));
        member["disk"] = json!(answer);
        let reads = store.reads.iter().find(|reads| member["node_id"] == reads.node_id);
        member["unfit"] = member["node_id"].as_u64().map_or(Value::Null, |id| fitness::of_node(&store, id));
        member["lag_ms"] = json!(member["node_id"].as_u64().and_then(|id| store.lag_ms.get(&id)));
        member["reads"] = json!(reads);
    }
    value
}

/// Returns the part of a report that is about the store.
pub(super) fn store_status(report: &StoreReport) -> Value {
    let StoreReport { backup, blocked, missing, missing_records, .. } = report;
    json!({ "backup": backup, "blocked": blocked, "missing": missing, "missing_records": missing_records })
}

/// Returns a node's maintenance status in Redpanda's format. `errors` means that it leads and no other node can.
pub(super) fn maintenance_status(maintenance: Option<Maintenance>) -> Value {
    let is = |what: fn(&Maintenance) -> bool| maintenance.as_ref().is_some_and(what);
    json!({ "draining": maintenance.is_some(), "finished": is(|it| it.finished), "errors": is(|it| it.stuck) })
}

/// `POST /v1/cluster/nodes`
pub async fn add(State(state): State<AdminState>, body: Result<Json<NewNode>, JsonRejection>) -> Reply {
    match body {
        Ok(Json(NewNode { address, node_id: id })) => change(&state, Change::Add { id, address }).await,
        Err(rejection) => refused(rejection.status(), &rejection.body_text()),
    }
}

/// `DELETE /v1/cluster/nodes/{id}`, and Redpanda's decommission
pub async fn remove(State(state): State<AdminState>, Path(id): Path<u64>) -> Reply {
    change(&state, Change::Remove(id)).await
}

/// `GET /v1/brokers/{id}/decommission`. A removal moves no data, so it is complete when the node is no member.
pub(super) async fn removal(State(state): State<AdminState>, Path(id): Path<u64>) -> Result<Json<Value>, Reply> {
    let log = log(&state)?;
    if log.overview().await.members.iter().any(|member| member.node_id == id) {
        return Err(refused(
            StatusCode::BAD_REQUEST,
            &format!("node {id} is a member, and is not being decommissioned"),
        ));
    }
    Ok(Json(json!({ "finished": true, "replicas_left": 0, "partitions": [] })))
}

/// `PUT /v1/brokers/{id}/maintenance`
pub async fn begin_maintenance(State(state): State<AdminState>, Path(id): Path<u64>) -> Reply {
    change(&state, Change::Maintain { id, begins: true }).await
}

/// `DELETE /v1/brokers/{id}/maintenance`
pub async fn end_maintenance(State(state): State<AdminState>, Path(id): Path<u64>) -> Reply {
    change(&state, Change::Maintain { id, begins: false }).await
}

/// `POST /v1/cluster/transfer_leadership`. Without a body, the target is the best follower.
pub async fn transfer(State(state): State<AdminState>, body: bytes::Bytes) -> Reply {
    let target = if body.is_empty() { Ok(Target::default()) } else { serde_json::from_slice::<Target>(&body) };
    match target {
        Ok(Target { to }) => change(&state, Change::Transfer(to)).await,
        Err(error) => refused(StatusCode::BAD_REQUEST, &error.to_string()),
    }
}

async fn change(state: &AdminState, change: Change) -> Reply {
    let Some(rooms) = state.rooms.get() else { return starting() };
    match rooms.log.change_members(change).await {
        Ok(changed) => done(changed),
        Err(error) => refused(code_of(&error), &error.to_string()),
    }
}

fn done(changed: Changed) -> Reply {
    let (code, outcome, node) = match changed {
        Changed::Learns(node) => (StatusCode::ACCEPTED, "learns", Some(node)),
        Changed::Votes(node) => (StatusCode::OK, "votes", Some(node)),
        Changed::Gone => (StatusCode::OK, "gone", None),
        Changed::Leads(node) => (StatusCode::OK, "leads", Some(node)),
        Changed::InMaintenance(node) => (StatusCode::OK, "in maintenance", Some(node)),
        Changed::Available(node) => (StatusCode::OK, "available", Some(node)),
    };
    (code, Json(json!({ "outcome": outcome, "node_id": node })))
}

fn code_of(error: &MembershipError) -> StatusCode {
    match error {
        MembershipError::NoLeader => StatusCode::SERVICE_UNAVAILABLE,
        MembershipError::Busy
        | MembershipError::LastVoter(_)
        | MembershipError::NoMajority { .. }
        | MembershipError::Taken { .. } => StatusCode::CONFLICT,
        MembershipError::NotAddable { .. } | MembershipError::NotMoved { .. } => StatusCode::BAD_REQUEST,
        // `rpk` expects Redpanda's status code here.
        MembershipError::InMaintenance(_) => StatusCode::BAD_REQUEST,
        MembershipError::NotInSync(_) => StatusCode::CONFLICT,
        MembershipError::NotAVoter(_) | MembershipError::NotAMember(_) => StatusCode::NOT_FOUND,
        MembershipError::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
    }
}

pub(super) fn log(state: &AdminState) -> Result<&crate::log::Log, Reply> {
    state.rooms.get().map(|modules| &modules.log).ok_or_else(starting)
}

pub(super) fn starting() -> Reply {
    refused(
        StatusCode::SERVICE_UNAVAILABLE,
        "this node is starting: it waits for its seeds, or replays its log, and logs which",
    )
}

pub(super) fn refused(code: StatusCode, why: &str) -> Reply {
    // `code` and `message` are Redpanda's names.
    (code, Json(json!({ "code": code.as_u16(), "message": why })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_outcomes_map_to_http_status_codes() {
        assert_eq!(done(Changed::Learns(4)).0, StatusCode::ACCEPTED);
        assert_eq!(done(Changed::Leads(2)).1.0, json!({ "outcome": "leads", "node_id": 2 }));
        assert_eq!(code_of(&MembershipError::NoLeader), StatusCode::SERVICE_UNAVAILABLE);
        let harm = MembershipError::NoMajority { id: 2, close: 1, remaining: 2 };
        assert_eq!(code_of(&harm), StatusCode::CONFLICT);
        let said = refused(code_of(&harm), &harm.to_string()).1.0;
        assert!(said["message"].as_str().is_some_and(|text| text.contains("no majority")), "{said}");
    }
}
