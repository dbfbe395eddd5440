//! The routes of the link (`docs/reference/link.md`). Any node serves them: it shows its own state, and passes changes
//! on.
//!
//! | route | does |
//! |---|---|
//! | `GET /v1/link` | returns the status |
//! | `GET /v1/link/mirrors` | lists the mirrors with their ends |
//! | `POST /v1/link` | creates the link |
//! | `PATCH /v1/link` | changes what it copies |
//! | `POST /v1/link/pause`, `POST /v1/link/resume` | stop and continue the copying |
//! | `POST /v1/link/promote` | waits until nothing would be lost, and promotes, unless it is a dry run |
//! | `DELETE /v1/link?with_topics=true` | deletes the link |

use std::sync::Arc;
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
use crate::state::link::{Link, LinkAction, LinkChange, LinkOptions, LinkUpdate, Patterns, Phase};
use crate::types::TopicPartition;

type Failure = (StatusCode, Json<Value>);
type Reply = Result<Json<Value>, Failure>;

const POLL: Duration = Duration::from_millis(20);
/// How long a follower waits until it has applied a change, so that its response shows it.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);
const RAISED_WITHIN: Duration = Duration::from_secs(5);
const PROMOTE_MS_DEFAULT: u64 = 30_000;
/// Within this time the leader reviews the source, also a busy one.
const DRY_RUN_MS_DEFAULT: u64 = 12_000;
const PROMOTE_MS_MAX: u64 = 600_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    topics: String,
    groups: String,
    schemas: Option<bool>,
    ignored_groups: Option<String>,
    acls: Option<bool>,
    quotas: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Promotion {
    #[serde(default)]
    force: bool,
    #[serde(default)]
    dry_run: bool,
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
        .route("/v1/link", get(show).post(create).patch(update).delete(delete))
        .route("/v1/link/mirrors", get(mirrors))
        .route("/v1/link/pause", post(|state| pause(state, true)))
        .route("/v1/link/resume", post(|state| pause(state, false)))
        .route("/v1/link/promote", post(promote))
}

/// Returns the status of the link, if there is one.
pub(super) fn status(log: &Log) -> Option<Value> {
    let (machine, now_ms) = (log.state(), log.now().wall_ms);
    let (link, details) = (machine.link()?, &machine.moves.link);
    let groups = machine.stored_groups().filter(|name| link.scope.has_group(name)).count();
    let notes = [link.report.notes.clone(), details.review.notes()].concat();
    let (report, patterns, is_copying) = (&link.report, &link.scope.patterns, link.phase == Phase::Copying);
    let (error_ms, error) = link.last_error.clone().unzip();
    let is_promoted = link.phase == Phase::Promoted;
    Some(json!({
        "state": link.phase,
        "topics": patterns.topics,
        "groups": patterns.groups,
        "schemas": patterns.has_schemas,
        "ignored_groups": details.ignored_groups,
        "acls": details.copies_acls,
        "quotas": details.copies_quotas,
        "source_cluster_id": link.source_id,
        "mirrors": link.mirrors.len(),
        "partitions": link.partitions.len(),
        "linked_groups": groups,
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
        "notes": notes,
        "review": details.review,
    }))
}

/// Returns the reason and the message for the cluster's health, if the link needs an operator.
pub(super) fn problem(log: &Log) -> Option<(&'static str, String)> {
    let now_ms = log.now().wall_ms;
    log.read(|machine| machine.link()?.problem(now_ms))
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

/// Repeats a failed change while `check` allows it. A link causes elections itself, to raise the leader epoch.
async fn across_elections<F: Future<Output = Result<(), String>>>(
    log: &Log,
    check: impl Fn(&Machine) -> Result<(), String>,
    attempt: impl Fn() -> F,
) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        check(&log.state()).map_err(|why| refused(StatusCode::CONFLICT, &why))?;
        let Err(why) = attempt().await else { return Ok(()) };
        if began.elapsed() >= RAISED_WITHIN {
            return Err(refused(StatusCode::SERVICE_UNAVAILABLE, &why));
        }
        tokio::time::sleep(5 * POLL).await;
    }
}

