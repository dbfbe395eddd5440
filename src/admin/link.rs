//! The routes of the link (`docs/link.md`). Any node serves them: it shows its own state, and passes changes on.
//!
//! | route | does |
//! |---|---|
//! | `GET /v1/link` | returns the status |
//! | `GET /v1/link/mirrors` | lists the mirrors with their ends |
//! | `POST /v1/link` | creates the link |
//! | `POST /v1/link/pause`, `POST /v1/link/resume` | stop and continue the copying |
//! | `POST /v1/link/promote` | waits until nothing would be lost, and promotes |
//! | `DELETE /v1/link?with_topics=true` | deletes the link |

use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::AdminState;
use super::cluster::{log, refused};
use crate::config::security::client::BOOTSTRAP;
use crate::log::Log;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::link::{Link, LinkAction, LinkChange, Patterns, Phase};
use crate::types::TopicPartition;

type Failure = (StatusCode, Json<Value>);
type Reply = Result<Json<Value>, Failure>;

const POLL: Duration = Duration::from_millis(20);
/// How long a follower waits until it has applied a change, so that its response shows it.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);
const PROMOTE_MS_DEFAULT: u64 = 30_000;
const PROMOTE_MS_MAX: u64 = 600_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    topics: String,
    groups: String,
    schemas: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Promotion {
    #[serde(default)]
    force: bool,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Deletion {
    #[serde(default)]
    with_topics: bool,
}

pub(super) fn routes() -> Router<AdminState> {
    Router::new()
        .route("/v1/link", get(show).post(create).delete(delete))
        .route("/v1/link/mirrors", get(mirrors))
        .route("/v1/link/pause", post(|state| pause(state, true)))
        .route("/v1/link/resume", post(|state| pause(state, false)))
        .route("/v1/link/promote", post(promote))
}

/// Returns the status of the link, if there is one.
pub(super) fn status(log: &Log) -> Option<Value> {
    let (link, now_ms) = (log.read(|machine| machine.link().cloned())?, log.now().wall_ms);
    let (report, patterns, is_copying) = (&link.report, &link.scope.patterns, link.phase == Phase::Copying);
    let (error_ms, error) = link.last_error.clone().unzip();
    let is_promoted = link.phase == Phase::Promoted;
    Some(json!({
        "state": link.phase,
        "topics": patterns.topics,
        "groups": patterns.groups,
        "schemas": patterns.has_schemas,
        "source_cluster_id": link.source_id,
        "mirrors": link.mirrors.len(),
        "partitions": link.partitions.len(),
        "lag_records": report.lag_records,
        "records_per_second": if is_copying { report.records_per_second } else { 0 },
        "bytes_per_second": if is_copying { report.bytes_per_second } else { 0 },
        "seconds_left": report.seconds_left.filter(|_| is_copying),
        "round_age_ms": link.round.map(|_| link.round_age_ms(now_ms)),
        "missed_records": link.missed_records,
        "last_error": error,
        "last_error_age_ms": error_ms.map(|at| now_ms.saturating_sub(at).max(0)),
        "stopped_partitions": if is_promoted { 0 } else { report.stopped_partitions },
        "stopped": if is_promoted { &[][..] } else { &report.stopped },
        "blockers": link.blockers(),
        "notes": report.notes,
    }))
}

fn missing() -> Failure {
    refused(StatusCode::NOT_FOUND, "the cluster has no link")
}

fn current(log: &Log) -> Result<Link, Failure> {
    log.read(|machine| machine.link().cloned()).ok_or_else(missing)
}

/// Parses a body. An empty one has no fields.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| refused(StatusCode::BAD_REQUEST, &error.to_string()))
}

