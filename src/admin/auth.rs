//! Keeps out of the admin port whom [`Ports`] does not admit. A client logs in by a certificate or by HTTP Basic.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::AdminState;
use super::cluster::refused;
use super::listener::Peer;
use crate::config::security::Mechanism;
use crate::config::security::ports::{Caller, Now, Place, Port, Ports, Route, Verdict};
use crate::log::Log;
use crate::sasl::basic::{self, Password, Passwords};
use crate::sasl::counted::{Circumstances, Counted, PasswordPolicy, Purpose};
use crate::sasl::{self, scram};
use crate::state::security::rules::Rules;
use crate::tls::Tls;
use crate::types::acl::{ANONYMOUS, SECOND_NAME, USER_PREFIX};

/// The paths that probes and Prometheus use without a login.
const ALWAYS_OPEN: [&str; 4] = ["/metrics", "/public_metrics", "/v1/status/ready", "/v1/status/live"];
/// The paths below `/v1/overview/` that show only what their user may read.
const OF_RECORDS: [&str; 5] = ["records", "record", "schema", "lag", "login"];
/// The paths that an operator needs while there is no leader. Only for them does a node go by outdated users.
const FOR_OUTAGES: [&str; 2] = ["/v1/cluster/status", "/v1/cluster/health_overview"];
/// How long a request waits for this node to catch up.
const CURRENT_WITHIN: Duration = Duration::from_secs(2);
const CURRENT_POLL: Duration = Duration::from_millis(20);
pub(super) const OUTDATED: &str =
    "this node is starting, lags or has no leader, so it does not know who may do this; try again, or another node";

/// The security settings of the admin port. The default is a port that is open on loopback.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdminSecurity {
    pub tls: Option<Arc<Tls>>,
    pub ports: Ports,
    /// This node's own rules.
    pub own: Rules,
    /// The mechanisms of its SASL listeners.
    pub mechanisms: Vec<Mechanism>,
    /// Whether its settings name any of those.
    pub are_mechanisms_fixed: bool,
    pub password_policy: PasswordPolicy,
    pub passwords: Arc<Passwords>,
    /// Every Kafka client has a certificate that this port takes.
    pub takes_clients: bool,
    /// `katomic.admin.users.open`.
    pub are_users_open: bool,
    /// The cluster is about to get its first user.
    pub expects_first_user: bool,
}

impl AdminSecurity {
    fn rules(&self, log: Option<&Log>) -> Rules {
        log.map_or_else(|| self.own.clone(), |log| log.read(|machine| self.own.under(machine.configs())))
    }

    /// Returns the circumstances that [`Ports`] decides by, as this node knows them.
    pub fn now(&self, log: Option<&Log>) -> Now {
        self.under(&self.rules(log), log)
    }

    /// Returns them as they are under other rules.
    pub(super) fn under(&self, rules: &Rules, log: Option<&Log>) -> Now {
        let (are_logins_on, enforces_acls) = (rules.needs_login, rules.enforces_acls());
        let circumstances = Circumstances { are_logins_on, enforces_acls, has_certificate: false };
        let counted = self.password_policy.counted(Purpose::Administration, circumstances);
        let has_password = |name: &str| {
            !counted.listed(name).is_empty()
                || log.is_some_and(|log| log.read(|machine| machine.security().users.contains_key(name)))
        };
        let status = log.map(Log::status);
        Now {
            are_logins_on,
            enforces_acls,
            needs_admin_login: rules.needs_admin_login,
            is_anonymous_superuser: rules.is_superuser(ANONYMOUS),
            has_superuser_password: rules
                .super_users
                .iter()
                .filter_map(|it| it.strip_prefix(USER_PREFIX))
                .any(has_password),
            is_only_member: status.is_some_and(|it| it.members.iter().map(|member| member.node_id).eq([it.node_id])),
        }
    }
}

