//! Liveness, readiness and cluster health endpoints. The JSON follows Redpanda's admin API, as far as `rpk` and
//! Redpanda Console read it.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::{log, maintenance_status, refused, store_status};
use super::{AdminState, fitness};
use crate::config::address::Address;
use crate::log::cluster::maintenance::Maintenance;
use crate::log::cluster::probe::Reached;
use crate::log::peers::store_report::StoreReport;
use crate::log::{Log, LogStatus, Member};
use crate::state::Machine;
use crate::state::topics::Topic;

/// The number of partitions that a response lists by name. The rest are only counted.
const NAMED_MAX: usize = 128;
/// How long the health overview waits for a node that is in sync. One that gets little CPU time answers late.
const PROBE_WITHIN: Duration = Duration::from_millis(1_500);
/// How long it waits for any other node, which may be down.
const PROBE_OTHERS_WITHIN: Duration = Duration::from_millis(500);

fn status(state: &AdminState) -> Option<LogStatus> {
    state.rooms.get().map(|rooms| rooms.log.status())
}

/// `/v1/status/ready`. A full disk or another cause of unfitness is reported but does not fail it: taking the node out
/// of service would also stop the reads and the deletions that free space, and overload would take out every node.
pub async fn ready(State(state): State<AdminState>) -> (StatusCode, Json<Value>) {
    let (code, word) = match status(&state) {
        _ if state.rooms.get().is_some_and(|rooms| rooms.log.is_stopping()) => {
            (StatusCode::SERVICE_UNAVAILABLE, "stopping")
        }
        Some(status) if status.leader_there().is_none() => (StatusCode::SERVICE_UNAVAILABLE, "no leader"),
        Some(status) if status.caught_up => (StatusCode::OK, "ready"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "catching up"),
        None => (StatusCode::SERVICE_UNAVAILABLE, "starting: it waits for its seeds, or replays its log"),
    };
    let mut answer = json!({ "status": word });
    if let Some(disk) = state.rooms.get().map(|rooms| rooms.log.disk_status()).filter(|disk| disk.is_full) {
        answer["disk"] = json!(disk);
    }
    if let Some(cause) = state.rooms.get().and_then(|rooms| rooms.log.unfit()) {
        answer["unfit"] = fitness::cause(Some(cause));
    }
    (code, Json(answer))
}

/// The parameters of `/v1/status/ready`.
#[derive(Deserialize)]
pub(super) struct Readiness {
    /// Also fail on a follower that has been out of sync for seconds, and while DNS lacks a new node's address. A
    /// disruption budget counts only readiness.
    #[serde(default)]
    in_sync: bool,
}

/// `/v1/status/ready` with its parameters. Load alone cannot fail a majority, because a leader commits only what a
/// majority has.
pub(super) async fn ready_as(state: State<AdminState>, Query(wanted): Query<Readiness>) -> (StatusCode, Json<Value>) {
    let log = state.rooms.get().map(|rooms| rooms.log.clone());
    let (code, mut answer) = ready(state).await;
    answer["status"] = match log.filter(|_| code == StatusCode::OK && wanted.in_sync) {
        Some(log) if !log.is_current() => json!("out of sync"),
        Some(log) if log.awaits_dns().await => json!("its name does not lead to it yet"),
        _ => return (code, answer),
    };
    (StatusCode::SERVICE_UNAVAILABLE, answer)
}

/// `/v1/status/live`
pub async fn live() -> Json<Value> {
    Json(json!({ "status": "live" }))
}

