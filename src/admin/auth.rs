//! Closes the admin port to strangers: HTTPS, and HTTP Basic authentication of a superuser.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;
use zeroize::Zeroizing;

use super::AdminState;
use super::cluster::refused;
use crate::sasl::{self, scram};
use crate::state::security::Security;
use crate::tls::Tls;
use crate::types::acl::USER_PREFIX;

/// The paths that probes and Prometheus use without a login.
const ALWAYS_OPEN: [&str; 4] = ["/metrics", "/public_metrics", "/v1/status/ready", "/v1/status/live"];
const FAILURE_DELAY: Duration = Duration::from_millis(100);
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The most TLS handshakes in progress. Further clients wait in the listen backlog.
const HANDSHAKES_MAX: usize = 256;

/// The security settings of the admin port. The default is an open port.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdminSecurity {
    pub tls: Option<Arc<Tls>>,
    /// `katomic.admin.require.auth`.
    pub requires_auth: bool,
    pub super_users: Arc<BTreeSet<String>>,
    /// The cluster is about to get its first user.
    pub expects_first_user: bool,
}

impl AdminSecurity {
    /// Returns whether the user routes need a login. They do as soon as a superuser could provide one.
    fn protects_users(&self, security: &Security) -> bool {
        let mut names = self.super_users.iter().filter_map(|principal| principal.strip_prefix(USER_PREFIX));
        names.any(|name| security.users.contains_key(name))
    }
}

/// Returns the user name and the password of an `Authorization` header.
fn basic(headers: &HeaderMap) -> Option<(String, Zeroizing<Vec<u8>>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = Zeroizing::new(BASE64.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?);
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(decoded[..colon].to_vec()).ok()?, Zeroizing::new(decoded[colon + 1..].to_vec())))
}

fn unauthorized(why: &str) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, r#"Basic realm="Katomic", charset="UTF-8""#)];
    (challenge, refused(StatusCode::UNAUTHORIZED, why)).into_response()
}

/// Lets a request through if its path needs no login, or it carries the password of a superuser.
pub(super) async fn require_login(
    State((state, settings)): State<(AdminState, AdminSecurity)>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    if ALWAYS_OPEN.contains(&path) || !settings.requires_auth && !path.starts_with("/v1/security/") {
        return next.run(request).await;
    }
    let starting = || refused(StatusCode::SERVICE_UNAVAILABLE, "this node does not know its users yet").into_response();
    let Some(log) = state.rooms.get().map(|modules| &modules.log) else { return starting() };
    // Read the status first: the users are then at least as new as it says.
    let (caught_up, security) = (log.status().caught_up, log.read(|machine| machine.security().clone()));
    let is_current = caught_up && (security.has_had_users || !settings.expects_first_user);
    if !settings.requires_auth && !settings.protects_users(&security) {
        return if is_current { next.run(request).await } else { starting() };
    }
    let Some((user, password)) = basic(request.headers()) else {
        return unauthorized("this needs the name and the password of a superuser");
    };
    let stored = security.users.get(&user).cloned();
    let verify = move || scram::is_password(stored.as_ref().map(|user| &user.credentials), &password);
    if sasl::offload(verify).await != Some(true) {
        if !is_current {
            return starting();
        }
        sasl::report_failure("HTTP Basic", &user, &peer.ip().to_string(), scram::WRONG_PASSWORD);
        tokio::time::sleep(FAILURE_DELAY).await;
        return unauthorized(scram::WRONG_PASSWORD);
    }
    if !settings.super_users.contains(&format!("{USER_PREFIX}{user}")) {
        return refused(StatusCode::FORBIDDEN, "the user is not in super.users").into_response();
    }
    next.run(request).await
}

/// Accepts TLS connections. Handshakes run concurrently, so that a slow client delays no other.
pub(super) struct TlsListener {
    listener: TcpListener,
    tls: Arc<Tls>,
    handshakes: JoinSet<Option<(TlsStream<TcpStream>, SocketAddr)>>,
}

impl TlsListener {
    pub fn new(listener: TcpListener, tls: Arc<Tls>) -> Self {
        Self { listener, tls, handshakes: JoinSet::new() }
    }
}

impl axum::serve::Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            tokio::select! {
                Some(ended) = self.handshakes.join_next() => if let Ok(Some(accepted)) = ended {
                    return accepted;
                },
                (socket, peer) = axum::serve::Listener::accept(&mut self.listener),
                    if self.handshakes.len() < HANDSHAKES_MAX =>
                {
                    let tls = self.tls.clone();
                    self.handshakes.spawn(async move {
                        let accepted = tokio::time::timeout(HANDSHAKE_WITHIN, tls.accept(socket)).await.ok()?;
                        accepted.inspect_err(|error| tls.report(&peer, error)).ok().map(|(stream, _)| (stream, peer))
                    });
                }
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        self.listener.local_addr()
    }
}
