//! The schema registry's port (`docs/reference/schema-registry.md`). The module `registry` has its rules.
//!
//! A request asks the leader where the topic ends (`store`), waits until this node's view has got there (`follow`), and
//! is decided. Its records are appended only if the topic still ends there. So requests are linearizable and ids are
//! unique at every node, without an election of the registry's own.
//!
//! The registry keeps its state in the topic `_schemas`, so `state` and `leader` parse no schema. Each node with a
//! listener builds its view from its own replica. Hidden cluster settings record the registry's bound on ids, and
//! whether it owns the topic.

mod follow;
mod local;
mod marks;
mod paths;
mod render;
mod store;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::http::request::Parts;
use metrics::{counter, describe_counter};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::body::{self, Share};
use super::reply::Reply;
use crate::api::{Api, RegistryAccess};
use crate::registry::{Answer, Code, Decider, Error, Options, Plan, Read, Request, Rights, View};
use crate::state::command::FeatureLevel;
use crate::types::acl::Operation;
pub(crate) use follow::Views;
pub(super) use follow::follow;
pub(super) use local::LocalViews;
pub(super) use paths::Route;
pub(super) use render::{Refusal, typed};
use store::{Appended, Store};
pub(crate) use worker::THREAD;
use worker::Worker;

/// How long a request is tried.
const DECIDED_WITHIN: Duration = Duration::from_secs(10);
/// How long a read by id asks the leader whether a first context has been created.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(500);

/// Limits the answers in memory that can be large before they are written: lists and descriptors.
static LARGE_ANSWERS: Semaphore = Semaphore::const_new(4);

/// What the registry's listeners share.
pub(crate) struct Registry {
    store: Store,
    worker: Worker,
}

/// A request, and what it is decided with.
struct Call {
    request: Request,
    options: Options,
    access: RegistryAccess,
    deadline: Instant,
}

impl Rights for RegistryAccess {
    fn allows(&self, operation: Operation, topic: Option<&str>) -> bool {
        self.may(operation, topic)
    }

    fn sees(&self, topic: &str) -> bool {
        self.may_list(topic)
    }

    fn is_trusted(&self) -> bool {
        self.is_trusted
    }
}

impl Call {
    fn on<'a>(&'a self, view: &'a View) -> Decider<'a> {
        Decider { view, rights: &self.access, options: &self.options, id_floor: 0 }
    }

    fn read(&self, view: &View, read: &Read) -> Result<Answer, Error> {
        let bytes = if matches!(read, Read::Guid(_) | Read::IdsOfGuid(_)) { view.unindexed_bytes() } else { 0 };
        body::compute(bytes, || self.on(view).read(read))
    }

    /// Waits for something that other requests use too.
    async fn wait<T>(&self, turn: impl Future<Output = T>) -> Result<T, Error> {
        timeout_at(self.deadline, turn).await.map_err(|_| Code::Unavailable.with("The registry is busy; try again."))
    }
}

impl Registry {
    /// Starts the parser's thread. [`follow()`] loads the schemas.
    pub fn start(views: Views) -> std::io::Result<Self> {
        Ok(Self { store: Store::new(views), worker: Worker::start()? })
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.store.views.borrow().is_some()
    }

