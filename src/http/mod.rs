//! The HTTP listeners for applications (`docs/http.md`, `docs/openapi.yaml`).
//!
//! | route | does |
//! |---|---|
//! | `POST /v1/atomic` | writes records and offsets as one entry, if its conditions hold |
//! | `GET /v1/groups/{group}/offsets` | returns a group's committed offsets |
//! | `GET /v1/queues/{group}` | returns the epoch that a share group's `acks` must name |
//! | `/brokers`, `/topics`, `/consumers` | the [`proxy`] with Redpanda's routes |
//! | `GET /status/ready` | 200 once this node has caught up and knows a leader; it needs no login |
//!
//! Those are on the proxy's port. The schema [`registry`] has a port of its own, and [`records`] is on the admin port.
//!
//! This module is a Kafka client inside the node ([`Session`](crate::api::Session)), with the principal of its user. So
//! every node serves every route, and `api` checks all rights and quotas.
//!
//! Begin reading at `respond` in `routes.rs`, which takes a request to its handler.

mod atomic;
mod body;
mod connection;
mod json;
mod leader;
mod login;
mod meters;
mod offsets;
mod proxy;
pub(crate) mod records;
mod registry;
mod reply;
mod routes;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram, gauge};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::api::Api;
use crate::config::address::Address;
use crate::config::limits::ACCEPT_RETRY_MS;
use crate::config::open_files::Port;
use crate::config::security::http::{HttpListener, REGISTRY, Service};
use crate::tls::Tls;
pub(crate) use login::Logins;
pub(crate) use registry::{Registry, THREAD as PARSER_THREAD, Views};

/// How long pending responses may take during a stop.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// One listener's name and protection.
pub(crate) struct Listener {
    pub name: String,
    pub tls: Option<Arc<Tls>>,
    pub logins: Logins,
    pub service: Service,
    /// The address that responses name, if one is given.
    pub advertised: Option<Address>,
    meters: meters::Meters,
}

impl Listener {
    pub fn new(settings: &HttpListener, tls: Option<Arc<Tls>>, logins: Logins) -> Self {
        let (name, service, advertised) = (settings.name.clone(), settings.service, settings.advertised.clone());
        Self { name, tls, logins, service, advertised, meters: meters::Meters::of(service) }
    }

    fn port(&self) -> Port {
        if self.service == REGISTRY { Port::SchemaRegistry } else { Port::HttpProxy }
    }
}

/// Serves the listeners until `stop` turns true. `api` is set once the node may serve clients.
pub(crate) async fn serve(
    sockets: Vec<(std::net::TcpListener, Arc<Listener>)>,
    api: Arc<OnceLock<Api>>,
    registry: Option<Arc<Registry>>,
    mut stop: watch::Receiver<bool>,
) {
    let register = |(socket, listener)| (TcpListener::from_std(socket).expect("it was bound by tokio"), listener);
    let sockets: Vec<(TcpListener, Arc<Listener>)> = sockets.into_iter().map(register).collect();
    let (mut connections, of_connections) = (JoinSet::new(), stop.clone());
    if let Some(registry) = &registry {
        tokio::spawn(registry::follow(registry.clone(), api.clone(), stop.clone()));
    }
    let node = Arc::new(routes::Shared { api, instances: Arc::default(), registry });
    loop {
        gauge!("katomic_http_connections").set(connections.len() as f64);
        let accept = futures_util::future::select_all(sockets.iter().map(|(socket, _)| Box::pin(socket.accept())));
        tokio::select! {
            biased;
            () = async { drop(stop.wait_for(|stop| *stop).await) } => break,
            // The panic hook has logged a panic.
            Some(_) = connections.join_next() => {}
            (accepted, at, _) = accept => match accepted {
                Ok(client) => {
                    let listener = sockets[at].1.clone();
                    let Some(permit) = listener.port().admit() else {
                        listener.port().note_full(&client.1);
                        continue;
                    };
                    let serving = connection::serve(client, listener, node.clone(), of_connections.clone());
                    connections.spawn(async move {
                        let _permit = permit;
                        serving.await;
                    });
                }
                Err(error) => {
                    tracing::error!(%error, "cannot accept HTTP connections");
                    tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                }
            },
        }
    }
    drop(sockets);
    let finished = async { while connections.join_next().await.is_some() {} };
    let finished = futures_util::future::join(node.instances.close(), finished);
    if tokio::time::timeout(CLOSE_WITHIN, finished).await.is_err() {
        tracing::info!("HTTP connections are closed with responses outstanding");
    }
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    meters::describe_metrics();
    proxy::describe_metrics();
    registry::describe_metrics();
    describe_gauge!("katomic_http_connections", "Open connections to the HTTP listeners");
    describe_counter!("katomic_http_requests_total", "Requests to the HTTP listeners, by route and status");
    describe_histogram!(
        "katomic_http_request_latency_seconds",
        Unit::Seconds,
        "Time from the headers of an HTTP request to its response, by route"
    );
    describe_counter!("katomic_atomic_replays_total", "Atomic writes that were answered from their receipt");
}
