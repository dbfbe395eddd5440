//! The admin HTTP server: health, cluster views and Prometheus metrics. It starts before the log is replayed, so that
//! the readiness endpoint can return 503 with a reason meanwhile.
//!
//! | path | returns |
//! |---|---|
//! | `/metrics`, `/public_metrics` | Prometheus text, the same for both |
//! | `/v1/status/ready` | 200 when this node has caught up and knows a leader, else 503; takes `?in_sync=true` |
//! | `/v1/status/live` | 200 while the process runs |
//! | `/v1/cluster/status`, `/v1/cluster/nodes`, `/v1/cluster/transfer_leadership` | see [`cluster`] |
//! | `/v1/brokers/{id}/decommission`, `/v1/brokers/{id}/maintenance` | see [`cluster`] |
//! | `/` | a status page: nodes, topics, groups, open transactions and the latest entries; see [`page`] |
//! | `/v1/overview` and below | that page's data as JSON |
//! | `/v1/config/log_level`, `/v1/config/log_level/{module}` | log levels; see [`loggers`] |
//! | `/v1/config/reload` | the result of reloading the configuration; see [`reload`] |
//! | `/v1/maintenance` | whether this node is in maintenance, as in Redpanda |
//! | `/v1/cluster_config`, `/v1/cluster_config/{status,schema}` | cluster-wide settings, as in Redpanda |
//! | `/v1/cluster/partitions`, `/v1/partitions/{ns}/{topic}` | partitions, as in Redpanda |
//! | `/v1/partitions/local_summary` | how many partitions lack a leader, or lag on this node |
//! | `/v1/debug/restart_service`, `/v1/features/license` | 200 for the job of Redpanda's chart; see `deploy.rs` |
//! | `/v1/security/users`, `/v1/security/users/{name}` | users, as in Redpanda |
//! | `/v1/link` and below | the link to another cluster; see `link.rs` |
//! | `/v1/groups/retention` | how long each group's unconsumed records will still be kept; see [`groups`] |
//! | `/v1/cluster/health_overview`, `/v1/brokers`, `/v1/brokers/{id}`, `/v1/cluster_view` | Redpanda's JSON |
//!
//! Begin reading at `serve`, which puts the routes together.

mod auth;
pub mod cluster;
mod deploy;
mod fitness;
mod group_lag;
pub mod groups;
pub mod health;
mod limits;
mod link;
mod listener;
mod live_groups;
pub mod loggers;
pub mod metrics;
pub mod page;
mod partitions;
pub mod reload;
mod users;

use std::future::Future;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
#[cfg(test)]
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::serve::ListenerExt;

use crate::config::reload::Reload;
use crate::log::Log;
use crate::read::Reader;
use crate::state::Machine;
pub(crate) use auth::AdminSecurity;

/// The state that all endpoints share.
#[derive(Clone)]
pub struct AdminState {
    /// The log and the reader. They are set once the node has started.
    pub rooms: Arc<OnceLock<Modules>>,
    /// Renders metrics.
    pub metrics: Arc<metrics::Exporter>,
    /// Reads the configuration again.
    pub reload: Arc<Reload>,
    /// Returns the number of open client connections.
    pub connections: fn() -> usize,
    /// Renders the per-topic counters in Prometheus text format.
    pub topics_page: fn(&Machine) -> String,
}

/// The running modules that the endpoints read from.
pub struct Modules {
    /// The log.
    pub log: Log,
    /// Partition logs, for sizes.
    pub reader: Reader,
}

