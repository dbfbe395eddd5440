//! Endpoints that change log levels at run time. The paths are Redpanda's.
//!
//! | | |
//! |---|---|
//! | `GET /v1/config/log_level` | returns the active filter |
//! | `PUT /v1/config/log_level/{module}?level=debug&expires=600` | sets a module's level for 600 seconds |
//!
//! Modules are named as in log lines, such as `katomic::log` or `openraft`. `katomic` covers all of Katomic's modules.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::cluster::refused;
use crate::config::logging;

/// The default lifetime of a level. It expires so that an operator need not remember to reset it.
const EXPIRES_S: u64 = 600;
/// The longest lifetime. For a permanent level, use `KATOMIC_LOG` or `log` in the configuration file.
const EXPIRES_S_MAX: u64 = 7 * 24 * 3_600;

/// The single task that waits for the next level to expire.
static TIMER: Mutex<Option<JoinHandle<()>>> = Mutex::new(None);

/// The query parameters: the level, and its lifetime in seconds.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LevelParams {
    level: String,
    expires: Option<u64>,
}

/// `GET /v1/config/log_level`
pub async fn filter() -> Json<Value> {
    Json(json!({ "filter": logging::filter() }))
}

/// `PUT /v1/config/log_level/{module}`
pub async fn set(
    Path(module): Path<String>,
    query: Result<Query<LevelParams>, QueryRejection>,
) -> (StatusCode, Json<Value>) {
    let LevelParams { level, expires } = match query {
        Ok(Query(query)) => query,
        Err(rejection) => return refused(rejection.status(), &rejection.body_text()),
    };
    let expires = expires.unwrap_or(EXPIRES_S);
    if !(1..=EXPIRES_S_MAX).contains(&expires) {
        return refused(StatusCode::BAD_REQUEST, &format!("expires is 1 to {EXPIRES_S_MAX} seconds"));
    }
    let lasts = Duration::from_secs(expires);
    match logging::set_level(&module, &level, lasts) {
        Ok(filter) => {
            tracing::info!(filter, expires, "the log filter was changed");
            let timer = tokio::spawn(async {
                while let Some(next) = logging::expire() {
                    tokio::time::sleep_until(next.into()).await;
                }
            });
            if let Some(before) = TIMER.lock().replace(timer) {
                before.abort();
            }
            (StatusCode::OK, Json(json!({ "filter": filter, "expires": expires })))
        }
        Err(error) => refused(StatusCode::BAD_REQUEST, &error),
    }
}