/// Has the leader apply a change, and waits until `is_shown` holds on this node.
async fn change(log: &Log, change: LinkChange, is_shown: impl Fn(Option<&Link>) -> bool) -> Result<(), Failure> {
    across_elections(log, |machine| machine.check_link_change(&change), || log.change_link(change.clone())).await?;
    await_link(log, APPLIED_WITHIN, is_shown).await;
    // A new link and a promotion may need a higher term.
    let began = Instant::now();
    while !(log.read(Machine::awaited_term).is_none() && log.is_led()) && began.elapsed() < RAISED_WITHIN {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Waits until `is_so` holds on this node, but at most for this long.
async fn await_link(log: &Log, within: Duration, is_so: impl Fn(Option<&Link>) -> bool) {
    let began = Instant::now();
    while !log.read(|machine| is_so(machine.link())) && began.elapsed() < within {
        tokio::time::sleep(POLL).await;
    }
}

/// Checks options for a link that has these patterns.
fn check_options(log: &Log, options: &LinkOptions, old: &Patterns) -> Result<(), Failure> {
    let ignored = Patterns { groups: options.ignored_groups.clone().unwrap_or_default(), ..old.clone() };
    options.patterns(old).check().and(ignored.check()).map_err(|why| refused(StatusCode::BAD_REQUEST, &why))?;
    if log.read(Machine::feature_level) < FeatureLevel::MOVES {
        return Err(refused(StatusCode::CONFLICT, "this option of a link needs feature level 3: upgrade every node"));
    }
    Ok(())
}

async fn set_options(log: &Log, options: LinkOptions) -> Result<(), Failure> {
    tracing::info!(?options, "the admin API changes what the link copies");
    let (old, update) = (current(log)?, LinkUpdate::Options(Box::new(options)));
    across_elections(log, |it| it.check_link_update(old.id, &update), || log.update_link(old.id, update.clone()))
        .await?;
    // Each such entry compiles the patterns again.
    await_link(log, APPLIED_WITHIN, |link| link.is_none_or(|link| !Arc::ptr_eq(&link.scope, &old.scope))).await;
    Ok(())
}

async fn update(State(state): State<AdminState>, body: Bytes) -> Reply {
    let (log, options) = (log(&state)?, parse(&body)?);
    check_options(log, &options, &current(log)?.scope.patterns)?;
    set_options(log, options).await?;
    show(State(state)).await
}

async fn show(State(state): State<AdminState>) -> Reply {
    status(log(&state)?).map(Json).ok_or_else(missing)
}

async fn mirrors(State(state): State<AdminState>) -> Reply {
    let machine = log(&state)?.state();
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
    let (log, Creation { topics, groups, schemas, ignored_groups, acls, quotas }) = (log(&state)?, parse(&body)?);
    let patterns = Patterns { topics, groups, has_schemas: schemas.unwrap_or(true) };
    patterns.check().map_err(|why| refused(StatusCode::BAD_REQUEST, &why))?;
    if !state.reload.settings().security.has(BOOTSTRAP) {
        let why = format!("this node does not know the source; start every node with {BOOTSTRAP}");
        return Err(refused(StatusCode::CONFLICT, &why));
    }
    if log.read(Machine::feature_level) < FeatureLevel::LINK {
        return Err(refused(StatusCode::CONFLICT, "a link needs feature level 2: upgrade every node"));
    }
    let [acls, quotas] = [acls, quotas].map(|flag| flag.filter(|is_on| *is_on));
    let options = LinkOptions { ignored_groups, acls, quotas, ..LinkOptions::default() };
    let options = Some(options).filter(|options| *options != LinkOptions::default());
    options.iter().try_for_each(|options| check_options(log, options, &patterns))?;
    tracing::info!(topics = patterns.topics, groups = patterns.groups, "the admin API creates a link");
    change(log, LinkChange::Create(patterns), |link| link.is_some()).await?;
    if let Some(options) = options {
        set_options(log, options).await.map_err(|(code, Json(why))| {
            let why = why["message"].as_str().unwrap_or_default();
            refused(code, &format!("the link exists without its options; 'katomic link update' sets them: {why}"))
        })?;
    }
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
    let (log, Promotion { force, dry_run, timeout_ms }) = (log(&state)?, parse(&body)?);
    let timeout_ms = timeout_ms.unwrap_or(if dry_run { DRY_RUN_MS_DEFAULT } else { PROMOTE_MS_DEFAULT });
    if timeout_ms > PROMOTE_MS_MAX {
        return Err(refused(StatusCode::BAD_REQUEST, &format!("timeout_ms may be at most {PROMOTE_MS_MAX}")));
    }
    let (link, deadline) = (current(log)?, Instant::now() + Duration::from_millis(timeout_ms));
    if !force && link.phase == Phase::Copying {
        let is_shown = |now: Option<&Link>| now.is_none_or(|now| now.changed_at > link.changed_at);
        change(log, LinkChange::Of(link.id, LinkAction::AwaitRound), is_shown).await?;
    }
    if dry_run {
        let is_final = |link: &Link| force || link.phase != Phase::Copying || link.blockers().is_empty();
        await_link(log, Duration::from_millis(timeout_ms), |link| link.is_none_or(is_final)).await;
        return show(State(state)).await;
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
