//! Decides who sees records, commits and lag history (`docs/reference/security.md`, "Who sees records").

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::{Value, json};

use crate::admin::auth::{OUTDATED, Visitor, unauthorized};
use crate::admin::cluster::refused;
use crate::config::settings::table::PAGE_RECORDS;
use crate::sasl::counted::Purpose;
use crate::sasl::scram::WRONG_PASSWORD;
use crate::state::configs::Configs;
use crate::state::security::Viewer;
use crate::state::security::rules::Rules;
use crate::types::acl::{ANONYMOUS, names};

const OFF: &str = "records are off on this node; the setting katomic.page.records turns them on";
const NO_PASSWORDS: &str = "no Kafka listener takes a password alone, so records need a client certificate, or \
    katomic.admin.require.auth=true";

/// What a node's own configuration says of records.
#[derive(Debug, Default)]
pub(crate) struct Exposure {
    /// `katomic.page.records`, unless it is `auto`.
    pub setting: Option<bool>,
    /// A port has TLS, a login or ACLs.
    pub is_secured: bool,
    /// The node runs in a development mode, in a directory that it has begun in one.
    pub is_for_development: bool,
}

/// Who sees records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    Off,
    Users,
    AnyClient,
}

impl Exposure {
    /// Returns the audience under the node's own rules and the cluster's settings.
    pub fn audience(&self, own: &Rules, cluster: &Configs) -> Audience {
        let settings = [self.setting, cluster.get(PAGE_RECORDS).and_then(|value| value.parse().ok())];
        if settings.contains(&Some(false)) {
            Audience::Off
        } else if self.is_secured || own.under(cluster).is_on() {
            Audience::Users
        } else if self.is_for_development || settings.contains(&Some(true)) {
            Audience::AnyClient
        } else {
            Audience::Off
        }
    }

    async fn decide(&self, visitor: &Visitor, headers: &HeaderMap) -> Access {
        let forbidden = |why| Err(Denied(StatusCode::FORBIDDEN, why));
        let outdated = Denied(StatusCode::SERVICE_UNAVAILABLE, OUTDATED);
        let log = visitor.log.as_ref().ok_or(outdated)?;
        let is_current = log.is_current();
        let counted = visitor.counted(Purpose::Records, &visitor.rules());
        let principal = match log.read(|machine| self.audience(&visitor.settings.own, machine.configs())) {
            Audience::Off => return forbidden(OFF),
            // This node may have missed a new rule, or the loss of a right.
            _ if !is_current => return Err(outdated),
            // A browser adds its login, and the time that a search takes would tell the other site its result.
            _ if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none") => {
                return forbidden("another web site may not request records");
            }
            Audience::AnyClient => ANONYMOUS.into(),
            Audience::Users if !counted.is_empty() && visitor.has_password() => {
                visitor.user(&counted).await.ok_or(Denied(StatusCode::UNAUTHORIZED, WRONG_PASSWORD))?
            }
            Audience::Users => match visitor.certified() {
                Some(principal) => principal,
                None if !counted.is_empty() => return Err(Denied(StatusCode::UNAUTHORIZED, "records need a login")),
                None => return forbidden(NO_PASSWORDS),
            },
        };
        Ok(Viewer::new(&principal, visitor.peer.address.ip().to_canonical().to_string(), &visitor.rules()))
    }
}

/// Why a client sees no records.
#[derive(Clone, Copy, Debug)]
pub(in crate::admin) struct Denied(StatusCode, &'static str);

pub(in crate::admin) type Access = Result<Viewer, Denied>;

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        if self.0 == StatusCode::UNAUTHORIZED { unauthorized(self.1) } else { refused(self.0, self.1).into_response() }
    }
}

/// Gives a request its [`Access`].
pub(super) async fn identify(
    State(exposure): State<Arc<Exposure>>,
    Extension(visitor): Extension<Visitor>,
    mut request: Request,
    next: Next,
) -> Response {
    let access = exposure.decide(&visitor, request.headers()).await;
    request.extensions_mut().insert(access);
    next.run(request).await
}

/// Gives a request its [`Viewer`], or refuses it. It waits through an election.
pub(super) async fn require_viewer(
    State(exposure): State<Arc<Exposure>>,
    Extension(visitor): Extension<Visitor>,
    mut request: Request,
    next: Next,
) -> Result<Response, Denied> {
    visitor.becomes_current(false).await;
    let viewer = exposure.decide(&visitor, request.headers()).await?;
    request.extensions_mut().insert(viewer);
    Ok(next.run(request).await)
}

/// Keeps a response out of caches, and a browser from guessing its type.
pub(super) async fn keep_private(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// `GET /v1/overview/access`. It never makes a browser ask for a password.
pub(super) async fn access(Extension(access): Extension<Access>) -> Json<Value> {
    let (records, reason, principal) = match &access {
        Ok(viewer) => ("shown", None, names(&viewer.principal).next().filter(|name| *name != ANONYMOUS)),
        Err(Denied(StatusCode::UNAUTHORIZED, why)) => ("login", Some(why), None),
        Err(Denied(_, why)) => ("off", Some(why), None),
    };
    Json(json!({ "records": records, "reason": reason, "principal": principal }))
}

/// `GET /v1/overview/login`
pub(super) async fn login(Extension(viewer): Extension<Viewer>) -> Json<Value> {
    access(Extension(Ok(viewer))).await
}