/// `/v1/cluster/health_overview`
pub async fn overview(State(state): State<AdminState>) -> Json<Value> {
    let partitions = state.rooms.get().map_or_else(Partitions::default, |rooms| rooms.log.read(Partitions::of));
    let mut reasons = state.rooms.get().map(|rooms| rooms.log.replica_problems()).unwrap_or_default();
    if state.rooms.get().is_some_and(|rooms| rooms.log.damaged_segments() > 0) {
        reasons.push("segments_damaged");
    }
    reasons.extend(state.rooms.get().and_then(|rooms| super::link::problem(&rooms.log)).map(|(reason, _)| reason));
    let (mut disks, store) = match state.rooms.get() {
        Some(rooms) => probe(&rooms.log, &rooms.log.status()).await,
        None => Default::default(),
    };
    let mut status = status(&state).unwrap_or_default();
    status.members.iter_mut().for_each(|member| member.in_sync &= !store.stopped.contains(&member.node_id));
    disks.retain(|id, _| !store.stopped.contains(id));
    let mut health = health(&status, partitions, &disks);
    reasons.extend(store.problems().into_iter().map(|(reason, _)| reason));
    reasons.extend(fitness::reasons(&store));
    health["store"] = store_status(&store);
    health["nodes_unfit"] = fitness::unfit_nodes(&store);
    health["overloaded"] = fitness::cause(store.overloaded);
    for reason in reasons {
        health["is_healthy"] = json!(false);
        health["unhealthy_reasons"].as_array_mut().into_iter().for_each(|reasons| reasons.push(json!(reason)));
    }
    Json(health)
}

/// Asks all members. Of those that are out of sync, it takes only whether they answer, their disks and their fitness.
async fn probe(log: &Log, status: &LogStatus) -> (Reached, StoreReport) {
    let has_leader = status.leader_there().is_some();
    let in_sync = |id| status.members.iter().any(|member| member.node_id == id && member.in_sync);
    let within = if has_leader { PROBE_WITHIN } else { PROBE_OTHERS_WITHIN };
    let ((mut reached, mut report), (others, of_others)) =
        tokio::join!(log.probe(in_sync, within), log.probe(|id| !in_sync(id), PROBE_OTHERS_WITHIN));
    reached.extend(others);
    report.merge(StoreReport { unfit: of_others.unfit, stopped: of_others.stopped, ..StoreReport::default() });
    (reached, report)
}

/// All partitions of the cluster. They share one leader and one set of followers, so a problem affects all or none.
#[derive(Default)]
struct Partitions {
    count: usize,
    /// The first ones, as `kafka/topic/0`.
    named: Vec<String>,
}

impl Partitions {
    fn of(machine: &Machine) -> Self {
        let count = machine.topics().partition_count();
        let of = |topic: &Arc<Topic>| {
            let name = topic.name.clone();
            (0..topic.partitions.len()).map(move |partition| format!("kafka/{name}/{partition}"))
        };
        Self { count, named: machine.topics().iter().flat_map(of).take(NAMED_MAX).collect() }
    }

    /// Returns the count and names of the affected partitions: all if `is_affected`, otherwise none.
    fn affected(&self, is_affected: bool) -> (usize, &[String]) {
        if is_affected { (self.count, &self.named) } else { (0, &[]) }
    }
}

/// Builds the health overview from this node's view. Followers learn from the leader which members are in sync.
fn health(status: &LogStatus, partitions: Partitions, disks: &Reached) -> Value {
    let nodes: Vec<u64> = status.members.iter().map(|member| member.node_id).collect();
    let behind: Vec<u64> =
        status.members.iter().filter(|member| member.voter && !member.in_sync).map(|member| member.node_id).collect();
    let mut reasons = Vec::new();
    if status.leader_there().is_none() {
        reasons.push("leaderless_partitions");
    }
    if !behind.is_empty() {
        reasons.extend(["nodes_down", "under_replicated_partitions"]);
    }
    let full = disks.iter().filter(|(_, disk)| disk.is_some_and(|disk| disk.is_full));
    let full: Vec<Value> = full.map(|(id, disk)| json!({ "node_id": id, "disk": disk })).collect();
    if !full.is_empty() {
        reasons.push("disk_full");
    }
    // `nodes_down` has these too, because scripts wait for it to be empty before they stop the next node.
    let answering: Vec<u64> =
        behind.iter().copied().filter(|id| status.leader_there().is_some() && disks.contains_key(id)).collect();
    if !answering.is_empty() {
        reasons.push("nodes_behind");
    }
    let leaderless = partitions.affected(status.leader_there().is_none());
    let under_replicated = partitions.affected(!behind.is_empty());
    json!({
        "is_healthy": reasons.is_empty(),
        "unhealthy_reasons": reasons,
        "controller_id": status.leader_there().map_or(-1, |id| id as i64),
        "all_nodes": nodes,
        "nodes_down": behind,
        "nodes_behind": answering,
        "nodes_with_full_disk": full,
        "leaderless_count": leaderless.0,
        "leaderless_partitions": leaderless.1,
        "under_replicated_count": under_replicated.0,
        "under_replicated_partitions": under_replicated.1,
    })
}