/// Serves the endpoints until `stop` completes, with TLS and logins as `security` says.
pub(crate) async fn serve(
    listener: tokio::net::TcpListener,
    state: AdminState,
    (security, sources): (AdminSecurity, page::Sources),
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    let lag = Arc::<page::lag::History>::default();
    // Dropping the set ends its tasks.
    let mut sampler = tokio::task::JoinSet::new();
    sampler.spawn(page::lag::sample(state.clone(), lag.clone()));
    sampler.spawn(page::activity::sample(state.clone()));
    let router: Router = Router::new()
        .route("/v1/config/log_level", get(loggers::filter))
        .route("/v1/config/log_level/{module}", put(loggers::set))
        .route("/metrics", get(metrics::page))
        .route("/public_metrics", get(metrics::page))
        .route("/v1/status/ready", get(health::ready_as))
        .route("/v1/status/live", get(health::live))
        .route("/v1/cluster/health_overview", get(health::overview))
        .route("/v1/brokers", get(health::brokers))
        .route("/v1/brokers/{id}", get(health::broker))
        .route("/v1/maintenance", get(health::own_maintenance))
        .route("/v1/cluster_view", get(health::cluster_view))
        .route("/v1/groups/retention", get(groups::retention))
        .route("/v1/cluster/status", get(cluster::status))
        .route("/v1/cluster/nodes", post(cluster::add).layer(from_fn(auth::require_peer_port)))
        .route("/v1/cluster/nodes/{id}", delete(cluster::remove))
        .route("/v1/cluster/transfer_leadership", post(cluster::transfer))
        .route("/v1/brokers/{id}/decommission", get(cluster::removal).post(cluster::remove).put(cluster::remove))
        .route("/v1/brokers/{id}/maintenance", put(cluster::begin_maintenance).delete(cluster::end_maintenance))
        .route("/v1/security/users", get(users::list).post(users::create))
        .route("/v1/security/users/{name}", put(users::update).delete(users::delete))
        .route("/v1/node_config", get(partitions::node_config))
        .route("/v1/cluster/partitions", get(partitions::all))
        .route("/v1/cluster/partitions/{ns}/{topic}", get(partitions::of_topic))
        .route("/v1/partitions/{ns}/{topic}", get(partitions::of_topic))
        .route("/v1/partitions/{ns}/{topic}/{id}", get(partitions::one))
        .route("/v1/partitions/local_summary", get(health::local_summary))
        .route("/v1/debug/restart_service", put(deploy::restart_service))
        .route("/v1/features/license", put(deploy::set_licence).get(limits::no_such_route))
        .merge(page::routes(sources, lag))
        .merge(link::routes())
        .merge(reload::routes())
        .fallback(limits::no_such_route)
        .layer(axum::extract::DefaultBodyLimit::max(limits::BODY_BYTES_MAX))
        .layer(axum::middleware::from_fn_with_state((state.clone(), Arc::new(security.clone())), auth::require_login))
        .layer(axum::middleware::from_fn_with_state(state.reload.is_redpanda_start(), deploy::hide_page))
        .layer(from_fn(programs_only))
        .layer(from_fn(limits::refuse_large))
        .with_state(state);
    // A router's own layers run after it has chosen the route. This way, routes and logins see the same path.
    let router = Router::new()
        .fallback_service(router)
        .layer(from_fn(drop_trailing_slash))
        .into_make_service_with_connect_info::<listener::Peer>();
    match security.tls {
        // axum provides the client's address for any listener that is wrapped by `tap_io`.
        Some(tls) => {
            axum::serve(listener::TlsListener::new(listener, tls).tap_io(|_| {}), router)
                .with_graceful_shutdown(stop)
                .await
        }
        None => axum::serve(listener::Bounded::new(listener), router).with_graceful_shutdown(stop).await,
    }
}

/// Drops one slash at the end of the path, as Redpanda does.
async fn drop_trailing_slash(mut request: Request, next: Next) -> Response {
    if let Some(path) = request.uri().path().strip_suffix('/').filter(|path| !path.is_empty()) {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = format!("{path}{query}").parse().ok();
        if let Ok(uri) = Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
    }
    next.run(request).await
}

/// Refuses state-changing requests from browsers, because any site that an operator visits could send them to this
/// port. The built-in page only reads. Same-origin requests are refused too, because DNS rebinding can fake the origin.
async fn programs_only(request: Request, next: Next) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    if !reads && is_from_browser(request.headers()) {
        return (StatusCode::FORBIDDEN, "sent by a web page\n").into_response();
    }
    next.run(request).await
}

/// Returns whether a browser sent the request. Browsers send `Sec-Fetch-Site` or at least `Origin`; programs do not.
fn is_from_browser(headers: &HeaderMap) -> bool {
    headers.contains_key("sec-fetch-site") || headers.contains_key(header::ORIGIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_api_detects_browser_requests_by_their_headers() {
        let from_browser = |named: &[(&'static str, &'static str)]| {
            let named =
                named.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
            is_from_browser(&named.collect())
        };
        assert!(!from_browser(&[("host", "node:9644")]), "curl");
        assert!(from_browser(&[
            ("host", "node:9644"),
            ("origin", "http://node:9644"),
            ("sec-fetch-site", "same-origin")
        ]));
        assert!(from_browser(&[("host", "node:9644"), ("origin", "http://node:9644")]));
        assert!(from_browser(&[("host", "node:9644"), ("sec-fetch-site", "cross-site")]));
        assert!(from_browser(&[("host", "node:9644"), ("origin", "null")]));
    }
}