fn port_of(path: &str) -> Port {
    match path.strip_prefix("/v1/overview/") {
        _ if ALWAYS_OPEN.contains(&path) => Port::Probe,
        Some(rest) if OF_RECORDS.contains(&rest) => Port::Admin(Route::Records),
        Some(_) => Port::Admin(Route::Page),
        None if ["/", "/v1/overview"].contains(&path) => Port::Admin(Route::Page),
        None if path.starts_with("/v1/security/") => Port::Admin(Route::Users),
        None => Port::Admin(Route::Other),
    }
}

/// The client of one request. Handlers find it among the request's extensions.
#[derive(Clone)]
pub(super) struct Visitor {
    pub settings: Arc<AdminSecurity>,
    pub log: Option<Log>,
    pub peer: Peer,
    caller: Caller,
    password: Option<(String, Password)>,
}

pub(super) fn unauthorized(why: &str) -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, basic::CHALLENGE)];
    (challenge, refused(StatusCode::UNAUTHORIZED, why)).into_response()
}

fn outdated() -> Response {
    refused(StatusCode::SERVICE_UNAVAILABLE, OUTDATED).into_response()
}

impl Visitor {
    /// Returns the rules in effect.
    pub fn rules(&self) -> Rules {
        self.settings.rules(self.log.as_ref())
    }

    /// Returns who gets in at a port, from where this client is.
    pub fn verdict(&self, port: Port) -> Verdict {
        self.settings.ports.decide(port, self.caller, self.settings.now(self.log.as_ref()))
    }

    fn is_current(&self, needs_users: bool) -> bool {
        let has_users = |log: &Log| log.read(|machine| machine.security().has_had_users);
        let may_lack_users = !needs_users || !self.settings.expects_first_user;
        self.log.as_ref().is_some_and(|log| log.is_current() && (may_lack_users || has_users(log)))
    }

    pub async fn becomes_current(&self, needs_users: bool) -> bool {
        let began = Instant::now();
        while self.log.is_some() && !self.is_current(needs_users) && began.elapsed() < CURRENT_WITHIN {
            tokio::time::sleep(CURRENT_POLL).await;
        }
        self.is_current(needs_users)
    }

    /// Returns the principal that the connection's certificate proves.
    pub fn certified(&self) -> Option<String> {
        self.peer.principal.clone().filter(|principal| principal != ANONYMOUS)
    }

    /// Returns the passwords that count for this client.
    pub fn counted(&self, purpose: Purpose<'static>, rules: &Rules) -> Counted<'_> {
        let (enforces_acls, has_certificate) = (rules.enforces_acls(), self.certified().is_some());
        let now = Circumstances { are_logins_on: rules.needs_login, enforces_acls, has_certificate };
        self.settings.password_policy.counted(purpose, now)
    }

    pub fn has_superuser_certificate(&self, rules: &Rules) -> bool {
        self.peer.principal.as_ref().is_some_and(|principal| rules.is_superuser(principal))
    }

    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }

    async fn is_password(&self, counted: &Counted<'_>, user: &str, password: Password) -> bool {
        let stored = |log: &Log| log.read(|machine| Some(machine.security().users.get(user)?.credentials.clone()));
        self.settings.passwords.accepts(counted, user, password, self.log.as_ref().and_then(stored)).await
    }

    async fn fail_login(&self, user: &str) {
        sasl::report_failure(basic::MECHANISM, user, &self.peer.address.ip().to_string(), scram::WRONG_PASSWORD);
        tokio::time::sleep(basic::FAILURE_DELAY).await;
    }

    /// Returns the principal that the request's password proves.
    pub async fn user(&self, counted: &Counted<'_>) -> Option<String> {
        let (user, password) = self.password.clone()?;
        if self.is_password(counted, &user, password).await && !user.contains(SECOND_NAME) {
            return Some(format!("{USER_PREFIX}{user}"));
        }
        self.fail_login(&user).await;
        None
    }

