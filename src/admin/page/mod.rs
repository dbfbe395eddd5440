//! A read-only status page at `/`, and its data as JSON.
//!
//! | path | returns |
//! |---|---|
//! | `/v1/overview/nodes` | this node with its standby, and the cluster's members with their disks and reads |
//! | `/v1/overview/search?q=TEXT` | the topics, groups, subjects, open transactions and writers with that text |
//! | `/v1/overview` | both of these for all names, which it does not shorten; without subjects |
//! | `/v1/overview/activity` | the commits a second and their latency over ten minutes, and the leader changes |
//! | `/v1/overview/topic?name=NAME&skip=N` | a topic's partitions, settings and groups |
//! | `/v1/overview/group?name=NAME&skip=N` | a group's members and settings, and its lag in each partition |
//! | `/v1/overview/subject?name=NAME&skip=N` | a subject's versions in the schema registry |
//! | `/v1/overview/entries?q=TEXT&before=INDEX` | the latest entries of the Raft log, with inputs and outputs |
//! | `/v1/overview/access`, `/v1/overview/login` | whether this client sees records; the second asks for a password |
//! | `/v1/overview/lag?name=NAME` | a group's lag over time |
//! | `/v1/overview/{records,record,schema}` | records and their schemas, from the module `http` |
//!
//! A list is `{"count": N, "rows": [...]}`, with a bounded number of rows. Names are query parameters, because a group
//! can be named `..`. No route returns offset metadata, credentials or the values of unknown settings. `access.rs`
//! decides who gets records, inputs and outputs, and lag over time.

pub(crate) mod access;
pub(super) mod activity;
mod assets;
mod entries;
mod group;
pub(super) mod lag;
mod lists;
mod names;
mod share_group;
mod standby;
mod subjects;
mod topic;

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::cluster::{self, refused, starting};
use super::{AdminState, Modules};
pub(crate) use subjects::Schemas;

/// The number of rows in each list.
const ROWS_MAX: usize = 100;

/// Limits how many requests read the state at once, and so the memory and CPU that open pages can take.
static READERS: Semaphore = Semaphore::const_new(2);
/// Limits how many requests read the log at once. They hang with the disk, which must leave the other views working.
static LOG_READERS: Semaphore = Semaphore::const_new(2);

type Reply = (StatusCode, Json<Value>);
type Params<T> = Result<Query<T>, QueryRejection>;

/// The parameters that select a topic or a group.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    name: String,
    /// How many rows of the list of partitions to leave out.
    #[serde(default)]
    skip: usize,
}

/// What the page gets from other modules.
pub(crate) struct Sources {
    pub schemas: Schemas,
    /// The routes of records. They need a `Viewer`.
    pub records: Router,
    pub exposure: Arc<access::Exposure>,
}

/// Returns the routes of the page and its data.
pub(super) fn routes(Sources { schemas, records, exposure }: Sources, lag: Arc<lag::History>) -> Router<AdminState> {
    let for_viewers = records
        .with_state(())
        .route("/v1/overview/lag", get(lag::lag).layer(Extension(lag)))
        .route("/v1/overview/login", get(access::login))
        .route_layer(from_fn_with_state(exposure.clone(), access::require_viewer));
    let identify = from_fn_with_state(exposure, access::identify);
    Router::new()
        .route("/", get(html))
        .route("/v1/overview", get(overview))
        .route("/v1/overview/nodes", get(nodes))
        .route("/v1/overview/activity", get(activity::activity))
        .route("/v1/overview/search", get(lists::search))
        .route("/v1/overview/topic", get(topic::topic))
        .route("/v1/overview/group", get(group::group))
        .route("/v1/overview/subject", get(subjects::subject))
        .route("/v1/overview/entries", get(entries::entries).layer(identify.clone()))
        .route("/v1/overview/access", get(access::access).layer(identify))
        .merge(for_viewers)
        .layer(Extension(schemas))
        .layer(map_response(access::keep_private))
}

/// `GET /`
pub async fn html() -> impl IntoResponse {
    let policy = (header::CONTENT_SECURITY_POLICY, assets::policy());
    ([(header::CONTENT_TYPE, "text/html; charset=utf-8"), policy], assets::page())
}

/// `GET /v1/overview`
pub async fn overview(State(state): State<AdminState>) -> (StatusCode, Json<Value>) {
    let parts = tokio::join!(nodes(State(state.clone())), lists::lists(state, lists::Selection::default()));
    let mut fields = serde_json::Map::new();
    for part in [parts.0, parts.1] {
        match part {
            (StatusCode::OK, Json(Value::Object(more))) => fields.extend(more),
            failure => return failure,
        }
    }
    (StatusCode::OK, Json(fields.into()))
}

/// `GET /v1/overview/nodes`. It waits for nodes that do not answer, so the page requests it apart from the rest.
async fn nodes(State(state): State<AdminState>) -> Reply {
    let Some(modules) = state.rooms.get() else { return starting() };
    let cluster = cluster::overview(modules).await;
    let (node_id, version, clients) = (modules.log.status().node_id, env!("CARGO_PKG_VERSION"), (state.connections)());
    let is_paused = modules.log.read(|machine| machine.configs().is_retention_paused());
    let standby = standby::status(&modules.log, state.reload.settings().txn_staging, &cluster);
    let body = json!({
        "node_id": node_id, "version": version, "clients": clients, "cluster": cluster, "retention_paused": is_paused,
        "link": super::link::status(&modules.log), "standby": standby,
    });
    (StatusCode::OK, Json(body))
}

/// Turns invalid parameters into an error in the format of the other routes.
fn params<T>(query: Params<T>) -> Result<Query<T>, Reply> {
    query.map_err(|rejection| refused(StatusCode::BAD_REQUEST, &rejection.body_text()))
}

/// Builds a reply on the blocking pool.
async fn read_blocking(state: AdminState, read: impl FnOnce(&Modules) -> Reply + Send + 'static) -> Reply {
    read_in_turn(&READERS, state, read).await
}

/// Builds a reply on the blocking pool, once `readers` has a permit.
async fn read_in_turn(
    readers: &'static Semaphore,
    state: AdminState,
    read: impl FnOnce(&Modules) -> Reply + Send + 'static,
) -> Reply {
    let permit = readers.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        // The task outlives a request whose client has gone, so it holds the permit.
        let _permit = permit;
        state.rooms.get().map_or_else(starting, read)
    });
    task.await.unwrap_or_else(|_| refused(StatusCode::INTERNAL_SERVER_ERROR, "the state cannot be read"))
}

/// Returns the number of items, and up to [`ROWS_MAX`] rows after the first `skip`.
fn list<T>(
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    skip: usize,
    row: impl FnMut(T) -> Value,
) -> Value {
    let items = items.into_iter();
    json!({ "count": items.len(), "rows": items.skip(skip).take(ROWS_MAX).map(row).collect::<Vec<_>>() })
}