    /// Answers the request of a client that has been admitted.
    pub(super) async fn serve(
        &self,
        (api, access): (&Api, RegistryAccess),
        route: Route,
        (head, content): (&Parts, Incoming),
        share: &mut Share,
    ) -> Result<Reply, Refusal> {
        let options = paths::options(head.uri.path(), head.uri.query().unwrap_or_default())?;
        let request = match route {
            Route::Root | Route::Ready => return Ok(Reply::new("{}".into())),
            Route::Plain(request) => *request,
            Route::WithBody(_, parse) => {
                let body = body::read(&head.headers, content, share).await?;
                body::compute(body.len(), || parse(&body))?
            }
        };
        let call = Arc::new(Call { request, options, access, deadline: Instant::now() + DECIDED_WITHIN });
        let view = self.view_for(api, &call).await?;
        let is_list = matches!(&call.request, Request::Read(read) if read.is_list());
        let _turn =
            if is_list || call.options.is_serialized { Some(call.wait(LARGE_ANSWERS.acquire()).await?) } else { None };
        let mut plan = self.decide(api, &call, &view).await?;
        if let Some(answer) = plan.fallback.take().filter(|_| api.log.read(store::check_writable).is_err()) {
            plan = answer.into();
        }
        let mut answer = if plan.records.is_empty() { plan.answer } else { self.write(api, &call, view, plan).await? };
        if render::is_from_old_java(head) {
            answer.shorten(matches!(call.request, Request::Register(..)));
        }
        drop(call);
        render::success(&answer, share).await
    }

    /// Returns a view that has every acknowledged write. An id never changes, so any view that has it will do,
    /// unless a newer schema in another context could fit the request better.
    async fn view_for(&self, api: &Api, call: &Call) -> Result<Arc<View>, Error> {
        if let Request::Read(read @ (Read::Id(..) | Read::Guid(_) | Read::Formats)) = &call.request
            && let Some(view) = self.store.local(api)
            && let Ok(answer) = call.read(&view, read)
        {
            if call.on(&view).is_settled(&answer) {
                return Ok(view);
            }
            if view.contexts().all(Option::is_none) {
                return Ok(self.store.current(api, Instant::now() + CONFIRMED_WITHIN).await.unwrap_or(view));
            }
        }
        self.store.current(api, call.deadline).await
    }

    async fn decide(&self, api: &Api, call: &Arc<Call>, view: &Arc<View>) -> Result<Plan, Error> {
        if let (Request::Read(read), false) = (&call.request, call.options.is_serialized) {
            return call.read(view, read).map(Plan::from);
        }
        let (own, view) = (call.clone(), view.clone());
        let id_floor = call.request.changed_context().map_or(0, |context| marks::id_floor(api, &context));
        let decided = self.worker.run(move |parser| Decider { id_floor, ..own.on(&view) }.decide(&own.request, parser));
        call.wait(decided).await?
    }

    /// Appends a plan's records, and decides again for as long as other writers come first.
    async fn write(&self, api: &Api, call: &Arc<Call>, mut view: Arc<View>, mut plan: Plan) -> Result<Answer, Error> {
        let level = if call.request.needs_upgrade() { FeatureLevel::MOVES } else { FeatureLevel::ATOMIC };
        store::await_level(api, level, call.deadline).await?;
        let mut writer = call.wait(self.store.writer(api)).await?;
        let mut of_first_part = None;
        loop {
            // This node's previous write has usually moved the view on.
            let is_outdated = self.store.local(api).is_some_and(|it| it.topic == view.topic && it.end > view.end);
            if !is_outdated {
                match self.store.append(api, &mut writer, &view, &plan.records, call.deadline).await? {
                    Appended::Written if plan.is_partial => _ = of_first_part.get_or_insert(plan.answer),
                    Appended::Written => return Ok(of_first_part.unwrap_or(plan.answer)),
                    Appended::TopicCreated => {}
                    Appended::Overtaken => {
                        counter!("katomic_registry_write_conflicts_total").increment(1);
                        tokio::time::sleep(Duration::from_millis(u64::from(uuid::Uuid::new_v4().as_bytes()[0] % 4)))
                            .await;
                    }
                }
            }
            view = self.store.current(api, call.deadline).await?;
            plan = self.decide(api, call, &view).await?;
            if plan.records.is_empty() {
                return Ok(plan.answer);
            }
        }
    }
}

pub(super) fn describe_metrics() {
    follow::describe_metrics();
    describe_counter!(
        "katomic_registry_write_conflicts_total",
        "Writes of the schema registry that were decided again, because another node wrote first"
    );
}