    /// Returns the refusal unless the client proves to be a superuser.
    pub async fn unless_superuser(&self, why: &str) -> Option<Response> {
        let (is_current, rules) = (self.is_current(true), self.rules());
        let forbidden = |why| Some(refused(StatusCode::FORBIDDEN, why).into_response());
        let (user, password) = match self.password.clone() {
            _ if self.has_superuser_certificate(&rules) => return None,
            Some(given) => given,
            None if self.settings.takes_clients && !rules.needs_admin_login => {
                return forbidden("the certificate's principal is not in super.users");
            }
            None => return Some(unauthorized(why)),
        };
        let counted = self.counted(Purpose::Administration, &rules);
        match self.is_password(&counted, &user, password).await {
            true if rules.super_users.contains(&format!("{USER_PREFIX}{user}")) => None,
            _ if !is_current => Some(outdated()),
            true => forbidden("the user is not in super.users"),
            false => {
                self.fail_login(&user).await;
                Some(unauthorized(scram::WRONG_PASSWORD))
            }
        }
    }

    /// Returns whether the request has the right password of a user who is no superuser.
    async fn is_ordinary_user(&self) -> bool {
        let (Some((user, password)), rules) = (self.password.clone(), self.rules()) else { return false };
        !rules.super_users.contains(&format!("{USER_PREFIX}{user}"))
            && !user.contains(SECOND_NAME)
            && self.is_password(&self.counted(Purpose::Records, &rules), &user, password).await
    }

    async fn refusal(&self, path: &str, is_read: bool) -> Option<Response> {
        let port = port_of(path);
        if port == Port::Probe || self.has_superuser_certificate(&self.settings.own) {
            return None;
        }
        let needs_users = match self.verdict(port) {
            Verdict::Users(_) | Verdict::Superusers(_) => !FOR_OUTAGES.contains(&path),
            Verdict::OpenForFirstUser => true,
            Verdict::Open | Verdict::Forbidden(_) | Verdict::Closed(_) => port == Port::Admin(Route::Users),
        };
        // A login may have been turned on, and the leader believes what a node passes on.
        let reaches_leader = !is_read && !path.starts_with("/v1/config/") && self.log.is_some();
        if (needs_users || reaches_leader) && !self.becomes_current(needs_users).await {
            return Some(outdated());
        }
        match self.verdict(port) {
            Verdict::Open | Verdict::OpenForFirstUser => None,
            Verdict::Users(_) | Verdict::Forbidden(_) if self.is_ordinary_user().await => None,
            Verdict::Users(why) | Verdict::Superusers(why) => self.unless_superuser(why).await,
            Verdict::Forbidden(why) if self.has_password() && self.unless_superuser(why).await.is_none() => None,
            Verdict::Forbidden(why) | Verdict::Closed(why) => Some(refused(StatusCode::FORBIDDEN, why).into_response()),
        }
    }
}

/// Refuses a new member while this node's peer port is closed. The new node could never call it.
pub(super) async fn require_peer_port(
    Extension(visitor): Extension<Visitor>,
    request: Request,
    next: Next,
) -> Response {
    match visitor.verdict(Port::Peer) {
        Verdict::Closed(why) => refused(StatusCode::CONFLICT, why).into_response(),
        _ => next.run(request).await,
    }
}

/// Lets a request through if its path needs no login, or its client has one that is enough.
pub(super) async fn require_login(
    State((state, settings)): State<(AdminState, Arc<AdminSecurity>)>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let log = state.rooms.get().map(|modules| modules.log.clone());
    let password = request.headers().get(header::AUTHORIZATION).and_then(|value| basic::parse(value.to_str().ok()?));
    let (headers, target) = (request.headers(), request.uri().host().map(str::as_bytes));
    let hosts = headers.get_all(header::HOST).iter().map(HeaderValue::as_bytes).chain(target);
    let is_certified = |name: &str| settings.tls.as_ref().is_some_and(|tls| tls.is_for(name));
    let caller = Caller {
        place: Place::of(peer.address.ip(), peer.local, headers.keys().map(HeaderName::as_str)),
        has_certificate: peer.principal.is_some(),
        has_foreign_host: settings.ports.hosts.is_any_foreign(hosts, is_certified),
    };
    let visitor = Visitor { settings, log, peer, caller, password };
    let (path, is_read) = (request.uri().path().to_owned(), request.method().is_safe());
    if let Some(refusal) = visitor.refusal(&path, is_read).await {
        return refusal;
    }
    request.extensions_mut().insert(visitor);
    next.run(request).await
}
