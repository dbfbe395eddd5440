//! The status page's records, which `server` mounts on the admin port.
//!
//! | route | returns |
//! |---|---|
//! | `GET /v1/overview/records` | committed records: a page, a part of a search, or a poll of a tail |
//! | `GET /v1/overview/record` | one whole key or value |
//! | `GET /v1/overview/schema` | the text of a record's schema |
//!
//! A request reads this node's replica through a [`Browser`], so `api` checks its rights and its quota. It runs on a
//! thread of its own with a lower priority, and only two run at once, so that a search does not delay commits.
//!
//! `admin` decides who sees records. Segments hold no log index, and entries no offsets. So to show what a commit read
//! and wrote, each node notes the results of recent commits in a *ring* in memory.

mod cursors;
mod decoder;
mod download;
mod list;
mod problem;
mod query;
mod rows;
mod scan;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::registry::{LocalViews, Views};
use crate::api::Api;
use crate::api::fetch::browser::Browser;
use crate::registry::STACK_BYTES;
use crate::schemas::decode::SchemaKey;
use crate::state::security::Viewer;
use cursors::Cursors;
use decoder::Decoder;
use download::Download;
use problem::Problem;
use query::{Parameters, Query, missing};

/// The name of the threads. A panic on one fails its request.
pub(crate) const THREAD: &str = "records";
const THREADS_MAX: usize = 2;
/// How long a request waits for a thread.
const TURN_WITHIN: Duration = Duration::from_secs(10);
/// How long it waits for the thread's result. Only a stalled disk or object store takes so long.
const ANSWERED_WITHIN: Duration = Duration::from_secs(60);
/// A request waits this long for its quota, and is refused if that is not enough.
const THROTTLE_MAX: Duration = Duration::from_secs(2);

struct Shared {
    api: Arc<OnceLock<Api>>,
    views: LocalViews,
    cursors: Mutex<Cursors>,
    turns: Arc<Semaphore>,
    stop: watch::Receiver<bool>,
}

type Answer = Result<Response, Problem>;

/// Returns the routes. Each request needs a [`Viewer`] as an extension. `api` is set once the node may serve clients.
pub(crate) fn routes(api: Arc<OnceLock<Api>>, views: Views, has_registry: bool, stop: watch::Receiver<bool>) -> Router {
    let (views, turns) = (LocalViews::new(has_registry.then_some(views)), Arc::new(Semaphore::new(THREADS_MAX)));
    Router::new()
        .route("/v1/overview/records", get(records))
        .route("/v1/overview/record", get(record))
        .route("/v1/overview/schema", get(schema))
        .with_state(Arc::new(Shared { api, views, cursors: Mutex::default(), turns, stop }))
}

async fn records(State(shared): State<Arc<Shared>>, Extension(viewer): Extension<Viewer>, query: RawQuery) -> Answer {
    let (query, browser) = (Query::parse(&query.0.unwrap_or_default())?, shared.browser(viewer)?);
    await_quota(&browser).await?;
    let work = move |shared: &Shared| {
        let decoder = Decoder::new(&browser, &shared.views);
        Ok(Json(list::list(&browser, decoder, &shared.cursors, &query)?).into_response())
    };
    shared.run(Box::new(work)).await
}

async fn record(State(shared): State<Arc<Shared>>, Extension(viewer): Extension<Viewer>, query: RawQuery) -> Answer {
    let (download, browser) = (Download::parse(&query.0.unwrap_or_default())?, shared.browser(viewer)?);
    await_quota(&browser).await?;
    shared.run(Box::new(move |shared| download.respond(&browser, Decoder::new(&browser, &shared.views)))).await
}

async fn schema(State(shared): State<Arc<Shared>>, Extension(viewer): Extension<Viewer>, query: RawQuery) -> Answer {
    let given = Parameters::parse(&query.0.unwrap_or_default(), "id, topic, part")?;
    let guid = |text: &str| uuid::Uuid::try_parse(text).ok().map(|guid| SchemaKey::Guid(guid.into_bytes()));
    let key = given.get("id", "a number or a GUID", |text| guid(text).or(text.parse().ok().map(SchemaKey::Id)))?;
    let (key, part, browser) = (key.ok_or_else(|| missing("id"))?, given.part()?, shared.browser(viewer)?);
    let topic = given.text("topic")?.map(|topic| topic.trim().to_owned());
    let work = move |shared: &Shared| {
        Ok(Json(Decoder::new(&browser, &shared.views).describe(topic.as_deref(), part, key)?).into_response())
    };
    shared.run(Box::new(work)).await
}

async fn await_quota(browser: &Browser) -> Result<(), Problem> {
    let Some(debt) = browser.throttle_time() else { return Ok(()) };
    if debt > THROTTLE_MAX {
        let message = format!("the fetch quota is used up for the next {} s", debt.as_secs());
        return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, message).retry_after(debt.as_secs()));
    }
    sleep(debt).await;
    Ok(())
}

type Work = Box<dyn FnOnce(&Shared) -> Answer + Send>;

impl Shared {
    fn browser(&self, viewer: Viewer) -> Result<Browser, Problem> {
        Ok(Browser::new(self.api.get().ok_or_else(|| Problem::unavailable("the node is starting"))?, viewer))
    }

    async fn run(self: Arc<Self>, work: Work) -> Answer {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = async { drop(stop.wait_for(|stop| *stop).await) } => Err(Problem::unavailable("the node is stopping")),
            answer = self.run_on_thread(work) => answer,
        }
    }

    /// The thread keeps its turn even if the client leaves. Its stack and its parsed schemas end with it.
    async fn run_on_thread(self: Arc<Self>, work: Work) -> Answer {
        let Ok(Ok(turn)) = timeout(TURN_WITHIN, self.turns.clone().acquire_owned()).await else {
            return Err(Problem::unavailable("other searches keep this node busy; try again"));
        };
        let ((sender, receiver), runtime) = (oneshot::channel(), Handle::current());
        let started = std::thread::Builder::new().name(THREAD.to_owned()).stack_size(STACK_BYTES).spawn(move || {
            // Only Linux has a priority for each thread.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(5);
            let _held = (turn, runtime.enter());
            drop(sender.send(work(&self)));
        });
        started.map_err(|error| Problem::unavailable(format!("cannot start a thread: {error}")))?;
        match timeout(ANSWERED_WITHIN, receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the request has failed; see the log")),
            Err(_) => Err(Problem::unavailable("the disk or the object store is too slow")),
        }
    }
}
