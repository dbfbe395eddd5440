//! `POST /v1/config/reload`: reloads the configuration file, as SIGHUP does ([`crate::config::reload`]).
//!
//! On 200, the settings in `changed` were applied and those in `needs_restart` were not. On 400, the configuration is
//! invalid and nothing changed. On 503, the node is still starting.

mod cluster;
mod schema;
mod security;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};

use super::AdminState;
use super::cluster::refused;
use crate::config::reload::{ReloadError, Reloaded};

/// Returns the routes that read or change the configuration.
pub(super) fn routes() -> Router<AdminState> {
    Router::new()
        .route("/v1/config/reload", post(reload))
        .route("/v1/cluster_config", get(cluster::get).put(cluster::put))
        .route("/v1/cluster_config/status", get(cluster::status))
        .route("/v1/cluster_config/schema", get(schema::get))
}

/// `POST /v1/config/reload`
pub async fn reload(State(state): State<AdminState>) -> (StatusCode, Json<Value>) {
    match tokio::task::spawn_blocking(move || state.reload.reload()).await {
        Ok(Ok(Reloaded { changed, needs_restart })) => {
            (StatusCode::OK, Json(json!({ "changed": changed, "needs_restart": needs_restart })))
        }
        Ok(Err(error @ ReloadError::Starting)) => refused(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
        Ok(Err(error)) => refused(StatusCode::BAD_REQUEST, &error.to_string()),
        Err(panic) => refused(StatusCode::INTERNAL_SERVER_ERROR, &panic.to_string()),
    }
}
