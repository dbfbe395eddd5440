//! Takes a request to its route: after the login, and before its body is read.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONNECTION, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use metrics::{counter, histogram};
use serde_json::json;

use super::body::{self, Share};
use super::leader::Tries;
use super::proxy::{self, Call, Instances, Peer};
use super::registry::{self, Registry};
use super::reply::{self, Failure, Reply};
use super::{Listener, atomic, offsets};
use crate::api::{Api, Session};
use crate::config::security::http::REGISTRY;

/// What all connections of a node share.
pub(super) struct Shared {
    /// It is set once the node may serve clients.
    pub api: Arc<OnceLock<Api>>,
    pub instances: Arc<Instances>,
    pub registry: Option<Arc<Registry>>,
}

impl Shared {
    fn ready(&self) -> Result<Reply, Failure> {
        let is_led = self.api.get().is_some_and(|api| api.log.is_caught_up() && api.log.is_led());
        let is_stopping = self.api.get().is_some_and(|api| api.log.is_stopping());
        let is_ready = is_led && !is_stopping && self.registry.as_deref().is_none_or(Registry::is_loaded);
        let ready = is_ready.then(|| reply::json(StatusCode::OK, &json!({ "status": "ready" })));
        ready.ok_or_else(|| Failure::unavailable("this node is starting or stopping, catches up or has no leader"))
    }
}

/// The other end of one connection.
pub(super) struct Client {
    listener: Arc<Listener>,
    node: Arc<Shared>,
    /// Its address, as Kafka shows it.
    host: Arc<str>,
    /// The principal of its certificate.
    certificate: Option<String>,
    /// That of its last request's principal.
    session: tokio::sync::Mutex<Option<Session>>,
}

impl Client {
    pub fn new(listener: Arc<Listener>, node: Arc<Shared>, peer: SocketAddr, certificate: Option<String>) -> Self {
        let host = format!("/{}", peer.ip()).into();
        Self { listener, node, host, certificate, session: None.into() }
    }

