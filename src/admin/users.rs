//! The user routes of Redpanda's admin API, which `rpk security user` calls.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::AdminState;
use super::cluster::{log, refused};
use crate::log::Log;
use crate::sasl::{self, scram};
use crate::state::security::{ITEMS_MAX, NAME_BYTES_MAX, SecurityChange};
use crate::types::acl::ScramHash;

type Reply = Result<Json<Value>, (StatusCode, Json<Value>)>;

/// The body of a request that sets a password.
#[derive(Deserialize)]
struct Password {
    #[serde(default)]
    username: String,
    password: String,
    #[serde(default)]
    algorithm: String,
}

/// Parses a body. The parser's error is not passed on, because it can quote the password.
fn parse(body: &[u8]) -> Result<Password, (StatusCode, Json<Value>)> {
    let expected = "expected JSON with the strings username, password and algorithm";
    serde_json::from_slice(body).map_err(|_| refused(StatusCode::BAD_REQUEST, expected))
}

async fn change(log: &Log, change: SecurityChange) -> Reply {
    log.change_security(change).await.map_err(|why| refused(StatusCode::SERVICE_UNAVAILABLE, &why))?;
    Ok(Json(json!({})))
}

/// Replaces all credentials of a user with one for this password.
async fn set_password(log: &Log, name: String, given: Password) -> Reply {
    let bad = |why| refused(StatusCode::BAD_REQUEST, why);
    let is_named = |hash: &ScramHash| given.algorithm.is_empty() || hash.name().eq_ignore_ascii_case(&given.algorithm);
    let hash = ScramHash::ALL.iter().copied().find(is_named);
    let hash = hash.ok_or_else(|| bad("the algorithm must be SCRAM-SHA-256 or SCRAM-SHA-512"))?;
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || given.password.is_empty() {
        return Err(bad("the user name must have 1 to 1,024 bytes, and the password must not be empty"));
    }
    let password = Zeroizing::new(given.password);
    let credential = sasl::offload(move || scram::new_credential(hash, password.as_bytes())).await;
    let credential = credential.ok_or_else(|| refused(StatusCode::SERVICE_UNAVAILABLE, "this node is stopping"))?;
    let credentials = ScramHash::ALL.iter().map(|of| (*of, (*of == hash).then(|| credential.clone()))).collect();
    tracing::info!(user = name, "the admin API sets a user's password");
    change(log, SecurityChange::Users(vec![(name, credentials)])).await
}

/// `GET /v1/security/users`
pub(super) async fn list(State(state): State<AdminState>) -> Reply {
    let security = log(&state)?.read(|machine| machine.security().clone());
    Ok(Json(json!(security.users.keys().collect::<Vec<_>>())))
}

/// `POST /v1/security/users`. As in Redpanda, repeating it with the same password succeeds.
pub(super) async fn create(State(state): State<AdminState>, body: Bytes) -> Reply {
    let (log, given) = (log(&state)?, parse(&body)?);
    let security = log.read(|machine| machine.security().clone());
    let Some(user) = security.users.get(&given.username).cloned() else {
        if security.users.len() >= ITEMS_MAX {
            return Err(refused(StatusCode::BAD_REQUEST, "there are too many users"));
        }
        return set_password(log, given.username.clone(), given).await;
    };
    match sasl::offload(move || scram::is_password(Some(&user.credentials), given.password.as_bytes())).await {
        Some(true) => Ok(Json(json!({}))),
        Some(false) | None => Err(refused(StatusCode::BAD_REQUEST, "User already exists")),
    }
}

/// `PUT /v1/security/users/{name}`
pub(super) async fn update(State(state): State<AdminState>, Path(name): Path<String>, body: Bytes) -> Reply {
    let log = log(&state)?;
    if !log.read(|machine| machine.security().users.contains_key(&name)) {
        return Err(refused(StatusCode::BAD_REQUEST, "User does not exist"));
    }
    set_password(log, name, parse(&body)?).await
}

/// `DELETE /v1/security/users/{name}`. Deleting a user who does not exist succeeds.
pub(super) async fn delete(State(state): State<AdminState>, Path(name): Path<String>) -> Reply {
    tracing::info!(user = name, "the admin API deletes a user");
    let credentials = ScramHash::ALL.iter().map(|hash| (*hash, None)).collect();
    change(log(&state)?, SecurityChange::Users(vec![(name, credentials)])).await
}