/// `/v1/partitions/local_summary`
pub(super) async fn local_summary(State(state): State<AdminState>) -> Result<Json<Value>, (StatusCode, Json<Value>)> {
    let log = log(&state)?;
    Ok(Json(summary(&log.status(), &log.read(Partitions::of))))
}

/// Counts only this node's own lag. Redpanda's chart takes a pod with under-replicated partitions out of service, so
/// one stopped node would otherwise take all others with it.
fn summary(status: &LogStatus, partitions: &Partitions) -> Value {
    let is_in_sync = status.members.iter().any(|member| member.node_id == status.node_id && member.in_sync);
    json!({
        "count": partitions.count,
        "leaderless": partitions.affected(status.leader_there().is_none()).0,
        "under_replicated": partitions.affected(!(status.caught_up && is_in_sync)).0,
    })
}

/// `/v1/brokers`
pub async fn brokers(State(state): State<AdminState>) -> Json<Value> {
    Json(broker_list(&status(&state).unwrap_or_default(), maintenance(&state)))
}

/// `/v1/brokers/{id}`
pub async fn broker(State(state): State<AdminState>, Path(id): Path<u64>) -> (StatusCode, Json<Value>) {
    let list = broker_list(&status(&state).unwrap_or_default(), maintenance(&state));
    match list.as_array().into_iter().flatten().find(|broker| broker["node_id"] == id) {
        Some(broker) => (StatusCode::OK, Json(broker.clone())),
        None => refused(StatusCode::NOT_FOUND, &format!("node {id} is not a member")),
    }
}

/// `/v1/maintenance`: this node's own status, which the stop hook of Redpanda's Helm chart waits for.
pub(super) async fn own_maintenance(State(state): State<AdminState>) -> Json<Value> {
    let own = status(&state).map(|status| status.node_id);
    Json(maintenance_status(maintenance(&state).filter(|of| Some(of.node_id) == own)))
}

fn maintenance(state: &AdminState) -> Option<Maintenance> {
    state.rooms.get().and_then(|rooms| rooms.log.maintenance())
}

/// `/v1/cluster_view`
pub async fn cluster_view(State(state): State<AdminState>) -> Json<Value> {
    let status = status(&state).unwrap_or_default();
    Json(json!({ "version": status.term.0, "brokers": broker_list(&status, maintenance(&state)) }))
}