/// Has the leader apply a change, and waits until `is_shown` holds on this node.
async fn change(log: &Log, change: LinkChange, is_shown: impl Fn(Option<&Link>) -> bool) -> Result<(), Failure> {
    log.read(Machine::clone).check_link_change(&change).map_err(|why| refused(StatusCode::CONFLICT, &why))?;
    log.change_link(change).await.map_err(|why| refused(StatusCode::SERVICE_UNAVAILABLE, &why))?;
    let began = Instant::now();
    while !log.read(|machine| is_shown(machine.link())) && began.elapsed() < APPLIED_WITHIN {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn show(State(state): State<AdminState>) -> Reply {
    status(log(&state)?).map(Json).ok_or_else(missing)
}

async fn mirrors(State(state): State<AdminState>) -> Reply {
    let machine = log(&state)?.read(Machine::clone);
    let link = machine.link().ok_or_else(missing)?;
    let mirrors = machine.topics().iter().filter(|topic| link.mirrors.contains_key(&topic.id)).map(|topic| {
        let end = |(partition, stored): (i32, &crate::state::partitions::Partition)| {
            let mirrored = link.partitions.get(&TopicPartition { topic: topic.id, partition })?;
            Some(mirrored.promoted_end.unwrap_or(stored.next_offset).0)
        };
        let ends: Vec<i64> = (0..).zip(&topic.partitions).map_while(end).collect();
        json!({ "topic": topic.name, "is_compacted": topic.settings.compact, "ends": ends })
    });
    Ok(Json(mirrors.collect()))
}

async fn create(State(state): State<AdminState>, body: Bytes) -> Reply {
    let (log, Creation { topics, groups, schemas }) = (log(&state)?, parse(&body)?);
    let patterns = Patterns { topics, groups, has_schemas: schemas.unwrap_or(true) };
    patterns.check().map_err(|why| refused(StatusCode::BAD_REQUEST, &why))?;
    if !state.reload.settings().security.has(BOOTSTRAP) {
        let why = format!("this node does not know the source; start every node with {BOOTSTRAP}");
        return Err(refused(StatusCode::CONFLICT, &why));
    }
    if log.read(Machine::feature_level) < FeatureLevel::LINK {
        return Err(refused(StatusCode::CONFLICT, "a link needs feature level 2: upgrade every node"));
    }
    tracing::info!(topics = patterns.topics, groups = patterns.groups, "the admin API creates a link");
    change(log, LinkChange::Create(patterns), |link| link.is_some()).await?;
    show(State(state)).await
}

async fn pause(State(state): State<AdminState>, is_paused: bool) -> Reply {
    let log = log(&state)?;
    let is_shown = |link: Option<&Link>| link.is_none_or(|link| (link.phase == Phase::Paused) == is_paused);
    tracing::info!(is_paused, "the admin API pauses or resumes the link");
    change(log, LinkChange::Of(current(log)?.id, LinkAction::Pause(is_paused)), is_shown).await?;
    show(State(state)).await
}

/// A refusal has the status too, whose `blockers` say what is missing.
async fn promote(State(state): State<AdminState>, body: Bytes) -> Reply {
    let (log, Promotion { force, timeout_ms }) = (log(&state)?, parse(&body)?);
    let timeout_ms = timeout_ms.unwrap_or(PROMOTE_MS_DEFAULT);
    if timeout_ms > PROMOTE_MS_MAX {
        return Err(refused(StatusCode::BAD_REQUEST, &format!("timeout_ms may be at most {PROMOTE_MS_MAX}")));
    }
    let (link, deadline) = (current(log)?, Instant::now() + Duration::from_millis(timeout_ms));
    if !force && link.phase == Phase::Copying {
        change(log, LinkChange::Of(link.id, LinkAction::AwaitRound), |_| true).await?;
    }
    let is_shown = |link: Option<&Link>| link.is_none_or(|link| link.phase == Phase::Promoted);
    while let Err((code, Json(mut failure))) =
        change(log, LinkChange::Of(link.id, LinkAction::Promote { force }), is_shown).await
    {
        let now = current(log)?;
        if now.id != link.id || now.phase == Phase::Paused || Instant::now() >= deadline {
            failure["link"] = status(log).unwrap_or_default();
            return Err((code, Json(failure)));
        }
        tokio::time::sleep(5 * POLL).await;
    }
    tracing::info!(force, "the admin API has promoted the link");
    show(State(state)).await
}

async fn delete(State(state): State<AdminState>, query: Result<Query<Deletion>, QueryRejection>) -> Reply {
    let Query(Deletion { with_topics }) = query.map_err(|why| refused(StatusCode::BAD_REQUEST, &why.body_text()))?;
    let (log, link) = log(&state).and_then(|log| Ok((log, current(log)?)))?;
    tracing::info!(with_topics, "the admin API deletes the link");
    change(log, LinkChange::Of(link.id, LinkAction::Delete { with_topics }), |link| link.is_none()).await?;
    Ok(Json(json!({ "deleted_topics": if with_topics { link.mirrors.len() } else { 0 } })))
}
