//! Requests that Redpanda's Helm chart and Testcontainers depend on, and for which a node has nothing to do.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::cluster::refused;
use crate::config::security::http::SERVICES;

/// Responds as Redpanda does to a program's request for `/`, also where a login is needed. Testcontainers for Go waits
/// for this status. Browsers and curl send `Accept`, and get the page.
pub(super) async fn hide_page(State(is_redpanda_start): State<bool>, request: Request, next: Next) -> Response {
    if is_redpanda_start && request.uri().path() == "/" && !request.headers().contains_key(header::ACCEPT) {
        return refused(StatusCode::NOT_FOUND, "the status page needs an Accept header").into_response();
    }
    next.run(request).await
}

/// `PUT /v1/debug/restart_service`. Redpanda's services log in at the broker again. These have no such login, and
/// follow each change of the settings by themselves.
pub(super) async fn restart_service(Query(query): Query<BTreeMap<String, String>>) -> (StatusCode, Json<Value>) {
    if !query.get("service").is_some_and(|name| SERVICES.iter().any(|service| service.name == name)) {
        return refused(StatusCode::NOT_FOUND, "`service` must be schema-registry or http-proxy");
    }
    (StatusCode::OK, Json(json!({ "message": "the service needs no restart" })))
}

/// `PUT /v1/features/license`. The body is read, so that a client which is still sending gets the response.
pub(super) async fn set_licence(_licence: Bytes) -> Json<Value> {
    const DISCARDED: &str = "Katomic needs no licence, and does not store this one";
    tracing::info!("{DISCARDED}");
    Json(json!({ "message": DISCARDED }))
}