fn broker_list(status: &LogStatus, maintenance: Option<Maintenance>) -> Value {
    let broker = |member: &Member| {
        let rpc = Address::parse(&member.rpc).ok();
        json!({
            "node_id": member.node_id,
            "internal_rpc_address": rpc.as_ref().map(|rpc| &rpc.host),
            "internal_rpc_port": rpc.as_ref().map(|rpc| rpc.port),
            "rack": member.rack,
            "membership_status": "active",
            "is_alive": member.in_sync || member.node_id == status.node_id,
            "version": env!("CARGO_PKG_VERSION"),
            "maintenance_status": maintenance_status(maintenance.filter(|it| it.node_id == member.node_id)),
        })
    };
    status.members.iter().map(broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_broker_list_reports_the_peer_address_as_internal_rpc_address() {
        let rpc = "for-nodes:33145".to_owned();
        let me = Member { node_id: 4, host: "for-clients".into(), port: 9092, rpc, ..Member::default() };
        let status = LogStatus { node_id: 4, members: vec![me], ..LogStatus::default() };
        let list = broker_list(&status, Some(Maintenance { node_id: 4, finished: true, stuck: false }));
        assert_eq!(list[0]["maintenance_status"], json!({ "draining": true, "finished": true, "errors": false }));
        assert_eq!(
            (&list[0]["internal_rpc_address"], &list[0]["internal_rpc_port"]),
            (&json!("for-nodes"), &json!(33145))
        );
    }

    #[test]
    fn the_local_summary_counts_the_lag_of_this_node_only() {
        let members = [1, 2, 3].map(|node_id| Member { node_id, in_sync: node_id < 3, ..Member::default() }).to_vec();
        for (node_id, leader, caught_up, leaderless, lagging) in
            [(2, Some(1), true, 0, 0), (3, Some(1), true, 0, 7), (2, Some(1), false, 0, 7), (2, None, true, 7, 0)]
        {
            let status = LogStatus { node_id, leader, caught_up, members: members.clone(), ..LogStatus::default() };
            let expected = json!({ "count": 7, "leaderless": leaderless, "under_replicated": lagging });
            assert_eq!(summary(&status, &Partitions { count: 7, named: Vec::new() }), expected);
        }
    }

    #[test]
    fn a_voter_that_is_out_of_sync_is_behind_if_it_answers() {
        let member = |node_id| Member { node_id, voter: node_id < 4, in_sync: node_id == 1, ..Member::default() };
        let mut status = LogStatus { leader: Some(1), members: (1..=4).map(member).collect(), ..LogStatus::default() };
        let reached = Reached::from([(1, None), (2, None), (4, None)]);
        let seen = health(&status, Partitions::default(), &reached);
        let fields = ["is_healthy", "nodes_behind", "nodes_down"];
        assert_eq!(fields.map(|name| &seen[name]), [&json!(false), &json!([2]), &json!([2, 3])]);
        assert_eq!(seen["unhealthy_reasons"], json!(["nodes_down", "under_replicated_partitions", "nodes_behind"]));
        status.leader = None;
        assert_eq!(health(&status, Partitions::default(), &reached)["nodes_behind"], json!([]));
    }

    #[test]
    fn cluster_health_reports_down_nodes_and_leaderless_or_under_replicated_partitions() {
        let member = |node_id, in_sync| Member { node_id, voter: true, in_sync, ..Member::default() };
        let health = |status: &LogStatus| {
            health(status, Partitions { count: 200, named: vec!["kafka/t/0".into()] }, &Reached::new())
        };
        let mut status =
            LogStatus { leader: Some(1), members: vec![member(1, true), member(2, true)], ..LogStatus::default() };
        assert_eq!(health(&status)["is_healthy"], json!(true));
        status.members[1].in_sync = false;
        let one_down = health(&status);
        assert_eq!((&one_down["is_healthy"], &one_down["nodes_down"]), (&json!(false), &json!([2])));
        let fields = ["under_replicated_partitions", "under_replicated_count", "leaderless_partitions"];
        assert_eq!(fields.map(|name| &one_down[name]), [&json!(["kafka/t/0"]), &json!(200), &json!([])]);
        let without_leader = json!(["leaderless_partitions", "nodes_down", "under_replicated_partitions"]);
        status.leader_gone = true;
        assert_eq!(health(&status)["unhealthy_reasons"], without_leader, "the last leader is gone");
        status.leader = None;
        assert_eq!(health(&status)["unhealthy_reasons"], without_leader);
    }
}