    /// Waits until this node knows the cluster's users and logins.
    async fn current_api(&self) -> Result<&Api, Failure> {
        let tries = Tries::new(self.node.api.get());
        loop {
            match self.node.api.get().filter(|api| api.log.is_current()) {
                Some(api) => return Ok(api),
                None if tries.again().await => {}
                None => return Err(Failure::unavailable("this node is starting, lags or has no leader; try another")),
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route<'a> {
    Atomic,
    Offsets(&'a str),
    Queues(&'a str),
    Proxy(proxy::Route<'a>),
    Ready,
    Unknown,
}

impl<'a> Route<'a> {
    fn of(path: &'a str) -> Self {
        let path = path.strip_suffix('/').unwrap_or(path);
        let group = path.strip_prefix("/v1/groups/").and_then(|rest| rest.strip_suffix("/offsets"));
        let is_one = |group: &&str| !group.is_empty() && !group.contains('/');
        match (path, group.filter(is_one), path.strip_prefix("/v1/queues/").filter(is_one)) {
            ("/v1/atomic", ..) => Self::Atomic,
            ("/status/ready", ..) => Self::Ready,
            (_, Some(group), _) => Self::Offsets(group),
            (.., Some(group)) => Self::Queues(group),
            _ => proxy::Route::of(path).map_or(Self::Unknown, Self::Proxy),
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Atomic => "atomic",
            Self::Offsets(_) => "offsets",
            Self::Queues(_) => "queues",
            Self::Proxy(route) => route.label(),
            Self::Ready => "ready",
            Self::Unknown => "unknown",
        }
    }

    fn check_method(self, method: &Method) -> Result<(), Failure> {
        let allowed = match self {
            Self::Atomic => "POST",
            Self::Offsets(_) | Self::Queues(_) | Self::Ready => "GET, HEAD",
            Self::Proxy(route) => route.methods(),
            Self::Unknown => {
                let message = "no such route; see /brokers, /topics, /topics/{topic}/partitions/{partition}/records, \
                               /consumers/{group}, /v1/atomic, /v1/groups/{group}/offsets, /v1/queues/{group} and \
                               /status/ready";
                return Err(Failure::new(StatusCode::NOT_FOUND, "NOT_FOUND", message));
            }
        };
        if allowed.split(", ").any(|name| name == method) {
            return Ok(());
        }
        let failure = Failure::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", format!("use {allowed}"));
        Err(failure.with_header(ALLOW, allowed))
    }
}

/// Answers one request, and counts it.
pub(super) async fn respond(client: &Client, peer: &Peer, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (began, (head, content), mut share) = (Instant::now(), request.into_parts(), None);
    let (label, mut reply) = match client.node.registry.as_ref().filter(|_| client.listener.service == REGISTRY) {
        Some(schemas) => {
            let route = registry::Route::of(&head.method, head.uri.path());
            let label = route.as_ref().map_or("registry_unknown", registry::Route::label);
            let served = async { serve_registry(client, schemas, route?, (&head, content), &mut share).await };
            (label, registry::typed(served.await.unwrap_or_else(Reply::from), &head.headers))
        }
        None => {
            let route = Route::of(head.uri.path());
            (route.label(), serve(client, peer, route, (&head, content), &mut share).await.unwrap_or_else(Reply::from))
        }
    };
    if client.node.api.get().is_some_and(|api| api.log.lacks_leader()) {
        // A load balancer chooses another node only for a new connection.
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    let (status, took) = (reply.status().as_str().to_owned(), began.elapsed());
    counter!("katomic_http_requests_total", "route" => label, "status" => status).increment(1);
    histogram!("katomic_http_request_latency_seconds", "route" => label).record(took);
    client.listener.meters.record(reply.status(), took);
    reply.map(|bytes| Full::new(body::holding(bytes, share)))
}

async fn serve_registry(
    client: &Client,
    registry: &Registry,
    route: registry::Route,
    (head, content): (&Parts, Incoming),
    share: &mut Share,
) -> Result<Reply, registry::Refusal> {
    let logins = &client.listener.logins;
    // Without logins and ACLs there is nothing outdated to decide by, so reads by id outlast the leader.
    let is_open = |api: &&Api| api.log.is_caught_up() && !logins.are_needed(api) && !api.authorizes_subjects();
    let api = match (&route, client.node.api.get().filter(is_open)) {
        (registry::Route::Ready, _) => return Ok(client.node.ready()?),
        (_, Some(api)) => api,
        (_, None) => client.current_api().await?,
    };
    let principal = logins.principal(api, head, (&client.host, client.certificate.as_deref())).await?;
    registry.serve((api, api.registry_access(principal, client.host.clone())), route, (head, content), share).await
}

async fn serve(
    client: &Client,
    peer: &Peer,
    route: Route<'_>,
    (head, content): (&Parts, Incoming),
    share: &mut Share,
) -> Result<Reply, Failure> {
    route.check_method(&head.method)?;
    if route == Route::Ready {
        return client.node.ready();
    }
    let mut session = client.session.lock().await;
    if let Some(until) = session.as_ref().and_then(Session::muted_until) {
        tokio::time::sleep_until(until.into()).await;
    }
    let api = client.current_api().await?;
    let proof = (&*client.host, client.certificate.as_deref());
    let principal = client.listener.logins.principal(api, head, proof).await?;
    session.take_if(|session| *session.principal() != *principal);
    let session = session.get_or_insert_with(|| Session::new(api, principal, client.host.clone()));
    match route {
        Route::Offsets(group) => offsets::list(session, group).await,
        Route::Queues(group) => offsets::epoch(api, session, group).await,
        Route::Proxy(route) => {
            let (listener, instances, content) = (&*client.listener, &client.node.instances, Some(content));
            proxy::serve(route, &mut Call { api, session, listener, instances, peer, proof, head, content, share })
                .await
        }
        _ => atomic::write(session, &head.headers, &body::read(&head.headers, content, share).await?).await,
    }
}
